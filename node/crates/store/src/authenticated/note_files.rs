//! The node's own copies of the notes from which it takes orders. With them, an old or missing row in
//! the database brings back no earlier revision, withdrawn approval, revoked key or replaced key for
//! backups, ends no hold, loses no erasure and no key of an audit log, makes no stream skip records, and
//! repeats no recovery, after a restart. The notes of single machines only inform, and have no copy.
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
use crate::{
    AGREEMENTS_NOTE, BACKUP_NOTE, ERASURES_NOTE, EVIDENCE_KEYS_NOTE, HEAD_NOTE, HOLDS_NOTE,
    LOG_LIST_NOTE, Note, RECOVERY_NOTE, REVOKED_KEYS_NOTE, STREAMS_NOTE,
};

/// The notes that have a copy, each with the name of its file in the node's directory.
const COPIES: [(&[u8], &str); 10] = [
    (AGREEMENTS_NOTE, "agreements"),
    (BACKUP_NOTE, "backup"),
    (ERASURES_NOTE, "erasures"),
    (EVIDENCE_KEYS_NOTE, "evidence-keys"),
    (HEAD_NOTE, "head"),
    (HOLDS_NOTE, "holds"),
    (LOG_LIST_NOTE, "audit-logs"),
    (RECOVERY_NOTE, "last-recovery"),
    (REVOKED_KEYS_NOTE, "revoked-keys"),
    (STREAMS_NOTE, "streams"),
];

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
    at_start: Option<Note>,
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
        let open = |(name, file): (&'static [u8], &'static str)| {
            NoteFile::open(name, local_file(file), directory, Arc::clone(blocking)).map(Arc::new)
        };
        let end = Arc::new(EndFile::open(directory, Arc::clone(blocking))?);
        let copies = COPIES.into_iter().map(open).collect::<Result<_, _>>()?;
        Ok(Self { copies, end })
    }

    /// Returns the names of the files. A directory that replaces the node's must take them over.
    pub fn names() -> impl Iterator<Item = &'static str> {
        COPIES.into_iter().map(|(_, file)| file).chain([END_FILE.name])
    }

    /// Saves a note in a node's directory, for a command that has changed it. Nothing is saved if the note
    /// has no file, or if the node is writing that file: it then runs, and keeps the copy itself.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(directory: &Path, note: &Note) -> Result<(), PrivateFileError> {
        let Some((_, file)) = COPIES.iter().find(|(name, _)| *name == note.name) else {
            return Ok(());
        };
        match local_file(file).write(directory, &encode(note)) {
            Err(PrivateFileError::Busy { .. }) => Ok(()),
            written => written,
        }
    }

    /// Returns the notes that the files had when they were opened.
    pub fn at_start(&self) -> impl Iterator<Item = &Note> {
        self.copies.iter().filter_map(|file| file.at_start.as_ref())
    }

    /// Saves a note that has a file, and is later than the one in it. A failure is only logged, because a
    /// full disk must not prevent a rollback. The next read of the notes tries again.
    pub(super) async fn keep(&self, note: &Note) {
        if let Some(file) = self.copies.iter().find(|file| file.name == note.name) {
            keep_in(file, note).await;
        }
    }
}

async fn keep_in(file: &Arc<NoteFile>, note: &Note) {
    if file.lacks(note) {
        let blocking = Arc::clone(&file.blocking);
        let file = Arc::clone(file);
        let note = note.clone();
        let _ = blocking::run(blocking, move || file.write(&note)).await;
    }
}

const fn local_file(name: &'static str) -> LocalFile {
    LocalFile { name, length: size_of::<u64>()..=BYTES_MAX, write_mode: WriteMode::Always }
}

fn encode(note: &Note) -> Vec<u8> {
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
            Some(Note {
                name: name.to_vec(),
                revision: u64::from_be_bytes(*revision),
                value: value.to_vec(),
            })
        });
        let next = at_start.as_ref().map_or(0, |note| note.revision.saturating_add(1)).into();
        let directory = directory.to_owned();
        Ok(Self { name, file, directory, blocking, at_start, next, has_failed: Mutex::default() })
    }

    fn lacks(&self, note: &Note) -> bool {
        note.revision >= self.next.load(Ordering::Acquire)
    }

    fn write(&self, note: &Note) {
        let mut has_failed = lock(&self.has_failed);
        // Another write may have saved a later revision while this one waited for the lock.
        if !self.lacks(note) {
            return;
        }
        let written = self.file.write(&self.directory, &encode(note));
        match &written {
            Ok(()) => self.next.store(note.revision.saturating_add(1), Ordering::Release),
            Err(error) if !*has_failed => tracing::error!(
                error = with_causes(error),
                "cannot keep the copy of a note of the database on this machine: the node tries again"
            ),
            Err(_) => {}
        }
        *has_failed = written.is_err();
    }
}
