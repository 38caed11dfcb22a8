//! How this node sees the mesh, for operators.

use super::reports::promised;
use super::{Mesh, Now};
use crate::admin::{EndpointStatus, PeerStatus, Status, TransportSeen};
use alloc::{string::String, vec::Vec};

impl Mesh {
    /// The answer to `stead status`. The agent fills in the transport, kernel and vendor fields.
    #[must_use]
    pub fn status(&self, now: Now, version: &str) -> Status {
        Status {
            node: self.me,
            version: String::from(version),
            uptime_ms: now.at.since(self.started).as_ms(),
            waiting: self.waiting(now.at),
            leader_fresh: self.raft.leading || self.election.hears_leader(now.at),
            state: (*self.state).clone(),
            own: self.compose_report(now),
            peers: self.seen_peers(now),
            endpoints: self.endpoints(now),
            transport: TransportSeen::default(),
            rungs: Vec::new(),
            cases: self.sanctions.cases(now.at),
            evidence: self.sanctions.evidence(),
            recipients: if self.raft.leading { self.features.outbox.recipients(now.at) } else { Vec::new() },
            readable: self.upgrading.readable(),
            vendor: String::new(),
            votes_in_ms: self.leases.records().silent_until().since(now.at).as_ms(),
            unaccounted: self.features.unaccounted.clone(),
        }
    }

    fn seen_peers(&self, now: Now) -> Vec<PeerStatus> {
        let others = self.state.members.keys().filter(|id| **id != self.me);
        others
            .map(|id| {
                let heard = self.peer_table.heard(*id);
                let liveness = self.peer_table.judge(now.at, self.me, *id);
                let since = match self.peer_table.liveness(*id) {
                    Some((known, since)) if known == liveness => since,
                    Some(_) | None => now.at,
                };
                let report = self.peer_table.rows().get(id);
                PeerStatus {
                    node: *id,
                    liveness,
                    since_ms: now.at.since(since).as_ms(),
                    heard_ms_ago: heard.map(|at| now.at.since(at).as_ms()),
                    report: report.map(|row| (now.at.since(row.received).as_ms(), (*row.report).clone())),
                }
            })
            .collect()
    }

    fn endpoints(&self, now: Now) -> Vec<EndpointStatus> {
        let endpoint = |(name, spec): (&crate::id::Name, &crate::site::EndpointSpec)| EndpointStatus {
            name: name.clone(),
            serving: self
                .serving()
                .get(name)
                .map(|serving| (serving.epoch, serving.until.since(now.at).as_ms())),
            promised: self.leases.all().get(name).and_then(|lease| promised(lease, now.at)),
            ready: self.is_ready(spec),
            holding_page: self.serving().get(name).is_some_and(|serving| serving.holding_page),
            trouble: self.trouble(name, spec),
            lease_ms: self.lease_length(now.at, name).map(|length| length.lease_ms),
        };
        self.state.site.endpoints.iter().map(endpoint).collect()
    }
}
