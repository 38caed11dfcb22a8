//! Samples of the site's release, and of a sync.

use stead_proto::features::release::listing::{
    Blob, Content, Details, Difference, DifferenceKind, Entry, Fidelity, Image, Listing, Unit,
};
use stead_proto::features::release::spec::{Follow, ReleaseSpec};
use stead_proto::features::release::{
    Basis, Change, Comparison, Ending, Had, JobFault, Kept, Origin, OwnSeen, Progress, RehearsalSeen,
    Rehearsed, ReleaseSeen, Releases, Stored, SyncRecord, Wish,
};
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::order::Act;
use stead_proto::report::upkeep::UpkeepSeen;
use stead_proto::site::{Reload, Site};
use stead_proto::state::State;

use crate::parts::{CLUSTER, genesis};
use crate::sample::{Samples, every};

const BLOB: Blob = Blob { digest: [7; 32], bytes: 70_000 };

pub(crate) fn add(samples: &mut Samples) {
    listing(samples);
    following(samples);
    let spec = ReleaseSpec {
        paths: ["/a".into()].into(),
        ignore: ["b".into()].into(),
        packages: ["c".into()].into(),
        units: ["d".into()].into(),
        images: ["e".into()].into(),
        reload: Some(Reload::Unit("f".into())),
        ..ReleaseSpec::default()
    };
    let stored = Stored { index: 70_000, fingerprint: [8; 32], listing: BLOB, basis: None };
    let endings = [(NodeId(300), Ending::Stored(BLOB))].into();
    let sync =
        SyncRecord { turn: Some(NodeId(301)), endings, ..SyncRecord::new(70_000, NodeId(300), [8; 32]) };
    let releases = Releases { approved: Some(stored), sync: Some(sync.clone()), ..Releases::default() };
    let seen = ReleaseSeen {
        comparison: Some(comparison()),
        wrong_ms: 70_000,
        sync: Some((70_000, Progress::Testing)),
        ..ReleaseSeen::default()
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

fn following(samples: &mut Samples) {
    let follow =
        Follow { paths: ["/a".into()].into(), images: ["b".into()].into(), except: ["/a/c".into()].into() };
    let basis = Basis { fingerprint: [9; 32], listing: BLOB };
    let release = Stored { index: 70_000, fingerprint: [8; 32], listing: BLOB, basis: Some(basis) };
    let (kept, had) =
        (Kept { release, from: NodeId(300), unix_ms: 70_001 }, Had { index: 70_000, fingerprint: [8; 32] });
    let (origin, on) = (Origin::Followed(basis), [NodeId(301)].into());
    let sync = SyncRecord {
        origin,
        on,
        unix_ms: 70_001,
        failures: 2,
        ..SyncRecord::new(70_000, NodeId(300), [8; 32])
    };
    let releases = Releases {
        kept: vec![kept],
        had: [(NodeId(300), had)].into(),
        followed: (20_000, 3),
        rehearse: 251,
        ..Releases::default()
    };
    let change = Change { since_unix_ms: 70_001, was_holder: true, waits: Some("why".into()) };
    let wish = Wish { after: 70_000, fingerprint: [8; 32] };
    let own = OwnSeen { change: Some(change.clone()), wish: Some(wish), lacks_copy: true };
    let last = Rehearsed {
        fingerprint: [8; 32],
        unix_ms: 70_001,
        failure: Some("why".into()),
        failures: 2,
        job_faults: None,
    };
    let faults = every!(JobFault: Failed("a".into()); Killed("b".into()););
    samples.add_all("release::JobFault", faults, LIMIT);
    let job_faults = Some(vec![JobFault::Failed("a".into())]);
    samples.add("release::Rehearsed::job_faults", Rehearsed { job_faults, ..last.clone() }, LIMIT);
    let rehearsal = RehearsalSeen { is_running: true, answered: 251, last: Some(last.clone()) };
    let seen = ReleaseSeen { own: own.clone(), rehearsal: Some(rehearsal.clone()), ..ReleaseSeen::default() };
    let spec = ReleaseSpec { follow: Some(follow.clone()), rehearses: true, ..ReleaseSpec::default() };
    samples.add("release::Follow", follow, LIMIT);
    samples.add("release::ReleaseSpec::follow", spec, LIMIT);
    samples.add("release::Basis", basis, LIMIT);
    samples.add("release::Kept", kept, LIMIT);
    samples.add("release::Had", had, LIMIT);
    samples.add_all("release::Origin", every!(Origin: Signed; Followed(basis); Kept(release);), LIMIT);
    samples.add("release::SyncRecord::origin", sync, LIMIT);
    samples.add("release::Releases::kept", releases, LIMIT);
    samples.add("release::Change", change, LIMIT);
    samples.add("release::Wish", wish, LIMIT);
    samples.add("release::OwnSeen", own, LIMIT);
    samples.add("release::Rehearsed", last, LIMIT);
    samples.add("release::RehearsalSeen", rehearsal, LIMIT);
    samples.add("release::ReleaseSeen::own", seen, LIMIT);
    samples.add(
        "order::Act::Sync::on",
        Act::Sync { from: NodeId(300), fingerprint: [7; 32], on: [NodeId(301)].into() },
        LIMIT,
    );
}
