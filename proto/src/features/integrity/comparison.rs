//! Compares a scan of a server with its baseline.
//!
//! | difference | result |
//! |---|---|
//! | the baseline is not complete | recorded: the first scan is trusted, like a first host key |
//! | a package is new or gone, or has a new version | recorded, unless a peer has that version with other checksums |
//! | a file matches its package again, or a user's profile is gone | recorded |
//! | a package's script has just written one of a few known files | recorded |
//! | a new account has the profiles of `/etc/skel` | recorded |
//! | a file has the digest that an operator has deployed | nothing |
//! | a server's own key may run the one command of the access checks | nothing |
//! | anything else | a change |

use super::baseline::{
    Baseline, ChangeKind, FileChange, IntegritySeen, Item, PACKAGE, Update, is_generated, is_profile,
};
use super::spec::IntegrityPolicy;
use crate::id::{Digest, NodeId};
use crate::limits::{ANNOUNCED_MS_MAX, CHANGES_REPORTED_MAX, UPDATES_REPORTED_MAX};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    sync::Arc,
    vec::Vec,
};
use serde::{Deserialize, Serialize};

/// The replicated part of the integrity checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Baselines {
    pub of: BTreeMap<NodeId, Arc<Baseline>>,
    /// The program and the unit of recent upgrades, the newest last.
    pub deployed: Vec<Digest>,
    /// Until when an operator has announced changes on a node, in Unix milliseconds.
    pub announced: BTreeMap<NodeId, u64>,
}

/// What a server has now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scan {
    pub found: BTreeMap<String, Found>,
    /// The files that match their packages. They are not among `found`.
    pub pristine: BTreeSet<String>,
    /// Those of `found` that are as the package manager left them.
    pub written_by_packages: BTreeSet<String>,
    /// Those of `found` that are what a new account gets from `/etc/skel`.
    pub from_skeleton: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub item: Item,
    pub unix_ms: u64,
    pub grants_access: bool,
    /// Whether a package has another version of this file.
    pub is_packaged: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    revision: u64,
    /// Those that grant access first, then the newest.
    pub changes: Vec<FileChange>,
    updates: Vec<Update>,
    login_keys: u16,
}

impl Scan {
    /// Notes which generated files a run of the package manager has changed since the scan `before`.
    pub fn follow(&mut self, before: &Self, have_packages_changed: bool) {
        let by_packages = |(name, found): &(&String, &Found)| {
            let is_same = before.found.get(*name).is_some_and(|known| known.item == found.item);
            is_generated(name)
                && if is_same { before.written_by_packages.contains(*name) } else { have_packages_changed }
        };
        self.written_by_packages =
            self.found.iter().filter(by_packages).map(|(name, _)| name.clone()).collect();
    }
}

impl Baselines {
    /// The revision of a node's baseline; 0 if there is none.
    #[must_use]
    pub fn revision(&self, node: NodeId) -> u64 {
        self.of.get(&node).map_or(0, |baseline| baseline.revision)
    }

    /// Whether an announcement covers this time. A clock that is set far back ends it too.
    #[must_use]
    pub fn is_announced(&self, node: NodeId, unix_ms: u64) -> bool {
        let left_ms = self.announced.get(&node).map(|until| until.saturating_sub(unix_ms));
        left_ms.is_some_and(|left_ms| (1..=2 * ANNOUNCED_MS_MAX).contains(&left_ms))
    }

    /// `logins` are the digests of the keys of the access checks.
    #[must_use]
    pub fn compare(
        &self,
        node: NodeId,
        scan: &Scan,
        policy: &IntegrityPolicy,
        logins: &BTreeSet<Digest>,
    ) -> Comparison {
        let baseline = self.of.get(&node).cloned().unwrap_or_default();
        let mut result = Comparison { revision: baseline.revision, ..Comparison::default() };
        for (name, found) in scan.found.iter().filter(|(name, _)| !policy.ignores(name)) {
            if logins.contains(&found.item.digest)
                && !baseline.items.contains_key(name)
                && name.contains(" key SHA256:")
            {
                result.login_keys = result.login_keys.saturating_add(1);
                continue;
            }
            let known = baseline.items.get(name);
            if known == Some(&found.item)
                || (baseline.is_complete && self.deployed.contains(&found.item.digest))
            {
                continue;
            }
            let update = (name.clone(), Some(found.item.clone()));
            let is_explained = name.starts_with(PACKAGE)
                || scan.written_by_packages.contains(name)
                || scan.from_skeleton.contains(name);
            let kind = if !baseline.is_complete {
                None
            } else if is_explained && baseline.permits(&update) {
                self.differs_from_peer(name, &found.item).then_some(ChangeKind::DiffersFromPeer)
            } else if known.is_some() || found.is_packaged {
                Some(ChangeKind::Changed)
            } else {
                Some(ChangeKind::Added)
            };
            let Some(kind) = kind else {
                result.updates.push(update);
                continue;
            };
            // The peer may be the one that lies.
            let grants_access = found.grants_access && kind != ChangeKind::DiffersFromPeer;
            let (name, now) = update;
            result.changes.push(FileChange { name, kind, now, unix_ms: found.unix_ms, grants_access });
        }
        for name in
            baseline.items.keys().filter(|name| !scan.found.contains_key(*name) && !policy.ignores(name))
        {
            let name = name.clone();
            if !baseline.is_complete
                || name.starts_with(PACKAGE)
                || scan.pristine.contains(&name)
                || is_profile(&name)
            {
                result.updates.push((name, None));
            } else {
                let kind = ChangeKind::Removed;
                result.changes.push(FileChange { name, kind, now: None, unix_ms: 0, grants_access: false });
            }
        }
        result.changes.sort_by_key(|change| core::cmp::Reverse((change.grants_access, change.unix_ms)));
        result
    }

    fn differs_from_peer(&self, name: &str, item: &Item) -> bool {
        let mut of_peers = self.of.values().filter_map(|baseline| baseline.items.get(name));
        name.starts_with(PACKAGE)
            && of_peers.any(|other| other.version == item.version && other.digest != item.digest)
    }
}

impl Comparison {
    /// Takes out the changes that stead has made itself. A removal is recorded, so that it is a change if the item comes back.
    pub fn excuse(&mut self, own_changes: &[(String, Option<Digest>)]) {
        let is_own = |change: &mut FileChange| {
            let now = change.now.as_ref().map(|item| item.digest);
            own_changes.iter().any(|(name, digest)| *name == change.name && *digest == now)
        };
        for change in self.changes.extract_if(.., is_own) {
            if change.now.is_none() {
                self.updates.push((change.name, None));
            }
        }
    }

    /// The part that fits into a report.
    #[must_use]
    pub fn seen(&self) -> IntegritySeen {
        IntegritySeen {
            revision: self.revision,
            changes: self.changes.iter().take(CHANGES_REPORTED_MAX).cloned().collect(),
            count: u32::try_from(self.changes.len()).unwrap_or(u32::MAX),
            updates: self.updates.iter().take(UPDATES_REPORTED_MAX).cloned().collect(),
            has_more: self.updates.len() > UPDATES_REPORTED_MAX,
            login_keys: self.login_keys,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "/etc/ssh/sshd_config";
    const SSH: &str = "package openssh-server";

    /// Each item is a name, a digest and a version.
    fn scan(items: &[(&str, u8, &str)]) -> Scan {
        let found = |&(name, digest, version): &(&str, u8, &str)| {
            let item = Item { digest: [digest; 32], version: version.into() };
            (name.into(), Found { item, unix_ms: 1, grants_access: true, is_packaged: false })
        };
        Scan { found: items.iter().map(found).collect(), ..Scan::default() }
    }

    fn baselines(scans: &[&Scan]) -> Baselines {
        let baseline = |scan: &&Scan| {
            let items = scan.found.iter().map(|(name, found)| (name.clone(), found.item.clone())).collect();
            Arc::new(Baseline { revision: 1, is_complete: true, items })
        };
        Baselines { of: (1..).map(NodeId).zip(scans.iter().map(baseline)).collect(), ..Baselines::default() }
    }

    fn changes(baselines: &Baselines, now: &Scan) -> Vec<(ChangeKind, bool)> {
        let changes =
            baselines.compare(NodeId(1), now, &IntegrityPolicy::default(), &[[7; 32]].into()).changes;
        changes.iter().map(|change| (change.kind, change.grants_access)).collect()
    }

    #[test]
    fn new_checksums_need_a_new_version_that_no_peer_contradicts() {
        let all = baselines(&[&scan(&[(SSH, 1, "1")]), &scan(&[(SSH, 2, "2")])]);
        assert_eq!(changes(&all, &scan(&[(SSH, 2, "2")])), []);
        assert_eq!(changes(&all, &scan(&[(SSH, 9, "1")])), [(ChangeKind::Changed, true)]);
        assert_eq!(changes(&all, &scan(&[(SSH, 9, "2")])), [(ChangeKind::DiffersFromPeer, false)]);
    }

    #[test]
    fn a_package_run_explains_only_a_generated_file_that_changed_during_it() {
        let first = scan(&[(CONFIG, 1, ""), ("/etc/crontab", 1, "")]);
        let all = baselines(&[&first]);
        let after = |before: &Scan, items, have_packages_changed| {
            let mut now = scan(items);
            now.follow(before, have_packages_changed);
            now
        };
        let edited = [(CONFIG, 2, ""), ("/etc/crontab", 1, "")];
        let upgraded = after(&first, &edited, true);
        assert_eq!(changes(&all, &upgraded), []);
        assert_eq!(changes(&all, &after(&upgraded, &edited, false)), []);
        let by_hand = after(&first, &edited, false);
        assert_eq!(changes(&all, &after(&by_hand, &edited, true)).len(), 1);
        assert_eq!(changes(&all, &after(&first, &[(CONFIG, 1, ""), ("/etc/crontab", 2, "")], true)).len(), 1);
    }

    #[test]
    fn the_keys_of_the_access_checks_are_no_change_but_a_file_with_their_digest_is() {
        let all = baselines(&[&scan(&[])]);
        assert_eq!(changes(&all, &scan(&[("/keys key SHA256:a", 7, "")])), []);
        assert_eq!(changes(&all, &scan(&[("/keys key SHA256:a", 8, ""), ("/etc/crontab", 7, "")])).len(), 2);
    }

    #[test]
    fn a_file_that_is_gone_is_a_change_unless_it_matches_its_package_again() {
        let all = baselines(&[&scan(&[("/etc/crontab", 1, "")])]);
        assert_eq!(changes(&all, &scan(&[])), [(ChangeKind::Removed, false)]);
        assert_eq!(changes(&all, &Scan { pristine: ["/etc/crontab".into()].into(), ..Scan::default() }), []);
    }
}
