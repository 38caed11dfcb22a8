//! Gives dumps to the servers that store them.
//!
//! **Invariant.** Each peer has at most one dump, and only of a backup that the site has it make.

use std::collections::BTreeMap;

use stead_proto::codec;
use stead_proto::id::NodeId;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

use super::source::Source;
use super::transfer::{Part, Read, failed, send};
use crate::transport::Reply;
use crate::transport::bulk::{Asked, FRAME_BYTES_MAX};

struct Serving {
    dump: u64,
    reads: mpsc::Sender<(u64, Reply)>,
    task: AbortHandle,
}

/// Answers the peers that read dumps of this server's data.
pub(super) async fn serve(source: Source, mut asked: mpsc::Receiver<Asked>) {
    let (mut tasks, mut all) = (JoinSet::new(), BTreeMap::<NodeId, Serving>::new());
    while let Some((peer, frame, reply)) = asked.recv().await {
        while tasks.try_join_next().is_some() {}
        let Ok(Read { backup, dump, chunk, fetch, part }) = codec::decode(&frame, FRAME_BYTES_MAX) else {
            continue;
        };
        let (state, me) = (source.context.state(), source.context.me);
        let is_new = all.get(&peer).is_none_or(|serving| serving.dump != dump);
        let (may_read, is_source) = match part {
            Part::Data | Part::SetAside => (true, state.backup_sources(&backup, peer).contains(&me)),
            Part::Stored => (state.backups_proven_by(&backup, peer).contains(&me), true),
            Part::Description | Part::Code | Part::Images => {
                (!state.site.backups.contains_key(&backup), state.has_release(me))
            }
        };
        if !may_read || !state.backup_servers(&backup).contains(&peer) {
            reply.send(failed("the site does not let this server read this data"));
            continue;
        }
        if is_new && (chunk > 0 || !is_source) {
            reply.send(failed("its agent has restarted, or its copy is not current"));
            continue;
        }
        if is_new {
            let (reads, receiver) = mpsc::channel(1);
            let source = source.clone();
            let task = tasks.spawn(async move {
                let dump = if part == Part::Data {
                    source.dump(&backup, fetch).await
                } else {
                    source.part(&backup, part).await
                };
                send(dump, state.version, receiver).await
            });
            all.insert(peer, Serving { dump, reads, task }).iter().for_each(|before| before.task.abort());
        }
        // The peer sees a dropped request, and tries again.
        drop(all.get(&peer).map(|serving| serving.reads.try_send((chunk, reply))));
    }
}
