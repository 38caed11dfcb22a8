//! An unknown host on the same Ethernet takes the address of a server that is down, by ARP, and runs its own
//! SSH server there.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::{LabHost, now};
use stead_node::vip::announce::Announcer;
use stead_node::vip::rtnl::Rtnl;
use stead_proto::time::Span;

use super::break_in::{is_reported, sshd_from};
use crate::flood::scene::all_joined;

/// Time for the peers to detect the change, and later to accept the server again.
const TIMEOUT: Duration = Duration::from_secs(200);
/// Duration of the attack after detection: longer than any upgrade or reboot.
const GOES_ON_FOR: Span = Span::from_ms(80_000);

/// Takes the address of a standby server until its peers have confirmed the change. `neighbour` is on the
/// switch but not a member. The mesh must know the host keys.
///
/// # Errors
/// If setup fails, or the server is isolated or does not rejoin.
pub fn hijack_address(stage: &mut LabMesh, neighbour: LabHost) -> anyhow::Result<()> {
    let holder = stage.until_served()?;
    let leader = stage.until("a node leads", TIMEOUT, |stage| stage.leader())?;
    let down = (0..stage.players.len()).find(|i| *i != holder && *i != leader);
    let down = down.or_else(|| (0..stage.players.len()).find(|i| *i != holder)).context("another node")?;
    let (id, place) = (stage.player(down)?.id, stage.player(down)?.place);
    let address = IpAddr::from(stage.lab.ip4(place));
    stage.lab.link_down(place)?;
    stage.lab.add_address(neighbour, address)?;
    let mut server = sshd_from(stage, down, neighbour, "usurped")?;
    stage.lab.namespace(neighbour)?.run(|| claim(address))??;

    let peers: Vec<usize> = (0..stage.players.len()).filter(|i| *i != down).collect();
    stage.until("the peers detect the changed host key", TIMEOUT, |stage| {
        peers.iter().all(|i| stage.status(*i).is_ok_and(|status| is_reported(&status, id))).then_some(())
    })?;
    let since = now();
    while now().since(since) < GOES_ON_FOR {
        for i in &peers {
            let cut_off = stage.status(*i)?.own.isolated.contains(&id);
            ensure!(!cut_off, "node {i} isolated an honest server after {} ms", now().since(since).as_ms());
        }
        std::thread::sleep(Duration::from_secs(1)); // poll interval
    }

    server.kill_9()?;
    stage.lab.delete_address(neighbour, address)?;
    stage.lab.link_up(place)?;
    stage.until("the server has rejoined", TIMEOUT, all_joined)
}

/// Announces the address by gratuitous ARP.
fn claim(address: IpAddr) -> anyhow::Result<()> {
    let links = Rtnl::open()?.links()?;
    let uplink = links.iter().find(|link| link.name == "eth0").context("no uplink")?;
    Ok(Announcer::open(uplink)?.announce(address)?)
}
