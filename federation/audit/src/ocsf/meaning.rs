//! Decides what each event and each action of an operator means in the terms of the schema.

use exequatur_core::{
    oauth::ErrorCode,
    refusal::{INTROSPECTION_UNAUTHENTICATED, RefusalId},
};

use super::schema::{
    ACCOUNT_DELETE, ACCOUNT_DISABLE, ACCOUNT_ENABLE, ACCOUNT_LOCK, ACTIVATE, API_CREATE,
    API_DELETE, API_READ, Activity, CREATE, Class, DEACTIVATE, DELETE, DISABLE, ENABLE, LOG_DELETE,
    LOGOFF, LOGON, READ, START, Severity, Status, UPDATE,
};
use crate::{Action, EventKind, ExportedEvent};

/// What an event says.
pub(super) struct Meaning<'e> {
    pub(super) activity: Activity,
    pub(super) severity: Severity,
    pub(super) status: Status,
    /// The type of the affected object. Only the class Entity Management has one.
    pub(super) entity_type: &'e str,
    /// Its name, or an empty text if the record has none.
    pub(super) entity_name: &'e str,
}

/// An activity, and the type and the name of its object.
type Change<'e> = (Activity, &'e str, &'e str);

impl<'e> Meaning<'e> {
    pub(super) fn of(event: &'e ExportedEvent) -> Self {
        use Severity::{High, Informational, Low, Medium};
        use Status::{Failure, Success, Unknown};
        let text = |name: &str| event.text(name).unwrap_or_default();
        let Some(kind) = event.kind() else {
            return if event.is_stream_alive() {
                Self::new(Class::EventLog.other("Stream Alive"), Informational, Success)
            } else {
                // A newer release has written it. `metadata.event_code` has its name.
                Self::new(Class::Base.other("Unknown Event"), Informational, Unknown)
            };
        };
        // A value for a single use that was used twice was probably stolen.
        let theft = if event.is_reuse() { High } else { Informational };
        let action = || operator_action(text("action"), text("target"), &event.region);
        match kind {
            EventKind::TokenAuthorized => Self::new(API_CREATE, Informational, Success),
            EventKind::SigningFailed | EventKind::TokenWithheld => {
                Self::new(API_CREATE, Medium, Failure)
            }
            EventKind::TokenForged => Self::new(api_call(text("endpoint")), High, Failure),
            EventKind::TokenRevoked => Self::new(API_DELETE, theft, Success),
            EventKind::RefusedCounted
                if text("client").is_empty() && is_failed_logon(text("error_id")) =>
            {
                Self::new(LOGON, Low, Failure)
            }
            EventKind::Refused | EventKind::RefusedCounted => {
                Self::new(api_call(text("endpoint")), Low, Failure)
            }
            EventKind::ClientAuthenticated | EventKind::ClientAuthenticatedCounted => {
                Self::new(LOGON, Informational, Success)
            }
            EventKind::LoginEnded => Self::new(LOGOFF, theft, Success),
            EventKind::ProviderRevoked if text("kind") == "account" => {
                Self::new(account_signal(text("signal")), Medium, Success)
            }
            EventKind::ProviderRevoked => Self::new(LOGOFF, Informational, Success),
            EventKind::OperatorRevoked => {
                let activity = revocation(text("kind"), text("mode"));
                Self::change((activity, text("kind"), text("name")), Medium, Success)
            }
            EventKind::OperatorActing => Self::change(action(), Medium, Unknown),
            EventKind::OperatorActed => {
                let status = match text("outcome") {
                    "done" => Success,
                    // The action may still take effect, or may have.
                    "deadline" | "pending" => Unknown,
                    _ => Failure,
                };
                Self::change(action(), Medium, status)
            }
            EventKind::OperatorRefused => Self::change(action(), Medium, Failure),
            EventKind::KeyMade => Self::change((CREATE, "signing key", ""), Medium, Success),
            EventKind::KeyDestroyed => Self::change((DELETE, "signing key", ""), Medium, Success),
            EventKind::RevisionApplied => {
                Self::change((UPDATE, "configuration", ""), Informational, Success)
            }
            EventKind::DocumentApplied => {
                Self::change((UPDATE, "federation document", ""), Informational, Success)
            }
            EventKind::RulesWithdrawn => {
                Self::change((DEACTIVATE, "configuration", ""), Informational, Success)
            }
            EventKind::DrillEnded => {
                let is_orderly = matches!(text("why"), "over" | "stopped");
                let status = if is_orderly { Success } else { Failure };
                Self::change((DEACTIVATE, "drill", text("drill")), Informational, status)
            }
            EventKind::NodeStarted => Self::new(START, Informational, Success),
            // The record precedes the deletion.
            EventKind::RecordsPruned => Self::new(LOG_DELETE, Informational, Unknown),
            EventKind::Heartbeat => {
                Self::new(Class::EventLog.other("Heartbeat"), Informational, Success)
            }
            EventKind::LogContinued | EventKind::RecordsLost => {
                Self::new(Class::EventLog.other("Records Lost"), High, Failure)
            }
        }
    }

    const fn new(activity: Activity, severity: Severity, status: Status) -> Self {
        Self::change((activity, "", ""), severity, status)
    }

    const fn change(change: Change<'e>, severity: Severity, status: Status) -> Self {
        let (activity, entity_type, entity_name) = change;
        Self { activity, severity, status, entity_type, entity_name }
    }
}

/// Returns whether a stranger was refused for its credentials. An overloaded node also refuses
/// strangers, which must not look like an attack on passwords.
fn is_failed_logon(error_id: &str) -> bool {
    match RefusalId::find(error_id) {
        Some(id) => id.code() == ErrorCode::InvalidClient || id == INTROSPECTION_UNAUTHENTICATED,
        // The admin API counts callers without a role, and operators above their rate.
        None => error_id.starts_with("admin_") && error_id != "admin_rate_limited",
    }
}

fn api_call(endpoint: &str) -> Activity {
    match endpoint {
        "token" => API_CREATE,
        "introspect" | "verify" | "status_lists" | "revocation_feed" | "document" => API_READ,
        "revoke" | "logout" | "events" | "global_token_revocation" => API_DELETE,
        // The record of a stranger has no endpoint.
        _ => Class::Api.other("Request"),
    }
}

/// Returns what a provider has said about an account.
fn account_signal(signal: &str) -> Activity {
    match signal {
        "account-enabled" => ACCOUNT_ENABLE,
        "account-disabled" | "user-api-disabled" => ACCOUNT_DISABLE,
        "account-purged" | "user-api-deleted" => ACCOUNT_DELETE,
        // The region's file makes this signal a block. The account itself is unchanged.
        _ => ACCOUNT_LOCK,
    }
}

/// Returns what an operator's revocation does. A cut-off ends what exists, and disables nothing.
fn revocation(kind: &str, mode: &str) -> Activity {
    match (kind, mode) {
        ("account" | "subject", "block") => ACCOUNT_DISABLE,
        ("account" | "subject", "lift") => ACCOUNT_ENABLE,
        ("account" | "subject" | "session" | "login", _) => LOGOFF,
        (_, "block") => DISABLE,
        (_, "lift") => ENABLE,
        _ => other("Revoke"),
    }
}

/// Returns what an operator's action does. Some names stand for opposite actions and cannot change,
/// so the first words of the target decide. A malformed request has no target.
fn operator_action<'e>(name: &'e str, target: &'e str, region: &'e str) -> Change<'e> {
    let Some(action) = Action::find(name) else {
        return if name.starts_with('/') {
            (READ, "admin API", name)
        } else {
            // Another release has recorded it. `unmapped.action` has its name.
            (other("Unknown Action"), "unknown", target)
        };
    };
    let mut words = target.split([' ', ',']);
    let first = words.next().unwrap_or_default();
    let second = words.next().unwrap_or_default();
    let last = target.rsplit(' ').next().unwrap_or_default();
    match action {
        Action::AcceptOlderCopy => (other("Accept"), "older copy", target),
        Action::AcknowledgeLoss => (other("Acknowledge Loss"), "node", target),
        Action::AcknowledgeLostRecords => (other("Acknowledge Loss"), "audit log", target),
        Action::Apply => (UPDATE, "configuration", target),
        Action::Approve => match first {
            "invite" => (CREATE, "invite", last),
            "end" => (DELETE, "invite", last),
            "rejection" => (other("Reject"), "proposal", target),
            "" => (other("Decide"), "proposal", target),
            _ => (other("Approve"), "proposal", target),
        },
        Action::Attest => (other("Attest"), "drill report", first),
        Action::BeginDrill => (ACTIVATE, "drill", first),
        Action::CheckBlock => (READ, "block", ""),
        Action::ConfirmEvacuation => (other("Confirm Evacuation"), "region", first),
        Action::ConfirmReturn => (other("Confirm Return"), "region", first),
        Action::DescribeChange => (other("Describe"), "change", target),
        Action::Drain => (DEACTIVATE, "node", target),
        Action::EndDrill => (DEACTIVATE, "drill", target),
        // Their targets count what was found, and name no person.
        Action::EraseSubject => (DELETE, "personal data", ""),
        Action::ReportSubject => (READ, "personal data", ""),
        Action::FindPseudonym => (READ, "pseudonym", ""),
        Action::Hold => match first {
            "add" => (CREATE, "legal hold", second),
            "end" => (DELETE, "legal hold", second),
            _ => (UPDATE, "legal hold", target),
        },
        Action::LoadFile => (UPDATE, "file", target),
        Action::MapSubjects => (READ, "personal data", target),
        Action::MoveVotes => (other("Move Votes"), "region", target),
        Action::NewOrigin => (CREATE, "audit log", target),
        Action::Plan => (READ, "configuration", target),
        Action::RaiseLevel => (UPDATE, "feature level", target),
        Action::ReadPersonalData => (READ, "personal data", target),
        Action::Recover => (other("Recover"), "region", region),
        Action::Remove => (DELETE, "node", first),
        Action::RequestEvacuation => (other("Request Evacuation"), "region", first),
        // The `operator_revoked` of the same request says what is revoked, and how.
        Action::Revoke => match target.strip_prefix("lift ") {
            Some(kind) => (ENABLE, "access", kind),
            None => (other("Revoke"), "access", target),
        },
        Action::RotateKey => (UPDATE, "signing key", target),
        Action::RotateSecret => (UPDATE, "secret", target),
        Action::SetRegion => match second {
            "active" => (ACTIVATE, "region", first),
            "draining" | "evacuated" => (DEACTIVATE, "region", first),
            _ => (UPDATE, "region", first),
        },
        Action::ShareKey => (READ, "secret", target),
        Action::Snapshot => (CREATE, "ledger snapshot", target),
        Action::TakeKey => (CREATE, "secret", target),
        Action::TransferLeader => (other("Transfer Leadership"), "node", target),
        Action::WeakenGuarantee => (other("Weaken"), "guarantee", target),
        Action::WithdrawRequest => (other("Withdraw Request"), "region", first),
    }
}

const fn other(name: &'static str) -> Activity {
    Class::EntityManagement.other(name)
}
