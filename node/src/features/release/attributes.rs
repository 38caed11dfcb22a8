//! The attributes of an entry as a listing has them. Its ACLs name accounts, since servers give those different numbers.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stead_proto::codec;
use stead_proto::features::release::listing::{Entry, is_account};

use super::Error;
use super::accounts::{Accounts, Table};
use crate::base::attributes::{
    self, ACCESS_LISTS, ACL_GROUP, ACL_HEADER, ACL_USER, Attributes, is_of_release,
};

/// For all attributes of one entry.
const BYTES_MAX: usize = 4 * attributes::BYTES_MAX;
/// The id in a rule for the owner, the owner's group, the mask or all others.
const NO_ID: u32 = u32::MAX;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ListedAttributes {
    access_lists: BTreeMap<Vec<u8>, BTreeSet<AccessRule>>,
    others: Attributes,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct AccessRule {
    tag: u8,
    /// Empty unless the tag is [`ACL_USER`] or [`ACL_GROUP`].
    account: String,
    permissions: u8,
}

impl ListedAttributes {
    /// Empty if there are none.
    pub(super) fn encode(mut others: Attributes, accounts: &Accounts) -> Result<Vec<u8>, Error> {
        if others.is_empty() {
            return Ok(Vec::new());
        }
        let mut access_lists = BTreeMap::new();
        for (name, list) in ACCESS_LISTS.iter().filter_map(|name| others.remove_entry(*name)) {
            let mut rules = BTreeSet::new();
            for &[tag, _, permissions, _, id @ ..] in
                list.get(ACL_HEADER.len()..).unwrap_or_default().as_chunks::<8>().0
            {
                let account = table_for(accounts, tag).map(|table| table.name_of(u32::from_le_bytes(id)));
                rules.insert(AccessRule { tag, account: account.unwrap_or_default(), permissions });
            }
            access_lists.insert(name, rules);
        }
        codec::encode(&Self { access_lists, others }, BYTES_MAX).map_err(|_| Error::TooLarge)
    }

    /// Refuses what no scan could have listed.
    pub(super) fn of(entry: &Entry) -> Result<Self, Error> {
        if entry.attributes().is_empty() {
            return Ok(Self::default());
        }
        let listed: Self = codec::decode(entry.attributes(), BYTES_MAX)?;
        let is_valid = listed.access_lists.keys().chain(listed.others.keys()).all(|name| is_of_release(name))
            && listed.accounts(ACL_USER).chain(listed.accounts(ACL_GROUP)).all(is_account);
        if is_valid { Ok(listed) } else { Err(Error::Foreign) }
    }

    /// The users or the groups that its ACLs name.
    pub(super) fn accounts(&self, tag: u8) -> impl Iterator<Item = &str> {
        self.access_lists
            .values()
            .flatten()
            .filter(move |rule| rule.tag == tag)
            .map(|rule| rule.account.as_str())
    }

    /// As the kernel takes them.
    pub(super) fn with_ids(self, accounts: &Accounts) -> Result<Attributes, Error> {
        let mut all = self.others;
        for (name, rules) in self.access_lists {
            let mut ordered = BTreeSet::new();
            for AccessRule { tag, account, permissions } in rules {
                let id = table_for(accounts, tag).map_or(Ok(NO_ID), |table| table.id_of(&account))?;
                ordered.insert((tag, id, permissions));
            }
            let mut list = ACL_HEADER.to_vec();
            for (tag, id, permissions) in ordered {
                list.extend([[tag, 0, permissions, 0], id.to_le_bytes()].concat());
            }
            all.insert(name, list);
        }
        Ok(all)
    }
}

const fn table_for(accounts: &Accounts, tag: u8) -> Option<&Table> {
    match tag {
        ACL_USER => Some(&accounts.users),
        ACL_GROUP => Some(&accounts.groups),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::text::hex;
    use stead_proto::features::release::listing::{Content, Details};

    fn accounts(passwd: &str) -> Accounts {
        Accounts { users: Table::parse(passwd), groups: Table::parse("") }
    }

    fn entry(attributes: Vec<u8>) -> Entry {
        let (details, [user, group]) =
            (Some(Details { attributes, first_name: None }.into()), ["0", "0"].map(String::from));
        Entry { content: Content::Directory, mode: 0, user, group, modified_unix_s: 0, details }
    }

    /// Each rule has a user's id and permissions.
    fn with_access_list(rules: [(u8, u8); 2]) -> Attributes {
        let rules = rules.map(|(id, permissions)| [ACL_USER, 0, permissions, 0, id, 0, 0, 0]).concat();
        [(ACCESS_LISTS[0].into(), [&ACL_HEADER, rules.as_slice()].concat()), (b"user.a".into(), vec![1])]
            .into()
    }

    #[test]
    fn an_access_list_follows_the_names_of_its_accounts() {
        let (source, target) = (accounts("ann:x:1\nbob:x:2"), accounts("bob:x:8\nann:x:9"));
        let listed = ListedAttributes::encode(with_access_list([(1, 7), (2, 4)]), &source).unwrap();
        let installed = ListedAttributes::of(&entry(listed.clone())).unwrap().with_ids(&target).unwrap();
        assert_eq!(installed, with_access_list([(8, 4), (9, 7)]));
        assert_eq!(ListedAttributes::encode(installed, &target).unwrap(), listed);
        // Servers of two releases must agree on it.
        insta::assert_snapshot!(hex(&listed));
    }

    #[test]
    fn a_hostile_source_can_set_no_policy_and_pass_no_option_to_useradd() {
        let rule = AccessRule { tag: ACL_USER, account: "--non-unique".into(), permissions: 7 };
        for hostile in [
            ListedAttributes { others: [(b"security.selinux".into(), vec![1])].into(), ..Default::default() },
            ListedAttributes {
                access_lists: [(ACCESS_LISTS[0].into(), [rule].into())].into(),
                ..Default::default()
            },
        ] {
            let listed = codec::encode(&hostile, BYTES_MAX).unwrap();
            assert!(matches!(ListedAttributes::of(&entry(listed)), Err(Error::Foreign)), "{hostile:?}");
        }
    }
}
