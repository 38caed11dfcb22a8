//! Failover, measured: real agents in the lab, one misfortune at a time, many times each.
//!
//! Every outage is measured at a visitor outside of the mesh (open loop, a request every 5 ms), and a tap on
//! the switch's ports proves at the same time that never two nodes answered for the address.

mod by_name;
mod by_provider;
pub mod figures;
mod rehearsal;
mod renumber;
mod scenario;

pub use by_name::NamedMesh;
pub use by_provider::FloatingMesh;
pub use figures::{Figures, Row};
pub use rehearsal::{Evidence, Rehearsal, Run};
pub use scenario::{Goal, Scenario};

use std::time::Duration;

use stead::demo::stage::{Cast, Stage};
use stead_deploy::lab::Shape;
use stead_proto::site::EndpointSpec;

use crate::flood::scene::everybody;

/// How long a service or a provider may take to follow.
const PATIENCE: Duration = Duration::from_secs(20);

/// A mesh in which everybody takes part, with a host beside it for what does not belong to it; if `routed`, in networks of their own.
///
/// # Errors
/// What did not come about, with the nodes' logs.
pub fn raise_beside(cast: &Cast, routed: bool) -> anyhow::Result<Stage> {
    let shape = Shape::of(cast.nodes.saturating_add(1));
    let mut stage = Stage::raise_in(if routed { shape.routed() } else { shape }, cast)?;
    stage.until_served()?;
    stage.until("everybody takes part", PATIENCE, everybody)?;
    Ok(stage)
}

/// Has an operator change every endpoint.
fn redirect(stage: &mut Stage, change: impl FnMut(&mut EndpointSpec)) -> anyhow::Result<()> {
    stage.change_site(|site| site.endpoints.values_mut().for_each(change))
}
