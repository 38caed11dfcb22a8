//! The lease gate: an address of ours is heard on the wire only while its lease runs.
//!
//! A dead, stopped or starved agent cannot release an address, so the kernel is told in advance when to
//! fall silent. Four rungs do that, from exact to coarse; [`Gate::open`] takes the best one that this
//! kernel allows and says, for each better one, what is missing and what that costs.
//!
//! **Invariant.** At every rung a gated address is closed unless somebody said until when it is open, and
//! closes by itself. Opening a gate adopts what an earlier run left behind: an unexpired lease stays open,
//! everything else stays closed, and there is no moment in which a gated address is not gated.
//!
//! Deliberately absent: any decision about leases, and any promise about a frame that had passed the gate
//! when it closed. Such a frame may sit in a queue (hence `limits::HANDOVER_GUARD`), or on a virtual CPU
//! that its hypervisor holds back.

pub use super::gate_config::{ADDRESSES_MAX, GateConfig, GateError, Rung};
use super::{bpffs, gate_bpf::BpfGate, gate_nft::NftGate, homes::Homes, refusal::Refusal};
use crate::vip::rtnl::Rtnl;
use std::fmt;
use std::net::IpAddr;
use stead_proto::time::{Instant, Span};

/// A rung that could not be had: a sentence for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortfall {
    /// The rung that was tried.
    pub rung: Rung,
    /// Why it does not work here.
    pub why: String,
    /// What the next rung down costs, and what to do about it.
    pub cost: String,
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no {}: {}; {}", self.rung, self.why, self.cost)
    }
}

/// The operations of a lease gate: the kernel's [`Gate`], or a simulated one.
pub trait PacketGate: Send + 'static {
    /// Gates `address`: closed, unless it is gated already; then nothing changes.
    ///
    /// # Errors
    /// [`GateError::Full`], or what the kernel refused. The address must not be claimed then.
    fn watch(&mut self, address: IpAddr) -> Result<(), GateError>;

    /// Makes `ports` of this host's own addresses, and no others, open and close with `address`, which is gated already. A closed one
    /// refuses visitors. Which addresses are this host's own is said by [`Homes`].
    ///
    /// # Errors
    /// [`GateError::Ports`] where this gate guards whole addresses alone, or what the kernel refused.
    fn bind(&mut self, address: IpAddr, ports: &[u16]) -> Result<(), GateError>;

    /// Opens `address` until `until`, whether that is later or earlier than before.
    ///
    /// At the BPF rungs this is one system call, without allocation, and may be called from a real-time
    /// thread. At the nft rung it hands over to a helper thread and does not wait. At the lifetime rung it
    /// does nothing: there the `vip` driver extends the address itself.
    ///
    /// # Errors
    /// [`GateError::NotWatched`], or what went wrong; the address then closes at its last expiry.
    fn set(&mut self, address: IpAddr, until: Instant) -> Result<(), GateError>;

    /// Closes `address`. When this returns `Ok` the kernel lets nothing more of it out.
    ///
    /// # Errors
    /// What went wrong; the address may still be heard until its last expiry.
    fn close(&mut self, address: IpAddr) -> Result<(), GateError>;

    /// Stops gating `address`. Its frames pass from now on: take it off the interface first.
    ///
    /// # Errors
    /// What the kernel refused.
    fn forget(&mut self, address: IpAddr) -> Result<(), GateError>;

    /// The gated addresses.
    fn watched(&self) -> Vec<IpAddr>;

    /// How long an address may stay open after its expiry.
    fn slack(&self) -> Span;
}

/// An open gate. It has one owner; dropping it leaves everything in the kernel as it is.
#[derive(Debug)]
pub struct Gate {
    rung: Rung,
    how: How,
}

#[derive(Debug)]
enum How {
    Bpf(Box<BpfGate>),
    Nft(NftGate),
    Lifetime { rtnl: Rtnl, uplink_ifindex: u32 },
}

impl Gate {
    /// Opens the best gate that works here, and says of each better rung why it does not.
    ///
    /// # Errors
    /// [`GateError::Uplink`] and [`GateError::Instance`]: no rung can work with these.
    pub fn open(config: &GateConfig) -> Result<(Self, Vec<Shortfall>), GateError> {
        check_instance(&config.instance)?;
        let uplink_ifindex = config.uplink_ifindex;
        let at_uplink = |source| GateError::Uplink { ifindex: uplink_ifindex, source };
        let mut rtnl = Rtnl::open().map_err(at_uplink)?;
        let uplink = rtnl.link(uplink_ifindex).map_err(at_uplink)?;

        let mut shortfalls = Vec::new();
        for rung in Rung::ALL.into_iter().filter(|rung| Some(*rung) >= config.wanted) {
            let opened = match rung {
                Rung::Tcx | Rung::Clsact => {
                    BpfGate::open(config, &uplink, rung).map(|gate| How::Bpf(Box::new(gate)))
                }
                Rung::Nft => NftGate::open(config, &uplink).map(How::Nft),
                Rung::Lifetime => break,
            };
            match opened {
                Ok(how) => {
                    retire(config, &uplink.name, rung);
                    return Ok((Self { rung, how }, shortfalls));
                }
                Err(why) => {
                    // Two ways to attach the same program mostly fail for one reason, told once.
                    shortfalls.retain(|known: &Shortfall| known.why != why);
                    shortfalls.push(shortfall(rung, why));
                }
            }
        }
        retire(config, &uplink.name, Rung::Lifetime);
        Ok((Self { rung: Rung::Lifetime, how: How::Lifetime { rtnl, uplink_ifindex } }, shortfalls))
    }

    /// The rung that this gate stands on.
    #[must_use]
    pub const fn rung(&self) -> Rung {
        self.rung
    }

    /// The table of this host's addresses, once, if this gate guards ports.
    pub const fn take_homes(&mut self) -> Option<Homes> {
        match &mut self.how {
            How::Bpf(gate) => gate.take_homes(),
            How::Nft(_) | How::Lifetime { .. } => None,
        }
    }

    /// The gated addresses, each with its expiry where the kernel tells it.
    #[must_use]
    pub fn expiries(&self) -> Vec<(IpAddr, Option<Instant>)> {
        match &self.how {
            How::Bpf(gate) => gate.watched(),
            How::Nft(gate) => gate.watched(),
            How::Lifetime { .. } => Vec::new(),
        }
    }

    /// Takes everything that `instance` ever put into the kernel out of it again: for an orderly uninstall,
    /// after all endpoint addresses are off the machine.
    ///
    /// # Errors
    /// [`GateError::Remains`] says what could not be removed.
    pub fn uninstall(instance: &str) -> Result<(), GateError> {
        check_instance(instance)?;
        for ifindex in bpffs::interfaces(instance) {
            let name = Rtnl::open().and_then(|mut rtnl| rtnl.link(ifindex)).map(|link| link.name).ok();
            BpfGate::remove(instance, ifindex, name.as_deref()).map_err(GateError::Remains)?;
        }
        bpffs::sweep(instance);
        bpffs::remove_sensor(instance).map_err(GateError::Remains)?;
        Refusal::remove(instance);
        NftGate::remove_all(instance).map_err(GateError::Remains)
    }
}

impl PacketGate for Gate {
    fn watch(&mut self, address: IpAddr) -> Result<(), GateError> {
        match &mut self.how {
            How::Bpf(gate) => gate.watch(address),
            How::Nft(gate) => gate.watch(address),
            How::Lifetime { .. } => Ok(()),
        }
    }

    fn bind(&mut self, address: IpAddr, ports: &[u16]) -> Result<(), GateError> {
        match &mut self.how {
            How::Bpf(gate) => gate.bind(address, ports),
            How::Nft(_) | How::Lifetime { .. } if ports.is_empty() => Ok(()),
            How::Nft(_) | How::Lifetime { .. } => Err(GateError::Ports(self.rung)),
        }
    }

    fn set(&mut self, address: IpAddr, until: Instant) -> Result<(), GateError> {
        match &mut self.how {
            How::Bpf(gate) => gate.set(address, until),
            How::Nft(gate) => gate.set(address, until),
            How::Lifetime { .. } => Ok(()),
        }
    }

    fn close(&mut self, address: IpAddr) -> Result<(), GateError> {
        match &mut self.how {
            How::Bpf(gate) => gate.set(address, Instant::ZERO),
            How::Nft(gate) => gate.close(address),
            How::Lifetime { rtnl, uplink_ifindex } => rtnl
                .remove_address(address, *uplink_ifindex)
                .map(drop)
                .map_err(|source| GateError::Remove { address, source }),
        }
    }

    fn forget(&mut self, address: IpAddr) -> Result<(), GateError> {
        match &mut self.how {
            How::Bpf(gate) => gate.forget(address),
            How::Nft(gate) => gate.forget(address),
            How::Lifetime { .. } => Ok(()),
        }
    }

    fn watched(&self) -> Vec<IpAddr> {
        self.expiries().into_iter().map(|(address, _)| address).collect()
    }

    fn slack(&self) -> Span {
        Span::from_ms(self.rung.slack_ms())
    }
}

/// Removes what other rungs left of earlier runs, now that `rung` enforces.
fn retire(config: &GateConfig, uplink: &str, rung: Rung) {
    if matches!(rung, Rung::Nft | Rung::Lifetime)
        && let Err(why) = BpfGate::remove(&config.instance, config.uplink_ifindex, Some(uplink))
    {
        tracing::warn!(why, "a BPF program of an earlier agent may still block addresses");
    }
    if rung != Rung::Nft {
        NftGate::remove(&config.instance, config.uplink_ifindex);
    }
}

fn shortfall(rung: Rung, why: String) -> Shortfall {
    let next = match rung {
        Rung::Tcx => Rung::Clsact,
        Rung::Clsact => Rung::Nft,
        Rung::Nft | Rung::Lifetime => Rung::Lifetime,
    };
    Shortfall { rung, why, cost: format!("with {next} instead, {}", next.cost()) }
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
    fn a_gate_may_be_owned_by_a_thread_of_its_own() {
        const fn sendable<T: Send>() {}
        const { sendable::<Gate>() }
    }

    #[test]
    fn what_a_rung_costs_fits_the_report_with_its_reason() {
        let why = "/sys/fs/bpf cannot be used (not mounted, and a mount of this unit's own would end with it: run `mount -t bpf bpf /sys/fs/bpf` on the host)";
        for rung in [Rung::Tcx, Rung::Clsact] {
            let text = shortfall(rung, why.into()).to_string();
            assert!(text.len() <= stead_proto::limits::TEXT_BYTES_MAX, "{} bytes: {text}", text.len());
        }
    }

    #[test]
    fn every_rung_keeps_within_the_slack_that_leases_allow_for() {
        let slack_max = stead_proto::limits::GATE_SLACK_MAX.as_ms();
        assert!(Rung::ALL.into_iter().all(|rung| rung.slack_ms() <= slack_max));
    }

    #[test]
    fn a_shortfall_is_a_sentence_with_reason_and_cost() {
        let text = shortfall(Rung::Tcx, "no CAP_BPF".into()).to_string();
        assert!(text.contains("no BPF (tcx): no CAP_BPF; with BPF (clsact) instead,"), "{text}");
    }
}
