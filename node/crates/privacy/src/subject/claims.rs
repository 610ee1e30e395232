//! Copies the claims of a stored entry for the person that they are about.
//!
//! A report is sent by mail and kept in files, so it must contain nothing that grants access. A stored
//! login has the next refresh token, and a provider may put tokens of its own into claims.

use std::collections::BTreeMap;

use exequatur_audit::StoredKind;
use serde_json::{Map, Value};

/// The text that replaces a secret.
const WITHHELD: &str = "(withheld)";
/// The claims that name other persons (GDPR Article 15(4)).
const OF_OTHERS: [&str; 2] = ["act", "may_act"];
/// The members that describe one token and not its subject. The token's record has its id and time.
const OF_TOKEN: [&str; 6] = ["cnf", "exp", "iat", "jti", "status", "txn"];
/// The endings of the names of claims whose value is a secret, in lower case.
const SECRET_NAMES: [&str; 7] =
    ["assertion", "jwt", "nonce", "password", "secret", "signature", "token"];

/// Returns the kind of an entry. The members that are present decide it, so that a login which this
/// release cannot use is never copied whole, as a token is.
pub(super) fn kind(members: &Map<String, Value>) -> StoredKind {
    let has = |names: [&str; 2]| names.iter().all(|name| members.contains_key(*name));
    if has(["next", "trailer"]) {
        StoredKind::Login
    } else if has(["party", "released"]) {
        StoredKind::Call
    } else if has(["session", "kept_until"]) {
        StoredKind::Session
    } else {
        StoredKind::Token
    }
}

/// Returns the claims of an entry about its subject, without secrets.
pub(super) fn copy(members: &Map<String, Value>) -> Map<String, Value> {
    let object = |name: &str| members.get(name).and_then(Value::as_object).cloned();
    let kind = kind(members);
    let mut claims = match kind {
        StoredKind::Login => object("claims").unwrap_or_default(),
        StoredKind::Call => {
            object("released").into_iter().chain(object("claims")).flatten().collect()
        }
        StoredKind::Token => {
            let mut claims = members.clone();
            claims.retain(|name, _| !OF_TOKEN.contains(&name.as_str()));
            claims
        }
        StoredKind::Session => {
            let tokens = members.get("tokens").and_then(Value::as_array).into_iter().flatten();
            // Applications may get different values of one claim, and the person gets them all.
            let mut values = BTreeMap::<&String, Vec<Value>>::new();
            for (name, value) in
                tokens.filter_map(|token| token.get("claims")?.as_object()).flatten()
            {
                let known = values.entry(name).or_default();
                if !known.contains(value) {
                    known.push(value.clone());
                }
            }
            let one_or_all = |all: Vec<Value>| match <[Value; 1]>::try_from(all) {
                Ok([one]) => one,
                Err(all) => all.into(),
            };
            values.into_iter().map(|(name, all)| (name.clone(), one_or_all(all))).collect()
        }
    };
    let further: &[&str] = match kind {
        StoredKind::Login => &["client", "resource", "scope", "details"],
        StoredKind::Call => &["session", "acr", "auth_time", "amr"],
        StoredKind::Session => &["session", "first_token"],
        StoredKind::Token => &[],
    };
    for name in further {
        if let Some(value) = members.get(*name).filter(|value| !value.is_null()) {
            claims.entry(*name).or_insert_with(|| value.clone());
        }
    }
    // Names with `exq` are the region's own: sealed data, and marks for other regions.
    claims.retain(|name, _| {
        name != "exq" && !name.starts_with("exq_") && !OF_OTHERS.contains(&name.as_str())
    });
    withhold_members(&mut claims);
    claims
}

fn withhold_members(members: &mut Map<String, Value>) {
    for (name, value) in members {
        let name = name.to_ascii_lowercase();
        if SECRET_NAMES.iter().any(|ending| name.ends_with(ending)) {
            *value = WITHHELD.into();
        } else {
            withhold(value);
        }
    }
}

fn withhold(value: &mut Value) {
    match value {
        Value::Object(members) => withhold_members(members),
        Value::Array(items) => items.iter_mut().for_each(withhold),
        Value::String(text) => {
            // A JWT begins with `{"` in base64url, and has at least three parts.
            if text.contains("eyJ") && text.matches('.').count() >= 2 && text.len() >= 40 {
                WITHHELD.clone_into(text);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn copy_of(members: &Value) -> Value {
        copy(members.as_object().unwrap()).into()
    }

    #[test]
    fn a_login_gives_the_providers_claims_and_no_secret() {
        let jwt = "eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJhZGEifQ.c2lnbmF0dXJl";
        let login = json!({
            "client": "gateway", "next": "refresh", "trailer": "sealed", "digest": "digest",
            "cnf": { "unknown": "binding" },
            "claims": {
                "email": "ada@example.com", "token_use": "access", "idp": [jwt], "act": { "sub": "bob" },
                "_claim_sources": { "src1": { "access_token": "opaque" } },
            },
        });
        let expected = json!({
            "email": "ada@example.com", "token_use": "access", "idp": [WITHHELD], "client": "gateway",
            "_claim_sources": { "src1": { "access_token": WITHHELD } },
        });
        assert_eq!(copy_of(&login), expected);
    }

    #[test]
    fn a_session_gives_the_values_of_all_its_tokens() {
        let tokens = json!([
            { "application": "access a", "claims": { "name": "Ada", "rank": 1, "id_token": "x" } },
            { "application": "access b", "claims": { "name": "Ada", "rank": 2 } },
            { "application": "access c", "refused_for_all": true },
        ]);
        let session = json!({ "session": "s1", "kept_until": 9, "tokens": tokens });
        let expected =
            json!({ "session": "s1", "name": "Ada", "rank": [1, 2], "id_token": WITHHELD });
        assert_eq!(copy_of(&session), expected);
    }

    #[test]
    fn a_call_and_a_token_give_the_claims_of_their_subject_only() {
        let call = json!({
            "party": { "value": "ada" }, "actors": [{ "value": "bob" }], "acr": null, "session": "s1",
            "claims": { "roles": ["a"] }, "released": { "country": "DE" },
        });
        assert_eq!(copy_of(&call), json!({ "country": "DE", "roles": ["a"], "session": "s1" }));
        let token = json!({ "sub": "p", "roles": ["a"], "exq": "x", "exq_act": "y", "jti": "1", "act": {} });
        assert_eq!(copy_of(&token), json!({ "sub": "p", "roles": ["a"] }));
    }
}
