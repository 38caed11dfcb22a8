//! Reads the sensors for the flood monitor: one [`MonitorInput`] per tick, including lost inputs.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use stead_proto::admin::FallbackSeen;
use stead_proto::detect::Integrity;
use stead_proto::flood::monitor::MonitorInput;
use stead_proto::state::State;

use crate::flood::sensors::{Hook, Missing, RawSynLimit, Sensors};

/// Addresses that the sensor counts one by one, as in `flood/sensors/bpf/sensor.bpf.c`.
const MEMBERS_MAX: usize = 256;
/// Half a second of mesh traffic plus a few visitors. A flood sends many times more in one tick.
const QUIET_PACKETS: u64 = 150;

/// The open sensors and their last known state.
pub(crate) struct SensorReader {
    sensors: Sensors,
    missing: Vec<Missing>,
    forged: RawSynLimit,
    members: BTreeSet<IpAddr>,
    /// The peer address that sends the most SYNs, and its rate per second.
    loudest: Option<(IpAddr, u32)>,
    program: Option<Program>,
}

/// The agent's executable, tracked to detect its replacement.
struct Program {
    path: PathBuf,
    was: Option<(u64, u64, i64)>,
}

impl SensorReader {
    pub(crate) fn open(uplink: &str, instance: &str, state: &State) -> Self {
        let forged = RawSynLimit::from(&state.site.guard);
        let (mut sensors, missing) = Sensors::open_limiting(uplink, Hook::Tcx, Some(forged.clone()));
        sensors.pin(instance);
        for lacking in &missing {
            tracing::warn!("{lacking}");
        }
        let members = members(state);
        sensors.follow_members(members.clone());
        Self { sensors, missing, forged, members, loudest: None, program: Program::running() }
    }

    /// Leaves the limit on raw-socket SYNs in the kernel, like the SYN limit.
    pub(crate) fn leave(self) {
        self.sensors.leave();
    }

    /// Applies changes of the site and the roster.
    pub(crate) fn follow(&mut self, state: &State) {
        let members = members(state);
        if members != self.members {
            self.sensors.follow_members(members.clone());
            self.members = members;
        }
        let forged = RawSynLimit::from(&state.site.guard);
        if forged != self.forged {
            self.sensors.limit_raw_syns(forged.clone());
            self.forged = forged;
        }
    }

    /// Whether there was too little traffic since the last reading for a flood to have begun.
    pub(crate) fn is_quiet(&mut self) -> bool {
        self.missing.is_empty() && self.sensors.passed().is_some_and(|packets| packets < QUIET_PACKETS)
    }

    /// Takes one reading. `slow` includes the more expensive checks.
    pub(crate) fn watch(&mut self, slow: bool) -> MonitorInput {
        let sample = self.sensors.read();
        let top = self.sensors.top().map(|top| (top.address, top.per_mille()));
        if slow {
            self.loudest = self.sensors.busiest_peer();
        }
        let lost = self.newly_missing();
        let replaced = if slow { self.program.as_mut().and_then(Program::replaced) } else { None };
        let meddled = lost.or(replaced);
        let integrity = if meddled.is_some() { Integrity::Changed } else { Integrity::Ours };
        MonitorInput {
            sample,
            top,
            integrity: Some(integrity),
            meddled,
            loudest: self.loudest,
            ..MonitorInput::default()
        }
    }

    pub(crate) fn levels(&self) -> Vec<FallbackSeen> {
        self.sensors.levels()
    }

    fn newly_missing(&mut self) -> Option<String> {
        if self.sensors.missing() == self.missing {
            return None;
        }
        let now = self.sensors.missing().to_vec();
        let new = now.iter().find(|lacking| !self.missing.contains(lacking)).map(ToString::to_string);
        if let Some(text) = &new {
            tracing::warn!("{text}");
        } else {
            tracing::info!("a sensor has input again");
        }
        self.missing = now;
        new
    }
}

/// The addresses of all members. This node's own SYNs never arrive on its uplink.
fn members(state: &State) -> BTreeSet<IpAddr> {
    let addresses = state.members.values().flat_map(|member| &member.addresses);
    addresses.map(|address| address.ip().to_canonical()).take(MEMBERS_MAX).collect()
}

impl Program {
    fn running() -> Option<Self> {
        let path = std::env::current_exe().ok()?;
        let was = identity(&path);
        Some(Self { path, was })
    }

    /// Returns a message once for each replacement of the executable.
    fn replaced(&mut self) -> Option<String> {
        let is = identity(&self.path);
        if is == self.was {
            return None;
        }
        self.was = is;
        let path = self.path.display();
        Some(format!("the agent's program {path} was replaced; if that was an upgrade, restart the agent"))
    }
}

fn identity(path: &PathBuf) -> Option<(u64, u64, i64)> {
    let metadata = fs::metadata(path).ok()?;
    Some((metadata.ino(), metadata.len(), metadata.mtime()))
}
