//! Backup copies of a region's secrets, for the loss of its key store. Without these secrets, every
//! user would get a new `sub`, and revocations by digest would be lost.
//!
//! A copy is encrypted with AES-256-GCM under a random key that is not stored anywhere. The key is
//! the exclusive or of two shares, and one share alone reveals nothing about it. Each key encrypts
//! one copy, so the nonce can be constant.

use exequatur_core::region::RegionId;
use exequatur_platform::entropy::{Entropy, EntropyError, draw};
use exequatur_verify::jose::{base64url, from_base64url};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use zeroize::Zeroizing;

use super::{Secret32, Secrets};

/// The maximum size in bytes of a copy or a share. A copy of all secrets fits.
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
    #[error("{0} was not written by `exequatur keys back-up`, or is damaged")]
    Malformed(&'static str),
    #[error("it was created for region `{found}`, but this is `{expected}`")]
    OtherRegion { found: String, expected: RegionId },
    #[error("the shares do not decrypt this copy: give both that were written with it")]
    OtherShares,
    #[error(
        "the region's secret `{name}` differs from the copy, which may be that of another installation: \
         name this region's backup"
    )]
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

/// Encrypts all secrets, and checks that the copy can be decrypted.
pub fn back_up(
    secrets: &Secrets,
    region: &RegionId,
    entropy: &dyn Entropy,
) -> Result<BackUp, RecoveryError> {
    let copy = base64url(&draw::<16>(entropy)?);
    let halves = [Zeroizing::new(draw::<32>(entropy)?), Zeroizing::new(draw::<32>(entropy)?)];
    let unsealable = || RecoveryError::Malformed("the copy");
    let body = secrets.encrypt(&key(&halves), &context(region.as_str(), &copy));
    let body = body.ok_or_else(unsealable)?;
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
    let sealed =
        SealedCopy { version: VERSION, region: region.to_string(), copy, sealed: base64url(&body) };
    let sealed = serde_json::to_vec(&sealed).map_err(|_| unsealable())?;
    let made =
        BackUp { sealed, shares, names: secrets.iter().map(|(name, _)| name.to_owned()).collect() };
    let [first, second] = &made.shares;
    // Check that the copy can be decrypted before relying on it.
    open(region, &made.sealed, [first, second])?;
    Ok(made)
}

/// Adds those secrets of a copy to `secrets` that it lacks.
///
/// # Errors
/// Both have a secret with different values. Nothing is changed then.
pub fn restore(secrets: &mut Secrets, copy: &Secrets) -> Result<RestoredSecrets, RecoveryError> {
    let mut outcome = RestoredSecrets::default();
    for (name, secret) in copy.iter() {
        let name = name.to_owned();
        match secrets.get(&name) {
            None => outcome.restored.push(name),
            Some(known) if known.expose() == secret.expose() => outcome.present.push(name),
            Some(_) => return Err(RecoveryError::Differs { name }),
        }
    }
    for (name, secret) in copy.iter() {
        secrets.add(name, secret.clone());
    }
    Ok(outcome)
}

/// Decrypts a copy with its two shares, in any order.
///
/// # Errors
/// A file is damaged, the shares belong to another copy, or the copy to another region than `expected`.
pub fn open(
    expected: &RegionId,
    sealed: &[u8],
    shares: [&[u8]; 2],
) -> Result<Secrets, RecoveryError> {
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
    if expected.as_str() != copy.region {
        let (found, expected) = (copy.region, expected.clone());
        return Err(RecoveryError::OtherRegion { found, expected });
    }
    let body = from_base64url(&copy.sealed).ok_or(RecoveryError::Malformed("the copy"))?;
    Secrets::decrypt(&key(&halves), &context(&copy.region, &copy.copy), &body)
        .ok_or(RecoveryError::OtherShares)
}

fn read<T: DeserializeOwned>(text: &[u8], what: &'static str) -> Result<T, RecoveryError> {
    serde_json::from_slice(text).map_err(|_| RecoveryError::Malformed(what))
}

/// Combines two shares into the key.
fn key([first, second]: &[Zeroizing<[u8; 32]>; 2]) -> Secret32 {
    let mut key = Zeroizing::new([0; 32]);
    for (byte, (one, other)) in key.iter_mut().zip(first.iter().zip(second.iter())) {
        *byte = one ^ other;
    }
    Secret32::from_bytes(*key)
}

fn context(region: &str, copy: &str) -> String {
    format!("exequatur recovery {VERSION} {region} {copy}")
}

#[cfg(test)]
mod tests {
    use exequatur_platform::entropy::SystemEntropy;

    use super::*;

    fn region(name: &str) -> RegionId {
        RegionId::new(name).unwrap()
    }

    fn secrets(values: &[(&str, u8)]) -> Secrets {
        let mut secrets = Secrets::default();
        for (name, byte) in values {
            secrets.add(name, Secret32::from_bytes([*byte; 32]));
        }
        secrets
    }

    fn copy() -> BackUp {
        let secrets = secrets(&[("pairwise", 1), ("digest1", 2)]);
        back_up(&secrets, &region("eu-central"), &SystemEntropy::default()).unwrap()
    }

    fn shares(made: &BackUp) -> [&[u8]; 2] {
        made.shares.each_ref().map(|share| share.as_slice())
    }

    #[test]
    fn a_copy_restores_every_secret() {
        let (made, mut next) = (copy(), Secrets::default());
        let names = ["digest1", "pairwise"].map(str::to_owned).to_vec();
        assert_eq!(made.names, names);
        let [first, second] = shares(&made);
        let opened = open(&region("eu-central"), &made.sealed, [second, first]).unwrap();
        let outcome = restore(&mut next, &opened).unwrap();
        assert_eq!(outcome, RestoredSecrets { restored: names.clone(), present: Vec::new() });
        assert_eq!(next.get("pairwise").unwrap().expose(), &[1; 32]);
        let again = restore(&mut next, &opened).unwrap();
        assert_eq!(again, RestoredSecrets { restored: Vec::new(), present: names });
    }

    #[test]
    fn restore_needs_both_shares_and_overwrites_nothing() {
        let (eu, one, two) = (region("eu-central"), copy(), copy());
        let ([first, second], [other, _]) = (shares(&one), shares(&two));
        for wrong in [[first, first], [second, second], [first, other], [other, second]] {
            let refused = open(&eu, &one.sealed, wrong).unwrap_err();
            assert!(matches!(refused, RecoveryError::OtherShares), "{refused}");
        }
        let refused = open(&region("us-east"), &one.sealed, [first, second]);
        assert!(matches!(refused, Err(RecoveryError::OtherRegion { .. })));
        for file in [b"".as_slice(), b"{}", first] {
            let refused = open(&eu, file, [first, second]);
            assert!(matches!(refused, Err(RecoveryError::Malformed("the copy"))));
        }
        let mut next = secrets(&[("pairwise", 3)]);
        let refused = restore(&mut next, &open(&eu, &one.sealed, [first, second]).unwrap());
        assert!(matches!(refused, Err(RecoveryError::Differs { .. })));
        assert!(next.get("digest1").is_none(), "not even what was missing");
    }
}
