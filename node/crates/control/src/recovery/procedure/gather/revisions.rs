//! Finds the newest revision in all sources, and compares the machine's files with it.

use exequatur_core::region::RegionId;
use exequatur_ledger::{IdentityKey, RegionState};
use exequatur_platform::failpoint;
use exequatur_policy::{change::ActiveBlocks, revision::Fingerprint};

use super::{COMMAND, RecoveryRequest, Survey};
use crate::{
    BundleError, CheckedRevision, OfflinePlan, RevisionBundle, SavedRevision,
    recovery::{
        RegionReport, RegionStanding, RevisionOrigin,
        procedure::{
            RecoveryFailure,
            facts::{FilesFacts, RevisionFacts},
        },
    },
};

impl Survey<'_> {
    /// Finds out whether this machine's ledger has announced a later revision than the database has.
    pub(super) fn find_lost_revision(&mut self) {
        let signers = self.signers();
        let stored = self.stored.revision.take();
        let stored = stored.and_then(|bundle| bundle.check(self.region, &signers).ok());
        let announced = self.announced.map(|own| own.version);
        self.found.facts.lost_revision = announced
            .filter(|version| stored.is_some_and(|known| known.header().number < *version));
    }

    /// Chooses the newest revision, and compares the files with it.
    pub(super) fn find_revision(
        &mut self,
        reports: &[(RegionId, RegionReport)],
    ) -> Result<(), RecoveryFailure> {
        let RecoveryRequest { files, consent, .. } = self.request;
        let document = self.found.document.clone();
        let machine =
            document.as_ref().map_or_else(|| files.clone(), |known| files.with_document(known));
        let standing = self.standing(reports);
        let announced = standing.as_ref().and_then(|standing| standing.revision);
        let is_announced = |revision: &CheckedRevision| {
            announced.is_some_and(|own| revision.is_announced(&machine, own).unwrap_or(false))
        };
        let candidates = self.revisions(reports);
        let in_backup = candidates.iter().find(|(origin, _)| *origin == RevisionOrigin::Backup);
        let in_backup = in_backup.map(|(_, known)| known.header().number);
        // Of equal ones the last counts, which is that of the database.
        let newest =
            candidates.iter().max_by_key(|(_, known)| (known.header().number, is_announced(known)));
        let Some((origin, newest)) = newest else {
            self.found.facts.lost_revision = announced.map(|own| own.version);
            if document.is_some() {
                self.found.configured = files.recompile(document)?;
            }
            return Ok(());
        };
        let mut bundle = newest.bundle().clone();
        for (_, older) in &candidates {
            bundle.complete_from(older.bundle());
        }
        let newest = bundle.check(self.region, &self.signers())?;
        let number = newest.header().number;
        let stored = candidates.iter().find(|(origin, _)| *origin == RevisionOrigin::Database);
        if let Some((_, stored)) = stored {
            self.compare_revision(stored.header().number, number, announced.map(|own| own.version));
        }
        let lost = announced.filter(|own| own.version >= number && !is_announced(&newest));
        let values = Fingerprint(files.compiled.policy.values.digest());
        let is_earlier = newest.history().iter().any(|header| header.values == values);
        let files_facts = match OfflinePlan::new(&newest, &machine, standing.as_ref()) {
            Ok(offline) if !offline.plan.has_changes => None,
            Ok(offline) => {
                let OfflinePlan { number, is_announced, .. } = offline;
                // After a lost revision the recovery goes on without the files, and then only `apply` takes them.
                let command = if lost.is_some() { "apply" } else { COMMAND };
                let objection = offline.check(consent, command).err();
                let flags = offline.plan.consent_flags();
                self.found.offline = Some(offline);
                Some(FilesFacts { number, is_earlier, is_announced, objection, flags })
            }
            Err(objection) => {
                Some(FilesFacts { is_earlier, objection: Some(objection), ..FilesFacts::default() })
            }
        };
        self.found.configured =
            machine.with_revision(&newest.bundle().content).map_err(|fault| {
                format!("revision {number} cannot be used on this machine: {fault}")
            })?;
        self.found.facts.lost_revision = lost.map(|own| own.version);
        self.found.facts.revision = Some(RevisionFacts {
            number,
            origin: origin.clone(),
            is_confirmed: announced.is_some() && lost.is_none(),
            since_backup: in_backup.map(|number| newest.changes_since(number)).unwrap_or_default(),
            files: files_facts,
        });
        self.found.revision = Some(newest);
        Ok(())
    }

    /// Returns what the ledger says of the region: by the best report, or else by this machine's node.
    fn standing(&self, reports: &[(RegionId, RegionReport)]) -> Option<RegionStanding> {
        let own = self.announced.map(|announced| RegionStanding {
            state: RegionState::Active,
            is_revoked: false,
            served_by: None,
            revision: Some(announced),
            minimum_revision: None,
            // The blocks were not read, so the guards of a change assume that there are some.
            blocks: ActiveBlocks { has_subjects: true, ..ActiveBlocks::default() },
        });
        reports.last().map(|(_, report)| report.standing.clone()).or(own)
    }

    /// Returns the keys that may have signed a revision. Each source of revisions is authenticated by the
    /// region's secrets or is a file of this machine, so a key from the database gives its writer nothing.
    fn signers(&self) -> Vec<IdentityKey> {
        let stored = self.stored.documents.iter().filter_map(|document| self.identity_in(document));
        self.found.identities.iter().copied().chain(stored).collect()
    }

    /// Returns the revisions that the region has signed, that of the database last.
    fn revisions(
        &mut self,
        reports: &[(RegionId, RegionReport)],
    ) -> Vec<(RevisionOrigin, CheckedRevision)> {
        let mut bundles: Vec<(RevisionOrigin, Result<RevisionBundle, BundleError>)> = Vec::new();
        for (name, report) in reports {
            if let Some((deposit, secrets)) =
                report.revision.as_ref().zip(self.found.secrets.as_ref())
            {
                bundles.push((
                    RevisionOrigin::StandIn(name.to_string()),
                    deposit.open(self.region, secrets),
                ));
            }
        }
        let state = &self.request.files.state;
        let saved = SavedRevision::read(state);
        let path = SavedRevision::path(state);
        if saved.is_none() && path.try_exists().unwrap_or(true) {
            self.found.facts.unusable.push(format!(
                "this machine's copy of a revision cannot be read, and may be a later one: check the \
                 owner, the permissions and the content of `{}` first",
                path.display()
            ));
        }
        bundles.extend(saved.map(|saved| (RevisionOrigin::StateCopy, Ok(saved.into()))));
        if let Some(backup) = self.request.backup
            && let Some(content) = backup.revision_content().cloned()
        {
            let headers = backup.revision_headers().to_vec();
            bundles.push((RevisionOrigin::Backup, Ok(RevisionBundle { content, headers })));
        }
        bundles
            .extend(self.stored.revision.take().map(|known| (RevisionOrigin::Database, Ok(known))));
        let signers = self.signers();
        let mut checked: Vec<(RevisionOrigin, CheckedRevision)> = Vec::new();
        for (origin, bundle) in bundles {
            match bundle.and_then(|bundle| bundle.check(self.region, &signers)) {
                Ok(revision) => checked.push((origin, revision)),
                Err(error) => {
                    self.found.facts.unusable.push(format!("a revision is not used: {error}"));
                }
            }
        }
        failpoint!(
            "recovery-keeps-backup",
            checked
                .iter()
                .filter(|(origin, _)| *origin == RevisionOrigin::Backup)
                .cloned()
                .collect()
        );
        checked
    }
}
