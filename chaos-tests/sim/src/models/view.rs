//! What the models on one server know in a step, and how they report to its core.

use stead_proto::features::database::Record;
use stead_proto::id::{Name, NodeId};
use stead_proto::mesh::Now;
use stead_proto::state::State;
use stead_test_world::server::Decided;

#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) me: NodeId,
    /// The models' timers use the wall clock, which is right on all servers and includes skipped time.
    pub(crate) now: Now,
    /// As far as this server has applied the log.
    pub(crate) state: &'a State,
    pub(crate) decided: &'a Decided,
    /// That of the service, the certificate, the database and the configuration files.
    pub(crate) name: &'a Name,
    pub(crate) has_token: bool,
    pub(crate) is_full: bool,
}

impl View<'_> {
    /// The database's record, as far as this server knows it.
    pub(crate) fn record(&self) -> Option<&Record> {
        self.state.databases.get(self.name)
    }
}

/// The last value that a core was told.
#[derive(Debug)]
pub(crate) struct Told<T>(Option<T>);

impl<T: Clone + PartialEq> Told<T> {
    pub(crate) const fn nothing() -> Self {
        Self(None)
    }

    /// The value, if it differs from the last.
    pub(crate) fn news(&mut self, value: T) -> Option<T> {
        (self.0.as_ref() != Some(&value)).then(|| self.0.insert(value).clone())
    }

    pub(crate) const fn last(&self) -> Option<&T> {
        self.0.as_ref()
    }
}
