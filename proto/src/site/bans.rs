//! Tools that ban addresses after repeated SSH connections, and so may block a server's peers.

use super::guard::Prefix;
use core::net::IpAddr;

#[derive(Clone, Copy, Debug)]
pub struct BanTool {
    /// Its name, also as a systemd service.
    pub name: &'static str,
    /// Where to list exempt addresses, as the end of a sentence.
    pub place: &'static str,
    /// The files and directories that list exempt addresses.
    pub files: &'static [&'static str],
}

/// The tools that are common on Debian.
pub const BAN_TOOLS: [BanTool; 3] = [
    BanTool {
        name: "fail2ban",
        place: "behind `ignoreip` in /etc/fail2ban/jail.local",
        files: &["/etc/fail2ban/jail.local", "/etc/fail2ban/jail.d"],
    },
    BanTool { name: "sshguard", place: "into /etc/sshguard/whitelist", files: &["/etc/sshguard/whitelist"] },
    BanTool {
        name: "crowdsec",
        place: "into a whitelist in /etc/crowdsec/parsers/s02-enrich",
        files: &["/etc/crowdsec/parsers/s02-enrich"],
    },
];

/// Whether an allow-list contains `address` or its network.
#[must_use]
pub fn is_exempt(text: &str, address: IpAddr) -> bool {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with(['#', ';']));
    let is_part = |c: char| c.is_ascii_hexdigit() || matches!(c, '.' | ':' | '/');
    lines.flat_map(|line| line.split(|c| !is_part(c))).any(|word| contains(word, address))
}

fn contains(network: &str, address: IpAddr) -> bool {
    let (base, length) = network.split_once('/').unwrap_or((network, ""));
    let Ok(base) = base.parse::<IpAddr>() else { return false };
    let width = Prefix::host(base).bits;
    let bits = if length.is_empty() { Some(width) } else { length.parse().ok() };
    bits.is_some_and(|bits| bits <= width && Prefix::around(base, bits).contains(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_found_alone_in_a_list_and_by_its_network() {
        let spared = |text: &str, address: &str| is_exempt(text, address.parse().unwrap());
        let fail2ban =
            "[DEFAULT]\r\n#ignoreip = 192.0.2.9\r\nignoreip = 127.0.0.1/8 ::1, 192.0.2.1 198.51.100.0/24\r\n";
        assert!(spared(fail2ban, "192.0.2.1") && spared(fail2ban, "198.51.100.77"));
        assert!(!spared(fail2ban, "192.0.2.9"), "it is a comment");
        assert!(!spared(fail2ban, "192.0.2.10") && !spared(fail2ban, "198.51.101.1"));
        let crowdsec = "whitelist:\n  ip:\n    - \"192.0.2.1\"\n  cidr:\n    - \"2001:db8::/32\"\n";
        assert!(spared(crowdsec, "192.0.2.1") && spared(crowdsec, "2001:db8:1::2"));
        assert!(!spared(crowdsec, "2001:db9::1") && !spared("", "192.0.2.1"));
        assert!(spared("0.0.0.0/0", "192.0.2.1") && !spared("0.0.0.0/33", "192.0.2.1"));
    }
}
