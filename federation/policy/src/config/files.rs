//! Reads the files that are part of the policy, and remembers them for its digests.

use std::cell::RefCell;

use exequatur_core::user_text;
use exequatur_verify::jose::sha256;

use super::{
    diagnostic::Report,
    key::{At, Key},
    scalar::PolicyFile,
};
use crate::values::ConfigValues;

/// The files that a configuration names and that are part of the policy: clients' keys and hashes.
pub(super) struct Files<'r> {
    pub(super) read: &'r dyn Fn(&str) -> Result<Vec<u8>, String>,
    /// The digests of the files that were read. `own_digest` includes them.
    pub(super) seen: RefCell<Vec<[u8; 32]>>,
    /// The fingerprints of the same files.
    pub(super) values: RefCell<ConfigValues>,
    /// True for the copy of another region's files, which lacks the names that its borders define.
    pub(super) is_copy: bool,
}

impl Files<'_> {
    pub(super) fn read(&self, file: &PolicyFile) -> Result<Vec<u8>, String> {
        let path = file.as_ref();
        // The answer would be a list of names, and an empty one is a valid file of conditions.
        if path.ends_with('/') {
            return Err("it is the path of a folder".to_owned());
        }
        let bytes = (self.read)(path)?;
        // The digest includes the path, because exchanging the files of two clients changes the
        // policy.
        let named = [path.as_bytes(), &[0], &sha256(&bytes)].concat();
        self.seen.borrow_mut().push(sha256(&named));
        self.values.borrow_mut().add_file("file", path, Some(&bytes));
        Ok(bytes)
    }
}

/// Returns a digest that depends neither on the order of the files nor on the format of the table.
pub(super) fn own_digest(table: [u8; 32], files: &Files<'_>) -> [u8; 32] {
    let mut seen = files.seen.borrow().clone();
    seen.sort_unstable();
    let parts: Vec<u8> = [table].iter().chain(&seen).flatten().copied().collect();
    sha256(&parts)
}

/// Reads the file that `key` names. Errors are reported at the key.
pub(super) fn file_text(
    key: &Key<PolicyFile>,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<At<String>> {
    let path = key.at()?;
    let text = files.read(&path.value).and_then(|bytes| {
        let text = user_text::decode(&bytes).map_err(|error| error.to_string())?;
        // A revision has the bytes as they were read. Nodes of 0.4 skip a byte order mark only in a JWK set.
        if text.as_bytes() != bytes && !text.trim_start().starts_with('{') {
            report.needs_level_2(&path.location);
        }
        Ok(text)
    });
    match text {
        Ok(text) => Some(path.with(text)),
        Err(error) => {
            report.error(&path.location, format!("cannot read `{}`: {error}", path.as_ref()), None);
            None
        }
    }
}
