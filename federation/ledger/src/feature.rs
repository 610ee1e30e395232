//! What a node may write only once every node can read it.
//!
//! Nodes of two releases run side by side during an update, also on one database. The feature level
//! rises only when every member supports the new one, and an older program no longer starts
//! afterwards. So the level also guards formats outside the ledger: tokens, rows of the database,
//! and messages between nodes.

use super::Ledger;

/// A format or rule that programs of an earlier release do not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// The database has the digests of a live token only in encrypted form.
    SealedLiveTokens,
    /// The row of an audit log has the region's HMAC of the log's right edge.
    AuthenticatedLogEnds,
}

impl Feature {
    /// Returns the feature level from which on the feature is used.
    #[must_use]
    pub const fn level(self) -> u16 {
        match self {
            Self::SealedLiveTokens | Self::AuthenticatedLogEnds => 1,
        }
    }
}

impl Ledger {
    /// Returns whether every node of the federation knows a feature. It is false before the genesis,
    /// when the node cannot know who else uses its database.
    #[must_use]
    pub fn has_feature(&self, feature: Feature) -> bool {
        self.level() >= feature.level()
    }
}
