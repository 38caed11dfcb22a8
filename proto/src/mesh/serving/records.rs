//! The lease records of this boot for all endpoints, written as one value.
//!
//! **Invariant.** The records contain every promise of this boot, because they are written before a promise
//! is sent. Promises of earlier boots are covered by a silent period, and by treating the epochs of all plans
//! up to [`Records::floor`] as used (rule P7).

use crate::id::Name;
use crate::lease::{BootId, OUTLIVED, Promise, Record};
use crate::plan::Epoch;
use crate::time::Instant;
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// The records of one boot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Records {
    boot_id: BootId,
    /// The last log index that this node's store held when the agent first started in this boot.
    floor: u64,
    silent_until_ns: u64,
    endpoints: BTreeMap<Name, Record>,
}

impl Records {
    /// Resumes from the records of the previous agent of this boot, or starts with empty ones.
    ///
    /// `durable_index` is the last log index in the store. `newborn` means that this start created the store,
    /// and with it the node's ID, so no promise can have been lost. Otherwise one may have been given up to
    /// `forgotten_at`: see [`crate::lease::Boot::last_forgotten_promise`].
    #[must_use]
    pub fn resume(
        found: Option<Self>,
        boot_id: BootId,
        durable_index: u64,
        newborn: bool,
        forgotten_at: Instant,
    ) -> Self {
        let silent_until = if newborn { forgotten_at } else { forgotten_at.after(OUTLIVED) };
        found.filter(|records| records.boot_id == boot_id).unwrap_or_else(|| Self {
            boot_id,
            floor: durable_index,
            silent_until_ns: silent_until.as_ns(),
            endpoints: BTreeMap::new(),
        })
    }

    #[must_use]
    pub const fn boot_id(&self) -> BootId {
        self.boot_id
    }

    /// Until when this node gives no promise.
    pub(crate) const fn silent_until(&self) -> Instant {
        Instant::from_ns(self.silent_until_ns)
    }

    /// The record of one endpoint, or its initial value.
    #[must_use]
    pub fn of(&self, endpoint: &Name, now: Instant) -> Record {
        self.endpoints.get(endpoint).copied().unwrap_or_else(|| Record {
            boot_id: self.boot_id,
            highest: if self.floor == 0 { Epoch::default() } else { Epoch::last_of(self.floor) },
            spent: self.floor != 0,
            promise: None,
            config_index: 0,
            config_since_ns: now.as_ns(),
            silent_until_ns: self.silent_until_ns,
            held: None,
        })
    }

    /// This node's current or last promise for each endpoint.
    pub fn promises(&self) -> impl Iterator<Item = (&Name, &Promise)> {
        self.endpoints.iter().filter_map(|(name, record)| Some((name, record.promise.as_ref()?)))
    }

    /// Assumes that promises under any plan up to the log index `plans` were lost: stays silent until they
    /// have expired, and treats the epochs of those plans as used.
    pub(crate) fn forget(&mut self, now: Instant, plans: u64) {
        let (last, silent_until_ns) = (Epoch::last_of(plans), now.after(OUTLIVED).as_ns());
        (self.floor, self.silent_until_ns) = (self.floor.max(plans), silent_until_ns);
        for record in self.endpoints.values_mut() {
            record.silent_until_ns = silent_until_ns;
            if record.highest < last {
                (record.highest, record.spent) = (last, true);
            }
        }
    }

    pub(crate) fn set(&mut self, endpoint: &Name, record: Record) {
        self.endpoints.insert(endpoint.clone(), record);
    }

    /// Drops removed endpoints that have neither a held lease nor a running promise.
    pub(crate) fn retain(&mut self, now: Instant, wanted: impl Fn(&Name) -> bool) {
        self.endpoints.retain(|name, record| {
            wanted(name) || record.held.is_some() || record.promise.is_some_and(|promise| promise.runs(now))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: BootId = BootId([1; 16]);

    #[test]
    fn a_reboot_marks_known_epochs_as_used_and_starts_a_silent_period() {
        let now = Instant::from_ns(5);
        let old = Records::resume(None, BootId([2; 16]), 3, false, now);
        let records = Records::resume(Some(old), HERE, 7, false, now);
        let record = records.of(&"www".parse().unwrap(), now);
        assert_eq!((record.highest, record.spent), (Epoch::last_of(7), true));
        assert_eq!(record.silent_until_ns, now.after(OUTLIVED).as_ns());
    }

    #[test]
    fn an_agent_restart_forgets_nothing_and_waits_for_nothing() {
        let mut records = Records::resume(None, HERE, 0, true, Instant::ZERO);
        let www: Name = "www".parse().unwrap();
        let promised = Record { highest: Epoch { plan: 9, rank: 2 }, ..records.of(&www, Instant::ZERO) };
        records.set(&www, promised);
        let later = Instant::from_ns(99);
        let again = Records::resume(Some(records.clone()), HERE, 50, false, later);
        assert_eq!(again, records);
        assert_eq!(again.of(&www, later), promised);
    }
}
