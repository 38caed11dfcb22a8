//! The firewall of each server: its rules, their trial, and bans for failed logins.

pub mod bans;
pub(crate) mod observed;
pub(crate) mod planner;
pub mod spec;
mod state;

use crate::features::firewall::spec::Firewall;
use crate::site::guard::Prefix;
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Rules that apply for a short time, before they may become part of the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirewallTrial {
    pub firewall: Firewall,
    /// Counted by each server's kernel, from when it got the rules.
    pub lasts_ms: u32,
}

/// What a node reports about its firewall.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirewallSeen {
    /// The log index of the trial that is in force.
    pub trial: Option<u64>,
    /// Why the kernel does not have the rules.
    pub problem: Option<String>,
    /// Whether another program changed the rules within the last minute.
    pub was_restored: bool,
    /// Failed SSH logins within [`bans::COUNTED_FOR`], by source.
    pub failed_logins: Vec<(Prefix, u16)>,
    /// How many sources are banned.
    pub banned: u32,
}
