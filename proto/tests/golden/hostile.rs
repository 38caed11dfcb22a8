//! Samples of what limits a hostile server: proofs of progress, quarantines, the token server, quotas and undo.

use stead_proto::features::database::relay::Access;
use stead_proto::features::files::FilePath;
use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake};
use stead_proto::features::files::undo::{Deed, Undo, UndoPreview};
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::memory::Memory;
use stead_proto::report::Progress;
use stead_proto::report::Report;
use stead_proto::routing::{self, RoutingSeen};
use stead_proto::site::tokens::{TokenUse, Tokens};
use stead_proto::site::{MembershipPolicy, Site};
use stead_proto::state::{Quarantine, State};

use crate::parts::{CLUSTER, UNIX_MS, genesis, key, name};
use crate::sample::{Samples, every};
use crate::{reports, tribunal};

pub(crate) const UNDO: Undo = Undo { node: NodeId(300), since_unix_ms: UNIX_MS };

pub(crate) fn preview() -> UndoPreview {
    let path = FilePath::try_from(b"a/b".to_vec()).unwrap();
    UndoPreview {
        counts: [(Deed::Added, 300)].into(),
        listed: vec![(path, Deed::Changed)],
        senders: [NodeId(2)].into(),
    }
}

pub(crate) fn add(samples: &mut Samples) {
    let progress = Progress { incarnation: 2, term: 300, durable: (251, 70_001) };
    let proof = key(1).sign(CLUSTER, &progress).ok();
    samples.add("progress::Progress", progress, LIMIT);
    samples.add("memory::Memory::proof", Memory { proof: proof.clone(), ..Memory::default() }, LIMIT);
    samples.add("report::Report::progress", Report { progress: proof, ..reports::full() }, LIMIT);

    let (quarantine, node) =
        (Quarantine { unix_ms: UNIX_MS, certificate: tribunal::certificate() }, NodeId(300));
    samples.add("state::Quarantine", quarantine.clone(), LIMIT);
    samples.add(
        "state::State::quarantines",
        State { quarantines: [(node, quarantine)].into(), ..State::begin(CLUSTER, &genesis()) },
        LIMIT,
    );
    samples.add(
        "site::Charter::isolate_after_ms",
        MembershipPolicy { isolate_after_ms: Some(300), ..MembershipPolicy::default() },
        LIMIT,
    );
    samples.add(
        "relay::Access::quarantined",
        Access { quarantined: [node].into(), ..Access::default() },
        LIMIT,
    );

    let tokens = Tokens { on: name("c"), addresses: [(name("a"), [[192, 0, 2, 1].into()].into())].into() };
    let seen = RoutingSeen {
        endpoint: name("www"),
        epoch: None,
        progress: routing::Progress::Pending,
        is_fallback: false,
    };
    let uses =
        every!(TokenUse: Account(node); Challenge { host: "h".into(), value: "v".into(), is_wanted: true };);
    samples.add("tokens::Tokens", tokens.clone(), LIMIT);
    samples.add_all("tokens::TokenUse", uses, LIMIT);
    samples.add("site::Site::tokens", Site { tokens: Some(tokens.into()), ..Site::default() }, LIMIT);
    samples.add(
        "report::Report::routes",
        Report { routes: vec![(Some(node), seen)], ..reports::full() },
        LIMIT,
    );

    let intake = Intake { executable: true, quota_mb: Some(300), root: true };
    let spec = FilesSpec {
        acknowledged: Vec::new(),
        on: vec![name("a")],
        path: "/up".into(),
        every_ms: 5_000,
        kind: FilesKind::Directory,
        intake,
    };
    samples.add("files::Intake", intake, LIMIT);
    samples.add("files::FilesSpec::intake", spec, LIMIT);
    samples.add("undo::Undo", UNDO, LIMIT);
    samples.add_all("undo::Deed", every!(Deed: Added; Changed; Deleted; Superseded; Irreversible;), LIMIT);
    samples.add("undo::UndoPreview", preview(), LIMIT);
}
