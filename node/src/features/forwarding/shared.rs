//! The state that the tasks of a forwarder share. They run on one thread, so it needs no locks.

use super::connections::Connections;
use super::leases;
use crate::companion::links::Links;
use std::cell::Cell;
use std::rc::Rc;
use stead_proto::features::forwarding::{Activity, Table};
use tokio::sync::watch;

pub(crate) struct Shared {
    pub(super) links: Links,
    pub(super) leases: leases::Reader,
    pub(super) connections: Rc<Connections>,
    pub(super) tables: watch::Sender<Rc<Table>>,
    /// Counts the connections to the application, to choose their source ports.
    pub(super) dials: Cell<u16>,
}

impl Shared {
    pub(super) fn new(links: Links, leases: leases::Reader) -> Self {
        Self {
            links,
            leases,
            connections: Rc::default(),
            tables: watch::Sender::default(),
            dials: Cell::new(0),
        }
    }

    pub(super) fn table(&self) -> Rc<Table> {
        self.tables.borrow().clone()
    }

    pub(super) fn follow(&self, table: Table) {
        if *self.table() != table {
            self.links.follow(&table.peers);
            self.tables.send_replace(Rc::new(table));
        }
    }

    pub(super) fn activity(&self) -> Activity {
        Activity { connected: self.links.connected(), ..self.connections.totals.borrow().clone() }
    }
}
