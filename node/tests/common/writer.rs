//! A writer process that prints each acknowledged write, and a check that the store contains them all.
//!
//! The writer is the test program itself, started again with a directory in its environment.

use super::alone::{Alone, secret};
use futures_util::future::{BoxFuture, FutureExt as _, ready};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};
use stead_node::base::clock::MachineClock;
use stead_node::consensus::{
    Compaction, Consensus, ConsensusError, RaftClient, RaftClientError, Replica, ReplicaError, Role,
    Settings, Timing,
};
use stead_node::storage::Create;
use stead_proto::id::ClusterId;

const DIR: &str = "STEAD_WRITER_DIR";
const TIMEOUT: Duration = Duration::from_secs(20);

struct NoPeers;
impl RaftClient for NoPeers {
    fn call(&self, _: u64, _: Vec<u8>, _: Duration) -> BoxFuture<'_, Result<Vec<u8>, RaftClientError>> {
        ready(Err(RaftClientError::Unreachable("no peers".into()))).boxed()
    }
}

/// Records the number of each command, and checks its padding.
#[derive(Clone, Default)]
struct Numbers(Arc<Mutex<Vec<u64>>>);

impl Numbers {
    fn all(&self) -> Vec<u64> {
        self.0.lock().unwrap().clone()
    }
}

/// A number with padding derived from it. Some commands fit in one record part; others need several.
fn command(number: u64) -> Vec<u8> {
    let mut bytes = number.to_le_bytes().to_vec();
    let filling = usize::try_from(number * 37 % 5_000).unwrap();
    bytes.resize(8 + filling, u8::try_from(number % 251).unwrap());
    bytes
}

impl Replica for Numbers {
    fn apply(&mut self, _index: u64, bytes: &[u8]) -> Vec<u8> {
        let number = u64::from_le_bytes(bytes[..8].try_into().unwrap());
        assert_eq!(bytes, command(number), "the command is not what was proposed");
        self.0.lock().unwrap().push(number);
        Vec::new()
    }
    fn snapshot(&self) -> Vec<u8> {
        serde_json::to_vec(&self.all()).unwrap()
    }
    fn restore(&mut self, _index: u64, bytes: &[u8]) -> Result<(), ReplicaError> {
        *self.0.lock().unwrap() = serde_json::from_slice(bytes).map_err(|_| ReplicaError::OtherMesh)?;
        Ok(())
    }
}

async fn lead(dir: &Path, create: Create) -> Result<(Consensus, Numbers), ConsensusError> {
    let numbers = Numbers::default();
    let timing =
        Timing { heartbeat: Duration::from_millis(20), election_timeout: Duration::from_millis(100) };
    let compaction = Compaction { entries: 64, keep: 16, ..Compaction::default() };
    let settings = Settings {
        dir: dir.to_path_buf(),
        cluster: ClusterId([7; 32]),
        me: 1,
        create,
        timing,
        compaction,
        key: Arc::new(secret()),
        electors: Arc::new(Alone),
        clock: Arc::new(MachineClock),
    };
    let consensus = Consensus::open(settings, numbers.clone(), NoPeers).await?;
    consensus.initialize([1].into()).await.unwrap();
    consensus.campaign(0).await.unwrap();
    let mut changes = consensus.changes();
    let leads = changes.wait_for(|status| {
        status.role == Role::Leader && status.applied == status.last_log.map(|last| last.1)
    });
    drop(tokio::time::timeout(TIMEOUT, leads).await.expect("elected in time").unwrap());
    Ok((consensus, numbers))
}

/// Writes and reports each acknowledgement, `count` times or until it is killed.
pub(crate) async fn write(dir: &Path, count: u64, mut report: impl FnMut(String)) {
    let (consensus, numbers) = lead(dir, Create::IfAbsent).await.unwrap();
    let first = numbers.all().last().map_or(1, |last| last + 1);
    for number in first..first + count {
        consensus.propose(command(number), TIMEOUT).await.unwrap();
        report(format!("ack {number}"));
        if number % 5 == 0 {
            consensus.meta_put("number", &number.to_le_bytes()).await.unwrap();
            report(format!("meta {number}"));
        }
    }
    consensus.shutdown().await.unwrap();
}

/// Acts as the writer process if the environment names a directory. Otherwise tests the same code without a
/// kill.
#[tokio::test(flavor = "multi_thread")]
async fn a_writer_reports_only_what_is_there_afterwards() {
    if let Some(dir) = std::env::var_os(DIR) {
        let mut stdout = std::io::stdout();
        write(Path::new(&dir), u64::MAX / 2, |line| {
            writeln!(stdout, "{line}").unwrap();
            stdout.flush().unwrap();
        })
        .await;
    }
    let dir = tempfile::tempdir().unwrap();
    let at = dir.path().join("store");
    let mut acknowledged = Acknowledged::default();
    write(&at, 12, |line| acknowledged.note(&line)).await;
    acknowledged.verify(&at).await;
    assert_eq!(acknowledged.numbers.len(), 12);
}

/// The writes that were acknowledged as durable.
#[derive(Clone, Default)]
pub(crate) struct Acknowledged {
    pub(crate) numbers: BTreeSet<u64>,
    meta: u64,
}

impl Acknowledged {
    pub(crate) fn note(&mut self, line: &str) {
        let mut words = line.split(' ');
        match (words.next(), words.next().and_then(|number| number.parse().ok())) {
            (Some("ack"), Some(number)) => drop(self.numbers.insert(number)),
            (Some("meta"), Some(number)) => self.meta = number,
            _ => {}
        }
    }

    /// Panics unless the store at `dir` contains them all.
    pub(crate) async fn verify(&self, dir: &Path) {
        if let Err(lost) = self.lost(dir).await {
            panic!("{lost}");
        }
    }

    /// Returns an error that describes what the store at `dir` has lost.
    pub(crate) async fn lost(&self, dir: &Path) -> Result<(), String> {
        let (consensus, numbers) = lead(dir, Create::Never).await.map_err(|error| error.to_string())?;
        let there = numbers.all();
        let meta = consensus.meta_get("number").map_err(|error| error.to_string())?;
        let meta = meta.map_or(0, |bytes| u64::from_le_bytes(bytes.try_into().unwrap()));
        consensus.shutdown().await.unwrap();

        if !there.iter().copied().eq((1..).take(there.len())) {
            return Err(format!("entries are missing, repeated or out of order: {there:?}"));
        }
        let (last, found) = (self.numbers.last().copied().unwrap_or(0), there.last().copied().unwrap_or(0));
        if found < last {
            return Err(format!("{last} was acknowledged, but the last stored entry is {found}"));
        }
        if meta < self.meta {
            return Err(format!("the local metadata went back from {} to {meta}", self.meta));
        }
        Ok(())
    }
}

/// A running writer process.
pub(crate) struct Writer {
    process: Child,
    acknowledged: Arc<Mutex<Acknowledged>>,
    reader: JoinHandle<()>,
}

impl Writer {
    /// Continues writing to the store at `dir`. `preload` is a library for `LD_PRELOAD`.
    pub(crate) fn start(dir: &Path, acknowledged: Acknowledged, preload: Option<&Path>) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "writer::a_writer_reports_only_what_is_there_afterwards", "--nocapture"]);
        command.env(DIR, dir).stdout(Stdio::piped()).stderr(Stdio::piped());
        if let Some(preload) = preload {
            command.env("LD_PRELOAD", preload);
        }
        let mut process = command.spawn().unwrap();
        let mut stdout = BufReader::new(process.stdout.take().unwrap());
        let acknowledged = Arc::new(Mutex::new(acknowledged));
        let noted = acknowledged.clone();
        let reader = std::thread::spawn(move || {
            let mut line = String::new();
            while stdout.read_line(&mut line).is_ok_and(|bytes| bytes > 0) {
                // A line that the kill cut short acknowledges nothing.
                if let Some(whole) = line.strip_suffix('\n') {
                    noted.lock().unwrap().note(whole);
                }
                line.clear();
            }
        });
        Self { process, acknowledged, reader }
    }

    #[allow(dead_code, reason = "the kill tests need only the final value")]
    pub(crate) fn acknowledged(&self) -> Acknowledged {
        self.acknowledged.lock().unwrap().clone()
    }

    /// Kills the writer and returns all acknowledged writes.
    pub(crate) fn kill(mut self) -> Acknowledged {
        let ended = self.process.try_wait().unwrap();
        self.process.kill().unwrap();
        let output = self.process.wait_with_output().unwrap();
        assert!(
            ended.is_none(),
            "the writer exited before the kill: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        self.reader.join().unwrap();
        self.acknowledged.lock().unwrap().clone()
    }
}

/// SplitMix64.
pub(crate) struct Dice(u64);

impl Dice {
    /// Seeded by `STEAD_SEED`, or by the time.
    pub(crate) fn new() -> Self {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
        let seed = std::env::var("STEAD_SEED").ok().and_then(|seed| seed.parse().ok());
        let seed = seed.unwrap_or(now.as_secs());
        println!("STEAD_SEED={seed}");
        Self(seed)
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (z ^ (z >> 31)) % bound
    }
}

/// The number of rounds from the environment `variable`, or `otherwise`.
pub(crate) fn rounds(variable: &str, otherwise: u64) -> u64 {
    std::env::var(variable).ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(otherwise)
}
