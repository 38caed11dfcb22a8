//! Texts of limited length, for reports and the log.

use alloc::string::String;

/// Truncates a free text to the length that the mesh stores.
#[must_use]
pub fn bounded_text(text: &str) -> String {
    let mut end = text.len().min(crate::limits::TEXT_BYTES_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.get(..end).unwrap_or_default().into()
}
