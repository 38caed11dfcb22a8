//! Gives up what a mirror keeps beside its files, before the site's disk is full.
//!
//! **Invariant.** The copy itself stays, and so do the files in `lost` and `deleted`, which exist nowhere else.

use std::io;
use std::path::Path;

use super::copy::LocalCopy;

/// What is easiest to do without goes first. `is_tight` tells whether the disk of a path is nearly full.
pub(super) fn give_up(copy: &mut LocalCopy, is_tight: impl Fn(&Path) -> bool) -> io::Result<()> {
    let home = copy.settings.home.clone();
    if is_tight(&home) {
        let pins = copy.offer.lock().pins.all();
        for pin in pins {
            pin.give_up_room();
        }
    }
    while is_tight(&home) && copy.history.give_up_oldest()? {
        tracing::warn!(path = %copy.settings.path.display(), "gave up earlier states, because the disk is nearly full");
    }
    if copy.staging.is_some() && is_tight(&copy.settings.path) {
        copy.give_up_staging()?;
    }
    Ok(())
}
