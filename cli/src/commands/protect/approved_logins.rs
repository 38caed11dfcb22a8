//! Picks the logins that a replacement gets. By then the holder may have those of an intruder.
//!
//! **Invariant.** A key, a password or a group passes only if the holder's baseline has it. Root on the holder can add nothing to that.

use ring::digest::{SHA256, digest};
use stead_proto::features::integrity::baseline::Baseline;
use stead_proto::features::restrictions::keys::Key;

/// `printed` is what `accounts::read` has returned. An account with neither an approved key nor an approved password is left out.
pub(super) fn filter(printed: &str, baseline: &Baseline) -> String {
    let mut approved = String::new();
    for line in printed.lines() {
        let ["account", user, uid, _, home, mode, shell, groups, password, ages, gid] =
            Vec::from_iter(line.split(':'))[..]
        else {
            continue;
        };
        let of_account = digest(&SHA256, [password, uid, gid, home, shell].join(":").as_bytes());
        let has_password = baseline
            .items
            .get(&format!("account {user}"))
            .is_some_and(|item| item.digest == of_account.as_ref());
        let start = format!("key:{user}:");
        let keys = printed
            .lines()
            .filter(|line| line.strip_prefix(&start).is_some_and(|key| has_key(baseline, user, key)));
        let keys = String::from_iter(keys.map(|line| format!("{line}\n")));
        if !has_password && keys.is_empty() {
            continue;
        }
        let password = if has_password { password } else { "!" };
        let groups = groups
            .split(' ')
            .filter(|group| baseline.items.contains_key(&format!("group {group} member {user}")));
        let groups = Vec::from_iter(groups).join(" ");
        approved += &format!(
            "account:{user}:{uid}:{user}:{home}:{mode}:{shell}:{groups}:{password}:{ages}:{gid}\n{keys}"
        );
    }
    approved
}

fn has_key(baseline: &Baseline, user: &str, line: &str) -> bool {
    let Some(key) = Key::parse(line) else { return false };
    let ending = format!(" key {}", key.fingerprint());
    baseline.items.iter().any(|(name, item)| {
        // The file lies in a home of that name, or has that name.
        let is_his = |file: &str| {
            file.split_once("/.ssh/").map_or(file, |(home, _)| home).rsplit('/').next() == Some(user)
        };
        item.digest == key.digest() && name.strip_suffix(&ending).is_some_and(is_his)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::features::integrity::baseline::Item;

    const KNOWN: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
    const NEW: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB";

    #[test]
    fn a_replacement_gets_the_logins_of_the_baseline_and_no_others() {
        let limited = format!("no-pty {KNOWN}");
        let key = Key::parse(&limited).unwrap();
        let account = digest(&SHA256, b"$6$known:1000:1000:/srv/ann:/bin/sh").as_ref().try_into().unwrap();
        let items = [
            (format!("/srv/ann/.ssh/authorized_keys key {}", key.fingerprint()), key.digest()),
            ("account ann".into(), account),
            ("group sudo member ann".into(), [0; 32]),
        ];
        let items = items.map(|(name, digest)| (name, Item { digest, version: String::new() })).into();
        let baseline = Baseline { items, ..Baseline::default() };
        let printed = |password: &str| {
            format!(
                "account:ann:1000:ann:/srv/ann:700:/bin/sh:sudo docker:{password}:,,,,,9:1000\nkey:ann:{limited} laptop\nkey:ann:{KNOWN}\nkey:ann:{NEW}\n\
                 account:eve:1001:sudo:/srv/ann:700:/bin/sh:sudo:$6$new:,,,,,:27\nkey:eve:{limited}\n"
            )
        };
        for (password, passed) in [("$6$known", "$6$known"), ("$6$new", "!")] {
            assert_eq!(
                filter(&printed(password), &baseline),
                format!(
                    "account:ann:1000:ann:/srv/ann:700:/bin/sh:sudo:{passed}:,,,,,9:1000\nkey:ann:{limited} laptop\n"
                )
            );
        }
    }
}
