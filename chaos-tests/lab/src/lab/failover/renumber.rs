//! New addresses for the nodes, as after a move to another provider.
//!
//! Each node alternates between two addresses, so a scenario can be repeated. The lab replaces all addresses
//! of the interface, including the endpoint's on the holder.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use stead::agent_file::PORT;
use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::LabHost;
use stead_proto::id::Name;

/// Offset between a node's two addresses: 10.83.0.10 and 10.83.0.60.
const DISTANCE: u8 = 50;
/// How long the others may take to find one node again.
const FOUND_WITHIN: Duration = Duration::from_secs(20);

/// Renumbers all nodes at once, then updates each agent's peer addresses.
pub(super) fn all_at_once(stage: &mut LabMesh) -> anyhow::Result<()> {
    let nodes = stage.players.len();
    let new = (0..nodes).map(|i| next(stage, i)).collect::<anyhow::Result<Vec<_>>>()?;
    for (i, address) in new.iter().enumerate() {
        stage.lab.set_address(stage.player(i)?.place, *address)?;
    }
    let names: Vec<(Name, IpAddr)> =
        stage.players.iter().map(|player| player.name.clone()).zip(new).collect();
    for i in 0..nodes {
        write_peers(stage, i, &names)?;
        stage.agent(i)?.hang_up()?;
    }
    Ok(())
}

/// Renumbers one node at a time, waiting until its peers have found it.
pub(super) fn in_turn(stage: &mut LabMesh) -> anyhow::Result<()> {
    for i in 0..stage.players.len() {
        let address = next(stage, i)?;
        let (place, id) = (stage.player(i)?.place, stage.player(i)?.id);
        stage.lab.set_address(place, address)?;
        let changed = std::time::Instant::now();
        stage.until("the others hear the node at its new address", FOUND_WITHIN, |stage| {
            let since = u64::try_from(changed.elapsed().as_millis()).ok()?;
            let others: Vec<usize> = (0..stage.players.len()).filter(|other| *other != i).collect();
            others.into_iter().try_for_each(|other| {
                let status = stage.status(other).ok()?;
                let heard = status.peers.iter().find(|peer| peer.node == id)?.heard_ms_ago?;
                (heard < since).then_some(())
            })
        })?;
    }
    Ok(())
}

/// The address that a node does not have now.
fn next(stage: &LabMesh, i: usize) -> anyhow::Result<IpAddr> {
    let place = stage.player(i)?.place;
    let LabHost::Node(node) = place else { return Err(anyhow!("{place} is not a node")) };
    let other = LabHost::Node(node.checked_add(DISTANCE).context("too many nodes")?);
    let (first, second) = (stage.lab.address(stage.family, place), stage.lab.address(stage.family, other));
    Ok(if stage.lab.addresses(place)?.contains(&first) { second } else { first })
}

/// `[peers]` is the last section of the file that `stead init` writes.
fn write_peers(stage: &LabMesh, i: usize, all: &[(Name, IpAddr)]) -> anyhow::Result<()> {
    let own = &stage.player(i)?.name;
    let file = stage.directory.join(own.as_str()).join("agent.toml");
    let text = std::fs::read_to_string(&file)?;
    let (kept, _) = text.split_once("[peers]").context("agent.toml has no [peers]")?;
    let peer =
        |(name, address): &(Name, IpAddr)| format!("{name} = [\"{}\"]\n", SocketAddr::new(*address, PORT));
    let peers: String = all.iter().filter(|(name, _)| name != own).map(peer).collect();
    Ok(std::fs::write(&file, format!("{kept}[peers]\n{peers}"))?)
}
