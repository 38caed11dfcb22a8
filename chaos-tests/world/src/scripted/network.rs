//! The network between the nodes, and what hostile nodes do to their messages.

use super::{HOP, World};
use crate::fixtures::{home, key};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use stead_proto::id::NodeId;
use stead_proto::limits::REPORT_FRAME_BYTES_MAX;
use stead_proto::mesh::Event;
use stead_proto::message::Message;
use stead_proto::report::{self, Report};
use stead_proto::sign::Signed;
use stead_proto::{codec, lease};

/// Falsifies a report before it is sent.
pub type Falsify = fn(&mut Report);

#[derive(Default)]
pub struct Network {
    /// Directed links that are cut.
    pub cut: BTreeSet<(NodeId, NodeId)>,
    /// The source address of a node's connections, if it is not the roster address.
    pub elsewhere: BTreeMap<NodeId, IpAddr>,
    /// Nodes that receive no datagrams.
    pub deaf: BTreeSet<NodeId>,
    /// Nodes whose reports are dropped.
    pub mute: BTreeSet<NodeId>,
    /// Nodes that send every second peer a different report, with the last link of that second chain.
    pub equivocating: BTreeMap<NodeId, [u8; 32]>,
    /// Nodes that falsify their reports, with the last link of the falsified chain.
    pub dishonest: BTreeMap<NodeId, (Falsify, Option<[u8; 32]>)>,
    /// Nodes that ignore accusations.
    pub ignores_accusations: BTreeSet<NodeId>,
    /// Nodes that request leases only from the given peers.
    pub asks_only: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// The number of reports sent.
    pub reports: usize,
    /// The number of reports forwarded as evidence.
    pub forwarded: usize,
    /// The number of datagrams and reports on all links.
    pub messages: usize,
    /// Their size.
    pub bytes: usize,
}

impl World {
    /// Cuts or restores all links of a node.
    pub fn isolate(&mut self, id: NodeId, cut: bool) {
        for link in self.others(id).into_iter().flat_map(|other| [(id, other), (other, id)]) {
            if cut {
                self.net.cut.insert(link);
            } else {
                self.net.cut.remove(&link);
            }
        }
        self.leader.take_if(|leader| cut && *leader == id);
        self.tell_raft();
    }

    pub(super) fn send_datagram(&mut self, from: NodeId, to: NodeId, bytes: Vec<u8>) {
        let is_ignored = self.net.ignores_accusations.contains(&to)
            && matches!(Message::decode(&bytes), Ok(Message::Testimony(_)));
        let is_withheld = self.net.asks_only.get(&from).is_some_and(|asked| !asked.contains(&to))
            && matches!(Message::decode(&bytes), Ok(Message::Lease(_, lease::Message::Ask { .. })));
        if !self.net.deaf.contains(&to) && !is_ignored && !is_withheld {
            self.transmit(from, to, bytes.len(), Event::Datagram { from, bytes });
        }
    }

    pub(super) fn send_own_report(&mut self, from: NodeId, bytes: Vec<u8>) {
        self.net.reports += 1;
        let bytes = self.falsified(from, bytes);
        let conflicting = self.conflicting_report(from, &bytes);
        if self.net.mute.contains(&from) {
            return;
        }
        let at = Some(self.net.elsewhere.get(&from).copied().unwrap_or(home(from)));
        for (place, to) in self.others(from).into_iter().enumerate() {
            let bytes = conflicting.as_ref().filter(|_| place % 2 == 0).unwrap_or(&bytes).clone();
            self.transmit(from, to, bytes.len(), Event::Report { from, at, bytes });
        }
    }

    pub(super) fn send_evidence(&mut self, from: NodeId, bytes: &[u8]) {
        self.net.forwarded += 1;
        for to in self.others(from) {
            self.transmit(from, to, bytes.len(), Event::Report { from, at: None, bytes: bytes.to_vec() });
        }
    }

    fn transmit(&mut self, from: NodeId, to: NodeId, bytes: usize, event: Event) {
        if !self.net.cut.contains(&(from, to)) {
            self.net.messages += 1;
            self.net.bytes += bytes;
            self.push(self.now.after(HOP), to, event);
        }
    }

    /// Falsifies the report if its author is dishonest.
    fn falsified(&mut self, id: NodeId, bytes: Vec<u8>) -> Vec<u8> {
        let Some((falsify, previous)) = self.net.dishonest.get_mut(&id) else { return bytes };
        let signed: Signed<Report> = codec::decode(&bytes, REPORT_FRAME_BYTES_MAX).unwrap();
        let mut report = signed.verify(self.cluster).unwrap();
        report.previous = previous.unwrap_or(report.previous);
        falsify(&mut report);
        let signed = key(id.0).sign(self.cluster, &report).unwrap();
        *previous = Some(report::link(&signed));
        codec::encode(&signed, REPORT_FRAME_BYTES_MAX).unwrap()
    }

    /// An equivocating node's second report: another timestamp, in a separate chain.
    fn conflicting_report(&mut self, id: NodeId, bytes: &[u8]) -> Option<Vec<u8>> {
        let previous = self.net.equivocating.get_mut(&id)?;
        let signed: Signed<Report> = codec::decode(bytes, REPORT_FRAME_BYTES_MAX).unwrap();
        let report = signed.verify(self.cluster).unwrap();
        let other = Report { unix_ms: report.unix_ms + 1, previous: *previous, ..report };
        let other = key(id.0).sign(self.cluster, &other).unwrap();
        *previous = report::link(&other);
        Some(codec::encode(&other, REPORT_FRAME_BYTES_MAX).unwrap())
    }
}
