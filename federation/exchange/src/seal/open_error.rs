//! The errors of opening a trailer.

use super::KeyVersion;

/// The reason why a trailer does not open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum UnsealError {
    #[error("the trailer's content is invalid")]
    Content,
    #[error("the trailer is sealed with key version {version}, which this node does not have")]
    KeyUnknown { version: KeyVersion },
    #[error("the trailer is not a list of sealed blocks")]
    Malformed,
    #[error("the token has no trailer")]
    Missing,
    #[error("the token has no trailer for this region")]
    NotForThisRegion,
    /// The trailer was altered, belongs to another token, or was sealed under another key of this
    /// version.
    #[error("the trailer was altered or belongs to another token")]
    Refused,
    #[error("the trailer was not opened")]
    Untried,
    #[error("the trailer's format {got} is not supported")]
    Version { got: u8 },
}
