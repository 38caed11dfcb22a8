//! One run with a SQLite database. It is a set of rows, and no row is written twice.

use std::collections::{BTreeMap, BTreeSet};

use stead_proto::features::files::brake::{Contents, FileIdentity, LastingRows};
use stead_proto::features::files::sqlite::{Brake, Facts, Live, Origin, Silence, Step, Version};

use super::{Defect, count, node};
use crate::rng::Rng;

const TICK_MS: u64 = 500;
const TICKS: u64 = 600;
const FIRST_ROWS: u64 = 60;
/// The agent's own limits.
const SILENCE_LASTS_AFTER_MS: u64 = 10_000;
const CURRENT_FOR_MS: u64 = 60_000;
/// In a run without faults, the site moves so often.
const MOVE_EVERY_TICKS: u64 = 60;

type Rows = BTreeSet<u64>;

#[derive(Clone)]
struct Server {
    /// The application's file.
    live: Option<Rows>,
    file: FileIdentity,
    /// Whether a mistake has removed most of that file's rows.
    is_mistaken: bool,
    own: Option<(Version, Rows)>,
    /// The rows of all databases that were set aside, or are in the history.
    kept: Rows,
    brake: Brake,
    origin: Origin,
    changed_at: Option<u64>,
    current_at: Option<u64>,
    heard_at: BTreeMap<usize, u64>,
    /// The holder and its log index, as this server knows them.
    holder: (usize, u64),
    is_cut_off: bool,
}

struct World {
    rng: Rng,
    defect: Option<Defect>,
    has_faults: bool,
    now_ms: u64,
    servers: Vec<Server>,
    holder: (usize, u64),
    /// The rows that visitors have written, unless a mistake destroyed the only copy.
    written: Rows,
    held: u64,
}

/// Returns the number of mistakes that were held.
///
/// # Errors
/// Why the run fails.
pub fn run(seed: u64, defect: Option<Defect>) -> Result<u64, String> {
    let mut rng = Rng::new(seed);
    let server = Server {
        live: None,
        file: FileIdentity::Same,
        is_mistaken: false,
        own: None,
        kept: Rows::new(),
        brake: Brake::Off,
        origin: Origin::Visitors,
        changed_at: None,
        current_at: None,
        heard_at: BTreeMap::new(),
        holder: (0, 1),
        is_cut_off: false,
    };
    let (servers, has_faults, written) =
        (vec![server; 2 + rng.place(2)], rng.chance(750_000), (0..FIRST_ROWS).collect());
    let mut world =
        World { rng, defect, has_faults, now_ms: FIRST_ROWS, servers, holder: (0, 1), written, held: 0 };
    world.servers[0].live = Some(world.written.clone());
    world.settle()?;
    for tick in 0..TICKS {
        let at = world.rng.place(world.servers.len());
        if has_faults && world.rng.chance(80_000) {
            world.inject_fault(at);
        } else if !has_faults && tick % MOVE_EVERY_TICKS == 0 {
            world.move_to(at);
        }
        if let Some(live) = &mut world.servers[world.holder.0].live {
            live.insert(world.now_ms);
            world.written.insert(world.now_ms);
        }
        world.tick()?;
    }
    world.settle().map(|()| world.held)
}

impl World {
    fn move_to(&mut self, at: usize) {
        self.holder = (at, self.holder.1 + 1);
    }

    fn inject_fault(&mut self, at: usize) {
        let server = &mut self.servers[at];
        match self.rng.below(12) {
            0..3 => return self.move_to(at),
            3..5 => server.is_cut_off = true,
            5..8 => self.servers.iter_mut().for_each(|server| server.is_cut_off = false),
            8 => (server.origin, server.current_at, server.changed_at) = (Origin::Visitors, None, None),
            9 => server.live = None,
            // The file is made anew, or all its rows are deleted. In a small one, that would be everyday work.
            10 => {
                let is_small = server.own.as_ref().is_none_or(|(_, own)| count(own.len()) < FIRST_ROWS);
                server.file =
                    if is_small || self.rng.chance(500_000) { FileIdentity::Replaced } else { server.file };
                (server.live, server.is_mistaken) = (Some(Rows::new()), true);
            }
            _ if server.brake == Brake::Holds && self.rng.chance(300_000) => {
                let own = server.own.iter().filter(|_| self.defect != Some(Defect::NoHistory));
                server.kept.extend(own.flat_map(|(_, rows)| rows));
                (server.brake, server.is_mistaken) = (Brake::Released, false);
            }
            _ => server.reject(),
        }
        let all = self.all_rows();
        self.written.retain(|row| all.contains(row));
    }

    fn tick(&mut self) -> Result<(), String> {
        self.now_ms += TICK_MS;
        for at in 0..self.servers.len() {
            if !self.servers[at].is_cut_off && self.rng.chance(800_000) {
                self.servers[at].holder = self.holder;
            }
            if self.rng.chance(700_000) {
                self.round(at)?;
            }
        }
        Ok(())
    }

    /// What the agent's thread does between two pauses.
    fn round(&mut self, at: usize) -> Result<(), String> {
        let (now_ms, all) = (self.now_ms, 0..self.servers.len());
        let reaches = |other: &usize| !self.servers[at].is_cut_off && !self.servers[*other].is_cut_off;
        let (answering, silent): (Vec<usize>, Vec<usize>) =
            all.filter(|other| *other != at).partition(reaches);
        let offer = |other: &usize| Some((node(*other), self.servers[*other].own.clone()?));
        let offers = BTreeMap::from_iter(answering.iter().filter_map(offer));
        let server = &mut self.servers[at];
        server.heard_at.extend(answering.iter().map(|other| (*other, now_ms)));
        let (live, is_holder) = (server.state(), server.holder.0 == at);
        server.changed_at = (live == Live::Changed).then(|| server.changed_at.unwrap_or(now_ms));
        server.origin = if is_holder { Origin::Visitors } else { server.origin };
        self.held += u64::from(server.judge(self.defect));
        let is_recent =
            |other: &usize| server.heard_at.get(other).is_none_or(|at| now_ms - at < SILENCE_LASTS_AFTER_MS);
        let step = Facts {
            me: node(at),
            unix_ms: now_ms,
            first: Some(node(0)),
            holder: Some((node(server.holder.0), server.holder.1)),
            own: server.own.as_ref().map(|(version, _)| version),
            live,
            changed_ms: server.changed_at.map_or(0, |at| now_ms - at),
            brake: server.brake,
            origin: server.origin,
            was_current: server.current_at.is_some_and(|at| now_ms - at < CURRENT_FOR_MS)
                && self.defect != Some(Defect::OldHolderWins),
            peers: &offers.iter().map(|(node, (version, _))| (*node, version.clone())).collect(),
            silence: match silent.as_slice() {
                [] => Silence::Nobody,
                some if some.iter().any(is_recent) => Silence::Recent,
                _ => Silence::Lasting,
            },
        }
        .decide();
        match &step {
            Step::Wait | Step::Stray => {}
            Step::Publish(_) if server.is_mistaken => return Err("a mistake is passed on unasked".into()),
            Step::Publish(version) => server.own = server.live.clone().map(|rows| (version.clone(), rows)),
            Step::Take(_)
                if !self.has_faults
                    && self.holder.0 == at
                    && live == Live::Changed
                    && server.own.is_some() =>
            {
                return Err("after a planned move, the new holder's writes are discarded".into());
            }
            Step::Take(peer) => server.take(offers[peer].clone(), self.defect),
            Step::Follow(peer) => server.own = Some(offers[peer].clone()),
            Step::Recover => server.live = server.own.clone().map(|(_, rows)| rows),
        }
        if server.state() == Live::Same {
            (server.brake, server.file, server.is_mistaken) = (Brake::Off, FileIdentity::Same, false);
            server.origin = if is_holder { server.origin } else { Origin::Stray };
        }
        let own = server.own.as_ref().map(|(version, _)| version);
        if silent.is_empty() && offers.values().all(|(version, _)| own >= Some(version)) {
            server.current_at = Some(now_ms);
        }
        if step == Step::Wait {
            return Ok(());
        }
        let gone = self.written.difference(&self.all_rows()).next().copied();
        gone.map_or(Ok(()), |row| {
            Err(format!("the row {row} has disappeared without a kept copy, by {step:?}"))
        })
    }

    fn all_rows(&self) -> Rows {
        let of = |server: &Server| {
            [server.live.as_ref(), server.own.as_ref().map(|(_, rows)| rows), Some(&server.kept)]
                .into_iter()
                .flatten()
                .flatten()
                .copied()
                .collect::<Vec<_>>()
        };
        self.servers.iter().flat_map(of).collect()
    }

    /// The links work, nobody writes, and the operator rejects whatever is held.
    fn settle(&mut self) -> Result<(), String> {
        for _ in 0..60 {
            for server in &mut self.servers {
                server.is_cut_off = false;
                server.reject();
            }
            self.tick()?;
        }
        // A server that wrote without knowing that it was the holder keeps those rows until the next snapshot, and reports them.
        let snapshot = &self.servers[self.holder.0].own;
        let is_equal = self.servers.iter().all(|server| server.own == *snapshot && server.live.is_some());
        is_equal.then_some(()).ok_or("no recovery: the servers differ".into())
    }
}

impl Server {
    fn state(&self) -> Live {
        match &self.live {
            None => Live::Missing,
            Some(live) if self.own.as_ref().is_some_and(|(_, own)| own == live) => Live::Same,
            Some(_) => Live::Changed,
        }
    }

    /// Returns whether it begins to hold a change.
    fn judge(&mut self, defect: Option<Defect>) -> bool {
        let (Live::Changed, Some(live), Some((_, own))) = (self.state(), &self.live, &self.own) else {
            self.brake = Brake::Off;
            return false;
        };
        // A file that was small anyway, or that visitors have filled again, has lost little.
        self.is_mistaken &= own.len() >= 2 * live.len() + 10;
        if self.brake != Brake::Off {
            return false;
        }
        let [now, before] = [live, own]
            .map(|rows| Contents { rows: [("t".into(), count(rows.len()))].into(), ..Contents::default() });
        let is_suspect = now.is_suspect(&before, self.file, &LastingRows::default());
        let is_kept = is_suspect || self.file == FileIdentity::Replaced || now.is_much_smaller(&before);
        if is_kept && defect != Some(Defect::NoHistory) {
            self.kept.extend(own);
        }
        self.brake = if is_suspect && defect != Some(Defect::NoBrake) { Brake::Holds } else { Brake::Off };
        self.brake == Brake::Holds
    }

    fn reject(&mut self) {
        if self.brake == Brake::Holds {
            self.kept.extend(self.live.take().unwrap_or_default());
            self.live = self.own.clone().map(|(_, rows)| rows);
            (self.brake, self.file, self.is_mistaken) = (Brake::Off, FileIdentity::Same, false);
        }
    }

    fn take(&mut self, (version, rows): (Version, Rows), defect: Option<Defect>) {
        let is_lacking =
            version.lacks_changes_of(self.own.as_ref().map(|(version, _)| version), self.state());
        let current = self.live.replace(rows.clone()).or(self.own.take().map(|(_, own)| own));
        self.kept.extend(
            current.filter(|_| is_lacking && defect != Some(Defect::NothingSetAside)).unwrap_or_default(),
        );
        self.own = Some((version, rows));
    }
}
