//! Reads a backup and its shares, from files or from standard input.

use std::{
    collections::BTreeSet,
    fmt::Display,
    fs,
    io::{self, BufRead, BufReader, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use exequatur_control::recovery::backup::{Backup, BackupError, IntactBackup};
use exequatur_core::region::RegionId;
use exequatur_keystore::recovery::SHARE_BYTES_MAX;
use exequatur_platform::{
    error_chain::with_causes,
    private_file::{self, PrivateFileError},
    user_file::{FileFault, UserFile},
};
use exequatur_store::SqliteImage;
use zeroize::Zeroizing;

use crate::{
    CliError, Exit,
    files::parent,
    operator::warn,
    output::{count_with_noun, spinner},
    run::Runtime,
    stream::is_stream,
};

/// The arguments that name a backup and its shares. A command for which a backup is optional flattens an
/// `Option` of this, and any other one requires `file`.
#[derive(Debug, Args)]
pub(crate) struct BackupInput {
    /// The backup, or `-` for standard input.
    #[arg(required = false, requires = "shares")]
    file: PathBuf,
    /// The two shares that open it, in any order. Each `-` is a share on standard input, before the backup.
    #[arg(long, num_args = 2, requires = "file", value_names = ["FIRST", "SECOND"])]
    shares: Vec<PathBuf>,
}

impl BackupInput {
    /// Returns the error for a backup that cannot be used.
    pub(crate) fn refused(&self, why: impl Display) -> CliError {
        let name = if is_stream(&self.file) {
            "the backup on standard input".to_owned()
        } else {
            format!("`{}`", self.file.display())
        };
        CliError::new(Exit::Local, format_args!("{name} is refused: {why}"))
    }

    /// Refuses a backup of another region.
    pub(crate) fn require_region(
        &self,
        backup: &Backup,
        region: &RegionId,
    ) -> Result<(), CliError> {
        let found = &backup.summary().region;
        if found == region {
            return Ok(());
        }
        Err(self.refused(format_args!(
            "it was made in the region `{found}`, and the region file here is that of `{region}`: name a \
             backup of `{region}`, or the other region file with --config"
        )))
    }

    pub(super) const fn has_shares(&self) -> bool {
        !self.shares.is_empty()
    }

    /// Reads the whole file, and checks it for damage.
    pub(super) fn check(&self) -> Result<IntactBackup, CliError> {
        let _progress = spinner("checking the backup");
        let checked = if is_stream(&self.file) {
            IntactBackup::check(&mut io::stdin().lock())
        } else {
            let file = UserFile::open(&self.file).map_err(|e| CliError::unread(&self.file, e))?;
            IntactBackup::check(&mut BufReader::new(file))
        };
        checked.map_err(|error| self.refused(with_causes(&error)))
    }

    /// Reads and authenticates the whole file. An SQLite database in it goes to `database`. Call this once,
    /// because it may use standard input up. With `later`, the result also has the erasures of those files,
    /// and of the later backups in its own folder.
    pub(crate) fn open(
        &self,
        database: &mut dyn Write,
        later: Option<&[PathBuf]>,
    ) -> Result<Backup, CliError> {
        let mut stdin = io::stdin().lock();
        let mut shares = Vec::new();
        for path in &self.shares {
            shares.push(if is_stream(path) { next_share(&mut stdin)? } else { read_share(path)? });
        }
        let [first, second] = shares.as_slice() else {
            return Err(self.refused("it needs two shares: give --shares once, with both"));
        };
        let shares = [first.as_slice(), second.as_slice()];
        let _progress = spinner("opening the backup");
        let opened = if is_stream(&self.file) {
            Backup::open(&mut stdin, shares, database)
        } else {
            let file = UserFile::open(&self.file).map_err(|e| CliError::unread(&self.file, e))?;
            Backup::open(&mut BufReader::new(file), shares, database)
        };
        let mut backup = opened.map_err(|error| self.refused(with_causes(&error)))?;
        let Some(later) = later else { return Ok(backup) };
        for path in later {
            let added = add_erasures(&mut backup, path, shares);
            added.map_err(|error| CliError::unread(path, with_causes(&error)))?;
        }
        if !is_stream(&self.file) && self.file.is_file() {
            self.add_erasures_beside(&mut backup, shares);
        }
        Ok(backup)
    }

    /// Adds the erasures of the other backups in the same folder. A file that does not open stops
    /// nothing, because the folder may have backups of other regions. The plan names the time of
    /// the newest one that was read.
    fn add_erasures_beside(&self, backup: &mut Backup, shares: [&[u8]; 2]) {
        let folder = Path::new(".").join(parent(&self.file));
        let listed = fs::read_dir(&folder).and_then(|entries| {
            entries.map(|entry| Ok(entry?.path())).collect::<io::Result<BTreeSet<PathBuf>>>()
        });
        let paths = listed.unwrap_or_else(|error| {
            warn(&format!("`{}` cannot be searched for later backups: {error}", folder.display()));
            BTreeSet::new()
        });
        let mut unread = Vec::new();
        let is_other = |path: &&PathBuf| path.file_name() != self.file.file_name();
        for path in paths.iter().filter(is_other).filter(|path| path.is_file()) {
            match add_erasures(backup, path, shares) {
                Ok(()) | Err(BackupError::Foreign | BackupError::Truncated(0)) => {}
                // Nothing shows that it is a backup.
                Err(BackupError::Read(_)) if path.extension() != self.file.extension() => {}
                Err(error) => unread.push(format!("`{}`: {}", path.display(), with_causes(&error))),
            }
        }
        if let Some(last) = unread.last() {
            let files = count_with_noun(unread.len(), "file");
            warn(&format!("no erasures are taken from {files} beside the backup, such as {last}"));
        }
    }

    /// Opens the backup like [`Self::open`], and also returns the SQLite database if the backup has
    /// one. That is not checked yet, and needs space on the file system of `directory`, where it
    /// has no name.
    pub(crate) fn open_with_database(
        &self,
        runtime: &Runtime,
        directory: &Path,
        later: Option<&[PathBuf]>,
    ) -> Result<(Backup, Option<SqliteImage>), CliError> {
        let mut image = runtime.block_on(SqliteImage::create(directory))?;
        let backup = self.open(image.file(), later)?;
        let image = backup.summary().database_bytes.is_some().then_some(image);
        Ok((backup, image))
    }
}

fn add_erasures(backup: &mut Backup, path: &Path, shares: [&[u8]; 2]) -> Result<(), BackupError> {
    let file = UserFile::open(path).map_err(BackupError::Read)?;
    backup.add_erasures_of(&mut BufReader::new(file), shares)
}

fn read_share(path: &Path) -> Result<Zeroizing<Vec<u8>>, CliError> {
    let share = private_file::read(path, 1, SHARE_BYTES_MAX);
    if matches!(share, Err(PrivateFileError::Missing { .. })) {
        let why = "it does not exist: name a share that `exequatur backup` wrote";
        return Err(CliError::unread(path, why));
    }
    Ok(share?)
}

/// Reads a share up to its closing brace, because a password manager or a shell may drop its line feed.
fn next_share(input: &mut dyn BufRead) -> Result<Zeroizing<Vec<u8>>, CliError> {
    let failed = |error: io::Error| {
        CliError::new(Exit::Local, format_args!("standard input cannot be read: {error}"))
    };
    // A buffer that grew would leave copies of the share in memory.
    let mut share = Zeroizing::new(Vec::with_capacity(SHARE_BYTES_MAX));
    let mut limited = io::Read::take(&mut *input, SHARE_BYTES_MAX as u64);
    limited.read_until(b'}', &mut share).map_err(failed)?;
    if share.len() == SHARE_BYTES_MAX {
        let fault = FileFault::TooLong { max: SHARE_BYTES_MAX };
        return Err(CliError::new(
            Exit::Local,
            format_args!("standard input has no share: {fault}"),
        ));
    }
    // In UTF-16, each character of a share has a zero byte, and that of the brace may still follow.
    let is_wide = share.contains(&0);
    if is_wide && share.len() % 2 == 1 {
        share.push(0);
    }
    let is_blank = |byte: &u8| byte.is_ascii_whitespace() || (is_wide && *byte == 0);
    while input.fill_buf().map_err(failed)?.first().is_some_and(is_blank) {
        input.consume(1);
    }
    Ok(share)
}

#[cfg(test)]
mod tests {
    use exequatur_core::user_text;

    use super::*;

    #[test]
    fn shares_on_standard_input_may_be_saved_on_windows() {
        let marked = "\u{feff}{\"a\":1}\r\n";
        let wide =
            |bytes_of: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes_of).collect();
        let shares: [Vec<u8>; 3] = [wide(u16::to_le_bytes), wide(u16::to_be_bytes), marked.into()];
        let input = [shares.concat().as_slice(), b"backup"].concat();
        let mut rest = input.as_slice();
        for _ in shares {
            assert_eq!(user_text::decode(&next_share(&mut rest).unwrap()).unwrap(), "{\"a\":1}");
        }
        assert_eq!(rest, b"backup");
        let endless = next_share(&mut BufReader::new(io::repeat(0))).unwrap_err();
        assert!(endless.to_string().contains("longer than 65536 bytes"));
    }
}
