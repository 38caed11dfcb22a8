//! Failover of a floating IP, with a fake provider.

use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use stead::demo::lab_mesh::{LabMesh, SITE_PORT};
use stead_deploy::lab::LabHost;
use stead_proto::dns::Dns;
use stead_proto::floating_ip::FloatingIp;
use stead_proto::order::Act;
use stead_proto::site::Driver;

use super::{TIMEOUT, redirect};
use crate::flood::scene::all_joined;
use crate::name_servers::HOST;
use crate::providers::{Hetzner, Provider, TOKEN};

const POLL_EVERY: Duration = Duration::from_millis(2);
const ANSWERS_WITHIN: Duration = Duration::from_millis(200);

/// A mesh whose servers and address are in a project of Hetzner Cloud.
#[derive(Debug)]
pub struct FloatingMesh {
    /// The mesh, for injecting faults.
    pub stage: LabMesh,
    pub provider: Provider<Hetzner>,
    host_addresses: Vec<IpAddr>,
}

impl FloatingMesh {
    /// Switches the endpoint to a floating IP, optionally with `dns`, and waits until it is routed to the
    /// holder.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
    pub fn begin(mut stage: LabMesh, directory: &Path, dns: Option<Dns>) -> anyhow::Result<Self> {
        let at: IpAddr = stage.lab.ip4(LabHost::Visitor).into();
        let provider =
            stage.lab.namespace(LabHost::Visitor)?.run(|| Provider::start_at(Hetzner::default(), at))??;
        let host_addresses: Vec<IpAddr> =
            stage.players.iter().map(|player| stage.lab.address(stage.family, player.place)).collect();
        provider.with(|project| {
            host_addresses.iter().for_each(|home| project.add_server(*home));
            project.add_floating_ip(stage.address);
        });
        let token_file = directory.join("token").display().to_string();
        std::fs::write(&token_file, TOKEN)?;
        let floating = FloatingIp {
            service: "hetzner".into(),
            token_file,
            server: Some(provider.url()),
            dns,
            region: None,
        };
        redirect(&mut stage, |spec| {
            (spec.host, spec.driver) = (Some(HOST.into()), Driver::FloatingIp(floating.clone()));
        })?;
        let mesh = Self { stage, provider, host_addresses };
        mesh.until_routed(&[0, 1, 2], TIMEOUT)?;
        Ok(mesh)
    }

    /// The node's own address, to which the provider routes.
    ///
    /// # Errors
    /// If there is no such node.
    pub fn home(&self, node: usize) -> anyhow::Result<IpAddr> {
        self.host_addresses.get(node).copied().context("no such node")
    }

    /// Waits until the provider routes the address to one of these nodes, and returns that node.
    ///
    /// # Errors
    /// On timeout. Includes the nodes' logs.
    pub fn until_routed(&self, among: &[usize], patience: Duration) -> anyhow::Result<usize> {
        let begun = Instant::now();
        loop {
            let routed_to = self.provider.with(|project| project.routed_to(self.stage.address));
            let is_there = |node: &&usize| self.host_addresses.get(**node).copied() == routed_to;
            if let Some(node) = among.iter().find(is_there) {
                return Ok(*node);
            }
            ensure!(
                begun.elapsed() < patience,
                "the address is routed to {routed_to:?}\n{}",
                self.stage.logs()
            );
            std::thread::sleep(POLL_EVERY);
        }
    }

    /// Whether a visitor whose packets the provider sends to this node gets an answer.
    ///
    /// # Errors
    /// If there is no such node, or no route to it.
    pub fn answers(&self, node: usize) -> anyhow::Result<bool> {
        let (address, home) = (self.stage.address, self.home(node)?);
        let visit = || -> anyhow::Result<bool> {
            let route = format!("route replace {address} via {home}");
            ensure!(Command::new("ip").args(route.split(' ')).status()?.success(), "no {route}");
            Ok(TcpStream::connect_timeout(&SocketAddr::new(address, SITE_PORT), ANSWERS_WITHIN).is_ok())
        };
        self.stage.lab.namespace(LabHost::Visitor)?.run(visit)?
    }

    /// Fails the holder's host; `leads` selects whether the holder is also the leader. Returns the time until
    /// the provider is asked to reroute.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
    pub fn lose_holder(&mut self, leads: bool) -> anyhow::Result<Duration> {
        let holder = self.until_held(leads)?;
        let others: Vec<usize> = (0..self.host_addresses.len()).filter(|node| *node != holder).collect();
        let begun = Instant::now();
        self.stage.lose_host(holder)?;
        self.until_routed(&others, TIMEOUT)?;
        let took = begun.elapsed();
        self.stage.return_host(holder)?;
        self.stage.until("all nodes have rejoined", TIMEOUT, all_joined)?;
        Ok(took)
    }

    /// Waits until the holder is the leader (or is not), and the address is routed to it.
    fn until_held(&mut self, by_leader: bool) -> anyhow::Result<usize> {
        let mut ordered = None;
        let fits = |stage: &mut LabMesh| {
            let (holder, leader) = (stage.holder()?, stage.leader()?);
            if (holder == leader) == by_leader {
                return Some(holder);
            }
            if ordered.is_none_or(|at: Instant| at.elapsed() > Duration::from_secs(2)) {
                let to = (0..stage.players.len()).find(|i| *i != holder && (*i == leader) == by_leader)?;
                let (endpoint, to) = ("www".parse().ok()?, stage.player(to).ok()?.id);
                ordered = stage.order(leader, Act::Move { endpoint, to }).ok().map(|_| Instant::now());
            }
            None
        };
        let holder = self.stage.until("the wanted node serves", TIMEOUT, fits)?;
        self.until_routed(&[holder], TIMEOUT)
    }
}
