//! `patience`, `start` and `home` in `[endpoint.NAME]`.

use crate::id::Name;
use crate::site::Site;
use alloc::{format, string::String};
use core::ops::RangeInclusive;
use serde::{Deserialize, Serialize};

pub const PATIENCE_MS: RangeInclusive<u32> = 1_000..=300_000;
pub const HOME_AFTER_MS: RangeInclusive<u32> = 10_000..=86_400_000;
pub const HOME_AFTER_MS_DEFAULT: u32 = 600_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// `None` if a fault moves the endpoint at once.
    pub patience: Option<Patience>,
    /// Whether the holder leaves a job alone that somebody has stopped.
    pub starts_once: bool,
    pub home: Option<Home>,
}

/// How long a holder waits for a fault to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Patience {
    /// About as long as a move takes.
    Auto,
    Ms(u32),
}

/// The server to which the endpoint returns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    pub server: Name,
    /// For how long it must have been well.
    pub after_ms: u32,
}

impl Site {
    #[must_use]
    pub fn starts_once(&self, endpoint: &Name) -> bool {
        self.placement.get(endpoint).is_some_and(|placement| placement.starts_once)
    }

    #[must_use]
    pub fn home_of(&self, endpoint: &Name) -> Option<&Home> {
        self.placement.get(endpoint)?.home.as_ref()
    }
}

pub(crate) fn check(site: &Site, report_error: &mut impl FnMut(String, String)) {
    for (name, Placement { patience, home, .. }) in &site.placement {
        let mut complain =
            |key: &str, text: &str| report_error(format!("endpoint.{name}.{key}"), text.into());
        match site.endpoints.get(name) {
            None => complain("patience", "there is no such endpoint"),
            Some(spec) if spec.is_served_by_all() && patience.is_some() => {
                complain("patience", "all servers serve, so a move costs nothing; remove this key");
            }
            Some(_) => {}
        }
        if matches!(patience, Some(Patience::Ms(ms)) if !PATIENCE_MS.contains(ms)) {
            complain("patience", "write \"auto\", or a time from 1 s to 5 min");
        }
        if home.as_ref().is_some_and(|home| !HOME_AFTER_MS.contains(&home.after_ms)) {
            complain("home_after", "write a time from 10 s to a day");
        }
    }
}
