//! The laboratory: real regions on one machine, for tests, drills and benchmarks.

pub mod built;
pub mod cluster;
pub mod federation;
pub mod harness;
pub mod load;
pub mod memory;
pub mod postgres;
pub mod recipe;
pub mod services;
pub mod vault;
