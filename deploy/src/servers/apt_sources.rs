//! Gives a standby the sources of apt from which the first server has the site's packages, with their keys.
//!
//! **Invariant.** No file of the standby is replaced.

use std::time::Duration;

use super::script::{NO_WORDS, Script};
use super::ssh::{Host, RemoteError};

const SCRIPT: &str = include_str!("apt_sources.sh");
const DEADLINE: Duration = Duration::from_secs(120);

/// A source can run anything as root, so `from` must be trusted. Both must have the same system.
pub async fn copy(from: &Host, to: &Host, packages: &[&str]) -> Result<(), RemoteError> {
    add(to, &read(from, packages).await?).await
}

pub(super) async fn read(from: &Host, packages: &[&str]) -> Result<String, RemoteError> {
    let printing = Script::new(SCRIPT, &[("ROOT", "")]).call("print_sources", packages);
    from.run("read the sources of apt", printing.text(), &[], DEADLINE).await
}

pub(super) async fn add(to: &Host, files: &str) -> Result<(), RemoteError> {
    let adding = Script::new(SCRIPT, &[("ROOT", "")]).call("add_sources", NO_WORDS);
    to.run("add the sources of apt", adding.text(), files.as_bytes(), DEADLINE).await.map(drop)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::servers::script::SampleServer;
    use stead_test_attribute::needs;

    /// Each repository has one package of its own name.
    const SOURCES: &str = r#"set -e
        mkdir -p etc/apt/sources.list.d etc/apt/keyrings var/lib/apt/lists/partial var/cache/apt
        printf 'Dir "%s";\nDir::State::status "/dev/null";\n' "$ROOT" > apt.conf; export APT_CONFIG=$ROOT/apt.conf
        for name in node unused Debian; do
            mkdir $name; echo key > etc/apt/keyrings/$name.asc
            printf 'Package: %s\nVersion: 1\nArchitecture: all\nFilename: a.deb\nSize: 1\n' "$(echo $name | tr D d)" > $name/Packages
            printf 'Origin: %s\nSHA256:\n %s %s Packages\n' $name "$(sha256sum < $name/Packages | cut -c -64)" "$(wc -c < $name/Packages)" > $name/Release
            echo "deb [trusted=yes signed-by=$ROOT/etc/apt/keyrings/$name.asc] file:$ROOT/$name ./" > etc/apt/sources.list.d/$name.list
        done
        apt-get -qq update > /dev/null
        printed=$(print_sources node debian); rm -r etc
        echo "$printed" | add_sources; find etc -type f | sort; cat etc/apt/keyrings/*"#;

    #[needs("apt-get")]
    #[test]
    fn only_a_source_of_the_packages_comes_and_its_key_comes_with_it() {
        let server = SampleServer::with(&[]);
        let found = server.run(&Script::new(SCRIPT, &[("ROOT", server.root())]), SOURCES);
        assert_eq!(found.unwrap(), "etc/apt/keyrings/node.asc\netc/apt/sources.list.d/node.list\nkey\n");
    }
}
