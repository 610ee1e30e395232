//! A switch of the balancer changes who is asked about a token, and must not change the answer.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-F4",
    holds: "no node with a fresh view, and no library, calls an unexpired, unrevoked JWT of a region's user \
            inactive, whichever side or stand-in has signed it",
    source: "`node/docs/reference/failover.md`",
};
