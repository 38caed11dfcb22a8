//! Reads and writes `[rebuild]`.

use crate::files::document::{Table, Value, ms_text};
use crate::files::site_file::domain::url;
use crate::files::site_file::toml_text::{Lines, list, quoted};
use stead_proto::features::rebuild::spec::{Account, Package, RebuildPolicy, ServerSource, ServerTemplate};
use stead_proto::limits::REBUILD_AFTER_MS;

/// Longer than a reboot or most maintenance of a provider.
const AFTER_MS_DEFAULT: u32 = 3_600_000;
const SERVERS_DEFAULT: u8 = 2;

/// `None` if a key is missing or invalid. That is reported.
pub(crate) fn read(table: &Table<'_>) -> Option<RebuildPolicy> {
    let by = table.require("by", "\"tiny\"").and_then(|value| value.parse("server name", "\"tiny\""));
    let own_source = |(name, value): (&str, Value<'_>)| {
        let (name, table) = crate::files::site_file::named(name, &value)?;
        let source = source(&table);
        table.finish();
        Some((name, source?))
    };
    let sources = table.named_tables("for").into_iter().filter_map(own_source).collect();
    let source = source(table);
    let after_ms = table.get("after").and_then(|value| value.ms(REBUILD_AFTER_MS, "1h"));
    let servers_max = table.get("servers").and_then(|value| value.number(0..=u8::MAX));
    let package = table.get("package").and_then(|value| package(&value.table()?));
    let setup = table.get("setup").and_then(|value| value.text()).unwrap_or_default().replace("\r\n", "\n");
    let secrets =
        table.get("secrets").and_then(|value| value.text()).map(|path| path.trim_end_matches('/').into());
    table.finish();
    Some(RebuildPolicy {
        by: by?,
        after_ms: after_ms.unwrap_or(AFTER_MS_DEFAULT),
        servers_max: servers_max.unwrap_or(SERVERS_DEFAULT),
        source: source?,
        package,
        setup,
        secrets,
        sources,
    })
}

fn source(table: &Table<'_>) -> Option<ServerSource> {
    match (table.get("create"), table.get("exec")) {
        (Some(create), None) => create.table().and_then(|table| template(&table)).map(ServerSource::Provider),
        (None, Some(exec)) => exec.texts("[\"/usr/local/bin/rent\"]").map(ServerSource::Exec),
        (Some(_), Some(_)) | (None, None) => {
            table.complain("", "needs either `create`, for Hetzner, DigitalOcean or Vultr, or `exec`");
            None
        }
    }
}

fn template(table: &Table<'_>) -> Option<ServerTemplate> {
    let required = |key, example| table.require(key, example).and_then(|value| name_or_id(&value));
    let (service, token_file) =
        (required("service", "\"hetzner\""), required("token_file", "\"/etc/stead/rebuild.token\""));
    let (region, size) = (required("region", "\"fsn1\""), required("size", "\"cx23\""));
    let image = required("image", "\"debian-13\"");
    let server = table.get("server").and_then(|value| url(&value));
    let ssh_keys = table.get("ssh_keys").and_then(|value| value.list("[\"laptop\"]")).unwrap_or_default();
    let ssh_keys = ssh_keys.iter().filter_map(name_or_id).collect();
    table.finish();
    let account = Account { service: service?.to_ascii_lowercase(), token_file: token_file?, server };
    Some(ServerTemplate { account, region: region?, size: size?, image: image?, ssh_keys })
}

fn package(table: &Table<'_>) -> Option<Package> {
    let url = table.require("url", "\"https://example.org/stead_amd64.deb\"").and_then(|value| value.text());
    let sha256 = table.require("sha256", "\"9f86…\"").and_then(|value| value.text());
    table.finish();
    Some(Package { url: url?.into(), sha256: sha256?.trim().to_ascii_lowercase() })
}

fn name_or_id(value: &Value<'_>) -> Option<String> {
    if value.is_number() {
        value.number(0..=i64::MAX).map(|id| id.to_string())
    } else {
        value.text().map(Into::into)
    }
}

pub(crate) fn write(policy: &RebuildPolicy) -> String {
    let mut lines = Lines::under("[rebuild]");
    lines.set("by", quoted(policy.by.as_str()));
    lines.set("after", quoted(&ms_text(policy.after_ms)));
    lines.set("servers", policy.servers_max);
    server_source(&mut lines, &policy.source);
    let (url, sha256) = policy.package.as_ref().map(|package| (&package.url, &package.sha256)).unzip();
    lines.set_texts([("package.url", url), ("package.sha256", sha256), ("secrets", policy.secrets.as_ref())]);
    lines.set("setup", quoted(&policy.setup));
    for (server, source) in &policy.sources {
        let mut own = Lines::under(&format!("[rebuild.for.{}]", quoted(server.as_str())));
        server_source(&mut own, source);
        lines.0 += &own.0;
    }
    lines.0
}

fn server_source(lines: &mut Lines, source: &ServerSource) {
    match source {
        ServerSource::Exec(command) => lines.set("exec", list(command)),
        ServerSource::Provider(ServerTemplate { account, region, size, image, ssh_keys }) => {
            lines.set_texts([
                ("create.service", Some(&account.service)),
                ("create.token_file", Some(&account.token_file)),
                ("create.server", account.server.as_ref()),
                ("create.region", Some(region)),
                ("create.size", Some(size)),
                ("create.image", Some(image)),
            ]);
            lines.set("create.ssh_keys", list(ssh_keys));
        }
    }
}
