//! Schedules the leader's notifications of incidents.
//!
//! Failures of the site are told as [stories](super::story), and what an operator has [ordered](super::planned) is not told at all.
//! Any other incident is delayed briefly, so that a short one needs one message rather than two. Repeats of the same matter within ten
//! minutes are held back and sent together, unless the site is down. A failed delivery is retried with backoff for as long as the
//! incident is stored.
//!
//! Without a majority there is no leader, and nothing can be committed. One of the remaining nodes then sends one notification
//! by itself.
//!
//! **Invariant.** At most one notification per recipient is in flight. A leader change loses only the timers.

use super::downtime::{Downtime, GAP_MAX, Outage};
use super::kinds;
use super::planned::Orders;
use super::second_sender::{Facts, Second, SecondSender};
use super::spec::Channel;
use super::story::{self, Entry, Story};
use super::wording::{self, Message};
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
use core::ops::RangeInclusive;

/// More simultaneous matters than this are combined in one notification.
const SINGLY_MAX: usize = 3;
/// A new leader tells of an outage that has ended less than this time ago.
const NEWS_FOR: Span = Span::from_ms(30_000);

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
    /// `None` until this node is the leader.
    heard: Option<Heard>,
    /// The same once the notification in flight has arrived.
    heard_in_flight: Option<Heard>,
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
    /// Whether this node had no majority at the last attempt.
    was_alone: bool,
}

/// What a recipient last heard about the site's availability.
#[derive(Clone, Copy, Debug, Default)]
struct Heard {
    at: Instant,
    is_down: bool,
}

/// One notification to send.
struct Due<'i> {
    pending: Vec<PendingNotification<'i>>,
    message: Message,
    /// `None` unless it tells a story.
    heard: Option<Heard>,
}

/// The delivery state of all recipients.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    recipients: BTreeMap<Name, Recipient>,
    /// The log index of the last sync that this node has seen as the leader, and when it ran.
    sync: Option<(u64, RangeInclusive<u64>)>,
    /// When this node last acted as the leader.
    led: Instant,
}

impl Outbox {
    /// Sends the notifications that are due. Called only on the leader.
    pub(crate) fn send_due(&mut self, state: &State, downtime: &Downtime, now: Now, out: &mut Vec<Effect>) {
        let site = &state.site.notify;
        self.recipients.retain(|name, _| site.contains_key(name));
        self.follow_sync(state, now.unix_ms);
        let has_paused = now.at.since(self.led) > NEWS_FOR;
        self.led = now.at;
        let orders = Orders { state, sync_unix_ms: self.sync.as_ref().map(|(_, time)| time.clone()) };
        for (name, channel) in site {
            let recipient = self.recipients.entry(name.clone()).or_default();
            if has_paused {
                // Another leader has told what happened meanwhile.
                recipient.heard = None;
            }
            let Some(due) = recipient.due(name, &orders, downtime, now) else { continue };
            recipient.in_flight =
                due.pending.iter().map(|one| (one.key(), one.incident.matter.clone())).collect();
            recipient.heard_in_flight = due.heard;
            out.push(Effect::Task(Task::Notify(Box::new(notification(state, name, channel, &due)))));
        }
    }

    fn follow_sync(&mut self, state: &State, unix_ms: u64) {
        let Some(sync) = state.releases.sync.as_ref().filter(|_| state.is_syncing()) else { return };
        let began = match &self.sync {
            Some((index, time)) if *index == sync.index => *time.start(),
            Some(_) | None => unix_ms,
        };
        self.sync = Some((sync.index, began..=unix_ms));
    }

    /// Sends what the [second sender](super::second_sender) finds due. Called on every voter.
    pub(crate) fn send_as_second(&mut self, facts: &Facts<'_>, out: &mut Vec<Effect>) {
        let state = facts.state;
        self.recipients.retain(|name, _| state.site.notify.contains_key(name));
        for (to, channel) in &state.site.notify {
            let recipient = self.recipients.entry(to.clone()).or_default();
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
            self.recipients.values_mut().for_each(Recipient::regain_majority);
            return;
        }
        // Of the nodes that hear each other, the first speaks for all.
        if !serves_alone && context.peers().any(|peer| peer < me && !is_silent(peer)) {
            return;
        }
        let since = silent.iter().map(|node| heard(*node)).max().unwrap_or(started);
        for (to, channel) in &state.site.notify {
            let recipient = self.recipients.entry(to.clone()).or_default();
            if recipient.alone != Alone::Unsent || recipient.is_busy(now) {
                continue;
            }
            recipient.alone = Alone::Sending;
            let silent: Vec<String> = silent.iter().map(|node| state.name_of(*node)).collect();
            let (me, silent) = (state.name_of(me), silent.join(", "));
            let (title, text) = if serves_alone {
                wording::serving_alone(&me, &silent)
            } else {
                wording::without_majority(&me, &silent)
            };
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
        let Some(recipient) = self.recipients.get_mut(to) else { return false };
        let flown = core::mem::take(&mut recipient.in_flight);
        let (before, heard) = (recipient.failing.take(), recipient.heard_in_flight.take());
        let was_alone = recipient.alone == Alone::Sending;
        if was_alone {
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
            recipient.failing = Some(Failing { since, next, wait, why: bounded_text(&why), was_alone });
        } else {
            recipient.heard = heard.or(recipient.heard);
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
        self.recipients.iter().filter_map(delivery).collect()
    }

    /// The delivery status of each recipient.
    pub(crate) fn recipients(&self, now: Instant) -> Vec<RecipientSeen> {
        let seen = |(to, recipient): (&Name, &Recipient)| RecipientSeen {
            to: to.clone(),
            waiting: u32::try_from(recipient.seen.len()).unwrap_or(u32::MAX),
            failing: recipient.failing.as_ref().map(|f| (f.why.clone(), now.since(f.since).as_ms())),
        };
        self.recipients.iter().map(seen).collect()
    }
}

impl Recipient {
    /// What has cut this node off has probably failed its deliveries too. Their pause of up to an hour must not hold back the next one.
    fn regain_majority(&mut self) {
        if self.alone == Alone::Delivered {
            self.alone = Alone::Unsent;
        }
        self.failing.take_if(|failing| failing.was_alone);
    }

    /// Whether a notification is in flight or a retry is not due yet.
    fn is_busy(&self, now: Instant) -> bool {
        !self.in_flight.is_empty()
            || self.heard_in_flight.is_some()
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

    /// The next notification. What needs none counts as delivered, so that no later leader judges it again.
    fn due<'i>(&mut self, to: &Name, orders: &Orders<'i>, downtime: &Downtime, now: Now) -> Option<Due<'i>> {
        let state = orders.state;
        let pending = state.pending_notifications(to);
        self.update_pending(now.at, &pending);
        let (mut entries, mut others) = (Vec::new(), Vec::new());
        for one in pending {
            let kind = &one.incident.matter;
            let waited = now.at.since(self.seen.get(&one.key()).copied().unwrap_or(now.at));
            let entry = Entry { pending: one, waited, is_repeat: self.last.contains_key(kind) && !one.begun };
            if self.delivered.contains(&one.key()) {
                continue;
            } else if !kinds::is_part(kind) && !Orders::have_made(one.incident) {
                others.push(entry);
            } else if kinds::is_part(kind) && (one.begun || !orders.explain(one.incident, now.unix_ms)) {
                entries.push(entry);
            } else if one.phase == Phase::Over {
                self.delivered.insert(one.key());
            }
        }
        let heard = *self.heard.get_or_insert(Heard { at: now.at.before(NEWS_FOR), is_down: false });
        let outages = unheard_outages(downtime, heard, orders, now);
        let story =
            Story { state, to, now: now.at, entries: &entries, outages: &outages, was_down: heard.is_down };
        if self.is_busy(now.at) {
            return None;
        }
        let pending = ripe(&others);
        if !pending.is_empty() {
            return Some(Due { message: wording::of_incidents(state, &pending), pending, heard: None });
        }
        let echoes: Vec<_> =
            entries.iter().filter(|entry| story.is_echo(entry)).map(|entry| entry.pending.key()).collect();
        if !echoes.is_empty() {
            self.delivered.extend(echoes);
            return None;
        }
        // The story goes by the log, so that must have the last delivery first.
        let is_recorded = !self
            .delivered
            .iter()
            .any(|(id, _)| state.incidents.get(*id).is_some_and(|it| kinds::is_part(&it.matter)));
        if !story.is_due() || !(is_recorded || (story.is_down() && !heard.is_down)) {
            return None;
        }
        Some(Due {
            pending: entries.iter().map(|entry| entry.pending).collect(),
            message: wording::of_story(&story),
            heard: Some(Heard { at: now.at, is_down: story.is_down() }),
        })
    }
}

/// Those that the recipient should still hear of.
fn unheard_outages(downtime: &Downtime, heard: Heard, orders: &Orders<'_>, now: Now) -> Vec<Outage> {
    let is_news = |outage: &&Outage| {
        let is_planned = orders.explain_outage(outage.began_unix_ms, outage.lasted.as_ms());
        // A short one that no incident has brought up is not blamed on a later one.
        let is_forgotten = outage.lasted < story::OUTAGE_MIN && now.at.since(outage.last) > NEWS_FOR;
        heard.is_down || !(is_planned || is_forgotten)
    };
    // The outage of which he has heard may go on, although it has not been measured since.
    let since = if heard.is_down { heard.at.before(GAP_MAX) } else { heard.at };
    downtime.since(since).filter(is_news).copied().collect()
}

/// The incidents outside any story for the next notification: all that are due about one server, or of one matter.
fn ripe<'i>(entries: &[Entry<'i>]) -> Vec<PendingNotification<'i>> {
    let is_ripe = |entry: &&Entry<'_>| {
        let kind = &entry.pending.incident.matter;
        let delay = if kind.traits().urgency == Urgency::BreakIn { BREAK_IN_AFTER } else { NOTIFY_AFTER };
        *kind == IncidentKind::Trial || (entry.waited >= delay && !entry.is_repeat)
    };
    let mut due: Vec<PendingNotification<'i>> =
        entries.iter().filter(is_ripe).map(|entry| entry.pending).collect();
    let kinds: BTreeSet<&IncidentKind> = due.iter().map(|one| &one.incident.matter).collect();
    if let Some(first) = due.first().map(|one| &one.incident.matter)
        && kinds.len() <= SINGLY_MAX
    {
        let is_of_same_node = |kind: &IncidentKind| first.node().is_some() && kind.node() == first.node();
        due.retain(|one| one.incident.matter == *first || is_of_same_node(&one.incident.matter));
    }
    due
}

fn short_cluster(state: &State) -> String {
    format!("{}", state.cluster).chars().take(12).collect()
}

fn notification(state: &State, to: &Name, channel: &Channel, due: &Due<'_>) -> Notification {
    let Message { title, text, urgent } = due.message.clone();
    let (cluster, count) = (short_cluster(state), due.pending.len());
    let key = match due.pending.last() {
        Some(last) => {
            let phase = if last.phase == Phase::Over { "over" } else { "begun" };
            format!("{cluster}-{}-{count}-{phase}", last.incident.id)
        }
        None => {
            let Heard { at, is_down } = due.heard.unwrap_or_default();
            format!("{cluster}-{}-{}", if is_down { "down" } else { "up" }, at.as_ns())
        }
    };
    Notification { to: to.clone(), channel: channel.clone(), key, title, text, urgent }
}
