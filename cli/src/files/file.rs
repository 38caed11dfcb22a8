//! Reads text files, reporting I/O errors like syntax errors, and replaces files atomically.

use crate::document::Problem;
use std::io::{self, ErrorKind};
use std::path::Path;
use stead_node::base::replace::{self, Replacement};
use stead_node::base::small_file;

/// Reads a file in UTF-8 or UTF-16, with or without a byte-order mark.
///
/// # Errors
/// A single problem with the cause and the fix.
pub(crate) fn read_text(path: &Path) -> Result<String, Vec<Problem>> {
    let problem =
        |line, text| vec![Problem { file: path.display().to_string(), line, key: String::new(), text }];
    let bytes = small_file::read(path).map_err(|error| {
        let kind = error.kind();
        let text = if kind == ErrorKind::NotFound {
            "no such file; check the path".to_string()
        } else if kind == ErrorKind::PermissionDenied {
            "permission denied; run as root, or change the file's owner".to_string()
        } else {
            format!("cannot read the file: {error}")
        };
        problem(1, text)
    })?;
    decode(&bytes).map_err(|(line, text)| problem(line, text.into()))
}

/// Decodes the text. The error carries a line number.
fn decode(bytes: &[u8]) -> Result<String, (usize, &'static str)> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err((1, "this file is UTF-32: save it as UTF-8")),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        // UTF-16 without a byte-order mark: configuration files start with an ASCII character.
        [1..=u8::MAX, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0, 1..=u8::MAX, ..] => utf16(bytes, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest),
        _ => utf8(bytes),
    }
}

fn utf8(bytes: &[u8]) -> Result<String, (usize, &'static str)> {
    str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
        let before = bytes.iter().take(error.valid_up_to());
        let line = 1 + before.filter(|byte| **byte == b'\n').count();
        (line, "this line is not valid UTF-8 (probably Latin-1 or Windows-1252): save the file as UTF-8")
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, (usize, &'static str)> {
    let (pairs, rest) = bytes.as_chunks();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    let text = String::from_utf16(&units).ok().filter(|_| rest.is_empty());
    text.ok_or((1, "this file looks like damaged UTF-16: save it as UTF-8"))
}

/// Atomically creates or replaces a file. The content is durable on return.
///
/// # Errors
/// An I/O error; the file is then unchanged.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    Replacement::of_shared(path).write(replace::PUBLIC, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Grüße\r\n[charter]\r\npair = true\r\n";

    #[test]
    fn utf8_and_utf16_decode_to_the_same_text() {
        let units = |bytes: fn(u16) -> [u8; 2]| TEXT.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        let (little, big) = (units(u16::to_le_bytes), units(u16::to_be_bytes));
        for bytes in [
            TEXT.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", TEXT.as_bytes()].concat(),
            [b"\xff\xfe", &little[..]].concat(),
            [b"\xfe\xff", &big[..]].concat(),
            little,
            big,
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(TEXT), "{:x?}", &bytes[..4]);
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn other_encodings_are_named_with_the_line() {
        let (line, text) = decode(b"[charter]\n# Gr\xfc\xdfe\n").unwrap_err();
        assert_eq!(line, 2);
        assert!(text.contains("Latin-1") && text.contains("UTF-8"));
        assert!(decode(b"\xff\xfe\0\0#\0\0\0").unwrap_err().1.contains("UTF-32"));
        insta::assert_snapshot!(decode(b"\xff\xfe#").unwrap_err().1);
    }
}
