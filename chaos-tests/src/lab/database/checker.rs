//! Clients that write and read through the relays of all servers, and the check of what they were told.
//!
//! A write that fails or gets no answer may or may not be committed. Every other one must be.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::ensure;
use stead_deploy::lab::namespace::Namespace;
use stead_proto::site::database::Engine;
use tokio::time::{sleep, timeout};

use super::DatabaseLab;
use super::engine::{connect, dialect};

/// Longer than a relay holds a new session.
const ANSWER_WITHIN: Duration = Duration::from_secs(12);
const PAUSE: Duration = Duration::from_millis(10);

/// A client's number, and the number of one of its writes.
type Entry = (usize, u64);

#[derive(Debug, Default)]
struct Observed {
    /// With the times at which the write was sent and acknowledged.
    acknowledged: Vec<(Entry, Instant, Instant)>,
    read: BTreeSet<Entry>,
}

#[derive(Debug)]
pub struct Checker {
    observed: Arc<Mutex<Observed>>,
    ends: Arc<AtomicBool>,
    threads: Vec<JoinHandle<anyhow::Result<()>>>,
}

impl Checker {
    pub fn start(lab: &DatabaseLab) -> anyhow::Result<Self> {
        let mut checker = Self { observed: Arc::default(), ends: Arc::default(), threads: Vec::new() };
        for (client, server) in lab.servers.iter().enumerate() {
            let (network, engine, programs) =
                (server.network.try_clone()?, lab.engine, server.programs.clone());
            let (observed, ends) = (checker.observed.clone(), checker.ends.clone());
            checker.threads.push(thread::spawn(move || {
                run_client(&network, (client, engine, &programs), &observed, &ends)
            }));
        }
        Ok(checker)
    }

    /// When the first write that one of `clients` sent after `since` was acknowledged.
    #[must_use]
    pub fn first_write(&self, clients: &[usize], since: Instant) -> Option<Instant> {
        let observed = self.observed.lock().unwrap_or_else(PoisonError::into_inner);
        let later = observed.acknowledged.iter().rev().take_while(|(.., at)| *at > since);
        later
            .filter(|((client, _), sent, _)| clients.contains(client) && *sent > since)
            .map(|(.., at)| *at)
            .min()
    }

    /// The longest time after `since` in which no write was acknowledged.
    #[must_use]
    pub fn longest_pause(&self, since: Instant) -> Duration {
        let observed = self.observed.lock().unwrap_or_else(PoisonError::into_inner);
        let later = observed.acknowledged.iter().map(|(.., at)| *at).filter(|at| *at > since);
        let times: Vec<Instant> = std::iter::once(since).chain(later).collect();
        times.iter().zip(times.iter().skip(1)).map(|(one, next)| *next - *one).max().unwrap_or_default()
    }

    /// Stops the clients. Checks that the primary and the copy have each acknowledged or read entry exactly once.
    /// Returns the number of acknowledged ones.
    pub fn finish(mut self, lab: &mut DatabaseLab) -> anyhow::Result<usize> {
        self.ends.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        let rows = |lab: &mut DatabaseLab, i| lab.sql(i, dialect(lab.engine).all);
        let [primary, copy] = lab.until_protected()?;
        let all = lab.until("the copy equals the primary", |lab| {
            let all = rows(lab, primary)?;
            Ok((all == rows(lab, copy)?).then_some(all))
        })?;
        let stored: BTreeSet<Entry> = entries(&all).collect();
        ensure!(stored.len() == all.lines().count(), "an entry is stored twice");
        let observed = self.observed.lock().unwrap_or_else(PoisonError::into_inner);
        let lost: Vec<&Entry> =
            observed.acknowledged.iter().map(|(entry, ..)| entry).filter(|it| !stored.contains(it)).collect();
        ensure!(lost.is_empty(), "acknowledged commits are lost: {lost:?}\n{}", lab.mesh.logs());
        let vanished: Vec<&Entry> = observed.read.difference(&stored).collect();
        ensure!(vanished.is_empty(), "commits that were read are lost: {vanished:?}\n{}", lab.mesh.logs());
        Ok(observed.acknowledged.len())
    }
}

impl Drop for Checker {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
    }
}

fn run_client(
    network: &Namespace,
    (client, engine, programs): (usize, Engine, &str),
    observed: &Mutex<Observed>,
    ends: &AtomicBool,
) -> anyhow::Result<()> {
    let observed = || observed.lock().unwrap_or_else(PoisonError::into_inner);
    let mut numbers = 0..;
    let mut one_session = async || {
        let mut session = connect(engine, programs)?;
        while !ends.load(Ordering::Relaxed) {
            let rows = timeout(ANSWER_WITHIN, session.query(dialect(engine).newest)).await.ok()?.ok()?;
            observed().read.extend(entries(&rows));
            let (number, sent) = (numbers.next()?, Instant::now());
            let insert = format!("insert into entries values ({client}, {number})");
            timeout(ANSWER_WITHIN, session.query(&insert)).await.ok()?.ok()?;
            observed().acknowledged.push(((client, number), sent, Instant::now()));
            sleep(PAUSE).await;
        }
        Some(())
    };
    let mut all_sessions = async || {
        while !ends.load(Ordering::Relaxed) && one_session().await.is_none() {
            sleep(PAUSE).await;
        }
    };
    network.run(|| {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(all_sessions());
        Ok(())
    })?
}

fn entries(rows: &str) -> impl Iterator<Item = Entry> {
    rows.lines()
        .filter_map(|row| row.split_once('|'))
        .filter_map(|(client, number)| client.parse().ok().zip(number.parse().ok()))
}
