//! Raft, the connections between nodes, and the identity of a node.

pub mod consensus;
pub mod identity;
pub mod peer;
