//! The threads of each certificate, and what they share.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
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
use super::{renewer, revoker};
use crate::dns::{Challenge, Failure, TextChange};
use crate::features::Context;
use crate::holding::TlsKeys;

/// Beside the node's key for the files of the application, and in the data directory for the agent's own.
pub(super) const DIRECTORY: &str = "certificates";
/// How often the threads look for work.
const TICK: Duration = Duration::from_secs(1);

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

/// Keeps the threads of each certificate running.
pub(crate) async fn run(context: Context, claims: Claims, keys: TlsKeys) {
    let mut states = context.states.clone();
    let isolated = watch::Sender::new(BTreeSet::new());
    let mut threads: BTreeMap<Name, JoinHandle<()>> = BTreeMap::new();
    loop {
        let state = states.borrow_and_update().clone();
        isolated.send_modify(|all| all.extend(state.isolations.keys()));
        threads.retain(|_, thread| !thread.is_finished());
        for (name, spec) in &state.site.certificates {
            if threads.contains_key(name) || Rank::of(&state, context.me).is_none() {
                continue;
            }
            let job = Job {
                context: context.clone(),
                claims: claims.clone(),
                keys: keys.clone(),
                name: name.clone(),
                spec: spec.clone(),
                runtime: Handle::current(),
                isolated: isolated.subscribe(),
                revocation_error: watch::Sender::default(),
            };
            match thread::Builder::new().name("stead-renewer".into()).spawn(move || job.run()) {
                Ok(thread) => drop(threads.insert(name.clone(), thread)),
                Err(error) => tracing::warn!(certificate = %name, %error, "cannot start a thread"),
            }
        }
        tokio::select! {
            changed = states.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(TICK), if !state.site.certificates.is_empty() => {}
        }
    }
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
    /// If one thread ends, the other does too, and both are started again.
    fn run(&self) {
        let mut revoker = revoker::Revoker::new(self);
        thread::scope(|scope| {
            let (_running, ended) = std::sync::mpsc::sync_channel::<()>(0);
            let revoking =
                thread::Builder::new().name("stead-revoker".into()).spawn_scoped(scope, move || {
                    while ended.recv_timeout(TICK) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
                        revoker.step();
                    }
                });
            let mut renewer = renewer::Renewer::new(self);
            while revoking.as_ref().is_ok_and(|thread| !thread.is_finished()) && self.pause(TICK).is_ok() {
                renewer.step();
            }
        });
        if !self.state().site.certificates.contains_key(&self.name) {
            self.keys.remove(&self.name);
        }
    }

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
