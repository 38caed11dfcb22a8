//! Samples of pages, of pings to an outside monitor, and of the data that a server finds on itself.

use stead_proto::features::absence::forecast::Forecast;
use stead_proto::features::absence::stores::Store;
use stead_proto::features::notify::Secret;
use stead_proto::features::notify::heartbeat::Heartbeat;
use stead_proto::features::pages::fetch::Certificate;
use stead_proto::features::pages::look::{Content, Look};
use stead_proto::features::pages::problem::Problem;
use stead_proto::features::pages::spec::{Aspect, PagesSpec};
use stead_proto::features::pages::{PageSeen, PagesSeen};
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::report::Report;
use stead_proto::report::upkeep::UpkeepSeen;
use stead_proto::site::Site;

use crate::parts::name;
use crate::reports;
use crate::sample::{Samples, every};

pub(crate) fn add(samples: &mut Samples) {
    site(samples);
    report(samples);
    let (product, unit) = (|| "p".into(), || Some("u".into()));
    let stores = every!(Store:
        Database { product: product(), unit: unit() }; Cache { product: product(), unit: unit() }; Sqlite("/a".into()); Volume("/b".into());
    );
    samples.add_all("stores::Store", stores, LIMIT);
    samples.add(
        "forecast::Forecast::stores",
        Forecast { stores: vec![Store::Sqlite("/a".into())], ..Forecast::default() },
        LIMIT,
    );
}

fn site(samples: &mut Samples) {
    let spec = PagesSpec { paths: vec!["/a".into()], every_ms: 70_000, ignore: [Aspect::Title].into() };
    let heartbeat = Heartbeat { url: Secret::File("/p".into()), every_ms: 70_000 };
    samples.add_all("pages::Aspect", every!(Aspect: Certificate; Size; Title;), LIMIT);
    samples.add("pages::PagesSpec", spec.clone(), LIMIT);
    samples.add("notify::Heartbeat", heartbeat.clone(), LIMIT);
    let (pages, heartbeats) = ([(name("www"), spec)].into(), [(name("me"), heartbeat)].into());
    samples.add("site::Site::pages", Site { pages, heartbeats, ..Site::default() }, LIMIT);
}

fn report(samples: &mut Samples) {
    let content =
        Content { status: 300, media_type: "a/b".into(), title: Some("t".into()), bytes: Some(70_000) };
    let look =
        Look { certificate: Some(Certificate::UnknownCa), content: Some(content.clone()), is_slow: true };
    let page = PageSeen {
        url: "u".into(),
        fetches: 300,
        look: Some(look.clone()),
        problem: Some(Problem::Status(502)),
        problem_ms: 70_000,
    };
    let seen = PagesSeen {
        pages: vec![page.clone()],
        reference: Some(NodeId(300)),
        blocked: vec![(NodeId(301), 443)],
        unforwarded: vec![(NodeId(302), 80)],
    };
    let problems = every!(Problem:
        Refused; Timeout; Incomplete; NotHttp; Handshake; Expired; OtherName; Status(502); Maintenance; Empty; RedirectLoop;
        UnknownCa; OtherStatus(404, 200); OtherType("a".into(), "b".into()); OtherTitle("a".into(), "b".into());
        OtherRedirect("a".into(), "b".into()); OtherSize(300, 70_000); Blocked; NotForwarded;
    );
    samples.add_all("pages::Problem", problems, LIMIT);
    samples.add_all("pages::Certificate", every!(Certificate: Valid; UnknownCa; Expired; OtherName;), LIMIT);
    samples.add("pages::Content", content, LIMIT);
    samples.add("pages::Look", look, LIMIT);
    samples.add("pages::PageSeen", page, LIMIT);
    samples.add("pages::PagesSeen", seen.clone(), LIMIT);
    samples.add(
        "report::Report::pages",
        Report { pages: [(name("www"), seen)].into(), ..reports::full() },
        LIMIT,
    );
    let pings = [(name("me"), Some("why".into()))].into();
    samples.add("upkeep::UpkeepSeen with pings", UpkeepSeen { pings, ..UpkeepSeen::default() }, LIMIT);
}
