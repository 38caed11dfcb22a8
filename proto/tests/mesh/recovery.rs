//! Recovery from a lost majority: the choice of the recovery node, the validity of the order, and the wait
//! for peers at startup.

use crate::world::{World, first_state, key, member, settled, www};
use stead_proto::codec;
use stead_proto::command::{Command, Outcome, PlanReason, Refusal};
use stead_proto::config::Change;
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::limits::{COMMAND_FRAME_BYTES_MAX, RECOVERY_BEGINS_MS_MAX};
use stead_proto::mesh::Event;
use stead_proto::order::{Act, Order};
use stead_proto::plan::Successor;
use stead_proto::recovery::{LogSummary, Part, Recovery, choose_recovery_node};
use stead_proto::roster::{Operator, OperatorRole, Role};
use stead_proto::sign::Signed;
use stead_proto::state::State;

const APPLIED: u64 = 7;

/// Three voters and a plan, up to entry 7.
fn state() -> State {
    let mut state = first_state(3);
    for index in 1..APPLIED {
        state.apply(index, &command(&Command::Probe));
    }
    let seats = [2, 3, 1].map(|node| Successor { node: NodeId(node), slack_ms: 0 }).to_vec();
    let plan = Command::Plan { endpoint: www(), parent: 0, seats, ground: PlanReason::First, unix_ms: 0 };
    assert_eq!(state.apply(APPLIED, &command(&plan)), Outcome::Done);
    state
}

fn command(command: &Command) -> Vec<u8> {
    codec::encode(command, COMMAND_FRAME_BYTES_MAX).unwrap()
}

/// #1 continues alone. The log has one internal Raft entry after the last command.
fn recovery(state: &State) -> Recovery {
    Recovery {
        heir: NodeId(1),
        lost: [NodeId(2), NodeId(3)].into(),
        last: (4, APPLIED + 1),
        digest: state.digest,
        term: 5,
    }
}

fn signed(state: &State, by: u8, serial: u64, recovery: Recovery) -> Signed<Order> {
    key(by).sign(state.cluster, &Order { serial, act: Act::Recover(Box::new(recovery)) }).unwrap()
}

/// Applies `order` after the last entry.
fn applied(state: &State, order: &Signed<Order>) -> (State, Outcome) {
    let mut state = state.clone();
    let outcome = state.apply(APPLIED + 2, &command(&Command::Order(order.clone())));
    (state, outcome)
}

#[track_caller]
fn refused(state: &State, order: &Signed<Order>, because: &str) {
    let (after, outcome) = applied(state, order);
    let Outcome::Refused(refusal) = outcome else { panic!("{outcome:?}") };
    assert!(refusal.to_string().contains(because), "{refusal}");
    assert_eq!((&after.members, &after.config, &after.plans), (&state.members, &state.config, &state.plans));
}

#[test]
fn one_survivor_becomes_the_only_voter_and_lost_nodes_are_banned() {
    let before = state();
    let order = signed(&before, 99, 10, recovery(&before));
    let (mut state, outcome) = applied(&before, &order);
    assert_eq!(outcome, Outcome::Done);
    assert_eq!(state.config.voters, [NodeId(1)].into());
    assert!(state.plans.is_empty() && !state.config.admits(APPLIED), "old plans may have unknown epochs");
    assert_eq!(state.members.len(), 1);
    let told = state.recoveries.last().unwrap();
    assert_eq!((told.lost.len(), &told.order), (2, &order));
    assert!(
        state.incidents.open(&IncidentKind::Recovery).unwrap().lines[0]
            .to_string()
            .contains("removed n2, n3")
    );
    let again = Order { serial: 11, act: Act::Admit(Box::new(member(2))) };
    let again = Command::Order(key(99).sign(state.cluster, &again).unwrap());
    let Outcome::Refused(refusal) = state.apply(20, &command(&again)) else {
        panic!("a lost node was admitted again")
    };
    assert!(refusal.to_string().contains("was removed"), "{refusal}");
}

#[test]
fn a_recovery_needs_an_admin_and_fits_one_position_of_one_log() {
    let mut state = state();
    let watcher = Operator { name: "bob".parse().unwrap(), role: OperatorRole::Caretaker, serial: 0 };
    state.operators.insert(key(98).public(), watcher);
    let sound = recovery(&state);
    refused(&state, &signed(&state, 98, 10, sound.clone()), "needs the role admin");
    refused(&state, &signed(&state, 97, 10, sound.clone()), "no operator");
    let elsewhere = Recovery { last: (4, APPLIED), ..sound.clone() };
    refused(&state, &signed(&state, 99, 10, elsewhere), "another log");
    let of_another = Recovery { digest: [9; 32], ..sound.clone() };
    refused(&state, &signed(&state, 99, 10, of_another), "another log");
    let needless = Recovery { lost: [NodeId(2)].into(), ..sound.clone() };
    refused(&state, &signed(&state, 99, 10, needless), "a majority of voters remains");
    let itself = Recovery { heir: NodeId(2), ..sound.clone() };
    refused(&state, &signed(&state, 99, 10, itself), "cannot be recovered from");
    let order = signed(&state, 99, 10, sound);
    let (after, _) = applied(&state, &order);
    assert_eq!(after.check_order_at(APPLIED + 3, &order), Err(Refusal::Replayed));
    assert_eq!(after.recovery_in(&order), Err(Refusal::Replayed), "a follower must reject it too");
}

#[test]
fn a_superseded_recovery_order_is_refused() {
    let mut state = state();
    let order = signed(&state, 99, 10, recovery(&state));
    assert_eq!(state.recovery_in(&order).unwrap().part_of(NodeId(2)), Part::Lost);
    state.operators.get_mut(&key(99).public()).unwrap().serial = 11;
    assert_eq!(state.recovery_in(&order), Err(Refusal::Replayed));
}

#[test]
fn an_unused_order_is_void_once_the_recovery_node_advances_with_its_peers() {
    let (mut world, _) = settled(3);
    let heir = NodeId(1);
    let state = world.state_at(world.log.len());
    let order = Recovery { heir, last: (1, state.applied), digest: state.digest, ..recovery(&state) };
    let remembered = |world: &World| {
        let memory = world.nodes[&NodeId(2)].store.memories.of(heir).unwrap();
        (memory.shared, order.is_void(&memory))
    };
    world.run_ms(2_000);
    assert_eq!(
        remembered(&world),
        (state.applied, false),
        "the order is valid while the log has not advanced"
    );
    world.commit(&Command::Probe);
    world.run_ms(2_000);
    assert_eq!(remembered(&world), (state.applied + 1, true));
}

#[test]
fn a_recovery_node_cannot_keep_an_order_valid_by_lagging_one_entry() {
    let (mut world, _) = settled(3);
    let heir = NodeId(1);
    let state = world.state_at(world.log.len());
    let order = Recovery { heir, last: (1, state.applied), digest: state.digest, ..recovery(&state) };
    world.lagging.insert(heir);
    for _ in 0..3 {
        world.commit(&Command::Probe);
        let one_less = world.state_at(world.log.len() - 1);
        world.node(heir).applied = world.log.len() - 1;
        world.push(world.now, heir, Event::State(one_less.into()));
        world.run_ms(700);
    }
    let memory = world.nodes[&NodeId(2)].store.memories.of(heir).unwrap();
    assert!(order.is_void(&memory), "{memory:?}, where the order would be entry {}", order.index());
}

#[test]
fn a_recovery_node_that_restarts_too_late_does_not_begin() {
    let told = 2_000_000_000_000;
    assert!(Recovery::may_begin(told, told + RECOVERY_BEGINS_MS_MAX));
    assert!(!Recovery::may_begin(told, told + RECOVERY_BEGINS_MS_MAX + 1));
    assert!(!Recovery::may_begin(told, 0), "its clock was reset");
}

#[test]
fn recovery_keeps_plans_in_two_voter_mode_and_gives_a_learner_a_vote() {
    let mut state = state();
    state.config.voters.remove(&NodeId(3));
    state.config.pair = Some(NodeId(1));
    let order = signed(&state, 99, 10, recovery(&state));
    let (after, outcome) = applied(&state, &order);
    assert_eq!(outcome, Outcome::Done);
    assert!(after.plans.contains_key(&www()) && after.config.admits(APPLIED));
    assert_eq!((after.config.pair, after.config.leaving), (None, Some(NodeId(1))));
    assert!(
        after.config.next(30, Change::Add(NodeId(4)), &[]).is_err(),
        "it must leave two-voter mode first"
    );

    state.members.get_mut(&NodeId(1)).unwrap().role = Role::Learner;
    state.config.voters = [NodeId(2), NodeId(3)].into();
    let (after, outcome) = applied(&state, &signed(&state, 99, 10, recovery(&state)));
    assert_eq!((outcome, after.members[&NodeId(1)].role), (Outcome::Done, Role::Voter));
}

#[test]
fn a_follower_uses_the_recovered_roster_before_it_applies_the_entry() {
    let state = state();
    let recovery = recovery(&state);
    let view = recovery.view(state.clone().into());
    assert_eq!((view.config.voters.clone(), view.members.len()), ([NodeId(1)].into(), 1));
    assert_eq!(
        (view.applied, view.digest),
        (state.applied, state.digest),
        "the view must keep the real index and digest"
    );
    let (after, _) = applied(&state, &signed(&state, 99, 10, recovery.clone()));
    assert_eq!(*recovery.view(after.clone().into()), after);
}

#[test]
fn the_recovery_node_has_every_entry_known_to_be_committed() {
    let state = state();
    let remains = |node: u64, last: (u64, u64), digests: &[(u64, u8)]| LogSummary {
        node: NodeId(node),
        term: last.0,
        last,
        digests: digests.iter().map(|(index, digest)| (*index, [*digest; 32])).collect(),
    };
    let heir = |all: &[LogSummary]| choose_recovery_node(&state, all).map(|one| one.node);
    let (short, long) = (remains(1, (4, 9), &[(8, 8)]), remains(2, (4, 10), &[(8, 8), (10, 10)]));
    assert_eq!(heir(&[short.clone(), long.clone()]), Some(NodeId(2)), "the longer log");
    assert_eq!((short.beyond(&long), long.beyond(&short)), (0, 1));
    // Its last entry has a later term, but a still later leader replaced that entry.
    let stranded = remains(3, (5, 9), &[(8, 8), (9, 99)]);
    let committed = remains(1, (4, 9), &[(9, 9)]);
    assert_eq!(heir(&[stranded.clone(), committed.clone()]), Some(NodeId(1)));
    assert_eq!(stranded.beyond(&committed), 0, "that entry was never committed");
    assert_eq!(heir(&[]), None);
    let equal = [remains(2, (4, 9), &[(8, 8)]), remains(1, (4, 9), &[(8, 8)])];
    assert_eq!(heir(&equal), Some(NodeId(1)));
}

#[test]
fn a_restarted_node_waits_briefly_for_silent_peers() {
    let (mut world, _) = settled(3);
    let restart = |world: &mut World, ids: &[u64]| {
        ids.iter().for_each(|id| world.crash(NodeId(*id)));
        ids.iter().for_each(|id| world.boot(NodeId(*id)));
    };
    restart(&mut world, &[2]);
    world.run_ms(10);
    assert!(world.nodes[&NodeId(2)].decided.joined, "all peers have answered");
    world.isolate(NodeId(1), true);
    restart(&mut world, &[2, 3]);
    world.run_ms(900);
    assert!(!world.nodes[&NodeId(2)].decided.joined && !world.nodes[&NodeId(3)].decided.joined);
    world.run_ms(200);
    assert!(
        world.nodes[&NodeId(2)].decided.joined && world.nodes[&NodeId(3)].decided.joined,
        "a majority is enough"
    );
}
