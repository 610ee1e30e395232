//! Tests what the tokens of a chain contain, and that one revocation ends all of them.

use std::{collections::BTreeSet, sync::Arc};

use exequatur_core::oauth::GRANT_CLIENT_CREDENTIALS;
use exequatur_exchange::{
    decision::GrantInput,
    grants::RegionalSubject,
    introspection::introspect,
    record::authorization_record,
    rehearsal::{RehearsalFacts, rehearse},
    seal::DigestKey,
    token::CompactToken,
};
use exequatur_ledger::{Mode, StatusTarget, Target};
use exequatur_policy::{
    client::ClientId,
    subject::{PairwiseKey, Subject},
};
use exequatur_verify::jose::{Algorithm, UnverifiedJws};
use serde_json::{Map, Value, json};

use super::{
    super::{
        borders::person,
        bound::key,
        ledger::{self, region},
        world::{GLOBAL, ISSUER, TestRequest, US_ISSUER, signed},
    },
    BILLING, MAIL, NOTES, ORDERS, PARCELS, Region, Regions,
};

/// A user's token for the orders service, and the three tokens that follow from it: for the billing
/// service, for the other region, and for the stock service there.
fn tokens(regions: &Regions) -> [String; 4] {
    let eu = &regions.eu;
    let bound = |mut ask: TestRequest<'_>, thumbprint: &str, scope: Option<&str>| {
        ask.proved = Some(key(thumbprint));
        ask.request.scope = scope.map(str::to_owned);
        eu.deliver(&eu.decide(&ask).unwrap())
    };
    let orders =
        bound(eu.world.ask(&person()).with_random_byte(eu.draw()), "k-1", Some("orders:write"));
    let ask = eu.ask("orders-api", &orders).to(&[BILLING], &[]);
    let billing = bound(ask, "k-2", Some("invoices:create"));
    let ask = eu.ask("billing-api", &billing).to(&[], &[US_ISSUER]);
    let grant = bound(ask, "k-3", Some("stock:reserve"));
    let stock = regions.redeem(&grant, |ask| ask.proved = Some(key("k-3"))).unwrap();
    let stock = regions.us.deliver(&stock);
    [orders, billing, grant, stock]
}

fn read(text: &str) -> Map<String, Value> {
    UnverifiedJws::parse(text).unwrap().payload().clone()
}

#[test]
fn each_call_narrows_the_token_and_adds_an_actor() {
    let regions = Regions::new();
    let [orders, billing, grant, stock] = tokens(&regions).map(|text| read(&text));
    let member = |name: &str| [&orders, &billing, &grant, &stock].map(|token| token.get(name));
    let text = |name: &str| member(name).map(|found| found.and_then(Value::as_str).unwrap_or(""));
    let end = json!(ledger::NOW + 300);
    assert_eq!(text("aud")[..3], [ORDERS, BILLING, US_ISSUER]);
    assert_eq!(text("client_id"), ["gateway-eu", "orders-api", "billing-eu", "billing-eu"]);
    let scopes = ["orders:write", "invoices:create", "stock:reserve", "stock:reserve"];
    assert_eq!(text("scope"), scopes);
    let ends = [&orders["exp"], &billing["exp"], &grant["exq_until"], &stock["exp"]];
    assert_eq!(ends, [&end; 4]);
    let keys = member("cnf").map(|cnf| cnf.unwrap()["jkt"].clone());
    assert_eq!(keys, ["k-1", "k-2", "k-3", "k-3"].map(Value::from));
    let names: BTreeSet<&str> = text("sub").into_iter().collect();
    assert_eq!(names.len(), 4, "no two services know the user by the same name");
    // The billing service may get the domain of the address, but the orders service did not.
    assert!(member("email_domain").iter().all(Option::is_none));
    assert_eq!(member("roles"), [Some(&json!(["reader", "editor"])); 4]);

    let gateway = json!({"sub": "client:gateway-eu"});
    assert_eq!(orders["act"], gateway);
    assert_eq!(billing["act"], json!({"sub": "client:orders-api", "act": gateway}));
    let last = grant["act"]["sub"].as_str().unwrap();
    assert!(last.len() == 43 && grant["act"].get("act").is_none(), "names stay at home");
    assert_eq!(stock["act"]["sub"], "client:billing-eu");
    assert_eq!(stock["act"]["act"]["sub"].as_str().map(str::len), Some(43));

    let [first, second, border, abroad] = text("txn");
    assert!(first.len() == 22 && first == second && border.is_empty());
    assert!(abroad.len() == 22 && abroad != first, "another region has a chain of its own");
    assert_eq!(grant["exq_calls"], 2);
}

#[test]
fn pseudonym_is_independent_of_the_call_path() {
    let regions = Regions::new();
    let first = regions.first();
    let back = regions.chain(&[("orders-api", BILLING), ("billing-api", ORDERS)]).unwrap();
    assert_eq!(read(&first)["sub"], read(&back)["sub"]);
}

#[test]
fn opaque_and_wrapped_tokens_can_be_exchanged() {
    let regions = Regions::new();
    for (service, client) in [(MAIL, "mail-api"), (NOTES, "notes-api")] {
        let token = regions.chain(&[("orders-api", service), (client, BILLING)]).unwrap();
        let payload = read(&token);
        assert_eq!(payload["scope"], "invoices:read", "{service}");
        assert_eq!(payload["roles"], json!(["reader", "editor"]), "{service}");
        assert_eq!(payload["act"]["act"]["sub"], "client:orders-api", "{service}");
    }
}

#[test]
fn service_can_call_with_its_own_token() {
    let regions = Regions::new();
    let eu = &regions.eu;
    let mut ask = eu.world.ask(&person()).by_client("nightly").with_random_byte(eu.draw());
    ask.request.grant_type = GRANT_CLIENT_CREDENTIALS.to_owned();
    let own = eu.deliver(&ask.decide_by(GrantInput::Nothing).unwrap());
    let token = read(&eu.call("orders-api", &own, BILLING).unwrap());
    assert_eq!(token["sub"], "client:nightly");
    assert_eq!(token["scope"], "invoices:read");
    assert_eq!(token["act"], json!({"sub": "client:orders-api"}));
}

/// Whatever is revoked at home, no region accepts the tokens that follow from it.
#[test]
fn one_revocation_ends_the_rest_of_the_chain_in_every_region() {
    let regions = Regions::new();
    let issued = tokens(&regions);
    let by_index = |text: &str| {
        let status = regions.eu.find(text).unwrap().status();
        Target::Status(StatusTarget { list: status.list, index: status.index })
    };
    let client = |id: &str| Target::Client(ClientId::new(id).number());
    // A logout revokes one digest for each region.
    let digest = DigestKey::new(&[4; 32]);
    let named = |value| Subject { issuer: GLOBAL, tenant: None, value };
    let session = |reader| digest.session(region(reader), &named("s-1")).target();
    let user = |reader| digest.subject(region(reader), &named("ada")).target();
    // The number of tokens in `eu-central` that stay valid.
    let cases = [
        (vec![by_index(&issued[0])], 0),
        (vec![by_index(&issued[1])], 1),
        (vec![client("gateway-eu")], 0),
        (vec![client("orders-api")], 1),
        (vec![client("billing-api")], 2),
        (vec![session(1), session(2)], 0),
        (vec![user(1), user(2)], 0),
    ];
    for (targets, valid) in cases {
        let mut regions = Regions::new();
        // Random values are the same in each run, so these are the same tokens.
        let [orders, billing, _, stock] = tokens(&regions);
        targets.iter().for_each(|target| regions.revoke(*target, Mode::Cutoff));
        let is_valid = |region: &Region, text: &str| {
            let token = region.find(text).unwrap();
            !region.world.revocations.is_revoked(&token.revocable(), region.world.now)
        };
        let found = [&orders, &billing].map(|text| is_valid(&regions.eu, text));
        assert_eq!(found.into_iter().filter(|valid| *valid).count(), valid, "{targets:?}");
        assert!(!is_valid(&regions.us, &stock), "{targets:?}");
        let refused = regions.us.call("stock-api", &stock, PARCELS).unwrap_err();
        assert!(["login_revoked", "subject_token_revoked"].contains(&refused), "{targets:?}");
    }
}

#[test]
fn a_chain_ends_when_its_first_client_is_no_longer_registered() {
    let mut regions = Regions::new();
    let token = regions.chain(&[("orders-api", NOTES)]).unwrap();
    let judged = |region: &Region| {
        let world = &region.world;
        let found = region.find(&token).map(|token| CompactToken::new(&token));
        let caller = world.client("notes-api");
        let answer =
            introspect(&world.policy, &caller, found.as_ref(), &world.revocations, world.now);
        (answer.is_active(), region.call("notes-api", &token, BILLING).err())
    };
    assert_eq!(judged(&regions.eu), (true, None));
    let gateway = ClientId::new("gateway-eu");
    let policy = &mut regions.eu.world.policy;
    assert!(policy.clients.remove(&gateway).is_some());
    assert!(policy.client_numbers.remove(&gateway.number()));
    assert_eq!(judged(&regions.eu), (false, Some("subject_token_revoked")));
}

/// The subject is stored in the region that stands in.
#[test]
fn services_at_a_stand_in_exchange_its_tokens() {
    let mut regions = Regions::new();
    let policy = regions.eu.world.policy.clone();
    regions.eu.world.policy = policy.served_by(&regions.us.world.policy);
    let token = read(&regions.chain(&[("orders-api", BILLING)]).unwrap());
    assert_eq!(token["exq_home"], "eu-central");
}

/// The test's two sides share one database, so only the owner of the key tells them apart.
#[test]
fn a_chain_does_not_continue_at_the_other_side_of_a_failover() {
    let mut regions = Regions::new();
    let first = regions.first();
    let of_home = Arc::new(regions.eu.find(&first).unwrap());
    let policy = regions.eu.world.policy.clone();
    regions.eu.world.policy = policy.served_by(&regions.us.world.policy);
    let refusal = regions.eu.refusal("orders-api", &first, |ask| {
        ask.received = Some(RegionalSubject::Own(Some(of_home)));
    });
    assert_eq!(refusal, "subject_token_elsewhere");
}

#[test]
fn a_call_to_another_region_waits_for_the_home_region() {
    let mut regions = Regions::new();
    let policy = regions.eu.world.policy.clone();
    regions.eu.world.policy = policy.served_by(&regions.us.world.policy);
    let token = regions.chain(&[("orders-api", BILLING)]).unwrap();
    let refused = regions.eu.call("billing-api", &token, &regions.us.world.policy.issuer);
    assert_eq!(refused, Err("home_region_needed"));
}

#[test]
fn record_names_parent_token_and_chain() {
    let regions = Regions::new();
    let first = regions.first();
    let token = regions.eu.call("orders-api", &first, BILLING).unwrap();
    let recorded = |client, token: &str, to| {
        let issued = regions.eu.decide(&regions.eu.ask(client, token).to(&[to], &[])).unwrap();
        let record =
            authorization_record(&regions.eu.world.policy, &issued.token.client, &issued, "r-1");
        let personal = record.personal_to_json().unwrap().unwrap();
        let parts = [record.to_json().unwrap(), personal];
        parts.map(|part| serde_json::from_slice::<Value>(&part).unwrap())
    };
    let [public, personal] = recorded("orders-api", &first, BILLING);
    assert_eq!(public["parent_token_id"], read(&first)["jti"]);
    assert_eq!(public["txn"], read(&first)["txn"]);
    assert!(public.get("parent_sha256").is_none() && public.get("border").is_none());
    assert_eq!((&personal["issuer"], &personal["subject"]), (&json!(GLOBAL), &json!("ada")));
    // A border grant does not contain the chain, but its record does.
    let [public, later] = recorded("billing-api", &token, US_ISSUER);
    // An erasure covers the whole chain by the time of its first token, which is later than `iat`.
    let issued = json!(regions.eu.world.now);
    assert_eq!([&personal["began"], &later["began"]], [&issued; 2]);
    assert_eq!(public["txn"], read(&first)["txn"]);
    assert_eq!(public["border"]["to"], "us-east");
}

/// What `exequatur config try --via` and the cases of `exequatur config test` show.
#[test]
fn rehearsal_of_a_call_matches_the_decision() {
    let regions = Regions::new();
    let policy = &regions.eu.world.policy;
    let client = |id: &str| &policy.clients[&ClientId::new(id)];
    let mut request = regions.eu.world.ask(&person()).request;
    request.resource = vec![BILLING.to_owned()];
    let rehearsed = |via: &[&str]| {
        let via: Vec<_> = via.iter().map(|id| client(id)).collect();
        let pairwise = PairwiseKey::new(&[3; 32]);
        let subject = UnverifiedJws::parse(&signed(&person()));
        let now = regions.eu.world.now;
        let facts = RehearsalFacts {
            now,
            subject,
            keys: None,
            pairwise: &pairwise,
            algorithm: Algorithm::Es256,
            network: None,
            via: &via,
        };
        let outcome = rehearse(policy, client("gateway-eu"), &request, facts).outcome;
        outcome.map_err(|refusal| refusal.id.as_str())
    };
    let token = rehearsed(&["orders-api"]).unwrap();
    let issued = read(&regions.chain(&[("orders-api", BILLING)]).unwrap());
    assert_eq!((&issued["sub"], &issued["scope"]), (&json!(token.subject), &json!(token.scope)));
    assert_eq!(Some(&issued["act"]), token.actor.as_ref());
    assert_eq!(token.issuer, ISSUER);
    assert_eq!(rehearsed(&[]).unwrap_err(), "target_unknown");
    assert_eq!(rehearsed(&["billing-api"]).unwrap_err(), "requester_not_allowed");
}
