//! Reads and writes `[firewall]`.

use crate::files::document::{Table, Value};
use crate::files::site_file::guard::prefix_in;
use crate::files::site_file::toml_text::{Lines, list};
use crate::files::site_file::watch::ports;
use stead_proto::features::firewall::spec::{Firewall, FirewallRule};
use stead_proto::site::{Ports, Site};

const RULE_EXAMPLES: &str = "\"443\", \"51820/udp\", \"6000-6010\" or \"ssh from 203.0.113.0/24\"";

/// `None` if a rule is invalid. That is reported.
pub(crate) fn read(table: &Table<'_>, site: &Site) -> Option<Firewall> {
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

pub(crate) fn write(firewall: &Firewall) -> String {
    let mut lines = Lines::under("[firewall]");
    let rules: Vec<String> = firewall.allow.iter().map(ToString::to_string).collect();
    lines.set("allow", list(&rules));
    lines.set("ban", firewall.ban);
    lines.0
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
