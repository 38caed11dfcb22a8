//! What runs out with time: disks, tokens, certificates, domains and the fence policy.

use super::facts::{Facts, Finding, expiry, group};
use crate::features::{certificates, fence};
use crate::words::{day, list, size};
use stead_proto::features::absence::forecast::{Disk, Reserve};
use stead_proto::limits::{FREE_BYTES_MIN, FREE_INODES_MIN};

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    [
        unchecked(facts),
        disks(facts),
        secrets(facts),
        certificates::away::findings(facts),
        domains(facts),
        fence::away::expiries(facts),
    ]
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
        found.extend(forecast.disks.iter().filter_map(|disk| disk_finding(facts, &node, disk)));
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

fn disk_finding(facts: &Facts<'_>, node: &str, Disk { path, bytes, inodes }: &Disk) -> Option<Finding> {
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
    let all = facts
        .forecasts
        .iter()
        .flat_map(|(node, forecast)| forecast.secrets.iter().map(move |file| (*node, file)));
    let by_file = group(
        facts,
        all.map(|(node, file)| (node, (&file.path, file.problem.as_ref(), file.expires_unix_ms))),
    );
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

fn domains(facts: &Facts<'_>) -> Vec<Finding> {
    let finding = |(host, registration): (&String, &Result<_, stead_node::rdap::Error>)| match registration {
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
