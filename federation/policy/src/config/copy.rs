//! The copy of a region's files for its stand-ins: providers, claim rules, conditions, resources,
//! clients and the algorithm of tokens. It has no comments, borders, paths or machine settings.
//!
//! The home region writes it, so the stand-in selects the same keys from it again, and takes the
//! rest from the federation document.

use std::collections::BTreeMap;

use exequatur_core::region::RegionId;
use exequatur_verify::jose::Algorithm;
use serde::{Deserialize, Serialize};
use toml::{Spanned, Table, Value, de::Deserializer};

use super::{
    compiled::CompiledConfig,
    region_file::REGION,
    scalar::{FileContent, Format},
    schema::{Field, Kind, Mark, find},
};
use crate::content::{Fingerprint, RevisionContent};

/// The value of a key that names something of the home region, such as a file with a secret.
const WITHHELD: &str = "withheld";
/// The machine settings with which a stand-in compiles a copy. It uses none of them.
const MACHINE: &str = r#"
    listen = { peer = "127.0.0.1:2", mtls = "127.0.0.1:1", tls = { certificate = "none", private_key = "none" } }
    keys = { store = "software", software = { file = "none", passphrase_file = "none" } }
    store = { url = "sqlite:none" }
"#;

/// What a stand-in needs of a region's files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandInCopy {
    /// The tables as JSON, with sorted keys.
    pub(super) tables: serde_json::Value,
    /// The texts of the public files, by names that are their digests.
    pub(super) files: BTreeMap<String, String>,
    /// `keys.access_token.algorithm`, with the default written out, so that writing that into the file
    /// changes no copy.
    pub(super) algorithm: String,
    /// `keys.certificates`, because both sides publish the same JWK set.
    certificates: bool,
}

/// A walk through the tables of a file.
struct Selection<'c> {
    /// The files that the tables name.
    named: &'c BTreeMap<String, String>,
    /// The files of the copy.
    files: BTreeMap<String, String>,
}

impl StandInCopy {
    /// Makes the copy of files that compile. It has the tables of the teams' files as if they were in the
    /// region file, and each client names all of its resources.
    #[must_use]
    pub fn new(content: &RevisionContent) -> Self {
        let file = content.with_documents(|documents, _| {
            let merged = Deserializer::from(Spanned::new(0..0, documents.merge()));
            Table::deserialize(merged).unwrap_or_default()
        });
        let algorithm =
            file.get("keys").and_then(|keys| keys.get("access_token")?.get("algorithm"));
        let algorithm =
            algorithm.and_then(Value::as_str).unwrap_or(Algorithm::Es256.as_str()).to_owned();
        let certificates = file.get("keys").and_then(|keys| keys.get("certificates")?.as_bool());
        let certificates = certificates.unwrap_or(false);
        let mut selection = Selection { named: &content.files, files: BTreeMap::new() };
        let mut tables = selection.root(file);
        let resources = tables.get("resource").and_then(Value::as_array).into_iter().flatten();
        let ids: Vec<Value> = resources.filter_map(|table| table.get("id").cloned()).collect();
        let resources = tables.get_mut("resource").and_then(Value::as_array_mut);
        for resource in resources.into_iter().flatten().filter_map(Value::as_table_mut) {
            // JSON has no dates. `Selection::value` reads the text back.
            for (_, value) in resource.iter_mut() {
                if let Value::Datetime(day) = value {
                    *value = Value::String(day.to_string());
                }
            }
            // A stand-in has no borders, so calls to other regions are left out.
            let is_region = |to: &Value| {
                !ids.contains(to) && to.as_str().is_some_and(|to| RegionId::new(to).is_ok())
            };
            let calls = resource.get_mut("calls").and_then(Value::as_array_mut);
            calls
                .into_iter()
                .for_each(|calls| calls.retain(|call| !call.get("to").is_some_and(is_region)));
        }
        let mut tables = serde_json::to_value(tables).unwrap_or_default();
        tables.sort_all_objects();
        Self { tables, files: selection.files, algorithm, certificates }
    }

    /// Returns the copy of `compiled` as a machine makes it on which that has this
    /// [digest](CompiledConfig::has_digest), so that all machines of a region send the same bytes.
    #[must_use]
    pub fn with_digest(mut self, compiled: &CompiledConfig, digest: &[u8; 32]) -> Self {
        let tables = self.tables.as_object_mut().filter(|_| compiled.other_digest == Some(*digest));
        if let Some(tables) = tables {
            if tables.remove("limits").is_none() {
                tables.insert("limits".to_owned(), serde_json::Map::new().into());
            }
            tables.sort_keys();
        }
        self
    }

    /// Returns the copy as the file of a region, with the files that it names.
    pub(super) fn region_file(
        &self,
        name: &RegionId,
        jurisdiction: &str,
        issuer: &str,
    ) -> RevisionContent {
        let mut selection = Selection { named: &self.files, files: BTreeMap::new() };
        let mut file = selection.root(Table::try_from(&self.tables).unwrap_or_default());
        let region = [("name", name.as_str()), ("jurisdiction", jurisdiction), ("issuer", issuer)];
        let region = region.into_iter().map(|(key, text)| (key.to_owned(), text.into()));
        file.insert("region".to_owned(), Value::Table(region.collect()));
        file.extend(MACHINE.parse::<Table>().unwrap_or_default());
        if let Some(keys) = file.get_mut("keys").and_then(Value::as_table_mut) {
            let algorithm = ("algorithm".to_owned(), Value::from(self.algorithm.as_str()));
            keys.insert("access_token".to_owned(), Value::Table(Table::from_iter([algorithm])));
            keys.insert("certificates".to_owned(), self.certificates.into());
        }
        RevisionContent { region: file.to_string(), files: selection.files }
    }
}

impl Selection<'_> {
    fn root(&mut self, mut file: Table) -> Table {
        file.retain(|key, _| {
            find(&REGION, key).is_some_and(|field| field.marks.contains(&Mark::InCopy))
        });
        self.table(&mut file, &REGION);
        file
    }

    fn table(&mut self, table: &mut Table, fields: &[Field]) {
        table.retain(|key, value| {
            // The compilation refuses a key of a later release.
            let Some(field) = find(fields, key) else { return true };
            let is_left_out =
                field.marks.iter().any(|mark| [Mark::Machine, Mark::NotInCopy].contains(mark));
            // The copy must still compile, so a required key stays, without its value.
            if is_left_out && field.is_required {
                *value = WITHHELD.into();
            }
            if !is_left_out {
                self.value(value, &field.kind, key == "file");
            }
            !is_left_out || field.is_required
        });
    }

    fn value(&mut self, value: &mut Value, kind: &Kind, is_condition: bool) {
        if kind.format() == Some(Format::Date)
            && let Some(day) = value.as_str().and_then(|text| text.parse().ok())
        {
            *value = Value::Datetime(day);
        }
        match (value, kind.format()) {
            (Value::Table(table), _) => self.table(table, kind.table().unwrap_or_default()),
            (Value::Array(items), _) => {
                items.iter_mut().for_each(|item| self.value(item, kind.item(), is_condition));
            }
            (Value::String(policies), Some(Format::Lines)) => {
                *policies = without_comments(policies);
            }
            (Value::String(url), Some(Format::PolicyFile)) if url.contains("://") => {}
            (
                Value::String(path),
                Some(Format::PolicyFile | Format::File(FileContent::Authorities)),
            ) => {
                // The digest replaces the path, so the copy shows no path of the home region, and
                // names no file of the stand-in.
                let text = self.named.get(path).cloned().unwrap_or_default();
                let text = if is_condition { without_comments(&text) } else { text };
                *path = Fingerprint::new(text.as_bytes()).to_string();
                self.files.insert(path.clone(), text);
            }
            (Value::String(path), Some(Format::File(_))) => WITHHELD.clone_into(path),
            _ => {}
        }
    }
}

/// Removes the comments of Cedar policies: `//` outside of a string, to the end of its line.
fn without_comments(policies: &str) -> String {
    let mut kept = String::new();
    let mut characters = policies.chars().peekable();
    let mut is_in_string = false;
    while let Some(character) = characters.next() {
        if character == '/' && !is_in_string && characters.peek() == Some(&'/') {
            while characters.next_if(|next| !['\n', '\r'].contains(next)).is_some() {}
            continue;
        }
        kept.push(character);
        is_in_string ^= character == '"';
        kept.extend((character == '\\').then(|| characters.next()).flatten());
    }
    kept
}
