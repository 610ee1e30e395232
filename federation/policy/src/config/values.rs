//! The values of a configuration by key, for comparisons. Nothing here knows what a key means, so no
//! key can be missed. Comments, notation and the order of named tables are not values.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::fixed::Fixed;
use exequatur_verify::jose::sha256;
use serde::{Deserialize, Serialize};
use toml::de::{DeTable, DeValue};

use super::secret::parse_secret_hash;

/// The keys that name a table in an array. The order of such tables has no meaning.
const NAMES: [&str; 2] = ["id", "name"];
/// The keys that tell other tables of an array apart, so that a new table does not renumber them.
const LABELS: [&str; 4] = ["to", "from", "region", "at"];

/// The values of a configuration, by the path of their key, such as `client["gateway"].grants`.
/// Paths and values are printable on one line. Hashes of secrets and the contents of files are
/// SHA-256 fingerprints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigValues(BTreeMap<String, String>);

/// A key with different values in two configurations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ChangedValue {
    /// The path of the key.
    pub key: String,
    /// The old value, or `None` if the key was not set.
    pub old: Option<String>,
    /// The new value, or `None` if the key is not set.
    pub new: Option<String>,
}

impl ConfigValues {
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

    /// Adds a file that the configuration names by `path` in `key`: its content, or the reason why that is
    /// unknown. The file must contain no secret, because a fingerprint confirms a guess.
    pub fn add_file(&mut self, key: &str, path: &str, content: Result<&[u8], &str>) {
        let value = content.map_or_else(|why| why.escape_debug().to_string(), fingerprint);
        self.0.insert(format!("content of {key} {path:?}"), value);
    }

    /// Adds the keys of a TOML document. Each path begins with `prefix`.
    pub(super) fn add_document(&mut self, prefix: &str, text: &str) {
        self.add_table(prefix, DeTable::parse_recoverable(text).0.get_ref());
    }

    fn add_table(&mut self, prefix: &str, table: &DeTable<'_>) {
        for (key, value) in table {
            self.add_value(format!("{prefix}{}", key_text(key.get_ref())), value.get_ref());
        }
    }

    fn add_value(&mut self, path: String, value: &DeValue<'_>) {
        if let Some(table) = value.as_table().filter(|table| !table.is_empty()) {
            return self.add_table(&format!("{path}."), table);
        }
        let items = value.as_array().filter(|items| !items.is_empty());
        let tables: Option<Vec<&DeTable<'_>>> =
            items.and_then(|items| items.iter().map(|item| item.get_ref().as_table()).collect());
        let Some(tables) = tables else {
            self.0.insert(path, value_text(value));
            return;
        };
        let mut counts = BTreeMap::<String, usize>::new();
        let mut order = Vec::new();
        for table in tables {
            let first = |keys: &[&str]| keys.iter().find_map(|key| table.get(*key));
            let name = first(&NAMES);
            let label = name.or_else(|| first(&LABELS)).map(|label| value_text(label.get_ref()));
            let label = label.unwrap_or_default();
            let count = counts.entry(label.clone()).or_default();
            *count += 1;
            let label = match *count {
                1 if !label.is_empty() => label,
                count => format!("{label}#{count}"),
            };
            self.add_table(&format!("{path}[{label}]."), table);
            order.extend(name.is_none().then_some(label));
        }
        if !order.is_empty() {
            self.0.insert(format!("{path} (order)"), order.join(", "));
        }
    }
}

fn key_text(key: &str) -> String {
    let is_bare = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    if !key.is_empty() && key.chars().all(is_bare) { key.to_owned() } else { format!("{key:?}") }
}

fn value_text(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) if parse_secret_hash(text).is_ok() => fingerprint(text.as_bytes()),
        DeValue::String(text) => format!("{text:?}"),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map_or_else(|_| number.to_string(), |number| number.to_string()),
        DeValue::Float(number) => number.to_string(),
        DeValue::Boolean(flag) => flag.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(items) => {
            let items: Vec<String> = items.iter().map(|item| value_text(item.get_ref())).collect();
            format!("[{}]", items.join(", "))
        }
        DeValue::Table(table) => {
            let members = table.iter().map(|(key, value)| {
                format!("{} = {}", key_text(key.get_ref()), value_text(value.get_ref()))
            });
            format!("{{{}}}", members.collect::<Vec<_>>().join(", "))
        }
    }
}

fn fingerprint(bytes: &[u8]) -> String {
    format!("fingerprint {}", Fixed(sha256(bytes)))
}

#[cfg(test)]
mod tests {
    use super::{
        super::{
            keys::{FEDERATION, REGION},
            shape::{Kind, Shape},
        },
        *,
    };

    fn changes(old: &str, new: &str) -> Vec<ChangedValue> {
        let [old, new] = [old, new].map(|text| {
            assert!(DeTable::parse(text).is_ok(), "{text}");
            let mut values = ConfigValues::default();
            values.add_document("", text);
            values
        });
        old.compare(&new)
    }

    /// Returns two different values of a kind for each key below it, with the name of that key.
    fn pairs(key: &'static str, kind: &Kind) -> Vec<(&'static str, [String; 2])> {
        let plain = |values: [&str; 2]| vec![(key, values.map(str::to_owned))];
        let within = |kind, wrap: fn(String) -> String| {
            pairs(key, kind).into_iter().map(|(key, values)| (key, values.map(wrap))).collect()
        };
        match kind {
            Kind::Choice(_)
            | Kind::Duration
            | Kind::Lines
            | Kind::Name
            | Kind::Pointer
            | Kind::Text => plain(["\"one\"", "\"two\""]),
            Kind::Date => plain(["2027-01-01", "2027-01-02"]),
            Kind::Flag => plain(["true", "false"]),
            Kind::Integer(..) => plain(["1", "2"]),
            Kind::Either(kinds) => kinds.iter().flat_map(|kind| pairs(key, kind)).collect(),
            Kind::List(item) => within(item, |value| format!("[{value}]")),
            Kind::MapOf(item) => within(item, |value| format!("{{ x = {value} }}")),
            Kind::Table(shape) => lines(shape)
                .into_iter()
                .map(|(key, lines)| (key, lines.map(|line| format!("{{ {line} }}"))))
                .collect(),
        }
    }

    fn lines(shape: &Shape) -> Vec<(&'static str, [String; 2])> {
        let fields = shape.fields.iter().flat_map(|field| {
            let line = |value| format!("{} = {value}", field.key);
            pairs(field.key, &field.kind).into_iter().map(move |(key, two)| (key, two.map(line)))
        });
        fields.collect()
    }

    #[test]
    fn each_key_of_both_files_is_named_if_it_is_changed_added_or_removed() {
        let all = [lines(&REGION), lines(&FEDERATION)].concat();
        assert!(all.len() > 150, "{}", all.len());
        for (key, [one, two]) in all {
            for (old, new) in [(one.as_str(), two.as_str()), ("", &one), (&one, "")] {
                let found = changes(old, new);
                let named = || found.iter().filter(|change| change.key.contains(key));
                let has_old = named().any(|change| change.old.is_some());
                let has_new = named().any(|change| change.new.is_some());
                assert_eq!((has_old, has_new), (!old.is_empty(), !new.is_empty()), "{old} {new}");
            }
            assert_eq!(changes(&one, &one), []);
        }
    }

    #[test]
    fn notation_and_the_order_of_named_tables_are_no_change() {
        let old = "a = { b = 16 }\n[[c]]\nid = \"x\"\n[[c]]\nid = \"y\"\n";
        let new = "c = [{ id = 'y' }, { id = 'x' }] # moved\n[a]\nb = 0x10\n";
        assert_eq!(changes(old, new), []);
    }

    #[test]
    fn similar_documents_differ() {
        for (old, new) in [
            ("c = [{ to = 'x' }, { to = 'y' }]", "c = [{ to = 'y' }, { to = 'x' }]"),
            ("c = [{ to = 'x', n = 1 }, { to = 'x' }]", "c = [{ to = 'x' }, { to = 'x', n = 1 }]"),
            ("c = [{ id = 'x' }]", "c = [{ id = 'x' }, { id = 'x' }]"),
            ("a.b = 1", "'a.b' = 1"),
            ("a = ['x', 'y']", "a = ['x\", \"y']"),
            ("a = 1", "a = '1'"),
            ("", "a = {}"),
            ("", "a = []"),
            ("", "a = [{}]"),
        ] {
            assert_ne!(changes(old, new), [], "{old} {new}");
        }
    }
}
