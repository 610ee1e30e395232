//! The outcomes of proposals. Their codes are part of the format, because they are folded into the
//! state digest.

use std::fmt;

/// The result of applying one proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// The proposal took effect.
    Applied,
    /// The proposal had already taken effect, and changed nothing.
    Duplicate,
    /// The command needs two regions, and waits for the second one.
    Pending,
    /// The command was refused, and changed nothing.
    Refused(Objection),
}

/// The reason why a proposal is refused. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u16)]
pub enum Objection {
    /// The ledger has no genesis yet, or the proposal is a second genesis or not the pinned one.
    Genesis = 1,
    /// The proposing region is not in the federation.
    UnknownRegion = 2,
    /// The proposing node is not a member of the proposing region.
    UnknownNode = 3,
    /// The signature is missing, unexpected or not the region's.
    Signature = 4,
    /// The proposal was made for a feature level that is not in force.
    Level = 5,
    /// The proposal's serial is older than the window in which duplicates are known, or was refused
    /// before.
    SerialTooOld = 6,
    /// The region may not do this.
    NotAuthorised = 7,
    /// The quota of the region is used up for now.
    QuotaExceeded = 8,
    /// A table is full.
    TableFull = 9,
    /// The target of the command does not exist.
    Unknown = 10,
    /// The current state does not allow the command.
    WrongState = 11,
    /// A value is out of range, or contradicts another.
    Invalid = 12,
    /// The ledger already has the same object with different content.
    Conflict = 13,
    /// The object of the command has already expired.
    Expired = 14,
    /// The node id belonged to a member that has left.
    Tombstone = 15,
    /// Other regions or nodes have not met a condition yet.
    NotReady = 16,
    /// The consistency proof or cosignature does not verify.
    Proof = 17,
    /// The tree is smaller than the anchored one, or contradicts it.
    Fork = 18,
    /// With the new membership, the loss of one region would stop the federation.
    VoterRules = 19,
}

/// The reason why a leader does not add a proposal to the log. Rejections are not replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The clock of the proposing node is too far from that of the leader or of its database.
    #[error(
        "the clock of the proposing node differs by {seconds} s from that of the leader or of its \
         database: correct the clock that is wrong"
    )]
    ClocksApart {
        /// The difference in seconds.
        seconds: u64,
    },
    /// An unsigned command was not submitted by the node that proposes it.
    #[error("a revocation or tick must be submitted by the node that proposes it")]
    NotTheBearers,
    /// `apply` would refuse the proposal.
    #[error("{0}")]
    Objection(Objection),
}

impl Outcome {
    /// Returns the number of the outcome in the state digest and in responses.
    #[must_use]
    pub const fn code(self) -> u16 {
        match self {
            Self::Applied => 0,
            Self::Duplicate => 0x8000,
            Self::Pending => 0x8001,
            Self::Refused(objection) => objection as u16,
        }
    }

    /// Returns the outcome with this number.
    #[must_use]
    pub fn from_code(code: u16) -> Option<Self> {
        match code {
            0 => Some(Self::Applied),
            0x8000 => Some(Self::Duplicate),
            0x8001 => Some(Self::Pending),
            _ => Objection::ALL.into_iter().find(|o| *o as u16 == code).map(Self::Refused),
        }
    }
}

impl Objection {
    /// Every objection.
    pub const ALL: [Self; 19] = [
        Self::Genesis,
        Self::UnknownRegion,
        Self::UnknownNode,
        Self::Signature,
        Self::Level,
        Self::SerialTooOld,
        Self::NotAuthorised,
        Self::QuotaExceeded,
        Self::TableFull,
        Self::Unknown,
        Self::WrongState,
        Self::Invalid,
        Self::Conflict,
        Self::Expired,
        Self::Tombstone,
        Self::NotReady,
        Self::Proof,
        Self::Fork,
        Self::VoterRules,
    ];

    /// Describes the problem for an operator.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Genesis => "the genesis differs from the one that the ledger begins with",
            Self::UnknownRegion => "the proposing region is not in the federation",
            Self::UnknownNode => "the proposing node is not a member of its region",
            Self::Signature => "the signature does not verify under the region's identity key",
            Self::Level => "its feature level is not in force",
            Self::SerialTooOld => {
                "it is too old: the ledger no longer knows whether it was applied"
            }
            Self::NotAuthorised => "the region may not do this",
            Self::QuotaExceeded => "the region has used up its quota: try again later",
            Self::TableFull => "the ledger has no room for more entries of this kind",
            Self::Unknown => "its target is not in the ledger",
            Self::WrongState => "the current state does not allow it",
            Self::Invalid => "a value is out of range or contradicts another",
            Self::Conflict => "the ledger already has it with different content",
            Self::Expired => "it has expired already",
            Self::Tombstone => "this node has left the federation, and its id cannot be used again",
            Self::NotReady => "other regions or nodes have not confirmed yet",
            Self::Proof => "the proof does not verify",
            Self::Fork => "the log is shorter than the anchored log, or differs from it",
            Self::VoterRules => "the loss of one region would stop the federation",
        }
    }
}

impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
