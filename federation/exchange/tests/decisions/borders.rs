//! Tests border crossings: a person whose home region is `eu-central` uses a service in `us-east`.
//! Both regions decide by their own policies and share a real ledger.

use std::sync::Arc;

use exequatur_core::{
    oauth::GRANT_JWT_BEARER,
    refusal::{self, Hint, Refusal},
    time::{Moment, UnixTime},
};
use exequatur_exchange::{
    authorization::Authorization,
    binding::{Confirmation, ProvedKey},
    decision::GrantInput,
    foreign::ForeignToken,
    introspection::judge_view,
    record::authorization_record,
    request::ExchangeRequest,
    revocation::{RevocationMode, RevocationTarget, RevokedParty, order},
    seal::DigestKey,
    single_use::Replay,
    token::{CompactToken, RegionalToken},
};
use exequatur_fixtures::region::RegionFiles;
use exequatur_ledger::{
    BlockId, Command, KeyPurpose, LedgerPosition, Mode, Outcome, RevokeRegion, StatusTarget,
    Target,
    freshness::{Freshness, ViewCompleteness, ViewFacts},
    revocation::RevocationView,
};
use exequatur_policy::{agreement::Terms, client::ClientId, subject::Subject};
use exequatur_verify::jose::{KeyId, UnverifiedJws};
use serde_json::{Map, Value, json};

use super::{
    ledger::{self, region, revoke},
    world::{
        FEDERATION, GLOBAL, ISSUER, PARTNER, REGION, TestRequest, US_ISSUER, World, ada, batch,
        jwks, read, seal_keys, sealed_again, signed_as_issued, signed_by, with,
    },
};

const TICKETS: &str = "https://api.us.example/tickets";
pub(super) const BORDER: &str = r#"
[[border]]
id          = "eu-us-support"
to          = "us-east"
clients     = { gateway-eu = "support" }
purposes    = ["support"]
legal_basis = { code = "standard-clauses", note = "register entry 17" }
claims      = ["roles"]
scopes      = ["orders:read"]
limits      = { ttl = "120s", expires = 2027-06-30 }
owner       = "privacy-office"
"#;
pub(super) const US: &str = r#"
[region]
name         = "us-east"
jurisdiction = "US"
issuer       = "https://us-east.id.example"

[listen]
plain_http = true

[keys]
store = "software"
software = { file = "keys", passphrase_file = "passphrase" }

[store]
url = "sqlite:region.db"

[[provider]]
name   = "global"
preset = "keycloak"
issuer = "https://login.example.com/realms/global"
audience    = ["https://exequatur.example", "gateway"]
home_region = { from = "/home_region", values = ["us"], services = "here" }
acr    = { order = ["urn:example:pwd", "urn:example:mfa"] }

[[inbound_border]]
from     = "eu-central"
purposes = ["support"]
claims   = ["roles", "email_domain"]
scopes   = ["orders:read"]

[[resource]]
id            = "https://api.us.example/tickets"
scopes        = ["orders:read", "tickets:write"]
claims        = ["roles"]
introspect_as = ["tickets"]

[[client]]
id        = "support"
auth      = { secret_sha256 = ["SECRET_HASH"] }
grants    = ["jwt-bearer"]
resources = ["https://api.us.example/tickets"]

[[client]]
id        = "other"
auth      = { secret_sha256 = ["SECRET_HASH"] }
grants    = ["jwt-bearer"]
resources = ["https://api.us.example/tickets"]

[[client]]
id     = "tickets"
auth   = { secret_sha256 = ["SECRET_HASH"] }
grants = []
"#;

/// Two regions that decide, and a ledger of three regions.
struct Regions {
    eu: World,
    us: World,
    ledger: ledger::World,
}

impl Regions {
    fn new() -> Self {
        Self::with(BORDER, US)
    }

    fn with(border: &str, us: &str) -> Self {
        let eu = home(border);
        let federation = FEDERATION.to_owned();
        let mut ledger = ledger::World::new(3, 1);
        ledger.activate(1, ISSUER, KeyPurpose::BorderGrant);
        let mut eu = World::from_files(&eu, &federation);
        let mut us = World::from_files(us, &federation);
        eu.now = UnixTime::from_seconds(ledger::NOW);
        us.now = UnixTime::from_seconds(ledger::NOW);
        let mut regions = Self { eu, us, ledger };
        regions.poll();
        regions
    }

    /// Returns the regions after `us-east` has approved some borders, while `eu-central` acts by others.
    fn deviating(approved: &str, actual: &str, us: &str) -> Self {
        let mut regions = Self::with(actual, us);
        let offered = RegionFiles::new(&home(approved), FEDERATION).compile();
        let terms = Terms::from_config(&offered, &regions.us.policy.region);
        terms.restrict_inbound_border(&mut regions.us.policy, &offered.policy.region);
        regions
    }

    /// Updates both regions' views of the ledger.
    fn poll(&mut self) {
        for (number, world) in (1..).zip([&mut self.eu, &mut self.us]) {
            show(&self.ledger, number, world);
        }
    }

    fn agree(&mut self, number: u16, target: Target, mode: Mode) {
        let command = revoke(number, target, mode, ledger::NOW + 3_600);
        assert_eq!(self.ledger.propose(number, command), Outcome::Applied);
        self.poll();
    }

    /// Returns the request of Ada's gateway for a border grant to `us-east`.
    fn ask(&self) -> TestRequest<'_> {
        self.ask_for(&person())
    }

    fn ask_for(&self, claims: &Value) -> TestRequest<'_> {
        self.eu.ask(claims).to(&[], &[US_ISSUER])
    }

    fn grant(&self) -> String {
        signed_as_issued(&self.ask().decide().unwrap())
    }

    fn redeem(&self, grant: &str) -> Result<Authorization, Refusal> {
        self.redeem_as("support", grant, |_| ())
    }

    fn redeem_as(
        &self,
        client: &str,
        grant: &str,
        change: impl FnOnce(&mut TestRequest<'_>),
    ) -> Result<Authorization, Refusal> {
        let mut ask = self.us.ask_with(grant).by_client(client);
        ask.request = ExchangeRequest {
            grant_type: GRANT_JWT_BEARER.to_owned(),
            ..ExchangeRequest::default()
        };
        change(&mut ask);
        let assertion = UnverifiedJws::parse(grant);
        ask.decide_by(GrantInput::Grant { assertion, keys: None, ledger: &self.ledger.ledger })
    }

    /// Returns the token that `us-east` issues for Ada, as the region reads it.
    fn token(&self) -> RegionalToken {
        let text = signed_as_issued(&self.redeem(&self.grant()).unwrap());
        let jws = UnverifiedJws::parse(&text).unwrap();
        let token = RegionalToken::verify(&jws, &jwks(&[US_ISSUER]), US_ISSUER).unwrap();
        token.open(&seal_keys(&self.us.policy))
    }
}

/// Returns the file of `eu-central` with a border that its gateway may use.
pub(super) fn home(border: &str) -> String {
    format!("{REGION}{border}")
}

/// Updates a region's view of the ledger.
pub(super) fn show(ledger: &ledger::World, number: u16, world: &mut World) {
    let none = Arc::default;
    world.revocations = RevocationView::combine(region(number), &ledger.ledger, none(), none());
    world.position = LedgerPosition { epoch: ledger::LEDGER.epoch, index: ledger.index - 1 };
}

/// Returns the claims of Ada, who logged in 31 s ago.
pub(super) fn person() -> Value {
    let now = ledger::NOW;
    with(&ada(), &json!({"iat": now - 10, "exp": now + 3_500, "auth_time": now - 31, "sid": "s-1"}))
}

pub(super) fn payload(authorization: &Authorization) -> Map<String, Value> {
    authorization.token.to_payload()
}

pub(super) fn refused(result: Result<Authorization, Refusal>) -> &'static str {
    result.map_or_else(|refusal| refusal.id.as_str(), |_| "")
}

#[test]
fn only_claims_in_the_rule_cross_the_border() {
    let regions = Regions::new();
    let authorization = regions.ask().decide().unwrap();
    let mut grant = payload(&authorization);
    let now = ledger::NOW;
    for hidden in ["exq", "jti", "status", "sub"] {
        assert!(grant.remove(hidden).is_some(), "{hidden}");
    }
    let expected = json!({
        "iss": ISSUER, "aud": US_ISSUER, "client_id": "support", "iat": now, "exp": now + 60,
        "auth_time": now - 31 - (now - 31) % 60, "scope": "orders:read",
        "roles": ["reader", "editor"], "exq_profile": "border-grant", "exq_until": now + 120,
        "authorization_details": [
            {"type": "exequatur_purpose", "purpose": "support", "legal_basis": "standard-clauses"},
        ],
    });
    assert_eq!(Value::Object(grant), expected);
    let token = payload(&regions.redeem(&signed_as_issued(&authorization)).unwrap());
    assert_eq!((&token["iss"], &token["aud"]), (&json!(US_ISSUER), &json!(TICKETS)));
    assert_eq!((&token["client_id"], &token["scope"]), (&json!("support"), &json!("orders:read")));
    assert_eq!(token["act"], json!({"sub": "client:support"}));
    assert_eq!(token["exp"], json!(now + 120));
    assert_eq!(token["roles"], json!(["reader", "editor"]));
    assert_eq!(token["authorization_details"], expected["authorization_details"]);
    for kept in ["auth_time", "email", "email_domain", "exq_profile", "exq_until", "sid"] {
        assert!(!token.contains_key(kept), "{kept}");
    }
}

#[test]
fn a_person_has_unlinkable_names_on_each_side_of_a_border() {
    let regions = Regions::new();
    let at_home = regions.eu.ask(&person()).payload()["sub"].clone();
    let grant = regions.ask().decide().unwrap();
    let there = payload(&regions.redeem(&signed_as_issued(&grant)).unwrap());
    let names = [at_home, payload(&grant)["sub"].clone(), there["sub"].clone(), json!("ada")];
    for (at, name) in names.iter().enumerate() {
        assert!(!names[at + 1..].contains(name), "{name}");
    }
    // Another token for the same person has the same names.
    let again = regions.ask().with_random_byte(77).decide().unwrap();
    assert_eq!(payload(&again)["sub"], names[1]);
    assert_eq!(payload(&regions.redeem(&signed_as_issued(&again)).unwrap())["sub"], names[2]);
}

#[test]
fn only_the_last_actor_crosses_the_border() {
    let regions = Regions::new();
    let acted = with(&person(), &json!({"act": {"sub": "bob", "act": {"sub": "carol"}}}));
    let grant = regions.ask_for(&acted).decide().unwrap();
    let bob = payload(&grant)["act"].clone();
    assert!(bob["sub"].as_str().is_some_and(|sub| sub.len() == 43) && bob.get("act").is_none());
    let service = payload(&regions.ask().actor(&batch_now()).decide().unwrap())["act"].clone();
    assert_eq!(service["sub"].as_str().map(str::len), Some(43), "its name stays at home too");
    let there = payload(&regions.redeem(&signed_as_issued(&grant)).unwrap())["act"].clone();
    assert_eq!(there["sub"], "client:support");
    assert!(there["act"]["sub"] != bob["sub"] && there["act"].get("act").is_none());
}

#[test]
fn a_border_requires_a_rule() {
    let regions = Regions::new();
    let of_other_client = regions.ask().by_client("orders-only");
    assert_eq!(of_other_client.refusal(), "border_not_allowed");
    let elsewhere = BORDER.replace("gateway-eu = ", "orders-only = ");
    assert_eq!(Regions::with(&elsewhere, US).ask().refusal(), "border_not_allowed");
    let both = regions.ask().to(&["https://api.eu.example/orders"], &[US_ISSUER]);
    assert_eq!(both.refusal(), "target_ambiguous");
    assert_eq!(regions.ask_for(&batch_now()).refusal(), "border_of_service");
}

fn batch_now() -> Value {
    with(&batch(), &json!({"iat": ledger::NOW - 10, "exp": ledger::NOW + 3_500}))
}

#[test]
fn border_expires_after_its_last_day() {
    let mut regions = Regions::new();
    // 2027-06-30T23:59:59Z.
    regions.eu.now = UnixTime::from_seconds(1_814_399_999);
    let late = |second: u64| with(&person(), &json!({"iat": second - 9, "exp": second + 99}));
    let last = payload(&regions.ask_for(&late(1_814_399_999)).decide().unwrap());
    let end = json!(1_814_400_000);
    assert_eq!((&last["exp"], &last["exq_until"]), (&end, &end), "and so does what comes of it");
    regions.eu.now = UnixTime::from_seconds(1_814_400_000);
    assert_eq!(regions.ask_for(&late(1_814_400_000)).refusal(), "border_expired");
}

#[test]
fn purpose_is_required_if_several_exist() {
    let asked = |regions: &Regions, details: Option<&str>| {
        let mut ask = regions.ask();
        ask.request.authorization_details = details.map(str::to_owned);
        ask.refusal()
    };
    let detail = |purpose| format!(r#"[{{"type":"exequatur_purpose","purpose":"{purpose}"}}]"#);
    let one = Regions::new();
    let two = BORDER.replace(r#"["support"]"#, r#"["support", "billing"]"#);
    let two = Regions::with(&two, US);
    assert_eq!((asked(&one, None), asked(&two, None)), ("", "purpose_missing"));
    for regions in [&one, &two] {
        assert_eq!(asked(regions, Some(&detail("support"))), "");
        assert_eq!(asked(regions, Some(&detail("marketing"))), "purpose_not_allowed");
        assert_eq!(asked(regions, Some("[{}]")), "authorization_details_unsupported");
    }
    let mut at_home = one.eu.ask(&person());
    at_home.request.authorization_details = Some(detail("support"));
    assert_eq!(at_home.refusal(), "authorization_details_unsupported");
}

#[test]
fn weak_login_is_refused_with_required_acr() {
    let mfa = "urn:example:mfa";
    let asks = BORDER.replace("ttl = ", &format!("acr = \"{mfa}\", ttl = "));
    let floor = US.replace("introspect_as", &format!("acr = \"{mfa}\"\nintrospect_as"));
    let regions = Regions::with(&asks, &floor);
    let refusal = regions.ask().decide().unwrap_err();
    assert_eq!(refusal.id.as_str(), "authentication_insufficient");
    let hint = Hint::Authentication { acr_values: Some(mfa.to_owned()), max_age: None };
    assert_eq!(refusal.hint, Some(hint));
    let strong = with(&person(), &json!({"acr": mfa}));
    let grant = regions.ask_for(&strong).decide().unwrap();
    assert_eq!(payload(&grant)["acr"], mfa);
    assert_eq!(refused(regions.redeem(&signed_as_issued(&grant))), "");
    // The service requires a stronger login than the border.
    let regions = Regions::with(BORDER, &floor);
    let grant = signed_as_issued(&regions.ask_for(&strong).decide().unwrap());
    assert_eq!(refused(regions.redeem(&grant)), "authentication_insufficient");
}

/// A grant does not name the provider at which the user has logged in.
#[test]
fn every_provider_that_ranks_both_classes_must_accept_the_login_of_a_visitor() {
    let pwd = "urn:example:pwd";
    let mfa = "urn:example:mfa";
    let asks = BORDER.replace("ttl = ", &format!("acr = \"{mfa}\", ttl = "));
    let floor = US.replace("introspect_as", &format!("acr = \"{pwd}\"\nintrospect_as"));
    let mut regions = Regions::with(&asks, &floor);
    let strong = with(&person(), &json!({"acr": mfa}));
    let grant = signed_as_issued(&regions.ask_for(&strong).decide().unwrap());
    // The orders of a second provider. The first one ranks `mfa` above `pwd`.
    for (order, expected) in [
        ([pwd, mfa], ""),
        ([mfa, pwd], "authentication_insufficient"),
        ([mfa, "urn:example:key"], ""),
    ] {
        let mut second = regions.us.policy.providers[GLOBAL].clone();
        second.acr_order = order.map(str::to_owned).to_vec();
        regions.us.policy.providers.insert(PARTNER.to_owned(), second);
        assert_eq!(refused(regions.redeem(&grant)), expected, "{order:?}");
    }
}

#[test]
fn a_stale_view_stops_borders_in_both_directions() {
    let regions = Regions::new();
    let seconds = |n| Moment {
        boottime: std::time::Duration::from_secs(n),
        wall: std::time::Duration::from_secs(ledger::NOW + n),
    };
    let stale = ViewFacts { now: seconds(30), as_of: ViewCompleteness::Probe(seconds(1)) };
    assert_eq!(
        regions.eu.ask(&person()).with_view(stale).refusal(),
        "",
        "requests without a border continue"
    );
    assert_eq!(regions.ask().with_view(stale).refusal(), "view_stale");
    let redeemed = regions.redeem_as("support", &regions.grant(), |ask| ask.view = stale);
    assert_eq!(refused(redeemed), "view_stale");
    let token = CompactToken::new(&regions.token());
    let known = judge_view(&regions.us.policy, Some(&token), None, &stale);
    assert_eq!(known, Freshness::Stale, "home may have ended it");
}

#[test]
fn suspending_a_rule_stops_borders_and_revokes_its_tokens() {
    let mut regions = Regions::new();
    let grant = regions.grant();
    let token = regions.token();
    let number = regions.eu.policy.borders["eu-us-support"].number();
    assert!(!regions.us.revocations.is_revoked(&token.revocable(), regions.us.now));
    regions.agree(1, Target::BorderRule(number), Mode::Block(BlockId::default()));
    assert_eq!(regions.ask().refusal(), "border_suspended");
    assert_eq!(refused(regions.redeem(&grant)), "grant_unacceptable");
    assert!(regions.us.revocations.is_revoked(&token.revocable(), regions.us.now));
}

#[test]
fn a_subject_can_be_revoked_after_its_border_is_removed() {
    let mut regions = Regions::new();
    let token = regions.token();
    let policy = World::from_files(REGION, FEDERATION).policy;
    let party = RevokedParty { provider: "global", tenant: None, value: "ada", service: false };
    let named = RevocationTarget::Subject(party);
    let mode = RevocationMode::Cutoff;
    for made in order(&policy, &seal_keys(&policy), named, mode, regions.eu.now).unwrap() {
        assert_eq!(regions.ledger.propose(1, Command::Revoke(made)), Outcome::Applied);
    }
    regions.poll();
    assert!(regions.us.revocations.is_revoked(&token.revocable(), regions.us.now));
}

/// The home region can revoke each of these, and the token names none of them.
#[test]
fn revocation_at_home_ends_grant_and_derived_tokens() {
    let digest = DigestKey::new(&[4; 32]);
    let of = |value| Subject { issuer: GLOBAL, tenant: None, value };
    let abroad = region(2);
    let regions = Regions::new();
    let status = regions.ask().decide().unwrap().token.status;
    let gateway = regions.eu.client("gateway-eu").client().id.number();
    let targets = [
        digest.subject(abroad, &of("ada")).target(),
        digest.session(abroad, &of("s-1")).target(),
        Target::Client(gateway),
        Target::Status(StatusTarget { list: status.list, index: status.index }),
        Target::List(status.list),
    ];
    for target in targets {
        let mut regions = Regions::new();
        let grant = regions.grant();
        let token = regions.token();
        assert_eq!(refused(regions.redeem(&grant)), "", "{target:?}");
        regions.agree(1, target, Mode::Cutoff);
        assert_eq!(refused(regions.redeem(&grant)), "grant_unacceptable", "{target:?}");
        let revoked = regions.us.revocations.is_revoked(&token.revocable(), regions.us.now);
        assert!(revoked, "{target:?}");
    }
}

#[test]
fn home_condition_limits_the_token_in_the_destination() {
    let condition = "\n[[condition]]\nid = \"border\"\npolicies = '''\n@lifetime(\"50s\")\n\
                     forbid (principal, action, resource == Destination::\"us-east\")\n\
                     when { context has purpose && context.purpose == Purpose::\"support\" };\n\
                     '''\n";
    let usual = Regions::new();
    let limited = Regions::with(&format!("{BORDER}{condition}"), US);
    let lifetime = |regions: &Regions| {
        let token = regions.redeem(&regions.grant()).unwrap().token;
        token.expires.since(token.issued)
    };
    assert_eq!((lifetime(&usual), lifetime(&limited)), (120, 50));
}

#[test]
fn grant_is_single_use_for_one_client_and_region() {
    let regions = Regions::new();
    let grant = regions.grant();
    assert_eq!(refused(regions.redeem_as("other", &grant, |_| ())), "grant_of_another_client");
    let one = regions.redeem(&grant).unwrap();
    let two = regions.redeem(&grant).unwrap();
    assert!(one.replays.len() == 1 && one.replays == two.replays, "its use is to be remembered");
    let another = signed_as_issued(&regions.ask().with_random_byte(3).decide().unwrap());
    assert_ne!(regions.redeem(&another).unwrap().replays, one.replays);
}

#[test]
fn bound_grant_needs_the_same_key_for_redemption() {
    let regions = Regions::new();
    let key = |thumbprint: &str| {
        let expires = UnixTime::from_seconds(ledger::NOW + 300);
        let replay =
            Replay { key: [7; 32], made_at: None, expires, refusal: refusal::PROOF_REPLAYED };
        ProvedKey { confirmation: Confirmation::Key(KeyId::new(thumbprint)), replay: Some(replay) }
    };
    let mut ask = regions.ask();
    ask.proved = Some(key("k-1"));
    let grant = signed_as_issued(&ask.decide().unwrap());
    let proving = |proved| regions.redeem_as("support", &grant, |ask| ask.proved = proved);
    assert_eq!(refused(proving(None)), "grant_bound");
    assert_eq!(refused(proving(Some(key("k-2")))), "grant_bound");
    let token = proving(Some(key("k-1"))).unwrap();
    assert_eq!(payload(&token)["cnf"], json!({"jkt": "k-1"}));
    assert_eq!(token.replays.len(), 2, "the proof and the grant");
}

#[test]
fn invalid_border_grants_are_refused() {
    let regions = Regions::new();
    let claims = Value::Object(payload(&regions.ask().decide().unwrap()));
    let typ = json!({"typ": "authorization-grant+jwt"});
    let sent = |header: &Value, claims: &Value| {
        refused(regions.redeem(&signed_by(ISSUER, header, claims)))
    };
    assert_eq!(sent(&typ, &claims), "");
    let now = ledger::NOW;
    for change in [
        json!({"aud": [US_ISSUER]}),
        json!({"aud": format!("{US_ISSUER}/")}),
        json!({"aud": "https://ap-southeast.id.example"}),
        json!({"iss": US_ISSUER}),
        json!({"iss": GLOBAL}),
        json!({"exp": now}),
        json!({"exp": now + 61}),
        json!({"iat": now + 31, "exp": now + 60}),
        json!({"exq_profile": null}),
        json!({"exq_profile": "id-jag"}),
        json!({"exq_until": null}),
        json!({"exq_until": now}),
        json!({"exq": null}),
        json!({"jti": "another"}),
        json!({"sub": ""}),
        json!({"sub": "x".repeat(256)}),
        json!({"status": null}),
        json!({"authorization_details": null}),
    ] {
        assert_eq!(sent(&typ, &with(&claims, &change)), "grant_unacceptable", "{change}");
    }
    for header in ["at+jwt", "JWT", "oauth-id-jag+jwt", "application/authorization-grant+jwt"] {
        assert_eq!(sent(&json!({"typ": header}), &claims), "grant_unacceptable", "{header}");
    }
    let stranger = signed_by("https://evil.example", &typ, &claims);
    assert_eq!(refused(regions.redeem(&stranger)), "region_key_unknown");
    assert_eq!(refused(regions.redeem("no token")), "grant_unacceptable");
    // A border grant is neither a valid subject token nor a valid access token of its region.
    let grant = signed_by(ISSUER, &typ, &claims);
    let mut ask = regions.eu.ask(&person());
    ask.subject = read(&grant);
    assert_eq!(ask.refusal(), "subject_token_untrusted");
    let jws = UnverifiedJws::parse(&grant).unwrap();
    assert!(RegionalToken::verify(&jws, &jwks(&[ISSUER]), ISSUER).is_none());
}

#[test]
fn each_fault_of_a_grant_has_its_own_cause() {
    let regions = Regions::new();
    let claims = Value::Object(payload(&regions.ask().decide().unwrap()));
    let typ = json!({"typ": "authorization-grant+jwt"});
    let changed = |change: Value| signed_by(ISSUER, &typ, &with(&claims, &change));
    let grant = changed(json!({}));
    let other = changed(json!({"sub": "other"}));
    let (signed, _) = grant.rsplit_once('.').unwrap();
    let (_, signature) = other.rsplit_once('.').unwrap();
    for (grant, part) in [
        (format!("{signed}.{signature}"), "the signature does not verify"),
        (signed_by(ISSUER, &json!({"typ": "at+jwt"}), &claims), "`typ`"),
        (changed(json!({"iss": GLOBAL})), "`iss` is a `[[provider]]`"),
        (changed(json!({"status": null})), "a claim"),
        (changed(json!({"jti": "another"})), "trailer"),
    ] {
        let cause = regions.redeem(&grant).unwrap_err().cause.unwrap().to_string();
        assert!(cause.contains(part), "{part} is missing: {cause}");
    }
}

#[test]
fn a_signer_cannot_change_a_grant_and_only_a_signer_is_reported() {
    let regions = Regions::new();
    let claims = Value::Object(payload(&regions.ask().decide().unwrap()));
    let typ = json!({"typ": "authorization-grant+jwt"});
    let changed = |change: &Value| signed_by(ISSUER, &typ, &with(&claims, change));
    let forger = |grant: &str| {
        let jws = UnverifiedJws::parse(grant).unwrap();
        let World { policy, now, .. } = &regions.us;
        let keys = seal_keys(policy);
        let found =
            ForeignToken::find_forged_grant(&jws, policy, &regions.ledger.ledger, &keys, *now);
        found.map(|forgery| forgery.region)
    };
    let sound = changed(&json!({}));
    assert_eq!((refused(regions.redeem(&sound)), forger(&sound)), ("", None));
    for change in [
        json!({"sub": "invented"}),
        json!({"roles": ["admin"]}),
        json!({"exp": 1}),
        json!({"exq": null}),
        json!({"status": null}),
    ] {
        let grant = changed(&change);
        assert_eq!(refused(regions.redeem(&grant)), "grant_unacceptable", "{change}");
        assert_eq!(forger(&grant), Some(region(1)), "{change}");
        let signed = grant.rsplit_once('.').unwrap().0;
        let signature = sound.rsplit_once('.').unwrap().1;
        assert_eq!(forger(&format!("{signed}.{signature}")), None, "{change}");
    }
}

#[test]
fn grant_signed_with_access_token_key_is_refused() {
    let mut regions = Regions::new();
    regions.ledger = ledger::World::new(3, 1);
    regions.ledger.activate(1, ISSUER, KeyPurpose::AccessToken);
    regions.poll();
    assert_eq!(refused(regions.redeem(&regions.grant())), "grant_unacceptable");
}

#[test]
fn destination_accepts_only_subjects_that_an_inbound_border_allows() {
    let grant_of = |us: &str| {
        let regions = Regions::with(BORDER, us);
        refused(regions.redeem(&regions.grant()))
    };
    assert_eq!(
        grant_of(&US.replace(r#"purposes = ["support"]"#, r#"purposes = ["billing"]"#)),
        "inbound_border_not_allowed"
    );
    let inbound_border = US.find("[[inbound_border]]").unwrap()..US.find("[[resource]]").unwrap();
    let mut without = US.to_owned();
    without.replace_range(inbound_border, "");
    let without = without.replace(r#"claims        = ["roles"]"#, "");
    assert_eq!(grant_of(&without), "grant_type_unsupported");
    let fewer =
        US.replace(r#"claims   = ["roles", "email_domain"]"#, r#"claims   = ["email_domain"]"#);
    let fewer =
        fewer.replace(r#"claims        = ["roles"]"#, r#"claims        = ["email_domain"]"#);
    let regions = Regions::with(BORDER, &fewer);
    let token = payload(&regions.redeem(&regions.grant()).unwrap());
    assert!(!token.contains_key("roles") && !token.contains_key("email_domain"));
}

#[test]
fn scopes_narrow_at_each_step() {
    let regions = Regions::new();
    let ask = |scope: &str| regions.ask().scope(scope).refusal();
    assert_eq!(ask("orders:read"), "");
    assert_eq!((ask("orders:write"), ask("tickets:write")), ("scope_unknown", "scope_unknown"));
    let grant = regions.grant();
    let redeemed = |scope: &str| {
        let scope = scope.to_owned();
        refused(regions.redeem_as("support", &grant, |ask| ask.request.scope = Some(scope)))
    };
    assert_eq!((redeemed("orders:read"), redeemed("tickets:write")), ("", "scope_not_allowed"));
    // The inbound border applies regardless of the scopes in the grant.
    let narrower = US.replace("scopes   = [\"orders:read\"]\n", "");
    let regions = Regions::with(BORDER, &narrower);
    assert_eq!(refused(regions.redeem(&regions.grant())), "scope_not_allowed");
}

#[test]
fn no_grant_is_issued_for_a_revoked_region() {
    let mut regions = Regions::new();
    let command = Command::RevokeRegion(RevokeRegion { region: region(2) });
    for by in [1, 3] {
        regions.ledger.propose(by, command.clone());
    }
    regions.poll();
    assert_eq!(regions.ask().refusal(), "target_region_closed");
}

/// Returns a grant as a region of release 0.4.0, or a dishonest one, can sign it.
fn changed_grant(regions: &Regions, change: &Value) -> String {
    let grant = regions.ask().decide().unwrap();
    let text = signed_as_issued(&grant);
    let jws = UnverifiedJws::parse(&text).unwrap();
    let foreign = ForeignToken::verify_grant(
        &jws,
        &regions.us.policy,
        &regions.ledger.ledger,
        regions.us.now,
    );
    let foreign = foreign.unwrap().open(&seal_keys(&regions.us.policy));
    let theirs = [(region(2), foreign.token().sealed().unwrap().clone())];
    let changed = with(&Value::Object(payload(&grant)), change);
    let sealed = sealed_again(&regions.eu.policy, &changed, &grant.trailer, &theirs);
    signed_by(ISSUER, &json!({"typ": jws.typ(), "kid": jws.kid()}), &sealed)
}

#[test]
fn oversized_imported_claim_is_unreadable_not_absent() {
    let unlisted = US.replace("claims        = [\"roles\"]", "");
    let condition = "[[condition]]\nid = \"test\"\npolicies = '''\n\
                     forbid (principal is Person, action, resource)\n\
                     when { principal has roles && principal.roles.contains(\"7\") };\n'''\n";
    for (us, expected) in [
        (US.to_owned(), "subject_token_claims"),
        (format!("{unlisted}{condition}"), "condition_not_met"),
        (unlisted, ""),
    ] {
        let regions = Regions::with(BORDER, &us);
        let longest = changed_grant(&regions, &json!({"roles": ["x".repeat(600)]}));
        assert_eq!(refused(regions.redeem(&longest)), "");
        for change in [
            json!({"roles": ["reader", "x".repeat(1_025)]}),
            json!({"roles": {"reader": true}}),
            json!({"roles": ["reader"], "exq_unreadable": ["roles"]}),
            json!({"roles": null, "exq_unreadable": ["roles"]}),
        ] {
            let grant = changed_grant(&regions, &change);
            assert_eq!(refused(regions.redeem(&grant)), expected, "{change}");
        }
    }
}

#[test]
fn only_an_unreadable_claim_that_would_cross_refuses_the_grant() {
    let regions = Regions::new();
    let ask = |claims: Value| regions.ask_for(&with(&person(), &claims)).decide();
    assert_eq!(refused(ask(json!({"realm_access": "reader"}))), "subject_token_claims");
    let grant = ask(json!({"email": 7, "amr": [7]})).unwrap();
    assert!(!payload(&grant).contains_key("exq_unreadable"));
}

#[test]
fn grant_record_names_the_requesting_client() {
    for there in ["support", "gateway-us", "gateway-eu"] {
        let border = BORDER.replace("= \"support\" }", &format!("= \"{there}\" }}"));
        let regions = Regions::with(&border, US);
        let grant = regions.ask().decide().unwrap();
        let here = ClientId::new("gateway-eu");
        let record = authorization_record(&regions.eu.policy, &here, &grant, "r-1");
        let record: Value = serde_json::from_slice(&record.to_json().unwrap()).unwrap();
        assert_eq!(record["client"], "gateway-eu");
        assert_eq!(record["border"]["client"], there);
    }
}

/// Returns the file of `us-east` with an `[[inbound_border]]` that joins [`BORDER`] and [`marketing`].
fn us_with_marketing() -> String {
    US.replace(r#"purposes = ["support"]"#, r#"purposes = ["support", "marketing"]"#)
        .replace(r#"scopes   = ["orders:read"]"#, r#"scopes   = ["orders:read", "tickets:write"]"#)
}

/// Returns a second border, for another client and purpose.
fn marketing() -> String {
    BORDER
        .replace("eu-us-support", "eu-us-marketing")
        .replace(r#"["support"]"#, r#"["marketing"]"#)
        .replace(r#""support" }"#, r#""other" }"#)
}

#[test]
fn receiver_refuses_a_grant_that_fits_no_single_approved_border() {
    let approved = BORDER.to_owned() + &marketing();
    let cause = |approved: &str, actual: &str, client: &str| {
        let regions = Regions::deviating(approved, actual, &us_with_marketing());
        let refusal = regions.redeem_as(client, &regions.grant(), |_| ()).err()?;
        assert_eq!(refusal.id.as_str(), "inbound_border_not_allowed");
        Some(refusal.cause.unwrap().to_string())
    };
    assert_eq!(cause(&approved, BORDER, "support"), None);
    assert_eq!(cause(&approved, &marketing(), "other"), None);
    for (from, to, client, part) in [
        (r#""support" }"#, r#""other" }"#, "other", "pair of clients"),
        (r#"["support"]"#, r#"["marketing"]"#, "support", "the purpose"),
        ("standard-clauses", "consent", "support", "legal basis"),
        ("eu-us-support", "eu-us-other", "support", "no border"),
    ] {
        let found = cause(&approved, &BORDER.replace(from, to), client);
        assert!(found.as_ref().is_some_and(|found| found.contains(part)), "{to}: {found:?}");
    }
    for (approved, part) in [
        (BORDER.replace("2027-06-30", "2020-06-30"), "last day"),
        (BORDER.replace("gateway-eu =", "orders-only ="), "pair of clients"),
        (String::new(), "no border"),
    ] {
        let found = cause(&approved, BORDER, "support");
        assert!(found.as_ref().is_some_and(|found| found.contains(part)), "{part}: {found:?}");
    }
}

#[test]
fn receiver_gives_a_token_only_the_claims_scopes_and_lifetime_of_its_border() {
    let both_scopes = r#"["orders:read", "tickets:write"]"#;
    let other = marketing().replace(r#"["orders:read"]"#, both_scopes).replace("120s", "3600s");
    let approved = BORDER.replace(r#"["roles"]"#, "[]") + &other;
    let mut regions = Regions::deviating(&approved, BORDER, &us_with_marketing());
    let honest = Value::Object(payload(&regions.ask().decide().unwrap()));
    let now = ledger::NOW;
    let wider = json!({"scope": "orders:read tickets:write", "exq_until": now + 3_600});
    let typ = json!({"typ": "authorization-grant+jwt"});
    // A dishonest home region has the keys that seal, too.
    let home = regions.eu.policy.clone();
    let trailer = seal_keys(&regions.us.policy).open(Some(region(1)), honest.as_object().unwrap());
    let trailer = trailer.unwrap();
    let forged = |times: Value| {
        let claims = with(&with(&honest, &wider), &times);
        let claims = sealed_again(&home, &claims, &trailer, &[(region(2), trailer.clone())]);
        signed_by(ISSUER, &typ, &claims)
    };
    for (times, expires) in [
        (json!({}), now + 120),
        (json!({"iat": now + 30}), now + 120),
        (json!({"iat": now - 50, "exp": now + 10}), now + 70),
    ] {
        let token = payload(&regions.redeem(&forged(times)).unwrap());
        assert_eq!((&token["scope"], &token["exp"]), (&json!("orders:read"), &json!(expires)));
        assert!(honest.get("roles").is_some() && !token.contains_key("roles"));
    }

    // No token outlives the last day.
    let inbound_border = regions.us.policy.inbound_borders.values_mut().next().unwrap();
    let terms = inbound_border.approved.as_mut().unwrap().borders.get_mut("eu-us-support").unwrap();
    terms.expires = UnixTime::from_seconds(now + 5);
    assert_eq!(payload(&regions.redeem(&forged(json!({}))).unwrap())["exp"], now + 5);
}

#[test]
fn both_ends_keep_to_the_approved_classes_of_login() {
    let mfa = "urn:example:mfa";
    let approved = BORDER.replace("ttl = ", &format!("acr = \"{mfa}\", ttl = "));
    let strong = with(&person(), &json!({"acr": mfa}));
    let weaker = BORDER.replace("ttl = ", "acr = \"urn:example:pwd\", ttl = ");
    let weak = with(&person(), &json!({"acr": "urn:example:pwd"}));
    for actual in [BORDER, &weaker] {
        let mut regions = Regions::deviating(&approved, actual, US);
        let redeemed = |regions: &Regions, claims: &Value| {
            let grant = regions.ask_for(claims).decide();
            refused(grant.and_then(|grant| regions.redeem(&signed_as_issued(&grant))))
        };
        assert_eq!(redeemed(&regions, &weak), "inbound_border_not_allowed");
        let terms =
            regions.us.policy.inbound_borders.values().next().unwrap().approved.clone().unwrap();
        terms.restrict(&mut regions.eu.policy, &regions.us.policy.region);
        assert_eq!(redeemed(&regions, &weak), "authentication_insufficient");
        assert_eq!(redeemed(&regions, &strong), "");

        // The home region ranks the weak class above the approved one.
        regions.eu.policy.providers.get_mut(GLOBAL).unwrap().acr_order.reverse();
        assert_eq!(redeemed(&regions, &weak), "border_not_allowed");
    }
}
