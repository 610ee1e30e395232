//! Follows the revisions of the region's configuration, and makes new ones for operators.
//!
//! The note `head` in the database names the revision in force. Every machine reads it twice a
//! second, and loads what it names. A machine that cannot, or that knows of a later revision from the
//! ledger, refuses clients: what it has may contain one that was removed.
//!
//! One task does all of this, one step at a time. [`exequatur_policy::revision`] has the rules.

mod apply;
mod archive;
mod files;
mod history;
mod machines;
mod plan;
mod queue;
mod saved;
mod watch;

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use exequatur_audit::{AuditRecord, Event};
use exequatur_cluster::consensus::{Consensus, control::ControlError};
use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::PolicyVersion;
use exequatur_membership::{ClusterPart, LoadedConfig, OwnConfiguration, PeerPort, RegionSource};
use exequatur_operator::{
    ManageRequest,
    manage::{ConfigurationOverview, TrialOverview},
};
use exequatur_platform::{clock::every, error_chain::with_causes, telemetry::health::Condition};
use exequatur_policy::{
    client::ClientAuth,
    operator::Operator,
    revision::{
        Fingerprint, Head, RevisionContent, RevisionHeader, record_parts, secret_fingerprint,
    },
};
use exequatur_revocation::RegisteredClients;
use exequatur_store::{HEAD_NOTE, StoreError};
use exequatur_verify::jose::base64url;
use serde_json::Value;
use tokio::{
    sync::{oneshot, watch as latest},
    time::Instant,
};

use self::{
    archive::{Archive, encode},
    machines::{MachineNote, MachineState, Machines},
    queue::{Entrance, Queue, Request},
    watch::FileWatch,
};
use super::{
    StartError,
    active::{Installed, send_if_changed},
    background_tasks::TaskParts,
    facade::{PreparedRevision, RevisionBuilder},
    sealed_store::{SealedError, SealedStore, with_deadline},
};
use crate::facade::Trial;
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
pub(super) struct StartingRevision {
    pub(super) prepared: Arc<PreparedRevision>,
    content: RevisionContent,
    /// The configuration of the machine's files.
    files: LoadedConfig,
    saved: Option<SavedRevision>,
}

/// The dependencies of the task.
pub(super) struct RevisionParts {
    serving: TaskParts,
    consensus: Arc<Consensus>,
    port: PeerPort,
}

/// The task that follows and makes revisions.
pub(super) struct Revisions {
    parts: RevisionParts,
    /// The configuration of the machine's files at the start, which has the machine settings,
    /// with the document that the node applies now.
    started: Arc<LoadedConfig>,
    source: RegionSource,
    archive: Archive,
    machines: Machines,
    /// What this machine tells the others.
    state: MachineState,
    /// The head as last read, with the revision of its note.
    head: Option<(u64, Head)>,
    /// True if the ledger knows of a revision that the database lacks.
    is_behind_ledger: bool,
    loaded: Option<Loaded>,
    /// The revision whose parts the node has, which is not in force before the first is loaded.
    served: Arc<Candidate>,
    /// The content that was checked last, which is most likely the next to be loaded.
    checked: Arc<Candidate>,
    /// The operator and the content of the last check that was recorded.
    last_check: Option<(String, Fingerprint)>,
    load_failure: Option<(u64, Instant, String)>,
    restored_at: Option<Instant>,
    /// The header of the last revision that the machine's files have equalled.
    matched: Option<Fingerprint>,
    /// What the copy in the state directory has: the header of its revision, and `matched`.
    saved: Option<(Fingerprint, Option<Fingerprint>)>,
    watch: FileWatch,
    condition: Condition,
    requests: Queue,
    overview: latest::Sender<ConfigurationOverview>,
}

/// A content that this machine can serve.
struct Candidate {
    digest: Fingerprint,
    content: RevisionContent,
    prepared: Arc<PreparedRevision>,
}

/// The head that the node has loaded.
struct Loaded {
    note: u64,
    head: Head,
    header: RevisionHeader,
    clients: Arc<BTreeSet<u32>>,
    /// The header of the candidate that is or was tried.
    candidate: Option<RevisionHeader>,
    /// That candidate, if this node has tried it.
    trial: Option<(Arc<Candidate>, Arc<Trial>)>,
}

/// The operators' access to the task.
pub(super) struct RevisionsHandle {
    requests: Entrance,
    overview: latest::Receiver<ConfigurationOverview>,
}

impl StartingRevision {
    /// Prepares the machine's copy of the revision in force, so that files which were never applied
    /// cannot prevent a start. Without a usable copy, it prepares the files.
    pub(super) fn prepare(
        files: LoadedConfig,
        builder: &RevisionBuilder,
    ) -> Result<Self, StartError> {
        let saved = files.source.as_ref().and_then(|_| SavedRevision::read(&files.state));
        let copy = saved.as_ref().and_then(|saved| {
            let prepared = builder.prepare(files.with_revision(&saved.content).ok()?, None).ok()?;
            Some((prepared, saved.content.clone()))
        });
        let (prepared, content) = match copy {
            Some(copy) => copy,
            None => (builder.prepare(files.clone(), None)?, files.content.clone()),
        };
        Ok(Self { prepared: Arc::new(prepared), content, files, saved })
    }
}

impl RevisionParts {
    pub(super) fn new(serving: &TaskParts, cluster: &ClusterPart) -> Self {
        Self {
            serving: serving.clone(),
            consensus: Arc::clone(&cluster.consensus),
            port: cluster.port.clone(),
        }
    }
}

impl RevisionsHandle {
    /// Passes a request to the task, which completes it even if the operator goes away.
    pub(super) async fn ask(
        &self,
        operator: &Operator,
        request: ManageRequest,
    ) -> Result<Value, ControlError> {
        let (answer, answered) = oneshot::channel();
        let busy = "too many requests about the configuration are waiting: try again later";
        if !self.requests.add(Request { operator: operator.clone(), request, answer }) {
            return Err(ControlError::Local(busy.to_owned()));
        }
        let stops = "the node stops: `exequatur status` on another machine shows what is in force";
        answered.await.map_err(|_| ControlError::Local(stops.to_owned()))?
    }

    pub(super) fn overview(&self) -> ConfigurationOverview {
        self.overview.borrow().clone()
    }
}

impl Revisions {
    /// Creates the task, unless the node has no region file to follow.
    pub(super) fn new(
        starting: StartingRevision,
        parts: RevisionParts,
        objects: SealedStore,
    ) -> Option<Self> {
        let StartingRevision { prepared, content, files, saved } = starting;
        let source = files.source.clone()?;
        let TaskParts { health, .. } = &parts.serving;
        let region = files.compiled.policy.region.to_string();
        let mut archive = Archive::new(objects, region);
        let matched = saved.as_ref().and_then(|saved| saved.matched);
        for text in saved.into_iter().flat_map(|saved| saved.headers) {
            archive.verify(text);
        }
        let served = Arc::new(Candidate { digest: encode(&content).1, content, prepared });
        Some(Self {
            started: Arc::new(files),
            source,
            archive,
            machines: Machines::new(parts.consensus.own().node.to_string()),
            state: MachineState::default(),
            head: None,
            is_behind_ledger: false,
            loaded: None,
            checked: Arc::clone(&served),
            served,
            last_check: None,
            load_failure: None,
            restored_at: None,
            matched,
            saved: None,
            watch: FileWatch::default(),
            condition: health.condition("configuration"),
            requests: Queue::new(),
            overview: latest::Sender::default(),
            parts,
        })
    }

    pub(super) fn handle(&self) -> RevisionsHandle {
        RevisionsHandle {
            requests: self.requests.entrance.clone(),
            overview: self.overview.subscribe(),
        }
    }

    /// Returns the number of the revision in force, if the node serves it.
    pub(super) fn number(&self) -> Option<u64> {
        self.loaded.as_ref().filter(|_| self.state.fault.is_none()).map(|it| it.head.number)
    }

    /// Follows revisions and files, and answers operators. Never returns.
    pub(super) async fn run(mut self: Box<Self>) -> Infallible {
        let (mut due, reload) = (every(POLL_INTERVAL), Arc::clone(&self.source.reload));
        loop {
            tokio::select! {
                biased;
                _ = due.tick() => {}
                () = reload.notified() => self.watch.reload(),
                // The operator may have gone before the request began. It must not take effect then.
                Some(Request { operator, request, answer }) = self.requests.next() => if !answer.is_closed() {
                    self.follow_federation().await;
                    let _ = answer.send(self.answer(&operator, request).await);
                },
            }
            if self.poll().await.is_ok() {
                self.withdraw_if_exceeded().await;
                self.apply_watched_files().await;
            }
        }
    }

    /// Reads the notes, loads what is in force, and tells the other machines.
    ///
    /// # Errors
    /// The database cannot be read. The node continues with what it knows.
    pub(super) async fn poll(&mut self) -> Result<(), StoreError> {
        self.follow_federation().await;
        // INVARIANT: read the ledger before the database, which has each revision first.
        let (announced, began) = (self.announced(), Instant::now());
        let note_read = self.parts.serving.state.view_age.begin_revision_read();
        let mut read = self.read_notes().await;
        let mut fault = None;
        if read.is_ok() && self.head.is_none() && announced.is_none() {
            fault = self.make_first_revision().await.err();
            read = self.read_notes().await;
        }
        if fault.is_none() {
            fault = self.follow_head(announced, read.as_ref().err()).await.err();
        }
        self.set_fault(fault, read.is_ok().then_some(began));
        if read.is_ok() {
            note_read();
        }
        self.read_files().await;
        if read.is_ok() {
            self.restore().await;
            self.answer_checks().await;
            self.write_note().await;
        }
        let unsaved = self.save_copy().await.err();
        self.report(unsaved);
        read
    }

    /// Returns the revision that the ledger knows of.
    fn announced(&self) -> Option<PolicyVersion> {
        let consensus = &self.parts.consensus;
        consensus.ledger().config(consensus.own().region).and_then(|row| row.own)
    }

    async fn read_notes(&mut self) -> Result<(), StoreError> {
        let TaskParts { store, state, .. } = &self.parts.serving;
        let notes = with_deadline(NOTE_MAX, store.notes()).await?;
        self.machines.read(&notes, state.clock.now());
        let head = notes.iter().find(|note| note.name == HEAD_NOTE);
        let head = head.map(|note| Ok((note.revision, serde_json::from_slice(&note.value)?)));
        self.head =
            head.transpose().map_err(|error: serde_json::Error| StoreError::Unavailable {
                code: format!("the note `head` is of another release: {error}"),
            })?;
        Ok(())
    }

    /// Loads the head if it is new. Returns the reason why the node does not have what is in force.
    async fn follow_head(
        &mut self,
        announced: Option<PolicyVersion>,
        unread: Option<&StoreError>,
    ) -> Result<(), String> {
        let (ledgers, ours) = (announced.map_or(0, |it| it.version), self.head.as_ref());
        self.is_behind_ledger = ledgers > ours.map_or(0, |(_, head)| head.number);
        let Some((note, head)) = ours.filter(|_| !self.is_behind_ledger).cloned() else {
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
            if let Err(cause) = self.load(note, head).await {
                let fault = format!(
                    "revision {number} is in force, but this machine cannot load it: {cause}. Repair \
                     that, or run `exequatur apply` with files that work"
                );
                self.load_failure = Some((note, Instant::now(), fault.clone()));
                return Err(fault);
            }
        }
        let digest = FixedBytes(self.served.prepared.own.policy.own_digest);
        if announced.is_some_and(|it| it.version == number && it.digest != digest) {
            return Err(format!(
                "the ledger has another revision {number} than this machine: run `exequatur apply`"
            ));
        }
        Ok(())
    }

    async fn load(&mut self, note: u64, head: Head) -> Result<(), String> {
        let text = |error: SealedError| with_causes(&error);
        let header = self.archive.header(head.revision).await.map_err(text)?;
        let revision = self.candidate(header.content).await?;
        let candidate = match &head.trial {
            Some(trial) => Some(self.archive.header(trial.candidate).await.map_err(text)?),
            None => None,
        };
        let earlier = self.loaded.as_ref().filter(|loaded| loaded.candidate == candidate);
        let mut trial = earlier.and_then(|loaded| loaded.trial.clone());
        if let Some((running, header)) = head.running_trial().zip(candidate.as_ref()) {
            let tried = self.candidate(header.content).await?;
            let policy = Arc::clone(&tried.prepared.own.policy);
            let earlier = trial.as_ref().map(|(_, trial)| trial.as_ref());
            trial =
                Some((tried, Arc::new(Trial::new(policy, running.share, running.limits, earlier))));
        }
        let running = head.running_trial().and(trial.as_ref());
        let running = running.map(|(it, trial)| (Arc::clone(&it.prepared), Arc::clone(trial)));
        let TaskParts { active, state, .. } = &self.parts.serving;
        active
            .install(Installed { revision: Arc::clone(&revision.prepared), trial: running })
            .await?;
        state.metrics.regions.revision.set(head.number.try_into().unwrap_or(i64::MAX));
        let clients = Arc::new(revision.prepared.own.policy.client_numbers.clone());
        self.served = revision;
        let loaded =
            Loaded { note, head: head.clone(), header: header.clone(), clients, candidate, trial };
        let before = self.loaded.replace(loaded).map(|before| before.head.revision);
        self.forget_secret_uses();
        // The record of the start names the first revision.
        if self.state.files.is_some() && before != Some(head.revision) {
            self.record_loaded(head.revision, header).await;
        }
        Ok(())
    }

    /// Returns a content of the archive, prepared on this machine.
    async fn candidate(&mut self, digest: Fingerprint) -> Result<Arc<Candidate>, String> {
        let tried = self.loaded.as_ref().and_then(|loaded| loaded.trial.as_ref()).map(|it| &it.0);
        let mut known = [&self.checked, &self.served].into_iter().chain(tried);
        if let Some(known) = known.find(|known| known.digest == digest) {
            return Ok(Arc::clone(known));
        }
        let content = self.archive.content(digest).await.map_err(|error| with_causes(&error))?;
        self.prepare(content).await
    }

    /// Builds a content on this machine, with the function that a start uses.
    async fn prepare(&self, content: RevisionContent) -> Result<Arc<Candidate>, String> {
        let (builder, earlier) = (&self.parts.serving.active.builder, &self.served.prepared);
        let prepared = builder.build(Arc::clone(&self.started), content.clone(), earlier).await?;
        Ok(Arc::new(Candidate { digest: encode(&content).1, content, prepared }))
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        self.parts.serving.active.builder.run_blocking(work).await
    }

    /// Takes over what the node has built since, for a change of the federation.
    async fn follow_federation(&mut self) {
        let active = &self.parts.serving.active;
        let document = Arc::clone(&active.documents.known().borrow().applied.document);
        let prepared = active.prepared().await;
        if self.started.compiled.federation != *document {
            self.started = Arc::new(self.started.with_document(&document));
        }
        if !Arc::ptr_eq(&prepared, &self.served.prepared) {
            let (digest, content) = (self.served.digest, self.served.content.clone());
            self.served = Arc::new(Candidate { digest, content, prepared });
            self.checked = Arc::clone(&self.served);
        }
    }

    async fn record_loaded(&self, digest: Fingerprint, header: RevisionHeader) {
        let RevisionHeader { number: revision, operator, reason, changes, .. } = header;
        tracing::info!(revision, "a revision of the configuration is in force");
        let policy_sha256 = base64url(&self.served.prepared.own.policy.digest);
        let revision_sha256 = digest.to_string();
        let event = Event::RevisionApplied {
            revision,
            revision_sha256,
            policy_sha256,
            operator,
            reason,
            changes,
        };
        if let Err(error) = self.record(event).await {
            tracing::error!(revision, error, "cannot record that a revision is in force");
        }
    }

    async fn record(&self, event: Event) -> Result<(), String> {
        let state = &self.parts.serving.state;
        let record = AuditRecord::new(state.clock.now(), None, event);
        state.audit.record_only(&record).await.map(drop).map_err(|error| error.to_string())
    }

    /// Records an action with all of `lines`, in as many records as they need.
    async fn record_in_parts(
        &self,
        operator: &str,
        action: &'static str,
        target: &str,
        lines: &[String],
    ) -> Result<(), String> {
        let acting = |target, reason| Event::OperatorActing {
            operator: operator.to_owned(),
            action,
            target: Some(target),
            reason,
        };
        let parts = record_parts(lines);
        let count = parts.len();
        if count == 0 {
            return self.record(acting(target.to_owned(), None)).await;
        }
        for (number, part) in (1..).zip(parts) {
            self.record(acting(format!("{target}, part {number} of {count}"), Some(part))).await?;
        }
        Ok(())
    }

    /// Lets the node serve clients, or not. `read_at` is a time before the head was read.
    fn set_fault(&mut self, fault: Option<String>, read_at: Option<Instant>) {
        let TaskParts { active, state, .. } = &self.parts.serving;
        state.lacks_revision.store(fault.is_some(), Ordering::Relaxed);
        let loaded = self.loaded.as_ref().filter(|_| fault.is_none());
        let digest = FixedBytes(self.served.prepared.own.policy.own_digest);
        let announcement =
            loaded.map(|it| OwnConfiguration { digest, revision: Some(it.head.number) });
        send_if_changed(&active.settings.announcement, announcement);
        if let Some((loaded, at)) = loaded.zip(read_at) {
            let clients =
                RegisteredClients { numbers: Arc::clone(&loaded.clients), as_of: Some(at) };
            active.settings.clients.send_replace(Some(clients));
        }
        self.state.fault = fault;
    }

    /// Keeps the uses of the secrets of clients that have two, also those from before a restart.
    fn forget_secret_uses(&self) {
        let of_client = |auth: &ClientAuth| {
            if let ClientAuth::Secret { hashes, .. } = auth
                && hashes.len() > 1
            {
                return hashes.iter().map(secret_fingerprint).collect();
            }
            Vec::new()
        };
        let clients = self.served.prepared.own.policy.clients.values();
        let rotating: BTreeSet<_> = clients.flat_map(|client| of_client(&client.auth)).collect();
        let uses = &self.parts.serving.state.secret_uses;
        uses.extend(self.machines.secret_uses());
        uses.retain(|secret| rotating.contains(secret));
    }

    /// Gives the database back what it has lost of the revision in force and of the candidate.
    async fn restore(&mut self) {
        let Some(loaded) = &self.loaded else { return };
        if self.restored_at.is_some_and(|at| at.elapsed() < RESTORE_INTERVAL) {
            return;
        }
        let is_doubted =
            self.restored_at.is_none() || self.machines.running().any(|(_, it)| it.fault.is_some());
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

    /// Checks the contents that other machines ask about.
    async fn answer_checks(&mut self) {
        let asked: BTreeMap<u64, Fingerprint> =
            self.machines.running().filter_map(|(_, it)| it.asks).collect();
        self.state.answers.retain(|number, _| asked.contains_key(number));
        for (number, digest) in asked {
            if !self.state.answers.contains_key(&number) {
                let answer = match self.archive.content(digest).await {
                    Ok(content) => self.check(content).await,
                    Err(error) => Err(with_causes(&error)),
                };
                self.state.answers.insert(number, answer);
            }
        }
    }

    async fn write_note(&mut self) {
        let TaskParts { store, state, drills, .. } = &self.parts.serving;
        let at = state.clock.now();
        drills.note_outcomes(self.machines.drills());
        for heard in self.machines.contacts() {
            state.logout_channels.contacts().merge(heard, at);
        }
        let note = MachineNote {
            state: self.state.clone(),
            at,
            secret_uses: state.secret_uses.all(),
            contacts: state.logout_channels.contacts().clone(),
            last_drill: drills.last_outcome(),
        };
        let Some(note) = self.machines.due_note(&note, store.is_shared()) else { return };
        match with_deadline(NOTE_MAX, store.write_note(note.clone())).await {
            Ok(true) => self.machines.read(&[note], at),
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
        let written = self.run_blocking(move || copy.write(&state).map_err(|it| with_causes(&it)));
        written.await.map_err(|cause| format!("cannot save a copy of the revision: {cause}"))?;
        self.saved = Some((revision, self.matched));
        Ok(())
    }

    /// Updates the condition and the overview.
    fn report(&self, unsaved: Option<String>) {
        let broken = self.state.files.clone().and_then(Result::err);
        let broken =
            broken.map(|fault| format!("the files of this machine cannot be applied: {fault}"));
        let warnings: Vec<String> =
            [broken, self.watch.refusal(), unsaved].into_iter().flatten().collect();
        match &self.state.fault {
            Some(fault) => self.condition.cannot_introspect(fault.clone()),
            None if warnings.is_empty() => self.condition.ready(),
            None => self.condition.degraded(warnings.join("; ")),
        }
        let Some(loaded) = &self.loaded else { return };
        let all = std::iter::once((&self.machines.own, &self.state)).chain(self.machines.running());
        let other_files =
            all.filter_map(|(node, it)| Some((node.clone(), loaded.describe_files(it)?)));
        let trial = loaded.head.trial.as_ref().zip(loaded.candidate.as_ref());
        self.overview.send_replace(ConfigurationOverview {
            revision: Some(loaded.header.clone()),
            other_files: other_files.collect(),
            trial: trial.map(|(trial, header)| TrialOverview {
                operator: header.operator.clone(),
                share: trial.share,
                withdrawn: trial.withdrawn.clone(),
                comparison: loaded
                    .trial
                    .as_ref()
                    .map(|(_, it)| it.comparison())
                    .unwrap_or_default(),
            }),
        });
    }
}

impl Loaded {
    /// Returns how the files of a machine differ from what is in force, if they do.
    fn describe_files(&self, machine: &MachineState) -> Option<String> {
        let candidate = self.candidate.as_ref().map(|header| header.values);
        let text = match machine.files.as_ref()? {
            Err(_) => "cannot be applied",
            Ok(values) if candidate == Some(*values) => "are those of the candidate",
            Ok(values) if *values != self.header.values => "differ from the revision in force",
            Ok(_) if machine.needs_restart => "have machine settings that need a restart",
            Ok(_) => return None,
        };
        Some(text.to_owned())
    }
}
