//! Backup copies of a region's secrets, for the loss of its key store. Without these secrets, every
//! user would get a new `sub`, and revocations by digest would be lost.
//!
//! A copy is encrypted with AES-256-GCM under a random key that is not stored anywhere. The key is
//! the exclusive or of two shares, and one share alone reveals nothing about it. Each key encrypts
//! one copy, so the nonce can be constant.

use std::collections::BTreeMap;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use exequatur_core::region::RegionId;
use exequatur_platform::entropy::{Entropy, EntropyError, draw};
use exequatur_verify::jose::{base64url, from_base64url};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use zeroize::Zeroizing;

use super::{KeyStore, KeyStoreError, Secret32};

/// The maximum size in bytes of a copy or a share. A copy of all secrets that a key store can
/// contain fits.
pub const DOCUMENT_BYTES_MAX: usize = 64 * 1_024;

const VERSION: u8 = 1;

/// A backup copy and the two shares of its key, in the format of their files.
pub struct BackUp {
    /// The encrypted copy. It reveals nothing without both shares.
    pub sealed: Vec<u8>,
    /// The shares, for two people.
    pub shares: [Zeroizing<Vec<u8>>; 2],
    /// The names of the secrets in the copy.
    pub names: Vec<String>,
}

/// The result of restoring a copy.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct RestoredSecrets {
    /// The names of the secrets that were missing and are now restored.
    pub restored: Vec<String>,
    /// The names of the secrets that already existed.
    pub present: Vec<String>,
}

/// The reason why secrets cannot be copied or restored.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RecoveryError {
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    #[error(transparent)]
    Store(#[from] KeyStoreError),
    #[error("the key store has no secrets: create them with `exequatur init`")]
    Nothing,
    #[error("{0} was not written by `exequatur keys back-up`, or is damaged")]
    Malformed(&'static str),
    #[error("it was created for region `{found}`, but this is `{expected}`")]
    OtherRegion { found: String, expected: RegionId },
    #[error("the shares do not decrypt this copy: give both that were written with it")]
    OtherShares,
    #[error("`{name}` in the key store differs from the copy: nothing was changed")]
    Differs { name: String },
}

/// The content of a copy's file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SealedCopy {
    version: u8,
    region: String,
    /// The random id of the copy. The shares contain it too.
    copy: String,
    sealed: String,
}

/// The content of a share's file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Share {
    version: u8,
    region: String,
    copy: String,
    share: String,
}

/// Encrypts all secrets of a key store, and checks that the copy can be decrypted.
pub fn back_up(
    store: &dyn KeyStore,
    region: &RegionId,
    entropy: &dyn Entropy,
) -> Result<BackUp, RecoveryError> {
    let mut secrets = BTreeMap::new();
    for name in store.secrets()? {
        let secret = store.secret(&name)?.ok_or(RecoveryError::Nothing)?;
        secrets.insert(name, Zeroizing::new(base64url(secret.expose())));
    }
    if secrets.is_empty() {
        return Err(RecoveryError::Nothing);
    }
    let copy = base64url(&draw::<16>(entropy)?);
    let halves = [Zeroizing::new(draw::<32>(entropy)?), Zeroizing::new(draw::<32>(entropy)?)];
    let unsealable = || RecoveryError::Malformed("the copy");
    // The buffer has its final size from the start, because a growing buffer would leave copies in
    // memory.
    let mut body = Zeroizing::new(Vec::with_capacity(DOCUMENT_BYTES_MAX));
    let plain: BTreeMap<&str, &str> =
        secrets.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    serde_json::to_writer(&mut *body, &plain).map_err(|_| unsealable())?;
    let key = key(&halves).ok_or_else(unsealable)?;
    key.seal_in_place_append_tag(nonce(), Aad::from(context(region.as_str(), &copy)), &mut *body)
        .map_err(|_| unsealable())?;
    let shares = halves.each_ref().map(|half| {
        let share = Zeroizing::new(base64url(&**half));
        // Region names and base64url need no escapes. Formatting the text directly leaves no copies
        // of the share in memory.
        let text = format!(
            r#"{{"version":{VERSION},"region":"{region}","copy":"{copy}","share":"{}"}}"#,
            *share
        );
        Zeroizing::new(text.into_bytes())
    });
    let (region, sealed) = (region.to_string(), base64url(&body));
    let sealed = SealedCopy { version: VERSION, region, copy, sealed };
    let sealed = serde_json::to_vec(&sealed).map_err(|_| unsealable())?;
    let made = BackUp { sealed, shares, names: secrets.keys().cloned().collect() };
    let [first, second] = &made.shares;
    // Check that the copy can be decrypted before relying on it.
    let again = open(&made.sealed, [first, second], None)?;
    if again.keys().eq(made.names.iter()) { Ok(made) } else { Err(unsealable()) }
}

/// The decrypted secrets of a copy.
pub struct OpenCopy(BTreeMap<String, Secret32>);

impl OpenCopy {
    /// Decrypts a copy of this region with its two shares, in any order.
    pub fn new(
        region: &RegionId,
        sealed: &[u8],
        shares: [&[u8]; 2],
    ) -> Result<Self, RecoveryError> {
        open(sealed, shares, Some(region)).map(Self)
    }
}

/// Restores the secrets of a copy into a key store and keeps the existing ones. Changes nothing
/// unless all can be restored.
pub fn restore(
    store: &dyn KeyStore,
    OpenCopy(secrets): OpenCopy,
) -> Result<RestoredSecrets, RecoveryError> {
    let mut missing = Vec::new();
    let mut outcome = RestoredSecrets::default();
    for (name, secret) in secrets {
        match store.secret(&name)? {
            None => missing.push((name, secret)),
            Some(known) if known.expose() == secret.expose() => outcome.present.push(name),
            Some(_) => return Err(RecoveryError::Differs { name }),
        }
    }
    for (name, secret) in missing {
        store.keep_secret(&name, &secret)?;
        outcome.restored.push(name);
    }
    Ok(outcome)
}

/// Decrypts a copy and returns its secrets by name. Refuses a copy of another region than
/// `expected`.
fn open(
    sealed: &[u8],
    shares: [&[u8]; 2],
    expected: Option<&RegionId>,
) -> Result<BTreeMap<String, Secret32>, RecoveryError> {
    let copy: SealedCopy = read(sealed, "the copy")?;
    let mut halves = [Zeroizing::new([0; 32]), Zeroizing::new([0; 32])];
    for (half, share) in halves.iter_mut().zip(shares) {
        let share: Share = read(share, "a share")?;
        let value = Zeroizing::new(share.share);
        let of_this = share.version == VERSION && share.region == copy.region;
        if !of_this || share.copy != copy.copy {
            return Err(RecoveryError::OtherShares);
        }
        let bytes = from_base64url(&value).map(Zeroizing::new);
        let bytes = bytes.and_then(|bytes| <[u8; 32]>::try_from(bytes.as_slice()).ok());
        **half = bytes.ok_or(RecoveryError::Malformed("a share"))?;
    }
    if let Some(expected) = expected.filter(|expected| expected.as_str() != copy.region) {
        let (found, expected) = (copy.region, expected.clone());
        return Err(RecoveryError::OtherRegion { found, expected });
    }
    let malformed = || RecoveryError::Malformed("the copy");
    let mut body = from_base64url(&copy.sealed).map(Zeroizing::new).ok_or_else(malformed)?;
    let opener = key(&halves).ok_or_else(malformed)?;
    let context = Aad::from(context(&copy.region, &copy.copy));
    let plain = opener.open_in_place(nonce(), context, &mut body);
    let plain = plain.map_err(|_| RecoveryError::OtherShares)?;
    let secrets: BTreeMap<String, String> =
        serde_json::from_slice(plain).map_err(|_| malformed())?;
    let secret = |(name, value): (String, String)| {
        let value = Zeroizing::new(value);
        let bytes = from_base64url(&value).map(Zeroizing::new)?;
        let bytes = <[u8; 32]>::try_from(bytes.as_slice()).ok()?;
        Some((name, Secret32::from_bytes(bytes)))
    };
    secrets.into_iter().map(secret).collect::<Option<_>>().ok_or_else(malformed)
}

fn read<T: DeserializeOwned>(text: &[u8], what: &'static str) -> Result<T, RecoveryError> {
    serde_json::from_slice(text).map_err(|_| RecoveryError::Malformed(what))
}

/// Combines two shares into the key.
fn key([first, second]: &[Zeroizing<[u8; 32]>; 2]) -> Option<LessSafeKey> {
    let mut key = Zeroizing::new([0; 32]);
    for (byte, (one, other)) in key.iter_mut().zip(first.iter().zip(second.iter())) {
        *byte = one ^ other;
    }
    UnboundKey::new(&AES_256_GCM, &*key).ok().map(LessSafeKey::new)
}

fn context(region: &str, copy: &str) -> Vec<u8> {
    format!("exequatur recovery {VERSION} {region} {copy}").into_bytes()
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use exequatur_platform::entropy::SystemEntropy;

    use super::*;
    use crate::software::{SoftwareConfig, SoftwareKeyStore};

    fn region(name: &str) -> RegionId {
        RegionId::new(name).unwrap()
    }

    fn store(directory: &Path, name: &str) -> SoftwareKeyStore {
        let config = SoftwareConfig {
            region: region("eu-central"),
            key_file: directory.join(name),
            passphrase_file: directory.join("passphrase"),
        };
        SoftwareKeyStore::initialise(config, std::sync::Arc::new(SystemEntropy::default())).unwrap()
    }

    fn shares(made: &BackUp) -> [&[u8]; 2] {
        made.shares.each_ref().map(|share| share.as_slice())
    }

    fn restore_from_copy(
        store: &dyn KeyStore,
        region: &RegionId,
        sealed: &[u8],
        shares: [&[u8]; 2],
    ) -> Result<RestoredSecrets, RecoveryError> {
        restore(store, OpenCopy::new(region, sealed, shares)?)
    }

    #[test]
    fn an_empty_key_store_gets_every_secret_back() {
        let directory = tempfile::tempdir().unwrap();
        let (lost, next) = (store(directory.path(), "lost"), store(directory.path(), "next"));
        let entropy = SystemEntropy::default();
        let eu = region("eu-central");
        assert!(matches!(back_up(&lost, &eu, &entropy), Err(RecoveryError::Nothing)));
        let pairwise = lost.create_secret("pairwise").unwrap();
        lost.create_secret("digest1").unwrap();
        let made = back_up(&lost, &eu, &entropy).unwrap();
        let names = ["digest1", "pairwise"].map(str::to_owned).to_vec();
        assert_eq!(made.names, names);
        let [first, second] = shares(&made);
        let outcome = restore_from_copy(&next, &eu, &made.sealed, [second, first]).unwrap();
        assert_eq!(outcome, RestoredSecrets { restored: names.clone(), present: Vec::new() });
        assert_eq!(next.secret("pairwise").unwrap().unwrap().expose(), pairwise.expose());
        let again = restore_from_copy(&next, &eu, &made.sealed, [first, second]).unwrap();
        assert_eq!(again, RestoredSecrets { restored: Vec::new(), present: names });
    }

    #[test]
    fn restore_needs_both_shares_and_overwrites_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let (lost, next) = (store(directory.path(), "lost"), store(directory.path(), "next"));
        let (entropy, eu) = (SystemEntropy::default(), region("eu-central"));
        lost.create_secret("digest1").unwrap();
        lost.create_secret("pairwise").unwrap();
        let [one, two] = [(); 2].map(|()| back_up(&lost, &eu, &entropy).unwrap());
        let ([first, second], [other, _]) = (shares(&one), shares(&two));
        for wrong in [[first, first], [second, second], [first, other], [other, second]] {
            let refused = restore_from_copy(&next, &eu, &one.sealed, wrong).unwrap_err();
            assert!(matches!(refused, RecoveryError::OtherShares), "{refused}");
        }
        let refused = restore_from_copy(&next, &region("us-east"), &one.sealed, [first, second]);
        assert!(matches!(refused, Err(RecoveryError::OtherRegion { .. })));
        for file in [b"".as_slice(), b"{}", first] {
            let refused = restore_from_copy(&next, &eu, file, [first, second]);
            assert!(matches!(refused, Err(RecoveryError::Malformed("the copy"))));
        }
        assert!(next.secrets().unwrap().is_empty());
        next.create_secret("pairwise").unwrap();
        let refused = restore_from_copy(&next, &eu, &one.sealed, [first, second]).unwrap_err();
        assert!(matches!(refused, RecoveryError::Differs { .. }), "{refused}");
        assert_eq!(next.secrets().unwrap(), ["pairwise"], "not even what was missing");
    }
}
