//! The cases that the libraries of all languages pass: `node/sdk/vectors/verify.json`.

use std::{collections::BTreeSet, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use exequatur_core::time::UnixTime;
use exequatur_verify::status_list::ListId;
use http::{HeaderMap, header};
use serde_json::{Map, Value, json};

use crate::{
    Access, Config, Reason, Refusal, Status,
    issuer::{Issuer, ListError},
    service::{Document, PresentedCredentials, Service},
    used_proofs::PROOFS_KEPT,
};

const VECTORS: &str = include_str!("../../vectors/verify.json");

fn vectors() -> Value {
    serde_json::from_str(VECTORS).unwrap()
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

fn config(vectors: &Value, changes: &Value) -> Config {
    let base = &vectors["config"];
    let mut config =
        Config::new(base["issuer"].as_str().unwrap(), base["audience"].as_str().unwrap());
    for (name, value) in changes.as_object().into_iter().flatten() {
        match name.as_str() {
            "accept_unknown" => config.accept_unknown = value.as_bool().unwrap(),
            "base_url" => config.base_url = text(value),
            "max_staleness" => {
                config.max_staleness = value.as_u64().map(Duration::from_secs);
            }
            "proofs_kept" => {}
            "typ" => config.typ = text(value).unwrap(),
            other => panic!("the setting `{other}` is not known"),
        }
    }
    config
}

/// Gives the service a document or an event. Documents that are not acceptable change nothing,
/// which the next request shows.
fn take(service: &Service, vectors: &Value, step: &Value, now: UnixTime) {
    let issuer = &service.issuer;
    if let Some(name) = step["keys"].as_str() {
        let set = |name: &str| vectors["keys"][name].to_string().into_bytes();
        let list_keys = set(step["list_keys"].as_str().unwrap_or(name));
        issuer.take_keys(&set(name), &list_keys, now).ok();
    } else if let Some(name) = step["list"].as_str() {
        let list = &vectors["lists"][name];
        let id = list["uri"].as_str().unwrap().rsplit('/').next().and_then(ListId::from_hex);
        issuer.take_list(id.unwrap(), list["text"].as_str().unwrap(), issuer.resets(), now).ok();
    } else if let Some(uri) = step["gone"].as_str() {
        issuer.take_gone(uri.rsplit('/').next().and_then(ListId::from_hex).unwrap(), now);
    } else {
        let name = step["event"].as_str().unwrap();
        issuer.take_event(name, step["data"].as_object().unwrap(), now);
    }
}

fn ask(service: &Service, step: &Value, now: UnixTime) -> Map<String, Value> {
    let mut given = match step["claims"].as_object() {
        Some(claims) => match service.status(claims, now) {
            Ok((status, due)) => describe_status(service, status, &due),
            Err(refused) => describe_rejection(service, &refused, false),
        },
        None => match verify(service, step, now) {
            Ok((access, due)) => describe_access(service, &access, &due),
            Err(refused) => describe_rejection(service, &refused, true),
        },
    };
    given.retain(|_, value| !value.is_null());
    given
}

fn verify(
    service: &Service,
    step: &Value,
    now: UnixTime,
) -> Result<(Access, Vec<Document>), Refusal> {
    let request = &step["request"];
    let member = |name: &str| request[name].as_str().unwrap_or_default();
    let certificate = request["certificate"].as_str().map(|text| STANDARD.decode(text).unwrap());
    let presented = PresentedCredentials {
        authorization: member("authorization"),
        proof: member("proof"),
        method: member("method"),
        path: member("path"),
        certificate: certificate.as_deref(),
    };
    let scopes: Vec<&str> =
        step["scopes"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    service.verify(&presented, &scopes, now, &[])
}

fn named(service: &Service, due: &[Document]) -> Option<Vec<String>> {
    let name = |due: &Document| match *due {
        Document::Keys => service.issuer.issuer.clone(),
        Document::List(list) => service.issuer.list_uri(list),
    };
    (!due.is_empty()).then(|| due.iter().map(name).collect())
}

fn object(value: Value) -> Map<String, Value> {
    let Value::Object(members) = value else { panic!("not an object") };
    members
}

fn describe_status(service: &Service, status: Status, due: &[Document]) -> Map<String, Value> {
    let (answer, since) = match status {
        Status::Valid => ("valid", None),
        Status::Revoked => ("revoked", None),
        Status::Unknown { since } => ("unknown", since),
    };
    object(json!({ "answer": answer, "since": since, "due": named(service, due) }))
}

fn describe_rejection(
    service: &Service,
    refused: &Refusal,
    is_request: bool,
) -> Map<String, Value> {
    let mut given = object(json!({
        "answer": refused.reason().as_str(),
        "since": refused.since(),
        "due": named(service, refused.due().as_slice()),
    }));
    if is_request {
        given.insert("status".to_owned(), refused.status().as_u16().into());
        given.insert("headers".to_owned(), describe_headers(&refused.headers()));
    }
    given
}

/// Returns headers with their names as the vectors write them.
fn describe_headers(headers: &HeaderMap) -> Value {
    let names =
        [(header::RETRY_AFTER, "Retry-After"), (header::WWW_AUTHENTICATE, "WWW-Authenticate")];
    assert_eq!(headers.len(), 1);
    let (name, value) =
        names.iter().find_map(|(header, name)| Some((name, headers.get(header)?))).unwrap();
    json!({ *name: value.to_str().unwrap() })
}

fn describe_access(service: &Service, access: &Access, due: &[Document]) -> Map<String, Value> {
    let scopes: BTreeSet<&str> = access.scopes().collect();
    object(json!({
        "answer": "valid",
        "subject": access.subject(),
        "client": access.client(),
        "scopes": scopes,
        "roles": access.roles().collect::<Vec<_>>(),
        "since": access.since(),
        "due": named(service, due),
    }))
}

#[test]
fn every_vector_gives_its_expected_result() {
    let vectors = vectors();
    let mut wrong = Vec::new();
    for case in vectors["cases"].as_array().unwrap() {
        let kept = case["config"]["proofs_kept"].as_u64();
        let kept = kept.map_or(PROOFS_KEPT, |kept| kept.try_into().unwrap());
        let service = Service::new(&config(&vectors, &case["config"]), kept);
        for step in case["steps"].as_array().unwrap() {
            let now = step["at"].as_u64().or(vectors["now"].as_u64()).unwrap();
            let now = UnixTime::from_seconds(now);
            if step["expect"].is_null() {
                take(&service, &vectors, step, now);
                continue;
            }
            let given = Value::Object(ask(&service, step, now));
            if given != step["expect"] {
                wrong.push(format!("{}: {given} instead of {}", case["name"], step["expect"]));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
fn every_result_is_covered_by_a_vector() {
    let vectors = vectors();
    let cases = vectors["cases"].as_array().unwrap();
    let steps = cases.iter().flat_map(|case| case["steps"].as_array().unwrap());
    let answers: BTreeSet<&str> =
        steps.filter_map(|step| step["expect"]["answer"].as_str()).collect();
    let mut reasons: BTreeSet<&str> = Reason::ALL.map(Reason::as_str).into();
    reasons.insert("valid");
    assert_eq!(answers, reasons);
}

#[test]
fn a_list_that_was_requested_before_a_reset_is_not_taken() {
    let vectors = vectors();
    let now = UnixTime::from_seconds(vectors["now"].as_u64().unwrap());
    let issuer = Issuer::new(vectors["config"]["issuer"].as_str().unwrap());
    let keys = vectors["keys"]["region"].to_string();
    issuer.take_keys(keys.as_bytes(), keys.as_bytes(), now).unwrap();
    let list = &vectors["lists"]["list"];
    let id = list["uri"].as_str().unwrap().rsplit('/').next().and_then(ListId::from_hex).unwrap();
    let signed = list["text"].as_str().unwrap();

    let before = issuer.resets();
    issuer.take_event("reset", &Map::new(), now);
    let taken = issuer.take_list(id, signed, before, now);
    assert!(matches!(taken, Err(ListError::Overtaken)), "{taken:?}");
    assert!(!issuer.is_new(id, now));

    issuer.take_list(id, signed, issuer.resets(), now).unwrap();
    assert!(issuer.is_new(id, now));
}
