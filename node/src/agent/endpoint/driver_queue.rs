//! The job queue of the endpoint driver. Senders never block, however slow the driver is.
//!
//! **Invariant.** Jobs for one endpoint arrive in order. If the queue overflows, at least the last one
//! arrives.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use stead_proto::id::Name;
use stead_proto::mesh::Serving;
use stead_proto::time::Instant;

/// A few for each endpoint.
const JOBS_MAX: usize = 64;
/// Overflow jobs per endpoint: one for each address that an operator gave it while the driver was busy.
const ENDPOINT_JOBS_MAX: usize = 64;

#[derive(Debug)]
pub(crate) enum DriverJob {
    /// Claim and announce.
    Serve {
        endpoint: Name,
        serving: Box<Serving>,
        /// When the previous holder was last heard, if there was one.
        silent_since: Option<Instant>,
    },
    /// Release the address.
    Release { endpoint: Name, serving: Box<Serving> },
    /// Route visitors as the token server.
    Route(BTreeMap<Name, stead_proto::site::tokens::Destination>),
    /// Announce all addresses, because neighbours may have forgotten them during an outage.
    Announce,
    /// Check that the claimed addresses still exist.
    CheckAddresses,
}

impl DriverJob {
    const fn endpoint(&self) -> Option<&Name> {
        match self {
            Self::Serve { endpoint, .. } | Self::Release { endpoint, .. } => Some(endpoint),
            Self::Route(_) | Self::Announce | Self::CheckAddresses => None,
        }
    }

    /// Whether this job makes an older one for the same endpoint unnecessary. Only a release of another
    /// address, or with another driver, must still run.
    fn supersedes(&self, older: &Self) -> bool {
        let (Self::Serve { serving, .. } | Self::Release { serving, .. }) = self else { return false };
        match older {
            Self::Release { serving: old, .. } => {
                old.spec.address == serving.spec.address && old.spec.driver == serving.spec.driver
            }
            Self::Serve { .. } | Self::Route(_) | Self::Announce | Self::CheckAddresses => true,
        }
    }
}

/// Jobs that did not fit in the queue, by endpoint, without superseded ones.
type Overflow = Arc<Mutex<BTreeMap<Name, Vec<DriverJob>>>>;
type Leases = Arc<Mutex<BTreeMap<Name, Arc<AtomicU64>>>>;

/// The sending end.
#[derive(Clone, Debug)]
pub(crate) struct DriverHandle {
    queue: SyncSender<DriverJob>,
    overflow: Overflow,
    leases: Leases,
}

/// The driver's end.
#[derive(Debug)]
pub(crate) struct DriverJobs {
    queue: Receiver<DriverJob>,
    overflow: Overflow,
    leases: Leases,
}

pub(crate) fn channel() -> (DriverHandle, DriverJobs) {
    channel_of(JOBS_MAX)
}

fn channel_of(room: usize) -> (DriverHandle, DriverJobs) {
    let (sender, queue) = sync_channel(room);
    let (leases, overflow) = (Leases::default(), Overflow::default());
    let handle = DriverHandle { queue: sender, overflow: overflow.clone(), leases: leases.clone() };
    (handle, DriverJobs { queue, overflow, leases })
}

impl DriverJobs {
    /// Waits up to `wait` and returns all pending jobs in order. `None` once the senders are gone and no job
    /// is left.
    pub(crate) fn take(&self, wait: Duration) -> Option<Vec<DriverJob>> {
        let first = match self.queue.recv_timeout(wait) {
            Ok(job) => Some(job),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) if self.has_late() => None,
            Err(RecvTimeoutError::Disconnected) => return None,
        };
        // Drain under the lock. Otherwise the queue could refill, and newer overflow jobs would overtake it.
        let mut overflow = self.overflow.lock().unwrap_or_else(PoisonError::into_inner);
        let queued: Vec<DriverJob> = first.into_iter().chain(self.queue.try_iter()).collect();
        Some(queued.into_iter().chain(std::mem::take(&mut *overflow).into_values().flatten()).collect())
    }

    fn has_late(&self) -> bool {
        !self.overflow.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    /// The endpoint's lease expiry in nanoseconds, for sharing with another thread.
    pub(crate) fn lease(&self, endpoint: &Name) -> Arc<AtomicU64> {
        let mut leases = self.leases.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(leases.entry(endpoint.clone()).or_default())
    }

    /// The endpoint's lease expiry, as last set by the event loop.
    pub(crate) fn lease_end(&self, endpoint: &Name) -> Instant {
        let leases = self.leases.lock().unwrap_or_else(PoisonError::into_inner);
        Instant::from_ns(leases.get(endpoint).map_or(0, |lease| lease.load(Ordering::Relaxed)))
    }
}

impl DriverHandle {
    /// Queues a job without blocking.
    pub(crate) fn tell(&self, job: DriverJob) {
        if let DriverJob::Serve { endpoint, serving, .. } = &job {
            self.extend(endpoint, serving.until);
        }
        let mut overflow = self.overflow.lock().unwrap_or_else(PoisonError::into_inner);
        let behind = |endpoint| overflow.contains_key(endpoint);
        let full = match job.endpoint().is_some_and(behind) {
            true => Some(job),
            false => match self.queue.try_send(job) {
                Err(TrySendError::Full(job)) => Some(job),
                Ok(()) | Err(TrySendError::Disconnected(_)) => None,
            },
        };
        let Some((endpoint, job)) = full.and_then(|job| Some((job.endpoint()?.clone(), job))) else {
            return;
        };
        tracing::warn!(%endpoint, "the takeover of an address is delayed, because the system is slow");
        let waiting = overflow.entry(endpoint).or_default();
        waiting.retain(|older| !job.supersedes(older));
        if waiting.len() < ENDPOINT_JOBS_MAX {
            waiting.push(job);
        }
    }

    /// Moves the end of an endpoint's lease.
    pub(crate) fn extend(&self, endpoint: &Name, until: Instant) {
        let mut leases = self.leases.lock().unwrap_or_else(PoisonError::into_inner);
        let lease = leases.entry(endpoint.clone()).or_default();
        lease.store(until.as_ns(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::plan::Epoch;
    use stead_proto::site::Driver;
    use stead_proto::site::{EndpointSpec, HoldingText};

    fn serve(name: &str, rank: u32) -> DriverJob {
        DriverJob::Serve {
            endpoint: name.parse().unwrap(),
            serving: serving([127, 0, 0, 1], rank),
            silent_since: None,
        }
    }

    fn serving(address: [u8; 4], rank: u32) -> Box<Serving> {
        let spec = EndpointSpec {
            address: std::net::IpAddr::from(address),
            ports: Vec::new(),
            host: None,
            services: std::collections::BTreeSet::new(),
            driver: Driver::Vip,
            lease_ms: 350,
            prefer: Vec::new(),
            holding: HoldingText::default(),
            forward: None,
            aliases: Vec::new(),
            lease_mode: Default::default(),
        };
        let (epoch, until) = (Epoch { plan: 1, rank }, Instant::ZERO);
        Box::new(Serving { epoch, until, spec, holding_page: false })
    }

    #[test]
    fn a_full_queue_keeps_the_last_job_for_each_endpoint() {
        let (handle, jobs) = channel_of(1);
        for rank in 0..100 {
            handle.tell(serve("www", rank));
            handle.tell(serve("mail", rank));
            handle.tell(DriverJob::CheckAddresses);
        }
        assert_eq!(ranks(&jobs), [0, 99, 99], "the first one, then the last ones");
        handle.tell(serve("www", 100));
        assert_eq!(ranks(&jobs), [100]);
        handle.tell(serve("www", 101));
        handle.tell(serve("mail", 101));
        drop(handle);
        assert_eq!(ranks(&jobs), [101, 101], "also after the sender is dropped");
        assert!(jobs.take(Duration::ZERO).is_none());
    }

    #[test]
    fn jobs_for_one_endpoint_are_never_reordered() {
        let (handle, jobs) = channel_of(2);
        let last = 50_000;
        let event_loop =
            std::thread::spawn(move || (1..=last).for_each(|rank| handle.tell(serve("www", rank))));
        let mut newest = 0;
        while let Some(jobs) = jobs.take(Duration::from_millis(1)) {
            for rank in jobs.iter().map(rank) {
                assert!(rank > newest, "{rank} after {newest}");
                newest = rank;
            }
        }
        event_loop.join().unwrap();
        assert_eq!(newest, last);
    }

    fn ranks(jobs: &DriverJobs) -> Vec<u32> {
        jobs.take(Duration::ZERO).unwrap().iter().map(rank).collect()
    }

    fn rank(job: &DriverJob) -> u32 {
        match job {
            DriverJob::Serve { serving, .. } => serving.epoch.rank,
            DriverJob::Release { .. }
            | DriverJob::Route(_)
            | DriverJob::Announce
            | DriverJob::CheckAddresses => u32::MAX,
        }
    }

    #[test]
    fn an_address_that_an_endpoint_left_is_given_up_however_full_the_queue_was() {
        let (handle, jobs) = channel_of(1);
        let www = || "www".parse().unwrap();
        handle.tell(DriverJob::CheckAddresses);
        handle.tell(serve("www", 1));
        handle.tell(DriverJob::Release { endpoint: www(), serving: serving([127, 0, 0, 1], 1) });
        handle.tell(DriverJob::Serve {
            endpoint: www(),
            serving: serving([127, 0, 0, 2], 2),
            silent_since: None,
        });
        let taken = || jobs.take(Duration::ZERO).unwrap();
        assert!(matches!(
            taken()[..],
            [DriverJob::CheckAddresses, DriverJob::Release { .. }, DriverJob::Serve { .. }]
        ));
        assert!(taken().is_empty());
    }
}
