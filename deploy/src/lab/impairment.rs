//! Link impairment: delays, drops, duplicates and reorders the frames to and from a host.
//!
//! The host's port is detached from the switch, and a relay forwards frames between the two. This replaces
//! netem, which many kernels lack, and needs no extra privileges. Frames keep their checksum and segmentation
//! offload state (`virtio_net_hdr`), so the relay is transparent.
//!
//! **Invariant.** Randomness is an argument. The queue is bounded and drops the excess, like a router. A
//! [tap](super::tap) sees frames before the impairment. An unimpaired link has no relay.

use super::error::LabError;
use super::place::LabHost;
use super::relay::Relay;
pub use super::relay::{FRAMES_MAX, Impairment};
use super::route::{self, State, VethEnd};
use super::topology::{BRIDGE, Lab};

impl Lab {
    /// Sets or replaces the impairment of a host's link, which disconnects the host briefly. A seeded
    /// `random` gives the same result for the same frames.
    pub fn set_impairment(
        &mut self,
        place: LabHost,
        impairment: Impairment,
        random: impl FnMut() -> u64 + Send + 'static,
    ) -> Result<(), LabError> {
        self.clear_impairment(place)?;
        let (inner, outer) = (inner(place), outer(place));
        let (inner_name, outer_name) = (format!("air{inner}"), format!("air{outer}"));
        let ends = [VethEnd { index: inner, name: &inner_name }, VethEnd { index: outer, name: &outer_name }];
        let [near, far] = ends;
        let changes = vec![
            route::add_veth(near, BRIDGE, far, outer_mac(place), self.switch()),
            route::no_automatic_addresses(inner),
            route::no_automatic_addresses(outer),
            route::set_state(inner, State::Up),
            route::set_state(outer, State::Up),
            route::set_bridge(place.port(), None),
        ];
        route::apply(self.switch(), changes)?;
        route::wait_until_ready(self.switch(), &[inner, outer])?;
        let relay = Relay::start(self.switch(), [place.port(), outer], impairment, Box::new(random))?;
        self.impairment.insert(place, relay);
        Ok(())
    }

    /// Removes the impairment of a host's link, if any. Frames in flight are lost.
    pub fn clear_impairment(&mut self, place: LabHost) -> Result<(), LabError> {
        self.namespace(place)?;
        let Some(relay) = self.impairment.remove(&place) else { return Ok(()) };
        drop(relay);
        let changes = vec![route::delete_link(outer(place)), route::set_bridge(place.port(), Some(BRIDGE))];
        route::apply(self.switch(), changes)
    }
}

/// The switch's end of the relay's veth pair.
fn inner(place: LabHost) -> u32 {
    place.port().saturating_add(1_000)
}

/// The relay's end.
fn outer(place: LabHost) -> u32 {
    place.port().saturating_add(2_000)
}

/// Never used as a source address.
const fn outer_mac(place: LabHost) -> [u8; 6] {
    let [a, b, c, d, _, host] = place.mac();
    [a, b, c, d, 1, host]
}
