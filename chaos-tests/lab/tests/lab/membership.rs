//! Membership changes from the command line, with real agents: a server that lost its disk returns, a mesh
//! grows and shrinks, and the site stays available.
//!
//! Needs root. Each test starts its own mesh in network namespaces.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::Value;
use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::LabHost;
use stead_deploy::lab::process::Process;
use stead_lab::bad_input::scene::PATIENCE;
use stead_lab::bad_input::{Intruder, TestMesh, command_line, intruder};
use stead_lab::benign_fault::clock;
use stead_proto::admin::Status;
use stead_proto::id::NodeId;
use stead_test_attribute::needs;

/// The binary for every node and for the operator.
const STEAD: &str = env!("CARGO_BIN_EXE_stead_under_test");
/// Voters change one at a time, each after the leases of the previous configuration have expired.
const SETTLED: Duration = Duration::from_secs(60);
const PLANES: [&[u8]; 3] = [b"stead-raft/1", b"stead-report/1", b"stead-admin/1"];
/// The TLS alert certificate_revoked, as QUIC carries it.
const REVOKED: u64 = 0x12c;

/// Runs a command that must succeed, and returns its JSON.
#[track_caller]
fn done(scene: &TestMesh, arguments: &[&str]) -> Value {
    scene.done(arguments).unwrap_or_else(|error| panic!("{error:#}"))
}

/// Applies the site file with `from` replaced by `to`.
#[track_caller]
fn apply(scene: &TestMesh, from: &str, to: &str) {
    scene.apply(|text| text.replace(from, to)).unwrap_or_else(|error| panic!("{error:#}"));
}

fn raised(nodes: u8, hosts: u8) -> TestMesh {
    raised_as(STEAD, nodes, hosts)
}

fn raised_as(program: &str, nodes: u8, hosts: u8) -> TestMesh {
    let scene = TestMesh::launch_with_spare_hosts(program, nodes, hosts, &[]).unwrap();
    apply(&scene, "promote_after = \"30s\"", "promote_after = \"1s\"");
    scene
}

fn address(scene: &TestMesh, i: usize) -> String {
    scene.stage.lab.ip4(LabHost::Node(u8::try_from(i).unwrap())).to_string()
}

/// Configures the agent of host `i` to keep its data in `directory`.
pub(crate) fn use_directory(scene: &mut TestMesh, i: usize, name: &str, id: NodeId, directory: PathBuf) {
    let place = |setting: &str, usual: &str| {
        let (path, wanted) = (directory.join("agent.toml"), directory.join(setting));
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains(usual), "{text}");
        fs::write(&path, text.replace(usual, wanted.to_str().unwrap())).unwrap();
    };
    place("data", "/var/lib/stead");
    place("run", "/run/stead");
    scene.stage.enlist(i, name.parse().unwrap(), id, directory).unwrap();
}

/// Sets the clocks of these agents 15 minutes ahead.
fn clocks_run_ahead(scene: &mut TestMesh, hosts: &[usize]) {
    let before = scene.stage.status(0).unwrap().own.unix_ms;
    hosts.iter().for_each(|i| clock::jump(&scene.home(*i).unwrap(), 900).unwrap());
    for i in hosts {
        let is_late = |status: &Status| (status.own.unix_ms > before + 900_000).then_some(());
        scene.until_status(*i, "its clock runs ahead", is_late).unwrap();
    }
}

/// Joins host `i` with a ticket and returns its id.
fn join_with_ticket(scene: &mut TestMesh, i: usize, name: &str) -> NodeId {
    let directory: PathBuf = scene.stage.directory.join(name);
    let ticket = done(scene, &["invite", name, "--role", "learner"])["ticket"].as_str().unwrap().to_string();
    // If the new server used its own clock, the mesh would think that the ticket was used long ago.
    clocks_run_ahead(scene, &[0, 1, 2]);
    let host = scene.stage.lab.namespace(LabHost::Node(u8::try_from(i).unwrap())).unwrap();
    let log = scene.stage.directory.join("join.log");
    let join = |ticket: &str, out: &str| {
        let argv = [STEAD, "join", ticket, "--uplink", "eth0", "--out", out, "--json"];
        let code = Process::start(host, &argv, &[], &log).unwrap().wait(PATIENCE).unwrap().code();
        (code, fs::read_to_string(&log).unwrap())
    };
    let out = directory.to_str().unwrap();
    let (code, told) = join(&ticket[..ticket.len() - 9], out);
    assert_eq!(code, Some(2), "{told}");
    assert_says(&told, &["copy all of it again"]);
    for _ in 0..2 {
        let (code, told) = join(&ticket, out);
        assert_eq!(code, Some(0), "{told}");
        assert_says(&told, &["\"joined\"", &address(scene, i)]);
    }
    // The ticket does not work for a second server.
    let other = scene.stage.directory.join("other");
    let (code, told) = join(&ticket, other.to_str().unwrap());
    assert_eq!(code, Some(2), "{told}");
    assert_says(&told, &[&format!("there is already a server {name}")]);
    let id = scene.stage.status(0).unwrap().state.member_named(name).unwrap().id;
    use_directory(scene, i, name, id, directory);
    id
}

/// Admits a node for host `i`, installs its files and returns its id. Checks that admitting it again changes
/// nothing.
pub(crate) fn admit(scene: &mut TestMesh, i: usize, name: &str, role: &str, out: &str) -> NodeId {
    let directory: PathBuf = scene.stage.directory.join(out);
    let node = format!("{name}={}", address(scene, i));
    let arguments =
        ["admit", &node, "--role", role, "--uplink", "eth0", "--out", directory.to_str().unwrap()];
    let first = done(scene, &arguments);
    let again = done(scene, &arguments);
    assert_eq!((&first["kind"], &again["index"]), (&"admitted".into(), &Value::Null), "{first} {again}");
    assert!(first["index"].as_u64().is_some());
    assert_eq!((&first["id"], &first["key"]), (&again["id"], &again["key"]));
    let id = NodeId(first["id"].as_u64().unwrap());
    use_directory(scene, i, name, id, directory);
    id
}

/// A new node requires its roster file, and verifies it before use.
fn check_roster_is_required(scene: &TestMesh) {
    let home = scene.home(B).unwrap();
    let spoilt = |file: &str, bytes: &[u8], says: &str| {
        let path = home.join(file);
        let sound = fs::read(&path).unwrap();
        fs::write(&path, bytes).unwrap();
        assert_says(&scene.refused_first_start(B).unwrap(), &[says]);
        fs::write(&path, sound).unwrap();
    };
    spoilt("roster.bin", b"noise", "not the roster of this mesh");
    let config = fs::read_to_string(home.join("agent.toml")).unwrap();
    let without = config.replace("roster = \"roster.bin\"\n", "");
    assert_ne!(config, without);
    spoilt("agent.toml", without.as_bytes(), "needs `roster = \"roster.bin\"`");
}

fn until_votes(scene: &mut TestMesh, asked: usize, node: NodeId) {
    let votes = |stage: &mut LabMesh| {
        let status = stage.status(asked).ok()?;
        status.state.config.voters.contains(&node).then_some(())
    };
    scene.stage.until(&format!("{node} votes"), SETTLED, votes).unwrap();
}

#[track_caller]
fn assert_says(told: &str, texts: &[&str]) {
    for text in texts {
        assert!(told.contains(text), "nobody said {text:?} in:\n{told}");
    }
}

const B: usize = 1;

#[needs(root)]
#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_lost_its_disk_prints_the_remedy_and_is_readmitted_under_its_name() {
    let (mut scene, evicted) = tokio::task::block_in_place(|| {
        let mut scene = raised(3, 0);
        let home = scene.home(B).unwrap();
        let old_key = intruder::seed_in(&home.join("node.key")).unwrap();
        scene.stage.kill_agent(B).unwrap();
        fs::remove_dir_all(home.join("data")).unwrap();

        assert_says(&scene.refused_start(B).unwrap(), &["copied from the other servers", "--create"]);
        // Its key is lost, too.
        let unmade = scene.stage.directory.join("unmade");
        let early = ["admit", &format!("b={}", address(&scene, B)), "--out", unmade.to_str().unwrap()];
        let refused = scene.ask(&early).unwrap().told().unwrap();
        assert_eq!(refused.code, Some(2), "{refused:?}");
        assert_says(&refused.text, &["there is already a server b (#2)", "stead remove b"]);
        assert!(!unmade.exists(), "no key for nothing");

        let asked = scene.ask(&["remove", "b"]).unwrap().told().unwrap();
        assert_eq!(asked.code, Some(2), "nobody can be asked here: {asked:?}");
        assert_says(&asked.text, &["add --yes", "2 voters stay"]);
        let removed = done(&scene, &["remove", "b", "--yes"]);
        assert_eq!(removed["act"], "remove");
        let names = |scene: &TestMesh| {
            let nodes = done(scene, &["nodes"])["nodes"].as_array().unwrap().clone();
            nodes.iter().map(|node| node["name"].as_str().unwrap().to_string()).collect::<Vec<_>>()
        };
        assert_eq!(names(&scene), ["a", "c"]);

        let id = admit(&mut scene, B, "b", "voter", "b-new");
        assert_eq!(id, NodeId(4));
        check_roster_is_required(&scene);
        scene.stage.start_agent(B).unwrap();
        until_votes(&mut scene, 0, id);
        scene.until_joined(&[0, B, 2]).unwrap();
        assert_eq!(names(&scene), ["a", "c", "b"]);
        let mesh = scene.stage.status(0).unwrap().state.cluster;
        let intruder = Intruder::at(&scene.stage.lab, LabHost::Node(1), old_key, mesh).unwrap();
        (scene, intruder)
    });
    for node in [0, 2] {
        let to = (scene.stage.lab.ip4(LabHost::Node(node)), 7832).into();
        for plane in PLANES {
            let refused = evicted.refused(to, plane).await.unwrap();
            let quinn::ConnectionError::ConnectionClosed(close) = &refused else { panic!("{refused:?}") };
            assert_eq!(u64::from(close.error_code), REVOKED, "{refused:?}");
        }
    }
    tokio::task::block_in_place(|| {
        let holder = scene.stage.until_served().unwrap();
        let killed = Instant::now();
        scene.stage.kill_agent(holder).unwrap();
        let next = scene.stage.until("somebody else serves", Duration::from_secs(2), |stage| stage.holder());
        let next = next.unwrap();
        println!("FIGURE served by {next} instead of {holder} after {:?}", killed.elapsed());
        assert_ne!(next, holder);
        // The new node restarts from its own store, like any other.
        scene.stage.start_agent(holder).unwrap();
        scene.until_joined(&[0, B, 2]).unwrap();
        scene.stage.kill_agent(B).unwrap();
        scene.stage.start_agent(B).unwrap();
        scene.until_joined(&[0, B, 2]).unwrap();
    });
}

/// Adds a caretaker with a passphrase-protected key, checks the role's rights, and removes it.
fn add_and_remove_second_operator(scene: &TestMesh) {
    let (files, word) = (scene.stage.directory.join("bob"), scene.stage.directory.join("word"));
    fs::write(&word, "quiet harbour\n").unwrap();
    let environment = [("STEAD_PASSPHRASE_FILE", word.to_str().unwrap())];
    let ask_as = |context: PathBuf, environment: &[(&str, &str)], arguments: &[&str]| {
        command_line::start_as(&scene.stage, STEAD, &context, environment, arguments).unwrap().told().unwrap()
    };
    let add = ["operator", "add", "bob", "--out", files.to_str().unwrap()];
    let added = ask_as(scene.operator_files("director").join("mesh.toml"), &environment, &add);
    assert_eq!(added.code, Some(0), "{added:?}");
    assert_says(&added.text, &["bob is a caretaker now", "hand over"]);
    let bob = |environment: &[(&str, &str)], arguments: &[&str]| {
        ask_as(files.join("mesh.toml"), environment, arguments)
    };
    let without = bob(&[], &["status"]);
    assert_eq!(without.code, Some(2), "{without:?}");
    assert_says(&without.text, &["needs a passphrase", "STEAD_PASSPHRASE_FILE"]);
    for allowed in [["drain", "c"], ["undrain", "c"]] {
        assert_eq!(bob(&environment, &allowed).code, Some(0), "{allowed:?}");
    }
    for forbidden in [&["remove", "c", "--yes"][..], &["operator", "add", "bob", "--role", "admin"]] {
        let refused = bob(&environment, forbidden);
        assert_eq!(refused.code, Some(1), "{refused:?}");
        assert_says(&refused.text, &["caretaker", "admin"]);
    }
    let listed = done(scene, &["operator", "list"]);
    let bobs = |one: &&Value| one["name"] == "bob";
    let listed = listed["operators"].as_array().unwrap().iter().find(bobs).unwrap();
    assert!(listed["role"] == "caretaker" && listed["ordered_unix_ms"].is_u64(), "{listed:#}");
    done(scene, &["operator", "remove", "bob", "--yes"]);
    let dismissed = bob(&environment, &["status"]);
    assert_ne!(dismissed.code, Some(0), "{dismissed:?}");
}

/// By Ctrl-C, and by a terminal that is closed.
fn a_drill_that_is_cut_short_brings_the_endpoint_back(scene: &mut TestMesh) {
    let home = scene.stage.until_served().unwrap();
    for end in [Process::interrupt, Process::hang_up] {
        let mut drill = scene.ask(&["drill", "www", "--stay", "60s", "--json"]).unwrap();
        let elsewhere = |stage: &mut LabMesh| stage.holder().filter(|now| *now != home);
        let moved = scene.stage.until("another one serves", PATIENCE, elsewhere);
        moved.unwrap_or_else(|error| panic!("{error:#}\n{}", drill.0.log_tail()));
        end(&mut drill.0).unwrap();
        let told = drill.told().unwrap();
        assert_eq!((told.code, scene.stage.holder()), (Some(3), Some(home)), "{told:?}");
        assert_says(&told.text, &["\"interrupted\": true", "interrupted: moving www back to"]);
    }
    let open = done(scene, &["incidents", "--open"]);
    assert!(!open.to_string().contains("\"drill\""), "{open}");
}

#[needs(root)]
#[test]
fn a_mesh_grows_to_four_and_removes_its_leader_while_sites_are_applied() {
    const D: usize = 3;
    let files = tempfile::tempdir().unwrap();
    let program = clock::with_clock(STEAD.as_ref(), files.path()).unwrap();
    let mut scene = raised_as(program.to_str().unwrap(), 3, 1);
    add_and_remove_second_operator(&scene);
    a_drill_that_is_cut_short_brings_the_endpoint_back(&mut scene);
    let id = join_with_ticket(&mut scene, D, "d");
    apply(&scene, "retry_after = \"120s\"", "retry_after = \"123s\"");
    scene.stage.start_site(D).unwrap();
    scene.stage.start_agent(D).unwrap();
    apply(&scene, "retry_after = \"123s\"", "retry_after = \"124s\"");
    scene.until_joined(&[0, 1, 2, D]).unwrap();
    assert!(!scene.stage.status(0).unwrap().state.config.voters.contains(&id), "a learner has no vote");
    done(&scene, &["role", "d", "voter"]);
    until_votes(&mut scene, 0, id);
    apply(&scene, "retry_after = \"124s\"", "retry_after = \"125s\"");

    let leader = scene.stage.until("somebody leads", PATIENCE, |stage| stage.leader()).unwrap();
    let (name, gone) = (scene.stage.players[leader].name.to_string(), scene.stage.players[leader].id);
    println!("FIGURE {name} leads and is removed");
    let removing = scene.ask(&["remove", &name, "--yes"]).unwrap();
    apply(&scene, "retry_after = \"125s\"", "retry_after = \"126s\"");
    let removed = removing.told().unwrap();
    assert_eq!(removed.code, Some(0), "{removed:?}\n{}", scene.stage.logs());
    apply(&scene, "retry_after = \"126s\"", "retry_after = \"127s\"");

    let stay: Vec<usize> = (0..=D).filter(|i| *i != leader).collect();
    scene.until_joined(&stay).unwrap();
    for i in stay {
        let state = scene.stage.status(i).unwrap().state;
        assert!(!state.members.contains_key(&gone) && state.config.voters.len() == 3, "{:?}", state.config);
        assert_eq!(state.site_version, 7);
    }
    scene.stage.kill_agent(leader).unwrap();
    scene.stage.until_served().unwrap();
    // The operator's file lists the current nodes, so it still works when the first three are gone.
    let context = fs::read_to_string(scene.operator_files("director").join("mesh.toml")).unwrap();
    assert!(
        context.contains("name = \"d\"") && !context.contains(&format!("name = \"{name}\"")),
        "{context}"
    );
}

/// Runs a command with its default timeout.
#[track_caller]
fn asked(scene: &TestMesh, arguments: &[&str], code: i32) -> Value {
    let told = scene.ask_as_usual(arguments).unwrap().told().unwrap();
    assert_eq!(told.code, Some(code), "{told:?}\n{}", scene.stage.logs());
    let json = told.text.find("\n{").map_or(0, |at| at + 1);
    serde_json::from_str(&told.text[json..]).unwrap_or_else(|error| panic!("{error}: {}", told.text))
}

/// Restarts these hosts. Their agents must exit without joining, because `heir` recovered the mesh without
/// them.
#[track_caller]
fn assert_cannot_rejoin(scene: &mut TestMesh, heir: &str, hosts: &[usize]) {
    let before: Vec<usize> = hosts.iter().map(|i| scene.log(*i).unwrap().len()).collect();
    hosts.iter().for_each(|i| scene.stage.return_host(*i).unwrap());
    for (i, since) in hosts.iter().zip(before) {
        let said = scene.refusal(*i, since).unwrap();
        let went_on = format!("the mesh continued with {heir}");
        assert_says(&said, &["director removed this node in a recovery", &went_on, "stead admit"]);
        assert!(!said.contains("agent-joined"), "{said}");
        scene.stage.lose_host(*i).unwrap();
    }
}

fn copy(from: &std::path::Path, to: &std::path::Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let place = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &place);
        } else {
            fs::copy(entry.path(), place).unwrap();
        }
    }
}

#[needs(root)]
#[test]
fn the_last_of_three_recovers_the_mesh_and_the_old_majority_cannot_rejoin() {
    const A: usize = 0;
    const C: usize = 2;
    const D: usize = 3;
    let mut scene = raised(3, 1);
    apply(&scene, "retry_after = \"120s\"", "retry_after = \"123s\"");
    scene.until_status(A, "a has it", |status| (status.state.site_version == 3).then_some(())).unwrap();
    for lost in [B, C] {
        scene.stage.lose_host(lost).unwrap();
    }
    let looked = asked(&scene, &["recover", "--check", "--json"], 3);
    assert_eq!((&looked["heir"], looked["lost"].as_array().unwrap().len()), (&"a".into(), 2), "{looked}");
    let begun = Instant::now();
    let recovered = asked(&scene, &["recover", "--yes", "--json"], 0);
    println!("FIGURE served again {:?} after `stead recover`", begun.elapsed());
    assert_eq!((&recovered["done"], &recovered["served"]), (&true.into(), &true.into()), "{recovered}");

    let state = scene.stage.status(A).unwrap().state;
    assert_eq!((state.site_version, state.members.len(), state.config.voters.len()), (3, 1, 1));
    apply(&scene, "retry_after = \"123s\"", "retry_after = \"124s\"");

    let image = scene.stage.directory.join("image-of-b");
    copy(&scene.home(B).unwrap().join("data"), &image);
    assert_cannot_rejoin(&mut scene, "a", &[B]);
    // Restore b from an image that does not know of the recovery. Together with c it is the old majority.
    let data = scene.home(B).unwrap().join("data");
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&image, &data).unwrap();
    assert_cannot_rejoin(&mut scene, "a", &[B, C]);
    assert_eq!(scene.stage.holder(), Some(A));

    let id = admit(&mut scene, D, "b", "voter", "b-new");
    scene.stage.start_site(D).unwrap();
    scene.stage.start_agent(D).unwrap();
    // With two voters, both must apply the change before there is a majority.
    [A, D].iter().for_each(|node| until_votes(&mut scene, *node, id));
    apply(&scene, "retry_after = \"124s\"", "retry_after = \"125s\"");
}

#[needs(root)]
#[test]
fn two_of_five_recover_from_the_longer_log_and_the_old_majority_cannot_rejoin() {
    const A: usize = 0;
    const LOST: [usize; 3] = [1, 2, 3];
    const E: usize = 4;
    const F: usize = 5;
    let mut scene = raised(5, 1);
    // Only one of the two survivors stores the next command.
    scene.stage.kill_agent(A).unwrap();
    apply(&scene, "retry_after = \"120s\"", "retry_after = \"123s\"");
    scene.until_status(E, "e has it", |status| (status.state.site_version == 3).then_some(())).unwrap();
    for lost in LOST {
        scene.stage.lose_host(lost).unwrap();
    }
    scene.stage.start_agent(A).unwrap();
    scene.until_status(A, "a answers", |_| Some(())).unwrap();

    let begun = Instant::now();
    let recovered = asked(&scene, &["recover", "--yes", "--json"], 0);
    println!("FIGURE served again {:?} after `stead recover`", begun.elapsed());
    assert_eq!((&recovered["heir"], &recovered["served"]), (&"e".into(), &true.into()), "{recovered}");
    let follows = |status: &Status| {
        let state = &status.state;
        (state.site_version == 3 && state.members.len() == 2 && state.recoveries.len() == 1).then_some(())
    };
    for left in [A, E] {
        scene.until_status(left, "both go by it", follows).unwrap();
    }
    apply(&scene, "retry_after = \"123s\"", "retry_after = \"124s\"");

    // They do not know of the recovery yet, and together they are the old majority.
    assert_cannot_rejoin(&mut scene, "e", &LOST);
    assert_cannot_rejoin(&mut scene, "e", &LOST[..1]);
    assert!([A, E].map(Some).contains(&scene.stage.holder()));

    let id = admit(&mut scene, F, "b", "voter", "b-new");
    scene.stage.start_site(F).unwrap();
    scene.stage.start_agent(F).unwrap();
    until_votes(&mut scene, E, id);
    apply(&scene, "retry_after = \"124s\"", "retry_after = \"125s\"");
}
