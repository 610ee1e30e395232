//! The laboratory: real regions on one machine, for tests, drills and benchmarks.
//!
//! `README.md` shows a test, and lists what each kind of federation needs.
//!
//! # Federations
//!
//! - [`laboratory`] owns the machines, their processes and their [`network`].
//! - [`cluster::TestLab`] is the layer for tests. It panics on an error, and checks invariants.
//! - [`federation::DrillLab`] is the layer for drills and benchmarks. It is async, and returns errors.
//!
//! # What surrounds a region
//!
//! - [`provider`] issues the global tokens, and [`load`] sends requests.
//! - [`services`] writes the claim rules, services and clients of a region file.
//! - [`postgres`] and [`vault`] run those servers with their standbys.
//! - [`recipe`] runs proxies with the files that the documentation gives to operators.
//!
//! # Single programs
//!
//! - [`built`] finds the programs under test, and [`memory`] reads what a process uses.
//! - [`installed`] finds the servers of others, such as nginx.
//! - [`harness`] has what tests share besides a federation: files, commands and other programs.

pub mod built;
pub mod cluster;
pub mod federation;
pub mod harness;
pub mod installed;
pub mod laboratory;
pub mod load;
pub mod memory;
pub mod network;
pub mod postgres;
pub mod provider;
pub mod recipe;
pub mod services;
pub mod vault;

/// The reason why a test, a drill or a benchmark could not be run. It is only printed.
pub type LabError = Box<dyn std::error::Error + Send + Sync>;
