//! Detects programs such as fail2ban that may ban the other servers, for the status.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use stead_proto::admin::FallbackSeen;
use stead_proto::bans::{BAN_TOOLS, is_exempt};
use stead_proto::id::NodeId;
use stead_proto::state::State;

/// The cgroup directories of running systemd services, for cgroup v2 and v1.
const SERVICES: [&str; 2] = ["/sys/fs/cgroup/system.slice", "/sys/fs/cgroup/systemd/system.slice"];

/// The first such program that is running and does not exempt all other servers.
pub(crate) fn level(state: &State, me: NodeId) -> Option<FallbackSeen> {
    let others = state.members.values().filter(|member| member.id != me);
    let addresses = others.flat_map(|member| &member.addresses).map(|at| at.ip().to_canonical());
    found(Path::new("/"), &addresses.collect())
}

fn found(root: &Path, others: &BTreeSet<IpAddr>) -> Option<FallbackSeen> {
    let under = |path: &str| root.join(path.trim_start_matches('/'));
    let runs =
        |name: &str| SERVICES.iter().any(|slice| under(slice).join(format!("{name}.service")).exists());
    BAN_TOOLS.iter().filter(|banner| runs(banner.name)).find_map(|banner| {
        let texts: Vec<String> = banner.files.iter().flat_map(|file| texts(&under(file))).collect();
        let is_spared = |address: &IpAddr| texts.iter().any(|text| is_exempt(text, *address));
        let missing: Vec<String> =
            others.iter().filter(|at| !is_spared(at)).map(ToString::to_string).collect();
        (!missing.is_empty()).then(|| FallbackSeen {
            part: "bans".into(),
            rung: banner.name.into(),
            remedy: stead_proto::roster::bounded_text(&format!(
                "{} may ban the other servers: put their addresses {} ({})",
                banner.name,
                banner.place,
                missing.join(" ")
            )),
            ..FallbackSeen::default()
        })
    })
}

/// The text of a file, or of those in a directory.
fn texts(path: &Path) -> Vec<String> {
    let inside = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let files: Vec<PathBuf> = std::iter::once(path.to_owned()).chain(inside).collect();
    files
        .iter()
        .filter_map(|file| fs::read(file).ok())
        .map(|bytes| String::from_utf8_lossy(&bytes).into())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_bans_is_named_until_it_spares_every_other_server() {
        let root = tempfile::tempdir().unwrap();
        let others: BTreeSet<IpAddr> = ["192.0.2.1", "192.0.2.2"].map(|at| at.parse().unwrap()).into();
        assert_eq!(found(root.path(), &others), None);
        let jails = root.path().join("etc/fail2ban/jail.d");
        fs::create_dir_all(&jails).unwrap();
        fs::create_dir_all(root.path().join("sys/fs/cgroup/system.slice/fail2ban.service")).unwrap();
        let told = || found(root.path(), &others).map(|level| level.remedy).unwrap_or_default();
        assert!(told().ends_with("(192.0.2.1 192.0.2.2)"), "{}", told());
        fs::write(jails.join("own.conf"), "[DEFAULT]\nignoreip = 192.0.2.1\n").unwrap();
        assert!(told().ends_with("(192.0.2.2)"), "{}", told());
        fs::write(root.path().join("etc/fail2ban/jail.local"), "[sshd]\nignoreip = 192.0.2.0/28\n").unwrap();
        assert_eq!(told(), "");
    }
}
