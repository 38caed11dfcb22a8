//! Writes a plan as an ordinary site.toml, with comments.

use super::certbot::Served;
use super::following;
use super::plan::{Fate, Place, Plan};
use crate::client::aliases::Lead;
use crate::features::absence;
use crate::features::database::section::keys_of;
use crate::features::files::section::word_for;
use crate::features::release::page_comparison::works;
use crate::features::release::section::lists_of;
use crate::site_file::toml_text::{Lines, key, list, quoted};
use crate::stored_text::setup::PROTECTED_SITE;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use stead_node::base::container_definition::is_unnamed_volume;
use stead_proto::features::absence::accounting::Accounting;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::features::release::spec::Follow;
use stead_proto::id::Name;
use stead_proto::limits::{NAME_BYTES_MAX, SERVICES_MAX};
use stead_proto::site::values::is_within;
use stead_proto::site::{Reload, Site, dns};

pub(super) const ENDPOINT: &str = "www";
pub(super) const TOKEN_FILE: &str = "dns.token";
/// The URL is a secret, and every server and operator can read the site.
pub(super) const WEBHOOK_FILE: &str = "notify.url";
const FIRST_DATABASE_PORT: u16 = 6_432;

/// What a plan does not know.
#[derive(Debug, Default)]
pub(super) struct Choices {
    /// The first server, the standby and the witness.
    pub(super) servers: [String; 3],
    /// Where visitors reach the first two, as far as this machine knows.
    pub(super) addresses: BTreeMap<Name, Vec<IpAddr>>,
    /// The main one first.
    pub(super) domains: Vec<String>,
    /// Those of them that have a CNAME record.
    pub(super) cnames: BTreeMap<String, Lead>,
    /// The status of each one's front page today, as far as that is known.
    pub(super) statuses: BTreeMap<String, u16>,
    pub(super) dns: String,
    pub(super) zone: String,
    pub(super) dns_server: Option<String>,
    /// Its keys for the endpoint.
    pub(super) floating_ip: Option<[(&'static str, String); 2]>,
    pub(super) webhook: Option<String>,
    pub(super) offsite: Option<String>,
    pub(super) rehearses: bool,
    /// The words of a command that makes the containers of a new release.
    pub(super) reload: Vec<String>,
    /// For `[accounting]`.
    pub(super) left_out: BTreeSet<String>,
}

/// The sections so far.
#[derive(Default)]
struct Text {
    text: String,
    names: BTreeSet<String>,
    /// Each with the name of its service.
    jobs: Vec<(JobTarget, String)>,
}

pub(super) fn write(plan: &Plan, choices: &Choices) -> String {
    let (mut text, [_, _, witness]) =
        (Text { text: PROTECTED_SITE.into(), ..Text::default() }, &choices.servers);
    let needed = text.services(plan, choices);
    text.endpoint(plan, choices, &needed);
    text.section(
        "Only the witness has the DNS token, so an intruder on a web server cannot take the domain.",
        "tokens",
        &[("on", quoted(witness))],
    );
    if !choices.addresses.is_empty() {
        text.text += "# The domain points only to these. Change them if a server gets another address.\n";
    }
    text.text.extend(choices.addresses.iter().map(|(name, addresses)| address_line(name, addresses) + "\n"));
    text.section(
        "The site stays up if the two other servers are lost, one after the other.",
        "charter",
        &[("last_server", "true".into())],
    );
    text.certificates(plan, choices);
    text.data(plan, choices, FIRST_DATABASE_PORT);
    text.release(plan, choices);
    text.text.extend(choices.offsite.as_deref().map(|place| offsite_section(place, witness)));
    text.text += &accounting_section(choices.left_out.clone());
    text.text.extend(choices.webhook.as_deref().map(notify_section));
    if let Some(port) = plan.ssh_port.filter(|port| *port != 22) {
        text.section("", "watch", &[("ssh_port", port.to_string())]);
    }
    let ports =
        plan.ports.iter().chain(&plan.other_ports).map(u16::to_string).chain(plan.open.iter().cloned());
    let allow = list(&Vec::from_iter(["ssh".into()].into_iter().chain(ports)));
    text.section(
        "These ports were open before. All others are closed: remove what you do not need.",
        "firewall",
        &[("allow", allow)],
    );
    text.text
}

/// The sections for a plan that has only what `site` lacks, and the services that its endpoint then needs too.
pub(super) fn additions(plan: &Plan, choices: &Choices, site: &Site) -> (String, Vec<String>) {
    let mut text = Text::default();
    let data = site.databases.keys().chain(site.files.keys()).chain(site.backups.keys());
    text.names.extend(data.chain(site.configuration.keys()).map(|name| format!("data {name}")));
    text.names.extend(site.services.keys().map(|name| format!("service {name}")));
    text.names.extend(site.certificates.keys().map(|name| format!("certificate {name}")));
    for (name, service) in &site.services {
        text.jobs.extend(service.job.as_ref().map(|job| (job.target.clone(), name.to_string())));
    }
    text.services(plan, choices);
    let needed = text.front_pages(plan, choices);
    text.certificates(plan, choices);
    let last_port = site.databases.values().map(|spec| spec.port).max();
    text.data(plan, choices, last_port.map_or(FIRST_DATABASE_PORT, |port| port.saturating_add(1)));
    (text.text, needed)
}

pub(super) fn offsite_section(place: &str, witness: &str) -> String {
    let comment = "The whole site, for `stead restore`. Only the witness has the key and the password: see docs/restore.md.";
    format!("\n# {comment}\n[offsite]\nto = {}\nby = {}\n", quoted(place), quoted(witness))
}

pub(super) fn accounting_section(leave_out: BTreeSet<String>) -> String {
    let section = absence::section::write(&Accounting { leave_out });
    format!("\n# `stead status` names whatever the site does not cover, except these.\n{section}")
}

/// An entry of `aliases`.
pub(super) fn alias(name: &str, choices: &Choices) -> String {
    if choices.cnames.contains_key(name) {
        format!("{{ host = {}, dns = false }}", quoted(name))
    } else {
        quoted(name)
    }
}

/// The lists of `[release]`, by their keys. `earlier` are the paths that it has already.
pub(super) fn release_lists(
    plan: &Plan,
    choices: &Choices,
    earlier: &[&str],
) -> [(&'static str, Vec<String>); 5] {
    let (code, others): (Vec<_>, Vec<_>) = plan.places.iter().partition(|place| place.fate == Fate::Release);
    let paths = Vec::from_iter(code.iter().map(|place| place.path.clone()));
    let is_inside = |path: &str| {
        paths.iter().map(String::as_str).chain(earlier.iter().copied()).any(|outer| is_within(path, outer))
    };
    // The release leaves out shared files by itself.
    let own = others.into_iter().filter(|place| !place.fate.is_files() && is_inside(&place.path));
    let renewed = ordered(plan, choices).flat_map(Served::renewed_paths);
    let ignore = BTreeSet::from_iter(own.flat_map(Place::paths).chain(renewed));
    [
        ("paths", paths),
        ("ignore", Vec::from_iter(ignore)),
        ("packages", plan.release.packages.iter().cloned().collect()),
        ("units", plan.release.units.iter().cloned().collect()),
        ("images", plan.release.images.iter().cloned().collect()),
    ]
}

fn front_page_url(plan: &Plan) -> &'static str {
    if plan.ports.contains(&443) { "https://127.0.0.1:443/" } else { "http://127.0.0.1:80/" }
}

pub(super) fn notify_section(webhook: &str) -> String {
    let style =
        ["ntfy", "slack", "discord"].into_iter().find(|style| webhook.contains(style)).unwrap_or("json");
    let keys = [("webhook_file", quoted(&format!("/etc/stead/{WEBHOOK_FILE}"))), ("style", quoted(style))];
    let mut text = Text::default();
    text.section("Who hears of incidents.", "notify.me", &keys);
    text.text
}

/// The text with another address in the server's line under `[tokens]`.
pub(super) fn with_address(text: &str, server: &Name, address: IpAddr) -> String {
    let own_key = format!("addresses.{}", key(server));
    let changed = |line: &str| match line.split_once('=') {
        Some((key, _)) if key.trim() == own_key => address_line(server, &[address]) + "\n",
        Some(_) | None => line.to_owned(),
    };
    text.split_inclusive('\n').map(changed).collect()
}

fn address_line(server: &Name, addresses: &[IpAddr]) -> String {
    format!("addresses.{} = {}", key(server), list(&Vec::from_iter(addresses.iter().map(IpAddr::to_string))))
}

/// The DNS token is for one zone.
pub(super) fn ordered<'a>(plan: &'a Plan, choices: &'a Choices) -> impl Iterator<Item = &'a Served> {
    plan.certificates
        .iter()
        .filter(|served| served.lineage.names.iter().all(|name| dns::is_within(name, &choices.zone)))
}

impl Text {
    /// Returns those that the endpoint needs.
    fn services(&mut self, plan: &Plan, choices: &Choices) -> Vec<String> {
        let url = front_page_url(plan);
        let host = quoted(choices.domains.first().map_or("", String::as_str));
        let check = [
            ("check", format!("{{ http = \"{url}\", host = {host}, expect = [200, 499] }}")),
            ("every", quoted("1s")),
            ("timeout", quoted("10s")),
            ("fall", "10".into()),
        ];
        let mut needed = Vec::new();
        if let Some(unit) = &plan.web_server {
            let (name, port) = (self.name("service", "web"), plan.ports.first().unwrap_or(&80));
            let mut keys = vec![
                ("check", format!("{{ tcp = {port} }}")),
                ("restart", format!("{{ unit = {} }}", quoted(unit))),
            ];
            // A site with jobs needs seconds to move, so ten checks a second would gain nothing.
            if !plan.jobs.is_empty() {
                keys.push(("every", quoted("500ms")));
            }
            self.section("The web server runs on both servers.", &format!("service.{name}"), &keys);
            needed.push(name);
        }
        for (unit, socket) in &plan.php {
            let name = self.name("service", "php");
            let keys = [
                ("check", format!("{{ unix = {} }}", quoted(socket))),
                ("restart", format!("{{ unit = {} }}", quoted(unit))),
            ];
            self.section("PHP runs on both servers.", &format!("service.{name}"), &keys);
            needed.push(name);
        }
        let mut comment =
            "These run only on the server that serves the site, so nothing is done twice: see docs/jobs.md.";
        for job in &plan.jobs {
            let kind = if matches!(job.target, JobTarget::Unit(_)) { "unit" } else { "container" };
            let target = (kind, quoted(job.target.name()));
            let name = self.name("service", &plan.full_name(job.project.as_deref(), &job.name));
            let mut keys = vec![("run", quoted("holder")), target];
            if plan.front().is_some_and(|front| std::ptr::eq(front, job)) {
                keys.extend(check.clone());
                needed.insert(0, name.clone());
            }
            self.section(std::mem::take(&mut comment), &format!("service.{name}"), &keys);
            self.jobs.push((job.target.clone(), name));
        }
        if plan.front().is_some() {
            needed.extend(self.front_pages(plan, choices));
        }
        needed
    }

    /// A proxy answers 404 for an application that does not run. Returns the names of the services.
    fn front_pages(&mut self, plan: &Plan, choices: &Choices) -> Vec<String> {
        let url = front_page_url(plan);
        let (mut names, mut comment) =
            (Vec::new(), "On that server, the front page of each name must work as it does today.");
        let known = choices.domains.iter().filter_map(|domain| choices.statuses.get_key_value(domain));
        let room = SERVICES_MAX.saturating_sub(self.jobs.len() + plan.php.len() + 1);
        for (domain, status) in known.filter(|(_, status)| works(**status)).take(room) {
            let check = format!(
                "{{ http = \"{url}\", host = {}, expect = [200, {}] }}",
                quoted(domain),
                status.max(&399)
            );
            let keys = [
                ("run", quoted("holder")),
                ("check", check),
                ("every", quoted("1s")),
                ("timeout", quoted("10s")),
                ("rise", "1".into()),
                ("fall", "1".into()),
            ];
            let name = self.name("service", domain);
            self.section(std::mem::take(&mut comment), &format!("service.{name}"), &keys);
            names.push(name);
        }
        names
    }

    fn endpoint(&mut self, plan: &Plan, choices: &Choices, needed: &[String]) {
        let Choices { domains, dns, zone, dns_server, .. } = choices;
        let server =
            dns_server.as_ref().map(|server| format!(", server = {}", quoted(server))).unwrap_or_default();
        let dns = format!(
            "{{ service = {}, zone = {}{server}, token_file = \"/etc/stead/{TOKEN_FILE}\" }}",
            quoted(dns),
            quoted(zone)
        );
        let mut keys = Vec::from_iter(domains.first().map(|host| ("host", quoted(host))));
        let aliases = Vec::from_iter(domains.iter().skip(1).map(|name| alias(name, choices)));
        keys.extend((!aliases.is_empty()).then(|| ("aliases", format!("[{}]", aliases.join(", ")))));
        keys.extend(choices.floating_ip.iter().flatten().cloned());
        keys.extend([
            ("ports", format!("{:?}", Vec::from_iter(plan.ports.iter().chain(&plan.other_ports)))),
            ("services", list(needed)),
            ("dns", dns),
            ("lease", quoted("2s")),
            ("patience", quoted("auto")),
            ("start", quoted("once")),
            ("home", quoted(&choices.servers[0])),
        ]);
        let router = if choices.floating_ip.is_some() {
            "The provider routes them to the server"
        } else {
            "Each server forwards them to the one"
        };
        self.section(
            &format!("Where visitors arrive. {router} that serves the site. For the last four keys, see docs/your-server.md."),
            &format!("endpoint.{ENDPOINT}"),
            &keys,
        );
    }

    fn certificates(&mut self, plan: &Plan, choices: &Choices) {
        for served in ordered(plan, choices) {
            let mut keys = vec![("names", list(&Vec::from_iter(served.lineage.names.iter().cloned())))];
            keys.push(("certbot", quoted(&served.live())));
            if let Some(roots) = served.ca_root_file() {
                keys.extend([("ca", quoted(&served.lineage.ca)), ("ca_root_file", quoted(roots))]);
            }
            keys.push((
                "reload",
                match served.reload() {
                    Reload::Unit(unit) => format!("{{ unit = {} }}", quoted(&unit)),
                    Reload::Command(words) => format!("{{ command = {} }}", list(&words)),
                },
            ));
            let name = self.name("certificate", &served.lineage.name);
            let comment =
                format!("Each server orders its own. The web server sees it at {}.", served.mount_point());
            self.section(&comment, &format!("certificate.{name}"), &keys);
        }
    }

    fn data(&mut self, plan: &Plan, choices: &Choices, first_port: u16) {
        let [first, standby, witness] = choices.servers.clone();
        let (on, mut ports) = (("on", list(&[first, standby.clone()])), first_port..);
        for place in plan.places.iter().filter(|place| place.fate.is_backed_up()) {
            let (mut keys, mut proof) = (vec![on.clone()], list(std::slice::from_ref(&standby)));
            let file = place.path.trim_end_matches("/_data").rsplit('/').next().unwrap_or_default();
            let user = plan.full_name(place.project.as_deref(), &place.user);
            let (table, name) = if let Fate::Database(installation) = &place.fate {
                keys.extend(
                    keys_of(installation)
                        .into_iter()
                        .chain(ports.next().map(|port| ("port", port.to_string()))),
                );
                keys.push(("relay", "false".into()));
                ("database", self.name("data", &user))
            } else {
                let is_directory = place.fate.is_directory();
                let is_of_root = matches!(
                    place.fate,
                    Fate::Directory { is_of_root: true }
                        | Fate::Mirror { is_of_root: true, .. }
                        | Fate::Sqlite { is_of_root: true }
                        | Fate::Redis { is_of_root: true, .. }
                );
                if let Fate::Redis { job, .. } = &place.fate {
                    let service = self.jobs.iter().find(|(target, _)| target == job);
                    keys.push(("redis", quoted(&place.path)));
                    keys.extend(service.map(|(_, name)| ("service", quoted(name))));
                } else if let Fate::Mirror { owners, .. } = place.fate {
                    let excluded = plan.excluded_from(&place.path);
                    keys.extend([("mirror", quoted(&place.path)), ("owners", quoted(word_for(owners)))]);
                    keys.extend((!excluded.is_empty()).then(|| ("exclude", list(&excluded))));
                } else {
                    keys.push((if is_directory { "path" } else { "sqlite" }, quoted(&place.path)));
                }
                keys.extend(is_of_root.then(|| ("root", "true".into())));
                // A directory may be empty.
                proof += if is_directory { ", least = 0" } else { "" };
                ("files", self.name("data", if is_unnamed_volume(file) { &user } else { file }))
            };
            self.section(&format!("Data of {user}, and its backup."), &format!("{table}.{name}"), &keys);
            let to = list(&[standby.clone(), witness.clone()]);
            self.section(
                "",
                &format!("backup.{name}"),
                &[("to", to), ("prove", format!("{{ on = {proof} }}"))],
            );
        }
    }

    fn release(&mut self, plan: &Plan, choices: &Choices) {
        let lists = release_lists(plan, choices, &[]);
        let mut keys = Vec::from_iter(
            lists.iter().filter(|(_, all)| !all.is_empty()).map(|(key, all)| (*key, list(all))),
        );
        keys.extend(
            (!choices.reload.is_empty())
                .then(|| ("reload", format!("{{ command = {} }}", list(&choices.reload)))),
        );
        let follow = plan.release.follow.clone().unwrap_or_default();
        let follow = Follow {
            except: following::exceptions_in(&follow, &follow.paths).cloned().collect(),
            ..follow.clone()
        };
        let needed =
            lists_of(&follow).into_iter().filter(|(key, all)| !all.is_empty() || *key == "follow.paths");
        keys.extend(needed.map(|(key, all)| (key, list(&Vec::from_iter(all.iter().cloned())))));
        keys.extend(choices.rehearses.then(|| ("rehearse", "true".into())));
        self.section(
            "Code and settings. What `follow` names reaches the standby by itself, and all else by `stead sync`: see docs/releases.md.",
            "release",
            &keys,
        );
    }

    fn section(&mut self, comment: &str, table: &str, keys: &[(&str, String)]) {
        let mut lines = Lines::under(&format!("[{table}]"));
        keys.iter().for_each(|(key, value)| lines.set(key, value));
        let comment = if comment.is_empty() {
            String::new()
        } else {
            format!("# {}\n", comment.replace(char::is_control, " "))
        };
        self.text += &format!("\n{comment}{}", lines.0);
    }

    /// A valid name that is like `wanted`, and new in its `group`.
    fn name(&mut self, group: &str, wanted: &str) -> String {
        let lower = wanted.to_lowercase();
        let words =
            Vec::from_iter(lower.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()));
        let stem = String::from_iter(
            if words.is_empty() { group.into() } else { words.join("-") }.chars().take(NAME_BYTES_MAX - 4),
        );
        let mut candidates =
            [stem.clone()].into_iter().chain((2_u16..).map(|number| format!("{stem}-{number}")));
        candidates.find(|name| self.names.insert(format!("{group} {name}"))).unwrap_or_default()
    }
}
