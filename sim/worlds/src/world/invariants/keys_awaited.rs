//! A revocation does not shorten the time for which services can fetch a new key.

use exequatur_core::time::Ttl;
use exequatur_ledger::{KeyPurpose, KeyState, KeyThumbprint, Ledger};

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-K6",
    holds: "a key that follows a revocation is published for 15 minutes before it replaces a sound key",
    source: "`node/docs/reference/keys.md`, a key's life",
};

/// The promise to services. It is not the node's constant, so that a shorter one is found.
const PROMISED: Ttl = Ttl::from_seconds(15 * 60);

/// Checks the keys for access tokens. `is_stolen` says whether an operator has asked to revoke a key. Its
/// successor becomes active before the ledger has the revocation.
pub(in super::super) fn check(
    ledger: &Ledger,
    is_stolen: impl Fn(KeyThumbprint) -> bool,
) -> Option<String> {
    let active = || {
        ledger.keys().filter(|(_, _, row)| {
            row.purpose == KeyPurpose::AccessToken && row.state == KeyState::Active
        })
    };
    let (region, _, young) = active().find(|(region, _, young)| {
        ledger.time() < young.published_at.plus(PROMISED)
            && ledger.key_revoked_at(*region).is_some_and(|at| at < young.published_at)
            && active().any(|(of, kid, sound)| {
                of == *region && sound.published_at < young.published_at && !is_stolen(kid)
            })
    })?;
    let age = ledger.time().since(young.published_at);
    Some(format!(
        "a key of region {region:?} is active after {age} s, although an older one could sign"
    ))
}
