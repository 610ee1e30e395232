//! The OAuth endpoints, the admin API, and the composition root of a node.

pub mod admin;
pub mod facade;
pub mod machine_check;
pub mod node;
pub mod revision;
