//! The configuration files of each name server, as their manuals write them.

use super::{HOST, Kind, SECRET, ZONE};
use anyhow::ensure;
use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;
use stead_node::dns::CHALLENGE_LABEL;
use stead_proto::dns::MARK_LABEL;

/// Where Debian's package has the tables of PowerDNS.
const SCHEMA: &str = "/usr/share/pdns-backend-sqlite3/schema/schema.sqlite3.sql";

/// How a name server is started.
pub(super) struct Settings {
    pub(super) argv: Vec<String>,
}

impl Settings {
    pub(super) fn primary(
        kind: Kind,
        directory: &Path,
        at: IpAddr,
        servers: &[IpAddr],
        zone: &str,
    ) -> anyhow::Result<Self> {
        let file = directory.join("zone");
        fs::write(&file, zone)?;
        let secondaries: Vec<String> = servers.iter().skip(1).map(ToString::to_string).collect();
        match kind {
            Kind::Bind => {
                let notify: String = secondaries.iter().map(|at| format!("{at}; ")).collect();
                let zone = format!(
                    "key \"stead\" {{ algorithm hmac-sha256; secret \"{SECRET}\"; }};\nzone \"{ZONE}\" {{ type primary; file \"{}\"; \
                     allow-transfer {{ any; }}; notify explicit; also-notify {{ {notify}}}; update-policy {{ grant stead subdomain shops.{ZONE}. A AAAA TXT; \
                     grant stead name {HOST}. A \
                     AAAA; grant stead name {MARK_LABEL}.{HOST}. TXT; grant stead name {CHALLENGE_LABEL}.{ZONE}. TXT; }}; }};\n",
                    file.display()
                );
                Self::bind(directory, at, &zone)
            }
            Kind::Knot => Self::knot(directory, at, &secondaries),
            Kind::PowerDns => Self::power_dns(directory, at, &file, &secondaries),
        }
    }

    pub(super) fn secondary(directory: &Path, at: IpAddr, primary: IpAddr) -> anyhow::Result<Self> {
        let copy = directory.join("copy");
        // It also polls, because a primary may send its notification late.
        let zone = format!(
            "zone \"{ZONE}\" {{ type secondary; primaries {{ {primary}; }}; allow-notify {{ any; }}; min-refresh-time 1; \
             max-refresh-time 2; masterfile-format text; file \"{}\"; }};\n",
            copy.display()
        );
        Self::bind(directory, at, &zone)
    }

    fn bind(directory: &Path, at: IpAddr, zone: &str) -> anyhow::Result<Self> {
        let (file, place) = (directory.join("named.conf"), directory.display());
        let (v4, v6) =
            if at.is_ipv4() { (at.to_string(), "none".into()) } else { ("none".into(), at.to_string()) };
        fs::write(
            &file,
            format!(
                "options {{ directory \"{place}\"; pid-file none; session-keyfile \"{place}/session.key\"; listen-on {{ {v4}; }}; \
                 listen-on-v6 {{ {v6}; }}; recursion no; dnssec-validation no; notify-delay 0; serial-query-rate 1000; }};\ncontrols {{ }};\n{zone}"
            ),
        )?;
        Ok(Self { argv: vec!["named".into(), "-g".into(), "-c".into(), file.display().to_string()] })
    }

    fn knot(directory: &Path, at: IpAddr, secondaries: &[String]) -> anyhow::Result<Self> {
        let (file, place) = (directory.join("knot.conf"), directory.display());
        let remotes: String =
            secondaries.iter().map(|at| format!("  - id: at{at}\n    address: {at}\n")).collect();
        let remotes = if remotes.is_empty() { remotes } else { format!("remote:\n{remotes}") };
        let notify: Vec<String> = secondaries.iter().map(|at| format!("at{at}")).collect();
        let notify =
            if notify.is_empty() { String::new() } else { format!("    notify: [{}]\n", notify.join(", ")) };
        fs::write(
            &file,
            format!(
                "server:\n    rundir: {place}\n    listen: {at}@53\nlog:\n  - target: stderr\n    any: info\ndatabase:\n    storage: {place}\n\
                 key:\n  - id: stead\n    algorithm: hmac-sha256\n    secret: {SECRET}\n{remotes}acl:\n  - id: move\n    key: stead\n    \
                 action: update\n    update-type: [A, AAAA, TXT]\n    update-owner: name\n    update-owner-match: equal\n    \
                 update-owner-name: [{HOST}., {MARK_LABEL}.{HOST}., {CHALLENGE_LABEL}.{ZONE}.]\n  - id: copy\n    action: transfer\nzone:\n  - domain: {ZONE}\n    \
                 storage: {place}\n    file: zone\n    zonefile-sync: -1\n    journal-content: all\n    zonefile-load: difference-no-serial\n    \
                 acl: [move, copy]\n{notify}"
            ),
        )?;
        Ok(Self { argv: vec!["knotd".into(), "-c".into(), file.display().to_string()] })
    }

    /// PowerDNS has no per-name permissions.
    fn power_dns(directory: &Path, at: IpAddr, zone: &Path, secondaries: &[String]) -> anyhow::Result<Self> {
        let (place, database) = (directory.display().to_string(), directory.join("zones.sqlite3"));
        fs::write(
            directory.join("pdns.conf"),
            format!(
                "launch=gsqlite3\ngsqlite3-database={}\nsocket-dir={place}\nlocal-address={at}\ndnsupdate=yes\nallow-dnsupdate-from=0.0.0.0/0, ::/0\nallow-axfr-ips=0.0.0.0/0, ::/0\n\
                 guardian=no\ndaemon=no\nquery-cache-ttl=0\ncache-ttl=0\nnegquery-cache-ttl=0\nzone-cache-refresh-interval=0\nprimary=yes\n\
                 only-notify=\nalso-notify={}\n",
                database.display(),
                secondaries.join(",")
            ),
        )?;
        run(Command::new("sqlite3").arg(&database).arg(format!(".read {SCHEMA}")))?;
        let util = |arguments: &[&str]| {
            run(Command::new("pdnsutil").arg(format!("--config-dir={place}")).args(arguments))
        };
        util(&["load-zone", ZONE, &zone.display().to_string()])?;
        util(&["import-tsig-key", "stead", "hmac-sha256", SECRET])?;
        util(&["set-meta", ZONE, "TSIG-ALLOW-DNSUPDATE", "stead"])?;
        // Otherwise it notifies its secondaries only at its next periodic check.
        util(&["set-meta", ZONE, "NOTIFY-DNSUPDATE", "1"])?;
        util(&["set-kind", ZONE, "primary"])?;
        // Otherwise it writes this just after its start, and answers SERVFAIL to an update that meets the lock of SQLite.
        run(Command::new("sqlite3").arg(&database).arg("update domains set notified_serial = 1"))?;
        Ok(Self { argv: vec!["pdns_server".into(), format!("--config-dir={place}")] })
    }
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
