//! What `stead protect` does on a server besides a deployment: it reads what runs there, and gives Compose projects an override.
//!
//! **Invariant.** No file of the operator's is edited. A command that replaces containers goes on if the connection is lost.

use std::time::Duration;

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

/// Starts the containers of each project that has an override as they were before, if `$1` is `start`, and removes the override.
const REMOVE_OVERRIDES: &str = r#"
command -v docker > /dev/null || exit 0
label() { docker container inspect --format "{{index .Config.Labels \"com.docker.compose.$2\"}}" "$1" 2> /dev/null | grep -v '^<no value>$'; }
IFS='
'
wanted=$1
for id in $(docker ps --all --quiet); do
    override=$(for file in $(label "$id" project.config_files | tr , '\n'); do [ "$(head -n 1 "$file" 2> /dev/null)" != "$MARK" ] || echo "$file"; done)
    [ -n "$override" ] || continue
    project=$(label "$id" project)
    set -- docker compose --project-name "$project" --project-directory "$(label "$id" project.working_dir)"
    for file in $(label "$id" project.config_files | tr , '\n' | grep -vxF "$override"); do set -- "$@" --file "$file"; done
    for file in $(label "$id" project.environment_file | tr , '\n'); do set -- "$@" --env-file "$file"; done
    [ "$wanted" != start ] || quietly "$@" up --detach --no-deps --no-build --pull never $(sed -n 's/^# Started: //p' "$override" | tr ' ' '\n')
    rm "$override"
    docker network prune --force --filter label=stead --filter "label=com.docker.compose.project=$project" > /dev/null
done
rmdir /var/lib/stead-containers/*/conf.d 2> /dev/null || true"#;

/// Whether containers are started when their override goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Afterwards {
    Start,
    Leave,
}

/// The output of `application.sh`.
pub async fn survey(host: &Host) -> Result<String, RemoteError> {
    let script = format!("MARK={}\n{SURVEY_SCRIPT}", quoted(OVERRIDE_MARK));
    host.run("read what runs there", &script, &[], LONG).await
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
    host.run("install Docker", &script, &[], LONG).await.map(drop).map_err(|error| RemoteError {
        advice: Some("install Docker and its Compose plugin there, as on the first server, and run the same command again"),
        ..error
    })
}

pub async fn write_override(host: &Host, path: &str, text: &str) -> Result<(), RemoteError> {
    let script = format!(
        "set -eu; umask 022; f={}; cat > \"$f.new\"; sync \"$f.new\"; mv \"$f.new\" \"$f\"",
        quoted(path)
    );
    host.run(&format!("write {path}"), &script, text.as_bytes(), SHORT).await.map(drop)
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

/// Makes a network, unless it is there.
pub async fn make_network(host: &Host, name: &str) -> Result<(), RemoteError> {
    let script =
        format!("docker network inspect {0} > /dev/null 2>&1 || docker network create {0}", quoted(name));
    host.run(&format!("create the network {name}"), &script, &[], SHORT).await.map(drop)
}

/// Undoes [`write_override`] and [`open_sandbox`].
pub async fn remove_overrides(host: &Host, afterwards: Afterwards) -> Result<(), RemoteError> {
    let script = format!(
        "rm -f {SANDBOX_FILE}; rmdir \"$(dirname {SANDBOX_FILE})\" 2> /dev/null\nMARK={}; set -- {}\n{QUIETLY}\n{REMOVE_OVERRIDES}",
        quoted(OVERRIDE_MARK),
        if afterwards == Afterwards::Start { "start" } else { "leave" }
    );
    host.run("start the containers without stead's override", &script, &[], LONG).await.map(drop)
}
