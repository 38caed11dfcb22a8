//! Finds certificates that would expire.

use crate::commands::away::facts::{Facts, Finding, expiry, group};
use stead_proto::features::certificates::spec::covers;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let all = facts
        .forecasts
        .iter()
        .flat_map(|(node, forecast)| forecast.certificates.iter().map(move |served| (*node, served)));
    // stead renews its own, unless the application presents another one.
    let is_renewed = |node, host: &str, at: u64| {
        let mut seen =
            facts.agreement.status_of(node).into_iter().flat_map(|status| &status.own.certificates);
        seen.any(|seen| {
            let mut names =
                facts.state.site.certificates.get(&seen.name).into_iter().flat_map(|spec| &spec.names);
            seen.expires_unix_s == Some(at / 1_000) && names.any(|name| covers(name, host))
        })
    };
    let foreign = all.filter(|(node, served)| {
        facts.is_too_soon(served.expires_unix_ms) && !is_renewed(*node, &served.host, served.expires_unix_ms)
    });
    let finding = |((host, at), nodes): ((&String, u64), String)| {
        let text = format!(
            "The certificate for {host} on {nodes} {}, and stead does not renew it.",
            expiry(facts, at)
        );
        let fix = "Renew it there, for example with `certbot renew --force-renewal`, or add [certificate.NAME] to site.toml.";
        Finding::blocking("certificate", text, fix).due(at)
    };
    let mut found: Vec<Finding> =
        group(facts, foreign.map(|(node, served)| (node, (&served.host, served.expires_unix_ms))))
            .into_iter()
            .map(finding)
            .collect();
    for (_, status) in facts.statuses() {
        // One with a `problem` is already a current problem.
        for seen in status.own.certificates.iter().filter(|seen| seen.problem().is_none()) {
            let at = seen.expires_unix_s.unwrap_or_default().saturating_mul(1_000);
            let Some(why) = seen.error.as_ref().filter(|_| facts.is_too_soon(at)) else { continue };
            let node = facts.state.name_of(status.node);
            let text = format!(
                "The certificate {} on {node} {}, and its renewal fails: {why}.",
                seen.name,
                expiry(facts, at)
            );
            found.push(
                Finding::blocking("certificate", text, format!("See `journalctl -u stead` on {node}."))
                    .due(at),
            );
        }
    }
    found
}
