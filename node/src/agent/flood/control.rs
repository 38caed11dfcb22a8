//! Applies the flood monitor's decisions in the kernel: the SYN limit for outgoing traffic, and the SYN proxy
//! for incoming traffic.
//!
//! **Invariant.** A failed change is logged once and retried at the next tick. The SYN limit outlives the
//! agent, so it takes effect if the agent is killed. The SYN proxy is removed at exit.

use std::net::IpAddr;

use stead_proto::admin::FallbackSeen;
use stead_proto::flood::monitor::QueueSeen;
use stead_proto::guard::GuardPolicy;
use stead_proto::site::EndpointSpec;
use stead_proto::state::State;
use stead_proto::time::{Instant, Span};

use super::syn_proxy::{DesiredState, SynProxyHandle, unchecked_level};
use crate::agent::endpoint::addresses::arrivals;
use crate::base::clock;
use crate::flood::syn_limit::limiter::{Counters, Found, SynLimit, SynLimitError};
use crate::flood::syn_limit::rules::FallbackLevel;
use crate::log_events;

/// A check can seem to take hours, if the machine is suspended during it.
const VERIFY_PAUSE_MAX: Span = Span::from_ms(30_000);

/// The SYN limit and the SYN proxy of one uplink.
pub(crate) struct FloodControl {
    /// Or why there is none.
    syn_limit: Result<SynLimit, String>,
    verify_from: Instant,
    policy: GuardPolicy,
    counters: Counters,
    renewed_at: Instant,
    syn_proxy: SynProxyHandle,
    desired: DesiredState,
    failed: bool,
}

impl FloodControl {
    pub(crate) fn open(uplink: &str, ifindex: Option<u32>, state: &State) -> Self {
        let policy = state.site.guard.clone();
        let mut syn_limit = match ifindex.map(|ifindex| SynLimit::open(uplink, ifindex, policy.clone())) {
            Some(Ok((syn_limit, _))) => Ok(syn_limit),
            Some(Err(error)) => Err(error.to_string()),
            None => Err(format!("the uplink {uplink} does not exist")),
        };
        for reason in fallback_reasons(&syn_limit) {
            tracing::warn!("SYN limit: {reason}");
        }
        let counters =
            syn_limit.as_mut().ok().and_then(|syn_limit| syn_limit.counters().ok()).unwrap_or_default();
        Self {
            syn_limit,
            verify_from: Instant::ZERO,
            policy,
            counters,
            renewed_at: Instant::ZERO,
            syn_proxy: SynProxyHandle::start(uplink),
            desired: DesiredState { raised: false, endpoints: endpoints(state) },
            failed: false,
        }
    }

    /// Whether there is a limit at all.
    pub(crate) fn limits(&self) -> bool {
        self.syn_limit.as_ref().is_ok_and(|syn_limit| syn_limit.level() != FallbackLevel::None)
    }

    pub(crate) fn is_throttled(&self) -> bool {
        self.syn_limit.as_ref().is_ok_and(SynLimit::is_throttled)
    }

    /// Whether the SYN proxy is active, and the fullest accept queue of the endpoints' ports.
    pub(crate) fn inbound(&self) -> (bool, Option<QueueSeen>) {
        let status = self.syn_proxy.status();
        (status.raised, status.fullest)
    }

    /// Applies changes of the site configuration.
    pub(crate) fn follow(&mut self, state: &State) {
        self.desired.endpoints = endpoints(state);
        if state.site.guard != self.policy {
            self.policy = state.site.guard.clone();
            let followed =
                self.syn_limit.as_mut().ok().map(|syn_limit| syn_limit.follow(state.site.guard.clone()));
            self.log_failure(followed, "cannot apply the site's SYN limit");
        }
    }

    /// The limit's totals since its table was created, as of the last [`Self::cut`].
    pub(crate) const fn counters(&self) -> Counters {
        self.counters
    }

    /// SYNs blocked since the last call; `None` if there is no limit.
    pub(crate) fn cut(&mut self) -> Option<u64> {
        let syn_limit =
            self.syn_limit.as_mut().ok().filter(|syn_limit| syn_limit.level() != FallbackLevel::None)?;
        let now = syn_limit.counters().ok()?;
        // A counter that went back was reset and counts from zero.
        let since = |now: u64, then: u64| now.checked_sub(then).unwrap_or(now);
        let cut = since(now.dropped, self.counters.dropped)
            .saturating_add(since(now.refused, self.counters.refused));
        self.counters = now;
        Some(cut)
    }

    /// Verifies the limit's rules. Returns a message if they were tampered with.
    pub(crate) fn verify(&mut self) -> Option<String> {
        let begun = clock::now();
        if begun < self.verify_from {
            return None;
        }
        let found = self.syn_limit.as_mut().ok()?.verify();
        let ended = clock::now();
        // A slow nft blocks this thread, which must notice floods too. So a pause of three times its length follows each check.
        self.verify_from = ended.after(ended.since(begun).times(3).min(VERIFY_PAUSE_MAX));
        match found {
            Ok(Found::Intact) => None,
            Ok(Found::Restored) => {
                Some("the SYN limit's rules were tampered with and have been restored".into())
            }
            Err(error) => {
                self.log_failure(Some(Err(error)), "the SYN limit cannot be verified");
                None
            }
        }
    }

    pub(crate) fn throttle(&mut self, on: bool) {
        let Ok(syn_limit) = &mut self.syn_limit else { return };
        let done = match (on, syn_limit.is_throttled()) {
            (true, false) => {
                tracing::warn!(
                    event = %log_events::THROTTLED,
                    "this server opens too many connections: its kernel limits new ones. `stead syn` shows the programs"
                );
                syn_limit.throttle()
            }
            (false, true) => {
                tracing::info!(event = %log_events::THROTTLE_LIFTED, "new connections are no longer limited");
                syn_limit.lift()
            }
            (true, true) | (false, false) => return,
        };
        self.log_failure(Some(done), "cannot switch the SYN limit on or off");
    }

    /// Blocks or unblocks outgoing connections. The allow-list and incoming connections are exempt.
    pub(crate) fn quarantine(&mut self, on: bool) {
        let Ok(syn_limit) = &mut self.syn_limit else { return };
        let done = match (on, syn_limit.is_quarantined()) {
            (true, false) => syn_limit.quarantine(&[]),
            (false, true) => {
                tracing::info!(
                    "this server has a new key and is trusted again: its connections are no longer blocked"
                );
                syn_limit.release()
            }
            (true, true) | (false, false) => return,
        };
        self.log_failure(Some(done), "cannot block or unblock outgoing connections");
    }

    /// Renews the kernel's dead-man timer if that is due.
    pub(crate) fn renew(&mut self, at: Instant) {
        let every = Span::from_ms(self.policy.renew_every_ms.into());
        let due = at.since(self.renewed_at) >= every;
        let Some(syn_limit) =
            self.syn_limit.as_mut().ok().filter(|syn_limit| due && !syn_limit.is_throttled())
        else {
            return;
        };
        self.renewed_at = at;
        let done = syn_limit.renew();
        self.log_failure(
            Some(done),
            "cannot renew the dead-man timer: the SYN limit will apply to new connections",
        );
    }

    /// Enables or disables the SYN proxy.
    pub(crate) fn set_syn_proxy(&mut self, on: bool) {
        self.desired.raised = on;
        self.syn_proxy.set(&self.desired);
    }

    pub(crate) fn levels(&self) -> Vec<FallbackSeen> {
        let level = self.syn_limit.as_ref().map_or(FallbackLevel::None, SynLimit::level);
        let reasons = fallback_reasons(&self.syn_limit);
        let is_pending = self.syn_limit.as_ref().is_ok_and(SynLimit::is_pending);
        let restart = (level == FallbackLevel::None && !is_pending).then(|| "then restart the agent".into());
        let remedy = Vec::from_iter(reasons.iter().cloned().chain(restart)).join("; ");
        let limit = FallbackSeen {
            part: "SYN limit".into(),
            rung: level.to_string(),
            best: level == FallbackLevel::NetdevEgress,
            cost: level.cost().into(),
            remedy: stead_proto::roster::bounded_text(&remedy),
        };
        vec![limit, self.syn_proxy.status().level.unwrap_or_else(unchecked_level)]
    }

    /// Stops the SYN proxy, and deliberately leaves the SYN limit in place.
    pub(crate) fn leave(self) {
        let (limits, per_second) = (self.limits(), self.policy.limit.per_second);
        self.syn_proxy.end();
        if limits {
            tracing::info!(
                per_second,
                "the SYN limit stays in the kernel and now limits this host's new connections. To remove \
                 it, find its table with `nft list tables` and run `nft delete table`. To remove the \
                 limit on raw-socket SYNs, delete /sys/fs/bpf/stead"
            );
        }
    }

    /// Logs the first of a series of failures.
    fn log_failure(&mut self, done: Option<Result<(), SynLimitError>>, what: &str) {
        match done {
            Some(Err(error)) if !self.failed => {
                self.failed = true;
                tracing::error!(%error, "{what}");
            }
            Some(Ok(())) => self.failed = false,
            Some(Err(_)) | None => {}
        }
    }
}

fn fallback_reasons(syn_limit: &Result<SynLimit, String>) -> &[String] {
    syn_limit.as_ref().map_or_else(std::slice::from_ref, SynLimit::fallback_reasons)
}

/// The addresses and ports at which visitors arrive. DNS endpoints use this host's own addresses.
fn endpoints(state: &State) -> Vec<(IpAddr, Vec<u16>)> {
    let with_ports = |spec: &EndpointSpec| {
        let ports = spec.ports.clone();
        arrivals(spec)
            .unwrap_or_default()
            .into_iter()
            .map(move |address| (address, ports.clone()))
            .collect::<Vec<_>>()
    };
    state.site.endpoints.values().flat_map(with_ports).collect()
}
