//! Decides on token requests, introspection and revocation, and defines the audit records.
//!
//! Nothing in this crate reads a clock, a file, a socket, the environment or a source of
//! randomness. Decisions receive everything they need as arguments.

pub mod audit;
pub mod authenticate;
pub mod binding;
pub mod border_preview;
mod cause;
pub mod checks;
pub mod comparison;
mod conditions;
pub mod decision;
pub mod foreign;
pub mod gateway;
pub mod grants;
pub mod introspection;
pub mod issue;
mod party;
pub mod policy_tests;
pub mod rehearsal;
pub mod requested_grant;
pub mod revocation;
pub mod rollout_subject;
pub mod seal;
pub mod sealing;
mod signing_input;
pub mod stored_subject;
pub mod token;
pub mod verified;
