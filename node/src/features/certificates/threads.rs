//! Runs the two threads of each certificate.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::{self, JoinHandle};

use stead_proto::features::certificates::renewal::Rank;
use stead_proto::id::Name;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::job::{Claims, Job, TICK};
use super::{renewer, revoker};
use crate::features::Context;
use crate::holding::TlsKeys;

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
}
