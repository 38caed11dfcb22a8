//! The bytes of the lease's messages and of its record.

use super::*;
use crate::codec::{decode, encode};
use crate::limits::LEASE_FRAME_BYTES_MAX;

#[test]
fn messages_are_golden_bytes_and_fit_a_datagram() {
    let release = Message::Release { epoch: epoch(0x0102, 3), next: Some(node(4)) };
    let bytes = encode(&release, LEASE_FRAME_BYTES_MAX).unwrap();
    let golden = [1, 2, 251, 2, 1, 3, 1, 4];
    assert_eq!(bytes, golden);
    let verdict = Verdict::Refused { highest: epoch(1, 2), retry_after_ms: 3, promised_to: Some(node(4)) };
    let answer = Message::Answer { epoch: epoch(5, 6), config_index: 7, seq: 8, verdict, length: None };
    let bytes = encode(&answer, LEASE_FRAME_BYTES_MAX).unwrap();
    assert_eq!(bytes, [1, 1, 5, 6, 7, 8, 1, 1, 2, 3, 1, 4]);
    assert_eq!(decode::<Message>(&bytes, LEASE_FRAME_BYTES_MAX), Ok(answer));
    let asked = encode(&ask(epoch(5, 6), START), LEASE_FRAME_BYTES_MAX).unwrap();
    assert_eq!(decode::<Message>(&asked, LEASE_FRAME_BYTES_MAX), Ok(ask(epoch(5, 6), START)));
}

#[test]
fn a_record_survives_its_file() {
    let mut voter = Solo::new(Some(&blank()), 0);
    let out = voter.receive(ms(0), 1, ask(epoch(5, 0), ms(0)));
    let Output::Remember(record) = out[0] else { panic!("{out:?}") };
    let bytes = encode(&record, LEASE_FRAME_BYTES_MAX).unwrap();
    assert_eq!(decode::<Record>(&bytes, LEASE_FRAME_BYTES_MAX), Ok(record));
}
