//! An old backup undoes no `apply`.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-L6",
    holds: "a recovery continues with the last confirmed revision or a later one, if it has the database or \
            reaches the stand-in",
    source: "`node/docs/reference/backup.md`",
};
