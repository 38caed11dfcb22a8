//! The lease gate: an endpoint's address can send and receive only while its lease is valid.
//!
//! A dead, stopped or starved agent cannot release an address, so the kernel gets the expiry in advance.
//! There are four fallback levels, from exact to coarse. [`Gate::open`] uses the best one that the kernel
//! supports.
//!
//! **Invariant.** At every level, a gated address is closed until it is given an expiry, and closes by itself
//! at that time. Opening a gate adopts an earlier run's state without a gap: unexpired leases stay open, and
//! all other addresses stay closed.
//!
//! Deliberately absent: decisions about leases, and any guarantee for a frame that passed the gate before it
//! closed. Such a frame may wait in a queue (hence `limits::HANDOVER_GUARD`) or on a paused virtual CPU.

pub use super::gate_config::{ADDRESSES_MAX, FallbackLevel, GateConfig, GateError};
use super::{
    bpffs, divert::Divert, gate_bpf::BpfGate, gate_nft::NftGate, host_addresses::HostAddresses,
    reset_rule::ResetRule,
};
use crate::vip::rtnl::Rtnl;
use std::fmt;
use std::net::IpAddr;
use stead_proto::time::{Instant, Span};

/// An unavailable fallback level. Displays as a message for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FallbackReason {
    pub level: FallbackLevel,
    pub why: String,
    /// The drawback of the next level, and the remedy.
    pub cost: String,
}

impl fmt::Display for FallbackReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no {}: {}; {}", self.level, self.why, self.cost)
    }
}

/// The operations of a lease gate: the kernel's [`Gate`], or a simulated one.
pub trait PacketGate: Send + 'static {
    /// Starts gating `address`, initially closed. Does nothing if it is already gated.
    ///
    /// # Errors
    /// [`GateError::Full`], or a kernel error. The address must not be claimed then.
    fn watch(&mut self, address: IpAddr) -> Result<(), GateError>;

    /// Makes exactly these `ports` of the host's own addresses (see [`HostAddresses`]) open and close with the gated
    /// `address`. A closed port refuses visitors.
    ///
    /// # Errors
    /// [`GateError::Ports`] if this level cannot gate ports, or a kernel error.
    fn bind(&mut self, address: IpAddr, ports: &[u16]) -> Result<(), GateError>;

    /// Opens `address` until `until`, which may be earlier than the previous expiry.
    ///
    /// With BPF this is one system call without allocation, safe on a real-time thread. With nft it queues
    /// the update for a helper thread and does not wait. With address lifetimes it does nothing: the `vip`
    /// driver extends the address.
    ///
    /// # Errors
    /// [`GateError::NotWatched`], or a backend error. The address then closes at its previous expiry.
    fn set(&mut self, address: IpAddr, until: Instant) -> Result<(), GateError>;

    /// Closes `address`. After `Ok`, the kernel sends no more frames from it.
    ///
    /// # Errors
    /// A backend error. The address may then stay open until its previous expiry.
    fn close(&mut self, address: IpAddr) -> Result<(), GateError>;

    /// Stops gating `address`. Its frames then pass, so remove it from the interface first.
    fn forget(&mut self, address: IpAddr) -> Result<(), GateError>;

    /// The gated addresses.
    fn watched(&self) -> Vec<IpAddr>;

    /// How long an address may stay open after its expiry.
    fn slack(&self) -> Span;
}

/// An open gate. It has one owner; dropping it leaves everything in the kernel as it is.
#[derive(Debug)]
pub struct Gate {
    level: FallbackLevel,
    backend: Backend,
}

#[derive(Debug)]
enum Backend {
    Bpf(Box<BpfGate>),
    Nft(NftGate),
    Lifetime { rtnl: Rtnl, uplink_ifindex: u32 },
}

impl Gate {
    /// Opens the best available gate, and lists why each better level is unavailable. A kernel's lack of tcx is not
    /// listed: clsact is as exact, and the operator could do nothing about it.
    ///
    /// # Errors
    /// [`GateError::Uplink`] or [`GateError::Instance`], which affect all levels.
    pub fn open(config: &GateConfig) -> Result<(Self, Vec<FallbackReason>), GateError> {
        check_instance(&config.instance)?;
        let uplink_ifindex = config.uplink_ifindex;
        let at_uplink = |source| GateError::Uplink { ifindex: uplink_ifindex, source };
        let mut rtnl = Rtnl::open().map_err(at_uplink)?;
        let uplink = rtnl.link(uplink_ifindex).map_err(at_uplink)?;

        let mut fallback_reasons = Vec::new();
        for level in levels_to_try(config.wanted, crate::base::sys::has_tcx()) {
            let opened = match level {
                FallbackLevel::Tcx | FallbackLevel::Clsact => {
                    BpfGate::open(config, &uplink, level).map(|gate| Backend::Bpf(Box::new(gate)))
                }
                FallbackLevel::Nft => NftGate::open(config, &uplink).map(Backend::Nft),
                FallbackLevel::Lifetime => break,
            };
            match opened {
                Ok(backend) => {
                    remove_other_levels(config, level);
                    return Ok((Self { level, backend }, fallback_reasons));
                }
                Err(error) => {
                    let why = error.to_string();
                    // Both BPF levels usually fail for the same reason: report it once.
                    fallback_reasons.retain(|known: &FallbackReason| known.why != why);
                    fallback_reasons.push(fallback_reason(level, why));
                }
            }
        }
        remove_other_levels(config, FallbackLevel::Lifetime);
        Ok((
            Self { level: FallbackLevel::Lifetime, backend: Backend::Lifetime { rtnl, uplink_ifindex } },
            fallback_reasons,
        ))
    }

    #[must_use]
    pub const fn level(&self) -> FallbackLevel {
        self.level
    }

    /// Takes the map of host addresses. `None` on later calls, or if this level cannot gate ports.
    pub const fn take_host_addresses(&mut self) -> Option<HostAddresses> {
        match &mut self.backend {
            Backend::Bpf(gate) => gate.take_host_addresses(),
            Backend::Nft(_) | Backend::Lifetime { .. } => None,
        }
    }

    /// The gated addresses, with their expiries if the backend can read them.
    #[must_use]
    pub fn expiries(&self) -> Vec<(IpAddr, Option<Instant>)> {
        match &self.backend {
            Backend::Bpf(gate) => gate.watched(),
            Backend::Nft(gate) => gate.watched(),
            Backend::Lifetime { .. } => Vec::new(),
        }
    }

    /// Removes the kernel objects of `instance`, for uninstalling. Remove all endpoint addresses first.
    ///
    /// # Errors
    /// [`GateError::Remains`] says what could not be removed.
    pub fn uninstall(instance: &str) -> Result<(), GateError> {
        check_instance(instance)?;
        for ifindex in bpffs::interfaces(instance) {
            BpfGate::remove(instance, ifindex).map_err(GateError::Remains)?;
        }
        bpffs::sweep(instance);
        bpffs::remove_sensor(instance).map_err(GateError::Remains)?;
        ResetRule::remove(instance);
        Divert::of(instance).remove();
        NftGate::remove_all(instance).map_err(GateError::Remains)
    }
}

impl PacketGate for Gate {
    fn watch(&mut self, address: IpAddr) -> Result<(), GateError> {
        match &mut self.backend {
            Backend::Bpf(gate) => gate.watch(address),
            Backend::Nft(gate) => gate.watch(address),
            Backend::Lifetime { .. } => Ok(()),
        }
    }

    fn bind(&mut self, address: IpAddr, ports: &[u16]) -> Result<(), GateError> {
        match &mut self.backend {
            Backend::Bpf(gate) => gate.bind(address, ports),
            Backend::Nft(_) | Backend::Lifetime { .. } if ports.is_empty() => Ok(()),
            Backend::Nft(_) | Backend::Lifetime { .. } => Err(GateError::Ports(self.level)),
        }
    }

    fn set(&mut self, address: IpAddr, until: Instant) -> Result<(), GateError> {
        match &mut self.backend {
            Backend::Bpf(gate) => gate.set(address, until),
            Backend::Nft(gate) => gate.set(address, until),
            Backend::Lifetime { .. } => Ok(()),
        }
    }

    fn close(&mut self, address: IpAddr) -> Result<(), GateError> {
        match &mut self.backend {
            Backend::Bpf(gate) => gate.set(address, Instant::ZERO),
            Backend::Nft(gate) => gate.close(address),
            Backend::Lifetime { rtnl, uplink_ifindex } => rtnl
                .remove_address(address, *uplink_ifindex)
                .map(drop)
                .map_err(|source| GateError::Remove { address, source }),
        }
    }

    fn forget(&mut self, address: IpAddr) -> Result<(), GateError> {
        match &mut self.backend {
            Backend::Bpf(gate) => gate.forget(address),
            Backend::Nft(gate) => gate.forget(address),
            Backend::Lifetime { .. } => Ok(()),
        }
    }

    fn watched(&self) -> Vec<IpAddr> {
        self.expiries().into_iter().map(|(address, _)| address).collect()
    }

    fn slack(&self) -> Span {
        Span::from_ms(self.level.slack_ms())
    }
}

fn levels_to_try(wanted: Option<FallbackLevel>, has_tcx: bool) -> impl Iterator<Item = FallbackLevel> {
    let of_kernel =
        FallbackLevel::ALL.into_iter().filter(move |level| has_tcx || *level != FallbackLevel::Tcx);
    of_kernel.filter(move |level| Some(*level) >= wanted)
}

/// Removes the gates that earlier runs left at other levels, now that `level` is active.
fn remove_other_levels(config: &GateConfig, level: FallbackLevel) {
    if matches!(level, FallbackLevel::Nft | FallbackLevel::Lifetime)
        && let Err(why) = BpfGate::remove(&config.instance, config.uplink_ifindex)
    {
        tracing::warn!(%why, "a BPF program of an earlier agent may still block addresses");
    }
    if level != FallbackLevel::Nft {
        NftGate::remove(&config.instance, config.uplink_ifindex);
    }
}

fn fallback_reason(level: FallbackLevel, why: String) -> FallbackReason {
    let next = match level {
        FallbackLevel::Tcx => FallbackLevel::Clsact,
        FallbackLevel::Clsact => FallbackLevel::Nft,
        FallbackLevel::Nft | FallbackLevel::Lifetime => FallbackLevel::Lifetime,
    };
    FallbackReason { level, why, cost: format!("with {next} instead, {}", next.cost()) }
}

fn check_instance(instance: &str) -> Result<(), GateError> {
    let letter = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let ok = (1..=64).contains(&instance.len()) && instance.chars().all(letter);
    if ok { Ok(()) } else { Err(GateError::Instance(instance.chars().take(80).collect())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instance_cannot_leave_its_directory() {
        for bad in ["", "..", "a/b", "a b", "\"", &"x".repeat(65)] {
            assert!(check_instance(bad).is_err(), "{bad:?}");
        }
        assert!(check_instance("0a1b_web-1").is_ok());
    }

    #[test]
    fn a_kernel_without_tcx_begins_with_clsact_so_that_no_failure_is_reported() {
        let first = |wanted, has_tcx| levels_to_try(wanted, has_tcx).next().unwrap();
        assert_eq!([first(None, true), first(None, false)], [FallbackLevel::Tcx, FallbackLevel::Clsact]);
        assert_eq!(first(Some(FallbackLevel::Nft), false), FallbackLevel::Nft);
    }

    #[test]
    fn a_gate_may_be_owned_by_a_thread_of_its_own() {
        const fn sendable<T: Send>() {}
        const { sendable::<Gate>() }
    }

    #[test]
    fn a_fallback_message_fits_the_report() {
        let why = "/sys/fs/bpf cannot be used (not mounted, and a mount of this unit's own would end with it: run `mount -t bpf bpf /sys/fs/bpf` on the host)";
        for level in [FallbackLevel::Tcx, FallbackLevel::Clsact] {
            let text = fallback_reason(level, why.into()).to_string();
            assert!(text.len() <= stead_proto::limits::TEXT_BYTES_MAX, "{} bytes: {text}", text.len());
        }
    }

    #[test]
    fn every_level_keeps_within_the_slack_that_leases_allow() {
        let slack_max = stead_proto::limits::GATE_SLACK_MAX.as_ms();
        assert!(FallbackLevel::ALL.into_iter().all(|level| level.slack_ms() <= slack_max));
    }

    #[test]
    fn a_shortfall_is_a_sentence_with_reason_and_cost() {
        let text = fallback_reason(FallbackLevel::Tcx, "no CAP_BPF".into()).to_string();
        assert!(text.contains("no BPF (tcx): no CAP_BPF; with BPF (clsact) instead,"), "{text}");
    }
}
