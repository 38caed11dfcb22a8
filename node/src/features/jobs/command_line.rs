//! How systemd or Docker would start a job. It need not run.

use std::path::{Path, PathBuf};

use serde::Deserialize;
use stead_proto::features::jobs::spec::JobTarget;

use super::control::run;

#[derive(Debug, Default)]
pub(crate) struct CommandLine {
    /// The program and its arguments, split at each space, also within quotes.
    pub(crate) words: Vec<String>,
    /// That of a container, as `NAME=VALUE`.
    pub(crate) environment: Vec<String>,
    /// `None` for a unit.
    pub(crate) mounts: Option<Vec<Mount>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Mount {
    source: PathBuf,
    destination: PathBuf,
}

impl CommandLine {
    /// `None` if there is no such job, or no answer.
    pub(crate) async fn of(job: &JobTarget) -> Option<Self> {
        match job {
            JobTarget::Check => None,
            JobTarget::Unit(unit) => {
                let shown = run("systemctl", ["show", "--value", "--property=ExecStart", "--", unit]).await;
                Self::of_unit(&shown.ok()?)
            }
            JobTarget::Container(name) => {
                crate::host::docker::ensure_not_stopped().await.ok()?;
                let format = "--format=[{{json .Path}},{{json .Args}},{{json .Config.Env}},{{json .Mounts}}]";
                Self::of_container(&run("docker", ["container", "inspect", format, name]).await.ok()?)
            }
        }
    }

    /// Where a file of the job is on this server. `None` if it is in an image, or its path is relative.
    pub(crate) fn on_host(&self, path: &Path) -> Option<PathBuf> {
        let Some(mounts) = &self.mounts else { return path.is_absolute().then(|| path.into()) };
        let around = mounts.iter().filter(|mount| path.starts_with(&mount.destination));
        let innermost = around.max_by_key(|mount| mount.destination.as_os_str().len())?;
        let rest = path.strip_prefix(&innermost.destination).ok()?;
        Some(innermost.source.components().chain(rest.components()).collect())
    }

    fn of_unit(shown: &str) -> Option<Self> {
        let (_, rest) = shown.split_once("argv[]=")?;
        let (line, _) = rest.split_once(" ; ")?;
        Some(Self { words: line.split_whitespace().map(String::from).collect(), ..Self::default() })
    }

    fn of_container(shown: &str) -> Option<Self> {
        let (program, arguments, environment, mounts): (String, Vec<String>, Option<Vec<String>>, _) =
            serde_json::from_str(shown).ok()?;
        let mut words = vec![program];
        words.extend(arguments.iter().flat_map(|argument| argument.split_whitespace()).map(String::from));
        Some(Self { words, environment: environment.unwrap_or_default(), mounts: Some(mounts) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_a_container_is_found_by_its_innermost_mount() {
        let shown = r#"["sh", ["-c", "redis-server /etc/redis/redis.conf"], null, [
            {"Type": "bind", "Source": "/srv/redis.conf", "Destination": "/etc/redis/redis.conf"},
            {"Type": "bind", "Source": "/srv/settings", "Destination": "/etc/redis"}]]"#;
        let command = CommandLine::of_container(shown).unwrap();
        assert_eq!(command.words, ["sh", "-c", "redis-server", "/etc/redis/redis.conf"]);
        let on_host = |path| command.on_host(Path::new(path)).map(PathBuf::into_os_string);
        assert_eq!(on_host("/etc/redis/redis.conf"), Some("/srv/redis.conf".into()));
        assert_eq!(on_host("/etc/redis/more.conf"), Some("/srv/settings/more.conf".into()));
        assert_eq!(on_host("/etc/redis.conf"), None);
    }
}
