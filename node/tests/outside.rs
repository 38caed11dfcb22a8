//! External checks against a real sshd, a web server, and misbehaving servers.
#![allow(missing_docs, clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)]

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::{Child, Command};
use std::time::Duration;

use stead_node::base::identity::Identity;
use stead_node::outside::{check_access, run_check};
use stead_proto::features::access::{AccessCheck, AccessResult, LoginResult, authorized_key};
use stead_proto::id::NodeId;
use stead_proto::outside::{ExternalCheck, ExternalCheckResult, Front, HostKey, Question, Ssh};
use stead_proto::plan::Epoch;
use stead_proto::service::StatusRange;
use stead_test_attribute::needs;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const SSHD: &str = "/usr/sbin/sshd";
const NODE: NodeId = NodeId(2);

/// A socket that never listens, and its address. It keeps other tests from getting that port.
fn closed_port() -> (tokio::net::TcpSocket, SocketAddr) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let at = socket.local_addr().unwrap();
    (socket, at)
}

/// A real sshd of the test's own, on loopback. It ends with the test.
struct Sshd {
    process: Child,
    at: SocketAddr,
    fingerprint: String,
    /// Has its `log`.
    files: tempfile::TempDir,
}

impl Drop for Sshd {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Starts an sshd with a host key of `kind`.
fn sshd(kind: &str, options: &[&str]) -> Sshd {
    let files = tempfile::tempdir().unwrap();
    let key = files.path().join("host_key");
    let made =
        Command::new("ssh-keygen").args(["-q", "-N", "", "-t", kind, "-f"]).arg(&key).status().unwrap();
    assert!(made.success());
    let listed = Command::new("ssh-keygen").args(["-lf"]).arg(key.with_extension("pub")).output().unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    let fingerprint = listed.split(' ').nth(1).unwrap().to_owned();
    let at = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap();
    // As root, Debian's sshd wants a directory in /run, which systemd makes for it: here it gets a /run of its own.
    let script = "mount -t tmpfs none /run && mkdir /run/sshd && exec \"$0\" \"$@\"";
    let root = rustix::process::geteuid().is_root();
    let mut command = Command::new(if root { "unshare" } else { SSHD });
    if root {
        command.args(["--mount", "/bin/sh", "-c", script, SSHD]);
    }
    command.args(["-D", "-e", "-f", "/dev/null", "-o", "ListenAddress=127.0.0.1", "-o", "PidFile=none"]);
    command.arg("-o").arg(format!("HostKey={}", key.display())).args(["-p", &at.port().to_string()]);
    for option in options {
        command.arg("-o").arg(option);
    }
    let process = command.stderr(std::fs::File::create(files.path().join("log")).unwrap()).spawn().unwrap();
    let sshd = Sshd { process, at, fingerprint, files };
    let deadline = std::time::Instant::now() + Duration::from_secs(10);
    while std::net::TcpStream::connect(at).is_err() {
        assert!(std::time::Instant::now() < deadline, "sshd does not listen");
        std::thread::sleep(Duration::from_millis(20));
    }
    sshd
}

async fn ssh(at: &[SocketAddr]) -> Option<Ssh> {
    match run_check(ExternalCheck::Ssh { node: NODE, at: at.to_vec(), known: None }).await {
        ExternalCheckResult::Ssh { node, shown, .. } if node == NODE => shown,
        other @ (ExternalCheckResult::Ssh { .. }
        | ExternalCheckResult::Front { .. }
        | ExternalCheckResult::Peer { .. }) => panic!("{other:?}"),
    }
}

async fn host_key(at: &[SocketAddr]) -> Option<HostKey> {
    match ssh(at).await {
        Some(Ssh::Key(key)) => Some(key),
        Some(Ssh::Closed) => panic!("{at:?} has a listener but is reported as closed"),
        None => None,
    }
}

#[needs("sshd", "ssh-keygen")]
#[tokio::test]
async fn the_host_key_of_a_real_sshd_is_what_ssh_keygen_says() {
    let sshd = sshd("ed25519", &[]);
    assert_eq!(host_key(&[sshd.at]).await.unwrap().to_string(), sshd.fingerprint);
    // A closed address earlier in the list is skipped.
    let (_socket, nobody) = closed_port();
    assert_eq!(host_key(&[nobody, sshd.at]).await.unwrap().to_string(), sshd.fingerprint);
    assert_eq!(ssh(&[nobody]).await, Some(Ssh::Closed));
    assert_eq!(ssh(&[]).await, None);
}

/// Logs in as the current user to an sshd that has the key of `installed`. Returns the result and what sshd has logged.
async fn login(installed: &Identity, own: &Identity, option: &str) -> (Option<LoginResult>, String) {
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&keys, authorized_key(&installed.public())).unwrap();
    let file = format!("AuthorizedKeysFile={}", keys.path().display());
    let user = String::from_utf8(Command::new("id").arg("-un").output().unwrap().stdout).unwrap();
    let as_user = format!("AuthorizedKeysCommandUser={}", user.trim());
    let sshd = sshd("ed25519", &[&file, &as_user, "StrictModes=no", option]);
    let (_socket, nobody) = closed_port();
    let (at, host_key) = (vec![nobody, sshd.at], sshd.fingerprint.parse().unwrap());
    let check = AccessCheck::Login { node: NODE, at, host_key, user: user.trim().into() };
    let AccessResult::Login { result, .. } = check_access(check, own.key()).await else { panic!() };
    (result, std::fs::read_to_string(sshd.files.path().join("log")).unwrap())
}

#[needs(root, "sshd", "ssh-keygen")]
#[tokio::test]
async fn a_login_tells_how_a_real_sshd_treats_the_right_key_and_a_wrong_one() {
    let [own, other] = [(); 2].map(|()| Identity::generate().unwrap());
    let (result, log) = login(&own, &own, "Banner=/etc/passwd").await;
    assert_eq!(result, Some(LoginResult::Works), "{log}");
    assert!(
        log.contains("Accepted publickey") && !log.contains("Failed") && !log.contains("[preauth]"),
        "{log}"
    );
    for (installed, option, expected) in [
        (&own, "AuthenticationMethods=publickey,password", Some(LoginResult::Works)),
        (&other, "PrintMotd=no", Some(LoginResult::KeyRefused)),
        (&own, "AllowUsers=somebody", Some(LoginResult::KeyRefused)),
        (&own, "ForceCommand=/usr/sbin/nologin", Some(LoginResult::NoShell)),
        (&own, "ForceCommand=yes", Some(LoginResult::NoShell)),
        (&own, "MaxSessions=0", Some(LoginResult::NoShell)),
        (&own, "AuthorizedKeysCommand=/bin/echo %t %k", Some(LoginResult::WrongKeyAccepted)),
        (&own, "MaxAuthTries=1", None),
        (&own, "Ciphers=aes128-ctr", None),
    ] {
        let (result, log) = login(installed, &own, option).await;
        assert_eq!(result, expected, "{option}: {log}");
    }
}

#[needs("sshd", "ssh-keygen")]
#[tokio::test]
async fn no_key_is_offered_to_a_server_with_another_host_key() {
    let sshd = sshd("ed25519", &["LogLevel=DEBUG"]);
    let check =
        AccessCheck::Login { node: NODE, at: vec![sshd.at], host_key: HostKey([0; 32]), user: "root".into() };
    let result = check_access(check, Identity::generate().unwrap().key()).await;
    assert_eq!(result, AccessResult::Login { node: NODE, result: None });
    assert!(!std::fs::read_to_string(sshd.files.path().join("log")).unwrap().contains("userauth"));
}

#[needs("sshd", "ssh-keygen")]
#[tokio::test]
async fn a_real_sshd_with_nothing_in_common_shows_nothing() {
    let rsa = sshd("rsa", &[]);
    assert_eq!(host_key(&[rsa.at]).await, None);
    let other = sshd("ed25519", &["KexAlgorithms=ecdh-sha2-nistp256"]);
    assert_eq!(host_key(&[other.at]).await, None);
    let narrow = sshd("ed25519", &["Ciphers=aes256-ctr", "MACs=hmac-sha2-512"]);
    assert_eq!(host_key(&[narrow.at]).await.unwrap().to_string(), narrow.fingerprint);
}

/// A server that sends `bytes` to every client and then waits.
async fn saying(bytes: Vec<u8>) -> SocketAddr {
    let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let bytes = bytes.clone();
            tokio::spawn(async move {
                let _ = stream.write_all(&bytes).await;
                let mut sink = vec![0; 4_096];
                while stream.read(&mut sink).await.is_ok_and(|read| read > 0) {}
            });
        }
    });
    at
}

#[tokio::test]
async fn a_silent_or_endless_server_yields_no_key_within_the_deadline() {
    let begun = tokio::time::Instant::now();
    for bytes in [
        Vec::new(),
        b"SSH-2.0-x\r\n".to_vec(),
        vec![b'x'; 1 << 20],
        b"hello\r\n".repeat(10_000),
        [&b"SSH-2.0-x\r\n"[..], &[0xff; 64]].concat(),
        [&b"SSH-2.0-x\r\n"[..], &[0, 0, 0, 12, 4, 20, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]].concat(),
    ] {
        assert_eq!(host_key(&[saying(bytes).await]).await, None);
    }
    assert!(begun.elapsed() < Duration::from_secs(25), "{:?}", begun.elapsed());
}

async fn front(at: SocketAddr, question: Question) -> Front {
    let endpoint: stead_proto::id::Name = "www".parse().unwrap();
    let holder = (NODE, Epoch { plan: 3, rank: 1 });
    match run_check(ExternalCheck::Front { endpoint, holder, at, question }).await {
        ExternalCheckResult::Front { holder: seen, port, shown, .. }
            if (seen, port) == (holder, at.port()) =>
        {
            shown
        }
        other @ (ExternalCheckResult::Ssh { .. }
        | ExternalCheckResult::Front { .. }
        | ExternalCheckResult::Peer { .. }) => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn only_a_whole_status_line_can_be_the_wrong_answer() {
    let expect = StatusRange { from: 200, to: 299 };
    let page = Question::Page { path: "/".into(), host: None, expect };
    for (said, seen) in [
        (&b"HTTP/1.1 204 No Content\r\n\r\n"[..], Front::AsExpected),
        (b"HTTP/1.1 404 Not Found\r\n\r\n", Front::Other("status 404, expected 200 to 299".into())),
        (b"HTTP/1.1 50", Front::Nothing),
        (b"", Front::Nothing),
        (b"mine!\n", Front::Other("the answer is not HTTP: is this the right port?".into())),
    ] {
        let at = saying(said.to_vec()).await;
        assert_eq!(front(at, page.clone()).await, seen, "{}", String::from_utf8_lossy(said));
    }
}

#[tokio::test]
async fn a_closed_port_is_distinguished_from_a_silent_one() {
    let (_socket, nobody) = closed_port();
    let certificate = Question::Certificate { name: "www.example.org".into() };
    assert_eq!(front(nobody, Question::Open).await, Front::Closed);
    assert_eq!(front(nobody, certificate.clone()).await, Front::Closed);
    let somebody = saying(b"220 mail.example.org\r\n".to_vec()).await;
    assert_eq!(front(somebody, Question::Open).await, Front::AsExpected);
    assert_eq!(front(somebody, certificate).await, Front::Nothing, "it speaks no TLS");
}
