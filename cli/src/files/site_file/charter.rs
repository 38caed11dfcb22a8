//! Reads and writes `[charter]`.

use super::toml_text::{Lines, quoted};
use crate::document::{Table, Value};
use crate::files::document::ms_text;
use stead_proto::limits::VOTERS_MAX;
use stead_proto::site::MembershipPolicy;

pub(super) fn read(table: Table<'_>) -> MembershipPolicy {
    let mut charter = MembershipPolicy::default();
    let time = |key| table.get(key).and_then(|value: Value<'_>| value.ms(0..=u32::MAX, "10m"));
    if let Some(ms) = time("demote_after") {
        charter.demote_after_ms = ms;
    }
    if let Some(ms) = time("promote_after") {
        charter.promote_after_ms = ms;
    }
    let voters_max = u8::try_from(VOTERS_MAX).unwrap_or(u8::MAX);
    if let Some(voters) = table.get("voters_min").and_then(|value| value.number(1..=voters_max)) {
        charter.voters_min = voters;
    }
    if let Some(pair) = table.get("pair").and_then(|value| value.flag()) {
        charter.pair = pair;
    }
    if let Some(isolate) = table.get("isolate").and_then(|value| value.flag()) {
        charter.isolate = isolate;
    }
    charter.last_server = table.get("last_server").and_then(|value| value.flag()).unwrap_or(false);
    charter.isolate_after_ms = time("isolate_after");
    charter.tiebreaker = table.get("tiebreaker").and_then(|value| value.parse("name", "\"www\""));
    table.finish();
    charter
}

pub(super) fn write(charter: &MembershipPolicy) -> String {
    let mut lines = Lines::under("[charter]");
    lines.set("demote_after", quoted(&ms_text(charter.demote_after_ms)));
    lines.set("promote_after", quoted(&ms_text(charter.promote_after_ms)));
    lines.set("voters_min", charter.voters_min);
    lines.set("pair", charter.pair);
    lines.set("isolate", charter.isolate);
    if charter.last_server {
        lines.set("last_server", true);
    }
    if let Some(ms) = charter.isolate_after_ms {
        lines.set("isolate_after", quoted(&ms_text(ms)));
    }
    if let Some(endpoint) = &charter.tiebreaker {
        lines.set("tiebreaker", quoted(endpoint.as_str()));
    }
    lines.0
}
