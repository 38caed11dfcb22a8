//! Finds certificates that are missing, or would expire.

use crate::findings::{Facts, PlannedAbsence};
use crate::json::Severity::{Fault, Risk};
use crate::json::{Finding, FindingKind as Kind};
use crate::words::list;
use stead_proto::features::certificates::spec::covers;
use stead_proto::id::NodeId;
use stead_proto::site::TLS_PORTS;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for certificate in &facts.mesh.certificates {
        if let Some(problem) = &certificate.problem {
            let text = format!("{} {problem}", certificate.node);
            found.push(Fault.finding(Kind::Certificate, text).about(&certificate.name).on(&certificate.node));
        }
    }
    if let Some(absence) = facts.absence {
        found.extend(not_read(facts, absence));
        found.extend(not_renewed(facts, absence));
        found.extend(failing_renewals(facts, absence));
    }
    found
}

/// A certificate that was not read may expire tomorrow. A cold standby shows none, so its rehearsal checks that.
fn not_read(facts: &Facts<'_>, absence: &PlannedAbsence) -> Vec<Finding> {
    let site = &facts.state.site;
    let mut unread = Vec::new();
    for (name, spec) in &site.endpoints {
        // Visitors of a tunnel get the certificate of its provider.
        if spec.connector().is_some() || !spec.ports.iter().any(|port| TLS_PORTS.contains(port)) {
            continue;
        }
        let mut hosts = Vec::from_iter(spec.hosts().map(String::from));
        if spec.host.is_none() {
            hosts.push(spec.address.to_string());
        }
        let holder = facts.agreement.holding(name).holder;
        for (node, forecast) in &absence.forecasts {
            let runs_application =
                holder == Some(*node) || (facts.state.is_server(*node) && !site.is_cold(spec));
            if !runs_application {
                continue;
            }
            let is_read = |host: &String| forecast.certificates.iter().any(|served| served.host == *host);
            unread.extend(hosts.iter().filter(|host| !is_read(host)).map(|host| (*node, host.clone())));
        }
    }
    let mut found = Vec::new();
    for (host, servers) in facts.group(unread) {
        let text =
            format!("The certificate for {host} could not be read on {}, so it may expire.", list(&servers));
        let remedy = format!(
            "Check there that `openssl s_client -connect localhost:443 -servername {host}` shows one."
        );
        let finding = Risk.finding(Kind::Certificate, text).remedy(remedy).about(&host).on_all(servers);
        found.push(finding.waivable_as(format!("certificate {host}")));
    }
    found
}

fn not_renewed(facts: &Facts<'_>, absence: &PlannedAbsence) -> Vec<Finding> {
    let (mut expiring, mut found) = (Vec::new(), Vec::new());
    for (node, forecast) in &absence.forecasts {
        for served in &forecast.certificates {
            if absence.is_too_soon(served.expires_unix_ms)
                && !is_steads_own(facts, *node, &served.host, served.expires_unix_ms)
            {
                expiring.push((*node, (&served.host, served.expires_unix_ms)));
            }
        }
    }
    for ((host, at), servers) in facts.group(expiring) {
        let text = format!(
            "The certificate for {host} on {} {}, and stead does not renew it.",
            list(&servers),
            absence.expiry(at)
        );
        let remedy = "Renew it there, for example with `certbot renew --force-renewal`, or add [certificate.NAME] to site.toml.";
        found.push(Risk.finding(Kind::Certificate, text).remedy(remedy).about(host).on_all(servers).due(at));
    }
    found
}

/// The application may present another one than stead has ordered.
fn is_steads_own(facts: &Facts<'_>, node: NodeId, host: &str, expires_unix_ms: u64) -> bool {
    let Some(status) = facts.agreement.status_of(node) else { return false };
    status.own.certificates.iter().any(|seen| {
        let Some(spec) = facts.state.site.certificates.get(&seen.name) else { return false };
        seen.expires_unix_s == Some(expires_unix_ms / 1_000)
            && spec.names.iter().any(|name| covers(name, host))
    })
}

fn failing_renewals(facts: &Facts<'_>, absence: &PlannedAbsence) -> Vec<Finding> {
    let mut found = Vec::new();
    for (node, status) in facts.statuses() {
        let node = facts.state.name_of(node);
        // One with a `problem` is a fault already.
        for seen in status.own.certificates.iter().filter(|seen| seen.problem().is_none()) {
            let (name, at) =
                (seen.name.as_str(), seen.expires_unix_s.unwrap_or_default().saturating_mul(1_000));
            if let Some(why) = &seen.error
                && absence.is_too_soon(at)
            {
                let text = format!(
                    "The certificate {name} on {node} {}, and its renewal fails: {why}.",
                    absence.expiry(at)
                );
                let remedy = format!("See `journalctl -u stead` on {node}.");
                found
                    .push(Risk.finding(Kind::Certificate, text).remedy(remedy).about(name).on(&node).due(at));
            }
        }
    }
    found
}
