//! Turns the answer to an HTTP check into a result, and tells when no request is needed. [`stead_proto::site::answers`] has the rules.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::health::Probed;
use stead_proto::id::Name;
use stead_proto::service::{Check, Service};
use stead_proto::site::answers::{self, Head, Life, Meaning, Page, TOO_MANY_REQUESTS, UNAVAILABLE};
use stead_proto::site::{EndpointSpec, Site};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::applications::{Applications, Finding};
use super::find_listener::EndpointPorts;
use super::{http, own_requests, probe};
use crate::host::recent::Freshness;
use crate::host::stops::{Condition, condition_of};

/// The stray page leaves a line in the error log, so its answer is kept.
const STRAY_ANSWER_KEPT_FOR: Duration = Duration::from_secs(10);
/// Visitors may use only some of the applications, so each is asked at least so often.
const UNASKED_FOR_MAX: Duration = Duration::from_secs(60);
const DOUBT_EVERY: Duration = Duration::from_secs(1);
const PAUSE_AFTER_RATE_LIMIT: Duration = Duration::from_secs(20);
/// For so long, a page that has passed for one service passes for another.
const SHARED_FOR: Duration = Duration::from_secs(3);

/// What the site says about the programs behind one HTTP check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Behind {
    /// The check passes a public port, and these jobs run on the holder.
    Jobs { endpoint: Name, jobs: Vec<JobTarget> },
    /// There is nothing to look at, so this never changes.
    Fixed(Life),
}

/// What the checks of one server have in common.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// By endpoint.
    applications: BTreeMap<Name, Applications>,
    /// When the check of each name has last passed.
    passed: BTreeMap<Request, Instant>,
}

/// Port, host and path.
type Request = (u16, Option<String>, String);

/// For one service.
#[derive(Clone, Debug, Default)]
pub(super) struct Judge {
    pub(super) shared: Arc<Mutex<Shared>>,
    /// Without it, only the expected statuses pass: in a dry run, on a cold standby, and for a service that no endpoint needs.
    pub(super) behind: Option<Behind>,
    /// Many applications answer 503 while they start. Visitors then wait, instead of getting that.
    pub(super) is_starting: bool,
    last_answer: Option<(Instant, Head)>,
    /// The answer to the check for which the stray page was asked, and what that has got.
    stray: Option<(Instant, Head, Option<Head>)>,
}

pub(super) struct Judged {
    pub(super) probed: Probed,
    /// Whether it fails with an answer that stead's error page must not replace.
    pub(super) is_answering: bool,
}

impl Behind {
    /// For each service that an endpoint needs.
    pub(super) fn of_site(site: &Site) -> BTreeMap<Name, Self> {
        let mut all = BTreeMap::new();
        for spec in site.endpoints.values() {
            let services = spec.services.iter().filter_map(|name| site.services.get(name));
            all.extend(
                services.filter_map(|service| Some((service.name.clone(), Self::of(site, spec, service)?))),
            );
        }
        all
    }

    fn of(site: &Site, spec: &EndpointSpec, service: &Service) -> Option<Self> {
        let Check::Http { port, socket, .. } = &service.check else { return None };
        let is_public = socket.is_none() && spec.ports.contains(port);
        Some(match &service.job {
            Some(job) if is_public => {
                let jobs = site.jobs_of(&job.endpoint).map(|(_, target)| target.clone()).collect();
                Self::Jobs { endpoint: job.endpoint.clone(), jobs }
            }
            _ if site.checks_applications_of(spec) => Self::Fixed(Life::Checked),
            _ => Self::Fixed(Life::Unknown),
        })
    }
}

impl Judge {
    pub(super) async fn judge(&mut self, service: &Service, fronts: &EndpointPorts, head: Head) -> Judged {
        self.last_answer = Some((Instant::now(), head));
        let Check::Http { expect, path, .. } = &service.check else { return Judged::PASSES };
        let by_status = http::evaluate_status(head.status, *expect);
        let Some(Finding { life, missing }) = self.look().await else {
            return Judged { probed: by_status, is_answering: false };
        };
        let page = if path == "/" { Page::Front } else { Page::Health };
        let is_starting = self.is_starting
            && head.status == UNAVAILABLE
            && !head.has_retry_after
            && by_status != Probed::Ok;
        let hidden = |jobs: &str| Judged {
            probed: Probed::Bad(format!(
                "{jobs} does not work, and the proxy answers {} by itself",
                head.status
            )),
            is_answering: true,
        };
        match answers::meaning(head, *expect, page, life) {
            _ if is_starting => return Judged { probed: by_status, is_answering: life == Life::Alive },
            Meaning::Works => {}
            Meaning::Fails => {
                return Judged {
                    probed: by_status,
                    is_answering: life == Life::Alive && !head.is_gateway_error(),
                };
            }
            Meaning::RefusedOrGone => {
                let stray = self.stray_answer(service, fronts, head, UNASKED_FOR_MAX).await;
                if stray.is_none_or(|stray| stray.status != head.status) {
                    return Judged { probed: by_status, is_answering: false };
                }
            }
            Meaning::MayHideApplication => {
                let stray = self.stray_answer(service, fronts, head, STRAY_ANSWER_KEPT_FOR).await;
                if answers::is_answer_of_proxy(head, stray, life) {
                    return hidden(&missing.join(", "));
                }
            }
        }
        if life == Life::Alive {
            self.stray = None;
        }
        if let Some(job) = self.own_job(service)
            && (missing.iter().any(|name| name == job.name()) || is_not_running(job).await)
        {
            return hidden(job.name());
        }
        self.share(service).await;
        Judged::PASSES
    }

    /// Whether something else shows that a healthy service still is so.
    pub(super) async fn needs_no_request(&self, service: &Service) -> bool {
        let Some((answered_at, head)) = self.last_answer.filter(|(at, _)| at.elapsed() < UNASKED_FOR_MAX)
        else {
            return false;
        };
        let Some(Finding { life, .. }) = self.look().await else { return false };
        let is_limited = head.status == TOO_MANY_REQUESTS && answered_at.elapsed() < PAUSE_AFTER_RATE_LIMIT;
        match life {
            Life::Stopped | Life::Dead => false,
            Life::Unknown | Life::Checked => is_limited,
            Life::Alive => {
                is_limited || own_requests::are_visitors_served() || self.has_passed_for_name(service).await
            }
        }
    }

    /// Ends as soon as an application is not known to live.
    pub(super) async fn doubt(&self) {
        while Box::pin(self.look()).await.is_some_and(|finding| finding.life == Life::Alive) {
            sleep(DOUBT_EVERY).await;
        }
    }

    /// The next time, other jobs may listen.
    pub(super) async fn forget(&self, endpoint: &Name) {
        self.shared.lock().await.applications.remove(endpoint);
    }

    async fn look(&self) -> Option<Finding> {
        Some(match self.behind.as_ref()? {
            Behind::Fixed(life) => Finding { life: *life, missing: Vec::new() },
            Behind::Jobs { endpoint, jobs } => {
                self.shared.lock().await.applications.entry(endpoint.clone()).or_default().look(jobs).await
            }
        })
    }

    async fn stray_answer(
        &mut self,
        service: &Service,
        fronts: &EndpointPorts,
        head: Head,
        kept_for: Duration,
    ) -> Option<Head> {
        if let Some((_, _, stray)) =
            self.stray.filter(|(at, first, _)| *first == head && at.elapsed() < kept_for)
        {
            return stray;
        }
        let stray = probe::stray_page(service, fronts).await;
        self.stray = Some((Instant::now(), head, stray));
        stray
    }

    /// The unit or container of this very service, if a proxy may stand before it.
    fn own_job<'a>(&self, service: &'a Service) -> Option<&'a JobTarget> {
        let target = &service.job.as_ref()?.target;
        (matches!(self.behind, Some(Behind::Jobs { .. })) && *target != JobTarget::Check).then_some(target)
    }

    /// `stead protect` gives the main name's front page to two services: that of the name, and that of the job which serves it.
    async fn share(&self, service: &Service) {
        if let Some(request) = request_of(service).filter(|_| self.own_job(service).is_none()) {
            let passed = &mut self.shared.lock().await.passed;
            passed.retain(|_, at| at.elapsed() < SHARED_FOR);
            passed.insert(request, Instant::now());
        }
    }

    async fn has_passed_for_name(&self, service: &Service) -> bool {
        let Some(request) = request_of(service).filter(|_| self.own_job(service).is_some()) else {
            return false;
        };
        self.shared.lock().await.passed.get(&request).is_some_and(|at| at.elapsed() < SHARED_FOR)
    }
}

impl Judged {
    const PASSES: Self = Self { probed: Probed::Ok, is_answering: false };
}

async fn is_not_running(job: &JobTarget) -> bool {
    matches!(condition_of(job, Freshness::Recent).await, Condition::Stopped | Condition::Crashed)
}

fn request_of(service: &Service) -> Option<Request> {
    let Check::Http { port, host, path, .. } = &service.check else { return None };
    Some((*port, host.clone(), path.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    /// Whether the check of the front page passes, at a server with these two answers.
    async fn passes(behind: Option<Behind>, front: &'static str, others: &'static str) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let check = Check::http(listener.local_addr().unwrap().port(), "/");
        let server = tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = Vec::new();
                stream.read_buf(&mut request).await.unwrap();
                let answer = if request.starts_with(b"GET / ") { front } else { others };
                stream.write_all(format!("HTTP/1.1 {answer}\r\n\r\n").as_bytes()).await.unwrap();
            }
        });
        let service = Service { timeout_ms: 20_000, ..Service::new("web".parse().unwrap(), check) };
        let (mut judge, fronts) = (Judge { behind, ..Judge::default() }, EndpointPorts::default());
        let outcome = probe::probe(&service, &fronts, Duration::MAX, judge.doubt()).await;
        let probe::Outcome::Answered(head, _) = outcome else { panic!("{outcome:?}") };
        let judged = judge.judge(&service, &fronts, head).await;
        server.abort();
        judged.probed == Probed::Ok
    }

    #[tokio::test]
    async fn an_answer_that_the_application_has_chosen_passes() {
        let checked = || Some(Behind::Fixed(Life::Checked));
        for answer in ["503 Back soon", "401 Log in", "429 Slow down", "403 Not from there"] {
            assert!(passes(checked(), answer, answer).await, "{answer}");
            assert!(!passes(None, answer, answer).await, "a dry run must name {answer}");
        }
        assert!(!passes(checked(), "403 Empty directory", "404 Not Found").await);
        assert!(!passes(checked(), "502 Bad Gateway", "502 Bad Gateway").await);
    }

    #[tokio::test]
    async fn a_proxy_that_is_all_that_is_checked_must_announce_its_maintenance() {
        let unknown = || Some(Behind::Fixed(Life::Unknown));
        assert!(passes(unknown(), "503 X\r\nServer: x\r\nretry-after: 60", "").await);
        assert!(!passes(unknown(), "503 X\r\nServer: x", "").await);
    }

    #[tokio::test]
    async fn a_cached_page_and_a_barrier_hide_no_dead_application() {
        let dead = || Some(Behind::Fixed(Life::Dead));
        assert!(!passes(dead(), "200 From the cache", "502 Bad Gateway").await);
        assert!(!passes(dead(), "401 Log in", "401 Log in").await);
        assert!(passes(dead(), "200 From another application", "404 Not Found").await);
    }
}
