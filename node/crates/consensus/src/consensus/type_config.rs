//! The types for openraft. They wrap the ledger's ids and members, so that openraft's own test
//! suite, which numbers nodes from 0, can create them.

use std::fmt;

use exequatur_ledger::{Batch, Member, Outcome, membership::NodeId};

use super::runtime::SeededRuntime;

openraft::declare_raft_types!(
    /// The types that configure openraft.
    pub TypeConfig:
        D = Batch,
        R = Outcomes,
        NodeId = RaftId,
        Node = RaftMember,
        AsyncRuntime = SeededRuntime,
);

/// The id of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RaftId(pub NodeId);

/// A member in openraft's membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftMember(pub Member);

/// The outcomes of the proposals in an entry, in order. Empty for an entry without proposals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcomes(pub Vec<Outcome>);

impl fmt::Display for RaftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for RaftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Outcomes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} outcomes", self.0.len())
    }
}

#[cfg(test)]
mod suite_ids {
    use exequatur_core::{fixed::FixedBytes, region::RegionNumber};

    use super::*;

    impl From<u64> for RaftId {
        fn from(number: u64) -> Self {
            Self(NodeId::new(number + 1).unwrap())
        }
    }

    impl Default for RaftMember {
        fn default() -> Self {
            Self(Member { region: RegionNumber::new(1).unwrap(), key: FixedBytes([7; 32]) })
        }
    }
}
