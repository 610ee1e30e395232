//! Names, numbers, times and refusals that every other crate uses.
//!
//! Nothing in this crate reads a clock, a file, a socket, the environment or a source of
//! randomness. Decisions receive everything they need as arguments.

pub mod aws;
pub mod database_url;
pub mod fixed;
pub mod issuer;
pub mod oauth;
pub mod refusal;
pub mod region;
pub mod remote_text;
pub mod replicable;
pub mod shell;
pub mod slot;
pub mod time;
pub mod user_text;
