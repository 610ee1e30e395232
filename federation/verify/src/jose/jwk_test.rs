//! Tests of JWK sets: unusable keys are ignored, and the other keys verify signatures.

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
};
use serde_json::{Value, json};

use super::{
    Algorithm, IgnoredKey, JwkError, JwkSet, JwkSetError, PublicKey, UnverifiedJws,
    VerifiableAlgorithm, VerificationError, base64url, from_base64url, sha256,
};

const X: &str = "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU";
const Y: &str = "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0";
const OKP_X: &str = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
const MODULUS: &str = "0vx7agoebGcQSuuPiLJXZptN9nndrQmbXEps2aiAFbWhM78LhWx4cbbfAAtVT86zwu1RK7aPFFxuhDR1L6tSoc_BJECPebWKRXjBZCiFV4n3oknjhMstn64tZ_2W-5JsGY4Hc5n9yBXArwl93lqt7_RN5w6Cf0h4QyQ5v-65YGjQR0_FDW2QvzqY368QQMicAtaSqzs8KJZgnYb9c7d0zgdAZHzu6qMQvRL5hajrn1n91CbOpbISD08qNLyrdkt-bFTWhAI4vMQFh6WeZu0fM4lFd2NcRwr3XPksINHaQ-G_xBniIqbw0Ls1jF44-csFCur-kEgU8awapJzKnqDKgw";

/// Returns a valid P-256 key, changed by `members`. A `null` removes a member.
fn ec(members: &Value) -> Value {
    with_members(json!({"kty": "EC", "crv": "P-256", "x": X, "y": Y, "kid": "ec"}), members)
}

fn rsa(members: &Value) -> Value {
    with_members(json!({"kty": "RSA", "n": MODULUS, "e": "AQAB", "kid": "rsa"}), members)
}

fn with_members(mut key: Value, members: &Value) -> Value {
    let object = key.as_object_mut().unwrap();
    for (name, value) in members.as_object().unwrap() {
        if value.is_null() {
            object.remove(name);
        } else {
            object.insert(name.clone(), value.clone());
        }
    }
    key
}

fn parse(keys: &[Value]) -> Result<JwkSet, JwkSetError> {
    JwkSet::parse(json!({"keys": keys}).to_string().as_bytes())
}

fn kids(set: &JwkSet) -> Vec<&str> {
    set.keys().iter().filter_map(|k| k.kid.as_deref()).collect()
}

/// Returns a valid key that is not derived from the invalid keys of a test.
fn good() -> Value {
    json!({"kty": "OKP", "crv": "Ed25519", "x": OKP_X, "kid": "good"})
}

#[test]
fn symmetric_keys_are_ignored() {
    let cases = [
        ("symmetric", json!({"kty": "oct", "k": "AyM1SysPpbyDfgZld3umj1", "kid": "h"})),
        ("symmetric for encryption", json!({"kty": "oct", "k": "AyM1", "use": "enc"})),
        ("EC private part", ec(&json!({"kid": "p", "d": X}))),
        ("RSA private exponent", rsa(&json!({"kid": "p", "d": "AQAB"}))),
        ("RSA prime alone", rsa(&json!({"kid": "p", "p": "AQAB"}))),
        ("private part of an encryption key", rsa(&json!({"kid": "p", "use": "enc", "d": "AQ"}))),
        ("private part of an unknown curve", ec(&json!({"kid": "p", "crv": "X", "d": "AQ"}))),
        ("private part of an unknown type", json!({"kty": "AKP", "kid": "p", "k": "AQ"})),
    ];
    for (what, key) in cases {
        for (index, keys) in [vec![key.clone(), good()], vec![good(), key]].into_iter().enumerate()
        {
            let set = parse(&keys).unwrap();
            let ignored = [IgnoredKey { index, cause: JwkError::Private }];
            assert_eq!((kids(&set), set.ignored()), (vec!["good"], &ignored[..]), "{what}");
        }
    }
}

#[test]
fn key_with_published_private_part_is_never_used() {
    let keys = [ec(&json!({"kid": "public"})), ec(&json!({"kid": "p", "d": X})), good()];
    assert_eq!(kids(&parse(&keys).unwrap()), ["good"]);
}

#[test]
fn invalid_signing_key_is_ignored() {
    let small = base64url(&[0xff; 128]);
    let cases = [
        ("off the curve", ec(&json!({"y": X})), JwkError::OutOfRange),
        (
            "zero point",
            ec(&json!({"x": "A".repeat(43), "y": "A".repeat(43)})),
            JwkError::OutOfRange,
        ),
        ("long coordinate", ec(&json!({"x": base64url(&[1; 33])})), JwkError::Malformed),
        ("missing coordinate", ec(&json!({"y": null})), JwkError::Malformed),
        ("no base64", ec(&json!({"x": format!("{X}!")})), JwkError::Malformed),
        ("1024 bits", rsa(&json!({"n": small})), JwkError::OutOfRange),
        ("even exponent", rsa(&json!({"e": "Ag"})), JwkError::OutOfRange),
        ("exponent one", rsa(&json!({"e": "AQ"})), JwkError::OutOfRange),
        ("no modulus", rsa(&json!({"n": null})), JwkError::Malformed),
        ("no type", ec(&json!({"kty": null})), JwkError::Malformed),
        ("algorithm of another type", ec(&json!({"alg": "RS256"})), JwkError::Malformed),
        ("unknown type", rsa(&json!({"kty": "AKP"})), JwkError::Unusable),
        ("unknown curve", ec(&json!({"crv": "secp256k1"})), JwkError::Unusable),
        ("point of another curve", ec(&json!({"crv": "P-384"})), JwkError::OutOfRange),
        ("no object", json!(1), JwkError::Malformed),
    ];
    for (what, key, cause) in cases {
        let ignored = IgnoredKey { index: 0, cause };
        let set = parse(&[key.clone(), good()]).unwrap();
        assert_eq!((kids(&set), set.ignored()), (vec!["good"], &[ignored][..]), "{what}");
        assert_eq!(parse(&[key]).unwrap_err(), JwkSetError::NoKey(Some(ignored)), "{what}");
    }
    assert_eq!(parse(&[]).unwrap_err(), JwkSetError::NoKey(None));
}

#[test]
fn shared_kid_is_allowed_and_duplicates_merge() {
    let shared = [ec(&json!({"kid": "a"})), rsa(&json!({"kid": "a"})), ec(&json!({"kid": "a"}))];
    assert_eq!(parse(&shared).unwrap().named(Some("a")).count(), 2);
    let nameless = ec(&json!({"kid": null}));
    assert_eq!(parse(&[nameless.clone(), nameless]).unwrap().keys().len(), 1);
}

#[test]
fn a_signature_is_checked_with_the_first_four_keys_that_fit_the_header() {
    let pairs: Vec<EcdsaKeyPair> =
        (0..6).map(|_| EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap()).collect();
    let published = |pair: &EcdsaKeyPair, kid: &Value| {
        let key = PublicKey::p256_from_point(pair.public_key().as_ref()).unwrap();
        with_members(key.to_jwk(Algorithm::Es256), &json!({"kid": kid, "alg": null}))
    };
    let verified = |set: &JwkSet, header: &Value, pair: &EcdsaKeyPair| {
        let input = format!("{}.{}", base64url(header.to_string().as_bytes()), base64url(b"{}"));
        let signature = pair.sign(&SystemRandom::new(), input.as_bytes()).unwrap();
        let token = format!("{input}.{}", base64url(signature.as_ref()));
        let token = UnverifiedJws::parse(&token).unwrap();
        set.verify(&token, &[VerifiableAlgorithm::Es256]).map(|(_, algorithm)| algorithm)
    };
    let good = Ok(VerifiableAlgorithm::Es256);
    // A shared `kid` in the set and in the token, and none in either.
    for (kid, header) in
        [(json!("a"), json!({"alg": "ES256", "kid": "a"})), (json!(null), json!({"alg": "ES256"}))]
    {
        let mut keys = vec![rsa(&json!({"kid": kid}))];
        keys.extend(pairs.iter().take(5).map(|pair| published(pair, &kid)));
        let four = parse(&keys[..5]).unwrap();
        let found: Vec<_> = pairs.iter().map(|pair| verified(&four, &header, pair)).collect();
        let wrong = Err(VerificationError::Signature);
        assert_eq!(found, [good, good, good, good, wrong, wrong], "{header}");
        let five = parse(&keys).unwrap();
        let found: Vec<_> = pairs.iter().map(|pair| verified(&five, &header, pair)).collect();
        let many = Err(VerificationError::TooManyKeys);
        assert_eq!(found, [good, good, good, good, many, many], "{header}");
    }
    let nameless = parse(&[published(&pairs[0], &json!(null))]).unwrap();
    assert_eq!(verified(&nameless, &json!({"alg": "ES256", "kid": "a"}), &pairs[0]), good);
    let of_certificate = base64url(&sha256(&[1, 2, 3]));
    for (members, header) in [
        (json!({"x5t": "+/8="}), json!({"alg": "ES256", "x5t": "-_8"})),
        (json!({"kid": "-_8"}), json!({"alg": "ES256", "kid": null, "x5t": "-_8"})),
        (json!({"x5c": ["AQID"]}), json!({"alg": "ES256", "x5t#S256": of_certificate})),
    ] {
        let mut keys: Vec<Value> = pairs.iter().map(|pair| published(pair, &json!("a"))).collect();
        keys[5] = with_members(keys[5].clone(), &members);
        assert_eq!(verified(&parse(&keys).unwrap(), &header, &pairs[5]), good, "{header}");
    }
    let one = parse(&[published(&pairs[0], &json!("a"))]).unwrap();
    for (header, cause) in [
        (json!({"alg": "ES256", "kid": "b"}), VerificationError::KeyUnknown),
        (json!({"alg": "ES384", "kid": "a"}), VerificationError::Algorithm),
    ] {
        assert_eq!(verified(&one, &header, &pairs[0]), Err(cause), "{header}");
    }
}

#[test]
fn leading_zeros_do_not_change_a_key() {
    let longer = |text| base64url(&[&[0][..], &from_base64url(text).unwrap()].concat());
    let keys = [rsa(&json!({})), rsa(&json!({"n": longer(MODULUS), "e": longer("AQAB")}))];
    assert_eq!(parse(&keys).unwrap().keys().len(), 1);
    let keys = [ec(&json!({})), ec(&json!({"x": longer(X), "y": longer(Y)}))];
    assert_eq!(parse(&keys).unwrap().keys().len(), 1);
    // x = 5, encoded in one byte.
    let mut point = [0; 33];
    (point[0], point[32]) = (2, 5);
    let key = PublicKey::p256_from_point(&point).unwrap();
    let short = with_members(key.to_jwk(Algorithm::Es256), &json!({"x": base64url(&[5])}));
    assert_eq!(PublicKey::from_jwk(short.as_object().unwrap()), Ok(key));
}

#[test]
fn unusable_keys_are_skipped() {
    let set = parse(&[
        rsa(&json!({"kid": "encryption", "use": "enc"})),
        rsa(&json!({"kid": "wrapping", "alg": "RSA-OAEP"})),
        rsa(&json!({"kid": "signs", "key_ops": ["sign"]})),
        ec(&json!({"kid": "koblitz", "crv": "secp256k1"})),
        json!({"kty": "OKP", "crv": "X25519", "x": OKP_X, "kid": "agreement"}),
        // ML-DSA (RFC 9964).
        json!({"kty": "AKP", "alg": "ML-DSA-44", "pub": "AQ", "kid": "post-quantum"}),
        ec(&json!({"kid": "sig", "use": "sig"})),
        // An ignored key and a usable key may have the same `kid`.
        rsa(&json!({"kid": "sig", "use": "enc"})),
        rsa(&json!({"kid": "verifies", "key_ops": ["verify"], "x5t": "AQ", "x5c": ["AQ=="]})),
    ])
    .unwrap();
    assert_eq!(kids(&set), ["sig", "verifies"]);
    let ignored: Vec<usize> = set.ignored().iter().map(|ignored| ignored.index).collect();
    assert_eq!(ignored, [1, 3, 4, 5], "those for another purpose are no news");
}

/// See SPIFFE Trust Domain and Bundle section 4.2.2.
#[test]
fn a_spiffe_bundle_has_keys_for_tokens_and_for_certificates() {
    let set = parse(&[
        ec(&json!({"kid": "certificates", "use": "x509-svid", "x5c": ["AQ=="]})),
        ec(&json!({"kid": "tokens", "use": "jwt-svid"})),
    ])
    .unwrap();
    assert_eq!(kids(&set), ["tokens"]);
}

#[test]
fn key_without_alg_verifies_by_key_type() {
    let set = parse(&[rsa(&json!({"kid": "entra", "use": "sig", "issuer": "https://i.example"}))])
        .unwrap();
    let key = set.select(Some("entra")).unwrap();
    assert_eq!(key.declared, None);
    let verifies = VerifiableAlgorithm::ALL.into_iter().filter(|a| key.verifies(*a));
    let names: Vec<&str> = verifies.map(VerifiableAlgorithm::as_str).collect();
    assert_eq!(names, ["PS256", "PS384", "PS512", "RS256", "RS384", "RS512"]);
}

#[test]
fn declared_alg_restricts_the_key() {
    let set = parse(&[rsa(&json!({"alg": "PS256"}))]).unwrap();
    let key = set.select(Some("rsa")).unwrap();
    let verifies = VerifiableAlgorithm::ALL.into_iter().filter(|a| key.verifies(*a));
    assert_eq!(verifies.collect::<Vec<_>>(), [VerifiableAlgorithm::Ps256]);
}

#[test]
fn token_without_kid_matches_every_key() {
    let two = parse(&[ec(&json!({"kid": null})), rsa(&json!({}))]).unwrap();
    assert_eq!(two.named(None).count(), 2);
    assert_eq!(two.named(Some("rsa")).count(), 1);
    assert_eq!(two.named(Some("ec")).map(|jwk| &jwk.kid).collect::<Vec<_>>(), [&None]);
    assert!(JwkSet::default().select(None).is_none());
}

#[test]
fn invalid_jwk_set_is_refused() {
    let member_twice = r#"{"keys":[],"keys":[]}"#;
    let key_member_twice = r#"{"keys":[{"kty":"EC","kty":"RSA"}]}"#;
    let texts = ["", "[]", "{}", "null", r#"{"keys":{}}"#, r#"{"keys":[]} x"#, "{", "<a>"];
    for text in texts.into_iter().chain([member_twice, key_member_twice]) {
        let found = JwkSet::parse(text.as_bytes());
        assert!(matches!(found, Err(JwkSetError::Malformed(_))), "{text}: {found:?}");
    }
    let many: Vec<_> = (0..101).map(|i| ec(&json!({"kid": i.to_string()}))).collect();
    assert_eq!(parse(&many).unwrap_err(), JwkSetError::TooLarge);
    assert_eq!(parse(&many[..100]).unwrap().keys().len(), 100);
}

#[test]
fn invalid_or_small_order_ed25519_points_are_refused() {
    let y = |first: u8| {
        let mut bytes = [0; 32];
        bytes[0] = first;
        bytes
    };
    // y = 3 is on the curve; 2 and 7 are not; 0 and 1 have small order.
    assert!(PublicKey::ed25519(y(3)).is_ok());
    let mut three_plus_p = [0xff; 32];
    (three_plus_p[0], three_plus_p[31]) = (0xf0, 0x7f);
    for bytes in [y(2), y(7), y(0), y(1), three_plus_p] {
        assert_eq!(PublicKey::ed25519(bytes).unwrap_err(), JwkError::OutOfRange, "{bytes:?}");
    }
}

#[test]
fn a_p256_key_is_the_same_from_either_form_of_its_point() {
    for seed in 0..16 {
        let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
        let key = PublicKey::p256_from_point(pair.public_key().as_ref()).unwrap();
        let compressed = key.p256_compressed().unwrap();
        assert_eq!(PublicKey::p256_from_point(&compressed).unwrap(), key, "{seed}");
        assert_eq!(key.p256_point().unwrap(), pair.public_key().as_ref());
        assert_eq!(key.ed25519_bytes(), None);
    }
    // x = 5 is on the curve and x = 1 is not; no other first byte or length is a form of a point.
    let point = |first: u8, x: u8, length: usize| {
        let mut bytes = vec![0; length];
        (bytes[0], bytes[length - 1]) = (first, x);
        PublicKey::p256_from_point(&bytes)
    };
    assert!(point(2, 5, 33).is_ok() && point(3, 5, 33).is_ok());
    assert_eq!(point(2, 1, 33).unwrap_err(), JwkError::OutOfRange);
    for (first, length) in [(4, 33), (0, 33), (6, 33), (2, 32), (2, 34), (2, 65), (0, 1)] {
        assert_eq!(point(first, 5, length).unwrap_err(), JwkError::Malformed, "{first} {length}");
    }
}

#[test]
fn compressed_point_gives_the_same_key() {
    let mut even = 0;
    let mut odd = 0;
    let random = SystemRandom::new();
    for _ in 0..32 {
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random);
        let pair =
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, pkcs8.unwrap().as_ref());
        let pair = pair.unwrap();
        let point = pair.public_key().as_ref();
        let mut compressed = point[..33].to_vec();
        compressed[0] = 0x02 | (point[64] & 1);
        if compressed[0] == 0x02 {
            even += 1;
        } else {
            odd += 1;
        }
        let key = PublicKey::p256_from_point(&compressed).unwrap();
        assert_eq!(key, PublicKey::p256_from_point(point).unwrap());
        assert_eq!(key.thumbprint(), PublicKey::p256_from_point(point).unwrap().thumbprint());
        let signature = pair.sign(&random, b"message").unwrap();
        assert!(key.verify(Algorithm::Es256, b"message", signature.as_ref()));
        // The point with the other sign is another key.
        compressed[0] ^= 1;
        assert_ne!(key, PublicKey::p256_from_point(&compressed).unwrap());
        // The hybrid form, the point at infinity and wrong lengths are refused.
        let mut hybrid = point.to_vec();
        hybrid[0] = 0x06 | (point[64] & 1);
        for text in [&hybrid[..], &compressed[..32], &point[..64], &point[..33], &[0], &[]] {
            assert_eq!(PublicKey::p256_from_point(text), Err(JwkError::Malformed));
        }
    }
    assert!(even > 0 && odd > 0, "both signs were seen");
}

#[test]
fn a_compressed_point_off_the_curve_or_beyond_the_field_is_refused() {
    // About half of all x coordinates have no point on the curve.
    let refused = (0_u8..64).filter(|last| {
        let mut point = [0; 33];
        (point[0], point[32]) = (0x02, *last);
        PublicKey::p256_from_point(&point) == Err(JwkError::OutOfRange)
    });
    let refused = refused.count();
    assert!((10..54).contains(&refused), "{refused} of 64");
    let mut beyond = [0xff; 33];
    beyond[0] = 0x02;
    assert_eq!(PublicKey::p256_from_point(&beyond), Err(JwkError::OutOfRange));
}

#[test]
fn a_certificate_has_the_same_bytes_on_every_node() {
    // Computed from the same keys with Python, and read by OpenSSL.
    let cases = [
        (ec(&json!({})), "QVW9c28JrAYSx8h10YJ_0vQsG00hP7mOwkyQhcpjESU"),
        (good(), "awTRtdqzSlXLMH7ClSH4CrDF96UbbHtfnOUHCgECzyU"),
        (rsa(&json!({})), "KG0UzJr_4FVOk2NtK7wnsFe_hvcNEeNAgHkRflGepis"),
    ];
    for (jwk, digest) in cases {
        let key = PublicKey::from_jwk(jwk.as_object().unwrap()).unwrap();
        let certificate = key.to_certificate().unwrap();
        assert_eq!(base64url(&sha256(&certificate)), digest);
    }
}

#[test]
fn loose_notation_does_not_change_a_key() {
    let exact = parse(&[rsa(&json!({}))]).unwrap();
    let standard = MODULUS.replace('-', "+").replace('_', "/") + "==";
    let (first, rest) = standard.split_at(64);
    let lines = format!("{first}\r\n{rest}\n");
    for (name, value) in [
        ("n", json!(format!("{MODULUS}=="))),
        ("n", json!(standard)),
        ("n", json!(lines)),
        ("d", json!(null)),
        ("d", json!("")),
        ("oth", json!([])),
        ("use", json!(null)),
        ("alg", json!("")),
        ("key_ops", json!([])),
    ] {
        let mut key = rsa(&json!({}));
        key[name] = value;
        assert_eq!(parse(&[key]).unwrap().keys(), exact.keys(), "{name}");
    }
    let exposed = rsa(&json!({"n": standard, "d": "AQ"}));
    assert_eq!(kids(&parse(&[rsa(&json!({})), exposed, good()]).unwrap()), ["good"]);
}
