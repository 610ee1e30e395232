//! Signing keys: created, checked and used in an HSM (PKCS#11), in Vault, in AWS KMS or in an
//! encrypted file.
//!
//! A key store supplies [`KeyStore`] for signing keys, and [`SecretWrapper`] for the key that protects
//! the region's [`Secrets`]. A store outside the process adds [`RemoteStore`]. [`KeyStoreExt`] has what
//! follows from these.
//!
//! A region configures one key store, and there is no fallback to another kind. If the key store
//! cannot be opened, the node does not start. If it fails later, only issuance stops. Missing keys
//! are never created implicitly: only `init` and the rotator call [`KeyStore::create`]. This crate
//! does not know what is signed, when a key becomes active, or who requests a signature.
//!
//! Signatures have the JOSE format (RFC 7518 section 3, RFC 8037 section 3.1): `r || s` for ES256.
//! A key's id is its RFC 7638 thumbprint.

pub mod aws_kms;
pub mod delegated;
pub mod doctor;
mod key_store_error;
pub mod pkcs11;
mod records;
pub mod recovery;
mod remote;
mod secrets;
pub mod software;
pub mod transit;

use std::{fmt, future::Future, pin::Pin, sync::Arc};

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_ledger::KeyPurpose;
use exequatur_verify::jose::{Algorithm, KeyId, PublicKey};
use serde::{Deserialize, Serialize};

pub use key_store_error::KeyStoreError;
pub use records::Records;
pub use remote::{DEADLINE_DEFAULT, Intervals, RemoteStore, public_key_from_der};
pub use secrets::{Differences, Secret32, SecretWrapper, Secrets};

/// The message of the pairwise consistency test, which shows that a private and a public key match.
const PROOF: &[u8] = b"exequatur pairwise test";

/// The purpose of a key. Each purpose has its own keys, so that a signature for one purpose never
/// verifies for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// Access tokens (RFC 9068).
    AccessToken,
    /// Access tokens, signed by keys that exist only in memory. See [`delegated`].
    AccessTokenDelegated,
    /// Access tokens for services that require PS256.
    AccessTokenPs256,
    /// Access tokens for services that require RS256.
    AccessTokenRs256,
    /// Checkpoints of the region's audit logs, and statements for auditors.
    Audit,
    /// Authorization grants for another region (RFC 7523).
    BorderGrant,
    /// Access tokens under the issuer of a region that this one stands in for. The keys have any
    /// algorithm, and the ledger says for which region each one signs.
    Failover,
    /// The region's proposals to the ledger.
    Identity,
    /// Signed introspection responses (RFC 9701).
    Response,
    /// Token status lists.
    StatusList,
    /// Cosignatures of other regions' checkpoints.
    Witness,
}

impl Purpose {
    /// All purposes, in the order of reports.
    pub const ALL: [Self; 11] = [
        Self::Identity,
        Self::AccessToken,
        Self::AccessTokenDelegated,
        Self::AccessTokenPs256,
        Self::AccessTokenRs256,
        Self::BorderGrant,
        Self::Response,
        Self::StatusList,
        Self::Audit,
        Self::Witness,
        Self::Failover,
    ];

    /// The purposes of access tokens for services that require an algorithm.
    pub const OF_SERVICES: [Self; 2] = [Self::AccessTokenPs256, Self::AccessTokenRs256];

    /// Returns whether nodes destroy the last key of this purpose when it is no longer needed. A key
    /// store without such a key has then lost nothing.
    #[must_use]
    pub const fn is_optional(self) -> bool {
        matches!(self, Self::AccessTokenPs256 | Self::AccessTokenRs256 | Self::Failover)
    }

    /// Returns the purpose of access tokens for services that require this algorithm.
    #[must_use]
    pub const fn for_tokens(algorithm: Algorithm) -> Self {
        match algorithm {
            Algorithm::Ps256 => Self::AccessTokenPs256,
            Algorithm::Rs256 => Self::AccessTokenRs256,
            Algorithm::EdDsa | Algorithm::Es256 => Self::AccessToken,
        }
    }

    /// Returns the purpose of the published key in the ledger's table of keys. Returns `None` for the
    /// identity key, which the federation document contains, and for failover keys, which have a table
    /// of their own.
    #[must_use]
    pub const fn in_ledger(self) -> Option<KeyPurpose> {
        match self {
            Self::AccessToken => Some(KeyPurpose::AccessToken),
            Self::AccessTokenDelegated => Some(KeyPurpose::AccessTokenDelegated),
            Self::AccessTokenPs256 => Some(KeyPurpose::AccessTokenPs256),
            Self::AccessTokenRs256 => Some(KeyPurpose::AccessTokenRs256),
            Self::Audit => Some(KeyPurpose::Audit),
            Self::BorderGrant => Some(KeyPurpose::BorderGrant),
            Self::Failover | Self::Identity => None,
            Self::Response => Some(KeyPurpose::Response),
            Self::StatusList => Some(KeyPurpose::StatusList),
            Self::Witness => Some(KeyPurpose::Witness),
        }
    }

    /// Returns the algorithm of keys of this purpose in a key store that lacks the preferred one, or
    /// `None` if there is no other. Keys that sign heads of audit logs use Ed25519 if possible,
    /// because other programs verify only such cosignatures (C2SP tlog-cosignature).
    #[must_use]
    pub const fn fallback(self) -> Option<Algorithm> {
        match self {
            Self::Audit | Self::Witness => Some(Algorithm::Es256),
            Self::AccessToken
            | Self::AccessTokenDelegated
            | Self::AccessTokenPs256
            | Self::AccessTokenRs256
            | Self::BorderGrant
            | Self::Failover
            | Self::Identity
            | Self::Response
            | Self::StatusList => None,
        }
    }

    /// Returns whether a key with the algorithm `found` can be used where `wanted` is preferred.
    #[must_use]
    pub fn accepts(self, wanted: Algorithm, found: Algorithm) -> bool {
        found == wanted || Some(found) == self.fallback()
    }

    /// Returns whether a region always has a spare key of this purpose, which signs next.
    #[must_use]
    pub const fn has_spare(self) -> bool {
        match self.in_ledger() {
            Some(published) => published.has_spare(),
            None => false,
        }
    }

    /// Returns the name in labels, files and reports.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self.in_ledger() {
            Some(published) => published.as_str(),
            None if matches!(self, Self::Failover) => "failover",
            None => "identity",
        }
    }
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The pending result of [`Signer::sign`].
pub type SignFuture<'a> = Pin<Box<dyn Future<Output = Result<Vec<u8>, SignError>> + Send + 'a>>;

/// A private key that signs.
pub trait Signer: Send + Sync {
    /// Returns the RFC 7638 thumbprint of the public key.
    fn key_id(&self) -> &KeyId;

    /// Returns the only algorithm that the key signs with.
    fn algorithm(&self) -> Algorithm;

    /// Returns the public key.
    fn public_key(&self) -> &PublicKey;

    /// Signs `message`, which must be the whole signing input and not its digest.
    fn sign<'a>(&'a self, message: &'a [u8]) -> SignFuture<'a>;

    /// Returns whether so many messages wait that a new request should be refused. A signature that
    /// the region needs for itself is still made.
    fn is_overloaded(&self) -> bool {
        false
    }
}

/// The reason why signing failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignError {
    /// The public key does not verify the signature from the device. The signature was withheld,
    /// because the device used another key or is broken.
    #[error("the key store returned a signature that does not verify with its public key")]
    Rejected,
    /// A temporary failure. The request may succeed later or on another node.
    #[error("the key store cannot sign now: {0}")]
    Unavailable(Outage),
    /// A failure that lasts until an operator repairs it.
    #[error("the key store cannot sign until an operator repairs it: {0}")]
    Unusable(Defect),
}

/// The reason why a key store temporarily cannot sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Outage {
    /// Several calls failed in a row, so the next attempt is delayed.
    #[error("it failed repeatedly, and the node waits before the next attempt")]
    BreakerOpen,
    /// The device had the call for longer than the deadline.
    #[error("it did not answer within the deadline")]
    DeadlinePassed,
    /// The device reported a failure, and again in a new session.
    #[error("the device reported a failure")]
    DeviceFailed,
    /// The device is available, but does not contain the key.
    #[error("the key is not in the key store")]
    KeyAbsent,
    /// The device works, but it throttles calls, or so many wait for it that this one would miss its
    /// deadline.
    #[error("it signs more slowly than requests arrive")]
    Overloaded,
    /// The slot is locked after wrong PINs, or after power failures of a TPM. The node tries the
    /// PIN again every few minutes.
    #[error("the slot is locked for its user; a TPM unlocks by itself")]
    SlotLocked,
}

/// A defect that an operator must repair before a key store can sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Defect {
    /// The attributes of the key do not prove that it was generated in the device and cannot leave
    /// it.
    #[error("the key's attributes do not prove that it never leaves the device")]
    KeyExposed,
    /// The device or its library refuses the key's mechanism.
    #[error("the key store does not support this signature algorithm")]
    MechanismRefused,
    /// The message is longer than the device accepts for the key's algorithm. Shorter ones are signed.
    #[error("the message is too long for this algorithm in this key store")]
    MessageTooLong,
    /// The PIN was refused. The node does not repeat it, because the slot could lock.
    #[error("the PIN was refused; correct it in its file")]
    PinRefused,
}

/// A key of a key store.
#[derive(Clone)]
pub struct HeldKey {
    /// The signer that uses the key.
    pub signer: Arc<dyn Signer>,
    /// The creation time, by the clock of the node that created it.
    pub made_at: UnixTime,
}

impl HeldKey {
    /// Returns the creation time of a new key at `now`, given the existing keys, oldest first.
    fn next_creation_time(keys: &[Self], now: UnixTime) -> UnixTime {
        // The creation time orders the keys, so it must increase even if the clock goes back.
        let next = |newest: &Self| newest.made_at.plus(Ttl::from_seconds(1));
        keys.last().map_or(now, |newest| next(newest).max(now))
    }

    /// Sorts the keys by age, oldest first. All nodes use the same order for keys of the same
    /// second.
    fn sort(keys: &mut [Self]) {
        keys.sort_by_cached_key(|key| (key.made_at, key.signer.key_id().clone()));
    }
}

/// The labels and ids of all keys in a device, or the salt of a key file. It changes when a key is created or destroyed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revision(Vec<Vec<u8>>);

/// Stores a region's signing keys.
///
/// Every method may block on a file or a device. Call these methods at startup, from the command
/// line, or on a thread for blocking work.
pub trait KeyStore: Send + Sync {
    /// Returns the keys of `purpose`, oldest first. The first time that a key is found, it must
    /// make a signature that its public key verifies. This method never creates a key.
    ///
    /// # Errors
    /// See [`KeyStoreError`]. An invalid key causes an error here, or in [`Self::check`].
    fn held(&self, purpose: Purpose) -> Result<Vec<HeldKey>, KeyStoreError>;

    /// Returns a value that changes when any process creates or destroys a key. Reading it needs
    /// fewer calls to a device than [`Self::held`]. Returns `None` if the store has no such value.
    ///
    /// # Errors
    /// The device does not answer.
    fn revision(&self) -> Result<Option<Revision>, KeyStoreError>;

    /// Creates an additional key of `purpose` for `algorithm`. Its creation time is `now` or later,
    /// so that a new key is always newer than all others, regardless of the clock.
    fn create(
        &self,
        purpose: Purpose,
        algorithm: Algorithm,
        now: UnixTime,
    ) -> Result<Arc<dyn Signer>, KeyStoreError>;

    /// Destroys a key pair permanently.
    ///
    /// # Errors
    /// See [`KeyStoreError`]. A missing key is an error.
    fn destroy(&self, key: &KeyId) -> Result<(), KeyStoreError>;

    /// Checks again that every key that was found or created still exists, is unchanged, and cannot
    /// leave the key store. Call this method at startup and then at [`Intervals::check`].
    ///
    /// # Errors
    /// The first key that fails the check.
    fn check(&self) -> Result<(), KeyStoreError>;

    /// Returns the health for readiness and metrics, without access to the device.
    fn health(&self) -> KeyStoreHealth;

    /// Returns the location and protection of the keys.
    fn custody(&self) -> Custody;

    /// Returns the key that protects the region's secrets.
    fn wrapper(&self) -> &dyn SecretWrapper;

    /// Returns the additional operations of a store outside the process, or `None` for any other
    /// store.
    fn remote(&self) -> Option<&dyn RemoteStore> {
        None
    }
}

/// Operations that follow from those of [`KeyStore`], and are the same for every store.
pub trait KeyStoreExt: KeyStore {
    /// Returns the newest key of `purpose` for `algorithm`, or `None` if there is none.
    ///
    /// # Errors
    /// The errors of [`KeyStore::held`].
    fn find(
        &self,
        purpose: Purpose,
        algorithm: Algorithm,
    ) -> Result<Option<Arc<dyn Signer>>, KeyStoreError> {
        let held = self.held(purpose)?.into_iter();
        let mut fitting = held.map(|key| key.signer).filter(|key| key.algorithm() == algorithm);
        Ok(fitting.next_back())
    }

    /// Creates an additional key of `purpose` like [`KeyStore::create`]. If the key store does not
    /// support `algorithm`, the key has the purpose's [fallback](Purpose::fallback).
    fn create_preferring(
        &self,
        purpose: Purpose,
        algorithm: Algorithm,
        now: UnixTime,
    ) -> Result<Arc<dyn Signer>, KeyStoreError> {
        exequatur_platform::failpoint!("no-ed25519", {
            self.create(purpose, purpose.fallback().unwrap_or(algorithm), now)
        });
        match (self.create(purpose, algorithm, now), purpose.fallback()) {
            (Err(KeyStoreError::Unsupported { .. }), Some(other)) => {
                self.create(purpose, other, now)
            }
            (made, _) => made,
        }
    }

    /// Returns the intervals at which a node polls the store.
    fn intervals(&self) -> Intervals {
        self.remote().map_or(Intervals::DEFAULT, RemoteStore::pace)
    }
}

impl<T: KeyStore + ?Sized> KeyStoreExt for T {}

/// The location of a key store's keys, and their protection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Custody {
    /// The slot and its library, the mount, or the file.
    pub kept_in: String,
    /// The attributes that the device must report for a private key at each lookup. The
    /// list is empty for keys in a file. Keys without all of these attributes are refused.
    pub attributes: &'static [&'static str],
}

/// The health of a key store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct KeyStoreHealth {
    /// True if calls are allowed; `false` while the breaker is open after repeated failures.
    pub available: bool,
    /// The number of threads that are currently stuck in the device beyond the deadline.
    pub workers_hung: usize,
    /// The number of calls without an answer within the deadline, since the start.
    pub deadlines_passed: u64,
    /// The number of signatures that did not verify and were withheld, since the start.
    pub signatures_rejected: u64,
    /// The number of signatures that a device has returned, since the start.
    pub signatures_made: u64,
    /// The number of keys that a device is generating now.
    pub keys_in_making: usize,
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn purpose_name_is_the_same_in_text_and_files() {
        for purpose in Purpose::ALL {
            let json = serde_json::to_string(&purpose).unwrap();
            assert_eq!(json, format!("\"{purpose}\""));
        }
    }
}
