//! `apply`: the only way to change the state.
//!
//! **Invariant.** Total and deterministic: for any bytes in the log, every node computes the same state and
//! outcome. A refused command changes only the digest and, for an operator command, the incident that records
//! the refusal.

use super::State;
use crate::codec;
use crate::command::{Command, Outcome};
use crate::incident::{IncidentKind, Line};
use crate::incident_text::{Cause, IncidentText};
use crate::limits::COMMAND_FRAME_BYTES_MAX;
use crate::reason::Refusal;
use alloc::vec::Vec;
use sha2::{Digest, Sha256};

impl State {
    /// Applies the entry at `index`: an encoded [`Command`], or no bytes for an internal Raft entry.
    pub fn apply(&mut self, index: u64, command: &[u8]) -> Outcome {
        let is_readable_by_all = self.version.has(command);
        let outcome = match codec::decode::<Command>(command, COMMAND_FRAME_BYTES_MAX) {
            Ok(command) if is_readable_by_all || matches!(command, Command::Raise(_)) => self
                .carry_out(index, command)
                .unwrap_or_else(|refusal| Outcome::Refused(refusal.for_version(self.version))),
            Ok(_) | Err(_) => Outcome::Refused(Refusal::Unreadable),
        };
        self.applied = index;
        self.digest = self.fold(index, command, &outcome);
        outcome
    }

    fn carry_out(&mut self, index: u64, command: Command) -> Result<Outcome, Refusal> {
        match command {
            Command::Order(signed) => self.order(index, &signed),
            Command::Plan { endpoint, parent, seats, ground, unix_ms, .. } => {
                self.plan(index, &endpoint, parent, seats, &ground, unix_ms)
            }
            Command::Voters { change, reports, reason, unix_ms, cause } => {
                self.voters(index, change, &reports, Cause::of(cause, &reason), unix_ms)
            }
            Command::Note { matter: kind, text, closes, unix_ms, remark: incident_text } => {
                let line = match incident_text {
                    Some(incident_text) => Line::new(self.version, unix_ms, incident_text),
                    None => Line::written(unix_ms, &text),
                };
                if closes {
                    self.incidents.close(&kind, line);
                } else {
                    self.incidents.note(index, &kind, line);
                }
                Ok(Outcome::Done)
            }
            Command::Fence { node, reports, unix_ms } => self.order_fencing(index, node, &reports, unix_ms),
            Command::Fenced { node, report, unix_ms } => self.record_fencing(index, node, &report, unix_ms),
            Command::EndProbation { node, reports, unix_ms } => {
                self.end_probation(index, node, &reports, unix_ms)
            }
            Command::HostKey { node, key, reports } => self.learn_host_key(node, key, &reports),
            Command::Isolate { certificate, unix_ms } => {
                self.isolate_by_certificate(index, certificate, unix_ms)
            }
            Command::Delivered(signed) => self.record_delivery(&signed),
            Command::Lapse { ticket, reports } => self.lapse(&ticket, &reports),
            Command::Baseline(report) => self.update_baseline(index, &report),
            Command::EndAbsence { reports, unix_ms } => self.end_absence(index, &reports, unix_ms),
            Command::Rebuild { old, reports, unix_ms } => self.advance_rebuild(index, old, &reports, unix_ms),
            Command::Rollout { name, reports } => self.advance_rollout(name, &reports),
            Command::Sync { reports } => self.advance_sync(index, &reports),
            Command::Quarantine { certificate, unix_ms } => self.quarantine(index, certificate, unix_ms),
            Command::Follow { report, unix_ms } => self.grant_wish(index, &report, unix_ms),
            Command::BeginSilence { reports, unix_ms } => self.begin_silence(index, &reports, unix_ms),
            Command::LateCopy { database, reports, unix_ms } => {
                self.advance_late_copy(index, &database, &reports, unix_ms)
            }
            Command::Probe => Ok(Outcome::Done),
            Command::Raise(ready) => self.raise(index, &ready),
            Command::Address { node, address, reports } => self.learn_address(index, node, address, &reports),
            Command::Database { database, by, reports, unix_ms } => {
                self.change_database(index, &database, by, &reports, unix_ms)
            }
        }
    }

    /// Appends a line to the open incident about `kind`, or opens one with the ID `index`.
    pub(crate) fn note(
        &mut self,
        index: u64,
        kind: &IncidentKind,
        unix_ms: u64,
        incident_text: IncidentText,
    ) {
        self.incidents.note(index, kind, Line::new(self.version, unix_ms, incident_text));
    }

    /// Closes the open incident about `kind`, if any, with this line.
    pub(crate) fn close(&mut self, kind: &IncidentKind, unix_ms: u64, incident_text: IncidentText) {
        self.incidents.close(kind, Line::new(self.version, unix_ms, incident_text));
    }

    fn fold(&self, index: u64, command: &[u8], outcome: &Outcome) -> [u8; 32] {
        let outcome: Vec<u8> = codec::encode(outcome, COMMAND_FRAME_BYTES_MAX).unwrap_or_default();
        Sha256::new()
            .chain_update(self.digest)
            .chain_update(index.to_le_bytes())
            .chain_update(Sha256::digest(command))
            .chain_update(Sha256::digest(&outcome))
            .finalize()
            .into()
    }
}
