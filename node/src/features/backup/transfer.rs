//! A dump on its way from the server that has the data to one that stores it.
//!
//! **Invariant.** A dump ends only with [`Chunk::End`], which follows the success of the program that made it.

use std::time::Duration;

use miniz_oxide::{deflate::compress_to_vec, inflate::decompress_to_vec_with_limit};
use serde::{Deserialize, Serialize};
use stead_proto::codec;
use stead_proto::codec::versions::{MeshVersion, is_default};
use stead_proto::features::backup::{AGE_TOLERATED, Fetch};
use stead_proto::features::files::standstill::Age;
use stead_proto::id::{Name, NodeId};
use stead_proto::roster::bounded_text;
use tokio::sync::mpsc;
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use super::end_mark::Marked;
use super::error::Error;
use super::program::{CHUNK_BYTES, Program};
use crate::features::files::MirrorArchive;
use crate::transport::Reply;
use crate::transport::bulk::{Call, FRAME_BYTES_MAX};

/// The first version whose servers understand [`Chunk::Age`].
const AGES_SINCE: MeshVersion = MeshVersion(22);
/// A slow dump is answered with [`Chunk::NotYet`], because calls that time out cost the connection.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// A dump that nobody reads holds locks.
const UNREAD_MAX: Duration = Duration::from_secs(60);
const ATTEMPTS_MAX: usize = 3;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Read {
    pub(super) backup: Name,
    /// Random. A new one begins a new dump.
    pub(super) dump: u64,
    /// From 0. The last one may be read again.
    pub(super) chunk: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) fetch: Fetch,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) part: Part,
}

/// What a dump is made of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Part {
    #[default]
    Data,
    /// The source's own newest snapshot, for a proof.
    Stored,
    /// These three are for the offsite backup. `stead export-site` prints them.
    Description,
    Code,
    Images,
    /// The files that the source has set aside. It is asked only after its report has a notice about them.
    SetAside,
}

#[derive(Debug, Serialize, Deserialize)]
enum Chunk {
    /// Deflate (RFC 1951).
    Data(#[serde(with = "serde_bytes")] Vec<u8>),
    NotYet,
    End,
    Failed(String),
    /// It comes first, unless the data is current.
    Age(Age),
}

pub(super) enum Dump {
    Local {
        program: Program,
        age: Age,
    },
    /// These two are also local.
    Mirror(MirrorArchive),
    Database(Marked),
    Remote(Remote),
}

pub(super) struct Remote {
    call: Call,
    from: NodeId,
    next: Read,
    age: Age,
}

impl Dump {
    pub(super) fn of(program: Program) -> Self {
        Self::Local { program, age: Age::default() }
    }

    pub(super) fn remote(call: Call, from: NodeId, backup: &Name, fetch: Fetch) -> Self {
        Self::Remote(Remote {
            call,
            from,
            next: Read { fetch, ..Read::first(backup, Part::Data) },
            age: Age::default(),
        })
    }

    pub(super) fn part(call: Call, from: NodeId, backup: &Name, part: Part) -> Self {
        Self::Remote(Remote { call, from, next: Read::first(backup, part), age: Age::default() })
    }

    /// `None` once the dump is complete. The caller sets the deadline.
    pub(super) async fn read(&mut self) -> Result<Option<Vec<u8>>, Error> {
        match self {
            Self::Local { program, .. } => program.read().await,
            Self::Database(marked) => marked.read().await,
            Self::Mirror(archive) => archive.read().await.map_err(|error| Error::Refused(error.to_string())),
            Self::Remote(remote) => remote.read().await,
        }
    }

    /// It is known after the first read.
    pub(super) fn age(&self) -> Age {
        match self {
            Self::Local { age, .. } | Self::Remote(Remote { age, .. }) => *age,
            Self::Mirror(archive) => archive.age(),
            Self::Database(_) => Age::default(),
        }
    }
}

impl Read {
    fn first(backup: &Name, part: Part) -> Self {
        Self {
            backup: backup.clone(),
            dump: crate::base::random::number(),
            chunk: 0,
            fetch: Fetch::Dump,
            part,
        }
    }
}

impl Remote {
    async fn read(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let (damaged, mut attempts) = (|| Error::Refused("it sent a damaged dump".into()), 0);
        loop {
            let chunk = match (self.call)(self.from, encode(&self.next)).await {
                Ok(frame) => codec::decode(&frame, FRAME_BYTES_MAX).map_err(|_| damaged())?,
                Err(error) if attempts + 1 == ATTEMPTS_MAX => return Err(Error::Refused(error.to_string())),
                Err(_) => {
                    attempts += 1;
                    Chunk::NotYet
                }
            };
            match chunk {
                Chunk::Data(data) => {
                    self.next.chunk += 1;
                    return decompress_to_vec_with_limit(&data, CHUNK_BYTES).map(Some).map_err(|_| damaged());
                }
                Chunk::Age(age) if self.next.chunk == 0 => {
                    self.next.chunk += 1;
                    self.age = age;
                }
                Chunk::Age(_) => return Err(damaged()),
                Chunk::NotYet => sleep(ATTEMPT_PAUSE).await,
                Chunk::End => return Ok(None),
                Chunk::Failed(why) => return Err(Error::Refused(bounded_text(&why))),
            }
        }
    }
}

pub(super) async fn send(
    dump: Result<Dump, Error>,
    version: MeshVersion,
    mut reads: mpsc::Receiver<(u64, Reply)>,
) {
    let (sender, mut frames) = mpsc::channel(1);
    let produce = async {
        let ended = async {
            let mut dump = dump?;
            let mut next = dump.read().await?;
            if version < AGES_SINCE && dump.age() > AGE_TOLERATED {
                return Err(Error::Refused("its copy stands still".into()));
            }
            if version >= AGES_SINCE && dump.age() != Age::default() {
                drop(sender.send(encode(&Chunk::Age(dump.age()))).await);
            }
            while let Some(data) = next {
                let frame = block_in_place(|| encode(&Chunk::Data(compress_to_vec(&data, 1))));
                drop(sender.send(frame).await);
                next = dump.read().await?;
            }
            Ok::<_, Error>(encode(&Chunk::End))
        };
        drop(sender.send(ended.await.unwrap_or_else(|error| failed(&error.to_string()))).await);
        std::future::pending().await
    };
    let answer = async {
        let (mut next, mut last) = (0, Vec::new());
        while let Ok(Some((chunk, reply))) = timeout(UNREAD_MAX, reads.recv()).await {
            if chunk == next
                && let Ok(Some(frame)) = timeout(ANSWER_WITHIN, frames.recv()).await
            {
                (next, last) = (next + 1, frame);
            }
            reply.send(match next.checked_sub(chunk) {
                Some(0) => encode(&Chunk::NotYet),
                Some(1) => last.clone(),
                Some(_) | None => failed("a part of the dump was skipped"),
            });
        }
    };
    tokio::select! {
        () = produce => {}
        () = answer => {}
    }
}

pub(super) fn failed(why: &str) -> Vec<u8> {
    encode(&Chunk::Failed(bounded_text(why)))
}

fn encode(frame: &impl Serialize) -> Vec<u8> {
    codec::encode(frame, FRAME_BYTES_MAX).expect("names, texts and chunks are bounded")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::CallError;
    use futures_util::FutureExt as _;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_dump_arrives_whole_although_an_answer_is_lost() {
        let dump = fetch(source("head -c 1500000 /dev/urandom", Some(1))).await;
        assert_eq!(dump.unwrap().len(), 1_500_000);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_dump_whose_program_fails_does_not_end() {
        let dump = fetch(source("echo half; echo 'error: conflict' >&2; exit 1", None)).await;
        assert_eq!(dump.unwrap_err().to_string(), "error: conflict");
    }

    #[tokio::test]
    async fn a_hostile_source_cannot_send_more_than_a_chunk_or_garbage() {
        let bomb = encode(&Chunk::Data(compress_to_vec(&vec![0; CHUNK_BYTES + 1], 1)));
        for frame in [bomb, encode(&Chunk::Data(vec![0xff; 9])), vec![1, 9], Vec::new()] {
            let dump = fetch(Arc::new(move |_, _| std::future::ready(Ok(frame.clone())).boxed())).await;
            assert_eq!(dump.unwrap_err().to_string(), "it sent a damaged dump");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_old_copy_tells_its_age_and_gives_no_dump_to_a_release_that_would_call_it_new() {
        let age = Age::Ms(300_000);
        let old = || Dump::Local { program: shell("echo old"), age };
        let call = serving(old(), MeshVersion::NEWEST, Some(0));
        let mut dump = Dump::remote(call, NodeId(1), &"main".parse().unwrap(), Fetch::Dump);
        assert_eq!(dump.read().await.unwrap().unwrap(), b"old\n");
        assert_eq!(dump.age(), age);

        let refused = fetch(serving(old(), MeshVersion(21), None)).await;
        assert_eq!(refused.unwrap_err().to_string(), "its copy stands still");
    }

    /// Nodes of two releases exchange them.
    #[test]
    fn the_frames_stay_what_they_are() {
        let read = |fetch| {
            encode(&Read { backup: "m".parse().unwrap(), dump: 7, chunk: 2, fetch, part: Part::Data })
        };
        let chunks = [Chunk::Data(vec![9]), Chunk::NotYet, Chunk::End, Chunk::Failed("f".into())]
            .map(|chunk| encode(&chunk));
        assert_eq!(
            [Fetch::Dump, Fetch::Base].map(read),
            [&[1, 1, b'm', 7, 2][..], &[8, 1, b'm', 7, 2, 1, 1]]
        );
        assert_eq!(chunks, [&[1, 0, 1, 9][..], &[1, 1], &[1, 2], &[1, 3, 1, b'f']]);
    }

    /// Serves the output of a script, and loses the answer to the call with this number.
    fn source(script: &str, lost: Option<usize>) -> Call {
        serving(Dump::of(shell(script)), MeshVersion::NEWEST, lost)
    }

    fn shell(script: &str) -> Program {
        Program::start(tokio::process::Command::new("sh").args(["-c", script])).unwrap()
    }

    fn serving(dump: Dump, version: MeshVersion, lost: Option<usize>) -> Call {
        let (reads, receiver) = mpsc::channel(1);
        tokio::spawn(send(Ok(dump), version, receiver));
        let calls = AtomicUsize::new(0);
        Arc::new(move |_, frame| {
            let (read, (reply, answer)) =
                (codec::decode::<Read>(&frame, FRAME_BYTES_MAX).unwrap(), Reply::channel());
            reads.try_send((read.chunk, reply)).unwrap();
            let is_lost = Some(calls.fetch_add(1, Ordering::Relaxed)) == lost;
            answer.map(move |answer| answer.ok().filter(|_| !is_lost).ok_or(CallError::Lost)).boxed()
        })
    }

    async fn fetch(call: Call) -> Result<Vec<u8>, Error> {
        let (mut dump, mut all) =
            (Dump::remote(call, NodeId(1), &"main".parse().unwrap(), Fetch::Dump), Vec::new());
        while let Some(chunk) = dump.read().await? {
            all.extend(chunk);
        }
        Ok(all)
    }
}
