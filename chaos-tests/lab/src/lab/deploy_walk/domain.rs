//! Follows the README for rented servers: sets up DNS failover from scratch, then loses a server.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::net::{IpAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use stead_deploy::lab::{LabHost, Topology};
use stead_node::dns::NameServers;
use stead_proto::dns::Dns;

use super::{Hosts, text};
use crate::name_servers::{HOST, Kind, NameServer, access};

const EXAMPLE: &str = include_str!("../../../../../deploy/examples/domain.toml");
const NAMES: [&str; 3] = ["web1", "web2", "tiny"];
const NAME_SERVER: LabHost = LabHost::Node(3);
const TIMEOUT: Duration = Duration::from_secs(30);

/// The operator's machine.
pub(super) struct Workstation {
    authorities: NameServers,
    _name_server: NameServer,
    pub(super) hosts: Hosts,
    /// Its token is not beside site.toml.
    pub(super) dns: Dns,
}

impl Workstation {
    /// Starts the servers and the name server, and writes the README's site.toml.
    pub(super) fn start(program: &Path, directory: &Path) -> anyhow::Result<Self> {
        let hosts = Hosts::start_in(Topology::of(4).routed(), program, directory, &NAMES)?;
        let names = directory.join("names");
        fs::create_dir(&names)?;
        let at: IpAddr = hosts.lab.ip4(NAME_SERVER).into();
        let name_server =
            NameServer::primary(Kind::Bind, hosts.lab.namespace(NAME_SERVER)?, &names, &[at], "")?;
        let dns = access(at, &names)?;
        let authorities = hosts.lab.namespace(LabHost::Visitor)?.run(|| NameServers::find(&dns))?;
        // Adapt the example: the lab has another DNS service, no systemd, and a site without TLS.
        let site = EXAMPLE
            .replace("ports = [80, 443]", "ports = [80]")
            .replace("\"cloudflare\"", &format!("\"rfc2136\", server = \"{at}\""))
            .replace("restart = { unit = \"nginx.service\" }\n", "");
        fs::write(directory.join("site.toml"), site)?;
        Ok(Self {
            authorities: authorities.map_err(|why| anyhow!(why))?,
            _name_server: name_server,
            hosts,
            dns,
        })
    }

    /// Runs the README's `stead deploy`, like [`Self::calls`].
    pub(super) fn deploys(&self, code: i32) -> anyhow::Result<String> {
        let deploy = ["deploy", "web1", "web2", "--witness", "tiny", "--site", "site.toml", "--yes"];
        self.calls(&[&deploy[..], &["--uplink", "eth0", "--ssh", &self.hosts.ssh]].concat(), code)
    }

    /// Checks that these servers have the token for themselves, and that the others have none.
    pub(super) fn check_tokens(&self, with: &[&str], without: &[&str]) -> anyhow::Result<()> {
        let wanted = format!("600\n{}", fs::read_to_string(&self.dns.token_file)?);
        for name in with {
            let found = self.hosts.on(name, "cd /etc/stead; stat -c %a dns.token; cat dns.token")?;
            ensure!(found == wanted, "{name} has {found}");
        }
        without.iter().try_for_each(|name| self.hosts.on(name, "test ! -e /etc/stead/dns.token").map(drop))
    }

    /// Runs `stead`, expects the exit code `code`, and prints and returns the output.
    pub(super) fn calls(&self, arguments: &[&str], code: i32) -> anyhow::Result<String> {
        let output = self.hosts.stead(arguments)?;
        let said = format!("{}{}", text(&output.stdout), text(&output.stderr));
        println!("$ stead {}\n{said}", arguments.join(" "));
        ensure!(output.status.code() == Some(code), "{}: {said}\n{}", output.status, self.hosts.logs());
        Ok(said)
    }

    /// The name of the server whose page a visitor gets at this one.
    fn visit(&self, node: u8) -> anyhow::Result<String> {
        let get = || {
            let mut stream =
                TcpStream::connect_timeout(&(self.hosts.lab.ip4(LabHost::Node(node)), 80).into(), TIMEOUT)?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
            std::io::read_to_string(stream)
        };
        let page = self.hosts.lab.namespace(LabHost::Visitor)?.run(get)??;
        Ok(page.split_once("served by ").with_context(|| page.clone())?.1.trim().into())
    }

    /// Waits until the name points to exactly these servers.
    pub(super) fn until_named(&self, nodes: &[u8]) -> anyhow::Result<()> {
        let wanted =
            BTreeSet::from_iter(nodes.iter().map(|node| self.hosts.lab.ip4(LabHost::Node(*node)).into()));
        let begun = Instant::now();
        loop {
            let behind =
                self.hosts.lab.namespace(LabHost::Visitor)?.run(|| self.authorities.behind(HOST, &wanted))?;
            if behind.map_err(|why| anyhow!(why))?.is_empty() {
                return Ok(());
            }
            ensure!(
                begun.elapsed() < TIMEOUT,
                "the name does not point to {wanted:?}\n{}",
                self.hosts.logs()
            );
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

/// Deploys two servers, a witness and a domain with the README's commands. Returns the time from the loss of
/// the holder to the DNS update.
///
/// # Errors
/// If a step fails or times out. Includes the hosts' logs.
pub fn domain_walk(program: &Path, directory: &Path) -> anyhow::Result<Duration> {
    let workstation = Workstation::start(program, directory)?;
    let Workstation { hosts, dns, .. } = &workstation;
    let check = ["apply", "site.toml", "--check"];
    ensure!(workstation.calls(&check, 0)?.contains("the token was not tested"));
    fs::write(directory.join("dns.token"), "hmac-sha256:stead:d3Jvbmcgc2VjcmV0")?;
    ensure!(workstation.calls(&check, 0)?.contains("has a different secret"));
    fs::copy(&dns.token_file, directory.join("dns.token"))?;
    let said = workstation.deploys(0)?;
    ensure!(said.contains("the firewall is on") && !said.contains("Next steps"), "{said}");
    workstation.check_tokens(&["tiny"], &["web1", "web2"])?;
    workstation.until_named(&[0, 1])?;
    let name = &workstation.visit(0)?;
    ensure!(workstation.visit(1)? == *name, "visitors are not forwarded through the firewall");
    let holder = u8::from(name == "web2");
    workstation.calls(&["status"], 0)?;
    let why = workstation.calls(&["why", "www"], 0)?;
    ensure!(why.contains(name), "{name} serves: {why}");

    ensure!(
        workstation.calls(&["drill", "www", "--within", "15s"], 0)?.contains("resolver kept the old address")
    );

    let begun = Instant::now();
    hosts.lab.link_down(LabHost::Node(holder))?;
    let next = 1 - holder;
    workstation.until_named(&[next])?;
    let took = begun.elapsed();
    let why = workstation.calls(&["why", "www"], 0)?;
    ensure!(NAMES.get(usize::from(next)).is_some_and(|name| why.contains(name)), "{why}");
    Ok(took)
}
