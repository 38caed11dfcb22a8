//! Runs a dump in a transient unit of systemd: as a user of its own, without a network or the host's sockets, and with limits.
//!
//! Only an agent under systemd with D-Bus can do that.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tokio::process::Command;

use crate::base::{program, text::hex};

/// It belongs to no account, and follows the helpers' users.
pub(super) const USER: u32 = crate::kernel::divert::FORWARDER_USER - 5;
const STOP_WITHIN: Duration = Duration::from_secs(30);

const PROPERTIES: [&str; 15] = [
    "PrivateNetwork=yes",
    "RestrictAddressFamilies=AF_UNIX",
    "ProtectSystem=strict",
    "ProtectHome=tmpfs",
    "PrivateTmp=yes",
    "PrivateDevices=yes",
    "TemporaryFileSystem=/run /dev/shm:mode=1777",
    "NoNewPrivileges=yes",
    "RestrictNamespaces=yes",
    "MemoryMax=60%",
    "TasksMax=512",
    "RuntimeMaxSec=1d",
    "KillSignal=SIGKILL",
    "Nice=10",
    "OOMScoreAdjust=500",
];

pub(super) fn is_available() -> bool {
    crate::companion::helper::is_enabled()
        && ["/run/systemd/system", "/run/dbus/system_bus_socket"].iter().all(|path| Path::new(path).exists())
        && std::env::var_os("INVOCATION_ID").is_some()
}

/// A command that runs `script` in `directory`, with its own input and output.
pub(super) fn command(directory: &Path, script: &str, variables: &[(&str, &str)]) -> io::Result<Command> {
    // `initdb` needs a user that has a name.
    let accounts = directory.with_extension("passwd");
    std::fs::write(
        &accounts,
        format!("root:x:0:0::/:/bin/false\nstead-proof:x:{USER}:{USER}::/:/bin/false\n"),
    )?;
    std::fs::set_permissions(&accounts, std::fs::Permissions::from_mode(0o644))?;
    let (place, accounts) = (directory.display(), accounts.display());
    let own = [
        format!("BindPaths={place}"),
        format!("WorkingDirectory={place}"),
        format!("BindReadOnlyPaths={accounts}:/etc/passwd"),
    ];
    let mut command = Command::new("systemd-run");
    command
        .args(["--quiet", "--pipe", "--collect", "--unit", &name_for(directory)])
        .env_remove("NOTIFY_SOCKET");
    command.args(
        PROPERTIES
            .into_iter()
            .chain(own.iter().map(String::as_str))
            .flat_map(|property| ["--property", property]),
    );
    command.args(
        variables.iter().chain(&[("SCRIPT", script)]).map(|(name, value)| format!("--setenv={name}={value}")),
    );
    command.args([
        "setpriv".into(),
        format!("--reuid={USER}"),
        format!("--regid={USER}"),
        "--clear-groups".into(),
    ]);
    // systemd reads `$$` as `$`.
    command.args(["/bin/sh", "-ec", "eval \"$$SCRIPT\""]);
    Ok(command)
}

/// Killing the command does not end the unit.
pub(super) async fn stop(directory: &Path) {
    if is_available() {
        // It fails if the unit has ended by itself.
        let _ =
            program::output_of(Command::new("systemctl").args(["stop", &name_for(directory)]), STOP_WITHIN)
                .await;
    }
}

pub(super) fn name_for(directory: &Path) -> String {
    let hash = hex(&Sha256::digest(directory.as_os_str().as_encoded_bytes()));
    format!("stead-proof-{}.service", hash.get(..8).unwrap_or_default())
}
