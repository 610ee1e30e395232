//! The invariants of consensus, which hold after every fault.
//!
//! While a test runs, every status is compared with those before it: a node's term, commit and apply
//! never go back while it runs, its log is whole (purged <= snapshot <= applied <= committed <=
//! last), and equal indexes mean equal digests on all nodes (I-C3). At the end every node writes a
//! snapshot. Each holds every revocation that was acknowledged (I-R1), and those that cover the same
//! entries are the same bytes.

use std::{collections::BTreeMap, fs, path::Path, thread};

use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::Ledger;
use exequatur_verify::jose::sha256;

use super::{Lab, status::Status, wait_for, wait_until};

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

    /// Compares a word with those before it.
    pub fn note(&mut self, node: usize, status: &Status) {
        let indexes =
            [status.purged, status.snapshot, status.applied, status.committed, status.last];
        assert!(indexes.is_sorted(), "the log of node {node} is not whole: {status:?}");
        if let Some(before) = self.latest.get(&node) {
            let monotone = before.term <= status.term
                && before.committed <= status.committed
                && before.applied <= status.applied
                && before.snapshot <= status.snapshot
                && before.purged <= status.purged;
            assert!(monotone, "node {node} went back: {before:?}, then {status:?}");
        }
        if let Some(applied) = status.applied {
            let said = (status.digest.clone(), node);
            let (digest, first) = self.digests.entry(applied).or_insert(said);
            assert_eq!(
                *digest, status.digest,
                "I-C3: nodes {first} and {node} differ at index {applied}"
            );
        }
        self.latest.insert(node, status.clone());
    }
}

/// Has every node that runs write a snapshot, and checks that it holds what it must.
pub fn check(lab: &mut Lab) {
    let genesis = FixedBytes(sha256(&fs::read(lab.genesis_file()).unwrap()));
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
    let mut by_name = BTreeMap::new();
    for node in running {
        let directory = lab.sites[node].path("cluster/snapshots");
        let directory = lab.node(node).sees(&directory);
        let (name, bytes) = wait_for("a snapshot", || newest_in(&directory));
        let (head, ledger) = Ledger::restore(&bytes, genesis).unwrap();
        lab.acknowledged.require_all_in(&ledger, "a snapshot");
        let status = lab.status(node).unwrap();
        if status.applied == head.last.map(|id| id.index) {
            assert_eq!(status.digest, ledger.digest().to_string(), "node {node} and its snapshot");
        }
        let (first, expected) = by_name.entry(name).or_insert_with(|| (node, bytes.clone()));
        assert!(bytes == *expected, "the snapshots of nodes {first} and {node} differ");
    }
}

/// The snapshot that covers most: names sort by it.
fn newest_in(directory: &Path) -> Option<(String, Vec<u8>)> {
    let entries = fs::read_dir(directory).ok()?.map(|entry| entry.unwrap().path());
    let newest = entries.filter(|path| path.extension().is_some_and(|e| e == "snapshot")).max()?;
    let bytes = fs::read(&newest).ok()?;
    Some((newest.file_name()?.to_str()?.to_owned(), bytes))
}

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

    fn fails(of: impl FnOnce(&mut History) + std::panic::UnwindSafe) -> bool {
        std::panic::catch_unwind(|| of(&mut History::default())).is_err()
    }

    #[test]
    fn invariant_violations_are_detected() {
        assert!(!fails(|history| {
            history.note(0, &status(1, "a"));
            history.note(1, &status(1, "a"));
            history.note(0, &status(2, "b"));
        }));
        assert!(fails(|history| {
            history.note(0, &status(1, "a"));
            history.note(1, &status(1, "b"));
        }));
        assert!(fails(|history| {
            history.note(0, &status(2, "b"));
            history.note(0, &status(1, "a"));
        }));
        assert!(fails(|history| {
            let behind = Status { committed: None, ..status(1, "a") };
            history.note(0, &behind);
        }));
        assert!(!fails(|history| {
            history.note(0, &status(2, "b"));
            history.started(0);
            history.note(0, &status(1, "a"));
        }));
    }
}
