//! The values of a configuration by key, for comparisons. The schema drives the walk, so no key can
//! be missed. Defaults are values. Comments, notation and the order of tables with an id are not.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use exequatur_core::time::Ttl;
use exequatur_verify::jose::sha256;
use serde_json::Value;
use toml::de::{DeTable, DeValue};

use super::{
    check::integer,
    machine::ConfigPart,
    named_file::NamedFile,
    periods::period_text,
    region_file::REGION,
    scalar::Format,
    schema::{Field, Kind, Mark, paths},
};
use crate::values::{ChangedValue, ConfigValues, fingerprint};

impl ConfigValues {
    /// Returns the values of one file that has passed the check, without the files that it names, and so
    /// without those of teams.
    #[must_use]
    pub fn from_file(text: &str) -> Self {
        let mut values = Self::default();
        values.add_table(DeTable::parse_recoverable(text).0.get_ref());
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
        let all = self.with_former_default();
        let entries = all.iter().filter(|(key, _)| is_included(key));
        // Keys and values have no line feeds.
        let lines: String = entries.flat_map(|(key, value)| [key, "\n", value, "\n"]).collect();
        sha256(lines.as_bytes())
    }

    /// Returns the values as digests have them. Stored revisions, and nodes of release 0.4.0, count a claim
    /// rule without `items_max` as one with 64. So that stays its digest, and a written 64 gets another.
    fn with_former_default(&self) -> BTreeMap<String, String> {
        let mut values = self.0.clone();
        // Every rule has a class.
        let rules = self.0.keys().filter(|key| key.starts_with("claim["));
        for rule in rules.filter_map(|key| key.strip_suffix("].class")) {
            let entry = values.entry(format!("{rule}].items_max"));
            let entry = entry.and_modify(|written| {
                if written == "64" {
                    written.push_str(" (written)");
                }
            });
            entry.or_insert_with(|| "64".to_owned());
        }
        values
    }

    /// Returns the keys whose values differ in two lists: those that have their default in a table such as
    /// `[[client]]` that only one side has, and all others.
    pub(crate) fn compare_with_defaults_apart(
        &self,
        new: &Self,
    ) -> (Vec<ChangedValue>, Vec<ChangedValue>) {
        let defaults: BTreeMap<String, String> = (paths(&REGION, "").into_iter())
            .filter(|(_, field)| field.kind.table().is_none())
            .filter_map(|(path, field)| Some((path, default_text(field.default.as_ref()?, field))))
            .collect();
        self.compare(new).into_iter().partition(|changed| {
            let (value, other) = match (&changed.old, &changed.new) {
                (None, Some(value)) => (value, self),
                (Some(value), None) => (value, new),
                (None, None) | (Some(_), Some(_)) => return false,
            };
            in_schema(&changed.key).is_some_and(|(path, table)| {
                defaults.get(&path) == Some(value) && !other.has_table(table)
            })
        })
    }

    fn has_table(&self, table: &str) -> bool {
        let mut later = self.0.range::<str, _>((Bound::Included(table), Bound::Unbounded));
        later.next().is_some_and(|(key, _)| key.starts_with(table))
    }

    /// Returns the keys of a revision that differ, and that cannot apply to a share of the subjects.
    #[must_use]
    pub fn unshareable_changes(&self, new: &Self) -> Vec<String> {
        let files = &self.condition_files() | &new.condition_files();
        let keys = self.compare(new).into_iter().map(|changed| changed.key);
        let keys = keys.filter(|key| ConfigPart::from_key(key) == ConfigPart::Revision);
        keys.filter(|key| !is_rule(key, &files)).collect()
    }

    /// Adds the keys of a parsed file. Returns the files that it names for the node.
    pub(super) fn add_table(&mut self, table: &DeTable<'_>) -> Vec<NamedFile> {
        let mut walk = Walk { values: &mut self.0, files: Vec::new() };
        walk.table("", table, &REGION);
        walk.files
    }
}

/// Returns the path that a key has in the schema, such as `client[].acts_as`, and its innermost table of an
/// array, such as `client["job"]`. Returns `None` for a key outside of such a table.
fn in_schema(key: &str) -> Option<(String, &str)> {
    let mut path = String::new();
    let mut table = None;
    let mut depth = 0_usize;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (at, character) in key.char_indices() {
        let was_outside = depth == 0;
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => is_quoted = !is_quoted,
            '[' if !is_quoted => depth += 1,
            ']' if !is_quoted => {
                depth = depth.saturating_sub(1);
                table = key.get(..=at);
            }
            _ => {}
        }
        if was_outside || depth == 0 {
            path.push(character);
        }
    }
    Some((path, table?))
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
            let part = ConfigPart::from_key(&path);
            let path = name.to_owned();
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

#[cfg(test)]
#[path = "values_test.rs"]
mod tests;
