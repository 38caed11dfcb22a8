//! An acknowledged operator command survives `kill -9` of all nodes at any moment.
//!
//! Needs root. `STEAD_ROUNDS` sets how often all nodes are killed (default 10).
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use stead::demo::lab_mesh::{LabMesh, LabMeshSpec, scratch};
use stead_deploy::lab::Family;
use stead_lab::ledger::{Ledger, Moved, Pace, keep_submitting};
use stead_proto::id::{Name, NodeId};
use stead_test_attribute::needs;

const PATIENCE: Duration = Duration::from_secs(20);

#[needs(root)]
#[test]
fn acknowledged_commands_survive_a_crash_of_all_nodes() {
    let rounds: u64 = std::env::var("STEAD_ROUNDS").ok().and_then(|text| text.parse().ok()).unwrap_or(10);
    let directory = scratch(&std::env::temp_dir()).expect("a directory for the mesh");
    let program = env!("CARGO_BIN_EXE_stead_under_test").into();
    let cast = LabMeshSpec {
        nodes: 3,
        lease_ms: 350,
        program,
        directory: directory.clone(),
        gate: None,
        family: Family::Ip4,
        judges: true,
    };
    let mut stage = LabMesh::launch(&cast).expect("the mesh comes up");
    stage.until_served().expect("somebody serves");
    let nodes: Vec<(NodeId, Name)> =
        stage.players.iter().map(|player| (player.id, player.name.clone())).collect();
    let told = Arc::new(Mutex::new(Ledger::default()));
    for round in 0..rounds {
        let (director, stop) = (stage.operator_handle(), Arc::new(AtomicBool::new(false)));
        let moves_before = told.lock().unwrap().moves.len();
        let (teller, stopped, there) = (told.clone(), stop.clone(), nodes.clone());
        let orders = std::thread::spawn(move || {
            keep_submitting(&director, &there, Pace::AsFastAsPossible, &teller, &stopped)
        });
        // Wait for new acknowledgements, then kill at a random moment taken from the clock.
        let before = told.lock().unwrap().count();
        let patience = Instant::now() + PATIENCE;
        while told.lock().unwrap().count() < before + 3 + round % 7 {
            assert!(Instant::now() < patience, "nothing is acknowledged in round {round}:\n{}", stage.logs());
            std::thread::yield_now();
        }
        let moment = Instant::now() + Duration::from_micros(unix_ms().wrapping_mul(7_919) % 30_000);
        while Instant::now() < moment {
            std::hint::spin_loop();
        }
        for i in 0..stage.players.len() {
            stage.kill_agent(i).expect("an agent can be killed");
        }
        stop.store(true, Ordering::Release);
        orders.join().expect("the operator survives");
        for i in 0..stage.players.len() {
            stage.start_agent(i).expect("an agent can be started");
        }
        look(&mut stage, &told.lock().unwrap(), moves_before, round);
    }
    let told = told.lock().unwrap();
    println!(
        "{rounds} deaths of all nodes, {} orders given, {} acknowledged ({} versions, {} moves), 0 lost",
        told.orders,
        told.count(),
        told.acknowledged.len(),
        told.moves.len()
    );
    assert!(told.moves.len() > usize::try_from(rounds / 4).unwrap(), "too few moves were acknowledged");
    drop(stage);
    std::fs::remove_dir_all(directory).expect("the files go");
}

/// Every node must have all acknowledged commands once it follows a leader.
fn look(stage: &mut LabMesh, told: &Ledger, moves_before: usize, round: u64) {
    let moves: &[Moved] = told.moves.get(moves_before..).unwrap_or_default();
    for i in 0..stage.players.len() {
        let mut missing = vec!["it does not follow a leader".to_owned()];
        let found = stage.until("everything acknowledged is there", PATIENCE, |stage| {
            let status = stage.status(i).ok().filter(|status| status.leader_fresh)?;
            missing = told.missing(&status.state, moves);
            missing.is_empty().then_some(())
        });
        found.unwrap_or_else(|error| panic!("round {round}, node {i}: {missing:?} is missing\n{error:#}"));
    }
}

fn unix_ms() -> u64 {
    u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap()
}
