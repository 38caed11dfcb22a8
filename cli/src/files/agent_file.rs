//! Parses `agent.toml`, the local configuration of one agent.
//!
//! **Invariant.** Relative paths are relative to the file, never to the working directory.

use crate::document::{Document, Problem, Table, Value};
use crate::uplink;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use stead_node::base::config::Config;
use stead_proto::codec::versions::MeshVersion;
use stead_proto::id::Name;
use stead_proto::limits::ADDRESSES_MAX;
use stead_proto::readiness::ReadyWhen;
use stead_proto::time::Span;

/// The default UDP port for all mesh traffic.
pub const PORT: u16 = 7832;
/// The default directory of the store.
pub const DATA_DIR: &str = "/var/lib/stead";
/// The default directory of the agent's socket.
pub const RUN_DIR: &str = "/run/stead";
/// The default interval between a leader's heartbeats.
pub const HEARTBEAT_MS: u32 = 250;
/// The default election timeout.
pub const ELECTION_TIMEOUT_MS: u32 = 1_000;
/// The upper bound of `mesh_version.after`: 30 days.
const MESH_VERSION_AFTER_MS_MAX: u32 = 30 * 86_400_000;
/// The minimum number of heartbeats per election timeout, so that one lost packet triggers no election.
const HEARTBEATS_PER_TIMEOUT: u32 = 3;

/// Reads the file at `path`. `create` is true on the node's first start.
///
/// # Errors
/// All problems in the file.
pub fn load(path: &Path, create: bool) -> Result<Config, Vec<Problem>> {
    let text = crate::file::read_text(path)?;
    let base = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    parse(&path.display().to_string(), base, &text, create)
}

/// Parses `text`. Problems refer to `file`; relative paths are resolved against `base`.
///
/// # Errors
/// All problems in the text.
pub fn parse(file: &str, base: &Path, text: &str, create: bool) -> Result<Config, Vec<Problem>> {
    let document = Document::parse(file, text);
    let config = read(&document.root(), base, create);
    match (config, document.finish().0) {
        (Some(config), problems) if problems.is_empty() => Ok(config),
        (_, problems) => Err(problems),
    }
}

fn read(root: &Table<'_>, base: &Path, create: bool) -> Option<Config> {
    let name = root.require("name", "\"a\"").and_then(|value| value.parse::<Name>("name", "\"a\""));
    let path = |key, default: &str| {
        let given = root.get(key).map(|value: Value<'_>| value.text());
        match given {
            Some(text) => text.map(|text| base.join(text)),
            None => Some(base.join(default)),
        }
    };
    let (data_dir, run_dir) = (path("data", DATA_DIR), path("run", RUN_DIR));
    let (key_file, genesis_file) = (path("key", "node.key"), path("genesis", "genesis.bin"));
    let roster_file = match root.get("roster") {
        Some(value) => value.text().map(|text| Some(base.join(text))),
        None => Some(None),
    };
    let everywhere = SocketAddr::from((Ipv6Addr::UNSPECIFIED, PORT));
    let listen = match root.get("listen") {
        Some(value) => value.parse("address and port", "\"[::]:7832\""),
        None => Some(everywhere),
    };
    let uplink = uplink(root);
    let gate = root.get("gate").map(|value| value.text().map(String::from));
    let ms = |key, default| match root.get(key) {
        Some(value) => value.ms(10..=60_000, "100ms"),
        None => Some(default),
    };
    let (heartbeat, election) = (ms("heartbeat", HEARTBEAT_MS), ms("election_timeout", ELECTION_TIMEOUT_MS));
    if let (Some(heartbeat), Some(election)) = (heartbeat, election)
        && heartbeat.saturating_mul(HEARTBEATS_PER_TIMEOUT) > election
    {
        root.complain(
            "election_timeout",
            format!(
                "{election} ms is too short; it must cover at least {HEARTBEATS_PER_TIMEOUT} heartbeats \
                 of {heartbeat} ms"
            ),
        );
    }
    let realtime = root.get("realtime").map_or(Some(true), |value| value.flag());
    let metrics = root.get("metrics").and_then(|value| value.table()).map(metrics);
    let traces = root.get("traces").and_then(|value| value.table()).map(|table| traces(&table));
    let ready_when = root.get("mesh_version").and_then(|value| value.table()).map(|table| ready_when(&table));
    let public =
        root.get("public").and_then(|value| value.parse_all::<IpAddr>("address", "[\"203.0.113.7\"]"));
    let peers = root.get("peers").and_then(|value| value.table()).map(peers).unwrap_or_default();
    root.finish();
    Some(Config {
        name: name?,
        data_dir: data_dir?,
        run_dir: run_dir?,
        key_file: key_file?,
        genesis_file: genesis_file?,
        roster_file: roster_file?,
        listen: listen?,
        uplink: uplink?,
        peers,
        public: public.unwrap_or_default(),
        gate: gate.flatten(),
        heartbeat: Duration::from_millis(heartbeat?.into()),
        election_timeout: Duration::from_millis(election?.into()),
        realtime: realtime?,
        metrics: metrics.flatten(),
        traces: traces.flatten(),
        ready_when: ready_when.unwrap_or_default(),
        create,
        first_start: None,
    })
}

/// The configured interface, or else the interface of the default route.
fn uplink(root: &Table<'_>) -> Option<String> {
    if let Some(value) = root.get("uplink") {
        let text = value.text()?;
        let fits = !text.is_empty() && text.len() <= uplink::NAME_BYTES_MAX && !text.contains(['/', ' ']);
        if !fits {
            value.complain(format!(
                "{text:?} is not a valid interface name; write for example \"eth0\" (see `ip link`)"
            ));
        }
        return fits.then(|| text.into());
    }
    let found = uplink::of_default_route();
    if found.is_none() {
        root.complain(
            "uplink",
            "is missing, and this machine has no default route; write for example \"eth0\"",
        );
    }
    found
}

/// The metrics address. It must be loopback: metrics reveal holders and faults without authentication.
fn metrics(table: Table<'_>) -> Option<SocketAddr> {
    const EXAMPLE: &str = "\"127.0.0.1:7833\"";
    let value = table.require("listen", EXAMPLE);
    let listen = value.as_ref().and_then(|value| value.parse::<SocketAddr>("address and port", EXAMPLE));
    table.finish();
    let is_outside = listen.filter(|listen| !listen.ip().to_canonical().is_loopback());
    if let (Some(outside), Some(value)) = (is_outside, value) {
        value.complain(format!(
            "{outside} can be reached from outside and would expose this server's state; write {EXAMPLE} \
             and forward the metrics with a local collector, or run `stead metrics` on another machine"
        ));
    }
    listen
}

/// The URL of the trace collector.
fn traces(table: &Table<'_>) -> Option<String> {
    const EXAMPLE: &str = "\"http://127.0.0.1:4318\"";
    let value = table.require("otlp", EXAMPLE);
    table.finish();
    let value = value?;
    let url = value.text()?.trim_end_matches('/');
    let host = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    let fits = host.is_some_and(|host| !host.is_empty() && !host.contains(char::is_whitespace));
    if !fits {
        value.complain(format!("{url:?} is not an OTLP/HTTP collector URL; write for example {EXAMPLE}"));
    }
    fits.then(|| url.into())
}

/// The highest mesh version that this server agrees to, and the uptime it needs first. Older releases cannot
/// read what a higher version writes.
fn ready_when(table: &Table<'_>) -> ReadyWhen {
    let default = ReadyWhen::default();
    let max = table.get("max").and_then(|value| value.number(1..=u8::MAX));
    let after = table.get("after").and_then(|value| value.ms(0..=MESH_VERSION_AFTER_MS_MAX, "10min"));
    table.finish();
    ReadyWhen {
        version_max: max.map_or(default.version_max, |max| MeshVersion(max).min(default.version_max)),
        up_for: after.map_or(default.up_for, |ms| Span::from_ms(ms.into())),
    }
}

fn peers(table: Table<'_>) -> BTreeMap<Name, Vec<String>> {
    let mut peers = BTreeMap::new();
    for (name, value) in table.entries() {
        let Some(addresses) = value.list("[\"10.0.0.2:7832\"]") else { continue };
        if addresses.len() > ADDRESSES_MAX {
            value.complain(format!("too many addresses: {}; the limit is {ADDRESSES_MAX}", addresses.len()));
        }
        let addresses: Vec<String> = addresses.iter().filter_map(address).collect();
        match name.parse() {
            Ok(name) => drop(peers.insert(name, addresses)),
            Err(error) => value.complain(format!("{error}")),
        }
    }
    peers
}

/// Parses `host:port`. Host names are not resolved here, but repeatedly at run time.
pub(crate) fn address(value: &Value<'_>) -> Option<String> {
    let text = value.text()?;
    let fits = is_host_and_port(text);
    if !fits {
        value.complain(format!("expected HOST:PORT, got {text:?}; write for example \"10.0.0.2:{PORT}\""));
    }
    fits.then(|| text.into())
}

#[must_use]
pub fn is_host_and_port(text: &str) -> bool {
    if text.parse::<SocketAddr>().is_ok() {
        return true;
    }
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let letters = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    !host.is_empty() && host.chars().all(letters) && port.parse::<u16>().is_ok_and(|port| port > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Config, String> {
        let reported =
            |problems: Vec<Problem>| problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
        parse("agent.toml", Path::new("/etc/stead"), text, false).map_err(reported)
    }

    #[test]
    fn all_errors_of_an_agent_are_reported_at_once_with_their_lines() {
        let text = "nmae = \"a\"\nlisten = \"7832\"\nuplink = \"\"\nheartbeat = 100\nelection_timeout = \"1 week\"\n\
                    realtime = \"yes\"\ndata = 5\n\n[peers]\nb = [\"10.0.0.2\", 7]\nC = [\"x:1\"]\nd = \"x:1\"\n";
        insta::assert_snapshot!(read(text).unwrap_err());
    }

    #[test]
    fn omitted_keys_have_safe_defaults_and_paths_are_relative_to_the_file() {
        let config = read("name = \"a\"\nuplink = \"eth0\"\ndata = \"store\"\n").unwrap();
        assert_eq!(config.data_dir, Path::new("/etc/stead/store"));
        assert_eq!(config.run_dir, Path::new(RUN_DIR));
        assert_eq!(config.key_file, Path::new("/etc/stead/node.key"));
        assert_eq!(config.listen.to_string(), "[::]:7832");
        assert_eq!((config.realtime, config.create, config.gate), (true, false, None));
    }

    #[test]
    fn an_election_timeout_below_three_heartbeats_is_rejected() {
        let error =
            read("name='a'\nuplink='eth0'\nheartbeat='200ms'\nelection_timeout='500ms'\n").unwrap_err();
        insta::assert_snapshot!(error, @"agent.toml:4: election_timeout: 500 ms is too short; it must cover at least 3 heartbeats of 200 ms");
    }

    #[test]
    fn the_mesh_version_can_be_held_back() {
        let with = |text: &str| read(&format!("name='a'\nuplink='eth0'\n[mesh_version]\n{text}"));
        assert_eq!(with("").unwrap().ready_when, ReadyWhen::default());
        let held = with("max = 1\nafter = '1d'\n").unwrap().ready_when;
        assert_eq!(held, ReadyWhen { version_max: MeshVersion(1), up_for: Span::from_ms(86_400_000) });
        assert_eq!(with("max = 200\n").unwrap().ready_when.version_max, MeshVersion::NEWEST);
        assert!(with("max = 0\n").unwrap_err().starts_with("agent.toml:4: mesh_version.max"));
    }

    #[test]
    fn metrics_listen_only_on_loopback() {
        let with = |listen: &str| read(&format!("name='a'\nuplink='eth0'\n[metrics]\nlisten='{listen}'\n"));
        for inside in ["127.0.0.1:7833", "[::1]:7833"] {
            assert_eq!(with(inside).unwrap().metrics, inside.parse().ok());
        }
        for outside in ["0.0.0.0:7833", "10.0.0.1:7833", "[::]:7833", "[::ffff:10.0.0.1]:7833"] {
            insta::allow_duplicates! { insta::assert_snapshot!(with(outside).unwrap_err().replace(outside, "ADDRESS"), @r#"agent.toml:4: metrics.listen: ADDRESS can be reached from outside and would expose this server's state; write "127.0.0.1:7833" and forward the metrics with a local collector, or run `stead metrics` on another machine"#) }
        }
        assert_eq!(read("name='a'\nuplink='eth0'\n").unwrap().metrics, None);
    }

    #[test]
    fn traces_require_an_http_url() {
        let with = |url: &str| read(&format!("name='a'\nuplink='eth0'\n[traces]\notlp='{url}'\n"));
        assert_eq!(with("http://127.0.0.1:4318/").unwrap().traces.as_deref(), Some("http://127.0.0.1:4318"));
        let wrong = ["127.0.0.1:4318", "grpc://127.0.0.1:4317", "http://", "https://a b"];
        insta::assert_snapshot!(wrong.map(|url| with(url).unwrap_err()).join("\n"), @r#"
        agent.toml:4: traces.otlp: "127.0.0.1:4318" is not an OTLP/HTTP collector URL; write for example "http://127.0.0.1:4318"
        agent.toml:4: traces.otlp: "grpc://127.0.0.1:4317" is not an OTLP/HTTP collector URL; write for example "http://127.0.0.1:4318"
        agent.toml:4: traces.otlp: "http:" is not an OTLP/HTTP collector URL; write for example "http://127.0.0.1:4318"
        agent.toml:4: traces.otlp: "https://a b" is not an OTLP/HTTP collector URL; write for example "http://127.0.0.1:4318"
        "#);
        assert_eq!(read("name='a'\nuplink='eth0'\n").unwrap().traces, None);
    }
}
