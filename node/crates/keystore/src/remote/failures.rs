//! Remembers why keys have failed to sign, because a `SignError` has no text of the device.

use std::{collections::BTreeMap, sync::Mutex};

use exequatur_platform::sync::lock;

/// The cause for each key whose last call has failed, by the key's label.
#[derive(Default)]
pub(crate) struct LastFailures(Mutex<BTreeMap<String, String>>);

impl LastFailures {
    /// Records how a key's last call has ended. Returns the cause if it is new, so that the log has each
    /// cause once.
    pub(crate) fn note(&self, key: &str, cause: Option<String>) -> Option<String> {
        let mut failures = lock(&self.0);
        let before = failures.remove(key);
        let cause = cause?;
        failures.insert(key.to_owned(), cause.clone());
        (before.as_ref() != Some(&cause)).then_some(cause)
    }

    pub(crate) fn get(&self, key: &str) -> Option<String> {
        lock(&self.0).get(key).cloned()
    }
}
