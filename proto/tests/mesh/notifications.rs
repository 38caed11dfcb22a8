//! Notifications are delivered at least once, and repeated only when necessary.

use crate::world::{World, settled};
use stead_proto::features::notify::{Channel, Notification, Secret, Style};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::mesh::Observation;
use stead_proto::order::Act;
use stead_proto::time::Span;
use stead_test_needs::is_long_run;

const MINUTES_10: u64 = 600_000;

/// A mesh of three with one recipient, whose leader is not the holder.
pub(crate) fn with_recipient() -> (World, NodeId) {
    let (mut world, holder) = settled(3);
    let leader = (1..=3).map(NodeId).find(|id| *id != holder).unwrap();
    world.leader = Some(leader);
    world.tell_raft();
    name_recipient(&mut world, "me");
    world.run_ms(1_000);
    world.outside.notices.clear();
    (world, holder)
}

pub(crate) fn name_recipient(world: &mut World, name: &str) {
    let before = world.state_at(world.log.len());
    let mut site = before.site.clone();
    let url = Secret::Here("https://ntfy.example.org/me".into());
    site.notify.insert(name.parse().unwrap(), Channel::Webhook { url, style: Style::Ntfy });
    world.order(Act::Apply { base: before.site_version, site: Box::new(site), text: String::new() });
}

pub(crate) fn titles(world: &World) -> Vec<&str> {
    world
        .outside
        .notices
        .iter()
        .filter(|(.., arrived, _)| *arrived)
        .map(|(.., notice)| notice.title.as_str())
        .collect()
}

fn arrived(world: &World) -> Vec<&Notification> {
    world.outside.notices.iter().filter(|(.., arrived, _)| *arrived).map(|(.., notice)| notice).collect()
}

/// The wording of all that has arrived.
fn transcript(world: &World) -> String {
    let all = arrived(world).into_iter().map(|notice| format!("# {}\n{}", notice.title, notice.text));
    all.collect::<Vec<_>>().join("\n")
}

fn count_texts(world: &World, words: &str) -> usize {
    arrived(world).iter().filter(|notice| notice.text.contains(words)).count()
}

/// How often an incident with these words in its title was listed.
fn lines_about(world: &World, words: &str) -> usize {
    let lines = arrived(world).into_iter().flat_map(|notice| notice.text.lines());
    lines.filter(|line| line.contains(words) && line.contains("(incident ")).count()
}

#[test]
fn the_loss_of_the_holder_and_its_return_are_one_notification_and_one_all_clear() {
    let (mut world, holder) = with_recipient();
    world.crash(holder);
    world.run_ms(MINUTES_10);
    world.boot(holder);
    world.publish();
    world.run_ms(2 * MINUTES_10);

    let [first, last] = &arrived(&world)[..] else { panic!("{:#?}", arrived(&world)) };
    insta::assert_snapshot!(transcript(&world));
    assert_eq!([first.urgent, last.urgent], [false; 2], "visitors have waited for less than a second");
}

/// The last report of that server still says that it serves.
#[test]
fn a_former_holder_that_is_slow_to_join_again_is_no_outage() {
    let (mut world, holder) = with_recipient();
    world.crash(holder);
    let (successor, _) = world.until_served(Some(holder), 3_000);
    // A leader that serves needs no reports to know it.
    world.leader = (1..=3).map(NodeId).find(|id| ![holder, successor].contains(id));
    world.tell_raft();
    world.run_ms(MINUTES_10);
    world.net.deaf.insert(holder);
    world.boot(holder);
    world.publish();
    world.run_ms(30_000);
    world.net.deaf.clear();
    world.run_ms(MINUTES_10);

    let [_, last] = &arrived(&world)[..] else { panic!("{}", transcript(&world)) };
    assert!(last.text.contains("no new outage was measured"), "{}", transcript(&world));
}

#[test]
fn an_outage_is_urgent_within_half_a_minute_and_its_all_clear_has_its_length() {
    let (mut world, _) = with_recipient();
    (1..=3).for_each(|id| world.service(NodeId(id), false));
    world.run_ms(30_000);
    assert_eq!(arrived(&world).iter().filter(|notice| notice.urgent).count(), 1, "{:#?}", arrived(&world));
    world.run_ms(60_000);
    (1..=3).for_each(|id| world.service(NodeId(id), true));
    world.run_ms(MINUTES_10);

    let [_, last] = &arrived(&world)[..] else { panic!("{:#?}", arrived(&world)) };
    assert!(!last.urgent, "{last:?}");
    assert!((87..=93).any(|seconds| last.title.contains(&format!(" {seconds} s"))), "{last:?}");
    insta::assert_snapshot!(transcript(&world));
}

#[test]
fn the_loss_of_a_second_server_does_not_wait_for_the_end_of_the_first_story() {
    let (mut world, holder) = settled(5);
    let mut others = (1..=5).map(NodeId).filter(|id| *id != holder);
    world.leader = others.next();
    world.tell_raft();
    name_recipient(&mut world, "me");
    for count in 1..=2 {
        world.crash(others.next().unwrap());
        world.run_ms(30_000);
        assert_eq!(titles(&world).len(), count, "{:?}", titles(&world));
    }
}

#[test]
fn a_server_that_stays_down_after_a_power_cut_is_notified() {
    let (mut world, holder) = with_recipient();
    let all = [1, 2, 3].map(NodeId);
    all.into_iter().for_each(|node| world.crash(node));
    all.into_iter().filter(|node| *node != holder).for_each(|node| world.boot(node));
    world.publish();
    world.run_ms(240_000);
    let title = format!("node n{} lost", holder.0);
    assert!(titles(&world).iter().any(|told| told.contains(&title)), "{}", transcript(&world));
}

#[test]
fn a_skipped_run_of_cron_does_not_wait_for_the_return_of_the_lost_server() {
    let (mut world, holder) = with_recipient();
    world.crash(holder);
    let (successor, _) = world.until_served(Some(holder), 3_000);
    world.run_ms(30_000);
    world.handle(successor, Observation::SkippedCron(Some("has skipped line 3".into())).into());
    world.run_ms(30_000);

    let [_, last] = &arrived(&world)[..] else { panic!("{}", transcript(&world)) };
    assert_eq!(last.title, "a run of cron fell into a move");
    assert!(last.text.contains("You: run the line of cron"), "{}", last.text);
}

#[test]
fn what_a_planned_move_brings_with_it_is_told_only_if_it_lasts() {
    for (lasts_ms, is_told) in [(20_000, false), (100_000, true)] {
        let (mut world, holder) = with_recipient();
        let to = (1..=3).map(NodeId).find(|id| *id != holder && Some(*id) != world.leader).unwrap();
        world.order(Act::Move { endpoint: crate::world::www(), to });
        world.run_ms(2_000);
        world.service(holder, false);
        world.run_ms(lasts_ms);
        world.service(holder, true);
        world.run_ms(MINUTES_10);
        assert_eq!(titles(&world).len(), if is_told { 2 } else { 0 }, "{:?}", titles(&world));
    }
}

#[test]
fn a_reboot_of_all_servers_is_one_notification_with_the_time_in_which_none_ran() {
    let (mut world, _) = with_recipient();
    (1..=3).for_each(|id| world.crash(NodeId(id)));
    world.run_ms(60_000);
    for id in (1..=3).map(NodeId) {
        world.node(id).records = Default::default();
        world.boot(id);
        world.push(world.now, id, Observation::Absent(Span::from_ms(60_000)).into());
    }
    world.publish();
    world.run_ms(MINUTES_10);

    let [only] = &arrived(&world)[..] else { panic!("{:#?}", arrived(&world)) };
    assert!(only.urgent, "{only:?}");
    insta::assert_snapshot!(transcript(&world));
}

#[test]
fn a_lost_node_causes_a_notification_at_the_start_and_at_the_end() {
    let (mut world, holder) = with_recipient();
    let idle = (1..=3).map(NodeId).find(|id| *id != holder && Some(*id) != world.leader).unwrap();
    world.crash(idle);
    world.run_ms(30_000);
    let name = world.state_at(world.log.len()).name_of(idle);
    assert_eq!(titles(&world), [format!("node {name} lost")]);
    world.boot(idle);
    world.publish();
    world.run_ms(60_000);
    let told = titles(&world);
    assert_eq!(told.len(), 2, "{told:?}");
    insta::assert_snapshot!(told[1]);
    world.run_ms(2 * MINUTES_10);
    assert_eq!(titles(&world).len(), 2, "no further notification is expected");
}

#[test]
fn another_voter_sends_an_urgent_notification_that_the_leader_withholds() {
    let (mut world, holder) = with_recipient();
    let leader = world.leader.unwrap();
    world.censors.insert(leader);
    crate::isolation::flood(&mut world, holder, &crate::alarms::attacked());
    world.run_ms(70_000);
    let of_others = world.outside.notices.iter().filter(|(_, from, ..)| *from != leader);
    let texts = Vec::from_iter(
        of_others.map(|(.., notice)| (notice.urgent, notice.text.contains("because the leader"))),
    );
    assert!(texts.contains(&(true, true)), "{holder}: {:?}", titles(&world));
}

#[test]
fn a_short_incident_causes_one_notification() {
    let (mut world, holder) = with_recipient();
    world.service(holder, false);
    world.run_ms(60_000);
    let [only] = &arrived(&world)[..] else { panic!("{:?}", titles(&world)) };
    insta::assert_snapshot!(only.text);
}

#[test]
fn a_planned_move_causes_no_notification_and_holds_back_no_later_one() {
    let (mut world, holder) = with_recipient();
    let to = (1..=3).map(NodeId).find(|id| *id != holder && Some(*id) != world.leader).unwrap();
    world.order(Act::Move { endpoint: crate::world::www(), to });
    world.run_ms(90_000);
    assert_eq!(titles(&world), Vec::<&str>::new());
    assert!(world.state_at(world.log.len()).pending_notifications(&"me".parse().unwrap()).is_empty());
    world.crash(to);
    world.run_ms(15_000);
    assert_eq!(count_texts(&world, "endpoint www moved"), 1, "{:?}", titles(&world));
}

#[test]
fn a_loss_of_the_holder_soon_after_a_planned_move_has_its_outage() {
    let (mut world, holder) = with_recipient();
    let to = (1..=3).map(NodeId).find(|id| *id != holder && Some(*id) != world.leader).unwrap();
    world.order(Act::Move { endpoint: crate::world::www(), to });
    world.run_ms(20_000);
    world.crash(to);
    world.run_ms(20_000);
    assert_eq!(count_texts(&world, "It was down for"), 1, "{}", transcript(&world));
}

#[test]
fn every_outage_is_sent_however_soon_after_the_last() {
    let (mut world, _) = with_recipient();
    for outages in 1..=3 {
        (1..=3).for_each(|id| world.service(NodeId(id), false));
        world.run_ms(40_000);
        let begun = arrived(&world).into_iter().filter(|notice| notice.urgent);
        assert_eq!(begun.count(), outages, "{:?}", titles(&world));
        (1..=3).for_each(|id| world.service(NodeId(id), true));
        world.run_ms(40_000);
    }
    insta::assert_snapshot!(titles(&world).join("\n"));
}

#[test]
fn the_next_leader_sends_pending_notifications_but_not_recorded_ones() {
    // Kill the leader before, during and after the delivery.
    let step_ms = if is_long_run() { 250 } else { 2_000 };
    for killed_after in
        (0..14_000).step_by(2 * step_ms).chain([10_980, 10_990, 11_010, 11_020, 11_030, 11_040, 11_060])
    {
        let (mut world, holder) = with_recipient();
        let first = world.leader.unwrap();
        world.order(Act::TryNotices);
        world.service(holder, false);
        world.run_ms(killed_after);
        world.crash(first);
        let next = (1..=3).map(NodeId).find(|id| *id != first && *id != holder).unwrap();
        world.leader = Some(next);
        world.node(next).term += 1;
        world.tell_raft();
        world.run_ms(120_000);
        let about = |matter: &str| count_texts(&world, matter);
        assert!((1..=2).contains(&about("a test notification")), "{killed_after} ms: {:?}", titles(&world));
        assert!(
            (1..=2).contains(&lines_about(&world, "fails on")),
            "{killed_after} ms: {:?}",
            titles(&world)
        );
        // A duplicate is allowed only if the first leader died before the delivery was committed.
        let twice = titles(&world)
            .iter()
            .filter(|title| titles(&world).iter().filter(|t| t == title).count() > 1)
            .count();
        assert!(twice <= 2, "{killed_after} ms: {:?}", titles(&world));
        let told = world.outside.notices.len();
        world.leader = Some(holder);
        world.tell_raft();
        world.run_ms(MINUTES_10);
        assert_eq!(
            world.outside.notices.len(),
            told,
            "{killed_after} ms: a third leader must send nothing: {:?}",
            titles(&world)
        );
    }
}

#[test]
fn a_failed_delivery_is_retried_with_backoff() {
    let (mut world, _) = with_recipient();
    world.outside.notices_fail = true;
    world.order(Act::TryNotices);
    world.run_ms(3 * MINUTES_10);
    let tries = world.outside.notices.len();
    // After 0, 10, 30, 70, 150, 310, 630 and 1 270 s.
    assert_eq!(tries, 8, "{:?}", world.outside.notices.iter().map(|(at, ..)| at).collect::<Vec<_>>());
    world.outside.notices_fail = false;
    world.run_ms(2 * MINUTES_10);
    assert_eq!(titles(&world), ["a test notification"]);
}

#[test]
fn repeated_incidents_are_batched() {
    let (mut world, holder) = with_recipient();
    let idle = (1..=3).map(NodeId).find(|id| *id != holder && Some(*id) != world.leader).unwrap();
    for _ in 0..60 {
        world.service(idle, false);
        world.run_ms(15_000);
        world.service(idle, true);
        world.run_ms(15_000);
    }
    let (told, arrived) = (titles(&world), world.outside.notices.len());
    assert!(arrived <= 10, "{arrived} notifications in half an hour: {told:?}");
    world.run_ms(MINUTES_10);
    insta::assert_snapshot!(titles(&world).last().unwrap());
}

#[test]
fn a_new_recipient_is_not_notified_of_closed_incidents() {
    let (mut world, holder) = with_recipient();
    let to = (1..=3).map(NodeId).find(|id| *id != holder).unwrap();
    world.order(Act::Move { endpoint: crate::world::www(), to });
    world.run_ms(30_000);
    world.outside.notices.clear();
    name_recipient(&mut world, "you");
    world.run_ms(MINUTES_10);
    // A site change is not an incident.
    assert_eq!(titles(&world), Vec::<&str>::new());
}

#[test]
fn deliveries_of_an_isolated_node_are_repeated() {
    let (mut world, holder) = with_recipient();
    let leader = world.leader.unwrap();
    world.service(holder, false);
    world.run_ms(20_000);
    let before = lines_about(&world, "fails on");
    assert_eq!(before, 1, "{:?}", titles(&world));
    let next = (1..=3).map(NodeId).find(|id| ![leader, holder].contains(id)).unwrap();
    world.order(Act::Isolate { node: leader, reason: "sshd was replaced".into() });
    world.leader = Some(next);
    world.tell_raft();
    world.run_ms(120_000);
    let told = titles(&world);
    assert!(lines_about(&world, "fails on") == 2, "{told:?}");
    assert!(told.iter().any(|title| title.contains("was isolated")), "{told:?}");
    let state = world.state_at(world.log.len());
    assert!(state.incidents.iter().any(|incident| matches!(incident.matter, IncidentKind::Isolated(_))));
}

#[test]
fn the_last_of_three_servers_says_once_that_it_has_no_majority() {
    let (mut world, holder) = with_recipient();
    let (leader, last) = (
        world.leader.unwrap(),
        (1..=3).map(NodeId).find(|id| ![Some(holder), world.leader].contains(&Some(*id))).unwrap(),
    );
    world.crash(holder);
    world.crash(leader);
    world.run_ms(50_000);
    assert_eq!(titles(&world), [""; 0]);
    world.run_ms(120_000);
    assert_eq!(titles(&world).len(), 1);
    insta::assert_snapshot!(transcript(&world));
    assert!(world.node(last).unserved_ms > 165_000, "its history has the outage");
}
