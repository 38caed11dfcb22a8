//! Questions to a peer, of which many can be under way at once.
//!
//! **Invariant.** Asking ahead only saves time: what was not expected is asked for when it is needed.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

use stead_proto::features::files::FilePath;

use super::messages::{Answer, CHUNK_BYTES, Question};

/// Answers that may wait in memory. They keep the line busy while the disk syncs.
pub(super) const AHEAD_MAX: usize = 24;
/// How long those are still waited for when the time for this peer is over.
pub(super) const DRAIN_MAX: Duration = Duration::from_secs(3);

/// Waits for an answer. Dropping it withdraws the question.
pub(super) type Pending<'a> = Box<dyn FnOnce() -> Option<Answer> + 'a>;

pub(super) trait Peer {
    /// `None` if the peer does not answer.
    fn ask(&self, question: Question) -> Option<Answer>;

    /// Whether it knows the questions of mesh version 18.
    fn sends_differences(&self) -> bool {
        false
    }

    /// Asks in the background.
    fn ask_ahead(&self, question: Question) -> Pending<'_> {
        Box::new(move || self.ask(question))
    }
}

#[cfg(test)]
impl<F: Fn(Question) -> Option<Answer>> Peer for F {
    fn ask(&self, question: Question) -> Option<Answer> {
        self(question)
    }
}

/// What this server has of a file at an offset. It need not travel if the peer has the same.
type OwnChunk<'a> = &'a dyn Fn(&FilePath, u64) -> Option<Vec<u8>>;

/// The chunks of the files that will be read next.
pub(super) struct ReadAhead<'a> {
    peer: &'a dyn Peer,
    own_chunk: OwnChunk<'a>,
    /// What has not been asked for, in order.
    expected: VecDeque<(FilePath, Range<u64>)>,
    asked: VecDeque<(FilePath, u64, Pending<'a>)>,
    /// No file is begun after this time.
    end: Instant,
}

impl<'a> ReadAhead<'a> {
    /// `files` have their lengths.
    pub(super) fn new(
        peer: &'a dyn Peer,
        own_chunk: OwnChunk<'a>,
        files: impl Iterator<Item = (FilePath, u64)>,
        end: Instant,
    ) -> Self {
        let expected = files.filter(|(_, bytes)| *bytes > 0).map(|(path, bytes)| (path, 0..bytes)).collect();
        Self { peer, own_chunk, expected, asked: VecDeque::new(), end }
    }

    pub(super) fn read(&mut self, path: &FilePath, offset: u64) -> Option<Answer> {
        self.ask_more();
        match self.asked.pop_front_if(|(asked, at, _)| (&*asked, *at) == (path, offset)) {
            Some((.., pending)) => pending(),
            None => ask_for_chunk(self.peer, self.own_chunk, path, offset)(),
        }
    }

    /// Follows each file, whether it was read or not.
    pub(super) fn finish(&mut self, path: &FilePath) {
        while self.asked.pop_front_if(|(asked, ..)| asked == path).is_some() {}
        self.expected.pop_front_if(|(expected, _)| expected == path);
    }

    /// Whether the time is over, and nothing is worth waiting for.
    pub(super) fn has_ended(&self) -> bool {
        Instant::now() >= self.end + if self.asked.is_empty() { Duration::ZERO } else { DRAIN_MAX }
    }

    fn ask_more(&mut self) {
        while self.asked.len() < AHEAD_MAX
            && let Some((path, rest)) = self.expected.front_mut()
            && (rest.start > 0 || self.asked.is_empty() || Instant::now() < self.end)
        {
            self.asked.push_back((
                path.clone(),
                rest.start,
                ask_for_chunk(self.peer, self.own_chunk, path, rest.start),
            ));
            rest.start = rest.start.saturating_add(CHUNK_BYTES);
            self.expected.pop_front_if(|(_, rest)| rest.is_empty());
        }
    }
}

fn ask_for_chunk<'a>(
    peer: &'a dyn Peer,
    own_chunk: OwnChunk<'_>,
    path: &FilePath,
    offset: u64,
) -> Pending<'a> {
    let Some(own) = peer.sends_differences().then(|| own_chunk(path, offset)).flatten() else {
        return peer.ask_ahead(Question::Read { path: path.clone(), offset });
    };
    let pending =
        peer.ask_ahead(Question::ReadUnless { path: path.clone(), offset, hash: blake3::hash(&own).into() });
    Box::new(|| {
        pending().map(|answer| if matches!(answer, Answer::Same) { Answer::Data(own) } else { answer })
    })
}
