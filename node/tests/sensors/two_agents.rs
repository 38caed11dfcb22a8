//! Two agents' sensors on one uplink.

use super::{
    bench, collect,
    common::{Bench, wait_for},
    parts,
    senders::send_frames,
};
use std::process::{Child, Command};
use stead_node::flood::sensors::{Hook, Sensor, Sensors};
use stead_test_attribute::needs;

/// Each agent's BPF and nft counts for a hundred SYNs.
fn counts_by_agent(bench: &Bench, sensors: &mut [&mut Sensors]) -> Vec<(u64, u64)> {
    for sensors in &mut *sensors {
        sensors.read();
    }
    send_frames(bench.uplink.ifindex, false, |n| super::raw_syn(false, n).frame(), 100);
    let counted = |sensors: &mut &mut Sensors| {
        let counted = collect(sensors, |sum| parts(sum).0.syn.packet >= 100 && parts(sum).1 >= 100);
        (parts(&counted).0.syn.packet, parts(&counted).1)
    };
    sensors.iter_mut().map(counted).collect()
}

#[needs(root, "ip", "nft")]
#[test]
fn both_agents_sensors_see_everything_and_go_on_when_the_other_ends() {
    for first_ends in [true, false] {
        bench(move |bench| {
            let (mut first, missing) = Sensors::open("uplink");
            assert_eq!(missing, []);
            let (mut second, missing) = Sensors::open("uplink");
            assert_eq!(missing, []);
            assert_eq!(counts_by_agent(bench, &mut [&mut first, &mut second]), [(100, 100); 2]);
            let mut stays = if first_ends {
                drop(first);
                second
            } else {
                drop(second);
                first
            };
            // The stopped agent removed the shared counters. The other reports that and recreates them.
            let mut missed = Vec::new();
            wait_for("the other's sensors to see everything again", || {
                let counted = stays.read();
                assert!(counted.egress.is_some(), "each has its own program");
                missed.extend(stays.missing().iter().map(|missing| missing.sensor));
                !missed.is_empty() && stays.missing().is_empty()
            });
            assert!(missed.iter().all(|sensor| *sensor == Sensor::Netdev), "{missed:?}");
            assert_eq!(counts_by_agent(bench, &mut [&mut stays]), [(100, 100)]);
        });
    }
}

#[needs(root, "ip", "nft")]
#[test]
fn with_clsact_the_second_agent_waits_for_the_first() {
    bench(|bench| {
        let (mut first, missing) = Sensors::open_at("uplink", Hook::Clsact);
        assert_eq!(missing, []);
        let (mut second, missing) = Sensors::open_at("uplink", Hook::Clsact);
        let [taken] = &missing[..] else { panic!("{missing:?}") };
        println!("MISSING {taken}");
        assert_eq!(taken.sensor, Sensor::Egress);
        assert!(taken.why.contains(&format!("process {}", std::process::id())), "{taken}");
        assert_eq!((second.hook(), second.read().egress), (None, None), "not zero");
        assert_eq!(counts_by_agent(bench, &mut [&mut first]), [(100, 100)]);

        // When the first agent stops, the filter is free.
        drop(first);
        wait_for("the second to take the place", || {
            second.read();
            second.missing().is_empty()
        });
        assert_eq!(second.hook(), Some(Hook::Clsact));
        assert_eq!(counts_by_agent(bench, &mut [&mut second]), [(100, 100)]);
        drop(second);
        assert_eq!(super::tampering::run("tc filter show dev uplink egress"), "", "nothing is left");
    });
}

/// Kills and collects its process, also on panic.
struct Reaped(Child);

impl Drop for Reaped {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[needs(root, "ip", "nft")]
#[test]
fn the_filter_of_a_killed_agent_is_replaced() {
    // The test starts itself again, as the agent that it kills.
    if std::env::var_os("STEAD_TEST_WATCHES").is_some() {
        let _sensors = Sensors::open_at("uplink", Hook::Clsact);
        loop {
            std::thread::park();
        }
    }
    bench(|bench| {
        let filters = || super::tampering::run("tc filter show dev uplink egress");
        let helper = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "two_agents::the_filter_of_a_killed_agent_is_replaced"])
            .env("STEAD_TEST_WATCHES", "1")
            .spawn();
        let helper = Reaped(helper.unwrap());
        wait_for("the helper's filter", || filters().contains("sensor_egress"));
        drop(helper);
        assert!(filters().contains("sensor_egress"), "a killed agent cannot clean up");
        let (mut sensors, missing) = Sensors::open_at("uplink", Hook::Clsact);
        assert_eq!((missing.as_slice(), sensors.hook()), (&[][..], Some(Hook::Clsact)));
        assert_eq!(counts_by_agent(bench, &mut [&mut sensors]), [(100, 100)]);
        drop(sensors);
        assert_eq!(filters(), "", "nothing is left");
    });
}
