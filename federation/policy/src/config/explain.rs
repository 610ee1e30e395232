//! Explanations of all configuration keys, for `exequatur config explain`.

use serde_json::Value;

use super::{machine::ConfigPart, region_file::REGION, schema::paths};
use crate::naming::nearest;

/// The documentation of a configuration key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyDoc {
    /// The path of the key, such as `listen.public` or `client[].auth.subject`.
    pub path: String,
    /// The type in words.
    pub kind: String,
    /// The default, or `not set`; `None` if the key is required.
    pub absent: Option<String>,
    /// The explanation of the key.
    pub meaning: &'static str,
    /// True for a machine setting, and for a key below one: a node reads it from its own file when it
    /// starts, and `exequatur apply` does not change it.
    pub is_machine_setting: bool,
}

/// Returns every key of a region's file.
#[must_use]
pub fn keys() -> Vec<KeyDoc> {
    let mut docs = Vec::new();
    for (path, field) in paths(&REGION, "") {
        let absent = (!field.is_required).then(|| match &field.default {
            Some(Value::String(text)) => text.clone(),
            Some(Value::Object(_)) | None => "not set".to_owned(),
            Some(other) => other.to_string(),
        });
        let kind = field.kind.describe();
        let meaning = field.description.as_str();
        let is_machine_setting = ConfigPart::from_key(&path) == ConfigPart::Machine;
        docs.push(KeyDoc { path, kind, absent, meaning, is_machine_setting });
    }
    docs
}

/// Returns the key with this path and all keys below it. `client.auth` and `client[].auth` are the
/// same path.
///
/// # Errors
/// No key has this path. The error contains the closest path, if one is close enough.
pub fn explain(path: &str) -> Result<Vec<KeyDoc>, Option<String>> {
    let plain = |p: &str| p.replace("[]", "");
    let wanted = plain(path);
    let below = format!("{wanted}.");
    let all = keys();
    let found = all.iter().filter(|d| {
        let path = plain(&d.path);
        path == wanted || path.starts_with(&below)
    });
    let found: Vec<KeyDoc> = found.cloned().collect();
    if found.is_empty() {
        let near = nearest(path, all.iter().map(|d| d.path.as_str()));
        return Err(near.map(str::to_owned));
    }
    Ok(found)
}
