//! The task of one service: probes it, publishes its verdict, and requests restarts.

use super::find_listener::EndpointPorts;
use super::job_pace::JobPace;
use super::judge::Judge;
use super::passive_check::{Location, PassiveCheck};
use super::probe::{Outcome, TIMER_LATE_MAX, asked, probe};
use super::restart::{RestartRequest, Restarter};
use super::visitors::Visitors;
use super::{Children, ServiceEvent, Treatment, now};
use crate::host::{Root, work};
use crate::log_events;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use stead_proto::health::{Advice, Health, Probed, Reason, Verdict};
use stead_proto::limits::CHECK_EVERY_MS_MIN;
use stead_proto::service::{self, Check, Service};
use stead_proto::site::hang::AnswerTimes;
use stead_proto::time::Span;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

/// After this many inconclusive probes in a row, the next counts as a failure. A node that cannot probe must
/// not keep serving on an old success.
const INCONCLUSIVE_MAX: u8 = 3;

/// Rate limit for events that only change the reason's text: a command's output may differ every time.
const REWORD_EVERY: Span = Span::from_ms(2_000);
/// After failing for this long, an application is probed as rarely as a healthy one.
const LONG_DOWN: Span = Span::from_ms(30_000);
/// A request that was not needed is considered again after this time.
const SKIPPED_FOR: Duration = Duration::from_millis(500);
/// The time between two probes at the beginning of a failure. Its end must not be noticed much later than visitors notice it.
const SOON: Duration = Duration::from_millis(250);
const SOON_FOR: Span = Span::from_ms(5_000);
const ASK_EVERY: Duration = Duration::from_nanos(service::ASK_EVERY.as_ns());

#[derive(Debug)]
pub(super) enum Control {
    /// Resets the health state and uses this configuration.
    Replace(Box<Service>),
    Finish(Children),
}

#[derive(Debug)]
pub(super) struct Runner {
    service: Arc<Service>,
    fronts: watch::Receiver<EndpointPorts>,
    treatment: watch::Receiver<Treatment>,
    health: Health,
    restarter: Option<Restarter>,
    latest: watch::Sender<ServiceEvent>,
    events: mpsc::Sender<ServiceEvent>,
    published: bool,
    unhealthy_since: Option<stead_proto::time::Instant>,
    /// When the service was last healthy.
    healthy_at: Option<Instant>,
    /// Where it was found last.
    location: Option<Location>,
    /// Replaces probes for a while if the service is healthy.
    passive: Option<PassiveCheck>,
    inconclusive: u8,
    /// How long the last probe took.
    took: Duration,
    visitors: Visitors,
    answer_times: AnswerTimes,
    /// When the probe began during which it was found to hang.
    hangs_since: Option<stead_proto::time::Instant>,
    /// The pause after the first success is longer by this, so that the requests of several services do not arrive together.
    pub(super) offset: Duration,
    pub(super) job_pace: JobPace,
    pub(super) judge: Judge,
    /// See [`ServiceEvent::is_answering`].
    is_answering: bool,
}

impl Runner {
    pub(super) fn new(
        service: Service,
        fronts: watch::Receiver<EndpointPorts>,
        treatment: watch::Receiver<Treatment>,
        latest: watch::Sender<ServiceEvent>,
        events: mpsc::Sender<ServiceEvent>,
    ) -> Self {
        let health = Health::new(&service);
        Self {
            service: Arc::new(service),
            fronts,
            treatment,
            health,
            restarter: None,
            latest,
            events,
            published: true,
            unhealthy_since: None,
            healthy_at: None,
            location: None,
            passive: None,
            inconclusive: 0,
            took: Duration::MAX,
            visitors: Visitors::default(),
            answer_times: AnswerTimes::default(),
            hangs_since: None,
            offset: Duration::ZERO,
            job_pace: JobPace::default(),
            judge: Judge::default(),
            is_answering: false,
        }
    }

    pub(super) async fn run(mut self, mut controls: mpsc::Receiver<Control>) {
        let mut next = Instant::now();
        loop {
            self.brief_judge().await;
            let control = match self.step(next, &mut controls).await {
                Step::Probed { started, outcome, judge, is_answering } => {
                    self.judge = *judge;
                    self.is_answering = is_answering;
                    self.took = started.elapsed();
                    let is_first = self.healthy_at.is_none();
                    self.take(outcome, started);
                    next = Instant::now().max(started + self.interval());
                    if is_first && self.healthy_at.is_some() && self.interval() >= self.offset {
                        next += self.offset;
                    }
                    continue;
                }
                Step::PassedPassively { started, passive } => {
                    if self.has_waiting_visitor(&passive) {
                        continue;
                    }
                    (self.passive, self.healthy_at) = (Some(passive), Some(started));
                    self.publish();
                    next = Instant::now().max(started + self.interval());
                    continue;
                }
                Step::Moved => {
                    next = Instant::now();
                    continue;
                }
                Step::Control(control) => control,
            };
            match control {
                Some(Control::Replace(service)) => {
                    self.health = Health::new(&service);
                    (self.service, self.inconclusive, next) = (service.into(), 0, Instant::now());
                    (self.location, self.healthy_at, self.hangs_since) = (None, None, None);
                    self.publish();
                }
                Some(Control::Finish(children)) => return self.finish(children).await,
                None => return,
            }
        }
    }

    async fn brief_judge(&mut self) {
        self.judge.behind = self.treatment.borrow().behind.get(&self.service.name).cloned();
        self.judge.is_starting = self.job_pace.is_start_awaited(self.healthy_at);
        if let Some(job) = self.service.job.as_ref().filter(|_| self.job_pace.is_on_standby(&self.service)) {
            self.judge.behind = None;
            self.judge.forget(&job.endpoint).await;
        }
    }

    /// Runs one probe at `next`, unless a request arrives first. Meanwhile publishes the verdict if the
    /// restart deadline passes, or the application hangs.
    async fn step(&mut self, next: Instant, controls: &mut mpsc::Receiver<Control>) -> Step {
        let (service, fronts, passive) = (self.service.clone(), self.fronts.clone(), self.passive.take());
        let (usual, mut judge) = (self.took, Box::new(self.judge.clone()));
        let mut probing = Box::pin(async {
            sleep_until(next).await;
            let started = Instant::now();
            if let Some(mut passive) = passive {
                let is_request_due = started >= passive.until;
                if is_request_due && judge.needs_no_request(&service).await {
                    passive.until = Instant::now() + SKIPPED_FOR;
                }
                if passive.passes().await {
                    return Step::PassedPassively { started, passive };
                }
            }
            let fronts = fronts.borrow().clone();
            let (mut outcome, mut is_answering) =
                (probe(&service, &fronts, usual, judge.doubt()).await, false);
            if let Outcome::Answered(head, location) = outcome {
                let judged = judge.judge(&service, &fronts, head).await;
                outcome = Outcome::Found(judged.probed, Some(location));
                is_answering = judged.is_answering;
            }
            Step::Probed { started, outcome, judge, is_answering }
        });
        let from = next.max(Instant::now());
        let mut suspicion =
            self.suspicion().filter(|_| self.treatment.borrow().cheap_to_move.contains(&self.service.name));
        loop {
            let hangs_at = suspicion.map_or(from, |(_, silence)| from + silence);
            let at = now();
            let patience = self.health.deadline(at).map(|deadline| deadline.since(at).as_ns());
            tokio::select! {
                biased;
                control = controls.recv() => return Step::Control(control),
                step = &mut probing => return step,
                () = self.job_pace.moved(), if service.job.is_some() => return Step::Moved,
                () = sleep_for(patience) => self.publish(),
                () = sleep_until(hangs_at), if suspicion.is_some() => {
                    let hangs = |(listener, silence): &(SocketAddr, Duration)| {
                        hangs_at.elapsed() <= TIMER_LATE_MAX && self.visitors.all_wait(*listener, *silence)
                    };
                    if suspicion.take().filter(hangs).is_some() {
                        self.hangs_since.get_or_insert(now().before(span_since(from)));
                        self.publish();
                    }
                }
            }
        }
    }

    /// For a healthy application that usually answers at once: its address, and the silence after which it hangs.
    fn suspicion(&self) -> Option<(SocketAddr, Duration)> {
        let Some(Location::Port(at)) = &self.location else { return None };
        let silence = self.answer_times.hangs_after(&self.service, now())?;
        self.health.verdict(now()).is_healthy().then(|| (*at, Duration::from_nanos(silence.as_ns())))
    }

    fn has_waiting_visitor(&mut self, passive: &PassiveCheck) -> bool {
        let checked = passive.until - ASK_EVERY;
        self.suspicion().is_some_and(|(listener, _)| self.visitors.one_waits(listener, checked))
    }

    fn take(&mut self, outcome: Outcome, started: Instant) {
        let probed = match outcome {
            Outcome::Found(probed, location) => {
                self.location = location.or(self.location.take());
                probed
            }
            Outcome::Answered(..) => unreachable!("each answer is judged in its step"),
            Outcome::Inconclusive(why) => {
                tracing::warn!(service = %self.service.name, why, "a check cannot tell whether the application works");
                self.inconclusive += 1;
                if self.inconclusive <= INCONCLUSIVE_MAX {
                    return;
                }
                Probed::Bad(why)
            }
        };
        self.inconclusive = 0;
        let is_ok = probed == Probed::Ok;
        let mut advice = self.health.observe(probed, now());
        let is_left_to_operator = self.treatment.borrow().left_to_operator.contains(&self.service.name);
        if advice != Advice::Watch
            && is_left_to_operator
            && work::under_way(&Root::of_this_server()).is_some()
        {
            self.health.skip_restart();
            advice = Advice::Watch;
        }
        if is_ok {
            // A pause that has ended by itself counts in full, so that the next one moves nothing.
            let took = self.hangs_since.take().map_or(span_since(started), |since| now().since(since));
            if self.health.verdict(now()).is_healthy() {
                self.answer_times.record(now(), took);
            }
        }
        self.publish();
        if let (Advice::Restart { attempt }, Some(restart)) = (advice, &self.service.restart) {
            let restarter = self.restarter.get_or_insert_with(|| Restarter::start(self.service.name.clone()));
            restarter.restart(RestartRequest {
                how: restart.how.clone(),
                attempt,
                healthy_at: self.healthy_at,
                is_left_to_operator,
            });
        }
        if is_ok {
            self.healthy_at = Some(started);
            let is_settled = self.health.verdict(now()).is_healthy();
            let location = self.location.clone().filter(|_| is_settled);
            self.passive = location.map(|location| PassiveCheck::new(location, started + ASK_EVERY));
        }
    }

    /// Publishes a changed verdict, and one that a slow receiver still has to get.
    fn publish(&mut self) {
        let at = now();
        let verdict = match (self.health.verdict(at), self.hangs_since) {
            (Verdict::Healthy | Verdict::Ailing { .. }, Some(since)) => {
                Verdict::Down { since, reason: Reason::Timeout }
            }
            (verdict, _) => verdict,
        };
        let asked = if verdict.is_healthy() {
            String::new()
        } else {
            asked(&self.service.check, self.location.as_ref())
        };
        let is_answering = self.is_answering && !verdict.is_healthy();
        let (turned, reworded) = {
            let latest = self.latest.borrow();
            let is_other = latest.verdict != verdict || latest.asked != asked;
            let turned = latest.verdict.word() != verdict.word();
            let is_reworded = is_other && at.since(latest.at) >= REWORD_EVERY;
            (turned, is_reworded || latest.is_answering != is_answering)
        };
        if turned {
            self.log(&verdict, &asked, at);
        }
        if turned || reworded {
            let name = self.service.name.clone();
            self.latest.send_replace(ServiceEvent { name, verdict, asked, is_answering, at });
            self.published = false;
        }
        if !self.published {
            let event = self.latest.borrow().clone();
            self.published = !matches!(self.events.try_send(event), Err(TrySendError::Full(_)));
        }
    }

    fn log(&mut self, verdict: &Verdict, asked: &str, at: stead_proto::time::Instant) {
        match verdict {
            Verdict::Unknown => tracing::info!(service = %self.service.name, %verdict),
            Verdict::Healthy => {
                let took_us = self.unhealthy_since.take().map(|since| at.since(since).as_ns() / 1_000);
                tracing::info!(
                    event = %log_events::SERVICE_HEALTHY,
                    service = %self.service.name, %verdict, took_us
                );
            }
            Verdict::Ailing { .. } | Verdict::Down { .. } => {
                self.unhealthy_since.get_or_insert(at);
                tracing::warn!(
                    event = %log_events::SERVICE_FAILING,
                    service = %self.service.name, %verdict, asked
                );
            }
        }
    }

    /// Probes four times as often while an endpoint waits for a restart. Slows down after a long failure, so
    /// as not to fill the application's log.
    fn interval(&self) -> Duration {
        let (every_ms, now) = (self.service.every_ms, now());
        let every = Duration::from_millis(every_ms.into());
        match self.health.verdict(now) {
            Verdict::Ailing { .. } => Duration::from_millis((every_ms / 4).max(CHECK_EVERY_MS_MIN).into()),
            Verdict::Down { since, reason } if reason != Reason::Refused && now.since(since) >= LONG_DOWN => {
                self.job_pace.after_failure(&self.service, every.max(ASK_EVERY))
            }
            Verdict::Down { since, .. } if now.since(since) < SOON_FOR && self.is_cheap_to_probe() => {
                self.job_pace.after_failure(&self.service, every.min(SOON))
            }
            Verdict::Down { .. } => self.job_pace.after_failure(&self.service, every),
            Verdict::Unknown | Verdict::Healthy => every,
        }
    }

    /// A failure that is found at once has not come from an application under load.
    fn is_cheap_to_probe(&self) -> bool {
        self.took < SOON && !self.is_answering && !matches!(self.service.check, Check::Exec { .. })
    }

    async fn finish(self, children: Children) {
        if let Some(restarter) = self.restarter {
            restarter.finish(children).await;
        }
    }
}

enum Step {
    Probed {
        started: Instant,
        outcome: Outcome,
        /// With what it has learned.
        judge: Box<Judge>,
        is_answering: bool,
    },
    /// The passive check passed, so no probe was needed.
    PassedPassively {
        started: Instant,
        passive: PassiveCheck,
    },
    /// An endpoint has come or gone.
    Moved,
    Control(Option<Control>),
}

fn span_since(start: Instant) -> Span {
    Span::from_ns(start.elapsed().as_nanos().try_into().unwrap_or(u64::MAX))
}

async fn sleep_for(ns: Option<u64>) {
    match ns {
        Some(ns) => sleep(Duration::from_nanos(ns)).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn runner(events_max: usize) -> (Runner, mpsc::Receiver<ServiceEvent>) {
        let mut service = Service::new("web".parse().unwrap(), Check::Tcp { port: 80 });
        (service.rise, service.fall) = (1, 1);
        let (events, receiver) = mpsc::channel(events_max);
        let first = ServiceEvent::unknown(service.name.clone());
        let fronts = watch::channel(EndpointPorts::default()).1;
        (
            Runner::new(
                service,
                fronts,
                watch::channel(Treatment::default()).1,
                watch::channel(first).0,
                events,
            ),
            receiver,
        )
    }

    fn found(runner: &mut Runner, probed: Probed) {
        runner.take(Outcome::Found(probed, None), Instant::now());
    }

    #[test]
    fn a_slow_receiver_gets_the_latest_verdict_and_holds_nothing_up() {
        let (mut runner, mut receiver) = runner(1);
        for probed in [Probed::Ok, Probed::Refused, Probed::Ok, Probed::Refused, Probed::Refused] {
            found(&mut runner, probed);
        }
        assert_eq!(receiver.try_recv().unwrap().verdict, Verdict::Healthy);
        assert!(receiver.try_recv().is_err());
        found(&mut runner, Probed::Refused);
        assert_eq!(receiver.try_recv().unwrap(), *runner.latest.borrow());
    }

    #[test]
    fn a_slow_application_is_known_as_such_from_the_moment_that_it_is_healthy() {
        let (mut runner, _receiver) = runner(1);
        runner.service = Service::new(runner.service.name.clone(), Check::http(80, "/")).into();
        let location = Some(Location::Port(([127, 0, 0, 1], 80).into()));
        runner.take(Outcome::Found(Probed::Ok, location), Instant::now() - Duration::from_millis(300));
        assert_eq!((runner.latest.borrow().verdict.word(), runner.suspicion()), ("healthy", None));
    }

    #[test]
    fn the_fourth_inconclusive_probe_counts_as_a_failure() {
        let (mut runner, _receiver) = runner(1);
        found(&mut runner, Probed::Ok);
        for _ in 0..3 {
            runner.take(Outcome::Inconclusive("no descriptors".into()), Instant::now());
            assert_eq!(runner.latest.borrow().verdict, Verdict::Healthy);
        }
        runner.take(Outcome::Inconclusive("no descriptors".into()), Instant::now());
        assert_eq!(runner.latest.borrow().verdict.word(), "down");
    }
}
