//! The names and numbers of this server's users and groups.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use stead_proto::features::release::listing::{Entry, is_account};

use super::Error;
use super::system::run;

#[derive(Debug)]
pub(super) struct Accounts {
    pub(super) users: Table,
    pub(super) groups: Table,
}

#[derive(Debug)]
pub(super) struct Table(BTreeMap<String, u32>);

impl Accounts {
    pub(super) fn read() -> Result<Self, Error> {
        Ok(Self { users: Table::read("/etc/passwd")?, groups: Table::read("/etc/group")? })
    }

    /// User and group.
    pub(super) fn owner_of(&self, entry: &Entry) -> Result<(u32, u32), Error> {
        Ok((self.users.id_of(&entry.user)?, self.groups.id_of(&entry.group)?))
    }

    /// Adds those that this server lacks. Nobody can log in with them.
    pub(super) async fn add_missing(
        mut users: BTreeSet<String>,
        groups: &BTreeSet<String>,
    ) -> Result<Self, Error> {
        let known = Self::read()?;
        users.retain(|user| known.users.id_of(user).is_err());
        for group in groups.union(&users).filter(|group| known.groups.id_of(group).is_err()) {
            run("groupadd", ["--system", group]).await?;
        }
        for user in &users {
            run(
                "useradd",
                ["--system", "--no-create-home", "--shell=/usr/sbin/nologin", "--gid", user, user],
            )
            .await?;
        }
        Self::read()
    }
}

impl Table {
    fn read(path: &str) -> Result<Self, Error> {
        let bytes = fs::read(path).map_err(Error::at(path))?;
        Ok(Self::parse(&String::from_utf8_lossy(&bytes)))
    }

    pub(super) fn parse(text: &str) -> Self {
        let row = |line: &str| {
            let mut fields = line.split(':');
            Some((fields.next().filter(|name| is_account(name))?.into(), fields.nth(1)?.parse().ok()?))
        };
        Self(text.lines().filter_map(row).collect())
    }

    pub(super) fn name_of(&self, id: u32) -> String {
        let named = self.0.iter().find(|(_, known)| **known == id);
        named.map_or_else(|| id.to_string(), |(name, _)| name.clone())
    }

    pub(super) fn id_of(&self, name: &str) -> Result<u32, Error> {
        self.0.get(name).copied().or_else(|| name.parse().ok()).ok_or_else(|| Error::Account(name.into()))
    }
}
