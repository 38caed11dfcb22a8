//! Keeps one certificate of this server valid, loaded and reported.
//!
//! **Invariant.** Neither a restart nor a lost reply causes an extra certificate or an early attempt: the pause,
//! the open order and the outstanding reload are on disk before the step that they guard.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use stead_proto::features::certificates::renewal::{self, Backoff, HOUR_S, Period, Rank};
use stead_proto::features::certificates::seen::{CertificateClaim, CertificateSeen, Condition};
use stead_proto::health::Probed;
use stead_proto::mesh::{Event, Observation};
use stead_proto::roster::bounded_text;
use stead_proto::site::Reload;

use super::account::Account;
use super::acme::{Ca, CaClock};
use super::certbot::Certbot;
use super::error::{Error, ReloadError};
use super::files::{self, Directory, Pair};
use super::job::Job;
use super::order::Client;
use super::x509;
use crate::base::text::hex;
use crate::log_events;
use crate::service::exec;

const JOURNAL: &str = "order.json";
/// How often the CA is asked for its time and renewal window.
const CONTACT_EVERY_S: u64 = 6 * HOUR_S;
/// How soon files that an operator replaced or deleted are noticed.
const READ_EVERY: Duration = Duration::from_secs(60);
/// Between the first orders of two servers.
const STAGGER_S: u64 = 2;
const RELOAD_TIMEOUT: Duration = Duration::from_secs(90);
const RELOAD_RETRY_MIN: Duration = Duration::from_secs(2);
const RELOAD_RETRY_MAX: Duration = Duration::from_secs(300);

/// What survives a restart.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Journal {
    /// The settings and the account that `backoff` and `order` belong to.
    settings: String,
    #[serde(with = "StoredBackoff")]
    backoff: Backoff,
    error: Option<String>,
    order: Option<OpenOrder>,
    /// The CA of the last certificate.
    issuer: Option<String>,
    /// The group that may read the files.
    group: Option<String>,
    /// The serial number of the certificate with which the application was last reloaded.
    loaded: String,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Backoff")]
struct StoredBackoff {
    failures: u32,
    since_s: u64,
    wait_s: u64,
}

#[derive(Clone, Serialize, Deserialize)]
struct OpenOrder {
    url: String,
    key_pem: String,
}

struct FailedReload {
    at: Instant,
    wait: Duration,
    why: String,
}

pub(super) struct Renewer<'a> {
    job: &'a Job,
    started: Instant,
    directory: Directory,
    journal: Journal,
    installed: Option<Pair>,
    certbot: Certbot,
    claim: Option<CertificateClaim>,
    read_at: Instant,
    clock: CaClock,
    window: Option<Period>,
    /// The pause before the next contact, in seconds since `started`. It counts failures that precede an order.
    contact: Backoff,
    contact_error: Option<String>,
    failed_reload: Option<FailedReload>,
    reported: Option<CertificateSeen>,
}

impl<'a> Renewer<'a> {
    pub(super) fn new(job: &'a Job) -> Self {
        let default = || job.context.home.join(super::job::DIRECTORY).join(job.name.as_str());
        let path = job.spec.directory.as_ref().map_or_else(default, Into::into);
        let mut renewer = Self {
            job,
            started: Instant::now(),
            directory: Directory { path, group: job.spec.group.clone() },
            journal: files::load(&job.data_file(JOURNAL)),
            installed: None,
            certbot: Certbot::default(),
            claim: None,
            read_at: Instant::now(),
            clock: CaClock::default(),
            window: None,
            contact: Backoff::default(),
            contact_error: None,
            failed_reload: None,
            reported: None,
        };
        renewer.read_files();
        renewer
    }

    /// Does what is due. An order blocks for as long as it takes.
    pub(super) fn step(&mut self) {
        let Some(rank) = self.job.rank() else { return };
        if self.read_at.elapsed() > READ_EVERY {
            self.read_files();
        }
        self.certbot.look(&self.job.spec);
        if self.contact.is_over(self.uptime_s()) || (self.contact.failures == 0 && self.must_order(rank)) {
            let failure = self.contact_ca(rank).err();
            self.contact = match &failure {
                None => Backoff { failures: 0, since_s: self.uptime_s(), wait_s: CONTACT_EVERY_S },
                Some(error) => self.contact.failed(self.uptime_s(), error.retry_after_s()),
            };
            self.contact_error = failure.map(|error| self.log_failure(&error.to_string()));
        }
        self.follow_certbot();
        self.reload_if_due();
        self.report(rank);
    }

    fn uptime_s(&self) -> u64 {
        self.started.elapsed().as_secs()
    }

    /// A file that cannot be read now is assumed unchanged.
    fn read_files(&mut self) {
        self.read_at = Instant::now();
        match self.directory.read() {
            Ok(pair) => self.use_pair(pair),
            Err(error) => tracing::debug!(%error, "cannot read the certificate"),
        }
        self.follow_settings();
    }

    fn use_pair(&mut self, pair: Option<Pair>) {
        let Job { context, name, claims, keys, .. } = self.job;
        if pair.as_ref().map(|pair| &pair.leaf) != self.installed.as_ref().map(|pair| &pair.leaf) {
            (self.window, self.reported, self.failed_reload) = (None, None, None);
            let revocable = pair.as_ref().filter(|pair| !pair.leaf.is_self_signed);
            self.claim = revocable.and_then(|pair| pair.claim(name, self.job.cluster(), context.me));
        }
        if let Some(pair) = &pair {
            keys.insert(name.clone(), pair.pem());
        }
        self.claim.iter().for_each(|claim| claims.offer(context.me, claim.clone()));
        self.installed = pair;
    }

    /// Other settings or another token may have removed the cause of a failure, so they end the pause.
    fn follow_settings(&mut self) {
        let (Ok(account), spec) = (self.account(), &self.job.spec) else { return };
        let settings = serde_json::json!([account.thumbprint(), spec.ca, spec.names, spec.dns]).to_string();
        if self.journal.settings != settings {
            self.journal.settings = settings;
            (self.journal.backoff, self.journal.order, self.journal.error) = Default::default();
            self.contact = Backoff::default();
        }
    }

    fn account(&self) -> Result<Account, Error> {
        self.job.account_of(self.job.context.me)
    }

    /// The installed certificate, unless it is a placeholder, lacks a name, or is from the previous CA.
    fn suitable(&self) -> Option<&x509::Leaf> {
        let (leaf, spec) = (&self.installed.as_ref()?.leaf, &self.job.spec);
        let same_ca = self.journal.issuer.as_ref().is_none_or(|issuer| *issuer == spec.ca);
        (same_ca && !leaf.is_self_signed && leaf.covers(&spec.names)).then_some(leaf)
    }

    fn renews_at_s(&self, rank: Rank) -> Option<u64> {
        Some(renewal::renews_at_s(self.suitable()?.lifetime, self.window, rank))
    }

    fn must_order(&self, rank: Rank) -> bool {
        let (now_s, backoff) = (self.clock.now_s(), self.journal.backoff);
        if self.certbot.better_pair(&self.job.spec, now_s).is_some() {
            return false;
        }
        match self.renews_at_s(rank) {
            Some(due_s) => now_s >= due_s && backoff.is_over(now_s),
            // Files that were deleted or moved are replaced without the pause that follows a success.
            None => {
                self.uptime_s() >= rank.place * STAGGER_S && (backoff.failures == 0 || backoff.is_over(now_s))
            }
        }
    }

    /// Learns the time and the renewal window, and orders if that is still due.
    fn contact_ca(&mut self, rank: Rank) -> Result<(), Error> {
        let mut ca = Ca::connect(&self.job.spec)?;
        self.clock = ca.clock;
        self.use_pair(self.directory.read()?);
        let id = self.suitable().and_then(x509::Leaf::renewal_id);
        self.window = id.and_then(|id| ca.renewal_window(&id)).or(self.window);
        if !self.must_order(rank) {
            return Ok(());
        }
        self.follow_settings();
        let account = self.account()?;
        self.report(rank);
        let before = self.journal.backoff;
        self.journal.backoff = before.failed(self.clock.now_s(), 0);
        self.journal.error = Some(Error::Cancelled.to_string());
        self.save()?;
        (self.journal.backoff, self.journal.error) = match self.order(&mut ca, account) {
            Ok(lifetime) => (Backoff::succeeded(self.clock.now_s(), lifetime), None),
            Err(Error::Cancelled) => (before, None),
            Err(error) => {
                self.journal.order.take_if(|_| error.is_final());
                (
                    before.failed(self.clock.now_s(), error.retry_after_s()),
                    Some(self.log_failure(&error.to_string())),
                )
            }
        };
        self.save()
    }

    fn order(&mut self, ca: &mut Ca, account: Account) -> Result<Period, Error> {
        let (job, account) = (self.job, ca.register(account)?);
        let mut client = Client { job, ca, account, challenges_file: job.data_file("order-challenges.json") };
        let order = match self.journal.order.clone() {
            Some(order) => order,
            None => {
                let replaces = self.window.and_then(|_| self.suitable()?.renewal_id());
                let key_pem = x509::new_key().ok_or(Error::Key)?;
                OpenOrder { url: client.begin(&job.spec.names, replaces)?, key_pem }
            }
        };
        self.journal.order = Some(order.clone());
        self.save()?;
        let pair = client.complete(&order.url, &order.key_pem)?;
        if pair.leaf.is_self_signed {
            return Err(Error::Malformed("issuer"));
        }
        self.directory.install(&pair)?;
        (self.journal.order, self.journal.issuer) = (None, Some(job.spec.ca.clone()));
        self.journal.group.clone_from(&job.spec.group);
        let (serial, lifetime) = (hex(&pair.leaf.serial), pair.leaf.lifetime);
        tracing::info!(
            event = %log_events::CERTIFICATE_ISSUED,
            certificate = %job.name, serial, directory = %self.directory.path.display(), "a new certificate is installed"
        );
        self.use_pair(Some(pair));
        Ok(lifetime)
    }

    fn follow_certbot(&mut self) {
        let (spec, now_s) = (&self.job.spec, self.clock.now_s());
        let installed = self.installed.as_ref().map(|pair| &pair.leaf);
        let mut better = self.certbot.better_pair(spec, now_s);
        // The first order shows whether stead can order at all, so certbot's certificate does not take its place before it has failed.
        let has_failed = self.contact.failures > 0 || self.journal.backoff.failures > 0;
        if better.is_none() && (self.suitable().is_some() || has_failed) {
            better = self.certbot.longer_pair(spec, installed, now_s);
        }
        let Some(better) = better else { return };
        if installed == Some(&better.leaf) {
            return;
        }
        match self.directory.install(better) {
            Ok(()) => self.read_files(),
            Err(error) => {
                tracing::debug!(%error, "cannot install certbot's certificate: this is tried again")
            }
        }
    }

    fn reload_if_due(&mut self) {
        let Some(pair) = &self.installed else {
            self.failed_reload = None;
            return;
        };
        let (serial, spec) = (hex(&pair.leaf.serial), &self.job.spec);
        let has_group = self.journal.group == spec.group;
        let is_loaded = has_group && (spec.reload.is_none() || self.journal.loaded == serial);
        if is_loaded || self.failed_reload.as_ref().is_some_and(|failed| failed.at.elapsed() < failed.wait) {
            return;
        }
        let readable =
            if has_group { Ok(()) } else { self.directory.install(pair).map_err(|error| error.to_string()) };
        let wait = self
            .failed_reload
            .take()
            .map_or(RELOAD_RETRY_MIN, |failed| RELOAD_RETRY_MAX.min(2 * failed.wait));
        match readable.and_then(|()| self.reload().map_err(|error| error.to_string())) {
            Ok(()) => {
                (self.journal.loaded, self.journal.group) = (serial, spec.group.clone());
                if let Err(error) = self.save() {
                    tracing::debug!(%error, "cannot note the reload: it is repeated after a restart");
                }
            }
            Err(why) => {
                self.failed_reload =
                    Some(FailedReload { at: Instant::now(), wait, why: self.log_failure(&why) })
            }
        }
    }

    fn reload(&self) -> Result<(), ReloadError> {
        let Some(command) = self.job.spec.reload.as_ref().map(Reload::command) else { return Ok(()) };
        let (sender, result) = std::sync::mpsc::sync_channel(1);
        let task = self.job.runtime.spawn(async move { sender.send(exec::run(&command).await) });
        let result = result.recv_timeout(RELOAD_TIMEOUT);
        task.abort();
        match result {
            Ok(Ok(Probed::Ok)) => {}
            Ok(Ok(Probed::Bad(why))) => return Err(ReloadError::Failed(why)),
            Ok(Err(error)) => return Err(ReloadError::Start(error)),
            Ok(Ok(Probed::Refused | Probed::Timeout)) | Err(_) => {
                return Err(ReloadError::Timeout);
            }
        }
        tracing::info!(event = %log_events::CERTIFICATE_LOADED, certificate = %self.job.name, "the application is reloaded");
        Ok(())
    }

    fn report(&mut self, rank: Rank) {
        let (backoff, now_s, due_s) = (self.journal.backoff, self.clock.now_s(), self.renews_at_s(rank));
        let is_due = due_s.is_none_or(|due_s| now_s >= due_s);
        let failures = if is_due { backoff.failures.saturating_add(self.contact.failures) } else { 0 };
        let condition = renewal::condition(self.suitable().map(|leaf| leaf.lifetime), failures, now_s);
        let new_names = bounded_text(&self.certbot.new_names(&self.job.spec, now_s).join(", "));
        let (condition, error) = match &self.failed_reload {
            Some(failed) if condition == Condition::Valid => (Condition::NotLoaded, Some(&failed.why)),
            None if condition == Condition::Valid && !new_names.is_empty() => {
                (Condition::NewNames, Some(&new_names))
            }
            Some(_) | None => (condition, self.contact_error.as_ref().or(self.journal.error.as_ref())),
        };
        let seen = CertificateSeen {
            name: self.job.name.clone(),
            condition,
            expires_unix_s: self.installed.as_ref().map(|pair| pair.leaf.lifetime.until_s),
            renews_unix_s: due_s.max((backoff.failures > 0).then_some(backoff.until_s())),
            error: error.cloned(),
            revocation_error: self.job.revocation_error.borrow().clone(),
        };
        if self.reported.as_ref() != Some(&seen) {
            let event = Event::Observed(Observation::Certificate {
                seen: Box::new(seen.clone()),
                claim: self.claim.clone().map(Box::new),
            });
            // If the queue is full, the next step tries again.
            self.reported = self.job.context.events.try_send(event).ok().map(|()| seen);
        }
    }

    fn save(&self) -> Result<(), Error> {
        files::store(&self.job.data_file(JOURNAL), &self.journal)
    }

    /// Returns the text for the report.
    fn log_failure(&self, why: &str) -> String {
        let why = bounded_text(why);
        tracing::warn!(
            event = %log_events::CERTIFICATE_FAILED,
            certificate = %self.job.name, why, "cannot update the certificate: this is tried again"
        );
        why
    }
}
