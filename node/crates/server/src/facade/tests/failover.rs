//! Tests the endpoints of a region and of its stand-in, with a real ledger between them.
//!
//! All regions here have the same clients, resource ids and secrets. So only the issuer and the owner
//! of a key tell their tokens apart.

use std::{pin::pin, sync::Arc};

use axum::extract::Request;
use exequatur_consensus::consensus::SharedLedger;
use exequatur_core::{
    fixed::List, oauth::GRANT_REFRESH_TOKEN, refusal, region::RegionId, time::Ttl,
};
use exequatur_exchange::{
    seal::{ClaimsDigest, SealKeys},
    token::{OpaqueOrigin, OpaqueToken, OpaqueUse},
};
use exequatur_issuance::{
    drills::Drills,
    issuance_gate::{HomeCopy, IssuanceGate},
};
use exequatur_ledger::{
    ActivateKey, AnnounceConfig, Command, ConfigScope, CopyVersion, EnterFailoverKey, Genesis,
    KeyPurpose, LedgerKey, Outcome, PENDING_WAIT, PublishKey, RegionState, RequestPart,
    RequestRegionState, SetRegionState,
    trailer::{ClientReference, Trailer},
};
use exequatur_policy::region_policy::{RegionPolicy, TokenForm};
use exequatur_testkit::{
    http::Answer,
    jwt::{header_of, payload_of, with},
};
use exequatur_verify::jose::{Algorithm, UnverifiedJws};
use futures_util::FutureExt as _;
use http::request::Builder;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use super::{
    lab::{BANK, Lab, ORDERS, PAYROLL, by_gateway, policy, read, seal_keys, with_form},
    ledger::{self, World, region},
};
use crate::facade::{lookup::catch_up_with_key, router::router};

const FOR_HOME: &str = "/for/eu-central";
const FOR_SECOND_HOME: &str = "/for/ap-southeast";

/// The home region `eu-central`, and `us-east`, which stands in for it and for `ap-southeast`.
struct Regions {
    world: World,
    home: Lab,
    stand_in: Lab,
}

/// Returns the lab's policy as that of another region.
fn policy_of(name: &str) -> RegionPolicy {
    let policy = policy();
    let region = RegionId::new(name).unwrap();
    let issuer = policy.region_issuers[&region].clone();
    RegionPolicy { region_number: policy.region_numbers[&region], issuer, region, ..policy }
}

/// Returns the policy of the home region. The tokens of the bank are wrapped.
fn home_policy() -> RegionPolicy {
    let mut policy = policy();
    policy.stand_ins.insert(RegionId::new("us-east").unwrap());
    policy.resources.get_mut(BANK).unwrap().form = TokenForm::Wrapped;
    policy
}

/// Returns the answer of a region's public listener to a request for a document.
async fn document(lab: &Lab, path: &str) -> Answer {
    let request = with_form(Request::get(path), &[]);
    read(router(Arc::clone(&lab.facade)).oneshot(request).await.unwrap()).await
}

/// Returns a lab whose endpoints are those of a stand-in that serves the region of this policy.
pub(crate) async fn serving(home: RegionPolicy) -> Lab {
    let mut regions = Regions::start().await;
    regions.evacuate(1);
    let mut lab = regions.stand_in;
    lab.facade = lab.serve_copy(home, IssuanceGate::default());
    lab
}

impl Regions {
    async fn start() -> Self {
        let entries = [(1, &[2][..]), (2, &[]), (3, &[2])].map(|(n, of)| ledger::entry(n, of));
        let genesis =
            Genesis { regions: List::new(entries.into()).unwrap(), ..ledger::genesis(3, 1) };
        let world = World::founded(&ledger::founding(genesis));
        let home = Lab::start_as(home_policy(), SharedLedger::empty()).await;
        let stand_in = Lab::start_as(policy_of("us-east"), SharedLedger::empty()).await;
        let mut regions = Self { world, home, stand_in };
        regions.enter_keys();
        regions.install_copies();
        regions.pass(0);
        regions
    }

    fn enter_keys(&mut self) {
        let algorithm = Algorithm::Es256.into();
        let [of_home, _] = self.home.public_keys();
        let [own, failover] = self.stand_in.public_keys();
        let entered = |key| (LedgerKey::from_public(key).unwrap(), ledger::thumbprint(key));
        for (number, (key, kid)) in [(1, entered(&of_home)), (2, entered(&own))] {
            let purpose = KeyPurpose::AccessToken;
            self.commit(number, Command::PublishKey(PublishKey { purpose, algorithm, key, kid }));
            self.world.acknowledge_all(number, kid);
            self.commit(number, Command::ActivateKey(ActivateKey { kid }));
        }
        let (key, kid) = entered(&failover);
        let command = EnterFailoverKey { home: region(1), algorithm, key, kid };
        self.commit(2, Command::EnterFailoverKey(command));
    }

    fn install_copies(&mut self) {
        let announced = ledger::policy(1);
        for home in [home_policy(), policy_of("ap-southeast")] {
            let command = AnnounceConfig { policy: announced, scope: ConfigScope::Region };
            self.commit(home.region_number.number(), Command::AnnounceConfig(command));
            let lab = &mut self.stand_in;
            let shared = &lab.facade.shared;
            let gate = IssuanceGate::for_member(
                shared.revocations.ledger().clone(),
                region(2),
                Arc::clone(lab.facade.issuer.keys()),
                announced.digest,
                Arc::clone(&shared.clock),
                Arc::new(Drills::new(Arc::clone(&shared.clock))),
            );
            let version = CopyVersion { digest: announced.digest, revision: None };
            let copy =
                HomeCopy { home: home.region_number, version, label: None, accepted_minimum: None };
            let served = lab.serve_copy(home, gate.standing_in_for(copy));
            lab.facade_mut().stand_ins.push(served);
        }
    }

    #[track_caller]
    fn commit(&mut self, by: u16, command: Command) {
        assert_eq!(self.world.propose(by, command), Outcome::Applied);
    }

    /// Shows the ledger to a region, and confirms its view.
    fn show(&self, lab: &Lab) {
        lab.facade.shared.revocations.ledger().replace(self.world.ledger.clone());
        lab.confirm();
    }

    /// Advances all clocks, and brings both regions up to date.
    fn pass(&mut self, seconds: u64) {
        self.world.pass(seconds, 3);
        for lab in [&self.home, &self.stand_in] {
            lab.pass(seconds);
            self.show(lab);
        }
    }

    fn evacuate(&mut self, home: u16) {
        let change = SetRegionState {
            region: region(home),
            state: RegionState::Evacuated,
            stand_in: Some(region(2)),
        };
        self.commit(home, Command::SetRegionState(change));
        self.pass(0);
    }

    fn bring_back(&mut self) {
        let change =
            SetRegionState { region: region(1), state: RegionState::Active, stand_in: None };
        let part = RequestPart::Operator(PENDING_WAIT);
        for by in [3, 1] {
            self.world
                .propose(by, Command::RequestRegionState(RequestRegionState { change, part }));
        }
        assert!(self.world.ledger.serves(region(1)));
        self.pass(0);
    }

    /// Sends a request to the public listener of the stand-in.
    async fn send(&self, request: Builder, form: &[(&str, &str)]) -> Answer {
        let routes = router(Arc::clone(&self.stand_in.facade));
        read(routes.oneshot(with_form(request, form)).await.unwrap()).await
    }

    async fn get(&self, path: &str) -> Answer {
        self.send(Request::get(format!("{FOR_HOME}{path}")), &[]).await
    }

    async fn post(&self, path: &str, form: &[(&str, &str)]) -> Answer {
        self.send(by_gateway().uri(path), form).await
    }

    async fn exchange(&self, resource: &str) -> Answer {
        let global = self.stand_in.provider_token("1");
        let form = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
            ("subject_token", &global),
            ("subject_token_type", "urn:ietf:params:oauth:token-type:access_token"),
            ("resource", resource),
        ];
        self.post(&format!("{FOR_HOME}/token"), &form).await
    }

    /// Returns a token of the stand-in for a user of the home region.
    async fn token(&self, resource: &str) -> String {
        let said = self.exchange(resource).await;
        assert_eq!(said.status, 200, "{:?}", said.body);
        said.json["access_token"].as_str().unwrap().to_owned()
    }

    /// Returns whether the stand-in calls a token active below this path.
    async fn is_active(&self, base: &str, token: &str) -> bool {
        let said = self.post(&format!("{base}/introspect"), &[("token", token)]).await;
        said.json["active"].as_bool().unwrap_or_else(|| panic!("{said:?}"))
    }

    async fn is_active_at_home(&self, token: &str) -> bool {
        let said = self.home.introspect(token).await;
        said.json["active"].as_bool().unwrap_or_else(|| panic!("{said:?}"))
    }
}

/// Returns the claims of a token of `eu-central` with changes, and a sound trailer for a user of `home`.
fn sealed_again(token: &str, changes: &Value, home: u16) -> Value {
    let payload = payload_of(token);
    let trailer = seal_keys().open(None, payload.as_object().unwrap()).unwrap();
    let home = region(home);
    let client = ClientReference { region: Some(home), ..trailer.client };
    let trailer = Trailer { home: Some(home), client, ..trailer };
    let payload = with(&payload, changes);
    let claims = ClaimsDigest::of_payload(payload.as_object().unwrap()).unwrap();
    let sealed = SealKeys { home, ..seal_keys() }.seal(claims, &trailer, &[].into()).unwrap();
    with(&payload, &json!({ "exq": sealed }))
}

#[tokio::test]
async fn an_idle_stand_in_refuses_everything_but_logouts_before_it_reads_the_request() {
    let regions = Regions::start().await;
    let idle = (503, "stand_in_not_asked".to_owned());
    for path in [
        "",
        "/jwks",
        "/in-service",
        "/statuslists",
        "/verify/-",
        "/errors/overloaded",
        "/.well-known/openid-configuration",
        "/envoy.service.auth.v3.Authorization/Check",
        "/token",
        "/logout/more",
    ] {
        assert_eq!(regions.get(path).await.error(), idle, "{path}");
    }
    assert_eq!(regions.exchange(ORDERS).await.error(), idle);
    assert_eq!(
        regions.stand_in.facade.stand_ins[0].arrivals().requests,
        0,
        "no client was authenticated"
    );
    // The copy has no provider that sends logouts, which only the endpoint itself can find.
    let logout = regions.post(&format!("{FOR_HOME}/logout"), &[("logout_token", "x")]).await;
    assert_eq!(logout.error_id(), "not_found");
    assert_eq!(regions.send(Request::get("/jwks"), &[]).await.status, 200);
}

#[tokio::test]
async fn a_serving_stand_in_publishes_the_keys_of_the_home_region_and_nothing_that_outlasts_it() {
    let mut regions = Regions::start().await;
    regions.evacuate(1);
    assert_eq!(regions.get("/in-service").await.status, 204);
    let at_home = async |path: &str| document(&regions.home, path).await;
    let kid = header_of(&regions.token(ORDERS).await)["kid"].clone();
    let lists_key =
        |set: &Answer| set.json["keys"].as_array().unwrap().iter().any(|key| key["kid"] == kid);
    let set = regions.get("/jwks").await;
    assert_eq!(set.body, at_home("/jwks").await.body);
    assert!(lists_key(&set));
    assert!(!lists_key(&at_home("/jwks/home").await));
    assert!(!lists_key(&regions.send(Request::get("/jwks"), &[]).await));
    for path in ["/statuslists", "/statuslists/0000000000000001"] {
        assert_eq!(regions.get(path).await.error(), (410, "status_list_gone".to_owned()));
    }
    let needs_home = (503, "home_region_needed".to_owned());
    for path in
        ["/revocations", "/jwks/home", "/jwks/border-grants", "/.well-known/openid-configuration"]
    {
        assert_eq!(regions.get(path).await.error(), needs_home, "{path}");
    }
    let signed = by_gateway().uri(format!("{FOR_HOME}/introspect"));
    let signed = signed.header("accept", "application/token-introspection+jwt");
    assert_eq!(regions.send(signed, &[("token", "x")]).await.error(), needs_home);
    let arrivals = regions.stand_in.facade.stand_ins[0].arrivals();
    assert_eq!((arrivals.requests, arrivals.last_check.is_some()), (2, true));
}

#[tokio::test]
async fn each_side_checks_the_jwts_of_the_other_through_both_switches() {
    let mut regions = Regions::start().await;
    let of_home = regions.home.token(ORDERS).await;
    regions.evacuate(1);
    let of_stand_in = regions.token(ORDERS).await;
    for claim in ["iss", "sub", "aud"] {
        assert_eq!(payload_of(&of_home)[claim], payload_of(&of_stand_in)[claim]);
    }
    // The third use finds the token in the cache.
    for token in [&of_home, &of_stand_in].repeat(3) {
        assert!(regions.is_active(FOR_HOME, token).await && regions.is_active_at_home(token).await);
        let form = [("token", token.as_str()), ("resource", ORDERS)];
        assert_eq!(regions.post(&format!("{FOR_HOME}/verify"), &form).await.status, 200);
    }
    regions.bring_back();
    regions.pass(9);
    let last = regions.token(ORDERS).await;
    regions.pass(2);
    assert_eq!(regions.exchange(ORDERS).await.error_id(), "stand_in_not_asked");
    assert_eq!(regions.get("/in-service").await.status, 503);
    assert!(regions.is_active_at_home(&last).await);

    // A dishonest stand-in keeps its key, which counts only until the end of the window.
    for (later, is_active) in [(160, true), (20, false)] {
        regions.pass(later);
        let now = regions.world.now;
        let renewed = sealed_again(&last, &json!({"iat": now, "exp": now + 120}), 1);
        let renewed = regions.stand_in.sign_as_stand_in(&renewed);
        assert_eq!(regions.is_active_at_home(&renewed).await, is_active);
    }
}

#[tokio::test]
async fn a_key_counts_for_one_issuer_although_one_node_serves_three() {
    let mut regions = Regions::start().await;
    let of_home = regions.home.token(ORDERS).await;
    regions.evacuate(1);
    regions.evacuate(3);
    let token = regions.token(ORDERS).await;
    let [own, second] = ["us-east", "ap-southeast"].map(|name| policy_of(name).issuer);
    let status =
        json!({"status_list": {"idx": 1, "uri": format!("{own}/statuslists/0000000000000001")}});
    let for_home = sealed_again(&token, &json!({}), 1);
    let for_own = sealed_again(&of_home, &json!({"iss": own, "status": status}), 2);
    let for_second = sealed_again(&token, &json!({"iss": second, "exq_home": "ap-southeast"}), 3);
    let lab = &regions.stand_in;
    for (token, valid_at) in [
        (lab.sign_as_stand_in(&for_home), Some(FOR_HOME)),
        (lab.sign_as_stand_in(&for_own), None),
        (lab.sign_as_stand_in(&for_second), None),
        (lab.sign_as_region("at+jwt", &for_own), Some("")),
        (lab.sign_as_region("at+jwt", &for_home), None),
        (lab.sign_as_region("at+jwt", &for_second), None),
        (regions.home.sign_as_region("at+jwt", &for_own), None),
        (regions.token(PAYROLL).await, Some(FOR_HOME)),
        (of_home, Some(FOR_HOME)),
    ] {
        for base in ["", FOR_HOME, FOR_SECOND_HOME] {
            // A region answers 503 for an unknown key of another region.
            let said = regions.post(&format!("{base}/introspect"), &[("token", &token)]).await;
            assert_eq!(said.json["active"] == true, valid_at == Some(base), "{base}: {valid_at:?}");
        }
    }
}

#[tokio::test]
async fn neither_side_reads_or_revokes_what_the_other_has_stored() {
    let mut regions = Regions::start().await;
    let of_home = [regions.home.token(PAYROLL).await, regions.home.token(BANK).await];
    regions.evacuate(1);
    let of_stand_in = [regions.token(PAYROLL).await, regions.token(BANK).await];
    for (ours, theirs) in of_home.iter().zip(&of_stand_in) {
        assert!(regions.is_active_at_home(ours).await && !regions.is_active(FOR_HOME, ours).await);
        assert!(
            regions.is_active(FOR_HOME, theirs).await && !regions.is_active_at_home(theirs).await
        );
    }
    // A wrapped token names its stored claims by `jti`, which a stand-in can copy.
    let copied = json!({"jti": payload_of(&of_home[1])["jti"]});
    let copied = regions.stand_in.sign_as_stand_in(&sealed_again(&of_stand_in[1], &copied, 1));
    assert!(!regions.is_active_at_home(&copied).await);

    let origin = OpaqueOrigin { region: region(1), home: region(1) };
    let refresh = OpaqueToken::new(OpaqueUse::Refresh, &origin.mark([7; 32]));
    let form = [("grant_type", GRANT_REFRESH_TOKEN), ("refresh_token", refresh.as_str())];
    let refreshed = regions.post(&format!("{FOR_HOME}/token"), &form).await;
    assert_eq!(refreshed.error(), (503, "home_region_needed".to_owned()));
    let of_unknown_key = regions.home.sign_as_stand_in(&payload_of(&of_home[1]));
    for token in [of_home[0].as_str(), refresh.as_str(), &of_unknown_key] {
        let revoked = regions.post(&format!("{FOR_HOME}/revoke"), &[("token", token)]).await;
        assert_eq!(revoked.error(), (503, "revocation_elsewhere".to_owned()));
    }
}

#[tokio::test]
async fn the_alert_for_a_forged_token_names_the_region_of_the_key() {
    let mut regions = Regions::start().await;
    let of_home = regions.home.token(ORDERS).await;
    regions.evacuate(1);
    let forged = regions.stand_in.sign_as_stand_in(&payload_of(&of_home));
    assert!(!regions.is_active_at_home(&forged).await);
    let records = regions.home.records("token_forged").await;
    assert_eq!(records[0]["key_region"], "us-east");
    assert_eq!(records[0]["kid"], header_of(&forged)["kid"]);
}

#[tokio::test]
async fn a_node_that_lacks_the_evacuation_catches_up_before_it_decides() {
    let mut regions = Regions::start().await;
    let before = regions.world.ledger.clone();
    regions.evacuate(1);
    let token = regions.token(ORDERS).await;
    let home = &regions.home;
    home.facade.shared.revocations.ledger().replace(before);
    // By a view that is confirmed after the request, the key has no window.
    assert!(!regions.is_active_at_home(&token).await);

    home.pass(1);
    let jws = UnverifiedJws::parse(&token).unwrap();
    tokio::time::pause();
    let unconfirmed = catch_up_with_key(&home.facade, &jws).await;
    assert_eq!(
        unconfirmed.err().map(|refused| refused.refusal.id),
        Some(refusal::REGION_KEY_UNKNOWN)
    );
    tokio::time::resume();

    let mut asked = pin!(regions.is_active_at_home(&token));
    assert_eq!(asked.as_mut().now_or_never(), None);
    home.facade.shared.revocations.ledger().replace(regions.world.ledger.clone());
    assert!(asked.await);
}

#[tokio::test]
async fn a_removed_stand_in_leaves_the_key_set_and_its_tokens_end() {
    let mut regions = Regions::start().await;
    regions.evacuate(1);
    let token = regions.token(ORDERS).await;
    // The third use finds the token in the cache.
    for _ in 0..3 {
        assert!(regions.is_active_at_home(&token).await);
    }
    let scope = ConfigScope::WithdrawnStandIns(List::new(vec![region(2)]).unwrap());
    regions.commit(1, Command::AnnounceConfig(AnnounceConfig { policy: ledger::policy(1), scope }));
    regions.pass(0);
    let kid = header_of(&token)["kid"].as_str().unwrap().to_owned();
    assert!(!document(&regions.home, "/jwks").await.body.contains(&kid));
    assert!(!regions.is_active_at_home(&token).await);
}

#[tokio::test]
async fn an_evacuated_region_answers_a_cached_user_as_a_new_one() {
    let mut regions = Regions::start().await;
    let shared = regions.home.facade.shared.clone();
    regions.home.facade_mut().issuance_gate = IssuanceGate::for_member(
        shared.revocations.ledger().clone(),
        region(1),
        Arc::clone(regions.home.facade.issuer.keys()),
        ledger::policy(1).digest,
        Arc::clone(&shared.clock),
        Arc::new(Drills::new(shared.clock)),
    );
    let [cached, new] = ["1", "2"].map(|id| regions.home.provider_token(id));
    let check = async |regions: &Regions, token: &str| {
        let form = [("token", token), ("resource", ORDERS), ("exchange", "true")];
        let request = with_form(by_gateway().uri("/verify"), &form);
        let routes = router(Arc::clone(&regions.home.facade));
        read(routes.oneshot(request).await.unwrap()).await
    };
    let first = check(&regions, &cached).await;
    assert_eq!(first.status, 200, "{first:?}");
    regions.evacuate(1);
    for token in [&new, &cached] {
        assert_eq!(check(&regions, token).await.error(), (503, "region_out_of_service".to_owned()));
    }
    let regional = first.header("authorization").strip_prefix("Bearer ").unwrap();
    assert_eq!(check(&regions, regional).await.status, 200, "it still checks what it has issued");
    regions.bring_back();
    let again = check(&regions, &cached).await;
    assert_eq!(again.header("authorization"), first.header("authorization"), "no cold cache");
}

#[tokio::test]
async fn a_cache_hides_neither_a_failover_key_nor_a_revocation_for_long() {
    let usual = "public, max-age=60, stale-if-error=240";
    let short = "public, max-age=10, stale-if-error=290";
    let after = |seconds| RegionPolicy {
        failover_after: Some(Ttl::from_seconds(seconds)),
        ..home_policy()
    };
    for (policy, expected) in [
        (after(15), "public, max-age=7, stale-if-error=293"),
        (after(1), "public, max-age=1, stale-if-error=299"),
        (after(1_800), short),
        (home_policy(), short),
        (policy(), usual),
    ] {
        let lab = Lab::start_as(policy, SharedLedger::empty()).await;
        assert_eq!(document(&lab, "/jwks").await.header("cache-control"), expected);
        for path in ["/jwks/home", "/jwks/status-lists", "/jwks/border-grants"] {
            assert_eq!(document(&lab, path).await.header("cache-control"), usual);
        }
    }
    let mut regions = Regions::start().await;
    regions.evacuate(1);
    assert_eq!(regions.get("/jwks").await.header("cache-control"), short);
}

#[tokio::test]
async fn the_metadata_of_an_issuer_with_a_path_is_at_every_well_known_address() {
    let issuer = "https://eu.id.example/a/b".to_owned();
    let policy = RegionPolicy { issuer: issuer.clone(), ..home_policy() };
    let lab = Lab::start_as(policy, SharedLedger::empty()).await;
    for name in ["oauth-authorization-server", "openid-configuration"] {
        for path in [format!("/a/b/.well-known/{name}"), format!("/.well-known/{name}/a/b")] {
            let answer = document(&lab, &path).await;
            assert_eq!((answer.status, &answer.json["issuer"]), (200, &json!(issuer)), "{path}");
            assert!(answer.header("cache-control").contains("stale-if-error"));
        }
        assert_eq!(document(&lab, &format!("/.well-known/{name}")).await.status, 404);
    }
}
