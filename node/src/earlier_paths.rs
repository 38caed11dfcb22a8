//! The public paths of earlier releases. Nothing in stead uses them.

pub use crate::base::{ciphers, clock, config, identity, sys, web};
pub use crate::features::{backup, certificates, database, fence, forwarding as forwarder, status_page};
pub use crate::flood::{sensors as telemetry, syn_limit as guard, syn_proxy as shield};
pub use crate::log_events as happening;

pub mod notify {
    pub use crate::features::abuse::*;
    pub use crate::features::notify::*;
}

#[doc(hidden)]
impl crate::consensus::Consensus {
    pub async fn rebuild(&self) -> Result<u64, crate::consensus::ReloadError> {
        self.reload_state().await
    }
}
