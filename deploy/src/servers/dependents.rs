//! What counts on stead on a server from which it is removed, and the script that keeps such jobs working.

use std::collections::BTreeSet;
use std::time::Duration;

use super::application::STANDS_IN_FOR;
use super::ssh::{Host, RemoteError};

const SCRIPT: &str = include_str!("dependents.sh");
const IF_HOLDER: &str = include_str!("if_holder.sh");
const WITHIN: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dependents {
    /// Crontabs, units and the scripts that they name, if they call `stead if-holder`.
    pub callers: BTreeSet<String>,
    /// The directories of stead's certificates that stand in for one which certbot renews on this server.
    pub of_certbot: BTreeSet<String>,
}

/// Whether a server goes on with the site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Kept,
    GivenUp,
}

impl Dependents {
    /// Changes nothing.
    pub async fn of(host: &Host) -> Result<Self, RemoteError> {
        let script = format!("set -- / {STANDS_IN_FOR}\n{SCRIPT}");
        Ok(Self::parse(&host.run("look for jobs that need stead", &script, &[], WITHIN).await?))
    }

    /// The script that has to take the place of the program, if any.
    #[must_use]
    pub fn substitute(&self, part: Part) -> Option<String> {
        let is_holder = if part == Part::Kept { "yes" } else { "no" };
        (!self.callers.is_empty()).then(|| IF_HOLDER.replace("@IS_HOLDER@", is_holder))
    }

    fn parse(said: &str) -> Self {
        let all = |kind| said.lines().filter_map(|line| line.strip_prefix(kind)).map(String::from).collect();
        Self { callers: all("caller "), of_certbot: all("certbot ") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::process::Command;

    #[test]
    fn the_callers_are_found_also_in_a_script_that_cron_starts() {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("etc/cron.d/dump", "0 3 * * * root stead if-holder -- sh -c 'pg_dump > /dump'\n"),
            ("etc/cron.d/old", "# 0 3 * * * root stead if-holder -- true\n"),
            ("var/spool/cron/crontabs/me", "@daily /opt/me/nightly.sh\n"),
            ("opt/me/nightly.sh", "/usr/local/bin/stead if-holder -- ./mail\n"),
            ("usr/local/bin/stead", IF_HOLDER),
            ("etc/stead/certificates/www/.stands-in-for", "/etc/letsencrypt/live/example.org\n"),
            ("etc/stead/certificates/copied/.stands-in-for", "/etc/letsencrypt/live/example.com\n"),
            ("etc/letsencrypt/renewal/example.org.conf", ""),
        ] {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let said = Command::new("sh").args(["-c", SCRIPT, "sh"]).arg(root.path()).arg(STANDS_IN_FOR).output();
        let found = Dependents::parse(&String::from_utf8(said.unwrap().stdout).unwrap());
        assert_eq!(Vec::from_iter(&found.callers), ["/etc/cron.d/dump", "/opt/me/nightly.sh"]);
        assert_eq!(Vec::from_iter(&found.of_certbot), ["/etc/stead/certificates/www"]);
    }

    #[test]
    fn the_substitute_runs_a_job_only_on_the_server_that_is_kept() {
        let dependents = Dependents { callers: ["/etc/cron.d/dump".into()].into(), ..Dependents::default() };
        let run = |part, verb| {
            let script = dependents.substitute(part).unwrap();
            let words = ["-c", &script, "stead", verb, "www", "--", "sh", "-c", "echo rows; exit 7"];
            let ended = Command::new("sh").args(words).output().unwrap();
            (ended.status.code().unwrap(), String::from_utf8(ended.stdout).unwrap())
        };
        assert_eq!(run(Part::Kept, "if-holder"), (7, "rows\n".into()));
        assert_eq!(run(Part::GivenUp, "if-holder"), (0, String::new()));
        assert_eq!(run(Part::Kept, "status"), (127, String::new()));
        assert_eq!(Dependents::default().substitute(Part::Kept), None);
    }
}
