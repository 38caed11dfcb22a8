//! A database whose unit or container works for a while before its server appears is left alone, whoever has started it.

use anyhow::ensure;
use rustix::process::Signal;
use stead_lab::lab::database::{DatabaseLab, Part};
use stead_proto::features::database::spec::Engine;
use stead_test_attribute::needs;

use crate::databases::{run, run_with};

#[needs(root, "mariadbd")]
#[test]
fn a_unit_that_starts_slowly_is_started_once() {
    run_with(Engine::MariaDb, |lab| {
        lab.apply_steady()?;
        lab.until_protected()?;
        crash_and_start_slowly(lab, "/run/log", 6)
    });
}

#[needs(release_tier, root, "pg_lsclusters", "dockerd")]
#[test]
fn a_container_that_docker_starts_slowly_is_started_once() {
    run(|lab| {
        lab.use_containers()?;
        lab.apply_steady()?;
        lab.until_protected()?;
        crash_and_start_slowly(lab, "/run/database", 15)
    });
}

/// The copy runs the script `before-start` of that directory at each start.
fn crash_and_start_slowly(lab: &mut DatabaseLab, directory: &str, seconds: u32) -> anyhow::Result<()> {
    let script = format!(r#"echo start >> "${{0%/*}}/starts"; sleep {seconds}"#);
    lab.server(1)?.shell_as("root", &format!("echo '{script}' > {directory}/before-start"))?;
    lab.server(1)?.signal(Part::Database, Signal::KILL);
    let starts = |lab: &mut DatabaseLab| lab.server(1)?.shell_as("root", &format!("cat {directory}/starts"));
    lab.until("the copy begins to start", |lab| starts(lab).map(Some))?;
    lab.until("the copy answers, or is started again", |lab| {
        Ok((starts(lab)? != "start" || lab.sql(1, "select 1").is_ok()).then_some(()))
    })?;
    ensure!(starts(lab)? == "start", "its start was cut short");
    lab.until_protected()?;
    ensure!(starts(lab)? == "start", "it was started again");
    Ok(())
}
