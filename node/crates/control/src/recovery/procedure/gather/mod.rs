//! Reads the key store, the database, this machine's files and the other regions. This changes nothing.
//!
//! What cannot be read is an error, and never a loss: a recovery from a wrong setting would end every token.

mod database;
mod federation;
mod own_node;
mod reports;
mod revisions;
mod staleness;

use std::{collections::BTreeSet, sync::Arc};

use exequatur_core::region::{RegionId, RegionNumber};
use exequatur_issuance::{key_plan::IDENTITY_ALGORITHM, secrets::mark_lost};
use exequatur_keystore::{KeyStore, KeyStoreExt as _, Purpose, Secrets, Signer};
use exequatur_ledger::{
    IdentityKey, PolicyVersion,
    membership::{RegionInvite, Registration, fingerprint},
};
use exequatur_membership::{
    Joining, LoadedConfig, MemberMachine, Startability, check_rehearsal, examine_node, location,
    log_binding, with_own_identity,
};
use exequatur_policy::{
    config::{ConfigValues, StoreEngine},
    federation::FederationDocument,
    revision::MachineSettings,
};
use exequatur_store::{OpenError, RegionNodes};

use self::database::Stored;
use super::{
    RecoveryFailure, RegionStorage,
    facts::{BackupFacts, DatabaseClaim, ErasureFacts, NodeFact, RegionFacts, RehearsalFacts},
    journal::Journal,
};
use crate::{
    CheckedRevision, Consent, OfflinePlan, SavedRevision,
    recovery::{backup::Backup, erasures::KnownErasures},
};

/// The command that messages about consent name.
pub(super) const COMMAND: &str = "recover";

/// What the operator gives to a recovery.
#[derive(Clone, Copy)]
pub struct RecoveryRequest<'a> {
    /// This machine's files, compiled with its copy of the federation document if it has one.
    pub files: &'a LoadedConfig,
    /// A backup of a region with this name.
    pub backup: Option<&'a Backup>,
    /// An invite of another region.
    pub invite: Option<&'a RegionInvite>,
    /// What the operator knows of the database.
    pub database: DatabaseClaim,
    /// True if this machine's node is given up, even if it could start.
    pub new_node: bool,
    /// True if the result is a copy that writes nowhere outside this machine, while the region itself
    /// goes on. Its settings must have passed [`check_isolation`](exequatur_membership::check_isolation).
    pub is_rehearsal: bool,
    /// What the files may do as the next revision.
    pub consent: Consent,
}

/// The facts, and what a recovery works with.
pub struct Findings {
    /// The input of [`decide`](super::decide).
    pub facts: RegionFacts,
    /// The newest revision, or else the files, with this machine's settings and the newest document.
    pub configured: LoadedConfig,
    /// The machine's files as the next revision.
    pub offline: Option<OfflinePlan>,
    pub(super) revision: Option<CheckedRevision>,
    pub(super) document: Option<FederationDocument>,
    /// The nodes of the other regions.
    pub(super) foreign_nodes: Vec<Registration>,
    /// The identity keys that the region has or had, by sources that a writer of the database cannot forge.
    pub(super) identities: BTreeSet<IdentityKey>,
    pub(super) keys: Option<Arc<dyn KeyStore>>,
    pub(super) secrets: Option<Secrets>,
    pub(super) journal: Option<Journal>,
    pub(super) erasures: KnownErasures,
}

/// What the sources say together, before the other regions are asked.
struct Survey<'a> {
    request: RecoveryRequest<'a>,
    region: &'a RegionId,
    signer: Option<Arc<dyn Signer>>,
    ours: Option<IdentityKey>,
    stored: Stored,
    /// The registrations of all sources, which are not verified.
    nodes: Vec<Registration>,
    /// The last revision that this machine's own ledger knows of.
    announced: Option<PolicyVersion>,
    found: Findings,
}

/// Reads everything that a recovery depends on.
///
/// # Errors
/// The key store, the database or a file cannot be read, or the invite cannot be used.
pub async fn gather(
    machine: &impl MemberMachine,
    storage: &impl RegionStorage,
    request: RecoveryRequest<'_>,
) -> Result<Findings, RecoveryFailure> {
    let mut survey = Box::pin(Survey::read(machine, storage, request)).await?;
    if survey.found.facts.is_whole() {
        survey.find_lost_revision();
    }
    let facts = &survey.found.facts;
    if facts.node == NodeFact::Running
        || facts.is_whole()
        || facts.may_rejoin()
        || facts.may_reseal()
    {
        return Ok(survey.found);
    }
    let mut reports = Box::pin(survey.ask_others(machine)).await?;
    // The best report comes last: one that a quorum has confirmed, then that of the latest epoch
    // and document.
    reports.sort_by_key(|(_, report)| (report.is_fresh, report.epoch, report.document.version));
    survey.take_reports(&reports);
    if let Some((_, best)) = reports.last() {
        survey.compare_logs(&best.logs, "the ledger of the other regions");
    }
    survey.find_revision(&reports)?;
    survey.find_erasures(machine);
    let Findings { facts, foreign_nodes, .. } = &mut survey.found;
    facts.lacks_addresses =
        facts.federation.is_some() && reports.is_empty() && foreign_nodes.is_empty();
    Ok(survey.found)
}

impl RecoveryRequest<'_> {
    /// Returns whether the files name the same database server and database as the backup's region file.
    fn has_url_of_backup(&self) -> bool {
        let Some(saved) = self.backup.and_then(Backup::revision_content) else { return false };
        let [theirs, ours] = [saved, &self.files.content]
            .map(|content| MachineSettings::new(&ConfigValues::from_file(&content.region)));
        matches!(self.files.compiled.settings.store.engine, StoreEngine::Postgres(_))
            && ours.differences(&theirs).iter().all(|key| key != "store.url")
    }
}

impl<'a> Survey<'a> {
    async fn read(
        machine: &impl MemberMachine,
        storage: &impl RegionStorage,
        request: RecoveryRequest<'a>,
    ) -> Result<Self, RecoveryFailure> {
        let RecoveryRequest { files, backup, .. } = request;
        let region = &files.compiled.policy.region;
        let journal = Journal::read(&files.state)?;
        let has_copy = check_rehearsal(files)?;
        let place = location(&files.compiled.settings, &files.directory);
        let (has_database, is_locked) = match machine.has_database(&place, region).await {
            Ok(has_database) => (has_database, false),
            Err(OpenError::InUse { .. }) => (true, true),
            Err(error) => return Err(error.into()),
        };
        let mut entrance = machine.enter_database(&place).await?;
        let registered = machine.region_nodes(&place, region, entrance.as_mut()).await;
        if let Some(entrance) = entrance {
            entrance.release().await;
        }
        let RegionNodes { registrations, in_use } = registered?;
        let keys = storage.open_keys(files)?;
        let signer = keys.as_ref().map(|keys| keys.find(Purpose::Identity, IDENTITY_ALGORITHM));
        let signer = signer.transpose()?.flatten();
        let ours = signer.as_ref().and_then(|signer| IdentityKey::from_public(signer.public_key()));
        let sealed =
            storage.read_secrets(files, keys.as_deref(), backup.map(Backup::secrets)).await?;

        let mut secrets = sealed.opened.clone();
        let mut has_secrets = secrets.is_some();
        for (name, secret) in backup.iter().flat_map(|backup| backup.secrets().iter()) {
            let secrets = secrets.get_or_insert_default();
            has_secrets &= secrets.get(name).is_some();
            secrets.add(name, secret.clone());
        }
        if let Some(secrets) = secrets.as_mut().filter(|_| sealed.opened.is_none()) {
            for name in &sealed.beyond_backup {
                mark_lost(secrets, name);
            }
        }
        let own = match &keys {
            Some(keys) => with_own_identity(files.clone(), keys.as_ref())?,
            None => files.clone(),
        };
        // Opening a ledger writes to its file, and a rehearsal must not touch that of a real node. Without
        // an identity, the node counts as refused and stays closed.
        let may_open = has_copy || !request.is_rehearsal;
        let node = examine_node(machine, &own, ours.is_some() && may_open)?;

        let mut stored = Stored::default();
        stored.nodes.extend(registrations.iter().filter_map(|row| Registration::open(row).ok()));
        let mut nodes = stored.nodes.clone();
        let saved = backup.map(Backup::registrations).unwrap_or_default();
        nodes.extend(saved.iter().filter_map(|row| Registration::open(&row.document).ok()));
        nodes.extend(request.invite.iter().flat_map(|invite| invite.invitation.nodes.clone()));
        if has_database && sealed.conflict.is_none() {
            // The database opens only with one of its logs, and those have the ids of nodes.
            let logs = node.id.into_iter().chain(nodes.iter().map(|known| known.node.id()));
            for log in logs {
                match storage.read_database(files, &log_binding(region, log)).await {
                    Ok(store) => {
                        let read = Box::pin(stored.read(machine, &store, secrets.as_ref())).await;
                        store.close().await;
                        read?;
                        break;
                    }
                    Err(OpenError::NoLog { .. }) => stored.lacks_own_log |= Some(log) == node.id,
                    Err(error) if error.is_older_schema() => {
                        let text = "the database is of an older release, and cannot be read before its \
                                    tables are updated. If it has a later revision, that one stays";
                        stored.unusable.push(text.to_owned());
                        break;
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            if stored.logs.is_none() && stored.unusable.is_empty() {
                let text = "the database has no audit log of a known node, and cannot be read without \
                            one. If it has a later revision, that one stays";
                stored.unusable.push(text.to_owned());
            }
        }

        let has_unreadable_secrets = sealed.is_stored && sealed.opened.is_none();
        let interim_nodes = journal.as_ref().map(|journal| journal.interim_nodes.clone());
        let backup_facts = backup.map(|backup| BackupFacts {
            age: machine.seams().clock.now().since(backup.summary().made_at),
            has_database: backup.summary().database_bytes.is_some(),
            foreign: sealed.conflict.map(|name| format!("its secret `{name}` is another one")),
            lacks_secrets: if sealed.opened.is_some() {
                BTreeSet::new()
            } else {
                sealed.beyond_backup
            },
        });
        let facts = RegionFacts {
            region: region.to_string(),
            has_peers: files.compiled.settings.listen.peer.is_some(),
            has_database,
            is_database_in_use: in_use,
            database_claim: request.database,
            has_secrets,
            has_unreadable_secrets,
            interim_nodes: interim_nodes.unwrap_or_default(),
            backup: backup_facts,
            has_invite: request.invite.is_some(),
            rehearsal: RehearsalFacts {
                is_asked: request.is_rehearsal,
                has_copy,
                is_machine_used: ours.is_some() || SavedRevision::path(&files.state).exists(),
                has_url_of_backup: request.has_url_of_backup(),
            },
            earlier_cutoff: stored.earlier_cutoff(machine.seams().clock.now()),
            unfinished: journal.as_ref().map(|journal| journal.recovery.clone()),
            unusable: stored.unusable.clone(),
            ..RegionFacts::default()
        };
        let found = Findings {
            facts,
            configured: files.clone(),
            offline: None,
            revision: None,
            document: None,
            foreign_nodes: Vec::new(),
            identities: BTreeSet::new(),
            keys,
            secrets,
            journal,
            erasures: KnownErasures::default(),
        };
        let mut survey =
            Self { request, region, signer, ours, stored, nodes, announced: None, found };
        survey.find_federation(sealed.is_stored)?;
        if matches!(node.startability, Startability::Sound { .. }) && !is_locked {
            // This comes before other comparisons, because it finds a recovery that covers their results.
            survey.read_own_notes(machine)?;
            survey.compare_addresses();
        }
        survey.compare_with_backup(sealed.opened.as_ref());
        if matches!(node.startability, Startability::Sound { has_started: true, .. }) {
            survey.read_own_ledger(machine, &own)?;
        }

        let is_own = |key: &IdentityKey| node.ticket.is_some_and(|ticket| ticket.verify(key));
        survey.found.facts.own_node = node.id.filter(|id| {
            survey.found.identities.iter().any(is_own)
                || survey.found.facts.other_nodes.contains(id)
        });
        survey.found.facts.other_nodes.retain(|other| Some(*other) != node.id);
        survey.found.facts.node = match node.startability {
            _ if is_locked => NodeFact::Running,
            Startability::Running => NodeFact::Running,
            Startability::Missing => NodeFact::Missing,
            Startability::Refused => NodeFact::Refused,
            Startability::Sound { ledger, has_started, announced } => {
                survey.announced = announced;
                // An operator who repeats the command does not mean the node that it has just made.
                let is_given_up =
                    request.new_node && (has_started || !survey.found.facts.awaits_first_start);
                if is_given_up || survey.is_removed(node.id, ledger) {
                    NodeFact::Refused
                } else if has_started {
                    NodeFact::Stopped
                } else {
                    NodeFact::New
                }
            }
        };
        if survey.found.facts.has_sound_node() && Joining::is_pending(files)? {
            survey.found.facts.pending_fingerprint = ours.as_ref().map(fingerprint);
        }
        Ok(survey)
    }

    fn find_erasures(&mut self, machine: &impl MemberMachine) {
        let RecoveryRequest { files, backup, .. } = self.request;
        let seams = machine.seams();
        let mut known = backup.map(|backup| backup.erasures().clone()).unwrap_or_default();
        let mut unread =
            known.add_directories(&files.node_directory(), self.number(), &seams.blocking);
        if self.stored.erasures.as_ref().is_some_and(|note| !known.add_note(note)) {
            unread.push("the database's note `erasures`".to_owned());
        }
        self.found.facts.erasures = ErasureFacts {
            count: known.to_orders(true).0.len(),
            backup_age: backup.map(|backup| seams.clock.now().since(backup.erasures_until())),
            unread,
        };
        self.found.erasures = known;
    }

    fn identity_in(&self, document: &FederationDocument) -> Option<IdentityKey> {
        document.regions.get(self.region)?.identity
    }

    fn number(&self) -> RegionNumber {
        let own = self.found.document.as_ref().and_then(|known| known.regions.get(self.region));
        own.map_or(self.request.files.compiled.description.number, |own| own.number)
    }
}
