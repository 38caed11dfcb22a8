//! A short evaluation of the flood detectors. The full one is `cargo sim detectors --days 30`.

use stead_proto::detect::Detector;
use stead_sim::traffic::flood::Kind;
use stead_sim::traffic::profile::PROFILES;
use stead_sim::traffic::trial::{floods, honest};

const SEED: u64 = 1;
/// Six hours. With any seed, this includes bursts of every profile except the newsletter and the outage.
const TICKS: u64 = 6 * 36_000;

#[test]
fn legitimate_traffic_never_counts_as_a_proven_flood() {
    for profile in PROFILES {
        let alarms = honest(profile, SEED, TICKS);
        for (alarm, detector) in alarms.iter().zip(Detector::ALL) {
            assert_eq!(alarm.convictions, 0, "{} by {detector:?}: {alarms:?}", profile.name);
        }
    }
}

#[test]
fn every_flood_above_its_threshold_is_detected() {
    for kind in Kind::ALL {
        for per_s in [20, 100, 1_000, 10_000, 400_000] {
            let result = floods(kind, per_s, SEED, 5);
            assert!(!result.missed, "{result:?}");
        }
    }
}

#[test]
fn a_raw_flood_of_a_thousand_a_second_is_proven_within_two_ticks() {
    let result = floods(Kind::Raw, 1_000, SEED, 20);
    assert!(result.convict.max_ms.is_some_and(|ms| ms <= 200), "{result:?}");
}

#[test]
fn a_connect_flood_of_a_hundred_a_second_is_suspected_but_never_proven() {
    let result = floods(Kind::Connect, 100, SEED, 20);
    assert_eq!((result.suspect.found, result.convict.found), (20, 0), "{result:?}");
}
