//! The canonical form of a region's file, and its digest, which stand-ins compare.
//!
//! The canonical form is JSON without white space. Tables become objects with their keys sorted by
//! bytes. Arrays of tables are sorted by the text of their elements, because their order has no
//! meaning; other arrays keep their order. Only keys that the file contains are written, without
//! defaults, so that a later release with more keys computes the same digest. Operational
//! keys are left out, because an address or a certificate may change without a
//! change of policy.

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

fn table_text(table: &DeTable<'_>, fields: &[Field]) -> String {
    let mut members = Vec::new();
    for (key, value) in table.iter() {
        let field = find(fields, key.get_ref());
        if !field.is_some_and(|field| field.scope == Scope::Operational) {
            let kind = field.map(|field| &field.kind);
            members.push((key.get_ref(), value_text(value.get_ref(), kind)));
        }
    }
    members.sort();
    let members: Vec<String> =
        members.into_iter().map(|(key, value)| format!("{}:{value}", text(key))).collect();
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
                items.iter().map(|it| value_text(it.get_ref(), item)).collect();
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
