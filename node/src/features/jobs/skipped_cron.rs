//! Names the runs of cron that were due while the site moved to this server.
//!
//! **Invariant.** The notice has no part of a command, because that may hold a password.
//!
//! Deliberately absent: running them afterwards. The former holder may have begun one, and a second run can do more harm than none.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use cronexpr::{FallbackTimezoneOption, ParseOptions, parse_crontab_with};
use jiff::Timestamp;
use stead_proto::cron::{self, Guard, guard_of, schedule_of};
use stead_proto::features::jobs::CronGap;
use stead_proto::features::jobs::permits::Order;
use stead_proto::id::Name;
use stead_proto::mesh::Observation;
use stead_proto::roster::bounded_text;
use stead_proto::time::Instant;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::base::clock;
use crate::features::Context;
use crate::host::Root;
use crate::host::scheduled::{Crontab, own_crontabs};

/// A report may still call cron healthy so long after its end.
const END_NOTICED_WITHIN: Duration = Duration::from_secs(2);
/// A line that is due again so soon loses little, and would be named in most moves.
const REPEATS_SOON: Duration = Duration::from_mins(15);
/// The leader has recorded the notice long before.
const REPORTED_FOR: Duration = Duration::from_mins(10);
/// So many fit into a report.
const NAMED_MAX: usize = 2;

/// The lines that run only on the holder.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lines {
    /// cron is a job.
    All,
    /// Those with `stead if-holder`.
    Guarded,
}

pub(super) async fn watch(context: Context, mut orders: watch::Receiver<BTreeMap<Name, Order>>) {
    let mut examined = None;
    let mut patience = Duration::MAX;
    loop {
        let Ok(next) = timeout(patience, next_gap(&mut orders, examined)).await else {
            context.publish(Observation::SkippedCron(None)).await;
            patience = Duration::MAX;
            continue;
        };
        let Some(gap) = next else { return };
        examined = Some(gap);

        let is_job = context.state().site.job_units().any(|unit| unit == cron::UNIT);
        let lines = if is_job { Lines::All } else { Lines::Guarded };
        let time = (time_of(gap.from) - END_NOTICED_WITHIN)..=time_of(gap.to);
        // The permits are written by the same task, and must not wait for this.
        let search = spawn_blocking(move || {
            skipped(&own_crontabs(&Root::of_this_server()), lines, &time, FallbackTimezoneOption::System)
        });
        if let Some(notice) = notice(&search.await.unwrap_or_default()) {
            context.publish(Observation::SkippedCron(Some(notice))).await;
            patience = REPORTED_FOR;
        }
    }
}

/// `None` once the core has ended.
async fn next_gap(
    orders: &mut watch::Receiver<BTreeMap<Name, Order>>,
    examined: Option<CronGap>,
) -> Option<CronGap> {
    let newest = |orders: &BTreeMap<Name, Order>| {
        orders.values().filter_map(|order| order.cron_gap).max_by_key(|gap| gap.to)
    };
    let is_new = |gap: CronGap| examined.is_none_or(|examined| gap.to > examined.to);
    newest(&*orders.wait_for(|orders| newest(orders).is_some_and(is_new)).await.ok()?)
}

fn time_of(instant: Instant) -> Timestamp {
    Timestamp::now() - Duration::from_millis(clock::now().since(instant).as_ms())
}

/// A description of each line that was due in that time.
fn skipped(
    crontabs: &[Crontab],
    lines: Lines,
    time: &RangeInclusive<Timestamp>,
    zone: FallbackTimezoneOption,
) -> Vec<String> {
    let mut all = Vec::new();
    for Crontab { path, text } in crontabs {
        for (number, line) in (1..).zip(text.lines()) {
            if lines == Lines::Guarded && guard_of(line) == Some(Guard::Missing) {
                continue;
            }
            if let Some(due) = skipped_run(line, time, zone) {
                all.push(format!("line {number} of {path}, due on {}", due.strftime("%F at %R UTC")));
            }
        }
    }
    all
}

fn skipped_run(
    line: &str,
    time: &RangeInclusive<Timestamp>,
    zone: FallbackTimezoneOption,
) -> Option<Timestamp> {
    let mut options = ParseOptions::default();
    options.fallback_timezone_option = zone;
    let schedule = parse_crontab_with(&schedule_of(line)?, options).ok()?;
    let due = schedule.find_next(*time.start()).ok()?.timestamp();
    let due_again = schedule.find_next(*time.end()).ok()?.timestamp();
    (time.contains(&due) && due_again > *time.end() + REPEATS_SOON).then_some(due)
}

/// It follows the name of this server.
fn notice(skipped: &[String]) -> Option<String> {
    if skipped.is_empty() {
        return None;
    }
    let mut named = Vec::from_iter(skipped.iter().take(NAMED_MAX).cloned());
    if skipped.len() > NAMED_MAX {
        named.push(format!("and {} more", skipped.len() - NAMED_MAX));
    }
    Some(bounded_text(&format!(
        "has taken over while cron was due. This has probably not run: {}",
        named.join("; ")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2027-01-10 is a Sunday.
    const MIDNIGHT: [&str; 2] = ["2027-01-09T23:59:50Z", "2027-01-10T00:00:20Z"];

    #[test]
    fn a_line_is_named_if_it_was_due_in_the_gap() {
        for line in [
            "0 0 * * * root dump",
            " 00\t0  * * sun dump\r",
            "0 0 * * 7 dump",
            "0 0 1 * 0 dump",
            "0 */6 10 jan * dump",
            "0,30 0-5 * * 0-4 dump",
            "@daily dump",
            "@weekly root dump",
            "@hourly dump",
        ] {
            assert_eq!(skipped_in(MIDNIGHT, Lines::All, line).len(), 1, "{line:?}");
        }
    }

    #[test]
    fn no_line_is_named_that_was_not_due_or_is_due_again_soon() {
        for line in [
            "1 0 * * * dump",
            "59 23 * * * dump",
            "0 0 * * 1-6 dump",
            "*/5 * * * * php cron.php",
            "@monthly dump",
            "@reboot dump",
            "# 0 0 * * * dump",
            "MAILTO=me",
            "0 0 broken",
        ] {
            assert_eq!(skipped_in(MIDNIGHT, Lines::All, line), [""; 0], "{line:?}");
        }
    }

    #[test]
    fn a_cron_that_is_no_job_skips_only_its_guarded_lines() {
        let text = "@daily root rotate\n@daily root stead if-holder -- dump --password secret\n";
        assert_eq!(
            skipped_in(MIDNIGHT, Lines::Guarded, text),
            ["line 2 of /etc/cron.d/shop, due on 2027-01-10 at 00:00 UTC"]
        );
    }

    #[test]
    fn the_notice_counts_what_it_cannot_name() {
        assert_eq!(notice(&[]), None);
        let skipped = skipped_in(MIDNIGHT, Lines::All, &"@daily root dump\n".repeat(5));
        assert!(notice(&skipped).unwrap().ends_with("at 00:00 UTC; and 3 more"));
    }

    fn skipped_in([from, to]: [&str; 2], lines: Lines, text: &str) -> Vec<String> {
        let crontab = Crontab { path: "/etc/cron.d/shop".into(), text: text.into() };
        skipped(
            &[crontab],
            lines,
            &(from.parse().unwrap()..=to.parse().unwrap()),
            FallbackTimezoneOption::UTC,
        )
    }
}
