//! One encrypted file with what a region needs after the loss of its machines, database and key store.
//!
//! [`Draft`] reads a region and writes the file. [`Backup`] opens it with two shares, and restores it.
//! [`IntactBackup`] checks it for damage without them. [`LastBackup`] tells how old the last one is.
//!
//! A backup has the secrets, the revisions, the federation documents, the registrations of all nodes, the
//! revocations of the outbox with their epoch, the erasures, and some notes with the objects that they name.
//! With SQLite it also has the whole database. Of PostgreSQL it leaves out:
//!
//! - The audit logs and the positions of streams in them, which are as large as the database.
//! - Tokens and status lists. A list without its tokens would call tokens valid that the region cannot find to
//!   revoke. The ids of lists are 64 random bits, so a new one repeats none.
//! - The notes of machines and of lost records, which describe what is gone.
//!
//! Every `store` here is the database itself, and not an `AuthenticatedStore`: this module checks
//! and computes the HMACs of rows, and repairs nothing while it reads.

mod contents;
mod draft;
mod envelope;
mod error;
mod note;
mod opened;
mod restore;
#[cfg(test)]
mod tests;
mod watch;

pub use contents::BackupSummary;
pub(super) use draft::read_outbox;
pub use draft::{BackupSource, Draft};
pub use envelope::IntactBackup;
pub use error::BackupError;
pub use note::{BACKUP_AGE_MAX, BackupNote, LastBackup};
pub use opened::Backup;
pub use restore::Restored;
pub use watch::BackupWatch;
