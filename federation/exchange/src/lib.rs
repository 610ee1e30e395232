//! Decides on token requests, introspection and revocation.
//!
//! Modules import downwards only:
//!
//! | modules | contain |
//! |---|---|
//! | [`decision`], [`introspection`], [`gateway`], [`rehearsal`], [`capacity`], [`record`] | what a node or a command calls |
//! | [`requested_grant`], [`grants`] | one file for each grant type |
//! | `issue`, `conditions`, `sealing` | the steps that build a token |
//! | [`account`] | whether the user of a stored login has left |
//! | [`sessions`] | the start and the newest claims of a provider's sessions |
//! | [`authorization`], [`stored_login`], [`stored_subject`] | the results of a grant |
//! | [`checks`], [`failover`], [`withdrawal`] | the checks that grants share |
//! | [`context`], [`request`] | the input of a grant |
//! | [`authenticate`], [`verified`], [`foreign`], [`forgery`], [`revocation`] | clients, presented tokens, and what is revoked |
//! | [`token`], [`seal`], [`binding`], [`single_use`] | the parts of a token |
//!
//! Nothing in this crate reads a clock, a file, a socket, the environment or a source of
//! randomness. Decisions receive everything they need as arguments.

pub mod account;
pub mod authenticate;
pub mod authorization;
pub mod binding;
pub mod border_preview;
pub mod capacity;
mod cause;
pub mod checks;
pub mod comparison;
mod conditions;
pub mod context;
pub mod decision;
pub mod failover;
pub mod foreign;
pub mod forgery;
pub mod gateway;
pub mod grants;
pub mod guest;
pub mod introspection;
mod issue;
mod party;
pub mod policy_tests;
mod provider_id;
pub mod record;
pub mod rehearsal;
pub mod request;
pub mod requested_grant;
pub mod revocation;
pub mod rollout_subject;
pub mod seal;
mod sealing;
pub mod sessions;
pub mod signals;
pub mod signature_cache;
mod signing_input;
pub mod single_use;
pub mod stored_login;
pub mod stored_subject;
pub mod token;
pub mod verified;
pub mod withdrawal;
