//! Finds out whether a lost server would be replaced.

use crate::commands::away::facts::{APPLY, Facts, Finding};

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let Facts { state, until, .. } = facts;
    let mut found = Vec::new();
    let Some(policy) = &state.site.rebuild else {
        found.push(Finding::advice(
            "rebuild",
            "A lost server would not be replaced.",
            format!("Add [rebuild] {APPLY}."),
        ));
        return found;
    };
    let other = "Set `by` under [rebuild] to a witness, then run `stead apply site.toml`.";
    match state.builder() {
        None => found.push(Finding::blocking(
            "rebuild",
            format!("{} cannot rebuild: it is not in service.", policy.by),
            other,
        )),
        Some(node) if state.is_server(node) => {
            let text = format!(
                "{} rebuilds the other servers, but runs the site and cannot rebuild itself.",
                policy.by
            );
            found.push(Finding::advice("rebuild", text, other));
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
        found.push(Finding::advice("rebuild", text, format!("Add a section [rebuild.for.SERVER] {APPLY}.")));
    }
    if policy.secrets.is_none() && state.site.tokens.is_none() && !state.site.token_files().is_empty() {
        let text = "A new server would lack the site's tokens, unless its image has them.";
        found.push(Finding::advice("rebuild", text, format!("Add `secrets` under [rebuild] {APPLY}.")));
    }
    for name in state.site.tokens.iter().flat_map(|tokens| tokens.addresses.keys()) {
        let text = format!("After a rebuild of {name}, visitors would still be sent to its old address.");
        let fix = format!("Remove addresses.{name} under [tokens], then run `stead apply site.toml`.");
        found.push(Finding::blocking("rebuild", text, fix));
    }
    if !facts.is_started {
        let fix = format!("Run `stead away {} --start` when you leave.", until.typed);
        found.push(Finding::advice("rebuild", "Servers are rebuilt only during an absence.", fix));
    }
    found
}
