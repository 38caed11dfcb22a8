//! Has one Redis save its changes, and knows up to which time its files have them all.

use std::fs::{self, File};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use stead_proto::features::files::unsaved::{PAUSE_MAX, SaveObstacle, Transfer, pause_after};
use stead_proto::time::Span;

use super::connection::Connection;
use super::logins::Logins;
use super::process::Process;
use super::settings::{LOG_DIRECTORY, loads_log, saves_at_stop};
use crate::base::disk::ensure_room;
use crate::features::files::lag::Lag;
use crate::features::files::saves::Saved;
use crate::features::jobs::CommandLine;

/// A Redis that starts, or is paused for a moment, is no finding.
const OBSTACLE_COUNTS_AFTER: Duration = Duration::from_secs(20);
/// Redis notes each wrong password.
const REFUSED_PAUSE: Duration = Duration::from_secs(30);
const SAVE_WITHIN: Duration = Duration::from_secs(300);
const ASK_EVERY: Duration = Duration::from_millis(50);
const ENTRIES_MAX: usize = 1_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    pub(super) look_every: Duration,
    pub(super) transfer: Transfer,
}

pub(super) struct Saver {
    process: Process,
    command: CommandLine,
    connection: Option<Connection>,
    next_connection: Instant,
    state: State,
    lag: Lag,
    next_save: Instant,
    /// The lengths of the last two saves. One slow save tells of the server's load, and not of the data.
    took: [Duration; 2],
    /// Since the last look.
    pace: Option<Pace>,
    dump_bytes: u64,
    failure: Option<Unasked>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Unknown,
    /// It writes each change to a log that it would load, or it is a cache that never saves.
    NeedsNoDump,
    Saved,
    Changed,
    /// It is saving by itself, or for somebody else.
    Busy,
}

/// A Redis that stead cannot have save.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unasked {
    obstacle: SaveObstacle,
    since: Instant,
}

/// What is in the directory of a Redis.
#[derive(Default)]
struct Files {
    has_log: bool,
    dump_bytes: u64,
    /// When Redis began to write the last dump. Without one, when the directory was made.
    begun: Option<SystemTime>,
}

impl Saver {
    pub(super) fn new(process: Process, command: CommandLine) -> Self {
        Self {
            process,
            command,
            connection: None,
            next_connection: Instant::now(),
            state: State::Unknown,
            lag: Lag::default(),
            next_save: Instant::now(),
            took: [Duration::ZERO; 2],
            pace: None,
            dump_bytes: 0,
            failure: None,
        }
    }

    /// Asks whether a key has changed.
    pub(super) fn look(&mut self, pace: Pace) {
        let asked_at = Instant::now();
        let files = Files::in_directory(&self.process.path_of_directory());
        self.pace = Some(pace);
        self.dump_bytes = files.dump_bytes;
        self.state = match self.ask_for_state() {
            Ok(state) => state,
            Err(obstacle) => {
                self.fail(obstacle);
                self.state_by(&files)
            }
        };
        match self.state {
            State::NeedsNoDump | State::Saved => {
                self.failure = None;
                self.lag.advance(asked_at, Instant::now());
            }
            State::Unknown | State::Changed | State::Busy => {
                let begun = files.begun();
                if self.lag.age(asked_at).is_none_or(|age| begun.elapsed() + pace.look_every < age) {
                    self.lag.advance(begun, Instant::now());
                }
            }
        }
    }

    /// Follows [`Self::look`]. Returns whether there is a new dump.
    pub(super) fn save_if_due(&mut self, pace: Pace) -> bool {
        let begun = Instant::now();
        if self.state != State::Changed || begun < self.next_save {
            return false;
        }
        let saved = self.save();
        self.took = [self.took[1], begun.elapsed()];
        self.dump_bytes = Files::in_directory(&self.process.path_of_directory()).dump_bytes;
        self.next_save = begun + self.pause_after(begun.elapsed(), pace);
        match saved {
            Ok(true) => {
                self.failure = None;
                self.lag.advance(begun, Instant::now());
            }
            Ok(false) => {}
            Err(obstacle) => self.fail(obstacle),
        }
        saved == Ok(true)
    }

    /// `None` if its files need no help.
    pub(super) fn saved(&self) -> Option<Saved> {
        let pace = self.pace.filter(|_| self.state != State::NeedsNoDump)?;
        if let Some(failure) = &self.failure {
            return Some(failure.saved(self.lag.clone(), pace));
        }
        let [earlier, last] = self.took;
        let pause_max = Duration::from_millis(PAUSE_MAX.as_ms()).max(pace.look_every);
        let is_too_large = self.pause_after(earlier.min(last), pace) > pause_max;
        Some(Saved {
            lag: self.lag.clone(),
            wait: self.pause_after(last, pace) + pace.look_every + 2 * last,
            obstacle: is_too_large.then_some(SaveObstacle::TooLarge),
        })
    }

    fn ask_for_state(&mut self) -> Result<State, SaveObstacle> {
        let info = self.connection()?.persistence()?;
        // A log that was turned on with `CONFIG SET` alone is ignored at the next start.
        if info.has_log && loads_log(&self.command) != Some(false) {
            return Ok(State::NeedsNoDump);
        }
        let saves_by_itself = self.connection()?.saves_by_itself()?.or_else(|| saves_at_stop(&self.command));
        // With a dump, a cache would come back from a restart with old keys.
        if !saves_by_itself.unwrap_or(self.dump_bytes > 0) {
            return Ok(State::NeedsNoDump);
        }
        Ok(if info.is_loading || info.changes == 0 {
            State::Saved
        } else if info.is_saving || info.is_rewriting_log {
            State::Busy
        } else {
            State::Changed
        })
    }

    fn state_by(&self, files: &Files) -> State {
        let has_log = files.has_log && loads_log(&self.command) != Some(false);
        if has_log || saves_at_stop(&self.command) == Some(false) {
            State::NeedsNoDump
        } else {
            State::Unknown
        }
    }

    /// Returns `false` if another save has come first.
    fn save(&mut self) -> Result<bool, SaveObstacle> {
        // After a failed save, Redis refuses all writes.
        let directory =
            File::open(self.process.path_of_directory()).map_err(|_| SaveObstacle::Unreachable)?;
        ensure_room(&directory, self.dump_bytes.saturating_mul(2)).map_err(|_| SaveObstacle::NoRoom)?;
        let end = Instant::now() + SAVE_WITHIN;
        let connection = self.connection()?;
        if !connection.begin_save()? {
            return Ok(false);
        }
        while Instant::now() < end {
            thread::sleep(ASK_EVERY);
            let info = connection.persistence()?;
            if !info.is_saving {
                return if info.has_last_save_failed { Err(SaveObstacle::Fails) } else { Ok(true) };
            }
        }
        Err(SaveObstacle::TooLarge)
    }

    fn connection(&mut self) -> Result<&mut Connection, SaveObstacle> {
        if self.connection.is_none() && Instant::now() >= self.next_connection {
            let opened = Connection::open(self.process, &Logins::of(self.process, &self.command));
            if matches!(opened, Err(SaveObstacle::Refused)) {
                self.next_connection = Instant::now() + REFUSED_PAUSE;
            }
            self.connection = Some(opened?);
        }
        self.connection.as_mut().ok_or(SaveObstacle::Refused)
    }

    fn fail(&mut self, obstacle: SaveObstacle) {
        // An answer may still be under way, or the login may have been changed.
        if matches!(obstacle, SaveObstacle::Unreachable | SaveObstacle::Refused) {
            self.connection = None;
        }
        self.failure.get_or_insert_with(|| Unasked::new(obstacle)).obstacle = obstacle;
    }

    fn pause_after(&self, took: Duration, pace: Pace) -> Duration {
        let took = Span::from_ms(took.as_millis().try_into().unwrap_or(u64::MAX));
        Duration::from_millis(pause_after(took, self.dump_bytes, pace.transfer).as_ms())
    }
}

impl Unasked {
    pub(super) fn new(obstacle: SaveObstacle) -> Self {
        Self { obstacle, since: Instant::now() }
    }

    /// For a Redis of which only the files are known. `None` if it has a log.
    pub(super) fn by_files(&self, directory: &Path, pace: Pace) -> Option<Saved> {
        let files = Files::in_directory(directory);
        if files.has_log {
            return None;
        }
        let mut lag = Lag::default();
        lag.advance(files.begun(), Instant::now());
        Some(self.saved(lag, pace))
    }

    /// The loss grows until the next look and the next report.
    fn saved(&self, lag: Lag, pace: Pace) -> Saved {
        let wait = lag.age(Instant::now()).unwrap_or_default() + 2 * pace.look_every;
        let obstacle = (self.since.elapsed() >= OBSTACLE_COUNTS_AFTER).then_some(self.obstacle);
        Saved { lag, wait, obstacle }
    }
}

impl Files {
    fn in_directory(directory: &Path) -> Self {
        let born = |file: &fs::Metadata| file.created().or_else(|_| file.modified()).ok();
        let mut files = Self::default();
        for entry in fs::read_dir(directory).into_iter().flatten().flatten().take(ENTRIES_MAX) {
            let name = entry.file_name().to_string_lossy().into_owned();
            let Ok(found) = entry.metadata() else { continue };
            files.has_log |= name == LOG_DIRECTORY || name.ends_with(".aof");
            if name.ends_with(".rdb") && !name.starts_with("temp-") && born(&found) > files.begun {
                files.begun = born(&found);
                files.dump_bytes = found.len();
            }
        }
        files.begun = files.begun.or_else(|| born(&directory.metadata().ok()?));
        files
    }

    fn begun(&self) -> Instant {
        let age = self.begun.and_then(|begun| begun.elapsed().ok()).unwrap_or_default();
        Instant::now().checked_sub(age).unwrap_or_else(Instant::now)
    }
}
