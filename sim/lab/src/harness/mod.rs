//! What tests of the program have in common: its files, other programs, and regions.

#![expect(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a failed step should fail the test"
)]

pub mod admin_api;
pub mod cli;
pub mod files;
pub mod markdown;
pub mod postgres;
pub mod process;
pub mod programs;
pub mod proxy;
pub mod region;
pub mod repository;
pub mod service;
pub mod site;
pub mod softhsm;
pub mod tokens;
pub mod vault;
