//! Reads the files of a bundle from a tar file, a folder or a bucket. Nothing is unpacked.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom},
    ops::Range,
    path::{Component, Path, PathBuf},
};

use exequatur_archive::{LogPath, Repository, region_of, stored_regions};
use exequatur_platform::user_file::{UserFile, read_stream};
use indicatif::ProgressBar;

use super::bucket::{BucketFiles, BucketPlace};
use crate::auditing::{AuditError, Failure, Progress};

/// The maximum size in bytes of the headers of one file in a tar file, which the library holds in memory.
const HEADERS_BYTES_MAX: u64 = 1 << 20;
/// The maximum number of zeros after the last file. Programs fill up a block, which has 10 KiB by default.
const PADDING_BYTES_MAX: usize = 16 << 20;

/// A tar file, a folder or a bucket.
pub(super) struct BundleFiles {
    root: PathBuf,
    is_folder: bool,
    bucket: Option<BucketFiles>,
    /// The bytes of each file: in the tar file, or in the file itself. A bucket needs no places.
    places: BTreeMap<String, Range<u64>>,
    /// The paths in a folder that are neither folders nor regular files. They are never opened.
    links: BTreeSet<String>,
    /// Counts the files that were read, and disappears when it is dropped.
    progress: ProgressBar,
}

/// A tar file that seems to end when `left` bytes have been read. Seeking costs nothing.
struct Rationed<'a> {
    file: &'a File,
    left: &'a Cell<u64>,
}

impl Read for Rationed<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.take(self.left.get()).read(buffer)?;
        self.left.update(|left| left.saturating_sub(length as u64));
        Ok(length)
    }
}

impl Seek for Rationed<'_> {
    fn seek(&mut self, place: SeekFrom) -> io::Result<u64> {
        self.file.seek(place)
    }
}

/// The reason why the files cannot be listed.
enum ListError {
    Unread(io::Error),
    Malformed(String),
}

impl From<io::Error> for ListError {
    fn from(error: io::Error) -> Self {
        Self::Unread(error)
    }
}

impl BundleFiles {
    pub(super) fn open(root: &Path, display: Progress) -> Result<Self, AuditError> {
        let is_folder = root.is_dir();
        let progress = display.bar("verifying");
        let mut files = Self {
            root: root.to_owned(),
            is_folder,
            bucket: None,
            places: BTreeMap::new(),
            links: BTreeSet::new(),
            progress,
        };
        let listing = display.spinner("listing the files");
        let listed = if is_folder { files.list_folder() } else { files.list_tar() };
        drop(listing);
        match listed {
            Ok(()) => files.progress.set_length(files.places.len() as u64),
            Err(ListError::Unread(error)) => return Err(AuditError::unread(root, error)),
            Err(ListError::Malformed(why)) => return Err(refused(root, &why)),
        }
        Ok(files)
    }

    /// Opens a tar file, a folder, or `s3://BUCKET/PREFIX`.
    pub(super) fn open_any(
        root: &Path,
        place: Option<&BucketPlace>,
        display: Progress,
    ) -> Result<Self, AuditError> {
        let Some(place) = place else { return Self::open(root, display) };
        let listing = display.spinner("listing the files");
        let bucket = BucketFiles::open(root.display().to_string(), place)?;
        drop(listing);
        let places: BTreeMap<_, _> = bucket.paths().into_iter().map(|path| (path, 0..0)).collect();
        let progress = display.bar("verifying");
        progress.set_length(places.len() as u64);
        Ok(Self {
            root: root.to_owned(),
            is_folder: false,
            bucket: Some(bucket),
            places,
            links: BTreeSet::new(),
            progress,
        })
    }

    /// Fails if a file of a bucket could not be read, which says nothing against the archive.
    pub(super) fn check_bucket(&self) -> Result<(), AuditError> {
        self.bucket.as_ref().map_or(Ok(()), BucketFiles::check)
    }

    pub(super) const fn links(&self) -> &BTreeSet<String> {
        &self.links
    }

    /// Fails if a folder or a bucket has nothing of any region. That is a wrong argument, and shows no change.
    pub(super) fn check_place(&self) -> Result<(), AuditError> {
        let is_tar = !self.is_folder && self.bucket.is_none();
        if is_tar || !stored_regions(self).is_empty() {
            return Ok(());
        }
        let is_of_log = |path: &str| LogPath::split(path).is_some();
        let hint = if self.paths().any(|path| is_of_log(&format!("region/{path}"))) {
            "This looks like the folder of one region: give the place above it, with `--region NAME`"
        } else {
            "Give the same place as in `to` of the archive, or the folder into which a bundle was unpacked"
        };
        let text = format_args!(
            "`{}` has no log, which would have files such as `REGION/LOG/checkpoint`. {hint}",
            self.root.display()
        );
        Err(AuditError::new(Failure::Local, text))
    }

    /// Leaves out the files of all other regions, and returns the names of those.
    pub(super) fn select_regions(&mut self, regions: &BTreeSet<String>) -> BTreeSet<String> {
        let others = &stored_regions(&*self) - regions;
        self.places.retain(|path, _| regions.contains(region_of(path)));
        self.links.retain(|path| regions.contains(region_of(path)));
        self.progress.set_length(self.places.len() as u64);
        others
    }

    /// Leaves out the files of a log, and returns its folders: one, unless several regions have such a log.
    pub(super) fn set_aside(&mut self, log: &str) -> Result<BTreeSet<LogPath>, AuditError> {
        let folder = |path: &str| {
            LogPath::split(&format!("{path}/")).map(|(folder, _)| folder).filter(|of| of.log == log)
        };
        let paths = self.places.keys().chain(&self.links);
        let folders: BTreeSet<LogPath> = paths.filter_map(|path| folder(path)).collect();
        if folders.is_empty() {
            let text = format_args!("`{}` has no log {log} to set aside", self.root.display());
            return Err(AuditError::new(Failure::Local, text));
        }
        self.places.retain(|path, _| folder(path).is_none());
        self.links.retain(|path| folder(path).is_none());
        self.progress.set_length(self.places.len() as u64);
        Ok(folders)
    }

    /// Leaves out the files of all logs but one and of other regions, and returns the folders of those logs.
    pub(super) fn select(&mut self, log: &str) -> Result<Vec<String>, AuditError> {
        let folder = |path: &str| LogPath::split(path).map(|(folder, _)| folder);
        let folders: BTreeSet<LogPath> =
            self.places.keys().filter_map(|path| folder(path)).collect();
        let others = folders.iter().filter(|folder| folder.log != log);
        let others: Vec<String> = others.map(ToString::to_string).collect();
        if others.len() == folders.len() {
            let found = if others.is_empty() { "none".to_owned() } else { others.join(", ") };
            let text =
                format_args!("`{}` has no log {log}. Its logs: {found}", self.root.display());
            return Err(AuditError::new(Failure::Local, text));
        }
        self.places.retain(|path, _| folder(path).is_none_or(|folder| folder.log == log));
        self.links
            .retain(|path| folder(&format!("{path}/")).is_none_or(|folder| folder.log == log));
        let own = folders.into_iter().filter(|folder| folder.log == log);
        self.select_regions(&own.map(|folder| folder.region).collect());
        Ok(others)
    }

    fn list_folder(&mut self) -> Result<(), ListError> {
        let mut folders = vec![PathBuf::new()];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(self.root.join(&folder))? {
                let entry = entry?;
                let path = folder.join(entry.file_name());
                let about = entry.metadata()?;
                if about.is_dir() {
                    folders.push(path);
                } else if about.is_file() {
                    self.add(&path, Some(0..about.len()))?;
                } else {
                    // Several regions may write to one folder, so this counts only against its own.
                    self.links.insert(path.to_string_lossy().into_owned());
                }
            }
        }
        Ok(())
    }

    fn list_tar(&mut self) -> Result<(), ListError> {
        // The errors of the library quote bytes of the file.
        let malformed = || io::Error::other("it is no uncompressed tar file, or is cut short");
        let file = UserFile::open_regular(&self.root)?.into_file();
        let length = file.metadata()?.len();
        let left = Cell::new(HEADERS_BYTES_MAX);
        let mut archive = tar::Archive::new(Rationed { file: &file, left: &left });
        for entry in archive.entries_with_seek()? {
            if left.replace(HEADERS_BYTES_MAX) == 0 {
                let why = format!("the header of a file is longer than {HEADERS_BYTES_MAX} bytes");
                return Err(ListError::Malformed(why));
            }
            let entry = entry.map_err(|_| malformed())?;
            let kind = entry.header().entry_type();
            let start = entry.raw_file_position();
            let end = start.checked_add(entry.size()).filter(|end| *end <= length);
            let place = start..end.ok_or_else(malformed)?;
            if !kind.is_dir() {
                self.add(&entry.path()?, kind.is_file().then_some(place))?;
            }
        }
        // Some programs continue behind the end, and would unpack files that were not verified.
        match read_stream(&file, PADDING_BYTES_MAX) {
            Ok(rest) if rest.iter().all(|byte| *byte == 0) => Ok(()),
            Ok(_) => Err(ListError::Malformed("it has data after its last file".to_owned())),
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Err(ListError::Malformed(
                format!("it has more than {PADDING_BYTES_MAX} bytes of data after its last file"),
            )),
            Err(error) => Err(error.into()),
        }
    }

    /// Adds a file. Only a regular one has a place.
    fn add(&mut self, path: &Path, place: Option<Range<u64>>) -> Result<(), ListError> {
        let malformed = |why| ListError::Malformed(format!("`{}` {why}", path.display()));
        let parts = path.components().filter(|part| *part != Component::CurDir).map(|part| {
            let Component::Normal(name) = part else { return None };
            Some(name.to_string_lossy())
        });
        let parts: Vec<_> =
            parts.collect::<Option<_>>().ok_or_else(|| malformed("leads out of the bundle"))?;
        let place = place.ok_or_else(|| malformed("is no regular file"))?;
        // With two entries of one name, another program could unpack the one that was not verified.
        match self.places.insert(parts.join("/"), place) {
            None => Ok(()),
            Some(_) => Err(malformed("is in it twice")),
        }
    }
}

impl Repository for BundleFiles {
    fn paths(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        Box::new(self.places.keys().map(String::as_str))
    }

    fn read(&self, path: &str, limit: u64) -> io::Result<Option<Vec<u8>>> {
        let Some(place) = self.places.get(path) else { return Ok(None) };
        if let Some(bucket) = &self.bucket {
            self.progress.inc(1);
            return bucket.read(path, limit);
        }
        let path = if self.is_folder { &self.root.join(path) } else { &self.root };
        let mut file = File::open(path)?;
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(place.start))?;
        file.take(limit.min(place.end - place.start)).read_to_end(&mut bytes)?;
        self.progress.inc(1);
        Ok(Some(bytes))
    }
}

pub(super) fn refused(bundle: &Path, why: &str) -> AuditError {
    AuditError::new(Failure::Refused, format_args!("`{}` proves nothing: {why}", bundle.display()))
}
