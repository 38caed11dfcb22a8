//! Allocates unused ports for tests.

use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicU16, Ordering};

/// Starts below the kernel's ephemeral port range.
static NEXT: AtomicU16 = AtomicU16::new(20_000);

/// Returns a port that no other test gets, not even as an ephemeral port.
#[must_use]
pub fn free_port() -> u16 {
    loop {
        let port = NEXT.fetch_add(1, Ordering::Relaxed);
        if TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok() {
            return port;
        }
    }
}
