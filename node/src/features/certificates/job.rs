//! What the threads of one certificate share.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use stead_proto::features::certificates::renewal::Rank;
use stead_proto::features::certificates::seen::CertificateClaim;
use stead_proto::features::certificates::spec::CertificateSpec;
use stead_proto::id::{ClusterId, Name, NodeId};
use stead_proto::limits::{CERTIFICATE_BYTES_MAX, CERTIFICATES_MAX, NODES_MAX};
use stead_proto::state::State;
use tokio::runtime::Handle;
use tokio::sync::{broadcast, watch};

use super::error::Error;
use super::order::Customer;
use crate::dns::{Challenge, Failure, TextChange};
use crate::features::Context;
use crate::holding::TlsKeys;

/// Beside the node's key for the files of the application, and in the data directory for the agent's own.
pub(super) const DIRECTORY: &str = "certificates";
/// How often the threads look for work.
pub(super) const TICK: Duration = Duration::from_secs(1);

/// The queue of unverified claims. It may lose some, because nodes repeat them.
#[derive(Clone, Debug)]
pub(crate) struct Claims(pub(super) broadcast::Sender<(NodeId, Arc<CertificateClaim>)>);

/// One certificate with fixed settings. Its threads end when the settings change.
#[derive(Clone)]
pub(super) struct Job {
    pub(super) context: Context,
    pub(super) claims: Claims,
    pub(super) keys: TlsKeys,
    pub(super) name: Name,
    pub(super) spec: CertificateSpec,
    pub(super) runtime: Handle,
    /// All nodes seen isolated. The state forgets an isolation when the node is removed.
    pub(super) isolated: watch::Receiver<BTreeSet<NodeId>>,
    /// Written by the revoker, and reported by the renewer.
    pub(super) revocation_error: watch::Sender<Option<String>>,
}

impl Default for Claims {
    fn default() -> Self {
        Self(broadcast::Sender::new(NODES_MAX * CERTIFICATES_MAX))
    }
}

impl Claims {
    pub(crate) fn offer(&self, node: NodeId, claim: CertificateClaim) {
        if claim.leaf.len() <= CERTIFICATE_BYTES_MAX {
            // A witness has no receiver.
            let _ = self.0.send((node, Arc::new(claim)));
        }
    }
}

impl Job {
    pub(super) fn state(&self) -> Arc<State> {
        self.context.state()
    }

    pub(super) fn cluster(&self) -> ClusterId {
        self.state().cluster
    }

    /// `None` once this job must end.
    pub(super) fn rank(&self) -> Option<Rank> {
        let state = self.state();
        let is_current = state.site.certificates.get(&self.name) == Some(&self.spec);
        Rank::of(&state, self.context.me).filter(|_| is_current && !self.context.events.is_closed())
    }

    pub(super) fn pause(&self, time: Duration) -> Result<(), Error> {
        let begun = Instant::now();
        while self.rank().is_some() {
            let Some(left) = time.checked_sub(begun.elapsed()) else { return Ok(()) };
            thread::sleep(left.min(TICK));
        }
        Err(Error::Cancelled)
    }

    pub(super) fn data_file(&self, file: &str) -> PathBuf {
        self.context.data_dir.join(DIRECTORY).join(self.name.as_str()).join(file)
    }
}

impl Customer for Job {
    fn spec(&self) -> &CertificateSpec {
        &self.spec
    }

    fn wait(&self, time: Duration) -> Result<(), Error> {
        self.pause(time)
    }

    fn change(&self, challenge: &Challenge, change: TextChange) -> Result<(), Failure> {
        self.change_challenge(challenge, change)
    }
}
