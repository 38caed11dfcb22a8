//! Finds out how the operator logs in to this server.

use std::collections::BTreeSet;
use std::net::IpAddr;

use stead_proto::features::restrictions::{Credential, Operator};

use super::accounts::Users;
use crate::host::Root;
use crate::host::sshd_journal::{self, Accepted};

/// Between sshd and a command of a login lie a few shells, and perhaps sudo.
const PARENTS_MAX: usize = 16;

/// The one who runs this program by ssh. Blocks.
pub(super) fn of_this_login(users: &Users) -> Operator {
    let user = std::env::var("SUDO_USER").unwrap_or_else(|_| "root".into());
    let address = client_address();
    let is_this =
        |login: &Accepted| login.user == user && address.is_none_or(|address| login.from == address);
    match sshd_journal::accepted().into_iter().find(is_this) {
        Some(login) => of_login(login),
        None => Operator { addresses: address.into_iter().collect(), ..without_record(users, &user) },
    }
}

/// The administrator who has logged in last, which for an agent that has just been upgraded is the one who has done that.
///
/// A password counts only if no administrator has used a key: it may be one that was never meant for SSH. Blocks.
pub(super) fn of_last_login(root: &Root, users: &Users, peers: &BTreeSet<IpAddr>) -> Operator {
    let logins = of_administrators(root, users, peers);
    let with_key = logins.iter().find(|login| login.key.is_some());
    with_key
        .or(logins.first())
        .cloned()
        .map_or_else(|| without_record(users, &likely_user(root, users)), of_login)
}

/// The same, if he has logged in with a key after `unix_ms`, and in another way than `known`. Blocks.
pub(super) fn with_other_key(
    root: &Root,
    users: &Users,
    peers: &BTreeSet<IpAddr>,
    known: &Operator,
    unix_ms: u64,
) -> Option<Operator> {
    let logins = of_administrators(root, users, peers).into_iter();
    let newer =
        logins.filter(|login| login.unix_ms > unix_ms && login.key.is_some() && login.user == known.user);
    newer.map(of_login).find(|found| found.credential != known.credential)
}

/// The newest first.
fn of_administrators(root: &Root, users: &Users, peers: &BTreeSet<IpAddr>) -> Vec<Accepted> {
    let mut logins = sshd_journal::accepted();
    logins.retain(|login| !peers.contains(&login.from) && users.is_administrator(root, &login.user));
    logins
}

fn of_login(Accepted { user, from, key, .. }: Accepted) -> Operator {
    Operator { user, credential: key.map_or(Credential::Password, Credential::Key), addresses: vec![from] }
}

/// A provider's image gives root's key a command that names the account to use instead.
fn likely_user(root: &Root, users: &Users) -> String {
    let mut candidates = users.accounts();
    candidates.retain(|name, account| {
        account.keys.values().any(String::is_empty) && users.is_administrator(root, name)
    });
    if candidates.contains_key("root") {
        return "root".into();
    }
    candidates.into_keys().next().unwrap_or_else(|| "root".into())
}

fn without_record(users: &Users, user: &str) -> Operator {
    let has_keys = users.account(user).is_some_and(|account| !account.keys.is_empty());
    let credential = if has_keys { Credential::SomeKey } else { Credential::Password };
    Operator { user: user.into(), credential, addresses: Vec::new() }
}

/// sudo drops sshd's variable, but the processes above it still have it.
fn client_address() -> Option<IpAddr> {
    let mut process = std::process::id().to_string();
    for _ in 0..PARENTS_MAX {
        let variables = std::fs::read(format!("/proc/{process}/environ")).ok()?;
        let variables = String::from_utf8_lossy(&variables);
        if let Some(connection) =
            variables.split('\0').find_map(|variable| variable.strip_prefix("SSH_CONNECTION="))
        {
            return connection.split(' ').next()?.parse().ok().map(|address: IpAddr| address.to_canonical());
        }
        let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
        process = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().into();
    }
    None
}
