//! The history of the public keys that verify audit logs, of all regions.
//!
//! An archive is kept for years, but the ledger forgets a replaced key, drops the keys of a removed
//! region, and can be founded again. So each region copies what its ledger shows into a note of its
//! database, and removes nothing from that note. The note has an HMAC under the region's secrets, so a
//! writer of the database cannot add a key. The secrets outlive a key store and an identity key, and so
//! does the note. Each machine has a copy of it, as of the other notes that must not go back.

mod history;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use exequatur_consensus::consensus::Consensus;
use exequatur_core::region::{RegionId, RegionNumber};
use exequatur_issuance::revoked_keys::RevokedKeysNote;
use exequatur_ledger::{KeyThumbprint, Ledger};
use exequatur_platform::{clock::within, error_chain::with_causes};
use exequatur_store::{Note, NoteCell, NoteChange, NoteKind, RowKey, Store, StoreError};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

pub use self::history::{AuditKeyOwner, KeyHistory};
use crate::archives::KeySource;

/// The interval at which the ledger is polled for new keys.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The time after which the note is read again although the ledger shows nothing new. A machine that
/// returns from before a recovery can replace the note by its own copy, which lacks newer keys.
const COMPARE_EVERY: Duration = Duration::from_secs(60);
/// The time limit for the database.
const DATABASE_MAX: Duration = Duration::from_secs(10);

/// The reason why the history cannot be read or saved.
#[derive(Debug, thiserror::Error)]
pub enum KeyHistoryError {
    /// The row lacks the HMAC of this region.
    #[error(
        "the row `evidence keys` of the table `region_note` is not authentic: find out who has written \
         to the database. A running node of the region replaces the row by its own copy"
    )]
    Forged,
    /// The row is authentic, but has another form.
    #[error(
        "this release cannot read the note `evidence keys`: use the release that has written it"
    )]
    Format(#[from] serde_json::Error),
    /// The database has failed.
    #[error(transparent)]
    Store(StoreError),
}

impl From<StoreError> for KeyHistoryError {
    fn from(error: StoreError) -> Self {
        if error == KeyHistory::KIND.forgery_error() { Self::Forged } else { Self::Store(error) }
    }
}

impl Note for KeyHistory {
    const KIND: NoteKind = NoteKind::EvidenceKeys;
    type Error = KeyHistoryError;

    fn encode(&self) -> Result<Vec<u8>, KeyHistoryError> {
        Ok(serde_json::to_vec(self)?)
    }

    fn decode(bytes: &[u8]) -> Result<Self, KeyHistoryError> {
        Ok(serde_json::from_slice(bytes)?)
    }
}

/// Reads the history from a database as [`exequatur_store::open`] returns it, and changes nothing.
/// `key` is [`row_key`](exequatur_issuance::secrets::row_key) of the region's secrets. The history is
/// empty if no node has saved one.
///
/// # Errors
/// The database fails, or its history is not authentic.
pub async fn read(database: &dyn Store, key: &RowKey) -> Result<KeyHistory, KeyHistoryError> {
    HistoryNote { store: database, key: Some(key) }.read().await
}

/// Returns what [`KeyHistoryKeeper::current`] would, for a stopped node of `region`. `in_ledger` is
/// [`KeyHistory::of_ledger`] of the ledger in its directory. `database` and `key` are as for [`read`].
///
/// # Errors
/// As for [`read`].
pub async fn read_stopped(
    database: &dyn Store,
    key: &RowKey,
    region: &RegionId,
    in_ledger: &KeyHistory,
) -> Result<KeyHistory, KeyHistoryError> {
    let mut history = read(database, key).await?;
    history.add(in_ledger);
    add_earlier_logs(&mut history, database, region).await?;
    Ok(history)
}

/// Adds `history` to the history in a database, and writes nothing if the database has all of it. A
/// revoked key stays revoked, whichever side says so. A row that is not authentic is replaced.
/// `database` and `key` are as for [`read`], but the database must be open for writing.
///
/// Verifiers will trust these keys, so `history` must come from an authenticated source.
///
/// # Errors
/// The database fails, or a later release has written its history in another form.
pub async fn merge(
    database: &dyn Store,
    key: &RowKey,
    history: &KeyHistory,
) -> Result<(), KeyHistoryError> {
    HistoryNote { store: database, key: Some(key) }.merge(history).await.map(drop)
}

/// The note with the history.
struct HistoryNote<'a> {
    store: &'a dyn Store,
    /// `None` for the store of a running node, which authenticates notes itself.
    key: Option<&'a RowKey>,
}

impl HistoryNote<'_> {
    fn cell<N: Note>(&self) -> NoteCell<'_, N> {
        let cell = N::of_region(self.store);
        match self.key {
            Some(key) => cell.with_key(key),
            None => cell,
        }
    }

    /// Returns the region's own revoked keys. It notes such a revocation at once, and its ledger may be lost
    /// before the next look at it.
    async fn revoked(&self) -> Result<BTreeSet<KeyThumbprint>, StoreError> {
        match self.cell::<RevokedKeysNote>().get().await {
            // A writer of the database must revoke no key.
            Err(error) if error == RevokedKeysNote::KIND.forgery_error() => Ok(BTreeSet::new()),
            note => Ok(note?.unwrap_or_default().value.0.into_iter().collect()),
        }
    }

    async fn read(&self) -> Result<KeyHistory, KeyHistoryError> {
        let mut history = self.cell::<KeyHistory>().get().await?.unwrap_or_default().value;
        history.revoke(&self.revoked().await?);
        Ok(history)
    }

    /// Merges `more` into the note, and returns the whole history.
    async fn merge(&self, more: &KeyHistory) -> Result<KeyHistory, KeyHistoryError> {
        let cell = self.cell::<KeyHistory>();
        // The revision of a forged row must not outrank the copies of the machines.
        cell.delete_if_forged().await?;
        let revoked = self.revoked().await?;
        cell.update(|found| {
            let mut note = found.unwrap_or_default();
            note.value.revoke(&revoked);
            let mut history = note.value.clone();
            history.add(more);
            if history == note.value {
                return NoteChange::Keep(history);
            }
            note.value.clone_from(&history);
            NoteChange::Save(note.advance(), history)
        })
        .await
    }
}

/// Adds the region's logs of earlier ledgers that the history lacks, as after a loss of its
/// note. The checkpoint of such a log names its origin. Anyone who writes to the database can put a
/// checkpoint there, so it counts only with the signature of a key that the region is known to have.
async fn add_earlier_logs(
    history: &mut KeyHistory,
    store: &dyn Store,
    region: &RegionId,
) -> Result<(), StoreError> {
    // A malformed row must not withhold the keys with which the other rows are checked.
    for found in store.found_logs().await? {
        if history.has_log(region.as_str(), found.log) {
            continue;
        }
        match store.final_head(found.log, None).await {
            Ok(Some(head)) => history.add_signed_log(region.as_str(), &head.note),
            Ok(None) | Err(StoreError::Damaged { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Keeps the history of a running node's region.
#[derive(Clone)]
pub struct KeyHistoryKeeper {
    /// The node's region.
    pub region: RegionId,
    /// Raft, whose ledger has the present keys and logs.
    pub consensus: Arc<Consensus>,
    /// Returns the names of the regions, from the federation documents that the node has now.
    pub region_names: Arc<dyn Fn() -> BTreeMap<RegionNumber, String> + Send + Sync>,
    /// The node's [`AuthenticatedStore`](exequatur_store::AuthenticatedStore).
    pub store: Arc<dyn Store>,
}

impl KeyHistoryKeeper {
    /// Returns the history together with what has not been saved yet.
    ///
    /// # Errors
    /// The history cannot be read. The ledger alone would give a list that only seems complete.
    pub async fn current(&self) -> Result<KeyHistory, KeyHistoryError> {
        let mut history = self.note().read().await?;
        history.add(&self.in_ledger());
        add_earlier_logs(&mut history, self.store.as_ref(), &self.region).await?;
        Ok(history)
    }

    /// Returns the source of the keys that archives carry.
    pub fn into_key_source(self) -> KeySource {
        Box::new(move || {
            let keeper = self.clone();
            Box::pin(async move {
                let history = keeper.current().await.map_err(|error| with_causes(&error))?;
                // A node that has not received the ledger yet has no log to archive.
                let id = keeper.consensus.ledger().id();
                Ok(id.map(|id| history.key_list(&id.cluster, &[])).unwrap_or_default())
            })
        })
    }

    /// Saves each key and log that the ledger shows. This method never returns.
    pub async fn run(self) -> Infallible {
        let (dated, new_logs) = watch::channel(KeyHistory::default());
        tokio::select! {
            biased;
            never = self.date_new_logs(&dated) => never,
            never = Box::pin(self.keep(new_logs)) => never,
        }
    }

    /// Notes the last time at which the ledger lacked each new log. It follows every change, and does not wait
    /// for the database, because a new node anchors its own log right after it has joined.
    async fn date_new_logs(&self, dated: &watch::Sender<KeyHistory>) -> Infallible {
        let mut applied = self.consensus.shared().applied();
        let mut before = self.consensus.ledger();
        while applied.changed().await.is_ok() {
            let ledger = self.consensus.ledger();
            if ledger.logs().any(|(log, _)| before.log(log).is_none()) {
                let found = self.history_of(&ledger, Some(&before));
                dated.send_if_modified(|history| history.add(&found));
            }
            before = ledger;
        }
        std::future::pending().await
    }

    async fn keep(&self, mut new_logs: watch::Receiver<KeyHistory>) -> Infallible {
        // What the ledger drops during an outage of the database waits here.
        let mut seen = KeyHistory::default();
        let mut saved_at: Option<Instant> = None;
        let mut has_failed = false;
        loop {
            let mut is_new = seen.add(&self.in_ledger());
            is_new |= seen.add(&new_logs.borrow_and_update());
            if is_new || has_failed || saved_at.is_none_or(|at| at.elapsed() >= COMPARE_EVERY) {
                let late = StoreError::Unavailable { code: "no answer in time".to_owned() };
                let saved = within(DATABASE_MAX, self.save(&mut seen)).await;
                let saved = saved.unwrap_or(Err(KeyHistoryError::Store(late)));
                if let Err(error) = &saved
                    && !has_failed
                {
                    tracing::warn!(
                        error = with_causes(error),
                        "cannot save the public keys of the audit logs: the node tries again"
                    );
                }
                has_failed = saved.is_err();
                saved_at = Some(Instant::now());
            }
            tokio::select! {
                biased;
                Ok(()) = new_logs.changed() => {}
                () = sleep(LOOK_EVERY) => {}
            }
        }
    }

    async fn save(&self, seen: &mut KeyHistory) -> Result<(), KeyHistoryError> {
        // The ledger's part is saved first, so that a damaged log cannot hold it back.
        *seen = self.note().merge(seen).await?;
        let mut all = seen.clone();
        add_earlier_logs(&mut all, self.store.as_ref(), &self.region).await?;
        if all != *seen {
            *seen = self.note().merge(&all).await?;
        }
        Ok(())
    }

    fn note(&self) -> HistoryNote<'_> {
        HistoryNote { store: self.store.as_ref(), key: None }
    }

    fn in_ledger(&self) -> KeyHistory {
        self.history_of(&self.consensus.ledger(), None)
    }

    fn history_of(&self, ledger: &Ledger, before: Option<&Ledger>) -> KeyHistory {
        KeyHistory::of_ledger(ledger, before, &(self.region_names)())
    }
}
