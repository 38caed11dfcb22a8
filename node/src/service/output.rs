//! The output of health check commands, bounded and safe to print.

use std::collections::VecDeque;
use stead_proto::limits::TEXT_BYTES_MAX;

/// The last bytes of an output.
#[derive(Debug, Default)]
pub(super) struct Tail(VecDeque<u8>);

impl Tail {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.0.extend(bytes);
        let excess = self.0.len().saturating_sub(TEXT_BYTES_MAX);
        self.0.drain(..excess);
    }

    /// As one line of text of at most `bytes_max` bytes, the end of it if it is longer.
    pub(super) fn text(&self, bytes_max: usize) -> String {
        let bytes: Vec<u8> = self.0.iter().copied().collect();
        let text = printable(&bytes);
        let text = text.trim();
        let start = text.ceil_char_boundary(text.len().saturating_sub(bytes_max));
        text.get(start..).unwrap_or_default().trim_start().to_owned()
    }
}

/// Text without control characters, which could forge log lines or steer a terminal.
fn printable(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tail_keeps_the_end_and_is_one_harmless_line() {
        let mut tail = Tail::default();
        tail.push(&[b'x'; 10_000]);
        tail.push("\x1b[31mthe ünd\n".as_bytes());
        assert_eq!(tail.text(8), "the ünd");
        assert_eq!(tail.text(5), "ünd");
        assert!(tail.text(TEXT_BYTES_MAX).len() <= TEXT_BYTES_MAX);
        assert!(!tail.text(TEXT_BYTES_MAX).contains('\x1b'));
    }
}
