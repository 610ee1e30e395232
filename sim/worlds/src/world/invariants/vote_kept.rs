//! A node saves its vote before it accepts a leader's entries. One that forgets it could vote twice in
//! a term. Worlds seldom show two such leaders, so the check reads the disk instead.

use exequatur_consensus::identity::DirectoryFacts;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-C15",
    holds: "after a power failure at any time, a node's vote is not from an earlier term than its last entry",
    source: "Raft (Ongaro 2014) figure 3.1, persistent state",
};

/// `facts` are those of the disk after a power failure.
pub(in super::super) fn check(host: &str, facts: &DirectoryFacts) -> Option<String> {
    let voted = facts.vote.map_or(0, |vote| vote.term);
    let written = facts.last?.term;
    (voted < written)
        .then(|| format!("{host} has saved an entry of term {written}, and a vote of term {voted}"))
}
