//! Schedules and formats the leader's notifications of incidents.
//!
//! A notification is delayed briefly, so that a short incident needs one message rather than two. Repeats of
//! the same matter within ten minutes are held back and sent together, unless the site is down. A planned move
//! sends nothing. Many simultaneous incidents are combined in one message. A failed delivery is retried with
//! backoff for as long as the incident is stored.
//!
//! Without a majority there is no leader, and nothing can be committed. One of the remaining nodes then sends one notification
//! by itself.
//!
//! **Invariant.** At most one notification per recipient is in flight. A leader change loses only the timers.

use super::second_sender::{Facts, Second, SecondSender};
use super::spec::Channel;
use crate::command::Command;
use crate::features::notify::{
    Delivery, Notification, PendingNotification, Phase, RecipientSeen, Undelivered,
};
use crate::id::{Name, NodeId};
use crate::incident::{IncidentKind, Urgency};
use crate::limits::{NOTIFY_AFTER, NOTIFY_QUIET, NOTIFY_RETRY_MAX, NOTIFY_RETRY_MIN};
use crate::mesh::{Context, Effect, Now, Task};
use crate::sign::SecretKey;
use crate::state::State;
use crate::text::bounded_text;
use crate::time::{Instant, Span};
use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::fmt::Write as _;

/// More simultaneous matters than this are combined in one notification.
const SINGLY_MAX: usize = 3;
/// The most lines of one incident in a notification.
const LINES_MAX: usize = 8;

/// Changed files do not heal by themselves, so their notification waits only for the incident's lines.
const BREAK_IN_AFTER: Span = Span::from_ms(500);

/// How long the other of two voters may be silent before a notification. A reboot takes less.
const ALONE_AFTER: Span = Span::from_ms(120_000);
/// The same for a majority, without which the site is offline.
const NO_MAJORITY_AFTER: Span = Span::from_ms(60_000);

/// The delivery state of one recipient.
#[derive(Debug, Default)]
struct Recipient {
    /// When each pending notification was first seen.
    seen: BTreeMap<(u64, Phase), Instant>,
    /// When each matter was last delivered.
    last: BTreeMap<IncidentKind, Instant>,
    /// The contents of the notification in flight.
    in_flight: Vec<((u64, Phase), IncidentKind)>,
    /// Delivered, but not yet recorded in the log.
    delivered: BTreeSet<(u64, Phase)>,
    failing: Option<Failing>,
    alone: Alone,
    second: SecondSender,
    /// The problem of the second sender's notification in flight.
    second_in_flight: Option<IncidentKind>,
}

/// The state of the notification that this node has no majority.
#[derive(Debug, Default, PartialEq, Eq)]
enum Alone {
    #[default]
    Unsent,
    Sending,
    Delivered,
}

#[derive(Debug)]
struct Failing {
    since: Instant,
    next: Instant,
    wait: Span,
    why: String,
}

/// The delivery state of all recipients.
#[derive(Debug, Default)]
pub(crate) struct Outbox(BTreeMap<Name, Recipient>);

impl Outbox {
    /// Sends the notifications that are due. Called only on the leader.
    pub(crate) fn send_due(&mut self, state: &State, now: Now, out: &mut Vec<Effect>) {
        let site = &state.site.notify;
        self.0.retain(|name, _| site.contains_key(name));
        for (name, channel) in site {
            let recipient = self.0.entry(name.clone()).or_default();
            let mut pending = state.pending_notifications(name);
            recipient.update_pending(now.at, &pending);
            let is_planned =
                |one: &mut PendingNotification<'_>| !one.begun && state.is_planned(one.incident, now.unix_ms);
            // The log records these as delivered, so that no later leader judges them again.
            let planned = pending.extract_if(.., is_planned).filter(|one| one.phase == Phase::Over);
            recipient.delivered.extend(planned.map(|one| one.key()));
            if recipient.is_busy(now.at) {
                continue;
            }
            let due = recipient.due(now.at, &pending);
            if due.is_empty() {
                continue;
            }
            recipient.in_flight = due.iter().map(|one| (one.key(), one.incident.matter.clone())).collect();
            let notification = notification(state, name, channel, &due);
            out.push(Effect::Task(Task::Notify(Box::new(notification))));
        }
    }

    /// Sends what the [second sender](super::second_sender) finds due. Called on every voter.
    pub(crate) fn send_as_second(&mut self, facts: &Facts<'_>, out: &mut Vec<Effect>) {
        let state = facts.state;
        self.0.retain(|name, _| state.site.notify.contains_key(name));
        for (to, channel) in &state.site.notify {
            let recipient = self.0.entry(to.clone()).or_default();
            let due = recipient.second.step(facts, to).filter(|_| !recipient.is_busy(facts.now.at));
            let Some(Second { kind, title, text }) = due else { continue };
            let key = format!("{}-{}-{}", short_cluster(state), kind.traits().word, facts.now.unix_ms);
            recipient.second_in_flight = Some(kind);
            let notification =
                Notification { to: to.clone(), channel: channel.clone(), key, title, text, urgent: true };
            out.push(Effect::Task(Task::Notify(Box::new(notification))));
        }
    }

    /// Notifies once that this node has no majority.
    pub(crate) fn send_if_alone(
        &mut self,
        context: Context<'_>,
        now: Instant,
        started: Instant,
        is_serving: bool,
        out: &mut Vec<Effect>,
    ) {
        let Context { me, state, peer_table, .. } = context;
        let heard = |node: NodeId| if node == me { now } else { peer_table.heard(node).unwrap_or(started) };
        let serves_alone = is_serving && state.config.may_hold_alone(me);
        let is_silent = |node: NodeId| {
            now.since(heard(node)) >= if serves_alone { ALONE_AFTER } else { NO_MAJORITY_AFTER }
        };
        let voters = &state.config.voters;
        let silent: Vec<NodeId> = voters.iter().copied().filter(|voter| is_silent(*voter)).collect();
        if voters.len() - silent.len() >= state.config.majority() {
            let told = self.0.values_mut().filter(|recipient| recipient.alone == Alone::Delivered);
            return told.for_each(|recipient| recipient.alone = Alone::Unsent);
        }
        // Of the nodes that hear each other, the first speaks for all.
        if !serves_alone && context.peers().any(|peer| peer < me && !is_silent(peer)) {
            return;
        }
        let since = silent.iter().map(|node| heard(*node)).max().unwrap_or(started);
        for (to, channel) in &state.site.notify {
            let recipient = self.0.entry(to.clone()).or_default();
            if recipient.alone != Alone::Unsent || recipient.is_busy(now) {
                continue;
            }
            recipient.alone = Alone::Sending;
            let silent: Vec<String> = silent.iter().map(|node| state.name_of(*node)).collect();
            let (me, silent) = (state.name_of(me), silent.join(", "));
            let (title, text) =
                if serves_alone { serving_alone(&me, &silent) } else { without_majority(&me, &silent) };
            out.push(Effect::Task(Task::Notify(Box::new(Notification {
                to: to.clone(),
                channel: channel.clone(),
                key: format!("{}-alone-{}", short_cluster(state), since.as_ns()),
                title,
                text,
                urgent: true,
            }))));
        }
    }

    /// Records the result of a [`Task::Notify`]. Returns whether the recipient still exists.
    pub(crate) fn take_result(&mut self, now: Instant, to: &Name, failed: Option<Undelivered>) -> bool {
        let Some(recipient) = self.0.get_mut(to) else { return false };
        let flown = core::mem::take(&mut recipient.in_flight);
        let before = recipient.failing.take();
        if recipient.alone == Alone::Sending {
            recipient.alone = if failed.is_some() { Alone::Unsent } else { Alone::Delivered };
        }
        if let Some(kind) = recipient.second_in_flight.take().filter(|_| failed.is_none()) {
            recipient.second.mark_sent(&kind);
        }
        if let Some(Undelivered { why, wait: wanted }) = failed {
            let (since, wait) = before.map_or((now, NOTIFY_RETRY_MIN), |before| {
                let twice = before.wait.as_ns().saturating_mul(2).min(NOTIFY_RETRY_MAX.as_ns());
                (before.since, Span::from_ns(twice))
            });
            let next = now.after(wait.max(wanted.min(NOTIFY_RETRY_MAX)));
            recipient.failing = Some(Failing { since, next, wait, why: bounded_text(&why) });
        } else {
            for (key, kind) in flown {
                recipient.delivered.insert(key);
                recipient.last.insert(kind, now);
            }
        }
        true
    }

    /// The commands that record deliveries in the log.
    pub(crate) fn unrecorded_deliveries(&self, state: &State, key: &SecretKey) -> Vec<Command> {
        let delivery = |(to, recipient): (&Name, &Recipient)| {
            let told: Vec<(u64, Phase)> = recipient.delivered.iter().copied().collect();
            if told.is_empty() {
                return None;
            }
            let signed =
                key.sign_for(state.cluster, state.version, &Delivery { to: to.clone(), told }).ok()?;
            Some(Command::Delivered(signed))
        };
        self.0.iter().filter_map(delivery).collect()
    }

    /// The delivery status of each recipient.
    pub(crate) fn recipients(&self, now: Instant) -> Vec<RecipientSeen> {
        let seen = |(to, recipient): (&Name, &Recipient)| RecipientSeen {
            to: to.clone(),
            waiting: u32::try_from(recipient.seen.len()).unwrap_or(u32::MAX),
            failing: recipient.failing.as_ref().map(|f| (f.why.clone(), now.since(f.since).as_ms())),
        };
        self.0.iter().map(seen).collect()
    }
}

impl Recipient {
    /// Whether a notification is in flight or a retry is not due yet.
    fn is_busy(&self, now: Instant) -> bool {
        !self.in_flight.is_empty()
            || self.alone == Alone::Sending
            || self.second_in_flight.is_some()
            || self.failing.as_ref().is_some_and(|failing| now < failing.next)
    }

    /// Tracks new pending notifications, and forgets deliveries that the log has recorded.
    fn update_pending(&mut self, now: Instant, pending: &[PendingNotification<'_>]) {
        let all: BTreeSet<(u64, Phase)> = pending.iter().map(PendingNotification::key).collect();
        self.delivered.retain(|one| all.contains(one));
        self.seen.retain(|one, _| all.contains(one));
        for one in all {
            self.seen.entry(one).or_insert(now);
        }
        self.last.retain(|_, at| now.since(*at) < NOTIFY_QUIET);
    }

    /// The incidents for the next notification.
    fn due<'i>(&self, now: Instant, pending: &[PendingNotification<'i>]) -> Vec<PendingNotification<'i>> {
        let ripe = |one: &PendingNotification<'_>| {
            let kind = &one.incident.matter;
            let seen = self.seen.get(&one.key()).copied().unwrap_or(now);
            let is_break_in = kind.traits().urgency == Urgency::BreakIn;
            let ripe = now.since(seen) >= if is_break_in { BREAK_IN_AFTER } else { NOTIFY_AFTER }
                || *kind == IncidentKind::Trial;
            // The end of an incident is not held back if its start was sent.
            let quiet = self.last.contains_key(kind)
                && !one.begun
                && !kind.is_outage()
                && *kind != IncidentKind::Trial;
            ripe && !quiet && !self.delivered.contains(&one.key())
        };
        let due: Vec<PendingNotification<'i>> = pending.iter().copied().filter(ripe).collect();
        let kinds: BTreeSet<&IncidentKind> = due.iter().map(|one| &one.incident.matter).collect();
        if kinds.len() > SINGLY_MAX {
            return due;
        }
        let Some(first) = due.first().map(|one| &one.incident.matter) else { return Vec::new() };
        due.iter().copied().filter(|one| one.incident.matter == *first).collect()
    }
}

/// The title and the text.
fn serving_alone(me: &str, other: &str) -> (String, String) {
    let text = format!(
        "The site is served, but it goes offline if {me} or its agent restarts.\n\
         Start {other} again. If it is lost for good, run `stead recover`.\n"
    );
    (format!("{me} serves alone: {other} does not answer"), text)
}

/// The title and the text.
fn without_majority(me: &str, silent: &str) -> (String, String) {
    let text = format!(
        "{me} has heard nothing from {silent} for a minute. Unless only the network between them has failed, the site is offline.\n\
         Run `stead status`, and start the silent servers again. If they are lost for good, run `stead recover`.\n"
    );
    (format!("the site may be offline: {me} has no majority"), text)
}

fn short_cluster(state: &State) -> String {
    format!("{}", state.cluster).chars().take(12).collect()
}

fn notification(
    state: &State,
    to: &Name,
    channel: &Channel,
    due: &[PendingNotification<'_>],
) -> Notification {
    let title = |one: &PendingNotification<'_>| {
        let words = state.title_of(&one.incident.matter);
        let opened = one.incident.opened_unix_ms;
        match one.incident.closed_unix_ms.filter(|closed| *closed > opened) {
            Some(closed) => format!("{words}; over after {}", lasted(closed - opened)),
            None => words,
        }
    };
    let kinds: BTreeSet<&IncidentKind> = due.iter().map(|one| &one.incident.matter).collect();
    let heading = match due {
        [one] => title(one),
        [.., last] if kinds.len() == 1 => {
            format!("{} (the last of {} such incidents)", title(last), due.len())
        }
        // An outage that lasts comes before one that is over.
        all => match (all.iter().filter(|one| one.incident.matter.is_outage()))
            .min_by_key(|one| one.incident.closed_unix_ms.is_some())
        {
            Some(outage) => format!("{}, and {} more incidents", title(outage), all.len() - 1),
            None => format!("{} incidents", all.len()),
        },
    };
    let mut text = String::new();
    let told = if kinds.len() == 1 { LINES_MAX } else { 1 };
    for one in due {
        if due.len() > 1 {
            let _ = writeln!(text, "{} (incident {})", title(one), one.incident.id);
        }
        let skipped = one.incident.lines.len().saturating_sub(told);
        for line in one.incident.lines.iter().skip(skipped) {
            let _ = writeln!(text, "- {line}");
        }
    }
    let _ = match due {
        [one] => writeln!(text, "\nRun `stead incidents {}` for details.", one.incident.id),
        _ => writeln!(text, "\nRun `stead incidents` for details."),
    };
    let (id, over) = due.last().map_or((0, false), |one| (one.incident.id, one.phase == Phase::Over));
    let cluster = short_cluster(state);
    Notification {
        to: to.clone(),
        channel: channel.clone(),
        key: format!("{cluster}-{id}-{}-{}", due.len(), if over { "over" } else { "begun" }),
        title: heading,
        text,
        urgent: due.iter().any(|one| one.phase == Phase::Begun && one.incident.matter.is_urgent()),
    }
}

/// "12 s", "5 min".
fn lasted(ms: u64) -> String {
    match ms {
        ms if ms < 1_000 => format!("{ms} ms"),
        ms if ms < 120_000 => format!("{} s", ms / 1_000),
        ms if ms < 7_200_000 => format!("{} min", ms / 60_000),
        ms => format!("{} h", ms / 3_600_000),
    }
}
