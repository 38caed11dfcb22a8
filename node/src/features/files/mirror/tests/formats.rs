//! The bytes that a mirror stores and sends. Later releases must read them, so the snapshot never changes.

use stead_proto::features::files::brake::FilesAnswer;
use stead_proto::features::files::sqlite::Version;

use super::{Accounts, path};
use crate::features::files::messages::{Answer, BlockAt, EmptyDirectories, MirrorState, Question, Wanted};
use crate::features::files::mirror::copy::Record;
use crate::features::files::mirror::manifest::{Entry, Hash, Inode, Kind, Manifest, decode, encode};
use crate::features::files::mirror::offer::Listing;
use crate::features::files::mirror::plan::Plan;
use crate::features::files::mirror::scope::Scope;

#[test]
fn a_listing_of_a_part_needs_the_version_that_understands_it() {
    let listing = |scope| {
        let difference = Manifest::default().since(&Manifest::default());
        let accounts = Accounts::default();
        encode(&Listing { id: 1, since: None, difference, version: Version::default(), accounts, scope })
            .unwrap()
    };
    assert!(listing(Scope::Whole)[0] < 22);
    for (scope, variant) in [(Scope::Without([path("a")].into()), 1), (Scope::Only([path("a")].into()), 2)] {
        let bytes = listing(scope.clone());
        assert!(bytes[0] == 22 && bytes.ends_with(&[variant, 1, 1, b'a']), "{bytes:?}");
        assert_eq!(decode::<Listing>(&bytes).unwrap().scope, scope);
    }
}

#[test]
fn the_formats_stay_what_they_are() {
    let (attributes, blocks) = ([(b"user.a".into(), vec![6])].into(), vec![(0, Hash::of(b"content"))]);
    let file = Inode {
        kind: Kind::File,
        mode: 1,
        user: 2,
        group: 3,
        modified: (4, 5),
        attributes,
        bytes: 7,
        blocks,
    };
    let entries = [(path("a"), Entry::Inode(file.into())), (path("b"), Entry::HardLink(path("a")))].into();
    let (empty, manifest) = (Manifest::default(), Manifest { entries, ..Manifest::default() });
    let record = Record {
        path: "/srv".into(),
        version: Some(Version::default()),
        digest: manifest.digest().unwrap(),
        entries: 2,
        is_original: true,
        shared_unix_ms: 3,
        switched_unix_ms: 4,
        quota_base: (5, 6),
        switch: decode(&encode(&(Plan::new(&empty, &manifest, |_, _| true), 7_u64)).unwrap()),
    };
    assert!(record.switch.is_some());
    let (difference, accounts) = (empty.since(&manifest), Accounts::parse("u:x:3:", "g:x:4:"));
    let questions = [
        Question::Listing(Wanted::Latest { since: Some(1) }),
        Question::Listing(Wanted::Earlier { unix_ms: 2 }),
        Question::ListingFrom(3),
        Question::BlocksAt(vec![BlockAt { path: path("a"), number: 4, bytes: 5, hash: [6; 20] }]),
        Question::ReadUnless { path: path("a"), offset: 7, hash: [8; 32] },
        Question::EmptyDirectories { unless: Some(9) },
    ];
    let answer = Some((3, FilesAnswer::Done));
    let answers = [
        Answer::Mirror(MirrorState {
            age_ms: Some(2),
            refuses: true,
            answer,
            history: vec![4],
            ..MirrorState::default()
        }),
        Answer::Listing { id: 5, bytes: 6, part: vec![7] },
        Answer::Same,
        Answer::EmptyDirectories(EmptyDirectories { index: 8, edition: 9, paths: [path("a")].into() }),
    ];
    let all = [
        encode(&[Kind::Directory, Kind::SymbolicLink(vec![9]), Kind::Pipe, Kind::Socket]),
        encode(&manifest),
        encode(&record),
        encode(&Listing {
            id: 1,
            since: Some(2),
            difference,
            version: Version::default(),
            accounts,
            scope: Scope::Whole,
        }),
        encode(&questions),
        encode(&answers),
    ];
    insta::assert_snapshot!(all.map(|bytes| format!("{:?}", bytes.unwrap())).join("\n"));
}
