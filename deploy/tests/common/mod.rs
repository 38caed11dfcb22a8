//! Shared fixtures of the lab tests. Each test binary uses only some.
#![allow(dead_code, unreachable_pub, clippy::unwrap_used, clippy::panic)]

use futures_util::TryStreamExt;
use rtnetlink::{LinkUnspec, LinkVeth};
use std::net::{IpAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, thread};
use stead_deploy::lab::namespace::Namespace;
use stead_deploy::lab::process::Process;
use stead_deploy::lab::{Lab, LabHost};

/// The program that the tests start inside the lab.
pub const CHILD: &str = env!("CARGO_BIN_EXE_lab-child");

/// The tests measure time, so they must not run in parallel.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Runs a test's body while no other runs.
pub fn in_lab(body: impl FnOnce()) {
    let _alone = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    body();
}

/// Waits until `done`, at most `seconds`.
pub fn eventually(what: &str, seconds: u64, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    while !done() {
        assert!(Instant::now() < deadline, "timed out after {seconds} s waiting for: {what}");
        thread::sleep(Duration::from_millis(2));
    }
}

/// Binds a UDP socket on a host.
pub fn udp(lab: &Lab, place: LabHost, ip: IpAddr) -> UdpSocket {
    let socket = lab.namespace(place).unwrap().run(|| UdpSocket::bind((ip, 7_000))).unwrap().unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(150))).unwrap();
    socket
}

/// Whether a datagram sent now from one socket arrives at the other.
pub fn passes(from: &UdpSocket, to: &UdpSocket) -> bool {
    thread_local!(static COUNT: std::cell::Cell<u64> = const { std::cell::Cell::new(0) });
    let number = COUNT.replace(COUNT.get() + 1);
    let word = number.to_ne_bytes();
    // Sending fails if the link is down or the neighbour is unreachable.
    if from.send_to(&word, to.local_addr().unwrap()).is_err() {
        return false;
    }
    let mut buffer = [0; 8];
    while to.recv(&mut buffer).is_ok() {
        if buffer == word {
            return true;
        }
    }
    false
}

/// Starts a site on port 80 of a node and waits until it listens. It hangs while the file `hang-NODE` exists.
pub fn site(lab: &Lab, node: u8, directory: &tempfile::TempDir) -> Process {
    let hang = directory.path().join(format!("hang-{node}"));
    let (name, hang) = (format!("web-{node}"), hang.to_str().unwrap().to_owned());
    let log = directory.path().join(format!("site-{node}.log"));
    let namespace = lab.namespace(LabHost::Node(node)).unwrap();
    let mut site = Process::start(namespace, &[CHILD, "serve", "80", &name, &hang], &[], &log).unwrap();
    eventually("the site listens", 5, || {
        assert!(site.is_running().unwrap(), "{}", site.log_tail());
        // 00000000:0050 in state LISTEN, or the same over IPv6.
        let sockets =
            |file: &str| fs::read_to_string(format!("/proc/{}/net/{file}", site.pid())).unwrap_or_default();
        [sockets("tcp"), sockets("tcp6")].iter().any(|text| text.contains(":0050 "))
    });
    site
}

/// A veth pair from a private namespace into the watched one. It disappears exactly when the kernel removes
/// the watched namespace.
pub struct Canary(Namespace);

impl Canary {
    pub fn in_namespace(watched: &Namespace) -> Self {
        let own = Namespace::create().unwrap();
        own.run(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let (connection, handle, _) = rtnetlink::new_connection().unwrap();
                tokio::spawn(connection);
                handle.link().add(LinkVeth::new("canary", "far").build()).execute().await.unwrap();
                let mut far = handle.link().dump().match_name("far").execute();
                let index = far.try_next().await.unwrap().unwrap().header.index;
                let moved = LinkUnspec::new_with_ifindex(index).setns_by_fd(watched.as_raw_fd()).build();
                handle.link().set(moved).execute().await.unwrap();
            });
        })
        .unwrap();
        let canary = Self(own);
        assert!(canary.exists(), "the veth pair to the watched namespace must exist");
        canary
    }

    pub fn exists(&self) -> bool {
        let devices = self.0.run(|| fs::read_to_string("/proc/thread-self/net/dev").unwrap()).unwrap();
        devices.contains("canary:")
    }
}

/// Whether the process exists and is not a zombie.
pub fn is_alive(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}
