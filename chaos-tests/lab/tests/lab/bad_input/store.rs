//! Stores that are damaged, missing, outdated, or from another node.

use super::{assert_says, three};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use stead::demo::lab_mesh::LabMesh;
use stead_lab::bad_input::{TestMesh, restrictions};
use stead_node::storage::{Create, Op, SledStore, Store as _, Tree};
use stead_proto::admin::{PeerStatus, Status};
use stead_proto::codec::versions::MeshVersion;
use stead_proto::incident::{Incident, IncidentKind};
use stead_proto::order::Act;
use stead_proto::roster::Standing;
use stead_test_attribute::needs;

const B: usize = 1;
const C: usize = 2;
/// A restored server waits 10 s for the others, and after its restart 10 s more for another machine with its key.
const REJOINS_WITHIN: Duration = Duration::from_secs(60);

/// Damages the store in a directory.
type Spoiler<'a> = Box<dyn Fn(&Path) + 'a>;

/// Every file below a directory, with its content.
fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(contents(&path));
        } else {
            found.insert(path.clone(), fs::read(&path).unwrap());
        }
    }
    found
}

fn replace(data: &Path, with: &Path) {
    if data.exists() {
        fs::remove_dir_all(data).unwrap();
    }
    restrictions::copy(with, data).unwrap();
}

/// Waits until `c` has fully rejoined, with the newest state.
fn until_rejoined(scene: &mut TestMesh) {
    let newest = scene.stage.status(0).unwrap().state.applied;
    let rejoined = |stage: &mut LabMesh| {
        let status = stage.status(C).ok()?;
        let ready = status.endpoints.iter().all(|endpoint| endpoint.ready);
        (status.waiting.is_none() && ready && status.state.applied >= newest).then_some(())
    };
    scene.stage.until("c has rejoined", REJOINS_WITHIN, rejoined).unwrap();
}

/// Starts the agent of `c` on a damaged store, and returns its error output.
fn refusal_after(scene: &mut TestMesh, spoil: impl FnOnce(&Path)) -> String {
    let data = scene.home(C).unwrap().join("data");
    replace(&data, &data.with_extension("sound"));
    spoil(&data);
    scene.refused_start(C).unwrap()
}

/// A mesh whose third agent is down, with an intact copy of its store next to the store.
fn without_the_third() -> (TestMesh, PathBuf) {
    let mut scene = three();
    // Its data loss can be detected only if the peers have seen its log position.
    let third = scene.stage.player(C).unwrap().id;
    let seen = |stage: &LabMesh, by: usize| {
        let of_it = |peer: &PeerStatus| {
            peer.node == third && peer.report.as_ref().is_some_and(|(_, report)| report.log.durable.1 > 0)
        };
        stage.status(by).is_ok_and(|status| status.peers.iter().any(of_it))
    };
    let patience = Duration::from_secs(10);
    scene
        .stage
        .until("the others see its log", patience, |stage| (seen(stage, 0) && seen(stage, B)).then_some(()))
        .unwrap();
    scene.stage.kill_agent(C).unwrap();
    let data = scene.home(C).unwrap().join("data");
    restrictions::copy(&data, &data.with_extension("sound")).unwrap();
    (scene, data)
}

#[needs(root)]
#[test]
fn an_agent_on_a_damaged_store_names_the_file_says_how_to_rejoin_and_does_not_start() {
    let (mut scene, data) = without_the_third();
    let db = data.join("sled").join("db");
    let truncate = |_: &Path| {
        let used = fs::read(&db).unwrap().iter().rposition(|byte| *byte != 0).unwrap();
        println!("FIGURE {used} bytes of the engine file are in use");
        let file = fs::OpenOptions::new().write(true).open(&db).unwrap();
        file.set_len(u64::try_from(used / 2).unwrap()).unwrap();
    };
    let scribble = |_: &Path| {
        let mut bytes = fs::read(&db).unwrap();
        bytes.iter_mut().step_by(97).for_each(|byte| *byte ^= 0x55);
        fs::write(&db, bytes).unwrap();
    };
    let spoilers: [(&str, Spoiler<'_>, &str); 5] = [
        ("no LAYOUT", Box::new(|data| fs::remove_file(data.join("LAYOUT")).unwrap()), "LAYOUT"),
        ("LAYOUT of noise", Box::new(|data| fs::write(data.join("LAYOUT"), [0xff; 64]).unwrap()), "LAYOUT"),
        ("no engine", Box::new(|data| fs::remove_dir_all(data.join("sled")).unwrap()), "sled"),
        ("an empty engine file", Box::new(|data| fs::write(data.join("sled/db"), "").unwrap()), "sled/db"),
        ("a scribbled engine file", Box::new(scribble), "db"),
    ];
    for (what, spoil, file) in spoilers {
        let said = refusal_after(&mut scene, spoil);
        println!("FIGURE {what}: {}", said.lines().last().unwrap_or_default());
        assert_says(&said, &[file, "copied from the other servers"]);
    }
    // With its intact store it can rejoin.
    replace(&data, &data.with_extension("sound"));
    scene.stage.start_agent(C).unwrap();
    scene.until_joined(&[C]).unwrap();

    // The engine opens either the intact part of a truncated file, and the rest is copied, or nothing, and
    // the agent prints the remedy.
    scene.stage.kill_agent(C).unwrap();
    replace(&data, &data.with_extension("sound"));
    truncate(&data);
    scene.stage.start_agent(C).unwrap();
    match scene.stage.agent(C).unwrap().wait(Duration::from_secs(5)) {
        Ok(_) => assert_says(&scene.refused_start(C).unwrap(), &["copied from the other servers"]),
        Err(_) => until_rejoined(&mut scene),
    }
}

#[needs(root)]
#[test]
fn an_agent_without_its_store_never_starts_empty_by_itself() {
    let (mut scene, data) = without_the_third();
    for empty in [false, true] {
        let said = refusal_after(&mut scene, |data| {
            fs::remove_dir_all(data).unwrap();
            if empty {
                fs::create_dir(data).unwrap();
            }
        });
        assert_says(&said, &[data.to_str().unwrap(), "no store found", "copied from the other servers"]);
        assert_eq!(data.exists(), empty, "nothing was made");
    }
    // With the first-start flag it starts empty, and copies everything from its peers.
    let (agent, log) = scene.first_start(C).unwrap();
    until_rejoined(&mut scene);
    assert_says(&fs::read_to_string(log).unwrap(), &["restored from an old image"]);
    drop(agent);
}

#[needs(root)]
#[test]
fn an_agent_on_the_store_of_another_node_or_mesh_says_whose_it_is_and_touches_nothing() {
    let (mut scene, data) = without_the_third();
    let of_b = scene.home(B).unwrap().join("data");
    scene.stage.kill_agent(B).unwrap();
    let said = refusal_after(&mut scene, |data| replace(data, &of_b));
    assert_says(&said, &["LAYOUT", "belongs to node 2", "not to node 3", "copied from the other servers"]);
    assert_eq!(fs::read(data.join("sled/db")).unwrap(), fs::read(of_b.join("sled/db")).unwrap());
    scene.stage.start_agent(B).unwrap();

    let layout = fs::read_to_string(data.with_extension("sound").join("LAYOUT")).unwrap();
    let cluster = layout.lines().find_map(|line| line.strip_prefix("cluster ")).unwrap();
    let foreign = layout.replace(cluster, &"ab".repeat(32));
    let said = refusal_after(&mut scene, |data| fs::write(data.join("LAYOUT"), &foreign).unwrap());
    assert_says(&said, &["LAYOUT", "belongs to node 3 of mesh abab", "copied from the other servers"]);
    let before = contents(&data);
    let newer = layout.replace("format 1", "format 2");
    let said = refusal_after(&mut scene, |data| fs::write(data.join("LAYOUT"), newer).unwrap());
    assert_says(&said, &["newer version", "Upgrade stead"]);
    assert_eq!(before.len(), contents(&data).len());
}

#[needs(root)]
#[test]
fn a_server_restored_from_an_old_image_decides_nothing_until_it_has_rejoined_by_itself() {
    let (mut scene, data) = without_the_third();
    scene.stage.start_agent(C).unwrap();
    scene.until_joined(&[C]).unwrap();
    let applied = scene.stage.status(C).unwrap().state.applied;
    let node = scene.stage.players[B].id;
    let drain = |drained| Act::Drain { node, drained };
    for act in [drain(true), drain(false)] {
        scene.commit(0, &act).unwrap();
    }
    scene.until_status(C, "it has applied more", |s| (s.state.applied > applied).then_some(())).unwrap();
    scene.stage.kill_agent(C).unwrap();
    // The image was taken before its last start.
    replace(&data, &data.with_extension("sound"));
    // The peers remember that start across their own restarts.
    for i in [0, B] {
        scene.stage.kill_agent(i).unwrap();
        scene.stage.start_agent(i).unwrap();
        scene.until_joined(&[0, B]).unwrap();
    }
    // It waits while a peer is down, because only that peer may still have the lost data.
    scene.stage.kill_agent(B).unwrap();
    scene.stage.start_agent(C).unwrap();
    let waits = |status: &Status| status.waiting.clone().filter(|why| why.contains("old image"));
    let why = scene.until_status(C, "it knows that it was restored", waits).unwrap();
    assert_says(&why, &["the data of c is older", "connected with 2 of them for 10 s"]);
    std::thread::sleep(Duration::from_secs(15));
    assert!(scene.stage.status(C).unwrap().waiting.is_some(), "it rejoined with one other server");
    scene.stage.start_agent(B).unwrap();
    until_rejoined(&mut scene);

    // Its vote counts again.
    scene.stage.kill_agent(B).unwrap();
    scene.commit(0, &drain(true)).unwrap();
}

/// Simulates a leader that sends each follower a different log: on `c`, the last operator command has an
/// invalid signature.
#[needs(root)]
#[test]
fn a_server_with_another_history_takes_the_state_of_the_others() {
    let mut scene = three();
    for i in 0..3 {
        scene.stage.kill_agent(i).unwrap();
        let file = scene.home(i).unwrap().join("agent.toml");
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, text + "\n[mesh_version]\nafter = \"1s\"\n").unwrap();
        scene.stage.start_agent(i).unwrap();
        scene.until_joined(&[i]).unwrap();
    }
    let is_raised = |s: &Status| s.state.version > MeshVersion::default();
    scene.until_status(C, "the mesh version rises", |s| is_raised(s).then_some(())).unwrap();
    let b = scene.stage.players[B].id;
    for drained in [true, false] {
        scene.commit(0, &Act::Drain { node: b, drained }).unwrap();
    }
    let is_free = |s: &Status| s.state.members[&b].standing == Standing::Active;
    scene.until_status(C, "it has heard of all", |s| is_free(s).then_some(())).unwrap();
    let (cluster, me) = scene.stage.status(C).map(|status| (status.state.cluster, status.node)).unwrap();
    scene.stage.kill_agent(C).unwrap();

    let store = SledStore::open(&scene.home(C).unwrap().join("data"), cluster, me.0, Create::Never).unwrap();
    let entries = store.range(Tree::Log, &[0; 8], &[0xff; 8], usize::MAX).unwrap();
    let is_signed = |(_, entry): &&(Vec<u8>, Vec<u8>)| entry.len() > 100;
    let (key, mut order) = entries.iter().rfind(is_signed).unwrap().clone();
    *order.last_mut().unwrap() ^= 1;
    store.write(&[Op::Put(Tree::Log, key, order)]).unwrap();
    store.sync().unwrap();
    drop(store);

    scene.stage.start_agent(C).unwrap();
    let patience = Duration::from_secs(60);
    let incident = |s: &Status| {
        let about = |incident: &&Incident| incident.matter == IncidentKind::Diverged(me);
        s.state.incidents.iter().find(about).cloned()
    };
    let healed = scene.stage.until("its state is the others' again", patience, |stage| {
        let (own, other) = (stage.status(C).ok()?, stage.status(0).ok()?);
        let is_same = (own.state.applied, own.state.digest) == (other.state.applied, other.state.digest);
        incident(&own).filter(|told| is_same && told.closed_unix_ms.is_some())
    });
    println!("FIGURE another history: {:#?}", healed.unwrap().lines);
}
