//! The OAuth endpoints, the admin API, and the composition root of a node.
//!
//! From top to bottom: [`machine_check`] tries the first steps of a start. [`node`] connects and supervises
//! the parts. `status` reports on them. [`admin`] answers operators, [`listeners`] accepts connections,
//! and [`revision`] builds the state of the OAuth endpoints, which are in [`facade`].

pub mod admin;
pub mod facade;
pub mod listeners;
pub mod machine_check;
pub mod node;
pub mod revision;
mod status;
