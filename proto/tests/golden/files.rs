//! Samples of directories: their settings, entries and reports.

use stead_proto::files::sqlite::Version;
use stead_proto::files::{Content, Entry, FilePath, FilesSeen};
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::report::Report;
use stead_proto::site::Site;
use stead_proto::site::files::{FilesKind, FilesSpec};

use crate::parts::{UNIX_MS, name};
use crate::reports;
use crate::sample::{Samples, every};

pub(crate) fn seen() -> FilesSeen {
    let behind_ms = (2..6).map(|node| (NodeId(node), 70_000)).collect();
    FilesSeen {
        files: 300,
        bytes: 70_001,
        skipped: 2,
        waiting: 3,
        behind_ms,
        problem: Some("is full".into()),
    }
}

pub(crate) fn add(samples: &mut Samples) {
    let spec = FilesSpec {
        on: vec![name("b"), name("a")],
        path: "/srv/up".into(),
        every_ms: 5_000,
        kind: FilesKind::Directory,
    };
    let version =
        Version { generation: 2, sequence: 300, author: NodeId(1), changes: [(NodeId(1), UNIX_MS)].into() };
    let content = Content { hash: [7; 32], bytes: 300, mode: 0o644, modified_unix_ms: UNIX_MS };
    samples.add("files::FilesSpec", spec.clone(), LIMIT);
    samples.add("files::FilePath", FilePath::try_from(b"a/\xe4".to_vec()).unwrap(), LIMIT);
    samples.add_all(
        "files::FilesKind",
        every!(FilesKind: Directory; Sqlite { endpoint: name("www") };),
        LIMIT,
    );
    samples.add("sqlite::Version", version, LIMIT);
    samples.add("files::Content", content, LIMIT);
    samples.add(
        "files::Entry",
        Entry { version: vec![(NodeId(300), UNIX_MS)], content: Some(content) },
        LIMIT,
    );
    samples.add("files::FilesSeen", seen(), LIMIT);
    samples.add("site::Site::files", Site { files: [(name("up"), spec)].into(), ..Site::default() }, LIMIT);
    samples.add(
        "report::Report::files",
        Report { files: [(name("up"), seen())].into(), ..reports::full() },
        LIMIT,
    );
}
