//! Parses `site.toml`, the operator's description of the site.
//!
//! **Invariant.** The site in a [`SiteFile`] passes [`Site::check`]. For an invalid file, all problems are
//! returned at once, each with its line.

mod aliases;
mod charter;
pub(crate) mod domain;
pub(crate) mod endpoint;
pub(crate) mod guard;
pub(crate) mod holding;
pub(crate) mod reload;
mod service;
mod tokens;
pub(crate) mod toml_text;
pub(crate) mod watch;
mod write;

pub use write::write;

use crate::document::{Document, Lines, Problem, Table, Value, ms_text};
use crate::features::{
    absence, abuse, backup, certificates, configuration, database, fence, files, firewall, integrity, notify,
    pages, placement, rebuild, release, status_page,
};
use std::path::Path;
use stead_proto::codec::versions::MeshVersion;
use stead_proto::features::forwarding::Forward;
use stead_proto::id::Name;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::site::{SettingError, Site, lease_mode};

/// Leaves room in the frame for the rest of the operator command.
const TEXT_BYTES_MAX: usize = COMMAND_FRAME_BYTES_MAX / 4;

/// A valid site and its source text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteFile {
    pub site: Site,
    pub text: String,
    pub lines: Lines,
    /// Whether the text has `[tokens]`.
    names_tokens: bool,
}

impl SiteFile {
    /// The file as a mesh of this version takes it. A default that needs a later version is left out, so that a file
    /// that worked before an upgrade still does.
    pub(crate) fn for_mesh(&self, version: MeshVersion) -> Self {
        let mut file = self.clone();
        for spec in file.site.endpoints.values_mut() {
            spec.forward.take_if(|forward| {
                version < stead_proto::features::forwarding::SINCE && *forward == Forward::default()
            });
            if version < lease_mode::SINCE {
                spec.lease_mode = lease_mode::LeaseMode::Fixed;
            }
        }
        file
    }

    /// Reads the file at `path`.
    ///
    /// # Errors
    /// All problems in the file.
    pub fn load(path: &Path) -> Result<Self, Vec<Problem>> {
        let (file, text) = (path.display().to_string(), crate::file::read_text(path)?);
        // A failed export leaves an empty file. Applying it would remove every endpoint.
        if text.lines().all(|line| matches!(line.trim_start().chars().next(), None | Some('#'))) {
            let text =
                "this file is empty, perhaps after a failed export; for a site without endpoints, write \
                 `[charter]`"
                    .into();
            return Err(vec![Problem { file, line: 1, key: String::new(), text }]);
        }
        Self::parse(&file, &text)?.with_configuration(path.parent().unwrap_or(Path::new(".")))
    }

    fn with_configuration(mut self, base: &Path) -> Result<Self, Vec<Problem>> {
        let mut problems = Vec::new();
        for (name, spec) in &mut self.site.configuration {
            match configuration::source::read(&spec.origin, base) {
                Ok(tree) => spec.tree = tree.into(),
                Err(why) => problems.push(self.lines.problem(&format!("files.{name}.from"), why)),
            }
        }
        problems.extend(self.site.check().into_iter().map(|error| to_problem(&self.lines, error)));
        if problems.is_empty() { Ok(self) } else { Err(problems) }
    }

    /// Parses `text`, and reads no other file. Problems refer to `file`.
    ///
    /// # Errors
    /// All problems in the text.
    pub fn parse(file: &str, text: &str) -> Result<Self, Vec<Problem>> {
        if text.len() > TEXT_BYTES_MAX {
            let text = format!("the file is too large: {} bytes; the limit is {TEXT_BYTES_MAX}", text.len());
            return Err(vec![Problem { file: file.into(), line: 1, key: String::new(), text }]);
        }
        let document = Document::parse(file, text);
        let root = document.root();
        let mut site = Site::default();
        for (place, (name, value)) in root.named_tables("endpoint").into_iter().enumerate() {
            if let Some((name, table)) = named(name, &value) {
                site.placement
                    .extend(placement::section::read(&table).map(|placement| (name.clone(), placement)));
                site.endpoints.insert(name, endpoint::read(place, table));
            }
        }
        for (name, value) in root.named_tables("service") {
            if let Some((name, table)) = named(name, &value) {
                site.services.insert(name.clone(), service::read(name, table, &site.endpoints));
            }
        }
        for (name, value) in root.named_tables("pages") {
            if let Some((name, table)) = named(name, &value) {
                site.pages.insert(name, pages::section::read(&table));
            }
        }
        for (name, value) in root.named_tables("certificate") {
            if let Some((name, table)) = named(name, &value) {
                site.certificates.insert(name, certificates::section::read(&table, &site));
            }
        }
        for (name, value) in root.named_tables("database") {
            if let Some((name, table)) = named(name, &value)
                && let Some(spec) = database::section::read(&table, &site)
            {
                site.databases.insert(name, spec);
            }
        }
        for (name, value) in root.named_tables("files") {
            let Some((name, table)) = named(name, &value) else { continue };
            match configuration::section::read(&table) {
                Some(spec) => drop(site.configuration.insert(name, spec)),
                None => site.files.extend(files::section::read(&table, &site).map(|spec| (name, spec))),
            }
        }
        if let Some(table) = root.get("release").and_then(|value| value.table()) {
            site.release = Some(Box::new(release::section::read(&table)));
        }
        if let Some(table) = root.get("accounting").and_then(|value| value.table()) {
            site.accounting = Some(absence::section::read(&table));
        }
        if let Some(table) = root.get("away").and_then(|value| value.table()) {
            site.away = absence::section::read_waivers(&table);
        }
        if let Some(table) = root.get("rebuild").and_then(|value| value.table()) {
            site.rebuild = rebuild::section::read(&table).map(Box::new);
        }
        if let Some(table) = root.get("status").and_then(|value| value.table()) {
            site.status = Some(Box::new(status_page::section::read(&table)));
        }
        for (name, value) in root.named_tables("backup") {
            if let Some((name, table)) = named(name, &value)
                && let Some(spec) = backup::section::read(&table, &name, &site)
            {
                site.backups.insert(name, spec);
            }
        }
        if let Some(table) = root.get("offsite").and_then(|value| value.table()) {
            site.offsite = backup::section::read_offsite(&table).map(Box::new);
        }
        if let Some(table) = root.get("charter").and_then(|value| value.table()) {
            site.charter = charter::read(table);
        }
        if let Some(table) = root.get("guard").and_then(|value| value.table()) {
            site.guard = guard::read(&table);
        }
        if let Some(table) = root.get("watch").and_then(|value| value.table()) {
            watch::read(&table, &mut site);
        }
        if let Some(table) = root.get("firewall").and_then(|value| value.table()) {
            site.firewall = firewall::section::read(&table, &site);
        }
        if let Some(table) = root.get("integrity").and_then(|value| value.table()) {
            site.integrity = integrity::section::read(&table);
        }
        if let Some(table) = root.get("fence").and_then(|value| value.table()) {
            site.fence = fence::section::read(&table);
        }
        for (name, value) in root.named_tables("notify") {
            if let Some((name, table)) = named(name, &value) {
                notify::section::read(name, &table, &mut site);
            }
        }
        if let Some(table) = root.get("abuse").and_then(|value| value.table()) {
            site.abuse = abuse::section::read(&table, &site).map(Box::new);
        }
        let names_tokens = root
            .get("tokens")
            .and_then(|value| value.table())
            .inspect(|table| tokens::read(table, &mut site))
            .is_some();
        root.finish();
        let (mut problems, lines) = document.finish();
        problems.extend(site.check().into_iter().map(|error| to_problem(&lines, error)));
        problems.sort();
        if problems.is_empty() {
            Ok(Self { site, text: text.into(), lines, names_tokens })
        } else {
            Err(problems)
        }
    }

    /// Reports each reference to a node that is not in `nodes`.
    #[must_use]
    pub fn unknown_nodes(&self, nodes: &[&Name]) -> Vec<Problem> {
        let known = nodes.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(", ");
        let endpoints = self.site.endpoints.iter();
        let preferred = endpoints.flat_map(|(name, spec)| {
            spec.prefer.iter().map(move |node| (format!("endpoint.{name}.prefer"), node))
        });
        let homes = self
            .site
            .endpoints
            .keys()
            .filter_map(|name| Some((format!("endpoint.{name}.home"), &self.site.home_of(name)?.server)));
        let fencing =
            self.site.fence.iter().flat_map(|fence| &fence.by).map(|node| ("fence.by".into(), node));
        let databases =
            self.site.databases.iter().map(|(name, spec)| (format!("database.{name}.on"), &spec.on));
        let files = self.site.files.iter().map(|(name, spec)| (format!("files.{name}.on"), &spec.on));
        let backups =
            self.site.backups.iter().map(|(name, spec)| (format!("backup.{name}.to"), &spec.servers));
        let rebuilt = self.site.rebuild.iter().flat_map(|policy| policy.sources.keys());
        let data = databases.chain(files).chain(backups);
        preferred
            .chain(homes)
            .chain(fencing)
            .chain(self.site.tokens.iter().map(|tokens| ("tokens.on".into(), &tokens.on)))
            .chain(
                self.site
                    .tokens
                    .iter()
                    .flat_map(|tokens| tokens.addresses.keys())
                    .map(|node| ("tokens.addresses".into(), node)),
            )
            .chain(self.site.rebuild.iter().map(|policy| ("rebuild.by".into(), &policy.by)))
            .chain(self.site.offsite.iter().map(|offsite| ("offsite.by".into(), &offsite.by)))
            .chain(rebuilt.map(|node| (format!("rebuild.for.{node}"), node)))
            .chain(data.flat_map(|(key, nodes)| nodes.iter().map(move |node| (key.clone(), node))))
            .filter(|(_, node)| !nodes.contains(node))
            .map(|(key, node)| {
                self.lines.problem(&key, format!("there is no node {node:?}; write one of: {known}"))
            })
            .collect()
    }
}

/// Validates the name and table of a `[SECTION.NAME]` entry.
pub(crate) fn named<'d>(name: &str, value: &Value<'d>) -> Option<(Name, Table<'d>)> {
    let table = value.table();
    named_value(name, value).zip(table)
}

fn named_value(name: &str, value: &Value<'_>) -> Option<Name> {
    name.parse::<Name>().inspect_err(|error| value.complain(error.to_string())).ok()
}

/// Translates a validation error into the keys, units and lines of the file.
fn to_problem(lines: &Lines, error: SettingError) -> Problem {
    let SettingError { key, text } = error;
    // The texts about a service's check complete a sentence that begins with "write".
    let is_of_job = key
        .rsplit('.')
        .next()
        .is_some_and(|last| ["run", "unit", "container", "endpoint", "restart"].contains(&last))
        && !key.ends_with(".restart.unit");
    let Some(rest) = key.strip_prefix("service.").filter(|_| !is_of_job) else {
        return lines.problem(&key, text);
    };
    let text = if rest.contains("_ms") { in_units(&text).unwrap_or(text) } else { text };
    let rest = rest.replace("_ms", "").replace(".check.command", ".check.exec");
    lines.problem(&format!("service.{rest}"), format!("write {text}"))
}

/// Converts a range in milliseconds, such as "a number from 20 to 60000", to durations with units.
fn in_units(text: &str) -> Option<String> {
    let range = crate::stored_text::demanded_range(text)?;
    Some(format!("a duration from {:?} to {:?}", ms_text(*range.start()), ms_text(*range.end())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(text: &str) -> String {
        let problems = SiteFile::parse("site.toml", text).unwrap_err();
        problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn all_errors_of_a_site_are_reported_at_once_with_their_lines() {
        insta::assert_snapshot!(problems(include_str!("broken.toml")));
    }

    #[test]
    fn forwarding_is_the_default_of_a_domain_and_its_keys_are_checked() {
        let domain = "[endpoint.www]\nhost = 'example.org'\nports = [80]\n\
                      dns = { service = 'hetzner', zone = 'example.org', token_file = '/t' }\n";
        for (more, serve) in [
            ("", Some("one")),
            ("forward = false\nserve = 'one'", None),
            ("serve = 'All'\nproxy_protocol = { 80 = 8080 }\nconnections_per_visitor = 9", Some("all")),
        ] {
            let site = SiteFile::parse("site.toml", &format!("{domain}{more}")).unwrap().site;
            assert_eq!(
                site.endpoints.values().find_map(|spec| Some(spec.forward.as_ref()?.serve.as_str())),
                serve
            );
            assert_eq!(SiteFile::parse("site.toml", &write(&site)).unwrap().site, site);
        }
        let wrong = [
            (domain, "serve = 'both'"),
            (domain, "forward = false\nserve = 'all'"),
            (domain, "proxy_protocol = { 443 = 9443 }"),
            (domain, "proxy_protocol = { 80 = 80 }"),
            (domain, "proxy_protocol = { http = 8080 }"),
            ("[endpoint.a]\naddress = '192.0.2.1'\nports = [80]\n", "forward = true"),
        ];
        let told = wrong.map(|(start, more)| problems(&format!("{start}{more}")));
        assert!(told.iter().all(|text| text.lines().count() == 1), "{told:?}");
        insta::assert_snapshot!(told.join("\n"));
    }

    #[test]
    fn an_older_mesh_takes_a_domain_without_the_default_forwarding() {
        let example = include_str!("../../../../deploy/examples/domain.toml");
        let file = SiteFile::parse("site.toml", &example.replace("[firewall]", "")).unwrap();
        let can_read = |file: &SiteFile| {
            MeshVersion(4).has(&stead_proto::codec::encode(&file.site, COMMAND_FRAME_BYTES_MAX).unwrap())
        };
        assert!(!can_read(&file) && can_read(&file.for_mesh(MeshVersion(4))));
        assert_eq!(file.for_mesh(MeshVersion::NEWEST), file);
    }

    #[test]
    fn overlapping_endpoints_are_refused_at_the_line_of_the_second() {
        let text = "[endpoint.a]\naddress = '192.0.2.1'\nports = [80]\n\n[endpoint.b]\naddress = '192.0.2.1'\nports = [81]\n";
        assert_eq!(
            problems(text),
            "site.toml:6: endpoint.b.address: 192.0.2.1 is the address of endpoint a too; give each its own"
        );
    }

    #[test]
    fn the_error_for_two_addresses_suggests_two_endpoints() {
        let text = "[endpoint.www]\naddress = ['192.0.2.100', '2001:db8::100']\nports = [80]\n";
        assert_eq!(
            problems(text),
            "site.toml:2: endpoint.www.address: an endpoint has only one address; write address = \
             \"192.0.2.100\" here, and add an endpoint with the same ports and services for each other \
             address: [endpoint.www-2] address = \"2001:db8::100\""
        );
    }

    #[test]
    fn dns_settings_accept_common_spellings_and_reject_unusable_values() {
        let site = |host: &str, dns: &str| {
            format!(
                "[endpoint.www]\nhost = '{host}'\nports = [80]\n\
                 dns = {{ zone = 'example.org', token_file = '/etc/stead/dns.token', {dns} }}\n"
            )
        };
        for (host, dns) in [
            ("www.example.org", "service = 'Cloudflare'"),
            ("www.example.org.", "service = 'hetzner', ttl = '2m'"),
            ("example.org", "service = 'RFC2136', server = 'ns1.example.org'"),
            ("www.example.org", "service = 'lexicon:gandi'"),
            ("www.example.org", "service = 'vultr', server = 'https://api.example.net/v2'"),
        ] {
            let site = SiteFile::parse("site.toml", &site(host, dns)).unwrap().site;
            let spec = site.endpoints.values().next().unwrap();
            assert_eq!(spec.host.as_deref(), Some(host.trim_end_matches('.')), "{dns}");
        }
        let wrong = [
            ("www.example.org", "service = 'godaddy'"),
            ("www.example.org", "service = 'lexicon:../gandi'"),
            ("www.example.org", "service = 'rfc2136'"),
            ("www.example.org", "service = 'lexicon:ovh', server = 'https://api.example.net'"),
            ("www.example.org", "service = 'cloudflare', server = 'http://api.example.net'"),
            ("www..example.org", "service = 'cloudflare'"),
            ("www.münchen.example", "service = 'cloudflare'"),
        ];
        insta::assert_snapshot!(wrong.map(|(host, dns)| problems(&site(host, dns))).join("\n"), @r#"
        site.toml:4: endpoint.www.dns.service: unknown DNS service "godaddy"; write one of: cloudflare, digitalocean, hetzner, rfc2136, route53, vultr, or lexicon:SERVICE for any other that lexicon knows
        site.toml:4: endpoint.www.dns.service: unknown DNS service "lexicon:../gandi"; write one of: cloudflare, digitalocean, hetzner, rfc2136, route53, vultr, or lexicon:SERVICE for any other that lexicon knows
        site.toml:4: endpoint.www.dns.server: is missing; write for example "ns1.example.org"
        site.toml:4: endpoint.www.dns.server: not used with lexicon, which knows the service's address; remove this key
        site.toml:4: endpoint.www.dns.server: the token would be sent in clear text; write "https://…", or remove this key
        site.toml:2: endpoint.www.host: contains two dots in a row; write for example "www.example.org"
        site.toml:2: endpoint.www.host: must be ASCII; write an international name in Punycode ("xn--…")
        site.toml:2: endpoint.www.host: write the name that visitors use, such as "www.example.org", or leave it out
        site.toml:4: endpoint.www.dns.zone: www.münchen.example is not in the zone "example.org"; write the end of the name, such as "example.org"
        "#);
    }

    #[test]
    fn an_empty_site_can_be_served_and_the_example_too() {
        assert_eq!(SiteFile::parse("site.toml", "").unwrap().site, Site::default());
        let site = SiteFile::parse("site.toml", include_str!("example.toml")).unwrap().site;
        assert_eq!((site.services.len(), site.endpoints.len()), (5, 4));
    }

    #[test]
    fn an_empty_file_is_rejected() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, is_taken) in [("", false), ("\r\n  # later\n", false), ("[charter]\n", true)] {
            std::fs::write(file.path(), text).unwrap();
            assert_eq!(SiteFile::load(file.path()).is_ok(), is_taken, "{text:?}");
        }
    }

    #[test]
    fn an_unknown_preferred_node_is_reported_with_its_line() {
        let file = SiteFile::parse("site.toml", include_str!("example.toml")).unwrap();
        let (a, b): (Name, Name) = ("a".parse().unwrap(), "b".parse().unwrap());
        assert_eq!(file.unknown_nodes(&[&a, &b]), []);
        let found = file.unknown_nodes(&[&b]);
        insta::assert_snapshot!(found[0].text, @"there is no node a; write one of: b");
        assert_eq!(found[0].line, 36);
    }

    #[test]
    fn an_oversized_file_is_refused_before_it_is_parsed() {
        let problems = SiteFile::parse("big.toml", &"[no TOML\n".repeat(10_000)).unwrap_err();
        assert!(matches!(&problems[..], [only] if only.text.contains("too large")), "{}", problems.len());
        let problems = SiteFile::load(Path::new("/dev/zero")).unwrap_err();
        assert!(problems[0].text.contains("too large"), "{problems:?}");
    }

    #[test]
    fn no_control_character_of_a_key_or_a_value_is_printed() {
        let text = r#"[service."a\u001b[31mRED\nsite.toml is valid"]
            check = { http = "\u001b[31m\u009b\r" }"#;
        for problem in SiteFile::parse("esc.toml", text).unwrap_err() {
            assert!(!problem.to_string().contains(char::is_control), "{problem:?}");
        }
    }
}
