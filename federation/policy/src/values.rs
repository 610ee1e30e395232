//! The values of a configuration by key, which a policy keeps for comparisons.
//! [`config`](crate::config) collects them, and computes the digests that need its schema.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::fixed::FixedBytes;
use exequatur_verify::jose::sha256;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The value of a file whose content is unknown.
const UNREADABLE: &str = "no readable certificate";

/// The values of a configuration, by the path of their key, such as `client["gateway"].grants`.
/// Paths and values are printable on one line. Hashes of secrets and the contents of files are
/// SHA-256 fingerprints.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigValues(pub(crate) BTreeMap<String, String>);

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

impl ChangedValue {
    /// Returns whether the key lists the same scopes in another order, which has no meaning (RFC 6749
    /// section 3.3). The digests have the order all the same, because stored revisions do.
    #[must_use]
    pub fn reorders_scopes(&self) -> bool {
        // A scope has neither a space nor a quotation mark.
        fn items(list: Option<&str>) -> Option<BTreeSet<&str>> {
            Some(list?.strip_prefix('[')?.strip_suffix(']')?.split(", ").collect())
        }
        let is_of_call = self.key.starts_with("resource[") && self.key.contains("].scopes.");
        let old = items(self.old.as_deref());
        (self.key.ends_with("].scopes") || is_of_call)
            && old.is_some()
            && old == items(self.new.as_deref())
    }
}

impl ConfigValues {
    /// Returns whether the key with this path has a value or a default.
    #[must_use]
    pub fn contains(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Returns the keys whose values differ, in the order of their paths.
    #[must_use]
    pub fn compare(&self, new: &Self) -> Vec<ChangedValue> {
        let removed = |(key, old): (&String, &String)| ChangedValue {
            key: key.clone(),
            old: Some(old.clone()),
            new: None,
        };
        let mut earlier = self.0.iter().peekable();
        let mut changed = Vec::new();
        for (key, value) in &new.0 {
            while let Some(entry) = earlier.next_if(|(other, _)| *other < key) {
                changed.push(removed(entry));
            }
            let old = earlier.next_if(|(other, _)| *other == key).map(|(_, old)| old);
            if old != Some(value) {
                let new = Some(value.clone());
                changed.push(ChangedValue { key: key.clone(), old: old.cloned(), new });
            }
        }
        changed.extend(earlier.map(removed));
        changed
    }

    /// Returns the files that both configurations name, and whose content neither knows.
    pub(crate) fn unreadable(&self, new: &Self) -> Vec<String> {
        let is_unreadable = |(key, value): &(&String, &String)| {
            *value == UNREADABLE && new.0.get(*key) == Some(value)
        };
        self.0.iter().filter(is_unreadable).map(|(key, _)| key.clone()).collect()
    }

    /// Returns the keys of the contents of the files that conditions name.
    pub(crate) fn condition_files(&self) -> BTreeSet<String> {
        let is_file = |key: &str| key.starts_with("condition[") && key.ends_with("].file");
        let files = self.0.iter().filter(|(key, _)| is_file(key));
        files.map(|(_, path)| format!("content of file {path}")).collect()
    }

    /// Adds the content of a file that the configuration names by `path` in `key`. The file must
    /// contain no secret, because a fingerprint confirms a guess.
    pub(crate) fn add_file(&mut self, key: &str, path: &str, content: Option<&[u8]>) {
        let value = content.map_or_else(|| UNREADABLE.to_owned(), fingerprint);
        self.0.insert(format!("content of {key} {path:?}"), value);
    }
}

/// Returns the value that stands for a secret's hash or for the content of a file.
pub(crate) fn fingerprint(bytes: &[u8]) -> String {
    format!("fingerprint {}", FixedBytes(sha256(bytes)))
}
