//! Samples of directories: their settings, entries and reports.

use stead_proto::features::files::brake::{Contents, FilesAnswer, FilesOrder, FilesRequest, LastingRows};
use stead_proto::features::files::outlook::Growth;
use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake, Mirror, Owners};
use stead_proto::features::files::sqlite::Version;
use stead_proto::features::files::standstill::{Age, Standstill};
use stead_proto::features::files::unsaved::{SaveObstacle, Unsaved};
use stead_proto::features::files::{Content, Entry, FilePath, FilesSeen, Omitted};
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::report::Report;
use stead_proto::site::Site;
use stead_proto::state::State;

use crate::parts::{CLUSTER, UNIX_MS, genesis, name};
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
        is_held: false,
        answer: None,
        ..FilesSeen::default()
    }
}

pub(crate) fn add(samples: &mut Samples) {
    let spec = FilesSpec {
        acknowledged: Vec::new(),
        intake: Intake::default(),
        on: vec![name("b"), name("a")],
        path: "/srv/up".into(),
        every_ms: 5_000,
        kind: FilesKind::Directory,
    };
    let version =
        Version { generation: 2, sequence: 300, author: NodeId(1), changes: [(NodeId(1), UNIX_MS)].into() };
    let content = Content { hash: [7; 32], bytes: 300, mode: 0o644, modified_unix_ms: UNIX_MS };
    let mirror = Mirror { endpoint: name("www"), exclude: vec!["cache".into()], owners: Owners::Numbers };
    let omitted = Omitted { path: "a".into(), what: "a link".into() };
    samples.add("files::Mirror", mirror.clone(), LIMIT);
    samples.add_all("files::Owners", every!(Owners: Names; Numbers;), LIMIT);
    samples.add("files::Omitted", omitted.clone(), LIMIT);
    samples.add("files::FilesSeen::omitted", FilesSeen { omitted: vec![omitted], ..seen() }, LIMIT);
    samples.add(
        "files::FilesSpec::acknowledged",
        FilesSpec { acknowledged: vec!["a".into()], ..spec.clone() },
        LIMIT,
    );
    samples.add("files::FilesSpec", spec.clone(), LIMIT);
    samples.add("files::FilePath", FilePath::try_from(b"a/\xe4".to_vec()).unwrap(), LIMIT);
    samples.add_all(
        "files::FilesKind",
        every!(FilesKind: Directory; Sqlite { endpoint: name("www") }; Redis { endpoint: name("www"), service: name("queue") }; Mirror(mirror.clone());),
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
    for (variant, standstill) in every!(Standstill: Lasts { ms: 70_000 }; Lost { ms: 70_000 };) {
        let standing = FilesSeen { standstill: Some(standstill), ..seen() };
        samples.add(&format!("files::FilesSeen::standstill {variant}"), standing, LIMIT);
    }
    let standstills = every!(Standstill: Lasts { ms: 70_000 }; Lost { ms: 70_000 };);
    samples.add_all("standstill::Standstill", standstills, LIMIT);
    samples.add_all("standstill::Age", every!(Age: Ms(70_000); PartlyOld;), LIMIT);
    let growth = Growth { entries_per_day: 300, large_database: Some("shop.db".into()) };
    samples.add("outlook::Growth", growth.clone(), LIMIT);
    samples.add("files::FilesSeen::growth", FilesSeen { growth, ..seen() }, LIMIT);
    let unsaved = Unsaved { ms: 70_000, obstacle: Some(SaveObstacle::NoRoom) };
    samples.add("files::FilesSeen::unsaved", FilesSeen { unsaved: Some(unsaved), ..seen() }, LIMIT);
    samples.add("unsaved::Unsaved", unsaved, LIMIT);
    samples.add_all(
        "unsaved::SaveObstacle",
        every!(SaveObstacle: Unreachable; Refused; NoRoom; Fails; TooLarge;),
        LIMIT,
    );
    let held = FilesSeen { is_held: true, answer: Some((251, FilesAnswer::Done)), ..seen() };
    let request = FilesRequest { index: 251, unix_ms: UNIX_MS, order: FilesOrder::Reject };
    let answers =
        every!(FilesAnswer: Done; RestoredFiles(300); RestoredDatabase(UNIX_MS); TooEarly(UNIX_MS); Expired;);
    samples.add("files::FilesSeen::is_held", held, LIMIT);
    samples.add_all(
        "brake::FilesOrder",
        every!(FilesOrder: Accept(NodeId(2)); Reject; Restore(UNIX_MS); Undo(crate::hostile::UNDO);),
        LIMIT,
    );
    samples.add_all("brake::FilesAnswer", answers, LIMIT);
    let mut lasting = LastingRows::default();
    lasting.add(&Contents { rows: [("tasks".into(), 300)].into(), ..Contents::default() }, UNIX_MS);
    samples.add("brake::LastingRows", lasting, LIMIT);
    samples.add("brake::FilesRequest", request, LIMIT);
    let state = State { files: [(name("up"), request)].into(), ..State::begin(CLUSTER, &genesis()) };
    samples.add("state::State::files", state, LIMIT);
    samples.add("site::Site::files", Site { files: [(name("up"), spec)].into(), ..Site::default() }, LIMIT);
    samples.add(
        "report::Report::files",
        Report { files: [(name("up"), seen())].into(), ..reports::full() },
        LIMIT,
    );
}
