//! Fencing: stopping an isolated server through a provider's API or a command that the operator supplies.
//!
//! All nodes refuse an isolated node, but its host still runs: it may answer for the endpoint's address or
//! send floods. Only its provider can stop that. The fence policy, signed as part of the site, authorises
//! this: which command, for how many nodes, and until when.
//!
//! **Invariant.** Only isolated nodes are fenced. Each attempt has its own epoch, the log index of its entry.
//! One node at a time carries it out, chosen by rank and not by the leader.

use crate::codec::versions::is_default;
use crate::id::Name;
use crate::limits::{COMMAND_BYTES_MAX, COMMAND_WORDS_MAX};
use crate::site::SettingError;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Attempts before fencing is left to an operator.
pub const ATTEMPTS_MAX: u32 = 5;
/// The timeout of an attempt, after which another node tries.
pub const ATTEMPT_MS: u64 = 90_000;

/// Each step has a thread of its own.
const STEPS_MAX: usize = 8;

/// The operator's authorisation to fence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencePolicy {
    /// Run as `COMMAND… isolate NODE ADDRESS EPOCH`. It must be idempotent, and the service that it calls
    /// must refuse an epoch lower than one it has seen for that node. Empty if there are only steps.
    pub command: Vec<String>,
    /// How many nodes may be fenced under this policy.
    pub nodes_max: u8,
    /// When the policy expires, by the clocks of a majority.
    pub until_unix_ms: u64,
    /// Requests to providers and DNS services.
    #[serde(default, skip_serializing_if = "is_default")]
    pub steps: Vec<FenceStep>,
    /// The voters that have the tokens and may fence; all voters if empty.
    #[serde(default, skip_serializing_if = "is_default")]
    pub by: Vec<Name>,
}

/// One action in one account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceStep {
    /// Applied if the isolated server is in this account.
    pub action: FenceAction,
    /// The name of the provider or DNS service: `hetzner`.
    pub service: String,
    /// The file with the token, on the servers of [`FencePolicy::by`].
    pub token_file: String,
    /// The URL of the API, if it is not the public one.
    pub server: Option<String>,
    /// The provider's region or zone, where its API needs one.
    pub region: Option<String>,
}

/// An action of a provider or a DNS service on an isolated server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FenceAction {
    /// Cuts its power, without asking its operating system.
    PowerOff,
    /// Replaces all its firewalls at the provider by the one with this id.
    Firewall(String),
    /// Revokes the credentials named `stead-NODE`.
    Revoke,
}

impl FenceAction {
    /// Its key in `[fence]`.
    #[must_use]
    pub const fn key(&self) -> &'static str {
        match self {
            Self::PowerOff => "power_off",
            Self::Firewall(_) => "firewall",
            Self::Revoke => "revoke",
        }
    }
}

impl FencePolicy {
    /// Returns all validation errors.
    #[must_use]
    pub fn check(&self) -> Vec<SettingError> {
        let mut errors = Vec::new();
        let mut report_error =
            |key: &str, text: String| errors.push(SettingError { key: format!("fence.{key}"), text });
        if self.command.first().map_or(self.steps.is_empty(), |program| !program.starts_with('/')) {
            report_error(
                "exec",
                "begin the command with an absolute path, such as [\"/usr/local/bin/fence\"]".into(),
            );
        }
        let bytes = self.command.iter().map(String::len).sum::<usize>();
        if bytes > COMMAND_BYTES_MAX || self.command.len() > COMMAND_WORDS_MAX {
            report_error(
                "exec",
                format!("keep the command below {COMMAND_BYTES_MAX} bytes and {COMMAND_WORDS_MAX} words"),
            );
        }
        if self.nodes_max == 0 {
            report_error("nodes", "it may fence no node at all: leave [fence] out, or write 1".into());
        }
        if let Some(step) = self.steps.get(STEPS_MAX) {
            report_error(step.action.key(), format!("[fence] takes at most {STEPS_MAX} accounts"));
        }
        for step in self.steps.iter().filter(|step| !step.token_file.starts_with('/')) {
            report_error(
                step.action.key(),
                "write an absolute path as token_file, such as \"/etc/stead/fence.token\"".into(),
            );
        }
        if !self.steps.is_empty() && self.by.is_empty() {
            report_error("by", "name the voters that have the tokens, such as by = [\"tiny\"]".into());
        }
        errors
    }
}
