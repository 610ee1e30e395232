//! The encrypted index by which a person's records are found, in the table `audit_index`.
//!
//! A *run* covers whole tiles of one log, whether their rows are segments or packed. It has an *entry* for
//! each name in each personal part: 30 bits of the name's digest, and the place of the record. The entries
//! are sorted and cut into *buckets* of equal size. The *head* of the run says where each bucket begins, so a
//! search reads one head and usually one bucket of a run.
//!
//! - **A reader without the key** sees how many names a run has, but not how they are shared among persons.
//! - **A writer without the key** can only make a search slow. A head is bound to its place and to the tip of
//!   the log after its last record, and a bucket to its head. What no sound run covers is decrypted. An older
//!   row of the same run is no danger, because a run only loses entries.
//! - **An erasure** removes its entries in the transaction that erases the parts. Each such transaction, and
//!   each one that saves a run, raises the revision of the log's *lock*, and fails if another one has done so
//!   since it began to read. So no run brings back what was erased while it was built or merged.
//! - **Expired parts** leave the index when their run is built again.
//!
//! The index knows only the parts that were there when a run was built. It does not find a part that a writer
//! of the database puts back later.

mod build;
mod erase;
mod rows;
mod run;

pub(crate) use self::{
    build::index_step,
    rows::{Change, indexed_logs},
};
pub(super) use self::{
    erase::remove_entries,
    rows::{Index, next_row, read_range, read_records},
    run::{Run, Tag},
};
