//! Reads a token or password that an operator has put into a file. Each use reads it again, so it can be replaced at any time.

use std::io::ErrorKind;

use zeroize::Zeroizing;

use super::disk::explain;
use super::small_file;

/// Each text names the file, and never its content.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0} does not exist. Copy it there, or put it beside site.toml and run `stead apply`")]
    Missing(String),
    #[error("{path}: {}", explain(source))]
    Unreadable { path: String, source: std::io::Error },
    #[error("{0} is not plain text. Save it as UTF-8")]
    NotText(String),
    /// It does not have the form that its reader needs.
    #[error("{path}: {advice}")]
    Invalid { path: String, advice: String },
}

impl Error {
    pub(crate) fn invalid(path: &str, advice: impl std::fmt::Display) -> Self {
        Self::Invalid { path: path.into(), advice: advice.to_string() }
    }
}

/// The text without a byte order mark. The error names the file and the remedy, and never its content.
pub(crate) fn read(path: &str) -> Result<Zeroizing<String>, Error> {
    let bytes = small_file::read(path).map(Zeroizing::new).map_err(|error| {
        if error.kind() == ErrorKind::NotFound {
            Error::Missing(path.into())
        } else {
            Error::Unreadable { path: path.into(), source: error }
        }
    })?;
    let text = str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| Error::NotText(path.into()))?;
    Ok(Zeroizing::new(text.trim_start_matches('\u{feff}').to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_file_and_one_in_utf_16_are_explained() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("dns.token").display().to_string();
        assert!(read(&path).unwrap_err().to_string().contains("does not exist. Copy it there"));
        for (bytes, wanted) in
            [(&b"\xef\xbb\xbfabc"[..], Some("abc")), (b"\xff\xfea\0", None), (b"a\0b\0", None)]
        {
            std::fs::write(&path, bytes).unwrap();
            match (read(&path), wanted) {
                (Err(why), None) => assert!(why.to_string().contains("Save it as UTF-8"), "{why}"),
                (text, wanted) => assert_eq!(text.ok().as_ref().map(|text| text.as_str()), wanted),
            }
        }
    }
}
