//! Says why a program of the operator does not start. The kernel's error often points to the wrong file.

use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// The kernel reads no more of a script's first line.
const HEAD_BYTES: u64 = 256;

/// A sentence with the cause and the remedy. `None` if the cause is not in the program, as when memory is short.
pub(crate) fn explain(program: &str, error: &io::Error) -> Option<String> {
    let is_about_file = matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied)
        || error.raw_os_error() == Some(libc::ENOEXEC);
    is_about_file
        .then(|| format!("cannot start {program}: {}", cause(program).unwrap_or_else(|| error.to_string())))
}

fn cause(program: &str) -> Option<String> {
    let Some(path) = find(program) else {
        return Some(match program.contains(' ') {
            true => "there is no such file. Write each argument as an item of its own".into(),
            false => "there is no such file. Install it on this server, or write its full path".into(),
        });
    };
    let found = path.metadata().ok()?;
    if found.is_dir() {
        return Some("it is a directory".into());
    }
    if found.permissions().mode() & 0o111 == 0 {
        return Some(format!("it is not executable. Run `chmod +x {}`", path.display()));
    }
    let mut head = Vec::new();
    std::fs::File::open(&path).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    if head.starts_with(b"\x7fELF") {
        return Some("it is built for another system, or its file system is mounted with noexec".into());
    }
    let text = String::from_utf8_lossy(&head);
    let Some(line) = text.split('\n').next()?.strip_prefix("#!") else {
        return Some("its first line must begin with #!, such as #!/bin/sh, with no empty line or byte order mark before it".into());
    };
    if line.ends_with('\r') {
        return Some(format!("it has the line ends of Windows. Run `sed -i 's/\\r$//' {}`", path.display()));
    }
    let interpreter = line.split_whitespace().next()?;
    (!Path::new(interpreter).exists())
        .then(|| format!("its first line names {interpreter}, which this server lacks"))
}

fn find(program: &str) -> Option<PathBuf> {
    if program.contains('/') {
        return Some(PathBuf::from(program)).filter(|path| path.exists());
    }
    std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|directory| directory.join(program))
        .find(|path| path.exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_as_people_save_them_are_explained() {
        let directory = tempfile::tempdir().unwrap();
        for (text, mode, words) in [
            ("#!/bin/sh\r\nexit 0\r\n", 0o755, "line ends of Windows"),
            ("\n#!/bin/sh\n", 0o755, "first line must begin with #!"),
            ("\u{feff}#!/bin/sh\n", 0o755, "byte order mark"),
            ("#! /missing/bash -e\n", 0o755, "names /missing/bash, which"),
            ("#!/bin/sh\n", 0o644, "chmod +x"),
        ] {
            let path = directory.path().join("check.sh");
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            let why = cause(path.to_str().unwrap()).unwrap();
            assert!(why.contains(words), "{text:?}: {why}");
        }
        assert!(cause("curl -f localhost").unwrap().contains("item of its own"));
        assert_eq!(explain("sh", &io::ErrorKind::OutOfMemory.into()), None);
    }
}
