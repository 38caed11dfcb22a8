//! Parses `[watch]`, `[firewall]` and `[integrity]`.

use super::guard::prefix_in;
use crate::files::document::{Table, Value};
use stead_proto::site::Site;
use stead_proto::site::firewall::{Firewall, FirewallRule, Ports};
use stead_proto::site::integrity::IntegrityPolicy;

const RULE_EXAMPLES: &str = "\"443\", \"51820/udp\", \"6000-6010\" or \"ssh from 203.0.113.0/24\"";

pub(super) fn watch(table: &Table<'_>, site: &mut Site) {
    if let Some(port) = table.get("ssh_port").and_then(|value| value.number(0..=u16::MAX)) {
        site.watch.ssh_port = port;
    }
    site.watch.login = table.get("login").and_then(|value| Some(value.text()?.trim().into()));
    let of_value = |value: &Value<'_>| {
        if value.is_number() {
            return value.number(1..=u16::MAX).map(Ports::tcp);
        }
        let text = value.text()?;
        let ports = ports(&text.trim().to_ascii_lowercase(), site);
        if ports.is_none() {
            value.complain(format!("{text:?} is not a port; write for example 25, \"6000-6010\" or \"any\""));
        }
        ports
    };
    let listed = table.get("ports").and_then(|value| value.list("[25, \"6000-6010\"]")).unwrap_or_default();
    site.watch.ports = listed.iter().filter_map(of_value).collect();
    table.finish();
}

/// `None` if a rule is invalid. That is reported.
pub(super) fn firewall(table: &Table<'_>, site: &Site) -> Option<Firewall> {
    let default = Firewall::for_site(site);
    let allow = table.get("allow").map_or(Some(default.allow), |value| {
        let rules =
            Vec::from_iter(value.list("[\"ssh\", \"80\", \"443\"]")?.iter().map(|value| rule(value, site)));
        rules.into_iter().collect()
    });
    let ban = table.get("ban").and_then(|value| value.flag()).unwrap_or(default.ban);
    table.finish();
    Some(Firewall { allow: allow?, ban })
}

pub(super) fn integrity(table: &Table<'_>) -> IntegrityPolicy {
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

fn rule(value: &Value<'_>, site: &Site) -> Option<FirewallRule> {
    if value.is_number() {
        return Some(FirewallRule { ports: Ports::tcp(value.number(1..=u16::MAX)?), from: None });
    }
    let text = value.text()?;
    let lower = text.to_ascii_lowercase();
    let (ports, from) = match Vec::from_iter(lower.split_whitespace())[..] {
        [word] | [word, "from", "any" | "anywhere"] => (ports(word, site), None),
        [word, "from", network] => {
            (ports(word, site), Some(prefix_in(value, network, "\"203.0.113.0/24\"")?))
        }
        _ => (None, None),
    };
    if ports.is_none() {
        value.complain(format!("{text:?} is not a valid rule; write for example {RULE_EXAMPLES}"));
    }
    Some(FirewallRule { ports: ports?, from })
}

fn ports(word: &str, site: &Site) -> Option<Ports> {
    let (range, protocol) = word.split_once('/').unwrap_or((word, "tcp"));
    let (first, last) = match range {
        "any" if word == range => return Some(Ports::Any),
        "ssh" => (site.ssh_port(), site.ssh_port()),
        "http" => (80, 80),
        "https" => (443, 443),
        _ => {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            (first.parse().ok()?, last.parse().ok()?)
        }
    };
    match protocol {
        "tcp" => Some(Ports::Tcp(first, last)),
        "udp" => Some(Ports::Udp(first, last)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::files::site_file::{SiteFile, write};

    const SITE: &str = "[watch]\nssh_port = 2222\n[endpoint.www]\naddress = '192.0.2.1'\nports = [80, 443]\n";

    fn rules(section: &str) -> String {
        let site = SiteFile::parse("site.toml", &format!("{SITE}[firewall]\n{section}")).unwrap().site;
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
        Vec::from_iter(site.firewall.unwrap().allow.iter().map(ToString::to_string)).join(", ")
    }

    #[test]
    fn the_default_opens_ssh_and_the_ports_of_the_endpoints() {
        assert_eq!(rules("[integrity]\nignore = ['/etc/cron.d/']"), "2222, 80, 443, 443/udp");
    }

    #[test]
    fn rules_may_be_written_as_people_type_them() {
        assert_eq!(
            rules(
                "allow = [' SSH  from 2001:DB8::/32', 80, 'https/TCP from anywhere', '5-9/udp', 'any from 10.0.0.1']"
            ),
            "2222 from 2001:db8::/32, 80, 443, 5-9/udp, any from 10.0.0.1"
        );
    }

    #[test]
    fn a_watched_account_and_ports_are_read_as_people_type_them_or_refused_by_key() {
        let parse = |keys: &str| SiteFile::parse("site.toml", &format!("[watch]\n{keys}"));
        let site = parse("login = ' www-data '\nports = [25, '993/TCP', ' 6000-6010']").unwrap().site;
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
        assert_eq!(site.watch.login.as_deref(), Some("www-data"));
        assert_eq!(
            [22, 25, 26, 993, 6_005].map(|port| site.names_port(port)),
            [true, true, false, true, true]
        );
        for (keys, expected) in [
            ("login = 'root@a'", "the name of an account"),
            ("login = 'root'\nssh_port = 0", "remove one of them"),
            ("ports = ['53/udp']", "write TCP ports"),
            ("ports = ['smtp']", "is not a port"),
        ] {
            let problem = parse(keys).unwrap_err()[0].to_string();
            assert!(problem.contains(expected), "{problem}");
        }
    }

    #[test]
    fn all_errors_are_reported_at_once() {
        let problems = [
            "'ssh from 10.0.0.1/8', '22 to 23', '70000', 'ssh from my.example.org'",
            "'2200', '80', '9-5', 'any'",
        ]
        .map(|rules| format!("{SITE}[firewall]\nallow = [{rules}]\n[integrity]\nwatch = ['etc', '/etc/*']\n"))
        .map(|text| SiteFile::parse("site.toml", &text).unwrap_err());
        insta::assert_snapshot!(Vec::from_iter(problems.concat().iter().map(ToString::to_string)).join("\n"));
    }
}
