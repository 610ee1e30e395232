//! Tests of who may send what, and how often.

use std::sync::Arc;

use exequatur_issuance::audit::CounterKey;
use exequatur_policy::operator::{Role, Roles};
use rcgen::SanType;

use super::{
    lab::{Lab, NODE, OPERATOR, VIEWER, cause},
    requests::{Disclose, Look, Probe, Rescue, act},
};
use crate::Cause;

#[tokio::test]
async fn the_nodes_own_user_may_do_everything_on_the_socket() {
    let lab = Lab::local().await;
    let client = lab.on_socket().await;
    client.send(&act("a")).await.unwrap();
    client.send(&Rescue {}).await.unwrap();
    assert_eq!(lab.handlers.asked(), ["a", "revoke"]);
    for record in lab.records().await {
        let who = record["operator"].as_str().unwrap();
        assert!(who == "unverified:ops-1" || who.starts_with("login:"), "{record}");
    }
}

#[tokio::test]
async fn a_change_of_roles_applies_to_an_open_connection() {
    let lab = Lab::remote().await;
    let client = lab.connect_as(OPERATOR).await;
    client.send(&act("a")).await.unwrap();
    let grant = |roles: &[Role]| {
        let grants = roles.iter().map(|role| (OPERATOR.to_owned(), *role));
        lab.roles.store(Arc::new(Roles::new(grants)));
    };
    grant(&[Role::Responder, Role::Privacy]);
    let refusal = client.send(&act("b")).await.unwrap_err().to_string();
    let expected = "POST /v1/act needs the role `admin`, and this operator has `responder` and \
                    `privacy`: ask an admin";
    assert_eq!(refusal, expected);
    client.send(&Rescue {}).await.unwrap();
    client.send(&Disclose {}).await.unwrap();
    grant(&[]);
    assert_eq!(cause(client.send(&Look::default()).await), Some(Cause::NoRole));
    assert_eq!(lab.handlers.asked(), ["a", "revoke", "report_subject"]);
}

#[tokio::test]
async fn a_caller_that_is_not_listed_is_refused_even_if_it_is_a_node() {
    let lab = Lab::remote().await;
    for uris in [&[NODE][..], &["spiffe://test/operator/mallory"], &[], &[OPERATOR, VIEWER]] {
        let pair = lab.authority.sign_after(OPERATOR, |leaf| {
            let uri = |uri: &&str| SanType::URI((*uri).try_into().unwrap());
            leaf.subject_alt_names = uris.iter().map(uri).collect();
        });
        let client = lab.with(&pair).await.unwrap();
        assert_eq!(cause(client.send(&act("a")).await), Some(Cause::NoRole), "{uris:?}");
        assert_eq!(cause(client.send(&Probe {}).await), Some(Cause::NoRole), "{uris:?}");
    }
    assert!(lab.handlers.asked().is_empty());
    assert!(lab.records().await.is_empty(), "strangers cause no disk writes");
    let not_listed = CounterKey::Stranger("admin_not_listed");
    let not_one_uri = CounterKey::Stranger("admin_not_one_uri");
    assert_eq!(lab.counted.kinds(), [not_listed.clone(), not_one_uri]);
    assert_eq!(lab.counted.take(&not_listed).unwrap().count, 4);
}

#[tokio::test]
async fn a_busy_operator_is_limited_but_can_still_probe_and_revoke() {
    let lab = Lab::remote().await;
    let client = lab.connect_as(OPERATOR).await;
    // Reading needs no disk, so the requests are faster than the rate limit.
    while cause(client.send(&Look::default()).await) != Some(Cause::RateLimited) {}
    for _ in 0..100 {
        client.send(&Probe {}).await.unwrap();
    }
    // These are more than the ordinary bucket ever holds.
    for _ in 0..60 {
        client.send(&Rescue {}).await.unwrap();
    }
    assert_eq!(lab.counted.kinds(), [CounterKey::Stranger("admin_rate_limited")]);
    lab.connect_as(VIEWER).await.send(&Look::default()).await.unwrap();
}

#[tokio::test]
async fn refused_requests_cannot_crowd_out_the_audit_log() {
    let lab = Lab::remote().await;
    let viewer = lab.connect_as(VIEWER).await;
    let mut recorded = 0;
    loop {
        while cause(viewer.send(&Look::default()).await) != Some(Cause::RateLimited) {}
        // The lane of this request has tokens left, but a viewer does not get them.
        match cause(viewer.send(&Rescue {}).await) {
            Some(Cause::RateLimited) => break,
            refused => assert_eq!(refused, Some(Cause::NotPermitted)),
        }
        recorded += 1;
        assert!(recorded < 50, "refusals are not limited");
    }
    assert_eq!(lab.records().await.len(), recorded);
}
