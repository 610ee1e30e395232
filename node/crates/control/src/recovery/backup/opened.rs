//! Opens a backup.

use std::{
    collections::BTreeMap,
    io::{BufRead, Write},
};

use exequatur_core::time::UnixTime;
use exequatur_keystore::{Secret32, Secrets, recovery::SharedKey};
use exequatur_policy::{federation::FederationDocument, revision::RevisionContent};
use exequatur_store::StoredRegistration;

use super::{
    BackupError, BackupSummary,
    contents::Contents,
    envelope::{ChunkReader, Part},
};
use crate::recovery::erasures::KnownErasures;

/// A backup whose whole file was authenticated.
pub struct Backup {
    summary: BackupSummary,
    secrets: Secrets,
    document: Option<FederationDocument>,
    pub(super) contents: Contents,
    /// The time of the newest backup whose erasures it has.
    erasures_until: UnixTime,
}

impl Backup {
    /// Reads a file to its end. This blocks. The bytes of an SQLite database go to `database`: discard them
    /// if this fails. The caller compares the region in the [summary](Self::summary) with its own.
    ///
    /// # Errors
    /// The shares are not the two of this file, or it is damaged, incomplete, forged, of another
    /// release or no backup.
    pub fn open(
        input: &mut dyn BufRead,
        shares: [&[u8]; 2],
        database: &mut dyn Write,
    ) -> Result<Self, BackupError> {
        let shared = SharedKey::combine(shares)?;
        let mut chunks = ChunkReader::begin(input, &shared)?;
        let mut secrets = Secrets::default();
        let mut json = Vec::new();
        let mut database_bytes = None;
        loop {
            match chunks.read_chunk()? {
                (Part::Secret, bytes) => {
                    let (secret, name) =
                        bytes.split_first_chunk().ok_or(BackupError::OtherRelease("a secret"))?;
                    secrets.add(&String::from_utf8_lossy(name), Secret32::from_bytes(*secret));
                }
                (Part::Contents, bytes) => json.extend_from_slice(bytes),
                (Part::Database, bytes) => {
                    database.write_all(bytes).map_err(BackupError::Sqlite)?;
                    *database_bytes.get_or_insert(0_u64) += bytes.len() as u64;
                }
                (Part::End, _) => break,
            }
        }
        let contents =
            serde_json::from_slice(&json).map_err(|_| BackupError::OtherRelease("its content"))?;
        Self::new(&shared, secrets, contents, database_bytes)
    }

    fn new(
        shared: &SharedKey,
        secrets: Secrets,
        contents: Contents,
        database_bytes: Option<u64>,
    ) -> Result<Self, BackupError> {
        let document = contents.document.as_deref().map(FederationDocument::parse).transpose();
        let document =
            document.map_err(|_| BackupError::OtherRelease("its federation document"))?;
        if contents.revocations.iter().any(|revocation| revocation.to_row().is_none()) {
            return Err(BackupError::OtherRelease("a revocation in it"));
        }
        let summary = contents.summary(&shared.region, &shared.id, &secrets, database_bytes);
        Ok(Self { erasures_until: summary.made_at, summary, secrets, document, contents })
    }

    /// Adds the erasures of another backup with the same shares, if that is not older. This blocks, and reads
    /// no SQLite database in the file: each chunk before it is authenticated by itself.
    ///
    /// # Errors
    /// The shares are not the two of that file, or it is damaged, forged or no backup.
    pub fn add_erasures_of(
        &mut self,
        input: &mut dyn BufRead,
        shares: [&[u8]; 2],
    ) -> Result<(), BackupError> {
        let mut chunks = ChunkReader::begin(input, &SharedKey::combine(shares)?)?;
        let mut json = Vec::new();
        loop {
            match chunks.read_chunk()? {
                (Part::Secret, _) => {}
                (Part::Contents, bytes) => json.extend_from_slice(bytes),
                (Part::Database | Part::End, _) => break,
            }
        }
        let other: Contents =
            serde_json::from_slice(&json).map_err(|_| BackupError::OtherRelease("its content"))?;
        if other.made_at >= self.summary.made_at {
            self.contents.erasures.add(other.erasures);
            self.erasures_until = self.erasures_until.max(other.made_at);
        }
        Ok(())
    }

    /// Returns its erasures with those that were added.
    pub(in crate::recovery) const fn erasures(&self) -> &KnownErasures {
        &self.contents.erasures
    }

    /// Returns the time of the newest backup whose erasures it has.
    pub(in crate::recovery) const fn erasures_until(&self) -> UnixTime {
        self.erasures_until
    }

    /// Returns what the backup has.
    #[must_use]
    pub const fn summary(&self) -> &BackupSummary {
        &self.summary
    }

    /// Returns the region's secrets.
    #[must_use]
    pub const fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// Returns the federation document that the machine had applied.
    #[must_use]
    pub const fn document(&self) -> Option<&FederationDocument> {
        self.document.as_ref()
    }

    /// Returns the registrations of the nodes of all regions, as the database had them. Their signatures are
    /// not verified, and that of a removed node is empty.
    #[must_use]
    pub fn registrations(&self) -> Vec<StoredRegistration> {
        let all = self.contents.registrations.iter();
        all.map(|(node, document)| StoredRegistration { node: *node, document: document.0.clone() })
            .collect()
    }

    /// Returns the number of records that each audit log had, by the number of the log.
    #[must_use]
    pub fn log_sizes(&self) -> BTreeMap<u64, u64> {
        self.contents.logs.iter().copied().collect()
    }

    /// Returns the files of the revision that was in force.
    #[must_use]
    pub fn revision_content(&self) -> Option<&RevisionContent> {
        self.contents.revision.as_ref().map(|revision| &revision.content)
    }

    /// Returns the stored texts of that revision's header and of those before it, the newest first.
    #[must_use]
    pub fn revision_headers(&self) -> &[String] {
        self.contents
            .revision
            .as_ref()
            .map(|revision| revision.headers.as_slice())
            .unwrap_or_default()
    }
}
