//! A holder that keeps serving but stops reporting, to hide what else its host does.

use std::time::Duration;

use anyhow::Context as _;
use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::now;

use super::break_in::{Found, wronged};
use super::censor::file_of;
use super::outage_meter::OutageMeter;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Stops the holder's reports and waits for a takeover. The agent must run under `censor::hostile_program`.
///
/// # Errors
/// If setup fails, or the node keeps serving.
pub fn fall_silent(stage: &mut LabMesh) -> anyhow::Result<Found> {
    let bad = stage.until_served()?;
    let id = stage.player(bad)?.id;
    let meter = OutageMeter::start(stage)?;
    let begun = now();
    std::fs::write(file_of(stage, bad)?, "mute").context("make the agent hostile")?;
    stage.until("a node that reports serves the site", TIMEOUT, |stage| {
        stage.holder().filter(|holder| *holder != bad)
    })?;
    let after = now().since(begun);
    std::fs::remove_file(file_of(stage, bad)?)?;
    Ok(Found { after, outage: meter.finish()?, wronged: wronged(stage, id) })
}
