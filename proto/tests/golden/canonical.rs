//! Non-canonical encodings. The encoder writes one form, but the decoder also accepts later versions,
//! over-wide integers, and maps and sets in any order or with duplicates. Code that compares, hashes or
//! verifies must therefore use the received bytes, never a re-encoding.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, SocketAddrV6};

use stead_proto::codec::{self, CodecError};
use stead_proto::id::NodeId;
use stead_proto::order::{Act, Order};
use stead_proto::report::{Report, link};
use stead_proto::sign::{SignError, Signed, Statement};
use stead_test_needs::is_long_run;

use crate::identity::signature;
use crate::parts::{CLUSTER, key, made_of, public};
use crate::sample::Sample;
use crate::{reports, samples};

#[test]
fn no_flipped_bit_panics_and_what_is_read_has_one_written_form() {
    // Most samples are short and a few are long: each thread takes every fourth.
    std::thread::scope(|all| {
        for first in 0..4 {
            all.spawn(move || samples().iter().skip(first).step_by(4).for_each(flip_each_bit));
        }
    });
}

/// In a long sample, flips only some bits unless the full test suite is requested.
fn flip_each_bit(sample: &Sample) {
    let every = if is_long_run() { 1 } else { 1 + sample.frame.len() / 250 };
    for bit in (0..sample.frame.len() * 8).step_by(every) {
        let mut frame = sample.frame.clone();
        frame[bit / 8] ^= 1 << (bit % 8);
        let Ok(read) = sample.read(&frame) else { continue };
        let again = (sample.reread)(&read.frame, 2 * sample.bytes_max);
        let again = again.unwrap_or_else(|error| panic!("{} bit {bit}: {error}", sample.name));
        assert_eq!(again.frame, read.frame, "{} bit {bit}", sample.name);
        assert_eq!(again.is_the_sample, read.is_the_sample, "{} bit {bit}", sample.name);
        // A value that needs no later version is the same in each of them.
        assert!(!read.is_the_sample || bit < 8, "{}: bit {bit} does not count", sample.name);
    }
}

#[test]
fn integers_wider_than_needed_are_read() {
    assert_eq!(codec::decode::<NodeId>(&[1, 7], 100), Ok(NodeId(7)));
    assert_eq!(codec::decode::<NodeId>(&[1, 251, 7, 0], 100), Ok(NodeId(7)));
    assert_eq!(codec::decode::<NodeId>(&[1, 252, 7, 0, 0, 0], 100), Ok(NodeId(7)));
    assert_eq!(codec::decode::<NodeId>(&[1, 253, 7, 0, 0, 0, 0, 0, 0, 0], 100), Ok(NodeId(7)));
    for marker in [254, 255] {
        let frame = [&[1, marker][..], &[0; 16]].concat();
        assert_eq!(codec::decode::<NodeId>(&frame, 100), Err(CodecError::Malformed), "{marker}");
    }
}

#[test]
fn maps_and_sets_are_read_in_any_order_and_the_last_of_two_counts() {
    let set = BTreeSet::from([NodeId(1), NodeId(2)]);
    assert_eq!(codec::decode(&[1, 2, 2, 1], 100), Ok(set.clone()));
    assert_eq!(codec::decode(&[1, 3, 2, 1, 2], 100), Ok(set));
    let map = BTreeMap::from([(NodeId(1), 8_u8)]);
    assert_eq!(codec::decode(&[1, 2, 1, 7, 1, 8], 100), Ok(map));
}

#[test]
fn booleans_and_options_have_one_form_each() {
    assert_eq!(codec::decode::<bool>(&[1, 2], 100), Err(CodecError::Malformed));
    assert_eq!(codec::decode::<Option<u8>>(&[1, 2, 0], 100), Err(CodecError::Malformed));
}

/// Only the signer can re-encode a statement.
#[test]
fn another_form_of_a_signed_statement_does_not_verify() {
    let order = Order { serial: 5, act: Act::Remove(NodeId(7)) };
    let signed = key(99).sign(CLUSTER, &order).unwrap();
    let wider = [&[1, 251, 5, 0], &signed.bytes()[2..]].concat();
    assert_eq!(codec::decode::<Order>(&wider, Order::BYTES_MAX), Ok(order));
    let recast: Signed<Order> = made_of(&(public(99), wider, signature(&signed)));
    assert_eq!(recast.verify(CLUSTER), Err(SignError::Signature));
}

/// The frame around a statement is not signed. A forwarder may re-encode it without effect.
#[test]
fn another_form_of_the_frame_around_a_statement_means_the_same() {
    let signed = &reports::signed()[1];
    let frame = codec::encode(signed, 1_000).unwrap();
    let (head, rest) = frame.split_at(1 + 32);
    let length = u16::from(rest[0]);
    assert!(length < 251, "the statement's length takes one byte");
    let wider = [head, &[251], &length.to_le_bytes(), &rest[1..]].concat();
    let read: Signed<Report> = codec::decode(&wider, 1_000).unwrap();
    assert_eq!(read, *signed);
    assert_eq!(read.verify(CLUSTER), signed.verify(CLUSTER));
    assert_eq!(link(&read), link(signed));
}

/// Addresses are hints, and a scope or a flow label means nothing on another machine.
#[test]
fn of_an_ipv6_address_only_address_and_port_are_written() {
    let scoped = SocketAddr::V6(SocketAddrV6::new("fe80::1".parse().unwrap(), 7_832, 5, 2));
    let frame = codec::encode(&scoped, 100).unwrap();
    assert_eq!(codec::decode::<SocketAddr>(&frame, 100), Ok("[fe80::1]:7832".parse().unwrap()));
}
