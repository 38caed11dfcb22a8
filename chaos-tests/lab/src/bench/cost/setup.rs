//! Installs sensors and the SYN limit on the router, as an agent would.
//!
//! **Invariant.** Nothing is measured if a sensor is missing or the limit is not at netdev egress.
//! Installation and removal run in the router's namespace.

use super::topology::UPLINK;
use anyhow::{Context as _, ensure};
use serde::Serialize;
use std::fmt;
use stead_node::flood::sensors::{RawSynLimit, Sensors};
use stead_node::flood::syn_limit::{limiter::SynLimit, rules::FallbackLevel};
use stead_proto::guard::{DEAD_MAN_TIMER_MS_MAX, GuardPolicy};

/// The components on the uplink.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Setup {
    Nothing,
    /// The sensors: BPF at tc, nft at netdev egress and forward.
    Sensors,
    /// Sensors and SYN limit, with the dead-man timer armed and no ceiling: every packet passes.
    Limit,
    /// Sensors and SYN limit, with the timer expired: ten SYNs a second pass.
    Cut,
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Nothing => "nothing",
            Self::Sensors => "sensors",
            Self::Limit => "sensors and limit",
            Self::Cut => "sensors and limit, dropping",
        })
    }
}

/// Stays in the kernel until it is removed explicitly.
pub(super) struct Installed {
    pub(super) sensors: Option<Sensors>,
    pub(super) guard: Option<SynLimit>,
}

impl Installed {
    pub(super) fn install(what: Setup, uplink: u32) -> anyhow::Result<Self> {
        let policy =
            GuardPolicy { ceiling: None, licence_ms: DEAD_MAN_TIMER_MS_MAX, ..GuardPolicy::default() };
        let sensors = (what != Setup::Nothing).then(|| sensors(&policy)).transpose()?;
        let guard = match what {
            Setup::Nothing | Setup::Sensors => None,
            Setup::Limit | Setup::Cut => {
                let (mut guard, shortfalls) = SynLimit::open(UPLINK, uplink, policy)?;
                ensure!(
                    guard.level() == FallbackLevel::NetdevEgress,
                    "the SYN limit is not at netdev egress: {shortfalls:?}"
                );
                if what == Setup::Limit {
                    guard.renew()?;
                }
                Some(guard)
            }
        };
        Ok(Self { sensors, guard })
    }

    /// SYNs that the limit has dropped.
    pub(super) fn dropped(&mut self) -> anyhow::Result<u64> {
        Ok(self.guard.as_mut().map(SynLimit::counters).transpose()?.unwrap_or_default().dropped)
    }

    /// Outbound segments and forwarded SYNs since the last call.
    pub(super) fn seen(&mut self) -> anyhow::Result<Option<(u64, u64)>> {
        let Some(sensors) = &mut self.sensors else { return Ok(None) };
        let egress = sensors.read().egress.context("the egress sensor has no input")?;
        Ok(Some((egress.segments, egress.syn.forwarded)))
    }

    pub(super) fn uninstall(self) -> anyhow::Result<()> {
        drop(self.sensors);
        self.guard.map_or(Ok(()), SynLimit::close)?;
        Ok(())
    }
}

fn sensors(policy: &GuardPolicy) -> anyhow::Result<Sensors> {
    let (mut sensors, missing) = Sensors::open(UPLINK);
    ensure!(missing.is_empty(), "not all sensors work here: {missing:?}");
    sensors.limit_raw_syns(RawSynLimit::from(policy));
    Ok(sensors)
}
