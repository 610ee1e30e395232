//! Keeps erasures through a recovery.
//!
//! Nodes repeat the erasures of the ledger by themselves, because the mark of how far they are goes back with
//! the database. So a recovery only has to keep the digests. It collects them from every source, and adds them
//! to the region's orders, which the first node carries out and proposes like new ones.

use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
};

use exequatur_consensus::{consensus::DataDirectory, identity::ClusterDirectory};
use exequatur_core::region::RegionNumber;
use exequatur_ledger::Erasure;
use exequatur_platform::{blocking::BlockingExecutor, error_chain::with_causes};
use exequatur_store::{
    ErasureOrder, ErasureOrders, Note as _, NoteFiles, NoteKind, NoteRow, Store, Versioned,
};
use serde::{Deserialize, Serialize};

use super::RecoveryFailure;

/// The erasures of the region's own users that one or more sources have. Each list has an id once.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct KnownErasures {
    /// Those that the ledger had. They are needed only if it is lost.
    of_ledger: ErasureOrders,
    /// Those that the ledger may never have got.
    orders: ErasureOrders,
}

impl KnownErasures {
    pub(super) fn add(&mut self, other: Self) {
        self.of_ledger.merge(other.of_ledger.0);
        self.orders.merge(other.orders.0);
    }

    pub(super) fn add_of_ledger(&mut self, erasures: impl IntoIterator<Item = Erasure>) {
        self.of_ledger.merge(erasures.into_iter().map(ErasureOrder::from));
    }

    /// Adds the orders of an authentic note. Returns false if this release cannot read them.
    #[must_use]
    pub(super) fn add_note(&mut self, note: &NoteRow) -> bool {
        // The revision 0 is a node's memory that there was no such note.
        note.revision == 0
            || ErasureOrders::decode(&note.value).map(|read| self.orders.merge(read.0)).is_ok()
    }

    /// Adds what a node's directory has, and those that it has replaced. They may be damaged, rolled back or
    /// of a lost key, because an erasure is right wherever it is found: the digests of another installation
    /// match nothing here. Returns a sentence for each thing that could not be read.
    pub(super) fn add_directories(
        &mut self,
        directory: &Path,
        home: RegionNumber,
        blocking: &Arc<dyn BlockingExecutor>,
    ) -> Vec<String> {
        let mut faults = Vec::new();
        let directories = with_former_directories(directory).unwrap_or_else(|error| {
            faults.push(format!("the folder around `{}`: {error}", directory.display()));
            vec![directory.to_owned()]
        });
        for path in directories.iter().filter(|path| path.is_dir()) {
            let found = DataDirectory::new(path).find_erasures(home);
            self.add_of_ledger(found.erasures);
            faults.extend(found.faults);
            match NoteFiles::open(path, blocking) {
                Ok(copies) => {
                    let copy = copies.copy_of(NoteKind::Erasures);
                    if copy.is_some_and(|note| !self.add_note(note)) {
                        faults.push(format!("the file `erasures` in `{}`", path.display()));
                    }
                }
                Err(error) => faults.push(with_causes(&error)),
            }
        }
        faults
    }

    /// Returns the erasures that a recovery must order again.
    pub(super) fn to_orders(&self, is_ledger_lost: bool) -> ErasureOrders {
        let mut orders = self.orders.clone();
        if is_ledger_lost {
            orders.merge(self.of_ledger.0.iter().cloned());
        }
        orders
    }

    /// Adds these erasures to the orders in an authenticated store. This can be repeated.
    pub(super) async fn order_again(
        &self,
        store: &dyn Store,
        is_ledger_lost: bool,
    ) -> Result<(), RecoveryFailure> {
        let cell = ErasureOrders::of_region(store);
        let Versioned { revision, value: present } = cell.get().await?.unwrap_or_default();
        let mut orders = present.clone();
        orders.merge(self.to_orders(is_ledger_lost).0);
        // Nodes drop an order some days after a ledger has got it, and that may have been another ledger.
        for order in &mut orders.0 {
            order.in_ledger_since = None;
            order.is_recovered = true;
        }
        if orders == present {
            return Ok(());
        }
        if cell.replace(revision, &Versioned { revision, value: orders }.advance()).await? {
            return Ok(());
        }
        Err("another process has changed the erasures: stop all nodes, and run the command again"
            .into())
    }
}

/// Returns the region's erasures in the ledgers that this machine had before the one in `directory`: that
/// of a lone region which has joined a federation, a replaced one, or an earlier epoch. The second list has a
/// sentence for each thing that could not be read. This blocks.
#[must_use]
pub fn former_erasures(directory: &Path, home: RegionNumber) -> (Vec<Erasure>, Vec<String>) {
    let mut erasures = Vec::new();
    let mut faults = Vec::new();
    let directories = with_former_directories(directory).unwrap_or_else(|error| {
        faults.push(format!("the folder around `{}`: {error}", directory.display()));
        Vec::new()
    });
    // A name sorts before those that extend it.
    for path in directories.into_iter().skip(1).filter(|path| path.is_dir()) {
        // The region may have had another number there. With a wrong one, the digests match nothing.
        let node = ClusterDirectory::new(path.clone()).open();
        let number = node.map_or(home, |node| node.ticket.description.region);
        let found = DataDirectory::new(path).find_erasures(number);
        erasures.extend(found.erasures);
        faults.extend(found.faults);
    }
    (erasures, faults)
}

/// Returns a node's directory and its former versions. A recovery or a new epoch keeps each one as
/// `NAME.before-…` in the same parent directory.
fn with_former_directories(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let directory = std::path::absolute(directory)?;
    let prefix = directory.with_added_extension("before-").into_os_string();
    let mut found = vec![directory.clone()];
    let entries = match fs::read_dir(directory.parent().unwrap_or(&directory)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(found),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.as_os_str().as_encoded_bytes().starts_with(prefix.as_encoded_bytes()) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}
