//! When clients that have two secrets last used each of them, so that an operator knows when the old
//! one can go.

use std::{collections::BTreeMap, sync::Mutex};

use exequatur_core::time::UnixTime;
use exequatur_platform::sync::lock;
use exequatur_policy::{
    client::{Client, ClientAuth},
    revision::{Fingerprint, secret_fingerprint},
};

/// The last use of secrets at this node, by their fingerprints.
#[derive(Debug, Default)]
pub struct SecretUses(Mutex<BTreeMap<Fingerprint, UnixTime>>);

impl SecretUses {
    /// Notes that a client has authenticated with a secret, if it has two.
    pub fn note(&self, client: &Client, secret: &str, now: UnixTime) {
        if let ClientAuth::Secret { hashes, .. } = &client.auth
            && hashes.len() > 1
        {
            let used = hashes.iter().filter(|hash| hash.matches(secret));
            self.extend(used.map(|hash| (secret_fingerprint(hash), now)));
        }
    }

    /// Adds uses, unless later ones are known.
    pub(crate) fn extend(&self, uses: impl IntoIterator<Item = (Fingerprint, UnixTime)>) {
        let mut known = lock(&self.0);
        for (secret, at) in uses {
            let last = known.entry(secret).or_insert(at);
            *last = at.max(*last);
        }
    }

    /// Forgets the secrets for which `keeps` is false.
    pub(crate) fn retain(&self, keeps: impl Fn(&Fingerprint) -> bool) {
        lock(&self.0).retain(|secret, _| keeps(secret));
    }

    /// Returns all uses.
    pub(crate) fn all(&self) -> BTreeMap<Fingerprint, UnixTime> {
        lock(&self.0).clone()
    }
}
