//! Collects what the mesh knows about one server's flood.
//!
//! **Invariant.** A figure that was not measured is missing, never zero.

use crate::agreement::Agreement;
use crate::commands::shared::lookup;
use crate::exit::Failure;
use std::collections::BTreeSet;
use std::net::IpAddr;
use stead_proto::detect::Level;
use stead_proto::flood::monitor::Flood;
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::incident::{Incident, IncidentKind};
use stead_proto::incident_text::IncidentText;
use stead_proto::limits::DAY_MS;
use stead_proto::state::State;

/// A provider may take days to lock a server.
const FLOOD_BEFORE_MS_MAX: u64 = 7 * DAY_MS;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Case {
    pub(super) cluster: ClusterId,
    pub(super) incident: u64,
    pub(super) address: IpAddr,
    pub(super) began_unix_ms: u64,
    /// `None` if no flood was recorded, or its figures are lost.
    pub(super) volume: Option<Volume>,
    pub(super) targets: BTreeSet<IpAddr>,
    /// Whether the detectors proved a flood, or the server was isolated.
    pub(super) is_compromised: bool,
    /// In the order of time.
    pub(super) actions: Vec<(u64, &'static str)>,
}

/// In SYNs, by the server's own kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Volume {
    pub(super) until_unix_ms: u64,
    /// Whether the alarm ended then, which is some time after the last packet. If not, nothing later was counted.
    pub(super) has_ended: bool,
    pub(super) sent: u64,
    pub(super) escaped: u64,
    pub(super) peak_per_s: u32,
}

impl Case {
    pub(super) fn of(agreement: &Agreement<'_>, state: &State, id: u64) -> Result<Self, Failure> {
        let named = lookup::incident(state, id)?;
        let (IncidentKind::OutboundFlood(node) | IncidentKind::Isolated(node) | IncidentKind::Locked(node)) =
            named.matter
        else {
            return Err(Failure::Usage(format!(
                "incident {id} is not about a flood that a server sent, an isolation or a locked server; see `stead incidents`"
            )));
        };
        let address = state.member_or_replaced(node).and_then(|member| member.addresses.first());
        let address = address.ok_or_else(|| {
            Failure::Failed("the server's address is no longer stored: it was removed".into())
        })?;
        let is_near = |at: u64| {
            (named.opened_unix_ms.saturating_sub(FLOOD_BEFORE_MS_MAX)
                ..=named.opened_unix_ms.saturating_add(60_000))
                .contains(&at)
        };
        let mut floods = state.incidents.iter().filter(|incident| {
            incident.matter == IncidentKind::OutboundFlood(node) && is_near(incident.opened_unix_ms)
        });
        let flood =
            if named.matter == IncidentKind::OutboundFlood(node) { Some(named) } else { floods.next_back() };
        let began_unix_ms = flood.unwrap_or(named).opened_unix_ms;
        let mut case = Self {
            cluster: state.cluster,
            incident: id,
            address: address.ip().to_canonical(),
            began_unix_ms,
            volume: None,
            targets: BTreeSet::new(),
            is_compromised: false,
            actions: Vec::new(),
        };
        if let Some((unix_ms, record)) = last_record(agreement, state, node, began_unix_ms) {
            case.add_record(unix_ms, record);
        }
        let is_sequel = |other: &&Incident| matches!(other.matter, IncidentKind::Isolated(of) | IncidentKind::Rebuild(of) if of == node);
        for line in flood
            .into_iter()
            .chain(state.incidents.iter().filter(is_sequel))
            .flat_map(|incident| &incident.lines)
        {
            line.remark.iter().for_each(|text| case.add_line(line.unix_ms, text));
        }
        // The sensors also list the mesh's own traffic.
        let own = state
            .members
            .values()
            .flat_map(|member| &member.addresses)
            .map(|address| address.ip().to_canonical());
        let own = BTreeSet::from_iter(own.chain(state.site.endpoints.values().map(|spec| spec.address)));
        case.targets.retain(|target| !own.contains(target));
        case.actions.sort_unstable();
        case.actions.dedup_by_key(|(_, what)| *what);
        Ok(case)
    }

    fn add_record(&mut self, unix_ms: u64, flood: Flood) {
        let Flood { began_unix_ms, ended_unix_ms, sent, escaped, peak, .. } = flood;
        let (until_unix_ms, has_ended) = (ended_unix_ms.unwrap_or(unix_ms), ended_unix_ms.is_some());
        self.volume = Some(Volume { until_unix_ms, has_ended, sent, escaped, peak_per_s: peak });
        self.began_unix_ms = began_unix_ms;
        self.is_compromised |= flood.worst == Level::Convict;
        self.targets.extend(flood.targets);
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the other lines are no business of the provider")]
    fn add_line(&mut self, unix_ms: u64, text: &IncidentText) {
        self.is_compromised |= matches!(
            text,
            IncidentText::FloodProven { .. }
                | IncidentText::IsolatedByPeers { .. }
                | IncidentText::IsolatedByOperator { .. }
        );
        let action = match *text {
            IncidentText::FloodTarget { address } => return self.targets.extend([address]),
            IncidentText::FloodProven { seconds, sent, peak, escaped }
            | IncidentText::FloodSuspected { seconds, sent, peak, escaped } => {
                let until_unix_ms = self.began_unix_ms.saturating_add(seconds.saturating_mul(1_000));
                return self.volume =
                    Some(Volume { until_unix_ms, has_ended: true, sent, escaped, peak_per_s: peak });
            }
            IncidentText::FloodHeld { .. } => {
                "The server's kernel limited new outgoing connections, and dropped the excess."
            }
            IncidentText::IsolatedByPeers { .. } => {
                "My other servers isolated it automatically, and took the site away from it."
            }
            IncidentText::IsolatedByOperator { .. } => {
                "It was isolated by hand, and the site was taken away from it."
            }
            IncidentText::Fenced { .. } => {
                "It was fenced: the prepared action to cut it off was carried out."
            }
            IncidentText::RebuildJoined { .. } => "A newly installed server replaced it.",
            _ => return,
        };
        self.actions.push((unix_ms, action));
    }
}

/// The newest report of the server that has the flood of that time, with the time of the report.
fn last_record(
    agreement: &Agreement<'_>,
    state: &State,
    node: NodeId,
    around_unix_ms: u64,
) -> Option<(u64, Flood)> {
    let statuses = agreement.answers.keys().filter_map(|id| agreement.status_of(*id));
    let kept = statuses.flat_map(|status| &status.evidence).filter_map(|signed| {
        let is_its =
            state.member_or_replaced(node).is_some_and(|member| member.key == signed.claimed_signer());
        state.verify(signed).ok().filter(|_| is_its)
    });
    let reports = kept.chain(agreement.report_of(node).map(|(_, report)| report.clone()));
    let floods = reports.filter_map(|report| Some((report.unix_ms, report.traffic.flood?)));
    floods
        .filter(|(_, flood)| flood.began_unix_ms.abs_diff(around_unix_ms) < 60_000)
        .max_by_key(|(_, flood)| flood.sent)
}
