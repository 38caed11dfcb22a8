//! Names AppArmor as the likely cause when a second server fails. Its error log lies in the forbidden directory too.

use std::fs;

const PROFILES: &str = "/sys/kernel/security/apparmor/profiles";

/// What to add to such an error. Empty if no profile confines the server.
pub(super) fn advice() -> &'static str {
    if is_confined(&fs::read_to_string(PROFILES).unwrap_or_default()) {
        "AppArmor may forbid it: see docs/mariadb.md. "
    } else {
        ""
    }
}

fn is_confined(profiles: &str) -> bool {
    profiles.lines().any(|line| line.ends_with("mariadbd (enforce)") || line.ends_with("mysqld (enforce)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_enforced_profile_of_the_server_counts() {
        assert!(
            is_confined("nginx (enforce)\nmariadbd (enforce)\n") && is_confined("/usr/sbin/mysqld (enforce)")
        );
        assert!(!is_confined("nginx (enforce)\nmariadbd (complain)\n"));
    }
}
