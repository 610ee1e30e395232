//! Encrypts secrets for another region with HPKE (RFC 9180, base mode: DHKEM(P-256, HKDF-SHA256),
//! HKDF-SHA256, AES-256-GCM), and derives the keys that regions share.

use aws_lc_rs::{
    agreement::{ECDH_P256, PrivateKey},
    hmac,
};
use rustls::crypto::{
    aws_lc_rs::hpke::DH_KEM_P256_HKDF_SHA256_AES_256,
    hpke::{EncapsulatedSecret, Hpke, HpkePrivateKey, HpkePublicKey},
};
use zeroize::Zeroizing;

static SUITE: &dyn Hpke = DH_KEM_P256_HKDF_SHA256_AES_256;
/// The length of an uncompressed point of P-256 (SEC 1 section 2.3.3), with which a message begins.
const POINT_BYTES: usize = 65;

/// The key for which other regions encrypt. All machines of a region derive the same one.
pub struct ReceiverKey {
    private: HpkePrivateKey,
    public: Vec<u8>,
}

/// Derives a key from a secret of the region by HMAC-SHA-256. The key reveals nothing about the secret,
/// or about keys for another `purpose` or `context`.
#[must_use]
pub fn derive_key(secret: &[u8; 32], purpose: &str, context: &[u8]) -> Zeroizing<[u8; 32]> {
    let message = [b"exequatur derived key\0", purpose.as_bytes(), b"\0", context].concat();
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), &message);
    let mut key = Zeroizing::new([0; 32]);
    key.copy_from_slice(tag.as_ref());
    key
}

/// Encrypts a message for the public key of a [`ReceiverKey`]. Returns `None` if that is no valid key.
#[must_use]
pub fn seal_for(public: &[u8], info: &[u8], message: &[u8]) -> Option<Vec<u8>> {
    let sealed = SUITE.seal(info, &[], message, &HpkePublicKey(public.to_vec()));
    let (EncapsulatedSecret(encapsulated), sealed) = sealed.ok()?;
    Some([encapsulated, sealed].concat())
}

impl ReceiverKey {
    /// Derives the key from a secret of the region. Returns `None` if the cryptographic library fails.
    #[must_use]
    pub fn derive(secret: &[u8; 32]) -> Option<Self> {
        // One value in 2^32 is no private key (RFC 9180 section 7.1.3).
        (0..=u8::MAX).find_map(|counter| {
            let bytes = derive_key(secret, "receiver", &[counter]);
            let key = PrivateKey::from_private_key(&ECDH_P256, bytes.as_slice()).ok()?;
            let public = key.compute_public_key().ok()?.as_ref().to_vec();
            Some(Self { private: bytes.to_vec().into(), public })
        })
    }

    /// Returns the public key.
    #[must_use]
    pub fn public(&self) -> &[u8] {
        &self.public
    }

    /// Decrypts a message. Returns `None` if it is for another key or `info`, or was altered.
    #[must_use]
    pub fn open(&self, info: &[u8], message: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let (encapsulated, sealed) = message.split_at_checked(POINT_BYTES)?;
        let encapsulated = EncapsulatedSecret(encapsulated.to_vec());
        SUITE.open(&encapsulated, info, &[], sealed, &self.private).ok().map(Zeroizing::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_opens_only_for_its_receiver_and_its_purpose() {
        let [receiver, again, other] =
            [1, 1, 2].map(|byte| ReceiverKey::derive(&[byte; 32]).unwrap());
        let mut sealed = seal_for(receiver.public(), b"route", b"secret").unwrap();
        assert_eq!(again.open(b"route", &sealed).unwrap().as_slice(), b"secret");
        assert!(
            other.open(b"route", &sealed).is_none() && receiver.open(b"other", &sealed).is_none()
        );
        *sealed.last_mut().unwrap() ^= 1;
        assert!(
            receiver.open(b"route", &sealed).is_none() && receiver.open(b"route", &[4]).is_none()
        );
        assert!(seal_for(&[4; POINT_BYTES], b"route", b"secret").is_none());
    }

    #[test]
    fn each_input_changes_a_derived_key() {
        let inputs = [(1, "a", "b"), (2, "a", "b"), (1, "ab", ""), (1, "a", "c")];
        let keys = inputs
            .map(|(byte, purpose, context)| *derive_key(&[byte; 32], purpose, context.as_bytes()));
        assert_eq!(std::collections::BTreeSet::from(keys).len(), inputs.len());
    }
}
