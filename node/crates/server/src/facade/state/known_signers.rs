//! The keys with which each provider's tokens were last verified.
//!
//! After a change that removes a provider or breaks its keys, its users look like strangers. These keys still
//! tell them apart. They decide no request: only the count of [recent users](super::recent_users) reads them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, RwLock},
    time::Duration,
};

use exequatur_platform::sync::lock;
use exequatur_policy::trust::Provider;
use exequatur_verify::jose::JwkSet;

/// The number of refused tokens that a machine examines in a second. Anyone can cause refusals, and each
/// examination may cost a verification.
const EXAMINATIONS_MAX: u32 = 100;

/// A provider, and the keys that have verified one of its tokens.
pub(crate) struct KnownSigner {
    pub(crate) provider: Provider,
    pub(crate) keys: Arc<JwkSet>,
}

/// The signers by `iss`. Only the configuration adds issuers.
#[derive(Default)]
pub(crate) struct KnownSigners {
    signers: RwLock<BTreeMap<String, Arc<KnownSigner>>>,
    /// The present second, and the examinations in it.
    examinations: Mutex<(u64, u32)>,
}

impl KnownSigners {
    pub(crate) fn find(&self, issuer: &str) -> Option<Arc<KnownSigner>> {
        self.signers.read().unwrap_or_else(PoisonError::into_inner).get(issuer).cloned()
    }

    /// Notes that these keys have verified a token. They replace earlier ones, which may have been stolen.
    pub(crate) fn remember(&self, provider: &Provider, keys: &Arc<JwkSet>) {
        if self.find(&provider.iss).is_none_or(|known| !Arc::ptr_eq(&known.keys, keys)) {
            let signer = KnownSigner { provider: provider.clone(), keys: Arc::clone(keys) };
            let mut signers = self.signers.write().unwrap_or_else(PoisonError::into_inner);
            signers.insert(provider.iss.clone(), Arc::new(signer));
        }
    }

    /// Returns whether this second has room for another examination, and takes it.
    pub(crate) fn may_examine(&self, now: Duration) -> bool {
        let mut examinations = lock(&self.examinations);
        let (second, count) = &mut *examinations;
        if *second < now.as_secs() {
            *second = now.as_secs();
            *count = 0;
        }
        *count = count.saturating_add(1);
        *count <= EXAMINATIONS_MAX
    }
}
