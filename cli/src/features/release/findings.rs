//! Finds servers with another release, and a release that a rebuilt server would not get.

use super::{newer, rehearsals};
use crate::findings::{APPLY, Facts, PlannedAbsence};
use crate::json::Severity::{Fault, Notice, Risk, Unchecked};
use crate::json::{Finding, FindingKind as Kind, Severity};
use crate::words::{date, list, terminal_safe};
use stead_proto::features::release::listing::Difference;
use stead_proto::features::release::rehearsal::Verdict;
use stead_proto::features::release::{Comparison, JobFault, PART};
use stead_proto::id::{Digest, NodeId};
use stead_proto::incident::IncidentKind;
use stead_proto::site::Site;
use stead_proto::state::State;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let (state, mut found) = (facts.state, Vec::new());
    let Some(reference) = state.release_reference() else {
        found.extend(not_compared(facts));
        return found;
    };
    for node in state.trusted().filter(|node| state.has_release(*node)) {
        let reported = reported(facts, node);
        let is_fault = reported.as_ref().is_some_and(|finding| finding.severity == Fault);
        match facts.absence {
            Some(absence) if !is_fault => found.extend(compared_now(facts, absence, node).or(reported)),
            Some(_) | None => found.extend(reported),
        }
    }
    if let Some(absence) = facts.absence
        && (state.site.rebuild.is_some() || state.site.follows())
        && !found.iter().any(|finding| finding.severity.fails_away())
    {
        let present = absence.comparisons.get(&reference).map(|comparison| comparison.fingerprint);
        found.extend(for_rebuild(state, present));
    }
    found.extend(
        facts.of_incidents(Fault, Kind::Release, |kind| matches!(kind, IncidentKind::OlderRelease(_))),
    );
    found.extend(without_copy(facts));
    for standby in rehearsals::of(facts.agreement) {
        found.push(rehearsal(facts, &standby).on(&standby.name));
        found.extend(rehearsed_jobs(&standby));
    }
    found.extend(untested_entrances(state));
    let mut parts = facts.statuses().flat_map(|(_, status)| &status.rungs);
    if let Some(part) = parts.find(|part| part.part == PART) {
        let text = format!("In the release, {}.", terminal_safe(&part.cost));
        let remedy = "Upgrade stead on all servers. Until then, set them on each server after each sync.";
        found.push(Unchecked.finding(Kind::Release, text).remedy(remedy));
    }
    found
}

/// The standby may have last year's code, so that makes the answer of `stead away` no.
fn not_compared(facts: &Facts<'_>) -> Option<Finding> {
    let severity = match facts.absence {
        Some(_) => Risk,
        None if facts.state.site.release.is_none() => Unchecked,
        None => return None,
    };
    let text = "Nothing compares the code and the configuration of the servers.";
    Some(
        severity
            .finding(Kind::Release, text)
            .remedy(format!("Add [release] {APPLY}."))
            .waivable_as("release"),
    )
}

/// A difference is a fault once it has outlasted a deployment.
fn reported(facts: &Facts<'_>, node: NodeId) -> Option<Finding> {
    let seen = facts.agreement.recent_report_of(node)?.release()?;
    let severity = if seen.needs_operator() { Fault } else { Notice };
    difference(facts, node, seen.comparison.as_ref()?, severity)
}

/// Before an absence, a difference counts however new it is.
fn compared_now(facts: &Facts<'_>, absence: &PlannedAbsence, node: NodeId) -> Option<Finding> {
    if let Some(comparison) = absence.comparisons.get(&node) {
        return difference(facts, node, comparison, Risk);
    }
    // A server that does not answer at all is a fault.
    facts.agreement.status_of(node)?;
    let name = facts.state.name_of(node);
    let remedy = "Run `stead away` again in a minute, from a machine that reaches it.";
    Some(
        Risk.finding(Kind::Release, format!("{name} has not compared its release.")).remedy(remedy).on(&name),
    )
}

fn difference(
    facts: &Facts<'_>,
    node: NodeId,
    comparison: &Comparison,
    severity: Severity,
) -> Option<Finding> {
    let state = facts.state;
    let (name, other) = (state.name_of(node), state.name_of(comparison.other));
    let mut text = format!("{name} {}.", comparison.describe(&other)?);
    let reports = [comparison.other, node].map(|it| facts.agreement.recent_report_of(it));
    let changes = Vec::from_iter(State::changes_among(reports).filter(|_| comparison.problem.is_none()));
    for (changed, change) in &changes {
        text += &format!(" {} has changed since {}.", state.name_of(*changed), date(change.since_unix_ms));
        text.extend(state.why_change_waits(*changed, change).map(|why| format!(" {why}.")));
    }
    let remedy = if comparison.problem.is_some() {
        "Then run `stead sync`.".into()
    } else if changes.iter().any(|(changed, _)| *changed == node) {
        newer::choice(state, node, comparison.other)
    } else if state.site.follows() && changes.iter().any(|(_, change)| change.waits.is_none()) {
        "It follows by itself in a moment.".into()
    } else if may_be_data(&state.site, comparison) {
        let advice = newer::advice(state, node, comparison);
        format!(
            "{advice} If the application writes there, run your `stead protect` command again to copy that as data."
        )
    } else {
        newer::advice(state, node, comparison)
    };
    Some(severity.finding(Kind::Release, text).remedy(remedy).on(&name))
}

/// Only a rehearsal of the release that `away` has just compared counts for it.
fn rehearsal(facts: &Facts<'_>, standby: &rehearsals::Standby) -> Finding {
    let name = &standby.name;
    let reported =
        facts.agreement.recent_report_of(standby.node).and_then(|it| it.release()?.comparison.as_ref());
    let compared = facts.absence.and_then(|absence| absence.comparisons.get(&standby.node));
    let is_current = compared.is_none_or(|now| reported.is_some_and(|it| it.fingerprint == now.fingerprint));
    match &standby.verdict {
        Verdict::Passed(at) if is_current => {
            let text = format!(
                "{name} has passed a rehearsal of this release on {}. That tests pages and whether workers run, but no write and no call to the outside.",
                date(*at)
            );
            Unchecked.finding(Kind::Failover, text).remedy("Only `stead drill` moves the real site.")
        }
        Verdict::Failed { why, is_lasting } => {
            let text = format!("{name} has failed its rehearsal: {why}.");
            if *is_lasting { Fault } else { Risk }
                .finding(Kind::Failover, text)
                .remedy(rehearsals::remedy(name))
        }
        Verdict::Due if standby.is_running => Risk
            .finding(Kind::Failover, format!("{name} is still rehearsing this release."))
            .remedy("Wait for the result."),
        Verdict::Passed(_) | Verdict::Due => {
            let cause = standby.obstacle.map(|why| format!(" It {why}.")).unwrap_or_default();
            Risk.finding(Kind::Failover, format!("{name} has not rehearsed this release yet.{cause}"))
                .remedy("Run `stead rehearse`.")
        }
    }
}

/// The pages may work beside a worker that does not. That is no fault of the standby, since the worker may only lack the network.
fn rehearsed_jobs(standby: &rehearsals::Standby) -> Vec<Finding> {
    let name = &standby.name;
    if !matches!(standby.verdict, Verdict::Passed(_)) {
        return Vec::new();
    }
    let Some(faults) = &standby.job_faults else {
        let text = format!("The rehearsal on {name} has not told whether the workers run.");
        let remedy = "Upgrade stead on all servers. It then takes ten minutes until the mesh version rises.";
        return vec![Risk.finding(Kind::Failover, text).remedy(remedy).on(name)];
    };
    let finding = |fault: &JobFault| {
        let text = format!("In the rehearsal on {name}, {fault}.");
        let remedy = "See `journalctl -u stead-rehearse` there, correct that, and run `stead rehearse`. A rehearsal has no network.";
        Risk.finding(Kind::Failover, text)
            .remedy(remedy)
            .about(fault.label())
            .on(name)
            .waivable_as(fault.label())
    };
    faults.iter().map(finding).collect()
}

/// A rehearsal has no network, and only a forwarder answers on a cold standby.
fn untested_entrances(state: &State) -> Vec<Finding> {
    let (site, mut found) = (&state.site, Vec::new());
    for (name, spec) in site.endpoints.iter().filter(|(_, spec)| site.rehearses() && site.is_cold(spec)) {
        if spec.connector().is_none() && !(spec.forward.is_some() && spec.arrives_at_servers()) {
            let text =
                format!("Only a drill shows that the firewalls of a standby let the visitors of {name} in.");
            let remedy = format!("Run `stead drill {name}` after you have changed a firewall.");
            found.push(Unchecked.finding(Kind::Failover, text).remedy(remedy).about(name.as_str()));
        }
    }
    found
}

fn without_copy(facts: &Facts<'_>) -> Option<Finding> {
    let lacking =
        facts.statuses().filter(|(_, status)| status.own.release().is_some_and(|seen| seen.own.lacks_copy));
    let names = Vec::from_iter(lacking.map(|(node, _)| facts.state.name_of(node)));
    let text = format!("The copy of the approved release on {} is incomplete.", list(&names));
    (!names.is_empty()).then(|| Risk.finding(Kind::Release, text).remedy("Run `stead sync`.").on_all(names))
}

/// Whether a later `stead protect` could find data among these differences.
fn may_be_data(site: &Site, comparison: &Comparison) -> bool {
    let is_among_code = |it: &Difference| it.name.starts_with('/') && !it.name.starts_with("/etc/");
    site.accounting.is_some()
        && site.endpoints.values().any(|endpoint| site.is_cold(endpoint))
        && comparison.differences.iter().any(is_among_code)
}

/// `present` is the fingerprint of the release that all servers run.
fn for_rebuild(state: &State, present: Option<Digest>) -> Option<Finding> {
    let without =
        Vec::from_iter(state.servers_without_approved_release().into_iter().map(|node| state.name_of(node)));
    let text: String = match state.releases.approved {
        None => "A rebuilt server would get no release.".into(),
        Some(approved) if Some(approved.fingerprint) != present => {
            "A rebuilt server would get another release.".into()
        }
        Some(_) if without.is_empty() => return None,
        Some(_) => format!(
            "The last sync has not stored the approved release on {}, so a rebuilt server may find no copy.",
            list(&without)
        ),
    };
    Some(Risk.finding(Kind::Release, text).remedy("Run `stead sync` to approve the present one."))
}

#[cfg(test)]
mod tests {
    use super::super::view::releases;
    use super::*;
    use crate::agreement::Agreement;
    use stead_proto::features::release::listing::Blob;
    use stead_proto::features::release::{Ending, SyncRecord};

    #[test]
    fn without_forwarding_the_entrance_of_a_cold_standby_is_shown_as_not_checked() {
        let answers = crate::sample::healthy();
        let mut state = Agreement::of(&answers).state().unwrap().clone();
        let mut count = |forward: bool| {
            let text = format!(
                "[service.web]\nunit = 'shop'\nrun = 'holder'\n[release]\npaths = ['/srv/shop']\nrehearse = true\n\
                 [endpoint.www]\nhost = 'www.example.org'\nports = [443]\nservices = ['web']\nforward = {forward}\n\
                 dns = {{ service = 'cloudflare', zone = 'example.org', token_file = '/etc/stead/dns.token' }}\n"
            );
            state.site = crate::site_file::SiteFile::parse("site.toml", &text).unwrap().site;
            untested_entrances(&state).len()
        };
        assert_eq!([count(false), count(true)], [1, 0]);
    }

    #[test]
    fn a_server_that_missed_the_sync_needs_another_one_although_its_release_is_the_same() {
        let answers = crate::sample::healthy();
        let mut state = Agreement::of(&answers).state().unwrap().clone();
        state.site.release = Some(Box::default());
        let (from, other, fingerprint) = (NodeId(1), NodeId(2), Digest::default());
        let comparisons = [from, other].map(|node| (node, Comparison::default())).into();
        let mut after = |endings| {
            let sync = SyncRecord { turn: None, endings, ..SyncRecord::new(7, from, fingerprint) };
            (state.releases.approved, state.releases.sync) = (sync.stored(), Some(sync));
            let finding = for_rebuild(&state, Some(fingerprint)).map(|finding| finding.text);
            (releases(&state, from, &comparisons, &[].into()).approved, finding)
        };
        let stored = (from, Ending::Stored(Blob { digest: [7; 32], bytes: 7 }));
        let (is_approved, text) = after([stored.clone()].into());
        assert!(!is_approved);
        insta::assert_snapshot!(text.unwrap(), @"The last sync has not stored the approved release on b, so a rebuilt server may find no copy.");
        assert_eq!(after([stored, (other, Ending::Same)].into()), (true, None));
    }
}
