//! Decisions about requests to revoke. [`exequatur_ledger::revocation`] says which tokens a revocation
//! covers.

mod clock_bounds;
mod delivery_outcome;
mod logout_retention;
mod order;
mod reach;
mod revoke;
mod unrevocable;

pub use clock_bounds::{Present, past};
pub use delivery_outcome::DeliveryOutcome;
pub(crate) use logout_retention::logout_reach;
pub(crate) use order::end_offline_access;
pub use order::{
    BLOCK_MAX, OrderError, RevocationMode, RevocationTarget, RevokedParty, SESSION_CUTOFF_LIFETIME,
    TOKENS_CUTOFF_LIFETIME, order, order_abroad, subject,
};
pub use reach::{homes, lacked_claim, may_return};
pub use revoke::{RevokeDecision, bare_token, revoke};
pub use unrevocable::NotRevocableError;
pub(crate) use unrevocable::is_other_region;
