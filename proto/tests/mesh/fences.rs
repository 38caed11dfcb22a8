//! An isolated node is fenced once, by one node at a time, and only as the fence policy allows.

use crate::world::{World, home, key, settled, www};
use stead_proto::command::{Command, Outcome};
use stead_proto::features::fence::Fenced;
use stead_proto::features::fence::spec::{ATTEMPTS_MAX, FenceAction, FencePolicy, FenceStep};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::mesh::Now;
use stead_proto::order::Act;
use stead_proto::report::Report;
use stead_proto::sign::Signed;
use stead_proto::site::Site;
use stead_proto::state::State;

const BAD: NodeId = NodeId(3);

fn state(world: &World) -> State {
    world.state_at(world.log.len())
}

fn unix_ms(world: &World) -> u64 {
    world.now.as_ns() / 1_000_000
}

/// Applies a fence policy that allows one node and expires after `lasts_ms`.
fn allow_fencing(world: &mut World, lasts_ms: u64) {
    let (now, before) = (unix_ms(world), state(world));
    let policy = FencePolicy {
        command: vec!["/usr/local/bin/fence".into()],
        nodes_max: 1,
        until_unix_ms: now + lasts_ms,
        steps: Vec::new(),
        by: Vec::new(),
    };
    let site = Site { fence: Some(policy), ..before.site.clone() };
    world.order(Act::Apply { base: before.site_version, site: Box::new(site), text: String::new() });
    assert!(state(world).site.fence.is_some());
    // The next order needs a higher serial number.
    world.run_ms(1);
}

fn isolate(world: &mut World, node: NodeId) {
    world.order(Act::Isolate { node, reason: "coins".into() });
}

#[test]
fn an_isolated_node_is_fenced_once_and_the_incident_records_it() {
    let (mut world, _) = settled(3);
    allow_fencing(&mut world, 10_000_000);
    isolate(&mut world, BAD);
    world.run_ms(10_000);
    let [(by, order)] = &world.outside.fenced[..] else { panic!("{:?}", world.outside.fenced) };
    assert_ne!(*by, BAD);
    let epoch = order.epoch.to_string();
    assert_eq!(order.command, ["/usr/local/bin/fence", "isolate", "n3", "198.51.100.3", &epoch]);
    let fencing = &state(&world).fences[&BAD];
    assert_eq!(fencing.outcome, Some(Fenced { node: BAD, epoch: order.epoch, failed: None }));
    let told = state(&world).incidents.open(&IncidentKind::Isolated(BAD)).cloned().unwrap();
    assert!(told.lines.iter().any(|line| line.to_string().contains("n3 is fenced")), "{told:#?}");
    world.run_ms(600_000);
    assert_eq!(world.outside.fenced.len(), 1);
}

#[test]
fn no_node_is_fenced_if_the_policy_is_missing_expired_or_used_up() {
    let (mut world, _) = settled(3);
    isolate(&mut world, BAD);
    world.run_ms(20_000);
    assert_eq!(world.outside.fenced, []);

    let (mut world, _) = settled(3);
    allow_fencing(&mut world, 5_000);
    world.run_ms(6_000);
    isolate(&mut world, BAD);
    world.run_ms(20_000);
    assert_eq!(world.outside.fenced, []);

    let (mut world, _) = settled(7);
    allow_fencing(&mut world, 10_000_000);
    isolate(&mut world, BAD);
    world.run_ms(20_000);
    isolate(&mut world, NodeId(4));
    world.run_ms(60_000);
    assert_eq!(world.outside.fenced.iter().map(|(_, order)| order.node).collect::<Vec<_>>(), [BAD]);
    // The operator renews the policy.
    allow_fencing(&mut world, 20_000_000);
    world.run_ms(20_000);
    assert_eq!(
        world.outside.fenced.iter().map(|(_, order)| order.node).collect::<Vec<_>>(),
        [BAD, NodeId(4)]
    );
}

#[test]
fn a_failed_or_hung_attempt_is_retried_by_the_next_node_up_to_a_limit() {
    let (mut world, _) = settled(5);
    allow_fencing(&mut world, 100_000_000);
    world.outside.fence_fails = world.nodes.keys().copied().collect();
    isolate(&mut world, BAD);
    world.run_ms(60_000);
    let attempts = u32::try_from(world.outside.fenced.len()).unwrap();
    assert_eq!(attempts, ATTEMPTS_MAX, "{:?}", world.outside.fenced);
    assert!(
        world.outside.fenced.windows(2).all(|two| two[0].0 != two[1].0 && two[0].1.epoch < two[1].1.epoch)
    );

    let (mut world, _) = settled(5);
    allow_fencing(&mut world, 100_000_000);
    let all: Vec<NodeId> = world.nodes.keys().copied().collect();
    world.outside.fence_hangs = all.iter().copied().collect();
    isolate(&mut world, BAD);
    world.run_ms(60_000);
    assert_eq!(world.outside.fenced.len(), 1, "an attempt may take 90 s");
    let first = world.outside.fenced[0].0;
    world.outside.fence_hangs.remove(&all.into_iter().find(|node| *node != first && *node != BAD).unwrap());
    world.outside.fence_hangs = [first].into();
    world.run_ms(60_000);
    assert_eq!(world.outside.fenced.len(), 2);
    assert_eq!(
        state(&world).fences[&BAD].outcome.as_ref().map(|outcome| outcome.failed.is_some()),
        Some(false)
    );
}

#[test]
fn a_node_that_restarts_in_the_middle_runs_it_again_under_the_same_epoch() {
    let (mut world, _) = settled(3);
    allow_fencing(&mut world, 10_000_000);
    world.outside.fence_hangs = world.nodes.keys().copied().collect();
    isolate(&mut world, BAD);
    world.run_ms(5_000);
    let (by, epoch) = (world.outside.fenced[0].0, world.outside.fenced[0].1.epoch);
    world.crash(by);
    world.run_ms(500);
    world.outside.fence_hangs.clear();
    world.boot(by);
    world.run_ms(10_000);
    assert_eq!(world.outside.fenced.len(), 2);
    assert_eq!((world.outside.fenced[1].0, world.outside.fenced[1].1.epoch), (by, epoch));
    assert!(state(&world).fences[&BAD].outcome.is_some());
}

/// A modified report, signed by `by`.
fn said(world: &World, by: u64, change: impl Fn(&mut Report)) -> Signed<Report> {
    let now = Now { at: world.now, unix_ms: unix_ms(world) };
    let mut report = world.nodes[&NodeId(by)].mesh.as_ref().unwrap().status(now, "").own;
    change(&mut report);
    key(by as u8).sign_for(world.cluster, world.version(), &report).unwrap()
}

#[test]
fn neither_a_leader_nor_a_minority_can_fence_a_node() {
    let (mut world, _) = settled(5);
    allow_fencing(&mut world, 10_000_000);
    let outcome = |world: &World, command: &Command| {
        let mut state = state(world);
        let bytes = stead_proto::codec::encode(command, 1 << 18).unwrap();
        let outcome = state.apply(state.applied + 1, &bytes);
        (outcome, state)
    };
    let fence = |node: NodeId, reports| Command::Fence { node, reports, unix_ms: 0 };
    let all =
        |world: &World| (1..=5).map(|by| said(world, by, |r| r.isolated = vec![BAD])).collect::<Vec<_>>();
    let refused = |world: &World, command: &Command| matches!(outcome(world, command).0, Outcome::Refused(_));
    assert!(refused(&world, &fence(BAD, all(&world))), "the node is not isolated");
    world.outside.fence_hangs = world.nodes.keys().copied().collect();
    isolate(&mut world, BAD);
    let two =
        || vec![said(&world, 1, |r| r.isolated = vec![BAD]), said(&world, 2, |r| r.isolated = vec![BAD])];
    assert!(refused(&world, &fence(BAD, two())));
    assert!(refused(&world, &fence(BAD, [two(), two()].concat())));
    let late =
        (1..=5).map(|by| said(&world, by, |r| (r.isolated, r.unix_ms) = (vec![BAD], u64::MAX))).collect();
    assert!(refused(&world, &fence(BAD, late)), "the policy has expired by these clocks");
    let unaware = (1..=5).map(|by| said(&world, by, |r| r.isolated = Vec::new())).collect();
    assert!(refused(&world, &fence(BAD, unaware)));
    world.run_ms(2_000);
    let fencing = state(&world).fences[&BAD].clone();
    assert_eq!(fencing.outcome, None);
    // Only the assigned node can report the result, and only for this epoch.
    let other = (1..=5).find(|by| NodeId(*by) != fencing.by && NodeId(*by) != BAD).unwrap();
    let done = |epoch: u64| move |r: &mut Report| r.fenced = vec![Fenced { node: BAD, epoch, failed: None }];
    let ended = |report| Command::Fenced { node: BAD, report, unix_ms: 0 };
    assert!(refused(&world, &ended(said(&world, other, done(fencing.epoch)))));
    assert!(refused(&world, &ended(said(&world, fencing.by.0, done(fencing.epoch - 1)))));
    let (_, after) = outcome(&world, &ended(said(&world, fencing.by.0, done(fencing.epoch))));
    assert!(after.fences[&BAD].outcome.is_some());
}

/// Allows only n2 to power off isolated nodes, and isolates [`BAD`].
fn power_off_by_n2(world: &mut World, change: impl FnOnce(&mut Site)) {
    let (service, token_file) = ("hetzner".into(), "/etc/stead/fence.token".into());
    let step = FenceStep { action: FenceAction::PowerOff, service, token_file, server: None, region: None };
    let State { mut site, site_version, .. } = state(world);
    let (steps, by) = (vec![step], vec!["n2".parse().unwrap()]);
    site.fence = Some(FencePolicy { command: Vec::new(), nodes_max: 1, until_unix_ms: u64::MAX, steps, by });
    change(&mut site);
    world.order(Act::Apply { base: site_version, site: Box::new(site), text: String::new() });
    world.run_ms(1);
    isolate(world, BAD);
}

#[test]
fn only_the_server_with_the_token_asks_the_provider() {
    let (mut world, _) = settled(3);
    world.outside.fence_fails.insert(NodeId(2));
    power_off_by_n2(&mut world, |_| ());
    world.run_ms(30_000);
    assert_eq!(world.outside.fenced.len(), 5);
    for (by, order) in &world.outside.fenced {
        assert_eq!((*by, order.steps.len(), order.command.len()), (NodeId(2), 1, 0));
        assert_eq!(order.addresses, [home(BAD)].into());
    }
}

#[test]
fn a_server_that_connects_from_the_floating_ip_cannot_have_its_successor_fenced() {
    let (mut world, _) = settled(3);
    power_off_by_n2(&mut world, |site| site.endpoints.get_mut(&www()).unwrap().address = home(BAD));
    world.run_ms(2_000);
    assert_eq!(world.outside.fenced[0].1.addresses, [].into());
}
