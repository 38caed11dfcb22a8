//! The titles and texts of notifications.
//!
//! **Invariant.** Every line of an incident begins with `- ` and its time. No decision reads these texts.

use super::kinds::{is_loss, is_part};
use super::story::{GATHER, Story};
use super::{PendingNotification, Phase};
use crate::incident::{Incident, IncidentKind};
use crate::incident_text::IncidentText;
use crate::sentences::Lasted;
use crate::state::State;
use crate::time::Span;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::fmt::Write as _;

/// Of one incident.
const LINES_MAX: usize = 8;
/// With more incidents than this, each gets only its last line.
const DETAILED_MAX: usize = 3;
/// Of the incidents in one notification, the newest are listed.
const LISTED_MAX: usize = 12;
/// No title names a shorter time.
const NOTICEABLE: Span = Span::from_ms(1_000);
const DAY_MS: u64 = 86_400_000;

#[derive(Clone)]
pub(super) struct Message {
    pub(super) title: String,
    pub(super) text: String,
    pub(super) urgent: bool,
}

/// For incidents that belong to no story.
pub(super) fn of_incidents(state: &State, due: &[PendingNotification<'_>]) -> Message {
    let mut text = String::new();
    if let Some(first) = due.iter().map(|one| one.incident.opened_unix_ms).min() {
        let _ = writeln!(text, "Began: {}\n", date(first));
    }
    text.push_str(&details(state, due));
    let urgent = due.iter().any(|one| one.phase == Phase::Begun && one.incident.matter.is_urgent());
    Message { title: headline(state, due), text, urgent }
}

/// It says when, what visitors have suffered, what stead has done, and whether the operator must act.
pub(super) fn of_story(story: &Story<'_>) -> Message {
    let due: Vec<PendingNotification<'_>> = story.entries.iter().map(|entry| entry.pending).collect();
    let down = story.outages.iter().fold(Span::ZERO, |sum, outage| sum.plus(outage.lasted));
    let (is_down, down_for) = (story.is_down(), Lasted(down.as_ms()));
    let open: Vec<String> = story.open().map(|incident| story.state.title_of(&incident.matter)).collect();
    let is_sequel = story.was_down || due.iter().any(|one| one.begun);

    let visitors = if is_down {
        "the site is down now.".into()
    } else if down > Span::ZERO {
        format!("the site is up. It was down for {down_for}.")
    } else {
        "the site is up, and no new outage was measured.".to_string()
    };
    let cause = if story.outages.iter().any(|outage| outage.lacked_majority) {
        "no majority of the servers was running".into()
    } else {
        headline(story.state, &due)
    };
    let mut parts = match (is_down, story.was_down, down >= NOTICEABLE) {
        (true, ..) => Vec::from(["the site is down".into(), cause]),
        // The notification before has named the cause.
        (false, true, true) => Vec::from([format!("the site is up again after {down_for}")]),
        (false, true, false) => Vec::from(["the site is up again".into()]),
        (false, false, true) => Vec::from([format!("the site was down for {down_for}"), cause]),
        (false, false, false) => Vec::from([cause]),
    };
    if is_sequel && !is_down && open.is_empty() {
        parts.insert(0, "all clear".into());
    }
    parts.retain(|part| !part.is_empty());

    let outages = story.outages.iter().map(|outage| outage.began_unix_ms);
    let began = outages.chain(due.iter().map(|one| one.incident.opened_unix_ms)).min();
    let mut text = began.map(|began| format!("Began: {}\n", date(began))).unwrap_or_default();
    let _ = writeln!(text, "Visitors: {visitors}");
    let deeds = deeds(&due);
    if !deeds.is_empty() {
        let _ = writeln!(text, "stead: {}.", deeds.join("; "));
    }
    // The takeover by a late copy ends an incident whose beginning was told.
    let is_news = |one: &&PendingNotification<'_>| {
        !one.begun || matches!(one.incident.matter, IncidentKind::LateCopy(_))
    };
    let has_lost = due
        .iter()
        .filter(is_news)
        .any(|one| one.incident.lines.iter().any(|line| is_loss(line.remark.as_ref())));
    let is_late_copy_due = story.open().any(|incident| matches!(incident.matter, IncidentKind::LateCopy(_)));
    let has_skipped_cron = due.iter().any(|one| one.incident.matter == IncidentKind::CronSkipped);
    let act = if is_late_copy_due {
        "decide whether the late copy below may take over. If you do nothing, it does.".into()
    } else if is_down && !deeds.is_empty() && !has_lost {
        "act if no notification says within two minutes that the site is up. `stead status` says what to do."
            .into()
    } else if is_down {
        "act now. `stead status` says what to do.".into()
    } else if has_lost {
        "check your data: the last commits may be lost.".into()
    } else if has_skipped_cron {
        "run the line of cron below by hand, if it cannot wait until it is due again.".into()
    } else if open.is_empty() {
        "nothing to do.".into()
    } else {
        format!(
            "act if no all-clear follows. Still open: {}. `stead status` says what to do.",
            open.join("; ")
        )
    };
    let _ = writeln!(text, "You: {act}\n");
    text.push_str(&details(story.state, &due));

    let has_urgent = due.iter().any(|one| one.phase == Phase::Begun && one.incident.matter.is_urgent());
    let urgent = is_down || has_lost || has_urgent || (down >= GATHER && !story.was_down);
    Message { title: parts.join(": "), text, urgent }
}

/// The title and the text.
pub(super) fn serving_alone(me: &str, other: &str) -> (String, String) {
    let text = format!(
        "The site is served, but it goes offline if {me} or its agent restarts.\n\
         Start {other} again. If it is lost for good, run `stead recover`.\n"
    );
    (format!("{me} serves alone: {other} does not answer"), text)
}

/// The title and the text.
pub(super) fn without_majority(me: &str, silent: &str) -> (String, String) {
    let text = format!(
        "{me} has heard nothing from {silent} for a minute. Unless only the network between them has failed, the site is offline.\n\
         Run `stead status`, and start the silent servers again. If they are lost for good, run `stead recover`.\n"
    );
    (format!("the site may be offline: {me} has no majority"), text)
}

/// Names the incident that is most likely the cause of the others. Empty without any.
fn headline(state: &State, due: &[PendingNotification<'_>]) -> String {
    let rank = |one: &&PendingNotification<'_>| {
        let kind = &one.incident.matter;
        let is_root = matches!(kind, IncidentKind::NodeLost(_) | IncidentKind::Isolated(_));
        let is_lasting_outage = kind.is_outage() && one.phase == Phase::Begun;
        let is_failure = matches!(kind, IncidentKind::ServiceDown(..) | IncidentKind::NodeUnwell(_));
        let is_task = *kind == IncidentKind::CronSkipped;
        (is_root, is_lasting_outage, kind.is_urgent(), is_failure, is_task, one.incident.id)
    };
    let Some(main) = due.iter().max_by_key(rank) else { return String::new() };
    let kinds: BTreeSet<&IncidentKind> = due.iter().map(|one| &one.incident.matter).collect();
    if kinds.len() == 1 && due.len() > 1 {
        return format!("{} (the last of {} such incidents)", title(state, main.incident), due.len());
    }
    title(state, main.incident)
}

fn title(state: &State, incident: &Incident) -> String {
    let (words, opened) = (state.title_of(&incident.matter), incident.opened_unix_ms);
    match incident.closed_unix_ms {
        Some(closed) if closed.saturating_sub(opened) >= NOTICEABLE.as_ms() => {
            format!("{words}; over after {}", Lasted(closed - opened))
        }
        Some(_) | None => words,
    }
}

fn deeds(due: &[PendingNotification<'_>]) -> Vec<String> {
    let mut deeds = Vec::new();
    for incident in due.iter().filter(|one| !one.begun).map(|one| one.incident) {
        for text in incident.lines.iter().filter_map(|line| line.remark.as_ref()) {
            if let (IncidentKind::Move(endpoint), IncidentText::Moved { from, to, .. }) =
                (&incident.matter, text)
            {
                deeds.push(format!("moved {endpoint} from {from} to {to}"));
            } else if let (IncidentKind::Database(name), IncidentText::DatabaseMoved { to, .. }) =
                (&incident.matter, text)
            {
                deeds.push(format!("made {to} the primary of {name}, with every acknowledged commit"));
            }
        }
    }
    deeds.truncate(LISTED_MAX);
    deeds
}

/// The incidents with their lines, and the command that shows more.
fn details(state: &State, due: &[PendingNotification<'_>]) -> String {
    let mut text = String::new();
    for one in due.iter().skip(due.len().saturating_sub(LISTED_MAX)) {
        let incident = one.incident;
        let _ = writeln!(text, "{} (incident {})", title(state, incident), incident.id);
        let is_brief = due.len() > DETAILED_MAX || (one.begun && is_part(&incident.matter));
        let shown = if is_brief { 1 } else { LINES_MAX };
        for line in incident.lines.iter().skip(incident.lines.len().saturating_sub(shown)) {
            let _ = writeln!(text, "- {} {line}", time_of_day(line.unix_ms));
        }
    }
    let _ = match due {
        [] => writeln!(text, "Run `stead report` for details."),
        [one] => writeln!(text, "\nRun `stead incidents {}` for details.", one.incident.id),
        _ => writeln!(text, "\nRun `stead incidents` for details."),
    };
    text
}

fn time_of_day(unix_ms: u64) -> String {
    let seconds = unix_ms % DAY_MS / 1_000;
    format!("{:02}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
}

/// "2027-01-15 08:00:00 UTC". A wrong clock beyond the year 9999 shows days of that year.
fn date(unix_ms: u64) -> String {
    let (mut year, mut day) = (1970_u64, unix_ms / DAY_MS);
    let leap_days = |year: u64| {
        u64::from(year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400)))
    };
    while year < 9_999 && day >= 365 + leap_days(year) {
        day -= 365 + leap_days(year);
        year += 1;
    }
    let mut month = 1;
    for days in [31, 28 + leap_days(year), 31, 30, 31, 30, 31, 31, 30, 31, 30] {
        if day < days {
            break;
        }
        day -= days;
        month += 1;
    }
    format!("{year}-{month:02}-{:02} {} UTC", day + 1, time_of_day(unix_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_those_of_the_calendar() {
        for (unix_s, text) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_400, "2000-02-29 00:00:00 UTC"),
            (1_798_761_599, "2026-12-31 23:59:59 UTC"),
            (1_800_000_000, "2027-01-15 08:00:00 UTC"),
            (4_107_542_400, "2100-03-01 00:00:00 UTC"),
        ] {
            assert_eq!(date(unix_s * 1_000), text);
        }
        assert!(date(u64::MAX).starts_with("9999-12-"));
    }
}
