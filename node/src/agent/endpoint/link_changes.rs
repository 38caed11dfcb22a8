//! Monitors external changes to interfaces and addresses. The driver restores addresses, and the core marks a
//! node without an uplink as unhealthy.
//!
//! **Invariant.** A gate is bound to one interface. If the uplink's name moves to another interface, or a
//! missing uplink appears, [`run`] returns and the agent exits to be restarted. The lease records survive
//! that.
//!
//! Deliberately absent: moving the gate, the driver and the probes to another interface at run time.

use stead_proto::mesh::Event;
use stead_proto::report::NodeFault;
use tokio::sync::mpsc;

use super::driver_queue::{DriverHandle, DriverJob};
use crate::agent::events::report_unhealthy;
use crate::log_events;
use crate::vip::rtnl::{Link, Rtnl};
use crate::vip::watch::{Event as Change, Watch};

/// The uplink as the agent found it at its start.
pub(crate) struct Uplink {
    /// The name in `agent.toml`.
    pub(crate) name: String,
    /// `None` if the interface was missing.
    pub(crate) ifindex: Option<u32>,
}

/// Returns when another interface becomes the uplink. If the netlink subscription fails, logs that and stops
/// restoring addresses.
pub(crate) async fn run(mut uplink: Uplink, driver: DriverHandle, events: mpsc::Sender<Event>) {
    let mut watch = match Watch::open() {
        Ok(watch) => watch,
        Err(error) => {
            tracing::error!(%error, "cannot monitor network interfaces: an address that is deleted is not added again");
            return std::future::pending().await;
        }
    };
    // The uplink may have changed before the subscription started.
    let mut look = true;
    loop {
        if std::mem::take(&mut look) {
            match find(&uplink.name) {
                Some(link) if Some(link.ifindex) != uplink.ifindex => return,
                Some(link) => report_unhealthy(&events, NodeFault::UplinkMissing, !link.running).await,
                None => report_unhealthy(&events, NodeFault::UplinkMissing, true).await,
            }
        }
        match watch.next().await {
            Ok(Change::AddressGone { .. }) => driver.tell(DriverJob::CheckAddresses),
            Ok(Change::Missed) => {
                driver.tell(DriverJob::CheckAddresses);
                look = true;
            }
            Ok(Change::LinkUp { ifindex, name }) if uplink.is(ifindex) => {
                tracing::info!(event = %log_events::UPLINK_UP, name, "the network interface is up");
                report_unhealthy(&events, NodeFault::UplinkMissing, false).await;
                driver.tell(DriverJob::CheckAddresses);
                driver.tell(DriverJob::Announce);
            }
            Ok(Change::LinkDown { ifindex, name }) if uplink.is(ifindex) => {
                tracing::warn!(event = %log_events::UPLINK_DOWN, name, "the network interface is down");
                report_unhealthy(&events, NodeFault::UplinkMissing, true).await;
            }
            Ok(Change::LinkGone { ifindex, name }) if uplink.is(ifindex) => {
                tracing::warn!(
                    event = %log_events::UPLINK_DOWN,
                    name, "the network interface is gone: this server cannot serve addresses until it is back"
                );
                uplink.ifindex = None;
                report_unhealthy(&events, NodeFault::UplinkMissing, true).await;
            }
            Ok(Change::LinkRenamed { ifindex, from, to }) if uplink.is(ifindex) => {
                tracing::warn!(
                    from,
                    to,
                    "the network interface was renamed: change `uplink` in agent.toml before the next start"
                );
            }
            Ok(
                Change::LinkUp { name, .. }
                | Change::LinkDown { name, .. }
                | Change::LinkRenamed { to: name, .. },
            ) if name == uplink.name => return,
            Ok(
                Change::AddressPut { .. }
                | Change::LinkUp { .. }
                | Change::LinkDown { .. }
                | Change::LinkGone { .. }
                | Change::LinkRenamed { .. },
            ) => {}
            Err(error) => {
                tracing::error!(%error, "the kernel no longer reports changes of network interfaces");
                return std::future::pending().await;
            }
        }
    }
}

impl Uplink {
    fn is(&self, ifindex: u32) -> bool {
        self.ifindex == Some(ifindex)
    }
}

pub(crate) fn find(name: &str) -> Option<Link> {
    let links = Rtnl::open().and_then(|mut rtnl| rtnl.links());
    links.unwrap_or_default().into_iter().find(|link| link.name == name)
}
