//! Tests that a person crosses one border only: from `eu-central` to `us-east` or to
//! `ap-southeast`, and never from one of these to the other.

use exequatur_core::{
    fixed::List,
    oauth::{GRANT_JWT_BEARER, GRANT_TOKEN_EXCHANGE, TokenType},
    refusal::Refusal,
    time::UnixTime,
};
use exequatur_exchange::{
    authorization::Authorization, decision::GrantInput, grants::RegionalSubject,
    request::ExchangeRequest,
};
use exequatur_ledger::{
    KeyPurpose,
    trailer::{ANCESTORS_MAX, Ancestor, ClientReference, RuleReference, Trailer},
};
use exequatur_verify::{
    jose::UnverifiedJws,
    status_list::{ListId, StatusReference},
};
use serde_json::{Value, json};

use super::{
    borders::{BORDER, US, home, payload, person, refused, show},
    ledger::{self, region},
    world::{ISSUER, US_ISSUER, World, sealed_again, signed_as_issued, signed_by},
};

const AP_ISSUER: &str = "https://ap-southeast.id.example";
const FEDERATION: &str = include_str!("../../../../region-configs/federation.json");
/// The rule by which the users of `us-east` go to `ap-southeast`.
const US_TO_AP: &str = r#"
[[border]]
id          = "us-ap"
to          = "ap-southeast"
clients     = { support = "support" }
purposes    = ["support"]
legal_basis = { code = "contract" }
scopes      = ["orders:read"]
limits      = { ttl = "90s", expires = 2027-06-30 }
owner       = "privacy-office"
"#;

/// Three regions and their ledger. Both other regions accept the users of `eu-central`.
struct Regions {
    eu: World,
    us: World,
    ap: World,
    ledger: ledger::World,
}

impl Regions {
    /// Creates the regions. `eu-central` has one border, which leads to `destination`.
    fn new(destination: &str) -> Self {
        let mut ledger = ledger::World::new(3, 1);
        ledger.activate(1, ISSUER, KeyPurpose::BorderGrant);
        let us = US.replacen("[\"jwt-bearer\"]", "[\"jwt-bearer\", \"token-exchange\"]", 1);
        let ap = US
            .replace("us-east", "ap-southeast")
            .replace("\"US\"", "\"SG\"")
            .replace("[\"us\"]", "[\"apac\"]");
        let eu = home(&BORDER.replace("us-east", destination));
        let [eu, us, ap] = [(1, eu), (2, us + US_TO_AP), (3, ap)].map(|(number, file)| {
            let mut world = World::from_files(&file, FEDERATION);
            show(&ledger, number, &mut world);
            world.now = UnixTime::from_seconds(ledger::NOW);
            world
        });
        Self { eu, us, ap, ledger }
    }

    /// Returns the border grant that the home region issues to Ada.
    fn grant(&self, audience: &str) -> Authorization {
        self.eu.ask(&person()).to(&[], &[audience]).decide().unwrap()
    }

    /// Sends a border grant to `us-east` as the subject token of an exchange.
    fn exchange(&self, grant: &str, audience: &str) -> Result<Authorization, Refusal> {
        let mut ask = self.us.ask_with(grant).by_client("support");
        ask.request = ExchangeRequest {
            grant_type: GRANT_TOKEN_EXCHANGE.to_owned(),
            subject_token_type: TokenType::Jwt.urn().to_owned(),
            audience: vec![audience.to_owned()],
            ..ExchangeRequest::default()
        };
        let client = self.us.client("support");
        ask.received =
            RegionalSubject::classify(&self.us.policy, client.client(), grant, &ask.subject);
        ask.decide()
    }

    fn redeem(&self, world: &World, grant: &str) -> Result<Authorization, Refusal> {
        let mut ask = world.ask_with(grant).by_client("support").with_random_byte(30);
        ask.request = ExchangeRequest {
            grant_type: GRANT_JWT_BEARER.to_owned(),
            ..ExchangeRequest::default()
        };
        let assertion = UnverifiedJws::parse(grant);
        ask.decide_by(GrantInput::Grant { assertion, keys: None, ledger: &self.ledger.ledger })
    }

    /// Redeems a grant at `us-east` with another trailer for that region. Returns the refusal.
    fn redeem_with_trailer(&self, grant: &Authorization, trailer: Trailer) -> &'static str {
        let claims = Value::Object(payload(grant));
        let claims =
            sealed_again(&self.eu.policy, &claims, &grant.trailer, &[(region(2), trailer)]);
        let grant = signed_by(ISSUER, &json!({"typ": "authorization-grant+jwt"}), &claims);
        refused(self.redeem(&self.us, &grant))
    }
}

#[test]
fn a_border_grant_is_not_exchanged() {
    let regions = Regions::new("us-east");
    let grant = signed_as_issued(&regions.grant(US_ISSUER));
    for (audience, refusal) in [
        (AP_ISSUER, "second_border"),
        (ISSUER, "second_border"),
        ("https://api.us.example/tickets", "subject_token_kind"),
    ] {
        assert_eq!(refused(regions.exchange(&grant, audience)), refusal, "{audience}");
    }
    assert_eq!(refused(regions.redeem(&regions.ap, &grant)), "grant_unacceptable");
    assert_eq!(refused(regions.redeem(&regions.us, &grant)), "");
}

/// This is the remedy of `second_border`.
#[test]
fn the_home_region_grants_for_the_third_region_directly() {
    let regions = Regions::new("ap-southeast");
    let grant = signed_as_issued(&regions.grant(AP_ISSUER));
    assert_eq!(payload(&regions.redeem(&regions.ap, &grant).unwrap())["iss"], AP_ISSUER);
}

#[test]
fn a_grant_with_the_home_rule_or_client_of_another_region_is_refused() {
    let regions = Regions::new("us-east");
    let grant = regions.grant(US_ISSUER);
    let honest = || grant.trailer.clone();
    assert_eq!(regions.redeem_with_trailer(&grant, honest()), "");
    for forged in [
        Trailer { home: None, ..honest() },
        Trailer { home: Some(region(3)), ..honest() },
        Trailer { rule: None, ..honest() },
        Trailer { rule: Some(RuleReference { region: region(3), number: 1 }), ..honest() },
        Trailer { client: ClientReference::default(), ..honest() },
        Trailer { client: ClientReference { region: Some(region(3)), number: 1 }, ..honest() },
    ] {
        assert_eq!(regions.redeem_with_trailer(&grant, forged), "grant_unacceptable");
    }
}

/// The access token names the grant itself too.
#[test]
fn a_grant_is_refused_if_its_access_token_could_not_name_all_ancestors() {
    let regions = Regions::new("us-east");
    let grant = regions.grant(US_ISSUER);
    let redeem = |count: usize| {
        let ancestor = |index| Ancestor {
            region: region(1),
            status: StatusReference { list: ListId::new(9), index },
            client: grant.trailer.client,
        };
        let ancestors = List::new((1..).map(ancestor).take(count).collect()).unwrap();
        regions.redeem_with_trailer(&grant, Trailer { ancestors, ..grant.trailer.clone() })
    };
    assert_eq!((redeem(ANCESTORS_MAX - 1), redeem(ANCESTORS_MAX)), ("", "chain_too_long"));
}
