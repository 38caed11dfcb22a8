//! Reads the required glibc version from an ELF binary.

use std::fmt;
use std::str::FromStr;

use object::Endianness;
use object::elf::FileHeader64;
use object::read::elf::{FileHeader as _, SectionTable};

/// A version of the GNU C library.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Glibc {
    major: u32,
    minor: u32,
}

impl Glibc {
    /// The minimum version for `program`; `None` if it is static or not a 64-bit ELF file.
    #[must_use]
    pub fn needed_by(program: &[u8]) -> Option<Self> {
        let header = FileHeader64::<Endianness>::parse(program).ok()?;
        let endian = header.endian().ok()?;
        let sections: SectionTable<'_, FileHeader64<Endianness>> = header.sections(endian, program).ok()?;
        let (mut libraries, link) = sections.gnu_verneed(endian, program).ok()??;
        let strings = sections.strings(endian, program, link).ok()?;
        let mut newest = None;
        while let Ok(Some((_, mut versions))) = libraries.next() {
            while let Ok(Some(version)) = versions.next() {
                let name = version.name(endian, strings).ok().and_then(|name| std::str::from_utf8(name).ok());
                let wanted = name.and_then(|name| name.strip_prefix("GLIBC_")?.parse().ok());
                newest = newest.max(wanted);
            }
        }
        newest
    }
}

impl FromStr for Glibc {
    type Err = ();

    /// Parses `2.28`. A third component is ignored.
    fn from_str(text: &str) -> Result<Self, ()> {
        let mut numbers = text.split('.').map(|number| number.parse().map_err(|_| ()));
        let (Some(major), Some(minor)) = (numbers.next(), numbers.next()) else { return Err(()) };
        Ok(Self { major: major?, minor: minor? })
    }
}

impl fmt::Display for Glibc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(text: &str) -> Glibc {
        text.parse().unwrap()
    }

    #[test]
    fn this_binary_needs_at_most_the_installed_glibc() {
        let own = std::fs::read(std::env::current_exe().unwrap()).unwrap();
        let needed = Glibc::needed_by(&own).unwrap();
        let here = std::process::Command::new("getconf").arg("GNU_LIBC_VERSION").output().unwrap();
        let here = String::from_utf8(here.stdout).unwrap();
        println!("needs {needed}, installed is {here}");
        assert!(needed >= version("2.14") && needed <= version(here.trim().rsplit(' ').next().unwrap()));
    }

    #[test]
    fn versions_are_numbers_and_not_text() {
        assert!(version("2.9") < version("2.28") && version("2.2.5") < version("2.9"));
        assert_eq!(["PRIVATE", "2", "2.x"].map(|text| text.parse::<Glibc>()), [Err(()); 3]);
        assert_eq!(Glibc::needed_by(b"#!/bin/sh\n"), None);
    }
}
