//! The firewall rules of this server's other programs, as texts that load them elsewhere.
//!
//! ufw, firewalld, Docker and fail2ban all end up as rules of nftables or of iptables, so none of them is known here.

use std::collections::{BTreeMap, BTreeSet};

use stead_proto::features::restrictions::sources::{Range, mentions};

use super::table::LASTING;
use super::{Error, run, run_if_installed};

/// A set with more single addresses is a list of bans, which would take too long to try.
const HOSTS_OF_SET_MAX: usize = 1_000;
/// The name of each variant of iptables, its family in nftables, and the file that lists its tables if it has its own.
const IPTABLES: [(&str, &str, Option<&str>); 4] = [
    ("iptables-nft", "ip", None),
    ("ip6tables-nft", "ip6", None),
    ("iptables-legacy", "", Some("/proc/thread-self/net/ip_tables_names")),
    ("ip6tables-legacy", "", Some("/proc/thread-self/net/ip6_tables_names")),
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ruleset {
    nftables: String,
    ipsets: String,
    /// By the variant of iptables.
    iptables: BTreeMap<&'static str, String>,
}

/// What becomes of the rules that limit a rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rates {
    Kept,
    /// Far beyond what a measurement sends. Otherwise it would take the late samples for refused.
    Raised,
}

impl Ruleset {
    /// Blocks.
    pub(super) fn read() -> Result<Self, Error> {
        let mut ruleset = Self::default();
        let mut of_iptables = BTreeSet::new();
        for (variant, family, list_of_tables) in IPTABLES {
            // Asking would load its modules.
            if list_of_tables.is_some_and(|path| std::fs::read(path).unwrap_or_default().is_empty()) {
                continue;
            }
            let saved = run_if_installed(&format!("{variant}-save"), &[])?;
            let tables = saved.lines().filter_map(|line| line.strip_prefix('*'));
            of_iptables.extend(tables.map(|table| format!("table {family} {table} {{")));
            let rules = portable_iptables(&saved);
            if !rules.is_empty() {
                ruleset.iptables.insert(variant, rules);
            }
        }
        if ruleset.iptables.values().any(|rules| rules.contains("--match-set")) {
            ruleset.ipsets = run("ipset", &["save"], "")?;
        }
        let listed = run_if_installed("nft", &["--stateless", "list", "ruleset"])?;
        ruleset.nftables = portable_nftables(&listed, &of_iptables);
        Ok(ruleset)
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Loads it into the network namespace of this thread. Blocks.
    pub(super) fn load(&self, rates: Rates) -> Result<(), Error> {
        let with_rates = |rules: &str| match rates {
            Rates::Kept => rules.to_owned(),
            Rates::Raised => rules.lines().map(without_rate_limits).collect(),
        };
        if self.iptables.values().any(|rules| rules.contains("-m geoip")) {
            return Err(Error::GeoIp);
        }
        if !self.ipsets.is_empty() {
            run("ipset", &["restore"], &self.ipsets)?;
        }
        for (variant, rules) in &self.iptables {
            run(&format!("{variant}-restore"), &["--wait"], &with_rates(rules))?;
        }
        if !self.nftables.is_empty() {
            run("nft", &["-f", "-"], &with_rates(&self.nftables))?;
        }
        Ok(())
    }

    /// The addresses that its rules and sets name.
    pub(super) fn mentioned(&self) -> Vec<Range> {
        let mut of_rules = Vec::from_iter(self.iptables.values().flat_map(|rules| mentions(rules)));
        let mut sets: BTreeMap<&str, Vec<Range>> = BTreeMap::new();
        for line in self.ipsets.lines() {
            sets.entry(line.split(' ').nth(1).unwrap_or_default()).or_default().extend(mentions(line));
        }
        let mut set = None;
        for line in self.nftables.lines() {
            if line.starts_with("\tset ") {
                set = Some(line);
            } else if line == "\t}" {
                set = None;
            }
            let found = set.map_or(&mut of_rules, |set| sets.entry(set).or_default());
            found.extend(mentions(line));
        }
        let is_host = |range: &Range| range.first == range.last;
        for mut elements in sets.into_values() {
            if elements.iter().filter(|range| is_host(range)).count() > HOSTS_OF_SET_MAX {
                elements.retain(|range| !is_host(range));
            }
            of_rules.extend(elements);
        }
        of_rules
    }
}

/// Without stead's tables, and without those in `of_iptables`, whose rules nft cannot print in full.
fn portable_nftables(listed: &str, of_iptables: &BTreeSet<String>) -> String {
    let mut portable = String::new();
    let mut is_wanted = false;
    for line in listed.lines() {
        let line = line.split(" # progname").next().unwrap_or(line);
        if let ["table", family, name, ..] = line.split(' ').collect::<Vec<_>>()[..] {
            let is_of_stead = name.starts_with("stead_") || name == LASTING;
            is_wanted = !is_of_stead && !of_iptables.contains(line) && !["arp", "bridge"].contains(&family);
        }
        // A table with an owner would vanish with the nft that loads it.
        let is_ownership = line.starts_with("\tflags ") && line.contains("owner");
        let is_queued = line.split_whitespace().any(|word| word == "queue");
        if is_wanted && !is_ownership && !is_queued {
            portable += line;
            portable.push('\n');
        }
    }
    portable
}

/// Without comments and counters, which change all the time. No program would answer for a queue.
fn portable_iptables(saved: &str) -> String {
    let lines = saved.lines().filter(|line| !line.starts_with('#') && !line.contains("-j NFQUEUE"));
    let portable = |line: &str| match line.rsplit_once(" [") {
        Some((chain, _counters)) if line.starts_with(':') => format!("{chain} [0:0]\n"),
        Some(_) | None => format!("{line}\n"),
    };
    lines.map(portable).collect()
}

/// See [`Rates::Raised`]. The result ends the line.
fn without_rate_limits(line: &str) -> String {
    let mut raised = String::new();
    let mut previous = "";
    let mut words = line.split(' ').peekable();
    while let Some(word) = words.next() {
        let is_rate = word.split_once('/').is_some_and(|(count, _unit)| count.parse::<u64>().is_ok());
        match previous {
            "rate" | "over" if is_rate => {
                raised += "1000000/second burst 1000000 packets";
                if words.next_if_eq(&"burst").is_some() {
                    words.nth(1);
                }
            }
            "--limit" | "--hashlimit-upto" | "--hashlimit-above" if is_rate => {
                let option = if previous == "--limit" { "--limit-burst" } else { "--hashlimit-burst" };
                raised += &format!("10000/sec {option} 10000");
                if words.next_if_eq(&option).is_some() {
                    words.next();
                }
            }
            _ => raised += word,
        }
        raised.push(if words.peek().is_some() { ' ' } else { '\n' });
        previous = word;
    }
    raised
}
