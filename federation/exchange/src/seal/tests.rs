//! Tests the released format of trailers, and that invalid trailers do not open.

use std::collections::BTreeMap;

use exequatur_core::{
    fixed::{FixedBytes, List},
    region::RegionNumber,
};
use exequatur_ledger::{
    LedgerPosition,
    trailer::{
        ANCESTORS_MAX, Ancestor, ClientReference, LoginTime, RuleReference, SessionDigest,
        SubjectDigest, TRAILER_BYTES, Trailer,
    },
};
use exequatur_verify::{
    jose::{base64url, from_base64url},
    status_list::{LIST_SIZE, ListId, StatusReference},
};
use proptest::prelude::*;
use serde_json::{Map, Value, json};

use super::{
    block::{BlockHeader, HEAD_BYTES},
    *,
};

/// Returns the claims of a token, without its trailer.
fn token() -> Value {
    json!({"iss": "https://eu-central.id.example", "jti": "AQIDBAUGBwgJCgsMDQ4PEA", "sub": "ada"})
}

fn digest(token: &Value) -> ClaimsDigest {
    ClaimsDigest::of_payload(token.as_object().unwrap()).unwrap()
}

fn with_member(token: &Value, name: &str, value: &Value) -> Map<String, Value> {
    let mut payload = token.as_object().unwrap().clone();
    payload.insert(name.to_owned(), value.clone());
    payload
}

/// Returns the payload of [`token`] with this claim `exq`.
fn payload(claim: &Value) -> Map<String, Value> {
    with_member(&token(), SEALED_CLAIM, claim)
}

fn region(number: u16) -> RegionNumber {
    RegionNumber::new(number).unwrap()
}

/// Returns a trailer with the maximum number of ancestors.
fn full() -> Trailer {
    let ancestor = |n: u16| Ancestor {
        region: region(n + 1),
        status: StatusReference {
            list: ListId::new(0x2000_0000_0000_0000 + u64::from(n)),
            index: 0x000f_0000 + u32::from(n),
        },
        client: ClientReference {
            region: Some(region(0x2100 + n)),
            number: 0x2223_2400 + u32::from(n),
        },
    };
    Trailer {
        actors: Vec::new(),
        position: LedgerPosition { epoch: 0x0102_0304, index: 0x0506_0708_090a_0b0c },
        home: Some(region(0x0d0e)),
        subject: Some(SubjectDigest::from_fixed(FixedBytes([0x5a; 16]))),
        session: Some(SessionDigest::from_fixed(FixedBytes([0xa5; 16]))),
        login: LoginTime { seconds: 0x2526_2728, dates_session: true },
        client: ClientReference { region: Some(region(0x1112)), number: 0x1314_1516 },
        rule: Some(RuleReference { region: region(0x1718), number: 0x191a_1b1c }),
        ancestors: List::new((0..6).map(ancestor).collect()).unwrap(),
    }
}

fn keys(region: RegionNumber) -> SealKeys {
    let version = |n| KeyVersion::new(n).unwrap();
    let key = |byte| ReaderKey::new(&[byte; 32]);
    let digest = [(1, 0x41), (2, 0x42)].map(|(n, byte)| (version(n), DigestKey::new(&[byte; 32])));
    let border = Versions::only(key(0x51));
    SealKeys {
        region,
        home: region,
        digest: Versions::new(digest.into()).unwrap(),
        own: Versions::only(key(0x43)),
        to: BTreeMap::from([(self::region(9), border.clone())]),
        from: BTreeMap::from([(self::region(7), border)]),
    }
}

fn sealed(trailer: &Trailer) -> Value {
    keys(region(7)).seal(digest(&token()), trailer, &BTreeMap::new()).unwrap()
}

fn open(claim: &Value) -> Result<Trailer, UnsealError> {
    keys(region(7)).open(None, &payload(claim))
}

fn hex<const N: usize>(text: &str) -> [u8; N] {
    let digits: String = text.split_whitespace().collect();
    FixedBytes::<N>::from_hex(&digits).unwrap().0
}

/// The files were made by another program from `node/docs/internals/token-exchange.md`.
#[test]
fn trailer_bytes_match_the_released_format() {
    let full_bytes = hex(include_str!("../../../testdata/golden/trailer-2/full.hex"));
    let least_bytes = hex(include_str!("../../../testdata/golden/trailer-2/least.hex"));
    assert_eq!(full().to_bytes(), full_bytes);
    assert_eq!(Trailer::default().to_bytes(), least_bytes);
    assert!(Trailer::from_bytes(&full_bytes) == Some(full()));
    assert!(Trailer::from_bytes(&least_bytes) == Some(Trailer::default()));
}

#[test]
fn block_bytes_match_the_released_format() {
    let key = ReaderKey::new(&[0x42; 32]);
    let full_block = hex(include_str!("../../../testdata/golden/trailer-2/block-full.hex"));
    let least_block = hex(include_str!("../../../testdata/golden/trailer-2/block-least.hex"));
    let second = BlockHeader {
        reader: Some(region(7)),
        key: KeyVersion::new(2).unwrap(),
        check_value: key.check_value,
    };
    let first = BlockHeader { reader: None, key: KeyVersion::FIRST, ..second };
    assert_eq!(key.seal(second, digest(&token()), &full()), Some(full_block));
    assert_eq!(key.seal(first, digest(&token()), &Trailer::default()), Some(least_block));
    assert!(key.open(digest(&token()), &full_block) == Ok(full()));
}

/// Python's `hmac` has derived the key from `node/docs/internals/token-exchange.md`.
#[test]
fn the_first_block_is_sealed_for_the_home_region_under_its_newest_digest_key() {
    let key =
        ReaderKey::new(&hex("2f2056bd9356477b36992ac17fc572c7038b6e3c66b3f7535f5a955b537d1236"));
    let head = BlockHeader {
        reader: Some(region(7)),
        key: KeyVersion::new(2).unwrap(),
        check_value: key.check_value,
    };
    let expected = json!([base64url(&key.seal(head, digest(&token()), &full()).unwrap())]);
    assert_eq!(sealed(&full()), expected);
    // A stand-in has another number and another secret for stored data.
    let own = Versions::only(ReaderKey::new(&[0x99; 32]));
    let stand_in = SealKeys { region: region(8), own, ..keys(region(7)) };
    assert_eq!(stand_in.seal(digest(&token()), &full(), &BTreeMap::new()).unwrap(), expected);
    assert!(stand_in.open(None, &payload(&expected)) == Ok(full()));
}

#[test]
fn a_trailer_opens_only_with_the_claims_that_it_was_sealed_for() {
    let sound = Value::Object(payload(&sealed(&full())));
    for (name, value) in [
        ("jti", json!("AQIDBAUGBwgJCgsMDQ4PEQ")),
        ("iss", json!("https://us-east.id.example")),
        ("sub", json!("eve")),
        ("sub", json!(["ada"])),
        ("roles", json!(["admin"])),
        ("roles", Value::Null),
        (SEALED_ACTORS_CLAIM, json!([])),
    ] {
        let opened = keys(region(7)).open(None, &with_member(&sound, name, &value));
        assert!(opened == Err(UnsealError::Refused), "{name}: {value}");
    }
}

#[test]
fn every_flipped_byte_is_refused() {
    let claim = sealed(&full());
    let block = from_base64url(claim[0].as_str().unwrap()).unwrap();
    for at in 0..block.len() {
        let mut block = block.clone();
        block[at] ^= 1 << (at % 8);
        let expected = match at {
            0 => UnsealError::Version { got: block[0] },
            5..=8 => UnsealError::KeyUnknown { version: KeyVersion::new(2).unwrap() },
            _ => UnsealError::Refused,
        };
        assert!(open(&json!([base64url(&block)])) == Err(expected), "byte {at}");
    }
}

/// A recovery can give the version of a lost key to a new one, and a border key follows the identity keys.
#[test]
fn another_key_of_the_same_version_is_unknown_and_proves_no_forgery() {
    let other = Versions::only(ReaderKey::new(&[0x99; 32]));
    let to = BTreeMap::from([(region(9), other)]);
    let former =
        SealKeys { digest: Versions::only(DigestKey::new(&[0x99; 32])), to, ..keys(region(7)) };
    let claim = former.seal(digest(&token()), &full(), &[(region(9), full())].into()).unwrap();
    let unknown = UnsealError::KeyUnknown { version: KeyVersion::FIRST };
    assert!(open(&claim) == Err(unknown));
    assert!(keys(region(9)).open(Some(region(7)), &payload(&claim)) == Err(unknown));
    assert!(!unknown.proves_forgery());
}

#[test]
fn a_token_from_before_the_region_got_its_number_proves_no_forgery() {
    let error = keys(region(8)).open(None, &payload(&sealed(&full()))).unwrap_err();
    assert_eq!((error, error.proves_forgery()), (UnsealError::NotForThisRegion, false));
}

#[test]
fn only_the_formats_of_neighbouring_releases_are_no_forgery() {
    for (got, is_forged) in [(0, true), (1, false), (3, false), (4, true), (255, true)] {
        let error = open(&json!([base64url(&[got; 205])])).unwrap_err();
        assert_eq!((error, error.proves_forgery()), (UnsealError::Version { got }, is_forged));
    }
}

#[test]
fn malformed_block_list_is_refused() {
    let claim = sealed(&full());
    let text = claim[0].as_str().unwrap();
    let malformed = [
        json!(text),
        json!({"exq": text}),
        json!(null),
        json!([1]),
        json!([""]),
        json!([format!("{text}=")]),
        json!([text.split_at(text.len() - 4).0]),
        json!([format!("{text}AAAA")]),
        json!([text, text, text, text, text, text]),
    ];
    for claim in malformed {
        assert!(open(&claim) == Err(UnsealError::Malformed), "{claim}");
    }
    assert!(open(&json!([])) == Err(UnsealError::Missing));
    assert!(keys(region(7)).open(None, token().as_object().unwrap()) == Err(UnsealError::Missing));
}

#[test]
fn each_region_opens_its_own_block_and_no_other() {
    let other = Trailer { subject: Some(SubjectDigest::from_fixed(FixedBytes([1; 16]))), ..full() };
    let others = BTreeMap::from([(region(9), other.clone())]);
    let source = keys(region(7));
    let claim = source.seal(digest(&token()), &full(), &others).unwrap();
    assert!(source.open(None, &payload(&claim)) == Ok(full()));
    let reader = keys(region(9));
    assert!(reader.open(Some(region(7)), &payload(&claim)) == Ok(other));
    // The wrong source, and a third region.
    let unknown = UnsealError::KeyUnknown { version: KeyVersion::FIRST };
    assert!(reader.open(Some(region(8)), &payload(&claim)) == Err(unknown));
    let elsewhere = Err(UnsealError::NotForThisRegion);
    assert!(keys(region(8)).open(Some(region(7)), &payload(&claim)) == elsewhere);
    let missing = SealError::KeyMissing { reader: region(8) };
    let others = BTreeMap::from([(region(8), full())]);
    assert_eq!(source.seal(digest(&token()), &full(), &others), Err(missing));
}

#[test]
fn the_newest_key_seals_and_an_older_one_still_opens() {
    let older = SealKeys { digest: Versions::only(DigestKey::new(&[0x41; 32])), ..keys(region(7)) };
    let claim = older.seal(digest(&token()), &full(), &BTreeMap::new()).unwrap();
    assert!(open(&claim) == Ok(full()));
    let newer = older.open(None, &payload(&sealed(&full())));
    assert!(newer == Err(UnsealError::KeyUnknown { version: KeyVersion::new(2).unwrap() }));
}

#[test]
fn invalid_trailer_bytes_are_refused() {
    let with = |at: usize, byte: u8| {
        let mut bytes = Trailer::default().to_bytes();
        bytes[at] = byte;
        Trailer::from_bytes(&bytes)
    };
    // An unknown flag; ancestors without a region; digests without their flags; a rule without a
    // region; data in an unused ancestor, at its beginning and its end.
    for (at, byte) in [
        (0, 8),
        (1, 1),
        (1, 7),
        (1, 255),
        (16, 1),
        (32, 1),
        (57, 1),
        (65, 1),
        (TRAILER_BYTES - 1, 1),
    ] {
        assert!(with(at, byte).is_none(), "byte {at}");
    }
    let mut more = full().to_bytes();
    more[1] += 1;
    assert!(Trailer::from_bytes(&more).is_none(), "more ancestors than fit");
    let mut beyond = full().to_bytes();
    beyond[74..78].copy_from_slice(&LIST_SIZE.to_be_bytes());
    assert!(Trailer::from_bytes(&beyond).is_none(), "an index after the end of its list");
}

#[test]
fn debug_output_hides_trailers_and_keys() {
    let printed = format!("{:?} {:?}", full(), full().ancestors.items().first());
    assert_eq!(printed, "Trailer(redacted) Some(Ancestor(redacted))");
    let printed = format!("{:?}", keys(region(7)));
    assert!(
        !printed.contains("66")
            && !printed.contains("67")
            && printed.contains("ReaderKey(redacted)"),
        "{printed}"
    );
}

prop_compose! {
    fn ancestors()(
        of in 1_u16..,
        list in any::<u64>(),
        index in 0..LIST_SIZE,
        client in any::<(u16, u32)>(),
    ) -> Ancestor {
        Ancestor {
            region: region(of),
            status: StatusReference { list: ListId::new(list), index },
            client: ClientReference { region: RegionNumber::new(client.0), number: client.1 },
        }
    }
}

prop_compose! {
    fn trailers()(
        position in any::<(u32, u64)>(),
        regions in any::<(u16, u16)>(),
        digests in any::<(Option<[u8; 16]>, Option<[u8; 16]>)>(),
        login in any::<(u32, bool)>(),
        client in any::<u32>(),
        rule in proptest::option::of((1_u16.., any::<u32>())),
        ancestors in prop::collection::vec(ancestors(), 0..=ANCESTORS_MAX),
    ) -> Trailer {
        let rule_of = |(of, number)| RuleReference { region: region(of), number };
        Trailer { actors: Vec::new(),
            position: LedgerPosition { epoch: position.0, index: position.1 },
            home: RegionNumber::new(regions.0),
            subject: digests.0.map(|bytes| SubjectDigest::from_fixed(FixedBytes(bytes))),
            session: digests.1.map(|bytes| SessionDigest::from_fixed(FixedBytes(bytes))),
            login: LoginTime { seconds: login.0, dates_session: login.1 },
            client: ClientReference { region: RegionNumber::new(regions.1), number: client },
            rule: rule.map(rule_of),
            ancestors: List::new(ancestors).unwrap(),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn sealed_trailer_round_trips(
        trailer in trailers(),
        issuer in ".{0,40}",
        id in ".{0,40}",
        secret in any::<[u8; 32]>(),
    ) {
        let token = json!({"iss": issuer, "jti": id});
        let keys = SealKeys { digest: Versions::only(DigestKey::new(&secret)), ..keys(region(7)) };
        let claim = keys.seal(digest(&token), &trailer, &BTreeMap::new()).unwrap();
        prop_assert!(keys.open(None, &with_member(&token, SEALED_CLAIM, &claim)) == Ok(trailer));
        let length = claim[0].as_str().unwrap().len();
        prop_assert_eq!(length, 279);
    }

    #[test]
    fn a_cut_or_altered_block_never_opens(
        trailer in trailers(),
        cut in 0_usize..BLOCK_BYTES,
        (at, bits) in (0_usize..BLOCK_BYTES, 1_u8..),
    ) {
        let claim = sealed(&trailer);
        let block = from_base64url(claim[0].as_str().unwrap()).unwrap();
        prop_assert!(open(&json!([base64url(&block[..cut])])).is_err());
        let mut altered = block;
        altered[at] ^= bits;
        prop_assert!(open(&json!([base64url(&altered)])).is_err());
    }

    #[test]
    fn parsing_arbitrary_bytes_is_canonical_and_never_panics(bytes in any::<[u8; TRAILER_BYTES]>()) {
        if let Some(trailer) = Trailer::from_bytes(&bytes) {
            prop_assert_eq!(trailer.to_bytes(), bytes);
        }
    }

    /// Blocks of two tokens share no bytes except their headers.
    #[test]
    fn two_tokens_of_one_person_share_no_bytes(a in any::<[u8; 16]>(), b in any::<[u8; 16]>()) {
        prop_assume!(a != b);
        let a = base64url(&a);
        let b = base64url(&b);
        let block = |id: &str| {
            let token = digest(&json!({"jti": id}));
            let claim = keys(region(7)).seal(token, &full(), &BTreeMap::new()).unwrap();
            from_base64url(claim[0].as_str().unwrap()).unwrap()
        };
        let a = block(&a);
        let b = block(&b);
        prop_assert!(!a[HEAD_BYTES..].windows(8).any(|window| b[HEAD_BYTES..].windows(8).any(|w| w == window)));
    }
}
