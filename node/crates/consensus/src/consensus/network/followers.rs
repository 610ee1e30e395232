//! Records why followers lag, so that the leader can report it to operators.

use std::{collections::BTreeMap, fmt, sync::Mutex};

use exequatur_ledger::membership::NodeId;
use exequatur_platform::sync::lock;

const MIB: u64 = 1024 * 1024;

/// The followers that lag, as far as this node has tried to send them entries or a snapshot.
#[derive(Debug, Default)]
pub(crate) struct Followers(Mutex<BTreeMap<NodeId, Lag>>);

/// The reason why a follower lags.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Lag {
    /// The follower refuses entries or a snapshot, for this reason.
    Refuses(String),
    /// The follower is receiving a snapshot.
    Receives {
        /// The number of bytes that it has.
        received: u64,
        /// The size of the snapshot in bytes.
        length: u64,
    },
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refuses(reason) => write!(f, "it refuses the ledger's entries: {reason}"),
            Self::Receives { received, length } => {
                let length = length.div_ceil(MIB);
                write!(f, "it has {} of {length} MiB of a snapshot", received / MIB)
            }
        }
    }
}

impl Followers {
    /// Records a refusal. Each reason is logged once.
    pub(super) fn refused(&self, node: NodeId, reason: &str) {
        let lag = Lag::Refuses(reason.to_owned());
        if lock(&self.0).insert(node, lag.clone()) != Some(lag) {
            tracing::warn!(%node, reason, "a node refuses the ledger's entries and falls behind");
        }
    }

    /// Records how much of a snapshot a follower has.
    pub(super) fn receives(&self, node: NodeId, received: u64, length: u64) {
        lock(&self.0).insert(node, Lag::Receives { received, length });
    }

    /// Records that a follower has all committed entries.
    pub(super) fn caught_up(&self, node: NodeId) {
        lock(&self.0).remove(&node);
    }

    /// Returns the reason why a follower lags, or `None` if it does not.
    pub(crate) fn lag(&self, node: NodeId) -> Option<String> {
        lock(&self.0).get(&node).map(ToString::to_string)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_lags_until_it_has_caught_up() {
        let followers = Followers::default();
        let [one, two] = [1, 2].map(|bits| NodeId::new(bits).unwrap());
        followers.refused(one, "its disk is full");
        followers.receives(two, 3 * MIB, 300 * MIB + 1);
        for (node, reason) in [
            (one, "it refuses the ledger's entries: its disk is full"),
            (two, "it has 3 of 301 MiB of a snapshot"),
        ] {
            assert_eq!(followers.lag(node).as_deref(), Some(reason));
            followers.caught_up(node);
            assert_eq!(followers.lag(node), None);
        }
    }
}
