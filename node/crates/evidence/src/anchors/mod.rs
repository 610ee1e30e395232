//! Anchors: signed tree heads of an audit log in the federation's ledger. Every region checks that an
//! anchor continues the one before it, so a region cannot rewrite anchored records unnoticed.
//!
//! The [`Sealer`] anchors this node's log. Its [`GrowthProver`] decides which tree may be signed.

mod command;
mod error;
mod growth;
mod sealer;

pub(crate) use self::{command::sign_anchor, error::require_anchored};
pub use self::{
    error::AnchorError,
    growth::{GrowthError, GrowthProver},
    sealer::{Sealer, SealerParts},
};
