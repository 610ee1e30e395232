//! Dumps of the database, its permanent loss, and the server that replaces it.

use std::sync::{Arc, Mutex, atomic::Ordering};

use exequatur_store::ServerIdentity;

use super::{Database, Logs, lock, tables::Tables};

impl Database {
    /// Returns a server without faults that has the present tables.
    pub(crate) fn dump(&self) -> Arc<Self> {
        let tables = Mutex::new(self.tables().clone());
        Arc::new(Self { shared: self.shared, tables, ..Self::default() })
    }

    /// Lets the server answer no more, until it is replaced.
    pub(crate) fn destroy(&self) {
        self.is_destroyed.store(true, Ordering::Relaxed);
    }

    /// Puts a new server in its place, which is empty or has the tables of a dump.
    pub(crate) fn replace(&self, dump: Option<&Self>) {
        lock(&self.destroyed_records).push(self.records());
        let restored = dump.map(|dump| dump.tables().clone()).unwrap_or_default();
        let mut tables = self.tables();
        let server = ServerIdentity { started: tables.server.started + 1, ..tables.server };
        *tables = Tables { server, deleted_early: tables.deleted_early, ..restored };
        self.is_destroyed.store(false, Ordering::Relaxed);
    }

    /// Returns the records that each former server had when it was destroyed. No node can read them.
    pub(crate) fn destroyed_records(&self) -> Vec<Logs> {
        lock(&self.destroyed_records).clone()
    }
}
