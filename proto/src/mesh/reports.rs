//! Sends this node's reports and handles those of its peers.

use super::{Effect, Mesh, Now, Task};
use crate::codec;
use crate::id::{ClusterId, Name, NodeId, PublicKey};
use crate::isolation::Place;
use crate::lease::Lease;
use crate::limits::{PATIENCE, REPORT_EVERY, REPORT_FRAME_BYTES_MAX, REPORT_GAP_MIN};
use crate::liveness::Row;
use crate::memory::PROVEN_SINCE;
use crate::plan::Epoch;
use crate::report::Progress;
use crate::report::{self, LeaseSeen, LogSeen, Reach, Report, ServiceSeen, VerifiedReport};
use crate::sign::{SecretKey, Signed};
use crate::time::Instant;
use alloc::vec::Vec;
use core::net::IpAddr;

/// The chain of this node's reports, and when the next one is due.
#[derive(Debug)]
pub(super) struct Reporter {
    key: SecretKey,
    incarnation: u64,
    sequence: u64,
    previous: [u8; 32],
    last: Instant,
    hurried: bool,
    /// Jobs start only with a report, and visitors may wait for them.
    jobs_start: Instant,
    /// It changes only with the log, so it is not signed for each report.
    progress: Option<(Progress, Signed<Progress>)>,
}

impl Reporter {
    pub(super) const fn new(key: SecretKey, incarnation: u64) -> Self {
        Self {
            key,
            incarnation,
            sequence: 0,
            previous: [0; 32],
            last: Instant::ZERO,
            hurried: true,
            jobs_start: Instant::NEVER,
            progress: None,
        }
    }

    /// Schedules the next report as soon as the rate limit allows.
    pub(super) const fn expedite(&mut self) {
        self.hurried = true;
    }

    pub(super) const fn key(&self) -> &SecretKey {
        &self.key
    }

    /// The number of this start.
    pub(super) const fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// The place of the next report in this node's chain.
    pub(super) const fn next_place(&self) -> Place {
        Place { incarnation: self.incarnation, sequence: self.sequence + 1 }
    }

    fn sign_progress(&mut self, cluster: ClusterId, progress: Progress) -> Signed<Progress> {
        self.progress.take_if(|(signed, _)| *signed != progress);
        let sign = || (progress, self.key.sign(cluster, &progress).expect("four numbers fit"));
        self.progress.get_or_insert_with(sign).1.clone()
    }

    pub(super) fn deadline(&self) -> Instant {
        let earliest = self.last.after(REPORT_GAP_MIN);
        if self.hurried { earliest } else { self.jobs_start.clamp(earliest, self.last.after(REPORT_EVERY)) }
    }
}

impl Mesh {
    pub(super) fn report_if_due(&mut self, now: Now, out: &mut Vec<Effect>) {
        if now.at >= self.reporter.deadline() {
            self.report(now, out);
        }
    }

    /// Sends a report to all peers.
    pub(super) fn report(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.run_jobs(now.at, self.reporter.next_place(), out);
        let mut report = self.compose_report(now);
        if self.state.version >= PROVEN_SINCE {
            report.progress = Some(self.reporter.sign_progress(self.state.cluster, Progress::of(&report)));
        }
        let sign =
            |report: &Report| self.reporter.key.sign_for(self.state.cluster, self.state.version, report);
        let signed = sign(&report).or_else(|_| {
            report.shorten();
            sign(&report)
        });
        let signed = signed.expect("a report fits its frame: every list in it is bounded");
        self.reporter.sequence += 1;
        self.reporter.previous = report::link(&signed);
        self.reporter.last = now.at;
        self.reporter.hurried = false;
        // No event marks a missing report, so check here.
        self.expedite_ssh_checks(now.at);
        if self.finds_anything(now.at) {
            self.sanctions.expedite(now.at);
        }
        let bytes = codec::encode(&signed, REPORT_FRAME_BYTES_MAX);
        out.push(Effect::Report(bytes.expect("a signed report fits its frame")));
        self.remember_row(Row { received: now.at, report: report.into(), signed: signed.into() });
        self.run_features(now, out);
        self.follow_token_server(now.at, out);
    }

    pub(super) fn compose_report(&self, now: Now) -> Report {
        let report = Report {
            from: self.me,
            incarnation: self.reporter.incarnation,
            sequence: self.reporter.sequence + 1,
            previous: self.reporter.previous,
            unix_ms: now.unix_ms,
            config: self.config_seen(now.at),
            log: LogSeen {
                term: self.raft.term,
                voted_for: self.raft.voted_for,
                durable: self.raft.durable,
                applied: self.state.applied,
                digest: self.state.digest,
                leader: self.raft.leader,
            },
            services: self.health.services_of(&self.state.site),
            leases: self.leases_seen(now.at),
            reach: self.reach(now.at),
            isolated: self.sanctions.isolated().iter().copied().collect(),
            gate: self.health.gate().clone(),
            unwell: self.health.faults(now.at),
            traffic: self.health.traffic().clone(),
            routing: self.leases.routing_seen(),
            routes: self.token_server.routes(),
            #[cfg(feature = "next")]
            next: "next".into(),
            ..Report::default()
        };
        self.with_observations(now.at, report)
    }

    fn leases_seen(&self, now: Instant) -> Vec<LeaseSeen> {
        let seen = |(name, lease): (&Name, &Lease)| LeaseSeen {
            endpoint: name.clone(),
            highest: lease.highest(),
            promised: promised(lease, now),
            holding: self.serving().get(name).map(|serving| serving.epoch),
            yields: self.sanctions.yielded().contains(name),
        };
        self.leases.all().iter().map(seen).collect()
    }

    /// A peer that was never heard counts as silent since this start, once [`PATIENCE`] has passed.
    fn reach(&self, now: Instant) -> Vec<(NodeId, Reach)> {
        let unheard = Some(self.started).filter(|started| now.since(*started) >= PATIENCE);
        self.peers()
            .filter_map(|peer| {
                let at = self.peer_table.heard(peer).or(unheard)?;
                let heard_ms_ago = u32::try_from(now.since(at).as_ms()).unwrap_or(u32::MAX);
                let rtt_us = self.peer_table.rtt_us(peer);
                let (head, ssh) = (self.findings.chains.head(peer), self.external_checks.ssh(now, peer));
                let (at, copy) = (self.peer_addresses.of(peer), self.peer_addresses.copy_of(now, peer));
                let looked = self.external_checks.last_ssh_check(now, peer);
                Some((peer, Reach { heard_ms_ago, rtt_us, head, ssh, at, looked, copy }))
            })
            .collect()
    }

    /// Verifies a peer's own report, or handles one that it has forwarded.
    pub(super) fn take_report(
        &mut self,
        now: Instant,
        from: NodeId,
        at: Option<IpAddr>,
        bytes: &[u8],
        out: &mut Vec<Effect>,
    ) {
        let Some(key) = self.key_of_peer(from) else { return };
        let verified = match codec::decode::<Signed<Report>>(bytes, REPORT_FRAME_BYTES_MAX) {
            Ok(signed) if signed.claimed_signer() != key => {
                return self.take_forwarded_report(now, from, signed);
            }
            Ok(signed) => VerifiedReport::new(self.state.cluster, signed).ok(),
            Err(_) => None,
        };
        match verified {
            Some(verified) => self.take_verified_report(now, from, at, &verified, out),
            None => self.findings.missing_reports.reports(now, from),
        }
    }

    fn key_of_peer(&self, node: NodeId) -> Option<PublicKey> {
        Some(self.state.members.get(&node).filter(|_| node != self.me && self.trusts(node))?.key)
    }

    /// Accepts a report only if the sending peer signed it and it is newer than the last one.
    pub(super) fn take_verified_report(
        &mut self,
        now: Instant,
        from: NodeId,
        at: Option<IpAddr>,
        verified: &VerifiedReport,
        out: &mut Vec<Effect>,
    ) {
        let VerifiedReport { report, signed, .. } = verified;
        if self.key_of_peer(from) != Some(signed.claimed_signer()) {
            return;
        }
        if report.from != from || !self.may_read(verified) {
            return self.findings.missing_reports.reports(now, from);
        }
        if self.findings.chains.hear(verified) {
            self.sanctions.expedite(now);
        }
        if self.peer_table.rows().get(&from).is_some_and(|row| report.place() <= row.report.place()) {
            return;
        }
        self.hear(now, from, out);
        self.joining.hear_joined(now, from);
        if self.peer_addresses.of(from) != at {
            self.forwarding.expedite();
        }
        if self.peer_addresses.see(from, at) {
            self.external_checks.check_soon(now, from);
        }
        self.joining.take_report(report, out);
        self.sanctions.challenge_answered(from);
        if self.findings.hear(now, report, at, signed, &self.state) {
            self.sanctions.expedite(now);
        }
        if let Some(claim) = report.certificate_claim.clone() {
            out.push(Effect::Task(Task::RememberCertificate { node: from, claim }));
        }
        self.compare_heads(now, report, out);
        if self.features.jobs.must_answer(self.context(), report) {
            self.reporter.expedite();
        }
        self.remember_row(Row { received: now, report: report.clone(), signed: signed.clone() });
        self.follow_token_server(now, out);
        self.show_report_to_features(now, out);
        self.check_idle_holder(now, from);
        self.resend_if_peer_lags(now, from);
        self.judge_probes(now);
        self.improve_placement(now, out);
    }

    fn remember_row(&mut self, row: Row) {
        let (now, before) = (row.received, self.peer_table.rows().get(&row.report.from));
        self.forwarding.take_row(before, &row);
        if before.is_none_or(|before| differs_for_planner(&before.report, &row.report)) {
            self.leader_loop.expedite(now);
            if !self.sanctions.demoted().is_empty() {
                // A demoted node may have to serve if no other node can.
                self.sanctions.expedite(now);
            }
        }
        self.peer_table.take_row(row);
        self.reporter.jobs_start = self.features.jobs.next_start(self.context());
    }

    pub(super) fn take_service(
        &mut self,
        now: Instant,
        name: Name,
        seen: Option<ServiceSeen>,
        out: &mut Vec<Effect>,
    ) {
        self.health.take_service(name, seen);
        self.reporter.expedite();
        self.reconsider_all(now, out);
    }
}

/// The node and epoch of the promise that is in force at `now`.
pub(super) fn promised(lease: &Lease, now: Instant) -> Option<(NodeId, Epoch)> {
    lease.promise().filter(|promise| promise.runs(now)).map(|promise| (promise.to, promise.epoch))
}

/// Whether two reports differ in a field that the planner reads.
fn differs_for_planner(old: &Report, new: &Report) -> bool {
    old.leases != new.leases
        || old.services != new.services
        || old.unwell != new.unwell
        || old.gate != new.gate
        || old.config.index != new.config.index
        || old.traffic.posture != new.traffic.posture
        || old.traffic.flood.is_some() != new.traffic.flood.is_some()
        || old.traffic.attack.is_some() != new.traffic.attack.is_some()
        || old.traffic.blinded != new.traffic.blinded
        || old.traffic.meddled != new.traffic.meddled
        || old.isolated != new.isolated
        || old.fenced != new.fenced
        || old.routing != new.routing
        || old.integrity != new.integrity
        || old.access != new.access
        || new.databases.as_ref().is_some_and(|seen| seen.is_news(old.databases.as_deref()))
}
