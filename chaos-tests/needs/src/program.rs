//! Programs that a test writes and then starts.

use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

/// Writes a program that can be started at once.
///
/// A child process writes the file. If this process did, a concurrent fork would inherit the open descriptor,
/// and exec would fail with "Text file busy".
pub fn write_program(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut install = Command::new("install")
        .args(["-m", "755", "/dev/stdin"])
        .arg(path)
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let written = install.stdin.take().map_or(Ok(()), |mut input| input.write_all(content));
    let output = install.wait_with_output()?;
    if output.status.success() {
        return written;
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::write_program;
    use std::process::Command;
    use std::{fs, thread};

    #[test]
    fn a_program_starts_at_once_while_other_threads_start_theirs() {
        let directory = std::env::temp_dir().join(format!("written-programs-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        thread::scope(|scope| {
            for thread in 0..4 {
                let directory = &directory;
                scope.spawn(move || {
                    for turn in 0..50 {
                        let path = directory.join(format!("{thread}-{turn}"));
                        write_program(&path, b"#!/bin/sh\nexit 7\n").unwrap();
                        assert_eq!(Command::new(&path).status().unwrap().code(), Some(7));
                    }
                });
            }
        });
        fs::remove_dir_all(&directory).unwrap();
        let missing = write_program(&directory.join("program"), b"").unwrap_err().to_string();
        assert!(missing.contains("No such file"), "{missing}");
    }
}
