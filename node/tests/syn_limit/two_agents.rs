//! Two agents on one uplink.

use super::{PACE, SECONDS, TRICKLE_MAX, Way, flood, on_a_wire, open, sh};
use std::{
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixListener},
    },
    thread,
    time::{Duration, Instant},
};
use stead_node::flood::syn_limit::{
    limiter::{Counters, Found, SynLimit, SynLimitError},
    rules::FallbackLevel,
};
use stead_proto::guard::{GuardPolicy, Rate};
use stead_test_attribute::needs;

const ALL: u64 = (PACE * SECONDS) as u64;

#[needs(namespaces, "ip", "nft")]
#[test]
fn a_second_agent_leaves_the_limit_to_the_first_and_takes_over_when_that_ends() {
    on_a_wire(|peer, index| {
        let policy = GuardPolicy { licence_ms: 30_000, ..GuardPolicy::default() };
        let mut first = open(index, policy.clone());
        first.renew().unwrap();
        // The second agent belongs to another mesh, with another policy.
        let narrow = GuardPolicy { limit: Rate { per_second: 5, burst: 5 }, ..policy };
        let (mut second, fallback_reasons) = SynLimit::open("up0", index, narrow).unwrap();
        assert_eq!(second.level(), FallbackLevel::None);
        let [why] = &fallback_reasons[..] else { panic!("{fallback_reasons:?}") };
        println!("SHORTFALL {why}");
        assert!(why.contains(&format!("process {}", std::process::id())), "{why}");

        // The second agent cannot change the first one's rules or dead-man timer.
        second.renew().unwrap();
        assert!(matches!(second.throttle(), Err(SynLimitError::Waiting(_))));
        assert!(!second.is_throttled(), "a failed throttle is not reported as active");
        assert_eq!((first.verify().unwrap(), second.verify().unwrap()), (Found::Intact, Found::Intact));
        let passed = peer.count(|| flood(Way::Raw, index));
        assert!(passed >= ALL * 9 / 10, "{passed} passed under the first agent's timer");
        first.throttle().unwrap();
        assert_eq!((second.verify().unwrap(), first.verify().unwrap()), (Found::Intact, Found::Intact));
        let cut = peer.count(|| flood(Way::Raw, index));
        assert!((1..=TRICKLE_MAX).contains(&cut), "{cut} passed a throttle beside a second agent");
        assert!(first.counters().unwrap().dropped > 0);

        // The first one ends: the second takes its place, with the throttle and with its own policy.
        drop(first);
        let end = Instant::now() + Duration::from_secs(5);
        while second.level() == FallbackLevel::None {
            assert_eq!(second.verify().unwrap(), Found::Intact, "no tampering");
            assert!(Instant::now() < end, "the second agent does not take over");
        }
        assert_eq!(second.level(), FallbackLevel::NetdevEgress);
        assert!(second.is_throttled());
        assert_eq!(second.counters().unwrap(), Counters::default(), "the first agent's counts are reset");
        assert!(sh(&format!("nft list table netdev stead_guard_{index}")).contains("limit rate 5/second"));
        second.lift().unwrap();
        assert_eq!(second.verify().unwrap(), Found::Intact);
        second.close().unwrap();
        assert_eq!(sh("nft list tables").trim(), "");
    });
}

#[needs(namespaces, "ip", "nft")]
#[test]
fn a_second_agent_that_ends_leaves_the_first_one_its_limit() {
    on_a_wire(|_, index| {
        let mut first = open(index, GuardPolicy::default());
        let (second, _) = SynLimit::open("up0", index, GuardPolicy::default()).unwrap();
        second.close().unwrap();
        assert_eq!(first.verify().unwrap(), Found::Intact);
        assert_eq!(sh("nft list tables").trim(), format!("table netdev stead_guard_{index}"));
        first.close().unwrap();
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn an_unprivileged_user_cannot_block_the_limit() {
    // An unprivileged user namespace has no second user.
    on_a_wire(|_, index| {
        const NOBODY: libc::uid_t = 65_534;
        let squatter = thread::spawn(move || {
            // SAFETY: the system call itself, unlike the function of the C library, changes this thread's user only.
            assert_eq!(unsafe { libc::syscall(libc::SYS_setresuid, NOBODY, NOBODY, NOBODY) }, 0);
            let name = SocketAddr::from_abstract_name(format!("stead_guard_{index}")).unwrap();
            UnixListener::bind_addr(&name).unwrap()
        });
        let _squatter = squatter.join().unwrap();
        open(index, GuardPolicy::default()).close().unwrap();
    });
}
