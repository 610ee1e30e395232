//! Checks tokens of other regions from replicated data: the issuing region's keys, all revocations,
//! and the block in the token that is sealed for this region. This needs no call to the other
//! region.

use std::fmt;

use exequatur_core::{
    oauth::{TYP_BORDER_GRANT, TYPS_ACCESS_TOKEN},
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_ledger::{KeyPurpose, KeyThumbprint, Ledger, revocation::RevocableToken};
use exequatur_policy::{region_policy::RegionPolicy, trust::issued_at};
use exequatur_verify::jose::{BACKDATING, UnverifiedJws};

use crate::{
    forgery::{Forgery, ForgeryFault, thumbprint},
    seal::SealKeys,
    token::{CLOCKS_APART_MAX, RegionalToken},
};

/// Maximum time that the clock of a region that issues a border grant may be ahead.
pub(crate) const CLOCK_SLACK: Ttl = Ttl::from_seconds(30);

/// The cause for a token whose key the ledger has, but no longer accepts.
pub(crate) const KEY_ENDED: &str =
    "the key in `kid` is revoked or retired, or its region is revoked";

/// A token of another region whose signature was checked. It can be kept and presented again: every
/// use checks again that the region still trusts the key.
#[derive(Clone)]
pub struct ForeignToken {
    token: RegionalToken,
    source: RegionNumber,
    kid: KeyThumbprint,
}

/// The reason why a token is not a valid [`ForeignToken`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForeignTokenError {
    /// A key of the other region has signed a token that lacks claims.
    #[error(transparent)]
    Forged(Forgery),
    /// The token may be from another region, but this node does not know its key, which may be too
    /// new.
    #[error(
        "this node knows no published key of the issuing region that matches the token's `kid`"
    )]
    KeyUnknown,
    /// The token was not issued by another region of the federation, or cannot be valid. The text
    /// is the cause, for the log.
    #[error("{0}")]
    NoToken(&'static str),
}

impl ForeignToken {
    /// Verifies an access token that another region of the federation should have issued.
    pub fn verify(
        jws: &UnverifiedJws,
        policy: &RegionPolicy,
        ledger: &Ledger,
        now: UnixTime,
    ) -> Result<Self, ForeignTokenError> {
        Self::verify_as(jws, &KeyPurpose::OF_TOKENS, &TYPS_ACCESS_TOKEN, policy, ledger, now)
    }

    /// Verifies a border grant of another region. Separate keys sign border grants.
    pub fn verify_grant(
        jws: &UnverifiedJws,
        policy: &RegionPolicy,
        ledger: &Ledger,
        now: UnixTime,
    ) -> Result<Self, ForeignTokenError> {
        Self::verify_as(jws, &[KeyPurpose::BorderGrant], &[TYP_BORDER_GRANT], policy, ledger, now)
    }

    fn verify_as(
        jws: &UnverifiedJws,
        purposes: &[KeyPurpose],
        typs: &[&str],
        policy: &RegionPolicy,
        ledger: &Ledger,
        now: UnixTime,
    ) -> Result<Self, ForeignTokenError> {
        let invalid = ForeignTokenError::NoToken;
        let (source, issuer) = source(jws, policy).ok_or_else(|| {
            invalid(if jws.issuer().is_some_and(|issuer| policy.providers.contains_key(issuer)) {
                "`iss` is a `[[provider]]`: exchange the token first, or set `exchange=true` at `/verify`"
            } else {
                "`iss` is not another region of the federation"
            })
        })?;
        let kid = jws.kid().and_then(thumbprint);
        let kid = kid.ok_or(invalid("`kid` is missing or is not the thumbprint of a key"))?;
        // The key is looked up under the region that `iss` names, so no region can sign for
        // another.
        if ledger.key(source, kid).is_none() {
            // A stand-in has no border with this region, so it seals nothing for it.
            if ledger.failover_keys_of(source).any(|key| key.kid == kid) {
                return Err(invalid(
                    "a stand-in has signed the token: only its issuer can check it",
                ));
            }
            let may_be_new = may_have_new_key(jws, policy, now);
            let unknown = invalid("`kid` is not a key of the issuing region");
            return Err(if may_be_new { ForeignTokenError::KeyUnknown } else { unknown });
        }
        let row = ledger.verifying_key(source, kid, now).ok_or(invalid(KEY_ENDED))?;
        // The purpose is in the ledger, so a key for access tokens cannot sign a border grant,
        // whatever `typ` says.
        if !purposes.contains(&row.purpose) {
            return Err(invalid("the key in `kid` signs another kind of token"));
        }
        let key = row.key.to_public().map_err(|_| invalid("the key in `kid` cannot be read"))?;
        if jws.typ().is_none_or(|typ| !typs.contains(&typ)) {
            return Err(invalid("`typ` is missing or is that of another kind of token"));
        }
        let verified = jws.verify(&key, jws.claimed_algorithm());
        verified.map_err(|_| invalid("the signature does not verify under the key in `kid`"))?;
        let forged = Forgery { region: source, kid, fault: ForgeryFault::Incomplete };
        let token =
            RegionalToken::read(jws, typs, issuer).ok_or(ForeignTokenError::Forged(forged))?;
        Ok(Self { token, source, kid })
    }

    /// Opens the block that is sealed for this region.
    #[must_use]
    pub fn open(self, keys: &SealKeys) -> Self {
        Self { token: self.token.open_from(self.source, keys), ..self }
    }

    /// Returns the proof that the token is forged, after it was [opened](Self::open).
    #[must_use]
    pub fn forgery(&self) -> Option<Forgery> {
        Forgery::find(&self.token)
    }

    /// Examines a border grant that was refused. The decision ends at the first fault, which a forger
    /// can choose, and so may not have reached the trailer.
    #[must_use]
    pub fn find_forged_grant(
        jws: &UnverifiedJws,
        policy: &RegionPolicy,
        ledger: &Ledger,
        keys: &SealKeys,
        now: UnixTime,
    ) -> Option<Forgery> {
        match Self::verify_grant(jws, policy, ledger, now) {
            Ok(grant) => grant.open(keys).forgery(),
            Err(ForeignTokenError::Forged(forgery)) => Some(forgery),
            Err(ForeignTokenError::KeyUnknown | ForeignTokenError::NoToken(_)) => None,
        }
    }

    /// Returns whether the key that signed the token is still valid according to the ledger.
    pub(crate) fn has_valid_key(&self, ledger: &Ledger, now: UnixTime) -> bool {
        ledger.verifying_key(self.source, self.kid, now).is_some()
    }

    /// Returns the key that signed the token.
    pub(crate) const fn kid(&self) -> KeyThumbprint {
        self.kid
    }

    /// Returns the region that issued the token.
    #[must_use]
    pub const fn source(&self) -> RegionNumber {
        self.source
    }

    /// Returns the token.
    #[must_use]
    pub const fn token(&self) -> &RegionalToken {
        &self.token
    }

    /// Returns the attributes that a revocation can match.
    #[must_use]
    pub fn revocable(&self) -> RevocableToken<'_> {
        RevocableToken { issuer: Some(self.source), ..self.token.revocable() }
    }
}

/// Returns whether the key of a token may be newer than this node's view of the ledger, which is at
/// most `max_staleness` old. A key is in the ledger before it signs. An older token with an unknown
/// key is invalid: the ledger has deleted its key, or never had it.
pub(crate) fn may_have_new_key(jws: &UnverifiedJws, policy: &RegionPolicy, now: UnixTime) -> bool {
    let age_max = CLOCKS_APART_MAX.saturating_add(policy.freshness.max_staleness.seconds().into());
    // The token may be younger than its `iat` says.
    let is_recent = |at: UnixTime| at.since(now).max(now.since(at.plus(BACKDATING))) <= age_max;
    issued_at(jws.payload()).is_some_and(is_recent)
}

/// Returns the region that a token claims and its issuer, if it is another region of the
/// federation.
fn source<'a>(jws: &UnverifiedJws, policy: &'a RegionPolicy) -> Option<(RegionNumber, &'a str)> {
    let claimed = jws.issuer()?;
    let others = policy.region_issuers.iter().filter(|(id, _)| **id != policy.region);
    let (id, issuer) = others.into_iter().find(|(_, issuer)| *issuer == claimed)?;
    Some((*policy.region_numbers.get(id)?, issuer))
}

impl fmt::Debug for ForeignToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ForeignToken").field("source", &self.source).finish_non_exhaustive()
    }
}
