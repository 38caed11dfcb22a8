//! Tells a change that the operator has made in a login from one by an intruder.
//!
//! It goes by the time of the change, because the program that has made it is usually gone. So such a change is still reported, and
//! only moves nothing.

use super::baseline::{Baseline, FileChange};
use alloc::{format, string::String};
use core::ops::RangeInclusive;

/// A file's time lags behind the clock by less.
const TICK_MS_MAX: u64 = 20;

/// A login by SSH.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    pub user: String,
    /// Its fingerprint; `None` for a password.
    pub key: Option<String>,
    pub unix_ms: RangeInclusive<u64>,
}

impl Baseline {
    /// Whether the change falls into a login with one of its keys, by a user who could make it, and into no login without such a key.
    #[must_use]
    pub fn is_made_by_operator(&self, change: &FileChange, sessions: &[Session]) -> bool {
        let is_open = |session: &&Session| {
            *session.unix_ms.start() <= change.unix_ms.saturating_add(TICK_MS_MAX)
                && change.unix_ms <= *session.unix_ms.end()
        };
        let could_make = |session: &Session| {
            self.is_administrator(&session.user)
                || self.key_files(session).any(|file| {
                    key_file_of(&change.name) == Some(file)
                        && file.split('/').any(|part| part == session.user)
                })
        };
        let mut open = sessions.iter().filter(is_open);
        open.clone().all(|session| self.key_files(session).next().is_some()) && open.any(could_make)
    }

    /// Whether an administrator has logged in, with a key that the baseline has. A key for deployments or backups belongs to another user.
    #[must_use]
    pub fn is_of_operator(&self, session: &Session) -> bool {
        self.is_administrator(&session.user) && self.key_files(session).next().is_some()
    }

    /// Those that have the key of this login.
    fn key_files<'a>(&'a self, session: &'a Session) -> impl Iterator<Item = &'a str> {
        let keys = self.items.keys().filter_map(|name| name.rsplit_once(" key "));
        keys.filter(|(_, key)| session.key.as_deref() == Some(key)).map(|(file, _)| file)
    }

    fn is_administrator(&self, user: &str) -> bool {
        let membership = format!(" member {user}");
        user == "root"
            || self.items.keys().any(|name| name.starts_with("group ") && name.ends_with(&membership))
    }
}

fn key_file_of(item: &str) -> Option<&str> {
    item.rsplit_once(" key ").map(|(file, _)| file)
}

#[cfg(test)]
mod tests {
    use super::super::baseline::{ChangeKind, Item};
    use super::*;

    #[test]
    fn only_a_login_with_an_approved_key_and_enough_rights_explains_a_change() {
        let item = Item { digest: [0; 32], version: String::new() };
        let items =
            ["/root/keys key A", "/srv/git/keys key G", "/srv/ann/keys key N", "group sudo member ann"];
        let baseline =
            Baseline { items: items.map(|name| (name.into(), item.clone())).into(), ..Baseline::default() };
        let login = |user: &str, key: Option<&str>, unix_ms| Session {
            user: user.into(),
            key: key.map(String::from),
            unix_ms,
        };
        let is_explained = |name: &str, sessions: &[Session]| {
            let change = FileChange {
                name: name.into(),
                kind: ChangeKind::Added,
                now: None,
                unix_ms: 500,
                grants_access: true,
            };
            baseline.is_made_by_operator(&change, sessions)
        };
        let of_root = "/root/keys key X";
        assert!(is_explained(
            of_root,
            &[login("root", Some("A"), 400..=600), login("root", Some("X"), 550..=600)]
        ));
        assert!(is_explained(of_root, &[login("ann", Some("N"), 400..=600)]));
        assert!(is_explained("/srv/git/keys key X", &[login("git", Some("G"), 400..=600)]));

        assert!(!is_explained(of_root, &[]));
        assert!(!is_explained(
            of_root,
            &[login("root", Some("A"), 400..=499), login("root", Some("A"), 550..=600)]
        ));
        assert!(!is_explained(of_root, &[login("git", Some("G"), 400..=600)]));
        assert!(!is_explained(of_root, &[login("root", Some("X"), 400..=600)]));
        assert!(!is_explained(
            of_root,
            &[login("root", Some("A"), 400..=600), login("root", None, 400..=600)]
        ));
    }
}
