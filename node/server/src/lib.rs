//! The OAuth endpoints and the composition root of a node.

pub mod admin;
pub mod facade;
pub mod node;
