//! Reads and writes `[fence]`, the policy for fencing isolated servers.

use crate::files::document::{Table, Value};
use crate::files::site_file::domain::url;
use crate::files::site_file::endpoint::region;
use crate::files::site_file::toml_text::{Lines, account, list, names, quoted};
use crate::words::{day, midnight};
use std::collections::BTreeMap;
use stead_node::features::fence::services;
use stead_node::floating::is_identifier;
use stead_proto::features::fence::spec::{FenceAction, FencePolicy, FenceStep};

const EXEC_EXAMPLE: &str = "[\"/usr/local/bin/fence\"]";
const UNTIL_EXAMPLE: &str = "\"2027-03-01\"";

/// Returns `None`, and records a problem, if a required value is missing or invalid.
pub(crate) fn read(table: &Table<'_>) -> Option<FencePolicy> {
    let actions = [FenceAction::PowerOff, FenceAction::Firewall(String::new()), FenceAction::Revoke];
    let steps: Vec<Option<FenceStep>> = actions.iter().flat_map(|action| steps(table, action)).collect();
    let command = if steps.is_empty() { table.require("exec", EXEC_EXAMPLE) } else { table.get("exec") };
    let command = command.map_or((!steps.is_empty()).then(Vec::new), |value| value.texts(EXEC_EXAMPLE));
    let by = table.get("by").map_or(Some(Vec::new()), |value| value.parse_all("name", "[\"tiny\"]"));
    let nodes_max = match table.get("nodes") {
        Some(value) => value.number(1..=u8::MAX),
        None => Some(1),
    };
    let until_unix_ms = table.require("until", UNTIL_EXAMPLE).and_then(|value| until(&value));
    table.finish();
    Some(FencePolicy {
        command: command?,
        nodes_max: nodes_max?,
        until_unix_ms: until_unix_ms?,
        steps: steps.into_iter().collect::<Option<_>>()?,
        by: by?,
    })
}

/// The steps of one action: a table for one account, or a list of such tables.
fn steps(table: &Table<'_>, action: &FenceAction) -> Vec<Option<FenceStep>> {
    let Some(value) = table.get(action.key()) else { return Vec::new() };
    let accounts = if value.is_list() { value.list("").unwrap_or_default() } else { vec![value] };
    accounts.iter().map(|account| step(&account.table()?, action)).collect()
}

fn step(table: &Table<'_>, action: &FenceAction) -> Option<FenceStep> {
    let known = services(action);
    let service = table.require("service", &format!("{:?}", known.first()?)).and_then(|value| {
        let service = Some(value.text()?.to_ascii_lowercase()).filter(|word| known.contains(&word.as_str()));
        if service.is_none() {
            value.complain(format!(
                "{} supports only {}; use `exec` for other providers",
                action.key(),
                known.join(", ")
            ));
        }
        service
    });
    let token_file = table.require("token_file", "\"/etc/stead/fence.token\"").and_then(|value| value.text());
    let server = table.get("server").and_then(|value| url(&value));
    let region = region(table, service.as_deref());
    let action = match action {
        FenceAction::Firewall(_) => table.require("id", "\"38\"").and_then(|value| firewall(&value)),
        FenceAction::PowerOff | FenceAction::Revoke => Some(action.clone()),
    };
    table.finish();
    Some(FenceStep { action: action?, service: service?, token_file: token_file?.into(), server, region })
}

fn firewall(value: &Value<'_>) -> Option<FenceAction> {
    let id = if value.is_number() { value.number(1..=i64::MAX)?.to_string() } else { value.text()?.into() };
    if !is_identifier(&id) {
        value.complain("expected a firewall id, as shown by the provider");
    }
    Some(FenceAction::Firewall(id))
}

fn until(value: &Value<'_>) -> Option<u64> {
    let text = value.text()?;
    let unix_ms = midnight(text);
    if unix_ms.is_none() {
        value.complain(format!(
            "{text:?} is not a date between 1970 and 2999; write for example {UNTIL_EXAMPLE}"
        ));
    }
    unix_ms
}

pub(crate) fn write(policy: &FencePolicy) -> String {
    let mut lines = Lines::under("[fence]");
    if !policy.command.is_empty() {
        lines.set("exec", list(&policy.command));
    }
    if !policy.by.is_empty() {
        lines.set("by", names(policy.by.iter()));
    }
    let mut accounts = BTreeMap::<_, Vec<_>>::new();
    for FenceStep { action, service, token_file, server, region } in &policy.steps {
        let id = if let FenceAction::Firewall(id) = action { Some(id) } else { None };
        let more = [("server", server.as_ref()), ("region", region.as_ref()), ("id", id)];
        accounts.entry(action.key()).or_default().push(account(service, token_file, &more));
    }
    for (action, accounts) in accounts {
        lines.set(action, format!("[{}]", accounts.join(", ")));
    }
    lines.set("nodes", policy.nodes_max);
    lines.set("until", quoted(&day(policy.until_unix_ms)));
    lines.0
}
