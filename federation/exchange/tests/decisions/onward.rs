//! Tests crossings to a third region: a person whose home region is `eu-central` uses a service in
//! `ap-southeast` by way of `us-east`. Three policies must agree, and each region can revoke the
//! result.

use exequatur_core::{
    fixed::List,
    oauth::{GRANT_JWT_BEARER, GRANT_TOKEN_EXCHANGE, TokenType},
    refusal::Refusal,
    time::UnixTime,
};
use exequatur_exchange::{
    decision::{Authorization, ExchangeRequest, GrantInput, Origin},
    revocation::Revocable,
    seal::{
        ANCESTORS_MAX, Ancestor, ClientReference, DigestKey, RuleReference, TokenName, Trailer,
    },
    token::RegionalToken,
};
use exequatur_ledger::{KeyPurpose, Mode, Outcome, StatusTarget, Target};
use exequatur_policy::subject::Subject;
use exequatur_verify::{
    jose::UnverifiedJws,
    status_list::{ListId, StatusReference},
};
use serde_json::{Value, json};

use super::{
    borders::{TRANSFER, US, home, payload, person, refused, show},
    ledger::{self, region, revoke},
    sealed::numbered_federation,
    world::{GLOBAL, ISSUER, US_ISSUER, World, jwks, seal_keys, signed_as_issued, signed_by, with},
};

const AP_ISSUER: &str = "https://ap-southeast.id.example";
const AP_REGION: &str = r#"
[[region]]
name         = "ap-southeast"
number       = 3
jurisdiction = "SG"
issuer       = "https://ap-southeast.id.example"
"#;
/// The rules of `us-east` for subjects that continue to a third region. The client is the same in
/// both regions.
const FURTHER: &str = r#"
[[claim]]
from   = "/realm_access/roles"
class  = "entitlement"
action = { map = { reader = "reader" } }
to     = "roles"

[[transfer]]
id          = "us-ap"
to          = "ap-southeast"
clients     = { support = "support" }
purposes    = ["support"]
legal_basis = { code = "contract" }
claims      = ["roles"]
scopes      = ["orders:read"]
limits      = { ttl = "90s", expires = 2027-06-30 }
owner       = "privacy-office"
"#;
const FROM_US: &str = r#"
[[import]]
from     = "us-east"
purposes = ["support"]
claims   = ["roles", "email_domain"]
scopes   = ["orders:read"]
"#;
const ONWARD: &str = "onward = [\"ap-southeast\"]\n";

/// Returns the transfer rule of the home region, and the files of the other two regions.
fn policies() -> [String; 3] {
    let transfer = TRANSFER.replace("[\"roles\"]", "[\"roles\", \"email_domain\"]");
    let imported = "claims   = [\"roles\", \"email_domain\"]\n";
    let client = "id        = \"support\"\n";
    let us = US
        .replacen(imported, &format!("{imported}{ONWARD}"), 1)
        .replacen(client, &format!("{client}transfers = [\"us-ap\"]\n"), 1)
        .replacen("[\"jwt-bearer\"]", "[\"jwt-bearer\", \"token-exchange\"]", 1);
    let ap = US.replace("us-east", "ap-southeast").replace("\"US\"", "\"SG\"");
    [transfer + ONWARD, us + FURTHER, ap + FROM_US]
}

/// Three regions that decide, and their ledger.
struct Regions {
    eu: World,
    us: World,
    ap: World,
    ledger: ledger::World,
}

impl Regions {
    fn new() -> Self {
        Self::with(policies())
    }

    fn with([transfer, us, ap]: [String; 3]) -> Self {
        let federation = numbered_federation() + AP_REGION;
        let mut ledger = ledger::World::new(3, 1);
        ledger.activate(1, ISSUER, KeyPurpose::BorderGrant);
        ledger.activate(2, US_ISSUER, KeyPurpose::BorderGrant);
        let of = |region: &str| World::of(region, &federation);
        let mut regions = Self { eu: of(&home(&transfer)), us: of(&us), ap: of(&ap), ledger };
        regions.look();
        regions
    }

    /// Updates all regions' views of the ledger.
    fn look(&mut self) {
        for (number, world) in (1..).zip([&mut self.eu, &mut self.us, &mut self.ap]) {
            show(&self.ledger, number, world);
            world.now = UnixTime::from_seconds(ledger::NOW);
        }
    }

    fn agree(&mut self, number: u16, target: Target) {
        let command = revoke(number, target, Mode::Cutoff, ledger::NOW + 3_600);
        assert_eq!(self.ledger.propose(number, command), Outcome::Applied);
        self.look();
    }

    /// Returns Ada's border grant for `us-east`.
    fn first(&self) -> Authorization {
        self.eu.ask(&person()).to(&[], &[US_ISSUER]).decide().unwrap()
    }

    /// Asks `us-east` for a border grant to the third region.
    fn go_on(
        &self,
        grant: &str,
        change: impl FnOnce(&mut ExchangeRequest),
    ) -> Result<Authorization, Refusal> {
        let mut ask = self.us.ask_with(grant).by_client("support").drawing(20);
        ask.request = ExchangeRequest {
            grant_type: GRANT_TOKEN_EXCHANGE.to_owned(),
            subject_token_type: TokenType::Jwt.urn().to_owned(),
            audience: vec![AP_ISSUER.to_owned()],
            ..ExchangeRequest::default()
        };
        change(&mut ask.request);
        ask.decide_by(self.grant_input(grant))
    }

    fn arrive(&self, grant: &str) -> Result<Authorization, Refusal> {
        let mut ask = self.ap.ask_with(grant).by_client("support").drawing(30);
        ask.request = ExchangeRequest {
            grant_type: GRANT_JWT_BEARER.to_owned(),
            ..ExchangeRequest::default()
        };
        ask.decide_by(self.grant_input(grant))
    }

    fn grant_input(&self, grant: &str) -> GrantInput<'_> {
        let assertion = UnverifiedJws::parse(grant);
        GrantInput::Grant { assertion, keys: None, ledger: &self.ledger.ledger }
    }

    /// Returns the two border grants and the access token that are issued for Ada.
    fn way(&self) -> [Authorization; 3] {
        let first = self.first();
        let second = self.go_on(&signed_as_issued(&first), |_| ()).unwrap();
        let last = self.arrive(&signed_as_issued(&second)).unwrap();
        [first, second, last]
    }

    /// Returns whether the token is revoked in the last region.
    fn is_over(&self, token: &Authorization) -> bool {
        let jws = UnverifiedJws::parse(&signed_as_issued(token)).unwrap();
        let token = RegionalToken::verify(&jws, &jwks(&[AP_ISSUER]), AP_ISSUER).unwrap();
        let token = token.open(&seal_keys(&self.ap.policy));
        self.ap.revocations.is_revoked(&token.revocable(), self.ap.now)
    }
}

#[test]
fn a_person_goes_on_with_what_each_policy_on_the_way_lets_through() {
    let regions = Regions::new();
    let [first, second, last] = regions.way();
    assert_eq!(second.types(), (Some(TokenType::Jwt.urn()), "N_A"));
    let (first, grant, token) = (payload(&first), payload(&second), payload(&last));
    assert_eq!(first["exq_onward"], json!(["ap-southeast"]));
    assert_eq!((&grant["iss"], &grant["aud"]), (&json!(US_ISSUER), &json!(AP_ISSUER)));
    assert_eq!((&grant["client_id"], &grant["exp"]), (&json!("support"), &json!(ledger::NOW + 60)));
    assert_eq!(grant["exq_until"], json!(ledger::NOW + 90));
    assert_eq!(grant["authorization_details"], first["authorization_details"], "as home has said");
    assert!(!grant.contains_key("exq_onward") && !grant.contains_key("email_domain"));
    assert_eq!((&token["iss"], &token["exp"]), (&json!(AP_ISSUER), &json!(ledger::NOW + 90)));
    assert_eq!(
        (&token["roles"], &token["scope"]),
        (&json!(["reader", "editor"]), &json!("orders:read"))
    );
    assert!(!token.contains_key("email_domain") && !token.contains_key("exq_origin"));
    let names = [&first["sub"], &grant["sub"], &token["sub"]];
    assert!(names[0] != names[1] && names[1] != names[2] && names[0] != names[2]);
    let Origin::Grant(redeemed) = &second.origin else { panic!("{:?}", second.origin) };
    let (rule, to) = redeemed.transfer.as_ref().unwrap();
    assert_eq!((rule.as_str(), to.as_str()), ("us-ap", "ap-southeast"));
}

#[test]
fn an_onward_transfer_requires_rules_of_home_and_the_intermediate_region() {
    let asked = |policy: usize, from: &str, to: &str| {
        let mut policies = policies();
        assert!(policies[policy].contains(from), "{from}");
        policies[policy] = policies[policy].replace(from, to);
        let regions = Regions::with(policies);
        refused(regions.go_on(&signed_as_issued(&regions.first()), |_| ()))
    };
    assert_eq!(asked(0, ONWARD, ONWARD), "");
    for policy in [0, 1] {
        assert_eq!(asked(policy, ONWARD, ""), "onward_not_allowed");
    }
    let purposes = |purpose: &str| format!("purposes    = [\"{purpose}\"]");
    assert_eq!(asked(1, &purposes("support"), &purposes("billing")), "purpose_not_allowed");
    assert_eq!(asked(1, "transfers = [\"us-ap\"]\n", ""), "transfer_not_allowed");
}

#[test]
fn an_import_excludes_subjects_that_only_passed_through_the_region() {
    let mut policies = policies();
    policies[2] = policies[2].replace(FROM_US, "").replace("\"eu-central\"", "\"us-east\"");
    let regions = Regions::with(policies);
    let second = regions.go_on(&signed_as_issued(&regions.first()), |_| ()).unwrap();
    assert_eq!(refused(regions.arrive(&signed_as_issued(&second))), "import_not_allowed");
}

#[test]
fn a_grant_is_exchanged_for_one_and_for_nothing_else() {
    let regions = Regions::new();
    let grant = signed_as_issued(&regions.first());
    let asked = |change: fn(&mut ExchangeRequest)| refused(regions.go_on(&grant, change));
    assert_eq!(
        asked(|request| request.subject_token_type = TokenType::AccessToken.urn().to_owned()),
        "subject_token_type_unsupported"
    );
    assert_eq!(
        asked(|request| request.actor_token_type = Some(TokenType::Jwt.urn().to_owned())),
        "actor_token_type_unsupported"
    );
    assert_eq!(
        asked(|request| request.audience = vec![ISSUER.to_owned()]),
        "transfer_not_allowed",
        "home is no third region"
    );
    // The exchange uses up the grant.
    let second = regions.go_on(&grant, |_| ()).unwrap();
    assert_eq!(second.replays.len(), 1);
    assert_eq!(second.replays, regions.go_on(&grant, |_| ()).unwrap().replays);
}

/// The home region's statement travels with the grant. An intermediate region cannot alter or
/// replace it.
#[test]
fn what_home_says_is_home_s_alone() {
    let regions = Regions::new();
    let [_, second, _] = regions.way();
    let claims = Value::Object(payload(&second));
    let sent = |change: &Value| {
        let typ = json!({"typ": "authorization-grant+jwt"});
        refused(regions.arrive(&signed_by(US_ISSUER, &typ, &with(&claims, change))))
    };
    assert_eq!(sent(&json!({})), "");
    let origin = &claims["exq_origin"];
    for (name, value) in [
        ("iss", json!(AP_ISSUER)),
        ("iss", json!(GLOBAL)),
        ("iss", json!(US_ISSUER)),
        ("jti", json!("another")),
        ("exq", json!([])),
        ("exq", claims["exq"].clone()),
        ("exq", Value::Null),
    ] {
        let changed = with(origin, &json!({ name: value }));
        let refused = sent(&json!({ "exq_origin": changed }));
        assert!(
            ["grant_unacceptable", "import_not_allowed"].contains(&refused),
            "{changed}: {refused}"
        );
    }
    assert_eq!(sent(&json!({"exq_origin": 1})), "grant_unacceptable");
}

/// A trailer from the intermediate region is accepted only in the form that an honest region seals.
#[test]
fn a_trailer_that_no_honest_region_seals_is_refused() {
    let regions = Regions::new();
    let [first, second, _] = regions.way();
    let claims = Value::Object(payload(&second));
    let keys = seal_keys(&regions.us.policy);
    let number = regions.us.client("support").client().id.number();
    let client = ClientReference { region: Some(region(2)), number };
    let grant =
        Ancestor { region: region(1), status: first.token.status, client: first.trailer.client };
    // The first grant, and as many earlier tokens of `us-east` as this.
    let after = |count: usize| {
        let earlier = |index| Ancestor {
            region: region(2),
            status: StatusReference { list: ListId::new(9), index },
            client,
        };
        let earlier = (1..).map(earlier).take(count);
        List::new(std::iter::once(grant).chain(earlier).collect()).unwrap()
    };
    let honest = Trailer {
        position: second.trailer.position,
        client,
        rule: Some(RuleReference { region: region(2), number: 1 }),
        ancestors: after(0),
        ..Trailer::default()
    };
    let sent = |trailer: Trailer| {
        let id = claims["jti"].as_str().unwrap();
        let token = TokenName { issuer: US_ISSUER, id };
        let others = [(region(3), trailer)].into();
        let sealed = keys.seal(token, &Trailer::default(), &others).unwrap();
        let typ = json!({"typ": "authorization-grant+jwt"});
        let grant = signed_by(US_ISSUER, &typ, &with(&claims, &json!({ "exq": sealed })));
        refused(regions.arrive(&grant))
    };
    assert_eq!(sent(honest.clone()), "");
    // The access token names the second grant too.
    assert_eq!(sent(Trailer { ancestors: after(ANCESTORS_MAX - 2), ..honest.clone() }), "");
    let full = Trailer { ancestors: after(ANCESTORS_MAX - 1), ..honest.clone() };
    assert_eq!(sent(full), "chain_too_long");
    let hidden = List::new(vec![Ancestor { client, ..grant }]).unwrap();
    for wrong in [
        Trailer { rule: None, ..honest.clone() },
        Trailer { client: ClientReference::default(), ..honest.clone() },
        Trailer {
            client: ClientReference { region: Some(region(1)), number },
            rule: Some(RuleReference { region: region(1), number: 1 }),
            ..honest.clone()
        },
        Trailer { ancestors: hidden, ..honest.clone() },
        Trailer { ancestors: List::empty(), ..honest },
    ] {
        assert_eq!(sent(wrong), "grant_unacceptable");
    }
}

/// The next region must have room for the grant itself.
#[test]
fn a_grant_is_refused_if_its_access_token_could_not_name_all_ancestors() {
    let regions = Regions::new();
    let first = regions.first();
    let claims = Value::Object(payload(&first));
    let keys = seal_keys(&regions.eu.policy);
    let asked = |count: u32| {
        let earlier = |index| Ancestor {
            region: region(1),
            status: StatusReference { list: ListId::new(9), index },
            client: first.trailer.client,
        };
        let ancestors = List::new((0..count).map(earlier).collect()).unwrap();
        let others = [2, 3].map(|reader| {
            (region(reader), Trailer { ancestors: ancestors.clone(), ..first.trailer.clone() })
        });
        let token = TokenName { issuer: ISSUER, id: claims["jti"].as_str().unwrap() };
        let sealed = keys.seal(token, &first.trailer, &others.into()).unwrap();
        let typ = json!({"typ": "authorization-grant+jwt"});
        let grant = signed_by(ISSUER, &typ, &with(&claims, &json!({ "exq": sealed })));
        refused(regions.go_on(&grant, |_| ()))
    };
    assert_eq!((asked(4), asked(5)), ("", "chain_too_long"));
}

/// The intermediate region cannot use older data of the home region to avoid a logout.
#[test]
fn an_old_word_of_home_does_not_outlive_a_logout() {
    let mut regions = Regions::new();
    let old = payload(&regions.way()[1])["exq_origin"].clone();
    let ada = Subject { issuer: GLOBAL, tenant: None, value: "ada" };
    regions.agree(1, DigestKey::new(&[4; 32]).subject(region(3), &ada).target());
    let eve = with(&person(), &json!({"sub": "eve", "sid": "s-2"}));
    let first = regions.eu.ask(&eve).to(&[], &[US_ISSUER]).decide().unwrap();
    let second = regions.go_on(&signed_as_issued(&first), |_| ()).unwrap();
    assert_eq!(refused(regions.arrive(&signed_as_issued(&second))), "");
    let forged = with(&Value::Object(payload(&second)), &json!({ "exq_origin": old }));
    let forged = signed_by(US_ISSUER, &json!({"typ": "authorization-grant+jwt"}), &forged);
    assert_eq!(refused(regions.arrive(&forged)), "grant_unacceptable");
}

/// Each region can revoke its own part of the way, which also revokes everything derived from it.
#[test]
fn what_any_region_on_the_way_revokes_ends_the_token_in_the_last() {
    let of = |value| Subject { issuer: GLOBAL, tenant: None, value };
    let (digest, abroad) = (DigestKey::new(&[4; 32]), region(3));
    let regions = Regions::new();
    let [first, second, _] = regions.way();
    let by_index = |token: &Authorization| {
        let status = token.token.status;
        Target::Status(StatusTarget { list: status.list, index: status.index })
    };
    let number =
        |world: &World, client: &str| Target::Client(world.client(client).client().id.number());
    let rule = |world: &World, id: &str| Target::TransferRule(world.policy.transfers[id].number());
    let targets = [
        (1, digest.subject(abroad, &of("ada")).target()),
        (1, digest.session(abroad, &of("s-1")).target()),
        (1, number(&regions.eu, "gateway-eu")),
        (1, rule(&regions.eu, "eu-us-support")),
        (1, by_index(&first)),
        (2, number(&regions.us, "support")),
        (2, rule(&regions.us, "us-ap")),
        (2, by_index(&second)),
        (3, number(&regions.ap, "support")),
    ];
    for (owner, target) in targets {
        let mut regions = Regions::new();
        let [_, second, last] = regions.way();
        assert!(!regions.is_over(&last), "{target:?}");
        regions.agree(owner, target);
        assert!(regions.is_over(&last), "{target:?} of region {owner}");
        let grant = signed_as_issued(&second);
        let trailer = Revocable::of_trailer(second.token.status, &second.trailer);
        let ends_there =
            owner == 3 || (owner == 1 && matches!(target, Target::Subject(_) | Target::Session(_)));
        assert_eq!(
            regions.us.revocations.is_revoked(&trailer, regions.us.now),
            !ends_there,
            "{target:?}"
        );
        let arrived = refused(regions.arrive(&grant));
        let expected = if owner == 3 { "" } else { "grant_unacceptable" };
        assert_eq!(arrived, expected, "{target:?} of region {owner}");
    }
}
