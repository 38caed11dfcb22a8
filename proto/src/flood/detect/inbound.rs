//! The inbound alarm: this node is the target of a SYN flood.
//!
//! Raised when more than 100 SYNs within a second hit a full queue, and fewer than a fifth of the SYN cookies
//! came back. Real visitors return their cookies, so a traffic peak raises no alarm.
//!
//! | state | tick | then |
//! |---|---|---|
//! | Quiet | nothing | Quiet |
//! | Quiet | 100 cookies, none back | Quiet |
//! | Quiet | 101 cookies, none back | UnderAttack |
//! | Quiet | 1000 cookies, 200 back | Quiet |
//! | Quiet | 101 dropped, cookies off | UnderAttack |
//! | Quiet | 20 quiet seconds | Quiet |
//! | Quiet | no sensor | Blind |
//! | UnderAttack | nothing | UnderAttack |
//! | UnderAttack | 100 cookies, none back | UnderAttack |
//! | UnderAttack | 101 cookies, none back | UnderAttack |
//! | UnderAttack | 1000 cookies, 200 back | UnderAttack |
//! | UnderAttack | 101 dropped, cookies off | UnderAttack |
//! | UnderAttack | 20 quiet seconds | Quiet |
//! | UnderAttack | no sensor | UnderAttack |
//! | Blind | nothing | Quiet |
//! | Blind | 100 cookies, none back | Quiet |
//! | Blind | 101 cookies, none back | UnderAttack |
//! | Blind | 1000 cookies, 200 back | Quiet |
//! | Blind | 101 dropped, cookies off | UnderAttack |
//! | Blind | 20 quiet seconds | Quiet |
//! | Blind | no sensor | Blind |
//!
//! **Invariant.** The result has its own type, so the victim of a flood can never be throttled or isolated
//! for it.

use super::level::{Alarm, Level, Reading};
use super::window::Window;
use crate::telemetry::Sample;
use crate::time::{Instant, Span};
use serde::{Deserialize, Serialize};

const QUEUE_FULL_MAX: u64 = 100;
/// Real visitors return at least a fifth of the cookies.
const SHARE: u64 = 5;

/// Whether this node receives a flood.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Inbound {
    /// No input: the kernel's counters are missing.
    #[default]
    Blind,
    Quiet,
    UnderAttack,
}

/// The state of the inbound alarm, with its figures for display.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attack {
    pub state: Inbound,
    /// When the state last changed.
    pub since: Instant,
    /// SYNs that hit a full queue in the last second.
    pub queue_full: u64,
    /// Cookies that were sent in the last second.
    pub cookies_sent: u64,
    /// Cookies that came back in the last second.
    pub cookies_received: u64,
    /// The value of `queue_full` above which the alarm is raised.
    pub threshold: u64,
}

#[derive(Clone, Debug)]
pub(super) struct InboundAlarm {
    full: Window<16>,
    sent: Window<16>,
    received: Window<16>,
    alarm: Alarm,
}

impl InboundAlarm {
    pub(super) fn new() -> Self {
        let window = Window::new(Span::from_ms(1_000));
        Self { full: window.clone(), sent: window.clone(), received: window, alarm: Alarm::default() }
    }

    pub(super) fn update(&mut self, now: Instant, sample: &Sample) -> Attack {
        let elapsed = sample.elapsed;
        let Some(kernel) = sample.kernel else {
            return to_attack(self.alarm.update(now, elapsed, Reading::default()), 0, 0, 0);
        };
        let full = kernel.queue_full_cookies.saturating_add(kernel.queue_full_drops);
        let full = self.full.push(elapsed, full);
        let sent = self.sent.push(elapsed, kernel.cookies_sent);
        let received = self.received.push(elapsed, kernel.cookies_received);
        let returned = sent > 0 && received.saturating_mul(SHARE) >= sent;
        let level = Level::Suspect.when(full > QUEUE_FULL_MAX && !returned);
        let reading = Reading { level, rate: full, sum: full, threshold: QUEUE_FULL_MAX };
        to_attack(self.alarm.update(now, elapsed, reading), full, sent, received)
    }
}

fn to_attack(
    judged: super::DetectorState,
    queue_full: u64,
    cookies_sent: u64,
    cookies_received: u64,
) -> Attack {
    let state = match judged.level {
        Level::Blind => Inbound::Blind,
        Level::Calm => Inbound::Quiet,
        Level::Suspect | Level::Convict => Inbound::UnderAttack,
    };
    Attack {
        state,
        since: judged.since,
        queue_full,
        cookies_sent,
        cookies_received,
        threshold: QUEUE_FULL_MAX,
    }
}

#[cfg(test)]
mod tests {
    use crate::flood::detect::test_support::{Drive, assert_table_of, cookies, dropped};

    #[test]
    fn the_table_in_the_docs_is_what_the_alarm_does() {
        assert_table_of(
            include_str!("inbound.rs"),
            |findings| alloc::format!("{:?}", findings.inbound.state),
            &[
                Drive::quiet("nothing"),
                Drive::once("100 cookies, none back", cookies(100, 0)),
                Drive::once("101 cookies, none back", cookies(101, 0)),
                Drive::once("1000 cookies, 200 back", cookies(1_000, 200)),
                Drive::once("101 dropped, cookies off", dropped(101)),
                Drive::calm("20 quiet seconds"),
                Drive::blind("no sensor"),
            ],
        );
    }
}
