//! Measures the latency and throughput of small writes that are durable on a majority.
//!
//! **Invariant.** A client runs on its server's host and has one write in flight. Only acknowledged writes
//! count: the first error ends the measurement.

use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::namespace::Namespace;
use stead_node::base::identity::Identity;
use stead_proto::admin::Answer;
use stead_proto::command::Outcome;
use stead_proto::order::Act;
use stead_proto::roster::OperatorRole;

/// Uncounted writes per client, to open connections and warm caches.
const WARMING_UP: u32 = 10;

/// Writes something small and returns once it is acknowledged.
pub type Write = Box<dyn FnMut() -> anyhow::Result<()> + Send>;

pub struct Client {
    pub host: Namespace,
    pub write: Write,
}

#[derive(Clone, Debug)]
pub struct Written {
    /// How long each acknowledged write took.
    pub took: Vec<Duration>,
    /// The duration of the measurement.
    pub within: Duration,
}

impl Written {
    /// Acknowledged writes a second.
    #[must_use]
    pub fn per_s(&self) -> f64 {
        f64::from(u32::try_from(self.took.len()).unwrap_or(u32::MAX)) / self.within.as_secs_f64()
    }
}

/// Runs all clients for `time`, starting together.
///
/// # Errors
/// If a write is not acknowledged.
pub fn measure(clients: Vec<Client>, time: Duration) -> anyhow::Result<Written> {
    let together = Barrier::new(clients.len());
    let work = |Client { host, mut write }: Client| {
        host.run(|| {
            let warm = (0..WARMING_UP).try_for_each(|_| write());
            together.wait();
            warm?;
            keep_writing(&mut write, time)
        })?
    };
    let written: Vec<Written> = thread::scope(|scope| {
        let threads: Vec<_> = clients.into_iter().map(|client| scope.spawn(|| work(client))).collect();
        let ended =
            threads.into_iter().map(|thread| thread.join().map_err(|_| anyhow!("a client panicked"))?);
        ended.collect::<anyhow::Result<_>>()
    })?;
    let within = written.iter().map(|one| one.within).max().context("there are no clients")?;
    Ok(Written { took: written.into_iter().flat_map(|one| one.took).collect(), within })
}

fn keep_writing(write: &mut Write, time: Duration) -> anyhow::Result<Written> {
    let (begun, mut took) = (Instant::now(), Vec::new());
    while begun.elapsed() < time {
        let asked = Instant::now();
        write()?;
        took.push(asked.elapsed());
    }
    Ok(Written { took, within: begun.elapsed() })
}

/// Creates operators with separate keys, spread over the servers starting at the leader. Each repeats a
/// command without effect: an `undrain` of a node that is not drained.
///
/// # Errors
/// If there is no leader, or an operator cannot be added.
pub fn operators(stage: &LabMesh, count: usize) -> anyhow::Result<Vec<Client>> {
    let leader = stage.leader().context("there is no leader")?;
    let director = stage.operator_handle();
    let client = |number: usize| -> anyhow::Result<Client> {
        let at = (leader + number) % stage.players.len();
        let player = stage.player(at)?;
        let (node, host) = (player.id, stage.lab.namespace(player.place)?.try_clone()?);
        let identity = Identity::generate()?;
        let key = identity.key().public();
        let name = format!("writer-{}-{number}", &key.to_string()[..8]).parse()?;
        acknowledged(director.order(leader, Act::SetOperator { key, name, role: OperatorRole::Caretaker })?)?;
        let own = director.with_operator_key(identity);
        let write = move || acknowledged(own.order(at, Act::Drain { node, drained: false })?);
        Ok(Client { host, write: Box::new(write) })
    };
    (0..count).map(client).collect()
}

fn acknowledged(answer: Answer) -> anyhow::Result<()> {
    ensure!(
        matches!(answer, Answer::Committed { outcome: Outcome::Done, .. }),
        "not acknowledged: {answer:?}"
    );
    Ok(())
}
