//! Endpoints whose visitors a DNS service or a provider routes.

use crate::external_checks::demoted;
use crate::world::{World, settled, www};
use stead_proto::dns::{self, Dns};
use stead_proto::floating_ip::FloatingIp;
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::mesh::Event;
use stead_proto::order::Act;
use stead_proto::outside::Front;
use stead_proto::roster::Role;
use stead_proto::routing::{Progress, RoutingSeen};
use stead_proto::site::Driver;

/// Sets the routing progress of `node`.
pub(crate) fn tell(world: &mut World, node: NodeId, progress: Progress) {
    let mesh = world.nodes[&node].mesh.as_ref().unwrap();
    let epoch = mesh.serving().get(&www()).map(|serving| serving.epoch);
    world.handle(node, Event::Routing(RoutingSeen { endpoint: www(), epoch, progress, is_fallback: false }));
    world.run_ms(1_000);
}

pub(crate) fn unable() -> Progress {
    Progress::Unable("the token in /etc/stead/dns.token has expired".into())
}

#[test]
fn a_node_that_cannot_route_visitors_takes_over_last() {
    let (mut world, holder) = settled(3);
    world.crash(holder);
    let (first, _) = world.until_served(Some(holder), 3_000);

    let (mut world, holder) = settled(3);
    tell(&mut world, first, unable());
    world.crash(holder);
    let (second, ms) = world.until_served(Some(holder), 3_000);
    assert_ne!(second, first);
    assert!(ms < 1_500, "{ms} ms");

    let (mut world, holder) = settled(3);
    (1..=3).for_each(|id| tell(&mut world, NodeId(id), unable()));
    assert_eq!(world.holders(), [holder], "the endpoint must stay while no other node can route either");
    world.crash(holder);
    world.until_served(Some(holder), 3_000);
}

#[test]
fn a_holder_that_cannot_route_visitors_hands_over_to_a_node_that_can() {
    let mut world = found_by_name();
    let holder = world.holders()[0];
    let [one, other] = [1, 2, 3].map(NodeId).into_iter().filter(|id| *id != holder).collect::<Vec<_>>()[..]
    else {
        panic!("two others");
    };
    tell(&mut world, one, unable());
    tell(&mut world, other, Progress::Ready);
    tell(&mut world, holder, Progress::Blocked("another program keeps changing the name".into()));
    assert_eq!(world.holders(), [holder], "this failure would affect every node");
    tell(&mut world, holder, unable());
    assert_eq!(world.holders(), [other]);
    tell(&mut world, holder, unable());
    tell(&mut world, other, unable());
    world.run_ms(5_000);
    assert_eq!(world.holders(), [other], "no other node could");
}

/// A mesh with a DNS endpoint.
pub(crate) fn found_by_name() -> World {
    let (mut world, _) = settled(3);
    let state = world.state_at(world.log.len());
    let (mut site, host) = (state.site.clone(), "www.example.org");
    for spec in site.endpoints.values_mut() {
        (spec.host, spec.address) = (Some(host.into()), dns::placeholder_address(host));
        spec.driver = Driver::Dns(Dns {
            service: "rfc2136".into(),
            zone: "example.org".into(),
            ttl_s: 60,
            token_file: "/etc/stead/dns.key".into(),
            server: None,
        });
    }
    world.order(Act::Apply { base: state.site_version, site: Box::new(site), text: String::new() });
    world.run_ms(3_000);
    world
}

#[test]
fn a_routing_incident_stays_open_until_visitors_reach_the_holder() {
    let mut world = found_by_name();
    let holder = world.holders()[0];
    let other = (1..=3).map(NodeId).find(|id| *id != holder).unwrap();
    let last_line = |world: &World| {
        let incidents = world.state_at(world.log.len()).incidents;
        let open = incidents.open(&IncidentKind::RoutingFailed(www())).is_some();
        let told = incidents.iter().rfind(|incident| incident.matter == IncidentKind::RoutingFailed(www()));
        (open, told.and_then(|incident| Some(incident.lines.last()?.to_string())))
    };
    tell(&mut world, holder, Progress::Pending);
    assert_eq!(last_line(&world), (false, None));
    tell(&mut world, other, unable());
    let (open, line) = last_line(&world);
    let wanted = format!("n{} could not take over www.example.org now", other.0);
    assert!(open && line.as_ref().is_some_and(|line| line.starts_with(&wanted)), "{line:?}");
    tell(&mut world, other, Progress::Ready);
    assert!(last_line(&world).0, "the holder has not yet reported that visitors reach it");
    tell(&mut world, holder, Progress::Active { since_unix_ms: 0, took_ms: 400, old_until_unix_ms: 0 });
    let (open, line) = last_line(&world);
    assert!(
        !open && line.is_some_and(|line| line.starts_with("new visitors of www.example.org reach")),
        "the incident must be closed"
    );
}

#[test]
fn a_witness_without_a_token_is_no_incident() {
    let mut world = found_by_name();
    let witness = crate::isolation::others(&world, world.holders()[0])[0];
    world.order(Act::SetRole { node: witness, role: Role::Witness });
    world.run_ms(1_000);
    tell(&mut world, witness, unable());
    assert!(world.state_at(world.log.len()).incidents.open(&IncidentKind::RoutingFailed(www())).is_none());
}

#[test]
fn peers_wait_for_a_floating_ip_that_is_being_moved_but_not_for_ever() {
    let active = Progress::Active { since_unix_ms: 0, took_ms: 400, old_until_unix_ms: 0 };
    for (progress, is_excused) in [(Progress::Pending, true), (active, false)] {
        let (mut world, holder) = settled(3);
        let state = world.state_at(world.log.len());
        let mut site = state.site.clone();
        site.endpoints.get_mut(&www()).unwrap().driver = Driver::FloatingIp(FloatingIp {
            service: "ovh".into(),
            token_file: "/etc/stead/ovh.token".into(),
            server: None,
            dns: None,
            region: Some("eu".into()),
        });
        world.order(Act::Apply { base: state.site_version, site: Box::new(site), text: String::new() });
        world.run_ms(15_000);
        assert_eq!(world.holders(), [holder]);

        tell(&mut world, holder, progress);
        world.outside.fronts.insert((holder, 80), Front::Closed);
        let seconds = (1..=300).find(|_| {
            world.run_ms(1_000);
            demoted(&world, holder)
        });
        assert_eq!(seconds.map(|seconds| seconds > 180), Some(is_excused), "{seconds:?}");
    }
}
