//! Tickets: what they allow, and when they expire.

use crate::roster::BareState;
use crate::world::{key, member, settled};
use stead_proto::command::{Command, Outcome, Refusal};
use stead_proto::id::NodeId;
use stead_proto::limits::TICKET_GRACE_MS;
use stead_proto::order::{Act, Order};
use stead_proto::roster::{Member, OperatorRole, Role};

const ANN: u8 = 99;
const TICKET: u8 = 70;

fn invite(ticket: u8, name: &str, until_unix_ms: u64) -> Act {
    let (ticket, name) = (key(ticket).public(), name.parse().unwrap());
    Act::Invite { ticket, name, role: Role::Learner, until_unix_ms }
}

fn set(who: u8, role: OperatorRole) -> Act {
    Act::SetOperator { key: key(who).public(), name: "bob".parse().unwrap(), role }
}

fn coming(id: u64, role: Role) -> Act {
    Act::Admit(Box::new(Member { role, ..member(id) }))
}

fn name(id: u64) -> String {
    member(id).name.to_string()
}

#[test]
fn a_ticket_admits_one_server_under_the_name_and_role_that_was_signed() {
    let mut bare = BareState::new(3);
    assert_eq!(bare.order_of(ANN, 10, invite(TICKET, &name(4), 1_000)), Outcome::Done);
    let refused = |outcome: Outcome| matches!(outcome, Outcome::Refused(Refusal::Role { .. }));
    assert!(refused(bare.order_of(TICKET, 11, coming(4, Role::Voter))), "another role");
    assert!(refused(bare.order_of(TICKET, 11, coming(5, Role::Learner))), "another name");
    assert!(refused(bare.order_of(TICKET, 11, Act::Remove(NodeId(1)))));
    assert!(refused(bare.order_of(TICKET, 11, Act::Drain { node: NodeId(1), drained: true })));
    assert_eq!(bare.order_of(TICKET, 11, coming(4, Role::Learner)), Outcome::Done);
    assert!(bare.state.members.contains_key(&NodeId(4)));
    // A removed node cannot rejoin with the same ticket.
    assert_eq!(bare.order_of(ANN, 12, Act::Remove(NodeId(4))), Outcome::Done);
    let again = Member { key: key(44).public(), id: NodeId(5), role: Role::Learner, ..member(4) };
    assert!(refused(bare.order_of(TICKET, 13, Act::Admit(Box::new(again)))));
}

#[test]
fn a_new_ticket_replaces_the_old_one_for_the_same_name() {
    let mut bare = BareState::new(3);
    bare.order_of(ANN, 10, invite(TICKET, &name(4), 1_000));
    bare.order_of(ANN, 11, invite(TICKET + 1, &name(4), 1_000));
    let outcome = bare.order_of(TICKET, 12, coming(4, Role::Learner));
    assert!(matches!(outcome, Outcome::Refused(Refusal::UnknownOperator)));
    assert_eq!(bare.order_of(TICKET + 1, 12, coming(4, Role::Learner)), Outcome::Done);
    for (act, why) in [
        (invite(TICKET + 2, &name(1), 1_000), "already has a node"),
        (invite(ANN, "x", 1_000), "invalid or already in use"),
        (invite(TICKET + 2, "x", 40 * 86_400_000), "at most 30 days"),
    ] {
        let Outcome::Refused(Refusal::Because(text)) = bare.order_of(ANN, 20, act) else { panic!("{why}") };
        assert!(text.to_string().contains(why), "{text}");
    }
}

#[test]
fn an_operator_whose_clock_is_ahead_can_create_a_ticket() {
    let mut bare = BareState::new(3);
    let (hour, three_hours) = (3_600_000, 3 * 3_600_000);
    assert_eq!(bare.order_of(ANN, three_hours * 1_000, invite(TICKET, &name(4), hour)), Outcome::Done);
}

#[test]
fn a_ticket_admits_only_one_server_with_one_address() {
    let mut bare = BareState::new(3);
    bare.order_of(ANN, 10, invite(TICKET, &name(4), 1_000));
    let home = member(4).addresses[0];
    let everywhere = Member { role: Role::Learner, addresses: vec![home, home], ..member(4) };
    let outcome = bare.order_of(TICKET, 11, Act::Admit(Box::new(everywhere)));
    std::assert_matches!(outcome, Outcome::Refused(Refusal::Role { .. }));
    let promoted = set(TICKET, OperatorRole::Admin);
    for (act, why) in
        [(promoted, "belongs to a ticket"), (invite(1, "x", 1_000), "invalid or already in use")]
    {
        let outcome = bare.order_of(ANN, 12, act);
        std::assert_matches!(&outcome, Outcome::Refused(Refusal::Because(text)) if text.to_string().contains(why));
    }
}

#[test]
fn tickets_are_revoked_when_their_admin_loses_the_role() {
    const BOB: u8 = 98;
    for ends in [set(BOB, OperatorRole::Caretaker), Act::DismissOperator(key(BOB).public())] {
        let mut bare = BareState::new(3);
        assert_eq!(bare.order_of(ANN, 10, set(BOB, OperatorRole::Admin)), Outcome::Done);
        assert_eq!(bare.order_of(BOB, 11, invite(TICKET, &name(4), 1_000)), Outcome::Done);
        assert_eq!(bare.order_of(ANN, 12, ends), Outcome::Done);
        let outcome = bare.order_of(TICKET, 13, coming(4, Role::Learner));
        std::assert_matches!(outcome, Outcome::Refused(Refusal::UnknownOperator));
    }
}

#[test]
fn a_used_ticket_gets_a_grace_period_that_a_wrong_clock_cannot_extend() {
    let until = 60_000;
    for (comes, leaves) in
        [(10, 10 + TICKET_GRACE_MS), (59_999, 59_999 + TICKET_GRACE_MS), (1 << 40, until + TICKET_GRACE_MS)]
    {
        let mut bare = BareState::new(3);
        bare.order_of(ANN, 10, invite(TICKET, &name(4), until));
        assert_eq!(bare.order_of(TICKET, comes * 1_000, coming(4, Role::Learner)), Outcome::Done);
        assert_eq!(bare.state.invitations[&key(TICKET).public()].until_unix_ms, leaves);
    }
}

#[test]
fn a_ticket_expires_by_the_clocks_of_a_majority() {
    let (mut world, _) = settled(3);
    let until = world.now.as_ns() / 1_000_000 + 60_000;
    // The ticket's lifetime is checked against the serial number, which is a time in microseconds.
    let order = Order { serial: world.now.as_ns() / 1_000, act: invite(TICKET, "late", until) };
    world.commit(&Command::Order(key(ANN).sign(world.cluster, &order).unwrap()));
    let known = |world: &crate::world::World| {
        let state = world.state_at(world.log.len());
        state.operators.contains_key(&key(TICKET).public())
    };
    world.run_ms(50_000);
    assert!(known(&world));
    world.run_ms(20_000);
    assert!(!known(&world));
    assert_eq!(world.state_at(world.log.len()).invitations.len(), 0);
}
