//! Servers fetch and compare the site's pages. All their health checks pass meanwhile.

use crate::forwarding::forwarding;
use crate::hosts::state;
use crate::isolation::others;
use crate::rebuilds::change_site;
use crate::restart::shut_down;
use crate::world::{World, settled, settled_at, www};
use stead_proto::codec::versions::MeshVersion;
use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake};
use stead_proto::features::forwarding::Serve;
use stead_proto::features::pages::fetch::{Answer, Response, Route};
use stead_proto::features::pages::problem::Problem;
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::mesh::{Event, Observation};
use stead_proto::order::Act;

const MINUTE_MS: u64 = 60_000;

fn response(status: u16, title: &str, bytes: u32) -> Response {
    Response { status, media_type: "text/html".into(), title: title.into(), bytes, has_retry_after: false }
}

fn blog() -> Response {
    response(200, "Blog", 40_000)
}

fn welcome() -> Response {
    response(200, "Welcome to nginx!", 600)
}

fn bad_gateway() -> Response {
    response(502, "Bad Gateway", 150)
}

fn show(world: &mut World, nodes: &[NodeId], response: &Response) {
    for node in nodes {
        world
            .outside
            .pages
            .insert(*node, Ok(Answer { response: Some(response.clone()), ..Answer::default() }));
    }
}

/// Makes all three servers show the blog. Returns the holder and its successors in order.
fn with_blog(mut world: World) -> (World, [NodeId; 3]) {
    let holder = world.holders()[0];
    let all = [holder, others(&world, holder)[0], others(&world, holder)[1]];
    show(&mut world, &all, &blog());
    // The first requests were never answered.
    world.run_ms(40_000);
    (world, all)
}

fn blogging() -> (World, [NodeId; 3]) {
    with_blog(settled(3).0)
}

fn open_line(world: &World, kind: &IncidentKind) -> Option<String> {
    Some(state(world).incidents.open(kind)?.lines.last()?.to_string())
}

fn count(world: &World, is_it: fn(&IncidentKind) -> bool) -> usize {
    state(world).incidents.iter().filter(|incident| is_it(&incident.matter)).count()
}

fn moves(world: &World) -> usize {
    count(world, |kind| matches!(kind, IncidentKind::Move(_)))
}

fn page_incidents(world: &World) -> usize {
    count(world, |kind| matches!(kind, IncidentKind::Pages(_) | IncidentKind::Standby(..)))
}

fn requests_in_a_minute(world: &mut World, nodes: [NodeId; 2]) -> [usize; 2] {
    world.outside.fetches.clear();
    world.run_ms(MINUTE_MS);
    let requests = || world.outside.fetches.iter().filter(|(_, fetch)| fetch.route == Route::Here);
    nodes.map(|node| requests().filter(|(from, _)| *from == node).count())
}

#[test]
fn a_standby_with_another_site_is_named_and_goes_last() {
    let (mut world, [holder, wrong, right]) = blogging();
    show(&mut world, &[wrong], &welcome());
    world.run_ms(90_000);
    let line = open_line(&world, &IncidentKind::Standby(wrong, www())).unwrap();
    assert!(line.contains("has the title \"Welcome to nginx!\" instead of \"Blog\""), "{line}");
    world.crash(holder);
    assert_eq!(world.until_served(Some(holder), 5_000).0, right);
    show(&mut world, &[wrong], &blog());
    world.run_ms(20_000);
    assert_eq!(open_line(&world, &IncidentKind::Standby(wrong, www())), None);
}

#[test]
fn a_holder_whose_page_fails_hands_over_to_a_server_with_the_same_site() {
    let gone = [response(404, "Not Found", 150), response(403, "Forbidden", 150), response(200, "", 0)];
    for failure in gone.into_iter().chain([bad_gateway()]) {
        let (mut world, [holder, wrong, right]) = blogging();
        show(&mut world, &[wrong], &welcome());
        show(&mut world, &[holder], &failure);
        world.run_ms(20_000);
        assert_eq!(world.holders(), [right], "{failure:?}");
        let lines: Vec<String> =
            state(&world).incidents.iter().flat_map(|it| &it.lines).map(ToString::to_string).collect();
        assert!(
            lines.iter().any(|line| line.starts_with("moved") && line.contains("http://192.0.2.10/")),
            "{lines:?}"
        );
    }
}

#[test]
fn a_failing_holder_does_not_hand_over_to_another_site() {
    let (mut world, [holder, one, other]) = blogging();
    show(&mut world, &[one, other], &welcome());
    show(&mut world, &[holder], &bad_gateway());
    world.run_ms(2 * MINUTE_MS);
    assert_eq!(moves(&world), 0);
    assert!(open_line(&world, &IncidentKind::Pages(www())).unwrap().contains("status 502"));
}

#[test]
fn what_fails_everywhere_moves_nothing_whichever_server_notices_first() {
    let (mut world, all) = blogging();
    for pause_ms in [7_300, 17_900, 41_100, 95_700] {
        show(&mut world, &all, &bad_gateway());
        world.run_ms(pause_ms);
        assert_eq!(open_line(&world, &IncidentKind::Pages(www())).is_some(), pause_ms > 30_000);
        show(&mut world, &all, &blog());
        world.run_ms(20_000);
        assert_eq!(open_line(&world, &IncidentKind::Pages(www())), None);
    }
    assert_eq!((moves(&world), count(&world, |kind| matches!(kind, IncidentKind::Standby(..)))), (0, 0));
}

#[test]
fn a_holder_with_a_failing_page_keeps_its_lease_while_its_agent_restarts() {
    let (mut world, all @ [holder, ..]) = blogging();
    show(&mut world, &all, &bad_gateway());
    world.run_ms(30_000);
    shut_down(&mut world, holder, Event::Restart);
    world.run_ms(1_000);
    world.boot(holder);
    world.run_ms(5_000);
    assert_eq!((world.holders(), moves(&world)), (vec![holder], 0));
}

#[test]
fn a_restart_a_deployment_and_maintenance_move_nothing() {
    let (mut world, [holder, one, other]) = blogging();
    let maintenance = Response { has_retry_after: true, ..response(503, "Back soon", 150) };
    for (nodes, shown, ms) in [
        (&[holder][..], bad_gateway(), 8_000),
        (&[holder], blog(), 10_000),
        (&[holder], maintenance, 45_000),
        (&[holder], response(200, "New blog", 90_000), 45_000),
        (&[one, other], response(200, "New blog", 90_000), MINUTE_MS),
    ] {
        show(&mut world, nodes, &shown);
        world.run_ms(ms);
    }
    assert_eq!((moves(&world), page_incidents(&world)), (0, 0));
}

#[test]
fn maintenance_without_retry_after_an_allow_list_and_a_rate_limit_move_nothing() {
    for status in [503, 403, 429, 401] {
        let (mut world, [holder, ..]) = blogging();
        let response = Some(response(status, "No", 150));
        world.outside.pages.insert(holder, Ok(Answer { response, is_deliberate: true, ..Answer::default() }));
        world.run_ms(3 * MINUTE_MS);
        assert_eq!((world.holders(), moves(&world)), (vec![holder], 0), "{status}");
    }
}

#[test]
fn a_holder_whose_visitors_get_pages_fetches_its_own_only_once_a_minute() {
    let (mut world, [holder, standby, _]) = blogging();
    for (are_served, expected) in [(true, 0..=1), (false, 10..=13)] {
        world.handle(holder, Observation::VisitorsServed(are_served).into());
        let [requests, _] = requests_in_a_minute(&mut world, [holder, standby]);
        assert!(expected.contains(&requests), "{are_served}: {requests}");
    }
}

#[test]
fn a_page_that_is_new_on_every_request_raises_no_alarm() {
    let (mut world, all) = blogging();
    for step in 0..300_u32 {
        for (node, salt) in all.into_iter().zip([3, 5, 7]) {
            let number = step * salt % 23;
            show(&mut world, &[node], &response(200, &"ab".repeat(number as usize), 1_000 << (number % 7)));
        }
        world.run_ms(700);
    }
    assert_eq!((moves(&world), page_incidents(&world)), (0, 0));
}

#[test]
fn the_site_returns_from_a_server_that_took_over_with_wrong_pages() {
    let (mut world, [holder, one, other]) = blogging();
    show(&mut world, &[one, other], &welcome());
    world.run_ms(30_000);
    world.crash(holder);
    world.run_ms(2 * MINUTE_MS);
    assert!(open_line(&world, &IncidentKind::Pages(www())).is_some());
    world.boot(holder);
    world.run_ms(MINUTE_MS);
    assert_eq!((world.holders(), open_line(&world, &IncidentKind::Pages(www()))), (vec![holder], None));
}

#[test]
fn an_ordered_move_makes_the_pages_of_its_target_the_reference() {
    let (mut world, [holder, _, new]) = blogging();
    show(&mut world, &[new], &response(200, "New blog", 90_000));
    world.run_ms(90_000);
    world.order(Act::Move { endpoint: www(), to: new });
    world.run_ms(3 * MINUTE_MS);
    assert_eq!((world.holders(), moves(&world)), (vec![new], 1));
    assert!(open_line(&world, &IncidentKind::Standby(holder, www())).is_some());
    assert_eq!(open_line(&world, &IncidentKind::Standby(new, www())), None);
}

#[test]
fn a_site_that_fails_under_its_visitors_moves_rarely() {
    let (mut world, all) = blogging();
    for _ in 0..240 {
        show(&mut world, &all, &blog());
        for holder in world.holders() {
            world.outside.pages.insert(holder, Err(Problem::Timeout));
        }
        world.run_ms(1_000);
    }
    assert!((1..=all.len()).contains(&moves(&world)), "{}", moves(&world));
}

#[test]
fn a_port_that_is_closed_from_outside_counts_only_if_the_holders_is_open() {
    let (mut world, all @ [_, closed, _]) = with_blog(forwarding(Serve::One).0);
    world.outside.blocked.extend(all);
    world.run_ms(2 * MINUTE_MS);
    assert_eq!(page_incidents(&world), 0);
    world.outside.blocked = [closed].into();
    world.run_ms(2 * MINUTE_MS);
    assert!(
        open_line(&world, &IncidentKind::Standby(closed, www()))
            .unwrap()
            .contains("cannot be reached from outside")
    );
    assert_eq!(page_incidents(&world), 1);
}

#[test]
fn requests_are_few_and_a_standby_with_sqlite_gets_none() {
    let (mut world, all @ [holder, standby, _]) = blogging();
    assert!(matches!(requests_in_a_minute(&mut world, [holder, standby]), [10..=12, 3..=4]));
    let on = all.map(|node| crate::world::member(node.0).name).into();
    let sqlite = FilesSpec {
        acknowledged: Vec::new(),
        intake: Intake::default(),
        kind: FilesKind::Sqlite { endpoint: www() },
        on,
        path: "/srv/app/db".into(),
        every_ms: 5_000,
    };
    change_site(&mut world, |site| drop(site.files.insert(www(), sqlite)));
    assert!(matches!(requests_in_a_minute(&mut world, [holder, standby]), [10..=12, 0]));
}

#[test]
fn a_mesh_of_an_earlier_version_fetches_nothing() {
    let (world, _) = with_blog(settled_at(3, MeshVersion(9)).0);
    assert_eq!(world.outside.fetches, []);
}

#[test]
fn the_history_counts_the_time_in_which_the_page_failed() {
    let (mut world, all @ [.., observer]) = blogging();
    let before_ms = world.node(observer).unserved_ms;
    show(&mut world, &all, &bad_gateway());
    world.run_ms(30_000);
    show(&mut world, &all, &blog());
    world.run_ms(20_000);
    let counted_ms = world.node(observer).unserved_ms - before_ms;
    assert!((27_000..=35_000).contains(&counted_ms), "{counted_ms}");
}

#[test]
fn a_front_page_that_is_gone_still_fails_after_the_agents_have_restarted() {
    for gone in [response(404, "Not Found", 150), response(403, "Forbidden", 150), response(200, "", 0)] {
        let (mut world, all) = blogging();
        let answer = Answer { response: Some(gone.clone()), has_been_a_page: true, ..Answer::default() };
        world.outside.pages.extend(all.map(|node| (node, Ok(answer.clone()))));
        for node in all {
            shut_down(&mut world, node, Event::Restart);
            world.run_ms(1_000);
            world.boot(node);
            world.run_ms(5_000);
        }
        world.run_ms(90_000);
        assert!(open_line(&world, &IncidentKind::Pages(www())).is_some(), "{gone:?}");
    }
}

#[test]
fn a_page_that_fails_everywhere_for_long_is_fetched_at_the_usual_rate() {
    let (mut world, all @ [holder, standby, _]) = blogging();
    show(&mut world, &all, &bad_gateway());
    world.run_ms(2 * MINUTE_MS);
    assert!(matches!(requests_in_a_minute(&mut world, [holder, standby]), [10..=12, 3..=4]));
}
