//! The application on one server, with the agent's real rules for its health, and a model of the test of configuration files.

use super::site;
use crate::models::view::{Told, View};
use stead_proto::features::configuration::ConfigurationSeen;
use stead_proto::features::configuration::spec::Tree;
use stead_proto::health::{Advice, Health, Probed, Verdict};
use stead_proto::mesh::{Event, Observation};
use stead_proto::report::ServiceSeen;
use stead_proto::service::{ASK_EVERY, TIMEOUT_MS};

const START_MS: u64 = 5_000;
/// As in the agent: a test passes after the first time, and fails after the second.
const TEST_MS: [u64; 2] = [6_000, 15_000];

type Digest = [u8; 32];

#[derive(Debug)]
pub(super) struct Application {
    health: Health,
    told: Told<ServiceSeen>,
    up_at_ms: u64,
    pub(super) is_hung: bool,
    /// Until then, a check of a healthy application only asks whether its port is open.
    asks_at_ms: u64,
    /// When the check under way times out.
    times_out_at_ms: Option<u64>,
    /// The version of the files with which it works, and the installed one.
    right: Digest,
    installed: Option<Digest>,
    test_since_ms: Option<u64>,
    result: Told<ConfigurationSeen>,
}

impl Application {
    pub(super) fn start(now_ms: u64, right: &Tree) -> Self {
        Self {
            health: Health::new(&site::service()),
            told: Told::nothing(),
            up_at_ms: now_ms + START_MS,
            is_hung: false,
            asks_at_ms: 0,
            times_out_at_ms: None,
            right: right.digest,
            installed: None,
            test_since_ms: None,
            result: Told::nothing(),
        }
    }

    /// After a power cut.
    pub(super) fn restart(&mut self, now_ms: u64) {
        (self.health, self.up_at_ms, self.is_hung) =
            (Health::new(&site::service()), now_ms + START_MS, false);
        (self.told, self.result, self.test_since_ms) = (Told::nothing(), Told::nothing(), None);
    }

    pub(super) fn answers(&self, now_ms: u64) -> bool {
        now_ms >= self.up_at_ms && !self.is_hung && self.installed == Some(self.right)
    }

    pub(super) fn step(&mut self, view: &View<'_>, events: &mut Vec<Event>) {
        let now = view.now;
        if let Some(probed) = self.probe(now.unix_ms)
            && matches!(self.health.observe(probed, now.at), Advice::Restart { .. })
        {
            (self.up_at_ms, self.is_hung) = (now.unix_ms + START_MS, false);
        }
        let seen = match self.health.verdict(now.at) {
            Verdict::Unknown => ServiceSeen::Unknown,
            Verdict::Healthy => ServiceSeen::Healthy,
            Verdict::Ailing { reason, .. } => ServiceSeen::Ailing(reason.to_string()),
            Verdict::Down { reason, .. } => ServiceSeen::Down(reason.to_string()),
        };
        events.extend(
            self.told.news(seen).map(|seen| Event::Service { name: view.name.clone(), seen: Some(seen) }),
        );
        if let Some(seen) = self.install(view).and_then(|seen| self.result.news(seen)) {
            events.push(Event::Observed(Observation::Configuration([(view.name.clone(), seen)].into())));
        }
    }

    fn probe(&mut self, now_ms: u64) -> Option<Probed> {
        if now_ms < self.up_at_ms {
            return Some(Probed::Refused);
        }
        if now_ms < self.asks_at_ms {
            return Some(Probed::Ok);
        }
        if self.is_hung {
            self.times_out_at_ms.get_or_insert(now_ms + u64::from(TIMEOUT_MS));
            return self.times_out_at_ms.take_if(|at_ms| now_ms >= *at_ms).map(|_| Probed::Timeout);
        }
        if !self.answers(now_ms) {
            return Some(Probed::Bad("status 500".into()));
        }
        self.asks_at_ms = now_ms + ASK_EVERY.as_ms();
        Some(Probed::Ok)
    }

    /// Returns a result once there is one.
    fn install(&mut self, view: &View<'_>) -> Option<ConfigurationSeen> {
        let View { me, now, state, name, .. } = *view;
        let digest = state.wanted_configuration(name, me)?.digest;
        if self.result.last().is_some_and(|seen| seen.digest == digest) {
            return None;
        }
        if view.is_full {
            return Some(ConfigurationSeen { digest, problem: Some("no space left on device".into()) });
        }
        let rollout = state.rollout(name)?;
        self.installed = Some(digest);
        let mut problem = None;
        if rollout.trying == Some(me) {
            let ([passes, fails], since_ms) = (TEST_MS, *self.test_since_ms.get_or_insert(now.unix_ms));
            let is_healthy = self.health.verdict(now.at).is_healthy();
            if now.unix_ms - since_ms < if is_healthy { passes } else { fails } {
                return None;
            }
            if !is_healthy {
                (self.installed, problem) = (Some(rollout.stable.digest), Some("service web fails".into()));
            }
        }
        self.test_since_ms = None;
        Some(ConfigurationSeen { digest, problem })
    }
}
