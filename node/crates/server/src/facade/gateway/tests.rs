//! Tests of the answers to gateways: tokens that are exchanged for them, the audit log, and proofs of
//! possession.

use std::sync::Arc;

use axum::extract::Request;
use exequatur_consensus::consensus::SharedLedger;
use exequatur_core::{
    oauth::{GRANT_TOKEN_EXCHANGE, TokenType},
    time::Ttl,
};
use exequatur_issuance::audit::CounterKey;
use exequatur_ledger::revocation::Revocation;
use exequatur_platform::{
    clock::Clock as _,
    net::listener::{RemoteOrigin, RemotePeer},
    telemetry::{logs::testing::LogLines, metrics::Endpoint},
};
use exequatur_policy::{client::ClientId, region_policy::RegionPolicy};
use exequatur_testkit::{http::Answer, jwt::payload_of, keys::Key};
use exequatur_verify::{
    jose::{base64url, from_base64url, sha256},
    status_list::StatusReference,
};
use futures_util::future::{join, join3};
use http::request::Builder;
use serde_json::{Value, json};

use crate::facade::{
    call::fresh_nonce,
    pipeline::serve,
    state::{exchanged_tokens::PendingExchanges, forgetting::Forget},
    tests::lab::{Lab, ORDERS, PAYROLL, by_gateway, files, policy, read},
};

/// Returns a question of the client `gateway` about a request with this `Authorization`.
fn question(query: &str, authorization: &str) -> Builder {
    let credentials = by_gateway().headers_ref().unwrap()["authorization"].clone();
    Request::get(format!("/verify?{query}"))
        .header("exequatur-authorization", credentials)
        .header("authorization", authorization)
}

async fn ask(lab: &Lab, question: Builder) -> Answer {
    let request = question.body(axum::body::Body::empty()).unwrap();
    read(serve(&lab.facade, Endpoint::Verify, request).await).await
}

async fn exchange(lab: &Lab, resource: &str, global_token: &str) -> Answer {
    let query = format!("resource={resource}&exchange=true");
    ask(lab, question(&query, &format!("Bearer {global_token}"))).await
}

/// Returns the token that a service gets.
async fn exchanged(lab: &Lab, resource: &str, global_token: &str) -> String {
    let said = exchange(lab, resource, global_token).await;
    assert_eq!(said.status, 200);
    said.header("authorization").strip_prefix("Bearer ").unwrap().to_owned()
}

#[tokio::test]
async fn exchanged_tokens_are_forgotten_after_an_erasure() {
    let lab = Lab::start().await;
    lab.confirm();
    let global_token = lab.provider_token("1");
    let signed = exchanged(&lab, ORDERS, &global_token).await;
    let opaque = exchanged(&lab, PAYROLL, &global_token).await;
    lab.facade.forget(Forget::EndedTokens);
    assert_eq!(exchanged(&lab, PAYROLL, &global_token).await, opaque);
    lab.facade.forget(Forget::StoredClaims);
    assert_ne!(exchanged(&lab, PAYROLL, &global_token).await, opaque);
    assert_eq!(exchanged(&lab, ORDERS, &global_token).await, signed, "it needs no database");
    lab.facade.forget(Forget::Everything);
    assert_ne!(exchanged(&lab, ORDERS, &global_token).await, signed);
}

#[tokio::test]
async fn an_exchanged_token_is_used_again_until_it_is_revoked_or_ends() {
    let lab = Lab::start().await;
    lab.confirm();
    let global_token = lab.provider_token("1");
    let first = exchanged(&lab, ORDERS, &global_token).await;
    assert_eq!(payload_of(&first)["aud"], ORDERS);
    lab.pass(202);
    lab.confirm();
    assert_eq!(exchanged(&lab, ORDERS, &global_token).await, first);
    assert_eq!(exchanged(&lab, ORDERS, &first).await, first, "a regional token passes unchanged");
    lab.pass(68);
    lab.confirm();
    let second = exchanged(&lab, ORDERS, &global_token).await;
    assert_ne!(second, first, "it would end in 30 s");

    let issuer = &lab.facade.policy.issuer;
    let status = StatusReference::from_claim(&payload_of(&second)["status"], issuer).unwrap();
    let expires = lab.clock.now().plus(lab.facade.policy.access_token_ttl);
    lab.facade.shared.revocations.mark([Revocation { status, expires }]);
    assert_ne!(exchanged(&lab, ORDERS, &global_token).await, second, "it was revoked");
    let answer = exchange(&lab, ORDERS, &second).await;
    assert_eq!(answer.error(), (401, "access_token_invalid".to_owned()));
    assert_eq!(lab.records("token_authorized").await.len(), 3);
    // Another service gets another token, here an opaque one.
    assert!(exchanged(&lab, PAYROLL, &global_token).await.starts_with("exq_"));
}

/// Returns the files with a further line in the table of the resource for orders.
fn orders_with(line: &str) -> RegionPolicy {
    let id = format!("id            = \"{ORDERS}\"");
    files().replace(&id, &format!("{id}\n{line}")).policy()
}

#[tokio::test]
async fn only_a_revision_that_adds_keeps_the_tokens() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let global_token = lab.provider_token("1");
    let first = exchanged(&lab, ORDERS, &global_token).await;
    let added = "[[resource]]\nid = \"https://added.example\"\n";
    for next in [policy(), files().append(added).policy()] {
        lab.install(next, None);
        assert_eq!(exchanged(&lab, ORDERS, &global_token).await, first);
    }
    lab.install(policy(), None);
    let second = exchanged(&lab, ORDERS, &global_token).await;
    assert_ne!(second, first, "a resource was removed");
    lab.install(orders_with("ttl = \"200s\""), None);
    assert_ne!(exchanged(&lab, ORDERS, &global_token).await, second);
}

#[tokio::test]
async fn a_new_token_and_a_cached_one_have_the_headers_of_one_that_is_read() {
    for form in ["jwt", "opaque", "wrapped"] {
        let mut lab = Lab::start().await;
        lab.install(orders_with(&format!("token = \"{form}\"")), None);
        lab.confirm();
        let global_token = lab.provider_token("1");
        let headers = async |token: &str| {
            let answer = exchange(&lab, ORDERS, token).await;
            assert_eq!(answer.status, 200, "{form}");
            let claims = from_base64url(answer.header("exequatur-claims")).unwrap();
            let texts = ["subject", "client", "scope", "roles"]
                .map(|name| answer.header(&format!("exequatur-{name}")).to_owned());
            let claims: Value = serde_json::from_slice(&claims).unwrap();
            (answer.header("authorization").to_owned(), texts, claims)
        };
        let new = headers(&global_token).await;
        let regional = new.0.strip_prefix("Bearer ").unwrap();
        for token in [&global_token, regional, regional] {
            assert_eq!(headers(token).await, new, "{form}");
        }
        assert_eq!(lab.introspect(regional).await.json, new.2, "{form}");
        let lookups = ["exchanged_tokens", "regional_tokens"].map(|name| {
            let meters = lab.facade.shared.metrics.cache(name);
            [meters.hits.get(), meters.misses.get()]
        });
        assert_eq!(lookups, [[1, 1], [2, 1]], "{form}: each request counts once");
    }
}

#[tokio::test]
async fn a_user_with_a_token_passes_while_others_fill_the_room_for_exchanges() {
    let mut lab = Lab::start().await;
    lab.facade_mut().shared.pending_exchanges = Arc::new(PendingExchanges::new(2));
    lab.confirm();
    let [known, waiting, late] = ["1", "2", "3"].map(|user| lab.provider_token(user));
    let first = exchanged(&lab, ORDERS, &known).await;
    let (begun, end) = lab.next_signature_fails();
    let meanwhile = async {
        begun.await.unwrap();
        let overloaded = (503, "overloaded".to_owned());
        assert_eq!(exchange(&lab, ORDERS, &late).await.error(), overloaded);
        assert_eq!(exchanged(&lab, ORDERS, &known).await, first);
        lab.pass(289);
        lab.confirm();
        assert_eq!(exchanged(&lab, ORDERS, &known).await, first, "its renewal waits");
        lab.pass(1);
        assert_eq!(
            exchange(&lab, ORDERS, &known).await.error(),
            overloaded,
            "it would end in 10 s"
        );
        end.send(()).unwrap();
    };
    join(Box::pin(exchange(&lab, ORDERS, &waiting)), Box::pin(meanwhile)).await;
    exchanged(&lab, ORDERS, &late).await;
}

#[tokio::test]
async fn an_exchanged_token_ends_when_the_provider_withdraws_the_key_of_its_global_token() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let global_token = lab.provider_token("1");
    let first = exchanged(&lab, ORDERS, &global_token).await;
    let next = Key::named("next").jwk();
    lab.publish_provider_keys(&[next.clone(), lab.provider.jwk()]).await;
    lab.facade.forget(Forget::EndedTokens);
    assert_eq!(exchanged(&lab, ORDERS, &global_token).await, first, "a further key ends nothing");
    lab.publish_provider_keys(&[next]).await;
    lab.facade.forget(Forget::EndedTokens);
    assert_ne!(exchange(&lab, ORDERS, &global_token).await.status, 200);
}

#[tokio::test]
async fn the_default_budget_holds_the_entries_of_100_000_users() {
    let lab = Lab::start().await;
    lab.confirm();
    exchanged(&lab, ORDERS, &lab.provider_token("1")).await;
    lab.facade.shared.cache_memory.report();
    let meters = &lab.facade.shared.metrics.token_cache;
    // The lab's budget is 1 MiB, and the default 256 MiB.
    let users = 256 * meters.capacity_bytes.get() / meters.bytes.get();
    assert!(users > 120_000, "{users}");
}

#[tokio::test]
async fn a_condition_decides_about_each_request_with_the_same_token() {
    let when =
        |condition: &str| format!("forbid (principal, action, resource) when {{ {condition} }};");
    for (text, error) in [
        (when("context.network.isInRange(ip(\"192.0.2.0/24\"))"), (403, "condition_not_met")),
        (when("context.authentication.age > 4"), (403, "condition_not_met")),
        (when("context.view_age > 4"), (403, "condition_not_met")),
        (format!("@max_age(\"4s\") {}", when("true")), (401, "authentication_insufficient")),
    ] {
        let mut lab = Lab::start().await;
        lab.confirm();
        let condition = format!("[[condition]]\nid = \"c\"\npolicies = '''{text}'''\n");
        lab.install(policy(), Some((files().append(&condition).policy(), 10_000)));
        let global_token = lab.provider_token("1");
        let send = async |address: [u8; 4]| {
            let origin = RemoteOrigin::Network((address, 443).into());
            let query = format!("resource={ORDERS}&exchange=true");
            let question = question(&query, &format!("Bearer {global_token}"));
            ask(&lab, question.extension(RemotePeer { origin, certificates: None })).await
        };
        let first = send([10, 1, 2, 3]).await;
        let second = send([10, 1, 2, 3]).await;
        assert_eq!((first.status, second.status), (200, 200), "{text}");
        assert_eq!(second.header("authorization"), first.header("authorization"), "{text}");
        lab.pass(5);
        let (status, id) = error;
        assert_eq!(send([192, 0, 2, 7]).await.error(), (status, id.to_owned()), "{text}");
    }
}

#[tokio::test]
async fn concurrent_requests_share_one_exchange_and_its_failure() {
    let lab = Lab::start().await;
    lab.confirm();
    let global_token = lab.provider_token("1");
    let (begun, end) = lab.next_signature_fails();
    let fail = async {
        begun.await.unwrap();
        end.send(()).unwrap();
    };
    let requests = (exchange(&lab, ORDERS, &global_token), exchange(&lab, ORDERS, &global_token));
    let (first, second, ()) = join3(requests.0, requests.1, fail).await;
    for answer in [first, second] {
        assert_eq!(answer.error(), (503, "signing_unavailable".to_owned()));
        assert_ne!(answer.header("retry-after"), "");
    }
    assert_eq!(lab.records("token_authorized").await.len(), 1);
    exchanged(&lab, ORDERS, &global_token).await;
}

#[tokio::test]
async fn stale_view_answers_503_and_invalid_tokens_are_counted() {
    let lab = Lab::start().await;
    let junk = || question(&format!("resource={ORDERS}"), "Bearer x");
    let stale = ask(&lab, junk()).await;
    assert_eq!(stale.error(), (503, "view_stale".to_owned()));
    assert_eq!((stale.header("www-authenticate"), stale.header("retry-after")), ("", "2"));
    lab.confirm();
    for _ in 0..100 {
        let answer = ask(&lab, junk()).await;
        assert_eq!(answer.error(), (401, "access_token_invalid".to_owned()));
    }
    let refused = lab.records("refused").await;
    assert_eq!(refused.len(), 6, "five of each reason");
    let reason = "access_token_invalid";
    let kind = CounterKey::Refusal(ClientId::new("gateway"), "verify", reason);
    assert_eq!(lab.facade.shared.counted.take(&kind).map(|row| row.count), Some(95));
}

#[tokio::test]
async fn only_the_log_says_why_a_token_is_not_active() {
    let lab = Lab::start().await;
    lab.confirm();
    let expired = lab.token(ORDERS).await;
    lab.pass(300);
    lab.confirm();
    let revoked = lab.token(ORDERS).await;
    let issuer = &lab.facade.policy.issuer;
    let status = StatusReference::from_claim(&payload_of(&revoked)["status"], issuer).unwrap();
    let expires = lab.clock.now().plus(lab.facade.policy.access_token_ttl);
    lab.facade.shared.revocations.mark([Revocation { status, expires }]);
    let (signed, _) = revoked.rsplit_once('.').unwrap();
    let forged = format!("{signed}.{}", expired.rsplit_once('.').unwrap().1);
    let lines = LogLines::default();
    let _listening = lines.listen();
    for (token, cause) in [
        (expired, "`exp` has passed"),
        (revoked, "the token is revoked"),
        (forged, "the signature does not verify"),
        (lab.provider_token("1"), "set `exchange=true`"),
        ("x".to_owned(), "neither a JWT nor an opaque access token"),
    ] {
        let is_logged = || lines.take_with_fields().concat().contains(cause);
        assert_eq!(lab.introspect(&token).await.json, json!({"active": false}));
        assert!(is_logged(), "/introspect: {cause}");
        let question = question(&format!("resource={ORDERS}"), &format!("Bearer {token}"));
        let answer = ask(&lab, question).await;
        assert_eq!(answer.error(), (401, "access_token_invalid".to_owned()));
        assert!(!answer.json.to_string().contains(cause), "the caller learns: {cause}");
        assert!(is_logged(), "/verify: {cause}");
    }
}

/// Returns a token for orders that is bound to a key.
async fn bound_token(lab: &Lab, key: &Key) -> String {
    let now = lab.clock.now().seconds();
    let claims = json!({
        "jti": "0", "htm": "POST", "htu": lab.facade.policy.token_endpoint(), "iat": now,
        "nonce": fresh_nonce(&lab.facade),
    });
    let global_token = lab.provider_token("1");
    let form = [
        ("grant_type", GRANT_TOKEN_EXCHANGE),
        ("subject_token", global_token.as_str()),
        ("subject_token_type", TokenType::AccessToken.urn()),
        ("resource", ORDERS),
    ];
    let request = by_gateway().header("dpop", key.sign_proof(&json!({}), &claims));
    let issued = lab.send(Endpoint::Token, &form, request).await.json;
    issued["access_token"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_bound_token_needs_a_proof_for_the_request_that_the_gateway_received() {
    let lab = Lab::start().await;
    lab.confirm();
    let key = Key::named("holder");
    let now = lab.clock.now().seconds();
    let token = bound_token(&lab, &key).await;

    let query = format!("resource={ORDERS}");
    let send = async |scheme: &str, jti: &str, host: Option<&str>| {
        let claims = json!({
            "jti": jti, "htm": "PUT", "htu": "https://shop.example/orders/7", "iat": now,
            "ath": base64url(&sha256(token.as_bytes())),
        });
        let question = question(&query, &format!("{scheme} {token}"))
            .header("dpop", key.sign_proof(&json!({}), &claims))
            .header("x-forwarded-method", "PUT")
            .header("x-forwarded-proto", "https")
            .header("x-forwarded-uri", "/orders/7?x=1");
        let question = match host {
            Some(host) => question.header("x-forwarded-host", host),
            None => question,
        };
        ask(&lab, question).await
    };
    let shop = Some("shop.example");
    assert_eq!(send("DPoP", "1", shop).await.status, 200);
    for (scheme, jti, host, status, id) in [
        ("DPoP", "1", shop, 401, "proof_replayed"),
        ("DPoP", "2", Some("other.example"), 401, "proof_invalid"),
        ("Bearer", "3", shop, 401, "access_token_bound"),
        // The gateway does not say which request it has received.
        ("DPoP", "4", None, 500, "parameter_missing"),
    ] {
        let answer = send(scheme, jti, host).await;
        assert_eq!(answer.error(), (status, id.to_owned()));
        assert_eq!(answer.header("www-authenticate").starts_with("DPoP "), status == 401, "{id}");
    }
}

#[tokio::test]
async fn no_forwarded_header_chooses_another_part_of_the_url() {
    let lab = Lab::start().await;
    lab.confirm();
    let key = Key::named("holder");
    let token = bound_token(&lab, &key).await;
    let mut jti = 0;
    let mut send = async |scheme: &str, host: &str, paths: &[&str]| {
        jti += 1;
        let claims = json!({
            "jti": jti.to_string(), "htm": "GET", "htu": "https://shop.example/orders/7",
            "iat": lab.clock.now(), "ath": base64url(&sha256(token.as_bytes())),
        });
        let question = question(&format!("resource={ORDERS}"), &format!("DPoP {token}"))
            .header("dpop", key.sign_proof(&json!({}), &claims))
            .header("x-forwarded-method", "GET")
            .header("x-forwarded-proto", scheme)
            .header("x-forwarded-host", host);
        ask(
            &lab,
            paths.iter().fold(question, |question, path| question.header("x-forwarded-uri", *path)),
        )
        .await
    };
    assert_eq!(send("HTTPS", "Shop.example:443", &["/orders/7?next=/a@b"]).await.status, 200);
    let cases: [(&str, &str, &[&str]); 8] = [
        ("https", "shop.example/orders/7#", &["/admin"]),
        ("https", "shop.example/orders/7?", &["/admin"]),
        ("https", "shop.example/orders", &["/7"]),
        ("https://shop.example/orders/7?", "admin.example", &["/"]),
        ("https", "shop", &[".example/orders/7"]),
        ("https", "", &["shop.example/orders/7"]),
        ("https", "shop.example", &["/orders/7#/../../admin"]),
        ("https", "shop.example", &["/orders/7", "/admin"]),
    ];
    let mut accepted = Vec::new();
    for case @ (scheme, host, paths) in cases {
        let answer = send(scheme, host, paths).await;
        if answer.status == 200 {
            accepted.push(case);
        } else {
            assert_eq!(answer.error(), (401, "proof_invalid".to_owned()), "{case:?}");
        }
    }
    assert!(accepted.is_empty(), "{accepted:?}");
}

#[tokio::test]
async fn a_blank_requirement_is_a_mistake_of_the_gateway() {
    let lab = Lab::start().await;
    lab.confirm();
    let bearer = format!("Bearer {}", lab.token(ORDERS).await);
    let mut wrong = Vec::new();
    for blank in ["scope=+", "scope=%20%20", "scope=a+", "scope=+a", "scope=a++b", "role=+"] {
        let answer = ask(&lab, question(&format!("resource={ORDERS}&{blank}"), &bearer)).await;
        if answer.status != 500 || answer.error().1 != "parameter_not_accepted" {
            wrong.push((blank, answer.status));
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[tokio::test]
async fn wrong_node_clock_is_not_blamed_on_the_caller() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let key = Key::named("holder");
    let token = bound_token(&lab, &key).await;
    let issued = lab.clock.now().seconds();
    let send = async |lab: &Lab| {
        let claims = json!({
            "jti": "1", "htm": "GET", "htu": "https://shop.example/", "iat": issued,
            "ath": base64url(&sha256(token.as_bytes())),
        });
        let question = question(&format!("resource={ORDERS}"), &format!("DPoP {token}"))
            .header("dpop", key.sign_proof(&json!({}), &claims))
            .header("x-forwarded-method", "GET")
            .header("x-forwarded-proto", "https")
            .header("x-forwarded-host", "shop.example")
            .header("x-forwarded-uri", "/");
        ask(lab, question).await.error()
    };
    // First the proof is too old, then the token has expired too.
    for (seconds, id) in [(100, "proof_invalid"), (200, "access_token_invalid")] {
        lab.pass(seconds);
        lab.confirm();
        let now = lab.clock.now();
        let ledger = SharedLedger::with_times([now; 4]);
        lab.facade_mut().issuance_gate = lab.gate(ledger.clone());
        assert_eq!(send(&lab).await, (401, id.to_owned()));
        let moment = lab.clock.moment();
        assert!(!ledger.compare_clock(moment, now.minus(Ttl::from_seconds(100)), moment));
        assert_eq!(send(&lab).await, (503, "clock_apart".to_owned()));
    }
}
