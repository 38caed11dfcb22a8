//! One run with a directory. Names and contents are numbers, and no content is written twice.

use std::collections::{BTreeMap, BTreeSet};

use stead_proto::features::files::brake::Losses;
use stead_proto::features::files::{Content, Entry, Merge};

use super::{Defect, count, node};
use crate::rng::Rng;

const FILES: u64 = 30;
const FEW: usize = 10;
const STEPS: u64 = 600;
/// A conflict's loser is renamed to this plus its content.
const BESIDE: u64 = 1 << 32;

#[derive(Clone, Default)]
struct Server {
    disk: BTreeMap<u64, u64>,
    index: BTreeMap<u64, Entry>,
    trash: BTreeSet<u64>,
    lost: BTreeSet<u64>,
    /// By name: the contents that a rejection has taken out of the index, to be fetched again.
    forgotten: BTreeMap<u64, u64>,
    is_held: bool,
}

struct World {
    defect: Option<Defect>,
    unix_ms: u64,
    servers: Vec<Server>,
    /// The contents that no user has given up on purpose.
    wanted: BTreeSet<u64>,
}

/// Returns the number of mistakes that were held.
///
/// # Errors
/// Why the run fails.
pub fn run(seed: u64, defect: Option<Defect>) -> Result<u64, String> {
    let (mut rng, mut held) = (Rng::new(seed), 0);
    let servers = vec![Server::default(); 2 + rng.place(2)];
    let mut world = World { defect, unix_ms: FILES, servers, wanted: (0..FILES).collect() };
    world.servers[0].disk = (0..FILES).map(|name| (name, name)).collect();
    world.settle()?;
    for _ in 0..STEPS {
        world.unix_ms += 1;
        let (at, other) = (rng.place(world.servers.len()), rng.place(world.servers.len()));
        let (name, content) = (rng.below(FILES), world.unix_ms);
        match rng.below(100) {
            0..20 => world.change(at, name, Some(content)),
            20..22 => world.change(at, name, None),
            22..55 => held += u64::from(world.scan(at, Decision::None)),
            55..95 => world.pull(at, other)?,
            95 => world.delete_all(at)?,
            96 => world.accept(at),
            _ => world.reject(at),
        }
        world.check_wanted()?;
    }
    world.settle().map(|()| held)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Decision {
    None,
    Accept,
}

impl World {
    fn change(&mut self, at: usize, name: u64, content: Option<u64>) {
        let Server { disk, index, forgotten, .. } = &mut self.servers[at];
        // The change also replaces what a mistake has removed there.
        let replaced = disk.remove(&name).into_iter().chain(index.get(&name).and_then(number));
        replaced.chain(forgotten.remove(&name)).for_each(|old| _ = self.wanted.remove(&old));
        disk.extend(content.map(|content| (name, content)));
        self.wanted.extend(content);
    }

    /// The mistake comes to a mesh at rest, so every file has a good copy.
    fn delete_all(&mut self, at: usize) -> Result<(), String> {
        self.settle()?;
        self.servers[at].disk.clear();
        Ok(())
    }

    fn accept(&mut self, at: usize) {
        let server = &self.servers[at];
        if server.is_held {
            let given_up = server.index.iter().filter(|(name, _)| !server.disk.contains_key(name));
            given_up.filter_map(|(_, entry)| number(entry)).for_each(|old| _ = self.wanted.remove(&old));
            self.scan(at, Decision::Accept);
        }
    }

    fn reject(&mut self, at: usize) {
        let server = &mut self.servers[at];
        if std::mem::take(&mut server.is_held) {
            for name in std::mem::take(&mut server.lost) {
                server
                    .forgotten
                    .extend(server.index.remove(&name).as_ref().and_then(number).map(|old| (name, old)));
            }
        }
    }

    /// Returns whether it begins to hold a change.
    fn scan(&mut self, at: usize, decision: Decision) -> bool {
        Vec::from_iter(self.servers[at].disk.keys().copied())
            .into_iter()
            .for_each(|name| self.refresh(at, name));
        let server = &self.servers[at];
        let known =
            || server.index.iter().filter(|(_, entry)| entry.content.is_some()).map(|(name, _)| *name);
        let (lost, was_held): (BTreeSet<u64>, _) =
            (known().filter(|name| !server.disk.contains_key(name)).collect(), server.is_held);
        let is_off = decision == Decision::Accept || self.defect == Some(Defect::NoBrake);
        let losses = if is_off {
            Losses::PassOn
        } else {
            Losses::judge(count(lost.len()), count(server.lost.len()), count(known().count()), was_held)
        };
        let before = std::mem::replace(&mut self.servers[at].lost, lost.clone());
        if losses == Losses::PassOn {
            // A mistake with few files counts as an ordinary deletion. They reach the other servers' trash.
            let rest = lost
                .iter()
                .filter(|_| lost.len() < FEW)
                .filter_map(|name| number(&self.servers[at].index[name]));
            rest.for_each(|old| _ = self.wanted.remove(&old));
            let confirmed = lost.into_iter().filter(|name| is_off || before.contains(name));
            confirmed.for_each(|name| self.refresh(at, name));
        }
        self.servers[at].is_held = losses == Losses::Hold;
        losses == Losses::Hold && !was_held
    }

    fn refresh(&mut self, at: usize, name: u64) {
        let server = &mut self.servers[at];
        let found = server.disk.get(&name).copied().map(content);
        let changed = Entry::changed(server.index.get(&name), found, node(at), self.unix_ms);
        server.index.extend(changed.map(|entry| (name, entry)));
        server.lost.remove(&name);
    }

    fn pull(&mut self, at: usize, from: usize) -> Result<(), String> {
        for (name, entry) in self.servers[from].index.clone() {
            if entry.merge(self.servers[at].index.get(&name), self.unix_ms) == Merge::Ignore {
                continue;
            }
            self.refresh(at, name);
            let is_readable =
                number(&entry).is_none_or(|content| self.servers[from].disk.get(&name) == Some(&content));
            let server = &mut self.servers[at];
            let (next, is_conflict) = match entry.merge(server.index.get(&name), self.unix_ms) {
                Merge::Note(next) => {
                    server.index.insert(name, next);
                    continue;
                }
                Merge::Take(next) if is_readable => (next, false),
                Merge::TakeBeside(next) if is_readable => {
                    (next, self.defect != Some(Defect::NothingSetAside))
                }
                Merge::Ignore | Merge::Repeat | Merge::Take(_) | Merge::TakeBeside(_) => continue,
            };
            let old = server.disk.remove(&name);
            server.disk.extend(old.filter(|_| is_conflict).map(|old| (BESIDE + old, old)));
            server.trash.extend(old.filter(|_| !is_conflict && self.defect != Some(Defect::NoHistory)));
            server.disk.extend(number(&next).map(|new| (name, new)));
            server.index.insert(name, next);
            if let Some(old) = old.filter(|old| !server.trash.contains(old) && !server.has(*old)) {
                return Err(format!("the content {old} has disappeared without a kept copy"));
            }
        }
        Ok(())
    }

    fn check_wanted(&self) -> Result<(), String> {
        let present =
            BTreeSet::from_iter(self.servers.iter().flat_map(|server| server.disk.values().copied()));
        self.wanted
            .difference(&present)
            .next()
            .map_or(Ok(()), |gone| Err(format!("no server serves the content {gone}")))
    }

    /// The operator rejects whatever is held, and the servers exchange everything.
    fn settle(&mut self) -> Result<(), String> {
        let all = 0..self.servers.len();
        for _ in 0..6 {
            self.unix_ms += 1;
            for at in all.clone() {
                self.scan(at, Decision::None);
                self.reject(at);
            }
            all.clone().try_for_each(|at| all.clone().try_for_each(|from| self.pull(at, from)))?;
        }
        let is_equal = self.servers.iter().all(|server| server.disk == self.servers[0].disk);
        self.check_wanted().and(is_equal.then_some(()).ok_or("no recovery: the servers differ".into()))
    }
}

impl Server {
    fn has(&self, content: u64) -> bool {
        self.disk.values().any(|stored| *stored == content)
    }
}

fn content(number: u64) -> Content {
    let mut hash = [0; 32];
    hash[..8].copy_from_slice(&number.to_be_bytes());
    Content { hash, bytes: number, mode: 0o644, modified_unix_ms: 0 }
}

fn number(entry: &Entry) -> Option<u64> {
    entry.content.map(|content| content.bytes)
}
