//! The canonical form of a region's file, and its digest, which stand-ins compare.
//!
//! The canonical form is JSON without white space. Tables become objects with their keys sorted by
//! bytes. Arrays of tables are sorted by the text of their elements, because their order has no
//! meaning; other arrays keep their order. Only keys that the file contains are written, without
//! defaults, so that a later release with more keys computes the same digest. Operational
//! keys are left out, because an address or a certificate may change without a
//! change of policy.

use std::collections::BTreeMap;

use exequatur_verify::jose::sha256;
use serde_json::Value;
use toml::de::{DeTable, DeValue};

use super::{
    check::integer,
    schema::{Field, Kind, Scope, find},
};

/// Returns the SHA-256 digest of the canonical form.
pub(super) fn digest(table: &DeTable<'_>, fields: &[Field]) -> [u8; 32] {
    sha256(table_text(table, fields).as_bytes())
}

/// Returns the digest that the file has on a machine which differs in whether it has settings in
/// `[limits]`. Those settings are not in the canonical form, but the empty table that they leave is.
/// Returns `None` if the table has keys of the policy, so that all machines have it.
pub(super) fn digest_on_other_machines(table: &DeTable<'_>, fields: &[Field]) -> Option<[u8; 32]> {
    let mut members = members(table, fields);
    match members.remove("limits").as_deref() {
        None => drop(members.insert("limits".to_owned(), "{}".to_owned())),
        Some("{}") => {}
        Some(_) => return None,
    }
    Some(sha256(object_text(&members).as_bytes()))
}

fn table_text(table: &DeTable<'_>, fields: &[Field]) -> String {
    object_text(&members(table, fields))
}

/// Returns the canonical form of each value by its key.
fn members(table: &DeTable<'_>, fields: &[Field]) -> BTreeMap<String, String> {
    let mut members = BTreeMap::new();
    for (key, value) in table.iter() {
        let field = find(fields, key.get_ref());
        if !field.is_some_and(|field| field.scope == Scope::Operational) {
            let kind = field.map(|field| &field.kind);
            members.insert(key.get_ref().to_string(), value_text(value.get_ref(), kind));
        }
    }
    members
}

fn object_text(members: &BTreeMap<String, String>) -> String {
    let members: Vec<String> =
        members.iter().map(|(key, value)| format!("{}:{value}", text(key))).collect();
    format!("{{{}}}", members.join(","))
}

fn value_text(value: &DeValue<'_>, kind: Option<&Kind>) -> String {
    match value {
        DeValue::String(content) => text(content),
        DeValue::Boolean(flag) => flag.to_string(),
        // The check has already refused numbers that do not fit.
        DeValue::Integer(_) => integer(value).unwrap_or_default().to_string(),
        DeValue::Float(number) => text(number.as_str()),
        DeValue::Datetime(time) => text(&time.to_string()),
        DeValue::Table(table) => table_text(table, kind.and_then(Kind::table).unwrap_or_default()),
        DeValue::Array(items) => {
            let item = kind.map(Kind::item);
            let mut texts: Vec<String> =
                items.iter().map(|element| value_text(element.get_ref(), item)).collect();
            if kind.and_then(Kind::tables).is_some() {
                texts.sort();
            }
            format!("[{}]", texts.join(","))
        }
    }
}

/// Returns a text as a JSON string.
fn text(content: &str) -> String {
    Value::from(content).to_string()
}
