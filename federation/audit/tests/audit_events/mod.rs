//! Audit events of every kind, for tests of their formats.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_audit::{
    Action, AuditRecord, AuthorizedToken, Border, Event, EventKind, ExportedEvent, Gap, Heartbeat,
    Loss, LossCause, Pruning, PublicRecord, RegionLog,
};
use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_verify::jose::KeyId;

/// The free text of an operator, which no other system receives.
pub(crate) const REASON: &str = "a disk of Anna's machine is broken";
/// The time of all events.
pub(crate) const AT: u64 = 1_782_000_010;

/// Each form of an operator's action: its target, if any, and the activity, the entity's type and the
/// entity's name in OCSF.
pub(crate) const ACTIONS: &[(Action, &str, [&str; 3])] = &[
    (Action::AcceptOlderCopy, "ap-south", ["Accept", "older copy", "ap-south"]),
    (Action::AcknowledgeLoss, "2316", ["Acknowledge Loss", "node", "2316"]),
    (Action::AcknowledgeLostRecords, "", ["Acknowledge Loss", "audit log", "audit log"]),
    (Action::Apply, "rollback", ["Update", "configuration", "rollback"]),
    (Action::Approve, "approval of 7f", ["Approve", "proposal", "approval of 7f"]),
    (Action::Approve, "rejection of 7f", ["Reject", "proposal", "rejection of 7f"]),
    (Action::Approve, "invite of ap-south", ["Create", "invite", "ap-south"]),
    (Action::Approve, "end of the invite of ap-south", ["Delete", "invite", "ap-south"]),
    (Action::Approve, "", ["Decide", "proposal", "proposal"]),
    (Action::Attest, "7f in us-east", ["Attest", "drill report", "7f"]),
    (Action::BeginDrill, "hsm 60 s", ["Activate", "drill", "hsm"]),
    (Action::CheckBlock, "", ["Read", "block", "block"]),
    (Action::ConfirmEvacuation, "ap-south evacuated", ["Confirm Evacuation", "region", "ap-south"]),
    (Action::ConfirmReturn, "ap-south active", ["Confirm Return", "region", "ap-south"]),
    (Action::DescribeChange, "content 7f", ["Describe", "change", "content 7f"]),
    (Action::Drain, "", ["Deactivate", "node", "node"]),
    (Action::EndDrill, "", ["Deactivate", "drill", "drill"]),
    (Action::EraseSubject, "in us-east", ["Delete", "personal data", "personal data"]),
    (Action::FindPseudonym, "", ["Read", "pseudonym", "pseudonym"]),
    (Action::Hold, "add case-1 {}", ["Create", "legal hold", "case-1"]),
    (Action::Hold, "end case-1", ["Delete", "legal hold", "case-1"]),
    (Action::LoadFile, "jwks", ["Update", "file", "jwks"]),
    (Action::MapSubjects, "ids: 2, resource: a", ["Read", "personal data", "ids: 2, resource: a"]),
    (Action::MoveVotes, "us-east", ["Move Votes", "region", "us-east"]),
    (Action::NewOrigin, "", ["Create", "audit log", "audit log"]),
    (Action::Plan, "content 7f", ["Read", "configuration", "content 7f"]),
    (Action::RaiseLevel, "2", ["Update", "feature level", "2"]),
    (Action::ReadPersonalData, "record 7", ["Read", "personal data", "record 7"]),
    (Action::Recover, "database", ["Recover", "region", "eu-central"]),
    (Action::Remove, "2316, us-east decides", ["Delete", "node", "2316"]),
    (Action::ReportSubject, "", ["Read", "personal data", "personal data"]),
    (Action::RequestEvacuation, "ap-south evacuated", ["Request Evacuation", "region", "ap-south"]),
    (Action::Revoke, "subject", ["Revoke", "access", "subject"]),
    (Action::Revoke, "lift subject", ["Enable", "access", "subject"]),
    (Action::RotateKey, "audit", ["Update", "signing key", "audit"]),
    (Action::RotateSecret, "digest", ["Update", "secret", "digest"]),
    (Action::SetRegion, "ap-south active", ["Activate", "region", "ap-south"]),
    (
        Action::SetRegion,
        "ap-south evacuated, stand-in us-east",
        ["Deactivate", "region", "ap-south"],
    ),
    (Action::ShareKey, "pairwise", ["Read", "secret", "pairwise"]),
    (Action::Snapshot, "", ["Create", "ledger snapshot", "ledger snapshot"]),
    (Action::TakeKey, "pairwise", ["Create", "secret", "pairwise"]),
    (Action::TransferLeader, "2316", ["Transfer Leadership", "node", "2316"]),
    (Action::WeakenGuarantee, "revision 7", ["Weaken", "guarantee", "revision 7"]),
    (Action::WithdrawRequest, "ap-south evacuated", ["Withdraw Request", "region", "ap-south"]),
];

/// Returns events of every form, as a stream exports them. The last two have no [`EventKind`]:
/// `stream_alive`, and an event of a newer release.
pub(crate) fn exported() -> Vec<ExportedEvent> {
    let region = RegionId::new("eu-central").unwrap();
    let at = UnixTime::from_seconds(AT);
    let export = |seq: u64, json: Vec<u8>| {
        ExportedEvent::from_record(&region, &PublicRecord { log: 0x4cea, seq, leaf: [7; 32], json })
            .unwrap()
    };
    let record = |event| AuditRecord::new(at, Some("r1".to_owned()), event).to_json().unwrap();
    let mut all: Vec<ExportedEvent> =
        (0..).zip(events()).map(|(seq, event)| export(seq, record(event))).collect();
    all.push(ExportedEvent::stream_alive(&region, 0x4cea, 1_000, at));
    all.push(export(1_000, format!(r#"{{"at":{AT},"event":"newer"}}"#).into_bytes()));
    all
}

/// Returns the kind of an event. A new event needs a name here, and an example below.
pub(crate) fn kind(event: &Event) -> EventKind {
    match event {
        Event::TokenAuthorized(_) => EventKind::TokenAuthorized,
        Event::SigningFailed { .. } => EventKind::SigningFailed,
        Event::TokenWithheld { .. } => EventKind::TokenWithheld,
        Event::TokenForged { .. } => EventKind::TokenForged,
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
        Event::DocumentApplied { .. } => EventKind::DocumentApplied,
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
    all.extend(revocation_events());
    all.extend(operator_events());
    all.extend(node_events());
    all
}

fn token_events() -> Vec<Event> {
    let client = Arc::<str>::from("orders-gateway");
    let kid = KeyId::new("k1");
    let token_id = "t1".to_owned();
    let digest = "c2hhMjU2".to_owned();
    let endpoint = "introspect";
    let error_id = "subject_token_expired";
    let count = 95;
    let from = UnixTime::from_seconds(AT - 10);
    let stranger =
        |error_id| Event::RefusedCounted { client: None, endpoint: None, error_id, count, from };
    vec![
        Event::TokenAuthorized(Box::new(authorized(&["roles"]))),
        Event::SigningFailed { token_id: token_id.clone(), kid },
        Event::TokenWithheld { token_id: token_id.clone(), error_id },
        Event::TokenForged {
            kid: KeyId::new("k1"),
            key_region: "eu-central".to_owned(),
            client: Some(client.clone()),
            endpoint,
        },
        Event::Refused {
            client: client.clone(),
            endpoint,
            error_id,
            parent_token_id: None,
            txn: None,
        },
        Event::ClientAuthenticated { client: client.clone(), endpoint },
        Event::ClientAuthenticatedCounted { client: client.clone(), endpoint, count, from },
        stranger("client_authentication_failed"),
        stranger("admin_not_listed"),
        stranger("overloaded"),
        stranger("admin_rate_limited"),
        Event::RefusedCounted {
            client: Some(client.clone()),
            endpoint: Some("token"),
            error_id,
            count,
            from,
        },
        Event::TokenRevoked { token_id: token_id.clone(), client: client.clone(), reused: false },
        Event::TokenRevoked { token_id, client: client.clone(), reused: true },
        Event::LoginEnded { client: client.clone(), parent_sha256: digest.clone(), reused: false },
        Event::LoginEnded { client, parent_sha256: digest, reused: true },
    ]
}

fn revocation_events() -> Vec<Event> {
    let by_provider = |kind, signal| Event::ProviderRevoked {
        provider: "global".to_owned(),
        kind,
        signal,
        home: None,
        receipt: "7f".to_owned(),
        to: vec![RegionId::new("us-east").unwrap()],
    };
    let by_operator = |kind, name: Option<&str>, mode| Event::OperatorRevoked {
        operator: "unix:0".to_owned(),
        kind,
        name: name.map(str::to_owned),
        home: None,
        mode,
        receipt: "7f".to_owned(),
        reason: None,
    };
    vec![
        by_provider("session", None),
        by_provider("account", Some("account-disabled")),
        by_provider("account", Some("account-enabled")),
        by_provider("account", Some("user-api-deleted")),
        by_provider("account", Some("credential-compromise")),
        by_operator("client", Some("orders-gateway"), "block"),
        by_operator("client", Some("orders-gateway"), "lift"),
        by_operator("token", None, "cutoff"),
        by_operator("subject", None, "cutoff"),
        by_operator("subject", None, "block"),
        by_operator("account", None, "lift"),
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
        provider: Some("global".to_owned()),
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
    let operator = "unix:0".to_owned();
    let node = Some("2316b439ae664495".to_owned());
    let acted = |outcome| Event::OperatorActed {
        operator: operator.clone(),
        action: Action::Approve,
        target: node.clone(),
        outcome,
    };
    let refused = |action| Event::OperatorRefused {
        operator: operator.clone(),
        action,
        target: None,
        cause: "not_permitted",
    };
    let acting = ACTIONS.iter().map(|&(action, target, _)| Event::OperatorActing {
        operator: operator.clone(),
        action,
        target: (!target.is_empty()).then(|| target.to_owned()),
        reason: Some(REASON.to_owned()),
    });
    let others = [
        Event::file_loaded("jwks_file", "keys.json", [7; 32], &[]),
        acted("done"),
        acted("no_quorum"),
        acted("pending"),
        acted("deadline"),
        refused("remove"),
        refused("/v1/audit/records"),
        refused("newer"),
    ];
    acting.chain(others).collect()
}

fn node_events() -> Vec<Event> {
    let kid = KeyId::new("k1");
    let lost_from = UnixTime::from_seconds(1);
    let lost_until = UnixTime::from_seconds(9);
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
        Event::Heartbeat(Heartbeat {
            known_at: UnixTime::from_seconds(2),
            logs: vec![RegionLog { log: "2316b439ae664495".to_owned(), ended: None }],
            guarantees: vec!["`/email` never leaves EU".to_owned()],
        }),
        Event::DrillEnded { drill: "hsm", why: "over", figures: serde_json::Value::Null },
        Event::DrillEnded { drill: "hsm", why: "no_quorum", figures: serde_json::Value::Null },
        Event::RevisionApplied {
            revision: 2,
            revision_sha256: "ab".repeat(32),
            policy_sha256: "digest".to_owned(),
            operator: "login:ops-1".to_owned(),
            reason: None,
            changes: vec!["client[\"billing\"]".to_owned()],
            guarantees: vec!["`/email` never leaves EU".to_owned()],
        },
        Event::DocumentApplied {
            document_version: 4,
            document_sha256: "cd".repeat(32),
            previous_version: Some(3),
            changes: vec!["us-east gets all users of https://login.example".to_owned()],
        },
        Event::RulesWithdrawn { version: "0123456789abcdef".to_owned(), why: "slow".to_owned() },
        Event::NodeStarted {
            revision: Some(1),
            version: "0.1.0",
            policy_sha256: "cG9saWN5".to_owned(),
            kid: Some(kid.clone()),
            keys: BTreeMap::from([("access_token", vec![kid.clone()])]),
            guarantees: vec!["`/email` never leaves EU".to_owned()],
        },
        Event::KeyMade { purpose: "access_token", kid: kid.clone() },
        Event::KeyDestroyed { kid },
    ]
}
