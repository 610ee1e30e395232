//! Digests by which a person or a login session is revoked: one for each region that reads them.
//!
//! A digest is HMAC-SHA-256 under the home region's digest key over labelled, length-prefixed
//! parts, cut to 16 bytes. Two readers' digests of one person are unrelated. Testing a guess
//! requires the key, whereas a plain hash of a subject could be found by trying every subject.

use std::fmt;

use aws_lc_rs::hmac;
use exequatur_audit::{PersonDigest, PersonName};
use exequatur_core::{fixed::FixedBytes, region::RegionNumber};
use exequatur_ledger::trailer::{DIGEST_BYTES, SessionDigest, SubjectDigest};
use exequatur_policy::subject::Subject;
use zeroize::Zeroizing;

use super::ReaderKey;

/// The `info` from which the key of trailers is derived, and the number of the only block of output
/// (RFC 5869 section 2.3). No input of a digest begins like it, because each begins with a length.
const TRAILER_INFO: &[u8] = b"exequatur trailer\x01";

/// The digest key of a home region: its holder can test guesses about users, and open the first
/// trailer of their tokens.
#[derive(Clone)]
pub struct DigestKey {
    mac: hmac::Key,
    trailer: ReaderKey,
}

impl DigestKey {
    /// Creates the key from 32 secret bytes.
    #[must_use]
    pub fn new(bytes: &[u8; 32]) -> Self {
        let mac = hmac::Key::new(hmac::HMAC_SHA256, bytes);
        Self { trailer: ReaderKey::new(&derived(&mac, TRAILER_INFO)), mac }
    }

    /// Derives a key for one purpose from a secret that has others too.
    pub(super) fn derive(secret: &[u8; 32], purpose: &[u8]) -> Self {
        Self::new(&derived(&hmac::Key::new(hmac::HMAC_SHA256, secret), purpose))
    }

    /// Returns the key of the first trailer. It comes from this key because the region and its
    /// stand-ins have it, and each must check the tokens of the others.
    pub(super) const fn trailer_key(&self) -> &ReaderKey {
        &self.trailer
    }

    /// Returns the digest of a person for one reader.
    #[must_use]
    pub fn subject(&self, reader: RegionNumber, subject: &Subject<'_>) -> SubjectDigest {
        SubjectDigest::from_fixed(self.digest("subject", reader, subject))
    }

    /// Returns the digest of a service for one reader. It differs from every user's digest, so a
    /// user whose name equals that of a service is not confused with it.
    #[must_use]
    pub fn service(&self, reader: RegionNumber, service: &Subject<'_>) -> SubjectDigest {
        SubjectDigest::from_fixed(self.digest("service", reader, service))
    }

    /// Returns the digest of a login session for one reader. `session.value` is the `sid` of
    /// `session.issuer`.
    #[must_use]
    pub fn session(&self, reader: RegionNumber, session: &Subject<'_>) -> SessionDigest {
        SessionDigest::from_fixed(self.digest("session", reader, session))
    }

    /// Returns the digest of the offline access that was granted in a session, for one reader.
    pub(crate) fn offline_access(
        &self,
        reader: RegionNumber,
        session: &Subject<'_>,
    ) -> SessionDigest {
        SessionDigest::from_fixed(self.digest("offline access", reader, session))
    }

    /// Returns the digest of those tokens of a session that lack `auth_time`. Its revocation spares a new login
    /// that keeps the id of the session, and does not show a reader of the ledger which session it is.
    pub(crate) fn renewals(&self, session: SessionDigest) -> SessionDigest {
        SessionDigest::from_fixed(FixedBytes(self.tag(&[b"renewals", &session.fixed().0])))
    }

    /// Returns the digest for all logins of a person whose tokens name no session, for one reader.
    /// It differs from the digest of every named session.
    #[must_use]
    pub fn unnamed_session(&self, reader: RegionNumber, subject: &Subject<'_>) -> SessionDigest {
        SessionDigest::from_fixed(self.digest("unnamed session", reader, subject))
    }

    /// Returns the digest by which the region finds and erases a person's data.
    #[must_use]
    pub fn person(&self, name: &PersonName) -> PersonDigest {
        PersonDigest(self.tag(&[b"person", &name.0]))
    }

    /// Returns the key that encrypts the region's index of persons.
    #[must_use]
    pub fn index_key(&self) -> Zeroizing<[u8; 32]> {
        // No input of a digest begins like this one, because each begins with the length of its label.
        derived(&self.mac, b"exequatur person index")
    }

    /// Returns the tag that authenticates a nonce of the region with this time.
    pub(crate) fn nonce(&self, time: [u8; 8]) -> [u8; DIGEST_BYTES] {
        self.tag(&[b"nonce", &time])
    }

    /// Returns the tag of a security event or a logout token, whose text names a person.
    pub(crate) fn event_tag(&self, event: &str) -> [u8; DIGEST_BYTES] {
        self.tag(&[b"security event", event.as_bytes()])
    }

    fn digest(
        &self,
        label: &str,
        reader: RegionNumber,
        of: &Subject<'_>,
    ) -> FixedBytes<DIGEST_BYTES> {
        let reader = reader.number().to_be_bytes();
        let tenant = of.tenant.unwrap_or_default();
        let parts: [&[u8]; 5] = [
            label.as_bytes(),
            &reader,
            of.issuer.as_bytes(),
            tenant.as_bytes(),
            of.value.as_bytes(),
        ];
        FixedBytes(self.tag(&parts))
    }

    fn tag(&self, parts: &[&[u8]]) -> [u8; DIGEST_BYTES] {
        let mut context = hmac::Context::with_key(&self.mac);
        for part in parts {
            // Without the lengths, bytes could move from one part to the next, and two subjects
            // would have the same digest.
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part);
        }
        let tag = context.sign();
        let mut cut = [0; DIGEST_BYTES];
        for (byte, tag) in cut.iter_mut().zip(tag.as_ref()) {
            *byte = *tag;
        }
        cut
    }
}

/// Returns the 32 secret bytes that a key has for a purpose.
fn derived(key: &hmac::Key, purpose: &[u8]) -> Zeroizing<[u8; 32]> {
    let mut bytes = Zeroizing::new([0; 32]);
    bytes.copy_from_slice(hmac::sign(key, purpose).as_ref());
    bytes
}

impl PartialEq for DigestKey {
    fn eq(&self, other: &Self) -> bool {
        // The library does not reveal `mac`, from which the key of trailers is derived.
        self.trailer == other.trailer
    }
}

impl Eq for DigestKey {}

impl fmt::Debug for DigestKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DigestKey(redacted)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADA: Subject<'_> =
        Subject { issuer: "https://login.example", tenant: None, value: "ada" };

    fn reader(number: u16) -> RegionNumber {
        RegionNumber::new(number).unwrap()
    }

    fn key() -> DigestKey {
        DigestKey::new(&[7; 32])
    }

    /// The expected values were computed by another program, over `u64be(len) ‖ part` for each
    /// part.
    #[test]
    fn digests_match_the_specification() {
        let tenant = Subject { tenant: Some("acme"), ..ADA };
        let subject = key().subject(reader(1), &ADA).fixed();
        let service = key().service(reader(1), &ADA).fixed();
        let session = key().session(reader(0x0102), &tenant).fixed();
        let unnamed = key().unnamed_session(reader(1), &ADA).fixed();
        assert_eq!(subject.to_string(), "a6cab723554cf40910c06e700bd3c1bd");
        assert_eq!(service.to_string(), "ba0d29a0151132c6ab15153a66b4e496");
        assert_eq!(session.to_string(), "391e7003c510dd74a5a2ecd6505ecf84");
        assert_eq!(unnamed.to_string(), "f1852c094f4eb17fab9783a602de7097");
    }

    #[test]
    fn every_input_changes_the_digest() {
        let all = [
            key().subject(reader(1), &ADA).fixed(),
            key().subject(reader(2), &ADA).fixed(),
            key().service(reader(1), &ADA).fixed(),
            key().session(reader(1), &ADA).fixed(),
            key().unnamed_session(reader(1), &ADA).fixed(),
            DigestKey::new(&[8; 32]).subject(reader(1), &ADA).fixed(),
            key().subject(reader(1), &Subject { issuer: "https://login.exampl", ..ADA }).fixed(),
            key().subject(reader(1), &Subject { tenant: Some("a"), value: "da", ..ADA }).fixed(),
            key().subject(reader(1), &Subject { value: "adb", ..ADA }).fixed(),
        ];
        for (at, one) in all.iter().enumerate() {
            assert!(!all[at + 1..].contains(one), "digest {at}");
        }
        assert_eq!(all[0], key().subject(reader(1), &ADA).fixed());
    }

    #[test]
    fn digest_inputs_are_unambiguously_delimited() {
        let of = |issuer, tenant, value| {
            key().subject(reader(1), &Subject { issuer, tenant: Some(tenant), value })
        };
        assert_ne!(of("ab", "c", "d"), of("a", "bc", "d"));
        assert_ne!(of("ab", "c", "d"), of("ab", "", "cd"));
        // No tenant and an empty one are the same, because no tenant has an empty name.
        let none = Subject { issuer: "a", tenant: None, value: "b" };
        assert_eq!(of("a", "", "b"), key().subject(reader(1), &none));
    }

    #[test]
    fn neither_key_nor_digest_is_printed() {
        let digest = key().subject(reader(1), &ADA);
        let session = key().session(reader(1), &ADA);
        assert_eq!(
            format!("{:?} {digest:?} {session:?}", key()),
            "DigestKey(redacted) SubjectDigest(redacted) SessionDigest(redacted)"
        );
    }
}
