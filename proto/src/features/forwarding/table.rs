//! The forwarding table, and the choice of a server for a new connection.

use crate::id::NodeId;
use crate::roster::Contact;
use alloc::{collections::BTreeMap, vec::Vec};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};

/// The weight of a server that takes its full share.
pub const WEIGHT_MAX: u8 = 100;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// The trusted peers. `None` until a peer has reported to this agent: the forwarder then keeps what it knows.
    pub peers: BTreeMap<NodeId, Option<Contact>>,
    /// By public port. No other port is forwarded or delivered.
    pub routes: BTreeMap<u16, Route>,
    /// The addresses of this host, filled in by the agent. The application is dialled at the first of a family.
    pub local: Vec<IpAddr>,
}

/// Where the connections of one port go.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The servers to try, this one included unless it [is not ready](Self::is_closed_at). Those of weight 0 are not known to serve, and come last.
    pub weights: BTreeMap<NodeId, u8>,
    pub admission: Admission,
    /// The loopback port that expects a PROXY protocol header.
    pub proxy_port: Option<u16>,
    pub visitor_connections_max: u32,
}

/// When this server delivers forwarded connections to its application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Admission {
    /// While it holds the lease. This also applies to every later byte of the visitor.
    WithLease,
    Open,
    /// It takes no new connection. Open ones continue.
    Draining,
}

impl Route {
    /// Whether `me` takes no new connection even with the lease, as before its application has started.
    #[must_use]
    pub fn is_closed_at(&self, me: NodeId) -> bool {
        self.admission == Admission::WithLease && !self.weights.contains_key(&me)
    }

    /// The servers in the order to try: fewest `open` connections per weight first. A `turn` that rises with
    /// each connection spreads connections by weight among servers that are equally busy.
    #[must_use]
    pub fn order(&self, turn: u64, open: impl Fn(NodeId) -> u64) -> Vec<NodeId> {
        let total: u64 = self.weights.values().copied().map(u64::from).sum();
        // A step that shares no factor with any total visits every point equally often.
        let point = turn.wrapping_mul(7_919).checked_rem(total).unwrap_or_default();
        let mut start = 0;
        let rank = |(node, weight): (&NodeId, &u8)| {
            let share = start..start + u64::from(*weight);
            start = share.end;
            let load = (open(*node) * u64::from(WEIGHT_MAX)).checked_div(u64::from(*weight));
            (load.unwrap_or(u64::MAX), !share.contains(&point), *node)
        };
        let mut ranked: Vec<_> = self.weights.iter().map(rank).collect();
        ranked.sort_unstable();
        ranked.into_iter().map(|(_, _, node)| node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(weights: [u8; 3]) -> Route {
        let weights = (0..).map(NodeId).zip(weights).collect();
        Route { weights, admission: Admission::Open, proxy_port: None, visitor_connections_max: 1 }
    }

    #[test]
    fn short_and_long_connections_are_spread_by_weight() {
        for stay_open in [0, 1] {
            let mut got = [0; 3];
            for turn in 0..1_000 {
                let first = route([100, 25, 0]).order(turn, |node| stay_open * got[node.0 as usize])[0];
                got[first.0 as usize] += 1;
            }
            assert_eq!(got, [800, 200, 0]);
        }
    }

    #[test]
    fn a_busy_server_comes_after_an_idle_one_and_before_one_that_does_not_serve() {
        let order = route([0, 100, 100]).order(0, |node| if node.0 == 1 { 9_000 } else { 0 });
        assert_eq!(order, [2, 1, 0].map(NodeId));
        assert_eq!(route([0; 3]).order(5, |_| 0).len(), 3);
    }
}
