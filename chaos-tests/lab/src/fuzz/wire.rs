//! Fuzz targets for frames: every decoded value must round-trip through one canonical encoding.

use serde::{Serialize, de::DeserializeOwned};
use std::fmt::Debug;
use stead_proto::admin::{Answer, Request};
use stead_proto::codec;
use stead_proto::limits::{
    ADMIN_FRAME_BYTES_MAX, COMMAND_FRAME_BYTES_MAX, LEASE_FRAME_BYTES_MAX, REPORT_FRAME_BYTES_MAX,
};
use stead_proto::message::Message;
use stead_proto::report::Report;
use stead_proto::sign::Signed;

/// The value in a frame, if there is one.
pub(super) fn read<T>(frame: &[u8], bytes_max: usize) -> Option<T>
where
    T: Serialize + DeserializeOwned + PartialEq + Debug,
{
    let value: T = codec::decode(frame, bytes_max).ok()?;
    // The new encoding may be longer than the original frame.
    let written = codec::encode(&value, 2 * bytes_max).expect("a decoded value can be encoded");
    let again: T = codec::decode(&written, 2 * bytes_max).expect("an encoded value can be decoded");
    assert_eq!(again, value, "the round trip changed the value");
    assert_eq!(codec::encode(&again, 2 * bytes_max), Ok(written), "the value has two encodings");
    Some(value)
}

pub(super) fn message(frame: &[u8]) -> bool {
    read::<Message>(frame, LEASE_FRAME_BYTES_MAX).is_some()
}

/// Accepts a signed report or its bare payload.
pub(super) fn report(frame: &[u8]) -> bool {
    read::<Signed<Report>>(frame, REPORT_FRAME_BYTES_MAX).is_some()
        || read::<Report>(frame, REPORT_FRAME_BYTES_MAX).is_some()
}

pub(super) fn request(frame: &[u8]) -> bool {
    read::<Request>(frame, COMMAND_FRAME_BYTES_MAX).is_some()
}

pub(super) fn answer(frame: &[u8]) -> bool {
    read::<Answer>(frame, ADMIN_FRAME_BYTES_MAX).is_some()
}

pub(super) fn raft(frame: &[u8]) -> bool {
    stead_node::consensus::reads(frame)
}
