//! The programs that are installed on the servers: one for each architecture.

use crate::exit::Failure;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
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

/// Not empty. Of two for one architecture, the first counts.
pub(crate) struct Programs(Vec<Arc<Program>>);

impl Programs {
    /// Reads those at `paths`. Without any, it takes the running one, and those of the same release that the installer has put near it.
    pub(crate) fn load(paths: &[PathBuf]) -> Result<Self, Failure> {
        if !paths.is_empty() {
            return paths.iter().map(|path| Program::load(path)).collect::<Result<_, _>>().map(Self);
        }
        let own = std::env::current_exe().and_then(|own| own.canonicalize());
        Self::near(&own.map_err(|error| {
            Failure::Failed(format!("cannot locate the stead binary: {error}; add --program FILE"))
        })?)
    }

    /// If none fits, it is another one, and the check of the server says so.
    pub(crate) fn for_machine(&self, machine: &str) -> Arc<Program> {
        let fitting = self.0.iter().find(|program| program.machine == machine);
        fitting.or(self.0.first()).expect("there is a program").clone()
    }

    fn near(own: &Path) -> Result<Self, Failure> {
        let installed = MACHINES.map(|(_, machine)| {
            own.with_file_name(format!("../lib/stead/stead-{}-linux-{machine}", env!("CARGO_PKG_VERSION")))
        });
        let paths = [own].into_iter().chain(installed.iter().map(PathBuf::as_path));
        let found = Vec::from_iter(paths.filter_map(|path| Program::load(path).ok()));
        if found.is_empty() {
            return Err(Failure::Usage(
                "the servers need stead for Linux: install stead with install.sh, or add --program FILE"
                    .into(),
            ));
        }
        Ok(Self(found))
    }
}

impl Program {
    fn load(path: &Path) -> Result<Arc<Self>, Failure> {
        let bytes = std::fs::read(path)
            .map_err(|error| Failure::Usage(format!("cannot read {}: {error}", path.display())))?;
        let machine = machine(&bytes).ok_or_else(|| {
            Failure::Usage(format!(
                "{} is not a Linux binary for x86_64 or aarch64: specify one with --program FILE",
                path.display()
            ))
        })?;
        Ok(Arc::new(Self { hash: hash(&bytes), glibc: Glibc::needed_by(&bytes), bytes, machine }))
    }
}

/// Those of the files that an upgrade installs: these programs, and the unit.
pub(crate) fn digests<'a>(programs: impl Iterator<Item = &'a Program>) -> Vec<[u8; 32]> {
    let programs = BTreeMap::from_iter(programs.map(|program| (program.machine, program.bytes.as_slice())));
    programs.into_values().chain([UNIT_TEXT.as_bytes()]).map(digest).collect()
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
        let program = Programs::load(&[]).unwrap().for_machine("any");
        assert_eq!(program.machine, std::env::consts::ARCH);
        assert_eq!(program.hash, hash(&program.bytes));
    }

    #[test]
    fn a_mac_takes_the_program_of_its_release_for_each_server() {
        let prefix = tempfile::tempdir().unwrap();
        let (own, library) = (prefix.path().join("bin/stead"), prefix.path().join("lib/stead"));
        [&library, own.parent().unwrap()].iter().for_each(|path| std::fs::create_dir_all(path).unwrap());
        let elf = |number| [&b"\x7fELF"[..], &[0; 14], &[number]].concat();
        std::fs::write(&own, b"\xcf\xfa\xed\xfe, the beginning of a program for macOS").unwrap();
        std::fs::write(library.join("stead-0.1.0-linux-x86_64"), elf(62)).unwrap();
        assert!(Programs::near(&own).is_err_and(|error| error.to_string().contains("install.sh")));

        for (number, machine) in MACHINES {
            let name = format!("stead-{}-linux-{machine}", env!("CARGO_PKG_VERSION"));
            std::fs::write(library.join(name), elf(number)).unwrap();
        }

        let programs = Programs::near(&own).unwrap();
        assert_eq!(
            ["x86_64", "aarch64"].map(|it| programs.for_machine(it).bytes.clone()),
            [elf(62), elf(183)]
        );
    }

    #[test]
    fn a_script_is_no_program() {
        assert_eq!(machine(b"#!/bin/sh\nexit 0 # and so on"), None);
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(matches!(Programs::load(&[file.path().into()]), Err(Failure::Usage(_))));
    }

    #[test]
    fn the_hash_is_the_one_of_sha256sum() {
        assert_eq!(hash(b""), "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855");
    }
}
