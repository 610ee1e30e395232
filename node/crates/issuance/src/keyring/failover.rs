//! The failover keys of a key ring, and the keys of the issuers that the node answers for.

use std::sync::Arc;

use exequatur_core::{region::RegionNumber, time::UnixTime};
use exequatur_keystore::Signer;
use exequatur_ledger::{
    FailoverKey, FailoverKeyState, FailoverNeeds, IssuerKey, KeyPurpose, KeySet, KeyThumbprint,
    Ledger, NoTokenKey,
};
use exequatur_platform::failpoint;
use exequatur_verify::jose::{Algorithm, KeyId, PublicKey};
use tokio::sync::watch;

use super::{HeldKeys, KeyRing, RingKey, thumbprint};
use crate::issuance_gate::serves_unasked;

/// The key that verifies an access token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenKey {
    /// The region that has the private key: the issuer's own, or a stand-in.
    pub owner: RegionNumber,
    /// The algorithm of its signatures.
    pub algorithm: Algorithm,
    /// The key.
    pub key: PublicKey,
}

impl KeyRing {
    /// Returns a JWK set of `issuer`, which is this region or one that it stands in for. Every node
    /// returns [the ledger's set](Ledger::key_set).
    ///
    /// The region's own sets also have the keys from before its ledger, as after it has joined a
    /// federation, until their tokens have expired. No stand-in knows those.
    #[must_use]
    pub fn published(&self, issuer: RegionNumber, set: KeySet) -> Vec<(Algorithm, PublicKey)> {
        let held = self.held.load();
        let view = self.ledger.load();
        let listed = self.key_set(&view.ledger, issuer, set).into_iter();
        let listed = listed.filter_map(|key| Some((key.algorithm, key.key.to_public().ok()?)));
        // A key in memory does not outlive a ledger.
        let purposes = KeyPurpose::ALL.into_iter().filter(|purpose| {
            issuer == self.region
                && set.has(*purpose)
                && *purpose != KeyPurpose::AccessTokenDelegated
        });
        let earlier = purposes.flat_map(|purpose| {
            // A key after one that the ledger has is on its way there, and has signed nothing.
            held.for_purpose(purpose).take_while(|key| view.ledger.key(issuer, key.kid).is_none())
        });
        let revoked = self.revoked.load();
        let earlier = earlier.filter(|key| !revoked.contains(&key.kid));
        listed.chain(earlier.map(RingKey::public)).collect()
    }

    fn key_set<'a>(
        &self,
        ledger: &'a Ledger,
        issuer: RegionNumber,
        set: KeySet,
    ) -> Vec<IssuerKey<'a>> {
        let now = self.clock.now();
        failpoint!("window-ignored", {
            let keys = ledger.failover_keys_of(issuer);
            let unlisted = keys.filter(|key| set == KeySet::Tokens && !key.is_listed(now));
            ledger.key_set(issuer, set, now).into_iter().chain(unlisted.map(Into::into)).collect()
        });
        failpoint!("stand-in-omits-home-keys", {
            let keys = ledger.key_set(issuer, set, now).into_iter();
            keys.filter(|key| issuer == self.region || key.owner == self.region).collect()
        });
        ledger.key_set(issuer, set, now)
    }

    /// Returns the key that currently verifies an access token with the `iss` of `issuer`: one of
    /// that region, or a failover key in its window.
    ///
    /// # Errors
    /// See [`NoTokenKey`].
    pub fn token_key(&self, issuer: RegionNumber, kid: &str) -> Result<TokenKey, NoTokenKey> {
        if issuer == self.region
            && let Some((algorithm, key)) = self.verifying_token(kid)
        {
            return Ok(TokenKey { owner: issuer, algorithm, key });
        }
        let kid = thumbprint(kid).ok_or(NoTokenKey::Unknown)?;
        let view = self.ledger.load();
        let IssuerKey { owner, algorithm, key, .. } =
            view.ledger.token_key(issuer, kid, self.clock.now())?;
        // The ledger accepts only keys that can be decoded.
        let key = key.to_public().map_err(|_| NoTokenKey::Unknown)?;
        Ok(TokenKey { owner, algorithm, key })
    }

    /// Returns the owner of the key of [`Self::token_key`]. It does not decode the key, and is for
    /// tokens that were verified before.
    ///
    /// # Errors
    /// See [`NoTokenKey`].
    pub fn token_key_owner(
        &self,
        issuer: RegionNumber,
        kid: &str,
    ) -> Result<RegionNumber, NoTokenKey> {
        let thumbprint = thumbprint(kid).ok_or(NoTokenKey::Unknown)?;
        match self.ledger.load().ledger.token_key(issuer, thumbprint, self.clock.now()) {
            Ok(key) => Ok(key.owner),
            Err(_) if issuer == self.region && self.verifying_token(kid).is_some() => Ok(issuer),
            Err(reason) => Err(reason),
        }
    }

    /// Sets the failover keys that this machine must have.
    pub fn set_failover_needs(&self, needs: FailoverNeeds) {
        if *self.failover_needs.borrow() != needs {
            self.failover_needs.send_replace(needs);
        }
    }

    pub(crate) fn failover_needs(&self) -> watch::Receiver<FailoverNeeds> {
        self.failover_needs.subscribe()
    }

    /// Returns the failover key that currently signs access tokens under the issuer of `home`. There
    /// is none outside this region's duty and the overlap after it.
    #[must_use]
    pub fn signing_failover(
        &self,
        home: RegionNumber,
        algorithm: Algorithm,
    ) -> Option<(KeyId, Algorithm)> {
        let held = self.held.load();
        let view = self.ledger.load();
        let now = self.clock.now();
        let keys = self.failover_keys(&held, &view.ledger).filter(|(entered, _)| {
            (entered.home, entered.algorithm) == (home, algorithm) && signs(entered, now)
        });
        let (_, key) = keys.max_by_key(|(entered, _)| entered.state == FailoverKeyState::Open)?;
        Some((key.id(), algorithm))
    }

    /// Returns the failover key with this id, if it may sign now.
    pub(super) fn failover_signer(&self, kid: &KeyId) -> Option<Arc<dyn Signer>> {
        let held = self.held.load();
        let view = self.ledger.load();
        let mut keys = self.failover_keys(&held, &view.ledger);
        let (entered, key) = keys.find(|(_, key)| key.held.signer.key_id() == kid)?;
        signs(&entered, self.clock.now()).then(|| Arc::clone(&key.held.signer))
    }

    /// Returns whether this machine has a key that may sign for `home` now.
    pub(crate) fn signs_for(&self, home: RegionNumber) -> bool {
        Algorithm::ALL.into_iter().any(|algorithm| self.signing_failover(home, algorithm).is_some())
    }

    /// Returns whether this machine has a key for each algorithm of `home` that signs now, or would
    /// after an evacuation.
    pub(crate) fn has_failover_keys(&self, home: RegionNumber) -> bool {
        let held = self.held.load();
        let view = self.ledger.load();
        let now = self.clock.now();
        let has = |algorithm: &Algorithm| {
            self.failover_keys(&held, &view.ledger).any(|(key, _)| {
                (key.home, key.algorithm) == (home, *algorithm)
                    && (key.is_current() || key.signs(now))
            })
        };
        self.failover_needs.borrow().get(&home).is_some_and(|needed| needed.iter().all(has))
    }

    /// Returns the regions and algorithms for which this machine must create a failover key.
    pub(crate) fn missing_failover_keys(&self) -> Vec<(RegionNumber, Algorithm)> {
        let held = self.held.load();
        let is_held = |kid: KeyThumbprint| held.failover.iter().any(|key| key.kid == kid);
        let needs = self.failover_needs.borrow();
        self.ledger.load().ledger.missing_failover_keys(self.region, &needs, is_held)
    }

    /// Returns the failover keys that this machine must destroy.
    pub(crate) fn ended_failover_keys(&self, is_view_fresh: bool) -> Vec<KeyId> {
        let held = self.held.load();
        let view = self.ledger.load();
        let now = self.clock.now();
        let ended = held.failover.iter().filter(|key| {
            let key = (key.kid, key.held.made_at);
            view.ledger.is_failover_key_over(self.region, key, now, is_view_fresh)
        });
        ended.map(RingKey::id).collect()
    }

    /// Returns the failover keys that both the key store and the ledger have, oldest first.
    fn failover_keys<'a>(
        &self,
        held: &'a HeldKeys,
        ledger: &'a Ledger,
    ) -> impl Iterator<Item = (FailoverKey<'a>, &'a RingKey)> + use<'a> {
        let region = self.region;
        let keys = held.failover.iter();
        keys.filter_map(move |key| Some((ledger.failover_key(region, key.kid)?, key)))
    }
}

fn signs(key: &FailoverKey<'_>, now: UnixTime) -> bool {
    key.signs(now) || serves_unasked() && key.is_current()
}
