//! The state of a systemd unit.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustix::time::{ClockId, clock_gettime};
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

    #[cfg(test)]
    pub(crate) fn from_text(shown: &str) -> Self {
        Self(shown.into())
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

    /// The units after which it starts.
    pub(crate) fn predecessors(&self) -> impl Iterator<Item = &str> {
        self.property("After").unwrap_or_default().split_whitespace()
    }

    pub(crate) fn cgroup(&self) -> Option<&str> {
        self.property("ControlGroup")
    }

    /// Whether it has been told to stop, however that has gone. One that has never run looks the same.
    pub(crate) fn is_stopped_in_order(&self) -> bool {
        match self.state() {
            "inactive" => !self.has_ended_by_itself(),
            "deactivating" | "failed" => self.was_told_to_stop(),
            _ => false,
        }
    }

    /// systemd calls it a success if a program exits with 0, or gets SIGTERM from anybody. With any other result, only an order makes a
    /// unit inactive.
    fn has_ended_by_itself(&self) -> bool {
        let activated = self.microseconds("ActiveEnterTimestampMonotonic");
        let exited = self.microseconds("ExecMainExitTimestampMonotonic");
        let deactivated = self.microseconds("ActiveExitTimestampMonotonic");
        self.property("Result") == Some("success") && activated < exited && exited <= deactivated
    }

    /// After an order, a unit ceases to be active while its program still runs. After a crash, the program ends first.
    pub(crate) fn was_told_to_stop(&self) -> bool {
        let started = self.microseconds("ExecMainStartTimestampMonotonic");
        let exited = self.microseconds("ExecMainExitTimestampMonotonic");
        let deactivated = self.microseconds("ActiveExitTimestampMonotonic");
        let is_ended_by_systemd = matches!(self.property("Result"), Some("watchdog" | "oom-kill"));
        started < deactivated && (exited == 0 || deactivated < exited) && !is_ended_by_systemd
    }

    /// For how long it has not been active. `None` if it has not been so since the boot.
    pub(crate) fn deactivated_for(&self) -> Option<Duration> {
        let now: Duration = clock_gettime(ClockId::Monotonic).try_into().ok()?;
        let at = Some(self.microseconds("ActiveExitTimestampMonotonic")).filter(|at| *at > 0)?;
        Some(now.saturating_sub(Duration::from_micros(at)))
    }

    /// What went wrong at its last end, as a clause. Many programs report the signal that has stopped them.
    pub(crate) fn failure(&self) -> Option<String> {
        const SIGKILL: &str = "9";
        let status = self.property("ExecMainStatus").unwrap_or_default();
        match (self.property("Result")?, status) {
            ("success" | "exec-condition", _)
            | ("signal", "1" | "2" | "15")
            | ("exit-code", "130" | "143") => None,
            ("timeout", _) | ("signal", SIGKILL) if self.was_told_to_stop() => {
                Some("did not stop in time, and was killed".into())
            }
            (result, _) => Some(format!("failed ({result}, status {status})")),
        }
    }

    fn microseconds(&self, key: &str) -> u64 {
        self.property(key).and_then(|value| value.parse().ok()).unwrap_or_default()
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
    const PROPERTIES: &str = "--property=LoadState,ActiveState,InvocationID,Unit,After,ControlGroup,Result,ExecMainStatus,\
        ExecMainStartTimestampMonotonic,ExecMainExitTimestampMonotonic,ActiveEnterTimestampMonotonic,ActiveExitTimestampMonotonic";
    let words = ["show", PROPERTIES, "--"];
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

    /// Its program started at 10, and it became active at 12.
    fn ended(state: &str, result: &str, status: u8, deactivated: u8, exited: u8) -> Unit {
        Unit(format!(
            "ActiveState={state}\nResult={result}\nExecMainStatus={status}\nExecMainStartTimestampMonotonic=10\n\
             ActiveEnterTimestampMonotonic=12\n\
             ActiveExitTimestampMonotonic={deactivated}\nExecMainExitTimestampMonotonic={exited}\n"
        ))
    }

    #[test]
    fn a_stop_is_told_from_a_crash_also_if_the_unit_ends_as_failed() {
        for (unit, is_stopped) in [
            (ended("inactive", "success", 0, 20, 21), true),
            (ended("deactivating", "success", 0, 20, 0), true),
            // With `RemainAfterExit`, and in the pause before a restart.
            (ended("inactive", "success", 0, 20, 11), true),
            (ended("inactive", "exit-code", 1, 21, 20), true),
            // It has exited with 0, or somebody has sent it SIGTERM.
            (ended("inactive", "success", 0, 21, 20), false),
            (ended("inactive", "success", 15, 21, 20), false),
            (ended("failed", "exit-code", 143, 20, 21), true),
            (ended("failed", "timeout", 9, 20, 90), true),
            (ended("failed", "signal", 9, 21, 20), false),
            (ended("deactivating", "signal", 11, 21, 20), false),
            (ended("failed", "watchdog", 6, 20, 21), false),
            // A start that has failed, after an earlier stop.
            (ended("failed", "exit-code", 1, 5, 11), false),
        ] {
            assert_eq!(unit.is_stopped_in_order(), is_stopped, "{unit:?}");
        }
    }

    #[test]
    fn an_end_by_sigterm_is_no_failure_and_one_by_sigkill_is() {
        assert_eq!(ended("failed", "exit-code", 143, 20, 21).failure(), None);
        assert!(ended("failed", "timeout", 9, 20, 90).failure().unwrap().contains("killed"));
        assert_eq!(ended("failed", "exit-code", 1, 5, 11).failure().unwrap(), "failed (exit-code, status 1)");
    }

    #[test]
    fn a_transient_service_stays_missing_until_its_link_appears() {
        let unit = Unit("LoadState=not-found\nActiveState=inactive\n".into());
        assert!(unit.changes_with(None, Origin::Transient));
        assert!(!unit.changes_with(Some(Path::new("1f")), Origin::Transient));
    }
}
