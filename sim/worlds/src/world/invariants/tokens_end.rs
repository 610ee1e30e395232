//! Nobody knows which tokens were revoked in the commits that are lost, so all must end.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-L5",
    holds: "after a recovery that may lack revocations or has new keys, no earlier token of the region is active",
    source: "`node/docs/reference/backup.md`",
};
