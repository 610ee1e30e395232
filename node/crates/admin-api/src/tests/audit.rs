//! Tests that no action takes effect before it is recorded, and of the order of actions.

use std::{sync::Arc, time::Duration};

use exequatur_issuance::audit::faulty::Fault;
use exequatur_store::StoreError;
use serde_json::json;

use super::{
    lab::{Lab, OPERATOR, VIEWER, cause, id, until},
    requests::{Disclose, Look, Rescue, act},
};
use crate::{AdminError, CallError, Cause};

#[tokio::test]
async fn an_action_is_durable_before_it_takes_effect_and_its_outcome_after() {
    let lab = Lab::remote().await;
    let request = id();
    lab.connect_as(OPERATOR).await.send_with_id(Some(request), &act("a")).await.unwrap();
    assert_eq!(lab.handlers.records_before_last(), 1);
    let records = lab.records().await;
    let id = request.to_string();
    let expected = json!([
        { "event": "operator_acting", "operator": OPERATOR, "action": "apply", "target": "a",
          "request_id": id, "at": records[0]["at"] },
        { "event": "operator_acted", "operator": OPERATOR, "action": "apply", "target": "a",
          "outcome": "done", "request_id": id, "at": records[1]["at"] },
    ]);
    assert_eq!(json!(records), expected);
}

#[tokio::test]
async fn every_cause_reaches_the_operator_and_the_record() {
    let lab = Lab::local().await;
    let client = lab.on_socket().await;
    for cause in Cause::ALL {
        let error = AdminError::new(*cause, "why");
        lab.handlers.fail(error.clone());
        assert_eq!(client.send(&act("a")).await, Err(CallError::Node(error)));
        assert_eq!(lab.records().await.last().unwrap()["outcome"], cause.as_str());
    }
}

#[tokio::test]
async fn refusals_are_recorded_but_reads_are_not() {
    let lab = Lab::remote().await;
    let viewer = lab.connect_as(VIEWER).await;
    let echo = Some("a & b=c".to_owned());
    assert_eq!(viewer.send(&Look { echo: echo.clone() }).await, Ok(echo));
    assert!(lab.records().await.is_empty());
    let request = id();
    let refused = viewer.send_with_id(Some(request), &act("a")).await;
    assert_eq!(cause(refused), Some(Cause::NotPermitted));
    let records = lab.records().await;
    let expected = json!([
        { "event": "operator_refused", "operator": VIEWER, "action": "apply", "target": "a",
          "cause": "not_permitted", "request_id": request.to_string(), "at": records[0]["at"] },
    ]);
    assert_eq!(json!(records), expected);
}

#[tokio::test]
async fn no_action_runs_without_the_audit_log() {
    let lab = Lab::remote().await;
    let operator = lab.connect_as(OPERATOR).await;
    let viewer = lab.connect_as(VIEWER).await;
    let down = || Fault::Fails(StoreError::Unavailable { code: "gone".to_owned() });
    lab.store.expect(std::iter::repeat_with(down).take(1_000));
    let error = operator.send(&act("a")).await.unwrap_err();
    assert_eq!(error.cause(), Some(Cause::AuditUnavailable));
    let beginning = "nothing was done, because the audit log cannot record the action: ";
    assert!(error.to_string().starts_with(beginning), "{error}");
    assert_eq!(cause(viewer.send(&act("a")).await), Some(Cause::AuditUnavailable));
    assert!(lab.handlers.asked().is_empty());
    operator.send(&Look::default()).await.unwrap();
}

#[tokio::test]
async fn an_action_whose_outcome_cannot_be_recorded_keeps_its_first_record() {
    let lab = Lab::local().await;
    lab.handlers.close_gate();
    let client = lab.on_socket().await;
    let spoil = async {
        until(|| !lab.handlers.asked().is_empty()).await;
        lab.store.expect([Fault::Fails(StoreError::Full)]);
        lab.handlers.open_gate(1);
    };
    let request = act("a");
    let (outcome, ()) = tokio::join!(client.send(&request), spoil);
    outcome.unwrap();
    let records = lab.records().await;
    assert_eq!(records.len(), 1, "{records:?}");
    assert_eq!(records[0]["event"], "operator_acting");
    let mut audit = lab.audit.clone();
    while audit.fault().is_some() {
        assert!(audit.changed().await);
    }
    lab.handlers.open_gate(1);
    client.send(&request).await.unwrap();
}

#[tokio::test]
async fn a_repeated_request_id_runs_once() {
    let lab = Lab::remote().await;
    let client = lab.connect_as(OPERATOR).await;
    let request = Some(id());
    assert!(!client.send_with_id(request, &act("a")).await.unwrap().repeated);
    assert!(client.send_with_id(request, &act("a")).await.unwrap().repeated);
    assert_eq!((lab.handlers.asked().len(), lab.records().await.len()), (1, 2));
    let other = client.send_with_id(request, &act("b")).await;
    assert_eq!(cause(other), Some(Cause::RequestIdReused));
    // A failed request can be repeated with the same id.
    let request = Some(id());
    lab.handlers.fail(AdminError::new(Cause::NoQuorum, "too few"));
    assert_eq!(cause(client.send_with_id(request, &act("c")).await), Some(Cause::NoQuorum));
    assert!(!client.send_with_id(request, &act("c")).await.unwrap().repeated);
    assert_eq!(lab.handlers.asked(), ["a", "c", "c"]);
}

#[tokio::test]
async fn each_reading_of_personal_data_is_recorded() {
    let lab = Lab::local().await;
    let client = lab.on_socket().await;
    let request = Some(id());
    for _ in 0..2 {
        assert!(!client.send_with_id(request, &Disclose {}).await.unwrap().repeated);
    }
    assert_eq!(lab.records().await.len(), 4);
}

#[tokio::test]
async fn a_started_action_completes_after_the_operator_disconnects() {
    let lab = Lab::local().await;
    lab.handlers.close_gate();
    let id = Some(id());
    let request = act("a");
    {
        let client = lab.on_socket().await;
        tokio::select! {
            _ = client.send_with_id(id, &request) => panic!("the gate is closed"),
            () = until(|| !lab.handlers.asked().is_empty()) => {}
        }
    }
    let client = lab.on_socket().await;
    let open = async {
        tokio::task::yield_now().await;
        lab.handlers.open_gate(1);
    };
    let (again, ()) = tokio::join!(client.send_with_id(id, &request), open);
    assert!(again.unwrap().repeated);
    assert_eq!(lab.handlers.asked(), ["a"]);
    let records = lab.records().await;
    assert_eq!((records.len(), &records[1]["outcome"]), (2, &json!("done")));
}

#[tokio::test]
async fn an_action_whose_caller_is_gone_is_not_started() {
    let lab = Lab::local().await;
    lab.handlers.close_gate();
    let client = lab.on_socket().await;
    let [first, given_up, last] = ["first", "given up", "last"].map(act);
    let others = async {
        until(|| !lab.handlers.asked().is_empty()).await;
        // The node reads a connection in order. So a later request's reply shows that it has the earlier
        // request, and then that it has its cancellation.
        let look = Look::default();
        tokio::select! {
            biased;
            _ = client.send(&given_up) => panic!("the gate is closed"),
            looked = client.send(&look) => drop(looked.unwrap()),
        }
        client.send(&look).await.unwrap();
        client.send(&look).await.unwrap();
        lab.handlers.open_gate(3);
        client.send(&last).await
    };
    tokio::try_join!(client.send(&first), others).unwrap();
    assert_eq!(lab.handlers.asked(), ["first", "last"]);
    assert_eq!(lab.records().await.len(), 4);
}

#[tokio::test]
async fn an_urgent_action_passes_a_full_queue() {
    let lab = Lab::local().await;
    lab.handlers.close_gate();
    let mut waiting = tokio::task::JoinSet::new();
    for _ in 0..17 {
        let client = lab.on_socket().await;
        waiting.spawn(async move { client.send(&act("slow")).await });
    }
    assert_eq!(cause(waiting.join_next().await.unwrap().unwrap()), Some(Cause::Overloaded));
    until(|| !lab.handlers.asked().is_empty()).await;
    lab.on_socket().await.send(&Rescue {}).await.unwrap();
    assert_eq!(lab.handlers.asked(), ["slow", "revoke"], "exclusive actions run one at a time");
}

#[tokio::test]
async fn a_timed_out_action_is_recorded_as_unknown() {
    let lab = Lab::local().await;
    lab.handlers.close_gate();
    let client = lab.on_socket().await;
    let late = async {
        until(|| !lab.handlers.asked().is_empty()).await;
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(31)).await;
        tokio::time::resume();
    };
    let request = act("a");
    let error = tokio::join!(client.send(&request), late).0.unwrap_err();
    assert_eq!(error.cause(), Some(Cause::Deadline));
    assert!(error.to_string().contains("within 30 s and may or may not take effect"), "{error}");
    let records = lab.records().await;
    assert_eq!((records.len(), &records[1]["outcome"]), (2, &json!("deadline")));
}

#[tokio::test]
async fn a_stopping_service_finishes_running_actions() {
    let mut lab = Lab::local().await;
    lab.handlers.close_gate();
    let client = lab.on_socket().await;
    let handlers = Arc::clone(&lab.handlers);
    let stop = async {
        until(|| !handlers.asked().is_empty()).await;
        lab.stop();
        handlers.open_gate(1);
    };
    let request = act("a");
    tokio::join!(client.send(&request), stop).0.unwrap();
    drop(client);
    assert_eq!(lab.ended().await.cut, 0);
    assert!(!lab.path("admin.sock").exists());
}
