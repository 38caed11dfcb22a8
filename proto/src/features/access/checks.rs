//! The schedule of the access checks: see [`crate::features::access`].
//!
//! | check | interval | at once if |
//! |---|---|---|
//! | login | 30 min | the server's system files have changed, or a peer has a new and different result |
//! | ports | 3 min | the server listens on other ports, or the site has changed |
//!
//! **Invariant.** At most three logins to one server fail within 30 minutes. fail2ban bans after five in ten minutes, and
//! CrowdSec after six at once. SSHGuard bans at 30 points in 30 minutes: a refused key is 2, and the host key checks are up to 22.

use super::{AccessCheck, AccessResult};
use crate::features::access::{AccessSeen, LoginResult};
use crate::id::NodeId;
use crate::mesh::{Context, Effect, Task};
use crate::report::inspection::is_private;
use crate::time::{Instant, Span};
use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};
use core::net::{IpAddr, SocketAddr};

/// A login starts a user session, and may run the scripts of the message of the day.
const LOGIN_EVERY: Span = Span::from_ms(1_800_000);
const FAILED_LOGINS_MAX: usize = 3;
const PORTS_EVERY: Span = Span::from_ms(180_000);
/// The shortest pause between two checks of a kind on one server.
const PAUSE: Span = Span::from_ms(5_000);
/// A check without a result is given up after this long.
const RESULT_WITHIN: Span = Span::from_ms(120_000);

#[derive(Debug, Default)]
pub(crate) struct AccessChecks {
    /// This server's public TCP ports, with their programs.
    listening: Option<Vec<(u16, String)>>,
    user: Option<String>,
    logins: BTreeMap<NodeId, Logins>,
    ports: BTreeMap<NodeId, Ports>,
}

#[derive(Debug, Default)]
struct Schedule {
    due: Instant,
    not_before: Instant,
}

/// The logins to one server.
#[derive(Debug, Default)]
struct Logins {
    schedule: Schedule,
    /// When recent attempts began. One that succeeds is taken off again.
    failed: Vec<Instant>,
    /// `None` also if the last attempt was inconclusive.
    last: Option<LoginResult>,
    /// A failure counts if it comes twice in a row.
    confirmed: Option<LoginResult>,
    /// The server's last known numbers of changed files and of login keys.
    files: Option<(u32, u16)>,
    /// The last known results of the peers.
    of_peers: BTreeMap<NodeId, LoginResult>,
}

/// The unnamed ports of one server.
#[derive(Debug, Default)]
struct Ports {
    schedule: Schedule,
    /// The site version and the ports of the last check.
    asked: (u64, Vec<u16>),
    open: Option<Vec<u16>>,
}

impl Schedule {
    /// Whether a check begins now.
    fn begins(&mut self, now: Instant, every: Span) -> bool {
        let is_due = now >= self.due.max(self.not_before);
        if is_due {
            *self = Self { due: now.after(every), not_before: now.after(RESULT_WITHIN) };
        }
        is_due
    }
}

impl Logins {
    fn begins(
        &mut self,
        now: Instant,
        files: Option<(u32, u16)>,
        of_peers: BTreeMap<NodeId, LoginResult>,
    ) -> bool {
        let is_news = |(peer, result): (&NodeId, &LoginResult)| {
            self.of_peers.get(peer) != Some(result) && self.last.is_some_and(|own| own != *result)
        };
        let have_files_changed = self.files.zip(files).is_some_and(|(before, after)| before != after);
        if have_files_changed || of_peers.iter().any(is_news) {
            self.schedule.due = now;
        }
        self.files = files.or(self.files);
        self.of_peers.extend(of_peers);
        self.failed.retain(|at| now.since(*at) <= LOGIN_EVERY);
        let begins = self.failed.len() < FAILED_LOGINS_MAX && self.schedule.begins(now, LOGIN_EVERY);
        self.failed.extend(begins.then_some(now));
        begins
    }

    fn record(&mut self, now: Instant, result: Option<LoginResult>) {
        self.schedule.not_before = now.after(PAUSE);
        let is_repeated = core::mem::replace(&mut self.last, result) == result;
        if result == Some(LoginResult::Works) {
            self.failed.pop();
        } else if !is_repeated {
            self.schedule.due = now;
            return;
        }
        self.confirmed = result.or(self.confirmed);
    }
}

impl AccessChecks {
    pub(crate) fn accepts_wrong_key(&self, node: NodeId) -> bool {
        self.logins.get(&node).is_some_and(|logins| logins.confirmed == Some(LoginResult::WrongKeyAccepted))
    }

    pub(crate) fn take_listening(&mut self, listening: Vec<(u16, String)>) {
        self.listening = Some(listening);
    }

    /// Runs with each report, so it needs no timer of its own.
    pub(crate) fn start_due(&mut self, context: Context<'_>, now: Instant, out: &mut Vec<Effect>) {
        let peers: Vec<NodeId> = context.peers().collect();
        if self.user != context.state.site.watch.login {
            (self.user, self.logins) = (context.state.site.watch.login.clone(), BTreeMap::new());
        }
        self.logins.retain(|node, _| peers.contains(node));
        self.ports.retain(|node, _| peers.contains(node));
        for node in peers {
            let due = [self.due_login(context, now, node), self.due_port_check(context, now, node)];
            out.extend(due.into_iter().flatten().map(|check| Effect::Task(Task::CheckAccess(check))));
        }
    }

    pub(crate) fn take_result(&mut self, now: Instant, result: AccessResult) {
        match result {
            AccessResult::Login { node, result } => {
                if let Some(logins) = self.logins.get_mut(&node) {
                    logins.record(now, result);
                }
            }
            AccessResult::Ports { node, open } => {
                if let Some(ports) = self.ports.get_mut(&node) {
                    (ports.schedule.not_before, ports.open) = (now.after(PAUSE), Some(open));
                }
            }
        }
    }

    pub(crate) fn seen(&self, context: Context<'_>) -> Option<Box<AccessSeen>> {
        let Self { listening, logins, ports, .. } = self;
        let seen = AccessSeen {
            listening: listening.as_ref().map(|all| context.state.unnamed_ports(all)),
            open: ports.iter().filter_map(|(node, ports)| Some((*node, ports.open.clone()?))).collect(),
            logins: logins.iter().filter_map(|(node, logins)| Some((*node, logins.confirmed?))).collect(),
        };
        (seen != AccessSeen::default()).then(|| Box::new(seen))
    }

    fn due_login(&mut self, context: Context<'_>, now: Instant, node: NodeId) -> Option<AccessCheck> {
        // The older servers do not have the key of one that came while nobody could install it.
        if node < context.me && context.state.is_rebuilt(context.me) {
            return None;
        }
        let (user, host_key) = (self.user.as_ref()?, *context.state.host_keys.get(&node)?);
        let files = context.peer_table.rows().get(&node).and_then(|row| row.report.integrity.as_ref());
        let others = context.peer_table.rows().iter().filter(|(peer, _)| ![context.me, node].contains(peer));
        let of_peers =
            others.filter_map(|(peer, row)| Some((*peer, *row.report.access.as_ref()?.logins.get(&node)?)));
        let logins = self.logins.entry(node).or_default();
        logins.begins(now, files.map(|seen| (seen.count, seen.login_keys)), of_peers.collect()).then(|| {
            let at = context.host_addresses(node, context.state.site.watch.ssh_port);
            AccessCheck::Login { node, at, host_key, user: user.clone() }
        })
    }

    fn due_port_check(&mut self, context: Context<'_>, now: Instant, node: NodeId) -> Option<AccessCheck> {
        let listening = context.state.unnamed_ports_in(&context.peer_table.rows().get(&node)?.report)?;
        let asked = (context.state.site_version, Vec::from_iter(listening.iter().map(|(port, _)| *port)));
        if asked.1.is_empty() {
            self.ports.remove(&node);
            return None;
        }
        let ports = self.ports.entry(node).or_default();
        if ports.asked != asked {
            (ports.asked, ports.schedule.due) = (asked.clone(), now);
        }
        if !ports.schedule.begins(now, PORTS_EVERY) {
            return None;
        }
        // What is open within a private network says nothing about the internet.
        let at = context.host_addresses(node, 0);
        let at: Vec<IpAddr> = at.iter().map(SocketAddr::ip).filter(|address| !is_private(*address)).collect();
        Some(AccessCheck::Ports { node, at, ports: asked.1 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_confirms_a_failure_first_leaves_an_attempt_for_the_repair() {
        let (mut logins, refused) = (Logins::default(), LoginResult::KeyRefused);
        let mut attempt = |seconds: u64, keys, of_peer: LoginResult, result| {
            let now = Instant::ZERO.after(Span::from_ms(seconds * 1_000));
            let begins = logins.begins(now, Some((0, keys)), [(NodeId(2), LoginResult::Works)].into());
            logins.begins(now, None, [(NodeId(3), of_peer)].into());
            begins.then(|| logins.record(now, result)).is_some()
        };
        assert!(attempt(0, 3, LoginResult::Works, Some(LoginResult::Works)));
        assert!(attempt(10, 0, LoginResult::Works, Some(refused)));
        assert!(attempt(20, 0, refused, Some(refused)));
        assert!(!attempt(30, 0, refused, None));
        assert!(attempt(40, 3, refused, Some(LoginResult::Works)));
    }
}
