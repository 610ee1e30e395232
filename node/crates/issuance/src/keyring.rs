//! The region's signing keys: previous, current and next. The ledger decides which key is current.
//! Every signature reads the key ring, so a revoked key cannot sign.

mod failover;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arc_swap::ArcSwap;
use exequatur_consensus::consensus::SharedLedger;
use exequatur_core::{
    fixed::FixedBytes,
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_keystore::{HeldKey, KeyStore, KeyStoreError, Purpose, Signer};
use exequatur_ledger::{
    FailoverNeeds, KeyPurpose, KeyState, KeyThumbprint, OwnKey,
    rotation::{self, KeyFacts, RotationSteps, Schedule},
};
use exequatur_platform::{clock::Clock, failpoint};
use exequatur_verify::jose::{Algorithm, KeyId, PublicKey, from_base64url};
use tokio::sync::watch;

pub use failover::TokenKey;

/// The keys of a key store whose signatures others verify, oldest first.
#[derive(Clone, Default)]
pub struct HeldKeys {
    own: BTreeMap<KeyPurpose, Vec<RingKey>>,
    /// They are kept apart, so that nothing that looks for a key of the region can find one.
    failover: Vec<RingKey>,
}

#[derive(Clone)]
struct RingKey {
    kid: KeyThumbprint,
    held: HeldKey,
}

/// The region's signing keys, with the state of each.
pub struct KeyRing {
    held: ArcSwap<HeldKeys>,
    /// The revoked keys that the database lists. An earlier ledger may have revoked them.
    revoked: ArcSwap<BTreeSet<KeyThumbprint>>,
    /// The failover keys that this machine must have.
    failover_needs: watch::Sender<FailoverNeeds>,
    /// The ledger, which contains the state of each key.
    ledger: SharedLedger,
    region: RegionNumber,
    /// The clock that decides whether a replaced key still verifies signatures.
    clock: Arc<dyn Clock>,
}

/// Permission to sign with the keys of a ring. Only the parts that sign have it.
#[derive(Clone)]
pub struct Signers(Arc<KeyRing>);

/// A change of the keys in a key store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyChange {
    /// A key of this purpose was added.
    Made(KeyPurpose, KeyId),
    /// A failover key was added.
    MadeFailover(KeyId),
    /// A key was removed.
    Destroyed(KeyId),
}

/// The key rotation steps that are due.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RotationPlan {
    /// The keys that must be created, urgent ones first.
    pub due: Vec<DueKey>,
    /// The keys that no valid token depends on.
    pub over: Vec<KeyId>,
}

/// A key that must be created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DueKey {
    /// What the key signs.
    pub purpose: KeyPurpose,
    /// `true` if the key replaces a revoked or missing one.
    pub is_urgent: bool,
}

impl HeldKeys {
    /// Reads the keys of these purposes, with any algorithm. Purposes that are not published in the
    /// ledger are skipped. Failover keys, and keys for services that require an algorithm, are always
    /// read, because they outlast the configuration that needs them. This function blocks.
    pub fn read(
        store: &dyn KeyStore,
        purposes: impl IntoIterator<Item = Purpose>,
    ) -> Result<Self, KeyStoreError> {
        let mut all = Vec::new();
        let purposes: BTreeSet<_> = purposes.into_iter().chain(Purpose::OF_SERVICES).collect();
        for purpose in purposes {
            let Some(published) = purpose.in_ledger() else { continue };
            all.extend(store.held(purpose)?.into_iter().map(|key| (published, key)));
        }
        let failover =
            store.held(Purpose::Failover)?.into_iter().filter_map(RingKey::new).collect();
        Ok(Self { failover, ..all.into_iter().collect() })
    }

    /// Adds failover keys that are in no key store.
    #[cfg(any(test, feature = "testing"))]
    #[must_use]
    pub fn with_failover(self, keys: impl IntoIterator<Item = HeldKey>) -> Self {
        Self { failover: keys.into_iter().filter_map(RingKey::new).collect(), ..self }
    }

    /// Returns true if there is a key of this purpose.
    #[must_use]
    pub fn has(&self, purpose: KeyPurpose) -> bool {
        self.for_purpose(purpose).next().is_some()
    }

    /// Returns the algorithms of the keys of this purpose, which differ after a change of the
    /// configuration.
    pub fn algorithms(&self, purpose: KeyPurpose) -> impl Iterator<Item = Algorithm> {
        self.for_purpose(purpose).map(|key| key.held.signer.algorithm())
    }

    fn for_purpose(
        &self,
        purpose: KeyPurpose,
    ) -> impl DoubleEndedIterator<Item = &RingKey> + ExactSizeIterator {
        self.own.get(&purpose).map(Vec::as_slice).unwrap_or_default().iter()
    }

    fn all(&self) -> impl Iterator<Item = &RingKey> {
        self.own.values().flatten().chain(&self.failover)
    }
}

impl FromIterator<(KeyPurpose, HeldKey)> for HeldKeys {
    /// Collects keys. The keys of each purpose must be ordered from the oldest to the newest.
    fn from_iter<I: IntoIterator<Item = (KeyPurpose, HeldKey)>>(keys: I) -> Self {
        let mut all: BTreeMap<KeyPurpose, Vec<RingKey>> = BTreeMap::new();
        for (purpose, held) in keys {
            all.entry(purpose).or_default().extend(RingKey::new(held));
        }
        Self { own: all, failover: Vec::new() }
    }
}

impl Signers {
    /// Creates the key ring of a region and its signers.
    #[must_use]
    pub fn new(
        held: HeldKeys,
        ledger: SharedLedger,
        region: RegionNumber,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let ring = KeyRing {
            held: ArcSwap::default(),
            revoked: ArcSwap::default(),
            failover_needs: watch::Sender::default(),
            ledger,
            region,
            clock,
        };
        ring.replace(held);
        Self(Arc::new(ring))
    }

    /// Returns the key ring, which cannot sign.
    #[must_use]
    pub const fn ring(&self) -> &Arc<KeyRing> {
        &self.0
    }

    /// Returns the key that currently signs for `purpose`. See [`KeyRing::signing`].
    #[must_use]
    pub fn for_purpose(&self, purpose: KeyPurpose) -> Option<Arc<dyn Signer>> {
        let held = self.0.held.load();
        Some(Arc::clone(&self.0.signs(&held, purpose)?.held.signer))
    }

    /// Returns the key for tokens or border grants with this id, or `None` if its signatures are
    /// not valid now. A failover key is returned only while it may sign.
    #[must_use]
    pub fn for_key_id(&self, kid: &KeyId) -> Option<Arc<dyn Signer>> {
        let held = self.0.held.load();
        let purposes = KeyPurpose::OF_TOKENS.into_iter().chain([KeyPurpose::BorderGrant]);
        let mut all = purposes.flat_map(|purpose| self.0.alive(&held, purpose));
        let key = all.find(|key| key.held.signer.key_id() == kid);
        key.map(|key| Arc::clone(&key.held.signer)).or_else(|| self.0.failover_signer(kid))
    }

    /// Returns true if so many messages wait for the key with this id that a new request should be
    /// refused.
    #[must_use]
    pub fn is_overloaded(&self, kid: &KeyId) -> bool {
        let held = self.0.held.load();
        let mut signers = held.all().map(|key| &key.held.signer);
        signers.any(|signer| signer.key_id() == kid && signer.is_overloaded())
    }
}

impl KeyRing {
    /// Makes these keys count as revoked, also if the ledger has never known them.
    pub(crate) fn set_revoked(&self, keys: BTreeSet<KeyThumbprint>) {
        self.revoked.store(Arc::new(keys));
    }

    /// Returns the keys that the ledger has revoked, and that the database does not list yet.
    pub(crate) fn newly_revoked(&self) -> Vec<KeyThumbprint> {
        let known = self.revoked.load();
        self.ledger
            .load()
            .ledger
            .revoked_keys(self.region)
            .filter(|kid| !known.contains(kid))
            .collect()
    }

    /// Replaces the keys with those that the key store contains now, and returns the changes. A
    /// purpose without any key keeps its previous keys, because a device that is briefly
    /// unavailable may report no keys.
    pub fn replace(&self, mut held: HeldKeys) -> Vec<KeyChange> {
        let before = self.held.load_full();
        let now = self.clock.now();
        for key in held.own.values_mut().flatten().chain(&mut held.failover) {
            let known = before.all().find(|known| known.kid == key.kid);
            // If a clock that was fast dated the key ahead, its age counts from the time when it
            // was first seen.
            let made_at = known.map_or(key.held.made_at.min(now), |known| known.held.made_at);
            key.held.made_at = made_at;
        }
        let silent = held.own.values().all(Vec::is_empty);
        if silent && held.failover.is_empty() {
            held.failover.clone_from(&before.failover);
        }
        for (purpose, keys) in &before.own {
            let found = held.own.entry(*purpose).or_default();
            // Services can change their algorithm, and then no new key is created for the old one.
            if found.is_empty() && (silent || purpose.algorithm().is_none()) {
                found.clone_from(keys);
            }
        }
        let missing = |of: &RingKey, from: &HeldKeys| from.all().all(|k| k.kid != of.kid);
        let made =
            held.own.iter().flat_map(|(purpose, keys)| keys.iter().map(move |key| (purpose, key)));
        let made = made.filter(|(_, key)| missing(key, &before));
        let made = made.map(|(purpose, key)| KeyChange::Made(*purpose, key.id()));
        let failover = held.failover.iter().filter(|key| missing(key, &before));
        let made = made.chain(failover.map(|key| KeyChange::MadeFailover(key.id())));
        let gone = before.all().filter(|key| missing(key, &held));
        let changes = made.chain(gone.map(|key| KeyChange::Destroyed(key.id()))).collect();
        self.held.store(Arc::new(held));
        changes
    }

    /// Returns the id and algorithm of the key that currently signs for `purpose`. If the
    /// federation does not allow any key to sign yet, returns the next one that will. Returns
    /// `None` if there is no key, or all were retired or revoked.
    #[must_use]
    pub fn signing(&self, purpose: KeyPurpose) -> Option<(KeyId, Algorithm)> {
        let held = self.held.load();
        let key = self.signs(&held, purpose)?;
        Some((key.id(), key.held.signer.algorithm()))
    }

    /// Returns the key of [`Self::signing`] as the ledger names it.
    pub(crate) fn signing_thumbprint(&self, purpose: KeyPurpose) -> Option<KeyThumbprint> {
        Some(self.signs(&self.held.load(), purpose)?.kid)
    }

    /// Returns the id and algorithm of the key store's signing key for `purpose`, never of a
    /// delegated key. Tokens for servers outside the federation need it, because those servers
    /// receive no revocations.
    #[must_use]
    pub fn signing_kept(&self, purpose: KeyPurpose) -> Option<(KeyId, Algorithm)> {
        let held = self.held.load();
        let key = self.stored_signing_key(&held, purpose)?;
        Some((key.id(), key.held.signer.algorithm()))
    }

    /// Returns the key that currently verifies signatures of this purpose, if the region recognises
    /// the key.
    #[must_use]
    pub fn verifying(&self, purpose: KeyPurpose, kid: &str) -> Option<(Algorithm, PublicKey)> {
        self.verifying_key_for(&[purpose], kid)
    }

    /// Returns the key that currently verifies signatures of one of these purposes.
    fn verifying_key_for(
        &self,
        purposes: &[KeyPurpose],
        kid: &str,
    ) -> Option<(Algorithm, PublicKey)> {
        let held = self.held.load();
        let view = self.ledger.load();
        let kid = thumbprint(kid)?;
        let own = purposes.iter().find_map(|purpose| {
            held.for_purpose(*purpose).find(|key| key.kid == kid)?;
            self.alive(&held, *purpose).find(|key| key.kid == kid).map(RingKey::public)
        });
        // If a whole region was revoked, the revocation view covers its tokens. Tokens that the
        // region signed before it joined can be verified only by the region itself.
        let Some(row) = view.ledger.key(self.region, kid) else { return own };
        // The ledger decides, so a revoked key verifies nothing even while the key store still has
        // it.
        let verifies = purposes.contains(&row.purpose) && row.verifies(self.clock.now());
        let row = verifies.then_some(row)?;
        own.or_else(|| Some((row.algorithm.to_jose(), row.key.to_public().ok()?)))
    }

    /// Returns the region's own key that currently verifies an access token, for any of the
    /// algorithms that services require. [`Self::token_key`] also finds failover keys.
    #[must_use]
    pub fn verifying_token(&self, kid: &str) -> Option<(Algorithm, PublicKey)> {
        self.verifying_key_for(&KeyPurpose::OF_TOKENS, kid)
    }

    /// Returns every key with its state. The keys of each purpose are ordered from the oldest to
    /// the newest.
    #[must_use]
    pub fn list(&self) -> Vec<(KeyPurpose, KeyId, Option<KeyState>)> {
        let held = self.held.load();
        let all = held.own.keys().flat_map(|purpose| {
            self.kept(&held, *purpose).map(|(kept, key)| (*purpose, key.id(), kept.state))
        });
        all.collect()
    }

    /// Returns the keys in the ledger's format. The keys of each purpose are ordered from the
    /// oldest to the newest.
    #[must_use]
    pub fn own_keys(&self) -> Vec<OwnKey> {
        let held = self.held.load();
        let all =
            held.own.iter().flat_map(|(purpose, keys)| keys.iter().map(move |key| (purpose, key)));
        let view = self.ledger.load();
        let revoked = self.revoked.load();
        // What an earlier ledger has revoked must not be published in this one.
        all.filter(|(_, key)| {
            !revoked.contains(&key.kid) || view.ledger.key(self.region, key.kid).is_some()
        })
        .filter_map(|(purpose, key)| {
            OwnKey::new(*purpose, key.held.signer.algorithm(), key.held.signer.public_key())
        })
        .collect()
    }

    /// Returns the key that signs for a purpose after `ended`: the next key, which has been
    /// published for longest, or else the newest other key that may sign.
    #[must_use]
    pub fn successor(&self, purpose: KeyPurpose, ended: KeyThumbprint) -> Option<KeyThumbprint> {
        let held = self.held.load();
        let keys = self.kept(&held, purpose);
        let keys = keys.filter(|(kept, key)| rotation::is_current(kept.state) || key.kid == ended);
        let keys: Vec<_> = keys.map(|(_, key)| key.kid).collect();
        let mut next = keys.iter().skip_while(|kid| **kid != ended).skip(1);
        next.next().or_else(|| keys.iter().rfind(|kid| **kid != ended)).copied()
    }

    /// Returns the region's keys in the ledger that this node does not have, with the time of their
    /// publication. Another node created them.
    #[must_use]
    pub fn missing(&self) -> BTreeMap<KeyThumbprint, (KeyPurpose, UnixTime)> {
        let held = self.held.load();
        let view = self.ledger.load();
        let own = view.ledger.keys().filter(|(of, _, row)| *of == self.region && row.is_current());
        let missing =
            own.filter(|(_, kid, row)| held.for_purpose(row.purpose).all(|key| key.kid != *kid));
        missing.map(|(_, kid, row)| (kid, (row.purpose, row.published_at))).collect()
    }

    /// Returns the keys of these purposes that sign although services may not have them yet, each with the
    /// time from which they do. Active keys in other key stores count too.
    #[must_use]
    pub fn young_signers(
        &self,
        purposes: &BTreeSet<KeyPurpose>,
    ) -> BTreeMap<KeyThumbprint, (KeyPurpose, UnixTime)> {
        let held = self.held.load();
        let view = self.ledger.load();
        let row = |kid: KeyThumbprint| view.ledger.key(self.region, kid);
        let here = purposes.iter().filter_map(|purpose| {
            let key = if *purpose == KeyPurpose::AccessTokenDelegated {
                self.delegated(&held)
            } else {
                self.stored_signing_key(&held, *purpose)
            }?;
            // A key that the ledger lacks may have reached no other node's JWK set.
            let since = row(key.kid).map_or_else(|| self.clock.now(), |row| row.published_at);
            Some((key.kid, (*purpose, since)))
        });
        let elsewhere = self.missing().into_iter().filter(|(kid, (purpose, _))| {
            purposes.contains(purpose) && row(*kid).is_some_and(|row| row.state == KeyState::Active)
        });
        here.chain(elsewhere)
            .map(|(kid, (purpose, since))| (kid, (purpose, rotation::known_from(since))))
            .filter(|(_, (_, known_from))| view.ledger.time() < *known_from)
            .collect()
    }

    /// Returns whether the ledger knows this node as the only one of its region.
    pub(crate) fn is_only_node(&self) -> bool {
        let view = self.ledger.load();
        view.ledger.members().filter(|(_, row)| row.region == self.region).count() == 1
    }

    /// Returns the rotation steps that are due if keys are replaced at the age of `rotate_every`.
    /// If the ledger has only its reserve of rows left, only urgent keys are due.
    #[must_use]
    pub fn rotation_plan(
        &self,
        plan: &[(Purpose, Algorithm)],
        rotate_every: Ttl,
        overlap: Ttl,
    ) -> RotationPlan {
        let held = self.held.load();
        let missing = self.missing();
        let now = self.clock.now();
        let common = self.ledger.load().ledger.time();
        let periods = self.ledger.load().ledger.key_periods(self.region, rotate_every, overlap);
        let has_room = self.ledger.load().ledger.key_room(self.region).allows_rotation();
        let mut rotation_plan = RotationPlan::default();
        for (wanted, algorithm) in plan {
            let Some(purpose) = wanted.in_ledger() else { continue };
            let revoked_at = self.revocation_to_follow(purpose);
            let schedule = Schedule { periods, now, common, revoked_at };
            let elsewhere = missing.values().filter(|(of, _)| *of == purpose);
            let elsewhere: Vec<_> = elsewhere.map(|(_, since)| *since).collect();
            let kept = self.kept(&held, purpose).map(|(kept, key)| {
                let outdated = !wanted.accepts(*algorithm, key.held.signer.algorithm());
                KeyFacts { outdated, ..kept }
            });
            let kept: Vec<_> = kept.collect();
            let RotationSteps { due, is_urgent, over } =
                rotation::next_steps(purpose, &kept, &elsewhere, &schedule);
            // The reserve of rows is for replacing revoked keys, so routine rotation must not use
            // it up.
            let fits = has_room || is_urgent || purpose == KeyPurpose::AccessTokenDelegated;
            rotation_plan.due.extend((due && fits).then_some(DueKey { purpose, is_urgent }));
            let over =
                over.into_iter().filter_map(|position| held.for_purpose(purpose).nth(position));
            rotation_plan.over.extend(over.map(RingKey::id));
        }
        rotation_plan.due.sort_by_key(|key| !key.is_urgent);
        let wanted =
            |of: &KeyPurpose| plan.iter().any(|(purpose, _)| purpose.in_ledger() == Some(*of));
        // The keys of a purpose that the configuration no longer needs stay until their tokens have
        // expired.
        for purpose in held.own.keys().filter(|purpose| !wanted(purpose)) {
            let ended = self.kept(&held, *purpose);
            // Destruction cannot be undone, so it waits for both this node's clock and the ledger's
            // time.
            let past = now.min(common);
            let ended =
                ended.filter(|(kept, _)| kept.state.is_some_and(|s| rotation::is_over(s, past)));
            rotation_plan.over.extend(ended.map(|(_, key)| key.id()));
        }
        rotation_plan
    }

    fn revocation_to_follow(&self, purpose: KeyPurpose) -> Option<UnixTime> {
        let view = self.ledger.load();
        failpoint!("window-starts-no-rotation", view.ledger.key_revoked_at(self.region));
        view.ledger.revocation_to_follow(self.region, purpose)
    }

    /// Returns each key of a purpose with its state. No key counts as outdated.
    fn kept<'a>(
        &self,
        held: &'a HeldKeys,
        purpose: KeyPurpose,
    ) -> impl DoubleEndedIterator<Item = (KeyFacts, &'a RingKey)> + use<'a> {
        let view = self.ledger.load();
        let region = self.region;
        let revoked = self.revoked.load();
        held.for_purpose(purpose).map(move |key| {
            let row = view.ledger.key(region, key.kid);
            let made_at = key.held.made_at;
            let since = row.map_or(made_at, |row| row.published_at);
            // A backup of the key store may have brought back a key that an earlier ledger has
            // revoked.
            let earlier = || revoked.contains(&key.kid).then_some(KeyState::Revoked(made_at));
            (
                KeyFacts {
                    state: row.map(|row| row.state).or_else(earlier),
                    made_at,
                    since,
                    outdated: false,
                },
                key,
            )
        })
    }

    /// Returns the key that signs for a purpose. For access tokens, the delegated key comes first.
    fn signs<'a>(&self, held: &'a HeldKeys, purpose: KeyPurpose) -> Option<&'a RingKey> {
        let delegated =
            if purpose == KeyPurpose::AccessToken { self.delegated(held) } else { None };
        delegated.or_else(|| self.stored_signing_key(held, purpose))
    }

    /// Returns the signing key in the key store.
    fn stored_signing_key<'a>(
        &self,
        held: &'a HeldKeys,
        purpose: KeyPurpose,
    ) -> Option<&'a RingKey> {
        let states = self.kept(held, purpose).map(|(kept, _)| kept.state);
        held.for_purpose(purpose).nth(rotation::signing_position(purpose, states)?)
    }

    /// Returns the key in memory that signs access tokens, once the federation knows it. Until
    /// then, the key in the key store signs.
    fn delegated<'a>(&self, held: &'a HeldKeys) -> Option<&'a RingKey> {
        let purpose = KeyPurpose::AccessTokenDelegated;
        failpoint!("delegated-at-once", held.for_purpose(purpose).next_back());
        let signs = |kept: &KeyFacts| {
            let takes_over = || {
                let stored = self.stored_signing_key(held, KeyPurpose::AccessToken);
                let common = self.ledger.load().ledger.time();
                rotation::delegated_takes_over(
                    kept.since,
                    stored.map(|key| key.held.made_at),
                    common,
                )
            };
            kept.state == Some(KeyState::Active)
                && takes_over()
                // The key stops signing before its lifetime ends, so that its last tokens expire
                // first.
                && self.clock.now() < kept.since.plus(rotation::DELEGATED_SIGNS)
        };
        self.kept(held, purpose).rfind(|(kept, _)| signs(kept)).map(|(_, key)| key)
    }

    /// Returns the keys of a purpose whose signatures may still be valid.
    fn alive<'a>(
        &self,
        held: &'a HeldKeys,
        purpose: KeyPurpose,
    ) -> impl Iterator<Item = &'a RingKey> + use<'a> {
        let now = self.clock.now();
        let keys = self.kept(held, purpose);
        keys.filter(move |(kept, _)| !kept.state.is_some_and(|s| rotation::is_over(s, now)))
            .map(|(_, key)| key)
    }
}

impl RingKey {
    /// The id of a key is its thumbprint, so this succeeds.
    fn new(held: HeldKey) -> Option<Self> {
        Some(Self { kid: thumbprint(held.signer.key_id().as_str())?, held })
    }

    fn id(&self) -> KeyId {
        self.held.signer.key_id().clone()
    }

    fn public(&self) -> (Algorithm, PublicKey) {
        (self.held.signer.algorithm(), self.held.signer.public_key().clone())
    }
}

/// Converts a key id into the ledger's format.
pub fn thumbprint(kid: &str) -> Option<KeyThumbprint> {
    Some(FixedBytes(from_base64url(kid)?.try_into().ok()?))
}

#[cfg(test)]
#[path = "keyring_test.rs"]
mod tests;
