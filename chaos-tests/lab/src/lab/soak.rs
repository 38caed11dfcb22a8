//! Detects leaks in long series of resource samples.
//!
//! Fits a least-squares line to the second half, when caches are warm and bounded state is full. A resource
//! grows if the slope exceeds its limit and the rise exceeds the noise.

use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Resource {
    /// Anonymous resident memory, in MiB.
    Memory,
    /// Open files and sockets.
    Descriptors,
    Threads,
    /// The store with the replicated log, in MiB.
    Store,
    /// The agent's log output, in MiB.
    Journal,
}

impl Resource {
    /// In the order of a [`Sample`].
    pub const ALL: [Self; 5] = [Self::Memory, Self::Descriptors, Self::Threads, Self::Store, Self::Journal];

    /// The largest allowed slope. Only the log output may keep growing, as journald or logrotate bounds it.
    #[must_use]
    pub const fn per_hour_max(self) -> f64 {
        match self {
            Self::Memory | Self::Descriptors | Self::Threads | Self::Store => 1.0,
            Self::Journal => 10.0,
        }
    }
}

/// One agent at one moment, resource by resource.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// Hours since the beginning.
    pub at_h: f64,
    /// The use of each resource.
    pub taken: [f64; Resource::ALL.len()],
}

/// The trend of one resource of one agent.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Trend {
    /// The resource.
    pub resource: Resource,
    /// The last sample.
    pub last: f64,
    /// The slope of the line through the second half.
    pub per_hour: f64,
    /// By how much that line rises over its length.
    pub rise: f64,
    /// The standard deviation of the samples from it.
    pub scatter: f64,
}

impl Trend {
    #[must_use]
    pub fn grows(&self) -> bool {
        self.per_hour > self.resource.per_hour_max() && self.rise > 2.0 * self.scatter
    }
}

/// The trend of each resource. Empty with fewer than four samples.
#[must_use]
pub fn trends(samples: &[Sample]) -> Vec<Trend> {
    let half = samples.get(samples.len() / 2..).unwrap_or_default();
    if half.len() < 2 || samples.len() < 4 {
        return Vec::new();
    }
    let of = |(place, resource): (usize, Resource)| {
        let points: Vec<(f64, f64)> =
            half.iter().filter_map(|sample| Some((sample.at_h, *sample.taken.get(place)?))).collect();
        let count = f64::from(u32::try_from(points.len()).unwrap_or(u32::MAX));
        let mean = |of: fn(&(f64, f64)) -> f64| points.iter().map(of).sum::<f64>() / count;
        let (x, y) = (mean(|(x, _)| *x), mean(|(_, y)| *y));
        let sum =
            |of: &dyn Fn(f64, f64) -> f64| points.iter().map(|(px, py)| of(px - x, py - y)).sum::<f64>();
        let per_hour = sum(&|dx, dy| dx * dy) / sum(&|dx, _| dx * dx);
        let scatter = (sum(&|dx, dy| (dy - per_hour * dx).powi(2)) / count).sqrt();
        let ends = points.first().zip(points.last());
        let length_h = ends.map_or(0.0, |((from, _), (to, _))| to - from);
        let last = points.last().map_or(0.0, |(_, y)| *y);
        Trend { resource, last, per_hour, rise: per_hour * length_h, scatter }
    };
    (0..).zip(Resource::ALL).map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Memory as given, a sample a minute; descriptors that go up and down; nothing else.
    fn grows(memory: impl Fn(f64) -> f64) -> Vec<Resource> {
        let sample = |minute: u32| {
            let at_h = f64::from(minute) / 60.0;
            Sample { at_h, taken: [memory(at_h), f64::from(40 + minute % 7), 15.0, 3.0, at_h] }
        };
        let samples: Vec<Sample> = (0..60).map(sample).collect();
        trends(&samples).into_iter().filter(Trend::grows).map(|trend| trend.resource).collect()
    }

    #[test]
    fn a_leak_is_distinguished_from_warm_up_and_noise() {
        assert_eq!(grows(|at_h| 30.0 + 4.0 * at_h), [Resource::Memory]);
        assert_eq!(grows(|at_h| 30.0 + 0.5 * at_h), []);
        assert_eq!(grows(|at_h| 30.0 + (8.0 * at_h).min(4.0)), []);
        assert_eq!(grows(|at_h| 30.0 + 3.0 * (at_h * 90.0).sin()), []);
    }
}
