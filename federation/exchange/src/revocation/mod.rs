//! Revocation: what can be revoked, the status lists, and the view that a node reads.

mod clock_bounds;
mod delivery_outcome;
mod delta;
mod lists;
mod logout_retention;
mod order;
mod pending;
mod reach;
mod revocable;
mod revoke;
mod unrevocable;
mod view;

pub use clock_bounds::{Present, past};
pub use delivery_outcome::DeliveryOutcome;
pub use delta::RevocationDelta;
pub use lists::{ListStamp, ListView};
pub(crate) use logout_retention::logout_reach;
pub(crate) use order::end_offline_access;
pub use order::{
    BLOCK_MAX, OrderError, RevocationMode, RevocationTarget, RevokedParty, SESSION_CUTOFF_LIFETIME,
    TOKENS_CUTOFF_LIFETIME, order, order_abroad, subject,
};
pub use pending::PendingRevocations;
pub use reach::{homes, may_return};
pub use revocable::{
    Login, OwnedDigest, PERSON_CUTOFF_LIFETIME, RevocableToken, Revocation, RevocationStatus,
    ended_at,
};
pub use revoke::{RevokeDecision, bare_token, revoke};
pub use unrevocable::NotRevocableError;
pub(crate) use unrevocable::is_other_region;
pub use view::{BlockInForce, RevocationView};
