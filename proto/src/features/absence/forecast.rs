//! What may run out or expire on one server. Only `stead away` reads it; no decision of the mesh depends on it.

use super::accounting::Part;
use super::stores::Store;
use crate::codec::versions::is_default;
use crate::limits::DAY_MS;
use alloc::{string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// A shorter observation says nothing about a day.
const OBSERVED_MS_MIN: u64 = DAY_MS / 4;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forecast {
    pub disks: Vec<Disk>,
    /// The token and password files that this server needs.
    pub secrets: Vec<SecretFile>,
    /// What its application presents on the TLS ports.
    pub certificates: Vec<ServedCertificate>,
    /// The places in which its applications keep data.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stores: Vec<Store>,
    /// As in its status, but by a new look.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unaccounted: Option<Vec<Part>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    /// A directory on it.
    pub path: String,
    pub bytes: Reserve,
    /// `None` if the file system has no fixed number.
    pub inodes: Option<Reserve>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reserve {
    pub free: u64,
    /// `None` until the disk has been observed for some hours.
    pub used_per_day: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretFile {
    pub path: String,
    /// Why it cannot be read, or what its service answers.
    pub problem: Option<String>,
    /// `None` if it never expires, or if that is unknown.
    pub expires_unix_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServedCertificate {
    pub host: String,
    pub expires_unix_ms: u64,
}

impl Reserve {
    /// From samples of (Unix ms, free), the oldest first and the present last.
    #[must_use]
    pub fn of(samples: &[(u64, u64)]) -> Self {
        let free = samples.last().map_or(0, |(_, free)| *free);
        Self { free, used_per_day: trend(samples).map(|trend| trend.max(recent(samples).unwrap_or(0))) }
    }

    /// The time until nothing is free, in ms; `None` if the use does not grow.
    #[must_use]
    pub fn lasts_ms(self) -> Option<u64> {
        let ms = (u128::from(self.free) * u128::from(DAY_MS)).checked_div(self.used_per_day?.into())?;
        Some(ms.try_into().unwrap_or(u64::MAX))
    }
}

/// The median of the slopes between all pairs (Theil and Sen), which ignores rotated logs. A single upload does move it, if
/// it lies in the middle, so the slower half of the samples limits the result.
fn trend(samples: &[(u64, u64)]) -> Option<u64> {
    let observed_ms = samples.last()?.0.saturating_sub(samples.first()?.0);
    let median = |part: &[(u64, u64)]| {
        let pairs = part.iter().flat_map(|earlier| part.iter().filter_map(|later| slope(*earlier, *later)));
        let mut slopes: Vec<u64> = pairs.collect();
        slopes.sort_unstable();
        slopes.get(slopes.len().saturating_sub(1) / 2).copied()
    };
    let (earlier, later) = samples.split_at(samples.len() / 2);
    let slowest = [samples, earlier, later].into_iter().filter_map(median).min();
    slowest.filter(|_| observed_ms >= OBSERVED_MS_MIN)
}

/// The slower of the last two half days, which finds a leak that began yesterday.
fn recent(samples: &[(u64, u64)]) -> Option<u64> {
    let now = *samples.last()?;
    let before = |ms| samples.iter().rfind(|(at, _)| now.0.saturating_sub(*at) >= ms).copied();
    let (yesterday, between) = (before(DAY_MS)?, before(DAY_MS / 2)?);
    Some(slope(yesterday, between)?.min(slope(between, now)?))
}

/// The use per day, or 0 if it fell. `None` unless the samples are in this order.
fn slope((from_ms, free_before): (u64, u64), (to_ms, free_after): (u64, u64)) -> Option<u64> {
    let used = u128::from(free_before.saturating_sub(free_after)) * u128::from(DAY_MS);
    Some(used.checked_div(to_ms.checked_sub(from_ms)?.into())?.try_into().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rate after a week of hourly samples of what is used.
    fn per_day(used: impl Fn(u64) -> u64) -> u64 {
        let samples: Vec<_> = (0..=168).map(|hour| (hour * DAY_MS / 24, 1_000_000 - used(hour))).collect();
        Reserve::of(&samples).used_per_day.unwrap()
    }

    #[test]
    fn steady_growth_and_a_new_leak_are_found() {
        assert_eq!(per_day(|hour| 10 * hour), 240);
        assert_eq!(per_day(|hour| 100 * hour.saturating_sub(140)), 2_400);
        assert!((200..=300).contains(&per_day(|hour| 10 * hour + 5 * (hour % 24))));
    }

    #[test]
    fn rotated_logs_and_a_single_upload_are_no_growth() {
        assert_eq!(per_day(|hour| 1_000 * ((hour + 5) % 24)), 0);
        for at in [3, 84, 160] {
            assert_eq!(per_day(|hour| if hour < at { 0 } else { 500_000 }), 0, "{at}");
        }
    }

    #[test]
    fn a_short_observation_gives_no_rate() {
        assert_eq!(Reserve::of(&[(0, 900), (3_600_000, 100)]), Reserve { free: 100, used_per_day: None });
        assert_eq!(Reserve::of(&[(0, 900), (DAY_MS, 600)]).lasts_ms(), Some(2 * DAY_MS));
        assert_eq!(Reserve::of(&[(0, 600), (DAY_MS, 900)]).lasts_ms(), None);
    }
}
