//! The state of a systemd unit.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use tokio::process::Command;

use super::recent::{Freshness, Recent};
use crate::base::program;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// For journald, systemd has a link here from the start of each service to its end.
const LINKS: &str = "/run/systemd/units";

/// A part of `systemctl show`.
#[derive(Clone, Debug)]
pub(crate) struct Unit(String);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// It can appear without a start.
    File,
    Transient,
}

impl Unit {
    pub(crate) async fn of(name: &str, freshness: Freshness) -> io::Result<Self> {
        Self::look(name, freshness, Origin::File).await
    }

    /// For a service of `systemd-run`. systemd writes an error to its journal at each question about one that has ended.
    pub(crate) async fn of_transient(name: &str, freshness: Freshness) -> io::Result<Self> {
        Self::look(name, freshness, Origin::Transient).await
    }

    async fn look(name: &str, freshness: Freshness, origin: Origin) -> io::Result<Self> {
        static RECENT: Recent<(SystemTime, Option<PathBuf>), Unit> = Recent::new();
        let ask = async { show([name]).await.map(Self) };
        // Timers and sockets have no link.
        if freshness == Freshness::New || !name.ends_with(".service") {
            return ask.await;
        }
        let changed = Path::new(LINKS).metadata().and_then(|links| links.modified()).ok();
        let link = link_of(name);
        let stamp = changed.map(|changed| (changed, link.clone()));
        RECENT.get(name, stamp, ask, |unit| unit.changes_with(link.as_deref(), origin)).await
    }

    /// Asks about all of them at once.
    pub(crate) async fn is_any_running(names: &[&str]) -> io::Result<bool> {
        if names.is_empty() {
            return Ok(false);
        }
        Ok(show(names.iter().copied()).await?.split("\n\n").any(|part| Self(part.into()).is_running()))
    }

    /// A hint that costs no program. It is no proof either way.
    pub(crate) fn seems_to_run(service: &str) -> bool {
        link_of(service).is_some()
    }

    /// The word that `systemctl is-active` prints.
    pub(crate) fn state(&self) -> &str {
        self.property("ActiveState").unwrap_or("inactive")
    }

    /// Whether `systemctl is-active` succeeds.
    pub(crate) fn is_active(&self) -> bool {
        matches!(self.state(), "active" | "reloading" | "refreshing")
    }

    /// Also while it starts or stops.
    pub(crate) fn is_running(&self) -> bool {
        !matches!(self.state(), "inactive" | "failed")
    }

    pub(crate) fn is_missing(&self) -> bool {
        self.property("LoadState").is_some_and(|state| state != "loaded")
    }

    /// It tells one run from the next.
    pub(crate) fn invocation(&self) -> Option<&str> {
        self.property("InvocationID")
    }

    /// The service that a timer starts.
    pub(crate) fn triggers(&self) -> Option<&str> {
        self.property("Unit")
    }

    /// Whether it stays in its state until that link changes.
    fn changes_with(&self, link: Option<&Path>, origin: Origin) -> bool {
        match link {
            Some(_) => self.state() == "active" && self.invocation().map(Path::new) == link,
            None => !self.is_running() && (origin == Origin::Transient || !self.is_missing()),
        }
    }

    fn property(&self, key: &str) -> Option<&str> {
        let value = self.0.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        value.filter(|value| !value.is_empty())
    }
}

/// An empty line separates two units.
async fn show(names: impl IntoIterator<Item = &str>) -> io::Result<String> {
    let words = ["show", "--property=LoadState,ActiveState,InvocationID,Unit", "--"];
    program::output_of(Command::new("systemctl").args(words).args(names), ANSWER_WITHIN).await
}

fn link_of(service: &str) -> Option<PathBuf> {
    Path::new(LINKS).join(format!("invocation:{service}")).read_link().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_is_kept_only_if_the_link_would_show_its_end() {
        for (load, state, link, is_kept) in [
            ("loaded", "active", Some("1f"), true),
            ("loaded", "failed", None, true),
            ("loaded", "active", None, false),
            ("loaded", "active", Some("2e"), false),
            ("loaded", "activating", Some("1f"), false),
            ("not-found", "inactive", None, false),
        ] {
            let unit = Unit(format!("LoadState={load}\nActiveState={state}\nInvocationID=1f\n"));
            assert_eq!(unit.changes_with(link.map(Path::new), Origin::File), is_kept, "{unit:?} {link:?}");
        }
    }

    #[test]
    fn a_transient_service_stays_missing_until_its_link_appears() {
        let unit = Unit("LoadState=not-found\nActiveState=inactive\n".into());
        assert!(unit.changes_with(None, Origin::Transient));
        assert!(!unit.changes_with(Some(Path::new("1f")), Origin::Transient));
    }
}
