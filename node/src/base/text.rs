//! Bytes as text.

/// A UUID of version 8 (RFC 9562) from the first bytes of a hash.
#[must_use]
pub fn uuid(mut id: [u8; 16]) -> String {
    (id[6], id[8]) = (id[6] & 0x0f | 0x80, id[8] & 0x3f | 0x80);
    [&id[..4], &id[4..6], &id[6..8], &id[8..10], &id[10..]].map(hex).join("-")
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
