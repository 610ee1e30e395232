//! Audit events in the Open Cybersecurity Schema Framework (OCSF), <https://schema.ocsf.io/1.6.0>.
//!
//! Members of a record that have no attribute in the schema are in `unmapped`.

use serde_json::{Map, Value, json};

use super::{EventKind, exported::ExportedEvent};

/// The version of the schema.
const VERSION: &str = "1.6.0";
const PRODUCT: &str = "Exequatur";
/// The maximum length of a line in bytes. Many log collectors cut longer lines.
const LINE_BYTES_MAX: usize = 8_000;
const MILLISECONDS: u64 = 1_000;

/// The members that say why something was refused or has ended. A record has at most one of them.
const CAUSES: [&str; 3] = ["error_id", "cause", "why"];

#[derive(Clone, Copy)]
enum Class {
    Authentication,
    EntityManagement,
    ApplicationLifecycle,
    ApiActivity,
}

impl Class {
    const fn uid(self) -> u32 {
        match self {
            Self::Authentication => 3_002,
            Self::EntityManagement => 3_004,
            Self::ApplicationLifecycle => 6_002,
            Self::ApiActivity => 6_003,
        }
    }
}

/// The values of `activity_id`, which depend on the class.
const LOGON: u32 = 1;
const LOGOFF: u32 = 2;
const CREATE: u32 = 1;
const READ: u32 = 2;
const UPDATE: u32 = 3;
const START: u32 = 3;
const DELETE: u32 = 4;
const ENABLE: u32 = 8;
const DISABLE: u32 = 9;
const ACTIVATE: u32 = 10;
const DEACTIVATE: u32 = 11;
const OTHER: u32 = 99;

/// The values of `severity_id`.
const INFORMATIONAL: u32 = 1;
const LOW: u32 = 2;
const MEDIUM: u32 = 3;
const HIGH: u32 = 4;

/// The values of `status_id`.
const UNKNOWN: u32 = 0;
const SUCCESS: u32 = 1;
const FAILURE: u32 = 2;

impl ExportedEvent {
    /// Returns the event as a line of JSON in the Open Cybersecurity Schema Framework.
    #[must_use]
    pub fn to_ocsf(&self) -> String {
        line(self)
    }
}

/// Returns an event as a line of JSON. If it is too long, it lacks the members without an
/// attribute.
fn line(event: &ExportedEvent) -> String {
    let mut attributes = attributes(event);
    let line = Value::from(attributes.clone()).to_string();
    if line.len() <= LINE_BYTES_MAX {
        return line;
    }
    attributes.remove("unmapped");
    if let Some(Value::Object(metadata)) = attributes.get_mut("metadata") {
        metadata.insert("is_truncated".to_owned(), true.into());
        metadata.insert("untruncated_size".to_owned(), line.len().into());
    }
    Value::from(attributes).to_string()
}

fn attributes(event: &ExportedEvent) -> Map<String, Value> {
    let (class, activity, severity, status) = classify_event(event);
    let mut rest = event.members.clone();
    let mut found = Map::new();
    let mut set = |name: &str, value: Value| found.insert(name.to_owned(), value);
    let name = event.text("event").unwrap_or_default();
    let at = seconds(&mut rest, "at").unwrap_or_default();
    set("category_uid", json!(class.uid() / 1_000));
    set("class_uid", json!(class.uid()));
    set("activity_id", json!(activity));
    set("type_uid", json!(class.uid() * 100 + activity));
    set("severity_id", json!(severity));
    set("status_id", json!(status));
    set("time", json!(at.saturating_mul(MILLISECONDS)));
    set("message", json!(name.replace('_', " ")));
    set("metadata", metadata(event, &mut rest));
    if let Some(cause) = CAUSES.iter().find_map(|name| rest.remove(*name)) {
        set("status_code", cause);
    }
    if let (Some(count), Some(from)) = (rest.remove("count"), seconds(&mut rest, "from")) {
        set("count", count);
        set("start_time", json!(from.saturating_mul(MILLISECONDS)));
        set("end_time", json!(at.saturating_mul(MILLISECONDS)));
        set("duration", json!(at.saturating_sub(from).saturating_mul(MILLISECONDS)));
    }
    found.append(&mut match class {
        Class::ApiActivity => api_activity(event, &mut rest),
        Class::ApplicationLifecycle => application_lifecycle(&mut rest),
        Class::Authentication => authentication(&mut rest),
        Class::EntityManagement => entity_management(event, &mut rest),
    });
    if !rest.is_empty() {
        found.insert("unmapped".to_owned(), rest.into());
    }
    found
}

/// Returns the class, the activity, the severity and the status of an event.
fn classify_event(event: &ExportedEvent) -> (Class, u32, u32, u32) {
    use Class::{ApiActivity, ApplicationLifecycle, Authentication, EntityManagement};
    let text = |name: &str| event.text(name).unwrap_or_default();
    let Some(kind) = event.kind() else {
        return (ApplicationLifecycle, OTHER, INFORMATIONAL, SUCCESS);
    };
    match kind {
        EventKind::TokenAuthorized => (ApiActivity, CREATE, INFORMATIONAL, SUCCESS),
        EventKind::SigningFailed | EventKind::TokenWithheld => {
            (ApiActivity, CREATE, MEDIUM, FAILURE)
        }
        EventKind::TokenRevoked => (ApiActivity, DELETE, INFORMATIONAL, SUCCESS),
        // Requests of strangers are failed logins.
        EventKind::RefusedCounted if text("client").is_empty() => {
            (Authentication, LOGON, LOW, FAILURE)
        }
        EventKind::Refused | EventKind::RefusedCounted => {
            let activity = match text("endpoint") {
                "token" => CREATE,
                "revoke" => DELETE,
                _ => READ,
            };
            (ApiActivity, activity, LOW, FAILURE)
        }
        EventKind::ClientAuthenticated | EventKind::ClientAuthenticatedCounted => {
            (Authentication, LOGON, INFORMATIONAL, SUCCESS)
        }
        EventKind::LoginEnded => {
            // A refresh token that is used twice was probably stolen.
            let reused = event.members.get("reused") == Some(&Value::Bool(true));
            (Authentication, LOGOFF, if reused { HIGH } else { INFORMATIONAL }, SUCCESS)
        }
        EventKind::ProviderRevoked if text("kind") == "account" => {
            let activity = if text("signal") == "account-enabled" { ENABLE } else { DISABLE };
            (EntityManagement, activity, MEDIUM, SUCCESS)
        }
        EventKind::ProviderRevoked => (Authentication, LOGOFF, INFORMATIONAL, SUCCESS),
        EventKind::OperatorRevoked => {
            let activity = if text("mode") == "lift" { ENABLE } else { DISABLE };
            (EntityManagement, activity, MEDIUM, SUCCESS)
        }
        EventKind::OperatorActing => {
            (EntityManagement, operator_activity(text("action")), MEDIUM, UNKNOWN)
        }
        EventKind::OperatorActed => {
            let status = if text("outcome") == "done" { SUCCESS } else { FAILURE };
            (EntityManagement, operator_activity(text("action")), MEDIUM, status)
        }
        EventKind::OperatorRefused => {
            (EntityManagement, operator_activity(text("action")), MEDIUM, FAILURE)
        }
        EventKind::KeyMade => (EntityManagement, CREATE, MEDIUM, SUCCESS),
        EventKind::KeyDestroyed => (EntityManagement, DELETE, MEDIUM, SUCCESS),
        EventKind::NodeStarted => (ApplicationLifecycle, START, INFORMATIONAL, SUCCESS),
        EventKind::DrillEnded
        | EventKind::RecordsPruned
        | EventKind::Heartbeat
        | EventKind::RevisionApplied
        | EventKind::RulesWithdrawn => (ApplicationLifecycle, OTHER, INFORMATIONAL, SUCCESS),
        EventKind::LogContinued | EventKind::RecordsLost => {
            (ApplicationLifecycle, OTHER, HIGH, SUCCESS)
        }
    }
}

/// Returns the activity of an operator's action.
fn operator_activity(action: &str) -> u32 {
    match action {
        "remove" | "erase_subject" => DELETE,
        "plan" | "report_subject" => READ,
        "approve" => ACTIVATE,
        "drain" => DEACTIVATE,
        _ => UPDATE,
    }
}

fn metadata(event: &ExportedEvent, rest: &mut Map<String, Value>) -> Value {
    let mut metadata = json!({
        "version": VERSION,
        "product": product(None),
        "uid": event.uid,
        "log_name": event.log,
        "log_provider": event.region,
    });
    let others = [
        ("sequence", event.seq.map(Value::from)),
        ("event_code", rest.remove("event")),
        ("correlation_uid", rest.remove("request_id")),
    ];
    if let Value::Object(members) = &mut metadata {
        let present =
            others.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        members.extend(present);
    }
    metadata
}

fn product(version: Option<Value>) -> Value {
    let version = version.unwrap_or_else(|| env!("CARGO_PKG_VERSION").into());
    json!({ "name": PRODUCT, "vendor_name": PRODUCT, "version": version })
}

fn api_activity(event: &ExportedEvent, rest: &mut Map<String, Value>) -> Map<String, Value> {
    let operation: Value = match (event.kind(), rest.remove("endpoint")) {
        (Some(EventKind::TokenRevoked), _) => "token.revoke".into(),
        (_, None) => "token.issue".into(),
        (_, Some(endpoint)) => match endpoint.as_str() {
            Some("token") => "token.issue".into(),
            Some("revoke") => "token.revoke".into(),
            Some("introspect") => "token.introspect".into(),
            _ => endpoint,
        },
    };
    let types = [("token_id", "token"), ("resource", "service")];
    let resources = types
        .iter()
        .filter_map(|(member, kind)| Some(json!({ "uid": rest.remove(*member)?, "type": kind })));
    let resources: Vec<Value> = resources.collect();
    // The network address of a client is not recorded.
    let (actor, from) = match rest.remove("client") {
        Some(client) => (json!({ "app_uid": client }), json!({ "uid": client })),
        None => (json!({ "app_name": PRODUCT }), json!({ "name": PRODUCT })),
    };
    let mut found = Map::from_iter([
        ("api".to_owned(), json!({ "operation": operation })),
        ("actor".to_owned(), actor),
        ("src_endpoint".to_owned(), from),
    ]);
    if !resources.is_empty() {
        found.insert("resources".to_owned(), resources.into());
    }
    found
}

fn application_lifecycle(rest: &mut Map<String, Value>) -> Map<String, Value> {
    Map::from_iter([("app".to_owned(), product(rest.remove("version")))])
}

fn authentication(rest: &mut Map<String, Value>) -> Map<String, Value> {
    const SERVICE: u32 = 4;
    let user = match rest.remove("client") {
        Some(client) => json!({ "uid": client, "type_id": SERVICE }),
        // Records do not name persons.
        None => json!({ "name": "unknown", "type_id": UNKNOWN }),
    };
    let mut found = Map::from_iter([
        ("user".to_owned(), user),
        ("service".to_owned(), json!({ "name": PRODUCT })),
    ]);
    if let Some(login) = rest.remove("parent_sha256") {
        found.insert("session".to_owned(), json!({ "uid": login }));
    }
    found
}

fn entity_management(event: &ExportedEvent, rest: &mut Map<String, Value>) -> Map<String, Value> {
    const ADMINISTRATOR: u32 = 2;
    let entity = match rest.remove("kid") {
        Some(kid) => json!({ "uid": kid, "type": "signing key" }),
        None => {
            let name = rest.remove("target").or_else(|| rest.remove("name"));
            let name = name.unwrap_or_else(|| event.region.clone().into());
            let kind = rest.remove("kind").or_else(|| rest.get("action").cloned());
            json!({ "name": name, "type": kind.unwrap_or_else(|| "region".into()) })
        }
    };
    let actor = match rest.remove("operator") {
        Some(operator) => json!({ "user": { "name": operator, "type_id": ADMINISTRATOR } }),
        None => json!({ "app_name": PRODUCT }),
    };
    Map::from_iter([("actor".to_owned(), actor), ("entity".to_owned(), entity)])
}

/// Removes a time from the members of a record.
fn seconds(rest: &mut Map<String, Value>, name: &str) -> Option<u64> {
    rest.remove(name)?.as_u64()
}
