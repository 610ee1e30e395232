//! Reads an archive straight from its bucket, for a verifier.
//!
//! A verifier asks for one file at a time, and a long log has thousands of tiles. It reads the full tiles
//! of each level and the oldest edges in order, and heads from the newest back until one has enough
//! cosignatures. So the reader fetches the following files together with the one that is wanted.

use std::{cmp::Reverse, collections::BTreeMap, path::Path};

use exequatur_archive::{EDGES, HEADS, LogPath, head_of};
use exequatur_aws::{CredentialSource, CredentialsError};
use exequatur_platform::error_chain::with_causes;
use exequatur_policy::config::Bucket;
use exequatur_providers::Egress;
use futures_util::future::join_all;

use super::destination::{Destination, DestinationError, describe_code};

/// The number of files that are fetched at once.
const READ_AHEAD: usize = 16;

type Fetched = Result<Option<Vec<u8>>, DestinationError>;

/// The files of a bucket. It writes nothing, neither there nor to a disk.
pub struct BucketReader {
    from: Destination,
    /// The paths of all files, sorted.
    paths: Vec<String>,
    /// The files that were fetched and not yet asked for: one batch for each series of one log.
    ahead: BTreeMap<String, Fetched>,
}

/// The reason why a bucket cannot be read. It says nothing about the archive in it.
#[derive(Debug, thiserror::Error)]
pub enum BucketReadError {
    /// The settings on this machine cannot be used.
    #[error("{0}")]
    Local(String),
    /// The server has refused a request, or has not answered.
    #[error("{0}")]
    Remote(String),
}

impl From<DestinationError> for BucketReadError {
    fn from(error: DestinationError) -> Self {
        match &error {
            // The usual next steps name keys of a region's file, which an auditor does not have.
            DestinationError::Refused { path, status, code } => Self::Remote(format!(
                "the server refuses access to `{path}` with status {status} and {}",
                describe_code(code.as_deref())
            )),
            DestinationError::Failed { .. }
            | DestinationError::Credentials(
                CredentialsError::Refused { .. }
                | CredentialsError::Throttled { .. }
                | CredentialsError::Unavailable { .. },
            ) => Self::Remote(with_causes(&error)),
            DestinationError::Credentials(_)
            | DestinationError::Egress(_)
            | DestinationError::NoHardLinks { .. }
            | DestinationError::NoFolder(_) => Self::Local(with_causes(&error)),
        }
    }
}

impl BucketReader {
    /// Lists the files of a bucket. It uses the proxy of the environment, and `source` in place of the
    /// credentials that `bucket` names.
    ///
    /// # Errors
    /// The settings cannot be used, or the list cannot be read to its end.
    pub async fn open(bucket: &Bucket, source: &CredentialSource) -> Result<Self, BucketReadError> {
        let directory = Path::new("");
        let ca_file = bucket.ca_file.as_ref().map(Path::new);
        let egress = Egress { directory, proxy: None, ca_file, ca_pem: None, bearer_token: None };
        let from = Destination::open_bucket(bucket, source, egress)?;
        let paths = from.list("").await?;
        Ok(Self { from, paths, ahead: BTreeMap::new() })
    }

    /// Returns the paths that the bucket had when it was opened, from the archive's root.
    #[must_use]
    pub fn paths(&self) -> &[String] {
        &self.paths
    }

    /// Returns a file, or `None` if the server says that it does not exist, for example because it has
    /// expired since it was listed. Of a file that is longer than the format permits, the end may be missing.
    ///
    /// # Errors
    /// The file cannot be read.
    pub async fn read(&mut self, path: &str) -> Result<Option<Vec<u8>>, BucketReadError> {
        if let Some(fetched) = self.ahead.remove(path) {
            return Ok(fetched?);
        }
        let Some(folder) = series(path) else { return Ok(self.from.read_beginning(path).await?) };
        let next = following(&self.paths, folder, path);
        let log_of = |path: &str| LogPath::split(path).map(|(log, _)| log);
        self.ahead.retain(|other, _| {
            next.contains(&other.as_str())
                || (!other.starts_with(folder) && log_of(other) == log_of(path))
        });
        // A tile of records is read twice if the tile of its leaves has expired.
        let lacking: Vec<&str> =
            next.into_iter().filter(|other| !self.ahead.contains_key(*other)).collect();
        let reads: Vec<_> = lacking.iter().map(|other| self.from.read_beginning(other)).collect();
        let (wanted, fetched) = tokio::join!(self.from.read_beginning(path), join_all(reads));
        self.ahead.extend(lacking.into_iter().map(str::to_owned).zip(fetched));
        Ok(wanted?)
    }
}

/// Returns the folder of the series that a file belongs to, with a final slash: the heads of a log, its
/// edges, or the full tiles of a level. Most partial tiles of an archive are outdated, and are never asked
/// for.
fn series(path: &str) -> Option<&str> {
    let (_, name) = LogPath::split(path)?;
    let rest = match name.strip_prefix("tile/") {
        Some(tile) => tile.split_once('/')?.1,
        None => name.strip_prefix(EDGES).or_else(|| name.strip_prefix(HEADS))?,
    };
    path.strip_suffix(rest).filter(|_| !rest.contains(".p/"))
}

/// Returns the files of a series that a verifier reads after `path`. `paths` must be sorted.
fn following<'a>(paths: &'a [String], folder: &str, path: &str) -> Vec<&'a str> {
    let start = paths.partition_point(|other| other.as_str() < folder);
    let members = paths.iter().skip(start).take_while(|other| other.starts_with(folder));
    let members = members.map(String::as_str);
    let mut next: Vec<&str>;
    if folder.ends_with(HEADS) {
        let place = |head: &str| head_of(head.strip_prefix(folder.strip_suffix(HEADS)?)?);
        let wanted = place(path);
        next = members.filter(|other| place(other) < wanted).collect();
        next.sort_by_cached_key(|other| Reverse(place(other)));
    } else {
        // Sizes have no leading zeros, and indexes of tiles grow by groups, so a longer name is a later one.
        let is_later = |other: &str| (other.len(), other) > (path.len(), path);
        next = members.filter(|other| is_later(other) && !other.contains(".p/")).collect();
        next.sort_by_key(|other| other.len());
    }
    next.truncate(READ_AHEAD - 1);
    next
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archives::fake_bucket::{Behaviour, FakeBucket};

    fn tile(level: &str, index: usize) -> String {
        format!("eu/0123456789abcdef/tile/{level}/{index:03}")
    }

    async fn open(server: &FakeBucket, paths: &[String]) -> BucketReader {
        server.state().files.extend(paths.iter().map(|path| (format!("a/{path}"), path.clone())));
        let source =
            CredentialSource::configured(&server.settings.credentials, server.egress().directory);
        BucketReader::open(&server.settings, &source).await.unwrap()
    }

    #[tokio::test]
    async fn full_tiles_are_fetched_ahead_and_only_once() {
        let server = FakeBucket::start(Behaviour::default());
        let full: Vec<String> =
            (0..=READ_AHEAD).flat_map(|index| [tile("0", index), tile("entries", index)]).collect();
        let partial = format!("{}.p/7", tile("0", 1));
        let mut reader = open(&server, &[full.clone(), vec![partial]].concat()).await;
        for (number, path) in full.iter().enumerate() {
            assert_eq!(reader.read(path).await.unwrap().unwrap(), path.as_bytes());
            if number == 0 {
                assert_eq!(server.requests("GET /logs/a/").len(), READ_AHEAD);
            }
        }
        assert_eq!(server.requests("GET /logs/a/").len(), full.len());
    }

    #[tokio::test]
    async fn edges_are_fetched_forwards_and_heads_backwards_by_size() {
        let server = FakeBucket::start(Behaviour::default());
        let path = |folder: &str, size: usize| format!("eu/0123456789abcdef/{folder}{size}");
        let edges: Vec<String> = (1..=2 * READ_AHEAD).map(|size| path(EDGES, size)).collect();
        let heads: Vec<String> = (1..=2 * READ_AHEAD).rev().map(|size| path(HEADS, size)).collect();
        let all = [edges, heads].concat();
        let mut reader = open(&server, &all).await;
        for (number, path) in all.iter().enumerate() {
            assert_eq!(reader.read(path).await.unwrap().unwrap(), path.as_bytes());
            let fetched = (number + 1).next_multiple_of(READ_AHEAD);
            assert_eq!(server.requests("GET /logs/a/").len(), fetched, "{path}");
        }
    }

    #[tokio::test]
    async fn a_file_that_is_too_long_is_left_to_the_verifier() {
        let server = FakeBucket::start(Behaviour::default());
        let mut reader = open(&server, &[tile("0", 0)]).await;
        let length = usize::try_from(exequatur_archive::FILE_BYTES_MAX).unwrap() + 1;
        server.state().files.insert(format!("a/{}", tile("0", 0)), "x".repeat(length));
        assert_eq!(reader.read(&tile("0", 0)).await.unwrap().unwrap().len(), length);
    }

    #[tokio::test]
    async fn an_expired_file_is_absent_and_a_refused_one_is_not() {
        let server = FakeBucket::start(Behaviour::default());
        let mut reader = open(&server, &[tile("0", 0), tile("1", 0), tile("1", 1)]).await;
        server.state().files.clear();
        assert_eq!(reader.read(&tile("0", 0)).await.unwrap(), None);
        server.state().refusal = Some((403, "<Code>InvalidObjectState</Code>".to_owned()));
        for index in [0, 1] {
            let said = reader.read(&tile("1", index)).await.unwrap_err().to_string();
            assert!(said.contains("`InvalidObjectState`"), "{said}");
        }
    }
}
