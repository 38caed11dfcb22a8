//! Reads secret URLs and passwords.

use crate::base::secret_file;
use stead_proto::features::notify::Secret;
use stead_proto::limits::NOTIFY_TEXT_BYTES_MAX;
use zeroize::Zeroizing;

/// The inline secret, or the first line of its file.
///
/// # Errors
/// Why it cannot be read. The message never contains the secret.
pub(super) fn read(secret: &Secret) -> Result<Zeroizing<String>, secret_file::Error> {
    let path = match secret {
        Secret::Here(text) => return Ok(Zeroizing::new(text.clone())),
        Secret::File(path) => path,
    };
    let text = secret_file::read(path)?;
    let line = text.lines().next().map(str::trim).unwrap_or_default();
    if line.is_empty() || line.len() > NOTIFY_TEXT_BYTES_MAX || line.chars().any(char::is_control) {
        return Err(secret_file::Error::invalid(
            path,
            format!("write 1 to {NOTIFY_TEXT_BYTES_MAX} bytes into its first line"),
        ));
    }
    Ok(Zeroizing::new(line.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_the_first_line_and_errors_do_not_leak_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("hook");
        let secret = Secret::File(path.display().to_string());
        assert!(read(&secret).unwrap_err().to_string().contains("does not exist"));
        std::fs::write(&path, " https://hooks.example.org/T0 \nnotes\n").unwrap();
        assert_eq!(*read(&secret).unwrap(), "https://hooks.example.org/T0");
        std::fs::write(&path, format!("{}\n", "s3cret".repeat(200))).unwrap();
        assert!(!read(&secret).unwrap_err().to_string().contains("s3cret"));
        std::fs::write(&path, "\n").unwrap();
        assert!(read(&secret).is_err());
    }
}
