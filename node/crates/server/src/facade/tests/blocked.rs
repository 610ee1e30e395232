//! Tests of a client or a person that an operator has blocked.

use exequatur_core::time::Ttl;
use exequatur_ledger::{BlockId, LedgerPosition, Mode, Revoke, Target};
use exequatur_platform::{clock::Clock as _, telemetry::metrics::Endpoint};
use exequatur_policy::{client::ClientId, subject::Subject};
use exequatur_store::OutboxKey;
use exequatur_verify::status_list::{ListId, StatusReference};
use http_body_util::BodyExt as _;

use super::lab::{GLOBAL, Lab, ORDERS, PAYROLL, request};
use crate::facade::{RevokeError, pipeline::serve};

const ROW: OutboxKey = OutboxKey { receipt: [1; 16], position: 0 };

/// Proposes a revocation of a client for a minute.
fn propose(lab: &Lab, client: &str, mode: Mode) {
    let revoke = Revoke {
        owner: lab.facade.policy.region_number,
        target: Target::Client(ClientId::new(client).number()),
        mode,
        expires_at: lab.clock.now().plus(Ttl::from_seconds(60)),
    };
    lab.facade.shared.revocations.hold([(ROW, revoke)]);
}

const ADA: Subject<'static> = Subject { issuer: GLOBAL, tenant: None, value: "ada" };

/// Blocks the person of the lab's tokens for a minute, in this region.
fn block_ada(lab: &Lab) {
    let owner = lab.facade.policy.region_number;
    let revoke = Revoke {
        owner,
        target: lab.facade.seal.digest.newest().1.subject(owner, &ADA).target(),
        mode: Mode::Block(BlockId::default()),
        expires_at: lab.clock.now().plus(Ttl::from_seconds(60)),
    };
    lab.facade.shared.revocations.hold([(ROW, revoke)]);
    decide(lab);
}

/// Decides the proposed revocation, so that it is in force in this region.
fn decide(lab: &Lab) {
    lab.facade.shared.revocations.refuse(ROW, LedgerPosition { epoch: 1, index: 1 });
}

#[tokio::test]
async fn a_blocked_client_can_only_revoke() {
    let lab = Lab::start().await;
    lab.confirm();
    let opaque = lab.token(PAYROLL).await;
    let global = lab.provider_token("1");
    let requests: [(Endpoint, &[(&str, &str)]); 6] = [
        (Endpoint::Introspect, &[("token", &opaque)]),
        (Endpoint::Introspect, &[("token", "junk")]),
        (Endpoint::Verify, &[("token", &opaque), ("resource", PAYROLL)]),
        (Endpoint::Verify, &[("token", &global), ("resource", ORDERS), ("exchange", "true")]),
        (Endpoint::StatusLists, &[]),
        (Endpoint::RevocationFeed, &[]),
    ];
    let statuses = async || {
        let mut statuses = Vec::new();
        for (endpoint, form) in requests {
            statuses.push(serve(&lab.facade, endpoint, request(form)).await.status().as_u16());
        }
        statuses
    };
    assert_eq!(statuses().await, [200; 6]);
    propose(&lab, "gateway", Mode::Block(BlockId::default()));
    assert_eq!(statuses().await, [503; 6], "the block is in progress");
    decide(&lab);
    assert_eq!(statuses().await, [400, 400, 500, 500, 400, 400]);
    for (endpoint, form) in requests {
        assert_eq!(lab.post(endpoint, form, "*/*").await.error().1, "client_blocked");
    }
    assert_eq!(lab.introspect_signed(&opaque).await.error().1, "client_blocked");
    let probe = lab.exchange_token("junk", ORDERS).await;
    assert_eq!(probe.error().1, "client_blocked", "it learns nothing about a token");
    assert_eq!(lab.post(Endpoint::Revoke, &[("token", "junk")], "*/*").await.status, 200);
    lab.pass(60);
    lab.confirm();
    assert_eq!(lab.introspect("junk").await.status, 200, "the block has ended");
}

#[tokio::test]
async fn a_blocked_service_causes_few_records() {
    let lab = Lab::start().await;
    lab.confirm();
    propose(&lab, "gateway", Mode::Block(BlockId::default()));
    decide(&lab);
    for _ in 0..20 {
        assert_eq!(lab.introspect("junk").await.error().1, "client_blocked");
    }
    assert_eq!(lab.records("refused").await.len(), 5);
}

#[tokio::test]
async fn a_block_stops_a_client_with_assertions_and_no_other_client() {
    let lab = Lab::start().await;
    lab.confirm();
    propose(&lab, "signer", Mode::Block(BlockId::default()));
    decide(&lab);
    assert_eq!(lab.introspect_by_assertion(lab.clock.now()).await.error().1, "client_blocked");
    assert_eq!(lab.introspect("junk").await.status, 200);
}

#[tokio::test]
async fn cut_off_does_not_stop_introspection_by_the_client() {
    let lab = Lab::start().await;
    lab.confirm();
    propose(&lab, "gateway", Mode::Cutoff);
    assert_eq!(lab.introspect("junk").await.status, 200);
    decide(&lab);
    assert_eq!(lab.introspect("junk").await.status, 200);
}

#[tokio::test]
async fn an_open_feed_ends_with_the_block_of_its_client() {
    for (client, continues) in [("signer", true), ("gateway", false)] {
        let lab = Lab::start().await;
        lab.confirm();
        let mut feed = serve(&lab.facade, Endpoint::RevocationFeed, request(&[])).await.into_body();
        assert!(feed.frame().await.is_some());
        propose(&lab, client, Mode::Block(BlockId::default()));
        lab.facade.shared.feed.revoked(StatusReference { list: ListId::new(1), index: 7 });
        assert_eq!(feed.frame().await.is_some(), continues, "{client} is blocked");
    }
}

#[tokio::test]
async fn only_a_fresh_view_says_what_blocks_a_person() {
    let lab = Lab::start().await;
    assert!(matches!(lab.facade.blocks(&ADA, false), Err(RevokeError::StaleView)));
    lab.confirm();
    assert!(lab.facade.blocks(&ADA, false).unwrap().is_empty());
    block_ada(&lab);
    let blocks = lab.facade.blocks(&ADA, false).unwrap();
    let found: Vec<_> = blocks.iter().map(|block| (block.until, block.is_agreed)).collect();
    assert_eq!(found, [(lab.clock.now().plus(Ttl::from_seconds(60)), false)]);
    assert!(lab.facade.blocks(&ADA, true).unwrap().is_empty(), "a service with the same id");
    lab.pass(3_600);
    assert!(matches!(lab.facade.blocks(&ADA, false), Err(RevokeError::StaleView)));
    lab.confirm();
    assert!(lab.facade.blocks(&ADA, false).unwrap().is_empty(), "the block has ended");
}

#[tokio::test]
async fn a_blocked_person_is_not_asked_to_log_in_again() {
    let lab = Lab::start().await;
    lab.confirm();
    let earlier = lab.token(ORDERS).await;
    block_ada(&lab);
    lab.pass(10);
    lab.confirm();
    let after_new_login = lab.provider_token("new");
    let refused = lab.exchange_token(&after_new_login, ORDERS).await;
    assert_eq!(refused.error(), (400, "subject_blocked".to_owned()));
    assert!(refused.json.get("max_age").is_none());
    let form = [("token", after_new_login.as_str()), ("resource", ORDERS), ("exchange", "true")];
    let at_gateway = lab.post(Endpoint::Verify, &form, "*/*").await;
    assert_eq!(at_gateway.error(), (403, "subject_blocked".to_owned()));
    let introspected = lab.introspect(&earlier).await.json;
    assert!(!introspected.to_string().contains("blocked"), "{introspected}");
}
