//! The two shares that open a region's backups, and the return of its secrets to a key store. Without these
//! secrets, every user would get a new `sub`, and revocations by digest would be lost.
//!
//! The shared key is random, and is not stored anywhere. It is the exclusive or of two shares, and one share
//! alone reveals nothing about it.

use exequatur_core::{region::RegionId, user_text};
use exequatur_platform::entropy::{Entropy, EntropyError, draw};
use exequatur_verify::jose::base64url;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::{Secret32, Secrets};

/// The maximum size in bytes of a share.
pub const SHARE_BYTES_MAX: usize = 64 * 1_024;

const VERSION: u8 = 1;

/// The content of the files of two shares. Each is one line of JSON without nested objects.
pub type Shares = [Zeroizing<Vec<u8>>; 2];

/// The key that two shares make together.
#[derive(Debug)]
pub struct SharedKey {
    /// The region whose backups it opens.
    pub region: RegionId,
    /// The random id that the shares and their backups contain. It is not secret.
    pub id: String,
    /// The key.
    pub secret: Secret32,
}

/// The result of restoring a copy.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct RestoredSecrets {
    /// The names of the secrets that were missing and are now restored.
    pub restored: Vec<String>,
    /// The names of the secrets that already existed.
    pub present: Vec<String>,
}

/// The reason why shares cannot be combined, or secrets cannot be restored.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RecoveryError {
    #[error("{0} was not written by `exequatur backup`, or is damaged")]
    Malformed(&'static str),
    #[error("the two shares are the same one: give both that were written with it")]
    SameShare,
    #[error(
        "the shares are of two pairs, {first:?} and {second:?}: give two that were written together"
    )]
    UnrelatedShares { first: String, second: String },
    #[error("it needs the shares {expected:?}, and these are {found:?}: give those of this backup")]
    OtherShares { found: String, expected: String },
    #[error("the shares do not decrypt it, so it or a share was changed: try another copy of each")]
    Undecryptable,
    #[error(
        "the region's secret `{name}` differs from the copy, which may be that of another installation: \
         name this region's backup"
    )]
    Differs { name: String },
}

/// The content of a share's file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Share<'a> {
    version: u8,
    region: RegionId,
    /// The id of the key.
    copy: String,
    share: &'a str,
}

impl SharedKey {
    /// Generates a key and its shares.
    ///
    /// # Errors
    /// The source of randomness fails.
    pub fn generate(
        region: &RegionId,
        entropy: &dyn Entropy,
    ) -> Result<(Self, Shares), EntropyError> {
        let id = base64url(&draw::<16>(entropy)?);
        let halves = [Secret32::generate(entropy)?, Secret32::generate(entropy)?];
        let shares = halves.each_ref().map(|half| {
            let share = Zeroizing::new(base64url(half.expose()));
            // Region names and base64url need no escapes. Concatenation allocates once, and so leaves no
            // copies of the share in memory.
            let start =
                format!(r#"{{"version":{VERSION},"region":"{region}","copy":"{id}","share":""#);
            Zeroizing::new([start.as_str(), share.as_str(), "\"}\n"].concat().into_bytes())
        });
        Ok((Self { region: region.clone(), id, secret: exclusive_or(&halves) }, shares))
    }

    /// Combines two shares, in any order.
    ///
    /// # Errors
    /// A share is damaged, or they are not the two of one key.
    pub fn combine([first, second]: [&[u8]; 2]) -> Result<Self, RecoveryError> {
        let [first, second] =
            [first, second].map(|file| user_text::value(file).unwrap_or_default());
        let (first, one) = read_share(&first).ok_or(RecoveryError::Malformed("the first share"))?;
        let (second, other) =
            read_share(&second).ok_or(RecoveryError::Malformed("the second share"))?;
        if first.copy != second.copy || first.region != second.region {
            return Err(RecoveryError::UnrelatedShares { first: first.copy, second: second.copy });
        }
        // A share combined with itself would give a key of zeros.
        if one.expose() == other.expose() {
            return Err(RecoveryError::SameShare);
        }
        Ok(Self { region: first.region, id: first.copy, secret: exclusive_or(&[one, other]) })
    }

    /// Checks that this is the key with the id that a backup names.
    ///
    /// # Errors
    /// It is another one.
    pub fn require_id(&self, expected: &str) -> Result<(), RecoveryError> {
        if self.id == expected {
            return Ok(());
        }
        Err(RecoveryError::OtherShares { found: self.id.clone(), expected: expected.to_owned() })
    }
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
    // Secrets are added only after all were compared, so that a conflict changes nothing.
    for (name, secret) in copy.iter() {
        secrets.add(name, secret.clone());
    }
    Ok(outcome)
}

fn read_share(file: &str) -> Option<(Share<'_>, Secret32)> {
    let share: Share<'_> = serde_json::from_str(file).ok()?;
    let half = Secret32::from_base64url(share.share)?;
    (share.version == VERSION).then_some((share, half))
}

fn exclusive_or([first, second]: &[Secret32; 2]) -> Secret32 {
    let mut key = Zeroizing::new([0; 32]);
    for (byte, (one, other)) in key.iter_mut().zip(first.expose().iter().zip(second.expose())) {
        *byte = one ^ other;
    }
    Secret32::from_bytes(*key)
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

    fn generate() -> (SharedKey, Shares) {
        SharedKey::generate(&region("eu-central"), &SystemEntropy::default()).unwrap()
    }

    #[test]
    fn only_both_shares_of_a_key_make_it() {
        let (key, shares) = generate();
        let (_, others) = generate();
        let [first, second] = shares.each_ref().map(|share| share.as_slice());
        for pair in [[first, second], [second, first]] {
            let combined = SharedKey::combine(pair).unwrap();
            assert_eq!((&combined.id, combined.secret.expose()), (&key.id, key.secret.expose()));
        }
        let refused = |other: &[u8]| SharedKey::combine([first, other]).unwrap_err();
        assert!(matches!(refused(first), RecoveryError::SameShare));
        assert!(matches!(refused(&others[1]), RecoveryError::UnrelatedShares { .. }));
        assert!(matches!(refused(b"{}"), RecoveryError::Malformed("the second share")));
    }

    #[test]
    fn a_copy_restores_every_secret_and_overwrites_nothing() {
        let copy = secrets(&[("pairwise", 1), ("digest1", 2)]);
        let names = ["digest1", "pairwise"].map(str::to_owned).to_vec();
        let mut next = Secrets::default();
        let outcome = restore(&mut next, &copy).unwrap();
        assert_eq!(outcome, RestoredSecrets { restored: names.clone(), present: Vec::new() });
        assert_eq!(next.get("pairwise").unwrap().expose(), &[1; 32]);
        let again = restore(&mut next, &copy).unwrap();
        assert_eq!(again, RestoredSecrets { restored: Vec::new(), present: names });

        let mut other = secrets(&[("pairwise", 3)]);
        assert!(matches!(restore(&mut other, &copy), Err(RecoveryError::Differs { .. })));
        assert!(other.get("digest1").is_none(), "not even what was missing");
    }
}
