//! The node's own copy of the note that names the revision in force. With it, an old note in the
//! database brings back no earlier revision after a restart.
//!
//! ```text
//! revision u64 | value
//! ```

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use exequatur_platform::{
    blocking::{self, BlockingExecutor},
    error_chain::with_causes,
    private_file::{self, PrivateFileError, Replacement},
    sync::lock,
};

use crate::{HEAD_NOTE, Note};

/// The name of the file in the node's directory.
pub const HEAD_FILE: &str = "head";

/// The maximum size of the file.
const BYTES_MAX: usize = 1_024 * 1_024;

/// The file with the latest such note that a node has seen.
pub struct HeadFile {
    path: PathBuf,
    blocking: Arc<dyn BlockingExecutor>,
    at_start: Option<Note>,
    /// The lowest revision that is later than the one in the file.
    next: AtomicU64,
    /// Locked during a write. True if the last one has failed.
    has_failed: Mutex<bool>,
}

impl HeadFile {
    /// Reads the file in a node's directory, if there is one.
    ///
    /// # Errors
    /// The file cannot be read, or has an impossible length.
    pub fn open(
        directory: &Path,
        blocking: Arc<dyn BlockingExecutor>,
    ) -> Result<Self, PrivateFileError> {
        let path = directory.join(HEAD_FILE);
        let at_start = match private_file::read(&path, size_of::<u64>(), BYTES_MAX) {
            Ok(bytes) => bytes.split_first_chunk().map(|(revision, value)| Note {
                name: HEAD_NOTE.to_vec(),
                revision: u64::from_be_bytes(*revision),
                value: value.to_vec(),
            }),
            Err(PrivateFileError::Missing { .. }) => None,
            Err(error) => return Err(error),
        };
        let next = at_start.as_ref().map_or(0, |note| note.revision.saturating_add(1)).into();
        Ok(Self { path, blocking, at_start, next, has_failed: Mutex::default() })
    }

    pub(super) const fn at_start(&self) -> Option<&Note> {
        self.at_start.as_ref()
    }

    /// Saves a note that is later than the one in the file. A failure is only logged, because a
    /// full disk must not prevent a rollback. The next read of the notes tries again.
    pub(super) async fn keep(self: &Arc<Self>, note: Note) {
        if self.lacks(&note) {
            let file = Arc::clone(self);
            let written = blocking::run(Arc::clone(&self.blocking), move || file.write(&note));
            let _stopping = written.await.is_err();
        }
    }

    fn lacks(&self, note: &Note) -> bool {
        note.revision >= self.next.load(Ordering::Acquire)
    }

    fn write(&self, note: &Note) {
        let mut has_failed = lock(&self.has_failed);
        if !self.lacks(note) {
            return;
        }
        let bytes = [note.revision.to_be_bytes().as_slice(), &note.value].concat();
        let written = Replacement::begin(&self.path).and_then(|file| file.commit(&bytes));
        match &written {
            Ok(()) => self.next.store(note.revision.saturating_add(1), Ordering::Release),
            Err(error) if !*has_failed => tracing::error!(
                error = with_causes(error),
                "cannot note the revision in force on this machine: the node tries again"
            ),
            Err(_) => {}
        }
        *has_failed = written.is_err();
    }
}
