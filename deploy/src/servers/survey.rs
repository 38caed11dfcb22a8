//! Collects facts about a server before deployment, and reports what prevents or limits it.
//!
//! Evaluating the facts needs no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use stead_proto::bans::{BAN_TOOLS, BanTool};

use super::program::Glibc;
use super::ssh::{Host, RemoteError};

const SCRIPT: &str = include_str!("survey.sh");
const DEADLINE: Duration = Duration::from_secs(30);
/// The oldest kernel with all required features: nft sets with timeouts, `CLOCK_BOOTTIME` timers.
const KERNEL_MIN: (u64, u64) = (4, 18);
/// The oldest kernel that can enforce lease expiry without the agent (`docs/how-it-works.md`).
const KERNEL_FOR_GATE: (u64, u64) = (5, 8);
/// The maximum clock offset. Signed accusations and incidents carry timestamps.
const CLOCK_OFF_S_MAX: u64 = 120;
const CLOCK_OFF_S_WARN: u64 = 5;
const DATA_KB_MIN: u64 = 256 << 10;
const PROGRAM_KB_MIN: u64 = 64 << 10;
const MEMORY_KB_MIN: u64 = 96 << 10;

/// The facts collected from a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    facts: BTreeMap<String, String>,
    /// The offset from the operator's clock.
    pub clock_off_s: u64,
}

/// The requirements of the planned deployment.
#[derive(Clone, Debug)]
pub struct Requirements {
    /// The binary's architecture, as printed by `uname -m`.
    pub machine: String,
    /// The minimum glibc version; `None` for a static binary.
    pub glibc: Option<Glibc>,
    /// The SHA-256 of the genesis, if the mesh exists.
    pub genesis: Option<String>,
    /// Whether `--uplink` was given.
    pub names_uplink: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// Prevents the deployment.
    Stop(String),
    /// A limitation that does not prevent the deployment.
    Note(String),
}

impl Survey {
    /// Runs the survey script on the server.
    pub async fn of(host: &Host) -> Result<Self, RemoteError> {
        let before = now_s();
        let printed = host.run("inspect the server", SCRIPT, &[], DEADLINE).await?;
        Ok(Self::parse(&printed, before, now_s()))
    }

    /// Parses the script's output. `before` and `after` are the operator's clock in Unix seconds.
    #[must_use]
    pub fn parse(printed: &str, before: u64, after: u64) -> Self {
        let pair =
            |line: &str| line.split_once('=').map(|(key, value)| (key.to_string(), value.trim().to_string()));
        let facts: BTreeMap<String, String> = printed.lines().filter_map(pair).collect();
        let clock = facts.get("clock").and_then(|text| text.parse::<u64>().ok());
        let off = |clock: u64| before.saturating_sub(clock).max(clock.saturating_sub(after));
        Self { clock_off_s: clock.map_or(0, off), facts }
    }

    /// Empty if unknown.
    #[must_use]
    pub fn fact(&self, key: &str) -> &str {
        self.facts.get(key).map_or("", String::as_str)
    }

    #[must_use]
    pub fn needs_sudo(&self) -> bool {
        self.fact("uid") != "0"
    }

    /// Whether a configured agent is running.
    #[must_use]
    pub fn runs_stead(&self) -> bool {
        self.fact("unit") == "active" && !self.fact("genesis").is_empty()
    }

    #[must_use]
    pub fn findings(&self, wanted: &Requirements) -> Vec<Finding> {
        let mut stops = self.system(wanted);
        stops.extend(self.rights());
        stops.extend(self.room());
        stops.extend(self.mesh(wanted));
        let mut findings: Vec<Finding> = stops.into_iter().map(Finding::Stop).collect();
        findings.extend(self.notes().into_iter().map(Finding::Note));
        findings
    }

    fn system(&self, wanted: &Requirements) -> Vec<String> {
        let mut stops = Vec::new();
        if self.fact("end") != "yes" {
            stops.push(
                "the inspection script did not finish: check that /bin/sh is a POSIX shell, and that awk \
                 and df are installed"
                    .into(),
            );
        }
        let (system, kernel, machine) = (self.fact("system"), self.fact("kernel"), self.fact("machine"));
        if !system.is_empty() && system != "Linux" {
            stops.push(format!("the server runs {system}, but stead needs Linux"));
        } else if kernel_version(kernel).is_some_and(|version| version < KERNEL_MIN) {
            let (major, minor) = KERNEL_MIN;
            stops.push(format!("kernel {kernel} is too old: upgrade to {major}.{minor} or newer"));
        }
        if !machine.is_empty() && machine != wanted.machine {
            stops.push(format!(
                "the server is {machine}, but this binary is for {}: install stead with install.sh, which \
                 has both, or add one for {machine} with --program FILE",
                wanted.machine
            ));
        }
        if let (Some(wanted), Ok(has)) = (wanted.glibc, self.fact("glibc").parse::<Glibc>())
            && has < wanted
        {
            stops.push(format!(
                "the server has glibc {has}, but this binary needs {wanted}: install stead with install.sh, whose \
                 programs need none, or pass another with --program FILE"
            ));
        }
        if self.fact("systemd") == "no" {
            stops.push("no systemd is running; stead needs it to start the agent".into());
        }
        if self.fact("uplink").is_empty() && !wanted.names_uplink {
            stops.push(
                "the server has no default route: specify the interface for the site's address with \
                 --uplink"
                    .into(),
            );
        }
        stops
    }

    fn rights(&self) -> Option<String> {
        (self.needs_sudo() && self.fact("sudo") != "yes").then(|| {
            "this user is not root and cannot use sudo without a password: log in as root, or add `USER \
             ALL=(root) NOPASSWD: ALL` to /etc/sudoers.d/stead on the server"
                .into()
        })
    }

    fn room(&self) -> Vec<String> {
        let short = |key: &str, least: u64| self.fact(key).parse::<u64>().is_ok_and(|kb| kb < least);
        let mut stops = Vec::new();
        if short("data_kb", DATA_KB_MIN) {
            stops.push(format!("less than {} MB available in /var/lib: free disk space", DATA_KB_MIN >> 10));
        }
        if short("program_kb", PROGRAM_KB_MIN) {
            stops.push(format!(
                "less than {} MB available in /usr/local: free disk space",
                PROGRAM_KB_MIN >> 10
            ));
        }
        if self.clock_off_s > CLOCK_OFF_S_MAX {
            stops.push(format!(
                "the server's clock is {} s off from yours: correct the one that is wrong (`timedatectl \
                 set-ntp true`)",
                self.clock_off_s
            ));
        }
        stops
    }

    fn mesh(&self, wanted: &Requirements) -> Vec<String> {
        let (genesis, wanted) = (self.fact("genesis"), wanted.genesis.as_deref());
        let mut stops = Vec::new();
        if !genesis.is_empty() && wanted != Some(genesis) {
            stops.push(
                "the server already belongs to another mesh: remove and wipe it in that mesh with `stead \
                 remove NODE --wipe=DESTINATION`"
                    .into(),
            );
        } else if self.fact("port") == "taken" && !self.runs_stead() {
            stops.push("another program uses UDP port 7832: find it with `ss -lunp sport = 7832`".into());
        }
        stops
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if (CLOCK_OFF_S_WARN..=CLOCK_OFF_S_MAX).contains(&self.clock_off_s) {
            notes.push(format!("the server's clock is {} s off from yours", self.clock_off_s));
        }
        let kernel = self.fact("kernel");
        if kernel_version(kernel).is_some_and(|version| (KERNEL_MIN..KERNEL_FOR_GATE).contains(&version)) {
            let (major, minor) = KERNEL_FOR_GATE;
            notes.push(format!(
                "kernel {kernel}: if the agent dies, two servers may briefly answer at once; \
                 {major}.{minor} or newer prevents this"
            ));
        }
        if self.fact("memory_kb").parse::<u64>().is_ok_and(|kb| kb < MEMORY_KB_MIN) {
            notes.push(format!("less than {} MB of memory; the agent uses 30 MB", MEMORY_KB_MIN >> 10));
        }
        match self.fact("firewall") {
            "ufw" => notes.push("ufw is active: allow mesh traffic with `ufw allow 7832:7834/udp`, and the site's ports even if Docker publishes them, as with `ufw allow 80,443/tcp`".into()),
            "firewalld" => notes.push(
                "firewalld is active: allow mesh traffic with `firewall-cmd --permanent \
                 --add-port=7832-7834/udp && firewall-cmd --reload`, and the site's ports even if Docker publishes them"
                    .into(),
            ),
            "nft" => notes
                .push("the firewall drops inbound traffic by default: allow UDP ports 7832 to 7834, and the site's ports".into()),
            _ => {}
        }
        let banners = BAN_TOOLS.iter().filter(|banner| self.fact(banner.name) == "yes");
        notes.extend(banners.map(|BanTool { name, place, .. }| {
            format!("{name} is active and may ban the other servers: put their addresses {place}")
        }));
        notes
    }
}

fn kernel_version(text: &str) -> Option<(u64, u64)> {
    let mut numbers = text.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

fn now_s() -> u64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |time| time.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "system=Linux\nkernel=6.1.0-18-amd64\nmachine=x86_64\nclock=1000\nuid=0\nsystemd=yes\n\
         data_kb=9000000\nprogram_kb=9000000\nmemory_kb=900000\nport=free\nuplink=eth0\nglibc=2.36\nend=yes\n";

    fn wanted() -> Requirements {
        Requirements {
            machine: "x86_64".into(),
            glibc: "2.34".parse().ok(),
            genesis: None,
            names_uplink: false,
        }
    }

    fn said(line: &str) -> Vec<Finding> {
        Survey::parse(&format!("{GOOD}{line}\n"), 1_000, 1_001).findings(&wanted())
    }

    #[test]
    fn a_suitable_server_has_no_findings() {
        assert_eq!(said(""), []);
        assert_eq!(said("uid=1000\nsudo=yes"), []);
    }

    #[test]
    fn each_problem_is_reported_with_a_fix() {
        for (line, words) in [
            ("system=FreeBSD", "Linux"),
            ("kernel=3.10.0-1160.el7", "4.18"),
            ("machine=aarch64", "--program FILE"),
            ("glibc=2.31", "2.34"),
            ("uid=1000\nsudo=no", "NOPASSWD"),
            ("systemd=no", "systemd"),
            ("data_kb=1000", "disk"),
            ("clock=9000", "7999 s"),
            ("port=taken", "7832"),
            ("genesis=ab", "mesh"),
            ("uplink=", "--uplink"),
            ("end=", "POSIX"),
        ] {
            let [Finding::Stop(text)] = &said(line)[..] else { panic!("{line}: {:?}", said(line)) };
            assert!(text.contains(words), "{line}: {text}");
        }
        for (line, words) in [
            ("kernel=5.4.0-150-generic", "5.8"),
            ("firewall=ufw", "ufw allow"),
            ("firewall=firewalld", "--add-port=7832-7834/udp"),
            ("fail2ban=yes", "`ignoreip`"),
            ("sshguard=yes", "/etc/sshguard/whitelist"),
            ("clock=1020", "19 s"),
        ] {
            let [Finding::Note(text)] = &said(line)[..] else { panic!("{line}: {:?}", said(line)) };
            assert!(text.contains(words), "{line}: {text}");
        }
    }

    #[test]
    fn a_server_of_the_same_mesh_may_have_the_port() {
        let survey = Survey::parse(&format!("{GOOD}genesis=ab\nport=taken\nunit=active\n"), 1_000, 1_001);
        assert_eq!(survey.findings(&Requirements { genesis: Some("ab".into()), ..wanted() }), []);
        assert!(survey.runs_stead());
    }
}
