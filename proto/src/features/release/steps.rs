//! The changes that turn one server's files into those of a listing.
//!
//! **Invariant.** No step removes or replaces a directory that has the site's data in it.

use super::listing::{Content, Entry, Listing, pairs};
use super::scope::{Scope, ancestors};
use alloc::collections::BTreeSet;
use alloc::{string::String, vec::Vec};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// Moves aside whatever is there, with its content, and puts this in its place. A new directory is empty.
    Replace(Option<&'a Entry>),
    /// Gives a directory this owner and mode.
    SetRights(&'a Entry),
    /// Gives a directory these attributes.
    SetAttributes(&'a Entry),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} would be removed, but has data or an ignored path in it. Move that by hand")]
pub struct Sheltered(String);

/// A directory comes before its content.
///
/// # Errors
/// If data would be moved aside.
pub fn between<'a>(
    scope: &Scope,
    own: &'a Listing,
    wanted: &'a Listing,
) -> Result<Vec<(&'a [u8], Step<'a>)>, Sheltered> {
    let (mut steps, mut replaced) = (Vec::new(), BTreeSet::new());
    let changing = changing_files(own, wanted);
    for (path, own, wanted) in pairs(&own.files, &wanted.files) {
        let own = own.filter(|_| !ancestors(path).any(|above| replaced.contains(above)));
        let step = match (own, wanted) {
            (None, None) => continue,
            (Some(_), Some(wanted)) if !changing.contains(wanted.first_name().unwrap_or(path)) => continue,
            (Some(own), Some(wanted))
                if own.content == Content::Directory && own.content == wanted.content =>
            {
                steps.push((path.as_slice(), Step::SetRights(wanted)));
                if own.attributes() == wanted.attributes() {
                    continue;
                }
                Step::SetAttributes(wanted)
            }
            (Some(_), _) if scope.shelters_data(path) => {
                return Err(Sheltered(String::from_utf8_lossy(path).into()));
            }
            (_, wanted) => {
                replaced.insert(path.as_slice());
                Step::Replace(wanted)
            }
        };
        steps.push((path.as_slice(), step));
    }
    Ok(steps)
}

/// By their first names. All names of a file are replaced together, so that no link is made to what the application could exchange.
fn changing_files<'a>(own: &Listing, wanted: &'a Listing) -> BTreeSet<&'a [u8]> {
    let mut all = BTreeSet::new();
    for (path, entry) in &wanted.files {
        if own.files.get(path).is_none_or(|own| own.difference(entry).is_some()) {
            all.insert(entry.first_name().unwrap_or(path));
        }
    }
    all
}
