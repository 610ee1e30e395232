//! The public keys that an archive carries. A writer of the archive can change them too, so they
//! prove nothing until a witness confirms them.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use crate::{FILE_BYTES_MAX, KeyList, KeyRow, Repository, expiry::decimal};

/// The beginning of the names of the lists of keys, below the folder of a region. `DAY-DIGEST.json` follows.
pub const KEYS: &str = "keys/";

/// The newest lists of keys of each region in an archive.
#[derive(Clone, Debug, Default)]
pub struct CarriedKeys {
    /// The lists.
    pub lists: Vec<KeyList>,
    /// The paths of the files that are no lists of keys.
    pub malformed: Vec<String>,
}

/// Reads the day since 1970 from the name of a list of keys below the folder of its region.
#[must_use]
pub fn day_of_keys(name: &str) -> Option<u64> {
    decimal(name.strip_prefix(KEYS)?.strip_suffix(".json")?.split_once('-')?.0)
}

impl CarriedKeys {
    /// Reads the lists of each region's latest day. A region forgets no key, so earlier ones add nothing.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read(files: &dyn Repository) -> io::Result<Self> {
        let mut regions = BTreeMap::<&str, BTreeMap<u64, Vec<&str>>>::new();
        for path in files.paths() {
            if let Some((region, name)) = path.split_once('/')
                && let Some(day) = day_of_keys(name)
            {
                regions.entry(region).or_default().entry(day).or_default().push(path);
            }
        }
        let mut carried = Self::default();
        for path in regions.values().filter_map(|days| days.values().next_back()).flatten() {
            let file = files.read(path, FILE_BYTES_MAX)?.unwrap_or_default();
            match serde_json::from_slice(&file) {
                Ok(list) => carried.lists.push(list),
                Err(_) => carried.malformed.push((*path).to_owned()),
            }
        }
        Ok(carried)
    }

    /// Returns each key that is not revoked, as `REGION log LOG KEY` or `REGION witness KEY`.
    #[must_use]
    pub fn names(&self) -> BTreeSet<String> {
        &usable(&self.lists) - &revoked(&self.lists)
    }

    /// Returns a sentence for each difference from the lists that an auditor trusts. There is none if the
    /// archive carries no keys.
    #[must_use]
    pub fn differences(&self, trusted: &[KeyList]) -> Vec<String> {
        let malformed = self.malformed.iter();
        let mut found: Vec<String> =
            malformed.map(|path| format!("`{}` is no list of keys", path.escape_debug())).collect();
        if self.lists.is_empty() {
            return found;
        }
        let carried = self.names();
        let revoked_here = revoked(&self.lists);
        let revoked_there = revoked(trusted);
        let confirmed = &usable(trusted) - &revoked_there;
        found.extend(carried.difference(&confirmed).map(|key| match revoked_there.contains(key) {
            true => format!("your keys name it as revoked, so it verifies nothing: {key}"),
            false => format!("only the archive has it, so it verifies nothing: {key}"),
        }));
        found.extend(confirmed.difference(&carried).map(|key| match revoked_here.contains(key) {
            true => format!("only the archive names it as revoked, so get newer keys: {key}"),
            false => format!("only your keys have it: {key}"),
        }));
        found
    }
}

fn usable(lists: &[KeyList]) -> BTreeSet<String> {
    lists.iter().flat_map(|list| list.keys.iter().chain(&list.former_witnesses)).map(name).collect()
}

fn revoked(lists: &[KeyList]) -> BTreeSet<String> {
    lists.iter().flat_map(|list| &list.revoked).map(name).collect()
}

/// The text comes from the archive and goes to a terminal, so it is escaped.
fn name(row: &KeyRow) -> String {
    let role = row.log.as_ref().map_or_else(|| "witness".to_owned(), |log| format!("log {log}"));
    format!("{} {role} {}", row.region, row.key).escape_debug().to_string()
}
