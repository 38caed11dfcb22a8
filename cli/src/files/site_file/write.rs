//! Generates a `site.toml` for site versions whose source file was not stored.
//!
//! **Invariant.** The output parses to the same site.

use super::guard::rate_text;
use crate::files::document::ms_text;
use crate::words::day;
use std::collections::BTreeMap;
use std::fmt::Write;
use stead_proto::dns::Dns;
use stead_proto::fence::{FenceAction, FencePolicy, FenceStep};
use stead_proto::floating_ip::FloatingIp;
use stead_proto::guard::{Allowed, GuardPolicy};
use stead_proto::id::Name;
use stead_proto::notify::{Channel, Secret, Security, Style};
use stead_proto::service::{Check, Restart, RestartHow, Service};
use stead_proto::site::backup::{BackupSpec, Keep, Proof};
use stead_proto::site::certificate::{CertificateSpec, Reload};
use stead_proto::site::configuration::ConfigurationSpec;
use stead_proto::site::database::{DatabaseSpec, Installation};
use stead_proto::site::files::{FilesKind, FilesSpec};
use stead_proto::site::integrity::IntegrityPolicy;
use stead_proto::site::public::{AbuseSpec, StatusPageSpec};
use stead_proto::site::rebuild::{RebuildPolicy, ServerSource, ServerTemplate};
use stead_proto::site::{Driver, EndpointSpec, Site};

#[must_use]
pub fn write(site: &Site) -> String {
    let mut sections: Vec<String> = site.services.values().map(service).collect();
    sections.extend(site.endpoints.iter().map(|(name, spec)| endpoint(name, spec)));
    sections.extend(site.certificates.iter().map(|(name, spec)| certificate(name, spec)));
    sections.extend(site.databases.iter().map(|(name, spec)| database(name, spec)));
    sections.extend(site.files.iter().map(|(name, spec)| files(name, spec)));
    sections.extend(site.backups.iter().map(|(name, spec)| backup(name, spec)));
    let charter = &site.charter;
    let mut lines = Lines::under("[charter]");
    lines.set("demote_after", quoted(&ms_text(charter.demote_after_ms)));
    lines.set("promote_after", quoted(&ms_text(charter.promote_after_ms)));
    lines.set("voters_min", charter.voters_min);
    lines.set("pair", charter.pair);
    lines.set("isolate", charter.isolate);
    if let Some(endpoint) = &charter.tiebreaker {
        lines.set("tiebreaker", quoted(endpoint.as_str()));
    }
    sections.push(lines.0);
    sections.push(guard(&site.guard));
    let mut lines = Lines::under("[watch]");
    lines.set("ssh_port", site.watch.ssh_port);
    if let Some(user) = &site.watch.login {
        lines.set("login", quoted(user));
    }
    if !site.watch.ports.is_empty() {
        lines.set("ports", list(&Vec::from_iter(site.watch.ports.iter().map(ToString::to_string))));
    }
    sections.push(lines.0);
    if let Some(firewall) = &site.firewall {
        let mut lines = Lines::under("[firewall]");
        lines.set("allow", list(&Vec::from_iter(firewall.allow.iter().map(ToString::to_string))));
        lines.set("ban", firewall.ban);
        sections.push(lines.0);
    }
    if site.integrity != IntegrityPolicy::default() {
        let mut lines = Lines::under("[integrity]");
        lines.set("enabled", site.integrity.enabled);
        lines.set("watch", list(&site.integrity.watch));
        lines.set("ignore", list(&site.integrity.ignore));
        sections.push(lines.0);
    }
    sections.extend(site.fence.as_ref().map(fence));
    sections.extend(site.notify.iter().map(|(name, channel)| notify(name, channel)));
    sections.extend(site.configuration.iter().map(|(name, spec)| configuration(name, spec)));
    sections.extend(site.rebuild.as_deref().map(rebuild));
    sections.extend(site.status.as_deref().map(status));
    sections.extend(site.abuse.as_deref().map(abuse));
    sections.join("\n")
}

struct Lines(String);

impl Lines {
    fn under(heading: &str) -> Self {
        Self(format!("{heading}\n"))
    }

    fn set(&mut self, key: &str, value: impl std::fmt::Display) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "{key} = {value}");
    }

    /// Sets the keys that have a text.
    fn set_texts<const N: usize>(&mut self, all: [(&str, Option<&String>); N]) {
        for (key, text) in all {
            text.iter().for_each(|text| self.set(key, quoted(text)));
        }
    }
}

fn service(service: &Service) -> String {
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

fn endpoint(name: &Name, spec: &EndpointSpec) -> String {
    let mut lines = Lines::under(&format!("[endpoint.{}]", key(name)));
    if !matches!(spec.driver, Driver::Dns(_)) {
        lines.set("address", quoted(&spec.address.to_string()));
    }
    let ports: Vec<String> = spec.ports.iter().map(u16::to_string).collect();
    lines.set("ports", format!("[{}]", ports.join(", ")));
    if let Some(host) = &spec.host {
        lines.set("host", quoted(host));
    }
    lines.set("services", names(spec.services.iter()));
    match &spec.driver {
        Driver::Vip => lines.set("driver", quoted("vip")),
        Driver::Exec(command) => lines.set("exec", list(command)),
        Driver::FloatingIp(FloatingIp { service, token_file, server, dns: name, region }) => {
            lines.set(
                "floating-ip",
                account(service, token_file, &[("server", server.as_ref()), ("region", region.as_ref())]),
            );
            name.iter().for_each(|name| lines.set("dns", dns(name)));
        }
        Driver::Dns(name) => {
            lines.set("dns", dns(name));
            lines.set("forward", spec.forward.is_some());
        }
    }
    if let Some(forward) = &spec.forward {
        lines.set("serve", quoted(forward.serve.as_str()));
        lines.set("connections_per_visitor", forward.visitor_connections_max);
        forward.proxy_protocol.iter().for_each(|(port, to)| lines.set(&format!("proxy_protocol.{port}"), to));
    }
    lines.set("lease", quoted(&ms_text(spec.lease_ms)));
    lines.set("prefer", names(spec.prefer.iter()));
    lines.0.push_str(&format!("\n[endpoint.{}.holding]\n", key(name)));
    lines.set("title", quoted(&spec.holding.title));
    lines.set("message", quoted(&spec.holding.message));
    lines.set("retry_after", quoted(&format!("{}s", spec.holding.retry_after_s)));
    lines.set_texts([("language", spec.holding.language.as_ref())]);
    for (language, text) in &spec.holding.translations {
        let (title, message) = (quoted(&text.title), quoted(&text.message));
        lines.set(&format!("in.{language}"), format!("{{ title = {title}, message = {message} }}"));
    }
    lines.0
}

fn certificate(name: &Name, spec: &CertificateSpec) -> String {
    let mut lines = Lines::under(&format!("[certificate.{}]", key(name)));
    lines.set("names", list(&Vec::from_iter(spec.names.iter().cloned())));
    lines.set("dns", dns(&spec.dns));
    lines.set("ca", quoted(&spec.ca));
    let CertificateSpec { ca_root_file, directory, group, .. } = spec;
    lines.set_texts([
        ("ca_root_file", ca_root_file.as_ref()),
        ("directory", directory.as_ref()),
        ("group", group.as_ref()),
    ]);
    spec.reload.iter().for_each(|how| lines.set("reload", reload(how)));
    lines.0
}

fn reload(reload: &Reload) -> String {
    match reload {
        Reload::Unit(unit) => format!("{{ unit = {} }}", quoted(unit)),
        Reload::Command(command) => format!("{{ command = {} }}", list(command)),
    }
}

fn configuration(name: &Name, spec: &ConfigurationSpec) -> String {
    let mut lines = Lines::under(&format!("[files.{}]", key(name)));
    let (git, revision) = spec.origin.git.as_ref().map(|(url, revision)| (url, revision)).unzip();
    lines.set_texts([
        ("from", Some(&spec.origin.directory)),
        ("git", git),
        ("revision", revision),
        ("path", spec.path.as_ref()),
    ]);
    spec.reload.iter().for_each(|how| lines.set("reload", reload(how)));
    lines.0
}

fn rebuild(policy: &RebuildPolicy) -> String {
    let mut lines = Lines::under("[rebuild]");
    lines.set("by", quoted(policy.by.as_str()));
    lines.set("after", quoted(&ms_text(policy.after_ms)));
    lines.set("servers", policy.servers_max);
    server_source(&mut lines, &policy.source);
    let (url, sha256) = policy.package.as_ref().map(|it| (&it.url, &it.sha256)).unzip();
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

fn status(spec: &StatusPageSpec) -> String {
    let mut lines = Lines::under("[status]");
    lines.set("port", spec.port);
    lines.set_texts([("title", Some(&spec.title)), ("message", Some(&spec.message))]);
    lines.set("publish", list(&spec.publish));
    lines.0
}

fn abuse(spec: &AbuseSpec) -> String {
    let mut lines = Lines::under("[abuse]");
    let (to, via) = spec.mail.as_ref().map(|(to, via)| (to, via.to_string())).unzip();
    lines.set_texts([
        ("name", Some(&spec.name)),
        ("contact", Some(&spec.contact)),
        ("to", to),
        ("via", via.as_ref()),
    ]);
    lines.0
}

fn database(name: &Name, spec: &DatabaseSpec) -> String {
    let mut lines = Lines::under(&format!("[database.{}]", key(name)));
    lines.set("on", names(spec.on.iter()));
    match &spec.installation {
        Installation::Unit(unit) => lines.set("unit", quoted(unit)),
        Installation::MySql => lines.set("unit", quoted(stead_proto::site::database::MYSQL_UNIT)),
        Installation::Container(name) => lines.set("container", quoted(name)),
        Installation::Directory { data, programs } => {
            lines.set("directory", quoted(data));
            lines.set("programs", quoted(programs));
        }
    }
    lines.set("port", spec.port);
    lines.set("alone", quoted(spec.alone.as_str()));
    lines.set("patience", quoted(&ms_text(spec.patience_ms)));
    spec.endpoint.iter().for_each(|endpoint| lines.set("endpoint", quoted(endpoint.as_str())));
    lines.0
}

fn files(name: &Name, spec: &FilesSpec) -> String {
    let mut lines = Lines::under(&format!("[files.{}]", key(name)));
    lines.set("on", names(spec.on.iter()));
    match &spec.kind {
        FilesKind::Directory => lines.set("path", quoted(&spec.path)),
        FilesKind::Sqlite { endpoint } => {
            lines.set("sqlite", quoted(&spec.path));
            lines.set("endpoint", quoted(endpoint.as_str()));
        }
    }
    lines.set("every", quoted(&ms_text(spec.every_ms)));
    lines.0
}

fn backup(name: &Name, spec: &BackupSpec) -> String {
    let mut lines = Lines::under(&format!("[backup.{}]", key(name)));
    lines.set("of", quoted(spec.of.as_str()));
    lines.set(
        "to",
        list(&Vec::from_iter(spec.servers.iter().map(Name::to_string).chain(spec.locations.clone()))),
    );
    lines.set("every", quoted(&ms_text(spec.every_ms)));
    let Keep { within_ms, daily, monthly } = spec.keep;
    lines.set(
        "keep",
        format!("{{ within = \"{}\", daily = {daily}, monthly = {monthly} }}", ms_text(within_ms)),
    );
    if spec.point_in_time_ms > 0 {
        lines.set("point_in_time", quoted(&ms_text(spec.point_in_time_ms)));
    }
    lines.set("directory", quoted(&spec.directory));
    lines.set("password_file", quoted(&spec.password_file));
    spec.credentials_file.iter().for_each(|file| lines.set("credentials_file", quoted(file)));
    let Proof { on, at_minute, database, query, least } = &spec.proof;
    lines.set("prove.on", names(on.iter()));
    lines.set("prove.at", format!("\"{:02}:{:02}\"", at_minute / 60, at_minute % 60));
    lines.set("prove.database", quoted(database));
    query.iter().for_each(|query| lines.set("prove.query", quoted(query)));
    lines.set("prove.least", least);
    lines.0
}

fn dns(Dns { service, zone, ttl_s, token_file, server }: &Dns) -> String {
    let [service, zone, token_file] = [service, zone, token_file].map(|text| quoted(text));
    let (ttl, server) = (quoted(&format!("{ttl_s}s")), server.as_deref().map(quoted));
    let server = server.map(|server| format!(", server = {server}")).unwrap_or_default();
    format!("{{ service = {service}, zone = {zone}, ttl = {ttl}, token_file = {token_file}{server} }}")
}

fn account(service: &str, token_file: &str, more: &[(&str, Option<&String>)]) -> String {
    let more: String =
        more.iter().filter_map(|(key, value)| Some(format!(", {key} = {}", quoted((*value)?)))).collect();
    format!("{{ service = {}, token_file = {}{more} }}", quoted(service), quoted(token_file))
}

fn fence(policy: &FencePolicy) -> String {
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

fn notify(name: &Name, channel: &Channel) -> String {
    let mut lines = Lines::under(&format!("[notify.{}]", key(name)));
    let secret = |lines: &mut Lines, key: &str, secret: &Secret| match secret {
        Secret::Here(text) => lines.set(key, quoted(text)),
        Secret::File(path) => lines.set(&format!("{key}_file"), quoted(path)),
    };
    match channel {
        Channel::Webhook { url, style } => {
            secret(&mut lines, "webhook", url);
            let word = match style {
                Style::Json => "json",
                Style::Ntfy => "ntfy",
                Style::Slack => "slack",
                Style::Discord => "discord",
                Style::Telegram(chat) => {
                    lines.set("chat", quoted(chat));
                    "telegram"
                }
            };
            lines.set("style", quoted(word));
        }
        Channel::Mail { server, security, login, from, to } => {
            lines.set("mail", list(to));
            lines.set("from", quoted(from));
            lines.set("server", quoted(server));
            let word = match security {
                Security::Tls => "tls",
                Security::StartTls => "starttls",
                Security::None => "none",
            };
            lines.set("security", quoted(word));
            if let Some((user, password)) = login {
                lines.set("user", quoted(user));
                secret(&mut lines, "password", password);
            }
        }
    }
    lines.0
}

fn guard(policy: &GuardPolicy) -> String {
    let mut lines = Lines::under("[guard]");
    let rate = |rate| quoted(&rate_text(rate));
    lines.set("limit", rate(policy.limit));
    lines.set("ceiling", policy.ceiling.map_or_else(|| quoted("none"), rate));
    lines.set("licence", quoted(&ms_text(policy.licence_ms)));
    lines.set("renew", quoted(&ms_text(policy.renew_every_ms)));
    let entry = |allowed: &Allowed| {
        let port = allowed.port.map(|port| format!(", port = {port}")).unwrap_or_default();
        let to = quoted(&allowed.to.to_string());
        format!("\n  {{ to = {to}{port}, rate = {} }},", rate(allowed.rate))
    };
    let entries: String = policy.allowed.iter().map(entry).collect();
    lines.set("allow", if entries.is_empty() { "[]".into() } else { format!("[{entries}\n]") });
    let friends: Vec<String> = policy.friends.iter().map(ToString::to_string).collect();
    lines.set("friends", list(&friends));
    lines.0
}

fn names<'n>(names: impl Iterator<Item = &'n Name>) -> String {
    list(&names.map(ToString::to_string).collect::<Vec<_>>())
}

fn list(texts: &[String]) -> String {
    let quoted: Vec<String> = texts.iter().map(|text| quoted(text)).collect();
    format!("[{}]", quoted.join(", "))
}

fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

/// Quotes a name that contains dots, which TOML would read as nested keys.
fn key(name: &Name) -> String {
    if name.as_str().contains('.') { quoted(name.as_str()) } else { name.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::site_file::SiteFile;

    #[test]
    fn a_generated_file_parses_to_the_same_site() {
        let example = include_str!("example.toml").replace("[service.queue]", "[service.\"queue.v2\"]");
        let example = example.replace("[\"queue\"]", "[\"queue.v2\"]");
        let site = SiteFile::parse("site.toml", &example).unwrap().site;
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
        assert_eq!(SiteFile::parse("again.toml", &write(&Site::default())).unwrap().site, Site::default());
    }
}
