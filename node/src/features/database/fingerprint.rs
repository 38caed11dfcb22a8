//! Tells that a database's programs or directories are no longer those that the agent has found, as after a major upgrade.

use std::fs;
use std::time::{Duration, Instant};

use serde_json::Value;
use stead_proto::features::database::bridge::Bridged;
use stead_proto::features::database::spec::{Engine, Installation};

use super::postgres::clusters::current_unit;
use crate::host::docker;

const ASK_EVERY: Duration = Duration::from_millis(200);
const SERVERS: [&str; 2] = ["/usr/sbin/mariadbd", "/usr/sbin/mysqld"];

pub(super) struct Fingerprint {
    found: Option<String>,
    asked_at: Instant,
    /// The server's process at that time.
    process: Option<u32>,
}

impl Fingerprint {
    /// Take it before the installation is looked for.
    pub(super) async fn of(installation: &Installation) -> Self {
        Self { found: take(installation).await, asked_at: Instant::now(), process: None }
    }

    /// `process` is that of the server, if it answers. Nothing changes under a server that runs on.
    pub(super) async fn has_changed(&mut self, installation: &Installation, process: Option<u32>) -> bool {
        let is_due =
            if process.is_some() { process != self.process } else { self.asked_at.elapsed() >= ASK_EVERY };
        if !is_due {
            return false;
        }
        self.asked_at = Instant::now();
        self.process = process;
        let now = take(installation).await;
        now.is_some() && now != self.found
    }
}

/// `None` while there is no container.
async fn take(installation: &Installation) -> Option<String> {
    match installation {
        Installation::Container(name) | Installation::Bridged(Bridged { container: name, .. }) => {
            of_container(&serde_json::from_str(&docker::inspect(name).await.ok()?).ok()?)
        }
        Installation::Unit(unit) if installation.engine() == Engine::Postgres => Some(current_unit(unit)),
        Installation::Unit(_) | Installation::MySql => {
            let changed_at = SERVERS.iter().find_map(|path| fs::metadata(path).ok()?.modified().ok())?;
            Some(format!("{changed_at:?}"))
        }
        Installation::Directory { .. } => None,
    }
}

fn of_container(inspected: &Value) -> Option<String> {
    let items = |place| inspected.pointer(place).and_then(Value::as_array).into_iter().flatten();
    let mounts =
        items("/Mounts").map(|mount| format!("{:?} {:?}", mount.get("Source"), mount.get("Destination")));
    let variables = items("/Config/Env").filter_map(Value::as_str);
    let variables = variables.filter(|line| line.starts_with("PGDATA=") || line.starts_with("POSTGRES_USER"));
    let mut parts = Vec::from_iter(mounts.chain(variables.map(String::from)));
    // Docker lists the mounts in any order.
    parts.sort();
    Some(format!("{} {parts:?}", inspected.get("Image")?))
}
