//! What a server says about its mirror.
//!
//! **Invariant.** A standby reports files only while a takeover would find them whole.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use stead_proto::features::files::FilesSeen;
use stead_proto::features::files::mirror::Role;
use stead_proto::features::files::standstill::{LOSS_TOLD_FOR, Standstill};

use super::take::{Outcome, deleted_directory, lost_directory};
use super::{Mirroring, Takeover};
use crate::base::disk::explain;
use crate::features::files::brake::held_text;
use crate::features::files::job::{SILENCE_LASTS_AFTER, silence_text};
use crate::features::files::omissions::{self, Omission};
use crate::features::files::set_aside;

impl Mirroring<'_> {
    /// `error` is that of the round.
    pub(super) fn seen(&self, error: Option<io::Error>) -> FilesSeen {
        let (copy, is_original) = (&self.copy, self.copy.record.is_original);
        // A peer that restarts is no problem yet.
        let error = error.filter(|error| error.kind() != io::ErrorKind::TimedOut);
        let has_copy = (is_original || copy.is_whole()) && (error.is_none() || !self.is_stale());
        let amount = copy.present.as_ref().filter(|_| has_copy).map(|present| present.amount);
        let is_held = self.is_held();
        let behind = match self.role {
            Role::Writer => self.peers.behind(),
            Role::Starting | Role::Standby => self.peers.behind_until(self.job.half()),
        };
        let behind = behind.filter(|_| has_copy && error.is_none());
        let behind_ms = behind.map(|behind| behind.as_millis().try_into().unwrap_or(u32::MAX));
        let heard = self.peers.heard_at.iter().filter(|(_, at)| at.is_some());

        let without_account =
            self.following.without_account.iter().map(|path| (path.as_slice(), Omission::Account));
        let of_original = copy.scanner.iter().filter(|_| is_original).flat_map(|scanner| scanner.omissions());
        let links = self.inspection.uncovered_links(&self.job.context.state().site);
        let links = links.iter().filter(|_| is_original).map(|link| (link.as_bytes(), Omission::LinkTarget));
        let problem = if is_held {
            Some(held_text(
                self.job,
                &format!(
                    "lost many files of {}, or a directory to a link, and copies no later change for now",
                    self.job.name
                ),
            ))
        } else {
            self.problem(error)
        };
        FilesSeen {
            // The directory itself counts, because no files would mean no copy.
            files: amount.map_or(0, |amount| u32::try_from(amount.files + 1).unwrap_or(u32::MAX)),
            bytes: amount.map_or(0, |amount| amount.bytes),
            waiting: match self.following.outcome {
                Some(Outcome::Lacking { wanted, arrived }) => {
                    (wanted - arrived).try_into().unwrap_or(u32::MAX)
                }
                Some(Outcome::Ready | Outcome::Held) | None => 0,
            },
            behind_ms: heard.filter_map(|(node, _)| Some((*node, behind_ms?))).collect(),
            problem,
            set_aside: self.set_aside(),
            is_held,
            answer: self.brake.now.answer,
            standstill: self.recent_loss(),
            growth: self
                .growth
                .clone()
                .filter(|_| self.role == Role::Writer)
                .map(|(_, growth)| growth)
                .unwrap_or_default(),
            ..omissions::seen(&self.job.spec.acknowledged, of_original.chain(links).chain(without_account))
        }
    }

    /// Whether a standby refuses this server's snapshot.
    pub(super) fn is_held(&self) -> bool {
        self.role == Role::Writer && self.peers.states.values().any(|state| state.refuses)
    }

    /// The loss of a takeover with a copy that stood still.
    pub(super) fn recent_loss(&self) -> Option<Standstill> {
        let Takeover { at, lost } = self.takeover?;
        let ms = lost.as_millis().try_into().unwrap_or(u64::MAX);
        let is_recent = at.elapsed() < Duration::from_millis(LOSS_TOLD_FOR.as_ms());
        (is_recent && ms > self.job.spec.still_after().as_ms()).then_some(Standstill::Lost { ms })
    }

    fn is_stale(&self) -> bool {
        self.peers.current_at.unwrap_or(self.peers.since).elapsed() > self.job.patience()
    }

    /// The texts name nothing that keeps changing, because each new text is a line in the incident.
    fn problem(&self, error: Option<io::Error>) -> Option<String> {
        let (name, state, copy) = (&self.job.name, self.job.context.state(), &self.copy);
        if let Some(error) = error {
            return Some(format!("cannot copy {name}: {}", explain(&error)));
        }
        if self.role == Role::Starting
            && copy.usable_version().is_none()
            && self.role_since.elapsed() > SILENCE_LASTS_AFTER
        {
            let me = state.name_of(self.job.context.me);
            return Some(format!(
                "has no whole copy of {name}, so the application waits. Start a server that has one. Or put the files there, and run `stead files accept {name} --on {me}`"
            ));
        }
        let is_whole_overdue = self.whole_at.unwrap_or(self.peers.since).elapsed() > self.job.patience();
        if let Some(present) = copy.present.as_ref().filter(|_| is_whole_overdue)
            && let Some(problem) = self.narrowing.problem(name.as_str(), &present.scope)
        {
            return Some(problem);
        }
        let captured_at = copy.present.as_ref().map_or(self.peers.since, |present| present.seen_at);
        if let Some(obstacle) =
            self.capture.obstacle.as_ref().filter(|_| captured_at.elapsed() > self.job.patience())
        {
            return Some(format!("gets no snapshot of {name}: {obstacle}"));
        }
        if let Some(node) =
            self.peers.heard_at.keys().find(|node| self.peers.silent_for(**node) > self.job.patience())
        {
            let peer = state.name_of(*node);
            return Some(match self.role {
                Role::Writer => match self.takeover {
                    None => format!("cannot copy {name} to {peer}, which does not answer"),
                    Some(Takeover { lost, .. }) => format!(
                        "cannot copy {name} to {peer}, which does not answer. The takeover has lost the changes of at most the last {} s",
                        lost.as_secs() + 1
                    ),
                },
                Role::Starting | Role::Standby => silence_text(name, &peer, self.peers.behind()),
            });
        }
        if self.is_stale() {
            return Some(match copy.usable_version() {
                Some(_) => format!("does not keep up with the changes of {name}"),
                None => format!("has no whole copy of {name} yet"),
            });
        }
        self.inspection.scripts.problem(name)
    }

    /// The newer of the two kinds.
    fn set_aside(&self) -> Option<String> {
        let home = &self.copy.settings.home;
        let kinds =
            [(deleted_directory(home), "many deleted files"), (lost_directory(home), "unsent changes")];
        let with_files = |(path, what): (PathBuf, &'static str)| {
            fs::read_dir(&path).ok()?.next()?.ok()?;
            Some((path.metadata().ok()?, path, what))
        };
        let (found, path, what) =
            kinds.into_iter().filter_map(with_files).max_by_key(|(found, ..)| found.modified().ok())?;
        Some(set_aside::notice(what, &self.job.name, &path.display().to_string(), &found))
    }
}
