//! Audit events in the Open Cybersecurity Schema Framework (OCSF), <https://schema.ocsf.io/1.6.0>.
//!
//! Members of a record that have no attribute in the schema are in `unmapped`.

mod meaning;
mod schema;

use serde_json::{Map, Value, json};

use self::{
    meaning::Meaning,
    schema::{Class, LOGON, OTHER, VERSION},
};
use super::{EventKind, exported::ExportedEvent};

const PRODUCT: &str = "Exequatur";
/// The value of a required attribute that the record does not have.
const UNKNOWN: &str = "unknown";
/// The maximum length of a line in bytes. Many log collectors cut longer lines.
const LINE_BYTES_MAX: usize = 8_000;
const MILLISECONDS: u64 = 1_000;

/// The members that say why something was refused or has ended. A record has at most one of them.
const CAUSES: [&str; 4] = ["error_id", "cause", "why", "outcome"];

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
    let meaning = Meaning::of(event);
    let Meaning { activity, severity, status, .. } = meaning;
    let (category_uid, category_name) = activity.class.category();
    let mut rest = event.members.clone();
    let mut found = Map::new();
    let mut set = |name: &str, value: Value| found.insert(name.to_owned(), value);
    let name = event.text("event").unwrap_or_default();
    let at = seconds(&mut rest, "at").unwrap_or_default();
    set("category_uid", json!(category_uid));
    set("category_name", json!(category_name));
    set("class_uid", json!(activity.class as u32));
    set("class_name", json!(activity.class.caption()));
    set("activity_id", json!(activity.id));
    set("activity_name", json!(activity.name));
    set("type_uid", json!(activity.type_uid()));
    set("type_name", json!(activity.type_name()));
    set("severity_id", json!(severity as u32));
    set("severity", json!(severity.caption()));
    set("status_id", json!(status as u32));
    set("status", json!(status.caption()));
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
    found.append(&mut match activity.class {
        Class::AccountChange => account_change(event, &mut rest),
        Class::Api => api_activity(event, &mut rest),
        Class::ApplicationLifecycle => application_lifecycle(&mut rest),
        Class::Authentication if activity == LOGON => logon(&mut rest),
        Class::Authentication => logoff(event, &mut rest),
        Class::Base => Map::new(),
        Class::EntityManagement => entity_management(event, &meaning, &mut rest),
        Class::EventLog => event_log(event, &mut rest),
    });
    if !rest.is_empty() {
        found.insert("unmapped".to_owned(), rest.into());
    }
    found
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
        (Some(EventKind::RefusedCounted), None) => UNKNOWN.into(),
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
    let is_stranger =
        event.kind() == Some(EventKind::RefusedCounted) && !rest.contains_key("client");
    let actor = if is_stranger { json!({ "user": unnamed_user() }) } else { actor(event, rest) };
    // The network address of a client is not recorded.
    let from = match actor.get("app_uid") {
        Some(client) => json!({ "uid": client }),
        None if is_stranger => json!({ "name": UNKNOWN }),
        None => json!({ "name": PRODUCT }),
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

/// Only clients log on at a region. Persons do so at their provider.
fn logon(rest: &mut Map<String, Value>) -> Map<String, Value> {
    let service = |client: Value| json!({ "uid": client, "type_id": 4, "type": "Service" });
    Map::from_iter([
        ("user".to_owned(), rest.remove("client").map_or_else(unnamed_user, service)),
        ("service".to_owned(), json!({ "name": PRODUCT })),
    ])
}

fn logoff(event: &ExportedEvent, rest: &mut Map<String, Value>) -> Map<String, Value> {
    let mut found = Map::from_iter([
        ("actor".to_owned(), actor(event, rest)),
        ("user".to_owned(), unnamed_user()),
        ("service".to_owned(), json!({ "name": PRODUCT })),
    ]);
    if let Some(login) = rest.remove("parent_sha256") {
        found.insert("session".to_owned(), json!({ "uid": login }));
    }
    found
}

fn account_change(event: &ExportedEvent, rest: &mut Map<String, Value>) -> Map<String, Value> {
    Map::from_iter([("actor".to_owned(), actor(event, rest)), ("user".to_owned(), unnamed_user())])
}

fn entity_management(
    event: &ExportedEvent,
    meaning: &Meaning<'_>,
    rest: &mut Map<String, Value>,
) -> Map<String, Value> {
    let Meaning { entity_type, entity_name, .. } = *meaning;
    // An entity needs a name or an id. The region's name in their place would make it the object.
    let name = if entity_name.is_empty() { entity_type } else { entity_name };
    let identity = match rest.remove("kid") {
        Some(kid) => ("uid".to_owned(), kid),
        None => ("name".to_owned(), name.into()),
    };
    let mut entity = Map::from_iter([
        identity,
        ("type_id".to_owned(), OTHER.into()),
        ("type".to_owned(), entity_type.into()),
    ]);
    let revision = rest.remove("revision").map(|number| Value::from(number.to_string()));
    if let Some(version) = revision.or_else(|| rest.remove("version")) {
        entity.insert("version".to_owned(), version);
    }
    Map::from_iter([("actor".to_owned(), actor(event, rest)), ("entity".to_owned(), entity.into())])
}

/// `log_name` is the affected log, which need not be the one that has the record.
fn event_log(event: &ExportedEvent, rest: &mut Map<String, Value>) -> Map<String, Value> {
    let log = rest.remove("of_log").or_else(|| rest.remove("predecessor"));
    Map::from_iter([
        ("actor".to_owned(), actor(event, rest)),
        ("log_name".to_owned(), log.unwrap_or_else(|| event.log.as_str().into())),
        ("log_provider".to_owned(), event.region.as_str().into()),
    ])
}

/// Returns who has caused an event: an operator, a provider, a client, or else the node.
fn actor(event: &ExportedEvent, rest: &mut Map<String, Value>) -> Value {
    if let Some(operator) = rest.remove("operator") {
        // The name of a person, an account or a certificate has a scheme. That of a part of the
        // node, such as `watch`, has none.
        let name = operator.as_str().unwrap_or_default();
        let is_admin = name.contains(':') && !name.starts_with("region:");
        let (type_id, caption) = if is_admin { (2, "Admin") } else { (3, "System") };
        return json!({ "user": { "name": operator, "type_id": type_id, "type": caption } });
    }
    if event.kind() == Some(EventKind::ProviderRevoked)
        && let Some(provider) = rest.remove("provider")
    {
        return json!({ "app_name": provider, "idp": { "name": provider } });
    }
    // After a reuse the node revokes by itself, and the client may be the victim.
    if !event.is_reuse()
        && let Some(client) = rest.remove("client")
    {
        return json!({ "app_uid": client });
    }
    json!({ "app_name": PRODUCT })
}

/// Returns a user whom the event does not name: records name no person.
fn unnamed_user() -> Value {
    json!({ "name": UNKNOWN, "type_id": 0, "type": "Unknown" })
}

/// Removes a time from the members of a record.
fn seconds(rest: &mut Map<String, Value>, name: &str) -> Option<u64> {
    rest.remove(name)?.as_u64()
}
