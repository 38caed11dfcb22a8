//! Scopes, listings and verdicts.

use super::listing::{Blob, Content, Entry, Fidelity, Listing, series};
use super::scope::Scope;
use super::signature::needed_for;
use super::spec::{Follow, ReleaseSpec};
use super::verdict::Evidence;
use super::{Ending, Stored};
use crate::codec;
use crate::features::pages::problem::Problem;
use crate::features::pages::{PageSeen, PagesSeen};
use crate::limits::{LISTING_BYTES_MAX, RELEASE_FILES_MAX};
use crate::report::Report;
use crate::site::Site;
use alloc::string::{String, ToString as _};
use alloc::{vec, vec::Vec};

fn scope() -> Scope {
    let ignore = ["/app/cache", "/app/tmp/*.sock", "node_modules"].map(String::from).into();
    let spec =
        ReleaseSpec { paths: ["/app".into(), "/app/lib".into()].into(), ignore, ..ReleaseSpec::default() };
    Scope::of(&Site { release: Some(spec.into()), ..Site::default() }).unwrap()
}

/// `x/` is a directory, `x>y` a link, and `x=1` a file.
fn listing(entries: &str) -> Listing {
    let entry = |text: &str| {
        let (path, content) = match (text.split_once('='), text.split_once('>')) {
            (Some((path, byte)), _) => {
                (path, Content::File(Blob { digest: [byte.parse().unwrap(); 32], bytes: 1 }))
            }
            (_, Some((path, target))) => (path, Content::Link(target.into())),
            (None, None) => (text.trim_end_matches('/'), Content::Directory),
        };
        (
            path.into(),
            Entry {
                content,
                mode: 0o755,
                user: "root".into(),
                group: "33".into(),
                modified_unix_s: 1,
                details: None,
            },
        )
    };
    Listing { files: entries.split(' ').map(entry).collect(), ..Listing::default() }
}

fn changed(mut listing: Listing, path: &str, change: impl FnOnce(&mut Entry)) -> Listing {
    change(listing.files.get_mut(path.as_bytes()).unwrap());
    listing
}

#[test]
fn a_scope_has_its_paths_without_what_is_ignored_at_any_depth() {
    let scope = scope();
    assert_eq!(Vec::from_iter(scope.tops()), ["/app"]);
    for path in ["/app", "/app/cache2", "/app/lib/cache", "/app/tmp/a/b.sock", "/app/.gitignore", "/app/log"]
    {
        assert!(scope.has(path.as_bytes()), "{path}");
    }
    for path in [
        "/",
        "/apple",
        "/app/cache",
        "/app/cache/a",
        "/app/tmp/a.sock",
        "/app/a/node_modules/b",
        "/app/.ssh/keys",
        "/app/a.log",
    ] {
        assert!(!scope.has(path.as_bytes()), "{path}");
    }
}

#[test]
fn a_directory_stands_for_its_content_and_a_time_is_no_difference() {
    let own = listing("/app/ /app/a=1 /app/b=1 /app/c=1 /app/old/ /app/old/a=1 /app/old.txt=1");
    let own = changed(changed(own, "/app/b", |b| b.modified_unix_s = 2), "/app/c", |c| c.modified_unix_s = 2);
    let wanted = listing("/app/ /app/a=2 /app/b=2 /app/c=1 /app/new/ /app/new/a=1 /app/x\n=1");
    let wanted = changed(wanted, "/app", |app| app.user = "shop".into());
    assert_eq!(
        Vec::from_iter(own.differences(&wanted).iter().map(|difference| difference.to_string())),
        [
            "/app/ has other rights, attributes or hard links",
            "/app/a differs",
            "/app/b is newer",
            "/app/new/ is missing",
            "/app/old/ is extra",
            "/app/old.txt is extra",
            "/app/x? is missing"
        ]
    );
}

#[test]
fn a_fingerprint_changes_with_each_difference_and_with_the_salt() {
    let first = || listing("/app/ /app/a=1");
    assert_eq!(changed(first(), "/app/a", |a| a.modified_unix_s = 9).fingerprint(), first().fingerprint());
    let others = [
        listing("/app/ /app/a=2"),
        listing("/app/ /app/b=1"),
        listing("/app/ /app/a/"),
        changed(first(), "/app/a", |a| a.mode = 0o644),
        changed(first(), "/app/a", |a| a.details.get_or_insert_default().attributes = vec![1]),
        changed(first(), "/app/a", |a| a.details.get_or_insert_default().first_name = Some("/app/0".into())),
        changed(first(), "/app/a", |a| (a.user, a.group) = ("root3".into(), "3".into())),
        Listing { packages: [("php".into(), "8.2".into())].into(), ..first() },
    ];
    for other in others {
        assert!(
            other.fingerprint() != first().fingerprint() && !other.differences(&first()).is_empty(),
            "{other:?}"
        );
    }
    assert_ne!(Listing { salt: [1; 32], ..first() }.fingerprint(), first().fingerprint());
}

#[test]
fn a_hostile_source_cannot_install_another_listing_or_one_that_leads_elsewhere() {
    let signed = |listing: &Listing| Stored {
        basis: None,
        index: 1,
        fingerprint: listing.fingerprint(),
        listing: Blob { digest: [0; 32], bytes: 0 },
    };
    let honest = || listing("/app/ /app/a=1 /app/etc>/etc");
    assert!(signed(&honest()).permits(&scope(), &honest()));
    assert!(!signed(&honest()).permits(&scope(), &listing("/app/ /app/a=2 /app/etc>/etc")));
    let huge = Content::File(Blob { digest: [1; 32], bytes: u64::MAX });
    let linked_to = |first: &str| {
        let all =
            Listing { fidelity: Fidelity::Full, ..listing("/app/ /app/a=1 /app/b=2 /app/c=1 /app/d=1") };
        changed(all, "/app/c", |c| c.details.get_or_insert_default().first_name = Some(first.into()))
    };
    assert!(signed(&linked_to("/app/a")).permits(&scope(), &linked_to("/app/a")));
    let hostile = [
        linked_to("/a/shadow"),
        linked_to("/app"),
        linked_to("/app/b"),
        linked_to("/app/d"),
        changed(linked_to("/app/a"), "/app/a", |a| a.user = "www-data".into()),
        listing("/app/ /etc/passwd=1"),
        listing("/app/ /app/../ /app/../etc=1"),
        listing("/app/ /app/etc>/etc /app/etc/passwd=1"),
        listing("/app/ /app/.ssh/ /app/.ssh/authorized_keys=1"),
        listing("/app/ /app/cache=1"),
        listing("/app/ /app//a=1"),
        changed(honest(), "/app/a", |a| a.mode = 0o4755),
        changed(honest(), "/app/a", |a| a.user = "--non-unique".into()),
        changed(honest(), "/app/a", |a| a.content = huge),
        Listing { packages: [("telnetd".into(), "1".into())].into(), ..honest() },
    ];
    for listing in hostile {
        assert!(!signed(&listing).permits(&scope(), &listing), "{listing:?}");
    }
}

#[test]
fn a_listing_with_too_many_entries_is_not_decoded() {
    let packages = |count| (0..count).map(|number: usize| (number.to_string(), String::new())).collect();
    for (count, is_decoded) in [(RELEASE_FILES_MAX, true), (RELEASE_FILES_MAX + 1, false)] {
        let frame =
            codec::encode(&Listing { packages: packages(count), ..Listing::default() }, LISTING_BYTES_MAX)
                .unwrap();
        assert_eq!(codec::decode::<Listing>(&frame, LISTING_BYTES_MAX).is_ok(), is_decoded);
    }
}

#[test]
fn a_mistyped_path_and_a_link_that_leads_out_of_the_release_are_named() {
    let lack = |entries| listing(entries).lack(&scope()).unwrap_or_default();
    assert!(lack("/app/").starts_with("has no /app/lib."));
    assert!(lack("/app/ /app/lib>../releases/7").starts_with("has only a link at /app/lib."));
    assert_eq!(lack("/app/ /app/lib>./releases/../7"), "");
}

#[test]
fn a_security_update_stays_in_its_series() {
    let versions =
        ["2:8.2.7-1", "1.22.1-9+deb12u1", "15.8-0+deb12u1", "1:10.11.6-0", "2:8.4+96", "20230311", "3~rc1"];
    assert_eq!(versions.map(series), ["8.2", "1.22", "15", "10", "8.4", "20230311", "3"]);
}

#[test]
fn a_problem_of_a_page_is_excused_only_if_the_release_cannot_be_to_blame() {
    let with = |problem: &Option<Problem>| {
        let page = PageSeen { url: "/".into(), fetches: 3, problem: problem.clone(), ..PageSeen::default() };
        let pages =
            [("www".parse().unwrap(), PagesSeen { pages: vec![page], ..PagesSeen::default() })].into();
        Report { pages, ..Report::default() }
    };
    let (fails, differs) = (Some(Problem::Status(500)), Some(Problem::OtherSize(1, 9)));
    for (before, source, now, passes) in [
        (&fails, &None, &None, true),
        (&None, &None, &fails, false),
        (&fails, &None, &fails, false),
        (&None, &fails, &fails, false),
        (&fails, &fails, &fails, true),
        (&None, &None, &differs, false),
        (&None, &differs, &differs, true),
        (&None, &None, &Some(Problem::Blocked), true),
    ] {
        let (site, [before, source, now]) = (Site::default(), [before, source, now].map(with));
        let evidence = Evidence { site: &site, now: &now, before: &before, source: Some(&source) };
        assert_eq!(evidence.failing_page().is_none(), passes, "{evidence:?}");
        assert_eq!(evidence.success(), Ending::Untested, "no page has been read");
    }
}

/// What needs a signature if all of /app follows, except a script.
fn unsigned(signed: &Listing, wanted: &Listing) -> Option<String> {
    let follow = Follow {
        paths: ["/app".into()].into(),
        except: ["/app/current/root.sh".into(), "/app/*.yaml".into()].into(),
        ..Follow::default()
    };
    needed_for(&scope(), &follow, signed, wanted)
}

const DEPLOYED: &str = "/app/ /app/1/ /app/1/code=1 /app/1/root.sh=1 /app/1/static/ /app/a.yaml=1 /app/current>/app/1 /app/python>/usr/bin/python3";

#[test]
fn code_follows_also_in_a_new_directory_behind_a_link() {
    let next = DEPLOYED.replace("/app/1", "/app/2").replace("code=1", "code=2")
        + " /app/2/python>/usr/bin/python3 /app/2/up>../2/code";
    assert_eq!(unsigned(&listing(DEPLOYED), &listing(&next)), None);
}

#[test]
fn nothing_follows_by_which_root_on_the_sender_would_get_root_on_the_receiver() {
    let with = |old: &str, new: &str| listing(&DEPLOYED.replace(old, new));
    let entry = |change: fn(&mut Entry)| changed(listing(DEPLOYED), "/app/1/code", change);
    let attempts = [
        (with("a.yaml=1", "a.yaml=2"), "/app/a.yaml"),
        (with("a.yaml=1", "a.yaml=1 /app/b.yaml=1"), "/app/b.yaml"),
        (with("root.sh=1", "root.sh=2"), "/app/current/root.sh"),
        (with("current>/app/1", "current>/app/2 /app/2/ /app/2/root.sh=2"), "/app/current/root.sh"),
        (changed(listing(DEPLOYED), "/app/1", |it| it.mode = 0o777), "/app/current/root.sh"),
        (changed(listing(DEPLOYED), "/app", |it| it.mode = 0o777), "/app"),
        (with("static/", "static>/app/1"), "/app/1/static"),
        (with("code=1", "code=1 /app/keys>/etc/ssh"), "/app/keys"),
        (with("code=1", "code=1 /app/out>python/../../app"), "/app/out"),
        (entry(|it| it.mode = 0o4755), "/app/1/code"),
        (entry(|it| it.user = "postgres".into()), "/app/1/code"),
        (Listing { packages: [("sudo".into(), "1".into())].into(), ..listing(DEPLOYED) }, "package sudo"),
    ];
    for (wanted, name) in attempts {
        assert_eq!(unsigned(&listing(DEPLOYED), &wanted).as_deref(), Some(name));
    }
}
