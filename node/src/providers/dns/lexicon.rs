//! All other DNS services, through the program `lexicon` (MIT, packaged by Debian), which supports 70 of
//! them. A comparable library would add a hundred crates.
//!
//! lexicon was built for certificate challenges: it has no conditional updates, the service may override the
//! TTL, and each call takes a second. The holder's next check corrects a late write by a former holder.
//!
//! **Invariant.** lexicon runs unprivileged and gets the secrets in its environment, which only root can
//! read.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use serde_json::Value;
use stead_proto::dns::{Dns, MARK_LABEL, Records};
use tokio::process::Command;
use zeroize::Zeroizing;

use super::{Failure, Service, TextChange};
use crate::base::program;

/// Precedes lexicon's provider name in site.toml.
pub(super) const PREFIX: &str = "lexicon:";
const TIMEOUT: Duration = Duration::from_secs(30);
/// A UID from systemd's dynamic user range, so that no other process shares it.
const SANDBOX_UID: u32 = 64_353;

#[derive(Debug)]
pub(super) struct Lexicon {
    program: String,
    /// lexicon's provider name.
    service: String,
    /// Environment variables.
    secrets: Vec<(String, Zeroizing<String>)>,
    dns: Dns,
    host: String,
    /// The marks that were read last, as lexicon prints them: with quotation marks at some services.
    marks: BTreeSet<String>,
}

impl Lexicon {
    pub(super) fn open(dns: &Dns, service: &str, host: &str) -> Result<Self, Failure> {
        let path = &dns.token_file;
        let text = crate::base::secret_file::read(path)?;
        let secrets = secrets(service, &text).ok_or_else(|| {
            Failure::Refused(format!(
                "{path}: expected lines such as `auth_token: TOKEN`; `lexicon {service} --help` lists \
                 the options for this service"
            ))
        })?;
        let program = dns.server.clone().unwrap_or_else(|| "lexicon".into());
        Ok(Self {
            program,
            service: service.into(),
            secrets,
            dns: dns.clone(),
            host: host.to_ascii_lowercase(),
            marks: BTreeSet::new(),
        })
    }

    fn mark(&self) -> String {
        format!("{MARK_LABEL}.{}", self.host)
    }

    /// Runs lexicon once and returns its standard output.
    fn run(&self, action: &str, kind: &str, name: &str, more: &[&str]) -> Result<String, Failure> {
        let mut command = Command::new(&self.program);
        command
            .args(["--delegated", &self.dns.zone, &self.service, action, &self.dns.zone, kind])
            .args(["--name", name, "--output", "JSON"])
            .args(more)
            .env_clear()
            .env("PATH", "/usr/local/bin:/usr/bin:/bin")
            // Its default is the API that LiveDNS replaced.
            .env("LEXICON_GANDI_API_PROTOCOL", "rest")
            .envs(self.secrets.iter().map(|(variable, value)| (variable, value.as_str())))
            .current_dir("/");
        if rustix::process::geteuid().is_root() {
            command.uid(SANDBOX_UID).gid(SANDBOX_UID);
        }
        let output = program::run_blocking(&mut command, "", TIMEOUT).map_err(|error| match error {
            program::Error::Start { program, source } if source.kind() == ErrorKind::NotFound => {
                Failure::Refused(format!("{program} is not installed: apt install lexicon"))
            }
            program::Error::Start { .. } | program::Error::Timeout { .. } | program::Error::Wait(_) => {
                Failure::Transient(error.to_string())
            }
        })?;
        if output.status.success() { Ok(output.stdout) } else { Err(self.classify(&output.stderr)) }
    }

    /// Classifies a failure by the last line of standard error.
    fn classify(&self, errors: &str) -> Failure {
        let why = errors.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("(no error message)");
        if why.contains("invalid choice") {
            return Failure::Refused(format!(
                "this lexicon does not know {}: check the name with `lexicon --help`, or install a newer one",
                self.service
            ));
        }
        // The URL may contain the token.
        let why = why.split(" for url").next().unwrap_or(why);
        let mut why = format!("{} says: {why}", self.service);
        for (_, secret) in &self.secrets {
            why = why.replace(secret.as_str(), "…");
        }
        let is_refused = ["AuthenticationError", "401 ", "403 "].iter().any(|word| why.contains(word));
        if is_refused {
            let path = &self.dns.token_file;
            Failure::Refused(format!(
                "{why} (check that the token in {path} is complete and has access to the zone {})",
                self.dns.zone
            ))
        } else {
            Failure::Transient(why)
        }
    }

    /// The contents of all records of one type at a name.
    fn list(&self, kind: &str, name: &str) -> Result<BTreeSet<String>, Failure> {
        let output = self.run("list", kind, name, &[])?;
        let found: Value = serde_json::from_str(output.trim())
            .map_err(|_| Failure::Transient(format!("{} did not return a list of records", self.program)))?;
        let text = |record: &Value, key: &str| Some(record.get(key)?.as_str()?.to_owned());
        let is_it = |record: &&Value| {
            text(record, "type").is_none_or(|found| found == kind)
                && text(record, "name")
                    .is_none_or(|found| found.trim_end_matches('.').eq_ignore_ascii_case(name))
        };
        let records = found.as_array().into_iter().flatten().filter(is_it);
        Ok(records.filter_map(|record| text(record, "content")).collect())
    }

    fn change(&self, action: &str, kind: &str, name: &str, content: &str) -> Result<(), Failure> {
        let ttl = self.dns.ttl_s.to_string();
        // One argument, because a challenge may begin with a hyphen.
        self.run(action, kind, name, &[&format!("--content={content}"), "--ttl", &ttl]).map(drop)
    }
}

impl Service for Lexicon {
    fn read(&mut self) -> Result<Records, Failure> {
        if let Some(other) = self.list("CNAME", &self.host)?.first() {
            return Err(super::cname_error(&self.host, other));
        }
        let mut addresses = self.list("A", &self.host)?;
        addresses.extend(self.list("AAAA", &self.host)?);
        self.marks = self.list("TXT", &self.mark())?;
        Ok(Records {
            addresses: addresses.iter().filter_map(|address| address.parse().ok()).collect(),
            ttl_s: self.dns.ttl_s,
            marks: self.marks.iter().map(|mark| mark.trim_matches('"').into()).collect(),
        })
    }

    fn change_text(&mut self, change: TextChange, value: &str) -> Result<(), Failure> {
        let texts = self.list("TXT", &self.host)?;
        match (change, texts.iter().find(|text| text.trim_matches('"') == value)) {
            (TextChange::Add, None) => self.change("create", "TXT", &self.host, value),
            (TextChange::Delete, Some(text)) => self.change("delete", "TXT", &self.host, text),
            (TextChange::Add, Some(_)) | (TextChange::Delete, None) => Ok(()),
        }
    }

    fn replace(&mut self, found: &Records, next: &Records) -> Result<(), Failure> {
        let kind = super::entries::kind;
        for address in next.addresses.difference(&found.addresses) {
            self.change("create", kind(address), &self.host, &address.to_string())?;
        }
        for address in found.addresses.difference(&next.addresses) {
            self.change("delete", kind(address), &self.host, &address.to_string())?;
        }
        for mark in next.marks.difference(&found.marks) {
            self.change("create", "TXT", &self.mark(), mark)?;
        }
        for mark in self.marks.iter().filter(|mark| !next.marks.contains(mark.trim_matches('"'))) {
            self.change("delete", "TXT", &self.mark(), mark)?;
        }
        Ok(())
    }

    /// lexicon cannot check permissions.
    fn may_change(&mut self) -> Result<(), Failure> {
        Ok(())
    }
}

/// Whether `word` is well-formed as a lexicon provider name.
pub(super) fn is_service(word: &str) -> bool {
    let is_known = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    !word.is_empty() && word.len() <= 32 && word.bytes().all(is_known)
}

/// Converts a token file to lexicon's environment variables. `None` if a line is not a key and a value.
fn secrets(service: &str, text: &str) -> Option<Vec<(String, Zeroizing<String>)>> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let pair = |line: &str| {
        let (key, value) = line.split_once([':', '='])?;
        let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-';
        let (key, value) = (key.trim(), value.trim().trim_matches(['"', '\'']));
        let is_good =
            !key.is_empty() && key.bytes().all(is_word) && !value.is_empty() && !value.contains('\0');
        let variable = format!("LEXICON_{service}_{}", key.replace('-', "_")).to_ascii_uppercase();
        is_good.then(|| (variable, Zeroizing::new(value.to_owned())))
    };
    let pairs: Option<Vec<_>> =
        lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(pair).collect();
    pairs.filter(|pairs| !pairs.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_read_whichever_way_their_file_was_written() {
        let variables = |text: &str| {
            let found = secrets("linode4", text)?;
            Some(found.into_iter().map(|(name, value)| format!("{name}={}", *value)).collect::<Vec<_>>())
        };
        let one = Some(vec!["LEXICON_LINODE4_AUTH_TOKEN=abc:1=".to_owned()]);
        for text in
            ["auth_token: abc:1=", "\u{feff}auth_token=abc:1=\r\n", "# mine\n\nauth-token: \"abc:1=\"\n"]
        {
            assert_eq!(variables(text), one, "{text:?}");
        }
        let two = "auth_username: me\nauth_password: secret\n";
        assert_eq!(variables(two).unwrap().len(), 2);
        for text in ["", "abc", "auth_token:", "auth token: abc"] {
            assert_eq!(variables(text), None, "{text:?}");
        }
    }
}
