//! Reads the files that people write or name: settings, tokens, passwords and keys.
//!
//! **Invariant.** A wrong path, such as that of a dump or of a device, is refused at once, and before anything parses it.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// Far above any such file.
const BYTES_MAX: u64 = 1 << 20;

/// # Errors
/// Those of the disk, and [`io::ErrorKind::FileTooLarge`].
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    // A buffer that grows would leave parts of a secret behind.
    let expected = file.metadata()?.len().min(BYTES_MAX) + 1;
    let mut bytes = Vec::with_capacity(expected.try_into().unwrap_or_default());
    let mut limited = file.take(BYTES_MAX + 1);
    limited.read_to_end(&mut bytes)?;
    if limited.limit() == 0 {
        let text = "it is too large, with more than 1 MiB; check that it is the right file";
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
    }
    Ok(bytes)
}

/// # Errors
/// As [`read`], and if it is not UTF-8.
pub fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    String::from_utf8(read(path)?)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.utf8_error()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_at_the_limit_is_read_and_an_endless_one_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(BYTES_MAX).unwrap();
        assert_eq!(read(file.path()).unwrap().len(), 1 << 20);
        assert_eq!(read("/dev/zero").unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    }
}
