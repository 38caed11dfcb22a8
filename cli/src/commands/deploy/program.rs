//! The binary that is installed on the servers.

use crate::exit::Failure;
use std::path::Path;
use stead_deploy::servers::{Glibc, UNIT_TEXT};

/// The offset of `e_machine` in an ELF header (elf(5)).
const MACHINE_AT: usize = 18;
const MACHINES: [(u8, &str); 2] = [(62, "x86_64"), (183, "aarch64")];

pub(crate) struct Program {
    pub(crate) bytes: Vec<u8>,
    /// SHA-256, in hexadecimal.
    pub(crate) hash: String,
    /// The architecture, as printed by `uname -m`.
    pub(crate) machine: &'static str,
    /// The minimum glibc version; `None` for a static binary.
    pub(crate) glibc: Option<Glibc>,
}

impl Program {
    /// Reads the binary at `path`, or else the running one.
    pub(crate) fn load(path: Option<&Path>) -> Result<Self, Failure> {
        let own = std::env::current_exe();
        let path = match path {
            Some(path) => path.to_path_buf(),
            None => own.map_err(|error| {
                Failure::Failed(format!("cannot locate the stead binary: {error}; add --program FILE"))
            })?,
        };
        let bytes = std::fs::read(&path)
            .map_err(|error| Failure::Usage(format!("cannot read {}: {error}", path.display())))?;
        let machine = machine(&bytes).ok_or_else(|| {
            Failure::Usage(format!(
                "{} is not a Linux binary for x86_64 or aarch64: specify one with --program FILE",
                path.display()
            ))
        })?;
        Ok(Self { hash: hash(&bytes), glibc: Glibc::needed_by(&bytes), bytes, machine })
    }

    /// Those of the files that an upgrade installs: this program, and the unit.
    pub(crate) fn digests(&self) -> [[u8; 32]; 2] {
        [&self.bytes, UNIT_TEXT.as_bytes()].map(digest)
    }
}

/// SHA-256, formatted like `sha256sum`.
pub(crate) fn hash(bytes: &[u8]) -> String {
    crate::words::hex(&digest(bytes))
}

fn digest(bytes: &[u8]) -> [u8; 32] {
    ring::digest::digest(&ring::digest::SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

fn machine(bytes: &[u8]) -> Option<&'static str> {
    let number = bytes.get(MACHINE_AT).filter(|_| bytes.starts_with(b"\x7fELF"))?;
    MACHINES.iter().find(|(known, _)| known == number).map(|(_, name)| *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_program_is_for_this_machine() {
        let program = Program::load(None).unwrap();
        assert_eq!(program.machine, std::env::consts::ARCH);
        assert_eq!(program.hash, hash(&program.bytes));
    }

    #[test]
    fn a_script_is_no_program() {
        assert_eq!(machine(b"#!/bin/sh\nexit 0 # and so on"), None);
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(matches!(Program::load(Some(file.path())), Err(Failure::Usage(_))));
    }

    #[test]
    fn the_hash_is_the_one_of_sha256sum() {
        assert_eq!(hash(b""), "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855");
    }
}
