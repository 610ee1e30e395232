//! Operators learn to ignore an alarm that every recovery raises.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-L7",
    holds: "no node reports false rows or a node that has lost data, and only a region that may lack audit \
            records reports that",
    source: "`node/docs/reference/backup.md`",
};
