//! What runs out with time: disks, tokens and domains.

use super::{Facts, PlannedAbsence};
use crate::json::Severity::{Risk, Unchecked};
use crate::json::{Finding, FindingKind as Kind};
use crate::words::{day, list, size};
use stead_node::rdap::Registration;
use stead_proto::features::absence::forecast::{Disk, Reserve};
use stead_proto::limits::{FREE_BYTES_MIN, FREE_INODES_MIN};

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let Some(absence) = facts.absence else { return Vec::new() };
    [without_forecast(facts, absence), disks(facts, absence), secrets(facts, absence), domains(absence)]
        .concat()
}

/// A server that does not answer at all is a fault.
fn without_forecast(facts: &Facts<'_>, absence: &PlannedAbsence) -> Vec<Finding> {
    let mut found = Vec::new();
    for (node, _) in facts.statuses().filter(|(node, _)| !absence.forecasts.contains_key(node)) {
        let name = facts.state.name_of(node);
        let text = format!("The disks, tokens and certificates of {name} could not be checked.");
        let remedy = "Run this on your own machine. If `stead nodes` shows an older release, upgrade it.";
        found.push(Risk.finding(Kind::NoForecast, text).remedy(remedy).on(&name));
    }
    found
}

fn disks(facts: &Facts<'_>, absence: &PlannedAbsence) -> Vec<Finding> {
    let (mut found, mut unknown) = (Vec::new(), Vec::new());
    for (node, forecast) in &absence.forecasts {
        let node = facts.state.name_of(*node);
        found.extend(forecast.disks.iter().filter_map(|disk| full_disk(absence, &node, disk)));
        if forecast.disks.iter().any(|disk| disk.bytes.used_per_day.is_none()) {
            unknown.push(node);
        }
    }
    if !unknown.is_empty() {
        let text = format!("How fast the disks of {} fill is not known yet.", list(&unknown));
        let remedy = format!("Run `stead away {}` again tomorrow.", absence.until.typed);
        found.push(Unchecked.finding(Kind::DiskRate, text).remedy(remedy).on_all(unknown));
    }
    found
}

fn full_disk(absence: &PlannedAbsence, node: &str, Disk { path, bytes, inodes }: &Disk) -> Option<Finding> {
    let finding = |reserve: Reserve, least: u64, amount: fn(u64) -> String, option: &str| {
        let usable = Reserve { free: reserve.free.saturating_sub(least), ..reserve };
        let due = absence.now_unix_ms.saturating_add(if usable.free == 0 { 0 } else { usable.lasts_ms()? });
        if !absence.is_too_soon(due) {
            return None;
        }
        let when = match reserve.used_per_day {
            Some(rate) if usable.free > 0 => {
                format!("will be full around {}, at {} a day", day(due), amount(rate))
            }
            Some(_) | None => "is nearly full".into(),
        };
        let text = format!("The disk of {path} on {node} {when}; it has {} free.", amount(reserve.free));
        let remedy = format!("Find what grows on {node}: `du -xh{option} -d 3 {path} | sort -h | tail`.");
        Some(Risk.finding(Kind::Disk, text).remedy(remedy).about(path).on(node).due(due))
    };
    let of_inodes = || finding((*inodes)?, FREE_INODES_MIN, |count| format!("{count} inodes"), " --inodes");
    finding(*bytes, FREE_BYTES_MIN, size, "").or_else(of_inodes)
}

fn secrets(facts: &Facts<'_>, absence: &PlannedAbsence) -> Vec<Finding> {
    let (mut all, mut found) = (Vec::new(), Vec::new());
    for (node, forecast) in &absence.forecasts {
        all.extend(
            forecast.secrets.iter().map(|file| (*node, (&file.path, &file.problem, file.expires_unix_ms))),
        );
    }
    for ((path, problem, expires), servers) in facts.group(all) {
        let names = list(&servers);
        let (text, due) = match (problem, expires) {
            (Some(why), _) => (format!("{path} on {names} does not work: {why}."), absence.now_unix_ms),
            (None, Some(at)) if absence.is_too_soon(at) => {
                (format!("The token {path} on {names} {}.", absence.expiry(at)), at)
            }
            (None, _) => continue,
        };
        let remedy = format!("Copy a valid one to {names}: `scp FILE root@SERVER:{path}`.");
        found.push(Risk.finding(Kind::Token, text).remedy(remedy).about(path).on_all(servers).due(due));
    }
    found
}

fn domains(absence: &PlannedAbsence) -> Vec<Finding> {
    let mut found = Vec::new();
    for (host, registration) in &absence.registrations {
        match registration {
            Ok(Registration { domain, expires_unix_ms: at }) if absence.is_too_soon(*at) => {
                let text = format!("The domain {domain} {}.", absence.expiry(*at));
                let remedy = format!("Renew it now at its registrar, which `whois {domain}` names.");
                found.push(Risk.finding(Kind::Domain, text).remedy(remedy).about(domain).due(*at));
            }
            Ok(_) => {}
            Err(why) => {
                let text = format!("When the domain of {host} expires is unknown: {why}.");
                let remedy = "Look it up at your registrar, and check that your way of paying stays valid.";
                found.push(Unchecked.finding(Kind::Domain, text).remedy(remedy).about(host));
            }
        }
    }
    found
}
