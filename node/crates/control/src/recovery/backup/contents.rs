//! What a backup has besides the secrets and an SQLite file, as JSON. A later release may add members.

use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_keystore::Secrets;
use exequatur_ledger::Revoke;
use exequatur_policy::revision::{Fingerprint, RevisionContent};
use exequatur_store::{NoteRow, OutboxKey, OutboxState, StoredRow};
use exequatur_verify::jose::{base64url, from_base64url};
use serde::{Deserialize, Serialize};

use crate::recovery::erasures::KnownErasures;

/// What a backup has. It names no secret's value and no person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BackupSummary {
    /// The region.
    pub region: RegionId,
    /// The id of the shares that open it.
    pub shares: String,
    /// The time at which it was made.
    pub made_at: UnixTime,
    /// The names of the secrets.
    pub secrets: Vec<String>,
    /// The number of the revision in force, unless no node had run yet.
    pub revision: Option<u64>,
    /// The number of earlier revisions and candidates whose files it lacks, as far as it knows of them.
    pub revisions_without_files: usize,
    /// The number of registrations of nodes of all regions, without those that were removed.
    pub nodes: usize,
    /// The number of the region's revocations that had not expired.
    pub revocations: usize,
    /// The number of erasures of the region's users whose digests it has.
    pub erasures: usize,
    /// The names of the notes, such as `agreements` and `holds`.
    pub notes: Vec<String>,
    /// The size of the SQLite database in bytes, if it has one.
    pub database_bytes: Option<u64>,
}

/// Bytes, in base64url.
#[derive(Clone, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct Bytes(pub(super) Vec<u8>);

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Contents {
    pub(super) made_at: UnixTime,
    pub(super) revision: Option<Revision>,
    pub(super) revisions_without_files: usize,
    /// The canonical text of the federation document that the machine had applied.
    pub(super) document: Option<String>,
    /// Rows of `config_object`, as the database has them.
    pub(super) objects: Vec<(Fingerprint, Bytes)>,
    pub(super) notes: Vec<SavedNote>,
    /// The id of each node with its registration, which is empty if the node was removed.
    pub(super) registrations: Vec<(u64, Bytes)>,
    /// The epoch of the ledger to whose entries the states of the revocations refer.
    pub(super) epoch: u32,
    pub(super) revocations: Vec<Revocation>,
    /// The number of each audit log with the number of its records.
    pub(super) logs: Vec<(u64, u64)>,
    pub(super) erasures: KnownErasures,
}

/// The revision in force.
#[derive(Serialize, Deserialize)]
pub(super) struct Revision {
    pub(super) number: u64,
    pub(super) content: RevisionContent,
    /// The stored texts of its header and of those before it, the newest first.
    pub(super) headers: Vec<String>,
}

/// A note without its HMAC.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedNote {
    pub(super) name: String,
    pub(super) revision: u64,
    pub(super) value: Bytes,
}

/// A row of the outbox.
#[derive(Serialize, Deserialize)]
pub(super) struct Revocation {
    receipt: [u8; 16],
    position: u32,
    /// The revocation, in the form of the ledger.
    revoke: Bytes,
    state: State,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum State {
    Pending,
    Committed(u64),
    Rejected(u64),
}

impl From<Bytes> for String {
    fn from(bytes: Bytes) -> Self {
        base64url(&bytes.0)
    }
}

impl TryFrom<String> for Bytes {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        // The registration of a removed node is empty.
        let bytes = if text.is_empty() { Some(Vec::new()) } else { from_base64url(&text) };
        bytes.map(Self).ok_or("expected base64url")
    }
}

impl SavedNote {
    pub(super) fn new(note: &NoteRow) -> Self {
        Self {
            name: String::from_utf8_lossy(&note.name).into_owned(),
            revision: note.revision,
            value: Bytes(note.value.clone()),
        }
    }

    pub(super) fn to_note(&self) -> NoteRow {
        NoteRow {
            name: self.name.clone().into_bytes(),
            revision: self.revision,
            value: self.value.0.clone(),
        }
    }
}

impl Revocation {
    pub(super) fn new(row: &StoredRow) -> Self {
        Self {
            receipt: row.key.receipt,
            position: row.key.position,
            revoke: Bytes(row.revoke.to_bytes()),
            state: match row.state {
                OutboxState::Pending => State::Pending,
                OutboxState::Committed { index } => State::Committed(index),
                OutboxState::Rejected { index } => State::Rejected(index),
            },
        }
    }

    /// Returns `None` for a kind of revocation that this release does not know.
    pub(super) fn to_row(&self) -> Option<(OutboxKey, Revoke, OutboxState)> {
        let key = OutboxKey { receipt: self.receipt, position: self.position };
        let state = match self.state {
            State::Pending => OutboxState::Pending,
            State::Committed(index) => OutboxState::Committed { index },
            State::Rejected(index) => OutboxState::Rejected { index },
        };
        Some((key, Revoke::from_bytes(&self.revoke.0)?, state))
    }
}

impl Contents {
    pub(super) fn summary(
        &self,
        region: &RegionId,
        shares: &str,
        secrets: &Secrets,
        database_bytes: Option<u64>,
    ) -> BackupSummary {
        BackupSummary {
            region: region.clone(),
            shares: shares.to_owned(),
            made_at: self.made_at,
            secrets: secret_names(secrets),
            revision: self.revision.as_ref().map(|revision| revision.number),
            revisions_without_files: self.revisions_without_files,
            nodes: self.registrations.iter().filter(|(_, document)| !document.0.is_empty()).count(),
            revocations: self.revocations.len(),
            erasures: self.erasures.to_orders(true).0.len(),
            notes: self.notes.iter().map(|note| note.name.clone()).collect(),
            database_bytes,
        }
    }
}

pub(super) fn secret_names(secrets: &Secrets) -> Vec<String> {
    secrets.iter().map(|(name, _)| name.to_owned()).collect()
}
