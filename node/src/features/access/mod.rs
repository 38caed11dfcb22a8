//! Tells the core on which public TCP ports this server listens.
//!
//! Netlink shows a change cheaply. Only then are the programs looked up, which reads the descriptors of all processes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use stead_proto::mesh::Observation;
use stead_proto::report::inspection::Listener;

use crate::features::Context;
use crate::host::inspection::listeners;
use crate::kernel::sock_diag::Diag;

/// A listener counts once it is seen twice, which those of an FTP transfer or of certbot rarely are.
const LOOK_EVERY: Duration = Duration::from_secs(10);
const PROGRAM_BYTES_MAX: usize = 32;
/// To `sock_diag`, this port means all.
const ALL_PORTS: u16 = 0;

pub(crate) async fn run(context: Context) {
    let (mut before, mut reported): (Option<BTreeSet<SocketAddr>>, _) = (None, None);
    loop {
        if let Ok(found) = Diag::open().and_then(|mut diag| diag.listeners(ALL_PORTS)) {
            let found = found.iter().map(|entry| entry.flow.local);
            let now: BTreeSet<SocketAddr> =
                found.filter(|at| !at.ip().to_canonical().is_loopback()).collect();
            let lasting = before.as_ref().map_or_else(|| now.clone(), |before| before & &now);
            before = Some(now);
            if reported.as_ref() != Some(&lasting) {
                let ports = lasting.iter().map(SocketAddr::port).collect();
                reported = Some(lasting);
                let named = tokio::task::spawn_blocking(move || programs(&ports)).await;
                context.publish(Observation::Listening(named.expect("a listing does not panic"))).await;
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Those of `ports` that are public and not stead's own, with their programs. Databases and admin pages come first, because
/// only the first few are checked.
fn programs(ports: &BTreeSet<u16>) -> Vec<(u16, String)> {
    if ports.is_empty() {
        return Vec::new();
    }
    let own = std::env::current_exe().unwrap_or_default().to_string_lossy().into_owned();
    // The kernel appends this to the path of a program that an upgrade has replaced.
    let is_own = |listener: &Listener| {
        listener.program.trim_end_matches(" (deleted)") == own.trim_end_matches(" (deleted)")
    };
    let found = listeners().into_iter();
    let found = found.filter(|listener| {
        !listener.is_udp && listener.is_public() && ports.contains(&listener.at.port()) && !is_own(listener)
    });
    let by_port: BTreeMap<u16, Listener> = found.map(|listener| (listener.at.port(), listener)).collect();
    let mut found = Vec::from_iter(by_port.into_values());
    found.sort_by_key(|listener| listener.private_service().is_none());
    let named = |listener: &Listener| {
        let name = Some(listener.command()).filter(|name| !name.is_empty()).unwrap_or("an unknown program");
        (listener.at.port(), name.split_at(name.floor_char_boundary(PROGRAM_BYTES_MAX)).0.to_owned())
    };
    found.iter().map(named).collect()
}
