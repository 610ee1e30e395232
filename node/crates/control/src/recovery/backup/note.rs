//! The note `backup`: the key with which any machine of the region makes a backup, and what the last one has.

use exequatur_core::time::UnixTime;
use exequatur_exchange::seal::{ReaderKey, Versions};
use exequatur_keystore::Secrets;
use exequatur_platform::entropy::{Entropy, draw};
use exequatur_store::{Note, NoteKind, Store, StoreError, Versioned};
use exequatur_verify::jose::sha256;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::{
    BackupError,
    contents::{Bytes, secret_names},
    envelope::WriterKey,
};
use crate::recovery::{RecoveryNote, RecoveryNoteError};

/// The age in seconds from which the last backup is too old: a daily one has failed twice.
pub const BACKUP_AGE_MAX: u64 = 2 * 24 * 3_600;

/// The region's last complete backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastBackup {
    /// The time at which it was made, by the clock of the machine that made it.
    pub made_at: UnixTime,
    /// The names of the region's secrets that it lacks.
    pub lacking_secrets: Vec<String>,
    /// True if its shares have opened the backup of the region's last recovery. They were together on one
    /// machine then, and operators may have replaced them after that backup.
    pub has_used_shares: bool,
}

/// The key for the region's backups, and the time and the secrets of the last one.
#[derive(Serialize, Deserialize)]
pub struct BackupNote {
    /// The id of the shares.
    shares: String,
    public: Bytes,
    /// The writer's secret, encrypted as revisions are. A reader of the database must not get it.
    writer: Bytes,
    made_at: UnixTime,
    secrets: Vec<String>,
}

/// Returns the id under which the writer's secret is encrypted, which binds it to its public key.
fn writer_id(public: &[u8]) -> [u8; 32] {
    sha256(&[BackupNote::KIND.name(), public].concat())
}

impl Note for BackupNote {
    const KIND: NoteKind = NoteKind::Backup;
    type Error = StoreError;

    fn encode(&self) -> Result<Vec<u8>, StoreError> {
        serde_json::to_vec(self).map_err(|_| Self::KIND.format_error())
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        serde_json::from_slice(bytes).map_err(|_| Self::KIND.format_error())
    }
}

impl BackupNote {
    pub(super) fn new(
        key: &WriterKey,
        made_at: UnixTime,
        secrets: &Secrets,
        seal: &Versions<ReaderKey>,
        entropy: &dyn Entropy,
    ) -> Result<Self, BackupError> {
        let writer =
            seal.seal_stored(&writer_id(&key.public), draw(entropy)?, key.secret.as_slice());
        Ok(Self {
            shares: key.shares.clone(),
            public: Bytes(key.public.clone()),
            writer: Bytes(writer.map_err(|_| BackupError::Cryptography)?),
            made_at,
            secrets: secret_names(secrets),
        })
    }

    pub(super) fn key(self, seal: &Versions<ReaderKey>) -> Option<WriterKey> {
        let secret = seal.open_stored(&writer_id(&self.public.0), &self.writer.0).ok()?;
        let secret = Zeroizing::new(<[u8; 32]>::try_from(secret.as_slice()).ok()?);
        Some(WriterKey { shares: self.shares, public: self.public.0, secret })
    }
}

impl LastBackup {
    /// Reads the note for a node, which has these secrets. Unlike elsewhere in this module, `store` is the
    /// node's authenticated one. Returns `None` if the region has made no backup.
    ///
    /// # Errors
    /// The database does not answer, or this release cannot read the note.
    pub async fn read(store: &dyn Store, secrets: &Secrets) -> Result<Option<Self>, StoreError> {
        let Some(Versioned { value: note, .. }) = BackupNote::of_region(store).get().await? else {
            return Ok(None);
        };
        // A node gets a new secret only with its next start, so the database names those made since.
        let newest = store.sealed_secrets().await?;
        let later =
            newest.map(|newest| secrets.compare(&newest.sealed).missing).unwrap_or_default();
        let mut lacking_secrets = [secret_names(secrets), later].concat();
        lacking_secrets.retain(|name| !note.secrets.contains(name));
        let used = match RecoveryNote::of_region(store).get().await {
            Ok(recovered) => recovered.and_then(|recovered| recovered.value.recovery.backup),
            // The health check `recovery` reports a note that cannot be read.
            Err(RecoveryNoteError::Format(_)) => None,
            Err(RecoveryNoteError::Store(error)) => return Err(error),
        };
        let has_used_shares = used.is_some_and(|used| used.id == note.shares);
        Ok(Some(Self { made_at: note.made_at, lacking_secrets, has_used_shares }))
    }

    /// Returns why the region needs another backup, if it does.
    #[must_use]
    pub fn fault(&self, now: UnixTime) -> Option<String> {
        let cause = if !self.lacking_secrets.is_empty() {
            format!("lacks {}, which a rotation has made since", self.lacking_secrets.join(", "))
        } else if now.since(self.made_at) > BACKUP_AGE_MAX {
            format!("is more than {} days old", BACKUP_AGE_MAX / 86_400)
        } else if self.has_used_shares {
            "opens with the shares that the recovery has used".to_owned()
        } else {
            return None;
        };
        let shares = if self.has_used_shares { " --shares FIRST SECOND" } else { "" };
        Some(format!("the last backup {cause}: run `exequatur backup FILE{shares}`"))
    }
}
