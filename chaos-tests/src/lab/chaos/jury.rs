//! Asks all nodes, all the time, whom they accuse, demote or cut off. Nobody here is guilty of anything.
//!
//! **Invariant.** What is noted is what a node told over its own local socket. A node that does not answer is asked
//! again; those that answer are not kept waiting for it.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use stead::demo::stage::Director;
use stead_proto::admin::Status;

/// Between two questions to one node.
const ASK_EVERY: Duration = Duration::from_millis(200);

/// What the nodes told.
#[derive(Clone, Debug, Default)]
pub struct Heard {
    /// The most open cases that one node had at any time. A case is a question, not yet a verdict.
    pub cases_max: usize,
    /// Who was demoted, cut off or removed by whom, in words.
    pub convictions: BTreeSet<String>,
    /// How many answers there were.
    pub asked: u64,
}

/// Somebody who asks each node until he is dropped.
#[derive(Debug)]
pub(super) struct Jury {
    heard: Arc<Mutex<Heard>>,
    ends: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Jury {
    /// Begins to ask.
    ///
    /// # Errors
    /// That no thread can be started.
    pub(super) fn start(director: &Director) -> anyhow::Result<Self> {
        let (heard, ends) = (Arc::new(Mutex::new(Heard::default())), Arc::new(AtomicBool::new(false)));
        let mut jury = Self { heard, ends, threads: Vec::new() };
        for node in 0..director.nodes() {
            let (director, heard, ends) = (director.clone(), Arc::clone(&jury.heard), Arc::clone(&jury.ends));
            let ask = move || {
                while !ends.load(Ordering::Acquire) {
                    if let Ok(status) = director.status(node) {
                        heard.lock().unwrap_or_else(PoisonError::into_inner).take(node, &status);
                    }
                    std::thread::sleep(ASK_EVERY);
                }
            };
            jury.threads.push(std::thread::Builder::new().name("jury".into()).spawn(ask)?);
        }
        Ok(jury)
    }

    /// What was told since the last time.
    #[must_use]
    pub(super) fn hear(&self) -> Heard {
        std::mem::take(&mut *self.heard.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Drop for Jury {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Release);
        for thread in self.threads.drain(..) {
            let _ended = thread.join();
        }
    }
}

impl Heard {
    fn take(&mut self, node: usize, status: &Status) {
        self.asked += 1;
        self.cases_max = self.cases_max.max(status.cases.len());
        let demoted = status.cases.iter().filter(|case| case.demoted);
        self.convictions.extend(demoted.map(|case| format!("node {node} demoted {case:?}")));
        let out = status.own.isolated.iter().map(|other| format!("node {node} has cut off {other:?}"));
        self.convictions.extend(out);
        if !status.state.isolations.is_empty() {
            self.convictions.insert(format!("on record at node {node}: {:?}", status.state.isolations));
        }
    }
}
