//! What the models on one server know in a step, and how they report to its core.

use crate::cores::host::Agent;
use stead_proto::id::{Name, NodeId};
use stead_proto::mesh::Now;
use stead_proto::state::State;

#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    pub(super) me: NodeId,
    /// The models' timers use the wall clock, which is right on all servers and includes skipped time.
    pub(super) now: Now,
    /// As far as this server has applied the log.
    pub(super) state: &'a State,
    pub(super) agent: &'a Agent,
    /// That of the service, the certificate, the database and the configuration files.
    pub(super) name: &'a Name,
    pub(super) has_token: bool,
    pub(super) is_full: bool,
}

/// The last value that a core was told.
#[derive(Debug)]
pub(super) struct Told<T>(Option<T>);

impl<T: Clone + PartialEq> Told<T> {
    pub(super) const fn nothing() -> Self {
        Self(None)
    }

    /// The value, if it differs from the last.
    pub(super) fn news(&mut self, value: T) -> Option<T> {
        (self.0.as_ref() != Some(&value)).then(|| self.0.insert(value).clone())
    }

    pub(super) const fn last(&self) -> Option<&T> {
        self.0.as_ref()
    }
}
