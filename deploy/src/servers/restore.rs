//! Brings a site back from its offsite backup, onto one empty server. That server reads the place itself.
//!
//! **Invariant.** The place's secrets travel only on the standard input of ssh, and are on no disk there. Each step can be repeated.

use std::fmt::Write as _;
use std::time::Duration;

use stead_proto::features::backup::offsite::{SET_FILE, SetPart, key_variables, sftp_option};
use stead_proto::features::database::spec::{DatabaseSpec, Engine};
use stead_proto::features::files::spec::{FilesKind, FilesSpec};

use super::export::Description;
use super::rehearsal::{LONG, SHORT, SITE, units_and_containers};
use super::script::{NO_WORDS, Script};
use super::ssh::{Host, RemoteError, quoted};
use super::standby::CONTAINERS;
use super::{PROGRAM, accounts, apt_sources};

const SCRIPT: &str = include_str!("restore.sh");
const LOAD_POSTGRES: &str = include_str!("load_postgres.sh");
const LOAD_MYSQLD: &str = include_str!("load_mysqld.sh");
const KEYS: &str = "/run/stead-restore";
const UNPACKED_WITHIN: Duration = Duration::from_secs(24 * 3_600);

/// One server, and the place that it reads.
pub struct Restore<'a> {
    pub host: &'a Host,
    pub location: &'a str,
    pub password: &'a str,
    /// The lines of an access key for S3, or a private SSH key.
    pub key: Option<&'a str>,
}

impl Restore<'_> {
    /// What `restic snapshots --json` prints.
    pub async fn sets(&self) -> Result<String, RemoteError> {
        self.read(&format!("read {}", self.location), self.calling("print_sets", NO_WORDS)).await
    }

    /// Its JSON.
    pub async fn set(&self, id: &str) -> Result<String, RemoteError> {
        self.read(&format!("read the set {id}"), self.calling("with_part", &[id, SET_FILE, "cat"])).await
    }

    /// Whether an earlier run has stopped halfway, so that the server has nothing of value.
    pub async fn is_unfinished(&self) -> Result<bool, RemoteError> {
        Ok(!self.run("look for an earlier run", "print_if_unfinished", NO_WORDS).await?.is_empty())
    }

    /// Until [`Self::finish`], cron runs no job. People get their accounts without any way to log in.
    pub async fn begin(&self, description: &Description) -> Result<(), RemoteError> {
        self.run("note the beginning", "begin", NO_WORDS).await?;
        apt_sources::add(self.host, &description.apt_sources).await
    }

    /// Their units are stopped afterwards.
    pub async fn install(
        &self,
        description: &Description,
        packages: &[&str],
        units: &[&str],
    ) -> Result<(), RemoteError> {
        accounts::add_people(self.host, &description.people).await?;
        if !packages.is_empty() {
            self.run(
                "install the site's packages",
                "apt-get -qq update > /dev/null 2>&1; install_packages",
                packages,
            )
            .await?;
        }
        let services = description.services.as_bytes();
        self.host
            .run("add the accounts of services", accounts::adding_services().text(), services, SHORT)
            .await?;
        // A group may have come with a package.
        accounts::add_people(self.host, &description.people).await?;
        self.run("stop the packages' units", "stop_units cron", units).await.map(drop)
    }

    /// The site names the paths of its volumes.
    pub async fn expect_docker_root(&self, root: &str) -> Result<(), RemoteError> {
        self.run("find Docker's volumes", "expect_docker_root", &[root]).await.map(drop)
    }

    pub async fn open_ufw(&self, tcp_ports: &[u16]) -> Result<(), RemoteError> {
        let rules = Vec::from_iter(tcp_ports.iter().map(|port| format!("{port}/tcp")));
        self.run("open ports in ufw", "open_ufw", &rules).await.map(drop)
    }

    /// For the databases outside containers.
    pub async fn make_locales(&self, description: &Description) -> Result<(), RemoteError> {
        self.run("make the locales", "make_locales", &description.locales).await.map(drop)
    }

    /// What the server has at `paths` is deleted first.
    pub async fn unpack_code(&self, part: &SetPart, paths: &[&str]) -> Result<(), RemoteError> {
        self.unpack("unpack the code", part, &[&["unpack_code"], paths].concat()).await?;
        self.run("read the units", "load_settings", NO_WORDS).await.map(drop)
    }

    pub async fn load_images(&self, part: &SetPart) -> Result<(), RemoteError> {
        self.unpack("load the images", part, &["docker", "load", "--quiet"]).await
    }

    pub async fn unpack_files(&self, part: &SetPart, spec: &FilesSpec) -> Result<(), RemoteError> {
        let mut command = match spec.kind {
            FilesKind::Mirror(_) => vec!["unpack_mirror", &spec.path],
            FilesKind::Directory | FilesKind::Redis { .. } => vec!["unpack_directory", &spec.path],
            FilesKind::Sqlite { .. } => vec!["unpack_sqlite", &spec.path],
        };
        command.extend(spec.has_numbered_owners().then_some("--numeric-owner"));
        self.unpack(&format!("unpack {}", spec.path), part, &command).await
    }

    /// `name` is that of its unit or container.
    pub async fn load_database(
        &self,
        part: &SetPart,
        spec: &DatabaseSpec,
        name: &str,
    ) -> Result<(), RemoteError> {
        let script = if spec.engine() == Engine::Postgres { LOAD_POSTGRES } else { LOAD_MYSQLD };
        let function =
            if spec.installation.bridged().is_some() { "load_in_container" } else { "load_in_unit" };
        self.unpack(&format!("load the database of {name}"), part, &[function, name, script]).await
    }

    /// Returns the complaints of systemd. The `substitute` takes the place of stead for jobs that call it.
    pub async fn start_units(
        &self,
        enabled: &[String],
        others: &[&str],
        substitute: Option<&str>,
    ) -> Result<String, RemoteError> {
        if let Some(text) = substitute {
            let script = self.calling("leave_substitute", &[PROGRAM]);
            self.host.run(&format!("write {PROGRAM}"), script.text(), text.as_bytes(), SHORT).await?;
        }
        let mut script = self.calling("load_settings", NO_WORDS);
        for unit in enabled {
            script = script.call("try systemctl enable --", &[unit]);
        }
        // A socket cannot start once its service runs.
        let mut units = Vec::from_iter(enabled.iter().map(String::as_str).chain(others.iter().copied()));
        units.sort_by_key(|unit| !unit.ends_with(".socket"));
        for unit in units {
            script = script.call("try systemctl start --", &[unit]);
        }
        self.host.run("start the site", script.text(), &[], LONG).await
    }

    /// Of what does not run, or else of all.
    pub async fn logs(&self, units: &[&str], containers: &[&str]) -> Result<String, RemoteError> {
        self.run("read the logs", "2> /dev/null print_logs", &units_and_containers(units, containers)).await
    }

    /// The units and containers that do not run.
    pub async fn failed(&self, units: &[&str], containers: &[&str]) -> Result<Vec<String>, RemoteError> {
        let names = units_and_containers(units, containers);
        Ok(self.run("ask what runs", "print_failed", &names).await?.lines().map(String::from).collect())
    }

    pub async fn finish(&self) -> Result<(), RemoteError> {
        self.run("note the end", "finish", NO_WORDS).await.map(drop)
    }

    async fn unpack(&self, step: &str, part: &SetPart, command: &[&str]) -> Result<(), RemoteError> {
        let words = [&[&*part.snapshot.id, &part.file], command].concat();
        self.read(step, self.calling("with_part", &words)).await.map(drop)
    }

    async fn read(&self, step: &str, script: Script) -> Result<String, RemoteError> {
        let key = self.key.unwrap_or_default();
        let own =
            [("RESTIC_REPOSITORY", self.location), ("RESTIC_PASSWORD", self.password), ("SSH_KEY", key)];
        let mut secrets = String::new();
        for (name, value) in own.into_iter().chain(key_variables(key)) {
            let _ = writeln!(secrets, "{name}={}", quoted(value));
        }
        self.host.run(step, script.text(), secrets.as_bytes(), UNPACKED_WITHIN).await
    }

    async fn run(
        &self,
        step: &str,
        function: &str,
        words: &[impl AsRef<str>],
    ) -> Result<String, RemoteError> {
        self.host.run(step, self.calling(function, words).text(), &[], LONG).await
    }

    fn calling(&self, function: &str, words: &[impl AsRef<str>]) -> Script {
        let option = self
            .key
            .and_then(|_| sftp_option(self.location, &format!("{KEYS}/key"), &format!("{KEYS}/known")));
        Script::new(&[SITE, CONTAINERS, SCRIPT].concat(), &[("SFTP_OPTION", &option.unwrap_or_default())])
            .call(function, words)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::servers::script::SampleServer;

    fn run(server: &SampleServer, lines: &str) -> Option<String> {
        server.run(&Script::new(SCRIPT, &[]), &format!("keys=$PWD/keys; {lines}"))
    }

    #[test]
    fn a_part_that_breaks_off_is_a_failure_although_its_reader_has_succeeded() {
        let with = |restic: &str| {
            run(
                &SampleServer::with(&[]),
                &format!("place() {{ {restic}; }}; with_part id file cat < /dev/null"),
            )
        };
        assert_eq!([with("echo whole"), with("echo half; false")], [Some("whole\n".into()), None]);
    }

    #[test]
    fn no_other_run_reads_the_place_while_a_part_is_unpacked() {
        let lines = r#"place() { :; }; with_part id file sh -c 'flock --nonblock keys.lock true || echo locked' < /dev/null"#;
        assert_eq!(run(&SampleServer::with(&[]), lines).unwrap(), "locked\n");
    }

    #[test]
    fn data_replaces_what_was_there_and_is_unpacked_through_no_link() {
        let server = SampleServer::with(&[("new/photo", "new"), ("uploads/old", ""), ("etc/passwd", "root")]);
        let unpack = |to: &str| {
            run(&server, &format!("tar -C new -c . | unpack_directory \"$(pwd -P)/{to}\" && ls {to}"))
        };
        assert_eq!(unpack("uploads").unwrap(), "photo\n");
        run(&server, "ln -s etc planted").unwrap();
        assert_eq!((unpack("planted"), server.read("etc/passwd").unwrap()), (None, "root".into()));
    }
}
