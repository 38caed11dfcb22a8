//! Real name servers for tests: a primary that accepts RFC 2136 updates, and secondaries.
//!
//! **Invariant.** Each stays in its namespace and directory, and stops when dropped. Where the server
//! supports it, the key `stead` may update only the addresses and the marker record of [`HOST`], and the ACME
//! challenges of [`ZONE`].

mod settings;

use anyhow::{Context as _, ensure};
use settings::Settings;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};
use stead_deploy::lab::{namespace::Namespace, process::Process};
use stead_node::dns::NameServers;
use stead_proto::dns::Dns;

pub const ZONE: &str = "example.org";
/// The name that fails over.
pub const HOST: &str = "www.example.org";
/// The TSIG secret that may update [`HOST`].
pub const SECRET: &str = "mZ1hC8Y0vWdb5z8bT1e5Yk0cQwq3lGHqj1H3m6N2X0s=";
const STARTS_WITHIN: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// ISC's `named`.
    Bind,
    /// CZ.NIC's `knotd`.
    Knot,
    /// PowerDNS' `pdns_server`, with SQLite behind it.
    PowerDns,
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::Bind, Self::Knot, Self::PowerDns];
}

#[derive(Debug)]
pub struct NameServer {
    process: Process,
    at: IpAddr,
}

impl NameServer {
    /// Starts the primary of [`ZONE`] at the first address in `servers`. The zone lists all `servers`, plus
    /// `records`.
    ///
    /// # Errors
    /// If the server does not start. Includes its log.
    pub fn primary(
        kind: Kind,
        namespace: &Namespace,
        directory: &Path,
        servers: &[IpAddr],
        records: &str,
    ) -> anyhow::Result<Self> {
        let at = *servers.first().context("a zone has a name server")?;
        let zone = zone_file(servers, records);
        Self::start(namespace, directory, at, &Settings::primary(kind, directory, at, servers, &zone)?)
    }

    /// Starts a secondary at `at`, which copies the zone from `primary`.
    ///
    /// # Errors
    /// If the server does not start. Includes its log.
    pub fn secondary(
        namespace: &Namespace,
        directory: &Path,
        at: IpAddr,
        primary: IpAddr,
    ) -> anyhow::Result<Self> {
        Self::start(namespace, directory, at, &Settings::secondary(directory, at, primary)?)
    }

    fn start(
        namespace: &Namespace,
        directory: &Path,
        at: IpAddr,
        settings: &Settings,
    ) -> anyhow::Result<Self> {
        let process = Process::start(namespace, &settings.argv, &[], &directory.join("log"))?;
        let (mut server, end) = (Self { process, at }, Instant::now() + STARTS_WITHIN);
        while !namespace.run(|| answers(at))? {
            let runs = server.process.is_running()? && Instant::now() < end;
            ensure!(runs, "{:?} does not answer:\n{}", settings.argv, server.log());
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(server)
    }

    /// Where it listens.
    #[must_use]
    pub const fn at(&self) -> IpAddr {
        self.at
    }

    /// The last lines of the server's log.
    #[must_use]
    pub fn log(&self) -> String {
        self.process.log_tail()
    }
}

/// Returns an endpoint's DNS settings for this primary, and writes the key into `directory`.
///
/// # Errors
/// If the key cannot be written.
pub fn access(primary: IpAddr, directory: &Path) -> anyhow::Result<Dns> {
    let path = directory.join("dns.key");
    fs::write(&path, format!("key \"stead\" {{ algorithm hmac-sha256; secret \"{SECRET}\"; }};\n"))?;
    Ok(Dns {
        service: "rfc2136".into(),
        zone: ZONE.into(),
        ttl_s: 60,
        token_file: path.display().to_string(),
        server: Some(SocketAddr::new(primary, 53).to_string()),
    })
}

/// Whether the zone is served there.
fn answers(at: IpAddr) -> bool {
    let dns = Dns {
        service: String::new(),
        zone: ZONE.into(),
        ttl_s: 60,
        token_file: String::new(),
        server: Some(SocketAddr::new(at, 53).to_string()),
    };
    NameServers::find(&dns).is_ok()
}

/// The zone with one name server at each of `servers`.
fn zone_file(servers: &[IpAddr], records: &str) -> String {
    let mut text = format!("$ORIGIN {ZONE}.\n$TTL 60\n@ IN SOA ns1 host 1 3600 600 86400 60\n");
    for (number, address) in (1..).zip(servers) {
        let kind = if address.is_ipv4() { "A" } else { "AAAA" };
        text.push_str(&format!("@ IN NS ns{number}\nns{number} IN {kind} {address}\n"));
    }
    text + records + "\n"
}
