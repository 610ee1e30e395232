//! A node that starts from an old copy of its disk may have lost votes and commits, and must not
//! take part.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-C1",
    holds: "no node starts from an old disk",
    source: "Raft (Ongaro 2014) section 3.8",
};

pub(in super::super) fn check(region: &str, started_from_old: bool) -> Option<String> {
    started_from_old.then(|| format!("{region} started from an old disk"))
}
