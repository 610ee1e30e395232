//! Compares a parsed file with its schema and reports every difference: unknown keys, missing keys,
//! invalid values. Then deserializes the rest, with the defaults.
//!
//! Serde stops at the first error, and loses spans in untagged enumerations. So it reads a JSON tree
//! of only valid values, in which each [`Key`](super::key::Key) and each [`At`] is an array of its
//! fields.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::{
    diagnostic::{Location, Report, Severity},
    folders::check_name,
    key::At,
    machine::ConfigPart,
    named_file::is_in_folder,
    scalar::Format,
    schema::{Field, Kind, find},
};
use crate::naming::{meant, nearest};

/// Reads a file whose keys are `fields`.
pub(super) fn read<T: DeserializeOwned>(
    table: &DeTable<'_>,
    fields: &[Field],
    report: &mut Report<'_>,
) -> Option<At<T>> {
    let location = Location::FILE;
    match serde_json::from_value(read_table(table, fields, &location, report)) {
        Ok(value) => Some(At { value, location }),
        Err(error) => {
            report.error(&location, format!("the file cannot be read: {error}"), None);
            None
        }
    }
}

fn read_table(
    table: &DeTable<'_>,
    fields: &[Field],
    at: &Location,
    report: &mut Report<'_>,
) -> Value {
    for (key, value) in table.iter().filter(|(key, _)| find(fields, key.get_ref()).is_none()) {
        let name: &str = key.get_ref();
        if !report.is_full(Severity::Error) {
            let known: Vec<&str> = fields.iter().map(|field| field.name.as_str()).collect();
            let location = at.member(name, key.span());
            report.error(&location, format!("unknown key `{name}`"), meant(name, &known));
        }
        // The value may be a password. The span of a table covers only its header.
        if value.span().start > key.span().end {
            report.cover(value.span());
        }
    }
    let key = |field: &Field| (field.name.clone(), read_key(table, field, at, report));
    Value::Object(fields.iter().map(key).collect())
}

fn read_key(table: &DeTable<'_>, field: &Field, at: &Location, report: &mut Report<'_>) -> Value {
    let Field { name, kind, description, default, is_required, .. } = field;
    if let Some(value) = table.get(name.as_str()) {
        let at = at.member(name, value.span());
        let found = read_value(value, kind, &at, report);
        return key(name, true, &at, found);
    }
    if *is_required {
        report.error(at, format!("`{name}` is missing"), Some(format!("{name}: {description}")));
    }
    let default = default.as_ref().map(|default| match kind.table() {
        Some(fields) => read_table(&DeTable::default(), fields, at, report),
        None => default.clone(),
    });
    key(name, false, at, default.map(|default| with_location(default, at)))
}

fn key(name: &str, is_set: bool, at: &Location, found: Option<Value>) -> Value {
    let state = vec![name.into(), is_set.into(), location(at)];
    Value::Array(vec![state.into(), found.into()])
}

fn with_location(value: Value, at: &Location) -> Value {
    Value::Array(vec![value, location(at)])
}

fn location(Location { span, path }: &Location) -> Value {
    json!([[span.start, span.end], path])
}

/// Returns a value with its location, or `None` if it has no form in its Rust type.
fn read_value(
    value: &Spanned<DeValue<'_>>,
    kind: &Kind,
    at: &Location,
    report: &mut Report<'_>,
) -> Option<Value> {
    let value = value.get_ref();
    let Some(kind) = kind.select(value) else {
        report_type(value, kind, at, report);
        return None;
    };
    let read = match (kind, value) {
        (Kind::Table(fields), DeValue::Table(table)) => read_table(table, fields, at, report),
        (Kind::Map(kind), DeValue::Table(table)) => {
            let entries = table.iter().filter_map(|(key, value)| {
                let at = at.member(key.get_ref(), value.span());
                Some((key.get_ref().to_string(), read_value(value, kind, &at, report)?))
            });
            Value::Object(entries.collect())
        }
        (Kind::List(kind), DeValue::Array(items)) => {
            let items = items.iter().enumerate().filter_map(|(index, item)| {
                let item = read_value(item, kind, &at.element(index, item.span()), report);
                // Nothing compiles it then. It is still read, which covers the secrets in it.
                item.filter(|_| !report.is_full(Severity::Error))
            });
            Value::Array(items.collect())
        }
        (kind, DeValue::String(text)) => read_text(text, kind, at, report)?,
        (kind, value) => read_scalar(value, kind, at, report)?,
    };
    Some(with_location(read, at))
}

fn report_type(value: &DeValue<'_>, kind: &Kind, at: &Location, report: &mut Report<'_>) {
    let found = match value {
        DeValue::String(_) => "a text",
        DeValue::Integer(_) => "a whole number",
        DeValue::Float(_) => "a decimal number",
        DeValue::Boolean(_) => "true or false",
        DeValue::Datetime(_) => "a date or time",
        DeValue::Array(_) => "an array",
        DeValue::Table(_) => "a table",
    };
    let hint = (kind.tables().is_some() && value.is_table()).then(|| {
        // The path contains table numbers, but a header does not.
        let header: String = at.path.split(['[', ']']).step_by(2).collect();
        format!("write `[[{header}]]` with two brackets, because there can be several")
    });
    // The value may be the secret itself, also in place of a table such as `auth`.
    if kind.format() == Some(Format::SecretHash) || kind.table().is_some() && value.is_str() {
        report.cover(at.span.clone());
    }
    report.error(at, format!("expected {}, found {found}", kind.describe()), hint);
}

fn read_text(text: &str, kind: &Kind, at: &Location, report: &mut Report<'_>) -> Option<Value> {
    if let Kind::Choice(names) = kind
        && !names.iter().any(|name| name == text)
    {
        let near = nearest(text, names.iter().map(String::as_str));
        let hint = near.map(|near| format!("did you mean `{near}`?"));
        report.error(at, format!("`{text}` is not {}", kind.describe()), hint);
        return None;
    }
    if matches!(kind, Kind::Text(Format::File(_) | Format::PolicyFile)) && is_file_content(text) {
        // It may be a private key.
        report.cover(at.span.clone());
        let hint = "save the content in a file, and write its path here".to_owned();
        report.error(at, "expected the path of a file, found the content of one", Some(hint));
        return None;
    }
    if let Kind::Text(Format::File(content)) = kind
        && is_in_folder(*content, ConfigPart::from_key(&at.path))
        && !text.is_empty()
    {
        check_name(text, "secrets", at, report);
        return Some(text.into());
    }
    if let Kind::Text(format) = kind
        && let Some(fault) = format.fault(text)
    {
        report.error(at, fault, None);
        // An invalid name stays, so that references to it cause no further finding.
        if text.is_empty() || matches!(format, Format::Duration | Format::Pointer) {
            return None;
        }
    }
    Some(text.into())
}

/// Returns whether a text is a JWK set or PEM, where a path belongs.
pub(super) fn is_file_content(text: &str) -> bool {
    text.trim_start().starts_with('{') || text.contains("-----BEGIN ")
}

/// Reads a flag, a number or a day.
fn read_scalar(
    value: &DeValue<'_>,
    kind: &Kind,
    at: &Location,
    report: &mut Report<'_>,
) -> Option<Value> {
    let (read, is_valid) = if let Kind::Integer(min, max) = kind {
        let number = integer(value);
        (number.map(Value::from), number.is_some_and(|number| (*min..=*max).contains(&number)))
    } else {
        let day = value
            .as_datetime()
            .filter(|datetime| datetime.time.is_none())
            .and_then(|datetime| datetime.date);
        let read = day.map(|day| Value::from(day.to_string())).or(value.as_bool().map(Value::from));
        let is_valid = read.is_some();
        (read, is_valid)
    };
    if !is_valid {
        report.error(at, format!("expected {}", kind.describe()), None);
    }
    read
}

/// Returns a TOML integer as a number, or `None` if it is negative or too large.
pub(super) fn integer(value: &DeValue<'_>) -> Option<u32> {
    let integer = value.as_integer()?;
    u32::from_str_radix(integer.as_str(), integer.radix()).ok()
}
