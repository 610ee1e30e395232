//! An archive of audit records is worthless without the keys that verify it.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-L8",
    holds: "every region has the keys of every audit log, including those from before a loss",
    source: "`node/docs/reference/evidence.md`",
};
