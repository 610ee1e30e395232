//! Restores the rows of a backup that a database lacks.
//!
//! Every step compares first, and none replaces something newer. So the database may be empty, older or newer
//! than the backup, and a repetition finishes what was interrupted. Objects come before the notes that name
//! them.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::time::UnixTime;
use exequatur_evidence::key_history::{self, KeyHistory};
use exequatur_issuance::{revoked_keys::RevokedKeysNote, secrets::row_key};
use exequatur_ledger::membership::Registration;
use exequatur_store::{
    AppendItem, ClaimStage, Lease, LogClaim, Note as _, NoteKind, NoteQuery, NoteRow, OUTBOX_PAGE,
    OutboxKey, OutboxRow, OutboxState, Restoration, RowKey, RowMac, Store, StoreError,
};

use super::{Backup, BackupError, contents::Revocation, draft::read_outbox};

/// The changes that restoring a backup has made to the database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restored {
    /// The names of the notes that were missing, older or not authentic. The keys of audit logs are
    /// always added to those of the database, and are not named.
    pub notes: Vec<String>,
    /// The number of registrations that were missing or older.
    pub registrations: usize,
    /// The number of revocations that were missing.
    pub revocations: usize,
}

impl Backup {
    /// Restores everything except the secrets, an SQLite file, the erasures and the note `head`. No node
    /// may run, and `store` must be the database of the backup's region, open for writing with any log. That log gets no
    /// record. Revocations that have expired at `now` are left out.
    ///
    /// # Errors
    /// The database fails, or another process writes to it. Call this again then.
    pub async fn restore(&self, store: &dyn Store, now: UnixTime) -> Result<Restored, BackupError> {
        let rows = row_key(self.secrets())?;
        // The digest of an object determines its content, so this can only repair one.
        for (digest, sealed) in &self.contents.objects {
            store.keep_object(digest.0, sealed.0.clone()).await?;
        }
        if let Some(document) = self.document() {
            store
                .keep_object(document.policy().digest.0, document.canonical().into_bytes())
                .await?;
        }
        Ok(Restored {
            notes: self.restore_notes(store, &rows).await?,
            revocations: self.restore_revocations(store, &rows, now).await?,
            registrations: self.restore_registrations(store).await?,
        })
    }

    async fn restore_notes(
        &self,
        store: &dyn Store,
        rows: &RowKey,
    ) -> Result<Vec<String>, BackupError> {
        let stored = store.notes(NoteQuery::All).await?;
        let mut restored = Vec::new();
        for saved in &self.contents.notes {
            // The key history is merged and never replaced, because each side may have keys that
            // the other lacks, and archives need all of them.
            if saved.name.as_bytes() == NoteKind::EvidenceKeys.name() {
                let history = KeyHistory::decode(&saved.value.0)
                    .map_err(|_| BackupError::OtherRelease("its history of keys"))?;
                key_history::merge(store, rows, &history).await?;
                continue;
            }
            let row = stored.iter().find(|row| row.name == saved.name.as_bytes());
            // A row with a wrong HMAC counts as absent, so that a forged high revision cannot keep
            // the backup's note out.
            let present = row.and_then(|row| rows.open_note(row));
            let Some(note) = merged(saved.to_note(), present)? else { continue };
            let before = row.map_or(0, |row| row.revision);
            if !store.replace_note(rows.seal_note(note), before).await? {
                return Err(BackupError::Changed(saved.name.clone()));
            }
            restored.push(saved.name.clone());
        }
        Ok(restored)
    }

    async fn restore_registrations(&self, store: &dyn Store) -> Result<usize, StoreError> {
        let stored = store.registrations().await?;
        let mut restored = 0;
        for saved in self.registrations() {
            let present = stored.iter().find(|present| present.node == saved.node);
            if present.is_none_or(|present| is_later(&saved.document, &present.document)) {
                store.register(saved).await?;
                restored += 1;
            }
        }
        Ok(restored)
    }

    async fn restore_revocations(
        &self,
        store: &dyn Store,
        rows: &RowKey,
        now: UnixTime,
    ) -> Result<usize, StoreError> {
        // No entry is beyond this index, so only the epoch changes. Without it, the first node would send
        // revocations again that the ledger has, and a cut-off would end later tokens.
        let epoch = store.reopen_outbox(self.contents.epoch, u64::MAX).await?;
        let present: BTreeMap<OutboxKey, OutboxState> =
            read_outbox(store, now).await?.iter().map(|row| (row.key, row.state)).collect();
        let mut missing = Vec::new();
        let mut decided = Vec::new();
        for (key, revoke, state) in self.contents.revocations.iter().filter_map(Revocation::to_row)
        {
            if revoke.expires_at < now {
                continue;
            }
            let known = present.get(&key).copied();
            if known.is_none() {
                // Rows are leased in the order of their leases, and the lift of a block must follow it.
                let created_at = key.requested_at();
                let row =
                    OutboxRow::new(key, revoke, created_at, Lease { holder: 0, until: created_at });
                missing.push(OutboxRow { mac: rows.outbox_mac(key, &revoke), ..row });
            }
            // A later epoch may lack the entry that has decided a row, so the row stays pending there.
            let is_open = known.is_none_or(|known| known == OutboxState::Pending);
            if is_open && state != OutboxState::Pending && epoch == self.contents.epoch {
                decided.push((key, state));
            }
        }
        if !missing.is_empty() {
            // A claim at this stage leaves what the row of the log says about lost records.
            let claim = LogClaim {
                log: store.log(),
                predecessor: None,
                mac: RowMac::default(),
                server: store.log_state().await?.server,
                stage: ClaimStage::Repairing,
            };
            let base = store.claim_log(claim).await?;
            for page in missing.chunks(OUTBOX_PAGE as usize) {
                let items = vec![AppendItem { outbox: page.to_vec(), ..AppendItem::default() }];
                let unused = BTreeSet::new();
                store.restore(Restoration { base: base.clone(), items, unused }).await?;
            }
        }
        for page in decided.chunks(OUTBOX_PAGE as usize) {
            store.settle_outbox(page.to_vec()).await?;
        }
        Ok(missing.len())
    }
}

/// Returns the note to write, given the backup's note and the database's authentic note. Returns
/// `None` if the database's note stays.
fn merged(saved: NoteRow, present: Option<NoteRow>) -> Result<Option<NoteRow>, StoreError> {
    let Some(present) = present else { return Ok(Some(saved)) };
    if saved.name != NoteKind::RevokedKeys.name() {
        return Ok((saved.revision > present.revision).then_some(saved));
    }
    // A database that was restored from an older dump may have revoked other keys since.
    let mut keys = RevokedKeysNote::decode(&present.value)?;
    let RevokedKeysNote(mut lacking) = RevokedKeysNote::decode(&saved.value)?;
    lacking.retain(|key| !keys.0.contains(key));
    if lacking.is_empty() {
        return Ok(None);
    }
    keys.0.extend(lacking);
    let revision = present.revision.max(saved.revision).saturating_add(1);
    Ok(Some(NoteRow { revision, value: keys.encode()?, ..present }))
}

/// Returns whether one registration of a node is later than another. A removal, which is empty, is final.
fn is_later(saved: &[u8], present: &[u8]) -> bool {
    let time =
        |document: &[u8]| Registration::open(document).ok().map(|read| read.node.registered_at);
    !present.is_empty() && (saved.is_empty() || time(saved) > time(present))
}
