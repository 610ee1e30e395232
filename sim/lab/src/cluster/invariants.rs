//! The invariants of consensus, which hold after every fault.
//!
//! While a test runs, every status is compared with those before it: a node's term, commit and apply
//! never go back while it runs, its log is whole (purged <= snapshot <= applied <= committed <=
//! last), and equal indexes mean equal digests on all nodes (I-C3). At the end every node writes a
//! snapshot. Each holds every revocation that was acknowledged (I-R1), and those that cover the same
//! entries are the same bytes.

use std::{collections::BTreeMap, fs, io, path::Path, thread};

use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::Ledger;
use exequatur_verify::jose::sha256;

use super::{TestLab, status::Status, wait_for, wait_until};

/// What all nodes have said so far.
#[derive(Default)]
pub struct History {
    /// The last word of each node in its present life.
    latest: BTreeMap<usize, Status>,
    /// The digest at each index, and who said so first.
    digests: BTreeMap<u64, (String, usize)>,
}

impl History {
    /// A new life: what was not durable is forgotten.
    pub fn started(&mut self, node: usize) {
        self.latest.remove(&node);
    }

    /// Compares a status with those before it. The error names the invariant that it breaks.
    pub fn note(&mut self, node: usize, status: &Status) -> Result<(), String> {
        let indexes =
            [status.purged, status.snapshot, status.applied, status.committed, status.last];
        if !indexes.is_sorted() {
            return Err(format!("the log of node {node} is not whole: {status:?}"));
        }
        if let Some(before) = self.latest.get(&node) {
            let monotone = before.term <= status.term
                && before.committed <= status.committed
                && before.applied <= status.applied
                && before.snapshot <= status.snapshot
                && before.purged <= status.purged;
            if !monotone {
                return Err(format!("node {node} went back: {before:?}, then {status:?}"));
            }
        }
        if let Some(applied) = status.applied {
            let said = (status.digest.clone(), node);
            let (digest, first) = self.digests.entry(applied).or_insert(said);
            if *digest != status.digest {
                return Err(format!("I-C3: nodes {first} and {node} differ at index {applied}"));
            }
        }
        self.latest.insert(node, status.clone());
        Ok(())
    }
}

/// A file with a node's ledger. Its name says which entries it covers.
pub struct Snapshot {
    name: String,
    bytes: Vec<u8>,
}

impl Snapshot {
    /// Reads the snapshot that covers most entries. Returns `None` also if the node has just replaced it.
    pub fn newest_in(directory: &Path) -> Option<Self> {
        let entries = fs::read_dir(directory).ok()?.map(|entry| entry.unwrap().path());
        let newest =
            entries.filter(|path| path.extension().is_some_and(|e| e == "snapshot")).max()?;
        let bytes = fs::read(&newest).ok()?;
        Some(Self { name: newest.file_name()?.to_str()?.to_owned(), bytes })
    }
}

/// Compares the snapshots of a federation's nodes.
pub struct Snapshots {
    genesis: FixedBytes<32>,
    /// The first node that had a snapshot of each name, and its bytes.
    by_name: BTreeMap<String, (usize, Vec<u8>)>,
}

impl Snapshots {
    /// Reads the genesis file that the members pin.
    pub fn new(genesis: &Path) -> io::Result<Self> {
        Ok(Self { genesis: FixedBytes(sha256(&fs::read(genesis)?)), by_name: BTreeMap::new() })
    }

    /// Returns the ledger in a node's snapshot. Fails if the snapshot differs from the node's status,
    /// or from another snapshot, at the same index.
    pub fn restore(
        &mut self,
        node: usize,
        snapshot: Snapshot,
        status: &Status,
    ) -> Result<Ledger, String> {
        let Snapshot { name, bytes } = snapshot;
        let (head, ledger) = Ledger::restore(&bytes, self.genesis)
            .map_err(|error| format!("the snapshot of node {node} cannot be read: {error}"))?;
        let digest = ledger.digest().to_string();
        if status.applied == head.last.map(|id| id.index) && status.digest != digest {
            return Err(format!("node {node} differs from its snapshot {digest}: {status:?}"));
        }
        let (first, expected) = self.by_name.entry(name).or_insert_with(|| (node, bytes.clone()));
        if bytes != *expected {
            return Err(format!("the snapshots of nodes {first} and {node} differ"));
        }
        Ok(ledger)
    }
}

/// Has every node that runs write a snapshot, and checks that it holds what it must.
pub fn check(lab: &mut TestLab) {
    let running = lab.running();
    // The log of a leader has every entry that was acknowledged.
    let leader = lab.leader();
    let last = wait_for("the end of the log", || lab.status(leader)?.last);
    for node in &running {
        lab.status_when(*node, "the whole log", |status| status.applied >= Some(last));
    }
    // Regions keep reporting their time and their audit logs. Snapshots that are requested at once
    // nearly always cover the same entries, but on a slow machine they may never do so.
    wait_until("snapshots of the whole log", || {
        thread::scope(|threads| {
            for site in running.iter().map(|node| &lab.sites[*node]) {
                threads.spawn(|| site.exequatur(&["node", "debug", "snapshot"]).done());
            }
        });
        running.iter().all(|node| lab.status(*node).is_some_and(|s| s.snapshot >= Some(last)))
    });
    let mut snapshots = Snapshots::new(&lab.genesis_file()).unwrap();
    for node in running {
        let directory = lab.sites[node].path("cluster/snapshots");
        let directory = lab.node(node).sees(&directory);
        let snapshot = wait_for("a snapshot", || Snapshot::newest_in(&directory));
        let ledger = snapshots.restore(node, snapshot, &lab.status(node).unwrap()).unwrap();
        lab.acknowledged.require_all_in(&ledger, "a snapshot");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(applied: u64, digest: &str) -> Status {
        Status {
            node: "0000000000000001".to_owned(),
            state: "follower".to_owned(),
            leader: None,
            term: 1,
            last: Some(applied),
            committed: Some(applied),
            applied: Some(applied),
            snapshot: None,
            purged: None,
            digest: digest.to_owned(),
            policy_version: 1,
            voters: Vec::new(),
            learners: Vec::new(),
            survives_any_region: true,
            warnings: Vec::new(),
        }
    }

    fn fails(of: impl FnOnce(&mut History) -> Result<(), String>) -> bool {
        of(&mut History::default()).is_err()
    }

    #[test]
    fn invariant_violations_are_detected() {
        assert!(!fails(|history| {
            history.note(0, &status(1, "a"))?;
            history.note(1, &status(1, "a"))?;
            history.note(0, &status(2, "b"))
        }));
        assert!(fails(|history| {
            history.note(0, &status(1, "a"))?;
            history.note(1, &status(1, "b"))
        }));
        assert!(fails(|history| {
            history.note(0, &status(2, "b"))?;
            history.note(0, &status(1, "a"))
        }));
        assert!(fails(|history| {
            let behind = Status { committed: None, ..status(1, "a") };
            history.note(0, &behind)
        }));
        assert!(!fails(|history| {
            history.note(0, &status(2, "b"))?;
            history.started(0);
            history.note(0, &status(1, "a"))
        }));
    }
}
