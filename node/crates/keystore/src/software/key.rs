//! A private key in memory. aws-lc-rs generates, encodes and uses it.

use aws_lc_rs::{
    encoding::{AsDer as _, Pkcs8V1Der},
    rand::SystemRandom,
    rsa::KeySize,
    signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _,
        RSA_PKCS1_SHA256, RSA_PSS_SHA256, RsaEncoding, RsaKeyPair,
    },
};
use exequatur_platform::entropy::{Entropy, draw};
use exequatur_verify::jose::{Algorithm, PublicKey};
use zeroize::Zeroizing;

/// The bytes before and after the 256 bytes of the modulus in the PKCS#1 form of a 2048-bit public
/// key with exponent 65537 (RFC 8017 appendix A.1.1): two DER headers and a zero, and the exponent.
const RSA_2048_PREFIX: [u8; 9] = [0x30, 0x82, 0x01, 0x0a, 0x02, 0x82, 0x01, 0x01, 0x00];
const RSA_2048_SUFFIX: [u8; 5] = [0x02, 0x03, 0x01, 0x00, 0x01];
const RSA_EXPONENT: [u8; 3] = [0x01, 0x00, 0x01];
/// The bytes before and after the 32 bytes of a private key on P-256 (RFC 5915 section 3): version
/// and length, and the name of the curve.
const P256_PREFIX: [u8; 7] = [0x30, 0x31, 0x02, 0x01, 0x01, 0x04, 0x20];
const P256_SUFFIX: [u8; 12] =
    [0xa0, 0x0a, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
/// The number of attempts to draw a private key on P-256. One attempt in four billion fails.
const P256_DRAWS_MAX: usize = 8;

/// A private key with the only algorithm that it is used with.
pub(super) struct PrivateKey {
    algorithm: Algorithm,
    pair: Pair,
}

enum Pair {
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
    Rsa(RsaKeyPair, &'static dyn RsaEncoding),
}

impl PrivateKey {
    /// Generates a key. Returns `None` if the library fails.
    pub(super) fn generate(algorithm: Algorithm) -> Option<Self> {
        let pair = match algorithm {
            Algorithm::EdDsa => Pair::Ed25519(Ed25519KeyPair::generate().ok()?),
            Algorithm::Es256 => {
                Pair::Ecdsa(EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).ok()?)
            }
            Algorithm::Ps256 => rsa(RsaKeyPair::generate(KeySize::Rsa2048).ok()?, &RSA_PSS_SHA256),
            Algorithm::Rs256 => {
                rsa(RsaKeyPair::generate(KeySize::Rsa2048).ok()?, &RSA_PKCS1_SHA256)
            }
        };
        Some(Self { algorithm, pair })
    }

    /// Derives a key from random bytes, so that the same bytes lead to the same key. Only the library
    /// can generate RSA keys, which are different each time. Returns `None` if the library or the
    /// source of randomness fails.
    pub(super) fn draw(algorithm: Algorithm, entropy: &dyn Entropy) -> Option<Self> {
        let pair = match algorithm {
            Algorithm::EdDsa => {
                let seed = Zeroizing::new(draw::<32>(entropy).ok()?);
                Pair::Ed25519(Ed25519KeyPair::from_seed_unchecked(seed.as_slice()).ok()?)
            }
            Algorithm::Es256 => Pair::Ecdsa((0..P256_DRAWS_MAX).find_map(|_| p256(entropy))?),
            Algorithm::Ps256 | Algorithm::Rs256 => return Self::generate(algorithm),
        };
        Some(Self { algorithm, pair })
    }

    /// Reads the output of [`Self::to_pkcs8`]. Returns `None` if it is not a key for this
    /// algorithm.
    pub(super) fn from_pkcs8(algorithm: Algorithm, pkcs8: &[u8]) -> Option<Self> {
        let pair = match algorithm {
            Algorithm::EdDsa => {
                Pair::Ed25519(Ed25519KeyPair::from_pkcs8_maybe_unchecked(pkcs8).ok()?)
            }
            Algorithm::Es256 => {
                let made = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, pkcs8);
                Pair::Ecdsa(made.ok()?)
            }
            Algorithm::Ps256 => rsa(RsaKeyPair::from_pkcs8(pkcs8).ok()?, &RSA_PSS_SHA256),
            Algorithm::Rs256 => rsa(RsaKeyPair::from_pkcs8(pkcs8).ok()?, &RSA_PKCS1_SHA256),
        };
        Some(Self { algorithm, pair })
    }

    /// Returns the key in PKCS#8 format (RFC 5958).
    pub(super) fn to_pkcs8(&self) -> Option<Zeroizing<Vec<u8>>> {
        let bytes = match &self.pair {
            Pair::Ecdsa(pair) => pair.to_pkcs8v1().ok()?.as_ref().to_vec(),
            Pair::Ed25519(pair) => pair.to_pkcs8v1().ok()?.as_ref().to_vec(),
            Pair::Rsa(pair, _) => {
                let der: Pkcs8V1Der<'static> = pair.as_der().ok()?;
                der.as_ref().to_vec()
            }
        };
        Some(Zeroizing::new(bytes))
    }

    pub(super) const fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// Returns the public key, or `None` if it has an unsupported format.
    pub(super) fn public_key(&self) -> Option<PublicKey> {
        match &self.pair {
            Pair::Ecdsa(pair) => PublicKey::p256_from_point(pair.public_key().as_ref()).ok(),
            Pair::Ed25519(pair) => {
                PublicKey::ed25519(pair.public_key().as_ref().try_into().ok()?).ok()
            }
            Pair::Rsa(pair, _) => {
                let modulus = pair
                    .public_key()
                    .as_ref()
                    .strip_prefix(&RSA_2048_PREFIX)?
                    .strip_suffix(&RSA_2048_SUFFIX)?;
                PublicKey::rsa(modulus, &RSA_EXPONENT).ok()
            }
        }
    }

    /// Signs a message in the JOSE format. Returns `None` if the library fails.
    pub(super) fn sign(&self, random: &SystemRandom, message: &[u8]) -> Option<Vec<u8>> {
        match &self.pair {
            Pair::Ecdsa(pair) => Some(pair.sign(random, message).ok()?.as_ref().to_vec()),
            Pair::Ed25519(pair) => Some(pair.try_sign(message).ok()?.as_ref().to_vec()),
            Pair::Rsa(pair, encoding) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(*encoding, random, message, &mut signature).ok()?;
                Some(signature)
            }
        }
    }
}

/// Draws a private key on P-256. Returns `None` if the number is not below the order of the curve
/// (FIPS 186-5 appendix A.2.2).
fn p256(entropy: &dyn Entropy) -> Option<EcdsaKeyPair> {
    let number = Zeroizing::new(draw::<32>(entropy).ok()?);
    let der = [P256_PREFIX.as_slice(), number.as_slice(), P256_SUFFIX.as_slice()].concat();
    let der = Zeroizing::new(der);
    EcdsaKeyPair::from_private_key_der(&ECDSA_P256_SHA256_FIXED_SIGNING, &der).ok()
}

fn rsa(pair: RsaKeyPair, encoding: &'static dyn RsaEncoding) -> Pair {
    Pair::Rsa(pair, encoding)
}

#[cfg(test)]
mod tests {
    use exequatur_platform::entropy::RepeatingEntropy;

    use super::*;

    #[test]
    fn same_random_bytes_give_the_same_ec_key() {
        let public = |algorithm, byte| {
            let key = PrivateKey::draw(algorithm, &RepeatingEntropy(byte)).unwrap();
            let again = PrivateKey::from_pkcs8(algorithm, &key.to_pkcs8().unwrap()).unwrap();
            let public = key.public_key().unwrap();
            let signature = again.sign(&SystemRandom::new(), b"message").unwrap();
            assert!(public.verify(algorithm, b"message", &signature), "{algorithm:?}");
            public
        };
        for algorithm in [Algorithm::EdDsa, Algorithm::Es256] {
            assert_eq!(public(algorithm, 1), public(algorithm, 1), "{algorithm:?}");
            assert_ne!(public(algorithm, 1), public(algorithm, 2), "{algorithm:?}");
        }
        assert_ne!(public(Algorithm::Rs256, 1), public(Algorithm::Rs256, 1));
        // The number is above the order of the curve.
        assert!(PrivateKey::draw(Algorithm::Es256, &RepeatingEntropy(0xff)).is_none());
    }

    #[test]
    fn keys_of_every_algorithm_round_trip() {
        let random = SystemRandom::new();
        for algorithm in Algorithm::ALL {
            let key = PrivateKey::generate(algorithm).unwrap();
            let again = PrivateKey::from_pkcs8(algorithm, &key.to_pkcs8().unwrap()).unwrap();
            let public = key.public_key().unwrap();
            assert_eq!(again.public_key().unwrap(), public);
            let signature = again.sign(&random, b"message").unwrap();
            assert!(public.verify(algorithm, b"message", &signature), "{algorithm:?}");
            assert!(!public.verify(algorithm, b"massage", &signature), "{algorithm:?}");
        }
    }

    #[test]
    fn a_key_of_one_kind_is_not_read_as_another() {
        let key = PrivateKey::generate(Algorithm::Es256).unwrap().to_pkcs8().unwrap();
        for algorithm in [Algorithm::EdDsa, Algorithm::Ps256, Algorithm::Rs256] {
            assert!(PrivateKey::from_pkcs8(algorithm, &key).is_none(), "{algorithm:?}");
        }
        assert!(PrivateKey::from_pkcs8(Algorithm::Es256, b"").is_none());
    }
}
