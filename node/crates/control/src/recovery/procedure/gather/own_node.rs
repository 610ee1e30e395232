//! Reads the directory of this machine's node.

use std::collections::BTreeMap;

use exequatur_ledger::{
    LedgerId,
    membership::{NodeId, Registration},
};
use exequatur_membership::{LoadedConfig, MemberMachine, Survivor};
use exequatur_store::{NoteFiles, NoteKind};

use super::Survey;
use crate::recovery::procedure::RecoveryFailure;

impl Survey<'_> {
    /// Compares the database with this machine's ledger, and adds the region's nodes for which an empty
    /// database has no registrations. The ledger has no addresses.
    pub(super) fn read_own_ledger(
        &mut self,
        machine: &impl MemberMachine,
        own: &LoadedConfig,
    ) -> Result<(), RecoveryFailure> {
        let number = self.number();
        let survivor = Survivor::open(machine, own)?;
        let ledger = survivor.ledger();
        let facts = &mut self.found.facts;
        if !facts.has_database {
            let members = ledger.members().filter(|(_, row)| row.region == number);
            facts.other_nodes.extend(members.map(|(node, _)| node));
        }
        facts.was_out_of_service = ledger.region(number).is_some_and(|row| !row.serves());
        let logs = ledger.logs().filter(|(log, _)| log.region == number);
        let anchored: BTreeMap<u64, u64> =
            logs.map(|(log, row)| (log.log, row.anchor.head.size)).collect();
        self.compare_logs(&anchored, "this machine's ledger");
        self.require_own_log();
        Ok(())
    }

    /// Finds out whether a recovery waits for its first start. A dump may have been made while one did, so a
    /// later copy of the note counts.
    pub(super) fn read_own_notes(
        &mut self,
        machine: &impl MemberMachine,
    ) -> Result<(), RecoveryFailure> {
        let directory = self.request.files.node_directory();
        let copies = NoteFiles::open(&directory, &machine.seams().blocking)?;
        let copy = copies.copy_of(NoteKind::Recovery);
        let note = self.stored.recovery.as_ref();
        let note = note.filter(|(stored, _)| copy.is_none_or(|copy| copy.revision <= *stored));
        if let Some((_, note)) = note.filter(|(_, note)| note.is_untouched()) {
            self.found.facts.awaits_first_start = note.recovery.ends_tokens;
            self.found.facts.remaining.clone_from(&note.recovery.next);
        }
        for copy in copies.at_start() {
            self.compare_note(&copy.name, copy.revision);
        }
        Ok(())
    }

    /// Returns whether the region has removed a node, or has founded its ledger again without it.
    pub(super) fn is_removed(&self, node: Option<NodeId>, ledger: LedgerId) -> bool {
        let is_successor = |known: &Registration| {
            known.node.epoch > ledger.epoch
                && known.node.cluster != ledger.cluster
                && self.ours.is_some_and(|key| known.verify(&key))
        };
        node.is_some_and(|node| self.stored.removed.contains(&node.bits()))
            || self.stored.nodes.iter().any(is_successor)
            || (!self.found.facts.has_peers && self.stored.epoch > ledger.epoch)
    }
}
