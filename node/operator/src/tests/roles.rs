//! Tests of every role with every method, over both transports.

use crate::ManageRequest;
use crate::manage::{HoldChange, SubjectRequest};
use exequatur_audit::SubjectQuery;
use exequatur_cluster::consensus::control::RegionChange;
use exequatur_core::{fixed::FixedBytes, region::RegionId, time::Ttl};
use exequatur_exchange::revocation::{RevocationMode, RevocationTarget};
use exequatur_issuance::audit::CounterKey;
use exequatur_ledger::RegionState;
use exequatur_policy::{
    drill::{Drill, DrillPlan},
    operator::{Action, Role},
};
use rcgen::SanType;
use serde_json::Value;

use super::{
    super::{AdminClient, CallError, Cause, RequestedRevocation},
    cluster::{node, status},
    lab::{Lab, NODE, OPERATOR, VIEWER, id},
};

/// Calls the method of an action, and returns why it was refused.
async fn call(client: &mut AdminClient, action: Action) -> Option<Cause> {
    let outcome = match action {
        Action::Status => client.status().await.map(|got| assert_eq!(got, status())),
        Action::Remove => client.remove(id(), node(3)).await.map(drop),
        Action::TransferLeader => client.transfer_leader(id(), None).await.map(drop),
        Action::Drain => client.drain(id()).await.map(drop),
        Action::Snapshot => client.snapshot(id()).await.map(drop),
        Action::RaiseLevel => client.raise_level(id(), 2).await.map(drop),
        Action::NewOrigin => client.new_origin(id()).await.map(drop),
        Action::Attest => {
            let region = RegionId::new("us-east").unwrap();
            client.attest_in(id(), &region, &FixedBytes([7; 32])).await.map(drop)
        }
        Action::BeginDrill => {
            let (drill, length) = (Drill::Evacuation, Ttl::from_seconds(60));
            client.begin_drill(id(), &DrillPlan { drill, length, stand_in: None }).await.map(drop)
        }
        Action::EndDrill => client.end_drill(id()).await.map(drop),
        Action::AcknowledgeLoss => client.acknowledge_loss(id(), node(3)).await.map(drop),
        Action::ReadConfig => client.manage::<Value>(&ManageRequest::History).await.map(drop),
        Action::Apply => client.manage::<()>(&ManageRequest::Withdraw(None)).await,
        Action::ReadPersonalData => client.read_personal_data(id(), "2 records").await.map(drop),
        Action::ShareKey => client.share_key(id(), "all secrets to a backup").await.map(drop),
        Action::Approve => {
            let (region, id) = (
                RegionId::new("us-east").unwrap(),
                exequatur_policy::revision::Fingerprint([7; 32]),
            );
            client
                .manage::<Value>(&ManageRequest::Decide(crate::manage::Decision {
                    region,
                    id,
                    approves: true,
                }))
                .await
                .map(drop)
        }
        Action::Hold => {
            let change = HoldChange { name: "case".to_owned(), hold: None, reason: None };
            client.manage::<Value>(&ManageRequest::Hold(change)).await.map(drop)
        }
        Action::ReportSubject | Action::EraseSubject => {
            let query =
                SubjectQuery { erases: action == Action::EraseSubject, ..SubjectQuery::default() };
            let issuer = "https://login.example".to_owned();
            let value = "ada".to_owned();
            let request = SubjectRequest { issuer, tenant: None, value, region: None, query };
            client.manage::<Value>(&ManageRequest::Subject(request.into())).await.map(drop)
        }
        Action::SetRegion => client.set_region(id(), &evacuation()).await.map(drop),
        Action::Entry => client.entry(Some(3)).await.map(|entry| assert_eq!(entry.id.index, 3)),
        Action::Revoke => {
            let target = RevocationTarget::Client("orders");
            let measure = RevocationMode::Block(Ttl::from_seconds(60));
            client
                .revoke(id(), &RequestedRevocation { target, measure, home: None, reason: None })
                .await
                .map(drop)
        }
    };
    match outcome {
        Ok(()) => None,
        Err(CallError::Unmet { cause, .. }) => Some(cause),
        Err(other) => panic!("{action}: {other}"),
    }
}

const EVERY_ACTION: [&str; 14] = [
    "remove 0000000000000003",
    "transfer_leader None",
    "drain",
    "snapshot",
    "entry Some(3)",
    "revoke client orders Block(Ttl(60))",
    "raise_level 2",
    "new_origin",
    "set_region eu-west Evacuated Some(RegionId(\"eu-central\"))",
    "attest_in us-east",
    "begin_drill evacuation 60",
    "end_drill",
    "acknowledge_loss 0000000000000003",
    "withdraw",
];

fn evacuation() -> RegionChange {
    RegionChange {
        region: RegionId::new("eu-west").unwrap(),
        state: RegionState::Evacuated,
        stand_in: Some(RegionId::new("eu-central").unwrap()),
    }
}

#[tokio::test]
async fn the_nodes_own_user_may_do_everything_on_the_socket() {
    let lab = Lab::local().await;
    let mut client = lab.on_socket().await;
    for action in Action::ALL {
        assert_eq!(call(&mut client, action).await, None, "{action}");
    }
    assert_eq!(lab.cluster.asked(), EVERY_ACTION);
    for record in lab.records().await {
        let who = record["operator"].as_str().unwrap();
        assert!(who == "unverified:ops-1" || who.starts_with("login:"), "{record}");
    }
}

#[tokio::test]
async fn an_operator_may_do_everything_and_a_viewer_only_look() {
    let lab = Lab::remote().await;
    for (uri, role) in [(VIEWER, Role::Viewer), (OPERATOR, Role::Admin)] {
        let mut client = lab.connect_as(uri).await;
        for action in Action::ALL {
            let expected = (!role.may(action.permission())).then_some(Cause::NotPermitted);
            assert_eq!(call(&mut client, action).await, expected, "{role} {action}");
        }
    }
    assert_eq!(lab.cluster.asked(), EVERY_ACTION, "the viewer's never got there");
}

#[tokio::test]
async fn a_caller_that_is_not_listed_is_refused_even_if_it_is_a_node() {
    let lab = Lab::remote().await;
    for uris in [&[NODE][..], &["spiffe://test/operator/mallory"], &[], &[OPERATOR, VIEWER]] {
        let pair = lab.authority.sign_after(OPERATOR, |leaf| {
            let uri = |uri: &&str| SanType::URI((*uri).try_into().unwrap());
            leaf.subject_alt_names = uris.iter().map(uri).collect();
        });
        let mut client = lab.with(&pair).await.unwrap();
        for action in Action::ALL {
            assert_eq!(call(&mut client, action).await, Some(Cause::NoRole), "{uris:?} {action}");
        }
    }
    assert!(lab.cluster.asked().is_empty());
    assert!(lab.records().await.is_empty(), "strangers buy no disk writes");
    let not_listed = CounterKey::Stranger("admin_not_listed");
    let not_one_uri = CounterKey::Stranger("admin_not_one_uri");
    assert_eq!(lab.counted.kinds(), [not_listed.clone(), not_one_uri]);
    let strangers = 2 * Action::ALL.len() as u64;
    assert_eq!(lab.counted.take(&not_listed).unwrap().count, strangers);
}

#[tokio::test]
async fn one_operator_cannot_crowd_out_the_audit_log() {
    let lab = Lab::remote().await;
    let mut client = lab.connect_as(VIEWER).await;
    let mut refused = None;
    for _ in 0..1_000 {
        // Reading the status needs no disk, so the calls are faster than the rate limit.
        if call(&mut client, Action::Status).await == Some(Cause::RateLimited) {
            refused = call(&mut client, Action::Drain).await;
        }
        if refused == Some(Cause::RateLimited) {
            break;
        }
    }
    assert_eq!(refused, Some(Cause::RateLimited));
    for _ in 0..100 {
        client.manage::<Value>(&ManageRequest::Probe).await.unwrap();
    }
    assert_eq!(lab.counted.kinds(), [CounterKey::Stranger("admin_rate_limited")]);
    // The rate limit of the other operator is not affected.
    assert_eq!(call(&mut lab.connect_as(OPERATOR).await, Action::Drain).await, None);
}

#[tokio::test]
async fn only_a_drill_evacuates_a_region_temporarily() {
    let lab = Lab::local().await;
    let mut client = lab.on_socket().await;
    let stand_in = evacuation().stand_in;
    let plan = |drill, stand_in| DrillPlan { drill, length: Ttl::from_seconds(60), stand_in };
    let draining = RegionChange { state: RegionState::Draining, ..evacuation() };
    let outcomes = [
        client.set_region(id(), &draining).await,
        client.begin_drill(id(), &plan(Drill::RegionLoss, None)).await,
        client.begin_drill(id(), &plan(Drill::Evacuation, stand_in.clone())).await,
    ];
    for outcome in outcomes {
        let is_refused = matches!(outcome, Err(CallError::Unmet { cause: Cause::Malformed, .. }));
        assert!(is_refused, "{outcome:?}");
    }
    let loss = plan(Drill::RegionLoss, stand_in);
    let obstacle = client.plan_drill(&loss).await.unwrap();
    assert_eq!(obstacle.as_deref(), Some("another region is in a drill"));
    client.begin_drill(id(), &loss).await.unwrap();
    assert_eq!(lab.cluster.asked(), ["begin_drill region_loss 60"]);
}
