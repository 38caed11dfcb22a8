//! Message codes with fields, which nodes store and compare instead of English text.
//!
//! Release 0.1.0 stored English, so a mesh of version 1 still stores each code as exactly that sentence, its
//! *first wording*. From version 2 on the code itself is stored, and its wording may change with any release.
//!
//! **Invariant.** The first wording and the fields of a row never change. New rows go last.

use crate::codec::versions::MeshVersion;
use alloc::{format, string::String, vec::Vec};
use core::fmt::{self, Display};
use serde::{Deserialize, Serialize};

/// The first version in which the codes themselves are stored.
const CODES: MeshVersion = MeshVersion(2);

/// Whether a mesh of this version stores codes instead of sentences.
pub(crate) fn has_codes(version: MeshVersion) -> bool {
    version >= CODES
}

/// The form that a mesh of this version stores: either the first wording or the code.
pub(crate) fn stored<T: Display>(version: MeshVersion, code: T) -> (String, Option<T>) {
    if has_codes(version) { (String::new(), Some(code)) } else { (format!("{code:#}"), None) }
}

/// Several codes, displayed with semicolons between them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed<T>(pub Vec<T>);

impl<T: Display> Display for Listed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, one) in self.0.iter().enumerate() {
            f.write_str(if place == 0 { "" } else { "; " })?;
            one.fmt(f)?;
        }
        Ok(())
    }
}

/// A time in milliseconds, displayed as "12 s" or "5 min".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lasted(pub u64);

impl Display for Lasted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            ms @ ..1_000 => write!(f, "{ms} ms"),
            ms @ ..120_000 => write!(f, "{} s", ms / 1_000),
            ms @ ..7_200_000 => write!(f, "{} min", ms / 60_000),
            ms => write!(f, "{} h", ms / 3_600_000),
        }
    }
}

/// A field of a first wording. A nested code is displayed in its first wording, too.
pub(crate) struct First<'a, T>(pub(crate) &'a T);

impl<T: Display> Display for First<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#}", self.0)
    }
}

/// Declares an enum of codes. A row: `Code { field: Type } = "first wording {field}" => "present wording {field}";`, where the
/// second text is left out as long as it is the first one. `{code}` prints the present wording, `{code:#}` the first one.
macro_rules! sentences {
    (@write $f:ident $first:literal) => { write!($f, $first) };
    (@write $f:ident $first:literal $now:literal) => { write!($f, $now) };
    (
        $(#[$about:meta])*
        $visible:vis enum $Enum:ident {
            $(
                $(#[$more:meta])*
                $Code:ident $({ $($field:ident: $Type:ty),+ })? = $first:literal $(=> $now:literal)?;
            )+
        }
    ) => {
        $(#[$about])*
        #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        $visible enum $Enum {
            $(
                #[doc = concat!("```text\n", $first, "\n```")]
                $(#[$more])*
                $Code $({ $(#[doc = concat!("`", stringify!($field), "` in it.")] $field: $Type),+ })?,
            )+
        }

        impl core::fmt::Display for $Enum {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                if f.alternate() {
                    return match self {
                        $(Self::$Code $({ $($field),+ })? => {
                            $($(let $field = $crate::sentences::First($field);)+)?
                            write!(f, $first)
                        })+
                    };
                }
                match self {
                    $(Self::$Code $({ $($field),+ })? => $crate::sentences::sentences!(@write f $first $($now)?),)+
                }
            }
        }

        impl core::error::Error for $Enum {}
    };
}
pub(crate) use sentences;

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString as _;

    sentences! {
        enum Said {
            Quiet = "nothing is wrong";
            Full { disk: String, percent: u8 } = "{disk} is {percent} % full" => "The disk {disk} is {percent} % full.";
            Both { one: Listed<Said> } = "both: {one}";
        }
    }

    fn full() -> Said {
        Said::Full { disk: "sda".into(), percent: 97 }
    }

    #[test]
    fn a_code_keeps_its_first_wording_when_its_words_change() {
        assert_eq!(format!("{:#}", full()), "sda is 97 % full");
        assert_eq!(full().to_string(), "The disk sda is 97 % full.");
        assert_eq!(format!("{:#}", Said::Quiet), Said::Quiet.to_string());
    }

    #[test]
    fn codes_within_a_code_are_in_the_same_wording() {
        let both = Said::Both { one: Listed(alloc::vec![full(), Said::Quiet]) };
        assert_eq!(format!("{both:#}"), "both: sda is 97 % full; nothing is wrong");
        assert_eq!(both.to_string(), "both: The disk sda is 97 % full.; nothing is wrong");
    }

    #[test]
    fn a_mesh_stores_either_words_or_a_code() {
        assert_eq!(stored(MeshVersion(1), full()), ("sda is 97 % full".into(), None));
        assert_eq!(stored(MeshVersion(2), full()), (String::new(), Some(full())));
    }
}
