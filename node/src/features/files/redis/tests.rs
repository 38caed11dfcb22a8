//! A real Redis, which listens only on a socket in its own directory or on loopback. Killing it stands for a power cut.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use stead_proto::features::files::unsaved::{SaveObstacle, Transfer};
use stead_test_attribute::needs;

use super::connection::Connection;
use super::logins::Logins;
use super::process::Process;
use super::saver::{Pace, Saver};
use crate::features::jobs::CommandLine;

const PACE: Pace = Pace { look_every: Duration::from_secs(1), transfer: Transfer::Changes };

#[needs("redis-server")]
#[test]
fn a_key_survives_a_kill_after_one_round_however_redis_is_locked() {
    for (settings, login) in [
        ("", "PING"),
        ("requirepass \"a b\"", "AUTH \"a b\""),
        ("user default off\nuser shop on >secret ~* +@all", "AUTH shop secret"),
        ("rename-command CONFIG \"\"\nrename-command BGSAVE keep\nrename-command INFO tell", "PING"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let mut redis = Redis::start(directory.path(), settings);
        let mut saver = redis.saver();
        assert_eq!(redis.ask(&[login, "INCR orders"]), ":1");

        assert!(round(&mut saver), "{settings}");
        assert!(!round(&mut saver), "without a change, nothing is saved");
        assert_eq!(saver.saved().unwrap().obstacle, None);

        drop(redis);
        assert_eq!(Redis::start(directory.path(), settings).ask(&[login, "INCR orders"]), ":2");
    }
}

#[needs("redis-server")]
#[test]
fn a_redis_without_a_socket_is_reached_on_its_port() {
    let directory = tempfile::tempdir().unwrap();
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let mut redis = Redis::start(directory.path(), &format!("bind 127.0.0.1\nport {port}"));
    redis.ask(&["INCR orders"]);
    fs::remove_file(directory.path().join("socket")).unwrap();

    assert!(round(&mut redis.saver()));
    assert!(Process::all().contains(&redis.process()) && redis.process().is_in(directory.path()));
}

#[needs("redis-server")]
#[test]
fn a_cache_and_a_redis_with_a_log_get_no_dump() {
    for settings in ["save \"\"", "save \"\"\nrename-command CONFIG \"\"", "appendonly yes"] {
        let directory = tempfile::tempdir().unwrap();
        let mut redis = Redis::start(directory.path(), settings);
        let mut saver = redis.saver();
        redis.ask(&["INCR orders"]);

        assert!(!round(&mut saver) && saver.saved().is_none(), "{settings}");
        assert!(!directory.path().join("dump.rdb").exists());
    }
}

#[needs("redis-server")]
#[test]
fn a_log_that_the_next_start_would_ignore_does_not_count() {
    let directory = tempfile::tempdir().unwrap();
    let mut redis = Redis::start(directory.path(), "");
    let mut saver = redis.saver();
    redis.ask(&["CONFIG SET appendonly yes", "INCR orders"]);
    let end = Instant::now() + Duration::from_secs(60);
    while !round(&mut saver) {
        assert!(Instant::now() < end, "no dump is made");
    }

    drop(redis);
    assert_eq!(Redis::start(directory.path(), "").ask(&["INCR orders"]), ":2");
}

#[needs("redis-server")]
#[test]
fn with_an_unknown_password_the_loss_counts_from_the_last_save() {
    let directory = tempfile::tempdir().unwrap();
    let mut redis = Redis::start(directory.path(), "");
    redis.ask(&["SAVE"]);
    let saved_at = Instant::now();
    redis.ask(&["CONFIG SET requirepass unknown", "INCR orders"]);
    let mut saver = redis.saver();

    assert!(!round(&mut saver));
    let later = Instant::now() + Duration::from_secs(113);
    assert!(saver.saved().unwrap().bound(later) >= later - saved_at);
    assert!(matches!(Connection::open(redis.process(), &Logins::default()), Err(SaveObstacle::Refused)));
}

#[needs("redis-server")]
#[test]
fn a_link_in_the_place_of_its_socket_gets_no_request() {
    let directory = tempfile::tempdir().unwrap();
    let redis = Redis::start(directory.path(), "requirepass secret");
    let other = std::os::unix::net::UnixListener::bind(directory.path().join("other")).unwrap();
    fs::remove_file(directory.path().join("socket")).unwrap();
    std::os::unix::fs::symlink("other", directory.path().join("socket")).unwrap();

    assert!(!round(&mut redis.saver()));
    assert_eq!(BufReader::new(other.accept().unwrap().0).lines().count(), 0);
}

fn round(saver: &mut Saver) -> bool {
    saver.look(PACE);
    saver.save_if_due(PACE)
}

/// It is killed when it is dropped.
struct Redis {
    child: Child,
    socket: BufReader<UnixStream>,
    words: Vec<String>,
}

impl Redis {
    fn start(directory: &Path, settings: &str) -> Self {
        let file = directory.join("redis.conf");
        fs::write(&file, format!("port 0\nunixsocket socket\n{settings}\n")).unwrap();
        let mut command = Command::new("redis-server");
        let mut child = command.arg(&file).current_dir(directory).stdout(Stdio::piped()).spawn().unwrap();
        let log = BufReader::new(child.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
        let log = Vec::from_iter(log.take_while(|line| !line.to_lowercase().contains("ready to accept")));
        let mut rest = child.stdout.take().unwrap();
        std::thread::spawn(move || std::io::copy(&mut rest, &mut std::io::sink()));
        let socket = UnixStream::connect(directory.join("socket")).unwrap_or_else(|_| panic!("{log:#?}"));
        let words = vec!["redis-server".into(), file.display().to_string()];
        Self { child, socket: BufReader::new(socket), words }
    }

    fn process(&self) -> Process {
        Process { id: self.child.id().try_into().unwrap() }
    }

    fn saver(&self) -> Saver {
        Saver::new(self.process(), CommandLine { words: self.words.clone(), ..CommandLine::default() })
    }

    /// Returns the last answer.
    fn ask(&mut self, commands: &[&str]) -> String {
        let mut answer = String::new();
        for command in commands {
            self.socket.get_mut().write_all(format!("{command}\r\n").as_bytes()).unwrap();
            answer = (&mut self.socket).lines().next().unwrap().unwrap();
            assert!(!answer.starts_with('-'), "{command}: {answer}");
        }
        answer
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}
