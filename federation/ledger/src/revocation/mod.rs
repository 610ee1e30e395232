//! The tokens that committed and pending revocations cover: the view that a node reads, and its
//! status lists. No setting of a region changes the answer.

mod delta;
mod lists;
mod pending;
mod revocable;
mod view;

pub use delta::RevocationDelta;
pub use lists::{ListStamp, ListView};
pub use pending::PendingRevocations;
pub use revocable::{
    Login, OwnedDigest, PERSON_CUTOFF_LIFETIME, RevocableToken, Revocation, RevocationStatus,
    ended_at,
};
pub use view::{BlockInForce, RevocationView};
