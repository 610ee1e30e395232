//! The keys of a region's issuer: its JWK sets, and the key of a token.
//!
//! A region and its stand-in answer at the same address, so a service must get the same set from both.
//! The sets therefore depend only on the ledger and the time, and not on a key store.

use std::cmp::Reverse;

use exequatur_core::{region::RegionNumber, time::UnixTime};
use exequatur_verify::jose::{Algorithm, JWK_SET_KEYS_MAX};

use crate::{
    FailoverKey, FailoverKeyState, KeyPurpose, KeyRow, KeyState, KeyThumbprint, Ledger, LedgerKey,
    rotation::delegated_takes_over,
};

/// A JWK set of a region. Most verifiers check neither `typ` nor the purpose of a key, so every
/// key at `jwks_uri` can sign an access token for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySet {
    /// The set at `jwks_uri`: that of [`Self::Home`], and the failover keys in their window.
    Tokens,
    /// The set at `home_jwks_uri`, for services that must not trust a stand-in.
    Home,
    /// The set at `status_list_jwks_uri`.
    StatusLists,
    /// The set at `border_grant_jwks_uri`. Regions take these keys from the ledger instead.
    BorderGrants,
}

/// A key that verifies signatures under a region's issuer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IssuerKey<'a> {
    /// The region that has the private key: the issuer's own, or a stand-in. Its revocations and
    /// its audit log apply to the token.
    pub owner: RegionNumber,
    /// The key's thumbprint.
    pub kid: KeyThumbprint,
    /// The algorithm of its signatures.
    pub algorithm: Algorithm,
    /// The key.
    pub key: &'a LedgerKey,
}

/// The reason why no key verifies an access token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoTokenKey {
    /// The ledger has no such key for the issuer.
    #[error("`kid` is not a key of the issuing region")]
    Unknown,
    /// The key is a failover key without a window. An old view may lack the evacuation.
    #[error("the key in `kid` is a failover key, and this node knows of no evacuation for it")]
    Waiting,
    /// The key has counted before.
    #[error("the key in `kid` is revoked or retired, its window is over, or its region is revoked")]
    Ended,
    /// The key signs no access tokens.
    #[error("the key in `kid` signs another kind of token")]
    OtherPurpose,
}

impl KeySet {
    /// Returns whether the set has the region's own keys of a purpose. Only auditors get the keys
    /// that sign heads.
    #[must_use]
    pub const fn has(self, purpose: KeyPurpose) -> bool {
        match self {
            Self::Tokens | Self::Home => purpose.is_at_jwks_uri(),
            Self::StatusLists => matches!(purpose, KeyPurpose::StatusList),
            Self::BorderGrants => matches!(purpose, KeyPurpose::BorderGrant),
        }
    }
}

impl<'a> IssuerKey<'a> {
    const fn own(owner: RegionNumber, kid: KeyThumbprint, row: &'a KeyRow) -> Self {
        Self { owner, kid, algorithm: row.algorithm.to_jose(), key: &row.key }
    }
}

impl<'a> From<FailoverKey<'a>> for IssuerKey<'a> {
    fn from(FailoverKey { stand_in, kid, algorithm, key, .. }: FailoverKey<'a>) -> Self {
        Self { owner: stand_in, kid, algorithm, key }
    }
}

impl Ledger {
    /// Returns the key that verifies an access token with the `iss` of `issuer` at `now`.
    ///
    /// # Errors
    /// See [`NoTokenKey`].
    pub fn token_key(
        &self,
        issuer: RegionNumber,
        kid: KeyThumbprint,
        now: UnixTime,
    ) -> Result<IssuerKey<'_>, NoTokenKey> {
        if self.key(issuer, kid).is_some() {
            let row = self.verifying_key(issuer, kid, now).ok_or(NoTokenKey::Ended)?;
            let signs_tokens = KeyPurpose::OF_TOKENS.contains(&row.purpose);
            let key = signs_tokens.then(|| IssuerKey::own(issuer, kid, row));
            return key.ok_or(NoTokenKey::OtherPurpose);
        }
        let key = self.failover_key_of(issuer, kid).ok_or(NoTokenKey::Unknown)?;
        if key.is_listed(now) {
            Ok(key.into())
        } else if key.state == FailoverKeyState::Waiting {
            Err(NoTokenKey::Waiting)
        } else {
            Err(NoTokenKey::Ended)
        }
    }

    /// Returns a JWK set of a region at `now`. A key that signs access tokens now is the first,
    /// because some services use no other one.
    #[must_use]
    pub fn key_set(&self, issuer: RegionNumber, set: KeySet, now: UnixTime) -> Vec<IssuerKey<'_>> {
        let mut own: Vec<_> =
            self.verifying_keys(issuer, now).filter(|(_, row)| set.has(row.purpose)).collect();
        let signing = self.token_signer(&own);
        own.sort_by_key(|(kid, row)| {
            (signing.is_none_or(|(first, _)| first != *kid), row.purpose, row.published_at)
        });
        let mut listed: Vec<_> = self
            .failover_keys_of(issuer)
            .filter(|key| set == KeySet::Tokens && key.is_listed(now))
            .filter(|key| self.key(issuer, key.kid).is_none())
            .collect();
        let usual = signing.map(|(_, algorithm)| algorithm);
        listed.sort_by_key(|key| {
            let is_open = key.state == FailoverKeyState::Open;
            Reverse((is_open, is_open && Some(key.algorithm) == usual, key.entered_at))
        });
        // Verifiers refuse a larger set as a whole, so the keys of the earliest windows give way.
        listed.truncate(JWK_SET_KEYS_MAX.saturating_sub(own.len()));
        let (open, closing): (Vec<_>, Vec<_>) =
            listed.into_iter().partition(|key| key.state == FailoverKeyState::Open);
        let own = own.into_iter().map(|(kid, row)| IssuerKey::own(issuer, kid, row));
        let [open, closing] = [open, closing].map(|keys| keys.into_iter().map(IssuerKey::from));
        open.chain(own).chain(closing).collect()
    }

    /// Returns the key among these that has begun to sign access tokens last.
    fn token_signer(
        &self,
        keys: &[(KeyThumbprint, &KeyRow)],
    ) -> Option<(KeyThumbprint, Algorithm)> {
        let active = |purpose: KeyPurpose| {
            let rows = keys.iter().copied();
            rows.filter(move |(_, row)| row.purpose == purpose && row.state == KeyState::Active)
        };
        let stored = active(KeyPurpose::AccessToken).max_by_key(|(_, row)| row.activated_at);
        let stored_since = stored.map(|(_, row)| row.published_at);
        let delegated = active(KeyPurpose::AccessTokenDelegated)
            .filter(|(_, row)| delegated_takes_over(row.published_at, stored_since, self.time()))
            .max_by_key(|(_, row)| row.activated_at);
        delegated.or(stored).map(|(kid, row)| (kid, row.algorithm.to_jose()))
    }
}
