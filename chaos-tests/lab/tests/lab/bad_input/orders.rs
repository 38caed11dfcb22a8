//! Operator commands that are stale or unauthorised.

use super::{NODE, assert_says, three};
use std::time::Duration;
use stead::demo::socket;
use stead_deploy::lab::LabHost;
use stead_deploy::lab::process::Process;
use stead_lab::bad_input::TestMesh;
use stead_node::agent::SOCKET_NAME;
use stead_node::base::identity::Identity;
use stead_proto::admin::{Answer, Request, Status};
use stead_proto::command::{Outcome, Refusal};
use stead_proto::incident::IncidentKind;
use stead_proto::limits::SERIAL_MAX;
use stead_proto::order::{Act, Order};
use stead_proto::recovery::Recovery;
use stead_test_attribute::needs;

/// The site as it is, with another title for the holding page, written against version `base`.
fn retitled(scene: &TestMesh, base: u64, title: &str) -> Act {
    let mut site = scene.stage.status(0).unwrap().state.site;
    site.endpoints.values_mut().for_each(|endpoint| endpoint.holding.title = title.into());
    let text = stead::site_file::write(&site);
    Act::Apply { base, site: Box::new(site), text }
}

fn site_version(scene: &TestMesh) -> u64 {
    scene.stage.status(0).unwrap().state.site_version
}

#[needs(root)]
#[test]
fn of_two_sites_written_against_one_version_the_mesh_takes_one_and_calls_the_other_stale() {
    let mut scene = three();
    let base = site_version(&scene);
    let (ours, theirs) = (retitled(&scene, base, "ours"), retitled(&scene, base, "theirs"));
    let answers = std::thread::scope(|scope| {
        let scene = &scene;
        let race = [("director", 1, ours), ("deputy", 2, theirs)]
            .map(|(who, node, act)| scope.spawn(move || scene.order(who, node, act).unwrap()));
        race.map(|racer| racer.join().unwrap())
    });
    let committed = |outcome: &Outcome| {
        let same =
            |answer: &&Answer| matches!(answer, Answer::Committed { outcome: got, .. } if got == outcome);
        answers.iter().filter(same).count()
    };
    assert_eq!(committed(&Outcome::Site(base + 1)), 1, "{answers:?}");
    let stale = Refusal::Stale { base, newest: base + 1 };
    assert_says(&stale.to_string(), &["look at the difference and apply again"]);
    assert_eq!(committed(&Outcome::Refused(stale)), 1, "{answers:?}");
    let newest = |status: &Status| (status.state.site_version > base).then_some(status.state.site_version);
    assert_eq!(scene.until_status(0, "the others hear of it", newest).unwrap(), base + 1);
}

#[needs(root)]
#[test]
fn an_apply_on_an_older_version_is_refused_with_the_difference() {
    let scene = three();
    let base = site_version(&scene);
    let act = retitled(&scene, base, "somebody else was here");
    scene.order("deputy", 0, act).unwrap();
    let file = scene.stage.directory.join("mine.toml");
    let Act::Apply { text, .. } = retitled(&scene, base, "mine") else { panic!("an apply") };
    std::fs::write(&file, text).unwrap();

    let context = scene.operator_files("director").join("mesh.toml");
    let (file, context) = (file.to_str().unwrap(), context.to_str().unwrap());
    let base_text = base.to_string();
    let argv = [NODE, "--context", context, "apply", file, "--base", &base_text];
    let log = scene.stage.directory.join("apply.log");
    let laptop = scene.stage.lab.namespace(LabHost::Visitor).unwrap();
    let mut apply = Process::start(laptop, &argv, &[], &log).unwrap();
    let status = apply.wait(Duration::from_secs(15)).unwrap();
    let said = std::fs::read_to_string(&log).unwrap();
    assert!(!status.success(), "{said}");
    assert_says(&said, &["Nothing was changed", "-title = \"somebody else was here\"", "+title = \"mine\""]);
    assert_eq!(site_version(&scene), base + 1);
}

#[needs(root)]
#[test]
fn an_operator_without_the_role_changes_nothing_and_the_attempt_is_recorded() {
    let mut scene = three();
    let watcher = scene.operator("watcher").unwrap();
    let before = scene.stage.status(0).unwrap().state;
    let drain = Act::Drain { node: scene.stage.players[1].id, drained: true };
    for act in [drain, retitled(&scene, before.site_version, "mine now")] {
        let answer = scene.order("watcher", 1, act).unwrap();
        let Answer::Committed { outcome: Outcome::Refused(Refusal::Role { name, has, .. }), .. } = answer
        else {
            panic!("{answer:?}")
        };
        assert_eq!((name.as_str(), has.as_str()), ("watcher", "viewer"));
    }
    let matter = IncidentKind::OrderRefused(watcher.public());
    let recorded = scene.until_status(0, "the attempt is recorded", |status| {
        let mut incidents = status.state.incidents.iter();
        incidents.find(|incident| incident.matter == matter).cloned()
    });
    assert_says(&recorded.unwrap().lines[0].to_string(), &["the role caretaker", "watcher is viewer"]);
    let after = scene.stage.status(0).unwrap().state;
    assert_eq!((after.site, after.site_version), (before.site, before.site_version));
    assert_eq!(after.members, before.members);
}

#[needs(root)]
#[test]
fn a_command_of_an_unknown_operator_does_not_reach_the_log() {
    let scene = three();
    let stranger = scene.stage.operator_handle().with_operator_key(Identity::generate().unwrap());
    let before = scene.stage.status(0).unwrap().state.incidents;
    for node in 0..3 {
        let answer = stranger.order(node, retitled(&scene, 1, "mine")).unwrap();
        assert_eq!(answer, Answer::Refused(Refusal::UnknownOperator));
    }
    let after = scene.stage.status(0).unwrap().state.incidents;
    assert!(after.iter().all(|i| !matches!(i.matter, IncidentKind::OrderRefused(_))), "{before:?} {after:?}");
}

#[needs(root)]
#[test]
fn an_unused_recovery_command_stops_no_node_once_the_log_has_advanced() {
    const B: usize = 1;
    let mut scene = three();
    let before = scene.stage.status(0).unwrap().state;
    let [heir, lost @ ..] = [0, 1, 2].map(|i| scene.stage.players[i].id);
    let (last, digest) = ((1, before.applied), before.digest);
    let recovery = Recovery { heir, lost: lost.into(), last, digest, term: 9 };
    let order = Order { serial: SERIAL_MAX - 1, act: Act::Recover(Box::new(recovery)) };
    let stolen = scene.operator("director").unwrap().key().sign(before.cluster, &order).unwrap();

    // Use another admin: a later command of the same admin would invalidate the recovery anyway.
    let act = retitled(&scene, before.site_version, "we are well");
    scene.order("deputy", 0, act).unwrap();
    let go_on_together = |status: &Status| {
        let heirs = status.peers.iter().find(|peer| peer.node == heir)?.report.as_ref()?.1.log;
        let own = (status.state.applied, status.state.digest);
        (own.0 > before.applied && (heirs.applied, heirs.digest) == own).then_some(())
    };
    scene.until_status(B, "b sees the heir go on", go_on_together).unwrap();
    let agent = scene.home(B).unwrap().join("run").join(SOCKET_NAME);
    let answer = socket::ask(&agent, &Request::Recover(stolen)).unwrap();
    let Answer::Refused(refusal) = answer else { panic!("{answer:?}") };
    assert_says(&refusal.to_string(), &["never carried out"]);
    assert!(scene.stage.agent(B).unwrap().is_running().unwrap());
}
