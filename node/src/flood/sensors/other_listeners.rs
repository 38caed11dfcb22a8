//! Counts the handshakes that this host's TCP never sees: those of its containers and of the SYN proxy.
//!
//! A container is a network namespace whose gateway is this host. Finding one takes a look at every process, so
//! nothing is read unless enough SYNs arrive for a flood.
//!
//! **Invariant.** Only counters of inbound handshakes are added, so no container can get its host throttled this way.
//! A container's first reading counts nothing.

use super::syn_counter_tcp::{self, KernelCounters, Totals};
use crate::flood::syn_proxy;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use stead_proto::telemetry::{KernelTcp, Sample};
use stead_proto::time::{Instant, Span};

/// Half of what raises the inbound alarm.
const SYNS_PER_S_MIN: u64 = 50;
/// How long counting continues after the last such tick, and how often containers are searched for meanwhile.
const SEARCH_EVERY: Span = Span::from_ms(5_000);
const CONTAINERS_MAX: usize = 64;

/// The inode of a network namespace.
type Namespace = u64;

#[derive(Debug, Default)]
pub(super) struct OtherListeners {
    counts_until: Instant,
    search_at: Instant,
    /// The `/proc` directory of one process in each container.
    containers: BTreeMap<Namespace, PathBuf>,
    last: BTreeMap<Namespace, Totals>,
    proxy_last: Option<syn_proxy::Counts>,
}

impl OtherListeners {
    /// Adds their handshakes since the last call to the host's own.
    pub(super) fn add_to(&mut self, sample: &mut Sample, now: Instant) {
        let syns = sample.inbound_syn.or(sample.uplink.map(|uplink| uplink.received)).unwrap_or(0);
        if syns.saturating_mul(1_000) > SYNS_PER_S_MIN * sample.elapsed.as_ms() {
            self.counts_until = now.after(SEARCH_EVERY);
        }
        let Some(kernel) = sample.kernel.as_mut().filter(|_| now < self.counts_until) else {
            *self = Self::default();
            return;
        };
        if now >= self.search_at {
            (self.containers, self.search_at) = (containers(), now.after(SEARCH_EVERY));
        }
        self.add_containers(kernel);
        self.add_proxy(kernel);
    }

    fn add_containers(&mut self, kernel: &mut KernelTcp) {
        let before = std::mem::take(&mut self.last);
        for (namespace, process) in &self.containers {
            let totals = KernelCounters::of(process).and_then(|mut counters| counters.read());
            // The process may have ended, and another one may have its id.
            let Some(totals) = totals.ok().filter(|_| namespace_of(process) == Some(*namespace)) else {
                continue;
            };
            self.last.insert(*namespace, totals);
            let Some(before) = before.get(namespace) else { continue };
            let counted = syn_counter_tcp::since(&totals, before, 0);
            kernel.queue_full_cookies += counted.queue_full_cookies;
            kernel.queue_full_drops += counted.queue_full_drops;
            kernel.cookies_sent += counted.cookies_sent;
            kernel.cookies_received += counted.cookies_received;
        }
    }

    /// The proxy answers every SYN with a cookie, like a listener whose queue is full.
    fn add_proxy(&mut self, kernel: &mut KernelTcp) {
        let counts = syn_proxy::counts();
        let Some((now, before)) = counts.zip(std::mem::replace(&mut self.proxy_last, counts)) else { return };
        let [syns, handshakes] =
            super::difference(&[now.syns, now.handshakes], &[before.syns, before.handshakes]);
        kernel.queue_full_cookies += syns;
        kernel.cookies_sent += syns;
        kernel.cookies_received += handshakes;
    }
}

fn containers() -> BTreeMap<Namespace, PathBuf> {
    let own_addresses = crate::vip::own_addresses().unwrap_or_default();
    let mut seen: BTreeSet<Namespace> = namespace_of(Path::new("/proc/thread-self")).into_iter().collect();
    let container = |entry: fs::DirEntry| {
        entry.file_name().to_str()?.parse::<u32>().ok()?;
        let process = entry.path();
        let namespace = namespace_of(&process).filter(|namespace| seen.insert(*namespace))?;
        let routes = fs::read_to_string(process.join("net/route")).ok()?;
        gateways(&routes).any(|gateway| own_addresses.contains(&gateway)).then_some((namespace, process))
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(container).take(CONTAINERS_MAX).collect()
}

fn namespace_of(process: &Path) -> Option<Namespace> {
    fs::metadata(process.join("ns/net")).map(|file| file.ino()).ok()
}

/// The third column of `/proc/net/route`: an address in memory order, printed as a hexadecimal number.
fn gateways(routes: &str) -> impl Iterator<Item = IpAddr> {
    let gateway = |line: &str| u32::from_str_radix(line.split_ascii_whitespace().nth(2)?, 16).ok();
    routes.lines().filter_map(gateway).map(|number| Ipv4Addr::from(number.to_ne_bytes()).into())
}
