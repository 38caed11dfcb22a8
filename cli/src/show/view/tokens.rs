//! Advice on where the site's tokens are.

use crate::agreement::Agreement;
use crate::words::list;
use stead_proto::id::Name;

/// Each risk, and what to do about it.
pub(crate) fn advice(agreement: &Agreement<'_>) -> Vec<(String, String)> {
    let Some(state) = agreement.state() else { return Vec::new() };
    let (site, mut advice) = (&state.site, Vec::new());
    let witness = state.members.values().find(|member| !member.role.serves());
    if let Some(witness) = witness.filter(|_| site.tokens.is_none() && !site.token_files().is_empty()) {
        let risk = "Every web server has the tokens, so an intruder on one could take the domain.";
        advice.push((
            risk.into(),
            format!(
                "Add [tokens] with on = \"{}\" to site.toml, \
             and run `stead apply site.toml`. Then delete them from the web servers. See docs/security.md.",
                witness.name
            ),
        ));
    }
    let of_providers = site.fence.iter().filter(|fence| !fence.steps.is_empty()).flat_map(|fence| &fence.by);
    for server in std::collections::BTreeSet::from_iter(
        of_providers.chain(site.rebuild.iter().map(|policy| &policy.by)),
    ) {
        let backups = Vec::from_iter(site.dumps_run_on(server).map(Name::as_str));
        if !backups.is_empty() {
            let risk = format!("{server} has a provider's token, and runs the dumps of {}.", list(&backups));
            advice.push((risk, "Name another server in `prove.on`.".into()));
        }
    }
    for member in state.members.values().filter(|_| site.tokens.is_some()) {
        let own = agreement.recent_report_of(member.id).and_then(|report| report.forwarder.as_ref());
        let signed = state.signed_addresses(member.id);
        let is_named = site.tokens.iter().any(|tokens| tokens.addresses.contains_key(&member.name));
        if let Some(address) =
            own.and_then(|seen| seen.public.difference(&signed).next()).filter(|_| !is_named)
        {
            let risk = format!("{} has {address} in `public`, which the token server ignores.", member.name);
            advice.push((risk, format!("Add addresses.{} under [tokens].", member.name)));
        }
    }
    advice
}
