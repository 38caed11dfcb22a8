//! Samples of forwarding: its settings, and the frames between agent and forwarder.

use stead_proto::features::forwarding::{Activity, Admission, Forward, ForwarderSeen, Route, Serve, Table};
use stead_proto::id::NodeId;
use stead_proto::limits::REPORT_FRAME_BYTES_MAX as LIMIT;
use stead_proto::report::Report;
use stead_proto::roster::Contact;
use stead_proto::site::EndpointSpec;

use crate::parts::key;
use crate::sample::{Samples, every};
use crate::{reports, sites};

pub(crate) fn seen() -> ForwarderSeen {
    let activity = Activity {
        connected: [NodeId(2)].into(),
        open: 1,
        sent: 2,
        received: 3,
        failed: 4,
        limited: 5,
        bytes: 6,
    };
    let (public, problem) = ([[192, 0, 2, 1].into()].into(), Some("no nft".into()));
    ForwarderSeen {
        key: key(1).public(),
        port: 7833,
        public,
        problem,
        unreachable: [NodeId(3)].into(),
        activity,
    }
}

fn table() -> Table {
    let contact = Contact { key: key(2).public(), at: "192.0.2.2:7833".parse().unwrap() };
    let weights = [(NodeId(2), 100)].into();
    let route =
        Route { weights, admission: Admission::Draining, proxy_port: Some(9443), visitor_connections_max: 7 };
    Table {
        peers: [(NodeId(2), Some(contact))].into(),
        routes: [(443, route)].into(),
        local: vec![[192, 0, 2, 1].into()],
    }
}

pub(crate) fn add(samples: &mut Samples) {
    let forward =
        Forward { serve: Serve::All, proxy_protocol: [(443, 9443)].into(), visitor_connections_max: 7 };
    samples.add_all("forward::Serve", every!(Serve: One; All;), LIMIT);
    samples.add_all("forward::Admission", every!(Admission: WithLease; Open; Draining;), LIMIT);
    samples.add("forward::Forward", forward.clone(), LIMIT);
    samples.add("forward::Activity", seen().activity, LIMIT);
    samples.add("forward::ForwarderSeen", seen(), LIMIT);
    samples.add("forward::Contact", table().peers[&NodeId(2)].unwrap(), LIMIT);
    samples.add("forward::Route", table().routes[&443].clone(), LIMIT);
    samples.add("forward::Table", table(), LIMIT);
    let spec = EndpointSpec { forward: Some(forward), ..sites::endpoints().remove(2) };
    samples.add("site::EndpointSpec::forwarded", spec, LIMIT);
    samples.add("report::Report::forwarder", Report { forwarder: Some(seen()), ..reports::full() }, LIMIT);
}

/// A forwarder of an earlier release reads the tables of a new agent.
#[test]
fn the_table_stays_what_it_is() {
    insta::assert_snapshot!(crate::sample::hex(&stead_proto::codec::encode(&table(), LIMIT).unwrap()));
}
