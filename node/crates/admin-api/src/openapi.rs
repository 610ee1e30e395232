//! Derives the OpenAPI 3.1 document of an admin API from the types of its requests.

use std::collections::BTreeMap;

use http::Method;
use schemars::{
    Schema, SchemaGenerator,
    generate::SchemaSettings,
    transform::{RecursiveTransform, Transform as _},
};
use serde_json::{Map, Value, json};

use super::{
    Api, Cause, Durability,
    api::Operation,
    protocol::{ErrorBody, JSON},
};

const DESCRIPTION: &str = "The requests that operators send to a node, over its Unix socket or over \
    `listen.admin` with a client certificate. `x-role` is the role that a request needs; `admin` may send \
    every request, and every role includes `viewer`. A request with `x-audit-action` is recorded in the \
    audit log before and after it runs. Replies may gain members in later releases.";

impl<S> Api<S> {
    /// Returns the OpenAPI 3.1 document of these routes.
    #[must_use]
    pub fn openapi(&self) -> Value {
        let mut settings = SchemaSettings::draft2020_12();
        settings.definitions_path = "/components/schemas".into();
        settings.transforms.push(Box::new(RecursiveTransform(match_serde)));
        let mut generator = settings.into_generator();
        let mut paths = BTreeMap::<&str, Map<String, Value>>::new();
        for (operation, _) in &self.endpoints {
            let method = operation.route.method.as_str().to_ascii_lowercase();
            let described = describe(operation, &mut generator);
            paths.entry(operation.route.path).or_default().insert(method, described);
        }
        let errors = error_responses(&mut generator);
        let schemas = BTreeMap::from_iter(generator.take_definitions(true));
        json!({
            "openapi": "3.1.0",
            "info": { "title": "Exequatur admin API", "version": "1", "description": DESCRIPTION },
            "security": [{ "operatorCertificate": [] }],
            "paths": paths,
            "components": {
                "securitySchemes": { "operatorCertificate": { "type": "mutualTLS" } },
                "parameters": { "IdempotencyKey": idempotency_key() },
                "responses": errors,
                "schemas": schemas,
            },
        })
    }
}

/// Makes a schema say what serde accepts. A set may come with duplicates, and wide integers have a greatest
/// value, which schemars states only as a format.
fn match_serde(schema: &mut Schema) {
    schema.remove("uniqueItems");
    let maximum = match schema.get("format").and_then(Value::as_str) {
        Some("uint32") => u64::from(u32::MAX),
        Some("uint64") => u64::MAX,
        Some(_) | None => return,
    };
    schema.ensure_object().entry("maximum").or_insert(maximum.into());
}

fn describe(operation: &Operation, generator: &mut SchemaGenerator) -> Value {
    let mut request = (operation.request_schema)(generator);
    RecursiveTransform(match_serde).transform(&mut request);
    let text = request.remove("description");
    let text = text.as_ref().and_then(Value::as_str).unwrap_or_default();
    let summary = text.split_inclusive(". ").next().and_then(|first| first.split("\n\n").next());
    let reply = json!({ JSON: { "schema": (operation.reply_schema)(generator) } });
    let mut responses = Map::new();
    responses.insert("200".to_owned(), json!({ "description": "Success.", "content": reply }));
    for status in causes_by_status().keys() {
        responses.insert(
            status.to_string(),
            json!({ "$ref": format!("#/components/responses/{status}") }),
        );
    }
    let mut described = Map::new();
    let mut add = |name: &str, value: Value| described.insert(name.to_owned(), value);
    add("operationId", json!(operation.name));
    add("summary", json!(summary.unwrap_or_default().trim().replace('\n', " ")));
    add("description", json!(text));
    add("x-role", json!(operation.permission.role()));
    let mut body = json!({ "schema": request });
    if let (Some(recording), Some(body)) = (operation.recording, body.as_object_mut()) {
        add("x-audit-action", json!(recording.action));
        add("x-needs-database", json!(recording.durability == Durability::Required));
        add("parameters", json!([{ "$ref": "#/components/parameters/IdempotencyKey" }]));
        body.insert(
            "example".to_owned(),
            serde_json::from_str(recording.example).unwrap_or_default(),
        );
    }
    if operation.route.method == Method::GET {
        add("parameters", query_parameters(request.as_value()));
    } else {
        let is_required = request.get("required").is_some()
            || request.get("properties").is_none() && request.get("$ref").is_some();
        add("requestBody", json!({ "required": is_required, "content": { JSON: body } }));
    }
    add("responses", responses.into());
    described.into()
}

/// Returns a parameter for each field of a request.
fn query_parameters(request: &Value) -> Value {
    let required = request.get("required").and_then(Value::as_array);
    let fields = request.get("properties").and_then(Value::as_object).into_iter().flatten();
    let parameter = |(name, schema): (&String, &Value)| {
        let is_required = required.is_some_and(|names| names.contains(&json!(name)));
        json!({ "name": name, "in": "query", "required": is_required, "schema": without_null(schema) })
    };
    fields.map(parameter).collect()
}

/// Removes `null` from the schema of an optional field. A query leaves such a field out.
fn without_null(schema: &Value) -> Value {
    let mut schema = schema.clone();
    if let Some(Value::Array(types)) = schema.get_mut("type") {
        types.retain(|name| name != "null");
    }
    if let Some(Value::Array(alternatives)) = schema.get_mut("anyOf") {
        alternatives.retain(|alternative| *alternative != json!({ "type": "null" }));
    }
    schema
}

fn idempotency_key() -> Value {
    json!({
        "name": "Idempotency-Key",
        "in": "header",
        "description": "The id of the request in the audit log. The node carries out a request with the \
            same id and body only once, and repeats its reply with `Idempotent-Replayed: true`. It \
            remembers the last 128 ids of an operator until it stops. Without this header, the node \
            draws an id. `X-Request-Id` of the response has the id in either case.",
        "schema": { "type": "string", "pattern": "^[0-9a-f]{32}$" },
    })
}

fn causes_by_status() -> BTreeMap<u16, Vec<Cause>> {
    let mut causes = BTreeMap::<_, Vec<_>>::new();
    for cause in Cause::ALL {
        causes.entry(cause.status().as_u16()).or_default().push(*cause);
    }
    causes
}

fn error_responses(generator: &mut SchemaGenerator) -> Value {
    let content = json!({ JSON: { "schema": generator.subschema_for::<ErrorBody>() } });
    let response = |(status, causes): (u16, Vec<Cause>)| {
        let names: Vec<String> =
            causes.iter().map(|cause| format!("`{}`", cause.as_str())).collect();
        let description = format!("An error with the cause {}.", names.join(", or "));
        (status.to_string(), json!({ "description": description, "content": content }))
    };
    causes_by_status().into_iter().map(response).collect()
}
