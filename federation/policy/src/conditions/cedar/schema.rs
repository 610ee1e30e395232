//! The Cedar schema that contains the names of a region.

use std::collections::BTreeSet;

use cedar_policy::{Schema, SchemaFragment};
use serde_json::{Map, Value, json};

use crate::{
    conditions::{AttributeType, Vocabulary},
    residency::ValueKind,
};

impl Vocabulary {
    /// Returns the schema, against which policies are checked.
    pub(super) fn schema(&self) -> Result<Schema, String> {
        Schema::from_json_value(self.to_json()).map_err(|error| error.to_string())
    }

    /// Returns the schema in Cedar's own syntax, for editors.
    pub(super) fn to_cedar(&self) -> Result<String, String> {
        let fragment = SchemaFragment::from_json_value(self.to_json());
        let fragment = fragment.map_err(|error| error.to_string())?;
        fragment.to_cedarschema().map_err(|error| error.to_string())
    }

    /// Returns the schema in Cedar's JSON format. Every member is required: a policy that reads a
    /// member which a request does not have cannot be evaluated, and so refuses the request.
    fn to_json(&self) -> Value {
        let attributes: Map<String, Value> =
            self.attributes.iter().map(|(name, of)| (name.clone(), of.to_json())).collect();
        let subject = json!({"shape": {"type": "Record", "attributes": attributes}});
        let entity = |name: &str| json!({"type": "Entity", "name": name});
        let long = || json!({"type": "Long"});
        let record = |attributes: Value| json!({"type": "Record", "attributes": attributes});
        let context = record(json!({
            "authentication": record(json!({
                "age": long(),
                "class": entity("Class"),
                "methods": {"type": "Set", "element": {"type": "String"}},
            })),
            "client": entity("Client"),
            "network": {"type": "Extension", "name": "ipaddr"},
            // Only border crossings have a purpose, so policies must test for it.
            "purpose": {"type": "Entity", "name": "Purpose", "required": false},
            "scopes": {"type": "Set", "element": entity("Scope")},
            "time": record(json!({
                "hour": long(), "minute": long(), "unix": long(), "weekday": long(),
            })),
            "view_age": long(),
        }));
        json!({"": {
            "entityTypes": {
                "Class": enumeration_type(&self.classes),
                "Client": enumeration_type(&self.clients),
                "Destination": enumeration_type(&self.destinations),
                "Person": subject,
                "Purpose": enumeration_type(&self.purposes),
                "Resource": enumeration_type(&self.resources),
                "Scope": enumeration_type(&self.scopes),
                "Workload": subject,
            },
            "actions": {"issue": {"appliesTo": {
                "principalTypes": ["Client", "Person", "Workload"],
                "resourceTypes": ["Destination", "Resource"],
                "context": context,
            }}},
        }})
    }
}

/// Returns the definition of an entity type with these ids. Cedar has no enumeration without
/// elements, so a type without ids accepts every id.
fn enumeration_type(ids: &BTreeSet<String>) -> Value {
    if ids.is_empty() { json!({}) } else { json!({ "enum": ids }) }
}

impl AttributeType {
    fn to_json(self) -> Value {
        let kind = match self.kind {
            ValueKind::Flag => "Boolean",
            ValueKind::Number => "Long",
            ValueKind::Text => "String",
        };
        if self.is_set {
            json!({"type": "Set", "element": {"type": kind}})
        } else {
            json!({ "type": kind })
        }
    }
}
