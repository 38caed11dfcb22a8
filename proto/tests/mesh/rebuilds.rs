//! Absences and rebuilds. The tests stand in for the builder's provider and for the new machine.

use crate::external_checks::told;
use crate::hosts::{state, unix_ms};
use crate::releases;
use crate::world::{World, key, member, settled};
use stead_proto::codec;
use stead_proto::command::{Command, Outcome};
use stead_proto::features::database::Record;
use stead_proto::features::rebuild::spec::{RebuildPolicy, ServerSource};
use stead_proto::features::rebuild::{RebuildSeen, RebuildStage};
use stead_proto::features::release::{Duty, Ending, Progress};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::limits::{BOOT_MS_MAX, COMMAND_FRAME_BYTES_MAX, DAY_MS};
use stead_proto::mesh::{Event, Now, Observation};
use stead_proto::order::{Act, Order};
use stead_proto::report::Report;
use stead_proto::roster::{Member, Standing};
use stead_proto::seed::Seed;
use stead_proto::sign::Signed;
use stead_proto::site::Site;
use stead_proto::state::State;

const BUILDER: NodeId = NodeId(1);
const OLD: NodeId = NodeId(2);
const NEW: NodeId = NodeId(4);
const AFTER_MS: u64 = 60_000;
const TICKET: u8 = 70;

pub(crate) fn change_site(world: &mut World, change: impl FnOnce(&mut Site)) {
    let mut state = state(world);
    change(&mut state.site);
    world.order(Act::Apply { base: state.site_version, site: Box::new(state.site), text: String::new() });
    world.run_ms(1_000);
}

pub(crate) fn report(world: &mut World, node: NodeId, event: Observation) {
    world.push(world.now, node, Event::Observed(event));
    world.run_ms(2_000);
}

/// Three voters, with a budget of one server.
fn prepared() -> World {
    let (mut world, _) = settled(3);
    let policy = RebuildPolicy {
        by: member(BUILDER.0).name,
        after_ms: AFTER_MS as u32,
        servers_max: 1,
        source: ServerSource::Exec(vec!["/bin/rent".into()]),
        sources: [].into(),
        package: None,
        setup: String::new(),
        secrets: None,
    };
    change_site(&mut world, |site| {
        (site.rebuild, site.charter.promote_after_ms) = (Some(policy.into()), 1_000)
    });
    world
}

pub(crate) fn leave(world: &mut World, ms: u64) {
    world.order(Act::Away(Some(unix_ms(world) + ms)));
    world.run_ms(2_000);
}

fn stage(world: &World) -> Option<RebuildStage> {
    state(world).rebuilds.last().map(|rebuild| rebuild.stage)
}

fn progress(world: &mut World, node: NodeId, is_done: bool) {
    let (epoch, ticket) = (state(world).rebuilds.last().unwrap().epoch, Some(key(TICKET).public()));
    report(world, node, Observation::Rebuild(Some(RebuildSeen { epoch, ticket, is_done, problem: None })));
}

/// The old server is lost, and the machine for the new one boots.
fn booting() -> World {
    boot_replacement(prepared())
}

fn boot_replacement(mut world: World) -> World {
    leave(&mut world, 21 * DAY_MS);
    world.crash(OLD);
    world.run_ms(AFTER_MS - 5_000);
    assert_eq!(stage(&world), None);
    world.run_ms(8_000);
    progress(&mut world, BUILDER, false);
    progress(&mut world, BUILDER, true);
    assert!(matches!(stage(&world), Some(RebuildStage::Created { .. })), "{:?}", stage(&world));
    world
}

/// Whether the ticket admitted a server of this name.
fn join(world: &mut World, name_of: NodeId) -> bool {
    let act = Act::Admit(Box::new(Member { name: member(name_of.0).name, ..member(NEW.0) }));
    let signed = key(TICKET).sign(world.cluster, &Order { serial: world.now.as_ns(), act }).unwrap();
    world.commit(&Command::Order(signed));
    state(world).members.contains_key(&NEW)
}

fn own_report(world: &World, node: NodeId) -> Report {
    let now = Now { at: world.now, unix_ms: unix_ms(world) };
    world.nodes[&node].mesh.as_ref().unwrap().status(now, "test").own
}

/// The reports of the two other voters, after a change.
fn signed(world: &World, change: impl Fn(&mut Report)) -> Vec<Signed<Report>> {
    let one = |node: NodeId| {
        let mut report = own_report(world, node);
        change(&mut report);
        key(node.0 as u8).sign(world.cluster, &report).unwrap()
    };
    [BUILDER, NodeId(3)].map(one).into()
}

fn is_accepted(mut state: State, command: &Command) -> bool {
    state.apply(999, &codec::encode(command, COMMAND_FRAME_BYTES_MAX).unwrap()) == Outcome::Done
}

fn hears_nobody(report: &mut Report) {
    report.reach.iter_mut().for_each(|(_, reach)| reach.heard_ms_ago = u32::MAX);
}

fn last_line(world: &World) -> String {
    let state = state(world);
    let incident =
        state.incidents.iter().rfind(|incident| incident.matter == IncidentKind::Rebuild(OLD)).unwrap();
    incident.lines.last().unwrap().to_string()
}

#[test]
fn a_lost_server_is_replaced_and_the_new_one_may_serve_only_when_it_has_everything() {
    let mut world = booting();
    assert!(!join(&mut world, NodeId(3)) && join(&mut world, OLD));
    world.nodes.remove(&OLD);
    world.join(NEW, Some(Seed::of(&state(&world), 1)));
    world.service(NEW, false);
    world.run_ms(30_000);
    assert!(last_line(&world).contains("until it has its secrets"), "{}", last_line(&world));
    progress(&mut world, NEW, true);
    assert!(last_line(&world).contains("healthy services") && !state(&world).candidates().contains(&NEW));

    world.service(NEW, true);
    world.run_ms(30_000);

    let state = state(&world);
    assert_eq!(
        (stage(&world), state.members[&NEW].standing),
        (Some(RebuildStage::Done(NEW)), Standing::Active)
    );
    assert_eq!(state.config.voters, [BUILDER, NodeId(3), NEW].into());
    assert!(!state.members.contains_key(&OLD) && state.former_keys.contains(&member(OLD.0).key));
    assert_eq!((state.name_of(OLD), state.name_of(NEW)), ("n2".into(), "n2".into()));
    assert!(
        state.incidents.iter().all(|incident| incident.closed_unix_ms.is_some()),
        "{:?}",
        world.explain()
    );
}

#[test]
fn a_new_server_may_serve_only_when_the_approved_release_works_on_it() {
    let mut world = prepared();
    releases::add_release(&mut world);
    releases::begin(&mut world, BUILDER, 1);
    for _ in 0..2 {
        releases::end_turn(&mut world, Ending::Same);
    }
    let mut world = boot_replacement(world);
    assert!(join(&mut world, OLD));
    world.nodes.remove(&OLD);
    world.join(NEW, Some(Seed::of(&state(&world), 1)));
    world.run_ms(30_000);
    progress(&mut world, NEW, true);
    assert_eq!(state(&world).release_duty(NEW), state(&world).releases.approved.map(Duty::Equip));
    releases::tell(&mut world, NEW, Progress::Ended(Ending::Failed("apt fails".into())));
    assert!(last_line(&world).contains("the release") && told(&world, &IncidentKind::Release(NEW)).is_some());
    releases::tell(&mut world, NEW, Progress::Ended(Ending::Untested));
    assert_eq!((stage(&world), state(&world).release_duty(NEW)), (Some(RebuildStage::Done(NEW)), None));
}

#[test]
fn a_server_that_returns_in_time_stays_and_the_ticket_is_void() {
    let mut world = booting();
    world.boot(OLD);
    world.run_ms(10_000);
    assert_eq!(stage(&world), Some(RebuildStage::Abandoned));
    assert!(last_line(&world).contains("n2 is back") && !join(&mut world, OLD));
}

#[test]
fn a_server_whose_disk_stays_full_is_replaced_unless_it_gets_room_in_time() {
    let mut world = prepared();
    leave(&mut world, DAY_MS);
    report(&mut world, OLD, Observation::FullDisk(true));
    world.run_ms(AFTER_MS - 5_000);
    assert_eq!(stage(&world), None);
    world.run_ms(10_000);
    assert_eq!(stage(&world), Some(RebuildStage::Ordered));
    report(&mut world, OLD, Observation::FullDisk(false));
    assert_eq!(stage(&world), Some(RebuildStage::Abandoned));
}

#[test]
fn a_missing_report_does_not_show_that_a_disk_has_room_again() {
    let mut world = prepared();
    leave(&mut world, DAY_MS);
    report(&mut world, OLD, Observation::FullDisk(true));
    world.run_ms(AFTER_MS + 5_000);
    assert_eq!(stage(&world), Some(RebuildStage::Ordered));
    let abandon = Command::Rebuild { old: OLD, reports: signed(&world, |_| ()), unix_ms: 0 };
    assert!(!is_accepted(state(&world), &abandon));
}

#[test]
fn a_provider_that_fails_does_not_hold_up_a_rebuild_at_another() {
    let (mut world, other) = (prepared(), NodeId(3));
    let change = |world: &mut World, program: &str| {
        change_site(world, |site| {
            let policy = site.rebuild.as_mut().unwrap();
            policy.servers_max = 2;
            policy.sources = [(member(other.0).name, ServerSource::Exec(vec![program.into()]))].into();
        });
        world.run_ms(2_000);
    };
    change(&mut world, "/bin/rent-elsewhere");
    leave(&mut world, DAY_MS);
    for node in [OLD, other] {
        report(&mut world, node, Observation::FullDisk(true));
    }
    world.run_ms(AFTER_MS + 5_000);
    progress(&mut world, BUILDER, false);
    let awaited = |world: &World| state(world).awaited_rebuild().unwrap().old.id;
    assert_eq!(awaited(&world), OLD);

    change(&mut world, "/bin/rent");
    let (epoch, problem) = (state(&world).rebuilds[0].epoch, Some("no answer".into()));
    let stuck = RebuildSeen { epoch, ticket: None, is_done: false, problem };
    report(&mut world, BUILDER, Observation::Rebuild(Some(stuck)));
    assert_eq!(awaited(&world), OLD);
    change(&mut world, "/bin/rent-elsewhere");
    assert_eq!(awaited(&world), other);

    report(&mut world, other, Observation::FullDisk(false));
    assert_eq!(awaited(&world), OLD);
}

#[test]
fn only_a_servers_own_recent_report_shows_that_its_disk_is_full() {
    let mut world = prepared();
    leave(&mut world, DAY_MS);
    let full = |report: &mut Report| report.upkeep.get_or_insert_default().full_ms = Some(u32::MAX);
    let own = |age_ms: u64| {
        let mut report = own_report(&world, OLD);
        full(&mut report);
        report.unix_ms -= age_ms;
        [signed(&world, |_| ()), vec![key(OLD.0 as u8).sign(world.cluster, &report).unwrap()]].concat()
    };
    let begins = |reports| is_accepted(state(&world), &Command::Rebuild { old: OLD, reports, unix_ms: 0 });
    assert_eq!([own(0), own(120_000), signed(&world, full)].map(begins), [true, false, false]);
}

#[test]
fn a_machine_that_never_joins_is_given_up_and_the_budget_allows_no_second() {
    let mut world = booting();
    let after = |ms| Command::Rebuild {
        old: OLD,
        reports: signed(&world, |report| report.unix_ms += ms),
        unix_ms: 0,
    };
    let (early, late) = (after(BOOT_MS_MAX - 10_000), after(BOOT_MS_MAX));
    assert!(!is_accepted(state(&world), &early));
    world.commit(&late);
    world.run_ms(10_000);
    assert_eq!((state(&world).rebuilds.len(), stage(&world)), (1, Some(RebuildStage::Abandoned)));
    assert!(last_line(&world).contains("has not joined") && !join(&mut world, OLD));
}

#[test]
fn an_isolated_server_is_rebuilt_at_once_but_only_during_an_absence() {
    let mut world = prepared();
    world.order(Act::Isolate { node: OLD, reason: "hostile".into() });
    world.run_ms(10_000);
    assert_eq!(stage(&world), None);
    leave(&mut world, 20_000);
    assert_eq!(stage(&world), Some(RebuildStage::Ordered));
    world.run_ms(22_000);
    assert_eq!((state(&world).absence, stage(&world)), (None, Some(RebuildStage::Abandoned)));
}

#[test]
fn a_hostile_leader_alone_neither_replaces_a_server_nor_ends_an_absence() {
    let mut world = prepared();
    leave(&mut world, DAY_MS);
    for (liars, is_believed) in [(&[BUILDER][..], false), (&[BUILDER, NodeId(3)], true)] {
        let with = |lie: fn(&mut Report)| {
            let reports = signed(&world, |report| {
                if liars.contains(&report.from) {
                    lie(report)
                }
            });
            [reports.clone(), reports].concat()
        };
        for command in [
            Command::Rebuild { old: OLD, reports: with(hears_nobody), unix_ms: 0 },
            Command::EndAbsence { reports: with(|report| report.unix_ms = u64::MAX), unix_ms: u64::MAX },
        ] {
            assert_eq!(is_accepted(state(&world), &command), is_believed, "{command:?}");
        }
    }
}

#[test]
fn neither_the_primary_of_a_database_nor_an_outage_before_the_absence_causes_a_rebuild() {
    let mut world = prepared();
    let earlier = Command::Rebuild { old: OLD, reports: signed(&world, hears_nobody), unix_ms: 0 };
    leave(&mut world, DAY_MS);
    let begin = Command::Rebuild { old: OLD, reports: signed(&world, hears_nobody), unix_ms: 0 };
    let with_primary =
        State { databases: [(crate::world::web(), Record::begin(1, OLD, 1))].into(), ..state(&world) };
    assert!(is_accepted(state(&world), &begin));
    assert!(!is_accepted(with_primary, &begin) && !is_accepted(state(&world), &earlier));
}

#[test]
fn a_lock_at_the_provider_is_an_urgent_incident_until_it_is_lifted() {
    let (mut world, kind) = (settled(3).0, IncidentKind::Locked(OLD));
    report(&mut world, BUILDER, Observation::Locked([(OLD, "hetzner".into())].into()));
    assert!(
        kind.is_urgent()
            && told(&world, &kind).unwrap().lines[0].to_string().starts_with("hetzner has locked n2")
    );
    report(&mut world, BUILDER, Observation::Locked([].into()));
    assert_eq!(told(&world, &kind), None);
}

#[test]
fn the_error_page_is_an_incident_only_while_no_server_is_healthy() {
    let (mut world, kind) = (settled(3).0, IncidentKind::ErrorPage(crate::world::www()));
    for (node, healthy, is_open) in [(1, false, false), (2, false, false), (3, false, true), (2, true, false)]
    {
        world.service(NodeId(node), healthy);
        world.run_ms(5_000);
        assert_eq!(told(&world, &kind).is_some(), is_open, "{node} {healthy}");
    }
}
