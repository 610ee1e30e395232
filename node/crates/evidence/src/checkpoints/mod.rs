//! Checkpoints: anchors with the cosignatures of witnesses, as signed notes that auditors verify without
//! the ledger. Bundles, archives and deletions wait for them.
//!
//! The [`HeadKeeper`] saves them in the database. [`watch_checkpoints`] reports when none arrive.

mod head_keeper;
mod watch;

pub use self::{
    head_keeper::{HeadKeeper, restore_last_checkpoint},
    watch::watch_checkpoints,
};
