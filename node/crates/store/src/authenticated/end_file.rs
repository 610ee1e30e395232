//! What a node knows about the end of its audit log, in a file that no writer of the database can reach.
//! It has no row, because it concerns one machine.
//!
//! An HMAC shows that a node has written an end, and not that it is the latest. The anchor shows that, but a
//! region that is cut off has none for a long time. So the file has a head that the node has acknowledged.
//!
//! ```text
//! mark u64 | first log u64 | log u64 | size u64 | root | size u64 | root
//!            '-- absent before the first head -------'   ' after a loss '
//! ```

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use exequatur_platform::{
    blocking::{self, BlockingExecutor},
    error_chain::with_causes,
    local_file::{LocalFile, WriteMode},
    private_file::PrivateFileError,
    sync::lock,
};

use crate::{Head, LogId};

/// The file in the node's directory.
pub(super) const END_FILE: LocalFile =
    LocalFile { name: "log-end", length: BYTES_MIN..=BYTES_MAX, write_mode: WriteMode::WithSpare };

const BYTES_MIN: usize = 8;
const BYTES_MAX: usize = 104;

/// The audit logs of a node in which an end without an HMAC is forged. The mark is in the node's
/// directory, because a writer of the database could remove a row together with the HMAC. It only rises.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum EndMark {
    /// The node may have written its log at feature level 1.
    #[default]
    NoLog,
    /// The node's first log had forged records before the node first ran, at any feature level.
    FirstLog,
    /// The node has saved an HMAC, so the federation has reached feature level 2.
    AllLogs,
}

/// The content of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EndNote {
    pub(super) mark: EndMark,
    pub(super) kept: Option<KeptEnd>,
}

/// An end that a log has had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeptEnd {
    /// The first log of the node. The directory of a new node takes the file over.
    pub(super) first: LogId,
    pub(super) log: LogId,
    pub(super) head: Head,
    /// What a loss has left of the log. A halted node and commands add records to that. Without this note
    /// they would make the log look changed, and the loss later than it was.
    pub(super) remains: Option<Head>,
}

pub(super) struct EndFile {
    directory: PathBuf,
    blocking: Arc<dyn BlockingExecutor>,
    /// Each write takes the latest content from here, so the order of writes does not matter.
    wanted: Mutex<EndNote>,
    saved: Mutex<EndNote>,
    /// Locked during a write. True if the last one has failed.
    has_failed: Mutex<bool>,
    /// True while a write runs in the background. Such writes must not pile up if the disk hangs.
    is_saving: AtomicBool,
}

impl EndFile {
    pub(super) fn open(
        directory: &Path,
        blocking: Arc<dyn BlockingExecutor>,
    ) -> Result<Self, PrivateFileError> {
        let note = match END_FILE.read(directory)? {
            Some(bytes) => {
                EndNote::decode(&bytes).ok_or_else(|| PrivateFileError::WrongLength {
                    path: END_FILE.path(directory),
                    got: bytes.len(),
                    min: BYTES_MAX,
                    max: BYTES_MAX,
                })?
            }
            None => EndNote::default(),
        };
        Ok(Self {
            directory: directory.to_owned(),
            blocking,
            wanted: Mutex::new(note),
            saved: Mutex::new(note),
            has_failed: Mutex::default(),
            is_saving: AtomicBool::new(false),
        })
    }

    /// Returns the mark that the file has.
    pub(super) fn mark(&self) -> EndMark {
        lock(&self.saved).mark
    }

    /// Returns the end that the file has, or will have after the next write.
    pub(super) fn kept(&self) -> Option<KeptEnd> {
        lock(&self.wanted).kept
    }

    /// Changes what the next write saves.
    pub(super) fn change(&self, change: impl FnOnce(&mut EndNote)) {
        change(&mut lock(&self.wanted));
    }

    /// Writes the changes, if there are any. A failure is only logged, and the next call tries again.
    pub(super) async fn save(self: &Arc<Self>) {
        if self.unsaved().is_some() {
            let file = Arc::clone(self);
            let _ = blocking::run(Arc::clone(&self.blocking), move || file.write()).await;
        }
    }

    /// Does the same without waiting, unless such a write still runs.
    pub(super) fn begin_to_save(self: &Arc<Self>) {
        if self.unsaved().is_some() && !self.is_saving.swap(true, Ordering::AcqRel) {
            let file = Arc::clone(self);
            self.blocking.run(Box::new(move || {
                file.write();
                file.is_saving.store(false, Ordering::Release);
            }));
        }
    }

    fn unsaved(&self) -> Option<EndNote> {
        let wanted = *lock(&self.wanted);
        let saved = *lock(&self.saved);
        (wanted != saved).then_some(wanted)
    }

    fn write(&self) {
        let mut has_failed = lock(&self.has_failed);
        let Some(note) = self.unsaved() else { return };
        let written = END_FILE.write(&self.directory, &note.encode());
        match &written {
            Ok(()) => *lock(&self.saved) = note,
            Err(error) if !*has_failed => tracing::error!(
                error = with_causes(error),
                "cannot keep the end of the audit log on this machine: the node tries again"
            ),
            Err(_) => {}
        }
        *has_failed = written.is_err();
    }
}

impl EndNote {
    fn encode(&self) -> Vec<u8> {
        let mark: u64 = match self.mark {
            EndMark::NoLog => 0,
            EndMark::FirstLog => 1,
            EndMark::AllLogs => 2,
        };
        let mut bytes = mark.to_be_bytes().to_vec();
        if let Some(KeptEnd { first, log, head, remains }) = self.kept {
            bytes.extend([first.0, log.0, head.size].into_iter().flat_map(u64::to_be_bytes));
            bytes.extend(head.root);
            if let Some(head) = remains {
                bytes.extend(head.size.to_be_bytes());
                bytes.extend(head.root);
            }
        }
        bytes
    }

    /// Returns `None` if the bytes end within a part.
    fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mark = match take_number(&mut bytes)? {
            0 => EndMark::NoLog,
            1 => EndMark::FirstLog,
            _ => EndMark::AllLogs,
        };
        if bytes.is_empty() {
            return Some(Self { mark, kept: None });
        }
        let first = LogId(take_number(&mut bytes)?);
        let log = LogId(take_number(&mut bytes)?);
        let mut kept = KeptEnd { first, log, head: take_head(&mut bytes)?, remains: None };
        if !bytes.is_empty() {
            kept.remains = Some(take_head(&mut bytes)?);
        }
        Some(Self { mark, kept: Some(kept) })
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, rest) = (*bytes).split_first_chunk::<N>()?;
    *bytes = rest;
    Some(*taken)
}

fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    take(bytes).map(u64::from_be_bytes)
}

fn take_head(bytes: &mut &[u8]) -> Option<Head> {
    Some(Head { size: take_number(bytes)?, root: take(bytes)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_is_read_again_and_a_part_of_one_is_not() {
        let head = Head { size: 9, root: [1; 32] };
        let whole = KeptEnd { first: LogId(1), log: LogId(2), head, remains: None };
        let remains = Some(Head { size: 4, root: [2; 32] });
        for (mark, kept, length) in [
            (EndMark::AllLogs, None, BYTES_MIN),
            (EndMark::NoLog, Some(whole), 64),
            (EndMark::FirstLog, Some(KeptEnd { remains, ..whole }), BYTES_MAX),
        ] {
            let note = EndNote { mark, kept };
            let bytes = note.encode();
            assert_eq!((EndNote::decode(&bytes), bytes.len()), (Some(note), length));
            assert_eq!(EndNote::decode(&bytes[..length - 1]), None);
        }
    }
}
