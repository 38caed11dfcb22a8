//! Advice on where the site's tokens are.

use super::Facts;
use crate::json::Severity::Advice;
use crate::json::{Finding, FindingKind as Kind};
use crate::words::list;
use std::collections::BTreeSet;
use stead_proto::id::Name;
use stead_proto::roster::Member;

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let (state, site, mut found) = (facts.state, &facts.state.site, Vec::new());
    let witness = state.members.values().find(|member| !member.role.serves());
    if let Some(Member { name, .. }) = witness
        && site.tokens.is_none()
        && !site.token_files().is_empty()
    {
        let text = "Every web server has the tokens, so an intruder on one could take the domain.";
        let remedy = format!(
            "Add [tokens] with on = \"{name}\" to site.toml, and run `stead apply site.toml`. Then delete them from the web servers. \
             See docs/security.md."
        );
        found.push(Advice.finding(Kind::Tokens, text).remedy(remedy));
    }
    let fencers = site.fence.iter().filter(|fence| !fence.steps.is_empty()).flat_map(|fence| &fence.by);
    let builders = site.rebuild.iter().map(|policy| &policy.by);
    for server in BTreeSet::from_iter(fencers.chain(builders)) {
        let backups: Vec<&str> = site.dumps_run_on(server).map(Name::as_str).collect();
        if !backups.is_empty() {
            let text = format!("{server} has a provider's token, and runs the dumps of {}.", list(&backups));
            let remedy = "Name another server in `prove.on`.";
            found.push(Advice.finding(Kind::Tokens, text).remedy(remedy).on(server.as_str()));
        }
    }
    found.extend(state.members.values().filter_map(|member| ignored_address(facts, member)));
    found
}

fn ignored_address(facts: &Facts<'_>, Member { id, name, .. }: &Member) -> Option<Finding> {
    if facts.state.site.tokens.as_ref()?.addresses.contains_key(name) {
        return None;
    }
    let (forwarder, signed) =
        (facts.agreement.recent_report_of(*id)?.forwarder.as_ref()?, facts.state.signed_addresses(*id));
    let address = forwarder.public.difference(&signed).next()?;
    let text = format!("{name} has {address} in `public`, which the token server ignores.");
    Some(
        Advice
            .finding(Kind::Tokens, text)
            .remedy(format!("Add addresses.{name} under [tokens]."))
            .on(name.as_str()),
    )
}
