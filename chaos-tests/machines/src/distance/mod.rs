//! Delays the packets between servers. Not every kernel has netem, so the router sends them through this process.

mod sys;

use crate::host::{bash, output_of};
use anyhow::Context as _;
use std::io::{Read as _, Write as _};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

const DEVICE: &str = "far";
const PACKETS_MAX: usize = 8_192;
const PACKET_BYTES_MAX: usize = 1_500;

/// The laptop stays near all servers, so that a visitor's times show only what those add.
const ROUTE: &str = r#"
    sysctl -qw net.ipv4.conf.{all,$DEVICE}.rp_filter=0 net.ipv4.conf.{all,$DEVICE}.send_redirects=0
    ip link set "$DEVICE" txqueuelen 8192 up
    ip -4 rule add priority 10 to 10.90.1.0/24 lookup main
    ip -6 rule add priority 10 to fd90:1::/64 lookup main
    for family in -4 -6; do
        for near in lo p1 "$DEVICE"; do ip $family rule add priority 10 iif "$near" lookup main; done
        ip $family route add default dev "$DEVICE" table 100
        ip $family rule add priority 20 lookup 100
    done"#;

/// Lasts until the scenario ends.
pub(crate) fn put_servers_apart(round_trip: Duration) -> anyhow::Result<()> {
    let mut entrance = sys::open_tun(DEVICE).context("cannot make a TUN device")?;
    let mut exit = entrance.try_clone()?;
    let (sender, under_way) = mpsc::sync_channel(PACKETS_MAX);
    output_of(bash(ROUTE).env("DEVICE", DEVICE))?;
    // Like any link, it drops what it cannot carry.
    thread::spawn(move || {
        let mut buffer = [0; PACKET_BYTES_MAX];
        while let Ok(length) = entrance.read(&mut buffer) {
            let packet = buffer.get(..length).unwrap_or_default().to_vec();
            let _ = sender.try_send((Instant::now() + round_trip / 2, packet));
        }
    });
    thread::spawn(move || {
        for (due, packet) in under_way {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let _ = exit.write_all(&packet);
        }
    });
    Ok(())
}
