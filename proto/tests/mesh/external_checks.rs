//! External checks by peers: host keys and pages that are correct, wrong or unreachable.

use stead_proto::command::Command;
use stead_proto::flood::monitor::{InSeen, TrafficSeen};
use stead_proto::id::NodeId;
use stead_proto::incident::{Incident, IncidentKind};
use stead_proto::mesh::{Event, Now};
use stead_proto::order::Act;
use stead_proto::outside::{Front, HostKey, Ssh};
use stead_proto::report::{Reach, Report};
use stead_proto::service::Check;
use stead_proto::sign::Signed;
use stead_proto::state::State;

use crate::isolation::{others, refused_by, until_refused};
use crate::world::{World, home, key, settled};

pub(crate) const OLD: HostKey = HostKey([1; 32]);
pub(crate) const NEW: HostKey = HostKey([2; 32]);

/// Time until the next SSH check and its confirmation by enough peers.
const NOTICED_MS: u64 = 210_000;

/// A mesh that has recorded all host keys.
pub(crate) fn known(nodes: u64) -> (World, NodeId) {
    let (mut world, holder) = settled(nodes);
    let all: Vec<NodeId> = world.nodes.keys().copied().collect();
    world.outside.host_keys = all.iter().map(|node| (*node, OLD)).collect();
    // Two peers must confirm, and they check in turns.
    world.run_ms(200_000 * nodes);
    let state = state(&world);
    assert!(all.iter().all(|node| state.host_keys.get(node) == Some(&OLD)), "{:?}", state.host_keys);
    (world, holder)
}

pub(crate) fn state(world: &World) -> State {
    world.state_at(world.log.len())
}

pub(crate) fn demoted(world: &World, node: NodeId) -> bool {
    let by = others(world, node)[0];
    let status = world.nodes[&by].mesh.as_ref().unwrap().status(Now { at: world.now, unix_ms: 0 }, "");
    status.cases.iter().any(|case| case.subject == node && case.demoted)
}

pub(crate) fn told(world: &World, matter: &IncidentKind) -> Option<Incident> {
    state(world).incidents.open(matter).cloned()
}

#[test]
fn a_new_mesh_records_all_host_keys_although_its_nodes_take_turns() {
    for nodes in [3, 4, 5] {
        let mut world = World::start(nodes);
        let all: Vec<NodeId> = world.nodes.keys().copied().collect();
        world.outside.host_keys = all.iter().map(|node| (*node, OLD)).collect();
        world.run_ms(200_000 * (nodes - 2));
        assert_eq!(state(&world).host_keys, world.outside.host_keys, "{nodes} nodes");
    }
}

#[test]
fn first_host_keys_are_recorded_and_checks_are_infrequent() {
    let (mut world, _) = known(3);
    let before = world.outside.looks;
    world.run_ms(600_000);
    let (hosts, pages) = (3 * 10 / 3, 2 * 60);
    let looks = world.outside.looks - before;
    assert!(
        looks <= hosts + pages + 10 && looks >= (hosts + pages) * 8 / 10,
        "{looks} checks in ten minutes"
    );
    assert!(others(&world, NodeId(9)).iter().all(|node| !demoted(&world, *node)));
}

#[test]
fn a_holder_with_another_host_key_is_demoted_until_an_operator_accepts_it() {
    let (mut world, holder) = known(3);
    world.outside.host_keys.insert(holder, NEW);
    world.run_ms(NOTICED_MS);
    assert!(demoted(&world, holder));
    assert_ne!(world.until_served(Some(holder), 3_000).0, holder);
    assert_eq!(refused_by(&world, holder), [], "one kind of evidence must not isolate a node");
    let changed = told(&world, &IncidentKind::HostKey(holder)).expect("an incident");
    assert!(changed.lines[0].to_string().contains(&NEW.to_string()), "{changed:#?}");
    let why = told(&world, &IncidentKind::Demoted(holder)).expect("an incident");
    assert!(why.lines.iter().any(|line| line.to_string().contains("host key")), "{why:#?}");

    world.run_ms(1_200_000);
    assert!(demoted(&world, holder), "the demotion lasts as long as the key differs");
    world.order(Act::AcceptHostKey { node: holder, key: NEW });
    world.run_ms(680_000);
    assert!(!demoted(&world, holder));
    assert_eq!(told(&world, &IncidentKind::HostKey(holder)), None);
    assert_eq!(told(&world, &IncidentKind::Demoted(holder)), None);
}

#[test]
fn a_changed_host_key_without_an_agent_demotes_until_an_operator_isolates() {
    for nodes in [3, 5] {
        let (mut world, holder) = known(nodes);
        world.outside.host_keys.insert(holder, NEW);
        world.crash(holder);
        world.run_ms(NOTICED_MS);
        assert!(demoted(&world, holder) && refused_by(&world, holder).is_empty(), "n = {nodes}");
        let incident = told(&world, &IncidentKind::HostKey(holder)).expect("an incident");
        assert!(incident.lines[0].to_string().contains("`stead isolate"), "{incident:#?}");
        world.order(Act::Isolate { node: holder, reason: "I did not change that key".into() });
        until_refused(&mut world, holder, 1_000);
    }
}

#[test]
fn a_server_whose_keys_changed_before_it_boots_is_not_isolated() {
    let (mut world, holder) = known(3);
    world.outside.host_keys.insert(holder, NEW);
    world.run_ms(100_000);
    // Nothing answers for three minutes; then its SSH does, and a while later its agent.
    world.outside.host_keys.remove(&holder);
    world.crash(holder);
    world.run_ms(180_000);
    world.outside.host_keys.insert(holder, NEW);
    world.run_ms(45_000);
    world.boot(holder);
    world.run_ms(120_000);
    assert_eq!(refused_by(&world, holder), []);
    assert!(demoted(&world, holder), "the new key has not been accepted");
}

#[test]
fn a_server_that_is_down_or_does_not_answer_is_not_isolated() {
    let (mut world, holder) = known(3);
    world.crash(holder);
    world.run_ms(60_000);
    world.outside.host_keys.remove(&holder);
    world.run_ms(600_000);
    assert_eq!(refused_by(&world, holder), []);
    assert!(!demoted(&world, holder));
}

#[test]
fn a_briefly_wrong_key_or_page_does_not_demote() {
    let (mut world, holder) = known(3);
    for _ in 0..20 {
        world.outside.host_keys.insert(holder, NEW);
        world.outside.fronts.insert((holder, 80), Front::Other("status 502".into()));
        world.run_ms(3_000);
        world.outside.host_keys.insert(holder, OLD);
        world.outside.fronts.clear();
        world.run_ms(57_000);
        assert!(!demoted(&world, holder));
    }
    assert_eq!(world.holders(), [holder]);
}

#[test]
fn a_holder_with_a_wrong_page_is_demoted_and_replaced() {
    let (mut world, holder) = known(3);
    world.outside.fronts.insert((holder, 80), Front::Other("status 404, expected 200 to 299".into()));
    world.run_ms(20_000);
    assert!(demoted(&world, holder));
    let (next, _) = world.until_served(Some(holder), 2_000);
    let state = state(&world);
    let told = state.incidents.open(&IncidentKind::Demoted(holder)).unwrap();
    let seen = "visitors of www at port 80: status 404, expected 200 to 299";
    assert!(told.lines.iter().any(|line| line.to_string() == seen), "{told:#?}");
    world.run_ms(30_000);
    assert_eq!(world.holders(), [next]);
    assert_eq!(refused_by(&world, holder), []);
}

#[test]
fn a_demoted_node_does_not_lead_but_still_votes() {
    let (mut world, holder) = known(3);
    world.outside.fronts.insert((holder, 80), Front::Other("status 404".into()));
    assert_eq!(world.leader, Some(holder));
    world.run_ms(20_000);
    assert!(demoted(&world, holder));
    assert!(world.leader.is_some_and(|leader| leader != holder), "a demoted leader must be replaced");
    let [dead, left] = others(&world, holder)[..] else { panic!("three nodes") };
    world.crash(dead);
    world.leader = None;
    world.tell_raft();
    world.run_ms(5_000);
    assert_eq!(world.leader, Some(left));
}

#[test]
fn a_page_that_was_never_correct_is_not_evidence() {
    let (mut world, holder) = settled(3);
    for node in world.nodes.keys().copied().collect::<Vec<_>>() {
        world.outside.fronts.insert((node, 80), Front::Other("status 403".into()));
    }
    // Restart the peers, which saw the correct page at the start of the test.
    for node in others(&world, holder) {
        world.crash(node);
        world.run_ms(500);
        world.boot(node);
        world.run_ms(3_000);
    }
    let serves = world.until_served(None, 2_000).0;
    world.run_ms(120_000);
    assert_eq!(world.holders(), [serves]);
    assert!(!demoted(&world, serves));
}

#[test]
fn a_page_restricted_to_its_own_server_is_not_evidence() {
    for nodes in [2, 3, 5] {
        let (mut world, holder) = settled(nodes);
        world.run_ms(15_000);
        world.outside.closed_to_others = true;
        for shown in [Front::Other("status 403".into()), Front::Closed, Front::Nothing] {
            for node in world.nodes.keys().copied().collect::<Vec<_>>() {
                world.outside.fronts.insert((node, 80), shown.clone());
            }
            world.run_ms(120_000);
            assert!(!demoted(&world, holder), "n = {nodes}, {shown:?}");
            assert_eq!(world.holders(), [holder]);
        }
    }
}

#[test]
fn a_page_that_is_wrong_everywhere_demotes_at_most_one_node() {
    let (mut world, first) = known(5);
    for node in world.nodes.keys().copied().collect::<Vec<_>>() {
        world.outside.fronts.insert((node, 80), Front::Other("status 403".into()));
    }
    world.run_ms(20_000);
    let (next, _) = world.until_served(Some(first), 2_000);
    for _ in 0..30 {
        world.run_ms(10_000);
        assert_eq!(world.holders(), [next]);
    }
    assert!(!demoted(&world, next));
    // A correct answer enables the check again.
    world.outside.fronts.clear();
    world.run_ms(15_000);
    world.outside.fronts.insert((next, 80), Front::Other("status 404".into()));
    world.run_ms(20_000);
    assert!(demoted(&world, next));
}

#[test]
fn a_changed_health_check_resets_its_results() {
    let (mut world, holder) = known(3);
    let before = state(&world);
    let mut site = before.site.clone();
    let service = site.services.values_mut().next().unwrap();
    service.check = Check::http(80, "/only-from-here");
    world.order(Act::Apply { base: before.site_version, site: Box::new(site), text: String::new() });
    world.outside.fronts.insert((holder, 80), Front::Other("status 403".into()));
    world.run_ms(120_000);
    assert_eq!(world.holders(), [holder]);
    assert!(!demoted(&world, holder));
}

#[test]
fn two_kinds_of_failed_checks_only_demote() {
    let (mut world, holder) = known(3);
    world.outside.host_keys.insert(holder, NEW);
    world.outside.fronts.insert((holder, 80), Front::Other("status 404".into()));
    world.run_ms(NOTICED_MS);
    assert!(demoted(&world, holder) && refused_by(&world, holder).is_empty());
    assert!(world.until_served(Some(holder), 2_000).0 != holder);
}

#[test]
fn when_all_servers_change_their_keys_at_once_it_is_no_break_in() {
    let (mut world, holder) = known(3);
    let all: Vec<NodeId> = world.nodes.keys().copied().collect();
    world.outside.host_keys = all.iter().map(|node| (*node, NEW)).collect();
    world.run_ms(300_000);
    assert!(all.iter().filter(|node| demoted(&world, **node)).count() <= 1);
    assert!(all.iter().all(|node| refused_by(&world, *node).is_empty()));
    assert_eq!(world.holders().len(), 1, "{holder}");
}

/// A mesh whose endpoint also has TLS and mail ports, which have answered all peers correctly.
fn with_more_ports() -> (World, NodeId) {
    let (mut world, holder) = settled(3);
    let before = state(&world);
    let mut site = before.site.clone();
    let spec = site.endpoints.values_mut().next().unwrap();
    (spec.ports, spec.host) = (vec![80, 443, 25], Some("www.example.org".into()));
    world.order(Act::Apply { base: before.site_version, site: Box::new(site), text: String::new() });
    world.run_ms(15_000);
    assert_eq!(world.holders(), [holder]);
    (world, holder)
}

#[test]
fn a_bad_certificate_or_a_closed_port_only_demotes() {
    let expired = Front::Other("its certificate: expired".into());
    for (port, shown, word) in
        [(443, expired, "certificate"), (25, Front::Closed, "port"), (80, Front::Closed, "port")]
    {
        let (mut world, holder) = with_more_ports();
        world.outside.fronts.insert((holder, port), shown);
        world.run_ms(25_000);
        assert!(!demoted(&world, holder), "{port}: that may be a restart");
        world.run_ms(30_000);
        assert!(demoted(&world, holder), "{port}");
        let why = told(&world, &IncidentKind::Demoted(holder)).expect("an incident");
        assert!(why.lines.iter().any(|line| line.to_string().contains(word)), "{why:#?}");
        assert_ne!(world.until_served(Some(holder), 2_000).0, holder);
        world.run_ms(60_000);
        assert_eq!(refused_by(&world, holder), []);
    }
}

#[test]
fn failures_on_every_port_do_not_isolate() {
    let (mut world, holder) = with_more_ports();
    world.outside.fronts.insert((holder, 80), Front::Other("status 404".into()));
    world.outside.fronts.insert((holder, 443), Front::Other("its certificate: not valid for name".into()));
    world.outside.fronts.insert((holder, 25), Front::Closed);
    world.run_ms(60_000);
    assert!(demoted(&world, holder));
    assert_eq!(refused_by(&world, holder), []);
}

#[test]
fn a_port_that_never_answered_is_not_evidence() {
    let (mut world, holder) = settled(3);
    for node in world.nodes.keys().copied().collect::<Vec<_>>() {
        world.outside.fronts.insert((node, 25), Front::Closed);
        world.outside.fronts.insert((node, 443), Front::Other("its certificate: UnknownIssuer".into()));
    }
    let before = state(&world);
    let mut site = before.site.clone();
    let spec = site.endpoints.values_mut().next().unwrap();
    (spec.ports, spec.host) = (vec![80, 443, 25], Some("www.example.org".into()));
    world.order(Act::Apply { base: before.site_version, site: Box::new(site), text: String::new() });
    world.run_ms(120_000);
    assert_eq!(world.holders(), [holder]);
    assert!(!demoted(&world, holder));
}

#[test]
fn a_closed_ssh_port_opens_an_incident_without_a_sanction() {
    let (mut world, holder) = known(3);
    world.outside.shut.insert(holder);
    world.run_ms(NOTICED_MS);
    let incident = told(&world, &IncidentKind::LockedOut(holder)).expect("an incident");
    assert!(incident.lines[0].to_string().contains("locked you out"), "{incident:#?}");
    assert!(!demoted(&world, holder) && refused_by(&world, holder).is_empty());
    world.run_ms(300_000);
    assert_eq!(
        state(&world).incidents.iter().filter(|one| one.matter == IncidentKind::LockedOut(holder)).count(),
        1
    );
    world.outside.shut.clear();
    world.run_ms(75_000);
    assert_eq!(told(&world, &IncidentKind::LockedOut(holder)), None);
    // A server that is down causes no lockout incident.
    world.outside.shut.insert(holder);
    world.crash(holder);
    world.run_ms(120_000);
    assert_eq!(told(&world, &IncidentKind::LockedOut(holder)), None);
}

#[test]
fn a_forgeable_flood_does_not_isolate_even_with_other_evidence() {
    let (mut world, holder) = known(3);
    let witnesses = others(&world, holder);
    let flooded = |world: &mut World| {
        let inbound = InSeen { member: Some((home(holder), 9_000)), ..InSeen::default() };
        for node in &witnesses {
            let seen = Box::new(TrafficSeen { inbound, ..TrafficSeen::default() });
            world.handle(*node, Event::Traffic { seen, urgent: true });
        }
    };
    flooded(&mut world);
    world.run_ms(60_000);
    assert!(
        !demoted(&world, holder) && refused_by(&world, holder).is_empty(),
        "the source address may be forged"
    );
    world.outside.host_keys.insert(holder, NEW);
    world.run_ms(NOTICED_MS);
    assert!(demoted(&world, holder));
    assert_eq!(refused_by(&world, holder), [], "its owner may have changed that key");
}

/// A report of `by` that shows `shown` as the key of `of`.
fn showing(world: &World, by: u64, of: NodeId, shown: HostKey) -> Signed<Report> {
    let node = &world.nodes[&NodeId(by)];
    let own = node.mesh.as_ref().unwrap().status(Now { at: world.now, unix_ms: 0 }, "").own;
    let reach =
        vec![(of, Reach { heard_ms_ago: 1, rtt_us: 1, ssh: Some(Ssh::Key(shown)), ..Reach::default() })];
    key(by as u8).sign_for(world.cluster, world.version(), &Report { reach, ..own }).unwrap()
}

#[test]
fn a_minority_cannot_set_a_first_host_key_and_peers_cannot_change_one() {
    let (mut world, _) = settled(5);
    let victim = NodeId(1);
    let learn = |reports: Vec<Signed<Report>>| Command::HostKey { node: victim, key: NEW, reports };
    let said =
        |world: &World, by: &[u64]| by.iter().map(|by| showing(world, *by, victim, NEW)).collect::<Vec<_>>();
    let two = said(&world, &[4, 5]);
    let twice = [two.clone(), two.clone()].concat();
    let with_itself = [two.clone(), said(&world, &[1])].concat();
    for reports in [vec![], two, twice, with_itself] {
        world.commit(&learn(reports));
        world.run_ms(50);
        assert_eq!(state(&world).host_keys.get(&victim), None);
    }
    let three = said(&world, &[3, 4, 5]);
    world.commit(&learn(three));
    world.run_ms(50);
    assert_eq!(state(&world).host_keys.get(&victim), Some(&NEW));
    let other: Vec<_> = [2, 3, 4, 5].map(|by| showing(&world, by, victim, OLD)).into();
    world.commit(&Command::HostKey { node: victim, key: OLD, reports: other });
    world.run_ms(50);
    assert_eq!(state(&world).host_keys.get(&victim), Some(&NEW));
}
