//! The node's own copies of the notes from which it takes orders. With them, an old or missing row in
//! the database brings back no earlier revision, withdrawn approval, revoked key or replaced key for
//! backups, ends no hold, loses no erasure and no key of an audit log, makes no stream skip records, and
//! repeats no recovery, after a restart. [`NoteKind`] says which notes have a file.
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
    local_file::{LocalFile, WriteMode},
    private_file::PrivateFileError,
    sync::lock,
};

use super::end_file::{END_FILE, EndFile};
use crate::{NoteKind, NoteRow, notes::LocalCopy};

/// The maximum size of a file. The agreements have up to 64 KiB several times for each of 63 regions.
const BYTES_MAX: usize = 64 * 1_024 * 1_024;

/// The files with the latest such notes that a node has seen, and the one with the end of its audit log.
pub struct NoteFiles {
    copies: Vec<Arc<NoteFile>>,
    pub(super) end: Arc<EndFile>,
}

struct NoteFile {
    name: &'static [u8],
    file: LocalFile,
    directory: PathBuf,
    blocking: Arc<dyn BlockingExecutor>,
    at_start: Option<NoteRow>,
    /// The lowest revision that is later than the one in the file.
    next: AtomicU64,
    /// Locked during a write. True if the last one has failed.
    has_failed: Mutex<bool>,
}

impl NoteFiles {
    /// Reads those of the files that a node's directory has.
    ///
    /// # Errors
    /// A file cannot be read, or has an impossible length.
    pub fn open(
        directory: &Path,
        blocking: &Arc<dyn BlockingExecutor>,
    ) -> Result<Self, PrivateFileError> {
        let open = |(name, file): (&'static [u8], LocalFile)| {
            NoteFile::open(name, file, directory, Arc::clone(blocking)).map(Arc::new)
        };
        let end = Arc::new(EndFile::open(directory, Arc::clone(blocking))?);
        let copies = files().map(open).collect::<Result<_, _>>()?;
        Ok(Self { copies, end })
    }

    /// Returns the names of the files. A directory that replaces the node's must take them over.
    pub fn names() -> impl Iterator<Item = &'static str> {
        files().map(|(_, file)| file.name).chain([END_FILE.name])
    }

    /// Saves a note in a node's directory, for a command that has changed it. Nothing is saved if the note
    /// has no file, or if the node is writing that file: it then runs, and keeps the copy itself.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(directory: &Path, note: &NoteRow) -> Result<(), PrivateFileError> {
        let Some((_, file)) = files().find(|(name, _)| *name == note.name) else {
            return Ok(());
        };
        match file.write(directory, &encode(note)) {
            Err(PrivateFileError::Busy { .. }) => Ok(()),
            written => written,
        }
    }

    /// Returns the notes that the files had when they were opened.
    pub fn at_start(&self) -> impl Iterator<Item = &NoteRow> {
        self.copies.iter().filter_map(|file| file.at_start.as_ref())
    }

    /// Returns one of those notes. The revision 0 is a node's memory that there was no such note.
    #[must_use]
    pub fn copy_of(&self, kind: NoteKind) -> Option<&NoteRow> {
        self.at_start().find(|note| note.name == kind.name())
    }

    /// Saves a note that has a file, and is later than the one in it. A failure is only logged, because a
    /// full disk must not prevent a rollback. The next read of the notes tries again.
    pub(super) async fn keep(&self, note: &NoteRow) {
        if let Some(file) = self.copies.iter().find(|file| file.name == note.name) {
            keep_in(file, note).await;
        }
    }

    /// Does the same for another note with the revision that the file has.
    pub(super) async fn replace(&self, note: &NoteRow) {
        if let Some(file) = self.copies.iter().find(|file| file.name == note.name) {
            file.next.fetch_min(note.revision, Ordering::AcqRel);
            keep_in(file, note).await;
        }
    }
}

async fn keep_in(file: &Arc<NoteFile>, note: &NoteRow) {
    if file.lacks(note) {
        let blocking = Arc::clone(&file.blocking);
        let file = Arc::clone(file);
        let note = note.clone();
        let _ = blocking::run(blocking, move || file.write(&note)).await;
    }
}

/// Returns the names of the notes that have a file, each with that file.
fn files() -> impl Iterator<Item = (&'static [u8], LocalFile)> {
    NoteKind::all().filter_map(|kind| {
        let LocalCopy::File(name) = kind.rules().copy else { return None };
        let length = size_of::<u64>()..=BYTES_MAX;
        Some((kind.name(), LocalFile { name, length, write_mode: WriteMode::Always }))
    })
}

fn encode(note: &NoteRow) -> Vec<u8> {
    [note.revision.to_be_bytes().as_slice(), &note.value].concat()
}

impl NoteFile {
    fn open(
        name: &'static [u8],
        file: LocalFile,
        directory: &Path,
        blocking: Arc<dyn BlockingExecutor>,
    ) -> Result<Self, PrivateFileError> {
        let at_start = file.read(directory)?.and_then(|bytes| {
            let (revision, value) = bytes.split_first_chunk()?;
            Some(NoteRow {
                name: name.to_vec(),
                revision: u64::from_be_bytes(*revision),
                value: value.to_vec(),
            })
        });
        let next = at_start.as_ref().map_or(0, |note| note.revision.saturating_add(1)).into();
        let directory = directory.to_owned();
        Ok(Self { name, file, directory, blocking, at_start, next, has_failed: Mutex::default() })
    }

    fn lacks(&self, note: &NoteRow) -> bool {
        note.revision >= self.next.load(Ordering::Acquire)
    }

    fn write(&self, note: &NoteRow) {
        let mut has_failed = lock(&self.has_failed);
        // Another write may have saved a later revision while this one waited for the lock.
        if !self.lacks(note) {
            return;
        }
        let written = self.file.write(&self.directory, &encode(note));
        match &written {
            Ok(()) => self.next.store(note.revision.saturating_add(1), Ordering::Release),
            // A command is saving the note that it has just changed: see `NoteFiles::save`. That may be
            // another revision, so the file counts as written only after the node's next attempt.
            Err(PrivateFileError::Busy { path }) => {
                tracing::info!(
                    file = %path.display(),
                    "a command is writing the copy of a note of the database: the node writes it later"
                );
                return;
            }
            Err(error) if !*has_failed => tracing::error!(
                error = with_causes(error),
                "cannot keep the copy of a note of the database on this machine: the node tries again"
            ),
            Err(_) => {}
        }
        *has_failed = written.is_err();
    }
}
