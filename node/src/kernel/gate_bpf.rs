//! The gate as a BPF program on the uplink: exact to the nanosecond, one system call per renewal.
//!
//! The maps and (tcx) the links are pinned under `/sys/fs/bpf/stead/<instance>/<ifindex>`, so they outlive
//! the agent. A new agent loads its own program onto the *same* maps and swaps it in atomically.
//!
//! If the pins are unreachable (another BPF file system was mounted, or the agent has other mounts), the old
//! program stays attached and would block its addresses for ever. The new program then runs first, and its
//! verdict on gated addresses is final.
//!
//! **Invariant.** An address's slot never changes while it is gated, and its expiry is overwritten in
//! place: see `bpf/gate.bpf.c` for why.

use super::bpffs::{Key, key};
use super::gate_config::{ADDRESSES_MAX, FallbackLevel, GateConfig, GateError};
use super::host_addresses::HostAddresses;
use super::{KernelError, bpffs};
use crate::base::sys::{TCX_EGRESS, TCX_INGRESS, attached_programs};
use crate::vip::rtnl::Link;
use aya::{
    Ebpf, EbpfLoader,
    maps::{Array, HashMap, Map, MapData},
    programs::{
        LinkOrder, SchedClassifier, TcAttachType,
        links::{FdLink, PinnedLink},
        tc::{self, NlOptions, SchedClassifierLink, TcAttach, TcHandle},
    },
};
use std::{
    collections::BTreeMap,
    fmt, fs, io,
    net::{IpAddr, Ipv6Addr},
    path::{Path, PathBuf},
};
use stead_proto::time::Instant;

/// The compiled `bpf/gate.bpf.c`.
static OBJECT: &[u8] = aya::include_bytes_aligned!("bpf/gate.bpf.o");

/// Increment this when the maps' layout changes, so that old maps are never misread.
const LAYOUT: u32 = 1;
const SLOTS: &str = "gate_slots";
const EXPIRIES: &str = "gate_expiries";
const PORTS: &str = "gate_ports";
const HOMES: &str = "gate_homes";
const MAPS: [&str; 4] = [SLOTS, EXPIRIES, PORTS, HOMES];
/// The clsact filter runs first, under its own handle.
const PRIORITY: u16 = 1;
const HANDLE: TcHandle = TcHandle::new(0, 0x5ead);
const SIDES: [(TcAttachType, &str); 2] =
    [(TcAttachType::Ingress, "stead_ingress"), (TcAttachType::Egress, "stead_egress")];

pub(super) struct BpfGate {
    slots: HashMap<MapData, Key, u32>,
    expiries: Array<MapData, u64>,
    ports: HashMap<MapData, u32, u32>,
    /// Until [`Self::take_host_addresses`].
    host_addresses: Option<HostAddresses>,
    /// A copy of `slots`, so that a renewal needs no kernel lookup.
    table: BTreeMap<IpAddr, u32>,
}

impl BpfGate {
    /// Loads, adopts the maps of an earlier run, gates the addresses, then attaches.
    pub(super) fn open(
        config: &GateConfig,
        uplink: &Link,
        level: FallbackLevel,
    ) -> Result<Self, KernelError> {
        if !uplink.ethernet {
            return Err(KernelError::NotEthernet(uplink.name.clone()));
        }
        let directory =
            bpffs::directory(&config.instance, config.uplink_ifindex).map_err(KernelError::Bpffs)?;
        let is_final =
            u32::from(level == FallbackLevel::Tcx && has_orphans(config, &uplink.name, &directory));
        let mut loader = EbpfLoader::new();
        loader.override_global("FINAL", &is_final, true);
        for map in MAPS {
            loader.map_pin_path(map, map_path(&directory, map));
        }
        let mut object = loader
            .load(OBJECT)
            .map_err(|error| KernelError::Load { what: "gate program", source: error.into() })?;
        let mut gate = Self::adopt(&mut object)?;
        for address in &config.addresses {
            gate.watch(*address).map_err(|error| KernelError::Watch(error.into()))?;
        }
        for (side, program) in SIDES {
            attach(&mut object, &directory, uplink.ifindex, level, side, program).map_err(|error| {
                KernelError::Attach {
                    what: "gate program",
                    uplink: uplink.name.clone(),
                    source: error.into(),
                }
            })?;
        }
        if let Err(error) = record_ids(config, &object) {
            tracing::warn!(%error, "cannot record the IDs of the gate's BPF programs");
        }
        // Remove the other kind of attachment only after the new one is in place.
        match level {
            FallbackLevel::Tcx => detach_clsact(uplink.ifindex),
            FallbackLevel::Clsact | FallbackLevel::Nft | FallbackLevel::Lifetime => {
                unpin_links(&directory).map_err(KernelError::Detach)?
            }
        }
        Ok(gate)
    }

    fn adopt(object: &mut Ebpf) -> Result<Self, KernelError> {
        let mut take =
            |name: &str| object.take_map(name).ok_or_else(|| KernelError::NotInObject(name.into()));
        let [slots, expiries, ports, host_addresses] =
            [take(SLOTS)?, take(EXPIRIES)?, take(PORTS)?, take(HOMES)?];
        let slots: HashMap<_, Key, u32> = slots.try_into()?;
        let expiries = expiries.try_into()?;
        let ports = ports.try_into()?;
        let host_addresses = Some(HostAddresses::adopt(host_addresses.try_into()?));
        let mut table = BTreeMap::new();
        for entry in slots.iter() {
            let (key, slot) = entry?;
            table.insert(Ipv6Addr::from(key).to_canonical(), slot);
        }
        Ok(Self { slots, expiries, ports, host_addresses, table })
    }

    pub(super) fn watch(&mut self, address: IpAddr) -> Result<(), GateError> {
        if self.table.contains_key(&address) {
            return Ok(());
        }
        let slot = self.free_slot().ok_or(GateError::Full)?;
        let refused = |source| GateError::Map { doing: "gate", address, source };
        self.expiries.set(slot, &0, 0).map_err(refused)?;
        self.slots.insert(&key(address), &slot, 0).map_err(refused)?;
        self.table.insert(address, slot);
        Ok(())
    }

    /// Makes exactly these ports open and close with `address`.
    pub(super) fn bind(&mut self, address: IpAddr, ports: &[u16]) -> Result<(), GateError> {
        let slot = *self.table.get(&address).ok_or(GateError::NotWatched(address))?;
        let refused = |source| GateError::Map { doing: "gate the ports of", address, source };
        let wanted: Vec<u32> = ports.iter().map(|port| u32::from(port.to_be())).collect();
        let entries: Vec<(u32, u32)> = self.ports.iter().flatten().collect();
        for port in &wanted {
            if !entries.contains(&(*port, slot)) {
                self.ports.insert(port, &slot, 0).map_err(refused)?;
            }
        }
        for (port, _) in entries.iter().filter(|(port, at)| *at == slot && !wanted.contains(port)) {
            self.ports.remove(port).map_err(refused)?;
        }
        Ok(())
    }

    pub(super) const fn take_host_addresses(&mut self) -> Option<HostAddresses> {
        self.host_addresses.take()
    }

    pub(super) fn set(&mut self, address: IpAddr, until: Instant) -> Result<(), GateError> {
        let slot = *self.table.get(&address).ok_or(GateError::NotWatched(address))?;
        self.expiries.set(slot, &until.as_ns(), 0).map_err(|source| GateError::Map {
            doing: "set the expiry of",
            address,
            source,
        })
    }

    pub(super) fn forget(&mut self, address: IpAddr) -> Result<(), GateError> {
        if !self.table.contains_key(&address) {
            return Ok(());
        }
        self.bind(address, &[])?;
        self.slots.remove(&key(address)).map_err(|source| GateError::Map {
            doing: "forget",
            address,
            source,
        })?;
        self.table.remove(&address);
        Ok(())
    }

    pub(super) fn watched(&self) -> Vec<(IpAddr, Option<Instant>)> {
        let until = |slot: &u32| self.expiries.get(slot, 0).ok().map(Instant::from_ns);
        self.table.iter().map(|(address, slot)| (*address, until(slot))).collect()
    }

    /// Takes attachments and maps of `instance` on one interface out of the kernel.
    pub(super) fn remove(instance: &str, ifindex: u32) -> Result<(), KernelError> {
        detach_clsact(ifindex);
        let directory = bpffs::path(instance, ifindex);
        if !directory.exists() {
            return Ok(());
        }
        // The kernel detaches an unpinned link asynchronously. Empty the map so that it blocks nothing
        // meanwhile.
        if let Err(why) = empty(&map_path(&directory, SLOTS)) {
            tracing::debug!(%why, "no addresses to take out of the gate");
        }
        unpin_links(&directory)
            .and_then(|()| MAPS.iter().try_for_each(|map| bpffs::unpin(&map_path(&directory, map))))
            .and_then(|()| std::fs::remove_dir(&directory))
            .map_err(|source| KernelError::Unpin { directory: directory.clone(), source })
    }

    fn free_slot(&self) -> Option<u32> {
        let slots_max = u32::try_from(ADDRESSES_MAX).expect("a small constant");
        (0..slots_max).find(|slot| !self.table.values().any(|taken| taken == slot))
    }
}

impl fmt::Debug for BpfGate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BpfGate").field("table", &self.table).finish_non_exhaustive()
    }
}

/// Loads one program and attaches it, in place of its predecessor if there is one.
fn attach(
    object: &mut Ebpf,
    directory: &Path,
    ifindex: u32,
    level: FallbackLevel,
    side: TcAttachType,
    name: &str,
) -> Result<(), KernelError> {
    let program = object.program_mut(name).ok_or_else(|| KernelError::NotInObject(name.into()))?;
    let program: &mut SchedClassifier = program.try_into()?;
    program.load()?;
    match level {
        FallbackLevel::Tcx => attach_tcx(program, &directory.join(name), ifindex, side),
        FallbackLevel::Clsact | FallbackLevel::Nft | FallbackLevel::Lifetime => {
            attach_clsact(program, ifindex, side.into())
        }
    }
}

fn attach_tcx(
    program: &mut SchedClassifier,
    pin: &Path,
    ifindex: u32,
    side: TcAttachType,
) -> Result<(), KernelError> {
    if let Ok(pinned) = PinnedLink::from_pin(pin) {
        let link: SchedClassifierLink = FdLink::from(pinned).try_into()?;
        if program.attach_to_link(link).is_ok() {
            return Ok(());
        }
        // The interface that it was attached to is gone, and the link with it.
        bpffs::unpin(pin)?;
    }
    let id = program.attach(ifindex, TcAttach::Tcx { attach_type: side, order: LinkOrder::first() })?;
    let link = program.take_link(id)?;
    let link: FdLink = link.try_into()?;
    link.pin(pin).map(drop).map_err(Into::into)
}

fn attach_clsact(program: &mut SchedClassifier, ifindex: u32, parent: TcHandle) -> Result<(), KernelError> {
    // The qdisc may already exist. Any other failure also makes attaching fail.
    let _ = tc::qdisc_add_clsact(ifindex);
    let replaced = SchedClassifierLink::attached(ifindex, parent, PRIORITY, HANDLE, None)
        .map_err(KernelError::from)
        .and_then(|link| Ok(program.attach_to_link(link)?));
    let id = match replaced {
        Ok(id) => id,
        Err(_) => {
            let options = NlOptions { priority: PRIORITY, handle: HANDLE, classid: None };
            program.attach(ifindex, TcAttach::Netlink { parent, options })?
        }
    };
    // Dropping the link would detach the filter, which has to outlive this process. It owns no memory.
    std::mem::forget(program.take_link(id)?);
    Ok(())
}

/// Whether an earlier run's gate is attached but has no reachable pin.
fn has_orphans(config: &GateConfig, uplink: &str, directory: &Path) -> bool {
    let recorded_ids = recorded_ids(config);
    let found = SIDES.into_iter().any(|(side, name)| {
        let ours = attached(config, side).into_iter().filter(|id| recorded_ids.contains(id));
        ours.count() > usize::from(directory.join(name).exists())
    });
    if found {
        tracing::warn!(
            uplink,
            "a BPF program of an earlier agent is still attached. It has no effect, and is gone after a reboot"
        );
    }
    found
}

/// The recorded IDs of gate programs.
fn recorded_ids(config: &GateConfig) -> Vec<u32> {
    let text = config.notes.as_ref().and_then(|notes| fs::read_to_string(notes).ok()).unwrap_or_default();
    text.split_whitespace().filter_map(|id| id.parse().ok()).collect()
}

fn attached(config: &GateConfig, side: TcAttachType) -> Vec<u32> {
    let hook = if matches!(side, TcAttachType::Ingress) { TCX_INGRESS } else { TCX_EGRESS };
    attached_programs(config.uplink_ifindex, hook).unwrap_or_default()
}

/// Records the IDs of the new programs, and of earlier ones that are still attached.
fn record_ids(config: &GateConfig, object: &Ebpf) -> io::Result<()> {
    let Some(notes) = &config.notes else { return Ok(()) };
    let mut ids = recorded_ids(config);
    for (_, name) in SIDES {
        let program = object.program(name).map(|program| program.info().map(|info| info.id()));
        ids.extend(program.transpose().map_err(io::Error::other)?);
    }
    let attached: Vec<u32> = SIDES.into_iter().flat_map(|(side, _)| attached(config, side)).collect();
    let lines = ids.iter().filter(|id| attached.contains(id)).map(|id| format!("{id}\n"));
    fs::write(notes, lines.collect::<String>())
}

/// Removes our filters, if any. aya does not distinguish "not found" from "refused".
fn detach_clsact(ifindex: u32) {
    for (side, name) in SIDES {
        if let Err(error) = tc::qdisc_detach_program(ifindex, side.into(), name) {
            tracing::debug!(ifindex, %error, "no clsact gate detached");
        }
    }
}

fn unpin_links(directory: &Path) -> io::Result<()> {
    SIDES.iter().try_for_each(|(_, name)| bpffs::unpin(&directory.join(name)))
}

fn empty(slots: &Path) -> Result<(), KernelError> {
    let map = MapData::from_pin(slots).and_then(Map::from_map_data)?;
    let mut slots: HashMap<_, Key, u32> = map.try_into()?;
    let keys: Vec<Key> = slots.keys().flatten().collect();
    keys.iter().try_for_each(|key| slots.remove(key)).map_err(Into::into)
}

fn map_path(directory: &Path, map: &str) -> PathBuf {
    directory.join(format!("{map}_v{LAYOUT}"))
}
