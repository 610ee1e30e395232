//! An ES256 key with which the providers and clients of the demo, the simulator and the benchmarks
//! sign JWTs.

use aws_lc_rs::{
    encoding::{AsBigEndian as _, EcPrivateKeyBin},
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
};
use exequatur_verify::jose::{Algorithm, KeyId, PublicKey, SigningInput, UnverifiedJws, base64url};
use serde::Serialize;
use serde_json::{Value, json};
use zeroize::Zeroizing;

/// A private key and its public key.
pub struct Es256Key {
    pair: EcdsaKeyPair,
    public: PublicKey,
    id: KeyId,
    random: SystemRandom,
}

/// The cryptographic library failed, or a payload cannot be serialised as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot create a key, or cannot sign with it")]
pub struct KeyError;

impl Es256Key {
    /// Creates a key.
    pub fn generate() -> Result<Self, KeyError> {
        let pair =
            EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).map_err(|_| KeyError)?;
        let public =
            PublicKey::p256_from_point(pair.public_key().as_ref()).map_err(|_| KeyError)?;
        Ok(Self { pair, id: public.thumbprint(), public, random: SystemRandom::new() })
    }

    /// Returns the public key as a JWK set (RFC 7517 section 5).
    pub fn to_jwk_set(&self) -> Value {
        json!({ "keys": [self.public.to_jwk(Algorithm::Es256)] })
    }

    /// Returns the private key as a JWK (RFC 7518 section 6.2.2).
    pub(crate) fn to_private_jwk(&self) -> Result<Zeroizing<String>, KeyError> {
        let private: EcPrivateKeyBin<'_> =
            self.pair.private_key().as_be_bytes().map_err(|_| KeyError)?;
        let mut jwk = self.public.to_jwk(Algorithm::Es256);
        let members = jwk.as_object_mut().ok_or(KeyError)?;
        members.insert("d".to_owned(), base64url(private.as_ref()).into());
        Ok(Zeroizing::new(jwk.to_string()))
    }

    /// Signs a payload, and returns a compact JWS (RFC 7515 section 7.1).
    pub fn sign<T: Serialize>(&self, typ: &str, payload: &T) -> Result<String, KeyError> {
        let input = SigningInput::new(Algorithm::Es256, typ, &self.id, payload);
        let input = input.map_err(|_| KeyError)?;
        let signature = self.pair.sign(&self.random, input.as_bytes()).map_err(|_| KeyError)?;
        Ok(input.with_signature(signature.as_ref()).as_str().to_owned())
    }

    /// Signs a DPoP proof, whose header contains the public key (RFC 9449 section 4.2).
    pub(crate) fn prove(&self, payload: &Value) -> Result<String, KeyError> {
        let jwk = self.public.to_jwk(Algorithm::Es256);
        let header = json!({ "alg": Algorithm::Es256, "typ": "dpop+jwt", "jwk": jwk });
        let input = [&header, payload].map(|part| base64url(part.to_string().as_bytes())).join(".");
        let signature = self.pair.sign(&self.random, input.as_bytes()).map_err(|_| KeyError)?;
        Ok(format!("{input}.{}", base64url(signature.as_ref())))
    }

    /// Returns whether the key has signed a compact JWS.
    pub fn verifies(&self, token: &str) -> bool {
        let jws = UnverifiedJws::parse(token);
        jws.is_ok_and(|jws| jws.verify(&self.public, Algorithm::Es256).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use exequatur_verify::jose::{JwkSet, Proof};

    use super::*;

    #[test]
    fn signatures_verify_with_the_published_set() {
        let key = Es256Key::generate().unwrap();
        let token = key.sign("JWT", &json!({ "sub": "ada" })).unwrap();
        let set = JwkSet::parse(key.to_jwk_set().to_string().as_bytes()).unwrap();
        let jws = UnverifiedJws::parse(&token).unwrap();
        let jwk = set.select(jws.kid()).unwrap();
        assert_eq!(jws.verify(&jwk.key, Algorithm::Es256), Ok(()));
        assert!(key.verifies(&token) && !Es256Key::generate().unwrap().verifies(&token));
    }

    #[test]
    fn a_proof_verifies_with_the_key_in_its_header() {
        let key = Es256Key::generate().unwrap();
        let proof = Proof::read(&key.prove(&json!({ "nonce": "n" })).unwrap()).unwrap();
        assert_eq!((&proof.key, proof.nonce()), (&key.id, Some("n")));
    }
}
