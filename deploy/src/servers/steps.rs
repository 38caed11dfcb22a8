//! The idempotent steps of a deployment on one server.

use std::time::Duration;

use stead_proto::id::PublicKey;

use super::ssh::{Host, RemoteError, RunningScript, quoted};
use super::{
    CONFIG_DIR, DATA_DIR, FIRST_START, PROGRAM, PROGRAM_BEFORE, PROGRAM_NEW, UNIT, UNIT_BEFORE, UNIT_NEW,
    UNIT_TEXT,
};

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
    let script =
        "exec 9> /run/stead-deploy.lock && if flock -w 5 9; then echo ours; exec cat; else echo taken; fi";
    let kept = host.keep(step, script, SHORT).await?;
    match kept.said.as_str() {
        "ours" => Ok(Lock(kept)),
        "taken" => Err(RemoteError {
            destination: host.destination().into(),
            step: step.into(),
            why: "another deployment is running on this server".into(),
            advice: Some("wait for it to finish, then run the same command again"),
        }),
        other => Err(RemoteError {
            destination: host.destination().into(),
            step: step.into(),
            why: format!("unexpected output {other:?}"),
            advice: None,
        }),
    }
}

/// Uploads a file atomically. On error, the file is unchanged.
pub async fn place(host: &Host, file: &File<'_>) -> Result<Change, RemoteError> {
    let (path, hash, mode) = (quoted(file.path), file.hash, file.mode);
    let script = format!(
        "set -eu; umask 077; f={path}; new=\"$f.new\"; trap 'rm -f \"$new\"' EXIT; mkdir -p \"${{f%/*}}\"\n\
         sum() {{ sha256sum < \"$1\" | cut -d ' ' -f 1; }}\n\
         if [ -f \"$f\" ] && [ \"$(sum \"$f\")\" = {hash} ]; then echo same; exit 0; fi\n\
         cat > \"$new\"\n\
         if [ \"$(sum \"$new\")\" != {hash} ]; then echo 'checksum mismatch after upload' >&2; exit 1; fi\n\
         chmod {mode} \"$new\"; sync \"$new\" 2>/dev/null || sync; mv -f \"$new\" \"$f\"; echo placed"
    );
    let said = host.run(&format!("write {}", file.path), &script, file.bytes, UPLOAD).await?;
    Ok(if said.trim() == "same" { Change::None } else { Change::Made })
}

/// Uploads an immutable file. Fails if a different one exists, since that belongs to another mesh.
pub async fn place_immutable(host: &Host, file: &File<'_>) -> Result<Change, RemoteError> {
    let (path, hash) = (quoted(file.path), file.hash);
    let script = format!(
        "if [ -s {path} ] && [ \"$(sha256sum < {path} | cut -d ' ' -f 1)\" != {hash} ]; then\n\
         echo 'a different file exists: the server now belongs to another mesh' >&2; exit 1; fi"
    );
    host.run(&format!("write {}", file.path), &script, &[], SHORT).await?;
    place(host, file).await
}

/// Uploads a file unless it exists, to preserve an operator's edits.
pub async fn place_once(host: &Host, file: &File<'_>) -> Result<Change, RemoteError> {
    let script = format!("if [ -s {} ]; then echo there; fi", quoted(file.path));
    let said = host.run(&format!("check for {}", file.path), &script, &[], SHORT).await?;
    if said.trim() == "there" { Ok(Change::None) } else { place(host, file).await }
}

/// Makes `lines` the only lines with `options` in a user's `authorized_keys`. Keeps all other lines.
pub async fn authorize(host: &Host, user: &str, options: &str, lines: &str) -> Result<Change, RemoteError> {
    let (name, edit) = (quoted(user), quoted(AUTHORIZE_SCRIPT));
    // As that user, who could otherwise lead root to another file by a link.
    let script = format!(
        "set -eu; uid=$(id -u {name}); home=$(getent passwd {name} | cut -d : -f 6)\n\
         setpriv --reuid \"$uid\" --regid \"$(id -g {name})\" --clear-groups sh -euc {edit} sh \"$home\" {}",
        quoted(options)
    );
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
    // /tmp may forbid programs.
    let find = match program {
        Some(_) => format!(
            "stead=$(mktemp {PROGRAM}.XXXXXX); trap 'rm -f \"$stead\"' EXIT; trap 'exit 1' HUP INT PIPE TERM\n\
             cat > \"$stead\"; chmod 700 \"$stead\""
        ),
        None => format!("stead={PROGRAM}; [ -x $stead ] || stead=stead"),
    };
    let script = format!(
        "set -eu; read -r line; {find}\n\
         \"$stead\" --version > /dev/null\n\
         \"$stead\" try-checks --help > /dev/null 2>&1 || {{ echo 'its release of stead is too old for that' >&2; exit 1; }}\n\
         cd /; printf '%s\\n' \"$line\" | \"$stead\" try-checks"
    );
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
    let script =
        format!("set -eu; umask 077; mkdir -p {CONFIG_DIR}; exec {PROGRAM} host-key {CONFIG_DIR}/node.key");
    let said = host.run("create the node's key", &script, &[], SHORT).await?;
    Ok(said.trim().into())
}

/// Reads the node's public key, if there is one. Fails if the key file is invalid.
pub async fn existing_key(host: &Host) -> Result<Option<PublicKey>, RemoteError> {
    let step = "read the node's key";
    let script = format!(
        "stead={PROGRAM}; [ -x $stead ] || stead=stead\n\
         if [ -s {CONFIG_DIR}/node.key ]; then exec $stead host-key {CONFIG_DIR}/node.key; fi"
    );
    let said = host.run(step, &script, &[], SHORT).await?;
    let unreadable = |_| RemoteError {
        destination: host.destination().into(),
        step: step.into(),
        why: format!("{:?} is not a public key", said.trim()),
        advice: None,
    };
    if said.trim().is_empty() { Ok(None) } else { said.trim().parse().map(Some).map_err(unreadable) }
}

/// Stops the agent and deletes everything that the deployment and the agent created. The binary and key go
/// last, because they identify the node on a retry.
pub async fn wipe(host: &Host) -> Result<(), RemoteError> {
    let script = format!("{}\nrm -rf {CONFIG_DIR}; rm -f {PROGRAM}", purge_script());
    host.run("remove stead from the server", &script, &[], SHORT).await.map(drop)
}

/// The same, but keeps certificates, configuration files and passwords of backups. It also purges Debian's package. A `substitute` is a
/// script that takes the place of the program.
pub async fn uninstall(host: &Host, substitute: Option<&str>) -> Result<(), RemoteError> {
    let script = format!(
        "set -eu; substitute=$(cat); program={PROGRAM}\n\
         if [ ! -e {UNIT} ] && dpkg --status stead > /dev/null 2>&1; then dpkg --purge stead; program={PACKAGED_PROGRAM}; else\n{}\nfi\n\
         if [ -z \"$substitute\" ]; then rm -f $program; exit; fi\n\
         printf '%s\\n' \"$substitute\" > $program.new; chmod 755 $program.new; sync $program.new; mv -f $program.new $program",
        purge_script()
    );
    host.run("remove stead from the server", &script, substitute.unwrap_or_default().as_bytes(), START)
        .await
        .map(drop)
}

fn purge_script() -> String {
    format!(
        "set -eu; if [ -e {UNIT} ]; then systemctl disable --now stead 2> /dev/null; rm -f {UNIT}; systemctl daemon-reload; fi\n\
         rm -f {PROGRAM_NEW} {PROGRAM_BEFORE} {UNIT_NEW} {UNIT_BEFORE}; set -- purge\n{CLEANUP_SCRIPT}"
    )
}

/// Installs, enables and starts the unit.
pub async fn start(host: &Host, unit_hash: &str) -> Result<Change, RemoteError> {
    let unit = File { path: UNIT, bytes: UNIT_TEXT.as_bytes(), hash: unit_hash, mode: "644" };
    let changed = place(host, &unit).await?;
    // The `started` marker survives a lost data directory and prevents creating a new store.
    let script = format!(
        "set -eu; umask 077; mkdir -p {DATA_DIR}\n\
         if [ ! -e {CONFIG_DIR}/started ]; then touch {FIRST_START}; sync; touch {CONFIG_DIR}/started; fi\n\
         systemctl daemon-reload; systemctl enable stead > /dev/null 2>&1\n\
         if systemctl is-active stead > /dev/null 2>&1; then echo running; else systemctl start stead; echo started; fi"
    );
    let said = host.run("start the agent", &script, &[], START).await?;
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
    let new = quoted(program.path);
    let script = format!(
        "set -eu; ln -f {PROGRAM} {PROGRAM_BEFORE}; ln -f {UNIT} {UNIT_BEFORE}; mv -f {new} {PROGRAM}; mv -f {UNIT_NEW} {UNIT}\n\
         sync; systemctl daemon-reload; systemctl restart stead"
    );
    host.run("restart the agent with the new binary", &script, &[], START).await.map(drop)
}

/// Restores the previous binary, whose SHA-256 is `before`, and restarts the agent. Does nothing if that
/// binary is already installed.
pub async fn roll_back_binary(host: &Host, before: &str) -> Result<(), RemoteError> {
    let before = quoted(before);
    let script = format!(
        "set -eu; rm -f {PROGRAM_NEW} {UNIT_NEW}\n\
         sum() {{ sha256sum < \"$1\" | cut -d ' ' -f 1; }}\n\
         if [ \"$(sum {PROGRAM})\" = {before} ]; then exit 0; fi\n\
         if [ \"$(sum {PROGRAM_BEFORE})\" != {before} ]; then echo 'the previous binary is missing' >&2; exit 1; fi\n\
         for f in {PROGRAM} {UNIT}; do cp -p $f.before $f.back; mv -f $f.back $f; done\n\
         sync; systemctl daemon-reload; systemctl restart stead"
    );
    host.run("roll back to the previous binary", &script, &[], START).await.map(drop)
}
