//! A region that sends nothing keeps every guarantee, and so does one whose operators try nothing. This
//! invariant keeps a world from passing in either way.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-G2",
    holds: "each change that would break or weaken a guarantee is refused for that reason, or closes its path; without faults, all that the guarantee permits crosses",
    source: "`node/docs/reference/guarantees.md`",
};
