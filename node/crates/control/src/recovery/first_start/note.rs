//! The note by which `recover` tells the region's nodes what remains to do.
//!
//! The note is authenticated, and each node keeps a copy of its latest revision, which it writes back
//! in place of an older one. If an old note reaches a node without a copy, the region ends its tokens
//! once more. It removes no other nodes, because the note names each of them.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::time::UnixTime;
use exequatur_exchange::revocation::TOKENS_CUTOFF_LIFETIME;
use exequatur_ledger::{
    LedgerPosition,
    membership::{ClusterId, NodeId},
};
use exequatur_store::{
    AuthenticatedStore, Note, NoteChange, NoteKind, Store, StoreError, StoredRegistration,
    Versioned,
};
use serde::{Deserialize, Serialize};

/// The number of revisions that a note may have for each second until the next recovery.
const REVISIONS_PER_SECOND: u64 = 1_000;
/// The maximum number of characters of a revision's changes in the audit record of a recovery. No
/// node serves before that record is saved, so it must not be too large.
const CHANGES_CHARS_MAX: usize = 2_000;

/// A recovery that an operator has confirmed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The operator as audit records name one, such as `login:alice`.
    pub operator: String,
    /// A time at which no node of the region ran any longer, and after which only nodes write to its
    /// audit logs.
    pub at: UnixTime,
    /// What was lost.
    pub lost: BTreeSet<LostPart>,
    /// The backup, if one was used.
    pub backup: Option<UsedBackup>,
    /// The revision in force after the recovery, if the region has one.
    pub revision: Option<RecoveredRevision>,
    /// The region's nodes that never run again.
    pub lost_nodes: BTreeSet<NodeId>,
    /// The number of lost machines, if another region has reported the members. An old backup also names
    /// nodes that were replaced long ago, so `lost_nodes` does not show it.
    #[serde(default)]
    pub lost_machines: Option<usize>,
    /// True if the database may lack tokens, revocations or used single-use values, so that all earlier
    /// tokens of the region must end.
    pub ends_tokens: bool,
    /// What remained for operators, so that a repeated command names it again.
    #[serde(default)]
    pub next: Vec<String>,
    /// The number of records that each audit log had in the backup, by the number of the log. If the ledger
    /// is lost, nothing else shows that the database lacks records.
    #[serde(default)]
    pub log_sizes: BTreeMap<u64, u64>,
}

/// A part of a region that can be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LostPart {
    /// Machines, or their directories.
    Machines,
    /// The database, or its latest commits.
    Database,
    /// The key store.
    KeyStore,
    /// The ledger, or its quorum.
    Ledger,
}

/// The backup from which a region was recovered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedBackup {
    /// Its id, as commands show it.
    pub id: String,
    /// The time at which it was made.
    pub made_at: UnixTime,
}

/// The revision with which a region continues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveredRevision {
    /// Its number.
    pub number: u64,
    /// The place where it was found.
    pub origin: RevisionOrigin,
    /// The differences from the revision before it, if it was made from files.
    #[serde(default)]
    pub changes: Vec<String>,
}

/// A place where `recover` finds a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RevisionOrigin {
    /// The region's database.
    Database,
    /// The backup.
    Backup,
    /// The stand-in with this name.
    StandIn(String),
    /// The copy in the machine's state directory.
    StateCopy,
    /// The files of the machine.
    Files,
}

/// A recovery, and the stage that the nodes have reached in finishing it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryNote {
    /// The recovery.
    pub recovery: Recovery,
    /// The status lists that the database had. Their tokens may be missing in it, so each list ends as a
    /// whole.
    pub(super) lists: BTreeSet<u64>,
    pub(super) stage: Stage,
    /// The revision of the note in the database.
    #[serde(skip)]
    pub(super) revision: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// No node has begun.
    Left,
    /// This node records the recovery and ends the tokens.
    Claimed(NodeId),
    /// The recovery is recorded, and the tokens have ended if they must.
    InForce(Option<Cutoff>),
    /// The lost nodes are removed, too.
    Finished(Option<Cutoff>),
}

/// The ledger entry that has ended the region's tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cutoff {
    pub(super) cluster: ClusterId,
    pub(super) position: LedgerPosition,
}

/// The reason why the note of a recovery cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryNoteError {
    /// The database fails.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The note is authentic, and has another format.
    #[error(
        "the database's note of the last recovery has an unknown format ({0}): run the version of \
         `exequatur` that has recovered the region"
    )]
    Format(#[from] serde_json::Error),
}

/// What a node that starts knows of the region's last recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FoundRecovery {
    /// True if the node must serve no client until a [`RecoveryFinisher`](super::RecoveryFinisher) lets it.
    pub needs_finisher: bool,
    /// The time of the recovery, if it ends the tokens from before it.
    pub ends_tokens_before: Option<UnixTime>,
}

impl FoundRecovery {
    /// Reads the note from an authenticated database. A note that cannot be read may be an unfinished one.
    ///
    /// # Errors
    /// The database does not answer.
    pub async fn read(store: &dyn Store, now: UnixTime) -> Result<Self, StoreError> {
        match read(store).await {
            Ok(None) => Ok(Self::default()),
            Ok(Some(note)) => Ok(Self {
                needs_finisher: !note.is_finished() || note.recovery.is_recent(now),
                ends_tokens_before: note.recovery.ends_tokens.then_some(note.recovery.at),
            }),
            Err(
                RecoveryNoteError::Store(StoreError::Damaged { .. }) | RecoveryNoteError::Format(_),
            ) => Ok(Self { needs_finisher: true, ends_tokens_before: None }),
            Err(RecoveryNoteError::Store(error)) => Err(error),
        }
    }
}

impl Recovery {
    /// Returns whether a token or a stored login from before the recovery may not have expired yet.
    pub(super) fn is_recent(&self, now: UnixTime) -> bool {
        now <= self.at.plus(TOKENS_CUTOFF_LIFETIME)
    }

    /// Adds the work of an earlier recovery that is not done, or is lost with the ledger.
    fn including(mut self, earlier: &RecoveryNote) -> Self {
        if !earlier.is_finished() {
            self.lost.extend(&earlier.recovery.lost);
            self.lost_nodes.extend(&earlier.recovery.lost_nodes);
            self.lost_machines = self.lost_machines.max(earlier.recovery.lost_machines);
            self.add_log_sizes(&earlier.recovery.log_sizes);
        }
        self.ends_tokens |=
            earlier.ends_tokens_again(self.lost.contains(&LostPart::Ledger), self.at);
        self
    }

    /// Keeps the greater size of each log.
    pub(crate) fn add_log_sizes(&mut self, sizes: &BTreeMap<u64, u64>) {
        for (log, size) in sizes {
            let known = self.log_sizes.entry(*log).or_default();
            *known = (*size).max(*known);
        }
    }

    /// Returns what was lost, as the target of the audit records.
    pub(super) fn describe_loss(&self) -> String {
        let parts = self.lost.iter().map(|part| match part {
            LostPart::Machines => "machines",
            LostPart::Database => "database",
            LostPart::KeyStore => "key store",
            LostPart::Ledger => "ledger",
        });
        format!("lost: {}", list(parts.map(str::to_owned)))
    }

    /// Describes the backup, the revision, the lost nodes and the effect on tokens, as the reason
    /// of the first audit record.
    pub(super) fn describe_details(&self) -> String {
        let backup = self.backup.as_ref().map_or_else(
            || "no backup".to_owned(),
            |backup| format!("backup {} of {}", backup.id, backup.made_at.seconds()),
        );
        let revision = self.revision.as_ref().map_or_else(
            || "no revision".to_owned(),
            |RecoveredRevision { number, origin, changes }| match origin {
                RevisionOrigin::Database => format!("revision {number} from the database"),
                RevisionOrigin::Backup => format!("revision {number} from the backup"),
                RevisionOrigin::StandIn(name) => format!("revision {number} from {name}"),
                RevisionOrigin::StateCopy => format!("revision {number} from a machine's copy"),
                RevisionOrigin::Files if changes.is_empty() => {
                    format!("revision {number} from files")
                }
                RevisionOrigin::Files => {
                    let shown: String =
                        changes.join("; ").chars().take(CHANGES_CHARS_MAX).collect();
                    format!("revision {number} from files ({shown})")
                }
            },
        );
        let nodes = list(self.lost_nodes.iter().map(NodeId::to_string));
        let tokens = if self.ends_tokens { "end" } else { "stay valid" };
        let records = if self.lost.contains(&LostPart::Database) {
            "; audit logs may lack their last records, also without a record of that loss"
        } else {
            ""
        };
        format!(
            "confirmed at {}; {backup}; {revision}; lost nodes: {nodes}; earlier tokens {tokens}{records}",
            self.at.seconds()
        )
    }
}

fn list(items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    if items.is_empty() { "none".to_owned() } else { items.join(", ") }
}

impl Note for RecoveryNote {
    const KIND: NoteKind = NoteKind::Recovery;
    type Error = RecoveryNoteError;

    fn encode(&self) -> Result<Vec<u8>, RecoveryNoteError> {
        Ok(serde_json::to_vec(self)?)
    }

    fn decode(bytes: &[u8]) -> Result<Self, RecoveryNoteError> {
        Ok(serde_json::from_slice(bytes)?)
    }
}

impl RecoveryNote {
    /// Returns whether a node has recorded the recovery, ended the tokens, and removed the lost nodes.
    #[must_use]
    pub const fn is_finished(&self) -> bool {
        matches!(self.stage, Stage::Finished(_))
    }

    /// Returns whether a further recovery at `now` must end the tokens for this one: no node has ended them
    /// yet, or their end is lost with the ledger while some of them may not have expired.
    pub(crate) fn ends_tokens_again(&self, loses_ledger: bool, now: UnixTime) -> bool {
        let is_open = matches!(self.stage, Stage::Left | Stage::Claimed(_));
        let had_lost_ledger = !self.is_finished() && self.recovery.lost.contains(&LostPart::Ledger);
        let is_undone = (loses_ledger || had_lost_ledger) && self.recovery.is_recent(now);
        self.recovery.ends_tokens && (is_open || is_undone)
    }

    /// Returns whether no node has claimed the note yet.
    pub(crate) const fn is_untouched(&self) -> bool {
        matches!(self.stage, Stage::Left)
    }

    /// Saves the next stage. Returns false if another node has changed the note meanwhile.
    pub(super) async fn advance(
        &mut self,
        store: &dyn Store,
        stage: Stage,
    ) -> Result<bool, RecoveryNoteError> {
        let next =
            Versioned { revision: self.revision, value: Self { stage, ..self.clone() } }.advance();
        let is_saved = Self::of_region(store).replace(self.revision, &next).await?;
        if is_saved {
            *self = Self::with_revision(next);
        }
        Ok(is_saved)
    }

    fn with_revision(note: Versioned<Self>) -> Self {
        Self { revision: note.revision, ..note.value }
    }
}

/// Returns the note of the region's last recovery, or `None` if the store has none.
pub(super) async fn read(store: &dyn Store) -> Result<Option<RecoveryNote>, RecoveryNoteError> {
    Ok(RecoveryNote::of_region(store).get().await?.map(RecoveryNote::with_revision))
}

/// Leaves the note of a recovery for the first node that runs, and removes the registrations of the lost
/// nodes, so that none of them starts with this database again. Returns the note, which includes the
/// unfinished work of an earlier one. A second call with the same recovery changes nothing.
///
/// No node of the region may run, and the database must have everything that is restored into it.
///
/// # Errors
/// The database fails, or has the note of another release. The call can be repeated.
pub async fn leave_recovery_note(
    store: &AuthenticatedStore,
    recovery: &Recovery,
) -> Result<RecoveryNote, RecoveryNoteError> {
    leave(store, recovery).await
}

pub(super) async fn leave(
    store: &dyn Store,
    recovery: &Recovery,
) -> Result<RecoveryNote, RecoveryNoteError> {
    let lists = store.status_lists(recovery.at.minus(TOKENS_CUTOFF_LIFETIME)).await?;
    let lists: BTreeSet<u64> = lists.iter().map(|list| list.list_id).collect();
    let decide = |found: Option<Versioned<RecoveryNote>>| {
        let earlier = found.map(RecoveryNote::with_revision);
        let before = earlier.as_ref().map_or(0, |note| note.revision);
        let mut recovery = recovery.clone();
        if let Some(earlier) = earlier {
            recovery = recovery.including(&earlier);
            let has_lists = earlier.stage != Stage::Left || earlier.lists == lists;
            if earlier.recovery == recovery && has_lists {
                return NoteChange::Keep(earlier);
            }
        }
        // Machines write back the note with the greatest revision that they know. It must be this one,
        // also if the database has lost the previous one.
        let by_time = recovery.at.seconds().saturating_mul(REVISIONS_PER_SECOND);
        let revision = by_time.max(before.saturating_add(1));
        let note = RecoveryNote { recovery, lists: lists.clone(), stage: Stage::Left, revision };
        NoteChange::Save(Versioned { revision, value: note.clone() }, note)
    };
    let note = RecoveryNote::of_region(store).update(decide).await?;
    for node in &note.recovery.lost_nodes {
        store.register(StoredRegistration { node: node.bits(), document: Vec::new() }).await?;
    }
    Ok(note)
}
