//! Reads and writes `[service.NAME]`.

use super::toml_text::{Lines, key, list, quoted};
use crate::features::jobs;
use crate::files::document::{Table, Value, ms_text};
use std::collections::BTreeMap;
use stead_proto::id::Name;
use stead_proto::limits::{
    BACKOFF_MS_MAX, BACKOFF_MS_MIN, CHECK_EVERY_MS_MAX, CHECK_EVERY_MS_MIN, CHECK_STREAK_MAX,
    CHECK_TIMEOUT_MS_MAX, CHECK_TIMEOUT_MS_MIN, PATIENCE_MS_MAX,
};
use stead_proto::service::{Check, Restart, RestartHow, Service, StatusRange};
use stead_proto::site::EndpointSpec;

type Endpoints = BTreeMap<Name, EndpointSpec>;

/// Hosts that mean the local server, including the wildcard addresses that applications print.
const LOCAL_HOSTS: [&str; 5] = ["127.0.0.1", "localhost", "::1", "0.0.0.0", "::"];

const CHECK_EXAMPLE: &str = "{ http = \"http://127.0.0.1:8080/health\" }";
const COMMAND_EXAMPLE: &str = "[\"/usr/local/bin/check\", \"--quick\"]";

/// Invalid values are reported and replaced by placeholders.
pub(crate) fn read(name: Name, table: Table<'_>, endpoints: &Endpoints) -> Service {
    let job = jobs::section::read(&table, endpoints);
    let is_optional =
        table.get("run").is_some_and(|run| run.text().is_none_or(|word| !word.eq_ignore_ascii_case("all")));
    let value = if is_optional { table.get("check") } else { table.require("check", CHECK_EXAMPLE) };
    let mut service = match (value.and_then(|value| check(&value, endpoints)), &job) {
        (None, Some(job)) => jobs::section::without_check(name, job),
        (check, _) => Service::new(name, check.unwrap_or(Check::Tcp { port: 1 })),
    };
    service.job = job;
    if let Some(ms) = ms(&table, "every", CHECK_EVERY_MS_MIN..=CHECK_EVERY_MS_MAX, "100ms") {
        service.every_ms = ms;
    }
    if let Some(ms) = ms(&table, "timeout", CHECK_TIMEOUT_MS_MIN..=CHECK_TIMEOUT_MS_MAX, "500ms") {
        service.timeout_ms = ms;
    }
    if let Some(rise) = table.get("rise").and_then(|value| value.number(1..=CHECK_STREAK_MAX)) {
        service.rise = rise;
    }
    if let Some(fall) = table.get("fall").and_then(|value| value.number(1..=CHECK_STREAK_MAX)) {
        service.fall = fall;
    }
    service.restart = table.get("restart").and_then(|value| restart(value.table()?));
    table.finish();
    service
}

fn ms(
    table: &Table<'_>,
    key: &'static str,
    allowed: std::ops::RangeInclusive<u32>,
    example: &str,
) -> Option<u32> {
    table.get(key).and_then(|value| value.ms(allowed, example))
}

fn check(value: &Value<'_>, endpoints: &Endpoints) -> Option<Check> {
    let table = value.table()?;
    let [http, tcp, exec, unix] = ["http", "tcp", "exec", "unix"].map(|key| table.get(key));
    let host = table.get("host").and_then(|value| value.text().map(String::from));
    let expect = table.get("expect").and_then(|value| statuses(&value));
    if http.is_none() && (host.is_some() || expect.is_some()) {
        value.complain("`host` and `expect` are only used with `http`; remove them");
    }
    let ways = [http.is_some(), tcp.is_some(), exec.is_some(), unix.is_some() && http.is_none()];
    if ways.into_iter().filter(|access| *access).count() != 1 {
        value.complain(format!(
            "needs exactly one of `http`, `tcp`, `exec` and `unix` (or `http` with `unix`); write for \
             example {CHECK_EXAMPLE}"
        ));
    }
    let target = http.and_then(|url| target(&url, endpoints));
    let port = tcp.and_then(|port| port.number(1..=u16::MAX));
    let command = exec.and_then(|command| command.texts(COMMAND_EXAMPLE));
    let socket = unix.and_then(|path| path.text().map(String::from));
    table.finish();
    let http = target.map(|Target { tls, port, path, named }| {
        let (host, socket, expect) = (host.or(named), socket.clone(), expect.unwrap_or_default());
        Check::Http { port, path, host, expect, tls, socket }
    });
    let tcp = port.map(|port| Check::Tcp { port });
    let exec = command.map(|command| Check::Exec { command });
    http.or(tcp).or(exec).or_else(|| socket.map(|path| Check::Socket { path }))
}

/// The parts of a health check URL.
struct Target {
    tls: bool,
    port: u16,
    path: String,
    /// The site's public name or address, if the URL uses it.
    named: Option<String>,
}

/// Parses a URL such as `http://127.0.0.1:8080/health`. Each server checks only itself, so the host must be
/// local or belong to an endpoint.
fn target(url: &Value<'_>, endpoints: &Endpoints) -> Option<Target> {
    const SELF: &str = "each server checks only itself, so write for example";
    let text = url.text()?;
    let Some((host, target)) = split(text) else {
        url.complain(format!("{text:?} is not a valid HTTP URL; {SELF} \"http://127.0.0.1:8080/health\""));
        return None;
    };
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    let is_here = LOCAL_HOSTS.iter().any(|own| bare.eq_ignore_ascii_case(own));
    let is_ours = endpoints.values().any(|spec| {
        let named = spec.hosts().any(|name| name.eq_ignore_ascii_case(host));
        named || bare.parse() == Ok(spec.address)
    });
    if !is_here && !is_ours {
        let Target { tls, port, path, .. } = &target;
        let scheme = if *tls { "https" } else { "http" };
        let write = format!("{{ http = \"{scheme}://127.0.0.1:{port}{path}\", host = \"{host}\" }}");
        url.complain(format!("{text:?} may point to another machine; {SELF} {write}"));
        return None;
    }
    Some(Target { named: (!is_here).then(|| host.into()), ..target })
}

/// Splits a URL into its host and the rest.
fn split(text: &str) -> Option<(&str, Target)> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    let tls = scheme.eq_ignore_ascii_case("https");
    if !tls && !scheme.eq_ignore_ascii_case("http") {
        return None;
    }
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let with_port = authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'));
    let (host, port) = with_port.unwrap_or((authority, if tls { "443" } else { "80" }));
    let port = port.parse::<u16>().ok().filter(|port| *port > 0)?;
    let path = if path.starts_with('/') { path.into() } else { format!("/{path}") };
    (!host.is_empty()).then_some((host, Target { tls, port, path, named: None }))
}

fn statuses(value: &Value<'_>) -> Option<StatusRange> {
    if value.is_number() {
        let status = value.number(100..=599_u16)?;
        return Some(StatusRange { from: status, to: status });
    }
    let items = value.list("[200, 399]")?;
    let numbers: Vec<u16> = items.iter().filter_map(|item| item.number(100..=599_u16)).collect();
    match (items.as_slice(), numbers.as_slice()) {
        ([_, _], [from, to]) => Some(StatusRange { from: *from, to: *to }),
        ([_, _], _) => None,
        _ => {
            value.complain("expected one status, such as 200, or a range, such as [200, 399]");
            None
        }
    }
}

fn restart(table: Table<'_>) -> Option<Restart> {
    let (unit, command) = (table.get("unit"), table.get("command"));
    let how = match (unit, command) {
        (Some(unit), None) => unit.text().map(|unit| RestartHow::Unit(unit.into())),
        (None, Some(command)) => command.texts("[\"/usr/bin/myapp\"]").map(RestartHow::Command),
        (Some(_), Some(_)) | (None, None) => {
            table.complain(
                "",
                "needs exactly one of `unit` and `command`; write for example { unit = \
                     \"nginx.service\" }",
            );
            None
        }
    };
    let patience = ms(&table, "patience", 0..=PATIENCE_MS_MAX, "150ms");
    let backoff_min = ms(&table, "backoff_min", BACKOFF_MS_MIN..=BACKOFF_MS_MAX, "1s");
    let backoff_max = ms(&table, "backoff_max", BACKOFF_MS_MIN..=BACKOFF_MS_MAX, "5m");
    table.finish();
    let mut restart = Restart::new(how?);
    restart.patience_ms = patience.unwrap_or(restart.patience_ms);
    restart.backoff_ms_min = backoff_min.unwrap_or(restart.backoff_ms_min);
    restart.backoff_ms_max = backoff_max.unwrap_or(restart.backoff_ms_max.max(restart.backoff_ms_min));
    Some(restart)
}

pub(crate) fn write(service: &Service) -> String {
    let mut lines = Lines::under(&format!("[service.{}]", key(&service.name)));
    let check = match &service.check {
        Check::Http { port, path, host, expect, tls, socket } => {
            let more = |key, text: &Option<String>| {
                text.as_ref().map(|text| format!(", {key} = {}", quoted(text))).unwrap_or_default()
            };
            let (host, socket) = (more("host", host), more("unix", socket));
            let scheme = if *tls { "https" } else { "http" };
            let url = quoted(&format!("{scheme}://127.0.0.1:{port}{path}"));
            format!("{{ http = {url}{socket}{host}, expect = [{}, {}] }}", expect.from, expect.to)
        }
        Check::Tcp { port } => format!("{{ tcp = {port} }}"),
        Check::Exec { command } => format!("{{ exec = {} }}", list(command)),
        Check::Socket { path } => format!("{{ unix = {} }}", quoted(path)),
    };
    service.job.iter().for_each(|job| jobs::section::write(&mut lines, job));
    lines.set("check", check);
    lines.set("every", quoted(&ms_text(service.every_ms)));
    lines.set("timeout", quoted(&ms_text(service.timeout_ms)));
    lines.set("rise", service.rise);
    lines.set("fall", service.fall);
    if let Some(Restart { how, patience_ms, backoff_ms_min, backoff_ms_max }) = &service.restart {
        let how = match how {
            RestartHow::Unit(unit) => format!("unit = {}", quoted(unit)),
            RestartHow::Command(command) => format!("command = {}", list(command)),
        };
        let [patience, min, max] =
            [patience_ms, backoff_ms_min, backoff_ms_max].map(|ms| quoted(&ms_text(*ms)));
        let value = format!("{{ {how}, patience = {patience}, backoff_min = {min}, backoff_max = {max} }}");
        lines.set("restart", value);
    }
    lines.0
}

#[cfg(test)]
mod tests {
    use crate::files::site_file::SiteFile;
    use stead_proto::service::Check;

    /// Parses `check` for a site at 192.0.2.100 and `www.example.org`.
    fn read(check: &str) -> Result<Check, String> {
        let text = format!(
            "[service.web]\ncheck = {check}\n[endpoint.www]\naddress = [\"192.0.2.100\"]\nhost = \"www.example.org\"\nports = [80]\n"
        );
        let file = SiteFile::parse("site.toml", &text).map_err(|problems| problems[0].text.clone())?;
        Ok(file.site.services.into_values().next().unwrap().check)
    }

    #[test]
    fn a_check_accepts_every_name_of_the_local_server() {
        let of = |port, path: &str, name: Option<&str>, has_tls| {
            let mut check = Check::http(port, path);
            if let Check::Http { host, tls, .. } = &mut check {
                (*host, *tls) = (name.map(Into::into), has_tls);
            }
            check
        };
        for (url, check) in [
            ("http://127.0.0.1:8080/health", of(8080, "/health", None, false)),
            ("HTTP://Localhost:3000", of(3000, "/", None, false)),
            ("localhost:3000/up?deep=1", of(3000, "/up?deep=1", None, false)),
            ("http://0.0.0.0:8000/", of(8000, "/", None, false)),
            ("http://[::1]?x", of(80, "/?x", None, false)),
            ("https://[::1]:8443/", of(8443, "/", None, true)),
            ("https://localhost/", of(443, "/", None, true)),
            ("http://192.0.2.100/", of(80, "/", Some("192.0.2.100"), false)),
            ("https://WWW.example.org/a", of(443, "/a", Some("WWW.example.org"), true)),
        ] {
            assert_eq!(read(&format!("{{ http = \"{url}\" }}")), Ok(check), "{url}");
        }
    }

    #[test]
    fn a_check_of_another_machine_is_rejected_with_a_suggestion() {
        let actual = read("{ http = \"https://example.net/up\" }").unwrap_err();
        insta::assert_snapshot!(actual, @r#""https://example.net/up" may point to another machine; each server checks only itself, so write for example { http = "https://127.0.0.1:443/up", host = "example.net" }"#);
        let wrong =
            ["ftp://localhost/", "http://", "http://:80/", "http://localhost:http/", "unix:/run/app.sock"];
        insta::assert_snapshot!(wrong.map(|url| read(&format!("{{ http = \"{url}\" }}")).unwrap_err()).join("\n"), @r#"
        "ftp://localhost/" is not a valid HTTP URL; each server checks only itself, so write for example "http://127.0.0.1:8080/health"
        "http://" is not a valid HTTP URL; each server checks only itself, so write for example "http://127.0.0.1:8080/health"
        "http://:80/" is not a valid HTTP URL; each server checks only itself, so write for example "http://127.0.0.1:8080/health"
        "http://localhost:http/" is not a valid HTTP URL; each server checks only itself, so write for example "http://127.0.0.1:8080/health"
        "unix:/run/app.sock" is not a valid HTTP URL; each server checks only itself, so write for example "http://127.0.0.1:8080/health"
        "#);
    }

    #[test]
    fn a_unix_socket_is_checked_by_http_or_by_connecting() {
        let open = read("{ unix = \"/run/mysqld/mysqld.sock\" }");
        assert_eq!(open, Ok(Check::Socket { path: "/run/mysqld/mysqld.sock".into() }));
        let page = read("{ http = \"http://localhost/up\", unix = \"/run/app.sock\" }").unwrap();
        assert!(matches!(page, Check::Http { socket: Some(path), .. } if path == "/run/app.sock"));
        insta::assert_snapshot!(read("{ unix = \"app.sock\" }").unwrap_err(), @r#"write the whole path of a Unix socket such as "/run/app.sock", at most 107 bytes"#);
        insta::assert_snapshot!(read("{ unix = \"/run/a\", tcp = 80 }").unwrap_err(), @r#"needs exactly one of `http`, `tcp`, `exec` and `unix` (or `http` with `unix`); write for example { http = "http://127.0.0.1:8080/health" }"#);
    }
}
