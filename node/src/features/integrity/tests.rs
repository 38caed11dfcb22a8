//! Scans of a small server in a directory.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::sync::Arc;
use std::time::Duration;

use proptest::{prelude::*, sample::Index, test_runner::TestRunner};
use sha2::Digest as _;
use stead_proto::features::integrity::baseline::Baseline;
use stead_proto::features::integrity::comparison::Baselines;
use stead_proto::features::integrity::spec::IntegrityPolicy;
use stead_proto::id::NodeId;
use stead_proto::limits::ITEM_NAME_BYTES_MAX;

use super::scanner::Scanner;
use crate::base::clock;
use crate::host::Root;

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEB";
const OTHER_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgIC";
const KEYS: &str = "/users/me/.ssh/authorized_keys";
const PASSWD: &str = "root:x:0:0::/admin:/bin/bash\nme:x:1000:1000::/users/me:/bin/bash\n";

struct Server {
    root: Root,
    scanner: Scanner,
    baselines: Baselines,
    _directory: tempfile::TempDir,
}

impl Server {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().into());
        let mut server = Self {
            scanner: Scanner::new(root.clone()),
            root,
            baselines: Baselines::default(),
            _directory: directory,
        };
        server.write("/etc/passwd", PASSWD);
        server.write("/etc/skel/.bashrc", "alias l=ls");
        server.write(KEYS, &format!("{KEY} me@laptop\n"));
        server.install("1", "sshd");
        let found = server.scanner.scan(&IntegrityPolicy::default(), clock::now()).unwrap().found;
        let items = found.into_iter().map(|(name, found)| (name, found.item)).collect();
        server.baselines.of.insert(NodeId(1), Arc::new(Baseline { revision: 1, is_complete: true, items }));
        server
    }

    fn write(&self, path: &str, text: &str) {
        fs::create_dir_all(self.root.join(path).parent().unwrap()).unwrap();
        fs::write(self.root.join(path), text).unwrap();
    }

    /// Does what dpkg does.
    fn install(&self, version: &str, program: &str) {
        let md5 = |text| u128::from_be_bytes(md5::Md5::digest(text).into());
        self.write("/usr/sbin/sshd", program);
        self.write("/usr/lib/systemd/system/ssh.service", "unit");
        let sums = format!(
            "{:032x}  usr/sbin/sshd\n{:032x}  lib/systemd/system/ssh.service\n",
            md5(program),
            md5("unit")
        );
        self.write("/var/lib/dpkg/info/ssh.md5sums", &sums);
        self.write(
            "/var/lib/dpkg/status",
            &format!("Package: ssh\nStatus: install ok installed\nVersion: {version}\n"),
        );
    }

    /// One that grants access begins with `!`. Fingerprints are left out.
    fn changes(&mut self) -> Vec<String> {
        let policy = IntegrityPolicy::default();
        let scan = self.scanner.scan(&policy, clock::now()).unwrap();
        let changes =
            self.baselines.compare(NodeId(1), &scan, &policy, &[].into()).changes.into_iter().map(|change| {
                let name = change.name.split(" SHA256:").next().unwrap();
                format!("{}{name} {}", if change.grants_access { "!" } else { "" }, change.kind.as_str())
            });
        changes.collect::<BTreeSet<_>>().into_iter().collect()
    }

    async fn is_woken(&self, within_ms: u64) -> bool {
        tokio::time::timeout(Duration::from_millis(within_ms), self.scanner.files.watcher.changed())
            .await
            .is_ok()
    }
}

#[tokio::test]
async fn a_replaced_sshd_is_found_even_if_its_checksum_is_rewritten_and_an_upgrade_is_not() {
    let mut server = Server::new();
    server.write("/usr/sbin/sshd", "back door");
    assert_eq!(server.changes(), ["!/usr/sbin/sshd changed"]);
    server.install("1", "back door");
    assert_eq!(server.changes(), ["!package ssh changed"]);
    server.install("2", "better");
    assert_eq!(server.changes(), [""; 0]);
}

#[tokio::test]
async fn keys_that_are_written_again_are_no_change_but_new_options_and_hidden_keys_are() {
    let mut server = Server::new();
    server.write(KEYS, &format!("# managed\r\n\r\n  {}\tnew comment\r\n{KEY}", KEY.replace(' ', "  ")));
    assert_eq!(server.changes(), [""; 0]);
    server.write(KEYS, &format!("command=\"/tmp/x\" {KEY}"));
    assert_eq!(server.changes(), [format!("!{KEYS} key changed")]);
    server.write(KEYS, &format!("{KEY}\nenvironment=\"A=\\\" {KEY} \" {OTHER_KEY}"));
    assert_eq!(server.changes(), [format!("!{KEYS} key added")]);
    server.write(KEYS, &format!("{KEY}\n#{}\n{OTHER_KEY}", " ".repeat(1 << 20)));
    assert_eq!(server.changes()[0], format!("!{KEYS} added"));
}

#[tokio::test]
async fn keys_are_found_where_the_configuration_puts_them() {
    let mut server = Server::new();
    server.write("/etc/ssh/sshd_config.d/keys.conf", "authorizedkeysfile = \"/srv/keys/%u\"\n");
    server.write("/srv/keys/root", OTHER_KEY);
    assert_eq!(server.changes(), ["!/srv/keys/root key added", "/etc/ssh/sshd_config.d/keys.conf added"]);
}

#[tokio::test]
async fn an_account_counts_once_it_can_log_in_or_is_privileged() {
    let mut server = Server::new();
    server.write("/etc/passwd", &format!("{PASSWD}new:x:1001:1001::/users/new:/bin/bash\n"));
    server.write("/users/new/.bashrc", "alias l=ls");
    assert_eq!(server.changes(), [""; 0]);
    server.write("/etc/shadow", "new:$y$j9T$salt$hash:20000::::::\n");
    server.write("/etc/group", "sudo:x:27:new\nusers:x:100:new\n");
    server.write("/proc/modules", "ext4 1 1 - Live 0x0\nhider 1 0 - Live 0x0 (OE)\n");
    assert_eq!(server.changes(), ["account new added", "group sudo member new added", "module hider added"]);
}

#[tokio::test]
async fn a_link_may_enable_a_packaged_unit_but_not_replace_sshd() {
    let mut server = Server::new();
    server.write("/tmp/miner", "unit");
    fs::create_dir_all(server.root.join("/etc/systemd/system")).unwrap();
    for (target, name) in
        [("/lib/systemd/system/ssh.service", "a"), ("../../../tmp/miner", "b"), ("/nothing", "c"), ("d", "d")]
    {
        symlink(target, server.root.join("/etc/systemd/system").join(name)).unwrap();
    }
    fs::remove_file(server.root.join("/usr/sbin/sshd")).unwrap();
    symlink("/lib/systemd/system/ssh.service", server.root.join("/usr/sbin/sshd")).unwrap();
    assert_eq!(server.changes(), ["!/usr/sbin/sshd changed", "/etc/systemd/system/b added"]);
}

#[tokio::test]
async fn a_user_can_neither_block_nor_flood_a_scan() {
    let mut server = Server::new();
    for number in 0..200 {
        server.write(&format!("/users/me/.config/systemd/user/{number}"), "");
    }
    let (pipe, mode) = (server.root.join("/users/me/.profile"), rustix::fs::Mode::RWXU);
    rustix::fs::mknodat(rustix::fs::CWD, pipe, rustix::fs::FileType::Fifo, mode, 0).unwrap();
    server.write(&format!("/etc/cron.d/\x1b[2J\n{}", "x".repeat(200)), "");
    let changes = server.changes();
    assert_eq!(changes[1..], ["/users/me/.config/systemd/user added"]);
    assert!(changes[0].starts_with(r"/etc/cron.d/\x1b[2J\nx") && changes[0].len() < 150, "{changes:?}");
}

#[tokio::test]
async fn only_a_watched_name_wakes_the_check_even_before_its_directory_exists() {
    let mut server = Server::new();
    server.write("/users/me/holiday.jpg", "");
    server.write("/etc/hostname", "");
    assert!(!server.is_woken(50).await);
    for path in ["/admin/.ssh/authorized_keys", KEYS, "/etc/cron.d/job", "/etc/cron.d/job", "/etc/passwd"] {
        server.write(path, KEY);
        assert!(server.is_woken(5_000).await, "{path}");
        server.changes();
    }
}

#[tokio::test]
async fn a_rule_of_ufw_is_a_change_unless_it_is_a_ban() {
    let mut server = Server::new();
    server.write("/etc/ufw/user.rules", "*filter\n-A ufw-user-input -s 192.0.2.1 -j REJECT\n");
    assert_eq!(server.changes(), [""; 0]);
    server.write("/etc/ufw/user.rules", "*filter\n-A ufw-user-input -p tcp --dport 22 -j DROP\n");
    assert_eq!(server.changes(), ["/etc/ufw/user.rules added"]);
}

#[tokio::test]
async fn replacing_the_target_of_a_link_wakes_the_check_while_the_old_file_is_in_use() {
    let mut server = Server::new();
    server.write("/srv/profile", "");
    symlink("../srv/profile", server.root.join("/etc/profile")).unwrap();
    server.changes();
    let _in_use = fs::File::open(server.root.join("/srv/profile")).unwrap();
    fs::remove_file(server.root.join("/srv/profile")).unwrap();
    assert!(server.is_woken(5_000).await);
}

#[tokio::test]
async fn a_line_of_very_many_words_does_not_block_a_scan() {
    let (mut server, begun) = (Server::new(), std::time::Instant::now());
    server.write(KEYS, &format!("{KEY}\n{}{OTHER_KEY}", "a ".repeat(400_000)));
    assert_eq!(server.changes(), [format!("!{KEYS} key added")]);
    assert!(begun.elapsed() < Duration::from_secs(30));
}

#[tokio::test]
async fn no_damage_to_a_parsed_file_stops_a_scan() {
    let server = std::cell::RefCell::new(Server::new());
    let files = [
        (KEYS, format!("from=\"a \\\" b\",restrict {KEY} me\n")),
        ("/etc/passwd", PASSWD.into()),
        ("/etc/shadow", "me:$y$hash:1:0:9:7:::\n".into()),
        ("/etc/group", "sudo:x:27:me,other\n".into()),
        ("/etc/ssh/sshd_config", "AuthorizedKeysFile \"%h/../keys\" /etc/ssh/%u # note\n".into()),
        ("/var/lib/dpkg/info/ssh.md5sums", format!("{:032x}  usr/sbin/sshd\n", 7)),
        (
            "/var/lib/dpkg/status",
            format!("Package: ssh\nVersion: 1\nConffiles:\n /etc/crontab {:032x} obsolete\n", 7),
        ),
    ];
    let damage = (any::<Index>(), any::<Index>(), 0..40_usize, "[ :/\"=%\\\\\n\\x00é€a-f0-9]{0,60}");
    let outcome = TestRunner::deterministic().run(&damage, |(file, place, lost, added)| {
        let ((path, text), mut server) = (file.get(&files), server.borrow_mut());
        let (start, rest) = text.split_at(place.index(text.len()));
        server.write(path, &[start, &added, rest.get(lost..).unwrap_or_default()].concat());
        let scan = server.scanner.scan(&IntegrityPolicy::default(), clock::now()).unwrap();
        prop_assert!(scan.found.keys().all(|name| name.len() <= ITEM_NAME_BYTES_MAX && name.is_ascii()));
        Ok(())
    });
    outcome.unwrap();
}
