//! Samples of the site's release, and of a sync.

use stead_proto::features::release::listing::{
    Blob, Content, Details, Difference, DifferenceKind, Entry, Fidelity, Image, Listing, Unit,
};
use stead_proto::features::release::spec::ReleaseSpec;
use stead_proto::features::release::{
    Comparison, Ending, Progress, ReleaseSeen, Releases, Stored, SyncRecord,
};
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::report::upkeep::UpkeepSeen;
use stead_proto::site::{Reload, Site};
use stead_proto::state::State;

use crate::parts::{CLUSTER, genesis};
use crate::sample::{Samples, every};

const BLOB: Blob = Blob { digest: [7; 32], bytes: 70_000 };

pub(crate) fn add(samples: &mut Samples) {
    listing(samples);
    let spec = ReleaseSpec {
        paths: ["/a".into()].into(),
        ignore: ["b".into()].into(),
        packages: ["c".into()].into(),
        units: ["d".into()].into(),
        images: ["e".into()].into(),
        reload: Some(Reload::Unit("f".into())),
    };
    let stored = Stored { index: 70_000, fingerprint: [8; 32], listing: BLOB };
    let endings = [(NodeId(300), Ending::Stored(BLOB))].into();
    let sync = SyncRecord {
        index: 70_000,
        from: NodeId(300),
        fingerprint: [8; 32],
        turn: Some(NodeId(301)),
        endings,
    };
    let releases = Releases { approved: Some(stored), sync: Some(sync.clone()) };
    let seen = ReleaseSeen {
        comparison: Some(comparison()),
        wrong_ms: 70_000,
        sync: Some((70_000, Progress::Testing)),
    };
    let progress =
        every!(Progress: Storing; Fetching(50); Installing; Testing; Undoing; Ended(Ending::Same););
    samples.add_all("release::Progress", progress, LIMIT);
    samples.add_all(
        "release::Ending",
        every!(Ending: Stored(BLOB); Same; Tested; Untested; Failed("why".into());),
        LIMIT,
    );
    samples.add("release::ReleaseSpec", spec.clone(), LIMIT);
    samples.add("release::Stored", stored, LIMIT);
    samples.add("release::SyncRecord", sync, LIMIT);
    samples.add("release::Releases", releases.clone(), LIMIT);
    samples.add("release::Comparison", comparison(), LIMIT);
    samples.add("release::ReleaseSeen", seen.clone(), LIMIT);
    samples.add("site::Site::release", Site { release: Some(spec.into()), ..Site::default() }, LIMIT);
    samples.add("state::State::releases", State { releases, ..State::begin(CLUSTER, &genesis()) }, LIMIT);
    samples.add(
        "upkeep::UpkeepSeen with a release",
        UpkeepSeen { release: Some(seen.into()), ..UpkeepSeen::default() },
        LIMIT,
    );
}

pub(crate) fn comparison() -> Comparison {
    Comparison {
        fingerprint: [8; 32],
        other: NodeId(300),
        other_fingerprint: [9; 32],
        differences: vec![Difference { name: "/a".into(), kind: DifferenceKind::Newer }],
        count: 300,
        problem: Some("why".into()),
    }
}

fn listing(samples: &mut Samples) {
    let entry = Entry {
        content: Content::File(BLOB),
        mode: 0o644,
        user: "u".into(),
        group: "g".into(),
        modified_unix_s: 70_000,
        details: None,
    };
    let (unit, image) =
        (Unit { is_enabled: true, user: Some("u".into()) }, Image { digest: [8; 32], archive: Some(BLOB) });
    let listing = Listing {
        salt: [9; 32],
        files: [(b"/a".into(), entry.clone())].into(),
        packages: [("c".into(), "8.2".into())].into(),
        units: [("d".into(), unit.clone())].into(),
        images: [("e".into(), image.clone())].into(),
        fidelity: Fidelity::Basic,
    };
    let details = Details { attributes: vec![1], first_name: Some(b"/a".into()) };
    let linked = Entry { details: Some(details.clone().into()), ..entry.clone() };
    let full = Listing {
        files: [(b"/b".into(), linked.clone())].into(),
        fidelity: Fidelity::Full,
        ..Listing::default()
    };
    samples.add_all("release::Fidelity", every!(Fidelity: Basic; Full;), LIMIT);
    samples.add("release::Details", details, LIMIT);
    samples.add("release::Entry::details", linked, LIMIT);
    samples.add("release::Listing::fidelity with its fingerprint", (full.fingerprint(), full), LIMIT);
    samples.add_all("release::Content", every!(Content: Directory; File(BLOB); Link(b"b".into());), LIMIT);
    samples.add_all(
        "release::DifferenceKind",
        every!(DifferenceKind: Missing; Extra; Changed; Newer; Rights;),
        LIMIT,
    );
    samples.add("release::Blob", BLOB, LIMIT);
    samples.add("release::Entry", entry, LIMIT);
    samples.add("release::Unit", unit, LIMIT);
    samples.add("release::Image", image, LIMIT);
    samples.add("release::Difference", comparison().differences.remove(0), LIMIT);
    // Servers of two releases must agree on it.
    samples.add("release::Listing with its fingerprint", (listing.fingerprint(), listing), LIMIT);
}
