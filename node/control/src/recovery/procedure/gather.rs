//! Reads the key store, the database, this machine's files and the other regions. This changes nothing.
//!
//! What cannot be read is an error, and never a loss: a recovery from a wrong setting would end every token.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use exequatur_cluster::peer::{Directory, Regions};
use exequatur_core::{
    region::{RegionId, RegionNumber},
    time::UnixTime,
};
use exequatur_issuance::{
    key_plan::IDENTITY_ALGORITHM,
    secrets::{mark_lost, revision_key, row_key},
};
use exequatur_keystore::{KeyStore, Purpose, Secrets, Signer};
use exequatur_ledger::{
    IdentityKey, LedgerId, LogName, PolicyVersion, RegionState,
    membership::{NodeId, RegionInvite, Registration, fingerprint},
};
use exequatur_membership::{
    Joining, LoadedConfig, MemberMachine, NodeCondition, Survivor, addresses, examine_node,
    location, log_binding, saved_document, with_own_identity,
};
use exequatur_platform::{clock::within, failpoint};
use exequatur_policy::{
    agreement::Agreements, change::ActiveBlocks, federation::FederationDocument,
    revision::Fingerprint,
};
use exequatur_store::{
    AGREEMENTS_NOTE, HEAD_NOTE, Note, NoteFiles, OpenError, RECOVERY_NOTE, RegionNodes, Store,
    StoredLog,
};
use futures_util::future::join_all;

use super::{
    RecoveryFailure, RegionStorage,
    facts::{
        BackupFacts, DatabaseClaim, EarlierCutoff, FederationFacts, FilesFacts, NodeFact,
        RegionFacts, RevisionFacts,
    },
    journal::Journal,
    staleness::shorter_logs,
};
use crate::{
    BundleError, CheckedRevision, Consent, OfflinePlan, RevisionBundle, SavedRevision, SealedStore,
    SealingKeys,
    agreements::note_id,
    recovery::{
        Inquirer, NodeFault, RecoveryNote, RegionAnswer, RegionReport, RegionStanding,
        RevisionOrigin, ask_regions, backup::Backup,
    },
};

/// The time limit for the report of another region's node.
const REPORT_MAX: Duration = Duration::from_secs(10);
/// The time limit for a connection to a node of this region. It allows for one lost packet.
const CONNECTION_MAX: Duration = Duration::from_secs(4);
/// The feature level at which every node gives reports.
const REPORTS_LEVEL: u16 = 2;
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
}

/// What the database has.
#[derive(Default)]
struct Stored {
    nodes: Vec<Registration>,
    removed: BTreeSet<u64>,
    epoch: u32,
    /// The documents that the region's nodes have registered with. Nothing authenticates them.
    documents: Vec<FederationDocument>,
    revision: Option<RevisionBundle>,
    recovery: Option<Note>,
    agreements: Option<Note>,
    /// The revision of each note by its name, unless the notes were not read.
    notes: Option<BTreeMap<Vec<u8>, u64>>,
    /// The audit logs, if the database could be read.
    logs: Option<Vec<StoredLog>>,
    unusable: Vec<String>,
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

/// Looks at everything that a recovery depends on.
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
    reports.sort_by_key(|(_, report)| (report.is_fresh, report.epoch, report.document.version));
    survey.take_reports(&reports);
    survey.compare_logs(&reports);
    survey.find_revision(&reports)?;
    let Findings { facts, foreign_nodes, .. } = &mut survey.found;
    facts.lacks_addresses =
        facts.federation.is_some() && reports.is_empty() && foreign_nodes.is_empty();
    Ok(survey.found)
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
        let node = examine_node(machine, &own, ours.is_some())?;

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
                    Err(OpenError::NoLog { .. }) => {}
                    Err(error) if error.is_older_schema() => {
                        let text = "the database is of an older release, and cannot be read before its \
                                    tables are updated. If it has a later revision, that one stays";
                        stored.unusable.push(text.to_owned());
                        break;
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        }

        let mut missing_commits = Vec::new();
        if let Some((opened, backup)) = sealed.opened.as_ref().zip(backup) {
            let later = backup.secrets().iter().filter(|(name, _)| opened.get(name).is_none());
            missing_commits
                .extend(later.map(|(name, _)| {
                    format!("it lacks the secret `{name}`, which the backup has")
                }));
        }
        let has_unreadable_secrets = sealed.is_stored && sealed.opened.is_none();
        let interim_nodes = journal.as_ref().map(|journal| journal.interim_nodes.clone());
        let backup_facts = backup.map(|backup| BackupFacts {
            age: backup.summary().made_at.map(|at| machine.seams().clock.now().since(at)),
            has_database: backup.summary().database_bytes.is_some(),
            foreign: sealed.conflict.map(|name| format!("its secret `{name}` is another one")),
            lacks_secrets: if sealed.opened.is_some() {
                BTreeSet::new()
            } else {
                sealed.beyond_backup
            },
        });
        let in_backup = backup.and_then(|backup| backup.note(AGREEMENTS_NOTE));
        let had_level_2 = secrets.as_ref().is_some_and(|secrets| {
            stored.agreements.iter().chain(&in_backup).any(|note| may_have_level_2(note, secrets))
        });
        let facts = RegionFacts {
            had_level_2,
            region: region.to_string(),
            has_peers: files.compiled.settings.listen.peer.is_some(),
            has_database,
            is_database_in_use: in_use,
            database_claim: request.database,
            missing_commits,
            has_secrets,
            has_unreadable_secrets,
            interim_nodes: interim_nodes.unwrap_or_default(),
            backup: backup_facts,
            has_invite: request.invite.is_some(),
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
        };
        let mut survey =
            Self { request, region, signer, ours, stored, nodes, announced: None, found };
        survey.find_federation(sealed.is_stored)?;
        if matches!(node.condition, NodeCondition::Sound { has_started: true, .. }) {
            survey.read_own_ledger(machine, &own)?;
        }

        let is_own = |key: &IdentityKey| node.ticket.is_some_and(|ticket| ticket.verify(key));
        survey.found.facts.own_node = node.id.filter(|id| {
            survey.found.identities.iter().any(is_own)
                || survey.found.facts.other_nodes.contains(id)
        });
        survey.found.facts.other_nodes.retain(|other| Some(*other) != node.id);
        survey.found.facts.node = match node.condition {
            _ if is_locked => NodeFact::Running,
            NodeCondition::Running => NodeFact::Running,
            NodeCondition::Missing => NodeFact::Missing,
            NodeCondition::Refused => NodeFact::Refused,
            NodeCondition::Sound { ledger, has_started, announced } => {
                survey.announced = announced;
                survey.read_own_notes(machine)?;
                survey.weigh_gaps();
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
        if Joining::is_pending(files).unwrap_or(false) {
            survey.found.facts.pending_fingerprint = ours.as_ref().map(fingerprint);
        }
        Ok(survey)
    }

    fn identity_in(&self, document: &FederationDocument) -> Option<IdentityKey> {
        document.regions.get(self.region)?.identity
    }

    fn number(&self) -> RegionNumber {
        let own = self.found.document.as_ref().and_then(|known| known.regions.get(self.region));
        own.map_or(self.request.files.compiled.description.number, |own| own.number)
    }

    /// Chooses the federation document, and finds out whether the key store has the region's identity key.
    fn find_federation(&mut self, has_stored_secrets: bool) -> Result<(), RecoveryFailure> {
        let RecoveryRequest { files, backup, invite, .. } = self.request;
        let journal = self.found.journal.as_ref();
        let mut documents: Vec<FederationDocument> = Vec::new();
        documents.extend(backup.and_then(Backup::document).cloned());
        documents.extend(saved_document(&files.node_directory())?);
        let texts = journal.and_then(|journal| journal.document.as_ref()).into_iter();
        for text in texts.chain(invite.map(|invite| &invite.invitation.federation)) {
            documents.push(FederationDocument::parse(text)?);
        }
        let mut identities: BTreeSet<IdentityKey> =
            documents.iter().filter_map(|document| self.identity_in(document)).collect();
        identities.extend(journal.iter().flat_map(|journal| journal.identities.iter().copied()));
        let has_signed =
            |key: &IdentityKey| self.stored.nodes.iter().any(|known| known.verify(key));
        let is_unknown = identities.is_empty() && self.stored.nodes.is_empty();
        let is_known = |key: &IdentityKey| identities.contains(key) || has_signed(key);
        let has_identity = self.ours.as_ref().is_some_and(|key| is_unknown || is_known(key))
            && !journal.is_some_and(|journal| journal.replaces_identity);
        identities.extend(self.ours);
        // A writer of the database could name other regions and addresses, but cannot sign a registration.
        let is_vouched = |document: &&FederationDocument| {
            let digest = document.policy().digest;
            let mut naming = self.stored.nodes.iter().filter(|known| known.node.policy == digest);
            naming.any(|known| identities.iter().any(|key| known.verify(key)))
        };
        documents.extend(self.stored.documents.iter().filter(is_vouched).cloned());
        let document = documents.into_iter().max_by_key(|document| {
            (has_identity && self.identity_in(document) == self.ours, document.version)
        });

        let in_backup = backup.and_then(Backup::document).and_then(|known| self.identity_in(known));
        let is_other = self.ours.is_some() && in_backup.is_some() && in_backup != self.ours;
        let is_comparable = has_stored_secrets || journal.is_some();
        let described = document.as_ref().or(self.stored.documents.first());
        let others = described.iter().flat_map(|document| &document.regions);
        let others =
            others.filter(|(name, other)| *name != self.region && other.identity.is_some());
        let others: Vec<String> = others.map(|(name, _)| name.to_string()).collect();
        // Without a document, only the registrations of other regions show a federation.
        let numbers: BTreeSet<RegionNumber> =
            self.stored.nodes.iter().map(|known| known.node.region()).collect();
        let is_federated = !others.is_empty() || (document.is_none() && numbers.len() > 1);

        let facts = &mut self.found.facts;
        facts.has_identity = has_identity;
        facts.knows_federation = document.is_some() || !numbers.is_empty();
        facts.federation = is_federated.then(|| FederationFacts { others, ..Default::default() });
        if let Some(backup) = facts.backup.as_mut().filter(|_| is_other && !is_comparable) {
            backup.foreign = (!is_federated).then(|| {
                "the key store has another identity key (if that key is later than the backup, configure \
                 an empty key store)"
                    .to_owned()
            });
        }
        self.found.identities = identities;
        self.found.document = document;
        self.sort_nodes();
        Ok(())
    }

    /// Tells the region's own nodes from the latest registrations of the others.
    fn sort_nodes(&mut self) {
        let number = self.number();
        let identities = self.found.document.as_ref().map(FederationDocument::identities);
        let identities = identities.unwrap_or_default();
        self.nodes.sort_by_key(|known| (known.node.epoch, known.node.registered_at));
        let mut foreign = BTreeMap::new();
        for known in &self.nodes {
            let id = known.node.id();
            let region = known.node.region();
            if self.stored.removed.contains(&id.bits())
                || self.found.facts.interim_nodes.contains(&id)
            {
                continue;
            }
            if region == number {
                self.found.facts.other_nodes.insert(id);
            } else if identities.get(&region).is_some_and(|key| known.verify(key)) {
                foreign.insert(id, known.clone());
            }
        }
        self.found.foreign_nodes = foreign.into_values().collect();
    }

    /// Compares the database with this machine's ledger, and adds the region's nodes for which an empty
    /// database has no registrations. The ledger has no addresses.
    fn read_own_ledger(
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
        facts.had_level_2 |= ledger.level() >= REPORTS_LEVEL;
        if let Some(own) = self.stored.open_log(survivor.node()) {
            let row = ledger.log(LogName { region: number, log: own.log.0 });
            let anchored = row.map_or(0, |row| row.anchor.head.size);
            let size = own.edge.size();
            if size < anchored {
                facts.database_gaps.push(format!(
                    "it has {size} records of this node's audit log, and the ledger has anchored {anchored}"
                ));
            }
        }
        Ok(())
    }

    /// Drops the signs of lost commits that are dealt with, and adds the lack of addresses that a backup or an
    /// invite can mend.
    fn weigh_gaps(&mut self) {
        let number = self.number();
        let Findings { facts, foreign_nodes, .. } = &mut self.found;
        // Nodes that run notice a loss themselves, and may have written since the database was read.
        let is_idle = facts.has_database && !facts.is_database_in_use;
        if !is_idle || facts.awaits_first_start {
            facts.database_gaps.clear();
        }
        let has_addresses = self.stored.nodes.iter().any(|known| known.node.region() != number);
        if is_idle && !has_addresses && !foreign_nodes.is_empty() {
            facts.database_gaps.push("it has no address of another region".to_owned());
        }
    }

    /// Finds out whether this machine's ledger has announced a later revision than the database has.
    fn find_lost_revision(&mut self) {
        let signers = self.signers();
        let stored = self.stored.revision.take();
        let stored = stored.and_then(|bundle| bundle.check(self.region, &signers).ok());
        let announced = self.announced.map(|own| own.version);
        self.found.facts.lost_revision = announced
            .filter(|version| stored.is_some_and(|known| known.header().number < *version));
    }

    /// Finds out whether a recovery waits for its first start. A dump may have been made while one did, so a
    /// later copy of the note counts.
    fn read_own_notes(&mut self, machine: &impl MemberMachine) -> Result<(), RecoveryFailure> {
        let directory = self.request.files.node_directory();
        let copies = NoteFiles::open(&directory, &machine.seams().blocking)?;
        let copy = copies.at_start().find(|note| note.name == RECOVERY_NOTE);
        let note = self.stored.recovery.as_ref();
        let note = note.filter(|note| copy.is_none_or(|copy| copy.revision <= note.revision));
        let note = note.and_then(|note| serde_json::from_slice::<RecoveryNote>(&note.value).ok());
        let facts = &mut self.found.facts;
        if let Some(note) = note.filter(RecoveryNote::is_untouched) {
            facts.awaits_first_start = note.recovery.ends_tokens;
            facts.remaining = note.recovery.next;
        }
        let Some(stored) = &self.stored.notes else { return Ok(()) };
        // A node saves its copy only after the database has committed the note.
        for copy in copies.at_start() {
            if stored.get(&copy.name).copied().unwrap_or_default() < copy.revision {
                let name = String::from_utf8_lossy(&copy.name);
                facts
                    .database_gaps
                    .push(format!("this machine has a later copy of its note `{name}`"));
            }
        }
        Ok(())
    }

    /// Returns whether the region has removed a node, or has founded its ledger again without it.
    fn is_removed(&self, node: Option<NodeId>, ledger: LedgerId) -> bool {
        let is_successor = |known: &Registration| {
            known.node.epoch > ledger.epoch
                && known.node.cluster != ledger.cluster
                && self.ours.is_some_and(|key| known.verify(&key))
        };
        node.is_some_and(|node| self.stored.removed.contains(&node.bits()))
            || self.stored.nodes.iter().any(is_successor)
            || (!self.found.facts.has_peers && self.stored.epoch > ledger.epoch)
    }

    /// Calls the region's other machines, and returns the reports of the other regions.
    async fn ask_others(
        &mut self,
        machine: &impl MemberMachine,
    ) -> Result<Vec<(RegionId, RegionReport)>, RecoveryFailure> {
        let mut document = self.found.document.clone();
        if let Some(invite) = self.request.invite {
            invite.check(machine.seams().clock.now())?;
            let invited = FederationDocument::parse(&invite.invitation.federation)?;
            let name = &invite.invitation.region.name;
            let region = self.region;
            if name != region.as_str() || !invited.regions.contains_key(region) {
                return Err(format!(
                    "the invite is not one for `{region}` as a member of its federation: run `exequatur \
                     region invite {region}` in another region. One that was removed begins again with \
                     `exequatur init --invite FILE`"
                )
                .into());
            }
            document = Some(invited);
        }
        let Some(document) = document else { return Ok(Vec::new()) };
        let is_known = self.ours.is_some() && self.identity_in(&document) == self.ours;
        let inquirer = Inquirer {
            region: self.number(),
            document: &document,
            nodes: &self.nodes,
            identity: self.signer.as_deref().filter(|_| is_known),
            invite: self.request.invite.map(|invite| &invite.invitation),
            limit: REPORT_MAX,
        };
        let asking = async {
            if inquirer.identity.is_none() && inquirer.invite.is_none() {
                return BTreeMap::<RegionId, RegionAnswer>::new();
            }
            ask_regions(machine, &inquirer).await
        };
        let (answers, answering) =
            futures_util::future::join(asking, self.call_own_nodes(machine, &document)).await;
        self.found.facts.answering = answering;
        let mut reports = Vec::new();
        let mut lines = Vec::new();
        // Anyone on the way can send that alert, so it does not count for a node that a later release has made.
        let is_later = |node: NodeId| {
            let mut own = self.nodes.iter().filter(|known| known.node.id() == node);
            own.any(|known| known.node.ticket.description.levels.highest >= REPORTS_LEVEL)
        };
        let mut failed = answers.values().filter_map(|answer| answer.as_ref().err()).flatten();
        let has_older_release =
            failed.any(|(node, fault)| *fault == NodeFault::OlderRelease && !is_later(*node));
        for (region, answer) in answers {
            match answer {
                Ok(report) => reports.push((region, report)),
                Err(faults) if faults.is_empty() => {
                    lines.push(format!("  {region}: no address is known"));
                }
                Err(faults) => lines.extend(
                    faults.iter().map(|(node, fault)| format!("  {region}, node {node}: {fault}")),
                ),
            }
        }
        if let Some(federation) = &mut self.found.facts.federation {
            federation.faults = lines;
            federation.has_older_release = has_older_release;
        }
        Ok(reports)
    }

    /// Returns the region's other nodes that show their certificate at their address. A new machine often has
    /// the address of a lost one, so an open port proves nothing.
    async fn call_own_nodes(
        &self,
        machine: &impl MemberMachine,
        document: &FederationDocument,
    ) -> BTreeSet<NodeId> {
        let mut nodes = self.nodes.clone();
        nodes.retain(|known| {
            self.found.facts.other_nodes.contains(&known.node.id())
                && !known.node.address.is_empty()
        });
        let known = addresses(document, &nodes);
        let ids: Vec<NodeId> = known.keys().copied().collect();
        let directory = &Directory {
            federation: document.name.clone(),
            regions: Regions::new(document),
            registered: known.into(),
        };
        let calls = ids.into_iter().map(|node| async move {
            let connecting = Box::pin(machine.connect_for_inquiry(directory, node));
            // A node of release 0.2 ends the handshake before it shows who it is.
            let failure = within(CONNECTION_MAX, connecting).await.ok()?.err();
            failure.is_none_or(|failure| failure.lacks_protocol()).then_some(node)
        });
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// Replaces what the machine has known by what the other regions know. The best report is the last.
    fn take_reports(&mut self, reports: &[(RegionId, RegionReport)]) {
        let Some((_, best)) = reports.last() else { return };
        let identity = self.identity_in(&best.document);
        if let Some(backup) = self.request.backup
            && !self.is_same_installation(backup, reports)
            && let Some(facts) = &mut self.found.facts.backup
        {
            facts.foreign =
                Some("it has neither the identity key nor the ledger of the federation".into());
        }
        let found = &mut self.found;
        found.identities.extend(identity);
        found.document = Some(best.document.clone());
        if best.nodes.is_empty() {
            found.foreign_nodes.retain(|known| known.node.ledger() == best.ledger());
        } else {
            found.foreign_nodes.clone_from(&best.nodes);
        }
        let facts = &mut found.facts;
        let is_replaced = found.journal.as_ref().is_some_and(|journal| journal.replaces_identity);
        facts.has_identity = self.ours.is_some() && self.ours == identity && !is_replaced;
        facts.members = Some(best.members.len());
        let members = reports.iter().flat_map(|(_, report)| &report.members);
        for member in members.filter(|member| Some(member.node) != facts.own_node) {
            facts.other_nodes.insert(member.node);
            facts.answering.extend(member.is_heard.then_some(member.node));
        }
        let keeping = reports.iter().find(|(_, report)| report.revision.is_some());
        let others = best.document.regions.keys().filter(|name| *name != self.region);
        facts.federation = Some(FederationFacts {
            others: others.map(ToString::to_string).collect(),
            faults: Vec::new(),
            has_report: true,
            has_older_release: false,
            has_quorum: best.is_fresh,
            is_in_service: best.standing.state == RegionState::Active && !best.standing.is_revoked,
            is_revoked: best.standing.is_revoked,
            stand_in: keeping.map(|(name, _)| name.to_string()),
        });
    }

    /// Returns false if a backup has nothing in common with the federation. One of release 0.2 has too little
    /// to tell, unless a stand-in keeps a revision.
    fn is_same_installation(&self, backup: &Backup, reports: &[(RegionId, RegionReport)]) -> bool {
        let mut deposits =
            reports.iter().filter_map(|(_, report)| report.revision.as_ref()).peekable();
        let has_deposit = deposits.peek().is_some();
        if deposits.any(|deposit| deposit.open(self.region, backup.secrets()).is_ok()) {
            return true;
        }
        let Some(document) = backup.document() else {
            return !has_deposit || self.found.facts.has_secrets;
        };
        let saved = backup.registrations();
        let nodes = saved.iter().filter_map(|row| Registration::open(&row.document).ok());
        let clusters: Vec<_> = nodes.map(|known| known.node.cluster).collect();
        reports.iter().any(|(_, report)| {
            clusters.contains(&report.cluster)
                || self.identity_in(&report.document) == self.identity_in(document)
        })
    }

    /// Notes the audit records that the backup or the ledger shows, and that the database lacks.
    fn compare_logs(&mut self, reports: &[(RegionId, RegionReport)]) {
        let Some(logs) = &self.stored.logs else { return };
        let missing = &mut self.found.facts.missing_commits;
        if let Some(backup) = self.request.backup {
            missing.extend(shorter_logs(logs, &backup.log_sizes(), "the backup"));
        }
        if let Some((_, best)) = reports.last() {
            missing.extend(shorter_logs(logs, &best.logs, "the ledger"));
        }
    }

    /// Chooses the newest revision, and compares the files with it.
    fn find_revision(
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
        let latest = announced.map_or(number, |own| own.version.max(number));
        if let Some(stored) =
            stored.map(|(_, known)| known.header().number).filter(|stored| *stored < latest)
        {
            let line = format!("it has revision {stored}, and the region had revision {latest}");
            self.found.facts.missing_commits.push(line);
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
        let saved = SavedRevision::read(&self.request.files.state);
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

/// Returns false if the note `agreements` opens, and shows that no machine had seen feature level 2.
fn may_have_level_2(note: &Note, secrets: &Secrets) -> bool {
    let key = revision_key(secrets).ok();
    let bytes = key.and_then(|key| key.open_stored(&note_id(note.revision).0, &note.value).ok());
    let agreements = bytes.and_then(|bytes| serde_json::from_slice::<Agreements>(&bytes).ok());
    agreements.is_none_or(|agreements| agreements.has_level_2())
}

impl Stored {
    /// Returns the audit log that a node would continue, unless its loss is recorded. Earlier logs stay shorter
    /// than their anchors after a recovery, so they show nothing.
    fn open_log(&self, node: NodeId) -> Option<&StoredLog> {
        let logs = self.logs.as_ref()?;
        let first = logs.iter().find(|stored| stored.log.0 == node.bits());
        let chain = std::iter::successors(first, |earlier| {
            logs.iter().find(|stored| stored.predecessor == Some(earlier.log))
        });
        // A writer of the database could make a circle.
        chain.take(logs.len()).last().filter(|stored| stored.loss.is_none())
    }

    fn earlier_cutoff(&self, now: UnixTime) -> EarlierCutoff {
        let note = self.recovery.as_ref();
        match note.and_then(|note| serde_json::from_slice::<RecoveryNote>(&note.value).ok()) {
            Some(note) if note.ends_tokens_again(false, now) => EarlierCutoff::Pending,
            Some(note) if note.ends_tokens_again(true, now) => EarlierCutoff::InLedger,
            Some(_) | None => EarlierCutoff::None,
        }
    }

    /// Reads the database itself, because an `AuthenticatedStore` would repair what it reads.
    async fn read(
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
        let notes = store.notes().await?;
        self.notes = Some(notes.iter().map(|note| (note.name.clone(), note.revision)).collect());
        let find = |name: &[u8]| notes.iter().find(|note| note.name == name);
        self.recovery = find(RECOVERY_NOTE).and_then(|note| key.open_note(note));
        self.agreements = find(AGREEMENTS_NOTE).and_then(|note| key.open_note(note));
        let Some(head) = find(HEAD_NOTE) else { return Ok(()) };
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
