//! Findings of sensors and detectors become incident lines, each written once.

use std::net::IpAddr;

use crate::world::{World, without_auto_isolation};
use stead_proto::codec;
use stead_proto::command::Command;
use stead_proto::detect::{Detector, Inbound, Level};
use stead_proto::flood::monitor::{Attacked, Flood, InSeen, ThrottleState, TrafficSeen};
use stead_proto::id::NodeId;
use stead_proto::incident::{Incident, IncidentKind};
use stead_proto::limits::{COMMAND_FRAME_BYTES_MAX, INCIDENT_LINES_MAX};
use stead_proto::mesh::Event;
use stead_proto::order::Act;
use stead_proto::roster::Role;

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const BEGAN: u64 = 1_794_528_000_000;
const HELD: &str = "its kernel drops the excess. See `stead syn`";
const HOUR_MS: u64 = 3_600_000;

fn address(last: u16) -> IpAddr {
    IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, last])
}

/// Throttled by one detector. Targets and programs are not known yet.
fn flooding() -> TrafficSeen {
    TrafficSeen {
        posture: ThrottleState::Throttled,
        alarms: vec![(Detector::Provenance, Level::Convict)],
        flood: Some(Flood {
            began_unix_ms: BEGAN,
            worst: Level::Convict,
            detectors: vec![Detector::Provenance],
            peak: 900,
            sent: 900,
            escaped: 12,
            ..Flood::default()
        }),
        ..TrafficSeen::default()
    }
}

fn with(seen: &TrafficSeen, change: impl FnOnce(&mut Flood)) -> TrafficSeen {
    let mut seen = seen.clone();
    change(seen.flood.as_mut().unwrap());
    seen
}

fn ended(seen: &TrafficSeen) -> TrafficSeen {
    let over = with(seen, |flood| {
        flood.ended_unix_ms = Some(BEGAN + 41_200);
        (flood.peak, flood.sent, flood.escaped) = (1_030, 40_950, 251);
    });
    TrafficSeen { posture: ThrottleState::Free, alarms: Vec::new(), ..over }
}

pub(crate) fn attacked() -> TrafficSeen {
    let attack = Attacked { began_unix_ms: BEGAN, peak: 90_000, received: 90_000, ..Attacked::default() };
    let inbound = InSeen { state: Inbound::UnderAttack, syn: 90_000, ..InSeen::default() };
    TrafficSeen { inbound, attack: Some(attack), posture: ThrottleState::Free, ..TrafficSeen::default() }
}

fn tell(world: &mut World, node: NodeId, seen: &TrafficSeen) {
    world.push(world.now, node, Event::Traffic { seen: Box::new(seen.clone()), urgent: true });
    world.run_ms(300);
}

/// All incidents about a matter, the oldest first.
fn incidents(world: &World, matter: &IncidentKind) -> Vec<Incident> {
    let state = world.state_at(world.log.len());
    state.incidents.iter().filter(|incident| incident.matter == *matter).cloned().collect()
}

#[track_caller]
fn only(world: &World, matter: &IncidentKind) -> Incident {
    let all = incidents(world, matter);
    let [incident] = &all[..] else { panic!("expected one incident, got {}: {all:#?}", all.len()) };
    incident.clone()
}

fn texts(incident: &Incident) -> Vec<String> {
    incident.lines.iter().map(ToString::to_string).collect()
}

fn notes_about(world: &World, matter: &IncidentKind) -> usize {
    let is_about = |bytes: &&Vec<u8>| {
        let command = codec::decode(bytes, COMMAND_FRAME_BYTES_MAX).unwrap();
        matches!(command, Command::Note { matter: of, .. } if of == *matter)
    };
    world.log.iter().filter(is_about).count()
}

#[test]
fn an_outbound_flood_is_recorded_line_by_line_and_closed_with_its_figures() {
    let (mut world, _) = without_auto_isolation(3);
    // The leader's own flood is recorded like any other.
    for node in [world.leader.unwrap(), TWO, NodeId(3)] {
        let matter = IncidentKind::OutboundFlood(node);
        let begun = flooding();
        tell(&mut world, node, &begun);
        let more = with(&begun, |flood| {
            flood.detectors.push(Detector::Magnitude);
            flood.targets = vec![address(7), address(8)];
        });
        tell(&mut world, node, &more);
        let all = with(&more, |flood| flood.senders.push("udevd[4242] /tmp/.x (deleted)".into()));
        for sent in 1_000..1_050 {
            tell(&mut world, node, &with(&all, |flood| flood.sent = sent));
        }
        let open = only(&world, &matter);
        let first = format!("n{} opens more connections than its SYN limit allows; {HELD}", node.0);
        assert_eq!(open.closed_unix_ms, None);
        assert_eq!(
            texts(&open),
            [
                first.as_str(),
                "D1: SYNs from raw or packet sockets, which normal server software does not use",
                "D5: more than 300 unanswered connections a second",
                "target of the flood: 2001:db8::7",
                "target of the flood: 2001:db8::8",
                "possible sender, with a raw or packet socket open during the flood: udevd[4242] /tmp/.x (deleted)",
            ]
        );
        tell(&mut world, node, &ended(&all));
        let closed = only(&world, &matter);
        assert!(closed.closed_unix_ms.is_some());
        assert_eq!(
            texts(&closed).last().map(String::as_str),
            Some("over after 42 s (proven): 40950 SYNs, at most 1030 a second; 251 left the host")
        );
        assert_eq!(closed.lines.len(), open.lines.len() + 1);
        assert_eq!(notes_about(&world, &matter), closed.lines.len(), "every log entry must add a line");
        // The ended flood stays in the reports and then disappears. Neither opens an incident.
        tell(&mut world, node, &TrafficSeen { posture: ThrottleState::Free, ..TrafficSeen::default() });
        assert_eq!(only(&world, &matter), closed);
    }
}

#[test]
fn a_flood_that_comes_back_is_a_second_incident() {
    let (mut world, _) = without_auto_isolation(3);
    for count in 1..=3 {
        tell(&mut world, TWO, &flooding());
        tell(&mut world, TWO, &ended(&flooding()));
        let all = incidents(&world, &IncidentKind::OutboundFlood(TWO));
        assert_eq!(all.len(), count);
        assert!(all.iter().all(|incident| incident.closed_unix_ms.is_some() && incident.lines.len() == 3));
    }
}

#[test]
fn the_incident_shows_when_the_syn_limit_cannot_be_enforced() {
    let (mut world, _) = without_auto_isolation(3);
    tell(&mut world, TWO, &TrafficSeen { posture: ThrottleState::Unlimited, ..flooding() });
    let incident = only(&world, &IncidentKind::OutboundFlood(TWO));
    assert_eq!(
        texts(&incident)[0],
        "n2 opens more connections than its SYN limit allows, and its kernel cannot enforce the limit. See \
         `stead doctor`"
    );
}

#[test]
fn an_inbound_flood_is_no_fault_of_its_node_and_closed_with_its_figures() {
    let (mut world, holder) = without_auto_isolation(3);
    let matter = IncidentKind::InboundFlood(TWO);
    tell(&mut world, TWO, &attacked());
    let mut shielded = attacked();
    shielded.inbound.shielded = true;
    for received in 90_000..90_020 {
        shielded.attack.as_mut().unwrap().received = received;
        tell(&mut world, TWO, &shielded);
    }
    let open = only(&world, &matter);
    assert_eq!(open.closed_unix_ms, None);
    let mut over = attacked();
    over.inbound = InSeen::default();
    over.attack = Some(Attacked {
        ended_unix_ms: Some(BEGAN + 60_000),
        received: 5_400_000,
        queue_full: 70_000,
        ..over.attack.unwrap()
    });
    tell(&mut world, TWO, &over);
    let closed = only(&world, &matter);
    assert!(closed.closed_unix_ms.is_some());
    assert_eq!(
        texts(&closed),
        [
            "n2 receives a SYN flood from outside. It is the target, not the sender. See `stead syn`",
            "a SYN proxy protects the endpoints of n2",
            "over after 60 s: 5400000 SYNs, at most 90000 a second; 70000 arrived while the queue was full",
        ]
    );
    assert_eq!(notes_about(&world, &matter), 3);
    assert_eq!(incidents(&world, &IncidentKind::OutboundFlood(TWO)), []);
    assert_eq!(world.holders(), [holder], "a flooded node must keep its endpoints");
}

#[test]
fn a_sensor_incident_stays_open_until_the_sensor_works_again() {
    let (mut world, _) = without_auto_isolation(3);
    let matter = IncidentKind::SensorBlind(TWO);
    let meddled = "our filter at tc egress was removed, and is back";
    let blind = TrafficSeen {
        posture: ThrottleState::Free,
        blinded: vec![Detector::Provenance, Detector::Illegal],
        meddled: Some(meddled.into()),
        ..TrafficSeen::default()
    };
    for _ in 0..20 {
        tell(&mut world, TWO, &blind);
    }
    tell(&mut world, TWO, &TrafficSeen { blinded: Vec::new(), ..blind.clone() });
    assert_eq!(only(&world, &matter).closed_unix_ms, None, "tampering is still reported");
    tell(&mut world, TWO, &TrafficSeen { posture: ThrottleState::Free, ..TrafficSeen::default() });
    let closed = only(&world, &matter);
    assert!(closed.closed_unix_ms.is_some());
    assert_eq!(
        texts(&closed),
        [
            &*format!("n2: {meddled}; flood detectors without input: D1, D2. See `stead doctor`"),
            &*format!("n2: {meddled}; see `stead doctor`"),
            "the sensors work again",
        ]
    );
}

#[test]
fn a_lost_node_keeps_its_incident_open_until_it_is_back_and_says_that_it_is_over() {
    let (mut world, _) = without_auto_isolation(3);
    world.leader = Some(ONE);
    world.run_ms(1_000);
    let flood = IncidentKind::OutboundFlood(TWO);
    tell(&mut world, TWO, &flooding());
    let before = only(&world, &flood);
    world.isolate(TWO, true);
    world.run_ms(60_000);
    assert!(!incidents(&world, &IncidentKind::NodeLost(TWO)).is_empty(), "the node must be reported as lost");
    assert_eq!(only(&world, &flood), before, "the incident must not change while the node is unreachable");
    world.push(world.now, TWO, Event::Traffic { seen: Box::new(ended(&flooding())), urgent: true });
    world.isolate(TWO, false);
    world.run_ms(5_000);
    let after = only(&world, &flood);
    assert!(after.closed_unix_ms.is_some() && texts(&after).last().unwrap().starts_with("over after 42 s"));
}

#[test]
fn a_removed_nodes_incidents_are_closed() {
    let (mut world, _) = without_auto_isolation(3);
    world.leader = Some(ONE);
    world.run_ms(1_000);
    let mut all = attacked();
    (all.flood, all.blinded) = (flooding().flood, vec![Detector::Conservation]);
    tell(&mut world, TWO, &all);
    world.run_ms(1_000);
    let matters =
        [IncidentKind::OutboundFlood(TWO), IncidentKind::InboundFlood(TWO), IncidentKind::SensorBlind(TWO)];
    for matter in &matters {
        assert_eq!(only(&world, matter).closed_unix_ms, None);
    }
    world.crash(TWO);
    world.order(Act::SetRole { node: TWO, role: Role::Learner });
    for _ in 0..200 {
        if !world.state_at(world.log.len()).config.voters.contains(&TWO) {
            break;
        }
        world.run_ms(100);
    }
    world.order(Act::Remove(TWO));
    world.nodes.remove(&TWO);
    world.run_ms(2_000);
    for matter in &matters {
        let closed = only(&world, matter);
        assert!(closed.closed_unix_ms.is_some(), "{closed:#?}");
        assert_eq!(texts(&closed).last().map(String::as_str), Some("the node was removed"));
    }
}

#[test]
fn a_flood_of_an_hour_writes_no_more_than_its_first_minute() {
    let (mut world, _) = without_auto_isolation(3);
    let mut all = attacked();
    (all.flood, all.posture, all.blinded) =
        (flooding().flood, ThrottleState::Throttled, vec![Detector::Conservation]);
    let (start, mut sent, mut early) = (world.now, 0_u64, None);
    // The figures change with every report, and the throttle keeps switching on and off.
    while world.now.since(start).as_ms() < HOUR_MS {
        sent += 1_000;
        let mut seen = with(&all, |flood| (flood.sent, flood.peak) = (sent, sent as u32));
        seen.attack.as_mut().unwrap().received = sent;
        seen.posture =
            if sent.is_multiple_of(2_000) { ThrottleState::Throttled } else { ThrottleState::Free };
        world.push(world.now, TWO, Event::Traffic { seen: Box::new(seen), urgent: false });
        world.run_ms(10_000);
        assert!(world.log.len() < 200, "{} entries", world.log.len());
        if world.now.since(start).as_ms() >= 60_000 {
            early = early.or(Some(world.log.len()));
        }
    }
    let beginning_of_silence = 1;
    assert_eq!(Some(world.log.len() - beginning_of_silence), early, "{sent} SYNs later");
}

#[test]
fn endless_new_flood_targets_fill_one_incident_but_not_the_log() {
    let (mut world, _) = without_auto_isolation(3);
    let matter = IncidentKind::OutboundFlood(TWO);
    let mut quiet = 0;
    for number in 0..100 {
        let targets = (0..4).map(|i| address(number * 4 + i)).collect();
        let boast = TrafficSeen { blinded: vec![Detector::ALL[usize::from(number) % 9]], ..flooding() };
        tell(&mut world, TWO, &with(&boast, |flood| flood.targets = targets));
        if number == 30 {
            quiet = world.log.len();
        }
    }
    let full = only(&world, &matter);
    assert_eq!(full.lines.len(), INCIDENT_LINES_MAX);
    assert!(full.lines_dropped > 0);
    assert_eq!(world.log.len(), quiet, "{:#?}", incidents(&world, &IncidentKind::SensorBlind(TWO)));
}
