//! What the operator takes from an account on one server, and what that means for the same account on another.
//!
//! A server compares its accounts with what they were a moment ago. Each [`Loss`] becomes a [`Revocation`], which its peers apply once. What is
//! added never travels this way.

use super::keys::only_narrow;
use super::{Credential, Operator, is_plain_name};
use crate::id::Digest;
use crate::site::values::is_plain_path;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::fmt;
use serde::{Deserialize, Serialize};

/// They run any command.
const FULL_SHELLS: [&str; 11] =
    ["", "ash", "bash", "csh", "dash", "fish", "ksh", "mksh", "sh", "tcsh", "zsh"];
/// Only the system's packages write there.
const SHELL_DIRECTORIES: [&str; 4] = ["/bin", "/sbin", "/usr/bin", "/usr/sbin"];
pub const NO_SHELL: &str = "/usr/sbin/nologin";
/// The first day that expires an account. 0 may mean never.
const LONG_AGO: u32 = 1;

/// By name.
pub type Accounts = BTreeMap<String, Account>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Account {
    /// The digest of its salted hash, which does not help to guess it. `None` if it is locked.
    pub password: Option<Digest>,
    /// In days since 1970.
    pub expires: Option<u32>,
    pub shell: String,
    /// Apart from its main group.
    pub groups: BTreeSet<String>,
    /// The options of each key, by its fingerprint.
    pub keys: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Loss {
    Account,
    Key(String),
    /// The key has got these options.
    KeyOptions {
        key: String,
        options: String,
    },
    /// No password works any more.
    Password,
    /// This one was replaced.
    OldPassword(Digest),
    /// It expires on this day, which is sooner.
    Expiry(u32),
    /// It has this shell now, which runs less.
    Shell(String),
    Group(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    pub user: String,
    pub loss: Loss,
    pub unix_ms: u64,
    /// Whether it was made in a login of the operator.
    pub is_by_operator: bool,
}

/// A change of one of this server's accounts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    pub user: String,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    RemoveKey(String),
    SetKeyOptions { key: String, options: String },
    RemovePassword,
    Expire(u32),
    SetShell(String),
    LeaveGroup(String),
}

/// All that `after` lacks of `before`, by user.
#[must_use]
pub fn losses(before: &Accounts, after: &Accounts) -> Vec<(String, Loss)> {
    let mut all = Vec::new();
    for (user, earlier) in before {
        let lost = after.get(user).map_or_else(|| [Loss::Account].into(), |later| earlier.losses(later));
        all.extend(lost.into_iter().map(|loss| (user.clone(), loss)));
    }
    all
}

/// What a standby has beyond the first server, when it compares for the first time.
///
/// Root and the operator's account are the standby's own, and so is one that the first server lacks. A password that merely differs was set here.
#[must_use]
pub fn surplus(own: &Accounts, first: &Accounts, operator: &Operator) -> Vec<(String, Loss)> {
    let mut all = losses(own, first);
    all.retain(|(user, loss)| {
        user != "root" && *user != operator.user && !matches!(loss, Loss::Account | Loss::OldPassword(_))
    });
    all
}

impl Account {
    #[must_use]
    pub fn has_full_shell(&self) -> bool {
        FULL_SHELLS.contains(&self.shell.rsplit('/').next().unwrap_or_default())
    }

    fn losses(&self, later: &Self) -> Vec<Loss> {
        let mut losses = Vec::new();
        for (key, before) in &self.keys {
            match later.keys.get(key) {
                None => losses.push(Loss::Key(key.clone())),
                Some(options) if options != before && !options.is_empty() => {
                    losses.push(Loss::KeyOptions { key: key.clone(), options: options.clone() });
                }
                Some(_) => {}
            }
        }
        match (self.password, later.password) {
            (Some(_), None) => losses.push(Loss::Password),
            (Some(old), Some(new)) if old != new => losses.push(Loss::OldPassword(old)),
            (Some(_) | None, _) => {}
        }
        if let Some(day) = later.expires.filter(|day| self.outlasts(*day)) {
            losses.push(Loss::Expiry(day));
        }
        if self.has_full_shell() && !later.has_full_shell() {
            losses.push(Loss::Shell(later.shell.clone()));
        }
        losses.extend(self.groups.difference(&later.groups).cloned().map(Loss::Group));
        losses
    }

    fn outlasts(&self, day: u32) -> bool {
        self.expires.is_none_or(|own| own > day.max(LONG_AGO))
    }
}

impl Loss {
    /// What `account` still has of it. Empty if there is nothing to do.
    #[must_use]
    pub fn actions(&self, account: &Account) -> Vec<Action> {
        // Nobody can log in to it, and a service may need it as it is.
        if account.password.is_none() && account.keys.is_empty() {
            return Vec::new();
        }
        let action = match self {
            // The account stays, because files and units of the site may name it.
            Self::Account => {
                let keys = account.keys.keys().cloned().map(Self::Key);
                let parts =
                    keys.chain([Self::Password, Self::Expiry(LONG_AGO), Self::Shell(NO_SHELL.into())]);
                return parts.flat_map(|part| part.actions(account)).collect();
            }
            Self::Key(key) if account.keys.contains_key(key) => Action::RemoveKey(key.clone()),
            Self::KeyOptions { key, options } => match account.keys.get(key) {
                Some(own) if own.is_empty() && only_narrow(options) => {
                    Action::SetKeyOptions { key: key.clone(), options: options.clone() }
                }
                Some(own) if own != options => Action::RemoveKey(key.clone()),
                Some(_) | None => return Vec::new(),
            },
            Self::Password if account.password.is_some() => Action::RemovePassword,
            Self::OldPassword(old) if account.password == Some(*old) => Action::RemovePassword,
            Self::Expiry(day) if account.outlasts(*day) => Action::Expire(LONG_AGO.max(*day)),
            Self::Shell(shell) if account.has_full_shell() => Action::SetShell(safe_shell(shell).into()),
            Self::Group(group) if account.groups.contains(group) && is_plain_name(group) => {
                Action::LeaveGroup(group.clone())
            }
            Self::Key(_)
            | Self::Password
            | Self::OldPassword(_)
            | Self::Expiry(_)
            | Self::Shell(_)
            | Self::Group(_) => {
                return Vec::new();
            }
        };
        [action].into()
    }
}

impl Revocation {
    /// Whether the server that has made it has not taken it back.
    #[must_use]
    pub fn holds_in(&self, accounts: &Accounts) -> bool {
        let Some(account) = accounts.get(&self.user) else { return true };
        self.loss != Loss::Account && self.loss.actions(account).is_empty()
    }
}

impl Edit {
    /// Whether the operator could not get in afterwards, or not become root. A server that is under an intruder's control can claim any revocation.
    #[must_use]
    pub fn locks_out(&self, operator: &Operator) -> bool {
        if self.user != operator.user {
            return false;
        }
        match &self.action {
            Action::RemoveKey(key) | Action::SetKeyOptions { key, .. } => match &operator.credential {
                Credential::Key(own) => own == key,
                Credential::SomeKey => true,
                Credential::Password => false,
            },
            Action::RemovePassword => operator.credential == Credential::Password,
            Action::Expire(_) | Action::SetShell(_) | Action::LeaveGroup(_) => true,
        }
    }
}

/// What was taken away. It is followed by "of USER".
impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Account => f.write_str("the account"),
            Self::Key(key) => write!(f, "the key {key}"),
            Self::KeyOptions { key, .. } => write!(f, "the earlier options of the key {key}"),
            Self::Password => f.write_str("the password"),
            Self::OldPassword(_) => f.write_str("the earlier password"),
            Self::Expiry(_) => f.write_str("the later expiry"),
            Self::Shell(_) => f.write_str("the shell"),
            Self::Group(group) => write!(f, "the group {group}"),
        }
    }
}

/// A peer must not choose a program that it could have put here.
fn safe_shell(shell: &str) -> &str {
    let directory = shell.rsplit_once('/').map_or("", |(directory, _)| directory);
    if is_plain_path(shell) && SHELL_DIRECTORIES.contains(&directory) { shell } else { NO_SHELL }
}
