//! Finds what proves that a database lacks commits. This does no I/O.
//!
//! A sign can only add to what a recovery ends. Their absence proves nothing: no source knows the very last
//! commits, and a writer of the database can mark a loss as recorded.

use std::collections::BTreeMap;

use exequatur_keystore::Secrets;
use exequatur_store::{LogId, StoredLog};

use super::{Findings, Survey};
use crate::recovery::{LostPart, Recovery};

impl Survey<'_> {
    /// Compares the secrets that the key store has `opened`, and the audit logs, with those of the backup.
    pub(super) fn compare_with_backup(&mut self, opened: Option<&Secrets>) {
        let Some(backup) = self.request.backup else { return };
        // That recovery has ended the tokens. Unless it had this backup, it could not record what this shows.
        if self.earlier_loss().is_some_and(|earlier| backup.summary().made_at < earlier.at) {
            return;
        }
        for (name, _) in backup.secrets().iter() {
            if opened.is_some_and(|opened| opened.get(name).is_none()) {
                self.add_sign(format!("it lacks the secret `{name}`, which the backup has"));
            }
        }
        self.compare_logs(&backup.log_sizes(), "the backup");
    }

    /// Compares the audit logs with the numbers of records that `source` shows.
    pub(super) fn compare_logs(&mut self, sizes: &BTreeMap<u64, u64>, source: &str) {
        let Some(logs) = &self.stored.logs else { return };
        for sign in shorter_logs(logs, sizes, source) {
            self.add_sign(sign);
        }
    }

    /// Expects the log of a node that has started. Without any log that opens, nothing else is compared.
    pub(super) fn require_own_log(&mut self) {
        if self.stored.lacks_own_log {
            self.add_sign("it has no audit log of this machine's node".to_owned());
        }
    }

    /// Compares a note with this machine's copy, which a node saves only after the database has committed it.
    pub(super) fn compare_note(&mut self, name: &[u8], copied: u64) {
        let Some(notes) = &self.stored.notes else { return };
        if notes.get(name).copied().unwrap_or_default() < copied {
            let name = String::from_utf8_lossy(name);
            self.add_sign(format!("this machine has a later copy of its note `{name}`"));
        }
    }

    /// Compares the number of the database's revision with the newest that was found, and with the ledger's.
    pub(super) fn compare_revision(&mut self, stored: u64, found: u64, announced: Option<u64>) {
        // A recovery that has not found the announced revision leaves an older one, until the next `apply`.
        let left = self.earlier_loss().and_then(|earlier| earlier.revision.as_ref());
        let is_left = left.is_some_and(|left| left.number == stored);
        let latest = announced.filter(|_| !is_left).map_or(found, |number| number.max(found));
        if stored < latest {
            self.add_sign(format!(
                "it has revision {stored}, and the region had revision {latest}"
            ));
        }
    }

    /// Notes the lack of addresses that a backup or an invite has. That also counts before the first start
    /// after a recovery, because only another recovery saves them.
    pub(super) fn compare_addresses(&mut self) {
        let number = self.number();
        let has_addresses = self.stored.nodes.iter().any(|known| known.node.region() != number);
        let is_idle = self.is_idle();
        let Findings { facts, foreign_nodes, .. } = &mut self.found;
        if is_idle && !has_addresses && !foreign_nodes.is_empty() {
            facts.missing_commits.push("it has no address of another region".to_owned());
        }
    }

    /// Keeps a sign, unless a recovery that waits for its first start deals with it.
    fn add_sign(&mut self, sign: String) {
        if self.is_idle() && !self.found.facts.awaits_first_start {
            self.found.facts.missing_commits.push(sign);
        }
    }

    /// Nodes that run notice a loss themselves, and may have written since the database was read.
    const fn is_idle(&self) -> bool {
        self.found.facts.has_database && !self.found.facts.is_database_in_use
    }

    /// Returns the last recovery, if the database was lost then.
    fn earlier_loss(&self) -> Option<&Recovery> {
        let earlier = self.stored.recovery.as_ref().map(|(_, note)| &note.recovery);
        earlier.filter(|earlier| earlier.lost.contains(&LostPart::Database))
    }
}

/// Returns a sentence for each log that has fewer records than `sizes` says, by the number of the log. A loss
/// that the region has recorded is an earlier one, and proves nothing.
fn shorter_logs(stored: &[StoredLog], sizes: &BTreeMap<u64, u64>, source: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for (&number, &size) in sizes {
        let log = LogId(number);
        let row = stored.iter().find(|row| row.log == log);
        let is_recorded = row.is_some_and(|row| row.loss.is_some())
            || stored.iter().any(|next| next.predecessor == Some(log));
        let found = row.map_or(0, |row| row.edge.size());
        if found < size && !is_recorded {
            lines.push(format!(
                "it has {found} records of the audit log {log}, and {source} shows {size}"
            ));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use exequatur_store::RecordId;

    use super::*;

    #[test]
    fn only_a_loss_that_is_not_recorded_is_evidence() {
        let log = |number| StoredLog::empty(LogId(number));
        let stored = [
            log(1),
            log(2),
            StoredLog { loss: Some(RecordId { log: LogId(1), seq: 0 }), ..log(3) },
            StoredLog { predecessor: Some(LogId(4)), ..log(5) },
        ];
        let sizes = BTreeMap::from([(1, 0), (2, 7), (3, 7), (4, 7), (6, 8)]);
        assert_eq!(
            shorter_logs(&stored, &sizes, "the backup"),
            [
                "it has 0 records of the audit log 0000000000000002, and the backup shows 7",
                "it has 0 records of the audit log 0000000000000006, and the backup shows 8",
            ]
        );
    }
}
