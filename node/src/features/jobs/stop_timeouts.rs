//! Keeps systemd from killing a store that saves for a planned move.
//!
//! **Invariant.** Outside a move, a unit has its own timeout: the guard's end restores it, and so does a reboot.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::control::run;

const DIRECTORY: &str = "/run/systemd/system.control";
/// Of all drop-ins, the last by name sets the timeout.
const FILE: &str = "zz-stead.conf";
const TEXT: &str = "# By stead, for the time of a move.\n[Service]\nTimeoutStopSec=infinity\n";

pub(super) async fn lift(unit: &str) -> io::Result<()> {
    let timeout = run("systemctl", ["show", "--value", "--property=TimeoutStopUSec", "--", unit]).await?;
    if timeout.trim() == "infinity" {
        return Ok(());
    }
    fs::create_dir_all(directory_of(unit))?;
    fs::write(directory_of(unit).join(FILE), TEXT)?;
    run("systemctl", ["daemon-reload"]).await.map(drop)
}

pub(super) async fn restore(unit: &str) -> io::Result<()> {
    match fs::remove_file(directory_of(unit).join(FILE)) {
        Ok(()) => run("systemctl", ["daemon-reload"]).await.map(drop),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn directory_of(unit: &str) -> PathBuf {
    Path::new(DIRECTORY).join(format!("{unit}.d"))
}
