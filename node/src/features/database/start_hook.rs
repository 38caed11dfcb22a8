//! Makes `systemctl restart` of a primary end only once that is writable again. The operator's next command, and each unit that is
//! ordered after the database, would otherwise find it read-only.
//!
//! The agent keeps a marker while the primary serves. After a start, the unit deletes that, and waits until it is back.
//!
//! **Invariant.** A unit without a marker does not wait, and none waits for longer than [`WAIT_SECONDS_MAX`]. A reboot removes everything.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use stead_proto::features::database::spec::{DatabaseSpec, Installation, MYSQL_UNIT};
use stead_proto::features::database::{Action, Stage};
use stead_proto::id::Name;
use tokio::process::Command;

use super::error::Error;
use super::program::print;

const DROP_INS: &str = "/run/systemd/system.control";
const WAIT_SECONDS_MAX: u32 = 10;

pub(super) struct StartHook {
    drop_in: PathBuf,
    marker: PathBuf,
}

impl StartHook {
    /// `None` if the database is no unit, or has the relay, which holds sessions back by itself.
    pub(super) fn of(run_dir: &Path, name: &Name, spec: &DatabaseSpec) -> Option<Self> {
        let unit = match &spec.installation {
            Installation::Unit(unit) => unit,
            Installation::MySql => MYSQL_UNIT,
            Installation::Directory { .. } | Installation::Container(_) | Installation::Bridged(_) => {
                return None;
            }
        };
        let stem = unit.trim_end_matches(".service");
        spec.is_direct.then(|| Self {
            drop_in: Path::new(DROP_INS).join(format!("{stem}.service.d/stead-start.conf")),
            marker: run_dir.join(format!("database-{name}.writable")),
        })
    }

    pub(super) async fn install(&self) -> Result<(), Error> {
        let text = self.text();
        if fs::read_to_string(&self.drop_in).is_ok_and(|before| before == text) {
            return Ok(());
        }
        let write = || -> io::Result<()> {
            fs::create_dir_all(self.drop_in.with_file_name(""))?;
            fs::write(&self.drop_in, text)?;
            fs::set_permissions(&self.drop_in, Permissions::from_mode(0o644))
        };
        write().map_err(Error::at(&self.drop_in))?;
        reload_systemd().await
    }

    pub(super) async fn remove(&self) -> Result<(), Error> {
        self.set_marker(false);
        fs::remove_file(&self.drop_in).map_err(Error::at(&self.drop_in))?;
        reload_systemd().await
    }

    /// Call it before each action. The keeper cannot promote while it waits for a start of its own.
    pub(super) fn follow(&self, is_primary: bool, stage: Stage, action: Option<&Action>) {
        if !is_primary
            || matches!(action, Some(Action::Start | Action::Stop | Action::Kill | Action::Configure))
        {
            self.set_marker(false);
        } else if stage == Stage::Primary && !self.marker.exists() {
            self.set_marker(true);
        }
    }

    /// A failure costs no more than one wait.
    fn set_marker(&self, exists: bool) {
        let _ = if exists { fs::write(&self.marker, "") } else { fs::remove_file(&self.marker) };
    }

    fn text(&self) -> String {
        let marker = self.marker.display();
        let wait = format!("timeout {WAIT_SECONDS_MAX} sh -c \"until [ -e {marker} ]; do sleep 0.05; done\"");
        format!(
            "# By stead: a restart of the primary ends once that is writable.\n[Service]\n\
             ExecStartPost=-+/bin/sh -c '! rm {marker} 2> /dev/null || {wait}'\n"
        )
    }
}

async fn reload_systemd() -> Result<(), Error> {
    print(Command::new("systemctl").arg("daemon-reload")).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_start_by_somebody_else_waits_for_the_promotion() {
        let directory = tempfile::tempdir().unwrap();
        let hook = StartHook { drop_in: PathBuf::new(), marker: directory.path().join("writable") };
        for (is_primary, stage, action, waits) in [
            (true, Stage::Down, None, false),
            (true, Stage::Primary, None, true),
            (true, Stage::Down, None, true),
            (true, Stage::Down, Some(Action::Start), false),
            (true, Stage::Primary, Some(Action::Checkpoint), true),
            (false, Stage::Waiting, None, false),
        ] {
            hook.follow(is_primary, stage, action.as_ref());
            assert_eq!(hook.marker.exists(), waits, "{stage:?} {action:?}");
        }
    }
}
