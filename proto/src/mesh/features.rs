//! Where the core meets the features: it takes their observations, puts them into reports, and asks them about the data.

use super::{Effect, Mesh, Now, Task};
use crate::command::Command;
use crate::features::absence::accounting::Part;
use crate::features::absence::observed::OwnDisks;
use crate::features::access::checks::AccessChecks;
use crate::features::backup::BackupSeen;
use crate::features::backup::observed::OwnBackups;
use crate::features::certificates::observed::OwnCertificates;
use crate::features::certificates::seen::{CertificateClaim, CertificateSeen};
use crate::features::configuration::ConfigurationSeen;
use crate::features::database::observed::OwnDatabases;
use crate::features::database::{self, DatabasesSeen};
use crate::features::fence::attempts::Attempts;
use crate::features::files::handover::Obstacle;
use crate::features::files::observed::OwnFiles;
use crate::features::files::standstill::Standstills;
use crate::features::files::{self, FilesSeen};
use crate::features::firewall::FirewallSeen;
use crate::features::firewall::observed::OwnFirewall;
use crate::features::forwarding::ForwarderSeen;
use crate::features::integrity;
use crate::features::integrity::baseline::IntegritySeen;
use crate::features::integrity::observed::OwnIntegrity;
use crate::features::jobs::observed::{OwnJobs, Tenure};
use crate::features::jobs::{JobsSeen, LeaseEnd};
use crate::features::notify::{downtime::Downtime, outbox::Outbox, second_sender};
use crate::features::pages::fetch::Fetched;
use crate::features::pages::observed::OwnPages;
use crate::features::placement::observed::OwnPlacement;
use crate::features::rebuild::RebuildSeen;
use crate::features::release::observed::OwnRelease;
use crate::features::release::{Comparison, OwnSeen, Progress, RehearsalSeen, ReleaseSeen};
use crate::id::{Name, NodeId};
use crate::isolation::Place;
use crate::report::upkeep::UpkeepSeen;
use crate::report::{Report, ServiceSeen};
use crate::time::{Instant, Span};
use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};

/// What a feature has seen on this server. It replaces the earlier observation of the same kind and name.
#[derive(Clone, Debug)]
pub enum Observation {
    /// For how long this agent did not run before its start.
    Absent(Span),
    Backup {
        name: Name,
        seen: Box<BackupSeen>,
    },
    Certificate {
        seen: Box<CertificateSeen>,
        claim: Option<Box<CertificateClaim>>,
    },
    /// The installed versions of all configuration files.
    Configuration(BTreeMap<Name, ConfigurationSeen>),
    /// All copies of databases, and the relay.
    Databases(Box<DatabasesSeen>),
    /// The result of a [`Task::FindDeployment`].
    Deployed(bool),
    Files {
        name: Name,
        seen: Box<FilesSeen>,
    },
    /// `None` if this server has no firewall.
    Firewall(Option<Box<FirewallSeen>>),
    /// `None` if no forwarder is needed.
    Forwarder(Option<Box<ForwarderSeen>>),
    /// Whether the disk of a database or of the site's files is full.
    FullDisk(bool),
    /// How the system files differ from the baseline; `None` if they are not checked.
    Integrity(Option<Box<IntegritySeen>>),
    Jobs {
        endpoint: Name,
        seen: Box<JobsSeen>,
    },
    /// The public TCP ports of other programs, each with the name of its program.
    Listening(Vec<(u16, String)>),
    /// The servers that a provider has locked, each with the name of that provider.
    Locked(BTreeMap<NodeId, String>),
    /// A [`super::Task::FetchPage`] has finished.
    Page(Box<Fetched>),
    /// Why the last ping of each outside monitor has failed, if it has; empty unless this server sends them.
    Pings(BTreeMap<Name, Option<String>>),
    /// This server's part in a rebuild, if it has one.
    Rebuild(Option<RebuildSeen>),
    /// Whether this server's release has changed since its last sync.
    OwnRelease(Box<OwnSeen>),
    /// `None` if the site has no rehearsals.
    Rehearsal(Option<Box<RehearsalSeen>>),
    /// This server's release beside that of the reference; `None` if it has none.
    Release(Option<Box<Comparison>>),
    /// Whether the successor has the last changes of a database or directory, for the handover that began then.
    Sent {
        name: Name,
        begun: Instant,
        result: Result<(), Obstacle>,
    },
    /// This server's part in the sync whose order has this log index.
    Sync {
        index: u64,
        progress: Progress,
    },
    /// `None` if this server has not looked, or could not.
    Unaccounted(Option<Vec<Part>>),
    /// Whether an operator is logged in, or a package manager or Compose runs.
    Work(bool),
    /// Whether cron runs a job just now.
    CronJob(bool),
    /// The units and containers of this holder that somebody has stopped in order.
    Stopped(BTreeSet<String>),
    /// The same for the primary of a database.
    DatabaseStopped {
        name: Name,
        is_stopped: bool,
    },
    /// Whether the visitors of a service that fails still get an answer, which is no error of the proxy.
    Answering {
        service: Name,
        is_answering: bool,
    },
    /// Whether visitors are seen to get pages, and none an error.
    VisitorsServed(bool),
    /// See [`UpkeepSeen::failed_in_move`].
    FailedInMove(BTreeMap<Name, String>),
    /// See [`UpkeepSeen::login_unix_ms`].
    Login(u64),
    /// See [`UpkeepSeen::skipped_cron`].
    SkippedCron(Option<String>),
}

/// The features' parts in the core.
#[derive(Debug, Default)]
pub(super) struct Features {
    pub(super) access: AccessChecks,
    backups: OwnBackups,
    certificates: OwnCertificates,
    databases: OwnDatabases,
    pub(super) disks: OwnDisks,
    pub(super) downtime: Downtime,
    pub(super) fence: Attempts,
    files: OwnFiles,
    standstills: Standstills,
    firewall: OwnFirewall,
    integrity: OwnIntegrity,
    pub(super) jobs: OwnJobs,
    pub(super) outbox: Outbox,
    pub(super) pages: OwnPages,
    pub(super) placement: OwnPlacement,
    release: OwnRelease,
    /// Passed on to the status unread.
    pub(super) unaccounted: Option<Vec<Part>>,
    /// Passed on to the reports unread.
    upkeep: UpkeepSeen,
}

/// What the core must do after an observation.
#[derive(Clone, Copy, Debug)]
struct Reaction {
    /// Send a report at once, instead of with the next regular one.
    reports: bool,
    /// It may change which server should serve.
    reconsiders: bool,
}

impl Reaction {
    const NONE: Self = Self { reports: false, reconsiders: false };
    const REPORT: Self = Self { reports: true, reconsiders: false };
    const RECONSIDER: Self = Self { reports: false, reconsiders: true };
    const BOTH: Self = Self { reports: true, reconsiders: true };
}

impl Mesh {
    pub(super) fn observe(&mut self, now: Instant, observation: Observation, out: &mut Vec<Effect>) {
        let reaction = self.record_observation(now, observation);
        if reaction.reports {
            self.reporter.expedite();
        }
        if reaction.reconsiders {
            self.reconsider_all(now, out);
        }
    }

    fn record_observation(&mut self, now: Instant, observation: Observation) -> Reaction {
        let (context, features) = self.context_and_features();
        match observation {
            Observation::Absent(span) => {
                self.history_sampler.absent = span;
                Reaction::NONE
            }
            Observation::Backup { name, seen } => {
                features.backups.take(context, name, *seen);
                Reaction::NONE
            }
            Observation::Certificate { seen, claim } => {
                features.certificates.take(context, *seen, claim);
                Reaction::REPORT
            }
            Observation::Configuration(all) => {
                features.upkeep.configuration = all;
                Reaction::BOTH
            }
            Observation::Databases(seen) => {
                Reaction { reports: features.databases.take(seen), ..Reaction::NONE }
            }
            Observation::Files { name, seen } => {
                features.standstills.take(context.state, context.me, now, &name, &seen);
                features.files.take(context, name, *seen);
                Reaction::RECONSIDER
            }
            Observation::Firewall(seen) => {
                features.firewall.take(seen);
                Reaction::REPORT
            }
            Observation::Forwarder(seen) => {
                self.take_forwarder(seen);
                Reaction::NONE
            }
            Observation::FullDisk(is_full) => {
                features.disks.set_data_full(now, is_full);
                Reaction::BOTH
            }
            Observation::Integrity(seen) => {
                features.integrity.take(seen);
                Reaction::REPORT
            }
            Observation::Jobs { endpoint, seen } => {
                features.jobs.take(&endpoint, *seen);
                Reaction::BOTH
            }
            Observation::Listening(ports) => {
                features.access.take_listening(ports);
                Reaction::NONE
            }
            Observation::Locked(servers) => {
                features.upkeep.locked = servers;
                Reaction::BOTH
            }
            Observation::Page(fetched) => {
                features.pages.take(now, *fetched);
                Reaction::NONE
            }
            Observation::Pings(all) => {
                features.upkeep.pings = all;
                Reaction::NONE
            }
            Observation::Rebuild(seen) => {
                features.upkeep.rebuild = seen;
                Reaction::BOTH
            }
            Observation::Release(comparison) => {
                features.release.take_comparison(now, comparison.map(|comparison| *comparison));
                Reaction::NONE
            }
            Observation::OwnRelease(own) => {
                features.release.take_own(*own);
                Reaction::NONE
            }
            Observation::Rehearsal(seen) => {
                if features.release.is_new_pass(seen.as_deref()) {
                    features.jobs.forget_failures();
                }
                features.release.take_rehearsal(seen.map(|seen| *seen));
                Reaction::NONE
            }
            Observation::Sync { index, progress } => {
                features.release.take_progress(index, progress);
                if features.release.is_mixed() {
                    features.pages.suspend();
                    features.jobs.forget_failures();
                }
                Reaction::BOTH
            }
            Observation::Unaccounted(parts) => {
                features.unaccounted = parts;
                Reaction::NONE
            }
            Observation::Work(is_under_way) => {
                features.placement.take_work(now, is_under_way);
                Reaction::NONE
            }
            Observation::Deployed(is_deployed) => {
                features.placement.take_scan(now, is_deployed);
                Reaction::NONE
            }
            Observation::CronJob(is_running) => {
                features.placement.has_cron_job = is_running;
                Reaction::NONE
            }
            Observation::Stopped(stopped) => {
                features.placement.take_stopped(now, stopped);
                Reaction::NONE
            }
            Observation::DatabaseStopped { name, is_stopped } => {
                features.placement.take_stopped_database(now, name, is_stopped);
                Reaction::NONE
            }
            Observation::Answering { service, is_answering } => {
                features.placement.take_answering(service, is_answering);
                Reaction::RECONSIDER
            }
            Observation::VisitorsServed(are_served) => {
                features.pages.are_visitors_served = are_served;
                Reaction::NONE
            }
            Observation::FailedInMove(jobs) => {
                features.upkeep.failed_in_move = jobs;
                Reaction::REPORT
            }
            Observation::Login(unix_ms) => {
                features.upkeep.login_unix_ms = Some(unix_ms);
                Reaction::REPORT
            }
            Observation::SkippedCron(notice) => {
                features.upkeep.skipped_cron = notice;
                Reaction::REPORT
            }
            Observation::Sent { name, begun, result } => {
                self.handovers.take_sent(&name, begun, result);
                Reaction::RECONSIDER
            }
        }
    }

    /// Adds the observations to a report of this node.
    pub(super) fn with_observations(&self, now: Instant, report: Report) -> Report {
        let (context, features) = (self.context(), &self.features);
        let full_for = features.disks.full_since().map(|since| now.since(since));
        let full_ms = full_for.map(|span| u32::try_from(span.as_ms()).unwrap_or(u32::MAX));
        let upkeep = UpkeepSeen {
            full_ms,
            release: features.release.seen(now),
            called_off: self.handovers.called_off().clone(),
            ..features.upkeep.clone()
        };
        Report {
            fenced: features.fence.uncommitted_results(),
            forwarder: self.forwarder_seen(now),
            certificates: features.certificates.seen(context),
            certificate_claim: features.certificates.claim(context, report.sequence - 1),
            databases: features.databases.seen(&self.state.site),
            backups: features.backups.seen(context),
            files: features.standstills.marked(context.state, now, features.files.seen(context)),
            firewall: features.firewall.seen(),
            integrity: features.integrity.seen(),
            access: features.access.seen(context),
            upkeep: (upkeep != UpkeepSeen::default()).then(|| Box::new(upkeep)),
            pages: features.pages.seen(now),
            idle: features.jobs.idle(now),
            freezes: features.jobs.freezing().cloned().collect(),
            ..report
        }
    }

    /// Features have no timers: they run with each report of this node.
    pub(super) fn run_features(&mut self, Now { at: now, unix_ms }: Now, out: &mut Vec<Effect>) {
        self.advance_handovers(now, out);
        self.call_off_unanswered_moves(now, out);
        self.return_home(now, unix_ms, out);
        // A request could write into a database whose last changes are sent.
        let may_fetch = self.handovers.is_empty() && !self.features.release.is_mixed();
        let (context, features) = self.context_and_features();
        database::observed::publish_peers(context, now, out);
        features.firewall.ban_attackers(context, now, out);
        features.access.start_due(context, now, out);
        if may_fetch {
            features.pages.run(context, now, out);
        }
    }

    /// Runs before this node's report `next`, so that it shows the result.
    pub(super) fn run_jobs(&mut self, now: Instant, next: Place, out: &mut Vec<Effect>) {
        let tenure = |name: &Name| {
            let (is_leaving, is_data_writable) = (self.handovers.has(name), self.is_data_writable(now, name));
            let (since, may_finish) = (self.leases.held_since(now, name)?, self.may_jobs_finish(name));
            Some((name.clone(), Tenure { since, is_leaving, may_finish, is_data_writable }))
        };
        let tenures = self.serving().keys().filter_map(tenure).collect();
        let mut jobs = core::mem::take(&mut self.features.jobs);
        let orders = jobs.run(self.context(), now, next, &tenures);
        for (name, serving) in self.serving().iter().filter(|(name, _)| jobs.may_thaw(now, name)) {
            self.tell_guard(name, LeaseEnd::Is(serving.until), out);
        }
        out.extend(orders.map(|orders| Effect::Task(Task::Jobs(orders))));
        let mut health = jobs.health(self.context(), now, |name| self.health.checked(name));
        // Peers would take a healthy holder whose gate is closed for a hostile one.
        let leaving = self.state.site.endpoints.iter().filter(|(name, _)| self.handovers.has(name));
        for name in leaving.flat_map(|(_, spec)| &spec.services) {
            if health.get(name).or(self.health.checked(name)) == Some(&ServiceSeen::Healthy) {
                health.insert(name.clone(), ServiceSeen::Ailing("its last changes are being sent".into()));
            }
        }
        self.features.jobs = jobs;
        let has_waited = self.wait_for_faults(now, &mut health, out);
        let has_other_waits = self.let_visitors_wait(now);
        if self.health.overrule(health) || has_waited || has_other_waits {
            self.forwarding.expedite();
            self.reconsider_all(now, out);
        }
    }

    /// Whether each database has a primary that lives, and the log names this node as the writer of the SQLite databases.
    fn is_data_writable(&self, now: Instant, endpoint: &Name) -> bool {
        let (state, site) = (&self.state, &self.state.site);
        let has_primary = |name| {
            let primary = state.databases.get(name).map(|record| record.primary);
            primary.is_some_and(|node| node == self.me || self.peer_table.fresh_report(now, node).is_some())
        };
        let is_writer = |name| state.files_holder(name).is_some_and(|(holder, _)| holder == self.me);
        let mut databases =
            site.databases.iter().filter(|(_, spec)| spec.endpoint.as_ref().is_none_or(|of| of == endpoint));
        databases.all(|(name, _)| has_primary(name))
            && site.files_written_by(endpoint).all(is_writer)
            && site.direct_databases(endpoint).all(|name| self.is_primary(name))
    }

    fn is_primary(&self, database: &Name) -> bool {
        self.state.databases.get(database).is_some_and(|record| record.primary == self.me)
            && self.features.databases.is_writable(database)
    }

    /// Whether a database that the application needs on this server has failed here, or cannot come. One that is on its way has not.
    pub(super) fn has_lost_primary(&self, endpoint: &Name) -> bool {
        self.state.site.direct_databases(endpoint).any(|name| {
            self.state.databases.get(name).is_some_and(|record| !record.synced.contains(&self.me))
                && !self.is_primary(name)
        })
    }

    /// An isolated node has no majority either, but its peers tell of that. One that has just stood still could hear nobody.
    pub(super) fn notify_if_alone(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if self.trusts(self.me) && !self.health.was_stalled(now) {
            let (started, is_serving) = (self.started, !self.serving().is_empty());
            let (context, features) = self.context_and_features();
            features.outbox.send_if_alone(context, now, started, is_serving, out);
        }
    }

    /// `due` are the entries that this node's own planner finds due.
    pub(super) fn notify_as_second(
        &mut self,
        now: Now,
        leader: NodeId,
        due: &[Command],
        out: &mut Vec<Effect>,
    ) {
        let is_trusted = |voter: &NodeId| self.trusts(*voter) && !self.sanctions.demoted().contains(voter);
        let is_there = |voter: &NodeId| *voter == self.me || self.hears(now.at, *voter);
        let voters =
            Vec::from_iter(self.state.config.voters.iter().copied().filter(is_trusted).filter(is_there));
        let (me, state, applied_at_start) = (self.me, &*self.state, self.applied_at_start);
        let facts = second_sender::Facts { me, now, state, leader, voters: &voters, due, applied_at_start };
        self.features.outbox.send_as_second(&facts, out);
    }

    pub(super) fn show_report_to_features(&self, now: Instant, out: &mut Vec<Effect>) {
        database::observed::publish_peers(self.context(), now, out);
    }

    /// An isolated or demoted node runs no attempt to fence another.
    pub(super) fn show_state_to_features(&mut self, out: &mut Vec<Effect>) {
        let may_fence = self.trusts(self.me) && !self.sanctions.demoted().contains(&self.me);
        let (context, features) = self.context_and_features();
        features.fence.follow(context.state);
        if may_fence {
            features.fence.start_assigned(context, out);
        }
    }

    /// Whether visitors could not write here, or would get a release that is being installed.
    pub(super) fn has_bad_data(&self) -> bool {
        self.features.disks.full_since().is_some() || self.features.release.is_changing()
    }

    /// Whether the changes of a database are held. A directory goes on passing new files on.
    pub(super) fn holds_mistake_in(&self, files: &Name) -> bool {
        self.features.files.is_held(files)
            && self.state.site.files.get(files).is_some_and(|spec| spec.writer().is_some())
    }

    /// Whether this server's data may be of any age, or a mistake. It takes over last, but a holder stays.
    pub(super) fn has_doubtful_data(&self) -> bool {
        self.features.files.lacks_database(&self.state.site)
            || self.features.files.holds_mistake(self.context())
    }

    /// Whether a peer's fresh report shows none of these problems.
    pub(super) fn reports_good_data(&self, now: Instant, peer: NodeId) -> bool {
        let own = self.features.files.seen(self.context());
        self.peer_table.fresh_report(now, peer).is_some_and(|report| self.has_good_data(report, &own))
    }

    /// Whether the author of `report` could go on with the data of a holder that has these files.
    pub(super) fn has_good_data(&self, report: &Report, of_holder: &BTreeMap<Name, FilesSeen>) -> bool {
        report.full_ms().is_none()
            && !report.release().is_some_and(ReleaseSeen::is_changing)
            && files::observed::could_replace(&self.state.site, &report.files, of_holder)
    }

    /// Whether somebody else may be able to log in to a peer.
    pub(super) fn has_changed_access(&self, peer: NodeId) -> bool {
        integrity::observed::grants_access(self.context(), peer)
            || self.features.access.accepts_wrong_key(peer)
    }

    pub(super) fn has_changed_alone(&self, peer: NodeId) -> bool {
        self.features.integrity.has_changed_alone(self.context(), peer)
    }
}
