//! The token server routes visitors to the server that a majority has promised the endpoint, and tells it the result.

use crate::isolation::others;
use crate::routing::found_by_name;
use crate::world::{World, member, www};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::mesh::{Event, Now};
use stead_proto::order::Act;
use stead_proto::plan::Epoch;
use stead_proto::routing::{Progress, RoutingSeen};
use stead_proto::site::tokens::Tokens;

const ACTIVE: Progress = Progress::Active { since_unix_ms: 1, took_ms: 2, old_until_unix_ms: 3 };

/// The holder, the standby and the token server.
fn with_token_server() -> (World, [NodeId; 3]) {
    let mut world = found_by_name();
    let holder = world.holders()[0];
    let [standby, server] = others(&world, holder)[..] else { panic!("two others") };
    let mut state = world.state_at(world.log.len());
    state.site.tokens = Some(Box::new(Tokens { on: member(server.0).name, addresses: [].into() }));
    world.order(Act::Apply { base: state.site_version, site: Box::new(state.site), text: String::new() });
    world.service(server, false);
    world.run_ms(2_000);
    (world, [holder, standby, server])
}

fn destination(world: &World, server: NodeId) -> NodeId {
    world.nodes[&server].decided.destinations[&www()].holder
}

fn progress(world: &World, node: NodeId) -> Progress {
    world.nodes[&node].mesh.as_ref().unwrap().status(Now { at: world.now, unix_ms: 0 }, "").own.routing[0]
        .progress
        .clone()
}

#[test]
fn the_token_server_follows_a_takeover_at_once_and_the_servers_learn_its_result() {
    let (mut world, [holder, standby, server]) = with_token_server();
    assert_eq!((destination(&world, server), progress(&world, holder)), (holder, Progress::Pending));
    let epoch = Some(world.nodes[&server].decided.destinations[&www()].epoch);
    world.handle(
        server,
        Event::Routing(RoutingSeen { endpoint: www(), epoch, progress: ACTIVE, is_fallback: false }),
    );
    world.run_ms(100);
    assert_eq!([holder, standby].map(|node| progress(&world, node)), [ACTIVE, Progress::Ready]);
    world.crash(holder);
    world.until_served(Some(holder), 3_000);
    world.run_ms(25);
    assert_eq!((destination(&world, server), progress(&world, standby)), (standby, Progress::Pending));
}

#[test]
fn a_server_that_only_claims_the_lease_gets_no_visitors() {
    let (mut world, [holder, standby, server]) = with_token_server();
    let claim = |report: &mut stead_proto::report::Report| {
        let (epoch, lease) = (Epoch::last_of(u64::MAX), &mut report.leases[0]);
        (lease.holding, lease.promised) = (Some(epoch), Some((report.from, epoch)));
    };
    world.net.dishonest.insert(standby, (claim, None));
    world.run_ms(1_000);
    assert_eq!(destination(&world, server), holder);
}

#[test]
fn a_holder_whose_token_server_is_silent_raises_an_incident() {
    let (mut world, [_, _, server]) = with_token_server();
    world.crash(server);
    world.run_ms(15_000);
    assert!(world.state_at(world.log.len()).incidents.open(&IncidentKind::RoutingFailed(www())).is_some());
}
