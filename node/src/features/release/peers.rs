//! What servers ask each other about their releases.
//!
//! **Invariant.** Only a server that is not isolated gets an answer, never a witness. A peer gets nothing but blobs whose digests
//! it knows.

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_proto::codec;
use stead_proto::features::release::listing::Blob;
use stead_proto::id::{Digest, NodeId};
use stead_proto::limits::LISTING_BYTES_MAX;
use stead_proto::roster::bounded_text;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::sleep;

use super::scans::{Scanned, Scans};
use super::store::Store;
use super::{Error, Server};
use crate::transport::bulk::{Asked, Call, FRAME_BYTES_MAX};

/// An honest peer compares and fetches at most at once.
pub(crate) const QUESTIONS_MAX: usize = 16;
/// Less than the deadline of a call.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const CHUNK_BYTES: u64 = 512 * 1024;
const PIECES_MAX: usize = 2_048;
/// A restart of the peer's agent does not end a transfer.
const ATTEMPTS_MAX: usize = 10;
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize, Deserialize)]
enum Question {
    /// The result of the last scan, or of a new one.
    Scan {
        is_fresh: bool,
    },
    Read(Vec<Piece>),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Piece {
    of: Digest,
    offset: u64,
    bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    Scanned {
        fingerprint: Digest,
        listing: Blob,
    },
    /// The pieces, one after another.
    Data(#[serde(with = "serde_bytes")] Vec<u8>),
    /// A scan is under way.
    Busy,
    Refused(String),
}

/// Another server, as this one asks it.
#[derive(Clone)]
pub(super) struct Peer {
    pub(super) node: NodeId,
    pub(super) name: String,
    pub(super) call: Call,
}

/// Reads blobs from a peer, one after another.
pub(super) struct Download {
    peer: Peer,
    runtime: Handle,
    waiting: VecDeque<Piece>,
    bytes_left: watch::Sender<u64>,
    received: io::Cursor<Vec<u8>>,
}

impl Peer {
    /// Its fingerprint, and its listing.
    pub(super) async fn scan(&self, is_fresh: bool) -> Result<(Digest, Blob), Error> {
        match self.ask(&Question::Scan { is_fresh }).await? {
            Answer::Scanned { fingerprint, listing }
                if usize::try_from(listing.bytes).is_ok_and(|bytes| bytes <= LISTING_BYTES_MAX) =>
            {
                Ok((fingerprint, listing))
            }
            Answer::Scanned { .. } | Answer::Data(_) | Answer::Busy | Answer::Refused(_) => {
                Err(self.error("a wrong answer"))
            }
        }
    }

    /// The download blocks, so it is for another thread.
    pub(super) fn download(&self, blobs: &BTreeSet<Blob>) -> Download {
        let whole = |blob: &Blob| Piece { of: blob.digest, offset: 0, bytes: blob.bytes };
        let waiting = blobs.iter().filter(|blob| blob.bytes > 0).map(whole).collect();
        Download {
            peer: self.clone(),
            runtime: Handle::current(),
            waiting,
            bytes_left: watch::Sender::new(blobs.iter().map(|blob| blob.bytes).sum()),
            received: io::Cursor::default(),
        }
    }

    pub(super) fn error(&self, why: &str) -> Error {
        Error::Peer { node: self.name.clone(), why: bounded_text(why) }
    }

    async fn ask(&self, question: &Question) -> Result<Answer, Error> {
        let (frame, mut why) = (codec::encode(question, FRAME_BYTES_MAX)?, String::new());
        for _ in 0..ATTEMPTS_MAX {
            why = match (self.call)(self.node, frame.clone()).await {
                Err(error) => error.to_string(),
                Ok(answer) => match codec::decode(&answer, FRAME_BYTES_MAX)? {
                    Answer::Busy => "it is still reading its files".into(),
                    Answer::Refused(why) => return Err(self.error(&why)),
                    answer @ (Answer::Scanned { .. } | Answer::Data(_)) => return Ok(answer),
                },
            };
            sleep(PAUSE).await;
        }
        Err(self.error(&why))
    }
}

impl Download {
    pub(super) fn bytes_left(&self) -> watch::Receiver<u64> {
        self.bytes_left.subscribe()
    }

    fn next_chunk(&mut self) -> Result<Vec<u8>, Error> {
        let (mut pieces, mut room) = (Vec::new(), CHUNK_BYTES);
        while let Some(next) = self.waiting.front_mut().filter(|_| room > 0 && pieces.len() < PIECES_MAX) {
            let piece = Piece { bytes: next.bytes.min(room), ..*next };
            (next.offset, next.bytes, room) =
                (next.offset + piece.bytes, next.bytes - piece.bytes, room - piece.bytes);
            pieces.push(piece);
            self.waiting.pop_front_if(|next| next.bytes == 0);
        }
        self.bytes_left.send_modify(|left| *left -= CHUNK_BYTES - room);
        let (peer, (sender, answer)) = (self.peer.clone(), std::sync::mpsc::sync_channel(1));
        self.runtime.spawn(async move { sender.send(peer.ask(&Question::Read(pieces)).await) });
        match answer.recv().map_err(|_| Error::Crashed)?? {
            Answer::Data(data) if u64::try_from(data.len()) == Ok(CHUNK_BYTES - room) => Ok(data),
            Answer::Data(_) | Answer::Scanned { .. } | Answer::Busy | Answer::Refused(_) => {
                Err(self.peer.error("a wrong answer"))
            }
        }
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.received.read(buffer)? {
            0 if !buffer.is_empty() && !self.waiting.is_empty() => {
                self.received = io::Cursor::new(self.next_chunk().map_err(io::Error::other)?);
                self.received.read(buffer)
            }
            length => Ok(length),
        }
    }
}

/// Answers the questions of the other servers.
pub(super) async fn serve(server: &Server, mut asked: mpsc::Receiver<Asked>) {
    let mut answers = JoinSet::new();
    while let Some((peer, frame, reply)) = asked.recv().await {
        while answers.try_join_next().is_some() {}
        let Ok(question) = codec::decode(&frame, FRAME_BYTES_MAX) else { continue };
        let (state, Server { scans, store, .. }) = (server.context.state(), server.clone());
        if state.has_release(peer) && state.has_release(server.context.me) && answers.len() < QUESTIONS_MAX {
            answers.spawn(async move {
                let answer = answer(&scans, &store, peer, question).await;
                reply.send(codec::encode(&answer, FRAME_BYTES_MAX).expect("chunks and texts are bounded"));
            });
        }
    }
}

async fn answer(scans: &Scans, store: &Store, peer: NodeId, question: Question) -> Answer {
    let answered = match question {
        Question::Scan { is_fresh } => {
            let scan = match scans.last().filter(|_| !is_fresh) {
                Some(last) => last,
                None => match scans.fresh_for(peer, ANSWER_WITHIN).await {
                    Some(fresh) => fresh,
                    None => return Answer::Busy,
                },
            };
            scan.inspect(|scanned| scans.note_announced(peer, scanned))
                .map(|scanned| Answer::Scanned { fingerprint: scanned.fingerprint, listing: scanned.blob })
                .map_err(|error| error.to_string())
        }
        Question::Read(pieces) => {
            block_in_place(|| read(store, scans.announced_to(peer).as_deref(), &pieces))
                .map(Answer::Data)
                .ok_or_else(|| "it no longer has that".into())
        }
    };
    answered.unwrap_or_else(|why| Answer::Refused(bounded_text(&why)))
}

/// The listing of the scan that the peer was told of is a blob too.
fn read(store: &Store, announced: Option<&Scanned>, pieces: &[Piece]) -> Option<Vec<u8>> {
    let bytes = pieces.iter().try_fold(0_u64, |sum, piece| sum.checked_add(piece.bytes));
    let bytes = bytes.filter(|bytes| *bytes <= CHUNK_BYTES && pieces.len() <= PIECES_MAX)?;
    let mut data = vec![0; bytes.try_into().ok()?];
    let mut rest = data.as_mut_slice();
    for piece in pieces {
        let part = rest.split_off_mut(..piece.bytes.try_into().ok()?)?;
        match announced.filter(|scanned| scanned.blob.digest == piece.of) {
            Some(scanned) => scanned.encoded.get(piece.offset.try_into().ok()?..)?.read_exact(part).ok()?,
            None => File::open(store.path_of(&piece.of)).ok()?.read_exact_at(part, piece.offset).ok()?,
        }
    }
    Some(data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::release::store::blob_of;
    use std::sync::Arc;

    /// A peer that answers from this store, and may change each answer.
    fn peer_with(store: &Store, tamper: fn(&mut Vec<u8>)) -> Peer {
        let store = store.clone();
        let call: Call = Arc::new(move |_, frame| {
            let store = store.clone();
            Box::pin(async move {
                let mut answer = answer(
                    &Scans::default(),
                    &store,
                    NodeId(2),
                    codec::decode(&frame, FRAME_BYTES_MAX).unwrap(),
                )
                .await;
                if let Answer::Data(data) = &mut answer {
                    tamper(data);
                }
                Ok(codec::encode(&answer, FRAME_BYTES_MAX).unwrap())
            })
        });
        Peer { node: NodeId(1), name: "web1".into(), call }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn blobs_of_any_size_arrive_whole_and_a_changed_byte_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let [source, target] = ["source", "target"].map(|name| Store(directory.path().join(name)));
        let mut contents = vec![Vec::new(), vec![1; 512 * 1024], vec![2; 1_200_000]];
        contents.extend((0..3_000).map(|number: u32| number.to_string().into_bytes()));
        let blobs = source.reserve(contents.iter().map(|content| blob_of(content)).collect()).unwrap();
        contents.iter().for_each(|content| source.add(blob_of(content), content.as_slice()).unwrap());
        let fetch = |tamper| {
            let lacking = target.reserve(blobs.clone()).unwrap();
            let mut download = peer_with(&source, tamper).download(&lacking);
            block_in_place(|| lacking.iter().try_for_each(|blob| target.add(*blob, &mut download)))
        };
        assert!(matches!(fetch(|data| data[0] ^= 1), Err(Error::Changed)));
        assert!(matches!(fetch(|data| data.push(0)), Err(Error::Peer { .. })));
        fetch(|_| {}).unwrap();
        assert_eq!(target.reserve(blobs).unwrap(), [].into());
        assert!(
            contents
                .iter()
                .all(|content| std::fs::read(target.path_of(&blob_of(content).digest)).unwrap() == *content)
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_announced_listing_can_be_read_after_the_next_scan() {
        let (scans, store) = (Scans::default(), Store("/nowhere".into()));
        let scan = |listing: &[u8]| {
            let (blob, encoded) = (blob_of(listing), listing.into());
            scans.note_end(
                0,
                Ok(Scanned { fingerprint: [0; 32], lack: None, incomplete: None, blob, encoded }),
            );
        };
        scan(b"old");
        answer(&scans, &store, NodeId(2), Question::Scan { is_fresh: false }).await;
        scan(b"new");
        let piece = Piece { of: blob_of(b"old").digest, offset: 0, bytes: 3 };
        let read = answer(&scans, &store, NodeId(2), Question::Read(vec![piece])).await;
        assert!(matches!(read, Answer::Data(data) if data == b"old"));
    }

    #[test]
    fn a_question_for_more_than_a_chunk_allocates_nothing() {
        let piece = |bytes| Piece { of: [0; 32], offset: 0, bytes };
        for pieces in
            [vec![piece(u64::MAX), piece(2)], vec![piece(CHUNK_BYTES + 1)], vec![piece(0); PIECES_MAX + 1]]
        {
            assert_eq!(read(&Store("/nowhere".into()), None, &pieces), None);
        }
    }

    /// Nodes of two releases exchange them.
    #[test]
    fn the_frames_stay_what_they_are() {
        let listing = Blob { digest: [7; 32], bytes: 3 };
        let questions = [
            Question::Scan { is_fresh: true },
            Question::Read(vec![Piece { of: [7; 32], offset: 2, bytes: 3 }]),
        ];
        let answers = [
            Answer::Scanned { fingerprint: [7; 32], listing },
            Answer::Data(vec![6]),
            Answer::Busy,
            Answer::Refused("a".into()),
        ];
        assert_eq!(
            questions.map(|question| codec::encode(&question, 99).unwrap()),
            [vec![1, 0, 1], [&[1, 1, 1][..], &[7; 32], &[2, 3]].concat()]
        );
        assert_eq!(
            answers.map(|answer| codec::encode(&answer, 99).unwrap()),
            [[&[1, 0][..], &[7; 64], &[3]].concat(), vec![1, 1, 1, 6], vec![1, 2], vec![1, 3, 1, b'a']]
        );
    }
}
