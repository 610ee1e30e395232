//! The errors of opening a trailer.

use super::{KeyVersion, block::VERSION};

/// The reason why a trailer does not open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum UnsealError {
    #[error("the trailer's content is invalid")]
    Content,
    #[error("the trailer is sealed with a key of version {version} that this node does not have")]
    KeyUnknown { version: KeyVersion },
    #[error("the trailer is not a list of sealed blocks")]
    Malformed,
    #[error("the token has no trailer")]
    Missing,
    #[error("the token has no trailer for this region")]
    NotForThisRegion,
    /// A stand-in can seal any trailer, so only the owner of the signing key shows this fault.
    #[error("the claims or the trailer are not those of the region whose key has signed them")]
    OtherSigner,
    /// A claim or the trailer was altered, or the trailer belongs to another token.
    #[error("the trailer does not belong to these claims")]
    Refused,
    #[error("the trailer was not opened")]
    Untried,
    #[error("the trailer's format {got} is not supported")]
    Version { got: u8 },
}

impl UnsealError {
    /// Returns whether no node can have issued a token with this fault. If the token has a valid signature,
    /// its key was then used outside of a node.
    ///
    /// Anyone can present a sound token, so no fault counts that a rotation, a recovery or an update
    /// can give to one.
    #[must_use]
    pub const fn proves_forgery(self) -> bool {
        match self {
            Self::Malformed | Self::Missing | Self::OtherSigner | Self::Refused => true,
            // During an update, nodes of two releases share the signing keys.
            Self::Version { got } => got.abs_diff(VERSION) > 1,
            Self::Content | Self::KeyUnknown { .. } | Self::NotForThisRegion | Self::Untried => {
                false
            }
        }
    }
}
