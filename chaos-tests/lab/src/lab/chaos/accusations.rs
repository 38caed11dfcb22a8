//! Polls all nodes for accusations, demotions and isolations. All nodes here are honest.
//!
//! **Invariant.** Each node is polled over its local socket, by a separate thread, so a node that hangs does
//! not delay the others.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use stead::demo::lab_mesh::LabOperator;
use stead_proto::admin::Status;

const ASK_EVERY: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, Default)]
pub struct Accusations {
    /// The most open cases on one node at any time. An open case is not yet a sanction.
    pub cases_max: usize,
    /// Descriptions of all demotions and isolations.
    pub sanctions: BTreeSet<String>,
    /// The number of replies.
    pub asked: u64,
}

/// Polls each node until dropped.
#[derive(Debug)]
pub(super) struct AccusationMonitor {
    heard: Arc<Mutex<Accusations>>,
    ends: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl AccusationMonitor {
    /// Starts polling.
    ///
    /// # Errors
    /// If no thread can be started.
    pub(super) fn start(director: &LabOperator) -> anyhow::Result<Self> {
        let (heard, ends) = (Arc::new(Mutex::new(Accusations::default())), Arc::new(AtomicBool::new(false)));
        let mut monitor = Self { heard, ends, threads: Vec::new() };
        for node in 0..director.nodes() {
            let (director, heard, ends) =
                (director.clone(), Arc::clone(&monitor.heard), Arc::clone(&monitor.ends));
            let ask = move || {
                while !ends.load(Ordering::Acquire) {
                    if let Ok(status) = director.status(node) {
                        heard.lock().unwrap_or_else(PoisonError::into_inner).take(node, &status);
                    }
                    std::thread::sleep(ASK_EVERY);
                }
            };
            monitor.threads.push(std::thread::Builder::new().name("jury".into()).spawn(ask)?);
        }
        Ok(monitor)
    }

    /// Returns the observations since the last call.
    #[must_use]
    pub(super) fn take_observations(&self) -> Accusations {
        std::mem::take(&mut *self.heard.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Drop for AccusationMonitor {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Release);
        for thread in self.threads.drain(..) {
            let _ended = thread.join();
        }
    }
}

impl Accusations {
    fn take(&mut self, node: usize, status: &Status) {
        self.asked += 1;
        self.cases_max = self.cases_max.max(status.cases.len());
        let demoted = status.cases.iter().filter(|case| case.demoted);
        self.sanctions.extend(demoted.map(|case| format!("node {node} demoted {case:?}")));
        let out = status.own.isolated.iter().map(|other| format!("node {node} isolated {other:?}"));
        self.sanctions.extend(out);
        if !status.state.isolations.is_empty() {
            self.sanctions
                .insert(format!("isolations committed on node {node}: {:?}", status.state.isolations));
        }
    }
}
