//! Pings to an outside monitor, whose alarm is their absence. That is the only alarm that survives the loss of all servers.
//!
//! **Invariant.** A ping is sent only while every endpoint is served, with healthy services and working pages.

use crate::id::{Name, NodeId};
use crate::limits::NOTIFY_MAX;
use crate::report::Report;
use crate::site::Site;
use crate::site::values::Secret;
use alloc::{format, string::String};
use core::ops::RangeInclusive;
use serde::{Deserialize, Serialize};

pub const EVERY_MS: RangeInclusive<u32> = 5_000..=3_600_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Secret, because whoever has it can hide an outage.
    pub url: Secret,
    pub every_ms: u32,
}

/// The server that should ping now: the holder of the first endpoint, if the site works by these fresh reports.
#[must_use]
pub fn sender(site: &Site, reports: &[&Report]) -> Option<NodeId> {
    let working_holder = |name: &Name| {
        reports.iter().find(|report| report.serves_visitors(site, name)).map(|report| report.from)
    };
    let first = working_holder(site.endpoints.keys().next()?)?;
    site.endpoints.keys().all(|name| working_holder(name).is_some()).then_some(first)
}

pub(crate) fn check(site: &Site, report_error: &mut impl FnMut(String, String)) {
    if site.heartbeats.len() > NOTIFY_MAX {
        report_error("notify".into(), format!("{} monitors; at most {NOTIFY_MAX}", site.heartbeats.len()));
    }
    for (name, heartbeat) in &site.heartbeats {
        let mut complain = |key: &str, text: String| report_error(format!("notify.{name}.{key}"), text);
        super::spec::check_url(&heartbeat.url, "ping", &mut complain);
        if !EVERY_MS.contains(&heartbeat.every_ms) {
            complain("every", "choose a time from 5s to 1h".into());
        }
    }
}
