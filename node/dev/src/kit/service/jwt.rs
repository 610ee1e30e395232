//! Verifies a JWT as common libraries do (RFC 7519 section 7.2).
//!
//! This module uses no crate of Exequatur, so that the service shows what any verifier makes of a regional token.

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, RSA_PSS_2048_8192_SHA256,
    RsaPublicKeyComponents, UnparsedPublicKey,
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::Value;

/// The values of `typ` in the header of an access token: Keycloak's, and those of RFC 9068 section 2.1.
const TYPES: [&str; 3] = ["JWT", "at+jwt", "application/at+jwt"];
/// The first byte of an uncompressed point on a curve (SEC 1 section 2.3.3).
const UNCOMPRESSED: [u8; 1] = [4];

/// A parsed token. Its claims are available only through [`Self::verify`].
pub(super) struct Jwt<'t> {
    header: Value,
    claims: Value,
    signed: &'t str,
    signature: Vec<u8>,
}

/// What a token must match.
#[derive(Clone, Copy)]
pub(super) struct Expected<'e> {
    /// The issuer's JWK set.
    pub(super) keys: &'e Value,
    pub(super) issuer: &'e str,
    pub(super) audience: &'e str,
    /// The time in seconds since 1970.
    pub(super) now: u64,
}

impl<'t> Jwt<'t> {
    pub(super) fn parse(text: &'t str) -> Option<Self> {
        let (signed, signature) = text.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let json = |part| serde_json::from_slice(&decode(part)?).ok();
        let signature = decode(signature)?;
        Some(Self { header: json(header)?, claims: json(claims)?, signed, signature })
    }

    pub(super) fn kid(&self) -> Option<&str> {
        text(&self.header, "kid")
    }

    /// Returns the claims, or the reason why the token is not valid.
    pub(super) fn verify(&self, expected: Expected<'_>) -> Result<&Value, &'static str> {
        let Expected { keys, issuer, audience, now } = expected;
        if text(&self.header, "typ").is_none_or(|typ| !TYPES.contains(&typ)) {
            return Err("`typ` is neither `at+jwt` nor `JWT`, so this is not an access token");
        }
        let mut keys = keys.get("keys").and_then(Value::as_array).into_iter().flatten();
        let key = keys.find(|key| text(key, "kid") == self.kid());
        self.check_signature(key.ok_or("the issuer has no key with the token's `kid`")?)
            .ok_or("the signature is not that of the issuer's key")?;
        if text(&self.claims, "iss") != Some(issuer) {
            return Err("`iss` is not the expected issuer");
        }
        if !self.claims.get("aud").is_some_and(|aud| aud == audience || contains(aud, audience)) {
            return Err("`aud` is not the expected audience");
        }
        let time = |name| self.claims.get(name).and_then(Value::as_u64);
        if time("exp").is_none_or(|end| end <= now) || time("nbf").is_some_and(|start| now < start)
        {
            return Err("the token has expired, or is not valid yet");
        }
        Ok(&self.claims)
    }

    /// Each algorithm needs its own type of key, so a token cannot choose how a key is read.
    fn check_signature(&self, key: &Value) -> Option<()> {
        let member = |name| decode(text(key, name)?);
        let rsa = || Some(RsaPublicKeyComponents { n: member("n")?, e: member("e")? });
        let signed = self.signed.as_bytes();
        let signature = &self.signature;
        let checked = match (text(&self.header, "alg")?, text(key, "kty")?) {
            ("ES256", "EC") => {
                let point = [UNCOMPRESSED.to_vec(), member("x")?, member("y")?].concat();
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(signed, signature)
            }
            ("EdDSA" | "Ed25519", "OKP") => {
                UnparsedPublicKey::new(&ED25519, member("x")?).verify(signed, signature)
            }
            ("RS256", "RSA") => rsa()?.verify(&RSA_PKCS1_2048_8192_SHA256, signed, signature),
            ("PS256", "RSA") => rsa()?.verify(&RSA_PSS_2048_8192_SHA256, signed, signature),
            _ => return None,
        };
        checked.ok()
    }
}

/// Returns whether a value is an array that has this string.
pub(super) fn contains(list: &Value, wanted: &str) -> bool {
    list.as_array().is_some_and(|items| items.iter().any(|item| item == wanted))
}

fn text<'v>(object: &'v Value, name: &str) -> Option<&'v str> {
    object.get(name)?.as_str()
}

fn decode(part: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(part).ok()
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::{
        rand::SystemRandom,
        rsa::{KeyPair as RsaKeyPair, KeySize},
        signature::{Ed25519KeyPair, KeyPair as _, RSA_PKCS1_SHA256, RSA_PSS_SHA256, RsaEncoding},
    };
    use serde_json::json;

    use super::*;
    use crate::kit::key::Es256Key;

    fn claims() -> Value {
        json!({ "iss": "https://eu.example", "aud": "orders", "exp": 101 })
    }

    fn verify(token: &str, keys: &Value) -> Result<Value, &'static str> {
        let expected =
            Expected { keys, issuer: "https://eu.example", audience: "orders", now: 100 };
        Jwt::parse(token).unwrap().verify(expected).cloned()
    }

    fn encode(bytes: impl AsRef<[u8]>) -> String {
        URL_SAFE_NO_PAD.encode(bytes)
    }

    #[test]
    fn each_wrong_claim_is_named() {
        let key = Es256Key::generate().unwrap();
        let with = |name: &str, value: Value| {
            let mut claims = claims();
            claims[name] = value;
            verify(&key.sign("JWT", &claims).unwrap(), &key.to_jwk_set())
        };
        assert!(with("aud", json!(["account", "orders"])).is_ok());
        for (name, value, reason) in [
            ("iss", json!("https://us.example"), "`iss`"),
            ("aud", json!("billing"), "`aud`"),
            ("aud", json!(["billing"]), "`aud`"),
            ("exp", json!(100), "expired"),
            ("exp", Value::Null, "expired"),
            ("nbf", json!(101), "not valid yet"),
        ] {
            assert!(with(name, value).unwrap_err().contains(reason), "{name}");
        }
    }

    #[test]
    fn only_an_access_token_with_the_signature_of_a_published_key_is_accepted() {
        let [key, other] = [(); 2].map(|()| Es256Key::generate().unwrap());
        let keys = key.to_jwk_set();
        let token = key.sign("at+jwt", &claims()).unwrap();
        assert_eq!(verify(&token, &keys), Ok(claims()));

        let foreign = other.sign("at+jwt", &claims()).unwrap();
        assert!(verify(&foreign, &keys).unwrap_err().contains("`kid`"));
        let signed = token.rsplit_once('.').unwrap().0;
        let forged = format!("{signed}.{}", foreign.rsplit_once('.').unwrap().1);
        assert!(verify(&forged, &keys).unwrap_err().contains("signature"));
        let logout = key.sign("logout+jwt", &claims()).unwrap();
        assert!(verify(&logout, &keys).unwrap_err().contains("`typ`"));
    }

    #[test]
    fn the_other_algorithms_of_a_region_verify_with_their_own_type_of_key() {
        let accepts = |alg: &str, key: &Value, sign: &dyn Fn(&[u8]) -> Vec<u8>| {
            let header = json!({ "typ": "JWT", "alg": alg }).to_string();
            let signed = format!("{}.{}", encode(header), encode(claims().to_string()));
            let token = format!("{signed}.{}", encode(sign(signed.as_bytes())));
            verify(&token, &json!({ "keys": [key] })).is_ok()
        };
        let edwards = Ed25519KeyPair::generate().unwrap();
        let okp = json!({ "kty": "OKP", "x": encode(edwards.public_key()) });
        assert!(accepts("EdDSA", &okp, &|signed| edwards.sign(signed).as_ref().to_vec()));
        assert!(!accepts("none", &okp, &|_| Vec::new()));

        let pair = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
        // In the DER of a key with 2,048 bits, 9 bytes precede the modulus, and 2 the exponent.
        let der = pair.public_key().as_ref();
        let (n, e) = (&der[9..265], &der[267..]);
        let rsa = json!({ "kty": "RSA", "n": encode(n), "e": encode(e) });
        let sign = |padding: &'static dyn RsaEncoding, signed: &[u8]| {
            let mut signature = vec![0; pair.public_modulus_len()];
            pair.sign(padding, &SystemRandom::new(), signed, &mut signature).unwrap();
            signature
        };
        assert!(accepts("RS256", &rsa, &|signed| sign(&RSA_PKCS1_SHA256, signed)));
        assert!(accepts("PS256", &rsa, &|signed| sign(&RSA_PSS_SHA256, signed)));
        assert!(!accepts("PS256", &rsa, &|signed| sign(&RSA_PKCS1_SHA256, signed)));
    }
}
