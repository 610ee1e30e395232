//! The in-process test kit. A [`Lab`] is a region whose real node runs in the process of the test,
//! with global issuers on loopback and a clock that the test moves. Only tests depend on this
//! crate.
//!
//! Keys, tokens and configuration files come from `exequatur-fixtures`, and are re-exported here.

#![expect(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a failed setup step should fail the test"
)]
#![expect(missing_docs, reason = "only tests use this crate, and the names say it")]

pub mod audit;
pub mod case;
mod catalogue;
pub mod clock;
pub mod collector;
pub mod feed;
pub mod http;
pub mod lab;
pub mod node;
pub mod pages;
pub mod region;
pub mod request;
pub mod wait;

pub use exequatur_fixtures::{Keys, MARKER, Parties, jwt, keys, requests};
pub use exequatur_platform::test_certificates as certificate;
pub use lab::Lab;
