//! The idempotent steps of a deployment on one server.

use std::time::Duration;

use stead_proto::id::PublicKey;

use super::script::Script;
use super::ssh::{Host, RemoteError, RunningScript, quoted};
use super::{CONFIG_DIR, DATA_DIR, FIRST_START, PROGRAM, UNIT, UNIT_NEW, UNIT_TEXT};

const SHORT: Duration = Duration::from_secs(30);
/// Enough for a 15 MB binary on a slow connection.
const UPLOAD: Duration = Duration::from_secs(600);

/// A start completes when the agent has joined or has stopped waiting for its peers. systemd gives up after
/// 90 s.
const START: Duration = Duration::from_secs(100);
/// The cleanup script of the Debian package.
const CLEANUP_SCRIPT: &str = include_str!("../../package/scripts/postrm");
const PACKAGED_PROGRAM: &str = "/usr/bin/stead";
const AUTHORIZE_SCRIPT: &str = include_str!("authorize.sh");
const FUNCTIONS: &str = include_str!("steps.sh");
const LOCK_FILE: &str = "/run/stead-deploy.lock";

/// Whether a step changed anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    None,
    Made,
}

/// A file to upload.
#[derive(Clone, Debug)]
pub struct File<'a> {
    pub path: &'a str,
    pub bytes: &'a [u8],
    /// The SHA-256 of `bytes`, formatted like `sha256sum`.
    pub hash: &'a str,
    /// In octal.
    pub mode: &'a str,
}

/// A server's exclusive deployment lock. Released on drop, or when the connection is lost.
#[derive(Debug)]
pub struct Lock(#[allow(dead_code, reason = "held")] RunningScript);

/// Takes the deployment lock. Fails if another deployment holds it.
pub async fn lock(host: &Host) -> Result<Lock, RemoteError> {
    let step = "take the deployment lock";
    let kept = host.keep(step, &calling("lock", &[LOCK_FILE]), SHORT).await?;
    match kept.said.as_str() {
        "ours" => Ok(Lock(kept)),
        "taken" => Err(RemoteError::new(
            host.destination(),
            step,
            "another deployment is running on this server".into(),
            Some("wait for it to finish, then run the same command again"),
        )),
        other => {
            Err(RemoteError::new(host.destination(), step, format!("unexpected output {other:?}"), None))
        }
    }
}

/// Uploads a file atomically. On error, the file is unchanged.
pub async fn place(host: &Host, file: &File<'_>) -> Result<Change, RemoteError> {
    upload(host, "place", file).await
}

/// Uploads an immutable file. Fails if a different one exists, since that belongs to another mesh.
pub async fn place_immutable(host: &Host, file: &File<'_>) -> Result<Change, RemoteError> {
    upload(host, "place_immutable", file).await
}

/// Uploads a file unless it exists, to preserve an operator's edits.
pub async fn place_once(host: &Host, file: &File<'_>) -> Result<Change, RemoteError> {
    upload(host, "place_once", file).await
}

async fn upload(host: &Host, function: &str, file: &File<'_>) -> Result<Change, RemoteError> {
    let script = calling(function, &[file.path, file.hash, file.mode]);
    let said = host.run(&format!("write {}", file.path), &script, file.bytes, UPLOAD).await?;
    Ok(if said.trim() == "same" { Change::None } else { Change::Made })
}

/// Makes `lines` the only lines with `options` in a user's `authorized_keys`. Keeps all other lines.
pub async fn authorize(host: &Host, user: &str, options: &str, lines: &str) -> Result<Change, RemoteError> {
    let script = calling("authorize", &[user, AUTHORIZE_SCRIPT, options]);
    let said = host
        .run(&format!("add keys to the authorized_keys of {user}"), &script, lines.as_bytes(), SHORT)
        .await?;
    Ok(if said.trim() == "same" { Change::None } else { Change::Made })
}

/// Runs `stead try-checks` with one line of input, and returns what it prints. Uses `program` if there is one, and leaves
/// no copy of it behind; otherwise the installed program.
pub async fn try_checks(
    host: &Host,
    line: &str,
    program: Option<&[u8]>,
    within: Duration,
) -> Result<String, RemoteError> {
    let script = calling("try_checks", &[if program.is_some() { "uploaded" } else { "installed" }]);
    let input = [line.as_bytes(), b"\n", program.unwrap_or_default()].concat();
    let upload = if program.is_some() { UPLOAD } else { SHORT };
    host.run("run the health checks", &script, &input, within + upload).await
}

/// Checks that the uploaded binary runs, and returns its version.
pub async fn try_program(host: &Host, path: &str) -> Result<String, RemoteError> {
    let said = host.run("run the uploaded binary", &format!("{} --version", quoted(path)), &[], SHORT).await;
    let said = said.map_err(|error| {
        error.advising("build a binary for that system and its libc, and pass it with --program FILE")
    })?;
    Ok(said.trim().into())
}

/// Generates the node's key unless it exists, and returns the public key.
pub async fn key(host: &Host) -> Result<String, RemoteError> {
    let said = host.run("create the node's key", &calling("make_key", &[]), &[], SHORT).await?;
    Ok(said.trim().into())
}

/// Reads the node's public key, if there is one. Fails if the key file is invalid.
pub async fn existing_key(host: &Host) -> Result<Option<PublicKey>, RemoteError> {
    let step = "read the node's key";
    let said = host.run(step, &calling("existing_key", &[]), &[], SHORT).await?;
    let unreadable = |_| {
        RemoteError::new(host.destination(), step, format!("{:?} is not a public key", said.trim()), None)
    };
    if said.trim().is_empty() { Ok(None) } else { said.trim().parse().map(Some).map_err(unreadable) }
}

/// Stops the agent and deletes everything that the deployment and the agent created.
pub async fn wipe(host: &Host) -> Result<(), RemoteError> {
    host.run("remove stead from the server", &calling("wipe", &[CLEANUP_SCRIPT]), &[], SHORT).await.map(drop)
}

/// The same, but keeps certificates, configuration files and passwords of backups. It also purges Debian's package. A `substitute` is a
/// script that takes the place of the program.
pub async fn uninstall(host: &Host, substitute: Option<&str>) -> Result<(), RemoteError> {
    let script = calling("uninstall", &[CLEANUP_SCRIPT, PACKAGED_PROGRAM]);
    host.run("remove stead from the server", &script, substitute.unwrap_or_default().as_bytes(), START)
        .await
        .map(drop)
}

/// Installs, enables and starts the unit.
pub async fn start(host: &Host, unit_hash: &str) -> Result<Change, RemoteError> {
    let unit = File { path: UNIT, bytes: UNIT_TEXT.as_bytes(), hash: unit_hash, mode: "644" };
    let changed = place(host, &unit).await?;
    let said = host.run("start the agent", &calling("start", &[]), &[], START).await?;
    let was_running = said.trim().ends_with("running");
    Ok(if was_running && changed == Change::None { Change::None } else { Change::Made })
}

/// The number of automatic restarts since the unit was started; 0 if unknown.
pub async fn restarts(host: &Host) -> u64 {
    let script = "systemctl show stead --property NRestarts --value";
    let said = host.run("read the agent's restart count", script, &[], SHORT).await;
    said.ok().and_then(|said| said.trim().parse().ok()).unwrap_or(0)
}

/// The last lines of the agent's log, for an error message.
pub async fn journal(host: &Host) -> String {
    let script = "journalctl -u stead -n 8 --no-pager -o cat 2>/dev/null || true";
    host.run("read the log", script, &[], SHORT).await.unwrap_or_default()
}

/// Installs a new binary and unit, keeps the old ones for rollback, and restarts the agent. An error before
/// the restart step changes nothing.
pub async fn upgrade(host: &Host, program: &File<'_>, unit_hash: &str) -> Result<(), RemoteError> {
    place(host, program).await?;
    try_program(host, program.path).await?;
    place(host, &File { path: UNIT_NEW, bytes: UNIT_TEXT.as_bytes(), hash: unit_hash, mode: "644" }).await?;
    let script = calling("upgrade", &[program.path]);
    host.run("restart the agent with the new binary", &script, &[], START).await.map(drop)
}

/// Restores the previous binary, whose SHA-256 is `before`, and restarts the agent. Does nothing if that
/// binary is already installed.
pub async fn roll_back_binary(host: &Host, before: &str) -> Result<(), RemoteError> {
    host.run("roll back to the previous binary", &calling("roll_back", &[before]), &[], START).await.map(drop)
}

fn calling(function: &str, arguments: &[&str]) -> String {
    functions("").call(function, arguments).text().into()
}

/// `root` is empty, except in tests.
fn functions(root: &str) -> Script {
    let [program, unit, config, data, first_start] =
        [PROGRAM, UNIT, CONFIG_DIR, DATA_DIR, FIRST_START].map(|path| format!("{root}{path}"));
    let variables = [
        ("PROGRAM", program.as_str()),
        ("UNIT", &unit),
        ("CONFIG_DIR", &config),
        ("DATA_DIR", &data),
        ("FIRST_START", &first_start),
    ];
    Script::new(FUNCTIONS, &variables)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::script::SampleServer;
    use crate::servers::{PROGRAM_BEFORE, PROGRAM_NEW, UNIT_BEFORE};

    /// `systemctl` notes its arguments in the file `calls`. No package is installed, and `$sum` is the checksum of "new".
    const PROGRAMS: &str = r#"
        systemctl() { echo "$@" >> calls; [ "$1" != is-active ]; }
        dpkg() { false; }
        sync() { true; }
        sum=$(printf new | sha256sum | cut -c -64)
    "#;

    fn run(server: &SampleServer, lines: &str) -> Option<String> {
        server.run(&functions(server.root()), &format!("{PROGRAMS}\n{lines}"))
    }

    fn inside(path: &str) -> &str {
        path.trim_start_matches('/')
    }

    #[test]
    fn an_upload_arrives_whole_or_changes_nothing() {
        let server = SampleServer::with(&[("etc/file", "old")]);
        for (line, said, content) in [
            ("printf ne | place etc/file $sum 600", None, "old"),
            ("printf new | place_immutable etc/file $sum 600", None, "old"),
            ("printf new | place_once etc/file $sum 600", Some("same\n"), "old"),
            ("printf new | place etc/file $sum 600", Some("placed\n"), "new"),
            ("printf new | place_immutable etc/file $sum 600", Some("same\n"), "new"),
        ] {
            assert_eq!(run(&server, line).as_deref(), said, "{line}");
            assert_eq!(server.read("etc/file").unwrap(), content, "{line}");
            assert_eq!(server.read("etc/file.new"), None, "{line}");
        }
    }

    #[test]
    fn only_the_first_start_may_make_a_store() {
        let server = SampleServer::with(&[("etc/stead/node.key", "key")]);
        assert_eq!(run(&server, "start").unwrap(), "started\n");
        assert!(server.read(inside(FIRST_START)).is_some());
        assert!(run(&server, r#"rm -r "$FIRST_START" "$DATA_DIR"; start"#).is_some());
        assert_eq!(server.read(inside(FIRST_START)), None);
    }

    #[test]
    fn an_upgrade_is_rolled_back_only_to_the_program_that_ran_before() {
        let files = [(PROGRAM, "old"), (UNIT, "old unit"), (PROGRAM_NEW, "new"), (UNIT_NEW, "new unit")];
        let server = SampleServer::with(&files.map(|(path, text)| (inside(path), text)));
        let contents = |paths: [&str; 2]| paths.map(|path| server.read(inside(path)).unwrap());

        assert!(run(&server, r#"upgrade "$PROGRAM.next""#).is_some());
        assert_eq!(contents([PROGRAM, UNIT]), ["new", "new unit"]);
        assert_eq!(contents([PROGRAM_BEFORE, UNIT_BEFORE]), ["old", "old unit"]);

        assert_eq!(run(&server, "roll_back another"), None);
        for _ in 0..2 {
            assert!(run(&server, r#"roll_back "$(checksum "$PROGRAM.before")""#).is_some());
            assert_eq!(contents([PROGRAM, UNIT]), ["old", "old unit"]);
            assert_eq!(server.read("calls").unwrap().matches("restart stead").count(), 2);
        }
    }

    #[test]
    fn the_key_and_the_program_stay_until_the_cleanup_has_worked() {
        let server = SampleServer::with(&[
            (inside(PROGRAM), "stead"),
            (inside(UNIT), ""),
            ("etc/stead/node.key", "key"),
        ]);
        let left =
            || [inside(PROGRAM), "etc/stead/node.key", inside(UNIT)].map(|path| server.read(path).is_some());
        assert_eq!(run(&server, "wipe false"), None);
        assert_eq!(left(), [true, true, false]);
        assert_eq!(run(&server, "wipe 'echo $1'").unwrap(), "purge\n");
        assert_eq!(left(), [false; 3]);
    }

    #[test]
    fn a_substitute_takes_the_place_of_the_program() {
        let server = SampleServer::with(&[(inside(PROGRAM), "stead")]);
        assert!(run(&server, "echo substitute | uninstall true packaged").is_some());
        assert_eq!(server.read(inside(PROGRAM)).unwrap(), "substitute\n");
        assert!(run(&server, "true | uninstall true packaged").is_some());
        assert_eq!(server.read(inside(PROGRAM)), None);
    }
}
