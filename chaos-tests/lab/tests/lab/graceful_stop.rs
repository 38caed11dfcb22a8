//! An agent that is asked to stop releases its leases, so the successor need not wait for them to expire.
//!
//! Needs root.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::path::PathBuf;
use std::time::{Duration, Instant};

use stead::demo::lab_mesh::{LabMesh, LabMeshSpec, scratch};
use stead_deploy::lab::Family;
use stead_test_attribute::needs;

/// The longest allowed lease, so that a takeover after expiry is clearly slower than one after a release.
const LEASE: Duration = Duration::from_secs(3);
const PATIENCE: Duration = Duration::from_secs(20);

struct Files(PathBuf);

impl Drop for Files {
    fn drop(&mut self) {
        // Leftover files do no harm.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

#[needs(root)]
#[test]
fn an_agent_that_is_asked_to_stop_is_succeeded_long_before_its_lease_would_end() {
    let files = Files(scratch(&std::env::temp_dir()).unwrap());
    let cast = LabMeshSpec {
        nodes: 3,
        lease_ms: u32::try_from(LEASE.as_millis()).unwrap(),
        program: env!("CARGO_BIN_EXE_stead_under_test").into(),
        directory: files.0.clone(),
        gate: None,
        family: Family::Ip4,
        judges: true,
    };
    let mut stage = LabMesh::launch(&cast).unwrap();
    stage.until_served().unwrap();
    for round in 0..3 {
        // All nodes are connected and ready again, and the plan names a successor.
        let settled = |stage: &mut LabMesh| {
            let holder = stage.holder()?;
            let status = stage.status(holder).ok()?;
            let ready =
                |i: &usize| stage.status(*i).is_ok_and(|s| s.waiting.is_none() && s.own.log.leader.is_some());
            (status.state.plans.values().all(|plan| plan.seats.len() == 3)
                && (0..3).filter(ready).count() == 3)
                .then_some(holder)
        };
        let holder = stage.until("all three can serve", PATIENCE, settled).unwrap();
        stage.agent(holder).unwrap().terminate().unwrap();
        let stopped = Instant::now();
        stage.until("another one serves", PATIENCE, |stage| stage.holder().filter(|i| *i != holder)).unwrap();
        let taken = stopped.elapsed();
        let ended = stage.agent(holder).unwrap().wait(PATIENCE).unwrap();
        println!(
            "FIGURE round {round}: served elsewhere after {taken:?}, ended after {:?}",
            stopped.elapsed()
        );
        assert!(ended.success(), "{ended}");
        assert!(taken < LEASE / 2, "{taken:?}\n{}", stage.logs());
        stage.start_agent(holder).unwrap();
    }
}
