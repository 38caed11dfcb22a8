//! Reads and writes `[integrity]`.

use crate::files::document::{Table, Value};
use crate::files::site_file::toml_text::{Lines, list};
use stead_proto::features::integrity::spec::IntegrityPolicy;

pub(crate) fn read(table: &Table<'_>) -> IntegrityPolicy {
    let paths = |key| {
        let paths =
            table.get(key).and_then(|value: Value<'_>| value.texts("[\"/etc/nginx\"]")).unwrap_or_default();
        paths.iter().map(|path| path.trim().trim_end_matches('/').into()).collect()
    };
    let enabled = table.get("enabled").and_then(|value| value.flag()).unwrap_or(true);
    let policy = IntegrityPolicy { enabled, watch: paths("watch"), ignore: paths("ignore") };
    table.finish();
    policy
}

/// `None` for the default.
pub(crate) fn write(policy: &IntegrityPolicy) -> Option<String> {
    let mut lines = Lines::under("[integrity]");
    lines.set("enabled", policy.enabled);
    lines.set("watch", list(&policy.watch));
    lines.set("ignore", list(&policy.ignore));
    (*policy != IntegrityPolicy::default()).then_some(lines.0)
}
