//! Each server's firewall, system files and access checks.

use crate::agreement::Agreement;
use crate::json::{FileChange, FirewallState, Host, IntegrityState};
use crate::words::terminal_safe;
use stead_proto::features::integrity::baseline::{self, Item};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::incident_text::IncidentText;
use stead_proto::report::Report;
use stead_proto::state::State;

pub(crate) fn hosts(agreement: &Agreement<'_>) -> Vec<Host> {
    let Some(state) = agreement.state() else { return Vec::new() };
    let members = state.members.keys().filter(|id| !state.is_isolated(**id));
    let reports = Vec::from_iter(members.clone().filter_map(|id| agreement.recent_report_of(*id)));
    members.map(|id| host(state, *id, &reports)).collect()
}

pub(crate) fn file_change(state: &State, node: NodeId, change: &baseline::FileChange) -> FileChange {
    let hex = |item: &Item| crate::words::hex(&item.digest);
    FileChange {
        name: terminal_safe(&change.name),
        change: change.kind.as_str(),
        grants_access: change.grants_access,
        changed_unix_ms: Some(change.unix_ms).filter(|ms| *ms > 0),
        sha256: change.now.as_ref().map(hex),
        baseline_sha256: state
            .baselines
            .of
            .get(&node)
            .and_then(|baseline| baseline.items.get(&change.name))
            .map(hex),
    }
}

fn host(state: &State, id: NodeId, reports: &[&Report]) -> Host {
    let (node, report) = (state.name_of(id), reports.iter().find(|report| report.from == id));
    let access = state.judge_access(id, reports.iter().copied());
    let lines = state.access_lines(id, &access);
    let sentence = |lines: &[(IncidentKind, IncidentText)]| {
        terminal_safe(&Vec::from_iter(lines.iter().map(|(_, text)| text.to_string())).join("; ")) + "."
    };
    let mut problems = Vec::from_iter(lines.chunk_by(|(one, _), (next, _)| one == next).map(sentence));
    let firewall = report.and_then(|report| report.firewall.as_deref());
    let integrity = report.and_then(|report| state.integrity_in(report));
    if let Some(why) = firewall.and_then(|seen| seen.problem.as_deref()) {
        problems.push(format!(
            "{node} cannot apply its firewall rules, so its ports may be open: {}",
            terminal_safe(why)
        ));
    }
    if let Some((first, count)) = integrity.and_then(|seen| Some((seen.changes.first()?, seen.count))) {
        let more = if count > 1 { format!(", and {} more", count - 1) } else { String::new() };
        problems.push(format!(
            "On {node}, {} {}{more}. See `stead inspect {node}`. If you did that, run `stead accept {node}`.",
            terminal_safe(&first.name),
            first.kind
        ));
    }
    Host {
        firewall: match firewall {
            Some(seen) if seen.problem.is_some() => FirewallState::Failing,
            Some(seen) if seen.trial.is_some() => FirewallState::Trial,
            Some(_) => FirewallState::On,
            None if state.site.firewall.is_none() => FirewallState::Off,
            None => FirewallState::Unknown,
        },
        banned: firewall.map_or(0, |seen| seen.banned),
        integrity: match integrity {
            Some(seen) if seen.count > 0 => IntegrityState::Changed,
            Some(_) => IntegrityState::Ok,
            None if state.site.integrity.enabled => IntegrityState::Unknown,
            None => IntegrityState::Off,
        },
        changes: integrity.map_or(0, |seen| seen.count),
        login: match access.login {
            Some(result) => result.as_str(),
            None if state.site.watch.login.is_some() => "unknown",
            None => "off",
        },
        open_ports: access.open.map(|open| open.into_iter().map(|(port, _)| port).collect()),
        node,
        problems,
    }
}
