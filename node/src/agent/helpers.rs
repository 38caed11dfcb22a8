//! What each kind of [helper](crate::companion::helper) does.

use std::io;

use crate::companion::helper::{Kind, answer_all, enter};

/// Runs the helper of this name until its agent ends.
///
/// # Errors
/// If it cannot give up root.
pub fn run(name: &str) -> io::Result<()> {
    let (kind, listener, control) = enter(name)?;
    match kind {
        Kind::Pages => crate::holding::run_helper(listener.into(), control),
        Kind::Checks => answer_all(listener.into(), control, crate::outside::answer_in_helper),
        Kind::Providers => answer_all(listener.into(), control, crate::providers::exchange::answer_in_helper),
    }
}
