//! The values of a configuration by key, for comparisons. The schema drives the walk, so no key can
//! be missed. Defaults are values. Comments, notation and the order of tables with an id are not.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::{fixed::FixedBytes, time::Ttl};
use exequatur_verify::jose::sha256;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use toml::de::{DeTable, DeValue};

use super::{
    NamedFile,
    check::integer,
    machine::machine_keys,
    periods::period_text,
    scalar::Format,
    schema::{Field, Kind, Mark, REGION},
};

/// The value of a file whose content is unknown.
const UNREADABLE: &str = "no readable certificate";

/// The values of a configuration, by the path of their key, such as `client["gateway"].grants`.
/// Paths and values are printable on one line. Hashes of secrets and the contents of files are
/// SHA-256 fingerprints.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigValues(BTreeMap<String, String>);

/// A key with different values in two configurations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedValue {
    /// The path of the key.
    pub key: String,
    /// The old value, or `None` if the key had neither a value nor a default.
    pub old: Option<String>,
    /// The new value, or `None` if the key has neither a value nor a default.
    pub new: Option<String>,
}

/// The part of a configuration that a key belongs to, which determines how a change takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigPart {
    /// A machine setting, which a node reads when it starts.
    Machine,
    /// The content of a file that a node reads by itself, such as a provider's `jwks_file`.
    Reloaded,
    /// A key or a file of a revision.
    Revision,
}

impl ConfigPart {
    /// Returns the part of the key with this path.
    #[must_use]
    pub fn from_key(key: &str) -> Self {
        let is_below = |path: &String| {
            key.strip_prefix(path.as_str()).is_some_and(|it| it.is_empty() || it.starts_with('.'))
        };
        match key.strip_prefix("content of ").and_then(|rest| rest.split(' ').next()) {
            Some("file" | "ca_file") => Self::Revision,
            Some(_) => Self::Reloaded,
            None if machine_keys().iter().any(is_below) => Self::Machine,
            None => Self::Revision,
        }
    }
}

impl ConfigValues {
    /// Returns the values of one file that has passed the check, without the files that it names.
    #[must_use]
    pub fn from_file(text: &str) -> Self {
        let mut values = Self::default();
        values.add_document(text);
        values
    }

    /// Returns the SHA-256 digest of what a revision contains. It is the same on every machine, and
    /// for every notation.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        self.digest_where(|key| ConfigPart::from_key(key) == ConfigPart::Revision)
    }

    /// Returns the digest of the keys that can apply to a share of the subjects.
    pub(super) fn rules_digest(&self) -> [u8; 32] {
        let files = self.condition_files();
        self.digest_where(|key| is_rule(key, &files))
    }

    fn digest_where(&self, is_included: impl Fn(&str) -> bool) -> [u8; 32] {
        let entries = self.0.iter().filter(|(key, _)| is_included(key));
        // Keys and values have no line feeds.
        let lines: String = entries.flat_map(|(key, value)| [key, "\n", value, "\n"]).collect();
        sha256(lines.as_bytes())
    }

    /// Returns the keys of a revision that differ, and that cannot apply to a share of the subjects.
    #[must_use]
    pub fn unshareable_changes(&self, new: &Self) -> Vec<String> {
        let files = &self.condition_files() | &new.condition_files();
        let keys = self.compare(new).into_iter().map(|changed| changed.key);
        let keys = keys.filter(|key| ConfigPart::from_key(key) == ConfigPart::Revision);
        keys.filter(|key| !is_rule(key, &files)).collect()
    }

    /// Returns the keys of the contents of the files that conditions name.
    pub(crate) fn condition_files(&self) -> BTreeSet<String> {
        let is_file = |key: &str| key.starts_with("condition[") && key.ends_with("].file");
        let files = self.0.iter().filter(|(key, _)| is_file(key));
        files.map(|(_, path)| format!("content of file {path}")).collect()
    }

    /// Returns the keys whose values differ, in the order of their paths.
    #[must_use]
    pub fn compare(&self, new: &Self) -> Vec<ChangedValue> {
        let keys: BTreeSet<&String> = self.0.keys().chain(new.0.keys()).collect();
        let change = |key: &String| {
            let (old, new) = (self.0.get(key), new.0.get(key));
            (old != new).then(|| ChangedValue {
                key: key.clone(),
                old: old.cloned(),
                new: new.cloned(),
            })
        };
        keys.into_iter().filter_map(change).collect()
    }

    /// Returns the files that both configurations name, and whose content neither knows.
    pub(crate) fn unreadable(&self, new: &Self) -> Vec<String> {
        let is_unreadable = |(key, value): &(&String, &String)| {
            *value == UNREADABLE && new.0.get(*key) == Some(value)
        };
        self.0.iter().filter(is_unreadable).map(|(key, _)| key.clone()).collect()
    }

    /// Adds the content of a file that the configuration names by `path` in `key`. The file must
    /// contain no secret, because a fingerprint confirms a guess.
    pub(super) fn add_file(&mut self, key: &str, path: &str, content: Option<&[u8]>) {
        let value = content.map_or_else(|| UNREADABLE.to_owned(), fingerprint);
        self.0.insert(format!("content of {key} {path:?}"), value);
    }

    /// Adds the keys of a file that has passed the check. Returns the files that it names for the node.
    pub(super) fn add_document(&mut self, text: &str) -> Vec<NamedFile> {
        let mut walk = Walk { values: &mut self.0, files: Vec::new() };
        walk.table("", DeTable::parse_recoverable(text).0.get_ref(), &REGION);
        walk.files
    }
}

/// Returns whether a key belongs to a claim rule or a condition, or lists the claims of a resource.
fn is_rule(key: &str, condition_files: &BTreeSet<String>) -> bool {
    let table = key.split(['[', ' ']).next().unwrap_or_default();
    ["claim", "condition"].contains(&table)
        || table == "resource" && key.split_once("\"].").is_some_and(|(_, key)| key == "claims")
        || condition_files.contains(key)
}

struct Walk<'v> {
    values: &'v mut BTreeMap<String, String>,
    files: Vec<NamedFile>,
}

impl Walk<'_> {
    fn table(&mut self, prefix: &str, table: &DeTable<'_>, fields: &'static [Field]) {
        for field in fields {
            let path = format!("{prefix}{}", field.name);
            match (table.get(field.name.as_str()), &field.default, field.kind.table()) {
                (Some(value), ..) => self.value(path, value.get_ref(), &field.kind, field),
                (None, Some(_), Some(fields)) => {
                    self.table(&format!("{path}."), &DeTable::default(), fields);
                }
                (None, Some(default), None) => {
                    self.values.insert(path, default_text(default, field));
                }
                (None, None, _) => {}
            }
        }
    }

    fn value(
        &mut self,
        path: String,
        value: &DeValue<'_>,
        kind: &'static Kind,
        field: &'static Field,
    ) {
        let kind = kind.select(value).unwrap_or(kind);
        if let (Some(Format::File(content)), Some(name)) = (kind.format(), value.as_str()) {
            let (part, path) = (ConfigPart::from_key(&path), name.to_owned());
            let file = NamedFile { key: &field.name, path, content, part };
            if !self.files.contains(&file) {
                self.files.push(file);
            }
        }
        let before = self.values.len();
        match (kind, value) {
            (Kind::Table(fields), DeValue::Table(table)) => {
                self.table(&format!("{path}."), table, fields);
            }
            (Kind::Map(kind), DeValue::Table(table)) => {
                for (key, value) in table {
                    let path = format!("{path}.{}", key_text(key.get_ref()));
                    self.value(path, value.get_ref(), kind, field);
                }
            }
            (Kind::List(item), DeValue::Array(items)) => {
                let tables = items.iter().filter_map(|item| item.get_ref().as_table());
                self.tables(&path, tables, item.table().unwrap_or_default());
            }
            _ => {}
        }
        // An empty table or array can mean something else than none.
        let has_defaults = value.is_table() && field.default.is_some();
        if self.values.len() == before && !has_defaults {
            self.values.insert(path, value_text(value, kind.format()));
        }
    }

    /// Adds the tables of an array. Each is named by its id, its label or its position.
    fn tables<'t>(
        &mut self,
        path: &str,
        tables: impl Iterator<Item = &'t DeTable<'t>>,
        fields: &'static [Field],
    ) {
        let mut counts = BTreeMap::<String, usize>::new();
        let mut order = Vec::new();
        for table in tables {
            let marked = |mark| {
                let mut keys = fields.iter().filter(|field| field.marks.contains(&mark));
                keys.find_map(|field| table.get(field.name.as_str()))
            };
            let id = marked(Mark::Id);
            let label = id.or_else(|| marked(Mark::Label));
            let label = label.map(|label| value_text(label.get_ref(), None)).unwrap_or_default();
            let count = counts.entry(label.clone()).or_default();
            *count += 1;
            let label = match *count {
                1 if !label.is_empty() => label,
                count => format!("{label}#{count}"),
            };
            self.table(&format!("{path}[{label}]."), table, fields);
            order.extend(id.is_none().then_some(label));
        }
        if !order.is_empty() {
            self.values.insert(format!("{path} (order)"), order.join(", "));
        }
    }
}

fn key_text(key: &str) -> String {
    let is_bare = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    if !key.is_empty() && key.chars().all(is_bare) { key.to_owned() } else { format!("{key:?}") }
}

fn default_text(default: &Value, field: &Field) -> String {
    let Some(text) = default.as_str() else { return default.to_string() };
    let text = string_text(text, field.kind.format());
    if field.marks.contains(&Mark::BesideDatabase) { text + " (default location)" } else { text }
}

fn value_text(value: &DeValue<'_>, format: Option<Format>) -> String {
    match value {
        DeValue::String(text) => string_text(text, format),
        DeValue::Integer(_) => integer(value).unwrap_or_default().to_string(),
        DeValue::Float(number) => number.to_string(),
        DeValue::Boolean(flag) => flag.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(items) => {
            let items = items.iter().map(|item| value_text(item.get_ref(), format));
            format!("[{}]", items.collect::<Vec<_>>().join(", "))
        }
        // The keys of other tables have paths of their own.
        DeValue::Table(_) => "{}".to_owned(),
    }
}

fn string_text(text: &str, format: Option<Format>) -> String {
    if format == Some(Format::SecretHash) {
        return fingerprint(text.as_bytes());
    }
    let duration = Ttl::parse(text).ok().filter(|_| format == Some(Format::Duration));
    format!("{:?}", duration.map_or_else(|| text.to_owned(), period_text))
}

fn fingerprint(bytes: &[u8]) -> String {
    format!("fingerprint {}", FixedBytes(sha256(bytes)))
}

#[cfg(test)]
#[path = "values_test.rs"]
mod tests;
