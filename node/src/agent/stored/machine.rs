//! What the store records about the machine that it is on, to notice copies and restored images.

use crate::agent::error::AgentError;
use crate::consensus::Consensus;
use stead_proto::codec;
use stead_proto::lease::BootId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::memory::Memory;
use tokio::time::timeout;

pub(crate) use stead_proto::machine::Machine;
/// The metadata key of the machine on which this node last joined.
pub(crate) const MACHINE_KEY: &str = "machine";
pub(crate) const INCARNATION_KEY: &str = "incarnation";
/// The metadata key of the last incarnation that has recorded its boot, and that boot.
const BOOT_KEY: &str = "boot";
/// The timeout for writing local metadata.
pub(crate) const META_DEADLINE: std::time::Duration = std::time::Duration::from_secs(10);

/// Records the boot of this start, which follows the incarnation `before`. Returns the boot of that one, unless it was of a release
/// that records none.
pub(crate) async fn replace_boot(
    consensus: &Consensus,
    before: u64,
    boot: BootId,
) -> Result<Option<BootId>, AgentError> {
    let stored = consensus.meta_get(BOOT_KEY)?;
    let stored: Option<(u64, BootId)> =
        stored.and_then(|bytes| codec::decode(&bytes, COMMAND_FRAME_BYTES_MAX).ok());
    let bytes = codec::encode(&(before + 1, boot), COMMAND_FRAME_BYTES_MAX).unwrap_or_default();
    let written = timeout(META_DEADLINE, consensus.meta_put(BOOT_KEY, &bytes)).await;
    written.map_err(|_| AgentError::Ended("a disk operation"))??;
    Ok(stored.filter(|(incarnation, _)| *incarnation == before).map(|(_, boot)| boot))
}

/// Records that this server was restored from an old image, and may have forgotten votes and log entries up to this point.
pub(crate) async fn rejoin(consensus: &Consensus, beyond: &Memory) -> Result<(), AgentError> {
    let bytes = |number: u64| codec::encode(&number, COMMAND_FRAME_BYTES_MAX).unwrap_or_default();
    let steps = async {
        // An unknown machine: so the next start waits until no other machine with this node's key is connected.
        let nowhere = codec::encode(&Machine::default(), COMMAND_FRAME_BYTES_MAX).unwrap_or_default();
        consensus.meta_put(MACHINE_KEY, &nowhere).await?;
        consensus.forget_up_to(beyond.term, beyond.durable).await?;
        // Last: until this is written, the store still counts as old.
        consensus.meta_put(INCARNATION_KEY, &bytes(beyond.incarnation)).await
    };
    timeout(META_DEADLINE, steps).await.map_err(|_| AgentError::Ended("a disk operation"))??;
    Ok(())
}
