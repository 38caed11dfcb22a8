//! Each certificate on all nodes that may serve.

use super::json::Certificate;
use crate::agreement::Agreement;
use crate::words::terminal_safe;
use stead_proto::features::certificates::renewal::Rank;
use stead_proto::id::Name;
use stead_proto::roster::Member;

pub(crate) fn certificates(agreement: &Agreement<'_>) -> Vec<Certificate> {
    let Some(state) = agreement.state() else { return Vec::new() };
    let servers = || state.members.values().filter(|member| Rank::of(state, member.id).is_some());
    let names = state.site.certificates.keys();
    names.flat_map(|name| servers().map(move |member| at(agreement, member, name))).collect()
}

fn at(agreement: &Agreement<'_>, member: &Member, name: &Name) -> Certificate {
    let report = agreement.recent_report_of(member.id);
    let seen = report.and_then(|report| report.certificates.iter().find(|seen| seen.name == *name));
    Certificate {
        name: name.to_string(),
        node: member.name.to_string(),
        state: seen.map_or("unknown", |seen| seen.condition.as_str()),
        expires_unix_ms: seen.and_then(|seen| seen.expires_unix_s?.checked_mul(1_000)),
        renews_unix_ms: seen.and_then(|seen| seen.renews_unix_s?.checked_mul(1_000)),
        error: seen.and_then(|seen| seen.error.as_deref()).map(terminal_safe),
        problem: seen.and_then(|seen| seen.problem()).as_deref().map(terminal_safe),
    }
}
