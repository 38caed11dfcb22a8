//! Turns the SYN proxy on during a flood and off afterwards.
//!
//! | stage | in the kernel | ends with |
//! |---|---|---|
//! | lowered (off) | nothing | [`SynProxy::enable`] |
//! | raised (on) | the proxy, bypassed by older connections | [`SynProxy::disable`] |
//! | draining | the proxy's chain, which only translates for proxied connections | the last such connection |
//!
//! - Existing connections are listed with `sock_diag` and bypass the proxy. They are listed again once the
//!   rules are in place, to catch those opened in between.
//! - A handshake in progress when the proxy starts has a kernel cookie. The proxy would accept the cookie but
//!   misread its timestamp, so for a few seconds such ACKs, recognised by the timestamp, go to the listener.
//!   Draining waits for these connections too: only the kernel knows that they are not proxied.
//! - A handshake in progress when the proxy stops has the proxy's cookie, and the proxy completes it.
//! - Proxied connections continue during draining, for days if necessary. Conntrack stays on for that time,
//!   as with any stateful firewall.
//!
//! A killed agent leaves the proxy unchanged. The next [`SynProxy::open`] turns it off; if the flood continues,
//! the alarm turns it on again within two seconds. All open connections then count as proxied, so draining
//! may take longer but breaks none.
//!
//! **Invariant.** The table is deleted only when no connection needs it, or by [`remove`]. Other tables and
//! sysctls are never touched (see [`super::cookies`] for the one exception).

use super::cookies::Cookies;
use super::counts::{Counts, counts, packets, socket_addresses};
use super::error::{ProxyWarning, SynProxyError};
use super::rules::{self, BYPASS_MAX, GRACE, Guarded, Offer, TABLE};
use super::tcp_options;
use crate::nft;
use crate::sock_diag::{Diag, Entry, Flow};
use rustix::time::{ClockId, clock_gettime};
use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

/// The limit on protected pairs of address and port.
pub const GUARDED_MAX: usize = 64;
/// After this long without any ACK, a firewall is assumed to drop them …
const STARVED_AFTER: Duration = Duration::from_secs(5);
/// … if this many SYNs were answered and there were visitors before.
const STARVED_SYNS: u64 = 100;
/// How long the proxy then stays off.
const STARVED_PAUSE: Duration = Duration::from_secs(600);
/// The proxy is turned off for an address family after this many SYNs without any answer.
const UNANSWERED_SYNS_MAX: u64 = 5;
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Off: no rules are installed.
    Lowered,
    /// The proxy answers every SYN.
    Raised,
    /// SYNs go to the listeners again; connections that the proxy let in are still translated.
    Draining { connections: usize },
}

/// The SYN proxy of one host. Use it from one thread of normal priority, in the endpoint's network namespace.
#[derive(Debug)]
pub struct SynProxy {
    uplink: String,
    cookies: Cookies,
    stage: Stage,
    guarded: BTreeSet<SocketAddr>,
    /// Families that the kernel's proxy does not answer.
    unanswered: BTreeSet<Family>,
    /// Connections that bypass the proxy.
    bypass: BTreeSet<Flow>,
    /// Connections that may need the proxy although they bypass it or their port is no longer protected.
    dependent: BTreeSet<Flow>,
    /// How many connections needed the proxy at the last check.
    needing: usize,
    starved_last: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Family {
    Ip4,
    Ip6,
}

impl Family {
    fn of(to: SocketAddr) -> Self {
        if to.is_ipv4() { Self::Ip4 } else { Self::Ip6 }
    }

    fn unanswered(self) -> SynProxyError {
        let family = match self {
            Self::Ip4 => "IPv4",
            Self::Ip6 => "IPv6",
        };
        SynProxyError::Mute { family }
    }
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    Lowered,
    Raised {
        since: Instant,
        before: Counts,
        visitors: usize,
    },
    Draining {
        since: Instant,
        /// Whether `dependent` is complete: nothing that begins now needs the proxy.
        complete: bool,
    },
}

impl SynProxy {
    /// Enables SYN cookies, checks that the proxy is available, and turns off one left by an earlier run.
    ///
    /// Takes tens of milliseconds.
    #[must_use]
    pub fn open(uplink: &str) -> (Self, Vec<ProxyWarning>) {
        let (cookies, warning) = Cookies::open();
        let mut warnings: Vec<_> = warning.map(ProxyWarning::Cookies).into_iter().collect();
        let mut proxy = Self {
            uplink: uplink.to_owned(),
            cookies,
            stage: Stage::Lowered,
            guarded: BTreeSet::new(),
            unanswered: BTreeSet::new(),
            bypass: BTreeSet::new(),
            dependent: BTreeSet::new(),
            needing: 0,
            starved_last: None,
        };
        warnings.extend(proxy.probe());
        (proxy, warnings)
    }

    /// If nft was too slow for [`Self::open`], repeats its check, and updates its `warnings`.
    pub fn repeat_timed_out_probe(&mut self, warnings: &mut Vec<ProxyWarning>) {
        let timed_out = ProxyWarning::NoProxy { why: nft::Error::Timeout };
        if warnings.contains(&timed_out) {
            warnings.retain(|warning| *warning != timed_out);
            warnings.extend(self.probe());
        }
    }

    fn probe(&mut self) -> Option<ProxyWarning> {
        match nft::check(&sample_ruleset()) {
            Err(why) => Some(ProxyWarning::NoProxy { why }),
            Ok(()) if matches!(self.stage, Stage::Lowered) => self.adopt(),
            // The table is this agent's own.
            Ok(()) => None,
        }
    }

    /// Turns the proxy on for exactly these addresses and ports.
    ///
    /// Takes tens of milliseconds, or a second with tens of thousands of connections. The nft and kernel
    /// deadlines bound it to about 25 s.
    ///
    /// # Errors
    /// [`SynProxyError`]; the proxy is then unchanged.
    pub fn enable(&mut self, endpoints: &[(IpAddr, Vec<u16>)]) -> Result<(), SynProxyError> {
        let socket_addresses = endpoints.iter().flat_map(|(address, ports)| {
            ports.iter().map(|port| SocketAddr::new(address.to_canonical(), *port))
        });
        let wanted: BTreeSet<_> = socket_addresses.collect();
        if wanted.is_empty() {
            return Err(SynProxyError::Nothing);
        }
        let guarded: BTreeSet<_> =
            wanted.iter().copied().filter(|to| !self.unanswered.contains(&Family::of(*to))).collect();
        if guarded.is_empty() {
            return Err(wanted.first().map_or(SynProxyError::Nothing, |to| Family::of(*to).unanswered()));
        }
        if guarded.len() > GUARDED_MAX {
            return Err(SynProxyError::TooMany(guarded.len()));
        }
        self.protect(guarded)
    }

    fn protect(&mut self, guarded: BTreeSet<SocketAddr>) -> Result<(), SynProxyError> {
        if self.is_raised() && guarded == self.guarded {
            return Ok(());
        }
        if self.starved_last.is_some_and(|at| at.elapsed() < STARVED_PAUSE) {
            return Err(SynProxyError::Starved);
        }
        let mut diag = Diag::open()?;
        let mut dependent = self.dependent_flows(&mut diag)?;
        let known = connections(&mut diag, &guarded)?;
        if known.len() > BYPASS_MAX {
            return Err(SynProxyError::Crowded(known.len()));
        }
        let rules: Vec<_> = guarded
            .iter()
            .map(|to| Guarded { to: *to, offer: tcp_options::offer(&self.uplink, *to, &known, &mut diag) })
            .collect();
        // More connections may have opened while the listeners were probed.
        let known = connections(&mut diag, &guarded)?;
        let mut bypass: BTreeSet<_> = known.iter().map(|entry| entry.flow).collect();
        let before = counts().unwrap_or_default();
        nft::run(&rules::raised(&rules, &bypass, clock_ms())).map_err(|why| self.refused(why))?;
        match bypass_new_connections(&mut diag, &guarded, &bypass) {
            Ok(late) => {
                dependent.extend(late.iter().copied());
                bypass.extend(late);
            }
            Err(error) => {
                tracing::warn!(%error, "some connections that began with the SYN proxy may fail");
            }
        }
        let visitors = known.iter().filter(|entry| is_visitor(entry)).count();
        self.stage = Stage::Raised { since: Instant::now(), before, visitors };
        (self.guarded, self.bypass, self.dependent) = (guarded, bypass, dependent);
        Ok(())
    }

    /// Sends SYNs to the listeners again. [`Self::maintain`] removes the table once it has drained.
    ///
    /// # Errors
    /// [`SynProxyError::Nft`]; the proxy then stays on, and the call can be retried.
    pub fn disable(&mut self) -> Result<(), SynProxyError> {
        if !self.is_raised() {
            return Ok(());
        }
        nft::run(&rules::lowered(&self.ports())).map_err(SynProxyError::Nft)?;
        self.stage = Stage::Draining { since: Instant::now(), complete: false };
        Ok(())
    }

    /// Finishes draining, and turns off a proxy that blocks visitors. Call about once a second.
    ///
    /// # Errors
    /// [`SynProxyError::Starved`] if the proxy was turned off, [`SynProxyError::Mute`] if only for one address
    /// family. Any other error is a failed check, which the next call retries.
    pub fn maintain(&mut self) -> Result<State, SynProxyError> {
        match self.stage {
            Stage::Lowered => {}
            Stage::Raised { since, before, visitors } => {
                self.exclude_unanswered_family()?;
                if visitors > 0 && since.elapsed() >= STARVED_AFTER && is_starved(before) {
                    self.disable()?;
                    self.starved_last = Some(Instant::now());
                    return Err(SynProxyError::Starved);
                }
            }
            Stage::Draining { since, complete } => self.drain(since, complete)?,
        }
        Ok(self.state())
    }

    #[must_use]
    pub fn state(&self) -> State {
        match self.stage {
            Stage::Lowered => State::Lowered,
            Stage::Raised { .. } => State::Raised,
            Stage::Draining { .. } => State::Draining { connections: self.needing },
        }
    }

    /// Whether the proxy answers SYNs now.
    #[must_use]
    pub fn is_raised(&self) -> bool {
        matches!(self.stage, Stage::Raised { .. })
    }

    /// Turns the proxy off and restores the cookie setting. Returns [`State::Draining`] if connections still
    /// need the table. The next [`Self::open`] continues draining; [`remove`] breaks these connections.
    ///
    /// # Errors
    /// [`SynProxyError`]. Everything that could be done was done.
    pub fn close(mut self) -> Result<State, SynProxyError> {
        let lowered = self.disable().and_then(|()| self.maintain());
        self.cookies.close().map_err(SynProxyError::Cookies)?;
        lowered
    }

    fn refused(&self, why: nft::Error) -> SynProxyError {
        match nft::check(&sample_ruleset()) {
            Ok(()) => SynProxyError::Nft(why),
            Err(why) => SynProxyError::NoProxy(why),
        }
    }

    fn ports(&self) -> BTreeSet<u16> {
        self.guarded.iter().map(SocketAddr::port).collect()
    }

    /// Turns off a proxy left by an earlier run, in any stage.
    fn adopt(&mut self) -> Option<ProxyWarning> {
        let table = format!("table {TABLE}");
        if !nft::list(&["list", "tables"]).is_ok_and(|tables| tables.lines().any(|line| line == table)) {
            return None;
        }
        let listed = ["guarded4", "guarded6"]
            .map(|set| nft::list(&["-n", "list", "set", "inet", "stead_shield", set]));
        self.guarded = listed.iter().flatten().flat_map(|text| socket_addresses(text)).collect();
        let guarded = self.guarded.len();
        // A leftover table must not keep dropping packets, even if it is damaged.
        if let Err(why) = nft::run(&rules::lowered(&self.ports())) {
            tracing::warn!(%why, "cannot end the SYN proxy of an earlier agent gracefully; it was deleted");
            if let Err(why) = nft::run(&rules::removal()) {
                tracing::error!(%why, "cannot delete the SYN proxy: run `nft delete table {TABLE}`");
            }
            return Some(ProxyWarning::Abandoned { guarded });
        }
        self.stage = Stage::Draining { since: Instant::now(), complete: false };
        Some(ProxyWarning::Abandoned { guarded })
    }

    /// Stops proxying an address family that the kernel's proxy does not answer.
    fn exclude_unanswered_family(&mut self) -> Result<(), SynProxyError> {
        let listed =
            nft::list(&["list", "counters", "table", "inet", "stead_shield"]).map_err(SynProxyError::Nft)?;
        let [asked4, asked6, answered4, answered6] =
            rules::COUNTERS.map(|name| packets(&listed, name).unwrap_or(0));
        let unanswered = [(Family::Ip4, asked4, answered4), (Family::Ip6, asked6, answered6)]
            .into_iter()
            .find(|(_, asked, answered)| *asked >= UNANSWERED_SYNS_MAX && *answered == 0);
        let Some((family, ..)) = unanswered else { return Ok(()) };
        let rest: BTreeSet<_> = self.guarded.iter().copied().filter(|to| Family::of(*to) != family).collect();
        if rest.is_empty() {
            self.disable()?;
        } else {
            self.protect(rest)?;
        }
        self.unanswered.insert(family);
        Err(family.unanswered())
    }

    fn drain(&mut self, since: Instant, complete: bool) -> Result<(), SynProxyError> {
        let now = self.dependent_flows(&mut Diag::open()?)?;
        self.needing = now.len();
        if !complete && since.elapsed() <= GRACE {
            // The proxy may still complete a handshake that it began.
            return Ok(());
        }
        self.dependent = now;
        self.bypass.clear();
        self.stage = Stage::Draining { since, complete: true };
        if self.dependent.is_empty() {
            nft::run(&rules::removal()).map_err(SynProxyError::Nft)?;
            self.stage = Stage::Lowered;
            self.guarded.clear();
        }
        Ok(())
    }

    /// The connections of this moment that need the proxy.
    fn dependent_flows(&self, diag: &mut Diag) -> Result<BTreeSet<Flow>, SynProxyError> {
        let complete = match self.stage {
            Stage::Lowered => return Ok(BTreeSet::new()),
            Stage::Raised { .. } => false,
            Stage::Draining { complete, .. } => complete,
        };
        let needs = |flow: &Flow| {
            let came_by_proxy =
                !complete && self.guarded.contains(&flow.local) && !self.bypass.contains(flow);
            came_by_proxy || self.dependent.contains(flow)
        };
        let mut ports = self.ports();
        ports.extend(self.dependent.iter().map(|flow| flow.local.port()));
        let mut dependent = BTreeSet::new();
        for port in ports {
            dependent.extend(diag.connections(port)?.iter().map(|entry| entry.flow).filter(needs));
        }
        Ok(dependent)
    }
}

/// Whether SYNs were answered, and nothing ever came back.
fn is_starved(before: Counts) -> bool {
    let now = counts().unwrap_or_default();
    let silent = now.handshakes == before.handshakes && now.refused == before.refused;
    silent && now.syns.saturating_sub(before.syns) >= STARVED_SYNS
}

/// Deletes the table at once, for uninstalling. Proxied connections break.
///
/// # Errors
/// [`SynProxyError::Nft`] if the table could not be deleted.
pub fn remove() -> Result<(), SynProxyError> {
    nft::run(&rules::removal()).map_err(SynProxyError::Nft)
}

fn connections(diag: &mut Diag, guarded: &BTreeSet<SocketAddr>) -> Result<Vec<Entry>, SynProxyError> {
    let ports: BTreeSet<_> = guarded.iter().map(SocketAddr::port).collect();
    let mut found = Vec::new();
    for port in ports {
        found.extend(diag.connections(port)?.into_iter().filter(|entry| guarded.contains(&entry.flow.local)));
    }
    Ok(found)
}

/// Adds to the bypass the connections opened between listing them and installing the rules.
fn bypass_new_connections(
    diag: &mut Diag,
    guarded: &BTreeSet<SocketAddr>,
    bypass: &BTreeSet<Flow>,
) -> Result<BTreeSet<Flow>, SynProxyError> {
    let flows = connections(diag, guarded)?.into_iter().map(|entry| entry.flow);
    let late: BTreeSet<_> = flows.filter(|flow| !bypass.contains(flow)).collect();
    if !late.is_empty() {
        nft::run(&rules::add_bypass(&late)).map_err(SynProxyError::Nft)?;
    }
    Ok(late)
}

/// Whether this is a completed handshake from another host.
fn is_visitor(entry: &Entry) -> bool {
    entry.offered.is_some() && entry.flow.remote.ip() != entry.flow.local.ip()
}

/// A harmless ruleset that uses every kernel feature that the proxy needs.
fn sample_ruleset() -> String {
    let offer = Offer { mss: 1_460, wscale: Some(7), timestamps: true, sack: true };
    let of = |address: IpAddr| Guarded { to: SocketAddr::new(address, 9), offer };
    rules::raised(
        &[of([192, 0, 2, 1].into()), of([0x2001, 0xdb8, 0, 0, 0, 0, 0, 1].into())],
        &BTreeSet::new(),
        0,
    )
}

/// The clock of the proxy's timestamps.
fn clock_ms() -> u32 {
    let time = clock_gettime(ClockId::Monotonic);
    let ms = time.tv_sec.wrapping_mul(1_000).wrapping_add(time.tv_nsec / 1_000_000);
    u32::try_from(ms.rem_euclid(1 << 32)).expect("a remainder of 2^32")
}
