//! Replaces a lost or isolated server, or one with a full disk, one log entry for each step.
//!
//! **Invariant.** A rebuild begins only during an absence, within its budget, and on the signed reports of a majority of
//! voters. The old server loses nothing until the new one joins, so a provider that is down for hours costs no server. A
//! database's primary is never replaced, because it may have commits that no copy has.
//!
//! Deliberately absent: deleting a machine. The old one may hold evidence, backups or the last uploads.

use super::{Rebuild, RebuildSeen, RebuildStage};
use crate::command::Outcome;
use crate::evidence;
use crate::features::certificates::seen::Condition;
use crate::features::database::Stage;
use crate::features::fence::spec::ATTEMPTS_MAX;
use crate::id::{NodeId, PublicKey};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::limits::{BOOT_MS_MAX, OPERATORS_MAX, PATIENCE, REBUILDS_MAX};
use crate::reason::{Reason, Refusal};
use crate::report::{Report, serves};
use crate::roster::{Member, Role, Standing};
use crate::routing::Progress;
use crate::sign::Signed;
use crate::state::{Invitation, State};
use alloc::{format, string::String, vec::Vec};

/// What happens next in the replacement of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Begin,
    Invite(PublicKey),
    Boot {
        ticket: PublicKey,
        unix_ms: u64,
    },
    /// Remove the old server from the roster.
    Retire,
    Finish(NodeId),
    Abandon(IncidentText),
}

impl State {
    /// The node that creates servers, unless it is isolated.
    #[must_use]
    pub fn builder(&self) -> Option<NodeId> {
        let member = self.member_named(self.site.rebuild.as_ref()?.by.as_str())?;
        Some(member.id).filter(|node| !self.is_isolated(*node))
    }

    /// The unfinished replacement of a server.
    #[must_use]
    pub fn rebuild_of(&self, old: NodeId) -> Option<&Rebuild> {
        self.rebuilds.iter().find(|rebuild| rebuild.old.id == old && !rebuild.stage.has_ended())
    }

    /// The rebuild that the builder works on. Earlier ones wait for a provider that fails.
    #[must_use]
    pub fn awaited_rebuild(&self) -> Option<&Rebuild> {
        self.rebuilds.iter().rfind(|rebuild| rebuild.stage.awaits_server())
    }

    /// A member, or a server that a recent rebuild has replaced.
    #[must_use]
    pub fn member_or_replaced(&self, node: NodeId) -> Option<&Member> {
        let replaced = || self.rebuilds.iter().map(|rebuild| &rebuild.old).find(|old| old.id == node);
        self.members.get(&node).or_else(replaced)
    }

    /// Whether a recent rebuild has added this server.
    #[must_use]
    pub fn is_rebuilt(&self, node: NodeId) -> bool {
        self.rebuilds.iter().any(|rebuild| rebuild.stage.server() == Some(node))
    }

    /// Whether this is the new server of an unfinished rebuild.
    pub(crate) fn is_being_rebuilt(&self, node: NodeId) -> bool {
        self.rebuilds.iter().any(|rebuild| rebuild.stage == RebuildStage::Joined(node))
    }

    /// The step that these reports justify.
    pub(crate) fn next_rebuild_step(&self, old: NodeId, reports: &[&Report]) -> Option<Step> {
        let Some(rebuild) = self.rebuild_of(old) else {
            return self.may_rebuild(old, reports).then_some(Step::Begin);
        };
        if let Some(why) = self.reason_to_abandon(rebuild, reports) {
            return Some(Step::Abandon(why));
        }
        let report_of = |node| reports.iter().copied().find(|report| report.from == node);
        let of_builder = || rebuild.seen_in(report_of(self.builder()?)?);
        match rebuild.stage {
            RebuildStage::Ordered => {
                let has_room = self.operators.len() < OPERATORS_MAX;
                of_builder()?.ticket.filter(|key| has_room && self.may_be_ticket(key)).map(Step::Invite)
            }
            RebuildStage::Invited(ticket) => {
                let unix_ms = self.time_of_majority(reports)?;
                of_builder()?.is_done.then_some(Step::Boot { ticket, unix_ms })
            }
            RebuildStage::Joined(_) if self.members.contains_key(&old) => {
                // Removal would end the fencing too.
                let is_fenced = self.fences.get(&old).is_none_or(|fencing| {
                    fencing.attempt >= ATTEMPTS_MAX
                        || fencing.outcome.as_ref().is_some_and(|outcome| outcome.failed.is_none())
                });
                (is_fenced && !self.config.voters.contains(&old)).then_some(Step::Retire)
            }
            RebuildStage::Joined(new) => {
                let is_undrained = self.members.get(&new)?.standing == Standing::Active;
                (is_undrained || self.lack(rebuild, report_of(new)?).is_none()).then_some(Step::Finish(new))
            }
            RebuildStage::Created { .. } | RebuildStage::Done(_) | RebuildStage::Abandoned => None,
        }
    }

    /// What the new server still lacks before it may take over, by its own report.
    pub(crate) fn lack(&self, rebuild: &Rebuild, report: &Report) -> Option<&'static str> {
        let (node, site) = (report.from, &self.site);
        if !rebuild.seen_in(report).is_some_and(|seen| seen.is_done) {
            return Some("its secrets");
        }
        if site.firewall.is_some() && report.firewall.as_ref().is_none_or(|seen| seen.problem.is_some()) {
            return Some("its firewall");
        }
        if !self.is_server(node) {
            return None;
        }
        let has_configuration = |name| {
            let both = report.configuration(name).zip(self.wanted_configuration(name, node));
            both.is_some_and(|(seen, wanted)| seen.digest == wanted.digest && seen.problem.is_none())
        };
        let has_database = |name| {
            !self.database_servers(name).contains(&node)
                || report.database(name).is_some_and(|seen| seen.stage == Stage::Following)
        };
        let has_files = |name| {
            !self.files_servers(name).contains(&node)
                || report.files.get(name).is_some_and(|seen| !seen.behind_ms.is_empty() && seen.waiting == 0)
        };
        let valid = report.certificates.iter().filter(|seen| seen.condition == Condition::Valid).count();
        let can_route = !report.routing.iter().any(|seen| matches!(seen.progress, Progress::Unable(_)));
        let all = [
            (!self.lacks_release(report), "the release"),
            (site.configuration.keys().all(has_configuration), "the configuration files"),
            (site.databases.keys().all(has_database), "a copy of the database"),
            (site.files.keys().all(has_files), "a copy of the files"),
            (valid >= site.certificates.len(), "a certificate"),
            (can_route, "a working token"),
            (site.endpoints.values().all(|spec| serves(report, spec)), "healthy services"),
        ];
        all.into_iter().find(|(has, _)| !has).map(|(_, what)| what)
    }

    pub(crate) fn advance_rebuild(
        &mut self,
        index: u64,
        old: NodeId,
        reports: &[Signed<Report>],
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let reports = evidence::verified(self, reports);
        let step = self.next_rebuild_step(old, &Vec::from_iter(reports.values())).ok_or(Reason::NotDue)?;
        let member = self.rebuild_of(old).map(|rebuild| &rebuild.old).or(self.members.get(&old));
        let member = member.cloned().ok_or(Reason::NoSuchNode { node: old })?;
        let (kind, name) = (IncidentKind::Rebuild(old), member.name.clone());
        match step {
            Step::Begin => {
                let by = self.name_of(self.builder().unwrap_or_default());
                self.note(index, &kind, unix_ms, IncidentText::RebuildBegun { name, by });
                self.absence.iter_mut().for_each(|absence| absence.rebuilds += 1);
                self.make_room_for_rebuild();
                self.rebuilds.push(Rebuild { epoch: index, old: member, stage: RebuildStage::Ordered });
            }
            Step::Invite(ticket) => {
                let until_unix_ms = self.absence.as_ref().map_or(0, |absence| absence.until_unix_ms);
                self.add_ticket(
                    index,
                    ticket,
                    Invitation { name, role: member.role, until_unix_ms, used: false },
                    0,
                )?;
                self.set_stage(old, RebuildStage::Invited(ticket));
            }
            Step::Boot { ticket, unix_ms: since } => {
                let machine =
                    self.rebuild_of(old).map(|rebuild| self.machine_name(rebuild)).unwrap_or_default();
                self.note(index, &kind, unix_ms, IncidentText::RebuildCreated { machine });
                self.set_stage(old, RebuildStage::Created { ticket, unix_ms: since });
            }
            Step::Retire => {
                self.forget(old);
                self.baselines.of.remove(&old);
                self.roster_index = index;
            }
            Step::Finish(new) => {
                self.members.entry(new).and_modify(|member| member.standing = Standing::Active);
                self.record_approved_release(index, new);
                self.close(&kind, unix_ms, IncidentText::RebuildDone { name });
                self.set_stage(old, RebuildStage::Done(new));
            }
            Step::Abandon(why) => {
                if let Some(ticket) = self.rebuild_of(old).and_then(|rebuild| rebuild.stage.ticket()) {
                    self.withdraw(&ticket);
                }
                self.close(&kind, unix_ms, why);
                self.set_stage(old, RebuildStage::Abandoned);
            }
        }
        Ok(Outcome::Done)
    }

    /// The machine's name at its provider: a host name that no other rebuild uses.
    #[must_use]
    pub fn machine_name(&self, rebuild: &Rebuild) -> String {
        let ([one, two, three, ..], epoch) = (self.cluster.0, rebuild.epoch);
        format!(
            "{}-{one:02x}{two:02x}{three:02x}-{epoch}",
            rebuild.old.name.as_str().replace(['_', '.'], "-")
        )
    }

    /// The server that a ticket replaces, if it is the ticket of a rebuild.
    pub(crate) fn replaced_by_ticket(&self, key: &PublicKey) -> Option<NodeId> {
        self.rebuilds
            .iter()
            .find(|rebuild| rebuild.stage.ticket() == Some(*key))
            .map(|rebuild| rebuild.old.id)
    }

    /// Gives the name and role of `old` to the new server. `old` stays as a drained learner until it has lost its vote.
    pub(crate) fn admit_replacement(
        &mut self,
        index: u64,
        old: NodeId,
        member: Member,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        if self.is_primary(old) {
            return Err(Reason::NotDue.into());
        }
        // A refused command must change nothing.
        let (mut next, name, new) = (self.clone(), member.name.clone(), member.id);
        let retired = next.members.get_mut(&old).ok_or(Reason::NoSuchNode { node: old })?;
        retired.name = format!("replaced-{}", old.0).parse().map_err(|_| Refusal::Unreadable)?;
        (retired.role, retired.standing) = (Role::Learner, Standing::Drained);
        next.add_member(Member { standing: Standing::Drained, ..member })?;
        *self = next;
        self.roster_index = index;
        // A package may have made an empty database on the new machine.
        for database in Vec::from_iter(self.databases.keys().cloned()) {
            let _ = self.allow_replacement(&database, new);
        }
        self.set_stage(old, RebuildStage::Joined(new));
        self.note(index, &IncidentKind::Rebuild(old), unix_ms, IncidentText::RebuildJoined { name });
        Ok(Outcome::Done)
    }

    fn may_rebuild(&self, old: NodeId, reports: &[&Report]) -> bool {
        let (Some(policy), Some(absence), Some(member)) =
            (&self.site.rebuild, &self.absence, self.members.get(&old))
        else {
            return false;
        };
        // Older reports may show an outage that has ended.
        let recent =
            Vec::from_iter(reports.iter().copied().filter(|report| report.log.applied >= absence.index));
        let is_gone = self.is_isolated(old)
            || member.standing == Standing::Active
                && (self
                    .most_see(old, recent.iter().copied(), |reach| reach.heard_ms_ago >= policy.after_ms)
                    || self.is_full_for(old, policy.after_ms, reports));
        let was_replaced =
            self.rebuilds.iter().any(|rebuild| rebuild.old.id == old && rebuild.old.name != member.name);
        let is_stuck_elsewhere = |other: &Rebuild| {
            let mut of_builder = reports.iter().filter(|report| Some(report.from) == self.builder());
            of_builder.any(|report| other.seen_in(report).is_some_and(|seen| seen.problem.is_some()))
                && policy.source_for(&other.old.name) != policy.source_for(&member.name)
        };
        is_gone
            && !was_replaced
            && !self.is_primary(old)
            && absence.rebuilds < policy.servers_max
            && self.time_of_majority(&recent).is_some_and(|unix_ms| unix_ms < absence.until_unix_ms)
            && self.builder().is_some_and(|builder| builder != old)
            && self.awaited_rebuild().is_none_or(is_stuck_elsewhere)
    }

    fn reason_to_abandon(&self, rebuild: &Rebuild, reports: &[&Report]) -> Option<IncidentText> {
        let (old, machine) = (rebuild.old.id, || self.machine_name(rebuild));
        if let Some(new) = rebuild.stage.server() {
            let is_gone = !self.members.contains_key(&new) || self.is_isolated(new);
            return is_gone.then(|| IncidentText::RebuildCancelled { machine: machine() });
        }
        let recent = reports.iter().copied().filter(|report| report.log.applied >= rebuild.epoch);
        if !self.is_isolated(old)
            && reports.iter().any(|report| report.from == old && report.full_ms().is_none())
            && self.most_see(old, recent, |reach| u64::from(reach.heard_ms_ago) < PATIENCE.as_ms())
        {
            return Some(IncidentText::RebuildUnneeded {
                name: rebuild.old.name.clone(),
                machine: machine(),
            });
        }
        if let RebuildStage::Created { unix_ms, .. } = rebuild.stage
            && self.time_of_majority(reports) > Some(unix_ms.saturating_add(BOOT_MS_MAX))
        {
            return Some(IncidentText::RebuildNeverJoined { machine: machine() });
        }
        let is_allowed = self.absence.is_some()
            && self.builder().is_some()
            && self.members.contains_key(&old)
            && rebuild.stage.ticket().is_none_or(|ticket| self.invitations.contains_key(&ticket));
        (!is_allowed).then(|| IncidentText::RebuildCancelled { machine: machine() })
    }

    fn is_primary(&self, node: NodeId) -> bool {
        self.databases.values().any(|record| record.primary == node)
    }

    fn set_stage(&mut self, old: NodeId, stage: RebuildStage) {
        let unfinished =
            self.rebuilds.iter_mut().filter(|rebuild| rebuild.old.id == old && !rebuild.stage.has_ended());
        unfinished.for_each(|rebuild| rebuild.stage = stage);
    }

    /// Unfinished rebuilds stay. Each has a member of its own, so the roster bounds them.
    fn make_room_for_rebuild(&mut self) {
        let oldest = self.rebuilds.iter().position(|rebuild| rebuild.stage.has_ended());
        if let Some(oldest) = oldest.filter(|_| self.rebuilds.len() >= REBUILDS_MAX) {
            self.rebuilds.remove(oldest);
        }
    }
}

impl Rebuild {
    pub(crate) fn seen_in<'a>(&self, report: &'a Report) -> Option<&'a RebuildSeen> {
        report.upkeep.as_ref()?.rebuild.as_ref().filter(|seen| seen.epoch == self.epoch)
    }
}
