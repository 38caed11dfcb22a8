//! Runs in which one voter lies in all that it sends: reports, datagrams, and as the leader its entries.
//!
//! ```text
//! a calm mesh ─▶ an operator's port scan ─▶ the liar withholds ─▶ lies and faults ─▶ the operator isolates it ─▶ all heals
//! ```
//!
//! No honest server may be isolated, put into quarantine or taken for restored. Afterwards the others have a leader and a holder.
//!
//! Deliberately absent: a forged promise of a lease, which can give two holders, and lies about the database's log. Both are limits
//! in docs/security.md. So is a liar that is one of two voters, and keeps the third out: such a run ends without the healing.

use super::features::has_domain;
use super::lies::{Liar, falsified};
use super::world::World;
use crate::mesh::fixtures::{self, key, operator, www};
use crate::mesh::swarm::{Fault, HostFault, Shape, Stop};
use crate::releases::Releases;
use crate::rng::Rng;
use std::collections::BTreeMap;
use stead_proto::codec::{self, versions::MeshVersion};
use stead_proto::command::Command;
use stead_proto::flood::monitor::{ThrottleState, TrafficSeen};
use stead_proto::id::NodeId;
use stead_proto::lease::{self, Verdict};
use stead_proto::limits::REPORT_FRAME_BYTES_MAX;
use stead_proto::mesh::Event;
use stead_proto::message::Message;
use stead_proto::order::Act;
use stead_proto::plan::Epoch;
use stead_proto::report::{self, Report};
use stead_proto::sign::Signed;
use stead_proto::site::tokens::{Destination, Tokens};

const MS: u64 = 1_000_000;
const FAULTS: [Fault; 6] = [
    Fault::Stop(Stop::Kill),
    Fault::Stop(Stop::Kill),
    Fault::Stop(Stop::Restart),
    Fault::Stop(Stop::PowerLoss),
    Fault::Cut(Shape::One),
    Fault::Host(HostFault::Application),
];
/// How long it keeps to one lie.
const SPELL_NS: u64 = 8_000 * MS;
/// A third voter that has not returned by then is kept out.
const KEPT_OUT_NS: u64 = 60_000 * MS;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Lie {
    #[default]
    Reports,
    Datagrams,
    Entries,
    ClaimsLease,
    Withholds,
}

impl World {
    pub(super) fn run_with_liar(&mut self, lasts_ns: u64) {
        self.plan.releases = Releases::NEWEST;
        for node in Vec::from_iter(self.hosts.keys().copied()) {
            self.stop(node, Stop::Kill);
            self.start(node);
        }
        self.until("calms_down", |world| {
            world.add_features().map(|act| world.commit_order(operator(), act));
            let is_ready =
                world.state.version == MeshVersion::NEWEST && world.features.are_in(&world.state.site);
            (is_ready && world.leader().is_some())
                .then_some(())
                .ok_or_else(|| "the site is not applied".into())
        });
        self.run(self.now + 30_000 * MS);
        self.scan_by_operator();
        let nodes = Vec::from_iter(self.hosts.keys().copied());
        let leader = self.leader().map(|leadership| leadership.node).filter(|_| self.rng.chance(600_000));
        let node = leader.unwrap_or_else(|| self.rng.pick(&nodes));
        self.add_token_server(nodes.iter().copied().rfind(|other| *other != node));
        self.checker.lies(node);
        self.liars.insert(node);
        self.liar = Some(Liar::new(node, self.holder() == Some(node)));
        self.withhold_takeover();

        let seed = self.rng.bits();
        self.liar.iter_mut().for_each(|liar| liar.seed = Some(seed));
        self.plan.faults = FAULTS.to_vec();
        self.run_faults(self.now + lasts_ns);
        self.repair_all();
        self.isolate_liar(node);
        if self.state.is_isolated(node) {
            self.heal();
        }
    }

    /// An honest server floods for some seconds. That costs it only a quarantine, which one command ends.
    fn scan_by_operator(&mut self) {
        let node = self.rng.pick(&Vec::from_iter(self.hosts.keys().copied()));
        let Some(unix_ms) = self.hosts.get(&node).map(|host| host.now(self.now).unix_ms) else { return };
        self.checker.scans(Some(node));
        let tell = |world: &mut Self, seen| {
            world.handle(
                node,
                Event::Traffic {
                    seen: Box::new(TrafficSeen { posture: ThrottleState::Throttled, ..seen }),
                    urgent: true,
                },
            )
        };
        tell(self, fixtures::flood(unix_ms));
        self.until("quarantines", |world| {
            let is_handled = world.state.is_quarantined(node)
                && world
                    .state
                    .databases
                    .values()
                    .all(|record| record.primary != node || record.synced.is_empty());
            (is_handled && world.holder().is_some_and(|holder| holder != node))
                .then_some(())
                .ok_or_else(|| format!("{node} is still trusted"))
        });
        tell(self, TrafficSeen::default());
        self.run(self.now + 5_000 * MS);
        self.until("ends_quarantine", |world| {
            world
                .commit_order(operator(), Act::EndQuarantine(node))
                .then_some(())
                .ok_or_else(|| "no leader".into())
        });
        self.checker.scans(None);
        self.run(self.now + 30_000 * MS);
    }

    fn add_token_server(&mut self, node: Option<NodeId>) {
        let mut site = self.state.site.clone();
        let on = node.and_then(|node| self.state.members.get(&node)).filter(|_| has_domain(&site));
        if let Some(on) = on.map(|member| member.name.clone()) {
            site.tokens = Some(Box::new(Tokens { on, addresses: BTreeMap::new() }));
            self.commit_order(operator(), self.replace_site(site));
            self.run(self.now + 2_000 * MS);
        }
    }

    /// The holder's application fails, and the log must name its successor whoever leads.
    fn withhold_takeover(&mut self) {
        let Some(before) = self.holder() else { return };
        self.inject_host_fault(HostFault::Application, before, true);
        self.until("records_holder", |world| {
            let first =
                world.state.plans.get(&www()).and_then(|plan| plan.seats.first()).map(|seat| seat.node);
            (first != Some(before)).then_some(()).ok_or_else(|| format!("the plan still names {before}"))
        });
        self.inject_host_fault(HostFault::Application, before, false);
    }

    /// If it keeps the command out of the log, the operator switches it off first.
    fn isolate_liar(&mut self, node: NodeId) {
        let (mut begun, gives_up) = (self.now, self.now + KEPT_OUT_NS);
        self.until("isolates_liar", |world| {
            // One of two voters cannot be isolated, and can keep a third one out. That takes `stead recover`.
            if world.sets_of_voters().iter().any(|voters| voters.len() < 3) {
                (world.liar, begun) = (None, world.now);
                if world.now > gives_up {
                    world.checker.log_step(|| {
                        "the liar keeps the third voter out: the mesh needs `stead recover`".into()
                    });
                    return Ok(());
                }
            }
            if world.now > begun + 30_000 * MS {
                world.stop(node, Stop::PowerLoss);
            }
            world.order(Act::Isolate { node, reason: "it lies".into() });
            world.state.is_isolated(node).then_some(()).ok_or_else(|| "the command is not applied".into())
        });
        self.liar = None;
        self.start(node);
    }

    fn holder(&self) -> Option<NodeId> {
        self.checker.holder(self.state.site.endpoints.get(&www())?.address)
    }

    /// What `node` lies about now, and the seed of that lie.
    fn lie_of(&self, node: NodeId) -> Option<(Lie, u64)> {
        let Some(seed) = self.liar.as_ref().filter(|liar| liar.node == node)?.seed else {
            return Some((Lie::Withholds, 0));
        };
        let mut rng = Rng::new(seed ^ (self.now / SPELL_NS));
        let lies = [
            Lie::Reports,
            Lie::Reports,
            Lie::Reports,
            Lie::Datagrams,
            Lie::Datagrams,
            Lie::Entries,
            Lie::ClaimsLease,
            Lie::Withholds,
        ];
        Some((rng.pick(&lies), rng.bits()))
    }

    /// Its own reports stay one chain, unless that is the lie.
    pub(super) fn shown_report(&mut self, from: NodeId, bytes: Vec<u8>) -> Vec<u8> {
        let (Some((lie, seed)), cluster) = (self.lie_of(from), self.state.cluster) else { return bytes };
        let signed = codec::decode::<Signed<Report>>(&bytes, REPORT_FRAME_BYTES_MAX).ok();
        let own = signed.and_then(|signed| signed.verify(cluster).ok()).filter(|report| report.from == from);
        let (Some(liar), Some(mut report)) = (&mut self.liar, own) else { return bytes };
        report.previous = liar.previous.unwrap_or(report.previous);
        let promises = |report: &Report| {
            Vec::from_iter(report.leases.iter().map(|lease| (lease.highest, lease.promised)))
        };
        match lie {
            Lie::Reports => {
                let is_in_scope = |other: &Report| {
                    other.databases == report.databases
                        && promises(other) == promises(&report)
                        && other.config == report.config
                };
                report = falsified(&report, seed).filter(is_in_scope).unwrap_or(report);
            }
            Lie::ClaimsLease => report
                .leases
                .iter_mut()
                .for_each(|lease| lease.holding = Some(Epoch::last_of(lease.highest.plan))),
            Lie::Datagrams | Lie::Entries | Lie::Withholds => {}
        }
        let Ok(signed) = key(from.0).sign(cluster, &report) else { return bytes };
        liar.previous = Some(report::link(&signed));
        codec::encode(&signed, REPORT_FRAME_BYTES_MAX).unwrap_or(bytes)
    }

    pub(super) fn shown_datagram(&mut self, from: NodeId, bytes: Vec<u8>) -> Vec<u8> {
        let Some((Lie::Datagrams, seed)) = self.lie_of(from) else { return bytes };
        let is_no_promise = |message: &Message| {
            !matches!(
                message,
                Message::Lease(
                    _,
                    lease::Message::Answer { verdict: Verdict::Agreed, .. } | lease::Message::Release { .. }
                )
            )
        };
        let other = Message::decode(&bytes).ok().and_then(|message| match &message {
            Message::Testimony(signed) => {
                let accusation = falsified(&signed.verify(self.state.cluster).ok()?, seed)?;
                Some(Message::Testimony(key(from.0).sign(self.state.cluster, &accusation).ok()?))
            }
            Message::Lease(..)
            | Message::Election(_)
            | Message::Recall
            | Message::Recalled(_)
            | Message::Challenge
            | Message::Ready(_) => {
                falsified(&message, seed).filter(|other| is_no_promise(other) && is_no_promise(&message))
            }
        });
        other.and_then(|other| other.encode().ok()).unwrap_or(bytes)
    }

    /// `None` if it is withheld. A probe only shows that its leader commits.
    pub(super) fn shown_entry(&mut self, from: NodeId, command: Box<Command>) -> Option<Box<Command>> {
        match self.lie_of(from) {
            Some((Lie::Withholds, _)) if *command != Command::Probe => None,
            Some((Lie::Entries, _)) => {
                let fits = |other: &Command| other.encode_for(self.state.version).is_ok();
                Some(falsified(&*command, self.rng.bits()).filter(fits).map_or(command, Box::new))
            }
            Some(_) | None => Some(command),
        }
    }

    pub(super) fn note_lease(&mut self, node: NodeId) {
        self.liar.iter_mut().for_each(|liar| liar.has_held |= liar.node == node);
    }

    /// The lease is the liar's once a majority has agreed. The token server may know that before the liar does.
    pub(super) fn note_agreement(&mut self, from: NodeId, to: NodeId, bytes: &[u8]) {
        let Some(liar) = self.liar.as_mut().filter(|liar| liar.node == to && !liar.has_held) else { return };
        if let Ok(Message::Lease(endpoint, lease::Message::Answer { epoch, verdict: Verdict::Agreed, .. })) =
            Message::decode(bytes)
        {
            let agreed = liar.agreed.entry((endpoint, epoch)).or_default();
            agreed.extend([from, to]);
            liar.has_held =
                agreed.intersection(&self.state.config.voters).count() >= self.state.config.majority();
        }
    }

    /// Checks where a token server sends visitors.
    pub(super) fn check_destinations<'d>(&mut self, mut all: impl Iterator<Item = &'d Destination>) {
        let never_held = self.liar.as_ref().filter(|liar| !liar.has_held).map(|liar| liar.node);
        if let Some(destination) = all.find(|destination| Some(destination.holder) == never_held) {
            self.checker.fail(
                "routes_to_holder",
                format!("visitors go to {}, which has never had the lease", destination.holder),
            );
        }
    }
}
