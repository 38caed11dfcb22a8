//! Gives a peer's files to the users and groups that have the same names here.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::manifest::{Entry, Inode, Manifest};
use crate::base::attributes::{ACCESS_LISTS, ACL_GROUP, ACL_HEADER, ACL_USER};

/// Names by id. With none, the ids stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Accounts {
    users: BTreeMap<u32, String>,
    groups: BTreeMap<u32, String>,
}

/// For each id of a peer that is another here: that one, or `None` if no account has its name.
type Ids = BTreeMap<u32, Option<u32>>;

impl Accounts {
    pub(super) fn of_this_server() -> Self {
        let [users, groups] = ["/etc/passwd", "/etc/group"].map(|path| fs::read(path).unwrap_or_default());
        Self::parse(&String::from_utf8_lossy(&users), &String::from_utf8_lossy(&groups))
    }

    pub(super) fn parse(passwd: &str, group: &str) -> Self {
        let account = |line: &str| {
            let mut fields = line.split(':');
            let name = fields.next()?;
            Some((fields.nth(1)?.parse().ok()?, name.into()))
        };
        // Of several names for an id, the first counts.
        let [users, groups] = [passwd, group].map(|text| text.lines().rev().filter_map(account).collect());
        Self { users, groups }
    }

    pub(super) fn user_name(&self, id: u32) -> Option<&str> {
        self.users.get(&id).map(String::as_str)
    }

    pub(super) fn group_name(&self, id: u32) -> Option<&str> {
        self.groups.get(&id).map(String::as_str)
    }

    /// Changes the ids in a manifest of a peer with the accounts `its`. Returns the paths with an account that is missing here.
    pub(super) fn translate(&self, its: &Self, manifest: &mut Manifest) -> Vec<Vec<u8>> {
        let (users, groups) = (ids(&its.users, &self.users), ids(&its.groups, &self.groups));
        let mut unknown = Vec::new();
        for inode in manifest.excluded_directories.values_mut().chain([&mut manifest.top]) {
            if !translate(inode, &users, &groups) {
                unknown = vec![b".".into()];
            }
        }
        for (path, entry) in &mut manifest.entries {
            if let Entry::Inode(inode) = entry
                && (users.contains_key(&inode.user)
                    || groups.contains_key(&inode.group)
                    || !inode.attributes.is_empty())
                && !translate(Arc::make_mut(inode), &users, &groups)
            {
                unknown.push(path.as_bytes().into());
            }
        }
        unknown
    }
}

fn ids(its: &BTreeMap<u32, String>, own: &BTreeMap<u32, String>) -> Ids {
    let by_name: BTreeMap<&String, u32> = own.iter().map(|(id, name)| (name, *id)).collect();
    let mut all: Ids = its.iter().map(|(id, name)| (*id, by_name.get(name).copied())).collect();
    all.retain(|id, own_id| Some(*id) != *own_id);
    all
}

/// Returns whether each account exists here. One that does not keeps its id.
fn translate(inode: &mut Inode, users: &Ids, groups: &Ids) -> bool {
    let mut is_known = true;
    let mut own = |ids: &Ids, id: u32| {
        is_known &= ids.get(&id) != Some(&None);
        ids.get(&id).copied().flatten().unwrap_or(id)
    };
    (inode.user, inode.group) = (own(users, inode.user), own(groups, inode.group));
    for name in ACCESS_LISTS {
        let list = inode.attributes.get_mut(name).and_then(|list| list.get_mut(ACL_HEADER.len()..));
        for [tag, _, _, _, id @ ..] in list.unwrap_or_default().as_chunks_mut::<8>().0 {
            match *tag {
                ACL_USER => *id = own(users, u32::from_le_bytes(*id)).to_le_bytes(),
                ACL_GROUP => *id = own(groups, u32::from_le_bytes(*id)).to_le_bytes(),
                _ => {}
            }
        }
    }
    is_known
}
