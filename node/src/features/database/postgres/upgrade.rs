//! Helps a major upgrade of Debian's PostgreSQL: lets the primary's new cluster be loaded, and makes that of a standby.

use std::path::Path;

use stead_proto::features::database::spec::cluster_of_unit;
use tokio::process::Command;

use super::Postgres;
use super::clusters::{CLUSTERS, newer_versions, place, setting, unit_of};
use super::directory::{Directory, PACKAGES};
use crate::features::database::disk::read_text;
use crate::features::database::error::Error;
use crate::features::database::program::{self, SLOW, print};

const FOLLOW_UPGRADE: &str = include_str!("follow_upgrade.sh");

impl Postgres {
    /// `pg_upgradecluster` gives the new cluster the settings of the old one, so its load would wait for a copy for ever.
    pub(in crate::features::database) async fn free_successor(&self) -> Result<(), Error> {
        let Some((version, name)) = self.unit.as_deref().and_then(cluster_of_unit) else { return Ok(()) };
        for newer in newer_versions(Path::new(CLUSTERS), version, name) {
            let Some(data) = setting(&place(Path::new(CLUSTERS), newer, name), "data_directory") else {
                continue;
            };
            let settings = read_text(&Path::new(&data).join("postgresql.auto.conf")).unwrap_or_default();
            let waits = |line: &str| line.starts_with("synchronous_standby_names") && line.contains("stead_");
            if settings.lines().any(waits) {
                reset_waiting(&self.directory.sibling(Path::new(&data))?, newer).await?;
            }
        }
        Ok(())
    }

    /// On a copy: makes the cluster that a primary of this platform needs, if its programs are installed. Returns whether it has.
    pub(in crate::features::database) async fn follow_upgrade(
        &mut self,
        platform: &str,
    ) -> Result<bool, Error> {
        let Some(unit) = self.unit.clone() else { return Ok(false) };
        let Some((version, name)) = cluster_of_unit(&unit) else { return Ok(false) };
        let is_installed = |wanted: &u16| Path::new(&format!("{PACKAGES}/{wanted}/bin/initdb")).exists();
        let wanted = platform.split(' ').nth(1).and_then(|word| word.parse().ok());
        let Some(wanted) = wanted.filter(|wanted| *wanted > version).filter(is_installed) else {
            return Ok(false);
        };
        // The package may have made and started an empty cluster.
        let units = [unit.clone(), unit_of(wanted, name)];
        print(Command::new("systemctl").args(["--job-mode=ignore-dependencies", "stop", "--"]).args(units))
            .await?;
        // The agent's own sandbox keeps it from /etc.
        let mut script = Command::new("systemd-run");
        script.args(["--wait", "--pipe", "--quiet", "--collect", "--uid=postgres", "sh", "-es"]);
        script.args([&version.to_string(), &wanted.to_string(), name]);
        program::run(script, FOLLOW_UPGRADE, SLOW, drop).await?;
        print(Command::new("systemctl").arg("daemon-reload")).await?;
        Ok(true)
    }
}

async fn reset_waiting(directory: &Directory, version: u16) -> Result<(), Error> {
    let is_loading = directory.marker().is_none() && !directory.is_used_by_upgrade();
    let Some(postmaster) = directory.postmaster().filter(|it| it.is_ready && is_loading) else {
        return Ok(());
    };
    let mut psql = directory.client("psql", Path::new(&format!("{PACKAGES}/{version}/bin")), &postmaster);
    psql.args([
        "-Xwq",
        "-c",
        "alter system reset synchronous_standby_names",
        "-c",
        "select pg_reload_conf()",
    ]);
    print(&mut psql).await.map(drop)
}
