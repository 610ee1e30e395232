//! A blocked user gets no token for a new login, whatever the region has lost.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-L4",
    holds: "a block that the ledger has agreed holds at home and at the stand-in, also if the backup is older",
    source: "`node/docs/reference/backup.md`",
};
