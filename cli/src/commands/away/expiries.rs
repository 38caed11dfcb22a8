//! What runs out with time: disks, tokens, certificates, domains and the fence policy.

use super::{Facts, Finding};
use crate::words::{day, list, size};
use std::collections::BTreeMap;
use stead_proto::limits::{FREE_BYTES_MIN, FREE_INODES_MIN};
use stead_proto::report::forecast::{Disk, Reserve};
use stead_proto::site::certificate::covers;

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    [unchecked(facts), disks(facts), secrets(facts), certificates(facts), domains(facts), fence(facts)]
        .concat()
}

/// A server that does not answer at all is a current problem.
fn unchecked(facts: &Facts<'_>) -> Vec<Finding> {
    let answering = facts.statuses().map(|(node, _)| node);
    let finding = |node| {
        let text = format!(
            "The disks, tokens and certificates of {} could not be checked.",
            facts.state.name_of(node)
        );
        Finding::blocking(
            "unchecked",
            text,
            "Run this on your own machine. If `stead nodes` shows an older release, upgrade it.",
        )
    };
    answering.filter(|node| !facts.forecasts.contains_key(node)).map(finding).collect()
}

fn disks(facts: &Facts<'_>) -> Vec<Finding> {
    let (mut found, mut unknown) = (Vec::new(), Vec::new());
    for (node, forecast) in &facts.forecasts {
        let node = facts.state.name_of(*node);
        found.extend(forecast.disks.iter().filter_map(|it| disk(facts, &node, it)));
        if forecast.disks.iter().any(|disk| disk.bytes.used_per_day.is_none()) {
            unknown.push(node);
        }
    }
    if !unknown.is_empty() {
        let text = format!("How fast the disks of {} fill is not known yet.", list(&unknown));
        found.push(Finding::advice(
            "disk-rate",
            text,
            format!("Run `stead away {}` again tomorrow.", facts.until.typed),
        ));
    }
    found
}

fn disk(facts: &Facts<'_>, node: &str, Disk { path, bytes, inodes }: &Disk) -> Option<Finding> {
    let finding = |reserve: Reserve, least: u64, amount: fn(u64) -> String, option: &str| {
        let usable = Reserve { free: reserve.free.saturating_sub(least), ..reserve };
        let due = facts.now_unix_ms.saturating_add(if usable.free == 0 { 0 } else { usable.lasts_ms()? });
        let when = match reserve.used_per_day.filter(|_| usable.free > 0) {
            Some(rate) => format!("will be full around {}, at {} a day", day(due), amount(rate)),
            None => "is nearly full".into(),
        };
        let text = format!("The disk of {path} on {node} {when}; it has {} free.", amount(reserve.free));
        let fix = format!("Find what grows on {node}: `du -xh{option} -d 3 {path} | sort -h | tail`.");
        facts.is_too_soon(due).then(|| Finding::blocking("disk", text, fix).due(due))
    };
    let of_inodes = || finding((*inodes)?, FREE_INODES_MIN, |count| format!("{count} inodes"), " --inodes");
    finding(*bytes, FREE_BYTES_MIN, size, "").or_else(of_inodes)
}

fn secrets(facts: &Facts<'_>) -> Vec<Finding> {
    let all = facts.forecasts.iter().flat_map(|(node, it)| it.secrets.iter().map(move |file| (*node, file)));
    let by_file =
        group(facts, all.map(|(node, it)| (node, (&it.path, it.problem.as_ref(), it.expires_unix_ms))));
    let finding = |((path, problem, expires), nodes): ((&String, Option<&String>, Option<u64>), String)| {
        let fix = format!("Copy a valid one to {nodes}: `scp FILE root@SERVER:{path}`.");
        match (problem, expires) {
            (Some(why), _) => Some(
                Finding::blocking("token", format!("{path} on {nodes} does not work: {why}."), fix)
                    .due(facts.now_unix_ms),
            ),
            (None, Some(at)) if facts.is_too_soon(at) => Some(
                Finding::blocking(
                    "token",
                    format!("The token {path} on {nodes} {}.", expiry(facts, at)),
                    fix,
                )
                .due(at),
            ),
            (None, _) => None,
        }
    };
    by_file.into_iter().filter_map(finding).collect()
}

fn certificates(facts: &Facts<'_>) -> Vec<Finding> {
    let all = facts
        .forecasts
        .iter()
        .flat_map(|(node, it)| it.certificates.iter().map(move |served| (*node, served)));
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
    let foreign = all.filter(|(node, it)| {
        facts.is_too_soon(it.expires_unix_ms) && !is_renewed(*node, &it.host, it.expires_unix_ms)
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
        group(facts, foreign.map(|(node, it)| (node, (&it.host, it.expires_unix_ms))))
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

fn domains(facts: &Facts<'_>) -> Vec<Finding> {
    let finding = |(host, registration): (&String, &Result<_, String>)| match registration {
        Ok(stead_node::rdap::Registration { domain, expires_unix_ms: at }) => {
            facts.is_too_soon(*at).then(|| {
                let text = format!("The domain {domain} {}.", expiry(facts, *at));
                Finding::blocking(
                    "domain",
                    text,
                    format!("Renew it now at its registrar, which `whois {domain}` names."),
                )
                .due(*at)
            })
        }
        Err(why) => Some(Finding::advice(
            "domain",
            format!("When the domain of {host} expires is unknown: {why}."),
            "Look it up at your registrar, and check that your way of paying stays valid.",
        )),
    };
    facts.registrations.iter().filter_map(finding).collect()
}

fn fence(facts: &Facts<'_>) -> Vec<Finding> {
    let expired = facts
        .state
        .site
        .fence
        .iter()
        .filter(|policy| policy.until_unix_ms < facts.until.unix_ms && !facts.is_started);
    let finding = |at: u64| {
        let text = format!("The permission to fence {}.", expiry(facts, at));
        Finding::blocking(
            "fence",
            text,
            format!("Prolong it with `stead away {} --start`.", facts.until.typed),
        )
        .due(at)
    };
    expired.map(|policy| finding(policy.until_unix_ms)).collect()
}

fn expiry(facts: &Facts<'_>, unix_ms: u64) -> String {
    format!("{} on {}", if unix_ms > facts.now_unix_ms { "expires" } else { "expired" }, day(unix_ms))
}

/// Each distinct item, with the list of the servers that have it.
fn group<T: Ord>(
    facts: &Facts<'_>,
    items: impl Iterator<Item = (stead_proto::id::NodeId, T)>,
) -> Vec<(T, String)> {
    let mut groups: BTreeMap<T, Vec<String>> = BTreeMap::new();
    items.for_each(|(node, item)| groups.entry(item).or_default().push(facts.state.name_of(node)));
    groups.into_iter().map(|(item, nodes)| (item, list(&nodes))).collect()
}
