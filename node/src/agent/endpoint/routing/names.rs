//! Makes one report of what the threads of an endpoint's names have seen.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use stead_proto::mesh::Event;
use stead_proto::routing::RoutingSeen;
use stead_proto::site::EndpointSpec;
use tokio::sync::mpsc;

/// An alias; `None` for the endpoint's main name or floating IP.
pub(super) type Host = Option<String>;

#[derive(Clone, Debug, Default)]
pub(super) struct Names(Arc<Mutex<BTreeMap<Host, RoutingSeen>>>);

/// The aliases whose records stead writes.
pub(super) fn aliases(spec: &EndpointSpec) -> impl Iterator<Item = &str> {
    spec.domains().skip(1).map(|(_, host)| host)
}

impl Names {
    /// Whether the main name points to the holder in place of the floating IP.
    pub(super) fn is_fallback(&self) -> bool {
        self.lock().get(&None).is_some_and(|main| main.is_fallback)
    }

    /// Records the state of one name, and tells the core that of all. The lock keeps the events in order.
    pub(super) fn tell(
        &self,
        host: &Host,
        seen: &RoutingSeen,
        spec: &EndpointSpec,
        events: &mpsc::Sender<Event>,
    ) {
        let mut all = self.lock();
        all.insert(host.clone(), seen.clone());
        all.retain(|host, _| host.as_deref().is_none_or(|host| aliases(spec).any(|alias| alias == host)));
        let Some(main) = all.get(&None).filter(|main| main.epoch == seen.epoch).cloned() else { return };
        let whole =
            aliases(spec).fold(main, |whole, alias| whole.with_alias(alias, all.get(&Some(alias.into()))));
        // The core waits for none of these threads, so this may block. An error means that it has ended.
        let _ = events.blocking_send(Event::Routing(whole));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Host, RoutingSeen>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
