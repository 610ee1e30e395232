//! The policy of a region: its configuration files, compiled and checked.
//!
//! Nothing in this crate reads a clock, a file, a socket, the environment or a source of
//! randomness. Decisions receive everything they need as arguments.

pub mod agreement;
pub mod bucket_probe;
pub mod calls;
pub mod change;
pub mod claims;
pub mod client;
pub mod conditions;
pub mod config;
mod content;
pub mod details;
pub mod events;
pub mod federation;
pub mod flows;
pub mod gateway;
pub mod guarantee;
pub mod interruption;
mod keeping;
pub mod machine;
mod naming;
pub mod operator;
mod permit;
pub mod provider_subjects;
pub mod region_policy;
pub mod remedies;
pub mod residency;
pub mod reusable_subject;
pub mod revision;
pub mod rollout;
pub mod stand_in;
pub mod subject;
mod terms;
pub mod trust;
pub mod url;
pub mod user_api;
mod values;
