//! Requests that services and attackers can send with a token of the region, each as a row of a
//! table. Case 38, a database that does not answer, is tested with the node's endpoints.

use exequatur_core::{
    oauth::{GRANT_CLIENT_CREDENTIALS, TokenType},
    refusal::{self, RefusalId},
    time::UnixTime,
};
use exequatur_exchange::{
    authorization::Authorization,
    decision::GrantInput,
    seal::DigestKey,
    single_use::Replay,
    token::{OpaqueToken, OpaqueUse},
};
use exequatur_ledger::{
    BlockId, Mode, Revoke, Target,
    revocation::{PendingRevocations, RevocationView},
};
use exequatur_policy::{client::ClientId, subject::Subject};
use exequatur_verify::jose::base64url;
use serde_json::{Value, json};

use super::{
    super::{
        borders::{person, refused},
        bound::key,
        ledger::{self, region},
        world::{GLOBAL, ISSUER, TestRequest, US_ISSUER, World, read, signed_by, with},
    },
    ARCHIVE, BANK, BILLING, EXPORTS, ONE, ORDERS, PARCELS, Region, Regions, VAULT, view_aged,
};

/// A case: its number and input, the expected refusal or an empty text, and the function that
/// sends it.
type Row = (&'static str, &'static str, fn(&mut Regions) -> &'static str);

const UNSUPPORTED: &str = "authorization_details_unsupported";

const ROWS: &[Row] = &[
    ("1 a token of another service", "requester_not_allowed", |r| {
        refused_by("billing-api", r, |_| ())
    }),
    ("2 the gateway's own token", "requester_not_allowed", |r| refused_by("gateway-eu", r, |_| ())),
    ("3 a client that may only introspect", "requester_not_allowed", watcher_case),
    ("4 a client without the grant", "grant_not_allowed", |r| refused_by("orders-idle", r, |_| ())),
    ("5 a target of the client, not of the service", "call_not_allowed", |r| {
        refused_by("orders-api", r, |ask| ask.request.resource = vec![ARCHIVE.to_owned()])
    }),
    ("6 an unknown target", "target_unknown", |r| {
        refused_by("orders-api", r, |ask| ask.request.resource = vec!["urn:example:x".to_owned()])
    }),
    ("7 two targets", "target_ambiguous", |r| {
        refused_by("orders-api", r, |ask| ask.request.audience = vec![VAULT.to_owned()])
    }),
    ("8 no target of several", "target_missing", |r| {
        refused_by("orders-api", r, |ask| ask.request.resource.clear())
    }),
    ("8 no target, and a scope of one service", "", |r| {
        refused_by("orders-api", r, |ask| {
            ask.request.resource.clear();
            ask.request.scope = Some("invoices:read".to_owned());
        })
    }),
    ("8 no target, and a scope beyond the border", "target_missing", |r| {
        refused_by("orders-api", r, |ask| {
            ask.request.resource.clear();
            ask.request.scope = Some("stock:read".to_owned());
        })
    }),
    ("9 a scope that the token's own do not give", "scope_not_allowed", |r| {
        let reads = with(&person(), &json!({"scope": "orders:read"}));
        let token = r.first_of(&reads);
        let creates = Some("invoices:create".to_owned());
        r.eu.refusal("orders-api", &token, |ask| ask.request.scope = creates)
    }),
    ("9 a scope that no service has", "scope_unknown", |r| {
        refused_by("orders-api", r, |ask| ask.request.scope = Some("invoices:burn".to_owned()))
    }),
    ("10 a token without scopes", "scope_not_allowed", |r| for_detail(r, true, ORDERS, BILLING)),
    ("10 a token for a detail", "scope_not_allowed", |r| for_detail(r, true, EXPORTS, ARCHIVE)),
    ("10 a service without scopes", "", |r| for_detail(r, false, EXPORTS, ARCHIVE)),
    ("10 a detail for the first service", UNSUPPORTED, |r| {
        r.eu.refusal("orders-api", &restricted_at(r, ORDERS), |_| ())
    }),
    ("10 a detail for the next service", UNSUPPORTED, |r| {
        r.eu.refusal("orders-api", &restricted_at(r, BILLING), |_| ())
    }),
    ("10 a detail for a third service", "", |r| {
        r.eu.refusal("orders-api", &restricted_at(r, BANK), |_| ())
    }),
    ("10 a detail, and a call abroad", UNSUPPORTED, |r| {
        let token = r.eu.call("orders-api", &restricted_at(r, BANK), BILLING).unwrap();
        r.eu.refusal("billing-api", &token, |ask| ask.request.resource = vec![US_ISSUER.to_owned()])
    }),
    ("10 a detail, and a border grant", UNSUPPORTED, |r| {
        let details = json!([{"type": "export", "actions": ["list"]}]);
        let claims = with(&person(), &json!({ "authorization_details": details }));
        r.eu.world.ask(&claims).to(&[US_ISSUER], &[]).refusal()
    }),
    ("11 authorization details", "authorization_details_unsupported", |r| {
        let details = Some(r#"[{"type":"export","actions":["list"]}]"#.to_owned());
        refused_by("orders-api", r, |ask| ask.request.authorization_details = details)
    }),
    ("12 a bound token without a proof", "subject_token_bound", |r| {
        let token = bound(r);
        r.eu.refusal("orders-api", &token, |_| ())
    }),
    ("13 a bound token and a client with a secret", "subject_token_bound", |r| {
        let token = bound(r);
        r.eu.refusal("orders-secret", &token, |ask| ask.proved = Some(key("k-2")))
    }),
    ("14 a bound token and a key of its own", "", |r| {
        let token = bound(r);
        r.eu.refusal("orders-api", &token, |ask| ask.proved = Some(key("k-2")))
    }),
    ("15 a bearer token for a service that wants bound ones", "sender_constraint_required", |r| {
        refused_by("orders-api", r, |ask| ask.request.resource = vec![VAULT.to_owned()])
    }),
    ("16 the same proof twice", "proof_replayed", |r| {
        let token = r.first();
        let issued = [(), ()].map(|()| {
            let mut ask = r.eu.ask("orders-api", &token).to(&[BILLING], &[]);
            ask.proved = Some(key("k-2"));
            r.eu.decide(&ask).unwrap()
        });
        used_twice(&issued, refusal::PROOF_REPLAYED)
    }),
    ("17 an expired token", "subject_token_expired", |r| {
        let token = r.first();
        r.eu.world.now = r.eu.find(&token).unwrap().expires();
        r.eu.refusal("orders-api", &token, |_| ())
    }),
    ("18 a hundred exchanges of one token", "", repeat_100_times),
    ("19 a revoked token", "subject_token_revoked", |r| {
        let token = r.first();
        r.revoke_token(&token);
        r.eu.refusal("orders-api", &token, |_| ())
    }),
    ("20 a token of a revoked one", "subject_token_revoked", |r| {
        let first = r.first();
        let token = r.eu.call("orders-api", &first, BILLING).unwrap();
        let token = r.eu.call("billing-api", &token, ORDERS).unwrap();
        r.revoke_token(&first);
        r.eu.refusal("orders-api", &token, |_| ())
    }),
    ("21 a token of a revoked client's token", "subject_token_revoked", |r| {
        let token = r.chain(&[("orders-api", BILLING)]).unwrap();
        r.revoke(Target::Client(ClientId::new("gateway-eu").number()), Mode::Cutoff);
        r.eu.refusal("billing-api", &token, |ask| ask.request.resource = vec![ORDERS.to_owned()])
    }),
    ("22 a user who has logged out", "login_revoked", |r| {
        let token = r.chain(&[("orders-api", BILLING)]).unwrap();
        r.revoke(session(), Mode::Cutoff);
        r.eu.refusal("billing-api", &token, |ask| ask.request.resource = vec![ORDERS.to_owned()])
    }),
    ("23 a blocked client", "client_blocked", |r| {
        r.revoke(
            Target::Client(ClientId::new("orders-api").number()),
            Mode::Block(BlockId::default()),
        );
        refused_by("orders-api", r, |_| ())
    }),
    ("24 a revocation that is not decided", "revocation_undecided", undecided),
    ("25 a revocation at the same moment", "", token_racing_revocation),
    ("26 a fifth call, abroad", "chain_too_long", |r| {
        let calls = [("orders-api", BILLING), ("billing-api", ORDERS), ("orders-api", BILLING)];
        let token = r.remote_token(&r.grant(&r.chain(&calls).unwrap()));
        r.us.refusal("stock-api", &token, |ask| ask.request.resource = vec![PARCELS.to_owned()])
    }),
    ("27 services that call each other", "chain_too_long", |r| {
        let circle = [("orders-api", BILLING), ("billing-api", ORDERS)];
        assert!(r.chain(&[circle, circle].concat()).is_ok());
        r.chain(&[circle, circle, circle].concat()).unwrap_err()
    }),
    ("28 a client that `may_act` does not name", "actor_not_allowed", |r| {
        let token = r.first_of(&with(&person(), &json!({"may_act": {"azp": "gateway"}})));
        r.eu.refusal("orders-api", &token, |_| ())
    }),
    ("28 a service in another region", "chain_too_long", named_actor_case),
    ("29 a client that does not want to be named", "", |r| {
        let token = r.eu.call("orders-quiet", &r.first(), BILLING).unwrap();
        assert_eq!(r.eu.payload(&token)["act"]["sub"], "client:orders-quiet");
        ""
    }),
    ("30 an actor token", "actor_token_type_unsupported", |r| {
        let kind = Some(TokenType::AccessToken.urn().to_owned());
        refused_by("orders-api", r, |ask| ask.request.actor_token_type = kind)
    }),
    ("30 an actor token without a type", "actor_token_type_unsupported", |r| {
        refused_by("orders-api", r, |ask| ask.actor = Some(read("x")))
    }),
    ("31 a token of the region as an actor token", "actor_token_untrusted", |r| {
        let actor = r.first();
        let mut ask = r.eu.world.ask(&person());
        ask.request.actor_token_type = Some(TokenType::AccessToken.urn().to_owned());
        ask.actor = Some(read(&actor));
        ask.refusal()
    }),
    ("32 a token of another region", "subject_token_elsewhere", |r| {
        issued_by(r, US_ISSUER, &json!({ "iss": US_ISSUER }))
    }),
    ("33 a token of a stolen key", "subject_token_not_kept", |r| {
        issued_by(r, ISSUER, &json!({"jti": "AAAAAAAAAAAAAAAAAAAAAA"}))
    }),
    ("33 a token of a stolen key with the `jti` of a real one", "subject_token_not_kept", |r| {
        issued_by(r, ISSUER, &json!({"exp": ledger::NOW + 86_400}))
    }),
    ("34 a token from before its service had calls", "subject_token_not_kept", |r| {
        let token = r.first();
        r.eu.stored.borrow_mut().clear();
        r.eu.refusal("orders-api", &token, |_| ())
    }),
    ("35 a changed token", "subject_token_untrusted", |r| {
        let token = r.first();
        let mut parts = token.split('.');
        let header = parts.next().unwrap();
        let signature = parts.next_back().unwrap();
        let payload = with(&Value::Object(r.eu.payload(&token)), &json!({"scope": "orders:write"}));
        let changed = format!("{header}.{}.{signature}", base64url(payload.to_string().as_bytes()));
        r.eu.refusal("orders-api", &changed, |_| ())
    }),
    ("35 a token of an unknown key", "subject_token_untrusted", |r| {
        issued_by(r, "https://evil.example", &json!({}))
    }),
    ("35 an invented opaque token", "subject_token_untrusted", |r| {
        let invented = OpaqueToken::new(OpaqueUse::Access, &[99; 32]);
        r.eu.refusal("orders-api", invented.as_str(), |_| ())
    }),
    ("36 a token without a signature", "subject_token_algorithm", |r| {
        let payload = Value::Object(r.eu.payload(&r.first()));
        let header = json!({"alg": "none", "typ": "at+jwt"});
        let [header, payload] =
            [header, payload].map(|part| base64url(part.to_string().as_bytes()));
        r.eu.refusal("orders-quiet", &format!("{header}.{payload}."), |_| ())
    }),
    ("37 a refresh token", "subject_token_kind", |r| {
        let token = OpaqueToken::new(OpaqueUse::Refresh, &[1; 32]);
        r.eu.refusal("orders-api", token.as_str(), |_| ())
    }),
    ("37 a border grant of the region", "subject_token_kind", |r| {
        let grant = r.grant(&r.chain(&[("orders-api", BILLING)]).unwrap());
        r.eu.refusal("orders-api", &grant, |_| ())
    }),
    ("37 a status list", "subject_token_kind", |r| {
        let list = signed_by(ISSUER, &json!({"typ": "statuslist+jwt"}), &json!({"iss": ISSUER}));
        r.eu.refusal("orders-api", &list, |_| ())
    }),
    ("37 an access token declared as an ID token", "subject_token_kind", |r| {
        let kind = TokenType::IdToken.urn().to_owned();
        refused_by("orders-api", r, |ask| ask.request.subject_token_type = kind)
    }),
    ("37 a token without a declared type", "parameter_missing", |r| {
        refused_by("orders-api", r, |ask| ask.request.subject_token_type.clear())
    }),
    ("39 a view that is too old", "view_stale", |r| {
        refused_by("orders-api", r, |ask| ask.view = view_aged(600))
    }),
    ("39 a view that is somewhat old", "", |r| {
        refused_by("orders-api", r, |ask| ask.view = view_aged(20))
    }),
    ("39 a view that is somewhat old, and a user from abroad", "view_stale", |r| {
        let token = visitor(r);
        r.us.refusal("stock-api", &token, |ask| {
            ask.request.resource = vec![PARCELS.to_owned()];
            ask.view = view_aged(20);
        })
    }),
    ("40 a service that requires a stronger login", "authentication_insufficient", |r| {
        refused_by("orders-api", r, |ask| ask.request.resource = vec![BANK.to_owned()])
    }),
    ("41 a service of another tenant", "target_tenant", |r| {
        refused_by("orders-api", r, |ask| ask.request.resource = vec![ONE.to_owned()])
    }),
    ("42 a refresh token is requested", "requested_token_type_unsupported", |r| {
        requested(r, "urn:ietf:params:oauth:token-type:refresh_token")
    }),
    ("42 a transaction token is requested", "requested_token_type_unsupported", |r| {
        requested(r, "urn:ietf:params:oauth:token-type:txn_token")
    }),
    ("42 an identity assertion is requested", "requested_token_type_unsupported", |r| {
        requested(r, "urn:ietf:params:oauth:token-type:id-jag")
    }),
    ("43 a crossing without a border for the client", "border_not_allowed", |r| {
        refused_by("orders-api", r, |ask| ask.request.resource = vec![US_ISSUER.to_owned()])
    }),
    ("43 a suspended border", "border_suspended", |r| {
        let token = r.chain(&[("orders-api", BILLING)]).unwrap();
        let number = r.eu.world.policy.borders["eu-us-stock"].number();
        r.revoke(Target::BorderRule(number), Mode::Block(BlockId::default()));
        r.eu.refusal("billing-api", &token, |ask| ask.request.resource = vec![US_ISSUER.to_owned()])
    }),
    ("44 a grant under another key", "grant_bound", |r| {
        let grant = bound_grant(r);
        refused(r.redeem(&grant, |ask| ask.proved = Some(key("k-4"))))
    }),
    ("44 a grant under its key", "", |r| {
        let grant = bound_grant(r);
        refused(r.redeem(&grant, |ask| ask.proved = Some(key("k-3"))))
    }),
    ("44 a grant twice", "grant_replayed", |r| {
        let grant = r.grant(&r.chain(&[("orders-api", BILLING)]).unwrap());
        let issued = [(), ()].map(|()| r.redeem(&grant, |_| ()).unwrap());
        used_twice(&issued, refusal::GRANT_REPLAYED)
    }),
    ("45 a second border", "second_border", |r| {
        let token = visitor(r);
        r.us.refusal("stock-api", &token, |ask| ask.request.resource = vec![ISSUER.to_owned()])
    }),
    ("45 a crossing with a service's own token", "border_of_service", |r| {
        let mut ask = r.eu.world.ask(&person()).by_client("nightly").with_random_byte(r.eu.draw());
        ask.request.grant_type = GRANT_CLIENT_CREDENTIALS.to_owned();
        let own = r.eu.deliver(&ask.decide_by(GrantInput::Nothing).unwrap());
        let token = r.eu.call("orders-api", &own, BILLING).unwrap();
        r.eu.refusal("billing-api", &token, |ask| ask.request.resource = vec![US_ISSUER.to_owned()])
    }),
];

#[test]
fn each_invalid_call_has_its_own_refusal() {
    let mut faults = Vec::new();
    for (name, expected, run) in ROWS {
        let found = run(&mut Regions::new());
        if found != *expected {
            faults.push(format!("{name}: `{found}`, not `{expected}`"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// Returns the refusal of a changed request for the billing service, with the gateway's token.
fn refused_by(
    client: &'static str,
    regions: &Regions,
    change: impl FnOnce(&mut TestRequest<'_>),
) -> &'static str {
    regions.eu.refusal(client, &regions.first(), change)
}

fn requested(regions: &Regions, kind: &str) -> &'static str {
    refused_by("orders-api", regions, |ask| {
        ask.request.requested_token_type = Some(kind.to_owned());
    })
}

/// Returns the refusal of a token that differs from a real one, and is signed by another key or
/// never issued.
fn issued_by(regions: &Regions, signer: &str, change: &Value) -> &'static str {
    let payload = Value::Object(regions.eu.payload(&regions.first()));
    let text = signed_by(signer, &json!({"typ": "at+jwt"}), &with(&payload, change));
    regions.eu.refusal("orders-api", &text, |_| ())
}

/// Returns a token for the first service that is bound to the gateway's key.
fn bound(regions: &Regions) -> String {
    let region = &regions.eu;
    let mut ask = region.world.ask(&person()).with_random_byte(region.draw());
    ask.proved = Some(key("k-1"));
    region.deliver(&ask.decide().unwrap())
}

/// Returns a border grant that is bound to the key `k-3`.
fn bound_grant(regions: &Regions) -> String {
    let region = &regions.eu;
    let token = regions.chain(&[("orders-api", BILLING)]).unwrap();
    let mut ask = region.ask("billing-api", &token).to(&[US_ISSUER], &[]);
    ask.proved = Some(key("k-3"));
    region.deliver(&region.decide(&ask).unwrap())
}

/// Returns the token of a user from `eu-central` for a service in `us-east`.
fn visitor(regions: &Regions) -> String {
    regions.remote_token(&regions.grant(&regions.chain(&[("orders-api", BILLING)]).unwrap()))
}

/// Returns the id with which a region refuses the second of two requests with the same proof or
/// grant.
fn used_twice(issued: &[Authorization; 2], id: RefusalId) -> &'static str {
    let [first, second] = issued;
    let is_used = |replay: &&Replay| replay.refusal == id && first.replays.contains(replay);
    second.replays.iter().find(is_used).map_or("", |replay| replay.refusal.as_str())
}

/// Returns the revocation target of the user's session at home.
fn session() -> Target {
    let session = Subject { issuer: GLOBAL, tenant: None, value: "s-1" };
    DigestKey::new(&[4; 32]).session(region(1), &session).target()
}

fn watcher_case(regions: &mut Regions) -> &'static str {
    let token = regions.first();
    let valid = regions.eu.refusal("watcher", &token, |_| ());
    regions.revoke_token(&token);
    assert_eq!(regions.eu.refusal("watcher", &token, |_| ()), valid, "the state is not revealed");
    valid
}

/// Returns the refusal of a call from `service` to `next` with a token that has no scope. With
/// `is_limited`, it is for one authorization detail.
fn for_detail(regions: &Regions, is_limited: bool, service: &str, next: &str) -> &'static str {
    let details = json!([{"type": "export", "actions": ["list"]}]);
    let region = &regions.eu;
    let carried = is_limited.then_some(&details);
    let claims = with(&person(), &json!({ "authorization_details": carried }));
    let mut ask = region.world.ask(&claims).with_random_byte(region.draw()).to(&[service], &[]);
    ask.request.authorization_details = is_limited.then(|| details.to_string());
    let token = region.deliver(&ask.decide().unwrap());
    assert!(!region.payload(&token).contains_key("scope"));
    region.refusal("orders-api", &token, |ask| ask.request.resource = vec![next.to_owned()])
}

/// Returns a token for the first service, whose global token has a detail for `service`.
fn restricted_at(regions: &Regions, service: &str) -> String {
    let detail = match service {
        ORDERS => json!({"type": "export", "actions": ["list"]}),
        _ => json!({"type": "payment", "locations": [service]}),
    };
    regions.first_of(&with(&person(), &json!({ "authorization_details": [detail] })))
}

/// The gateway is the only client that may act for the user, and it sends the user to `us-east`.
fn named_actor_case(regions: &mut Regions) -> &'static str {
    let refused = |claims: &Value| {
        let claims = with(&person(), claims);
        let ask =
            regions.eu.world.ask(&claims).with_random_byte(regions.eu.draw()).to(&[US_ISSUER], &[]);
        let token = regions.remote_token(&regions.eu.deliver(&ask.decide().unwrap()));
        regions.us.refusal("stock-api", &token, |ask| {
            ask.request.resource = vec![PARCELS.to_owned()];
        })
    };
    assert_eq!(refused(&json!({"scope": "stock:reserve"})), "");
    refused(&json!({"scope": "stock:reserve", "may_act": {"azp": "gateway"}}))
}

/// No exchange extends the lifetime, however often and however far it is repeated.
fn repeat_100_times(regions: &mut Regions) -> &'static str {
    let first = regions.first();
    let expires = |region: &Region, text: &str| region.payload(text)["exp"].clone();
    let expected = expires(&regions.eu, &first);
    for second in 1..=100 {
        regions.eu.world.now = UnixTime::from_seconds(ledger::NOW + second);
        let mut token = first.clone();
        for (client, to) in [("orders-api", BILLING), ("billing-api", ORDERS)] {
            token = regions.eu.call(client, &token, to).unwrap();
            assert_eq!(expires(&regions.eu, &token), expected);
        }
    }
    ""
}

fn undecided(regions: &mut Regions) -> &'static str {
    let token = regions.first();
    let expires_at = UnixTime::from_seconds(ledger::NOW + 3_600);
    let mut pending = PendingRevocations::default();
    pending.add(&Revoke { owner: region(1), target: session(), mode: Mode::Cutoff, expires_at });
    regions.eu.world.revocations = RevocationView::alone(pending.into());
    regions.eu.refusal("orders-api", &token, |_| ())
}

/// A node that does not know of a revocation yet issues a token, and the revocation covers it.
fn token_racing_revocation(regions: &mut Regions) -> &'static str {
    let first = regions.first();
    let second = regions.eu.call("orders-api", &first, BILLING).unwrap();
    regions.revoke_token(&first);
    let World { revocations, now, .. } = &regions.eu.world;
    let token = regions.eu.find(&second).unwrap();
    assert!(revocations.is_revoked(&token.revocable(), *now));
    ""
}
