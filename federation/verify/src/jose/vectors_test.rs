//! Tests against published vectors: RFC 7515 A.2 to A.4, RFC 8037 A.3 and A.4, RFC 7638 section
//! 3.1, and the key of RFC 9449. There is no published PS256 token, so the test signs one with
//! aws-lc-rs. OpenSSL signed the tokens with SHA-384 and SHA-512.

use aws_lc_rs::{
    rand::SystemRandom,
    rsa::{KeyPair, KeySize},
    signature::{KeyPair as _, RSA_PSS_SHA256},
};
use serde_json::{Map, Value, json};

use super::{
    Algorithm, JwkSet, JwsError, PublicKey, UnverifiedJws, VerifiableAlgorithm, base64url,
    from_base64url,
};

/// A token for each algorithm with SHA-384 or SHA-512, and the JWK set that verifies them.
const LONG_DIGESTS: &[u8] = include_bytes!("../../testdata/sha384_and_sha512.json");

/// The payload that the examples of RFC 7515 share.
const PAYLOAD: &str = "eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ";

const RS256_MODULUS: &str = "ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt0Bm4d4QlL-yRT-SFd2lZS-pCgNMsD1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSXndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2CapHg665xsmtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ";
const RS256_SIGNATURE: &str = "cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw";
const ES256_SIGNATURE: &str =
    "DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q";

const THUMBPRINT_MODULUS: &str = "0vx7agoebGcQSuuPiLJXZptN9nndrQmbXEps2aiAFbWhM78LhWx4cbbfAAtVT86zwu1RK7aPFFxuhDR1L6tSoc_BJECPebWKRXjBZCiFV4n3oknjhMstn64tZ_2W-5JsGY4Hc5n9yBXArwl93lqt7_RN5w6Cf0h4QyQ5v-65YGjQR0_FDW2QvzqY368QQMicAtaSqzs8KJZgnYb9c7d0zgdAZHzu6qMQvRL5hajrn1n91CbOpbISD08qNLyrdkt-bFTWhAI4vMQFh6WeZu0fM4lFd2NcRwr3XPksINHaQ-G_xBniIqbw0Ls1jF44-csFCur-kEgU8awapJzKnqDKgw";

fn key(jwk: &Value) -> PublicKey {
    PublicKey::from_jwk(jwk.as_object().unwrap()).unwrap()
}

fn rs256_key() -> PublicKey {
    key(&json!({"kty": "RSA", "n": RS256_MODULUS, "e": "AQAB"}))
}

fn es256_key() -> PublicKey {
    key(&json!({
        "kty": "EC",
        "crv": "P-256",
        "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
        "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"
    }))
}

fn eddsa_key() -> PublicKey {
    let x = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
    key(&json!({"kty": "OKP", "crv": "Ed25519", "x": x}))
}

fn rs256_token() -> UnverifiedJws {
    UnverifiedJws::parse(&format!("eyJhbGciOiJSUzI1NiJ9.{PAYLOAD}.{RS256_SIGNATURE}")).unwrap()
}

fn es256_token() -> UnverifiedJws {
    UnverifiedJws::parse(&format!("eyJhbGciOiJFUzI1NiJ9.{PAYLOAD}.{ES256_SIGNATURE}")).unwrap()
}

#[test]
fn the_rs256_example_of_rfc_7515_verifies() {
    let token = rs256_token();
    assert_eq!(token.verify(&rs256_key(), Algorithm::Rs256), Ok(()));
    assert_eq!((token.issuer(), token.typ(), token.kid()), (Some("joe"), None, None));
}

#[test]
fn the_es256_example_of_rfc_7515_verifies() {
    let token = es256_token();
    assert_eq!(token.verify(&es256_key(), Algorithm::Es256), Ok(()));
    let payload = token.into_payload();
    assert_eq!(payload.get("exp"), Some(&json!(1_300_819_380)));
    assert_eq!(payload.get("http://example.com/is_root"), Some(&json!(true)));
}

#[test]
fn the_es512_example_of_rfc_7515_verifies() {
    let key = key(&json!({
        "kty": "EC",
        "crv": "P-521",
        "x": "AekpBQ8ST8a8VcfVOTNl353vSrDCLLJXmPk06wTjxrrjcBpXp5EOnYG_NjFZ6OvLFV1jSfS9tsz4qUxcWceqwQGk",
        "y": "ADSmRA43Z1DSNx_RvcLI87cdL07l6jQyyBXMoxVg_l2Th-x3S1WDhjDly79ajL4Kkd0AZMaZmh9ubmf63e3kyMj2"
    }));
    let signature = "AdwMgeerwtHoh-l192l60hp9wAHZFVJbLfD_UxMi70cwnZOYaRI1bKPWROc-mZZqwqT2SI-KGDKB34XO0aw_7XdtAG8GaSwFKdCAPZgoXD2YBJZCPEX3xKpRwcdOO8KpEHwJjyqOgzDO7iKvU8vcnwNrmxYbSW9ERBXukOXolLzeO_Jn";
    let signature = from_base64url(signature).unwrap();
    let signed = b"eyJhbGciOiJFUzUxMiJ9.UGF5bG9hZA";
    assert!(key.verify(VerifiableAlgorithm::Es512, signed, &signature));
}

#[test]
fn a_token_with_a_long_digest_verifies_under_its_own_algorithm_only() {
    let set = JwkSet::parse(LONG_DIGESTS).unwrap();
    let fixture: Value = serde_json::from_slice(LONG_DIGESTS).unwrap();
    let mut verified = Vec::new();
    for text in fixture["tokens"].as_array().unwrap() {
        let text = text.as_str().unwrap();
        let token = UnverifiedJws::parse(text).unwrap();
        let (key, algorithm) = set.verify(&token, &VerifiableAlgorithm::ALL).unwrap();
        let (signed, signature) = text.rsplit_once('.').unwrap();
        let mut signature = from_base64url(signature).unwrap();
        let fits =
            |algorithm: &VerifiableAlgorithm| key.verify(*algorithm, signed.as_bytes(), &signature);
        let fitting: Vec<_> = VerifiableAlgorithm::ALL.into_iter().filter(fits).collect();
        assert_eq!(fitting, [algorithm]);
        signature[20] ^= 1;
        assert!(!key.verify(algorithm, signed.as_bytes(), &signature), "{algorithm:?}");
        verified.push(algorithm.as_str());
    }
    assert_eq!(verified, ["RS384", "RS512", "PS384", "PS512", "ES384", "ES512"]);
}

#[test]
fn a_key_on_a_larger_curve_has_its_thumbprint_and_reads_back() {
    let set = JwkSet::parse(LONG_DIGESTS).unwrap();
    for (kid, algorithm, thumbprint) in [
        ("p384", VerifiableAlgorithm::Es384, "5TRLWNrhUAHqfGJz3j5d5Aw0URV906zKokok31a9D6M"),
        ("p521", VerifiableAlgorithm::Es512, "2J43RqOZpVBWzyawe9lxcNKvn0N_fuV6tgTr4Fpbv00"),
    ] {
        let public = &set.select(Some(kid)).unwrap().key;
        assert_eq!(public.thumbprint().as_str(), thumbprint);
        assert_eq!(key(&public.to_jwk(algorithm)), *public);
        assert!(public.signing_algorithms().is_empty() && public.p256_compressed().is_none());
    }
}

#[test]
fn the_eddsa_example_of_rfc_8037_verifies_though_its_payload_is_no_claim_set() {
    let signed = "eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc";
    let signature =
        "hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_MuM0KAg";
    let mut bytes = from_base64url(signature).unwrap();
    assert!(eddsa_key().verify(Algorithm::EdDsa, signed.as_bytes(), &bytes));
    assert!(!eddsa_key().verify(Algorithm::EdDsa, b"another text", &bytes));
    bytes[0] ^= 1;
    assert!(!eddsa_key().verify(Algorithm::EdDsa, signed.as_bytes(), &bytes));
    assert!(UnverifiedJws::parse(&format!("{signed}.{signature}")).is_err());
}

#[test]
fn a_ps256_token_verifies_as_ps256_only() {
    let pair = KeyPair::generate(KeySize::Rsa2048).unwrap();
    // RFC 8017 appendix A.1.1: two headers of four bytes and a leading zero precede the 256 bytes
    // of the modulus. The exponent 65537 follows.
    let modulus = &pair.public_key().as_ref()[9..265];
    let public = PublicKey::rsa(modulus, &[1, 0, 1]).unwrap();
    let signed = format!("{}.{PAYLOAD}", base64url(br#"{"alg":"PS256"}"#));
    let mut signature = vec![0; pair.public_modulus_len()];
    let random = SystemRandom::new();
    pair.sign(&RSA_PSS_SHA256, &random, signed.as_bytes(), &mut signature).unwrap();
    let token = UnverifiedJws::parse(&format!("{signed}.{}", base64url(&signature))).unwrap();
    assert_eq!(token.verify(&public, Algorithm::Ps256), Ok(()));
    assert_eq!(token.verify(&public, Algorithm::Rs256), Err(JwsError::Signature));
    assert!(!public.verify(Algorithm::Rs256, signed.as_bytes(), &signature));
    assert_eq!(token.verify(&rs256_key(), Algorithm::Ps256), Err(JwsError::Signature));
}

#[test]
fn no_key_verifies_a_token_of_another_type_of_key() {
    for algorithm in VerifiableAlgorithm::ALL {
        assert!(rs256_token().verify(&es256_key(), algorithm).is_err(), "{algorithm:?}");
        assert!(rs256_token().verify(&eddsa_key(), algorithm).is_err(), "{algorithm:?}");
        assert!(es256_token().verify(&rs256_key(), algorithm).is_err(), "{algorithm:?}");
    }
    assert!(rs256_token().verify(&rs256_key(), Algorithm::Ps256).is_err());
}

#[test]
fn one_changed_bit_anywhere_in_a_signature_is_noticed() {
    let signature = from_base64url(ES256_SIGNATURE).unwrap();
    for index in 0..signature.len() {
        let mut changed = signature.clone();
        changed[index] ^= 0x10;
        let text = format!("eyJhbGciOiJFUzI1NiJ9.{PAYLOAD}.{}", base64url(&changed));
        let token = UnverifiedJws::parse(&text).unwrap();
        assert!(token.verify(&es256_key(), Algorithm::Es256).is_err(), "byte {index}");
    }
}

#[test]
fn thumbprints_match_the_rfc_examples() {
    let rsa = json!({
        "kty": "RSA", "n": THUMBPRINT_MODULUS, "e": "AQAB", "alg": "RS256", "kid": "2011-04-29"
    });
    let dpop = json!({
        "kty": "EC",
        "crv": "P-256",
        "x": "l8tFrhx-34tV3hRICRDY9zCkDlpBhF42UQUfWVAWBFs",
        "y": "9VE4jf_Ok_o64zbTTlcuNJajHmt6v9TDVrU0CdvGRDA"
    });
    let thumbprint = |key: &PublicKey| key.thumbprint().as_str().to_owned();
    assert_eq!(thumbprint(&key(&rsa)), "NzbLsXh8uDCcd-6MNwXF4W_7noWXFZAfHkxZsRGC9Xs");
    assert_eq!(thumbprint(&eddsa_key()), "kPrK_qmxVWaYVA9wwBF6Iuo3vVzz7TxHCTwXBygrS4k");
    assert_eq!(thumbprint(&key(&dpop)), "0ZcOCORZNYy-DWpqq30jZyJGHTN0d2HglBV3uiguA4I");
}

#[test]
fn published_jwk_round_trips() {
    let keys = [
        (rs256_key(), Algorithm::Rs256),
        (rs256_key(), Algorithm::Ps256),
        (es256_key(), Algorithm::Es256),
        (eddsa_key(), Algorithm::EdDsa),
    ];
    for (public, algorithm) in keys {
        let jwk = public.to_jwk(algorithm);
        assert_eq!(key(&jwk), public);
        let members: &Map<String, Value> = jwk.as_object().unwrap();
        assert_eq!(members.get("kid"), Some(&json!(public.thumbprint())));
        assert_eq!(members.get("alg"), Some(&json!(algorithm.as_str())));
    }
}

#[test]
fn pem_output_matches_openssl() {
    let p256 = "-----BEGIN PUBLIC KEY-----\n\
                MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEf83OJ3D2xF1Bg8vub9tLe1gHMzV7\n\
                6e8Tus9uPHvRVEXH8UTNG72bfocs3+257rn0s2ldbqkLJK2KRiMohYjlrQ==\n\
                -----END PUBLIC KEY-----\n";
    assert_eq!(es256_key().to_pem().unwrap(), p256);
    let ed25519 = "MCowBQYDK2VwAyEA11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=";
    assert_eq!(eddsa_key().to_pem().unwrap().lines().nth(1), Some(ed25519));
    let rsa = rs256_key().to_pem().unwrap();
    assert!(rsa.lines().nth(1).unwrap().starts_with("MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8A"), "{rsa}");
    assert!(rsa.lines().all(|line| line.len() <= 64), "{rsa}");
}
