//! Runs the SYN proxy on its own thread. Enabling it scans all of an endpoint's connections, which can take
//! seconds and must not delay the dead-man timer.
//!
//! **Invariant.** The newest desired state is applied. A failure is logged once and retried.

use std::net::IpAddr;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use stead_proto::admin::FallbackSeen;
use stead_proto::flood::monitor::QueueSeen;
use stead_proto::roster::bounded_text;

use crate::flood::syn_proxy::proxy::{State, SynProxy};
use crate::flood::syn_proxy::queues::queues;
use crate::flood::syn_proxy::{ProxyWarning, SynProxyError};
use crate::log_events;

/// The interval for maintaining the proxy and reading the accept queues.
const ROUND: Duration = Duration::from_secs(1);
const PART: &str = "inbound shield";

/// The proxy's desired state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DesiredState {
    pub(crate) raised: bool,
    pub(crate) endpoints: Vec<(IpAddr, Vec<u16>)>,
}

/// The status that the thread publishes.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProxyStatus {
    pub(crate) raised: bool,
    pub(crate) fullest: Option<QueueSeen>,
    /// `None` until the thread has tried the kernel, which a slow nft delays.
    pub(crate) level: Option<FallbackSeen>,
}

/// What the agent reports until it knows the level.
pub(crate) fn unchecked_level() -> FallbackSeen {
    FallbackSeen {
        part: PART.into(),
        rung: "not checked".into(),
        best: false,
        cost: String::new(),
        remedy: "the agent has not checked it yet; try again in a minute".into(),
    }
}

/// The flood monitor's handle to the thread.
#[derive(Debug)]
pub(crate) struct SynProxyHandle {
    updates: Option<SyncSender<DesiredState>>,
    last: DesiredState,
    status: Arc<Mutex<ProxyStatus>>,
    thread: Option<JoinHandle<()>>,
}

impl SynProxyHandle {
    pub(crate) fn start(uplink: &str) -> Self {
        let (updates, orders) = sync_channel(1);
        let status = Arc::new(Mutex::new(ProxyStatus::default()));
        let (uplink, shared) = (uplink.to_owned(), status.clone());
        let spawned = std::thread::Builder::new()
            .name("stead-shield".into())
            .spawn(move || SynProxyThread::open(&uplink, shared).run(&orders));
        let thread = spawned
            .inspect_err(|error| tracing::error!(%error, "cannot start the protection against SYN floods"))
            .ok();
        Self { updates: Some(updates), last: DesiredState::default(), status, thread }
    }

    /// Sets the desired state without waiting.
    pub(crate) fn set(&mut self, desired: &DesiredState) {
        let sent = |updates: &SyncSender<DesiredState>| updates.try_send(desired.clone()).is_ok();
        if *desired != self.last && self.updates.as_ref().is_some_and(sent) {
            self.last = desired.clone();
        }
    }

    pub(crate) fn status(&self) -> ProxyStatus {
        self.status.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Removes the proxy and stops the thread.
    pub(crate) fn end(mut self) {
        self.updates = None;
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!(
                "the protection against SYN floods has crashed; restart the agent, and check `nft list table inet stead_shield`"
            );
        }
    }
}

struct SynProxyThread {
    proxy: SynProxy,
    warnings: Vec<ProxyWarning>,
    desired: DesiredState,
    last_error: Option<String>,
    status: Arc<Mutex<ProxyStatus>>,
}

impl SynProxyThread {
    fn open(uplink: &str, status: Arc<Mutex<ProxyStatus>>) -> Self {
        let (proxy, warnings) = SynProxy::open(uplink);
        for warning in &warnings {
            tracing::warn!("{warning}");
        }
        Self { proxy, warnings, desired: DesiredState::default(), last_error: None, status }
    }

    fn run(mut self, updates: &Receiver<DesiredState>) {
        loop {
            self.tell();
            match updates.recv_timeout(ROUND) {
                Ok(desired) => self.desired = desired,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            self.proxy.repeat_timed_out_probe(&mut self.warnings);
            let moved = self.apply();
            let tended = self.proxy.maintain().map(drop);
            self.log_result(moved.and(tended));
        }
        match self.proxy.close() {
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

    fn apply(&mut self) -> Result<(), SynProxyError> {
        match (self.desired.raised, self.proxy.is_raised()) {
            (true, was) => {
                self.proxy.enable(&self.desired.endpoints)?;
                if !was {
                    tracing::warn!(
                        event = %log_events::SYN_PROXY_UP,
                        "a SYN flood arrives: a SYN proxy protects the site's ports"
                    );
                }
            }
            (false, true) => {
                self.proxy.disable()?;
                tracing::info!(event = %log_events::SYN_PROXY_DOWN, "the SYN proxy is removed");
            }
            (false, false) => {}
        }
        Ok(())
    }

    fn log_result(&mut self, done: Result<(), SynProxyError>) {
        match done {
            Ok(()) => self.last_error = None,
            Err(error) => {
                let text = error.to_string();
                if self.last_error.as_ref() != Some(&text) {
                    tracing::warn!("{text}");
                    self.last_error = Some(text);
                }
            }
        }
    }

    fn tell(&self) {
        let mut ports: Vec<u16> =
            self.desired.endpoints.iter().flat_map(|(_, ports)| ports.clone()).collect();
        ports.sort_unstable();
        ports.dedup();
        let queues = queues(&ports).unwrap_or_default();
        let fullest =
            queues.iter().max_by_key(|queue| u64::from(queue.used) * 1_000 / u64::from(queue.max.max(1)));
        let fullest = fullest.map(|queue| QueueSeen { port: queue.port, used: queue.used, max: queue.max });
        let status = ProxyStatus { raised: self.proxy.is_raised(), fullest, level: Some(self.level()) };
        *self.status.lock().unwrap_or_else(PoisonError::into_inner) = status;
    }

    fn level(&self) -> FallbackSeen {
        let last_error = self.last_error.clone().map(|last_error| ("", last_error));
        let shortfalls = self.warnings.iter().filter_map(ProxyWarning::fallback_reason).chain(last_error);
        let (costs, remedies): (Vec<&str>, Vec<String>) = shortfalls.unzip();
        let proxy = !self.warnings.iter().any(|warning| matches!(warning, ProxyWarning::NoProxy { .. }));
        FallbackSeen {
            part: PART.into(),
            rung: if proxy { "SYN cookies and nft synproxy" } else { "SYN cookies" }.into(),
            best: proxy && remedies.is_empty(),
            cost: bounded_text(&costs.concat()),
            remedy: bounded_text(&remedies.join("; ")),
        }
    }
}
