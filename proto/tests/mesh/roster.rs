//! Nodes that are admitted, removed, and admitted again under their old name.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::world::{World, first_state, key, member, settled, www};
use stead_proto::codec;
use stead_proto::command::{Command, Outcome, Refusal};
use stead_proto::id::{NodeId, PublicKey};
use stead_proto::incident::IncidentKind;
use stead_proto::limits::{COMMAND_FRAME_BYTES_MAX, FORMER_KEYS_MAX, VOTERS_MAX};
use stead_proto::mesh::{Event, RaftFacts};
use stead_proto::order::{Act, Order};
use stead_proto::report::NodeFault;
use stead_proto::roster::{Member, Role};
use stead_proto::seed::{Seed, SeedError};
use stead_proto::state::State;

/// The policy's default of 30 s, plus time to settle before and after.
const PROMOTED_WITHIN_MS: u64 = 60_000;

/// A state without nodes, to which orders are applied directly.
pub(crate) struct BareState {
    pub(crate) state: State,
}

impl BareState {
    pub(crate) fn new(nodes: u64) -> Self {
        Self { state: first_state(nodes) }
    }

    fn order(&mut self, act: Act) -> Outcome {
        self.order_of(99, self.state.applied + 1, act)
    }

    /// Applies an order signed with the key `who`.
    pub(crate) fn order_of(&mut self, who: u8, serial: u64, act: Act) -> Outcome {
        let index = self.state.applied + 1;
        let signed = key(who).sign(self.state.cluster, &Order { serial, act }).unwrap();
        let command = codec::encode(&Command::Order(signed), COMMAND_FRAME_BYTES_MAX).unwrap();
        self.state.apply(index, &command)
    }

    fn admit(&mut self, member: Member) -> Outcome {
        self.order(Act::Admit(Box::new(member)))
    }

    #[track_caller]
    fn refuses(&mut self, member: Member, because: &str) {
        let before = self.state.members.clone();
        let Outcome::Refused(Refusal::Because(why)) = self.admit(member) else { panic!("not refused") };
        assert!(why.to_string().contains(because), "{why}");
        assert_eq!(self.state.members, before);
    }
}

fn learner(id: u64) -> Member {
    Member { role: Role::Learner, ..member(id) }
}

fn voters(world: &World) -> BTreeSet<NodeId> {
    world.state_at(world.log.len()).config.voters
}

fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

/// Runs until exactly these vote.
#[track_caller]
fn until_voters(world: &mut World, wanted: &[u64], within_ms: u64) {
    for _ in 0..within_ms / 100 {
        if voters(world) == ids(wanted) {
            return;
        }
        world.run_ms(100);
    }
    panic!("{:?} vote after {within_ms} ms: {:#?}", voters(world), world.explain());
}

fn removed(world: &mut World, id: u64, rest: &[u64]) {
    world.order(Act::SetRole { node: NodeId(id), role: Role::Learner });
    until_voters(world, rest, 20_000);
    world.order(Act::Remove(NodeId(id)));
}

/// Admits a node and starts it with the seed that its operator would give it.
fn admitted(world: &mut World, member: Member) {
    let id = member.id;
    world.order(Act::Admit(Box::new(member)));
    let seed = Seed::of(&world.state_at(world.log.len()), 1);
    world.join(id, Some(seed));
}

#[test]
fn a_removed_nodes_name_is_free_again_and_its_id_and_key_never_are() {
    let mut bare = BareState::new(3);
    assert_eq!(bare.admit(learner(4)), Outcome::Done);
    assert_eq!(bare.order(Act::Remove(NodeId(4))), Outcome::Done);
    let again = |id, key: PublicKey| Member { id: NodeId(id), key, ..learner(4) };
    bare.refuses(again(4, key(44).public()), "cannot be reused");
    bare.refuses(again(5, key(4).public()), "was removed");
    assert_eq!(bare.admit(again(5, key(44).public())), Outcome::Done);
    assert_eq!(bare.state.member_named("n4").unwrap().id, NodeId(5));
    bare.refuses(again(6, key(45).public()), "already has a node");
    assert!(bare.state.incidents.open(&IncidentKind::Roster).is_some_and(|i| i.lines.len() == 3));
}

#[test]
fn the_memory_of_removed_keys_is_bounded() {
    let mut bare = BareState::new(1);
    let secret = |i: u64| {
        let mut seed = [7; 32];
        seed[..8].copy_from_slice(&i.to_le_bytes());
        stead_proto::sign::SecretKey::from_seed(&zeroize::Zeroizing::new(seed))
    };
    for id in 2..FORMER_KEYS_MAX as u64 + 5 {
        let node = Member { key: secret(id).public(), ..learner(id) };
        assert_eq!(bare.admit(node), Outcome::Done);
        assert_eq!(bare.order(Act::Remove(NodeId(id))), Outcome::Done);
    }
    assert_eq!(bare.state.former_keys.len(), FORMER_KEYS_MAX);
}

#[test]
fn a_key_that_is_an_operators_or_none_at_all_is_refused() {
    let mut bare = BareState::new(3);
    let operator = bare.state.operators.keys().copied().next().unwrap();
    bare.refuses(Member { key: operator, ..learner(4) }, "belongs to an operator");
    // All zeros is a point of small order, for which signatures can be forged.
    bare.refuses(Member { key: PublicKey([0; 32]), ..learner(4) }, "not a valid public key");
}

#[test]
fn more_voters_than_there_can_be_are_refused_at_once_instead_of_waiting_for_ever() {
    let mut bare = BareState::new(VOTERS_MAX as u64);
    bare.refuses(member(20), "Make this node a learner");
    assert_eq!(bare.admit(learner(21)), Outcome::Done);
    let promote = |role| Act::SetRole { node: NodeId(21), role };
    assert!(matches!(bare.order(promote(Role::Witness)), Outcome::Refused(_)));
    assert_eq!(bare.order(Act::SetRole { node: NodeId(1), role: Role::Learner }), Outcome::Done);
    assert_eq!(bare.order(promote(Role::Voter)), Outcome::Done);
}

#[test]
fn a_node_that_still_votes_is_not_removed() {
    let mut bare = BareState::new(3);
    let Outcome::Refused(refusal) = bare.order(Act::Remove(NodeId(2))) else { panic!("removed") };
    assert!(refusal.to_string().contains("still votes"), "{refusal}");
    assert_eq!(bare.order(Act::SetRole { node: NodeId(2), role: Role::Learner }), Outcome::Done);
    assert!(matches!(bare.order(Act::Remove(NodeId(2))), Outcome::Refused(_)), "it votes until that is safe");
}

#[test]
fn a_removal_waits_while_raft_still_counts_the_node() {
    let state = first_state(1);
    let defers = |voters: &[u64], joint| {
        let raft =
            RaftFacts { voters: voters.iter().copied().map(NodeId).collect(), joint, ..RaftFacts::default() };
        raft.defers(&Act::Remove(NodeId(2)), &state)
    };
    assert!(defers(&[1, 2], false), "the change needs its vote");
    assert!(defers(&[1], true), "the old voters still count");
    assert!(!defers(&[1], false));
    assert!(!defers(&[1, 3], false), "the change is about another node");
}

#[test]
fn a_seed_is_used_until_the_log_catches_up() {
    let mut bare = BareState::new(3);
    let begun = Arc::new(bare.state.clone());
    bare.admit(learner(4));
    let seed = Seed::of(&bare.state, 70);
    assert_eq!(seed.id_of(&learner(4).name, &key(4).public()), Some(NodeId(4)));
    assert_eq!(seed.id_of(&learner(4).name, &key(5).public()), None);
    let view = seed.view(begun.clone());
    assert_eq!(view.members, bare.state.members);
    assert_eq!((view.applied, view.digest), (0, begun.digest), "it claims nothing that it has not applied");
    bare.order(Act::Remove(NodeId(4)));
    let later = Arc::new(bare.state.clone());
    assert_eq!(seed.view(later.clone()), later);
    let bytes = seed.encode().unwrap();
    assert_eq!(Seed::decode(&bytes, seed.cluster), Ok(seed));
    let other = stead_proto::id::ClusterId([9; 32]);
    assert!(matches!(Seed::decode(&bytes, other), Err(SeedError::Foreign { .. })));
}

#[test]
fn an_admitted_node_is_promoted_after_the_policys_delay_and_can_serve() {
    let (mut world, holder) = settled(3);
    admitted(&mut world, member(4));
    world.run_ms(20_000);
    assert_eq!(voters(&world), ids(&[1, 2, 3]), "promoted before the policy's delay");
    until_voters(&mut world, &[1, 2, 3, 4], PROMOTED_WITHIN_MS);
    world.run_ms(2_000);
    world.order(Act::Move { endpoint: www(), to: NodeId(4) });
    let (now, _) = world.until_served(Some(holder), 2_000);
    assert_eq!(now, NodeId(4));
}

/// It would answer but store nothing, so it would raise the quorum without contributing to it.
#[test]
fn a_node_whose_disk_is_full_gets_no_vote_before_there_is_room() {
    let (mut world, _) = settled(3);
    admitted(&mut world, member(4));
    let full = |on| Event::Unwell { what: NodeFault::DiskFull, on };
    world.handle(NodeId(4), full(true));
    world.run_ms(PROMOTED_WITHIN_MS);
    assert_eq!(voters(&world), ids(&[1, 2, 3]));
    world.handle(NodeId(4), full(false));
    until_voters(&mut world, &[1, 2, 3, 4], PROMOTED_WITHIN_MS);
}

#[test]
fn a_lost_node_comes_back_under_its_name_with_a_new_id_and_takes_over_like_any_other() {
    let (mut world, holder) = settled(3);
    let lost = (1..=3).find(|id| NodeId(*id) != holder && Some(NodeId(*id)) != world.leader).unwrap();
    let rest: Vec<u64> = (1..=3).filter(|id| *id != lost).collect();
    world.crash(NodeId(lost));
    removed(&mut world, lost, &rest);
    world.nodes.remove(&NodeId(lost));
    world.run_ms(2_000);
    admitted(&mut world, Member { name: member(lost).name, ..member(4) });
    until_voters(&mut world, &[&rest[..], &[4]].concat(), PROMOTED_WITHIN_MS);
    world.run_ms(5_000);
    world.crash(holder);
    world.leader = Some(NodeId(4));
    let (_, ms) = world.until_served(Some(holder), 2_000);
    assert!(ms <= 450, "{ms} ms");
}

/// Any candidate may have asked for its vote before it knew the leader.
#[test]
fn a_newcomer_whose_vote_is_above_the_leaders_is_brought_back_before_it_may_vote() {
    let (mut world, _) = settled(3);
    admitted(&mut world, member(4));
    world.run_ms(1_000);
    assert_eq!(world.admitted, [0_u64; 0]);
    world.node(NodeId(4)).term = 65;
    world.run_ms(2_000);
    assert_eq!(voters(&world), ids(&[1, 2, 3]));
    assert!(world.admitted.contains(&65), "it would reject the leader's entries and never become a voter");
}

#[test]
fn a_node_with_a_seed_joins_a_mesh_without_founding_members() {
    let (mut world, _) = settled(1);
    for id in [2, 3] {
        admitted(&mut world, member(id));
        until_voters(&mut world, &(1..=id).collect::<Vec<_>>(), PROMOTED_WITHIN_MS);
        world.run_ms(5_000);
    }
    world.leader = Some(NodeId(2));
    removed(&mut world, 1, &[2, 3]);
    world.nodes.remove(&NodeId(1));
    world.run_ms(2_000);
    world.order(Act::Admit(Box::new(member(4))));
    let state = world.state_at(world.log.len());
    // Without a leader, the node knows only its genesis and seed.
    world.leader = None;
    for (seed, joins) in [(None, false), (Some(Seed::of(&state, 1)), true)] {
        world.join(NodeId(4), seed);
        world.run_ms(300);
        assert_eq!(world.nodes[&NodeId(4)].decided.joined, joins, "it can only ask peers that it knows");
    }
    until_voters(&mut world, &[2, 3, 4], PROMOTED_WITHIN_MS);
}

/// It and the remaining voter are a majority, but it learns that only from the log, which it gets only after it has joined.
#[test]
fn a_node_that_missed_its_promotion_joins_again_although_one_of_the_two_old_voters_is_lost() {
    let absences: [fn(&mut World, NodeId); 2] = [
        |world, node| world.boot(node),
        |world, node| {
            world.isolate(node, true);
            world.run_ms(8_000);
            assert!(!world.nodes[&node].decided.joined, "a node that is alone withdraws");
            world.isolate(node, false);
        },
    ];
    for absence in absences {
        let (mut world, _) = settled(2);
        let (lost, new) = (NodeId(2), NodeId(3));
        admitted(&mut world, member(3));
        world.run_ms(20_000);
        world.lagging.insert(new);
        until_voters(&mut world, &[1, 2, 3], PROMOTED_WITHIN_MS);
        assert_eq!(world.state_at(world.nodes[&new].applied).config.voters, ids(&[1, 2]));

        world.crash(lost);
        absence(&mut world, new);
        world.run_ms(5_000);
        assert!(world.nodes[&new].decided.joined, "{:#?}", world.explain());
    }
}

#[test]
fn a_removed_holder_is_replaced_and_leaves_all_plans() {
    let (mut world, holder) = settled(4);
    let rest: Vec<u64> = (1..=4).filter(|id| NodeId(*id) != holder).collect();
    world.leader = Some(NodeId(rest[0]));
    world.run_ms(1_000);
    // A learner may hold endpoints. It is deliberately not drained first.
    removed(&mut world, holder.0, &rest);
    let (next, ms) = world.until_served(Some(holder), 3_000);
    assert!(ms <= 450 && next != holder, "{next} after {ms} ms");
    world.run_ms(3_000);
    let state = world.state_at(world.log.len());
    assert!(state.plans[&www()].seats.iter().all(|successor| successor.node != holder));
    let now = stead_proto::mesh::Now { at: world.now, unix_ms: 0 };
    let status = world.nodes[&next].mesh.as_ref().unwrap().status(now, "test");
    assert!(status.peers.iter().all(|peer| peer.node != holder), "the removed node must be forgotten");
    assert!(status.own.reach.iter().all(|(to, _)| *to != holder));
}

#[test]
fn a_voter_keeps_its_vote_while_the_quorum_needs_it() {
    let (mut world, _) = settled(3);
    let leader = world.leader.unwrap();
    let [dead, leaving] =
        [1, 2, 3].map(NodeId).into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..]
    else {
        panic!("three nodes")
    };
    world.crash(dead);
    world.order(Act::SetRole { node: leaving, role: Role::Learner });
    world.run_ms(30_000);
    assert_eq!(voters(&world).len(), 3, "two voters with one dead would have no quorum");
    world.boot(dead);
    until_voters(&mut world, &[leader.0.min(dead.0), leader.0.max(dead.0)], 20_000);
}

/// A joint configuration needs a majority of both sets, so it tolerates no loss if the old set has two
/// voters.
#[test]
fn a_change_of_voters_that_a_leader_left_half_done_is_ended_by_the_next() {
    let (mut world, _) = settled(3);
    world.joint = true;
    world.tell_raft();
    world.run_ms(1_000);
    assert!(!world.joint);
}
