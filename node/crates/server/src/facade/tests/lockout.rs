//! Tests which refusals are a lockout.

use axum::{body::Body, extract::Request};
use exequatur_core::refusal::RefusalId;
use exequatur_platform::{clock::Clock as _, telemetry::metrics::Endpoint};
use exequatur_testkit::{http::basic, jwt::payload_of, keys::Key, region::SECRET};
use serde_json::{Value, json};

use super::lab::{GLOBAL, Lab, ORDERS, files, read};
use crate::facade::pipeline::serve;

const USERS: [&str; 5] = ["ada", "bob", "eve", "ida", "max"];

/// The way by which a token arrives.
#[derive(Clone, Copy, Debug)]
enum Way {
    Exchange,
    Gateway(&'static str),
}

const WAYS: [Way; 2] = [Way::Exchange, Way::Gateway(SECRET)];

/// Returns a new token for each of [`USERS`].
fn tokens(lab: &Lab, changes: &Value) -> Vec<String> {
    let token = |user: &str| {
        let mut changes = changes.clone();
        changes["sub"] = user.into();
        lab.provider_token_with(&lab.clock.now().seconds().to_string(), &changes)
    };
    USERS.map(token).into()
}

async fn present(lab: &Lab, way: Way, token: &str) -> String {
    let Way::Gateway(secret) = way else {
        return lab.exchange_token(token, ORDERS).await.error_id().to_owned();
    };
    let question = Request::get(format!("/verify?resource={ORDERS}&exchange=true"))
        .header("exequatur-authorization", basic("gateway", secret))
        .header("authorization", format!("Bearer {token}"));
    let answer = serve(&lab.facade, Endpoint::Verify, question.body(Body::empty()).unwrap());
    read(Box::pin(answer).await).await.error_id().to_owned()
}

/// Presents tokens for 45 s. Returns the last error id, and the cause of the lockout if there is one.
async fn run(
    lab: &Lab,
    way: Way,
    tokens: impl Fn(&Lab) -> Vec<String>,
) -> (String, Option<&'static str>) {
    let mut last = String::new();
    for _ in 0..3 {
        lab.pass(15);
        lab.confirm();
        for token in tokens(lab) {
            last = present(lab, way, &token).await;
        }
    }
    (last, lab.facade.count_users().lockout.map(RefusalId::as_str))
}

fn valid(lab: &Lab) -> Vec<String> {
    tokens(lab, &json!({}))
}

async fn serving(way: Way) -> Lab {
    let lab = Lab::start().await;
    assert_eq!(run(&lab, way, valid).await, (String::new(), None));
    assert_eq!(lab.facade.count_users().served, 5);
    lab
}

#[tokio::test]
async fn a_change_that_refuses_genuine_users_is_a_lockout_until_it_is_undone() {
    let issuer = format!("issuer = \"{GLOBAL}\"");
    for way in WAYS {
        for (from, to, cause) in [
            ("\"/home_region\"", "\"/country\"", "home_region_unknown"),
            ("[\"https://exequatur.example\"]", "[\"other\"]", "subject_token_audience"),
            (issuer.as_str(), "issuer = \"https://other.example\"", "subject_token_untrusted"),
            ("[\"gateway\"]\n[[client]]", "[\"other\"]\n[[client]]", "requester_not_allowed"),
        ] {
            let mut lab = serving(way).await;
            lab.install(files().replace(from, to).policy(), None);
            assert_eq!(run(&lab, way, valid).await, (cause.to_owned(), Some(cause)), "{way:?}");
            lab.install(files().policy(), None);
            assert_eq!(lab.facade.count_users().lockout, None);
        }
    }
}

#[tokio::test]
async fn wrong_keys_of_the_provider_are_a_lockout() {
    for way in WAYS {
        let mut lab = serving(way).await;
        lab.publish_provider_keys(&[Key::ec().published("other", "ES256")]).await;
        let (last, cause) = run(&lab, way, valid).await;
        assert!(cause.is_some() && !last.is_empty(), "{way:?}: {last}");
    }
}

#[tokio::test]
async fn a_wrong_secret_of_the_gateway_is_a_lockout_also_on_a_node_that_has_served_nobody() {
    let wrong = Way::Gateway("WrongdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNO");
    let cause = Some("client_authentication_failed");
    let mut lab = Lab::start().await;
    let keys: Value = serde_json::from_str(&lab.provider.jwks()).unwrap();
    lab.publish_provider_keys(keys["keys"].as_array().unwrap()).await;
    assert_eq!(run(&lab, wrong, valid).await.1, cause);

    let lab = Lab::start().await;
    lab.confirm();
    let mut regional = Vec::new();
    for token in valid(&lab) {
        regional.push(lab.exchange_token(&token, ORDERS).await.member("access_token").to_owned());
    }
    assert_eq!(run(&lab, wrong, |_| regional.clone()).await.1, cause);
}

#[tokio::test]
async fn answers_from_the_cache_count_as_served() {
    let lab = Lab::start().await;
    let way = Way::Gateway(SECRET);
    let same = valid(&lab);
    for _ in 0..2 {
        run(&lab, way, |_| same.clone()).await;
    }
    let question = |token: &String| {
        Request::get(format!("/verify?resource={ORDERS}&exchange=true&role=admin"))
            .header("exequatur-authorization", basic("gateway", SECRET))
            .header("authorization", format!("Bearer {token}"))
            .body(Body::empty())
            .unwrap()
    };
    for request in same.iter().map(question) {
        assert_eq!(Box::pin(serve(&lab.facade, Endpoint::Verify, request)).await.status(), 403);
    }
    let count = lab.facade.count_users();
    assert_eq!((count.served, count.refused), (5, 0));
}

#[tokio::test]
async fn strangers_and_intended_refusals_are_no_lockout() {
    let stranger = Key::ec();
    let forged = |lab: &Lab| -> Vec<String> {
        let header = json!({"typ": "JWT", "kid": lab.provider.public().thumbprint()});
        valid(lab).iter().map(|token| stranger.sign_jwt(&header, &payload_of(token))).collect()
    };
    let junk = |_: &Lab| Vec::from(USERS.map(|user| format!("{user}.b.c")));
    let expired = |lab: &Lab| tokens(lab, &json!({"exp": lab.clock.now().seconds() - 1}));
    let foreign = |lab: &Lab| tokens(lab, &json!({"home_region": "us"}));
    type Tokens<'a> = &'a dyn Fn(&Lab) -> Vec<String>;
    let kinds: [Tokens<'_>; 4] = [&forged, &junk, &expired, &foreign];
    for way in WAYS {
        for kind in kinds {
            // The users have just gone, so nothing outweighs the refusals.
            let lab = serving(way).await;
            let (last, cause) = run(&lab, way, kind).await;
            assert!(!last.is_empty() && cause.is_none(), "{way:?}: {last}");
            assert_eq!(lab.facade.count_users().refused, 0, "{way:?}: {last}");
        }
    }
}

#[tokio::test]
async fn one_user_with_many_tokens_is_no_lockout() {
    let many = |lab: &Lab| -> Vec<String> {
        let homeless = json!({"home_region": "nowhere"});
        (0..20).map(|id| lab.provider_token_with(&id.to_string(), &homeless)).collect()
    };
    for way in WAYS {
        let lab = Lab::start().await;
        assert_eq!(run(&lab, way, many).await, ("home_region_unknown".to_owned(), None));
        assert_eq!(lab.facade.count_users().refused, 1);
    }
}
