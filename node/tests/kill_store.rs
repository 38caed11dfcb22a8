//! `kill -9` at random times: all acknowledged writes survive, in order and without gaps.
//!
//! `STEAD_KILLS` (default 100) and `STEAD_SEED` (default: the time) change the run.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "helpers of tests")]

#[path = "common/alone.rs"]
mod alone;
#[path = "common/writer.rs"]
mod writer;

use std::path::Path;
use std::time::{Duration, Instant};
use stead_node::storage::{Create, StoreError};
use stead_proto::id::ClusterId;
use writer::{Acknowledged, Dice, Writer, rounds, write};

/// Runs a writer for `life`, kills it, and notes what it acknowledged.
fn run_and_kill(dir: &Path, life: Duration, acknowledged: &mut Acknowledged) {
    let writer = Writer::start(dir, std::mem::take(acknowledged), None);
    std::thread::sleep(life);
    *acknowledged = writer.kill();
}

/// The directory alone says nothing: a kill may leave it with an unfinished store.
fn is_created(dir: &Path) -> bool {
    dir.join("LAYOUT").exists()
}

fn kills() -> u64 {
    rounds("STEAD_KILLS", 100)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_writer_loses_nothing_that_it_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let at = dir.path().join("store");
    let (mut dice, mut acknowledged) = (Dice::new(), Acknowledged::default());
    let began = Instant::now();
    for round in 0..kills() {
        let life_us = if round % 2 == 0 { dice.below(20_000) } else { 20_000 + dice.below(280_000) };
        run_and_kill(&at, Duration::from_micros(life_us), &mut acknowledged);
        if round % 3 == 2 && (is_created(&at) || !acknowledged.numbers.is_empty()) {
            acknowledged.verify(&at).await;
        }
    }
    run_and_kill(&at, Duration::from_secs(1), &mut acknowledged);
    acknowledged.verify(&at).await;
    let count = acknowledged.numbers.len();
    println!("{} kills, {count} acknowledged writes, {:?}", kills() + 1, began.elapsed());
    assert!(count > 100, "only {count} writes in all: the kills came too early to prove anything");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_start_that_is_killed_can_be_made_again() {
    let dir = tempfile::tempdir().unwrap();
    let mut dice = Dice::new();
    let mut created = 0_u64;
    for round in 0..kills() {
        let at = dir.path().join(round.to_string());
        let mut acknowledged = Acknowledged::default();
        run_and_kill(&at, Duration::from_micros(dice.below(40_000)), &mut acknowledged);
        created += u64::from(is_created(&at));
        if !is_created(&at) {
            assert!(acknowledged.numbers.is_empty());
            let absent = stead_node::storage::SledStore::open(&at, ClusterId([7; 32]), 1, Create::Never);
            assert!(matches!(absent, Err(StoreError::Absent { .. })));
        }
        write(&at, 1, |line| acknowledged.note(&line)).await;
        acknowledged.verify(&at).await;
    }
    println!("{} first starts killed, {created} of them after the store was created", kills());
}
