//! Reads a token or password that an operator has put into a file. Each use reads it again, so it can be replaced at any time.

use std::fs::File;
use std::io::{ErrorKind, Read as _};

use zeroize::Zeroizing;

use crate::disk::explain;

const BYTES_MAX: u64 = 64 << 10;

/// The text without a byte order mark. The error names the file and the remedy, and never its content.
pub(crate) fn read(path: &str) -> Result<Zeroizing<String>, String> {
    let mut bytes = Zeroizing::new(Vec::new());
    File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes)).map_err(|error| {
        if error.kind() == ErrorKind::NotFound {
            format!("{path} does not exist. Copy it there, or put it beside site.toml and run `stead apply`")
        } else {
            format!("{path}: {}", explain(&error))
        }
    })?;
    let text = str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| format!("{path} is not plain text. Save it as UTF-8"))?;
    Ok(Zeroizing::new(text.trim_start_matches('\u{feff}').to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_file_and_one_in_utf_16_are_explained() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("dns.token").display().to_string();
        assert!(read(&path).unwrap_err().contains("does not exist. Copy it there"));
        for (bytes, wanted) in
            [(&b"\xef\xbb\xbfabc"[..], Some("abc")), (b"\xff\xfea\0", None), (b"a\0b\0", None)]
        {
            std::fs::write(&path, bytes).unwrap();
            match (read(&path), wanted) {
                (Err(why), None) => assert!(why.contains("Save it as UTF-8"), "{why}"),
                (text, wanted) => assert_eq!(text.ok().as_ref().map(|text| text.as_str()), wanted),
            }
        }
    }
}
