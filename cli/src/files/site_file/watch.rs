//! Reads and writes `[watch]`.

use super::toml_text::{Lines, list, quoted};
use crate::files::document::{Table, Value};
use stead_proto::site::{Ports, Site, Watch};

pub(crate) fn read(table: &Table<'_>, site: &mut Site) {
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

pub(crate) fn ports(word: &str, site: &Site) -> Option<Ports> {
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

pub(super) fn write(watch: &Watch) -> String {
    let mut lines = Lines::under("[watch]");
    lines.set("ssh_port", watch.ssh_port);
    if let Some(user) = &watch.login {
        lines.set("login", quoted(user));
    }
    if !watch.ports.is_empty() {
        let ports: Vec<String> = watch.ports.iter().map(ToString::to_string).collect();
        lines.set("ports", list(&ports));
    }
    lines.0
}

#[cfg(test)]
mod tests {
    use crate::files::site_file::{SiteFile, write};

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
        let wrong =
            ["login = 'root@a'", "login = 'root'\nssh_port = 0", "ports = ['53/udp']", "ports = ['smtp']"];
        insta::assert_snapshot!(wrong.map(|keys| parse(keys).unwrap_err()[0].to_string()).join("\n"), @r#"
        site.toml:2: watch.login: write the name of an account, such as "root"
        site.toml:2: watch.login: `ssh_port = 0` turns SSH checks off: remove one of them
        site.toml:2: watch.ports: "53/udp": write TCP ports from 1 to 65535, the lower one first
        site.toml:2: watch.ports[0]: "smtp" is not a port; write for example 25, "6000-6010" or "any"
        "#);
    }
}
