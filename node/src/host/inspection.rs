//! Collects the answer to `stead inspect`: listening programs, logins, changed files and other firewalls.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use stead_proto::features::integrity::baseline::FileChange;
use stead_proto::id::Digest;
use stead_proto::report::inspection::{Gap, Inspection, Listener};
use stead_proto::roster::bounded_text;
use stead_proto::site::guard::Prefix;
use tokio::sync::watch;

use super::{Root, logins};
use crate::flood::sensors::sockets::owners;
use crate::nft;

const LISTENERS_MAX: usize = 256;
const LOGINS_MAX: usize = 50;
/// The states `TCP_LISTEN` and, for a UDP socket without a peer, `TCP_CLOSE`.
const TABLES: [(&str, &str); 4] = [("tcp", "0A"), ("tcp6", "0A"), ("udp", "07"), ("udp6", "07")];

/// What the firewall and the checks of files know at the moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Findings {
    pub(crate) changes: watch::Sender<Option<Vec<FileChange>>>,
    pub(crate) banned: watch::Sender<Vec<Prefix>>,
    pub(crate) gaps: watch::Sender<Vec<Gap>>,
    /// What stead itself has made of items of the baseline. `None` is a removal.
    pub(crate) own_changes: watch::Sender<Vec<(String, Option<Digest>)>>,
}

impl Findings {
    /// Blocks while it reads every process's descriptors.
    pub(crate) fn inspect(&self) -> Inspection {
        let root = Root::of_this_server();
        let (changes, banned) = (self.changes.borrow().clone(), self.banned.borrow().clone());
        Inspection {
            asked_from: None,
            listeners: listeners(),
            logins: logins::successful(&root).into_iter().take(LOGINS_MAX).collect(),
            changes,
            other_firewalls: other_firewalls(
                &root,
                &nft::list(&["--json", "list", "chains"]).unwrap_or_default(),
            ),
            banned,
            scheduled: super::scheduled::find(&super::Root("/".into())),
            gaps: self.gaps.borrow().clone(),
        }
    }
}

pub(crate) fn listeners() -> Vec<Listener> {
    let mut sockets: BTreeMap<u64, Listener> = BTreeMap::new();
    for (table, state) in TABLES {
        let text = std::fs::read_to_string(format!("/proc/thread-self/net/{table}")).unwrap_or_default();
        let found = text.lines().filter_map(|line| socket(line, state));
        let found = found.filter(|(_, at)| !at.ip().to_canonical().is_loopback()).take(LISTENERS_MAX);
        let is_udp = table.starts_with("udp");
        sockets.extend(found.map(|(inode, at)| (inode, Listener { is_udp, at, program: String::new() })));
    }
    for (inode, owner) in owners(sockets.keys().copied().collect()).unwrap_or_default() {
        if let Some(listener) = sockets.get_mut(&inode) {
            listener.program = bounded_text(&owner.program.unwrap_or(owner.command));
        }
    }
    let mut listeners = Vec::from_iter(sockets.into_values());
    listeners.sort_by_key(|listener| (listener.ports(), listener.at));
    listeners.dedup();
    listeners
}

/// The inode and local address in a line such as `0: 0100007F:0016 00000000:0000 0A … 0 0 12345 …`.
fn socket(line: &str, state: &str) -> Option<(u64, SocketAddr)> {
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    let (address, port) = words.get(1).filter(|_| words.get(3) == Some(&state))?.split_once(':')?;
    // The address is printed as words of 32 bits, each as it lies in memory.
    let word = |start| Some(u32::from_str_radix(address.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..address.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let ip4 = <[u8; 4]>::try_from(bytes.as_slice()).map(IpAddr::from);
    let address = ip4.or_else(|_| <[u8; 16]>::try_from(bytes.as_slice()).map(IpAddr::from)).ok()?;
    Some((words.get(9)?.parse().ok()?, SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?)))
}

/// `chains` is the output of `nft --json list chains`.
fn other_firewalls(root: &Root, chains: &str) -> Vec<String> {
    let listed: serde_json::Value = serde_json::from_str(chains).unwrap_or_default();
    let name = |entry: &serde_json::Value| {
        let field = |key| entry.get("chain")?.get(key)?.as_str();
        let (table, refuses) = (field("table")?, field("policy")? == "drop");
        match (field("hook")?, table) {
            ("input", "firewalld") => Some(table.into()),
            ("input", _) if refuses => {
                Some(bounded_text(&format!("the nftables table {} {table}", field("family")?)))
            }
            _ => None,
        }
    };
    let entries = listed.get("nftables").and_then(serde_json::Value::as_array).into_iter().flatten();
    let mut names: Vec<String> = entries.filter_map(name).take(LISTENERS_MAX).collect();
    if root.text("/etc/ufw/ufw.conf", 4_096).lines().any(|line| line.trim() == "ENABLED=yes") {
        // Its rules are in the tables of iptables.
        names.retain(|name| !name.ends_with("ip filter") && !name.ends_with("ip6 filter"));
        names.push("ufw".into());
    }
    names.sort();
    names.dedup();
    names
}
