//! The one type in which all commands say what is wrong.

use super::word_enums;
use crate::words::terminal_safe;
use serde::Serialize;

/// One thing that is wrong, could go wrong, or was not checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub kind: FindingKind,
    pub severity: Severity,
    /// The name of the endpoint, service, database, directory, backup, certificate or part that it is about.
    pub subject: Option<String>,
    /// The servers that it is about; none if it concerns the whole site.
    pub servers: Vec<String>,
    /// What was found. Its wording may change.
    pub text: String,
    /// What to do; `null` if there is nothing to do, or if the text comes from a server and says it.
    pub remedy: Option<String>,
    /// When it happens, if that is known in advance.
    pub due_unix_ms: Option<u64>,
    /// The entry of `waive` under `[away]` that accepts it. Absent if it cannot be waived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiver: Option<String>,
}

word_enums! {
    /// Which commands fail because of a finding, the most urgent first.
    pub enum Severity {
        /// Something does not work now. `status`, `doctor` and `away` fail.
        Fault = "fault",
        /// All works, but a server is open to attack, or a fault would go unnoticed. `doctor` and `away` fail.
        Danger = "danger",
        /// It could need the operator during an absence. `away` fails.
        Risk = "risk",
        /// A protection works less well than it could. `doctor` fails.
        Weakness = "weakness",
        /// A passing state, such as a drained server.
        Notice = "notice",
        /// stead has skipped it, could not check it, or only assumes it.
        Unchecked = "unchecked",
        /// It may be intended.
        Advice = "advice",
    }

    /// What a finding is about. Within one severity, the most urgent come first.
    pub enum FindingKind {
        Endpoint = "endpoint",
        ErrorPage = "error-page",
        Quorum = "quorum",
        Isolated = "isolated",
        Quarantine = "quarantine",
        Flood = "flood",
        Sensor = "sensor",
        Locked = "locked",
        Configuration = "configuration",
        /// A server's system files, logins, open ports or firewall.
        Host = "host",
        Silent = "silent",
        Diverged = "diverged",
        /// Two machines use the same key.
        Copied = "copied",
        /// The connection between two servers.
        Link = "link",
        Unhealthy = "unhealthy",
        Vote = "vote",
        MissingFile = "missing-file",
        /// `stead deploy` or `stead protect` has not finished.
        Setup = "setup",
        Service = "service",
        Pages = "pages",
        Release = "release",
        Servers = "servers",
        Isolation = "isolation",
        Failover = "failover",
        Database = "database",
        /// A server has data that only the operator may replace with a copy.
        OtherData = "other-data",
        Files = "files",
        UncoveredData = "uncovered-data",
        Backup = "backup",
        Restore = "restore",
        Certificate = "certificate",
        Driver = "driver",
        Routing = "routing",
        Forwarder = "forwarder",
        /// A part of the agent does not use its best method.
        Fallback = "fallback",
        LeaseGate = "lease-gate",
        Drained = "drained",
        Probation = "probation",
        Drill = "drill",
        Behind = "behind",
        HealthCheck = "health-check",
        Restart = "restart",
        Jobs = "jobs",
        Tunnel = "tunnel",
        OpenPort = "open-port",
        Firewall = "firewall",
        Operator = "operator",
        Notify = "notify",
        Ping = "ping",
        Fence = "fence",
        /// Where the tokens are kept.
        Tokens = "tokens",
        Rebuild = "rebuild",
        /// A server has sent no forecast.
        NoForecast = "unchecked",
        Disk = "disk",
        DiskRate = "disk-rate",
        /// One that does not work, or expires.
        Token = "token",
        Domain = "domain",
    }
}

impl Severity {
    /// `text` may have parts that a hostile server has chosen.
    pub(crate) fn finding(self, kind: FindingKind, text: impl AsRef<str>) -> Finding {
        Finding {
            kind,
            severity: self,
            subject: None,
            servers: Vec::new(),
            text: terminal_safe(text.as_ref()),
            remedy: None,
            due_unix_ms: None,
            waiver: None,
        }
    }

    pub(crate) const fn fails_status(self) -> bool {
        matches!(self, Self::Fault)
    }

    pub(crate) const fn fails_doctor(self) -> bool {
        self.fails_status() || matches!(self, Self::Danger | Self::Weakness)
    }

    pub(crate) const fn fails_away(self) -> bool {
        self.fails_status() || matches!(self, Self::Danger | Self::Risk)
    }
}

impl Finding {
    pub(crate) fn remedy(self, remedy: impl AsRef<str>) -> Self {
        Self { remedy: Some(terminal_safe(remedy.as_ref())), ..self }
    }

    pub(crate) fn about(self, subject: impl AsRef<str>) -> Self {
        Self { subject: Some(terminal_safe(subject.as_ref())), ..self }
    }

    pub(crate) fn on(self, server: &str) -> Self {
        self.on_all(vec![server.into()])
    }

    pub(crate) fn on_all(self, servers: Vec<String>) -> Self {
        Self { servers, ..self }
    }

    pub(crate) fn due(self, unix_ms: u64) -> Self {
        Self { due_unix_ms: Some(unix_ms), ..self }
    }

    /// The operator may accept it, by adding `label` to site.toml.
    pub(crate) fn waivable_as(self, label: impl AsRef<str>) -> Self {
        Self { waiver: Some(label.as_ref().into()), ..self }
    }

    /// An unfinished `stead deploy` is a fault.
    pub(crate) fn is_of_unfinished_protect(&self) -> bool {
        self.kind == FindingKind::Setup && self.severity == Severity::Danger
    }

    /// Whether it is worth telling while `stead protect` has not finished. The others are about what its next steps do.
    pub(crate) fn matters_during_protect(&self) -> bool {
        use FindingKind::{Endpoint, ErrorPage, Isolated, Quorum, Setup, Silent};
        [Setup, Endpoint, ErrorPage, Quorum, Silent, Isolated].contains(&self.kind)
            && self.severity.fails_away()
    }

    pub(crate) fn is_about(&self, subject: &str) -> bool {
        self.subject.as_deref() == Some(subject)
    }

    pub(crate) fn is_on(&self, server: &str) -> bool {
        self.servers.iter().any(|own| own == server)
    }

    /// The text, and then the remedy.
    pub(crate) fn line(&self) -> String {
        match &self.remedy {
            Some(remedy) => format!("{} {remedy}", self.text),
            None => self.text.clone(),
        }
    }
}
