//! The site's release on this server: its scans, the comparison with another server, and the installation of what a sync brings.
//!
//! `stead_proto::features::release` decides what belongs to it, what differs, whose turn it is, and whether a release works.

mod accounts;
mod attributes;
mod compare;
mod definitions;
mod error;
mod image_archive;
pub mod installer;
mod own;
mod peers;
mod pruned;
pub mod rehearsal;
mod room;
mod scan;
mod scans;
mod store;
mod swap;
mod sync;
mod system;
#[cfg(test)]
mod tests;
mod unfinished;
mod unsigned;

use stead_proto::id::NodeId;
use tokio::sync::mpsc;

use super::Context;
use crate::transport::bulk::{Asked, Call};
pub(crate) use compare::Requests;
pub use error::Error;
pub(crate) use peers::QUESTIONS_MAX;

/// What the tasks of this feature share.
#[derive(Clone)]
struct Server {
    context: Context,
    call: Call,
    store: store::Store,
    scans: scans::Scans,
}

pub(crate) async fn run(context: Context, call: Call, asked: mpsc::Receiver<Asked>, requests: Requests) {
    let store = store::Store(context.data_dir.join("release"));
    let server = Server { context, call, store, scans: requests.scans.clone() };
    tokio::join!(
        server.scans.run(&server.context, &server.store),
        peers::serve(&server, asked),
        Box::pin(compare::run(&server, &requests)),
        Box::pin(sync::run(&server)),
        Box::pin(pruned::run(&server)),
        Box::pin(own::run(&server)),
        Box::pin(rehearsal::run(&server)),
    );
}

impl Server {
    fn peer(&self, node: NodeId) -> peers::Peer {
        peers::Peer { node, name: self.context.state().name_of(node), call: self.call.clone() }
    }
}
