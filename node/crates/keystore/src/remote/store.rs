//! What a key store outside the process offers beyond [`KeyStore`](crate::KeyStore).

use std::{sync::Arc, time::Duration};

use crate::{Records, Signer};

/// A key store that can fail while the node runs. No method calls the device, or blocks.
pub trait RemoteStore: Send + Sync {
    /// Returns the keys that have failed repeatedly. Each counts as available again after it has
    /// signed.
    fn failing(&self) -> Vec<Arc<dyn Signer>>;

    /// Returns why such a key fails, if the store knows that.
    fn failure(&self) -> Option<String>;

    /// Returns what an operator must attend to although the keys sign, such as a key that the device
    /// refuses to destroy.
    fn warning(&self) -> Option<String> {
        None
    }

    /// Returns the intervals that suit the device.
    fn pace(&self) -> Intervals {
        Intervals::DEFAULT
    }

    /// Makes the next call try a credential that was refused, and that the store would not repeat yet
    /// for fear of a lockout. Each call of this method allows one attempt.
    fn retry_login(&self) {}

    /// Returns the device's storage for small records, or `None` if it has none.
    fn records(&self) -> Option<Arc<dyn Records>> {
        None
    }
}

/// The intervals at which a node polls its key store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Intervals {
    /// The time between two calls of [`KeyStore::check`](crate::KeyStore::check) that pass.
    pub check: Duration,
    /// The minimum time between two searches for keys that were created or destroyed outside the
    /// node.
    pub look: Duration,
    /// The time between two test signatures of a node on which a failover depends.
    pub test: Duration,
}

impl Intervals {
    /// The intervals for a store whose calls cost nothing, and whose keys cannot become weaker.
    pub const DEFAULT: Self = Self {
        check: Duration::from_secs(3_600),
        look: Duration::ZERO,
        test: Duration::from_secs(2),
    };
}
