//! Counts SYNs with BPF: loads and attaches `bpf/sensor.bpf.c`, and sums its per-CPU counters.
//!
//! With tcx the program is attached ahead of all present programs, including the gate, so it also counts
//! packets that they drop. With clsact it runs directly after the gate. A tcx link ends with its process
//! unless it is [pinned](BpfSynCounter::pin). A clsact filter always survives, and the next run replaces
//! it.
//!
//! **Invariant.** Dropping the sensor detaches it. Readings are differences; a counter that decreased counts
//! from zero.

use super::{
    Hook, difference,
    local_addresses::LocalAddresses,
    peer_syn_counter::PeerSynCounter,
    pinning::{PinDirectory, PinnedSensor},
    raw_syn_limit::{RawSynLimit, RawSynLimiter},
    sketch::{LastSecond, TopDestination, WINDOW_BYTES, Window},
};
use crate::base::sys;
use crate::kernel::KernelError;
use crate::vip::rtnl::{Link, Rtnl};
use aya::{
    Ebpf, EbpfLoader,
    maps::{Array, MapData, MapError, PerCpuArray, PerCpuValues},
    programs::{
        LinkOrder, ProgramError, SchedClassifier, TcAttachType,
        tc::{self, NlOptions, SchedClassifierLink, TcAttach, TcError, TcHandle},
    },
};
use std::{collections::BTreeSet, fmt, net::IpAddr};
use stead_proto::{
    telemetry::{BySource, Egress},
    time::Instant,
};

/// The compiled `bpf/sensor.bpf.c`.
static OBJECT: &[u8] = aya::include_bytes_aligned!("bpf/sensor.bpf.o");

/// The clsact filter runs directly after the gate's, under its own handle.
const PRIORITY: u16 = 2;
const HANDLE: TcHandle = TcHandle::new(0, 0x5ea5);
const SIDES: [(TcAttachType, &str); 2] =
    [(TcAttachType::Ingress, "sensor_ingress"), (TcAttachType::Egress, "sensor_egress")];

/// `struct counts` of the program, field by field.
const COUNTS: usize = 13;
type Counts = [u64; COUNTS];

pub(super) struct BpfSynCounter {
    counts: PerCpuArray<MapData, Counts>,
    windows: PerCpuArray<MapData, [u8; WINDOW_BYTES]>,
    settings: Array<MapData, [u64; 2]>,
    own: LocalAddresses,
    raw_limit: RawSynLimiter,
    peer_syns: PeerSynCounter,
    seed: u64,
    /// Which of the two windows the kernel is writing.
    window: u32,
    last: Counts,
    recent: LastSecond,
    top: Option<TopDestination>,
    hook: Hook,
    /// Holds the programs.
    object: Ebpf,
    /// The attachments, that of egress last; dropping one detaches it.
    links: Vec<SchedClassifierLink>,
    pinned: Option<PinnedSensor>,
}

impl BpfSynCounter {
    /// Loads the program, writes the local addresses and the limit, and only then attaches it.
    pub(super) fn open(
        uplink: &Link,
        rtnl: &mut Rtnl,
        hook: Hook,
        forged: Option<&RawSynLimit>,
        now: Instant,
    ) -> Result<Self, KernelError> {
        if !uplink.ethernet {
            return Err(KernelError::NotEthernet(uplink.name.clone()));
        }
        let mut object = EbpfLoader::new()
            .load(OBJECT)
            .map_err(|error| KernelError::Load { what: "sensor", source: error.into() })?;
        let mut take =
            |name: &str| object.take_map(name).ok_or_else(|| KernelError::NotInObject(name.into()));
        let mut own =
            LocalAddresses::new(take("sensor_own")?.try_into()?, take("sensor_foreign")?.try_into()?);
        let raw_limit =
            RawSynLimiter::new(take("sensor_limit")?.try_into()?, take("sensor_spared")?.try_into()?);
        let members = take("sensor_members")?.try_into()?;
        own.refresh(rtnl, now, 0).map_err(|error| KernelError::Bpf(error.into()))?;
        let mut sensor = Self {
            counts: take("sensor_counts")?.try_into()?,
            windows: take("sensor_windows")?.try_into()?,
            settings: take("sensor_settings")?.try_into()?,
            own,
            raw_limit,
            peer_syns: PeerSynCounter::new(members, now),
            seed: seed()?,
            window: 0,
            last: [0; COUNTS],
            recent: LastSecond::default(),
            top: None,
            hook,
            object,
            links: Vec::new(),
            pinned: None,
        };
        sensor.write_settings()?;
        if let Some(forged) = forged {
            sensor.limit_raw_syns(forged)?;
        }
        for (side, program) in SIDES {
            let link = attach(&mut sensor.object, uplink.ifindex, hook, side, program);
            sensor.links.push(link.map_err(|error| KernelError::Attach {
                what: "sensor",
                uplink: uplink.name.clone(),
                source: error.into(),
            })?);
        }
        sensor.last = sensor.totals()?;
        Ok(sensor)
    }

    pub(super) const fn hook(&self) -> Hook {
        self.hook
    }

    pub(super) const fn top(&self) -> Option<TopDestination> {
        self.top
    }

    /// Pins the egress program so that it survives a kill of this process. An error may leave it detached.
    pub(super) fn pin(&mut self, instance: &str, ifindex: u32) -> Result<(), KernelError> {
        if self.hook == Hook::Clsact || self.pinned.is_some() {
            return Ok(());
        }
        let place = PinDirectory::of(instance, ifindex)?;
        let link = self.links.pop().ok_or(KernelError::NotAttached)?;
        let link = link.try_into()?;
        self.pinned = Some(place.pin(link)?);
        Ok(())
    }

    /// Leaves the egress program in the kernel if it is pinned.
    pub(super) fn leave(mut self) {
        if let Some(pinned) = self.pinned.take() {
            pinned.leave();
        }
        if self.hook == Hook::Clsact {
            // Dropping such a link would detach its filter; it owns no memory.
            self.links.drain(..).for_each(std::mem::forget);
        }
    }

    pub(super) fn limit_raw_syns(&mut self, limit: &RawSynLimit) -> Result<(), KernelError> {
        self.raw_limit.write(limit).map_err(Into::into)
    }

    /// Whether the kernel still has the raw-socket limit.
    pub(super) fn limit_is_intact(&self) -> bool {
        self.raw_limit.is_intact()
    }

    /// Counts inbound SYNs separately for each of these addresses.
    pub(super) fn follow_members(&mut self, addresses: &BTreeSet<IpAddr>) -> Result<(), KernelError> {
        self.peer_syns.follow(addresses).map_err(Into::into)
    }

    /// The peer that sent the most SYNs since the last call, and its rate per second.
    pub(super) fn busiest_peer(&mut self, now: Instant) -> Result<Option<(IpAddr, u32)>, KernelError> {
        self.peer_syns.busiest(now).map_err(Into::into)
    }

    /// The outbound counts and the number of inbound SYNs since the last call.
    pub(super) fn read(&mut self, rtnl: &mut Rtnl, now: Instant) -> Result<(Egress, u64), KernelError> {
        let totals = self.totals()?;
        let [
            tcp,
            raw,
            packet,
            forwarded,
            syn_with_payload,
            syn_foreign,
            syn_ack_matched,
            rst_matched,
            syn_again,
            raw_other,
            segments,
            inbound,
            syn_cut,
        ] = difference(&totals, &self.last);
        self.last = totals;
        let syn = BySource { tcp, raw, packet, forwarded };
        let explained = self.own.refresh(rtnl, now, syn_foreign).unwrap_or_else(|error| {
            tracing::warn!(%error, "SYNs from a new local address may be counted as spoofed");
            0
        });
        if syn.sum() > 0 {
            let window = self.take_window()?;
            self.recent.add(now, window);
        }
        let recent = self.recent.sum(now);
        self.top = recent.as_ref().and_then(Window::top);
        let egress = Egress {
            syn,
            syn_with_payload,
            syn_foreign: syn_foreign.saturating_sub(explained),
            syn_ack_matched,
            rst_matched,
            syn_again,
            syn_cut,
            raw_other,
            segments,
            destinations: recent.map_or(0, |recent| recent.destinations()),
            top_per_mille: self.top.map_or(0, |top| top.per_mille()),
        };
        Ok((egress, inbound))
    }

    /// Whether the programs are still attached. If another program detached them, the counters would wrongly
    /// read zero.
    pub(super) fn is_attached(&mut self, ifindex: u32) -> bool {
        let hook = self.hook;
        SIDES.into_iter().all(|(side, name)| {
            let program = self.object.program_mut(name).and_then(|program| program.try_into().ok());
            let Some(program): Option<&mut SchedClassifier> = program else { return false };
            match hook {
                Hook::Tcx => is_in_tcx(program, ifindex, side),
                Hook::Clsact => is_filter(program, ifindex, side),
            }
        })
    }

    fn totals(&self) -> Result<Counts, MapError> {
        let mut sum = [0u64; COUNTS];
        for processor in self.counts.get(&0, 0)?.iter() {
            for (sum, count) in sum.iter_mut().zip(processor) {
                *sum = sum.wrapping_add(*count);
            }
        }
        Ok(sum)
    }

    /// Switches the kernel to the other window and drains this one. The sketches may lose a packet that
    /// another CPU is counting at that moment; the counters are exact.
    fn take_window(&mut self) -> Result<Window, MapError> {
        let full = self.window;
        self.window ^= 1;
        self.write_settings()?;
        let processors = self.windows.get(&full, 0)?;
        let mut sum = Window::empty();
        for bytes in processors.iter() {
            sum.merge(&Window::parse(bytes));
        }
        let zeros = vec![[0; WINDOW_BYTES]; processors.len()];
        let zeros = PerCpuValues::try_from(zeros)
            .map_err(|io_error| aya::sys::SyscallError { call: "possible processors", io_error })?;
        self.windows.set(full, zeros, 0)?;
        Ok(sum)
    }

    fn write_settings(&mut self) -> Result<(), MapError> {
        let [a, b, c, d] = self.window.to_ne_bytes();
        self.settings.set(0, &[self.seed, u64::from_ne_bytes([a, b, c, d, 0, 0, 0, 0])], 0)
    }
}

impl fmt::Debug for BpfSynCounter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EgressSensor")
            .field("hook", &self.hook)
            .field("last", &self.last)
            .finish_non_exhaustive()
    }
}

/// A random hash seed, so that an attacker cannot choose destinations that collide.
fn seed() -> Result<u64, KernelError> {
    let mut bytes = [0; 8];
    crate::base::random::fill(&mut bytes)?;
    Ok(u64::from_ne_bytes(bytes))
}

fn attach(
    object: &mut Ebpf,
    ifindex: u32,
    hook: Hook,
    side: TcAttachType,
    name: &str,
) -> Result<SchedClassifierLink, KernelError> {
    let program = object.program_mut(name).ok_or_else(|| KernelError::NotInObject(name.into()))?;
    let program: &mut SchedClassifier = program.try_into()?;
    program.load()?;
    let id = match hook {
        Hook::Tcx => program.attach(ifindex, TcAttach::Tcx { attach_type: side, order: LinkOrder::first() }),
        Hook::Clsact => {
            // The qdisc may already exist. Any other failure also makes attaching fail.
            let _ = tc::qdisc_add_clsact(ifindex);
            // The filter of an earlier run that could not clean up is replaced.
            SchedClassifierLink::attached(ifindex, side.into(), PRIORITY, HANDLE, None)
                .map_err(|error| ProgramError::TcError(TcError::IoError(error)))
                .and_then(|earlier| program.attach_to_link(earlier))
                .or_else(|_| program.attach(ifindex, filter(side)))
        }
    };
    id.and_then(|id| program.take_link(id)).map_err(Into::into)
}

fn filter(side: TcAttachType) -> TcAttach {
    let options = NlOptions { priority: PRIORITY, handle: HANDLE, classid: None };
    TcAttach::Netlink { parent: side.into(), options }
}

fn is_in_tcx(program: &SchedClassifier, ifindex: u32, side: TcAttachType) -> bool {
    let side = match side {
        TcAttachType::Ingress => sys::TCX_INGRESS,
        TcAttachType::Egress => sys::TCX_EGRESS,
    };
    let Ok(ours) = program.info() else { return false };
    sys::attached_programs(ifindex, side).is_ok_and(|ids| ids.contains(&ours.id()))
}

/// The kernel refuses a second filter with the same handle, so success means that ours was gone.
fn is_filter(program: &mut SchedClassifier, ifindex: u32, side: TcAttachType) -> bool {
    match program.attach(ifindex, filter(side)) {
        // Dropping the link detaches it; the caller then reopens the sensor.
        Ok(id) => program.take_link(id).is_err(),
        Err(ProgramError::TcError(TcError::NetlinkError(error))) => {
            error.raw_os_error() == Some(rustix::io::Errno::EXIST.raw_os_error())
        }
        Err(_) => false,
    }
}
