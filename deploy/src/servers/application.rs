//! What `stead protect` does on a server besides a deployment: it reads what runs there, and gives Compose projects and web servers an override.
//!
//! **Invariant.** No file of the operator's is edited. A command that replaces containers goes on if the connection is lost.

use std::time::Duration;

use super::CONFIG_DIR;
use super::ssh::{Host, RemoteError, quoted, words};

/// The first line of each override, by which it is found again.
pub const OVERRIDE_MARK: &str = "# Written by `stead protect`. `stead unprotect` removes it.";
const SURVEY_SCRIPT: &str = include_str!("application.sh");
const SANDBOX_FILE: &str = "/etc/systemd/system/stead.service.d/protect.conf";
const SHORT: Duration = Duration::from_secs(60);
/// For reading large volumes, for apt, and for containers that wait for each other.
const LONG: Duration = Duration::from_secs(600);
/// Runs its arguments, and prints their output only after a failure.
const QUIETLY: &str =
    r#"quietly() { said=$("$@" 2>&1 < /dev/null) || { printf '%s\n' "$said" >&2; exit 1; }; }"#;

/// `stand_in OWN LIVE` copies stead's certificate into certbot's directory, unless that has one for another week.
const STAND_IN: &str = r#"stand_in() {
    openssl x509 -noout -checkend 604800 -in "$2/fullchain.pem" > /dev/null 2>&1 && return
    mkdir -p "$2" && for file in cert chain fullchain privkey; do cp --remove-destination "$1/$file.pem" "$2/" || return; done
}"#;
/// In the directory of a certificate: the path of certbot's directory for which it stands in.
pub(super) const STANDS_IN_FOR: &str = ".stands-in-for";
/// In the directory of the web server's unit.
const MOUNTS_FILE: &str = "stead-certificates.conf";

/// Starts the containers of each project that has an override as they were before, if `$1` is `start`, and removes the override.
const REMOVE_OVERRIDES: &str = r#"
command -v docker > /dev/null || exit 0
label() { docker container inspect --format "{{index .Config.Labels \"com.docker.compose.$2\"}}" "$1" 2> /dev/null | grep -v '^<no value>$'; }
IFS='
'
set -f
wanted=$1
for id in $(docker ps --all --quiet); do
    override=$(for file in $(label "$id" project.config_files | tr , '\n'); do [ "$(head -n 1 "$file" 2> /dev/null)" != "$MARK" ] || echo "$file"; done)
    [ -n "$override" ] || continue
    project=$(label "$id" project)
    set -- docker compose --project-name "$project" --project-directory "$(label "$id" project.working_dir)"
    for file in $(label "$id" project.config_files | tr , '\n' | grep -vxF "$override"); do set -- "$@" --file "$file"; done
    for file in $(label "$id" project.environment_file | tr , '\n'); do set -- "$@" --env-file "$file"; done
    [ "$wanted" != start ] || quietly "$@" up --detach --no-deps --no-build --pull never -- $(sed -n 's/^# Started: //p' "$override" | tr ' ' '\n')
    rm "$override"
    docker network prune --force --filter label=stead --filter "label=com.docker.compose.project=$project" > /dev/null
done
# `stead protect` may have stopped before it has made any container with its override.
for id in $(docker ps --all --quiet); do
    directory=$(label "$id" project.working_dir) || continue
    for file in "$directory/compose.override.yaml" "$directory/stead.override.yaml"; do
        [ "$(head -n 1 "$file" 2> /dev/null)" != "$MARK" ] || rm "$file"
    done
done
set +f
rmdir /var/lib/stead-containers/*/conf.d 2> /dev/null || true"#;

/// Whether containers are started when their override goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Afterwards {
    Start,
    Leave,
}

/// The output of `application.sh`.
pub async fn survey(host: &Host) -> Result<String, RemoteError> {
    host.run("read what runs there", &survey_script(), &[], LONG).await
}

/// What [`survey`] runs.
#[must_use]
pub fn survey_script() -> String {
    format!("MARK={} STANDS_IN_FOR={STANDS_IN_FOR}\n{SURVEY_SCRIPT}", quoted(OVERRIDE_MARK))
}

/// Lets the agent write to these directories, which its sandbox would protect, and makes those that are missing.
pub async fn open_sandbox(host: &Host, directories: &[&str]) -> Result<(), RemoteError> {
    let lines = String::from_iter(directories.iter().map(|path| format!("ReadWritePaths=-{path}\n")));
    let script = format!(
        "set -eu; umask 022; mkdir -p \"$(dirname {SANDBOX_FILE})\" {}; cat > {SANDBOX_FILE}",
        words(directories.iter().copied())
    );
    host.run("configure the agent's unit", &script, format!("[Service]\n{lines}").as_bytes(), SHORT)
        .await
        .map(drop)
}

/// Installs these packages, unless the server has Docker with Compose.
pub async fn install_docker(host: &Host, packages: &[&str]) -> Result<(), RemoteError> {
    let script = format!(
        "{QUIETLY}\nexport DEBIAN_FRONTEND=noninteractive\n\
         docker compose version > /dev/null 2>&1 || {{ quietly apt-get update\n\
         quietly apt-get --yes --no-install-recommends --no-remove -o DPkg::Lock::Timeout=120 install {}; }}\n\
         quietly systemctl enable --now docker; quietly docker compose version",
        words(packages.iter().copied())
    );
    host.run("install Docker", &script, &[], LONG).await.map(drop).map_err(|error| error.advising("install Docker and its Compose plugin there, as on the first server, and run the same command again"))
}

/// Follows no link that somebody else has put into the project's directory.
pub async fn write_override(host: &Host, path: &str, text: &str) -> Result<(), RemoteError> {
    let script = format!(
        "set -eu; umask 022; f={}; rm -f \"$f.new\"; dd of=\"$f.new\" conv=excl,fsync status=none; mv -T \"$f.new\" \"$f\"",
        quoted(path)
    );
    host.run(&format!("write {path}"), &script, text.as_bytes(), SHORT).await.map(drop)
}

/// Notes that the certificate in `own` will be mounted over certbot's directory `live`. Programs that do not see the mount find
/// a certificate there too.
pub async fn stand_in_for_certbot(host: &Host, own: &str, live: &str) -> Result<(), RemoteError> {
    let script = format!(
        "set -eu; set -- {}\n{STAND_IN}\nprintf '%s\\n' \"$2\" > \"$1/{STANDS_IN_FOR}\"; stand_in \"$@\"",
        words([own, live])
    );
    host.run(&format!("put a certificate into {live}"), &script, &[], SHORT).await.map(drop)
}

/// Restarts a unit with the first directory of each pair mounted over the second. If it does not start so, it runs as before.
pub async fn mount_in_unit(host: &Host, unit: &str, mounts: &[(String, String)]) -> Result<(), RemoteError> {
    let lines = String::from_iter(mounts.iter().map(|(from, to)| format!("BindReadOnlyPaths={from}:{to}\n")));
    let script = format!(
        "set -eu; umask 022; trap '' HUP PIPE; unit={}; f=/etc/systemd/system/$unit.d/{MOUNTS_FILE}; text=$(cat)\n\
         [ \"$(cat \"$f\" 2> /dev/null)\" != \"$text\" ] || exit 0\n\
         restart() {{ systemctl daemon-reload && systemctl restart -- \"$unit\"; }}\n\
         mkdir -p \"${{f%/*}}\"; printf '%s\\n' \"$text\" > \"$f\"; restart || {{ rm \"$f\"; restart; exit 1; }}",
        quoted(unit)
    );
    let step = format!("restart {unit} with stead's certificate");
    host.run(&step, &script, format!("[Service]\n{lines}").as_bytes(), SHORT).await.map(drop)
}

/// Keeps Docker from filling these directories with the files of an image, which would then reach the other servers.
pub async fn mark_as_used(host: &Host, directories: &[&str]) -> Result<(), RemoteError> {
    let script = format!(
        "set -eu; for directory in {}; do [ ! -d \"$directory\" ] || touch \"$directory/.stead-used\"; done",
        words(directories.iter().copied())
    );
    host.run("prepare the volumes", &script, &[], SHORT).await.map(drop)
}

/// Runs commands of Docker, each given as its words. `step` completes "could not …".
pub async fn docker(host: &Host, step: &str, commands: &[Vec<String>]) -> Result<(), RemoteError> {
    let lines = commands
        .iter()
        .map(|command| format!("\nquietly docker {}", words(command.iter().map(String::as_str))));
    host.run(step, &String::from_iter([QUIETLY.to_owned()].into_iter().chain(lines)), &[], LONG)
        .await
        .map(drop)
}

/// Runs one command, given as its words. `step` completes "could not …".
pub async fn run(host: &Host, step: &str, command: &[String]) -> Result<(), RemoteError> {
    let script = format!("{QUIETLY}\nquietly {}", words(command.iter().map(String::as_str)));
    host.run(step, &script, &[], LONG).await.map(drop)
}

/// Makes a network, unless it is there.
pub async fn make_network(host: &Host, name: &str) -> Result<(), RemoteError> {
    let script = format!(
        "docker network inspect -- {0} > /dev/null 2>&1 || docker network create -- {0}",
        quoted(name)
    );
    host.run(&format!("create the network {name}"), &script, &[], SHORT).await.map(drop)
}

/// Undoes [`write_override`], [`open_sandbox`] and [`mount_in_unit`].
pub async fn remove_overrides(host: &Host, afterwards: Afterwards) -> Result<(), RemoteError> {
    let script = format!(
        "MARK={}; set -- {}\n{QUIETLY}\n{STAND_IN}\n\
         for file in {CONFIG_DIR}/certificates/*/{STANDS_IN_FOR}; do\n\
         [ ! -e \"$file\" ] || stand_in \"${{file%/*}}\" \"$(cat \"$file\")\" || exit; done\n\
         for file in {SANDBOX_FILE} /etc/systemd/system/*.d/{MOUNTS_FILE}; do\n\
         [ -e \"$file\" ] || continue; rm \"$file\"; rmdir \"${{file%/*}}\" 2> /dev/null; systemctl daemon-reload\n\
         [ \"$file\" = {SANDBOX_FILE} ] || quietly systemctl try-restart -- \"$(basename \"${{file%/*}}\" .d)\"; done\n{REMOVE_OVERRIDES}",
        quoted(OVERRIDE_MARK),
        if afterwards == Afterwards::Start { "start" } else { "leave" }
    );
    host.run("start the site without stead's overrides", &script, &[], LONG).await.map(drop)
}
