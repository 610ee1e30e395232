//! Follows the revisions of the region's configuration, and makes new ones for operators.
//!
//! The note `head` in the database names the revision in force. Every machine reads it twice a
//! second, and loads what it names. A machine that cannot, or that knows of a later revision from the
//! ledger, refuses clients: what it has may contain one that was removed.
//!
//! One task does all of this, one step at a time. [`exequatur_policy::revision`] has the rules.

mod apply;
mod archive;
mod bundle;
#[cfg(test)]
mod bundle_test;
mod check;
mod comparison;
mod files;
mod handle;
mod history;
mod machines;
#[cfg(test)]
mod objections_test;
mod offline;
mod plan;
mod queue;
mod roles;
mod rollback;
mod saved;
#[cfg(test)]
mod tests;
mod watch;
mod weakening;
#[cfg(test)]
mod weakening_test;

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_admin_api::{
    AdminError, Recorder,
    model::{ConfigurationOverview, TrialOverview, TrialPart},
};
use exequatur_audit::{AuditRecord, Event};
use exequatur_core::{fixed::FixedBytes, time::Ttl};
use exequatur_exchange::signals::Contacts;
use exequatur_issuance::{audit::AuditLog, drills::Drills};
use exequatur_ledger::{PolicyVersion, drill::Drill};
use exequatur_membership::{LoadedConfig, OwnConfiguration, RegionSource};
use exequatur_platform::{
    clock::every,
    error_chain::with_causes,
    seams::Seams,
    sync::lock,
    telemetry::health::{Health, HealthCheck},
};
use exequatur_policy::{
    agreement::CopyLabel,
    client::ClientAuth,
    config::sets_machine_limits,
    guarantee::recorded_guarantees,
    machine::{FigureGap, MachineName},
    operator::Roles,
    revision::{
        Fingerprint, MachineSettings, ProviderIdentity, RevisionContent, RevisionHeader,
        RevisionPointer, secret_fingerprint,
    },
};
use exequatur_store::{Note as _, NoteQuery, StoreError, Versioned};
use exequatur_verify::jose::base64url;
use tokio::{sync::watch as latest, time::Instant};

use self::{
    archive::{Archive, encode},
    check::AskedChecks,
    machines::{MachineState, Machines},
    queue::{Job, Lane, Queue},
    watch::FileWatch,
};
use crate::{
    Installer, LedgerReader, Prepared, SecretUses, Standing, Trial, run_blocking,
    sealed_store::{SealedError, SealedStore, with_deadline},
};
pub use apply::Consent;
pub use bundle::{BundleError, CheckedRevision, HeadNote, Installation, RevisionBundle};
pub use comparison::PlanBasis;
pub use handle::RevisionsHandle;
pub use machines::{MachineNote, NotedMachine};
pub use offline::OfflinePlan;
pub(crate) use plan::active_blocks;
pub use saved::SavedRevision;

/// The interval at which the notes are read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time limit to read or write a note.
const NOTE_MAX: Duration = Duration::from_secs(2);
/// The pause before a revision that could not be loaded is tried again.
const LOAD_AGAIN: Duration = Duration::from_secs(2);
/// The interval at which the node checks that the database still has the revision in force.
const RESTORE_INTERVAL: Duration = Duration::from_secs(5);

/// The revision with which a node builds its parts, before it has opened the database.
pub struct StartingRevision {
    /// The parts of that revision: of the saved one if they can be built, or else of the files.
    pub prepared: Arc<dyn Prepared>,
    /// Its content.
    pub content: RevisionContent,
    /// The configuration of the machine's files.
    pub files: LoadedConfig,
    /// The machine's copy of the last revision that it has loaded.
    pub saved: Option<SavedRevision>,
}

/// The dependencies of the task.
pub struct RevisionParts {
    /// The name of the machine, which its note tells the others.
    pub name: Option<MachineName>,
    /// The node that serves the revisions.
    pub installer: Arc<dyn Installer>,
    /// The ledger, which knows the number of the revision in force if the database loses it.
    pub ledger: Arc<dyn LedgerReader>,
    /// The region's database.
    pub sealed: SealedStore,
    /// The log for what the node does by itself, such as loading a revision.
    pub audit: AuditLog,
    /// Records the applies of the watch.
    pub recorder: Recorder,
    /// What travels in the machine's note besides revisions.
    pub observations: Observations,
    /// The clock, random numbers, and threads for compilations.
    pub seams: Seams,
}

/// What a machine observes while it serves requests. Its note tells the others, and their notes add to it.
pub struct Observations {
    /// When clients last used their secrets.
    pub secret_uses: Arc<SecretUses>,
    /// What the region has heard from providers.
    pub contacts: Arc<Mutex<Contacts>>,
    /// The drills, with the outcome of the last one.
    pub drills: Arc<Drills>,
}

/// The task that follows and makes revisions.
pub struct Revisions {
    parts: RevisionParts,
    /// The configuration of the machine's files at the start, which has the machine settings,
    /// with the document that the node applies now.
    started: Arc<LoadedConfig>,
    source: RegionSource,
    archive: Archive,
    machines: Machines,
    /// What this machine tells the others.
    state: MachineState,
    /// The revision pointer as last read, with the revision of its note.
    head: Option<(u64, RevisionPointer)>,
    /// True if the ledger knows of a revision that the database lacks.
    is_behind_ledger: bool,
    loaded: Option<Loaded>,
    /// The revision whose parts the node has, which is not in force before the first is loaded.
    served: Arc<Candidate>,
    /// The content that was checked last, which is most likely the next to be loaded.
    checked: Arc<Candidate>,
    /// The operator and the content of the last check that was recorded.
    last_check: Option<(String, Fingerprint)>,
    /// The providers of earlier revisions, by the digest of their content. A viewer may ask for them, and must
    /// not make the node compile its history again and again.
    former_providers: BTreeMap<Fingerprint, Vec<ProviderIdentity>>,
    load_failure: Option<(u64, Instant, String)>,
    restored_at: Option<Instant>,
    /// The header of the last revision that the machine's files have equalled.
    matched: Option<Fingerprint>,
    /// What the copy in the state directory has: the header of its revision, and `matched`.
    saved: Option<(Fingerprint, Option<Fingerprint>)>,
    watch: FileWatch,
    health_check: HealthCheck,
    requests: Queue<Job>,
    /// True while the task serves a rollback, which gives way to no other.
    is_rolling_back: bool,
    asked: AskedChecks,
    overview: latest::Sender<ConfigurationOverview>,
    /// The roles of the revision in force, or `None` while this machine does not know them.
    roles: latest::Sender<Option<Arc<Roles>>>,
    noted: latest::Sender<BTreeMap<String, NotedMachine>>,
}

/// A content that this machine can serve.
struct Candidate {
    digest: Fingerprint,
    content: RevisionContent,
    prepared: Arc<dyn Prepared>,
}

/// The revision pointer that the node has loaded.
struct Loaded {
    note: u64,
    head: RevisionPointer,
    header: RevisionHeader,
    clients: Arc<BTreeSet<u32>>,
    /// The header of the candidate that is or was tried.
    candidate: Option<RevisionHeader>,
    /// That candidate, if this node has tried it.
    trial: Option<(Arc<Candidate>, Arc<Trial>)>,
    /// True if that trial had begun before this node started.
    has_missed_trial: bool,
}

impl Revisions {
    /// Creates the task, unless the node has no region file to follow. It reports in the health check
    /// `configuration`.
    #[must_use]
    pub fn new(starting: StartingRevision, parts: RevisionParts, health: &Health) -> Option<Self> {
        let StartingRevision { prepared, content, files, saved } = starting;
        let source = files.source.clone()?;
        let region = files.compiled.policy.region.to_string();
        let mut archive = Archive::new(parts.sealed.clone(), region);
        let digest = encode(&content).1;
        let matched = saved.as_ref().and_then(|saved| saved.matched);
        for text in saved.into_iter().flat_map(|saved| saved.headers) {
            archive.verify(text);
        }
        let served = Arc::new(Candidate { digest, content, prepared });
        let sets_limits = sets_machine_limits(&files.content.region);
        Some(Self {
            started: Arc::new(files),
            source,
            archive,
            machines: Machines::new(parts.ledger.own().node.to_string()),
            state: MachineState {
                name: parts.name.as_ref().map(ToString::to_string),
                sets_limits,
                ..MachineState::default()
            },
            head: None,
            is_behind_ledger: false,
            loaded: None,
            checked: Arc::clone(&served),
            served,
            last_check: None,
            former_providers: BTreeMap::new(),
            load_failure: None,
            restored_at: None,
            matched,
            saved: None,
            watch: FileWatch::default(),
            health_check: health.add_check("configuration"),
            requests: Queue::new(),
            is_rolling_back: false,
            asked: AskedChecks::default(),
            overview: latest::Sender::default(),
            roles: latest::Sender::default(),
            noted: latest::Sender::default(),
            parts,
        })
    }

    /// Returns the operators' access to the task.
    #[must_use]
    pub fn handle(&self) -> RevisionsHandle {
        RevisionsHandle {
            requests: self.requests.entrance.clone(),
            overview: self.overview.subscribe(),
            roles: self.roles.subscribe(),
            noted: self.noted.subscribe(),
        }
    }

    /// Returns the number of the revision in force, if the node serves it.
    #[must_use]
    pub fn number(&self) -> Option<u64> {
        self.loaded.as_ref().filter(|_| self.state.fault.is_none()).map(|loaded| loaded.head.number)
    }

    /// Follows revisions and files, and answers operators. Never returns.
    pub async fn run(mut self: Box<Self>) -> Infallible {
        let mut due = every(POLL_INTERVAL);
        let reload = Arc::clone(&self.source.reload);
        let mut drill = self.parts.observations.drills.changes();
        loop {
            tokio::select! {
                biased;
                _ = due.tick(), if !self.requests.has_rollback() => {}
                // A drill may stop the node within a second, and its note must say so by then.
                Ok(()) = drill.changed() => {}
                () = reload.notified() => self.watch.reload(),
                Some(ended) = self.asked.running.join_next() => self.take_answer(ended),
                Some((lane, job)) = self.requests.next() => {
                    self.is_rolling_back = lane == Lane::Rollbacks;
                    job(&mut self).await;
                    self.is_rolling_back = false;
                }
            }
            if !self.requests.has_rollback() && self.poll().await.is_ok() {
                self.withdraw_if_exceeded().await;
                self.apply_watched_files().await;
            }
        }
    }

    /// Returns whether the work in progress must give way to a rollback.
    fn is_overtaken(&self) -> bool {
        !self.is_rolling_back && self.requests.has_rollback()
    }

    /// Resolves once that is so.
    fn overtaken(&self) -> impl Future<Output = ()> + Send + use<> {
        let arrival = (!self.is_rolling_back).then(|| self.requests.rollback_arrival());
        async move {
            match arrival {
                Some(arrival) => arrival.await,
                None => std::future::pending().await,
            }
        }
    }

    /// Reads the revision pointer before an operator's request, which must not act on an old one.
    async fn refresh(&mut self) -> Result<(), AdminError> {
        self.poll().await.map_err(|error| {
            AdminError::local(format_args!(
                "nothing was done, because the database cannot be read: {error}"
            ))
        })
    }

    /// Reads the notes, loads what is in force, and tells the other machines.
    ///
    /// # Errors
    /// The database cannot be read. The node continues with what it knows.
    pub async fn poll(&mut self) -> Result<(), StoreError> {
        self.follow_federation().await;
        // INVARIANT: read the ledger before the database, which has each revision first.
        let announced = self.announced();
        let began = Instant::now();
        let note_read = self.parts.installer.begin_pointer_read();
        let mut read = self.read_notes().await;
        let mut fault = None;
        // If the ledger knows a revision, the region is not new but has lost its database. Its
        // files may have a client that was removed since.
        if read.is_ok() && self.head.is_none() && announced.is_none() {
            fault = self.make_first_revision().await.err();
            read = self.read_notes().await;
        }
        if fault.is_none() {
            fault = self.follow_pointer(announced, read.as_ref().err()).await.err();
        } else {
            self.publish_roles(None);
        }
        self.set_fault(fault, read.is_ok().then_some(began));
        if read.is_ok() {
            note_read();
        }
        self.read_files().await;
        self.follow_members();
        if read.is_ok() {
            self.restore().await;
            self.answer_checks();
            self.write_note().await;
        }
        let unsaved = self.save_copy().await.err();
        self.report(unsaved);
        read
    }

    /// Returns the revision that the ledger knows of.
    fn announced(&self) -> Option<PolicyVersion> {
        let reader = &self.parts.ledger;
        reader.ledger().config(reader.own().region).and_then(|row| row.own)
    }

    /// Returns the number of the revision after the one that the database has. It is above the ledger's too,
    /// because a restored database may lack revisions that were announced.
    fn number_after(&self, stored: u64) -> u64 {
        stored.max(self.announced().map_or(0, |announced| announced.version)) + 1
    }

    async fn read_notes(&mut self) -> Result<(), StoreError> {
        let notes =
            with_deadline(NOTE_MAX, self.parts.sealed.store.notes(NoteQuery::Small)).await?;
        self.machines.read(&notes, self.parts.seams.clock.now());
        self.head = HeadNote::find_in(&notes)?.map(|note| (note.revision, note.value.0));
        Ok(())
    }

    /// Loads the revision pointer if it is new. Returns the reason why the node does not have what
    /// is in force.
    async fn follow_pointer(
        &mut self,
        announced: Option<PolicyVersion>,
        unread: Option<&StoreError>,
    ) -> Result<(), String> {
        let ledgers = announced.map_or(0, |announced| announced.version);
        let ours = self.head.as_ref();
        self.is_behind_ledger = ledgers > ours.map_or(0, |(_, head)| head.number);
        let Some((note, head)) = ours.filter(|_| !self.is_behind_ledger).cloned() else {
            self.publish_roles(None);
            return Err(match unread {
                Some(error) => format!("the revision in force cannot be read: {error}"),
                None => format!(
                    "revision {ledgers} is in force, but the database does not have it: start a \
                     machine that has its copy, or run `exequatur apply`"
                ),
            });
        };
        let number = head.number;
        if !self.loaded.as_ref().is_some_and(|loaded| loaded.note == note && loaded.head == head) {
            if let Some((failed, at, fault)) = &self.load_failure
                && *failed == note
                && at.elapsed() < LOAD_AGAIN
            {
                return Err(fault.clone());
            }
            self.state.head = note;
            let header = head.revision;
            if let Err(cause) = self.load(note, head).await {
                let roles = self.read_roles(header).await;
                self.publish_roles(roles);
                let fault = format!(
                    "revision {number} is in force, but this machine cannot load it: {cause}. Repair \
                     that, or run `exequatur apply` with files that work"
                );
                self.load_failure = Some((note, Instant::now(), fault.clone()));
                return Err(fault);
            }
        }
        let compiled = &self.served.prepared.configured().compiled;
        // A restored database may have given the same number to another revision.
        if announced.is_some_and(|own| own.version == number && !compiled.has_digest(&own.digest.0))
        {
            self.publish_roles(None);
            return Err(format!(
                "the ledger has another revision {number} than this machine: run `exequatur apply`"
            ));
        }
        let settings = &self.served.prepared.configured().compiled.settings;
        self.publish_roles(Some(settings.effective_roles()));
        Ok(())
    }

    async fn load(&mut self, note: u64, head: RevisionPointer) -> Result<(), String> {
        let text = |error: SealedError| with_causes(&error);
        let header = self.archive.header(head.revision).await.map_err(text)?;
        let revision = self.candidate(header.content).await?;
        let candidate = match &head.trial {
            Some(trial) => Some(self.archive.header(trial.candidate).await.map_err(text)?),
            None => None,
        };
        let earlier = self.loaded.as_ref().filter(|loaded| loaded.candidate == candidate);
        let has_missed_trial =
            earlier.map_or(self.loaded.is_none(), |loaded| loaded.has_missed_trial);
        let mut trial = earlier.and_then(|loaded| loaded.trial.clone());
        if let Some((running, header)) = head.running_trial().zip(candidate.as_ref()) {
            let tried = self.candidate(header.content).await?;
            let policy = Arc::clone(tried.prepared.policy());
            let earlier = trial.as_ref().map(|(_, trial)| trial.as_ref());
            trial =
                Some((tried, Arc::new(Trial::new(policy, running.share, running.limits, earlier))));
        }
        let running = head.running_trial().and(trial.as_ref());
        let running =
            running.map(|(candidate, trial)| (Arc::clone(&candidate.prepared), Arc::clone(trial)));
        self.parts.installer.install(head.number, Arc::clone(&revision.prepared), running).await?;
        let clients = Arc::new(revision.prepared.policy().client_numbers.clone());
        self.served = revision;
        let loaded = Loaded {
            note,
            head: head.clone(),
            header: header.clone(),
            clients,
            candidate,
            trial,
            has_missed_trial,
        };
        let before = self.loaded.replace(loaded).map(|before| before.head.revision);
        self.retain_secret_uses();
        // The record of the start names the first revision.
        if self.state.files.is_some() && before != Some(head.revision) {
            self.record_loaded(head.revision, header).await;
        }
        Ok(())
    }

    /// Returns a content of the archive, prepared on this machine.
    async fn candidate(&mut self, digest: Fingerprint) -> Result<Arc<Candidate>, String> {
        let tried =
            self.loaded.as_ref().and_then(|loaded| loaded.trial.as_ref()).map(|trial| &trial.0);
        let mut known = [&self.checked, &self.served].into_iter().chain(tried);
        if let Some(known) = known.find(|known| known.digest == digest) {
            return Ok(Arc::clone(known));
        }
        let content = self.archive.content(digest).await.map_err(|error| with_causes(&error))?;
        self.prepare(content).await
    }

    /// Builds a content on this machine, with the function that a start uses.
    async fn prepare(&self, content: RevisionContent) -> Result<Arc<Candidate>, String> {
        let configured = self.compile(content.clone()).await?;
        let earlier = Arc::clone(&self.served.prepared);
        let prepared = self.parts.installer.prepare(configured, earlier).await?;
        Ok(Arc::new(Candidate { digest: encode(&content).1, content, prepared }))
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        run_blocking(&self.parts.seams.blocking, work).await
    }

    /// Takes over what the node has built since, for a change of the federation.
    async fn follow_federation(&mut self) {
        let (document, prepared) = self.parts.installer.installed().await;
        if self.started.compiled.federation != *document {
            self.started = Arc::new(self.started.with_document(&document));
        }
        if !Arc::ptr_eq(&prepared, &self.served.prepared) {
            let digest = self.served.digest;
            let content = self.served.content.clone();
            self.served = Arc::new(Candidate { digest, content, prepared });
            self.checked = Arc::clone(&self.served);
        }
    }

    async fn record_loaded(&self, digest: Fingerprint, header: RevisionHeader) {
        let RevisionHeader { number: revision, operator, reason, changes, .. } = header;
        tracing::info!(revision, "a revision of the configuration is in force");
        let policy_sha256 = base64url(&self.served.prepared.policy().digest);
        let revision_sha256 = digest.to_string();
        let event = Event::RevisionApplied {
            revision,
            revision_sha256,
            policy_sha256,
            operator,
            reason,
            changes,
            guarantees: recorded_guarantees(&self.served.prepared.configured().compiled.guarantees),
        };
        if let Err(error) = self.record(event).await {
            tracing::error!(revision, error, "cannot record that a revision is in force");
        }
    }

    async fn record(&self, event: Event) -> Result<(), String> {
        let record = AuditRecord::new(self.parts.seams.clock.now(), None, event);
        self.parts.audit.record_only(&record).await.map(drop).map_err(|error| error.to_string())
    }

    /// Lets the node serve clients, or not. `read_at` is a time before the revision pointer was read.
    fn set_fault(&mut self, fault: Option<String>, read_at: Option<Instant>) {
        let compiled = &self.served.prepared.configured().compiled;
        // A revision can have two digests. All machines use the one that the ledger has.
        let number = self.loaded.as_ref().map(|loaded| loaded.head.number);
        let announced =
            self.announced().filter(|own| Some(own.version) == number).map(|own| own.digest);
        let digest = announced.filter(|digest| compiled.has_digest(&digest.0));
        let digest = digest.unwrap_or(FixedBytes(compiled.policy.own_digest));
        let standing = self.loaded.as_ref().filter(|_| fault.is_none()).map(|loaded| Standing {
            announcement: OwnConfiguration {
                digest,
                revision: Some(loaded.head.number),
                label: Some(CopyLabel {
                    revision: loaded.head.number,
                    minimum_revision: loaded.header.minimum_revision(),
                    applied_at: loaded.header.at,
                }),
            },
            clients: Arc::clone(&loaded.clients),
            read_at,
        });
        self.parts.installer.set_standing(standing);
        self.state.fault = fault;
    }

    /// Keeps the uses of the secrets of clients that have two, also those from before a restart.
    fn retain_secret_uses(&self) {
        let of_client = |auth: &ClientAuth| {
            if let ClientAuth::Secret { hashes, .. } = auth
                && hashes.len() > 1
            {
                return hashes.iter().map(secret_fingerprint).collect();
            }
            Vec::new()
        };
        let clients = self.served.prepared.policy().clients.values();
        let rotating: BTreeSet<_> = clients.flat_map(|client| of_client(&client.auth)).collect();
        let uses = &self.parts.observations.secret_uses;
        uses.extend(self.machines.secret_uses());
        uses.retain(|secret| rotating.contains(secret));
    }

    /// Writes the revision in force and the candidate back to a database that has lost them.
    async fn restore(&mut self) {
        let Some(loaded) = &self.loaded else { return };
        if self.restored_at.is_some_and(|at| at.elapsed() < RESTORE_INTERVAL) {
            return;
        }
        let is_doubted = self.restored_at.is_none()
            || self.machines.running().any(|(_, note)| note.fault.is_some());
        let tried = loaded.head.trial.as_ref().zip(loaded.trial.as_ref());
        let tried = tried.map(|(trial, (candidate, _))| (trial.candidate, candidate));
        for (header, candidate) in
            std::iter::once((loaded.head.revision, &self.served)).chain(tried)
        {
            if let Err(error) = self.archive.restore(header, &candidate.content, is_doubted).await {
                tracing::debug!(%error, "cannot check that the database has the revision in force");
            }
        }
        self.restored_at = Some(Instant::now());
    }

    /// Updates what this machine notes of the region's members, its keys and its drill, and what the notes
    /// say of the others.
    fn follow_members(&mut self) {
        let region = self.parts.ledger.own().region;
        let ledger = self.parts.ledger.ledger();
        let members = ledger.members().filter(|(_, row)| row.region == region);
        let members: BTreeSet<String> = members.map(|(node, _)| node.to_string()).collect();
        self.noted.send_replace(self.machines.noted(&members));
        self.state.members = members.contains(&self.machines.own).then_some(members);
        let purposes = self.parts.installer.key_purposes().into_iter();
        self.state.key_purposes =
            Some(purposes.map(|purpose| purpose.as_str().to_owned()).collect());
        let drill = self.parts.observations.drills.current();
        let stopping = drill.filter(|running| running.plan.drill == Drill::LeaderLoss);
        // The node stops a second after the beginning.
        let end =
            |length: Ttl| self.parts.seams.clock.now().plus(length).plus(Ttl::from_seconds(1));
        self.state.stopped_until = stopping
            .map(|running| self.state.stopped_until.unwrap_or_else(|| end(running.plan.length)));
    }

    /// Returns the words for a machine that runs, in a message.
    fn label(&self, node: &str) -> String {
        self.machines.label(node, &self.state)
    }

    async fn write_note(&mut self) {
        let Observations { secret_uses, contacts, drills } = &self.parts.observations;
        let store = &self.parts.sealed.store;
        let at = self.parts.seams.clock.now();
        drills.note_outcomes(self.machines.drills());
        drills.note_balancer_proofs(self.machines.balancer_proofs());
        for heard in self.machines.contacts() {
            lock(contacts).merge(heard, at);
        }
        let values = &self.started.compiled.policy.values;
        self.state.settings.get_or_insert_with(|| MachineSettings::new(values));
        let note = MachineNote {
            state: self.state.clone(),
            at,
            secret_uses: secret_uses.all(),
            contacts: lock(contacts).clone(),
            last_drill: drills.last_outcome(),
            balancer_proofs: drills.balancer_proofs(),
        };
        let Some(before) = self.machines.revision_to_replace(&note, store.is_shared()) else {
            return;
        };
        let own = self.machines.own.clone();
        let note = Versioned { revision: before, value: note }.advance();
        let cell = MachineNote::of_node(&**store, &own);
        let saved = with_deadline(NOTE_MAX, cell.replace(before, &note)).await;
        match saved {
            Ok(true) => self.machines.insert(own, note, at),
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, "cannot write this machine's note"),
        }
    }

    /// Updates the copy in the state directory.
    async fn save_copy(&mut self) -> Result<(), String> {
        let Some(revision) = self.loaded.as_ref().map(|loaded| loaded.head.revision) else {
            return Ok(());
        };
        if self.saved == Some((revision, self.matched)) {
            return Ok(());
        }
        // A machine that has missed revisions gets their headers, to give them back after a loss.
        let _ = self.archive.history(Some(revision)).await;
        let copy = SavedRevision {
            content: self.served.content.clone(),
            machine: self.started.content.region.clone(),
            headers: self.archive.texts(revision).cloned().collect(),
            matched: self.matched,
        };
        let state = self.started.state.clone();
        let written =
            self.run_blocking(move || copy.write(&state).map_err(|error| with_causes(&error)));
        written.await.map_err(|cause| format!("cannot save a copy of the revision: {cause}"))?;
        self.saved = Some((revision, self.matched));
        Ok(())
    }

    /// Updates the health check and the overview.
    fn report(&self, unsaved: Option<String>) {
        let broken = self.state.files.clone().and_then(Result::err);
        let broken =
            broken.map(|fault| format!("the files of this machine cannot be applied: {fault}"));
        let mut warnings: Vec<String> =
            [broken, self.watch.refusal(), unsaved].into_iter().flatten().collect();
        let compiled = &self.served.prepared.configured().compiled;
        warnings.extend(compiled.describe_conflicts().chain(compiled.describe_closed_exits()));
        match &self.state.fault {
            Some(fault) => self.health_check.cannot_introspect(fault.clone()),
            None if warnings.is_empty() => self.health_check.ready(),
            None => self.health_check.degraded(warnings.join("; ")),
        }
        let Some(loaded) = &self.loaded else { return };
        let all = std::iter::once((&self.machines.own, &self.state)).chain(self.machines.running());
        let other_files =
            all.filter_map(|(node, note)| Some((node.clone(), loaded.describe_files(note)?)));
        let trial = loaded.head.trial.as_ref().zip(loaded.candidate.as_ref());
        self.overview.send_replace(ConfigurationOverview {
            revision: Some(loaded.header.clone()),
            other_files: other_files.collect(),
            weakening_consent: self.open_consent(),
            objections: compiled.describe_objections().collect(),
            trial: trial.map(|(trial, header)| {
                let comparison = loaded.trial.as_ref().map(|(_, tried)| tried.comparison());
                let comparison = comparison.unwrap_or_default();
                let gap = loaded.has_missed_trial.then_some(FigureGap::Restarted);
                let part = TrialPart { compared: comparison.compared, gap };
                TrialOverview {
                    operator: header.operator.clone(),
                    share: trial.share,
                    withdrawn: trial.withdrawn.clone(),
                    candidate: trial.candidate,
                    comparison,
                    machines: [(self.machines.own.clone(), part)].into(),
                }
            }),
        });
    }
}

impl Loaded {
    /// Returns why the files of a machine need an operator, if they do. Files that are only older than
    /// the revision in force need none: a pipeline never updates them.
    fn describe_files(&self, machine: &MachineState) -> Option<String> {
        let candidate = self.candidate.as_ref().map(|header| header.values);
        let text = match machine.files.as_ref()? {
            Err(_) => "cannot be applied",
            Ok(values) if machine.is_edited && candidate == Some(*values) => {
                "are those of the candidate"
            }
            // A machine that has not loaded this revision yet compares its files with an earlier one.
            Ok(values) if machine.is_edited && *values != self.header.values => {
                "were changed, and are not applied"
            }
            Ok(_) if machine.needs_restart => "have machine settings that need a restart",
            Ok(_) => return None,
        };
        Some(text.to_owned())
    }
}
