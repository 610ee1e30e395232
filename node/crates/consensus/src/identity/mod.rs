//! The identity of this node: its directory with key and ticket, the pinned federation, and the
//! rollback guard that detects a replaced or restored directory.
//!
//! This module does not depend on consensus. The log store reports the state of the directory
//! ([`DirectoryFacts`]), and the start of a node compares it with the rollback guards before
//! anything is served.

mod directory;
mod directory_error;
mod epochs;
mod genesis;
mod handover;
mod node_key;
mod rejoin;
mod rollback_guard;
mod ticket;

pub use directory::{ClusterDirectory, Contents, NodeIdentity, Pin, draw_node_id};
pub use directory_error::DirectoryError;
pub use epochs::EpochDocument;
pub use genesis::{FoundingError, GenesisSettings, make_genesis, sign_command};
pub use handover::{ReceiverKey, derive_key, seal_for};
pub use node_key::NodeKey;
pub use rejoin::{DirectoryFacts, DirectoryState, Rejoin, examine};
pub use rollback_guard::{
    FileRollbackGuard, RollbackGuardChange, RollbackGuardError, RollbackGuardStore, RollbackGuards,
    SlotRollbackGuard, StartRefusal,
};
pub use ticket::{
    LedgerSignError, ReadError, build, federation_digest, make_invite, make_ticket, read_document,
    sign_for_ledger, supported_levels,
};
