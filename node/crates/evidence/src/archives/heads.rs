//! Verifies heads and deletions before anything that depends on them is written to an archive.
//!
//! The table `final_head` is not authenticated, and a bucket with object lock keeps a wrong file for years.

use std::collections::BTreeSet;

use exequatur_archive::{KeyList, KeyRow};
use exequatur_audit::{Deletions, Frontier};
use exequatur_ledger::{VerifierKey, read_checkpoint};
use exequatur_store::{
    DatabaseLogs, Head, LogId, LogReader as _, ProofError, Store, StoreError, TrustedHeads,
    advance, prove_edge, prove_records,
};

use super::{ArchiveError, STEP_RECORDS};

/// What a node knows of its region's logs without the database.
pub(super) struct Prover<'a> {
    store: &'a dyn Store,
    trusted: &'a dyn TrustedHeads,
    keys: Vec<KnownKey>,
}

struct KnownKey {
    /// The log that the key signs, or `None` for a witness.
    log: Option<String>,
    key: VerifierKey,
    is_revoked: bool,
}

/// A head that a key of its log has signed.
pub(super) struct SignedHead {
    pub(super) head: Head,
    /// The note, with only the signatures that were verified.
    pub(super) note: String,
    pub(super) signatures: usize,
    /// False if all keys of the log that have signed it are revoked.
    pub(super) has_valid_key: bool,
}

impl<'a> Prover<'a> {
    pub(super) fn new(
        store: &'a dyn Store,
        trusted: &'a dyn TrustedHeads,
        region: &str,
        list: &KeyList,
    ) -> Self {
        let known = |row: &KeyRow, is_revoked| {
            let key = VerifierKey::parse(&row.key)?;
            let is_needed = row.log.is_none() || row.region == region;
            is_needed.then(|| KnownKey { log: row.log.clone(), key, is_revoked })
        };
        let valid = list.keys.iter().chain(&list.former_witnesses).map(|row| known(row, false));
        let revoked = list.revoked.iter().map(|row| known(row, true));
        Self { store, trusted, keys: valid.chain(revoked).flatten().collect() }
    }

    /// Verifies each signature of a note. Returns `None` if none is by a key of the log.
    pub(super) fn signed(&self, log: LogId, note: &str) -> Option<SignedHead> {
        let (_, head) = read_checkpoint(note)?;
        let (body, lines) = note.split_once("\n\n")?;
        let log = log.to_string();
        let mut note = format!("{body}\n\n");
        let mut signers = BTreeSet::new();
        let mut has_valid_key: Option<bool> = None;
        for line in lines.lines() {
            let alone = format!("{body}\n\n{line}\n");
            let signer = self.keys.iter().enumerate().find(|(_, known)| match &known.log {
                Some(of) => *of == log && known.key.has_signed(&alone),
                None => known.key.cosigned_at(&alone).is_some(),
            });
            // Each key counts once, so a repeated line cannot raise the number of signatures.
            if let Some((place, known)) = signer
                && signers.insert(place)
            {
                note.extend([line, "\n"]);
                if known.log.is_some() {
                    has_valid_key = has_valid_key.max(Some(!known.is_revoked));
                }
            }
        }
        let head = Head::from(head);
        Some(SignedHead { head, note, signatures: signers.len(), has_valid_key: has_valid_key? })
    }

    /// Checks that a note is signed, and is of the tree that this node or the ledger has.
    ///
    /// The ledger has no log of an earlier ledger, and no rows lead to an anchor whose records the
    /// database has lost. The signature alone then proves the head, so its key must not be revoked.
    pub(super) async fn prove(&self, log: LogId, note: &str) -> Result<SignedHead, ArchiveError> {
        let Some(signed) = self.signed(log, note) else {
            self.store.report_row("final_head");
            return Err(ArchiveError::Unsigned(log));
        };
        let head = signed.head;
        let trusted = self.trusted.newest(log);
        let rows = DatabaseLogs(self.store).tail(log).await?.size();
        let trusted = trusted.filter(|trusted| trusted.size.max(head.size) <= rows);
        match trusted {
            Some(trusted) if trusted.size >= head.size => {
                self.check_prefix(log, &head, &trusted).await?;
                return Ok(signed);
            }
            Some(trusted) => self.check_prefix(log, &trusted, &head).await?,
            None => {}
        }
        if signed.has_valid_key { Ok(signed) } else { Err(ArchiveError::Unsigned(log)) }
    }

    /// Checks that a tree is the beginning of another one.
    pub(super) async fn check_prefix(
        &self,
        log: LogId,
        first: &Head,
        whole: &Head,
    ) -> Result<(), ProofError> {
        if first == whole {
            return Ok(());
        }
        let logs = DatabaseLogs(self.store);
        let mut edge = Frontier::empty();
        match advance(&logs, log, &mut edge, first.size).await {
            Ok(()) if Head::from(&edge) == *first => prove_edge(&logs, log, &edge, whole).await,
            Ok(()) | Err(StoreError::Altered { .. } | StoreError::Deleted { .. }) => {
                Err(ProofError::Mismatch { log, records: 0..first.size })
            }
            Err(error) => Err(ProofError::Store(error)),
        }
    }

    /// Reads all logs of the region for the deletions that proven records name. A node deletes only after
    /// a final checkpoint covers that record. What cannot be proven names nothing.
    pub(super) async fn deletions(&self) -> Result<Deletions, ArchiveError> {
        let logs = DatabaseLogs(self.store);
        let mut deletions = Deletions::default();
        for stored in self.store.audit_logs().await? {
            let log = stored.log;
            let Some(last) = self.store.final_head(log, None).await? else { continue };
            let head = match self.prove(log, &last.note).await {
                Ok(signed) => signed.head,
                Err(
                    ArchiveError::Unsigned(_) | ArchiveError::Proof(ProofError::Mismatch { .. }),
                ) => continue,
                Err(error) => return Err(error),
            };
            let name = log.to_string();
            for step in 0..head.size.div_ceil(STEP_RECORDS) {
                let records = step * STEP_RECORDS..(step + 1) * STEP_RECORDS;
                let proven = match prove_records(&logs, log, records, &head).await {
                    Ok(proven) => proven,
                    Err(ProofError::Mismatch { .. }) => continue,
                    Err(ProofError::Store(error)) => return Err(error.into()),
                };
                for (seq, record) in proven {
                    // An invalid deletion names nothing, and `audit verify` reports it.
                    let _ = deletions.note(&name, seq, &record.record);
                }
            }
        }
        Ok(deletions)
    }
}
