//! No key signs tokens before all regions that verify them know it.

use exequatur_core::region::RegionNumber;
use exequatur_ledger::{KeyPurpose, KeyState, Ledger};

use super::{super::tokens::TokenIndex, Invariant};

pub(crate) static IS: Invariant = Invariant {
    id: "I-K5",
    holds: "no token is signed with a key that a region does not know",
    source: "`node/docs/internals/ledger.md`, `ActivateKey`",
};

/// The error id of a region that does not know the key of a token.
pub(in super::super) const ERROR: &str = "region_key_unknown";

/// Returns whether a region's new keys may be used before another region knows them, according to a
/// node's ledger: the other region is out of service, or the new key replaces a revoked one, for
/// which a majority is enough.
pub(in super::super) fn may_skip_acknowledgement(
    ledger: &Ledger,
    home: RegionNumber,
    other: RegionNumber,
) -> bool {
    let ended = ledger.keys().any(|(region, _, row)| {
        region == home
            && row.purpose == KeyPurpose::AccessToken
            && matches!(row.state, KeyState::Revoked(_))
    });
    ended || !ledger.is_active(other)
}

/// `error` is the error id in a region's response to an introspection request.
pub(in super::super) fn check(region: &str, token: TokenIndex, error: &str) -> Option<String> {
    (error == ERROR).then(|| format!("{region} does not know the key of token {token}"))
}
