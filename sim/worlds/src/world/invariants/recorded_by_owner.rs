//! An auditor finds the log of a token by the owner of its key, because `iss` names the home region also if
//! a stand-in has signed.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-F9",
    holds: "each token has one record in the audit log of its key's owner",
    source: "`node/docs/reference/evidence.md`",
};
