//! A service cannot tell which side has answered it, and replaces its keys by that answer. A set that
//! lacks a key would make it refuse valid tokens until its next fetch.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-F3",
    holds: "at the same position of the ledger and the same time, a region and its stand-in publish the same \
            `/jwks`, which verifies the valid tokens of both",
    source: "`node/docs/reference/failover.md`",
};
