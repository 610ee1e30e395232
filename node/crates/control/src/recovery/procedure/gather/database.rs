//! Reads the region's database.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use exequatur_core::time::UnixTime;
use exequatur_issuance::secrets::row_key;
use exequatur_keystore::Secrets;
use exequatur_ledger::membership::Registration;
use exequatur_membership::MemberMachine;
use exequatur_policy::federation::FederationDocument;
use exequatur_store::{Note as _, NoteKind, NoteQuery, NoteRow, Store, StoredLog};

use crate::{
    BundleError, RevisionBundle, SealedStore, SealingKeys,
    recovery::{
        first_start::RecoveryNote,
        procedure::{RecoveryFailure, facts::EarlierCutoff},
    },
};

/// What the database has.
#[derive(Default)]
pub(super) struct Stored {
    pub(super) nodes: Vec<Registration>,
    pub(super) removed: BTreeSet<u64>,
    pub(super) epoch: u32,
    /// The documents that the region's nodes have registered with. Nothing authenticates them.
    pub(super) documents: Vec<FederationDocument>,
    pub(super) revision: Option<RevisionBundle>,
    /// The authentic note of the last recovery, with its revision.
    pub(super) recovery: Option<(u64, RecoveryNote)>,
    /// The authentic note with the orders of erasures.
    pub(super) erasures: Option<NoteRow>,
    /// The revision of each note by its name, unless the notes were not read.
    pub(super) notes: Option<BTreeMap<Vec<u8>, u64>>,
    /// The audit logs, if the database could be read.
    pub(super) logs: Option<Vec<StoredLog>>,
    /// True if it does not have the first log of this machine's node.
    pub(super) lacks_own_log: bool,
    pub(super) unusable: Vec<String>,
}

impl Stored {
    pub(super) fn earlier_cutoff(&self, now: UnixTime) -> EarlierCutoff {
        match self.recovery.as_ref().map(|(_, note)| note) {
            Some(note) if note.ends_tokens_again(false, now) => EarlierCutoff::Pending,
            Some(note) if note.ends_tokens_again(true, now) => EarlierCutoff::InLedger,
            Some(_) | None => EarlierCutoff::None,
        }
    }

    /// Reads the database itself, because an `AuthenticatedStore` would repair what it reads.
    pub(super) async fn read(
        &mut self,
        machine: &impl MemberMachine,
        store: &Arc<dyn Store>,
        secrets: Option<&Secrets>,
    ) -> Result<(), RecoveryFailure> {
        let rows = store.registrations().await?;
        self.removed =
            rows.iter().filter(|row| row.document.is_empty()).map(|row| row.node).collect();
        self.epoch = store.outbox_epoch().await?;
        self.logs = Some(store.audit_logs().await?);
        let digests: BTreeSet<[u8; 32]> =
            self.nodes.iter().map(|known| known.node.policy.0).collect();
        for digest in digests {
            let text = store.object(digest).await?.unwrap_or_default();
            self.documents.extend(FederationDocument::parse(&String::from_utf8_lossy(&text)).ok());
        }
        let Some(secrets) = secrets else { return Ok(()) };
        let key = row_key(secrets)?;
        let notes = store.notes(NoteQuery::All).await?;
        self.notes = Some(notes.iter().map(|note| (note.name.clone(), note.revision)).collect());
        let find = |kind| NoteRow::find(&notes, kind);
        if let Some(note) = find(NoteKind::Recovery).and_then(|note| key.open_note(note)) {
            self.recovery = Some((note.revision, RecoveryNote::decode(&note.value)?));
        }
        self.erasures = find(NoteKind::Erasures).and_then(|note| key.open_note(note));
        let Some(head) = find(NoteKind::Head) else { return Ok(()) };
        let Some(head) = key.open_note(head) else {
            self.unusable
                .push("the database's note `head` is not authentic, and is not used".into());
            return Ok(());
        };
        let keys = SealingKeys::for_reading(secrets)?;
        let sealed =
            SealedStore::new(Arc::clone(store), Arc::clone(&machine.seams().entropy), keys);
        match RevisionBundle::read_named(&sealed, &head).await {
            Ok(bundle) => self.revision = Some(bundle),
            Err(error @ BundleError::Missing { .. }) => self.unusable.push(error.to_string()),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}
