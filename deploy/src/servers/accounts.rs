//! Gives a standby the accounts with which people log in on the first server, and those of its services.
//!
//! **Invariant.** The hash of a password is in no command line, and in no file of the operator's machine.

use std::time::Duration;

use super::script::{NO_WORDS, Script};
use super::ssh::{Host, RemoteError};

const SCRIPT: &str = include_str!("accounts.sh");
/// A shell may have to be installed.
const DEADLINE: Duration = Duration::from_secs(300);

/// Whether the accounts come with their keys, passwords and groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Logins {
    With,
    Without,
}

impl Logins {
    const fn word(self) -> &'static str {
        match self {
            Self::With => "with-logins",
            Self::Without => "without-logins",
        }
    }
}

/// Each account keeps its number if that is free.
pub async fn copy(from: &Host, to: &Host, users: &[&str], logins: Logins) -> Result<(), RemoteError> {
    add(to, &read(from, users, logins).await?, logins).await
}

/// The lines that accounts.sh describes.
pub async fn read(host: &Host, users: &[&str], logins: Logins) -> Result<String, RemoteError> {
    host.run("read the accounts", printing(users, logins).text(), &[], DEADLINE).await
}

/// With their homes and groups, and the further groups of all accounts. `from` must be trusted.
pub async fn copy_services(from: &Host, to: &Host) -> Result<(), RemoteError> {
    let accounts = of_services(from).await?;
    to.run("add the accounts of services", adding_services().text(), accounts.as_bytes(), DEADLINE)
        .await
        .map(drop)
}

/// Gives these directories the owners that they have on `from`, which must be trusted.
pub async fn copy_owners(from: &Host, to: &Host, directories: &[&str]) -> Result<(), RemoteError> {
    let [printing, giving] = printing_and_giving_owners(directories);
    let owners = from.run("read the owners of directories", printing.text(), &[], DEADLINE).await?;
    to.run("set the owners of directories", giving.text(), owners.as_bytes(), DEADLINE).await.map(drop)
}

fn printing_and_giving_owners(directories: &[&str]) -> [Script; 2] {
    [("print_owners", directories), ("give_to_owners", NO_WORDS)]
        .map(|(function, words)| Script::new(SCRIPT, &[]).call(function, words))
}

/// With their groups, for [`add_people`].
pub(super) async fn without_secrets(host: &Host, users: &[&str]) -> Result<String, RemoteError> {
    let printing = Script::new(SCRIPT, &[]).call("print_accounts with-groups", users);
    host.run("read the accounts", printing.text(), &[], DEADLINE).await
}

/// With whatever logins `accounts` has.
pub async fn add_people(to: &Host, accounts: &str) -> Result<(), RemoteError> {
    add(to, accounts, Logins::With).await
}

async fn add(to: &Host, accounts: &str, logins: Logins) -> Result<(), RemoteError> {
    to.run("add the accounts", adding(logins).text(), accounts.as_bytes(), DEADLINE).await.map(drop)
}

pub(super) async fn of_services(host: &Host) -> Result<String, RemoteError> {
    host.run("read the accounts of services", printing_services().text(), &[], DEADLINE).await
}

/// It reads what [`of_services`] returns.
pub(super) fn adding_services() -> Script {
    Script::new(SCRIPT, &[]).call("add_services", NO_WORDS)
}

fn printing_services() -> Script {
    Script::new(SCRIPT, &[]).call("print_services", NO_WORDS)
}

fn printing(users: &[&str], logins: Logins) -> Script {
    Script::new(SCRIPT, &[]).call("print_accounts", &[&[logins.word()], users].concat())
}

fn adding(logins: Logins) -> Script {
    Script::new(SCRIPT, &[]).call("add_accounts", &[logins.word()])
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::process::Command;
    use stead_test_attribute::needs;

    /// Each `boot` begins a server with its own /etc and /home.
    const BOOT: &str = "set -e
        PATH=/usr/sbin:/usr/bin:/sbin:/bin
        mount -t tmpfs none /run; mkdir /run/etc; cd /etc; cp -a passwd shadow group login.defs alternatives /run/etc; cd /
        boot() { for top in /etc /home /var/log; do mount -t tmpfs -o mode=755 none $top; done; cp -a /run/etc /; }
        boot";
    /// `$1` prints the accounts of one server, and `$2` adds them to another, twice.
    const COPY: &str = r#"
        useradd --create-home --key HOME_MODE=0711 --uid 1777 --groups adm --shell /bin/sh --password '$6$hash' ann
        mkdir ~ann/.ssh; printf 'ssh-ed25519 AAAA ann@a:b' > ~ann/.ssh/authorized_keys; chown -R ann ~ann
        accounts=$(sh -c "$1")
        boot
        for _ in 1 2; do printf '%s\n' "$accounts" | sh -c "$2"; done
        echo $(id -u ann; id -nG ann; stat -c '%a %U' ~ann; getent shadow ann | cut -d : -f 2; cat ~ann/.ssh/* 2> /dev/null)"#;

    #[needs(root)]
    #[test]
    fn an_account_keeps_its_number_and_home_and_gets_its_login_only_if_that_is_wanted() {
        for (sent, wanted, expected) in [
            (Logins::With, Logins::With, "1777 ann adm 711 ann $6$hash ssh-ed25519 AAAA ann@a:b\n"),
            (Logins::Without, Logins::Without, "1777 ann 711 ann !\n"),
            // A hostile server sends them anyhow.
            (Logins::With, Logins::Without, "1777 ann 711 ann !\n"),
        ] {
            assert_eq!(said(COPY, &printing(&["ann"], sent), &adding(wanted)), expected);
        }
    }

    #[needs(root)]
    #[test]
    fn an_account_keeps_its_expiry_and_a_shell_that_is_not_installed_yet() {
        let copy = r#"
            useradd --create-home --expiredate 2020-01-01 --shell /usr/bin/no-such-shell --password '$6$hash' ann 2> /dev/null
            chage --lastday 100 --maxdays 30 --inactive 5 ann
            accounts=$(sh -c "$1")
            boot
            printf '%s\n' "$accounts" | sh -c "$2"
            echo $(getent passwd ann | cut -d : -f 7; getent shadow ann | cut -d : -f 5,7,8)"#;
        for (logins, ages) in [(Logins::With, "30:5:18262"), (Logins::Without, "99999::18262")] {
            let expected = format!("/usr/bin/no-such-shell {ages}\n");
            assert_eq!(said(copy, &printing(&["ann"], logins), &adding(logins)), expected);
        }
    }

    #[needs(root, "sshd")]
    #[test]
    fn an_account_gets_the_keys_that_sshd_reads_and_not_those_that_it_ignores() {
        let copy = r#"
            useradd --create-home ann
            mkdir -p ~ann/.ssh /etc/ssh/keys /run/sshd; ssh-keygen -q -N '' -t ed25519 -f /etc/ssh/ssh_host_ed25519_key
            echo 'AuthorizedKeysFile /etc/ssh/keys/%u' > /etc/ssh/sshd_config
            echo ignored > ~ann/.ssh/authorized_keys; echo in-use > /etc/ssh/keys/ann
            accounts=$(sh -c "$1")
            boot
            printf '%s\n' "$accounts" | sh -c "$2"
            cat ~ann/.ssh/authorized_keys"#;
        assert_eq!(said(copy, &printing(&["ann"], Logins::With), &adding(Logins::With)), "in-use\n");
    }

    #[needs(root)]
    #[test]
    fn a_service_keeps_its_home_and_groups_also_if_a_sync_has_made_its_account() {
        let copy = r#"
            useradd --system --gid www-data --home-dir /srv/shop shop; useradd --system --user-group --home-dir /srv/bot bot
            usermod --append --groups bot www-data
            accounts=$(sh -c "$1")
            boot
            useradd --system --user-group shop
            for _ in 1 2; do printf '%s\n' "$accounts" | sh -c "$2"; done
            echo ~shop $(id -nG shop) ~bot $(id -nG www-data) $(getent shadow bot | cut -d : -f 2)"#;
        assert_eq!(
            said(copy, &printing_services(), &adding_services()),
            "/srv/shop www-data /srv/bot www-data bot !\n"
        );
    }

    #[needs(root)]
    #[test]
    fn a_directory_gets_its_owner_but_not_through_a_link() {
        let copy = r#"
            install -d -o www-data -g adm -m 750 /var/log/shop /var/log/link
            owners=$(sh -c "$1")
            boot
            mkdir /var/log/shop /var/log/other; ln -s other /var/log/link
            printf '%s\n' "$owners" | sh -c "$2"
            stat -c '%U %G %a' /var/log/shop /var/log/other"#;
        let [print, give] = printing_and_giving_owners(&["/var/log/shop", "/var/log/link", "/var/log/gone"]);
        assert_eq!(said(copy, &print, &give), "www-data adm 750\nroot root 755\n");
    }

    fn said(lines: &str, print: &Script, add: &Script) -> String {
        let words = ["--mount", "sh", "-c", &[BOOT, lines].concat(), "sh", print.text(), add.text()];
        let ran = Command::new("unshare").args(words).output().expect("unshare can be started");
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
        String::from_utf8_lossy(&ran.stdout).into()
    }
}
