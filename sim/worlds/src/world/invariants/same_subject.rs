//! Services recognise users by `sub`, which follows from the region's secrets.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-L3",
    holds: "a user has the same `sub` before and after a recovery",
    source: "`node/docs/reference/backup.md`",
};
