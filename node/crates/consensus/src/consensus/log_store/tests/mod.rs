//! Tests of the log on files, and on a simulated disk that fails in various ways.

mod conformance;
mod crash;
mod damage;
mod durability;
pub(crate) mod fixture;
mod hanging;
