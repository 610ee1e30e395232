//! Tests that no action takes effect before it is recorded.

use exequatur_cluster::consensus::control::ControlError;
use exequatur_issuance::audit::faulty::Fault;
use exequatur_policy::operator::Operator;
use exequatur_store::StoreError;
use serde_json::json;

use super::{
    super::ManageRequest,
    super::{
        ActionReceipt, CallError, Cause,
        action::Order,
        worker::{AdminWorker, Job},
    },
    cluster::node,
    lab::{Lab, OPERATOR, VIEWER, id},
};

fn expect_failure<T: std::fmt::Debug>(outcome: Result<T, CallError>) -> (Cause, String) {
    match outcome.unwrap_err() {
        CallError::Unmet { cause, message } => (cause, message),
        other @ (CallError::Broken { .. } | CallError::NotUnderstood { .. }) => panic!("{other}"),
    }
}

async fn until(mut holds: impl AsyncFnMut() -> bool) {
    while !holds().await {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn an_action_is_durable_before_it_takes_effect_and_its_outcome_after() {
    let lab = Lab::remote().await;
    let mut client = lab.connect_as(OPERATOR).await;
    let request = id();
    client.remove(request, node(3)).await.unwrap();
    assert_eq!(lab.cluster.last().records, 1, "one record was durable when it took effect");
    let records = lab.records().await;
    let id = request.to_string();
    let expected = json!([
        { "event": "operator_acting", "operator": OPERATOR, "action": "remove",
          "target": "0000000000000003",
          "request_id": id, "at": records[0]["at"] },
        { "event": "operator_acted", "operator": OPERATOR, "action": "remove",
          "target": "0000000000000003", "outcome": "done",
          "request_id": id, "at": records[1]["at"] },
    ]);
    assert_eq!(json!(records), expected);
}

#[tokio::test]
async fn cluster_refusal_is_recorded_and_returned() {
    let lab = Lab::local().await;
    let mut client = lab.on_socket().await;
    let cases = [
        (ControlError::NotLeader { leader: Some(node(2)) }, Cause::NotLeader, "0000000000000002"),
        (ControlError::NotLeader { leader: None }, Cause::NotLeader, "knows no leader"),
        (ControlError::NoQuorum, Cause::NoQuorum, "start the missing nodes"),
        (ControlError::InProgress, Cause::InProgress, "try again when it is done"),
        (ControlError::VoterRules("too few regions".to_owned()), Cause::VoterRules, "too few"),
        (ControlError::Unknown(node(3)), Cause::Unknown, "exequatur status"),
        (ControlError::Pending, Cause::Pending, "operator of another region"),
        (ControlError::Overloaded, Cause::Overloaded, "try again later"),
        (ControlError::Local("the disk is full".to_owned()), Cause::Local, "the disk is full"),
    ];
    for (error, cause, part) in cases {
        lab.cluster.fail(error);
        let (got, message) = expect_failure(client.remove(id(), node(3)).await);
        assert_eq!(got, cause);
        assert!(message.contains(part), "{message}");
        assert_eq!(lab.records().await.last().unwrap()["outcome"], cause.as_str());
    }
}

#[tokio::test]
async fn refusals_are_recorded_but_reads_are_not() {
    let lab = Lab::remote().await;
    let mut viewer = lab.connect_as(VIEWER).await;
    viewer.status().await.unwrap();
    assert!(lab.records().await.is_empty());
    let request = id();
    let (cause, message) = expect_failure(viewer.remove(request, node(9)).await);
    assert_eq!(cause, Cause::NotPermitted);
    assert_eq!(message, "the role `viewer` may not remove: ask an operator");
    let records = lab.records().await;
    let expected = json!([
        { "event": "operator_refused", "operator": VIEWER, "action": "remove",
          "target": "0000000000000009", "cause": "not_permitted",
          "request_id": request.to_string(), "at": records[0]["at"] },
    ]);
    assert_eq!(json!(records), expected);
}

#[tokio::test]
async fn no_action_runs_without_the_audit_log() {
    let lab = Lab::remote().await;
    let mut operator = lab.connect_as(OPERATOR).await;
    let mut viewer = lab.connect_as(VIEWER).await;
    let down = || Fault::Fails(StoreError::Unavailable { code: "gone".to_owned() });
    lab.store.expect(std::iter::repeat_with(down).take(1_000));
    let (cause, message) = expect_failure(operator.drain(id()).await);
    assert_eq!(cause, Cause::AuditUnavailable);
    assert!(
        message.starts_with("nothing was done, because the audit log cannot record the action: "),
        "{message}"
    );
    let (cause, _) = expect_failure(viewer.drain(id()).await);
    assert_eq!(cause, Cause::AuditUnavailable);
    assert!(lab.cluster.asked().is_empty());
    operator.status().await.unwrap();
}

#[tokio::test]
async fn an_action_whose_outcome_cannot_be_recorded_keeps_its_first_record() {
    let lab = Lab::local().await;
    lab.cluster.close_gate();
    let mut client = lab.on_socket().await;
    let mut second = client.clone();
    let acting = async { second.snapshot(id()).await };
    let spoil = async {
        until(async || !lab.cluster.asked().is_empty()).await;
        lab.store.expect([Fault::Fails(StoreError::Full)]);
        lab.cluster.open_gate(1);
    };
    let (outcome, ()) = tokio::join!(acting, spoil);
    outcome.unwrap();
    let records = lab.records().await;
    assert_eq!(records.len(), 1, "{records:?}");
    assert_eq!(records[0]["event"], "operator_acting");
    let mut audit = lab.audit.clone();
    while audit.fault().is_some() {
        assert!(audit.changed().await);
    }
    lab.cluster.open_gate(1);
    client.snapshot(id()).await.unwrap();
}

#[tokio::test]
async fn repeated_request_id_runs_once() {
    let lab = Lab::remote().await;
    let mut client = lab.connect_as(OPERATOR).await;
    let request = id();
    assert!(!client.remove(request, node(9)).await.unwrap().repeated);
    assert!(client.remove(request, node(9)).await.unwrap().repeated);
    assert_eq!(lab.cluster.asked().len(), 1);
    assert_eq!(lab.records().await.len(), 2);
    let (cause, _) = expect_failure(client.remove(request, node(8)).await);
    assert_eq!(cause, Cause::RequestIdReused);
    // A failed request can be repeated with the same id.
    let request = id();
    lab.cluster.fail(ControlError::NoQuorum);
    assert_eq!(expect_failure(client.drain(request).await).0, Cause::NoQuorum);
    assert_eq!(client.drain(request).await, Ok(ActionReceipt { repeated: false }));
    assert_eq!(lab.cluster.asked().len(), 3);
}

#[tokio::test]
async fn started_action_completes_after_the_operator_disconnects() {
    let lab = Lab::local().await;
    lab.cluster.close_gate();
    let request = id();
    {
        let mut client = lab.on_socket().await;
        let asking = client.transfer_leader(request, Some(node(2)));
        tokio::select! {
            _ = asking => panic!("the gate is closed"),
            () = until(async || !lab.cluster.asked().is_empty()) => {}
        }
    }
    let mut client = lab.on_socket().await;
    let again = client.transfer_leader(request, Some(node(2)));
    let open = async {
        tokio::task::yield_now().await;
        lab.cluster.open_gate(1);
    };
    let (again, ()) = tokio::join!(again, open);
    assert_eq!(again, Ok(ActionReceipt { repeated: true }));
    assert_eq!(lab.cluster.asked(), ["transfer_leader Some(0000000000000002)"]);
    let records = lab.records().await;
    assert_eq!((records.len(), &records[1]["outcome"]), (2, &json!("done")));
}

#[tokio::test]
async fn an_action_whose_caller_is_gone_is_not_started() {
    let lab = Lab::local().await;
    let cluster = std::sync::Arc::clone(&lab.cluster);
    let clock = std::sync::Arc::new(exequatur_platform::clock::SystemClock::start());
    let (queue, worker) = AdminWorker::new(cluster, lab.audit.clone(), clock);
    let operator = Operator::local(0, 0).unwrap();
    let job = |order| {
        let (answer, answered) = tokio::sync::oneshot::channel();
        let (operator, id) = (operator.clone(), id());
        (Job { operator, id, order, answer }, answered)
    };
    let ((given_up, gone), (wanted, answered)) = (job(Order::Drain), job(Order::Snapshot));
    drop(gone);
    queue.try_send(given_up).unwrap();
    queue.try_send(wanted).unwrap();
    drop(queue);
    worker.run().await;
    answered.await.unwrap().unwrap();
    assert_eq!(lab.cluster.asked(), ["snapshot"]);
    assert_eq!(lab.records().await.len(), 2);
}

#[tokio::test]
async fn a_change_of_the_configuration_does_not_wait_for_another_action() {
    let lab = Lab::local().await;
    lab.cluster.close_gate();
    let (mut client, mut second) = (lab.on_socket().await, lab.on_socket().await);
    let reverting = async {
        until(async || !lab.cluster.asked().is_empty()).await;
        second.manage::<()>(&ManageRequest::Withdraw(None)).await
    };
    let open = async {
        until(async || lab.cluster.asked().len() == 2).await;
        lab.cluster.open_gate(2);
    };
    let (drained, reverted, ()) = tokio::join!(client.drain(id()), reverting, open);
    assert_eq!((drained, reverted), (Ok(ActionReceipt { repeated: false }), Ok(())));
}

#[tokio::test]
async fn timed_out_action_is_recorded_as_unknown() {
    let lab = Lab::local().await;
    lab.cluster.close_gate();
    let mut client = lab.on_socket().await;
    let late = async {
        until(async || !lab.cluster.asked().is_empty()).await;
        tokio::time::pause();
        tokio::time::advance(std::time::Duration::from_secs(31)).await;
        tokio::time::resume();
    };
    let (outcome, ()) = tokio::join!(client.remove(id(), node(3)), late);
    let (cause, message) = expect_failure(outcome);
    assert_eq!(cause, Cause::Deadline);
    assert!(message.contains("within 30 s and may or may not take effect"), "{message}");
    let records = lab.records().await;
    assert_eq!((records.len(), &records[1]["outcome"]), (2, &json!("deadline")));
}

#[tokio::test]
async fn a_stopping_service_finishes_running_actions() {
    let mut lab = Lab::local().await;
    lab.cluster.close_gate();
    let mut client = lab.on_socket().await;
    let cluster = std::sync::Arc::clone(&lab.cluster);
    let stop = async {
        until(async || !cluster.asked().is_empty()).await;
        lab.stop();
        cluster.open_gate(1);
    };
    let (outcome, ()) = tokio::join!(client.drain(id()), stop);
    assert_eq!(outcome, Ok(ActionReceipt { repeated: false }));
    drop(client);
    assert_eq!(lab.ended().await.cut, 0);
    assert!(!lab.path("admin.sock").exists());
}
