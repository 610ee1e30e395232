//! Tools for development: the program `exequatur-dev` with the demo and the test issuer, and the
//! [`kit`] that starts real regions for both, and for the laboratory in `sim/lab`.
//!
//! The program `exequatur` does not link this crate, so a node contains no mock issuer.

mod balancer;
mod cli;
mod demo;
mod directory;
pub mod kit;
mod provider;
mod service;
mod signals;
mod test_issuer;
mod token;

pub use cli::{Cli, main};
