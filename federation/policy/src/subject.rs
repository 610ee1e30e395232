//! Pairwise pseudonyms of users, computed with a key of the region.
//!
//! A pseudonym is an HMAC-SHA-256 over labelled, length-prefixed parts. So different uses of the
//! key, and different ways to split the same bytes, never have the same input. The key is an
//! argument.

use std::fmt;

use aws_lc_rs::{
    aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};
use exequatur_core::fixed::FixedBytes;
use exequatur_verify::jose::{base64url, from_base64url};
use schemars::JsonSchema;
use serde::Deserialize;
use zeroize::Zeroizing;

/// The beginning of a [referral](PairwiseKey::seal_referral).
const REFERRAL_PREFIX: &str = "referral.";

/// The secret key for pseudonyms. Anyone who has it can test guesses about a user.
#[derive(Clone)]
pub struct PairwiseKey(hmac::Key);

/// The form of the names of users, services and clients in the tokens for a resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SubjectForm {
    /// A pseudonym is base64url. The names of services and clients contain colons.
    #[default]
    Base64url,
    /// Names contain only lower-case letters, digits, `.`, `-` and `_`, for services that use them
    /// as account names.
    Lowercase,
    /// A user's `sub` is the id at the provider, for services that already have accounts under it.
    /// All other names are as with base64url.
    Provider,
}

impl SubjectForm {
    /// Returns the name in configuration files.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Base64url => "base64url",
            Self::Lowercase => "lowercase",
            Self::Provider => "provider",
        }
    }
}

/// The user that a pseudonym represents.
#[derive(Clone, Copy)]
pub struct Subject<'a> {
    /// The exact issuer of the global token.
    pub issuer: &'a str,
    /// The tenant of the issuer, if it has several.
    pub tenant: Option<&'a str>,
    /// The subject's id at the issuer.
    pub value: &'a str,
}

impl PairwiseKey {
    /// Creates a key from 32 secret bytes.
    #[must_use]
    pub fn new(bytes: &[u8; 32]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, bytes))
    }

    /// Returns whether both keys give the same pseudonyms.
    #[must_use]
    pub fn is_same_as(&self, other: &Self) -> bool {
        // The library does not reveal a key. This label has no other use, so the digest is no secret.
        self.digest(&["key check"]) == other.digest(&["key check"])
    }

    /// Returns the `sub` of a user for the services of a sector: 43 characters of base64url.
    #[must_use]
    pub fn subject(&self, sector: &str, subject: &Subject<'_>) -> String {
        base64url(&self.subject_digest(sector, subject))
    }

    /// Returns the same pseudonym as [`Self::subject`] in a form without capital letters: the bytes
    /// as 64 hexadecimal digits.
    #[must_use]
    pub fn lowercase_subject(&self, sector: &str, subject: &Subject<'_>) -> String {
        FixedBytes(self.subject_digest(sector, subject)).to_string()
    }

    fn subject_digest(&self, sector: &str, subject: &Subject<'_>) -> [u8; 32] {
        self.digest(&["sub", sector, subject.issuer, subject.tenant_or_none(), subject.value])
    }

    /// Returns a pseudonym for a claim's value. It is the same only for the same person with the
    /// same value.
    #[must_use]
    pub fn claim_of_subject(&self, name: &str, subject: &Subject<'_>, value: &str) -> String {
        let tenant = subject.tenant_or_none();
        self.pseudonym(&["claim", name, subject.issuer, tenant, subject.value, value])
    }

    /// Returns a pseudonym for a claim's value. It is the same for all users of `subject`'s issuer
    /// and tenant with this value.
    #[must_use]
    pub fn claim_of_region(&self, name: &str, subject: &Subject<'_>, value: &str) -> String {
        self.pseudonym(&["region-claim", name, subject.issuer, subject.tenant_or_none(), value])
    }

    /// Returns the digest that determines a subject's bucket in a roll-out.
    pub(crate) fn rollout_digest(&self, version: &str, subject: &Subject<'_>) -> [u8; 32] {
        let tenant = subject.tenant_or_none();
        self.digest(&["rollout", version, subject.issuer, tenant, subject.value])
    }

    /// Encrypts the name of a person, so that a stand-in can refer an operator to the home region, which
    /// may have no record of them. Returns `None` if the cipher fails.
    ///
    /// The nonce is fixed. With AES-GCM-SIV that shows only whether two names are equal (RFC 8452
    /// section 9), as every pseudonym does.
    #[must_use]
    pub fn seal_referral(&self, name: &[u8]) -> Option<String> {
        let mut body = Zeroizing::new(name.to_vec());
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        self.referral_key()?.seal_in_place_append_tag(nonce, Aad::empty(), &mut *body).ok()?;
        Some(format!("{REFERRAL_PREFIX}{}", base64url(&body)))
    }

    /// Returns the name in a referral, or `None` if the text is no referral of this key.
    #[must_use]
    pub fn open_referral(&self, text: &str) -> Option<Zeroizing<Vec<u8>>> {
        let mut body = Zeroizing::new(from_base64url(text.strip_prefix(REFERRAL_PREFIX)?)?);
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        let length = self.referral_key()?.open_in_place(nonce, Aad::empty(), &mut body).ok()?.len();
        body.truncate(length);
        Some(body)
    }

    fn referral_key(&self) -> Option<LessSafeKey> {
        let secret = Zeroizing::new(self.digest(&["referral"]));
        UnboundKey::new(&AES_256_GCM_SIV, secret.as_slice()).ok().map(LessSafeKey::new)
    }

    fn pseudonym(&self, parts: &[&str]) -> String {
        base64url(&self.digest(parts))
    }

    fn digest(&self, parts: &[&str]) -> [u8; 32] {
        let mut context = hmac::Context::with_key(&self.0);
        for part in parts {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part.as_bytes());
        }
        let mut digest = [0; 32];
        digest.copy_from_slice(context.sign().as_ref());
        digest
    }
}

impl Subject<'_> {
    const fn tenant_or_none(&self) -> &str {
        match self.tenant {
            Some(tenant) => tenant,
            None => "",
        }
    }
}

impl fmt::Debug for PairwiseKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PairwiseKey(redacted)")
    }
}

impl fmt::Debug for Subject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Subject(redacted)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADA: Subject<'_> =
        Subject { issuer: "https://login.example", tenant: None, value: "ada" };

    #[test]
    fn pseudonym_is_stable_per_sector() {
        let key = PairwiseKey::new(&[7; 32]);
        assert_eq!(key.subject("shop", &ADA), key.subject("shop", &ADA));
        assert_ne!(key.subject("shop", &ADA), key.subject("bank", &ADA));
        assert_ne!(key.subject("shop", &ADA), PairwiseKey::new(&[8; 32]).subject("shop", &ADA));
        assert_eq!(key.subject("shop", &ADA).len(), 43);
    }

    #[test]
    fn the_lower_case_form_has_the_same_bytes() {
        let key = PairwiseKey::new(&[7; 32]);
        let bytes = from_base64url(&key.subject("shop", &ADA)).unwrap();
        let name = key.lowercase_subject("shop", &ADA);
        assert_eq!(FixedBytes::<32>::from_hex(&name).unwrap().bytes().as_slice(), bytes);
        assert!(!name.bytes().any(|b| b.is_ascii_uppercase()), "{name}");
    }

    #[test]
    fn pseudonym_inputs_are_unambiguously_delimited() {
        let key = PairwiseKey::new(&[7; 32]);
        let of = |name, value| key.claim_of_region(name, &ADA, value);
        assert_ne!(of("ab", "c"), of("a", "bc"));
        assert_ne!(of("ab", "c"), key.claim_of_subject("ab", &ADA, "c"));
        let tenant = Subject { tenant: Some("t"), ..ADA };
        assert_ne!(key.subject("s", &ADA), key.subject("s", &tenant));
    }
}
