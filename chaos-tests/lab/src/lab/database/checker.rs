//! Clients that write and read through the relays of all servers, and the check of what they were told.
//!
//! Like a pool, each tests its session before a query, and replaces it if that fails.
//!
//! A write that fails or gets no answer may or may not be committed. Every other one must be.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::ensure;
use stead_deploy::lab::namespace::Namespace;
use stead_node::features::database::Session;
use tokio::time::{sleep, timeout};

use super::DatabaseLab;
use super::engine::{Dialect, dialect};

/// Longer than a relay holds a new session.
const ANSWER_WITHIN: Duration = Duration::from_secs(12);
const PAUSE: Duration = Duration::from_millis(10);

/// A client's number, and the number of one of its writes.
type Entry = (usize, u64);

#[derive(Debug, Default)]
struct Observed {
    /// In the order of their answers.
    acknowledged: Vec<Write>,
    read: BTreeSet<Entry>,
    /// When a query failed in a session that was new, or had just passed its test.
    errors: Vec<(Instant, String)>,
}

#[derive(Debug)]
struct Write {
    entry: Entry,
    /// That of the primary. It is higher for each new one.
    timeline: u64,
    sent: Instant,
    answered: Instant,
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
            let (network, dialect, programs) =
                (server.network.try_clone()?, dialect(&lab.installation), server.programs.clone());
            let (observed, ends) = (checker.observed.clone(), checker.ends.clone());
            checker.threads.push(thread::spawn(move || {
                run_client(&network, client, dialect, &programs, &observed, &ends)
            }));
        }
        Ok(checker)
    }

    /// When the first write that one of `clients` sent after `since` was acknowledged.
    #[must_use]
    pub fn first_write(&self, clients: &[usize], since: Instant) -> Option<Instant> {
        let observed = self.observed.lock().unwrap_or_else(PoisonError::into_inner);
        let later = observed.acknowledged.iter().rev().take_while(|commit| commit.answered > since);
        later
            .filter(|commit| clients.contains(&commit.entry.0) && commit.sent > since)
            .map(|commit| commit.answered)
            .min()
    }

    pub fn until_all_write(&self, lab: &mut DatabaseLab) -> anyhow::Result<()> {
        let now = Instant::now();
        lab.until("all clients write", |_| {
            Ok((0..3).all(|client| self.first_write(&[client], now).is_some()).then_some(()))
        })
    }

    /// The longest time after `since` in which no write of one of `clients` was acknowledged.
    #[must_use]
    pub fn longest_pause(&self, clients: &[usize], since: Instant) -> Duration {
        let observed = self.observed.lock().unwrap_or_else(PoisonError::into_inner);
        let later = observed
            .acknowledged
            .iter()
            .filter(|commit| commit.answered > since && clients.contains(&commit.entry.0));
        let times: Vec<Instant> = std::iter::once(since).chain(later.map(|commit| commit.answered)).collect();
        times.iter().zip(times.iter().skip(1)).map(|(one, next)| *next - *one).max().unwrap_or_default()
    }

    /// The errors that an application behind such a pool would have seen.
    #[must_use]
    pub fn errors(&self, since: Instant) -> Vec<String> {
        let observed = self.observed.lock().unwrap_or_else(PoisonError::into_inner);
        observed.errors.iter().filter(|(at, _)| *at > since).map(|(_, text)| text.clone()).collect()
    }

    /// Stops the clients. Checks that the primary and the copy have each acknowledged or read entry exactly once,
    /// and that no primary acknowledged a write that was sent after a later one had acknowledged any. Returns the number of acknowledged ones.
    pub fn finish(mut self, lab: &mut DatabaseLab) -> anyhow::Result<usize> {
        self.ends.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        let rows = |lab: &mut DatabaseLab, i| lab.sql(i, dialect(&lab.installation).all);
        let [primary, copy] = lab.until_protected()?;
        let all = lab.until("the copy equals the primary", |lab| {
            let all = rows(lab, primary)?;
            Ok((all == rows(lab, copy)?).then_some(all))
        })?;
        let stored: BTreeSet<Entry> = entries(&all).collect();
        ensure!(stored.len() == all.lines().count(), "an entry is stored twice");
        let observed = self.observed.lock().unwrap_or_else(PoisonError::into_inner);
        let lost: Vec<&Entry> = observed
            .acknowledged
            .iter()
            .map(|commit| &commit.entry)
            .filter(|entry| !stored.contains(entry))
            .collect();
        ensure!(lost.is_empty(), "acknowledged commits are lost: {lost:?}\n{}", lab.mesh.logs());
        let vanished: Vec<&Entry> = observed.read.difference(&stored).collect();
        ensure!(vanished.is_empty(), "commits that were read are lost: {vanished:?}\n{}", lab.mesh.logs());
        let mut newest: Option<&Write> = None;
        for write in &observed.acknowledged {
            let later = newest.filter(|first| first.timeline > write.timeline && first.answered < write.sent);
            ensure!(later.is_none(), "two primaries have acknowledged: {later:?}, then {write:?}");
            newest = newest.filter(|first| first.timeline >= write.timeline).or(Some(write));
        }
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
    client: usize,
    dialect: &Dialect,
    programs: &str,
    observed: &Mutex<Observed>,
    ends: &AtomicBool,
) -> anyhow::Result<()> {
    let observed = || observed.lock().unwrap_or_else(PoisonError::into_inner);
    let mut pooled: Option<Session> = None;
    let ask = async |session: &mut Session, sql: &str| {
        anyhow::Ok(timeout(ANSWER_WITHIN, session.query(sql)).await??)
    };
    let mut query = async |sql: &str| {
        let mut session = pooled.take();
        if let Some(old) = &mut session
            && ask(old, "select 1").await.is_err()
        {
            session = None;
        }
        let mut session = session.or_else(|| (dialect.connect)(programs))?;
        let rows = ask(&mut session, sql).await;
        match &rows {
            Ok(_) => pooled = Some(session),
            Err(error) => observed().errors.push((Instant::now(), error.to_string())),
        }
        rows.ok()
    };
    let mut all_sessions = async || {
        for number in (0..).take_while(|_| !ends.load(Ordering::Relaxed)) {
            let rows = query(dialect.newest).await.unwrap_or_default();
            observed().read.extend(entries(&rows));
            let insert = format!("insert into entries values ({client}, {number}) {}", dialect.timeline);
            let sent = Instant::now();
            if let Some(timeline) = query(&insert).await {
                let (entry, timeline) = ((client, number), timeline.parse()?);
                let mut observed = observed();
                observed.acknowledged.push(Write { entry, timeline, sent, answered: Instant::now() });
            }
            sleep(PAUSE).await;
        }
        Ok(())
    };
    network.run(|| {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(all_sessions())
    })?
}

fn entries(rows: &str) -> impl Iterator<Item = Entry> {
    rows.lines()
        .filter_map(|row| row.split_once('|'))
        .filter_map(|(client, number)| client.parse().ok().zip(number.parse().ok()))
}
