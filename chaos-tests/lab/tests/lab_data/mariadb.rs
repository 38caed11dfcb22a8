//! A real MariaDB: adoption, failover and backups. `cargo lab data --mariadb` runs all faults.

use std::time::Duration;

use anyhow::ensure;
use rustix::process::Signal;
use stead_lab::lab::database::checker::Checker;
use stead_lab::lab::database::fault::{Fault, Second, play};
use stead_lab::lab::database::{DatabaseLab, MARIADB_APPLICATION, Part};
use stead_proto::features::database::spec::{Alone, Engine};
use stead_proto::incident::IncidentKind;
use stead_test_attribute::needs;

use crate::databases::run_with;

#[needs(root, "mariadbd")]
#[test]
fn mariadb_survives_its_servers_without_losing_a_commit() {
    run_with(Engine::MariaDb, |lab| {
        lab.sql(0, "create table old (n int) engine = MyISAM")?;
        lab.server(1)?.shell("mariadb-install-db --skip-test-db --auth-root-socket-user=mysql > /dev/null; touch \"$PGDATA/precious\"")?;
        lab.apply(Alone::Write)?;
        lab.until_status_says("alter table `shop`.`old` engine = InnoDB")?;
        // The application chooses this name, and the operator would run the advice.
        lab.sql(0, r"rename table old to \`a\`\`; drop database shop; --\`")?;
        lab.until_status_says("alter table `shop`.`a???drop?database?shop??--` engine = InnoDB")?;
        lab.sql(0, r"alter table \`a\`\`; drop database shop; --\` engine = InnoDB")?;
        lab.until_status_says("`stead database replace main --on b`")?;
        lab.until("the mesh takes a command", |lab| lab.stead("database replace main --on b").map(Some))?;
        let checker = Checker::start(lab)?;
        for fault in [Fault::ServerDies, Fault::EndpointMoves, Fault::ServerIsCutOff] {
            play(lab, &checker, &[fault], Second::After(Duration::from_millis(100)))?;
        }
        ensure!(checker.finish(lab)? > 100);
        lab.server(1)?.shell_as("root", "test -e \"$PGDATA\".stead/replaced-*/precious").map(drop)
    });
}

#[needs(root, "mariadbd", "restic")]
#[test]
fn a_mariadb_copy_that_has_forgotten_a_commit_is_not_promoted_and_a_backup_is_proven() {
    run_with(Engine::MariaDb, |lab| {
        lab.apply_steady()?;
        ensure!(lab.until_protected()? == [0, 1]);
        forget_a_commit(lab)?;
        let count = lab.until("b has started", |lab| lab.sql(1, "select count(*) from entries").map(Some))?;
        ensure!(count == "0", "the copy has not forgotten the commit");
        lab.apply(Alone::Write)?;
        // The leader opens this incident only if no copy offers to take over.
        let down = IncidentKind::DatabaseDown(lab.name.clone());
        lab.until("the database is down", |lab| Ok(lab.record()?.0.state.incidents.open(&down).map(drop)))?;
        let offer = lab.mesh.status(1)?.own.database(&lab.name).and_then(|seen| seen.request.clone());
        ensure!(offer.is_none() && !lab.record()?.1.synced.is_empty(), "{offer:?}");

        lab.server(0)?.boot()?;
        lab.until_protected()?;
        lab.apply_steady()?;
        lab.until("the copy has the commit", |lab| {
            Ok((lab.sql(1, "select count(*) from entries")? == "1").then_some(()))
        })?;
        lab.until_protected()?;
        lab.prove_backup()?;

        let [primary, _] = lab.until_protected()?;
        lab.until("the database is removed", |lab| {
            lab.mesh.change_site(|site| (site.databases, site.backups) = Default::default()).map(Some)
        })?;
        let accounts = "select count(*) from mysql.user where user like 'stead%'";
        lab.until("the primary is released", |lab| Ok((lab.sql(primary, accounts)? == "0").then_some(())))?;
        lab.server(primary)?.shell_as("root", "/run/bin/systemctl restart")?;
        ensure!(lab.sql(primary, "select @@read_only + @@log_bin")? == "0");
        Ok(())
    });
}

#[needs(root, "mariadbd")]
#[test]
fn a_statement_on_the_copy_is_undone_unless_it_changes_data_and_never_stops_the_primary() {
    run_with(Engine::MariaDb, |lab| {
        lab.apply(Alone::Write)?;
        let checker = Checker::start(lab)?;
        play(lab, &checker, &[Fault::CopyIsMaintained], Second::After(Duration::ZERO))?;
        checker.finish(lab)?;

        let [_, copy] = lab.until_protected()?;
        lab.sql(copy, "create table precious (n int)")?;
        let kept = "ls \"$PGDATA\".stead/replaced-*/*/precious.frm";
        lab.until("the copy's data is set aside", |lab| lab.server(copy)?.shell_as("root", kept).map(Some))?;
        let write = format!("mariadb {MARIADB_APPLICATION} -e 'insert into entries values (9, 1)'");
        lab.until("the primary writes", |lab| lab.server(2)?.shell(&write).map(Some))?;
        let [primary, _] = lab.until_protected()?;
        ensure!(lab.sql(copy, "select * from precious").is_err(), "the new copy differs from the primary");

        let direct = "exec mariadb --user=shop --password=secret -e 'do sleep(90)' 2> /dev/null";
        let mut session = lab.server(primary)?.command(direct)?.spawn()?;
        lab.until_status_says("the user shop connects past stead")?;
        lab.server(primary)?.kill()?;
        Ok(session.wait().map(drop)?)
    });
}

/// A lock keeps the copy from applying a commit that it confirms. Then the primary dies, and the copy's MariaDB too.
fn forget_a_commit(lab: &mut DatabaseLab) -> anyhow::Result<()> {
    let mut lock = lab
        .server(1)?
        .command("exec mariadb -u mysql shop -e 'lock table entries read; do sleep(600)' 2> /dev/null")?
        .spawn()?;
    let sleeping = "select count(*) from information_schema.processlist where state = 'User sleep'";
    lab.until("the table is locked", |lab| Ok((lab.sql(1, sleeping)? == "1").then_some(())))?;
    lab.server(2)?.shell(&format!("mariadb {MARIADB_APPLICATION} -e 'insert into entries values (9, 1)'"))?;
    // Otherwise the copy could take over in between.
    lab.server(1)?.signal(Part::Database, Signal::STOP);
    lab.server(0)?.kill()?;
    lab.server(1)?.signal(Part::Database, Signal::KILL);
    Ok(lock.wait().map(drop)?)
}
