//! Follows the files of the region and the state that its nodes share.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_audit::{AuditRecord, Event};
use exequatur_core::time::Ttl;
use exequatur_issuance::audit::AuditLog;
use exequatur_membership::RulesFile;
use exequatur_platform::{
    blocking::{self, BlockingExecutor},
    clock::{Clock, next_tick, within},
    telemetry::health::Condition,
};
use exequatur_policy::rollout::{BUCKETS, Rollout, RulesVersion};
use exequatur_store::{Note, Store, StoreError};
use tokio::sync::Notify;

use super::{
    NodeRules, RuleVersions, Version, View,
    files::{FileChange, WatchedFile, drift},
    nodes::{ROLLOUT, SeenNotes},
};

/// The interval at which the shared state is read while a next version exists. A revert reaches
/// every node within this time.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);
/// The interval at which files are read, and the shared state while there is no next version.
const FILES_INTERVAL: Duration = Duration::from_secs(2);
/// The interval at which a node confirms its versions while there is no next version.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The time limit to read or write the shared state.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// The time for which a node assigns versions after it has confirmed the state.
const LEASE: Ttl = Ttl::from_seconds(5);
/// The same time while there is no next version. No roll-out begins without such a node, unless it
/// has just started.
const IDLE_LEASE: Ttl = Ttl::from_seconds(120);

/// The parts that the task needs.
pub(crate) struct WatchParts {
    pub(crate) versions: Arc<RuleVersions>,
    pub(crate) file: RulesFile,
    /// The text of `federation.toml`, which the next version is compiled with.
    pub(crate) federation: String,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) audit: AuditLog,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) blocking: Arc<dyn BlockingExecutor>,
    pub(crate) condition: Condition,
    /// Wakes the task after an operator has changed the state.
    pub(crate) changed: Arc<Notify>,
}

/// The task that keeps the versions up to date.
pub(crate) struct RulesWatch {
    parts: WatchParts,
    /// The name of this node in the notes: the log with which it started.
    node: String,
    view: View,
    files: Option<Files>,
    files_read_at: Option<Duration>,
    seen: SeenNotes,
    confirmed_at: Option<Duration>,
    confirmed: Option<NodeRules>,
    /// The time of the boot clock until which other nodes wait for this one before they apply a new
    /// state; `None` if no other node uses the database.
    awaited_until: Option<Duration>,
    /// The reason why the installed file is not what the node applies.
    drift: Option<String>,
}

/// The watched files: the next version and the installed one.
#[derive(Default)]
struct Files {
    next: WatchedFile,
    installed: WatchedFile,
}

impl RulesWatch {
    /// Creates the task. Until it has read the shared state, the node issues no token.
    pub(crate) fn new(parts: WatchParts) -> Self {
        let view = View { is_unknown: true, ..View::default() };
        parts.versions.show(view.clone());
        let awaited_until = parts.store.is_shared().then_some(Duration::ZERO);
        Self {
            node: parts.store.log().to_string(),
            parts,
            view,
            files: Some(Files::default()),
            files_read_at: None,
            seen: SeenNotes::default(),
            confirmed_at: None,
            confirmed: None,
            awaited_until,
            drift: None,
        }
    }

    /// Follows files and state. Never returns.
    pub(crate) async fn run(mut self) -> Infallible {
        let mut is_woken = false;
        loop {
            // If no other node uses the database, its state changes only during a roll-out.
            let is_settled = !self.view.is_staged() && !self.view.is_unknown;
            if is_settled && !is_woken && !self.parts.store.is_shared() {
                self.read_files().await;
                self.show();
            } else {
                self.poll().await;
            }
            let pause = if self.view.is_staged() { LOOK_INTERVAL } else { FILES_INTERVAL };
            let changed = Arc::clone(&self.parts.changed);
            is_woken = tokio::time::timeout_at(next_tick(pause), changed.notified()).await.is_ok();
        }
    }

    /// Reads what has changed, and shows it to requests.
    pub(crate) async fn poll(&mut self) {
        let now = self.parts.clock.monotonic();
        let is_due = |at| now.saturating_sub(at) >= FILES_INTERVAL;
        if !self.view.is_staged() || self.files_read_at.is_none_or(is_due) {
            self.files_read_at = Some(now);
            self.read_files().await;
        }
        let mut read = self.read_state().await;
        // After a start or a pause, other nodes did not wait for this one until it confirmed the
        // state. The state may have changed before that, so read it again.
        if read.is_ok() && self.view.is_outdated(self.parts.clock.moment().boottime) {
            read = self.read_state().await;
        }
        if let Err(error) = read {
            tracing::debug!(%error, "cannot read the state of the rules from the database");
        }
        self.show();
    }

    fn show(&mut self) {
        self.parts.versions.show(self.view.clone());
        self.report();
    }

    async fn read_files(&mut self) {
        let Some(mut files) = self.files.take() else { return };
        let (file, federation) = (self.parts.file.clone(), self.parts.federation.clone());
        let read = blocking::run(Arc::clone(&self.parts.blocking), move || {
            let next = files.next.read(&file.next(), &federation);
            let installed = if file.reports_drift {
                files.installed.read(&file.path, &federation)
            } else {
                FileChange::Nothing
            };
            (files, next, installed)
        });
        let Ok((files, next, installed)) = read.await else {
            self.files = Some(Files::default());
            return;
        };
        self.files = Some(files);
        let applied = &self.parts.versions.installed;
        match next {
            FileChange::Nothing => {}
            FileChange::Absent => (self.view.next, self.view.next_fault) = (None, None),
            FileChange::Now(found) => {
                let staged = found.and_then(|found| {
                    applied.policy.with_rules_from(&found).map_err(|fault| fault.to_string())
                });
                (self.view.next, self.view.next_fault) = match staged {
                    Ok(policy) => {
                        let next = Version::new(Arc::new(policy));
                        ((next.id != applied.id).then_some(next), None)
                    }
                    Err(fault) => (None, Some(fault)),
                };
                if let Some(next) = &self.view.next {
                    tracing::info!(version = %next.id, "comparing the next version of the rules");
                }
            }
        }
        match installed {
            FileChange::Nothing => {}
            FileChange::Absent => self.drift = Some("the region file is missing".to_owned()),
            FileChange::Now(Ok(found)) => {
                self.drift = drift(&self.parts.file.path, applied, &found);
            }
            FileChange::Now(Err(fault)) => self.drift = Some(fault),
        }
    }

    /// Reads the state that the nodes share, and confirms it.
    async fn read_state(&mut self) -> Result<(), StoreError> {
        // While other nodes wait for this one, they apply no state after the one that is read now.
        let until = self.awaited_until;
        let mut notes = with_deadline(self.parts.store.notes()).await?;
        let now = self.parts.clock.moment();
        self.view.until = until;
        let rollout = notes.iter().find(|note| note.name == ROLLOUT);
        let revision = rollout.map_or(0, |note| note.revision);
        if revision != self.view.revision || self.view.is_unknown {
            let read = rollout.map_or(Ok(None), |note| serde_json::from_slice(&note.value));
            self.view.is_unknown = read.is_err();
            self.view.rollout = read.map_err(|error| {
                let code = format!("the state of the roll-out cannot be read: {error}");
                StoreError::Unavailable { code }
            })?;
            self.view.revision = revision;
            self.view.agreed = false;
            // Requests must follow the new state before other nodes learn that this one does.
            self.parts.versions.show(self.view.clone());
        }
        if self.parts.store.is_shared() {
            self.confirm(&mut notes).await?;
        }
        (self.view.nodes, self.view.agreed) = self.seen.read(&notes, revision, now);
        self.finish_or_withdraw().await
    }

    /// Saves this node's versions, and the state that it applies, also in `notes`.
    async fn confirm(&mut self, notes: &mut Vec<Note>) -> Result<(), StoreError> {
        let (versions, store) = (&self.parts.versions, &self.parts.store);
        let started = self.parts.clock.moment().boottime;
        let is_staged = self.view.is_staged();
        let (interval, lease) =
            if is_staged { (FILES_INTERVAL, LEASE) } else { (IDLE_INTERVAL, IDLE_LEASE) };
        let until = started + Duration::from_secs(lease.seconds().into());
        if self.awaited_until.is_some_and(|known| known > until) {
            // Other nodes may read the note before this one learns that it was saved.
            self.awaited_until = Some(until);
            self.view.until = self.view.until.map(|known| known.min(until));
            versions.show(self.view.clone());
        }
        let own = NodeRules {
            node: self.node.clone(),
            installed: versions.installed.id.clone(),
            next: self.view.next.as_ref().map(|next| next.id.clone()),
            confirmed: self.view.revision,
            lease,
            at: self.parts.clock.now(),
        };
        let is_recent = self.confirmed_at.is_some_and(|at| started.saturating_sub(at) < interval);
        let same = |known: &NodeRules| NodeRules { at: own.at, ..known.clone() } == own;
        let is_known = self.confirmed.as_ref().is_some_and(same);
        if is_recent && is_known {
            return Ok(());
        }
        let name = NodeRules::name(&own.node);
        let known = notes.iter().find(|note| note.name == name).map_or(0, |note| note.revision);
        let value = serde_json::to_vec(&own).unwrap_or_default();
        let note = Note { name, revision: known + 1, value };
        if with_deadline(store.write_note(note.clone())).await? {
            self.confirmed_at = Some(started);
            self.awaited_until = Some(until);
            self.confirmed = Some(own);
            notes.retain(|known| known.name != note.name);
            notes.push(note);
        }
        Ok(())
    }

    /// Returns whether this node has a version.
    fn has(&self, version: &RulesVersion) -> bool {
        let next = self.view.next.as_ref();
        self.parts.versions.installed.id == *version || next.is_some_and(|of| of.id == *version)
    }

    /// Ends the roll-out if every node has the version installed that applies to all subjects, or a
    /// third one. Withdraws the new version if a limit is exceeded.
    async fn finish_or_withdraw(&self) -> Result<(), StoreError> {
        let View { revision, agreed, nodes, .. } = &self.view;
        let Some(rollout) = self.view.open_rollout() else { return Ok(()) };
        let versions = &self.parts.versions;
        let is_installed = |version: &RulesVersion| {
            versions.installed.id == *version && nodes.iter().all(|node| node.installed == *version)
        };
        let is_gone = |version: &RulesVersion| {
            !self.has(version) && !nodes.iter().any(|node| node.has(version))
        };
        let is_replaced = is_gone(&rollout.base) && is_gone(&rollout.version);
        let end = match rollout.share {
            0 if is_installed(&rollout.base) => {
                Some(state(Some(&Rollout { is_over: true, ..rollout.clone() }), revision + 1))
            }
            BUCKETS if is_installed(&rollout.version) => Some(state(None, revision + 1)),
            // No node has the versions of the roll-out, so none issues tokens until it ends.
            _ if is_replaced && is_installed(&versions.installed.id) => {
                Some(state(None, revision + 1))
            }
            _ => None,
        };
        if let Some(end) = end.filter(|_| *agreed) {
            with_deadline(self.parts.store.write_note(end)).await?;
            return Ok(());
        }
        let Some(why) = versions.exceeded_limit(rollout) else { return Ok(()) };
        let version = rollout.version.to_string();
        let back = rollout.to_share(0, *agreed, Some(why.clone()));
        if with_deadline(self.parts.store.write_note(state(Some(&back), revision + 1))).await? {
            tracing::warn!(version, why, "withdrew the new version of the rules");
            let event = Event::RulesWithdrawn { version, why };
            let record = AuditRecord::new(self.parts.clock.now(), None, event);
            if let Err(error) = self.parts.audit.record_only(&record).await {
                tracing::error!(%error, "cannot record that the rules were withdrawn");
            }
        }
        Ok(())
    }

    fn report(&self) {
        let View { next_fault, nodes, .. } = &self.view;
        let installed = &self.parts.versions.installed.id;
        let open = self.view.open_rollout();
        let lacks = open.and_then(|rollout| rollout.applied().find(|version| !self.has(version)));
        let faults: Vec<&str> = next_fault.iter().chain(&self.drift).map(String::as_str).collect();
        let differs = nodes.iter().find(|node| open.is_none() && node.installed != *installed);
        if let Some(version) = lacks {
            self.parts.condition.cannot_issue(format!(
                "this node has no file with the rules {version}, which the region applies: install \
                 it, or run `exequatur policy revert`"
            ));
        } else if !faults.is_empty() {
            self.parts.condition.degraded(faults.join("; "));
        } else if let Some(node) = differs {
            self.parts.condition.degraded(format!(
                "node {} has the rules {}, and this one has {installed}",
                node.node, node.installed
            ));
        } else {
            self.parts.condition.ready();
        }
    }
}

/// Returns the next revision of the shared state.
pub(super) fn state(rollout: Option<&Rollout>, revision: u64) -> Note {
    let value = serde_json::to_vec(&rollout).unwrap_or_default();
    Note { name: ROLLOUT.to_vec(), revision, value }
}

/// Limits the time of a database request.
async fn with_deadline<T>(
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let late = || StoreError::Unavailable { code: "no answer in time".to_owned() };
    within(ANSWER_MAX, request).await.unwrap_or_else(|_| Err(late()))
}
