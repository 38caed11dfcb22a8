//! Each test gives two settings to the real sshd, and asks it what the standby's are with the drop-in.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use stead_proto::features::restrictions::accounts::{Action, Edit};
use stead_proto::features::restrictions::keys::Key;
use stead_proto::features::restrictions::sshd::{Logins, drop_in, keeps_password};
use stead_proto::features::restrictions::{Credential, Operator};
use stead_test_attribute::needs;
use tempfile::TempDir;

use crate::features::restrictions::accounts::Users;
use crate::features::restrictions::run;
use crate::features::restrictions::sshd::{Inputs, View};
use crate::host::Root;

const OFFICE: &str = "192.0.2.7";
const STRANGER: &str = "198.51.100.1";
/// Every Debian has this account, with a group of its name.
const USER: &str = "backup";

struct Standby {
    directory: TempDir,
    first: Logins,
}

#[needs(root, "sshd")]
#[test]
fn a_password_that_the_first_server_refuses_is_refused_whatever_the_standby_says_first() {
    let standby = Standby::closed(
        "PasswordAuthentication no",
        "PasswordAuthentication yes\nMatch User backup\nPasswordAuthentication yes",
    );
    for user in ["root", USER, "somebody-new"] {
        assert!(standby.says(user, STRANGER, "passwordauthentication no"), "{user}");
    }
}

#[needs(root, "sshd")]
#[test]
fn a_standby_that_is_stricter_stays_so() {
    let standby = Standby::closed(
        "PermitRootLogin yes\nX11Forwarding no",
        "PasswordAuthentication no\nPermitRootLogin forced-commands-only\nX11Forwarding yes",
    );
    for line in ["passwordauthentication no", "permitrootlogin forced-commands-only", "x11forwarding no"] {
        assert!(standby.says("root", STRANGER, line), "{line}");
    }
}

#[needs(root, "sshd")]
#[test]
fn a_group_that_has_only_sftp_in_a_chroot_has_no_more_on_the_standby() {
    let standby = Standby::closed(
        "Match Group backup\nForceCommand internal-sftp\nChrootDirectory /srv/%u\nAllowTcpForwarding no",
        "",
    );
    for line in ["forcecommand internal-sftp", "chrootdirectory /srv/%u", "allowtcpforwarding no"] {
        assert!(standby.says(USER, OFFICE, line) && !standby.says("root", OFFICE, line), "{line}");
    }
}

#[needs(root, "sshd")]
#[test]
fn what_depends_on_the_address_does_so_on_the_standby() {
    let first = "PasswordAuthentication no\nAllowUsers root backup@192.0.2.*\nMatch Address 192.0.2.0/28\nPasswordAuthentication yes";
    let standby = Standby::closed(first, "");
    assert!(
        standby.says(USER, OFFICE, "passwordauthentication yes")
            && !standby.says(USER, OFFICE, "denyusers *")
    );
    assert!(
        standby.says(USER, "192.0.2.99", "passwordauthentication no")
            && !standby.says(USER, "192.0.2.99", "denyusers *")
    );
    for (user, from) in [(USER, STRANGER), (USER, "2001:db8::1"), ("somebody-new", OFFICE)] {
        assert!(standby.says(user, from, "denyusers *"), "{user} from {from}");
    }
}

#[needs(root, "sshd")]
#[test]
fn a_command_of_the_first_server_never_reaches_the_standby() {
    let standby = Standby::closed("Match User backup\nForceCommand /usr/local/bin/menu", "");
    assert!(standby.says(USER, OFFICE, "denyusers *") && standby.says(USER, OFFICE, "forcecommand none"));
}

#[needs(root, "sshd")]
#[test]
fn the_operator_keeps_his_key_whatever_the_first_server_refuses() {
    for first in [
        "PermitRootLogin no",
        "AllowGroups backup",
        "PubkeyAuthentication no",
        "ForceCommand internal-sftp",
        "AuthenticationMethods publickey,password",
    ] {
        let standby = Standby::closed(first, "PermitRootLogin yes");
        for line in ["pubkeyauthentication yes", "forcecommand none", "authenticationmethods any"] {
            assert!(standby.says("root", STRANGER, line), "{first}: {line}");
        }
        assert!(
            !standby.says("root", STRANGER, "denyusers *")
                && !standby.says("root", STRANGER, "permitrootlogin no"),
            "{first}"
        );
    }
}

#[needs(root, "sshd")]
#[test]
fn an_operator_whom_the_first_server_admits_only_from_his_office_is_limited_to_that() {
    let standby = Standby::closed("AllowUsers root@192.0.2.0/24", "");
    assert!(standby.says("root", STRANGER, "denyusers *") && !standby.says("root", OFFICE, "denyusers *"));
}

#[needs(root, "sshd")]
#[test]
fn an_operator_without_a_key_keeps_his_password_and_is_told() {
    let operator = Operator { credential: Credential::Password, ..operator() };
    let standby = Standby::closed_for("PasswordAuthentication no", "PermitRootLogin yes", &operator);
    assert!(
        standby.says("root", OFFICE, "passwordauthentication yes")
            && standby.says("root", OFFICE, "permitrootlogin yes")
    );
    assert!(
        standby.says(USER, OFFICE, "passwordauthentication no") && keeps_password(&standby.first, &operator)
    );
}

#[needs(root, "sshd")]
#[test]
fn a_check_that_cannot_be_copied_closes_the_standby_to_all_but_the_operator() {
    let standby = Standby::closed("RevokedKeys /etc/ssh/revoked", "");
    assert!(standby.says(USER, OFFICE, "denyusers *") && !standby.says("root", OFFICE, "denyusers *"));
}

#[test]
fn a_key_is_edited_in_its_line_as_it_was_announced() {
    let [gone, limited] = ['A', 'B']
        .map(|digit| format!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI{}", digit.to_string().repeat(43)));
    let home = tempfile::tempdir().unwrap();
    let (root, file) = (Root(home.path().into()), home.path().join(".ssh/authorized_keys"));
    let (uid, gid) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    // The same file is read below the root, and written without it.
    for path in [file.clone(), root.join(&file)] {
        write(&path, &format!("# ann\n{gone} old\n{limited} new\n"));
    }
    write(&root.join("/etc/passwd"), &format!("ann:x:{uid}:{gid}::{}:/bin/sh\n", home.path().display()));
    let fingerprint = |line| Key::parse(line).unwrap().fingerprint();
    let actions = [
        Action::RemoveKey(fingerprint(&gone)),
        Action::SetKeyOptions { key: fingerprint(&limited), options: "no-pty".into() },
    ];
    let edits = actions.map(|action| Edit { user: "ann".into(), action });
    let users = Users::read(&root, None);
    let announced = users.items_after(&root, &edits);

    edits.iter().for_each(|edit| users.edit(edit).unwrap());

    let line = format!("no-pty {limited} new");
    assert_eq!(fs::read_to_string(&file).unwrap(), format!("# ann\n{line}\n"));
    let item = |key| format!("{} key {}", file.display(), fingerprint(key));
    assert!(announced.contains(&(item(&gone), None)));
    assert!(announced.contains(&(item(&limited), Some(Key::parse(&line).unwrap().digest()))));
}

impl Standby {
    fn closed(first: &str, own: &str) -> Self {
        Self::closed_for(first, own, &operator())
    }

    fn closed_for(first: &str, own: &str, operator: &Operator) -> Self {
        let first = logins(&server(first), View::InEffect);
        let directory = server(own);
        let own = logins(&directory, View::WithoutDropIn);
        write(&directory.path().join("included/00-stead.conf"), &drop_in(&first, &own, operator));
        assert_eq!(
            drop_in(&first, &logins(&directory, View::InEffect), operator),
            "",
            "nothing is left to close"
        );
        let again = logins(&directory, View::WithoutDropIn);
        assert_eq!(
            drop_in(&first, &again, operator),
            drop_in(&first, &own, operator),
            "its own settings can still be seen"
        );
        Self { directory, first }
    }

    fn says(&self, user: &str, from: &str, line: &str) -> bool {
        let client = format!("user={user},host={from},addr={from}");
        let printed =
            run("sshd", &["-T", "-f", settings(&self.directory).to_str().unwrap(), "-C", &client], "");
        printed.unwrap().lines().any(|printed| printed == line)
    }
}

fn operator() -> Operator {
    Operator {
        user: "root".into(),
        credential: Credential::SomeKey,
        addresses: vec![OFFICE.parse().unwrap()],
    }
}

/// As on Debian, a setting that no `Match` block may have follows the included files.
fn server(own: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let top = directory.path().display();
    run("ssh-keygen", &["-q", "-N", "", "-t", "ed25519", "-f", &format!("{top}/key")], "").unwrap();
    write(
        &settings(&directory),
        &format!("Include {top}/included/*.conf\nHostKey {top}/key\nUsePAM yes\n{own}\n"),
    );
    directory
}

fn settings(directory: &TempDir) -> PathBuf {
    directory.path().join("sshd_config")
}

fn logins(directory: &TempDir, view: View) -> Logins {
    let users = ["root", USER].map(|user| (user.to_owned(), BTreeSet::from([user.to_owned()])));
    Inputs::of(&Root("/".into()), &settings(directory), users.into()).logins(view).unwrap().unwrap()
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}
