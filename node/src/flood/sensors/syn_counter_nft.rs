//! Counts SYNs at the nft netdev egress hook, which raw and packet sockets cannot bypass.
//!
//! One counter covers all outbound SYNs. A second covers forwarded SYNs: those without a socket in this
//! namespace. The table is created with `nft` and read over netlink, which takes microseconds. It drops and
//! changes nothing.
//!
//! The forward hook is unsuitable: with `br_netfilter` it also sees bridged packets that never reach the
//! uplink, and subtracting those would hide local SYNs. Kernel sockets (NFS) have no owner and count as
//! forwarded.
//!
//! **Invariant.** Both counters exist or neither is used: otherwise a container's SYNs would look forged. No
//! other table is touched. nft misses SYNs behind VLAN tags written by a packet socket; [`super::syn_counter_bpf`]
//! counts them.

use crate::kernel::KernelError;
use crate::{
    nfnetlink::{Family, Nfnetlink},
    nft::run,
};
use std::io;

const ALL: &str = "syn";
const FORWARDED: &str = "forwarded";
const CHAIN: &str = "egress";
const RULES: u32 = 3;

/// SYNs that left and, of these, SYNs that were forwarded.
pub(super) type Totals = [u64; 2];

#[derive(Debug)]
pub(super) struct NetdevCounters {
    table: String,
    kernel: Nfnetlink,
}

impl NetdevCounters {
    /// Creates the table, or adopts an earlier run's table with its counts.
    pub(super) fn open(uplink: &str, ifindex: u32) -> Result<Self, KernelError> {
        let table = format!("stead_sensor_{ifindex}");
        let script = ruleset(&table, uplink);
        if run(&script).is_err() {
            // Replace an old table that cannot be updated because its interface was renamed or replaced.
            run(&format!("{}{script}", removal(&table)))?;
        }
        let mut counters = Self { table, kernel: Nfnetlink::open()? };
        counters.read().map_err(KernelError::Counters)?;
        Ok(counters)
    }

    pub(super) fn read(&mut self) -> io::Result<Totals> {
        let mut read = |name| self.kernel.counter(Family::Netdev, &self.table, name);
        Ok([read(ALL)?, read(FORWARDED)?])
    }

    /// Whether the rules are still hooked. If they were flushed or vanished with the uplink, the counters
    /// would wrongly read zero.
    pub(super) fn is_attached(&mut self) -> bool {
        self.kernel.hooked_rules(Family::Netdev, &self.table, CHAIN).is_ok_and(|rules| rules == RULES)
    }
}

impl Drop for NetdevCounters {
    fn drop(&mut self) {
        if let Err(why) = run(&removal(&self.table)) {
            tracing::debug!(%why, "no nft counters to remove");
        }
    }
}

/// The second rule matches every SYN that has a socket, so only forwarded SYNs reach the third.
fn ruleset(table: &str, uplink: &str) -> String {
    let syn = "tcp flags & (syn | ack) == syn";
    format!(
        "add table netdev {table}
add counter netdev {table} {ALL}
add counter netdev {table} {FORWARDED}
add chain netdev {table} {CHAIN} {{ type filter hook egress device \"{uplink}\" priority 0; policy accept; }}
flush chain netdev {table} {CHAIN}
add rule netdev {table} {CHAIN} {syn} counter name {ALL}
add rule netdev {table} {CHAIN} {syn} meta skuid >= 0 accept
add rule netdev {table} {CHAIN} {syn} counter name {FORWARDED}
"
    )
}

/// Deletes the table whether it exists or not: adding an existing one changes nothing.
fn removal(table: &str) -> String {
    format!("add table netdev {table}\ndelete table netdev {table}\n")
}
