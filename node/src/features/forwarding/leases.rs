//! The expiry of each port's lease, in a file on tmpfs. Forwarded connections do not pass the gate, so the
//! forwarder checks this file before each write to the application.
//!
//! **Invariant.** The file closes a port no later than the gate does, without any message to the forwarder.
//! Each expiry is stored with its complement, so a missing or half-written one never counts.

use crate::kernel::gate::{GateError, PacketGate};
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use stead_proto::limits::LEASE_MAX;
use stead_proto::time::{Instant, Span};

const NAME: &str = "port-leases";
/// A read that overlaps a write is repeated.
const READS_MAX: usize = 3;

type Slot = [[u8; 8]; 2];

fn offset(port: u16) -> u64 {
    16 * u64::from(port)
}

#[derive(Debug)]
pub(super) struct Reader(File);

impl Reader {
    pub(super) fn open(run_dir: &Path) -> io::Result<Self> {
        File::open(run_dir.join(NAME)).map(Self)
    }

    /// The clock is read last, so that a pause in between closes the port.
    pub(super) fn holds(&self, port: u16) -> bool {
        let read = |_| {
            let mut slot = Slot::default();
            self.0.read_exact_at(slot.as_flattened_mut(), offset(port)).ok()?;
            let [until, complement] = slot.map(u64::from_ne_bytes);
            (until == !complement).then_some(Instant::from_ns(until))
        };
        let left = (0..READS_MAX).find_map(read).map(|until| until.since(crate::base::clock::now()));
        // A longer lease is from an earlier boot.
        left.is_some_and(|left| left > Span::ZERO && left <= LEASE_MAX)
    }
}

/// A gate that also writes its expiries to the file.
#[derive(Debug)]
pub(crate) struct MirroredGate<G> {
    gate: G,
    /// If it cannot be opened, no forwarder starts.
    file: Option<File>,
    ports: BTreeMap<IpAddr, Vec<u16>>,
}

impl<G> MirroredGate<G> {
    /// `ports` are those that `gate` has bound already.
    pub(crate) fn new(gate: G, ports: BTreeMap<IpAddr, Vec<u16>>, run_dir: &Path) -> Self {
        let file =
            OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(run_dir.join(NAME));
        Self { gate, file: file.ok(), ports }
    }

    fn mirror(&self, address: IpAddr, until: Instant) {
        self.ports.get(&address).into_iter().flatten().for_each(|port| self.write(*port, until));
    }

    fn write(&self, port: u16, until: Instant) {
        let slot: Slot = [until.as_ns(), !until.as_ns()].map(u64::to_ne_bytes);
        // On tmpfs, only the first write of a slot can fail. The port then stays closed.
        if let Some(Err(error)) =
            self.file.as_ref().map(|file| file.write_all_at(slot.as_flattened(), offset(port)))
        {
            tracing::debug!(%error, port, "cannot tell the forwarder of a lease");
        }
    }
}

impl<G: PacketGate> PacketGate for MirroredGate<G> {
    fn watch(&mut self, address: IpAddr) -> Result<(), GateError> {
        self.gate.watch(address)
    }

    fn bind(&mut self, address: IpAddr, ports: &[u16]) -> Result<(), GateError> {
        let before = self.ports.insert(address, ports.into()).unwrap_or_default();
        before.iter().filter(|port| !ports.contains(port)).for_each(|port| self.write(*port, Instant::ZERO));
        self.gate.bind(address, ports)
    }

    fn set(&mut self, address: IpAddr, until: Instant) -> Result<(), GateError> {
        self.gate.set(address, until).inspect(|()| self.mirror(address, until))
    }

    fn close(&mut self, address: IpAddr) -> Result<(), GateError> {
        self.mirror(address, Instant::ZERO);
        self.gate.close(address)
    }

    fn forget(&mut self, address: IpAddr) -> Result<(), GateError> {
        self.mirror(address, Instant::ZERO);
        self.ports.remove(&address);
        self.gate.forget(address)
    }

    fn watched(&self) -> Vec<IpAddr> {
        self.gate.watched()
    }

    fn slack(&self) -> Span {
        self.gate.slack()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::clock::now;

    #[test]
    fn only_a_whole_and_current_expiry_opens_its_port() {
        let directory = tempfile::tempdir().unwrap();
        let writer = MirroredGate::new((), BTreeMap::new(), directory.path());
        let reader = Reader::open(directory.path()).unwrap();
        writer.write(80, now().after(LEASE_MAX));
        assert_eq!([79, 80, 81].map(|port| reader.holds(port)), [false, true, false]);
        writer.file.as_ref().unwrap().write_all_at(&[0; 8], offset(80) + 8).unwrap();
        assert!(!reader.holds(80));
        for until in [now(), Instant::ZERO, now().after(LEASE_MAX.times(100))] {
            writer.write(80, until);
            assert!(!reader.holds(80), "{until:?}");
        }
    }
}
