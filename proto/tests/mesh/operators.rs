//! Adding operators, changing their roles and removing them.

use crate::roster::BareState;
use crate::world::key;
use stead_proto::command::{Outcome, Refusal};
use stead_proto::id::{Name, NodeId, PublicKey};
use stead_proto::order::Act;
use stead_proto::roster::OperatorRole::{self, Admin, Caretaker, Viewer};

const ANN: u8 = 99;
const BOB: u8 = 98;

fn set(who: u8, name: &str, role: OperatorRole) -> Act {
    Act::SetOperator { key: key(who).public(), name: name.parse().unwrap(), role }
}

fn dismiss(who: u8) -> Act {
    Act::DismissOperator(key(who).public())
}

fn drain(drained: bool) -> Act {
    Act::Drain { node: NodeId(1), drained }
}

#[track_caller]
fn forbidden(outcome: Outcome, because: &str) {
    let Outcome::Refused(Refusal::Because(why)) = outcome else { panic!("{outcome:?}") };
    assert!(why.to_string().contains(because), "{why}");
}

#[test]
fn a_caretaker_can_drain_but_cannot_change_operators_or_members() {
    let mut bare = BareState::new(3);
    assert!(matches!(bare.order_of(BOB, 10, drain(true)), Outcome::Refused(Refusal::UnknownOperator)));
    assert_eq!(bare.order_of(ANN, 11, set(BOB, "bob", Caretaker)), Outcome::Done);
    assert_eq!(bare.order_of(BOB, 12, drain(true)), Outcome::Done);
    for act in [set(BOB, "bob", Admin), dismiss(ANN), Act::Remove(NodeId(1))] {
        assert!(matches!(bare.order_of(BOB, 13, act), Outcome::Refused(Refusal::Role { .. })));
    }
    assert_eq!(bare.order_of(ANN, 14, set(BOB, "bob", Viewer)), Outcome::Done);
    assert!(matches!(bare.order_of(BOB, 15, drain(false)), Outcome::Refused(Refusal::Role { .. })));
}

#[test]
fn old_orders_cannot_be_replayed_after_an_operator_is_added_again() {
    let mut bare = BareState::new(3);
    bare.order_of(ANN, 10, set(BOB, "bob", Caretaker));
    // The order with the serial number `kept` is intercepted and replayed later.
    let (kept, later) = (20, 40);
    assert_eq!(bare.order_of(ANN, 30, dismiss(BOB)), Outcome::Done);
    assert!(matches!(bare.order_of(BOB, kept, drain(true)), Outcome::Refused(Refusal::UnknownOperator)));
    assert_eq!(bare.order_of(ANN, later, set(BOB, "bob", Caretaker)), Outcome::Done);
    assert!(matches!(bare.order_of(BOB, kept, drain(true)), Outcome::Refused(Refusal::Replayed)));
    assert_eq!(bare.order_of(BOB, later + 1, drain(true)), Outcome::Done);
    // A role change does not reset the serial number.
    bare.order_of(ANN, 50, set(BOB, "bob", Admin));
    assert!(matches!(bare.order_of(BOB, later + 1, drain(false)), Outcome::Refused(Refusal::Replayed)));
}

#[test]
fn one_admin_always_remains_and_names_and_keys_are_unique() {
    let mut bare = BareState::new(3);
    forbidden(bare.order_of(ANN, 10, dismiss(ANN)), "the only admin");
    forbidden(bare.order_of(ANN, 10, set(ANN, "ann", Caretaker)), "the only admin");
    forbidden(bare.order_of(ANN, 10, set(BOB, "ann", Admin)), "another operator is called ann");
    forbidden(bare.order_of(ANN, 10, set(1, "bob", Admin)), "belongs to a node");
    let name: Name = "bob".parse().unwrap();
    let no_key = Act::SetOperator { key: PublicKey([2; 32]), name, role: Admin };
    forbidden(bare.order_of(ANN, 10, no_key), "not a valid public key");
    assert_eq!(bare.order_of(ANN, 10, set(BOB, "bob", Admin)), Outcome::Done);
    assert_eq!(bare.order_of(BOB, 11, dismiss(ANN)), Outcome::Done);
    assert!(matches!(bare.order_of(ANN, 12, drain(true)), Outcome::Refused(Refusal::UnknownOperator)));
    forbidden(bare.order_of(BOB, 13, dismiss(ANN)), "no operator has this key");
}
