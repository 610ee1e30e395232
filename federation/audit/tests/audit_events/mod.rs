//! Audit events of every kind, for tests of their formats.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_audit::{
    AuditRecord, AuthorizedToken, Border, Event, EventKind, ExportedEvent, Gap, Loss, LossCause,
    Pruning, PublicRecord,
};
use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_verify::jose::KeyId;

/// The free text of an operator, which no other system receives.
pub(crate) const REASON: &str = "a disk of Anna's machine is broken";
/// The time of all events.
pub(crate) const AT: u64 = 1_782_000_010;

/// Returns events of every kind, as a stream exports them.
pub(crate) fn exported() -> Vec<ExportedEvent> {
    let region = RegionId::new("eu-central").unwrap();
    let export = |(seq, event)| {
        let at = UnixTime::from_seconds(AT);
        let json = AuditRecord::new(at, Some("r1".to_owned()), event).to_json().unwrap();
        ExportedEvent::from_record(&region, &PublicRecord { log: 0x4cea, seq, leaf: [7; 32], json })
            .unwrap()
    };
    (0..).zip(events()).map(export).collect()
}

/// Returns the kind of an event. A new event needs a name here, and an example below.
pub(crate) fn kind(event: &Event) -> EventKind {
    match event {
        Event::TokenAuthorized(_) => EventKind::TokenAuthorized,
        Event::SigningFailed { .. } => EventKind::SigningFailed,
        Event::TokenWithheld { .. } => EventKind::TokenWithheld,
        Event::Refused { .. } => EventKind::Refused,
        Event::ClientAuthenticated { .. } => EventKind::ClientAuthenticated,
        Event::ClientAuthenticatedCounted { .. } => EventKind::ClientAuthenticatedCounted,
        Event::RefusedCounted { .. } => EventKind::RefusedCounted,
        Event::TokenRevoked { .. } => EventKind::TokenRevoked,
        Event::LoginEnded { .. } => EventKind::LoginEnded,
        Event::ProviderRevoked { .. } => EventKind::ProviderRevoked,
        Event::OperatorRevoked { .. } => EventKind::OperatorRevoked,
        Event::OperatorActing { .. } => EventKind::OperatorActing,
        Event::OperatorActed { .. } => EventKind::OperatorActed,
        Event::OperatorRefused { .. } => EventKind::OperatorRefused,
        Event::LogContinued { .. } => EventKind::LogContinued,
        Event::RecordsLost { .. } => EventKind::RecordsLost,
        Event::RecordsPruned(_) => EventKind::RecordsPruned,
        Event::DrillEnded { .. } => EventKind::DrillEnded,
        Event::RevisionApplied { .. } => EventKind::RevisionApplied,
        Event::RulesWithdrawn { .. } => EventKind::RulesWithdrawn,
        Event::NodeStarted { .. } => EventKind::NodeStarted,
        Event::KeyMade { .. } => EventKind::KeyMade,
        Event::KeyDestroyed { .. } => EventKind::KeyDestroyed,
        Event::Heartbeat(_) => EventKind::Heartbeat,
    }
}

/// Returns events of every kind. Kinds with different forms occur several times.
pub(crate) fn events() -> Vec<Event> {
    let mut all = token_events();
    all.extend(operator_events());
    all.extend(node_events());
    all
}

fn token_events() -> Vec<Event> {
    let (client, kid) = (Arc::<str>::from("orders-gateway"), KeyId::new("k1"));
    let (token_id, digest) = ("t1".to_owned(), "c2hhMjU2".to_owned());
    let (endpoint, error_id) = ("introspect", "subject_token_expired");
    let (count, from) = (95, UnixTime::from_seconds(AT - 10));
    vec![
        Event::TokenAuthorized(Box::new(authorized(&["roles"]))),
        Event::SigningFailed { token_id: token_id.clone(), kid },
        Event::TokenWithheld { token_id: token_id.clone(), error_id },
        Event::Refused {
            client: client.clone(),
            endpoint,
            error_id,
            parent_token_id: None,
            txn: None,
        },
        Event::ClientAuthenticated { client: client.clone(), endpoint },
        Event::ClientAuthenticatedCounted { client: client.clone(), endpoint, count, from },
        Event::RefusedCounted { client: None, endpoint: None, error_id, count, from },
        Event::RefusedCounted {
            client: Some(client.clone()),
            endpoint: Some("token"),
            error_id,
            count,
            from,
        },
        Event::TokenRevoked { token_id, client: client.clone(), reused: true },
        Event::LoginEnded { client, parent_sha256: digest, reused: true },
        Event::ProviderRevoked {
            upstream: "global".to_owned(),
            kind: "session",
            signal: None,
            home: None,
            receipt: "7f".to_owned(),
            to: vec![RegionId::new("us-east").unwrap()],
        },
    ]
}

/// Returns the data of a token with these claims.
pub(crate) fn authorized(claims: &[&str]) -> AuthorizedToken {
    AuthorizedToken {
        token_id: "t1".to_owned(),
        home: None,
        client: Arc::<str>::from("orders-gateway"),
        resource: "https://api.eu.example/orders".to_owned(),
        form: None,
        scope: "orders:read".to_owned(),
        kid: Some(KeyId::new("k1")),
        signing_input_sha256: "c2hhMjU2".to_owned(),
        parent_token_id: None,
        txn: None,
        parent_sha256: Some("cGFyZW50".to_owned()),
        actor_sha256: None,
        refreshed: false,
        upstream: Some("global".to_owned()),
        tenant: None,
        service: false,
        border: Some(Border {
            to: Some("us-east".to_owned()),
            from: None,
            client: None,
            rule: Some("eu-us-support".to_owned()),
            purpose: "support".to_owned(),
            legal_basis: "contract",
        }),
        claims: claims.iter().map(|&claim| claim.to_owned()).collect(),
        rules: vec![0],
        expires: UnixTime::from_seconds(AT + 300),
        stale: false,
        policy_sha256: "cG9saWN5".to_owned(),
    }
}

fn operator_events() -> Vec<Event> {
    let (operator, node) = ("unix:0".to_owned(), Some("2316b439ae664495".to_owned()));
    let acted = |outcome| Event::OperatorActed {
        operator: operator.clone(),
        action: "approve",
        target: node.clone(),
        outcome,
    };
    vec![
        Event::OperatorRevoked {
            operator: operator.clone(),
            kind: "client",
            name: Some("orders-gateway".to_owned()),
            home: None,
            mode: "block",
            receipt: "7f".to_owned(),
        },
        Event::OperatorActing {
            operator: operator.clone(),
            action: "drain",
            target: None,
            reason: Some(REASON.to_owned()),
        },
        acted("done"),
        acted("no_quorum"),
        Event::OperatorRefused {
            operator: operator.clone(),
            action: "remove",
            target: node.clone(),
            cause: "not_permitted",
        },
    ]
}

fn node_events() -> Vec<Event> {
    let kid = KeyId::new("k1");
    let (lost_from, lost_until) = (UnixTime::from_seconds(1), UnixTime::from_seconds(9));
    let loss = Loss {
        gap: Gap { cause: LossCause::Failover, lost_records: 2, lost_from, lost_until },
        anchored_records: 7,
        anchored_root: "cm9vdA".to_owned(),
        found_records: 5,
        found_root: "cm9vdA".to_owned(),
        intact_records: 4,
        intact_root: "cm9vdA".to_owned(),
    };
    vec![
        Event::LogContinued { predecessor: "2316b439ae664495".to_owned(), loss: loss.clone() },
        Event::RecordsLost { of_log: "2316b439ae664495".to_owned(), loss },
        Event::RecordsPruned(Pruning {
            of_log: "2316b439ae664495".to_owned(),
            records: vec![0..17, 18..256],
            requests_before: UnixTime::from_seconds(2),
            changes_before: UnixTime::from_seconds(1),
        }),
        Event::Heartbeat(exequatur_audit::Heartbeat {
            known_at: UnixTime::from_seconds(2),
            logs: vec![exequatur_audit::RegionLog {
                log: "2316b439ae664495".to_owned(),
                ended: None,
            }],
        }),
        Event::DrillEnded { drill: "hsm", why: "over", figures: serde_json::Value::Null },
        Event::RevisionApplied {
            revision: 2,
            revision_sha256: "ab".repeat(32),
            policy_sha256: "digest".to_owned(),
            operator: "login:ops-1".to_owned(),
            reason: None,
            changes: vec!["client[\"billing\"]".to_owned()],
        },
        Event::RulesWithdrawn { version: "0123456789abcdef".to_owned(), why: "slow".to_owned() },
        Event::NodeStarted {
            revision: Some(1),
            version: "0.1.0",
            policy_sha256: "cG9saWN5".to_owned(),
            kid: Some(kid.clone()),
            keys: BTreeMap::from([("access_token", vec![kid.clone()])]),
        },
        Event::KeyMade { purpose: "access_token", kid: kid.clone() },
        Event::KeyDestroyed { kid },
    ]
}
