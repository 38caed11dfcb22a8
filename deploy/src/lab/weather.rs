//! Weather: frames to and from a place are late, lost, doubled, or overtake one another.
//!
//! The port of the place leaves the switch, and a relay stands between the two: it reads each frame on one side, rolls
//! its fate, and sends it on the other side when its time has come. It takes the place of the kernel's netem, which
//! many kernels lack, and needs no more rights than the rest of the lab. Frames keep the notes of the kernel about
//! checksums and segments that are still to be made (`virtio_net_hdr`), so nothing of it shows to either side.
//!
//! **Invariant.** Chance is an argument. What is under way is bounded; what does not fit is lost, as in a router. A
//! [tap](super::tap) sees the frames of a place as they were sent, before the weather. Without weather there is no relay.

use super::error::LabError;
use super::place::Place;
use super::relay::Relay;
pub use super::relay::{FRAMES_MAX, Weather};
use super::route::{self, CableEnd, State};
use super::topology::{BRIDGE, Lab};

impl Lab {
    /// Puts weather between a place and the switch; what was there before ends. `random` gives the chances, so a seeded
    /// one deals them alike to the same frames. For an instant the place is cut off, as by a cable that is changed.
    ///
    /// # Errors
    /// [`LabError`] if the place is unknown or the kernel refuses.
    pub fn set_weather(
        &mut self,
        place: Place,
        weather: Weather,
        random: impl FnMut() -> u64 + Send + 'static,
    ) -> Result<(), LabError> {
        self.clear_weather(place)?;
        let (inner, outer) = (inner(place), outer(place));
        let (inner_name, outer_name) = (format!("air{inner}"), format!("air{outer}"));
        let ends =
            [CableEnd { index: inner, name: &inner_name }, CableEnd { index: outer, name: &outer_name }];
        let [near, far] = ends;
        let changes = vec![
            route::add_cable(near, BRIDGE, far, outer_mac(place), self.switch()),
            route::no_automatic_addresses(inner),
            route::no_automatic_addresses(outer),
            route::set_state(inner, State::Up),
            route::set_state(outer, State::Up),
            route::set_bridge(place.port(), None),
        ];
        route::apply(self.switch(), changes)?;
        route::wait_until_ready(self.switch(), &[inner, outer])?;
        let relay = Relay::start(self.switch(), [place.port(), outer], weather, Box::new(random))?;
        self.weather.insert(place, relay);
        Ok(())
    }

    /// Ends the weather of a place, if there is any: what is under way is lost.
    ///
    /// # Errors
    /// [`LabError`] if the place is unknown or the kernel refuses.
    pub fn clear_weather(&mut self, place: Place) -> Result<(), LabError> {
        self.namespace(place)?;
        let Some(relay) = self.weather.remove(&place) else { return Ok(()) };
        drop(relay);
        let changes = vec![route::delete_link(outer(place)), route::set_bridge(place.port(), Some(BRIDGE))];
        route::apply(self.switch(), changes)
    }
}

/// The end of the relay's cable at the switch.
fn inner(place: Place) -> u32 {
    place.port().saturating_add(1_000)
}

/// The end at the relay.
fn outer(place: Place) -> u32 {
    place.port().saturating_add(2_000)
}

/// Nobody ever sends from it.
const fn outer_mac(place: Place) -> [u8; 6] {
    let [a, b, c, d, _, host] = place.mac();
    [a, b, c, d, 1, host]
}
