//! The one reader of files whose path a person has chosen. Such a path may lead to a disk image, a device
//! or a pipe, so every read has a limit. [`exequatur_core::user_text`] turns the bytes into text.
//!
//! The errors do not name the file. A refusal is an [`io::Error`] around a [`FileFault`].

use std::{
    fs::{File, OpenOptions},
    io::{self, ErrorKind, Read},
    os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _},
    path::Path,
    time::Duration,
};

use exequatur_core::user_text;
use rustix::fs::{OFlags, fcntl_setfl};
use zeroize::Zeroizing;

/// How often a pipe without a writer is read again, and the pause before each time. A shell starts the
/// writer and the reader at once.
const WRITER_LOOKS: u32 = 100;
const WRITER_PAUSE: Duration = Duration::from_millis(20);
/// The buffer for an input of unknown length. Every secret fits, and a growing buffer would leave copies.
const STREAM_BUFFER_BYTES: usize = 256 * 1024;

/// The reason why a file is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum FileFault {
    #[error("it is not a regular file")]
    Irregular,
    #[error("it is a pipe that nobody writes to")]
    NoWriter,
    #[error("it is longer than {max} bytes, which is the limit for such a file")]
    TooLong { max: usize },
}

impl From<FileFault> for io::Error {
    fn from(fault: FileFault) -> Self {
        let kind = match fault {
            FileFault::Irregular => ErrorKind::InvalidInput,
            FileFault::NoWriter => ErrorKind::BrokenPipe,
            FileFault::TooLong { .. } => ErrorKind::FileTooLarge,
        };
        Self::new(kind, fault)
    }
}

/// An open file, device or pipe. A read waits for a pipe as long as a writer has it open, because that may
/// be asking a person for a password.
#[derive(Debug)]
pub struct UserFile {
    file: File,
    length: Option<u64>,
    /// True for a pipe that has given no byte yet.
    awaits_writer: bool,
}

impl UserFile {
    /// Opens a file. Unlike [`File::open`], this does not wait for the writer of a pipe.
    ///
    /// # Errors
    /// The operating system refuses.
    pub fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlags::NONBLOCK.bits().cast_signed();
        let file = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
        fcntl_setfl(&file, OFlags::empty())?;
        let found = file.metadata()?;
        let length = found.is_file().then_some(found.len());
        Ok(Self { file, length, awaits_writer: found.file_type().is_fifo() })
    }

    /// Opens a file that is read again later, or in another order. A pipe gives its content only once.
    ///
    /// # Errors
    /// The operating system refuses, or it is no regular file.
    pub fn open_regular(path: &Path) -> io::Result<Self> {
        let opened = Self::open(path)?;
        if opened.length.is_some() { Ok(opened) } else { Err(FileFault::Irregular.into()) }
    }

    /// Returns the length in bytes, if it is a regular file.
    #[must_use]
    pub const fn length(&self) -> Option<u64> {
        self.length
    }

    /// Returns the file, for its metadata or its lock.
    #[must_use]
    pub const fn as_file(&self) -> &File {
        &self.file
    }

    /// Returns the file, to seek in it or to keep its lock.
    #[must_use]
    pub fn into_file(self) -> File {
        self.file
    }

    /// Reads all of it.
    ///
    /// # Errors
    /// It cannot be read, or has more than `max` bytes.
    pub fn bytes(self, max: usize) -> io::Result<Zeroizing<Vec<u8>>> {
        match self.length.map(usize::try_from) {
            None => read_stream(self, max),
            Some(Ok(length)) if length <= max => read_expecting(self, length, max),
            Some(Ok(_) | Err(_)) => Err(FileFault::TooLong { max }.into()),
        }
    }

    /// Reads all of it as text, by [`user_text::decode`].
    ///
    /// # Errors
    /// As [`Self::bytes`], or it is no text.
    pub fn text(self, max: usize) -> io::Result<String> {
        user_text::decode(&self.bytes(max)?).map_err(io::Error::other)
    }
}

impl Read for UserFile {
    #[expect(clippy::disallowed_methods, reason = "the wait is for another process of the machine")]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        for _ in 0..WRITER_LOOKS {
            let length = self.file.read(buffer)?;
            self.awaits_writer &= length == 0;
            if !self.awaits_writer || buffer.is_empty() {
                return Ok(length);
            }
            std::thread::sleep(WRITER_PAUSE);
        }
        Err(FileFault::NoWriter.into())
    }
}

/// Reads a file, a device or a pipe of at most `max` bytes.
///
/// # Errors
/// As [`UserFile::bytes`].
pub fn read(path: &Path, max: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    UserFile::open(path)?.bytes(max)
}

/// Does the same as [`read`], and decodes the text.
///
/// # Errors
/// As [`UserFile::text`].
pub fn read_text(path: &Path, max: usize) -> io::Result<String> {
    UserFile::open(path)?.text(max)
}

/// Reads a regular file of at most `max` bytes, in a single job of the blocking pool. `tokio::fs::File` uses
/// a job for each chunk, which takes ten times as long.
///
/// # Errors
/// As [`UserFile::open_regular`] and [`UserFile::bytes`].
pub async fn read_regular_async(path: &Path, max: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    let path = path.to_owned();
    let read = move || UserFile::open_regular(&path)?.bytes(max);
    tokio::task::spawn_blocking(read).await.map_err(io::Error::other)?
}

/// Reads an input of unknown length, such as standard input.
///
/// # Errors
/// It cannot be read, or has more than `max` bytes.
pub fn read_stream(input: impl Read, max: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    read_expecting(input, max.min(STREAM_BUFFER_BYTES), max)
}

fn read_expecting(input: impl Read, expected: usize, max: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    // One further byte tells an input that is too long from one that just fits.
    let mut bytes = Zeroizing::new(Vec::with_capacity(expected.saturating_add(1)));
    input.take((max as u64).saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() > max { Err(FileFault::TooLong { max }.into()) } else { Ok(bytes) }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rustix::fs::{CWD, FileType, Mode, mknodat};

    use super::*;

    fn fault<T: std::fmt::Debug>(read: io::Result<T>) -> FileFault {
        read.unwrap_err().downcast().unwrap()
    }

    #[test]
    fn a_file_beyond_its_limit_is_refused_and_never_cut() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, "1234").unwrap();
        assert_eq!(read_text(&path, 4).unwrap(), "1234");
        assert_eq!(fault(read(&path, 3)), FileFault::TooLong { max: 3 });
        let endless = Path::new("/dev/zero");
        assert_eq!(fault(read(endless, 3)), FileFault::TooLong { max: 3 });
        assert_eq!(fault(UserFile::open_regular(endless)), FileFault::Irregular);
    }

    #[test]
    fn a_pipe_is_read_only_if_it_gets_a_writer() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pipe");
        mknodat(CWD, &path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
        assert_eq!(fault(read(&path, 4)), FileFault::NoWriter);
        let pipe = UserFile::open(&path).unwrap();
        fs::write(&path, "1234").unwrap();
        assert_eq!(pipe.text(4).unwrap(), "1234");
    }
}
