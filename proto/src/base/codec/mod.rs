//! Encoding and decoding of all values that are sent or stored.
//!
//! A frame is one version byte followed by bincode (variable-width integers, little endian). The format is
//! not self-describing, but structs and enums can grow: [`versions`] lists what each version added. A value
//! is written in the lowest version that can represent it, so an older node can read every value that uses
//! nothing new.
//!
//! **Invariant.** A frame's length is checked before it is read, and a string is copied only if the frame has all of it.
//! Trailing bytes and newer versions are refused.

mod read;
pub mod versions;
mod write;

pub use versions::VERSION;

use alloc::vec::Vec;
use bincode::config::Configuration;
use core::fmt::Display;
use serde::{Serialize, de::DeserializeOwned};
use versions::FIRST;
use write::Written;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    #[error("{bytes} bytes, but the limit is {bytes_max}")]
    TooLong { bytes: usize, bytes_max: usize },
    /// A newer version, or not a frame at all.
    #[error("protocol version {0}, but this build supports up to {VERSION}: upgrade the older node")]
    Version(u8),
    /// Truncated, padded, or of another type.
    #[error("malformed")]
    Malformed,
}

/// The only error of serializer and deserializer. It is empty, because every field's result has room for it.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("malformed")]
struct Malformed;

impl From<Malformed> for CodecError {
    fn from(_: Malformed) -> Self {
        Self::Malformed
    }
}

impl serde::de::Error for Malformed {
    fn custom<T: Display>(_: T) -> Self {
        Self
    }
}

impl serde::ser::Error for Malformed {
    fn custom<T: Display>(_: T) -> Self {
        Self
    }
}

const CONFIG: Configuration = bincode::config::standard();

/// Writes `value` as a frame of at most `bytes_max` bytes. The same value has the same bytes in every release.
///
/// # Errors
/// [`CodecError::TooLong`] if it does not fit.
pub fn encode<T: Serialize>(value: &T, bytes_max: usize) -> Result<Vec<u8>, CodecError> {
    encode_for(VERSION, value, bytes_max)
}

/// Like [`encode`], for a reader that supports versions up to `version_max`: newer fields are omitted.
///
/// # Errors
/// [`CodecError::TooLong`] if it does not fit, [`CodecError::Version`] if a variant in it is newer.
pub fn encode_for<T: Serialize>(version_max: u8, value: &T, bytes_max: usize) -> Result<Vec<u8>, CodecError> {
    let mut written = write::frame(value, version_max)?;
    let version = written.needed.min(version_max).max(FIRST);
    // An earlier version has the same body, unless it lacks a field that was marked as left out.
    if written.markers_need > version {
        written = write::frame(value, version)?;
    }
    finish(written, version, bytes_max)
}

/// Encodes in exactly `version`, even if an earlier one would do. This shows the peer which version this node
/// can read.
///
/// # Errors
/// As [`encode_for`].
pub fn encode_at<T: Serialize>(version: u8, value: &T, bytes_max: usize) -> Result<Vec<u8>, CodecError> {
    finish(write::frame(value, version)?, version, bytes_max)
}

fn finish(mut written: Written, version: u8, bytes_max: usize) -> Result<Vec<u8>, CodecError> {
    if written.variants_need > version {
        return Err(CodecError::Version(written.variants_need));
    }
    check_length(written.frame.len(), bytes_max)?;
    written.frame.iter_mut().take(1).for_each(|first| *first = version);
    Ok(written.frame)
}

/// Decodes a whole frame of at most `bytes_max` bytes.
///
/// # Errors
/// [`CodecError`] if it is too long, malformed, or of an unknown version.
pub fn decode<T: DeserializeOwned>(frame: &[u8], bytes_max: usize) -> Result<T, CodecError> {
    check_length(frame.len(), bytes_max)?;
    let (&version, body) = frame.split_first().ok_or(CodecError::Malformed)?;
    if !(FIRST..=VERSION).contains(&version) {
        return Err(CodecError::Version(version));
    }
    Ok(read::body(body, version)?)
}

fn check_length(bytes: usize, bytes_max: usize) -> Result<(), CodecError> {
    if bytes <= bytes_max { Ok(()) } else { Err(CodecError::TooLong { bytes, bytes_max }) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::String;
    use proptest::prelude::*;
    use serde::Deserialize;
    use versions::{Added, is_default};

    /// Additions to the test types.
    pub(super) const ADDED: [Added; 5] = [
        Added { version: 2, to: "Grown", name: "second" },
        Added { version: 3, to: "Grown", name: "third" },
        Added { version: 2, to: "Kind::Fields", name: "second" },
        Added { version: 2, to: "Kind", name: "Second" },
        Added { version: 3, to: "Kind", name: "Third" },
    ];

    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Grown {
        first: u8,
        #[serde(default, skip_serializing_if = "is_default")]
        second: Vec<u8>,
        #[serde(default, skip_serializing_if = "is_default")]
        third: u8,
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Kind {
        Fields {
            first: u8,
            #[serde(default, skip_serializing_if = "is_default")]
            second: u8,
        },
        Second(Grown),
        Third,
    }

    /// Encodes like a build whose newest version is `version`.
    fn written<T: Serialize>(value: &T, version: u8) -> Vec<u8> {
        encode_for(version, value, 100).unwrap()
    }

    fn read_body<T: DeserializeOwned>(version: u8, body: &[u8]) -> Result<T, CodecError> {
        decode(&[&[version], body].concat(), 100)
    }

    #[test]
    fn a_value_that_uses_nothing_new_has_the_bytes_of_the_first_version() {
        let old = Grown { first: 7, ..Grown::default() };
        assert_eq!(written(&old, 3), [1, 7]);
        assert_eq!(written(&Kind::Fields { first: 7, second: 0 }, 3), [1, 0, 7]);
        assert_eq!(read_body(1, &[7]), Ok(old));
    }

    #[test]
    fn each_version_reads_and_writes_its_own_fields() {
        let second = Grown { first: 7, second: alloc::vec![9], third: 0 };
        assert_eq!(written(&second, 3), [2, 7, 1, 1, 9]);
        assert_eq!(read_body(2, &[7, 1, 1, 9]), Ok(second));
        let third = Grown { first: 7, second: Vec::new(), third: 5 };
        assert_eq!(written(&third, 3), [3, 7, 0, 1, 5]);
        assert_eq!(read_body(3, &[7, 0, 1, 5]), Ok(third));
    }

    #[test]
    fn for_an_older_reader_newer_fields_are_left_out_and_newer_variants_refused() {
        let all = Grown { first: 7, second: alloc::vec![9], third: 5 };
        assert_eq!(written(&all, 2), [2, 7, 1, 1, 9]);
        assert_eq!(written(&all, 1), [1, 7]);
        assert_eq!(written(&Kind::Second(all.clone()), 2), [2, 1, 7, 1, 1, 9]);
        assert_eq!(encode_for(1, &Kind::Second(all), 100), Err(CodecError::Version(2)));
        assert_eq!(encode_for(2, &[Kind::Third], 100), Err(CodecError::Version(3)));
    }

    #[test]
    fn a_variant_is_read_only_from_a_version_that_has_it() {
        assert_eq!(read_body(3, &[2]), Ok(Kind::Third));
        assert_eq!(read_body::<Kind>(2, &[2]), Err(CodecError::Malformed));
        assert_eq!(read_body(2, &[0, 7, 1, 4]), Ok(Kind::Fields { first: 7, second: 4 }));
    }

    #[test]
    fn a_frame_is_a_version_byte_and_variable_width_fields() {
        assert_eq!(encode(&(7_u16, 1_u8), 100), Ok(alloc::vec![1, 7, 1]));
        assert_eq!(encode(&(700_u16, 1_u8), 100), Ok(alloc::vec![1, 251, 188, 2, 1]));
    }

    #[test]
    fn an_oversized_frame_is_refused_by_encoder_and_decoder() {
        let long = CodecError::TooLong { bytes: 3, bytes_max: 2 };
        assert_eq!(encode(&(7_u16, 1_u8), 2), Err(long));
        assert_eq!(decode::<(u16, u8)>(&[1, 7, 1], 2), Err(long));
    }

    #[test]
    fn left_over_bytes_and_other_versions_are_refused() {
        assert_eq!(decode::<(u16, u8)>(&[1, 7, 1, 0], 100), Err(CodecError::Malformed));
        let newer = VERSION + 1;
        assert_eq!(decode::<(u16, u8)>(&[newer, 7, 1], 100), Err(CodecError::Version(newer)));
        assert_eq!(decode::<(u16, u8)>(&[0, 7, 1], 100), Err(CodecError::Version(0)));
        assert_eq!(decode::<()>(&[], 100), Err(CodecError::Malformed));
    }

    #[test]
    fn a_claimed_length_allocates_nothing() {
        let mut frame = alloc::vec![1, 253];
        frame.extend(u64::MAX.to_le_bytes());
        assert_eq!(decode::<Vec<u64>>(&frame, 100), Err(CodecError::Malformed));
        assert_eq!(decode::<String>(&frame, 100), Err(CodecError::Malformed));
        assert_eq!(decode::<serde_bytes::ByteBuf>(&frame, 100), Err(CodecError::Malformed));
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(bytes: Vec<u8>) {
            let _ = decode::<(String, Vec<u32>, Option<bool>)>(&bytes, 1_000);
        }
    }
}
