//! DNS failover, with real name servers.
//!
//! **Invariant.** Measurements use the replies of all the zone's name servers to a client outside the mesh.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use stead::demo::lab_mesh::{LabMesh, LabMeshSpec, SITE_PORT};
use stead_deploy::lab::LabHost;
use stead_node::dns::NameServers;
use stead_proto::dns;
use stead_proto::order::Act;
use stead_proto::site::Driver;
use stead_proto::site::aliases::Alias;
use stead_proto::site::tokens::Tokens;

use super::{TIMEOUT, launch_with_spare_host, redirect};
use crate::flood::scene::all_joined;
use crate::name_servers::{HOST, Kind, NameServer, ZONE, access};

/// A closed port refuses at once.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);
const POLL_EVERY: Duration = Duration::from_millis(5);

/// A mesh, and the name servers of its zone on a host of their own.
#[derive(Debug)]
pub struct NamedMesh {
    stage: LabMesh,
    _server: NameServer,
    authorities: NameServers,
    records: dns::Dns,
    /// Of the endpoint.
    names: Vec<String>,
}

impl NamedMesh {
    /// Starts the mesh and a name server, and waits until the name points to the holder.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the logs.
    pub fn begin(cast: &LabMeshSpec, kind: Kind, more: &str) -> anyhow::Result<Self> {
        let mut stage = launch_with_spare_host(cast, true)?;
        let (place, directory) = (LabHost::Node(cast.nodes), cast.directory.join("names"));
        std::fs::create_dir(&directory)?;
        let at = stage.lab.address(cast.family, place);
        let server = NameServer::primary(kind, stage.lab.namespace(place)?, &directory, &[at], more)?;
        let records = access(at, &directory)?;
        let authorities = stage.lab.namespace(LabHost::Visitor)?.run(|| NameServers::find(&records))?;
        let authorities = authorities.map_err(|why| anyhow!(why))?;
        redirect(&mut stage, |spec| {
            (spec.host, spec.address) = (Some(HOST.into()), dns::placeholder_address(HOST));
            spec.driver = Driver::Dns(records.clone());
        })?;
        let mut mesh = Self { stage, _server: server, authorities, records, names: vec![HOST.into()] };
        mesh.until_it_leads_to_the_holder()?;
        Ok(mesh)
    }

    /// Gives the endpoint so many more names, which only BIND accepts. From now on, all of them must point to the holder.
    ///
    /// # Errors
    /// If the change is refused.
    pub fn add_aliases(&mut self, count: u8) -> anyhow::Result<()> {
        let hosts = Vec::from_iter((0..count).map(|number| format!("n{number}.shops.{ZONE}")));
        let alias = |host: &String| Alias { host: host.clone(), dns: Some(self.records.clone()) };
        redirect(&mut self.stage, |spec| spec.aliases.extend(hosts.iter().map(alias)))?;
        self.names.extend(hosts);
        Ok(())
    }

    /// Makes the record of the name the tiebreaker of this mesh of two.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
    pub fn use_tiebreaker(&mut self) -> anyhow::Result<()> {
        self.stage.change_site(|site| site.charter.tiebreaker = site.endpoints.keys().next().cloned())?;
        self.until_the_tiebreaker_is_free()
    }

    /// Drains a server that does not serve, and makes it the token server.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
    pub fn use_token_server(&mut self) -> anyhow::Result<()> {
        let holder = self.until_it_leads_to_the_holder()?;
        let other = self.stage.player((holder + 1) % self.stage.players.len())?;
        let (id, tokens) = (other.id, Tokens { on: other.name.clone(), addresses: BTreeMap::new() });
        self.stage.order(holder, Act::Drain { node: id, drained: true })?;
        self.stage.change_site(|site| site.tokens = Some(Box::new(tokens)))
    }

    /// Waits until the tiebreaker is active and neither voter has its vote.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
    pub fn until_the_tiebreaker_is_free(&mut self) -> anyhow::Result<()> {
        let read = || stead_node::dns::open(&self.records, HOST)?.read();
        self.stage.until("the tiebreaker is free", 3 * TIMEOUT, |stage| {
            (0..2).try_for_each(|i| stage.status(i).ok()?.state.config.tiebreaker.map(drop))?;
            let records = stage.lab.namespace(LabHost::Visitor).ok()?.run(read).ok()?.ok()?;
            records.ticket().is_none().then_some(())
        })
    }

    /// The mesh, for injecting faults.
    pub const fn stage(&mut self) -> &mut LabMesh {
        &mut self.stage
    }

    /// Waits until every name server returns the address of the holder; returns that node.
    ///
    /// # Errors
    /// On timeout. Includes the nodes' logs.
    pub fn until_it_leads_to_the_holder(&mut self) -> anyhow::Result<usize> {
        let end = Instant::now() + TIMEOUT;
        loop {
            let holder = self.stage.holder();
            let points = holder.map(|holder| self.points_to(holder)).transpose()?.unwrap_or_default();
            if let Some(holder) = holder.filter(|_| points) {
                return Ok(holder);
            }
            ensure!(
                Instant::now() < end,
                "the name does not point to the holder {holder:?}\n{}",
                self.stage.logs()
            );
            std::thread::sleep(POLL_EVERY);
        }
    }

    /// The addresses that the name servers return to the visitor.
    pub fn resolve(&self) -> anyhow::Result<BTreeSet<IpAddr>> {
        let records =
            self.stage.lab.namespace(LabHost::Visitor)?.run(|| self.authorities.query_records(HOST))?;
        Ok(records.map_err(|why| anyhow!(why))?.unwrap_or_default().addresses)
    }

    fn points_to(&self, node: usize) -> anyhow::Result<bool> {
        let wanted: BTreeSet<IpAddr> = [self.home(node)?].into();
        let visitor = self.stage.lab.namespace(LabHost::Visitor)?;
        for name in &self.names {
            if !visitor
                .run(|| self.authorities.behind(name, &wanted))?
                .map_err(|why| anyhow!(why))?
                .is_empty()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// A node's own address.
    pub fn home(&self, node: usize) -> anyhow::Result<IpAddr> {
        Ok(self.stage.lab.address(self.stage.family, self.stage.player(node)?.place))
    }

    /// Fails the holder's host. Returns the time until every name server returns another node's address.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
    pub fn lose_holder(&mut self) -> anyhow::Result<Duration> {
        let holder = self.until_it_leads_to_the_holder()?;
        let (others, begun) = ((0..self.stage.players.len()).filter(|i| *i != holder), Instant::now());
        let others: Vec<usize> = others.collect();
        self.stage.lose_host(holder)?;
        let took = loop {
            let mut points = others.iter().map(|i| self.points_to(*i));
            if points.any(|points| points.unwrap_or_default()) {
                break begun.elapsed();
            }
            ensure!(
                begun.elapsed() < TIMEOUT,
                "the name does not point to the holder\n{}",
                self.stage.logs()
            );
            std::thread::sleep(POLL_EVERY);
        };
        self.stage.return_host(holder)?;
        self.stage.until("all nodes have rejoined", TIMEOUT, all_joined)?;
        Ok(took)
    }

    /// Fails the holder's host right after a resolver cached the name for its full TTL. Returns the outage
    /// for that resolver's visitor.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
    pub fn lose_holder_of_cached_name(&mut self) -> anyhow::Result<Duration> {
        let holder = self.until_it_leads_to_the_holder()?;
        let begun = Instant::now();
        self.stage.lose_host(holder)?;
        let (mut to, ttl) = (holder, Duration::from_secs(self.records.ttl_s.into()));
        let took = loop {
            if self.visit(to)? == Ok("200".into()) {
                break begun.elapsed();
            }
            if begun.elapsed() > ttl {
                to = self.until_it_leads_to_the_holder()?;
            }
            ensure!(begun.elapsed() < ttl + TIMEOUT, "the visitor is not answered\n{}", self.stage.logs());
            std::thread::sleep(POLL_EVERY);
        };
        self.stage.return_host(holder)?;
        self.stage.until("all nodes have rejoined", TIMEOUT, all_joined)?;
        Ok(took)
    }

    /// Requests the site at a node's own address. Returns the HTTP status or the connection error.
    ///
    /// # Errors
    /// If there is no such node.
    pub fn visit(&self, node: usize) -> anyhow::Result<Result<String, io::ErrorKind>> {
        let to = SocketAddr::new(self.home(node)?, SITE_PORT);
        let ask = || {
            let mut stream = TcpStream::connect_timeout(&to, ANSWERS_WITHIN)?;
            stream.set_read_timeout(Some(ANSWERS_WITHIN))?;
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
            let mut line = String::new();
            BufReader::new(stream).read_line(&mut line)?;
            Ok(line.split(' ').nth(1).unwrap_or_default().to_owned())
        };
        let visited: io::Result<String> = self.stage.lab.namespace(LabHost::Visitor)?.run(ask)?;
        Ok(visited.map_err(|error| error.kind()))
    }
}
