//! A host on the same Ethernet takes the address of a server that is down. Needs root.
//!
//! The test takes minutes. It has its own module, which sorts first, so that it runs in parallel with all the
//! others.
#![allow(clippy::panic, reason = "a test fails by panicking")]

use stead_deploy::lab::LabHost;
use stead_lab::adversary::{address_hijack, break_in};
use stead_test_attribute::needs;

use super::hostile::night;

/// Takes four minutes, most of them waiting.
#[needs(release_tier, root, "nft", "sshd", "ssh-keygen")]
#[test]
fn taking_the_address_of_a_server_that_is_down_does_not_get_it_isolated() {
    night(3, |night| {
        let stage = night.stage();
        let _servers = break_in::Servers::start(stage).unwrap_or_else(|error| panic!("{error:#}"));
        // One switch port is left for a host outside the mesh.
        address_hijack::hijack_address(stage, LabHost::Node(3)).unwrap_or_else(|error| panic!("{error:#}"));
    });
}
