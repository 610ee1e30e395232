//! Tests the sealed data in a token: its readers, its content, and that two tokens have nothing in
//! common.

use std::collections::BTreeSet;

use exequatur_core::region::RegionNumber;
use exequatur_exchange::{
    forgery::{Forgery, ForgeryFault},
    introspection::introspect,
    seal::{
        DigestKey, KeyVersion, ReaderKey, SEALED_READER_BYTES, SealKeys, UnsealError, Versions,
    },
    token::{CompactToken, RegionalToken},
};
use exequatur_ledger::{
    revocation::RevocationView,
    trailer::{ClientReference, Trailer},
};
use exequatur_policy::{client::ClientId, region_policy::FOREIGN_READERS_MAX, subject::Subject};
use exequatur_verify::jose::{UnverifiedJws, from_base64url};
use serde_json::{Map, Value, json};

use super::world::{
    FEDERATION, GLOBAL, ISSUER, POSITION, REGION, TestRequest, World, ada, batch, jwks, seal_keys,
    sealed_again, signed_by, with,
};

/// Length of the compared windows in bytes. Random data does not contain the same window twice.
const WINDOW: usize = 8;
/// Length of the header of a block in base64url.
const HEADER_CHARACTERS: usize = 12;

fn region(number: u16) -> RegionNumber {
    RegionNumber::new(number).unwrap()
}

/// Returns the region's file in which `readers` may introspect the tokens for orders. These tokens then
/// have no claims, because the readers would see them.
pub(crate) fn with_readers(readers: &[&str]) -> String {
    let claims = "claims        = [\"roles\"]\n";
    assert!(REGION.contains(claims));
    REGION.replacen(claims, &format!("introspect_in = {readers:?}\n"), 1)
}

/// Returns a region of this federation whose tokens for orders may be introspected in `us-east`.
pub(crate) fn numbered() -> World {
    World::from_files(&with_readers(&["us-east"]), FEDERATION)
}

/// Returns the claims of Ada's token, with a session.
fn in_session(session: &str) -> Value {
    with(&ada(), &json!({ "sid": session }))
}

/// Opens a token's trailer for `us-east` with the key that it shares with `eu-central`.
pub(crate) fn opened_abroad(payload: &Value) -> Result<Trailer, UnsealError> {
    let keys = SealKeys {
        region: region(2),
        home: region(2),
        digest: Versions::only(DigestKey::new(&[0x77; 32])),
        own: Versions::only(ReaderKey::new(&[0x78; 32])),
        to: [].into(),
        from: [(region(1), Versions::only(ReaderKey::new(&[0x62; 32])))].into(),
    };
    keys.open(Some(region(1)), payload.as_object().unwrap())
}

/// Returns the digests of a person and a session as the home region computes them.
fn digests(reader: u16, value: &str, session: &str) -> ([u8; 16], [u8; 16]) {
    let key = DigestKey::new(&[4; 32]);
    let of = |value| Subject { issuer: GLOBAL, tenant: None, value };
    (
        key.subject(region(reader), &of(value)).fixed().0,
        key.session(region(reader), &of(session)).fixed().0,
    )
}

fn digests_in(trailer: &Trailer) -> ([u8; 16], [u8; 16]) {
    (trailer.subject.unwrap().fixed().0, trailer.session.unwrap().fixed().0)
}

/// Returns a token with another payload, signed by the region.
fn returned(world: &World, payload: &Value, seal: &SealKeys) -> RegionalToken {
    let text = signed_by(ISSUER, &json!({"typ": "at+jwt"}), payload);
    let jws = UnverifiedJws::parse(&text).unwrap();
    RegionalToken::verify(&jws, &jwks(&[ISSUER]), &world.policy.issuer).unwrap().open(seal)
}

#[test]
fn each_region_opens_only_its_own_trailer() {
    let world = numbered();
    let ask = world.ask(&in_session("s-1"));
    let token = ask.issued();
    let own = token.sealed().unwrap();
    assert_eq!((own.position, own.home), (POSITION, Some(region(1))));
    let number = ClientId::new("gateway-eu").number();
    assert_eq!(own.client, ClientReference { region: Some(region(1)), number });
    assert!(own.rule.is_none() && own.ancestors.items().is_empty());
    assert_eq!(digests_in(own), digests(1, "ada", "s-1"));
    let abroad = opened_abroad(&ask.payload()).unwrap();
    assert_eq!(digests_in(&abroad), digests(2, "ada", "s-1"));
    assert_eq!((abroad.position, abroad.home, abroad.client), (own.position, own.home, own.client));
}

#[test]
fn only_opted_in_resources_get_foreign_readers() {
    let world = numbered();
    let payload = world.ask(&ada()).to(&["https://api.eu.example/bank"], &[]).payload();
    assert_eq!(payload["exq"].as_array().unwrap().len(), 1);
    assert!(opened_abroad(&payload) == Err(UnsealError::NotForThisRegion));
    let orders = world.ask(&ada()).payload();
    assert_eq!(orders["exq"].as_array().unwrap().len(), 2);
}

/// A logout that names the person revokes this digest.
#[test]
fn missing_session_falls_back_to_the_person() {
    let world = numbered();
    let session = |claims: &Value| world.ask(claims).issued().sealed().unwrap().session;
    let unnamed = session(&ada()).unwrap();
    assert_eq!(session(&with(&ada(), &json!({"sid": ""}))), Some(unnamed));
    // No session can have a name with the same digest.
    for other in [in_session("ada"), with(&ada(), &json!({"sub": "grace"}))] {
        assert_ne!(session(&other), Some(unnamed));
    }
    assert!(session(&batch()).is_none());
}

#[test]
fn a_service_is_distinct_from_a_person_of_the_same_name() {
    let world = numbered();
    let service = world.ask(&batch()).issued();
    let person = world.ask(&with(&ada(), &json!({"sub": "batch"}))).issued();
    let service = service.sealed().unwrap();
    let person = person.sealed().unwrap();
    assert!(service.subject.is_some() && service.subject != person.subject);
}

/// So its tokens end with those of their person, client and session, and in a larger federation
/// later.
#[test]
fn single_and_federated_regions_seal_alike() {
    let world = World::new();
    let token = world.ask(&in_session("s-1")).issued();
    let sealed = token.sealed().unwrap();
    let number = ClientId::new("gateway-eu").number();
    assert_eq!(sealed.client, ClientReference { region: Some(region(1)), number });
    assert_eq!((sealed.position, sealed.home), (POSITION, Some(region(1))));
    assert_eq!(digests_in(sealed), digests(1, "ada", "s-1"));
}

/// Collects the texts of a payload, and the bytes that they encode in base64url.
fn strings(value: &Value, found: &mut Vec<Vec<u8>>) {
    match value {
        Value::String(text) => {
            found.push(text.clone().into_bytes());
            found.extend(from_base64url(text));
        }
        Value::Array(items) => items.iter().for_each(|item| strings(item, found)),
        Value::Object(members) => members.values().for_each(|member| strings(member, found)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn windows(members: &Map<String, Value>) -> BTreeSet<Vec<u8>> {
    let mut found = Vec::new();
    members.values().for_each(|member| strings(member, &mut found));
    found.iter().flat_map(|bytes| bytes.windows(WINDOW)).map(<[u8]>::to_vec).collect()
}

/// Returns the names of equal members, and the windows that the other members have in common.
fn common_parts(a: &TestRequest<'_>, b: &TestRequest<'_>) -> (Vec<String>, Vec<Vec<u8>>) {
    let payload = |ask: &TestRequest<'_>| {
        let mut payload = ask.payload().as_object().unwrap().clone();
        // The URI contains the issuer, which is also a claim, and the id of the list.
        let uri = payload["status"]["status_list"]["uri"].take();
        assert!(uri.as_str().unwrap().starts_with(ISSUER));
        // The header of a block names its reader and its key, which are the same for all persons.
        for block in payload["exq"].as_array_mut().unwrap() {
            *block = block.as_str().unwrap().split_at(HEADER_CHARACTERS).1.into();
        }
        payload
    };
    let mut a = payload(a);
    let mut b = payload(b);
    let equal: Vec<String> =
        a.keys().filter(|name| a.get(*name) == b.get(*name)).cloned().collect();
    for name in &equal {
        a.remove(name);
        b.remove(name);
    }
    let common = windows(&a).intersection(&windows(&b)).cloned().collect();
    (equal, common)
}

#[test]
fn sealed_data_does_not_link_tokens_of_one_person() {
    let world = numbered();
    let token = |drawn| world.ask(&in_session("s-1")).with_random_byte(drawn);
    let (equal, common) = common_parts(&token(1), &token(2));
    let shown = ["act", "aud", "client_id", "exp", "iat", "iss", "scope", "sub"];
    assert_eq!(equal, shown);
    assert!(common.is_empty(), "{common:02x?}");
    // The comparison does find equal data: the same token has everything in common.
    assert!(common_parts(&token(1), &token(1)).0.contains(&"exq".to_owned()));
    let mut members = token(1).payload().as_object().unwrap().clone();
    members.retain(|name, _| name == "exq");
    let exq = members["exq"].as_array().unwrap().clone();
    let moved = Map::from_iter([("other".to_owned(), json!([exq[0]]))]);
    assert!(!windows(&members).is_disjoint(&windows(&moved)));
}

/// Two readers of one person's tokens cannot link them by comparing their opened trailers.
#[test]
fn readers_cannot_link_their_opened_trailers() {
    let world = numbered();
    let first = world.ask(&in_session("s-1")).with_random_byte(1);
    let second = world.ask(&in_session("s-1")).with_random_byte(2);
    let home = digests_in(first.issued().sealed().unwrap());
    let abroad = digests_in(&opened_abroad(&second.payload()).unwrap());
    let bytes = |(subject, session): ([u8; 16], [u8; 16])| [subject, session].concat();
    let windows =
        |bytes: Vec<u8>| -> BTreeSet<Vec<u8>> { bytes.windows(4).map(<[u8]>::to_vec).collect() };
    assert!(windows(bytes(home)).is_disjoint(&windows(bytes(abroad))));
    // For one reader, the person has the same digest in both tokens.
    assert_eq!(digests_in(second.issued().sealed().unwrap()), home);
}

#[test]
fn responses_contain_no_private_members() {
    let world = numbered();
    let payload = with(&world.ask(&ada()).payload(), &json!({"exq_stale": true}));
    let trailer = world.ask(&ada()).decide().unwrap().trailer;
    let payload = sealed_again(&world.policy, &payload, &trailer, &[]);
    let token = returned(&world, &payload, &seal_keys(&world.policy));
    let caller = world.client("orders-api");
    let answer = introspect(
        &world.policy,
        &caller,
        Some(&CompactToken::new(&token)),
        &RevocationView::default(),
        world.now,
    );
    assert!(answer.is_active());
    let private = |name: &&String| name.starts_with("exq") || *name == "status";
    assert_eq!(answer.members().keys().find(private), None);
}

#[test]
fn a_token_whose_trailer_does_not_open_is_not_active() {
    let world = numbered();
    let seal = seal_keys(&world.policy);
    let payload = world.ask(&ada()).payload();
    let others = world.ask(&ada()).with_random_byte(3).payload();
    let newer = SealKeys {
        digest: Versions::new(
            [(KeyVersion::new(2).unwrap(), DigestKey::new(&[6; 32]))].into_iter().collect(),
        )
        .unwrap(),
        ..seal.clone()
    };
    let cut = payload["exq"][0].as_str().unwrap().split_at(100).0;
    let cases = [
        (json!({ "exq": null }), &seal, UnsealError::Missing),
        (json!({ "exq": [] }), &seal, UnsealError::Missing),
        (json!({ "exq": [cut] }), &seal, UnsealError::Malformed),
        (json!({ "exq": others["exq"] }), &seal, UnsealError::Refused),
        (json!({ "jti": others["jti"] }), &seal, UnsealError::Refused),
        (json!({}), &newer, UnsealError::KeyUnknown { version: KeyVersion::FIRST }),
    ];
    let caller = world.client("orders-api");
    let view = RevocationView::default();
    let is_active = |token| {
        introspect(&world.policy, &caller, Some(&CompactToken::new(&token)), &view, world.now)
            .is_active()
    };
    assert!(is_active(returned(&world, &payload, &seal)));
    for (change, keys, expected) in cases {
        let token = returned(&world, &with(&payload, &change), keys);
        assert!(token.sealed() == Err(expected), "{change}");
        assert!(!is_active(token), "{change}");
    }
}

#[test]
fn a_signer_cannot_change_add_or_remove_any_claim() {
    let world = numbered();
    let seal = seal_keys(&world.policy);
    let payload = world.ask(&in_session("s-1")).payload();
    let other = world.ask(&ada()).with_random_byte(3).payload();
    let caller = world.client("orders-api");
    let view = RevocationView::default();
    let judged = |change: &Value| {
        let changed = with(&payload, change);
        let token = returned(&world, &changed, &seal);
        let answer =
            introspect(&world.policy, &caller, Some(&CompactToken::new(&token)), &view, world.now);
        let fault = Forgery::find(&token).map(|forgery| forgery.fault);
        (answer.is_active(), opened_abroad(&changed).is_ok(), fault)
    };
    assert_eq!(judged(&json!({})), (true, true, None));
    for change in [
        json!({"sub": "invented"}),
        json!({"scope": "orders:admin"}),
        json!({"roles": ["admin"]}),
        json!({"aud": "https://api.eu.example/bank"}),
        json!({"client_id": "orders-only"}),
        json!({"exp": payload["exp"].as_u64().unwrap() + 1}),
        json!({"status": other["status"]}),
        json!({"act": null}),
        json!({"email": "eve@example.com"}),
        json!({"exq_stored": true}),
    ] {
        let refused = Some(ForgeryFault::Seal(UnsealError::Refused));
        assert_eq!(judged(&change), (false, false, refused), "{change}");
    }
}

#[test]
fn maximum_readers_leave_room_for_claims() {
    let issued = |readers: &[&str]| {
        let mut federation: Value = serde_json::from_str(FEDERATION).unwrap();
        for (number, name) in (3..).zip(["ap-southeast", "sa-east", "ap-northeast"]) {
            let mut region = federation["regions"]["us-east"].clone();
            region["number"] = number.into();
            region["profile"]["issuer"] = format!("https://{name}.id.example").into();
            region["profile"]["users"] = serde_json::json!({});
            federation["regions"][name] = region;
        }
        let world = World::from_files(&with_readers(readers), &federation.to_string());
        let ask = world.ask(&in_session("s-1"));
        let authorization = ask.decide();
        let authorization = authorization.unwrap_or_else(|r| panic!("{readers:?}: {r:?}"));
        authorization.signing_input.as_bytes().len()
    };
    let alone = issued(&[]);
    let all = issued(&["us-east", "ap-southeast", "sa-east", "ap-northeast"]);
    assert!(all + 87 > 2_048, "{all} bytes and a signature prove nothing");
    let more = all - alone;
    let expected = FOREIGN_READERS_MAX * SEALED_READER_BYTES;
    assert!((expected - 8..=expected).contains(&more), "{more} bytes for four readers");
}
