//! Reads an archive straight from its bucket, for a verifier.
//!
//! A verifier asks for one file at a time, and a long log has thousands of tiles. It reads the full tiles
//! of each level in order, so the reader fetches the following ones together with the one that is wanted.

use std::{collections::BTreeMap, path::Path};

use exequatur_archive::LogPath;
use exequatur_platform::error_chain::with_causes;
use exequatur_policy::config::Bucket;
use exequatur_providers::Egress;
use futures_util::future::join_all;

use crate::{
    Credentials,
    destination::{Destination, DestinationError, describe_code},
};

/// The number of tiles that are fetched at once.
const READ_AHEAD: usize = 16;

type Fetched = Result<Option<Vec<u8>>, DestinationError>;

/// The files of a bucket. It writes nothing, neither there nor to a disk.
pub struct BucketReader {
    from: Destination,
    /// The paths of all files, sorted.
    paths: Vec<String>,
    /// The files that were fetched and not yet asked for: one batch for each level of one log.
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
            DestinationError::Failed { .. } => Self::Remote(with_causes(&error)),
            DestinationError::Credentials(_)
            | DestinationError::Egress(_)
            | DestinationError::NoFolder(_) => Self::Local(with_causes(&error)),
        }
    }
}

impl BucketReader {
    /// Lists the files of a bucket. It uses the proxy of the environment, and not `credentials_file`.
    ///
    /// # Errors
    /// The settings cannot be used, or the list cannot be read to its end.
    pub async fn open(bucket: &Bucket, credentials: Credentials) -> Result<Self, BucketReadError> {
        let directory = Path::new("");
        let egress =
            Egress { directory, proxy: None, ca_file: None, ca_pem: None, bearer_token: None };
        let from = Destination::open_bucket(bucket, credentials, egress)?;
        let paths = from.list("").await?;
        Ok(Self { from, paths, ahead: BTreeMap::new() })
    }

    /// Returns the paths that the bucket had when it was opened, from the archive's root.
    #[must_use]
    pub fn paths(&self) -> &[String] {
        &self.paths
    }

    /// Returns a file, or `None` if the server says that it does not exist, for example because it has
    /// expired since it was listed.
    ///
    /// # Errors
    /// The file cannot be read.
    pub async fn read(&mut self, path: &str) -> Result<Option<Vec<u8>>, BucketReadError> {
        if let Some(fetched) = self.ahead.remove(path) {
            return Ok(fetched?);
        }
        let Some((log, level)) = series(path) else { return Ok(self.from.read(path).await?) };
        self.ahead.retain(|other, _| {
            series(other)
                .is_some_and(|(other_log, other_level)| other_log == log && other_level != level)
        });
        let folder = format!("{log}/tile/{level}/");
        let start = self.paths.partition_point(|other| other.as_str() <= path);
        let later = self.paths.iter().skip(start).take_while(|other| other.starts_with(&folder));
        let later: Vec<&String> =
            later.filter(|other| series(other).is_some()).take(READ_AHEAD - 1).collect();
        let reads: Vec<_> = later.iter().map(|other| self.from.read(other)).collect();
        let (wanted, fetched) = tokio::join!(self.from.read(path), join_all(reads));
        self.ahead.extend(later.into_iter().cloned().zip(fetched));
        Ok(wanted?)
    }
}

/// Returns the log and the level of a full tile. Most partial tiles of an archive are outdated, and are
/// never asked for.
fn series(path: &str) -> Option<(LogPath, &str)> {
    let (log, name) = LogPath::split(path)?;
    let (level, index) = name.strip_prefix("tile/")?.split_once('/')?;
    (!index.contains(".p/")).then_some((log, level))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_bucket::{Behaviour, FakeBucket, SECRET};

    fn tile(level: &str, index: usize) -> String {
        format!("eu/0123456789abcdef/tile/{level}/{index:03}")
    }

    async fn open(server: &FakeBucket, paths: &[String]) -> BucketReader {
        server.state().files.extend(paths.iter().map(|path| (format!("a/{path}"), path.clone())));
        let credentials =
            Credentials { key_id: "id".to_owned(), secret: SECRET.to_owned(), token: None };
        BucketReader::open(&server.settings, credentials).await.unwrap()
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
