//! Tests refresh tokens (RFC 6749 section 6). Every rule is checked again on each use.

use std::sync::Arc;

use exequatur_core::{
    oauth::{GRANT_CLIENT_CREDENTIALS, GRANT_REFRESH_TOKEN},
    refusal::Refusal,
    region::RegionNumber,
    time::{Moment, Ttl, UnixTime},
};
use exequatur_exchange::{
    account::AccountFacts,
    authorization::Authorization,
    binding::{Confirmation, ProvedKey},
    decision::GrantInput,
    request::ExchangeRequest,
    stored_login::{EarlierUse, StoredLogin},
    verified::PresentedToken,
};
use exequatur_ledger::{
    Mode, Revoke, StatusTarget, Target,
    freshness::{ViewCompleteness, ViewFacts},
    revocation::{PendingRevocations, RevocationView},
};
use exequatur_policy::client::ClientId;
use serde_json::{Map, Value, json};

use super::{
    bound::key,
    world::{
        BANK, FEDERATION, NOW, ORDERS, REGION, TestRequest, US_ISSUER, World, ada, batch,
        exchanged, seal_keys, with,
    },
};

const KEEPER: &str = r#"
[[client]]
id           = "keeper"
auth         = { secret_sha256 = ["SECRET_HASH"] }
grants       = ["token-exchange", "client-credentials"]
resources    = ["https://api.eu.example/orders", "https://api.eu.example/bank"]
scopes       = ["orders:read"]
provider_ids = ["gateway"]
"#;
const UNACCEPTABLE: &str = "refresh_token_unacceptable";
/// A time at which the global token has expired.
const LATER: u64 = NOW + 4 * 3_600;

/// Returns a region of a federation.
fn world() -> World {
    world_of(REGION)
}

fn world_of(region: &str) -> World {
    let mut world = World::from_files(&format!("{region}\n{KEEPER}"), FEDERATION);
    let keeper = world.policy.clients.get_mut(&ClientId::new("keeper")).unwrap();
    keeper.refresh_for = Some(Ttl::from_seconds(8 * 3_600));
    world
}

fn later() -> World {
    World { now: UnixTime::from_seconds(LATER), ..world() }
}

/// Returns the login that is stored when the client `keeper` exchanges Ada's token.
fn kept(world: &World) -> StoredLogin {
    login(&world.ask(&ada()).by_client("keeper").decide().unwrap())
}

fn login(authorization: &Authorization) -> StoredLogin {
    authorization.continuation.clone().unwrap().login.unwrap()
}

fn refresh_login(
    ask: &TestRequest<'_>,
    stored: &Map<String, Value>,
) -> Result<Authorization, Refusal> {
    refresh_login_after(ask, stored, None)
}

fn refresh_login_after(
    ask: &TestRequest<'_>,
    stored: &Map<String, Value>,
    used: Option<EarlierUse>,
) -> Result<Authorization, Refusal> {
    let login = StoredLogin::from_stored(stored).map(Box::new);
    ask.decide_by(GrantInput::Login { login, used, account: AccountFacts::NotAsked })
}

/// Returns the use of a refresh token at a second. `is_next_used` says whether the next refresh
/// token was used too.
const fn used(at: u64, is_next_used: bool) -> EarlierUse {
    EarlierUse { at: UnixTime::from_seconds(at), is_next_used }
}

/// Returns the age of a view that is a minute old.
fn stale() -> ViewFacts {
    ViewFacts {
        now: Moment { boottime: std::time::Duration::from_secs(60), ..Moment::default() },
        as_of: ViewCompleteness::Probe(Moment::default()),
    }
}

fn asked<'w>(world: &'w World, client: &'w str) -> TestRequest<'w> {
    let mut ask = world.ask(&json!({})).by_client(client);
    ask.request = ExchangeRequest {
        grant_type: GRANT_REFRESH_TOKEN.to_owned(),
        resource: vec![ORDERS.to_owned()],
        ..ExchangeRequest::default()
    };
    ask
}

fn refusal(result: Result<Authorization, Refusal>) -> &'static str {
    result.map_or_else(|refusal| refusal.id.as_str(), |_| "")
}

#[test]
fn a_refresh_continues_in_an_outage_of_the_user_api_but_not_in_an_overload() {
    let api = "[[provider]]\nuser_api = { client_id = 'eu', secret_file = 'secret' }\n";
    let world = world_of(&REGION.replacen("[[provider]]\n", api, 1));
    let refresh = |account| {
        let login = Some(Box::new(kept(&world)));
        refusal(asked(&world, "keeper").decide_by(GrantInput::Login { login, used: None, account }))
    };
    assert_eq!(refresh(AccountFacts::Unanswered(world.now)), "");
    assert_eq!(refresh(AccountFacts::Overloaded), "overloaded");
}

#[test]
fn refresh_works_after_the_global_token_expires() {
    let world = world();
    let later = later();
    let first = world.ask(&ada()).by_client("keeper").decide().unwrap();
    let login = login(&first);
    assert_eq!(login.until(), UnixTime::from_seconds(NOW + 8 * 3_600));
    // The login survives storage in the database.
    let stored = StoredLogin::from_stored(&login.to_stored()).unwrap().to_stored();
    assert_eq!(stored, login.to_stored());

    let next = refresh_login(&asked(&later, "keeper"), &stored).unwrap();
    assert_eq!(next.token.subject, first.token.subject);
    assert_eq!(next.token.claims.members(), first.token.claims.members());
    assert_eq!(next.token.expires, later.now.plus(later.policy.access_token_ttl));
    assert!(exchanged(&next).refreshed && !exchanged(&first).refreshed);
    let used: Vec<&str> = next.replays.iter().map(|replay| replay.refusal.as_str()).collect();
    assert_eq!(used, ["refresh_token_reused"]);
    // The login is the same, and its end does not change.
    let mut after = self::login(&next).to_stored();
    assert_eq!(after.insert("made".to_owned(), json!(NOW)), Some(json!(LATER)));
    let follows = after.insert("next".to_owned(), stored["next"].clone());
    assert_ne!(follows.as_ref(), stored.get("next"), "each refresh token has its own successor");
    assert_eq!(after, stored);
    // Both tokens are revoked together with the login.
    for trailer in [&first.trailer, &next.trailer] {
        let ancestors = trailer.ancestors.items();
        assert_eq!((ancestors.len(), ancestors[0].status), (1, login.revocation().status));
        assert_eq!(ancestors[0].client, trailer.client);
    }
}

#[test]
fn login_is_stored_only_if_policy_allows() {
    let world = world();
    let kept = |ask: TestRequest<'_>| ask.decide().unwrap().continuation.is_some();
    assert!(kept(world.ask(&ada()).by_client("keeper")));
    assert!(!kept(world.ask(&ada())), "another client");
    assert!(!kept(world.ask(&batch()).by_client("keeper")), "a service has its own credentials");
    let actor = with(&ada(), &json!({"sub": "bob"}));
    let acted = with(&ada(), &json!({"may_act": {"sub": "bob"}}));
    assert!(!kept(world.ask(&acted).by_client("keeper").actor(&actor)), "an actor acts for her");
    let acted = with(&ada(), &json!({"act": {"sub": "bob"}}));
    assert!(!kept(world.ask(&acted).by_client("keeper")), "the provider names an actor");
    assert!(!kept(world.ask(&ada()).by_client("keeper").with_view(stale())), "the view is stale");
    // A provider that sends logout tokens must name the session.
    let mut world = world;
    let provider = world.policy.providers.get_mut(super::world::GLOBAL).unwrap();
    provider.logout_audience = vec!["exequatur".to_owned()];
    let keeps = |claims: &Value| {
        world.ask(claims).by_client("keeper").decide().unwrap().continuation.is_some()
    };
    assert!(!keeps(&ada()) && keeps(&with(&ada(), &json!({"sid": "s-1"}))));
}

/// The index is drawn before the decision. Another token may get it if this one does not use it.
#[test]
fn a_token_names_a_login_only_if_the_login_is_stored() {
    let world = world();
    let reference = kept(&world).revocation().status;
    let uses = |token: Result<Authorization, Refusal>| {
        let token = token.unwrap();
        assert!(token.uses(token.token.status));
        assert_eq!(token.uses(reference), !token.trailer.ancestors.items().is_empty());
        token.uses(reference)
    };
    assert!(uses(world.ask(&ada()).by_client("keeper").decide()));
    let under_stale_view = world.ask(&ada()).by_client("keeper").with_view(stale()).decide();
    assert!(!uses(under_stale_view), "a login that may be revoked is not stored");
    assert!(!uses(world.ask(&ada()).decide()), "a client without refresh tokens");
    let mut own = asked(&world, "keeper");
    own.request.grant_type = GRANT_CLIENT_CREDENTIALS.to_owned();
    assert!(!uses(own.decide_by(GrantInput::Nothing)), "a token for the client itself");
}

#[test]
fn refresh_token_is_bound_to_client_and_login() {
    let now = world();
    let later = later();
    let stored = kept(&now).to_stored();
    assert_eq!(refusal(refresh_login(&asked(&later, "keeper"), &stored)), "");
    assert_eq!(refusal(refresh_login(&asked(&later, "gateway-eu"), &stored)), "grant_not_allowed");
    let nothing = asked(&later, "keeper").decide_by(GrantInput::Login {
        login: None,
        used: None,
        account: AccountFacts::NotAsked,
    });
    assert_eq!(refusal(nothing), UNACCEPTABLE);
    for (name, value) in [
        ("client", json!("gateway-eu")),
        ("until", json!(LATER)),
        ("issuer", json!("https://elsewhere.example")),
        ("claims", json!({})),
        ("claims", with(&ada(), &json!({"home_region": "us"}))),
        ("claims", with(&ada(), &json!({"azp": "another", "aud": ["https://exequatur.example"]}))),
        ("kind", json!("urn:ietf:params:oauth:token-type:id_token")),
        ("cnf", json!({"jkt": "k-1"})),
        ("cnf", json!({"later": "x"})),
        ("trailer", json!("")),
        ("next", json!("x")),
    ] {
        let mut altered = stored.clone();
        altered.insert(name.to_owned(), value);
        assert_eq!(
            refusal(refresh_login(&asked(&later, "keeper"), &altered)),
            UNACCEPTABLE,
            "{name}"
        );
    }
    let mut abroad = asked(&later, "keeper");
    abroad.request.resource = Vec::new();
    abroad.request.audience = vec![US_ISSUER.to_owned()];
    assert_eq!(refusal(refresh_login(&abroad, &stored)), "border_not_allowed");
}

#[test]
fn retry_within_a_minute_gets_the_same_refresh_token() {
    let stored = kept(&world()).to_stored();
    let later = later();
    let issued = |authorization: &Authorization| {
        let continuation = authorization.continuation.clone().unwrap();
        (continuation.refresh_token.as_str().to_owned(), continuation.login.is_some())
    };
    let (next, is_new) = issued(&refresh_login(&asked(&later, "keeper"), &stored).unwrap());
    assert!(is_new);
    for at in [LATER - 60, LATER, LATER + 600] {
        let again =
            refresh_login_after(&asked(&later, "keeper"), &stored, Some(used(at, false))).unwrap();
        assert_eq!(issued(&again), (next.clone(), false), "{at}");
        assert!(again.replays.is_empty(), "nothing is used up: it was before");
    }
    let stolen =
        refresh_login_after(&asked(&later, "keeper"), &stored, Some(used(LATER - 61, false)));
    assert_eq!(refusal(stolen), "refresh_token_reused");
}

/// A client that has used the next refresh token has received it, so another party repeats the
/// request.
#[test]
fn old_refresh_token_counts_as_reused_after_its_successor() {
    let stored = kept(&world()).to_stored();
    let later = later();
    for at in [LATER - 61, LATER - 60, LATER] {
        let stolen = refresh_login_after(&asked(&later, "keeper"), &stored, Some(used(at, true)));
        assert_eq!(refusal(stolen), "refresh_token_reused", "{at}");
    }
}

#[test]
fn refresh_rollback_and_retry_exclude_each_other() {
    let first = kept(&world());
    let later = later();
    let stored = first.to_stored();
    let using = refresh_login(&asked(&later, "keeper"), &stored).unwrap().continuation.unwrap();
    assert_eq!(using.undelivered(), Some(first.returned_again()));
    let again =
        refresh_login_after(&asked(&later, "keeper"), &stored, Some(used(LATER, false))).unwrap();
    assert_eq!(again.continuation.unwrap().undelivered(), None, "it did not store the token");
    assert_ne!(first.returned_again().key, first.next().stored_id());
}

#[test]
fn refreshed_token_never_exceeds_the_first() {
    let now = world();
    let later = later();
    let granted =
        |ask: &TestRequest<'_>, stored| refresh_login(ask, stored).map(|token| token.token.scope);
    let all = now.ask(&ada()).by_client("keeper").decide().unwrap().token.scope;
    let (one, other) = all.split_once(' ').unwrap();
    let narrowed = now.ask(&ada()).by_client("keeper").scope(one).decide().unwrap();
    let stored = login(&narrowed).to_stored();
    assert_eq!(granted(&asked(&later, "keeper"), &stored).unwrap(), one);
    let more = refresh_login(&asked(&later, "keeper").scope(other), &stored);
    assert_eq!(refusal(more), "scope_not_allowed");
    assert_eq!(granted(&asked(&later, "keeper"), &kept(&now).to_stored()).unwrap(), all);
    // The policy has become stricter since the login began.
    let mut shorter = later;
    let keeper = shorter.policy.clients.get_mut(&ClientId::new("keeper")).unwrap();
    keeper.refresh_for = Some(Ttl::from_seconds(4 * 3_600));
    assert_eq!(refusal(refresh_login(&asked(&shorter, "keeper"), &stored)), UNACCEPTABLE);
}

#[test]
fn a_condition_that_no_longer_applies_does_not_limit_later_tokens() {
    let policy = "@drop(\"orders:write\") forbid (principal, action, resource);";
    let condition = format!("[[condition]]\nid = \"test\"\npolicies = '''{policy}'''\n");
    let strict = world_of(&format!("{REGION}\n{condition}"));
    let first = strict.ask(&ada()).by_client("keeper").decide().unwrap();
    let stored = login(&first).to_stored();
    assert_eq!(first.token.scope, "orders:read");
    assert_eq!(
        refresh_login(&asked(&strict, "keeper"), &stored).unwrap().token.scope,
        first.token.scope
    );
    let next = refresh_login(&asked(&later(), "keeper"), &stored).unwrap();
    assert_eq!(next.token.scope, "orders:read orders:write");
}

#[test]
fn refresh_token_is_bound_to_the_proved_key() {
    let now = world();
    let later = later();
    let mut ask = now.ask(&ada()).by_client("keeper");
    ask.proved = Some(key("k-1"));
    let stored = login(&ask.decide().unwrap()).to_stored();
    let certificate = |byte| {
        let confirmation = Confirmation::from_certificate_digest(&[byte; 32]);
        Some(ProvedKey { confirmation, replay: None })
    };
    let mut renewed = now.ask(&ada()).by_client("keeper");
    renewed.proved = certificate(1);
    let by_certificate = login(&renewed.decide().unwrap()).to_stored();
    for (proved, expected) in
        [(certificate(2), ""), (None, UNACCEPTABLE), (Some(key("k-1")), UNACCEPTABLE)]
    {
        let mut ask = asked(&later, "keeper");
        ask.proved = proved;
        assert_eq!(refusal(refresh_login(&ask, &by_certificate)), expected);
    }
    for (proved, expected) in [(None, UNACCEPTABLE), (Some("k-2"), UNACCEPTABLE), (Some("k-1"), "")]
    {
        let mut ask = asked(&later, "keeper");
        ask.proved = proved.map(key);
        assert_eq!(refusal(refresh_login(&ask, &stored)), expected, "{proved:?}");
    }
}

#[test]
fn revocation_or_policy_change_ends_refresh() {
    let stored = kept(&world()).to_stored();
    let reference = kept(&world()).revocation().status;
    let here = RegionNumber::new(1).unwrap();
    let mut later = later();
    let end = |target| {
        let expires_at = UnixTime::from_seconds(LATER).plus(Ttl::from_seconds(40_000));
        let revoke = Revoke { owner: here, target, mode: Mode::Cutoff, expires_at };
        let mut pending = PendingRevocations::default();
        pending.add(&revoke);
        RevocationView::alone(Arc::new(pending))
    };
    let StatusTarget { list, index } =
        StatusTarget { list: reference.list, index: reference.index };
    later.revocations = end(Target::Status(StatusTarget { list, index }));
    assert_eq!(refusal(refresh_login(&asked(&later, "keeper"), &stored)), UNACCEPTABLE);
    // A cut-off of the client ends its earlier logins.
    later.revocations = end(Target::Client(ClientId::new("keeper").number()));
    let cut = refusal(refresh_login(&asked(&later, "keeper"), &stored));
    assert!([UNACCEPTABLE, "revocation_undecided"].contains(&cut), "{cut}");
    let key = seal_keys(&later.policy).digest.newest().1.clone();
    let subject = exequatur_policy::subject::Subject {
        issuer: super::world::GLOBAL,
        tenant: None,
        value: "ada",
    };
    later.revocations = end(key.subject(here, &subject).target());
    let refused = refusal(refresh_login(&asked(&later, "keeper"), &stored));
    assert_eq!(refused, UNACCEPTABLE);

    later.revocations = RevocationView::default();
    assert_eq!(
        refusal(refresh_login(&asked(&later, "keeper").with_view(stale()), &stored)),
        "view_stale"
    );
    let mut ask = asked(&later, "keeper");
    ask.request.resource = vec![BANK.to_owned()];
    assert_eq!(refresh_login(&ask, &stored).unwrap().token.audience, BANK);
    later.policy.clients.get_mut(&ClientId::new("keeper")).unwrap().resources =
        vec![ORDERS.to_owned()];
    let mut ask = asked(&later, "keeper");
    ask.request.resource = vec![BANK.to_owned()];
    assert_eq!(refusal(refresh_login(&ask, &stored)), "target_unknown");
    // The request contains no subject token.
    assert!(matches!(ask.subject, PresentedToken::Read(_)));
}

#[test]
fn refreshed_tokens_keep_the_first_permissions() {
    let resource = "audience      = \"orders\"\n";
    let known = |actions: &str| {
        let details =
            format!("authorization_details = {{ export = {{ actions = [{actions}] }} }}\n");
        world_of(&REGION.replacen(resource, &format!("{resource}{details}"), 1))
    };
    let world = known("\"list\", \"read\"");
    let read = json!([{"type": "export", "actions": ["read"]}]);
    let mut first = world.ask(&with(&ada(), &json!({ "authorization_details": read })));
    first.request.authorization_details = Some(read.to_string());
    let stored = login(&first.by_client("keeper").decide().unwrap()).to_stored();
    let next = |world: &World| {
        let next = refresh_login(&asked(world, "keeper"), &stored);
        next.map(|next| next.token.authorization_details()).map_err(|refusal| refusal.id.as_str())
    };
    assert_eq!(next(&world), Ok(Some(read)));
    assert_eq!(
        next(&known("\"list\"")),
        Err("authorization_details_unsupported"),
        "policy has changed"
    );
    let wider = refresh_login(&asked(&world, "keeper").scope("orders:write"), &stored);
    assert_eq!(wider.unwrap_err().id.as_str(), "scope_not_allowed", "the first token had no scope");
    let mut elsewhere = asked(&world, "keeper");
    elsewhere.request.resource = vec![BANK.to_owned()];
    assert_eq!(refresh_login(&elsewhere, &stored).unwrap().token.authorization_details(), None);
}
