//! Compares, rolls out and reverts versions of the rules, for operators.

use std::{sync::Arc, time::Duration};

use exequatur_cluster::consensus::control::ControlError;
use exequatur_core::fixed::FixedBytes;
use exequatur_exchange::comparison::Comparison;
use exequatur_platform::clock::{Clock, within};
use exequatur_policy::{
    change::Summary,
    rollout::{BUCKETS, Rollout, RulesVersion, StopLimits},
};
use exequatur_store::{Store, StoreError};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::{NodeRules, RuleVersions, nodes::ROLLOUT, watch::state};

/// The interval at which the confirmation of a change is checked.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(50);
/// The time in which every node confirms a change, or the others no longer wait for it.
const CONFIRM_MAX: Duration = Duration::from_secs(16);
/// The time limit for a request to the database. An operator can wait longer than the task that
/// follows the state, and should not see an error for a change that is saved a moment later.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// The maximum number of attempts of a revert, if others change the state at the same time.
const REVERT_ATTEMPTS_MAX: u32 = 10;

/// The versions of the rules on a node, and what would differ between them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RulesReport {
    /// The installed version.
    pub installed: RulesVersion,
    /// The SHA-256 digest of the installed file and the files that it names, in hexadecimal digits.
    pub installed_sha256: String,
    /// The next version, if there is one.
    pub next: Option<RulesVersion>,
    /// The reason why the file of the next version cannot be used.
    pub next_fault: Option<String>,
    /// The roll-out, if there is or was one.
    pub rollout: Option<Rollout>,
    /// True if every node applies the last change of the roll-out.
    pub agreed: bool,
    /// The nodes that share the region's database.
    pub nodes: Vec<NodeRules>,
    /// The differences between both versions for the requests to this node.
    pub comparison: Comparison,
    /// What the installed version permits, if the request asks for it.
    pub permissions: Option<Summary>,
}

/// Changes and reports the roll-out.
#[derive(Clone)]
pub(crate) struct RulesControl {
    pub(crate) versions: Arc<RuleVersions>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) clock: Arc<dyn Clock>,
    /// Wakes the task that follows the state.
    pub(crate) changed: Arc<Notify>,
}

impl RulesControl {
    /// Returns the report. A summary is long, and only a comparison with a file needs it.
    pub(crate) fn report(&self, with_permissions: bool) -> RulesReport {
        let (versions, view) = (&self.versions, self.versions.view.load());
        RulesReport {
            installed: versions.installed.id.clone(),
            installed_sha256: FixedBytes(versions.installed.policy.own_digest).to_string(),
            next: view.next.as_ref().map(|next| next.id.clone()),
            next_fault: view.next_fault.clone(),
            rollout: view.rollout.clone(),
            agreed: view.agreed,
            nodes: view.nodes.clone(),
            comparison: versions.measurement().tally.comparison(),
            permissions: with_permissions.then(|| Summary::new(&versions.installed.policy)),
        }
    }

    /// Applies the next version to a share of the subjects, and waits until every node has
    /// confirmed the change.
    pub(crate) async fn roll_out(
        &self,
        version: &str,
        share: u16,
        limits: StopLimits,
    ) -> Result<(), ControlError> {
        let revision = self.set_share(version, share, limits).await?;
        self.confirmed(revision).await?;
        // A revert does not wait for this command.
        let rollout = self.versions.view.load().rollout.clone();
        rollout.and_then(|rollout| rollout.withdrawn).map_or(Ok(()), |why| {
            Err(ControlError::Rules(format!("the version was withdrawn in the meantime: {why}")))
        })
    }

    /// Withdraws the new version from all subjects, and waits until every node has confirmed the
    /// change.
    pub(crate) async fn revert(&self, reason: Option<String>) -> Result<(), ControlError> {
        let revision = self.withdraw(reason).await?;
        self.confirmed(revision).await
    }

    /// Saves another share, and returns the revision of the state.
    pub(super) async fn set_share(
        &self,
        version: &str,
        share: u16,
        limits: StopLimits,
    ) -> Result<u64, ControlError> {
        let refused = |text: String| Err(ControlError::Rules(text));
        if share == 0 || share > BUCKETS {
            return refused("the share must be above 0 % and at most 100 %".to_owned());
        }
        let (known, revision) = self.state().await?;
        let view = self.versions.view.load_full();
        let running = known.filter(|known| !known.is_over);
        if let Some(Rollout { version: withdrawn, share: 0, .. }) = &running {
            return refused(format!(
                "{withdrawn} was withdrawn, but some nodes do not have the version before it \
                 installed yet: `exequatur policy compare` names them"
            ));
        }
        if let Some(Rollout { version: other, .. }) = &running
            && other.as_str() != version
        {
            return refused(format!(
                "version {other} is being rolled out: run `exequatur policy revert` first"
            ));
        }
        let next = view.next.as_ref().filter(|next| next.id.as_str() == version);
        let Some(next) = next else {
            let has = view.next.as_ref().map_or("none", |next| next.id.as_str());
            return refused(format!("this node has no next version {version}; it has {has}"));
        };
        let base = running.as_ref().map_or(&self.versions.installed.id, |running| &running.base);
        let lacking = |node: &&NodeRules| !node.has(&next.id) || !node.has(base);
        let lacking: Vec<&str> =
            view.nodes.iter().filter(lacking).map(|node| node.node.as_str()).collect();
        if !lacking.is_empty() {
            return refused(format!(
                "these nodes have other files: {}; install the same region files on every node",
                lacking.join(", ")
            ));
        }
        let begun = running.unwrap_or_else(|| Rollout {
            base: self.versions.installed.id.clone(),
            version: next.id.clone(),
            share: 0,
            changing: (0, 0),
            limits,
            withdrawn: None,
            is_over: false,
        });
        // Another node may have changed the state after this view.
        let agreed = view.agreed && view.revision == revision;
        let changed = Rollout { limits, ..begun.to_share(share, agreed, None) };
        let saved = self.save(&changed, revision + 1).await?;
        if saved { Ok(revision + 1) } else { Err(changed_by_others()) }
    }

    /// Saves that the new version is withdrawn, and returns the revision of the state. A revert is
    /// for emergencies, so it is repeated if others change the state at the same time.
    pub(super) async fn withdraw(&self, reason: Option<String>) -> Result<u64, ControlError> {
        let why = reason.unwrap_or_else(|| "an operator withdrew it".to_owned());
        for attempt in 1..=REVERT_ATTEMPTS_MAX {
            let (known, revision) = self.state().await?;
            let rollout = match known {
                Some(rollout) if rollout.is_active() => rollout,
                // The other change has withdrawn it.
                Some(Rollout { withdrawn: Some(_), .. }) if attempt > 1 => return Ok(revision),
                Some(_) | None => {
                    let text = "no version of the rules is being rolled out";
                    return Err(ControlError::Rules(text.to_owned()));
                }
            };
            let view = self.versions.view.load_full();
            let agreed = view.agreed && view.revision == revision;
            let changed = rollout.to_share(0, agreed, Some(why.clone()));
            if self.save(&changed, revision + 1).await? {
                return Ok(revision + 1);
            }
        }
        Err(changed_by_others())
    }

    /// Reads the current state, which another node may have changed just now.
    async fn state(&self) -> Result<(Option<Rollout>, u64), ControlError> {
        let notes = with_deadline(self.store.notes()).await?;
        let Some(note) = notes.into_iter().find(|note| note.name == ROLLOUT) else {
            return Ok((None, 0));
        };
        let rollout = serde_json::from_slice(&note.value);
        let rollout = rollout.map_err(|error| ControlError::Local(error.to_string()))?;
        Ok((rollout, note.revision))
    }

    /// Saves a state. Returns false if another one has this revision.
    async fn save(&self, changed: &Rollout, revision: u64) -> Result<bool, ControlError> {
        let saved = with_deadline(self.store.write_note(state(Some(changed), revision))).await?;
        if saved {
            self.changed.notify_one();
        }
        Ok(saved)
    }

    /// Waits until every node has confirmed a change.
    async fn confirmed(&self, revision: u64) -> Result<(), ControlError> {
        let end = self.clock.monotonic() + CONFIRM_MAX;
        while self.clock.monotonic() < end {
            let view = self.versions.view.load();
            if view.revision >= revision && view.agreed {
                return Ok(());
            }
            drop(view);
            tokio::time::sleep(CONFIRM_INTERVAL).await;
        }
        let text = "the change is saved, but not every node has confirmed it: check the nodes";
        Err(ControlError::Local(text.to_owned()))
    }
}

fn changed_by_others() -> ControlError {
    let text = "another operator has just changed the roll-out: check its state";
    ControlError::Rules(text.to_owned())
}

async fn with_deadline<T>(
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, ControlError> {
    let answer = within(ANSWER_MAX, request).await.map_err(|_| {
        let text = "the database did not answer within 10 s: `exequatur policy compare` shows \
                    whether the change was saved";
        ControlError::Local(text.to_owned())
    })?;
    answer.map_err(|error| ControlError::Local(error.to_string()))
}
