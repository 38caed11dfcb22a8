//! Whole meshes in virtual time. `STEAD_TEST_ALL=1` selects a size that is affordable for every change; the
//! full size is `cargo run --release -p chaos-tests --bin vopr -- --seeds 400`.
//!
//! They use the CPU time that the lab leaves idle: the first test of this binary starts them in the
//! background, and the tests here check their results. If that test is skipped, each test runs its own
//! simulation.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use chaos_tests::known_bugs::{Bug, all};
use chaos_tests::vopr::fleet::{Fleet, Found};
use chaos_tests::vopr::outcome::Outcome;
use chaos_tests::vopr::swarm::Fault;
use stead_test_needs::all_wanted;

/// Long enough never to apply: a run that ends by timeout would differ between machines.
const WITHIN: Duration = Duration::from_secs(3_600);

static MANY: LazyLock<Found> =
    LazyLock::new(|| fleet(5, if all_wanted() { 24 } else { 4 }, 10).play(|_| ()).unwrap());
static TWICE: LazyLock<[Outcome; 3]> =
    LazyLock::new(|| [1, 1, 2].map(|seed| fleet(seed, 1, 5).play(|_| ()).unwrap().sum));
/// The lease rules and the isolation rules have their own tests.
static MISSED: LazyLock<Vec<Bug>> = LazyLock::new(|| {
    let programs = Path::new(env!("CARGO_BIN_EXE_vopr")).parent().unwrap();
    let wanted = |bug: &Bug| matches!(bug, Bug::Core(..)) || all_wanted() && matches!(bug, Bug::Mesh(..));
    let bugs: Vec<Bug> = all().into_iter().filter(wanted).collect();
    let missed = |bug: Bug| (!bug.hunt(programs).unwrap().found).then_some(bug);
    std::thread::scope(|threads| {
        let hunts: Vec<_> = bugs.into_iter().map(|bug| threads.spawn(move || missed(bug))).collect();
        hunts.into_iter().filter_map(|hunt| hunt.join().unwrap()).collect()
    })
});

fn fleet(seed: u64, seeds: u64, minutes: u64) -> Fleet {
    let program = env!("CARGO_BIN_EXE_vopr").into();
    Fleet { program, seed, seeds, minutes, flaw: None, within: WITHIN }
}

/// Starts all simulations in a thread with idle priority, which its children inherit (sched(7),
/// `SCHED_IDLE`).
pub(crate) fn begin() {
    std::thread::spawn(|| {
        let thread = rustix::thread::gettid().as_raw_nonzero().to_string();
        let idle = Command::new("chrt").args(["--idle", "--pid", "0", &thread]).status().unwrap();
        assert!(idle.success(), "chrt, of util-linux: {idle}");
        LazyLock::force(&TWICE);
        LazyLock::force(&MISSED);
        LazyLock::force(&MANY);
    });
}

#[test]
fn a_run_follows_from_its_seed_alone() {
    let [once, again, other] = &*TWICE;
    assert_eq!(once, again);
    assert_ne!(once.trace, other.trace);
}

#[test]
fn a_mesh_keeps_its_promises_whatever_goes_wrong_and_works_again_afterwards() {
    println!("{:#?}", *MANY);
    assert!(MANY.failures.is_empty(), "{:?}", MANY.failures);
    let never = MANY.never_injected(Fault::applies_to_vopr);
    assert!(never.is_empty() || !all_wanted(), "{never:?}");
}

#[test]
fn known_bugs_are_found() {
    assert_eq!(*MISSED, []);
}
