//! Samples of databases: their settings, records and reports, and the frames between agent and relay.

use stead_proto::features::database::bridge::{Bridged, Network, Product};
use stead_proto::features::database::relay::{Access, RelayActivity, RelayRoute, RelayTable, Target};
use stead_proto::features::database::spec::{Alone, DatabaseSpec, Engine, Installation};
use stead_proto::features::database::{
    Change, Confirmed, DatabaseSeen, DatabasesSeen, Position, Problem, Record, Request, Stage, Survey,
    Verifier,
};
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::report::Report;
use stead_proto::roster::Contact;
use stead_proto::site::Site;
use stead_proto::state::State;

use crate::parts::{CLUSTER, genesis, key, name};
use crate::reports;
use crate::sample::{Samples, every};

const AT: Position = Position { timeline: 3, lsn: 70_001 };
pub(crate) const SURVEY: Survey =
    Survey { bytes: Some(70_001), free_bytes: 70_002, has_unlogged_tables: true };

pub(crate) fn seen() -> DatabasesSeen {
    let copy = DatabaseSeen {
        revision: 251,
        stage: Stage::Primary,
        position: Some(AT),
        followed: 250,
        confirmed: Position { lsn: 70_000, ..AT },
        request: Some(Request {
            revision: 251,
            nonce: 7,
            change: Change::Grow { node: NodeId(2), floor: AT },
        }),
        problem: Some(Problem::OtherData),
        platform: "PostgreSQL 15 on aarch64 with glibc 2.36".into(),
        set_aside: None,
    };
    DatabasesSeen {
        relay_key: key(1).public(),
        relay_port: 7834,
        relay_problem: Some("no port".into()),
        verifier: Verifier { scram: [[1; 32], [2; 32]], native: [3; 20] },
        copies: [(name("main"), copy)].into(),
    }
}

fn bridged() -> Bridged {
    Bridged { container: "blog-db-1".into(), product: Product::MariaDb, network: Network([10, 213, 0]) }
}

pub(crate) fn add(samples: &mut Samples) {
    let installations = every!(Installation:
        Unit("postgresql@15-main".into());
        Directory { data: "/srv/pg".into(), programs: "/opt/bin".into() };
        Container("db".into());
        MySql;
        Bridged(bridged());
    );
    samples.add("database::Bridged", bridged(), LIMIT);
    samples.add("database::Network", bridged().network, LIMIT);
    samples.add_all("database::Product", every!(Product: Postgres; MariaDb; MySql;), LIMIT);
    let spec = DatabaseSpec {
        on: vec![name("b"), name("a")],
        installation: installations[0].1.clone(),
        port: 6432,
        alone: Alone::Wait,
        patience_ms: 2_000,
        endpoint: Some(name("www")),
        is_direct: false,
        waits_for_primary: false,
    };
    let waiting = DatabaseSpec { waits_for_primary: true, ..spec.clone() };
    samples.add("database::DatabaseSpec::waits_for_primary", waiting, LIMIT);
    samples.add("database::DatabaseSpec::is_direct", DatabaseSpec { is_direct: true, ..spec.clone() }, LIMIT);
    let record = Record {
        revision: 253,
        epoch: 252,
        epoch_min: 251,
        primary: NodeId(1),
        synced: [NodeId(2)].into(),
        floor: AT,
        system_id: u64::MAX,
        nonce: 7,
        replace: [NodeId(3)].into(),
        previous: Some(NodeId(2)),
    };
    let changes = every!(Change:
        Adopt { system_id: 9 }; Grow { node: NodeId(2), floor: AT }; Shrink([NodeId(2)].into()); Promote; HandOver; GiveBack;
    );
    let stages =
        every!(Stage: Down; Waiting; Following; Rewinding; Copying { percent: 40 }; Switching; Primary;);
    let problems = every!(Problem:
        OtherData; PromotedByHand; DataLost; NothingToAdopt; TooFewVoters;
        Platform("p".into()); Setting("s".into()); Failed("f".into());
    );
    let copy = seen().copies[&name("main")].clone();
    samples.add_all("database::Installation", installations, LIMIT);
    samples.add_all("database::Alone", every!(Alone: Write; Wait;), LIMIT);
    samples.add_all("database::Engine", every!(Engine: Postgres; MariaDb;), LIMIT);
    samples.add("database::Verifier", seen().verifier, LIMIT);
    samples.add("database::Confirmed", Confirmed::default(), LIMIT);
    samples.add_all("database::Change", changes, LIMIT);
    samples.add_all("database::Stage", stages, LIMIT);
    samples.add_all("database::Problem", problems, LIMIT);
    samples.add("database::DatabaseSpec", spec.clone(), LIMIT);
    samples.add("database::Position", AT, LIMIT);
    samples.add("database::Record", record.clone(), LIMIT);
    samples.add("database::Request", copy.request.clone().unwrap(), LIMIT);
    let set_aside = Some("/var/lib/mysql.stead/replaced-20260101T000000Z".into());
    samples.add("database::DatabaseSeen::set_aside", DatabaseSeen { set_aside, ..copy.clone() }, LIMIT);
    samples.add("database::DatabaseSeen", copy, LIMIT);
    samples.add("database::DatabasesSeen", seen(), LIMIT);
    samples.add(
        "site::Site::databases",
        Site { databases: [(name("main"), spec)].into(), ..Site::default() },
        LIMIT,
    );
    let state = State { databases: [(name("main"), record)].into(), ..State::begin(CLUSTER, &genesis()) };
    samples.add("state::State::databases", state, LIMIT);
    samples.add(
        "report::Report::databases",
        Report { databases: Some(seen().into()), ..reports::full() },
        LIMIT,
    );
    let route = table().routes[&6432].clone();
    samples.add("relay::RelayRoute::is_published", RelayRoute { is_published: true, ..route.clone() }, LIMIT);
    samples.add("relay::Access", route.target.clone().unwrap().access, LIMIT);
    samples.add("relay::Access::keeps_sessions", Access { keeps_sessions: true, ..Access::default() }, LIMIT);
    samples.add("database::Survey", SURVEY, LIMIT);
    samples.add("relay::Target", route.target.clone().unwrap(), LIMIT);
    samples.add("relay::RelayRoute", route, LIMIT);
    samples.add("relay::RelayTable", table(), LIMIT);
    samples.add("relay::RelayActivity", activity(), LIMIT);
}

fn table() -> RelayTable {
    let contact = Contact { key: key(2).public(), at: "192.0.2.2:7834".parse().unwrap() };
    let access = Access {
        quarantined: Default::default(),
        applications: true,
        cancels: false,
        copies: [NodeId(2)].into(),
        keeps_sessions: false,
        only_from: None,
    };
    let route = RelayRoute {
        engine: Engine::MariaDb,
        primary: NodeId(1),
        epoch: 252,
        target: Some(Target { port: 5432, pid: 300, access }),
        network: None,
        is_published: false,
    };
    RelayTable { peers: [(NodeId(2), Some(contact))].into(), routes: [(6432, route)].into() }
}

fn activity() -> RelayActivity {
    RelayActivity { connected: [NodeId(2)].into(), sessions: 3, taken: [6432].into() }
}

/// A relay of an earlier release talks to a new agent.
#[test]
fn the_frames_of_a_relay_stay_what_they_are() {
    let frames =
        [stead_proto::codec::encode(&table(), LIMIT), stead_proto::codec::encode(&activity(), LIMIT)];
    insta::assert_snapshot!(frames.map(|frame| crate::sample::hex(&frame.unwrap())).join("\n"));
}
