//! Finds out whether a lost server would be replaced.

use crate::findings::{APPLY, Facts};
use crate::json::Severity::{Advice, Notice, Risk};
use crate::json::{Finding, FindingKind as Kind};
use stead_proto::incident::IncidentKind;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let state = facts.state;
    let mut found = facts.of_incidents(Notice, Kind::Rebuild, |it| matches!(it, IncidentKind::Rebuild(_)));
    let Some(absence) = facts.absence else { return found };
    let advice = |text: &str, remedy: &str| Advice.finding(Kind::Rebuild, text).remedy(remedy);
    let Some(policy) = &state.site.rebuild else {
        found.push(advice("A lost server would not be replaced.", &format!("Add [rebuild] {APPLY}.")));
        return found;
    };
    let choose_another = "Set `by` under [rebuild] to a witness, then run `stead apply site.toml`.";
    match state.builder() {
        None => {
            let text = format!("{} cannot rebuild: it is not in service.", policy.by);
            found.push(Risk.finding(Kind::Rebuild, text).remedy(choose_another));
        }
        Some(node) if state.is_server(node) => {
            let text = format!(
                "{} rebuilds the other servers, but runs the site and cannot rebuild itself.",
                policy.by
            );
            found.push(advice(&text, choose_another));
        }
        Some(_) => {}
    }
    let may_be_apart = state.site.endpoints.values().any(|spec| spec.domain().is_some());
    if may_be_apart
        && policy.sources.is_empty()
        && let Some(account) = policy.accounts().next()
    {
        let text = format!(
            "All new servers would be at {}, so its outage could take the whole site.",
            account.service
        );
        found.push(advice(&text, &format!("Add a section [rebuild.for.SERVER] {APPLY}.")));
    }
    if policy.secrets.is_none() && state.site.tokens.is_none() && !state.site.token_files().is_empty() {
        let text = "A new server would lack the site's tokens, unless its image has them.";
        found.push(advice(text, &format!("Add `secrets` under [rebuild] {APPLY}.")));
    }
    for name in state.site.tokens.iter().flat_map(|tokens| tokens.addresses.keys()) {
        let text = format!("After a rebuild of {name}, visitors would still be sent to its old address.");
        let remedy = format!("Remove addresses.{name} under [tokens], then run `stead apply site.toml`.");
        found.push(Risk.finding(Kind::Rebuild, text).remedy(remedy).on(name.as_str()));
    }
    if !absence.is_started {
        let remedy = format!("Run `stead away {} --start` when you leave.", absence.until.typed);
        found.push(advice("Servers are rebuilt only during an absence.", &remedy));
    }
    found
}
