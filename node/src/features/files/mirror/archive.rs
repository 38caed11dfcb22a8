//! The backup of a mirror: a thread [pins](super::pin) a snapshot, and [writes it](super::tar_stream) as a tar archive.
//!
//! **Invariant.** An archive has all that was written before it was asked for, or else tells its age.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use stead_proto::features::files::standstill::Age;
use stead_proto::id::Name;
use tokio::sync::mpsc;

use super::offer::{Offer, Offered};
use super::pin::{Pin, Saved};
use super::snapshot::Snapshot;
use super::tar_stream;
use crate::base::sys;

/// How long a backup waits for a snapshot that is as new as its request.
const CURRENT_WITHIN: Duration = Duration::from_secs(40);
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Each try saves only what has changed since the last.
const TRIES_MAX: usize = 8;
const CHUNK_BYTES: usize = 256 << 10;

/// The mirrors of this server. Its clones share them.
#[derive(Clone, Default)]
pub(crate) struct Mirrors(Arc<Mutex<BTreeMap<Name, Weak<Offer>>>>);

/// An archive on its way. Dropping it ends the thread, and frees the pin.
pub(crate) struct Archive {
    messages: mpsc::Receiver<io::Result<Message>>,
    age: Age,
}

enum Message {
    Age(Age),
    Data(Vec<u8>),
    End,
}

/// The thread's end of an [`Archive`].
struct Output(mpsc::Sender<io::Result<Message>>);

/// One backup's wish for a snapshot.
pub(super) struct Request<'a> {
    pub(super) asked_at: Instant,
    pub(super) patience: Duration,
    pub(super) is_wanted: &'a dyn Fn() -> bool,
}

impl Mirrors {
    pub(in crate::features::files) fn add(&self, name: &Name, offer: &Arc<Offer>) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, offer| offer.strong_count() > 0);
        all.insert(name.clone(), Arc::downgrade(offer));
    }

    pub(crate) fn archive(&self, name: &Name) -> io::Result<Archive> {
        let offer = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(name).and_then(Weak::upgrade);
        let offer = offer.ok_or_else(no_copy)?;
        let (sender, messages) = mpsc::channel(1);
        let asked_at = Instant::now();
        thread::Builder::new().name("stead-archive".into()).spawn(move || {
            sys::lower_thread_priority();
            let written = write(&offer, asked_at, Output(sender.clone()));
            // It fails only if nobody reads any more.
            let _ = sender.blocking_send(written.map(|()| Message::End));
        })?;
        Ok(Archive { messages, age: Age::default() })
    }
}

impl Archive {
    /// `None` once it is complete.
    pub(crate) async fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            match self.messages.recv().await.ok_or(io::ErrorKind::UnexpectedEof)?? {
                Message::Age(age) => self.age = age,
                Message::Data(data) => return Ok(Some(data)),
                Message::End => return Ok(None),
            }
        }
    }

    /// It is known after the first read.
    pub(crate) const fn age(&self) -> Age {
        self.age
    }
}

fn write(offer: &Offer, asked_at: Instant, output: Output) -> io::Result<()> {
    let request = Request { asked_at, patience: CURRENT_WITHIN, is_wanted: &|| !output.0.is_closed() };
    let (pin, age) = request.pin(offer)?;
    output.send(Message::Age(age))?;
    let accounts = offer.lock().accounts.clone();
    let mut output = BufWriter::with_capacity(CHUNK_BYTES, output);
    tar_stream::write(offer, &pin, &accounts, &mut output)?;
    output.flush()
}

impl Request<'_> {
    pub(super) fn pin(&self, offer: &Offer) -> io::Result<(Arc<Pin>, Age)> {
        self.wait_for(offer, |offered| self.is_settled(offered).then_some(()));
        let mut saved = Saved::new(&offer.home);
        let mut tried: Option<Snapshot> = None;
        for _ in 0..TRIES_MAX {
            let is_new =
                |snapshot: &Snapshot| tried.as_ref().is_none_or(|tried| tried.version != snapshot.version);
            let found = self.wait_for(offer, |offered| {
                let snapshot = offered.snapshot.clone().filter(is_new)?;
                // Under the same lock, so that no switch comes between.
                let pin = Arc::new(Pin::new(snapshot, &offer.home));
                offered.pins.add(&pin);
                Some((pin, self.age_of(offered)))
            });
            let Some((pin, age)) = found else { break };
            let age = age.ok_or_else(no_copy)?;
            if !pin.snapshot.is_original {
                return Ok((pin, age));
            }
            if !pin.snapshot.scope.is_whole() {
                return Err(io::Error::other("it gets no snapshot of all files. `stead status` says why"));
            }
            let reserve = offer.lock().reserve;
            if saved.reserve(&pin.snapshot, reserve, |path, block, bytes| {
                offer.block(&pin.snapshot, path, block, bytes)
            }) {
                pin.keep(saved);
                return Ok((pin, age));
            }
            tried = Some(pin.snapshot.clone());
        }
        if tried.is_none() {
            return Err(no_copy());
        }
        Err(io::Error::other(
            "its files change faster than it gets snapshots of them. `stead status` says why",
        ))
    }

    /// Whether the copy is as new as this request, or so old that it will hardly be soon.
    fn is_settled(&self, offered: &Offered) -> bool {
        offered.current_at.is_some_and(|at| at >= self.asked_at || at + self.patience < self.asked_at)
    }

    /// `None` if this server has not caught up since its agent started.
    fn age_of(&self, offered: &Offered) -> Option<Age> {
        if offered.has_older_part {
            return Some(Age::PartlyOld);
        }
        let age = self.asked_at.saturating_duration_since(offered.current_at?);
        Some(Age::Ms(age.as_millis().try_into().unwrap_or(u64::MAX)))
    }

    fn wait_for<T>(&self, offer: &Offer, mut look: impl FnMut(&mut Offered) -> Option<T>) -> Option<T> {
        let end = Instant::now() + self.patience;
        loop {
            let found = look(&mut offer.lock());
            if found.is_some() || Instant::now() >= end || !(self.is_wanted)() {
                return found;
            }
            thread::sleep(LOOK_EVERY);
        }
    }
}

fn no_copy() -> io::Error {
    io::Error::other("its copy is not current. `stead status` says why")
}

impl Output {
    fn send(&self, message: Message) -> io::Result<()> {
        self.0.blocking_send(Ok(message)).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for Output {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let chunk = data.chunks(CHUNK_BYTES).next().unwrap_or_default();
        self.send(Message::Data(chunk.into()))?;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
