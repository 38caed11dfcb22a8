//! Firewall rules that drop all traffic to and from isolated nodes.
//!
//! The transport already refuses their keys, from any address. The rules are a cheaper defence: a flood hits
//! a rule instead of a handshake.
//!
//! | an isolated node's address | dropped? |
//! |---|---|
//! | in the roster, and its connections came from there | yes |
//! | in the roster, with no connection seen in that address family | except for the mesh port and SSH |
//! | in the roster, but its connections came from elsewhere | no: it has moved, and the address may be reassigned |
//! | not in the roster, but its connections came from there | no: an attacker with its key could get any host blocked |
//!
//! The second case applies after an agent restart. Another host behind the same NAT address must be able to
//! connect, so that the address is recognised as shared.
//!
//! **Invariant.** An address is never dropped if it also belongs to another node (by roster or by
//! connection), a recently connected operator, an endpoint or this machine. The rules outlive the agent; the
//! next one replaces or removes them. Deleted rules are restored.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use stead_proto::id::NodeId;
use stead_proto::mesh::Event;
use stead_proto::report::NodeFault;
use stead_proto::state::State;
use tokio::sync::{mpsc, watch};

use crate::agent::events::report_unhealthy;
use crate::nft;
use crate::transport::{Directory, Plane, Standing, Transport};

/// The interval for verifying that isolation is in effect.
const AUDIT_EVERY: Duration = Duration::from_secs(10);

/// The sources of connection data for the rules and the audit.
pub(crate) struct Connections {
    /// The local mesh port.
    pub(crate) port: u16,
    pub(crate) transport: Transport,
    pub(crate) directory: Directory,
    pub(crate) events: mpsc::Sender<Event>,
}

/// Maintains the rules until the core ends, and periodically verifies that isolated nodes really have no
/// access.
pub(crate) async fn run(
    mut isolated: watch::Receiver<BTreeSet<NodeId>>,
    mut states: watch::Receiver<Arc<State>>,
    instance: String,
    connections: Connections,
) {
    let table = table(&instance);
    let (mut dropped, mut audits) = (None, false);
    let mut audit = tokio::time::interval(AUDIT_EVERY);
    loop {
        let (state, out) = (states.borrow_and_update().clone(), isolated.borrow_and_update().clone());
        let ports = Ports { mesh: connections.port, ssh: state.site.watch.ssh_port };
        let wanted = Wanted { addresses: addresses(&state, &connections.seen(&out)), ports };
        let gone = std::mem::take(&mut audits) && !rules_exist(&table, &wanted).await;
        if gone || dropped.as_ref() != Some(&wanted) {
            let (name, set) = (table.clone(), wanted.clone());
            let done = tokio::task::spawn_blocking(move || put(&name, &set)).await;
            match done {
                Ok(Ok(())) => {}
                // Log a failure once, not at every audit.
                Ok(Err(_)) if dropped.as_ref() == Some(&wanted) => {}
                Ok(Err(why)) => tracing::warn!(
                    ?wanted,
                    %why,
                    "cannot block isolated servers in the firewall; their keys are still refused"
                ),
                Err(_) => tracing::error!("cannot set the firewall rules for isolated servers"),
            }
            dropped = Some(wanted);
        }
        // The roster matters too: a readmitted server has its old address with a new key.
        let changed = tokio::select! {
            changed = isolated.changed() => changed,
            changed = states.changed() => changed,
            _ = audit.tick(), if !out.is_empty() => {
                audits = true;
                connections.audit(&state, &out).await;
                Ok(())
            }
        };
        if changed.is_err() {
            return std::future::pending().await;
        }
    }
}

/// The desired rules.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Wanted {
    addresses: BTreeMap<IpAddr, Blocked>,
    ports: Ports,
}

/// The local ports that stay open to an address that may be shared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ports {
    mesh: u16,
    ssh: u16,
}

/// Whether an address is dropped altogether.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Blocked {
    /// Except for the [`Ports`], because only the roster links the node to this address.
    Mostly,
    /// The node has connected from this address.
    Wholly,
}

/// The source addresses of this host's connections.
#[derive(Debug, Default)]
struct Seen {
    /// The addresses of each isolated node.
    isolated: BTreeMap<NodeId, BTreeSet<IpAddr>>,
    /// The addresses of other nodes and recent operators.
    others: BTreeSet<IpAddr>,
}

impl Connections {
    fn seen(&self, out: &BTreeSet<NodeId>) -> Seen {
        let isolated = out.iter().map(|node| (*node, self.transport.seen_at(*node))).collect();
        Seen { isolated, others: self.transport.others_at(out) }
    }

    /// Checks that isolated nodes' keys are refused and their connections are closed.
    async fn audit(&self, state: &State, out: &BTreeSet<NodeId>) {
        let members = out.iter().filter_map(|node| state.members.get(node));
        let open: Vec<&str> = members
            .filter(|member| {
                let accepted = matches!(self.directory.standing(&member.key), Standing::Accepted(_));
                let planes = [Plane::Raft, Plane::Report];
                accepted || planes.iter().any(|plane| self.transport.connections(member.id, *plane) > 0)
            })
            .map(|member| member.name.as_str())
            .collect();
        if !open.is_empty() {
            tracing::error!(
                ?open,
                "an isolated server is still connected: restart this agent, and report this as a bug"
            );
        }
        report_unhealthy(&self.events, NodeFault::OutcastLetIn, !open.is_empty()).await;
    }
}

/// Whether the kernel still has the rules. False if nft is missing.
async fn rules_exist(table: &str, wanted: &Wanted) -> bool {
    if wanted.addresses.is_empty() {
        return true;
    }
    let (table, wanted) = (table.to_owned(), wanted.clone());
    let listed = tokio::task::spawn_blocking(move || {
        let listed = nft::list(&["list", "table", "inet", &table])?;
        Ok::<bool, nft::Error>(wanted.addresses.keys().all(|address| listed.contains(&address.to_string())))
    });
    listed.await.is_ok_and(|listed| listed.unwrap_or_default())
}

/// The addresses that only isolated nodes use.
fn addresses(state: &State, seen: &Seen) -> BTreeMap<IpAddr, Blocked> {
    let (mut theirs, mut shared) = (BTreeMap::new(), seen.others.clone());
    for member in state.members.values() {
        let listed = member.addresses.iter().map(|address| address.ip().to_canonical());
        let Some(sessions) = seen.isolated.get(&member.id) else {
            shared.extend(listed);
            continue;
        };
        for (ip, blocked) in listed.filter_map(|ip| Some((ip, blocked_at(sessions, ip)?))) {
            let known = theirs.entry(ip).or_insert(blocked);
            *known = blocked.max(*known);
        }
    }
    shared.extend(state.site.endpoints.values().map(|spec| spec.address));
    theirs.retain(|ip, _| !shared.contains(ip) && !ip.is_loopback() && !ip.is_unspecified());
    theirs
}

/// How to block the roster address of a node that connected from `sessions`. `None` if the node has moved.
fn blocked_at(sessions: &BTreeSet<IpAddr>, listed: IpAddr) -> Option<Blocked> {
    let mut same_family = sessions.iter().filter(|at| at.is_ipv4() == listed.is_ipv4()).peekable();
    if same_family.peek().is_none() {
        return Some(Blocked::Mostly);
    }
    same_family.any(|at| *at == listed).then_some(Blocked::Wholly)
}

fn table(instance: &str) -> String {
    nft::table_name("outcasts", instance)
}

fn put(table: &str, wanted: &Wanted) -> Result<(), nft::Error> {
    if !wanted.addresses.is_empty() {
        return nft::run(&ruleset(table, wanted));
    }
    match nft::list(&["list", "table", "inet", table]) {
        Ok(_) => nft::run(&format!("delete table inet {table}\n")),
        // There is none, or nft is missing: nothing to do in either case.
        Err(_) => Ok(()),
    }
}

/// One transaction that replaces the table.
fn ruleset(table: &str, wanted: &Wanted) -> String {
    let set = |v4: bool, most: Blocked| {
        let all = wanted.addresses.iter().filter(|(ip, blocked)| ip.is_ipv4() == v4 && **blocked <= most);
        all.map(|(ip, _)| ip.to_string()).collect::<Vec<_>>().join(", ")
    };
    let Ports { mesh, ssh } = wanted.ports;
    let rules = |address: &str, port: &str| {
        let mut rules = String::new();
        for (family, v4) in [("ip", true), ("ip6", false)] {
            let mut rule = |set: String, then: String| {
                if !set.is_empty() {
                    rules.push_str(&format!("    {family} {address} {{ {set} }} {then}\n"));
                }
            };
            rule(set(v4, Blocked::Mostly), format!("udp {port} {mesh} accept"));
            if ssh != 0 {
                rule(set(v4, Blocked::Mostly), format!("tcp {port} {ssh} accept"));
            }
            rule(set(v4, Blocked::Wholly), "counter drop".into());
        }
        rules
    };
    format!(
        "table inet {table}\ndelete table inet {table}\ntable inet {table} {{\n  chain from {{\n    type filter hook \
         prerouting priority raw; policy accept;\n{}  }}\n  chain to {{\n    type filter hook output priority raw; policy \
         accept;\n{}  }}\n}}\n",
        rules("saddr", "dport"),
        rules("daddr", "sport")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use stead_proto::genesis::Genesis;
    use stead_proto::id::{ClusterId, PublicKey};
    use stead_proto::roster::{Member, Role, Standing};
    use stead_proto::site::Site;

    fn member(id: u8, addresses: &[&str]) -> Member {
        Member {
            id: NodeId(id.into()),
            name: format!("n{id}").parse().unwrap(),
            key: PublicKey([id; 32]),
            addresses: addresses.iter().map(|address| address.parse().unwrap()).collect(),
            role: Role::Voter,
            standing: Standing::Active,
        }
    }

    /// The dropped addresses in a three-node mesh, given the isolated nodes and the others' addresses.
    fn dropped(isolated: &[(u64, &[&str])], others: &[&str]) -> Vec<String> {
        let members = vec![
            member(1, &["192.0.2.1:7832", "[2001:db8::1]:7832"]),
            member(2, &["192.0.2.1:7833", "198.51.100.2:7832"]),
            member(3, &["127.0.0.1:7832", "[::ffff:198.51.100.3]:7832"]),
        ];
        let (operators, site) = (BTreeMap::new(), Site::default());
        let genesis = Genesis { nonce: [0; 16], members, operators, site };
        let state = State::begin(ClusterId([0; 32]), &genesis);
        let ips = |all: &[&str]| all.iter().map(|ip| ip.parse().unwrap()).collect::<BTreeSet<IpAddr>>();
        let isolated = isolated.iter().map(|(node, sessions)| (NodeId(*node), ips(sessions))).collect();
        let seen = Seen { isolated, others: ips(others) };
        let show = |(ip, blocked): (&IpAddr, &Blocked)| match blocked {
            Blocked::Wholly => ip.to_string(),
            Blocked::Mostly => format!("most of {ip}"),
        };
        addresses(&state, &seen).iter().map(show).collect()
    }

    #[test]
    fn an_address_shared_in_the_roster_is_not_dropped() {
        assert_eq!(dropped(&[], &[]), Vec::<String>::new());
        assert_eq!(
            dropped(&[(1, &["2001:db8::1"])], &[]),
            ["2001:db8::1"],
            "node 2 shares the other address"
        );
        let both: [(u64, &[&str]); 2] = [(1, &["192.0.2.1"]), (2, &["198.51.100.2"])];
        assert_eq!(dropped(&both, &[]), ["192.0.2.1", "198.51.100.2", "most of 2001:db8::1"]);
        assert_eq!(dropped(&[(3, &["198.51.100.3"])], &[]), ["198.51.100.3"], "never this machine");
        assert_eq!(dropped(&[(9, &[])], &[]), Vec::<String>::new(), "a node that is not in the roster");
    }

    #[test]
    fn an_address_where_another_node_or_an_operator_is_now_is_not_dropped() {
        assert_eq!(dropped(&[(2, &["198.51.100.2"])], &["192.0.2.1", "203.0.113.7"]), ["198.51.100.2"]);
        assert_eq!(dropped(&[(2, &["198.51.100.2"])], &["198.51.100.2"]), Vec::<String>::new());
    }

    #[test]
    fn neither_the_old_nor_the_new_address_of_a_moved_node_is_dropped() {
        let moved = &["203.0.113.9"][..];
        assert_eq!(dropped(&[(3, moved)], &[]), Vec::<String>::new());
        assert_eq!(dropped(&[(1, moved)], &[]), ["most of 2001:db8::1"], "no IPv6 connection was seen");
    }

    #[test]
    fn after_a_restart_a_host_that_shares_an_isolated_address_can_connect() {
        assert_eq!(dropped(&[(2, &[])], &[]), ["most of 198.51.100.2"]);
        let addresses = [("198.51.100.2".parse().unwrap(), Blocked::Mostly)].into();
        let rules = ruleset("t", &Wanted { addresses, ports: Ports { mesh: 7832, ssh: 22 } });
        let place = |rule: &str| rules.find(rule).unwrap_or_else(|| panic!("{rule} is not in {rules}"));
        for (way, port) in [("saddr", "dport"), ("daddr", "sport")] {
            let of = format!("ip {way} {{ 198.51.100.2 }}");
            let dropped = place(&format!("{of} counter drop"));
            for open in ["udp {port} 7832", "tcp {port} 22"] {
                assert!(place(&format!("{of} {} accept", open.replace("{port}", port))) < dropped, "{rules}");
            }
        }
        assert_eq!(
            dropped(&[(2, &[])], &["198.51.100.2"]),
            Vec::<String>::new(),
            "a shared address is unblocked"
        );
    }

    #[test]
    fn the_rules_name_each_address_in_both_directions() {
        let addresses = ["192.0.2.1", "2001:db8::1"].map(|ip| (ip.parse().unwrap(), Blocked::Wholly)).into();
        let wanted = Wanted { addresses, ports: Ports { mesh: 7832, ssh: 22 } };
        let rules = ruleset(&table("Cluster(ab01)-n1"), &wanted);
        for rule in ["ip saddr { 192.0.2.1 }", "ip daddr { 192.0.2.1 }", "ip6 daddr { 2001:db8::1 }"] {
            assert!(rules.contains(rule), "{rules}");
        }
        assert!(!rules.contains("7832"), "{rules}");
        assert!(rules.starts_with("table inet stead_outcasts_clusterab01n1\ndelete table"), "{rules}");
    }
}
