//! The script that cloud-init runs on a new machine.
//!
//! **Invariant.** Its only secret is the ticket, which works once. Any process on a machine can read its user data.

use std::collections::BTreeSet;

use stead_proto::features::rebuild::spec::{Package, RebuildPolicy};
use stead_proto::state::State;
use zeroize::Zeroizing;

/// A new machine may run apt by itself. `apt-get update` never waits for its lock.
const BEGIN: &str = r#"#!/bin/sh
set -eu
export DEBIAN_FRONTEND=noninteractive
export APT_CONFIG="$(mktemp)"
echo 'DPkg::Lock::Timeout "600";' > "$APT_CONFIG"
retry() {
    tries=0
    until "$@"; do
        tries=$((tries + 1))
        [ "$tries" -lt 30 ]
        sleep 10
    done
}
"#;

/// The agent starts last, so that its baseline of system files includes everything before.
pub(crate) fn script(state: &State, policy: &RebuildPolicy, ticket: &str) -> Zeroizing<String> {
    let mut script = String::from(BEGIN);
    script += &open_ufw(state);
    if let Some(Package { url, sha256 }) = &policy.package {
        script += &format!(
            "deb=$(mktemp -d)/stead.deb\n\
             curl --fail --silent --show-error --location --retry 10 --output \"$deb\" {}\n\
             echo \"{sha256}  $deb\" | sha256sum --check\n\
             retry apt-get update\n\
             apt-get install --yes nftables \"$deb\"\n",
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
        "{script}join() {{ echo {ticket} | stead join -; }}\n\
         retry join\n\
         systemctl enable --now stead\n"
    ))
}

/// Some providers' images start with ufw on. Peers use the mesh's port and the two after it.
fn open_ufw(state: &State) -> String {
    let mesh = state.members.values().flat_map(|member| &member.addresses).map(|at| at.port());
    let udp = mesh.map(|port| format!("{port}:{}/udp", port.saturating_add(2)));
    let sites = state.site.endpoints.values().flat_map(|spec| &spec.ports).map(u16::to_string);
    let rules = Vec::from_iter(BTreeSet::from_iter(udp.chain(sites))).join(" ");
    format!(
        "if ufw status 2> /dev/null | grep -q '^Status: active'; then for rule in {rules}; do ufw allow $rule; done; fi\n"
    )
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
