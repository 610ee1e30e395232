//! Notes: named values that all nodes of a region read, and change by compare-and-swap.
//!
//! The type of a value implements [`Note`]. It declares its encoding and its [`NoteKind`], which has the
//! name and the protection against a database that goes back. A [`NoteCell`] reads and changes one note.
//! Only databases, backups and readers of several notes at once handle a [`NoteRow`].

mod cell;
mod kind;
mod rows;
mod watch;

pub use cell::{Note, NoteCell, NoteChange, Versioned};
pub use kind::NoteKind;
pub(crate) use kind::{IfForged, IfOlder, LocalCopy};
pub(crate) use rows::{BEGIN, REPLACE};
pub use rows::{NoteQuery, NoteRow, NoteStore};
pub use watch::watch_notes;
