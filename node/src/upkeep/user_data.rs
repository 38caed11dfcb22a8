//! The script that cloud-init runs on a new machine.
//!
//! **Invariant.** Its only secret is the ticket, which works once. Any process on a machine can read its user data.

use stead_proto::site::rebuild::{Package, RebuildPolicy};
use stead_proto::state::State;
use zeroize::Zeroizing;

/// The agent starts last, so that its baseline of system files includes everything before.
pub(super) fn script(state: &State, policy: &RebuildPolicy, ticket: &str) -> Zeroizing<String> {
    let mut script = String::from("#!/bin/sh\nset -eu\nexport DEBIAN_FRONTEND=noninteractive\n");
    if let Some(Package { url, sha256 }) = &policy.package {
        script += &format!(
            "deb=$(mktemp -d)/stead.deb\n\
             curl --fail --silent --show-error --location --retry 10 --output \"$deb\" {}\n\
             echo \"{sha256}  $deb\" | sha256sum --check\n\
             apt-get -o DPkg::Lock::Timeout=600 update\n\
             apt-get -o DPkg::Lock::Timeout=600 install --yes nftables \"$deb\"\n",
            quoted(url)
        );
    }
    script += &format!("sh -ec {}\n", quoted(&policy.setup));
    if let Some(user) = &state.site.watch.login {
        script += &format!(
            "ssh=$(getent passwd {user} | cut -d: -f6)/.ssh\n\
             install -d -m 700 -o {user} \"$ssh\"\n\
             printf '\\n%s\\n' {} >> \"$ssh/authorized_keys\"\n",
            quoted(&state.login_keys().join("\n"))
        );
    }
    Zeroizing::new(format!(
        "{script}tries=0\n\
         until echo {ticket} | stead join -; do\n    \
             tries=$((tries + 1))\n    \
             [ \"$tries\" -lt 30 ]\n    \
             sleep 10\n\
         done\n\
         systemctl enable --now stead\n"
    ))
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shell_reads_quoted_text_back_unchanged() {
        let text = "it's $(false) `x` \"a\" \\ ';\nexit 1 #";
        let printed =
            std::process::Command::new("sh").arg("-c").arg(format!("printf %s {}", quoted(text))).output();
        assert_eq!(printed.unwrap().stdout, text.as_bytes());
    }
}
