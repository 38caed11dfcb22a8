//! What the scenarios with an emulated server share.

use super::DEPLOY;
use crate::laptop::Laptop;
use anyhow::ensure;

/// An emulated processor is too slow for the default lease. At first it is also too slow for pages and for nft, which stead reports.
pub(super) fn deploy_under_emulation(laptop: &Laptop) -> anyhow::Result<()> {
    laptop.edit_site("[endpoint.www]\n", "[endpoint.www]\nlease = \"3s\"\n")?;
    let exit_code = laptop.try_to_enter(DEPLOY)?.exit_code;
    ensure!(matches!(exit_code, Some(0 | 3)), "`{DEPLOY}` ended with the exit code {exit_code:?}");
    laptop.wait_for("stead status").map(drop)
}
