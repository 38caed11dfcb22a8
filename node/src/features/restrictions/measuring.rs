//! On the first server: measures the ports anew when something that they depend on has changed.
//!
//! **Invariant.** A new result counts once it has come twice. A firewall that is being reloaded is open or closed for a moment.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

use stead_proto::features::restrictions::Order;
use stead_proto::features::restrictions::ports::{Measurement, Service};
use stead_proto::site::{Ports, Site};

use super::network::Network;
use super::{Error, orders};
use crate::kernel::sock_diag::Diag;

/// To `sock_diag`, this port means all.
const ALL_PORTS: u16 = 0;
/// A longer range of UDP ports in `[firewall]` is measured only in part.
const UDP_PORTS_MAX: usize = 16;
/// A server that refused the answers of DHCP would lose its address.
const DHCP_PORTS: [u16; 2] = [68, 546];

#[derive(Debug, Default)]
pub(super) struct Measuring {
    /// What the last result that counted was measured on.
    settled: Option<Conditions>,
    last: Option<Measurement>,
}

#[derive(Debug, PartialEq, Eq)]
struct Conditions {
    network: Network,
    listeners: BTreeSet<SocketAddr>,
    order: Order,
}

#[derive(Debug)]
pub(super) enum Outcome {
    Unchanged,
    /// Look again soon.
    Unconfirmed,
    Measured(Measurement),
}

impl Measuring {
    /// Blocks.
    pub(super) fn look(&mut self, site: &Site, ssh_port: u16, run_dir: &Path) -> Result<Outcome, Error> {
        let found = Diag::open().and_then(|mut diag| diag.listeners(ALL_PORTS)).unwrap_or_default();
        let listeners =
            found.iter().map(|entry| entry.flow.local).filter(|at| !at.ip().to_canonical().is_loopback());
        let order = Order::Measure { ssh_port, also: named_by(site) };
        let conditions = Conditions { network: Network::read()?, listeners: listeners.collect(), order };
        if self.settled.as_ref() == Some(&conditions) {
            return Ok(Outcome::Unchanged);
        }
        self.settled = None;
        let measurement: Measurement = orders::give(&conditions.order, run_dir)?;
        let before = self.last.replace(measurement.clone());
        // Bans may come and go all the time. What stays the same for the rest is then enough.
        let outline =
            |measurement: &Measurement| {
                Vec::from_iter(measurement.iter().map(|(service, admission)| {
                    (*service, (!admission.is_public()).then(|| admission.clone()))
                }))
            };
        if before.as_ref().map(outline) != Some(outline(&measurement)) {
            return Ok(Outcome::Unconfirmed);
        }
        self.settled = Some(conditions);
        Ok(Outcome::Measured(measurement))
    }
}

/// The site's ports, and the UDP ports that its firewall opens. It closes all others on every server.
fn named_by(site: &Site) -> BTreeSet<Service> {
    let mut udp = Vec::new();
    for rule in site.firewall.iter().flat_map(|firewall| &firewall.allow) {
        if let Ports::Udp(first, last) = rule.ports {
            udp.extend((first..=last).take(UDP_PORTS_MAX).filter(|port| !DHCP_PORTS.contains(port)));
        }
    }
    let udp = udp.into_iter().take(UDP_PORTS_MAX).map(Service::Udp);
    site.public_ports().into_iter().map(Service::Tcp).chain(udp).collect()
}
