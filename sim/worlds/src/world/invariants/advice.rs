//! An operator needs no knowledge besides the last line of `status`.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-O5",
    holds: "once the faults have ended, an operator who only runs the next command that `status` names, where it says, \
            reaches a healthy federation in at most ten steps",
    source: "`node/docs/operate/monitoring.md`",
};

/// The greatest number of steps. Waiting counts as one.
pub(in super::super) const STEPS_MAX: usize = 10;
