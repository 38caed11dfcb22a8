//! What the results of the access checks mean for the site.
//!
//! **Invariant.** A finding needs more than half of the other servers. One of them may lie, or have a way in of its own.

use crate::features::access::{AccessVerdict, LoginResult, authorized_key};
use crate::id::{Digest, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::limits::PORTS_CHECKED_MAX;
use crate::report::Report;
use crate::state::State;
use crate::text::bounded_text;
use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use sha2::{Digest as _, Sha256};

impl State {
    /// The lines of `authorized_keys` for all nodes that are not isolated.
    #[must_use]
    pub fn login_keys(&self) -> Vec<String> {
        let members = self.members.values().filter(|member| !self.is_isolated(member.id));
        members.map(|member| format!("{} stead-{}", authorized_key(&member.key), member.name)).collect()
    }

    /// The verdict on `node`, from one recent report of each server.
    #[must_use]
    pub fn judge_access<'r>(&self, node: NodeId, reports: impl Iterator<Item = &'r Report>) -> AccessVerdict {
        let (own, others): (Vec<&Report>, Vec<&Report>) = reports.partition(|report| report.from == node);
        let is_most = |count: usize| 2 * count > others.len();
        let seen = || others.iter().filter_map(|report| report.access.as_deref());
        let count = |result| seen().filter(|seen| seen.logins.get(&node) == Some(&result)).count();
        // A server that has joined later is refused until its key is installed, so one success is enough.
        let login = [LoginResult::WrongKeyAccepted, LoginResult::KeyRefused, LoginResult::NoShell]
            .into_iter()
            .find(|result| is_most(count(*result)))
            .or_else(|| (count(LoginResult::Works) > 0).then_some(LoginResult::Works));
        let results: Vec<&Vec<u16>> = seen().filter_map(|seen| seen.open.get(&node)).collect();
        let open = own.first().and_then(|report| self.unnamed_ports_in(report)).and_then(|mut ports| {
            let is_checked = ports.is_empty() || (!results.is_empty() && results.len() == others.len());
            ports.retain(|(port, _)| is_most(results.iter().filter(|open| open.contains(port)).count()));
            (is_checked || !ports.is_empty()).then_some(ports)
        });
        AccessVerdict { login: login.filter(|_| self.site.watch.login.is_some()), open }
    }

    /// The incident lines for a verdict on `id`.
    #[must_use]
    pub fn access_lines(&self, id: NodeId, verdict: &AccessVerdict) -> Vec<(IncidentKind, IncidentText)> {
        let (node, user) = (|| self.name_of(id), || self.site.watch.login.clone().unwrap_or_default());
        let mut lines = Vec::from_iter(verdict.login.and_then(|result| match result {
            LoginResult::Works => None,
            LoginResult::KeyRefused => Some((
                IncidentKind::LoginFails(id),
                IncidentText::LoginRefused { node: node(), user: user() },
            )),
            LoginResult::NoShell => Some((
                IncidentKind::LoginFails(id),
                IncidentText::LoginWithoutShell { node: node(), user: user() },
            )),
            LoginResult::WrongKeyAccepted => Some((
                IncidentKind::Access(id),
                IncidentText::WrongKeyAccepted { node: node(), user: user() },
            )),
        }));
        if let Some(open) = verdict.open.as_ref().filter(|open| !open.is_empty()) {
            let line = |(port, program): &(u16, String)| IncidentText::PortOpen {
                node: node(),
                port: *port,
                program: bounded_text(program),
            };
            let texts = open.iter().map(line).chain([IncidentText::PortsAdvice { node: node() }]);
            lines.extend(texts.map(|text| (IncidentKind::OpenPorts(id), text)));
        }
        lines
    }

    /// The report may be older than the site, or a lie.
    pub(crate) fn unnamed_ports_in(&self, report: &Report) -> Option<Vec<(u16, String)>> {
        Some(self.unnamed_ports(report.access.as_ref()?.listening.as_ref()?))
    }

    pub(crate) fn unnamed_ports(&self, listening: &[(u16, String)]) -> Vec<(u16, String)> {
        let unnamed = listening.iter().filter(|(port, _)| !self.site.names_port(*port));
        unnamed.take(PORTS_CHECKED_MAX).cloned().collect()
    }

    /// The digests of the [`authorized_key`] of all present and former servers.
    #[must_use]
    pub fn login_digests(&self) -> BTreeSet<Digest> {
        let keys = self.members.values().map(|member| &member.key).chain(&self.former_keys);
        keys.map(|key| Sha256::digest(authorized_key(key)).into()).collect()
    }
}
