//! Runs the SYN proxy on its own thread. Enabling it scans all of an endpoint's connections, which can take
//! seconds and must not delay the dead-man timer.
//!
//! **Invariant.** The newest desired state is applied. A failure is logged once and retried.

use std::net::IpAddr;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use stead_proto::admin::RungSeen;
use stead_proto::flood::monitor::QueueSeen;
use stead_proto::roster::bounded_text;

use crate::flood::syn_proxy::proxy::{Shield, State};
use crate::flood::syn_proxy::queues::queues;
use crate::flood::syn_proxy::{Notice, ShieldError};
use crate::log_events;

/// The interval for maintaining the proxy and reading the accept queues.
const ROUND: Duration = Duration::from_secs(1);

/// The proxy's desired state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wish {
    pub(crate) raised: bool,
    pub(crate) endpoints: Vec<(IpAddr, Vec<u16>)>,
}

/// The status that the thread publishes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Told {
    pub(crate) raised: bool,
    pub(crate) fullest: Option<QueueSeen>,
    pub(crate) rung: RungSeen,
}

/// The flood monitor's handle to the thread.
#[derive(Debug)]
pub(crate) struct SynProxyHandle {
    wishes: Option<SyncSender<Wish>>,
    last: Wish,
    told: Arc<Mutex<Told>>,
    thread: Option<JoinHandle<()>>,
}

impl SynProxyHandle {
    pub(crate) fn start(uplink: &str) -> Self {
        let (wishes, orders) = sync_channel(1);
        let told = Arc::new(Mutex::new(Told::default()));
        let (uplink, teller) = (uplink.to_owned(), told.clone());
        let spawned = std::thread::Builder::new()
            .name("stead-shield".into())
            .spawn(move || SynProxyThread::open(&uplink, teller).run(&orders));
        let thread = spawned
            .inspect_err(|error| tracing::error!(%error, "cannot start the protection against SYN floods"))
            .ok();
        Self { wishes: Some(wishes), last: Wish::default(), told, thread }
    }

    /// Sets the desired state without waiting.
    pub(crate) fn wish(&mut self, wish: &Wish) {
        let sent = |wishes: &SyncSender<Wish>| wishes.try_send(wish.clone()).is_ok();
        if *wish != self.last && self.wishes.as_ref().is_some_and(sent) {
            self.last = wish.clone();
        }
    }

    pub(crate) fn told(&self) -> Told {
        self.told.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Removes the proxy and stops the thread.
    pub(crate) fn end(mut self) {
        self.wishes = None;
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!(
                "the protection against SYN floods has crashed; restart the agent, and check `nft list table inet stead_shield`"
            );
        }
    }
}

struct SynProxyThread {
    shield: Shield,
    notices: Vec<Notice>,
    wish: Wish,
    complaint: Option<String>,
    told: Arc<Mutex<Told>>,
}

impl SynProxyThread {
    fn open(uplink: &str, told: Arc<Mutex<Told>>) -> Self {
        let (shield, notices) = Shield::open(uplink);
        for notice in &notices {
            tracing::warn!("{notice}");
        }
        Self { shield, notices, wish: Wish::default(), complaint: None, told }
    }

    fn run(mut self, wishes: &Receiver<Wish>) {
        loop {
            self.tell();
            match wishes.recv_timeout(ROUND) {
                Ok(wish) => self.wish = wish,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            let moved = self.obey();
            self.hear(moved);
            let tended = self.shield.tend().map(drop);
            self.hear(tended);
        }
        match self.shield.close() {
            Ok(State::Draining { connections }) => {
                tracing::info!(
                    connections,
                    "the SYN proxy stays for open connections; the next start of the agent removes it"
                );
            }
            Ok(State::Lowered | State::Raised) => {}
            Err(error) => tracing::warn!(%error, "cannot remove the SYN proxy"),
        }
    }

    fn obey(&mut self) -> Result<(), ShieldError> {
        match (self.wish.raised, self.shield.is_raised()) {
            (true, was) => {
                self.shield.raise(&self.wish.endpoints)?;
                if !was {
                    tracing::warn!(
                        event = %log_events::SHIELD_UP,
                        "a SYN flood arrives: a SYN proxy protects the site's ports"
                    );
                }
            }
            (false, true) => {
                self.shield.lower()?;
                tracing::info!(event = %log_events::SHIELD_DOWN, "the SYN proxy is removed");
            }
            (false, false) => {}
        }
        Ok(())
    }

    fn hear(&mut self, done: Result<(), ShieldError>) {
        match done {
            Ok(()) => self.complaint = None,
            Err(error) => {
                let text = error.to_string();
                if self.complaint.as_ref() != Some(&text) {
                    tracing::warn!("{text}");
                    self.complaint = Some(text);
                }
            }
        }
    }

    fn tell(&self) {
        let mut ports: Vec<u16> = self.wish.endpoints.iter().flat_map(|(_, ports)| ports.clone()).collect();
        ports.sort_unstable();
        ports.dedup();
        let queues = queues(&ports).unwrap_or_default();
        let fullest =
            queues.iter().max_by_key(|queue| u64::from(queue.used) * 1_000 / u64::from(queue.max.max(1)));
        let fullest = fullest.map(|queue| QueueSeen { port: queue.port, used: queue.used, max: queue.max });
        let told = Told { raised: self.shield.is_raised(), fullest, rung: self.rung() };
        *self.told.lock().unwrap_or_else(PoisonError::into_inner) = told;
    }

    fn rung(&self) -> RungSeen {
        let complaint = self.complaint.clone().map(|complaint| ("", complaint));
        let shortfalls = self.notices.iter().filter_map(Notice::shortfall).chain(complaint);
        let (costs, remedies): (Vec<&str>, Vec<String>) = shortfalls.unzip();
        let proxy = !self.notices.iter().any(|notice| matches!(notice, Notice::NoProxy { .. }));
        RungSeen {
            part: "inbound shield".into(),
            rung: if proxy { "SYN cookies and nft synproxy" } else { "SYN cookies" }.into(),
            best: proxy && remedies.is_empty(),
            cost: bounded_text(&costs.concat()),
            remedy: bounded_text(&remedies.join("; ")),
        }
    }
}
