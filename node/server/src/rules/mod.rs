//! The versions of the region's rules that a node applies: the installed one, and the next one,
//! which first runs without effect and then for a share of the subjects.
//!
//! [`exequatur_policy::rollout`] defines which version applies to whom. This module holds the
//! versions, follows the state that the nodes of the region share, and measures the differences.

mod control;
mod files;
mod nodes;
mod watch;

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use arc_swap::ArcSwap;
use exequatur_core::refusal::{self, Refusal, RefusalId};
use exequatur_exchange::{
    comparison::{DifferenceTally, differences},
    token::UnsignedToken,
};
use exequatur_platform::sync::lock;
use exequatur_policy::{
    region_policy::RegionPolicy,
    rollout::{
        Assignment, ComparedDecisions, Rollout, RolloutSubject, RulesVersion, SubjectWindow,
    },
};

pub(crate) use control::RulesControl;
pub use control::RulesReport;
pub use nodes::NodeRules;
pub(crate) use watch::{RulesWatch, WatchParts};

/// The versions of the rules on this node.
pub(crate) struct RuleVersions {
    installed: Version,
    view: ArcSwap<View>,
    measurement: Mutex<Measurement>,
}

/// A version of the rules.
#[derive(Clone)]
pub(crate) struct Version {
    pub(crate) id: RulesVersion,
    pub(crate) policy: Arc<RegionPolicy>,
}

/// What this node knows about the versions.
#[derive(Clone, Default)]
struct View {
    /// True until the state that the nodes share was read.
    is_unknown: bool,
    /// The next version, if its file exists and can be staged.
    next: Option<Version>,
    /// The reason why the file of the next version cannot be staged.
    next_fault: Option<String>,
    /// The state of the roll-out, if there is one.
    rollout: Option<Rollout>,
    /// The number of times that the state was changed.
    revision: u64,
    /// True if every node has confirmed this state.
    agreed: bool,
    /// The nodes of the region.
    nodes: Vec<NodeRules>,
    /// The time of the boot clock at which other nodes may no longer wait for this one, so that it
    /// must not assign versions by this view; `None` if no other node uses the database.
    until: Option<Duration>,
}

/// The differences between the installed version and the next one.
#[derive(Default)]
struct Measurement {
    /// The next version that was measured.
    version: Option<RulesVersion>,
    tally: DifferenceTally,
    /// The effects on subjects since the last change of the roll-out.
    window: SubjectWindow,
    revision: u64,
}

/// The version that applies to a request.
pub(crate) struct Selection {
    /// The rules that apply.
    pub(crate) policy: Arc<RegionPolicy>,
    /// True if these are the installed rules.
    pub(crate) is_installed: bool,
    /// True if these are the new rules of a roll-out, which a revert withdraws.
    pub(crate) is_new: bool,
    /// The other version, which decides without effect.
    pub(crate) compared: Option<Version>,
    /// The subject of the request, during a roll-out.
    subject: Option<RolloutSubject>,
    /// The number of the state by which the version was selected.
    revision: u64,
}

/// A decision of one version, with its duration.
pub(crate) struct TimedDecision<'a> {
    pub(crate) outcome: Result<&'a UnsignedToken, &'a Refusal>,
    pub(crate) took: Duration,
}

impl View {
    /// Returns the roll-out unless it has ended.
    fn open_rollout(&self) -> Option<&Rollout> {
        self.rollout.as_ref().filter(|rollout| !rollout.is_over)
    }

    /// Returns whether a change of the shared state could concern this node at any time.
    fn is_staged(&self) -> bool {
        self.next.is_some() || self.open_rollout().is_some()
    }

    /// Returns whether the region may have another state by now. `now` is the time of the boot
    /// clock, which also counts the time in suspend.
    fn is_outdated(&self, now: Duration) -> bool {
        self.is_unknown || self.until.is_some_and(|until| now >= until)
    }
}

impl Version {
    fn new(policy: Arc<RegionPolicy>) -> Self {
        Self { id: RulesVersion::from_policy(&policy), policy }
    }
}

impl RuleVersions {
    /// Creates the versions of a node that has only the installed one.
    pub(crate) fn new(installed: Arc<RegionPolicy>) -> Self {
        Self {
            installed: Version::new(installed),
            view: ArcSwap::default(),
            measurement: Mutex::default(),
        }
    }

    /// Selects the version for a request. `now` is the time of the boot clock. `subject` identifies
    /// its subject, and is only called during a roll-out.
    pub(crate) fn select(
        &self,
        now: Duration,
        subject: impl FnOnce(&RulesVersion) -> RolloutSubject,
    ) -> Result<Selection, RefusalId> {
        let view = self.view.load();
        if view.is_outdated(now) {
            return Err(refusal::RULES_CHANGING);
        }
        let Some(rollout) = view.open_rollout() else { return Ok(self.installed(&view)) };
        let subject = subject(&rollout.version);
        let (wanted, is_new) = match rollout.assign(subject.bucket(), view.agreed) {
            Assignment::Undecided => return Err(refusal::RULES_CHANGING),
            Assignment::Base => (&rollout.base, false),
            Assignment::New => (&rollout.version, true),
        };
        if *wanted == self.installed.id {
            return Ok(Selection { is_new, subject: Some(subject), ..self.installed(&view) });
        }
        let next = view.next.as_ref().filter(|next| next.id == *wanted);
        let next = next.ok_or(refusal::RULES_MISSING)?;
        Ok(Selection {
            policy: Arc::clone(&next.policy),
            is_installed: false,
            is_new,
            compared: Some(self.installed.clone()),
            subject: Some(subject),
            revision: view.revision,
        })
    }

    /// Returns whether every node of the region has the same rules installed as this one. The
    /// result is false until the node has read the notes of the others.
    pub(crate) fn are_installed_everywhere(&self) -> bool {
        let view = self.view.load();
        view.agreed && view.nodes.iter().all(|node| node.installed == self.installed.id)
    }

    /// Returns the number of the state, which changes with each step of a roll-out.
    pub(crate) fn revision(&self) -> u64 {
        self.view.load().revision
    }

    /// Returns the version that is not installed, even if it is only compared.
    pub(crate) fn next(&self) -> Option<Arc<RegionPolicy>> {
        self.view.load().next.as_ref().map(|next| Arc::clone(&next.policy))
    }

    /// Returns the version that is not installed, if it may apply to some subjects.
    pub(crate) fn other(&self) -> Option<Arc<RegionPolicy>> {
        let view = self.view.load();
        let next = view.next.as_ref().filter(|_| view.open_rollout().is_some());
        next.map(|next| Arc::clone(&next.policy))
    }

    /// Checks that no change of the roll-out has begun since a version was selected. `now` is the
    /// time of the boot clock.
    pub(crate) fn check(&self, selection: &Selection, now: Duration) -> Result<(), RefusalId> {
        let view = self.view.load();
        let is_same = view.revision == selection.revision && !view.is_outdated(now);
        if is_same { Ok(()) } else { Err(refusal::RULES_CHANGING) }
    }

    fn installed(&self, view: &View) -> Selection {
        Selection {
            policy: Arc::clone(&self.installed.policy),
            is_installed: true,
            is_new: false,
            compared: view.next.clone(),
            subject: None,
            revision: view.revision,
        }
    }

    /// Records the decisions of both versions about one request.
    pub(crate) fn compare(
        &self,
        request_id: &str,
        client: &str,
        selection: &Selection,
        installed: &TimedDecision<'_>,
        next: &TimedDecision<'_>,
    ) {
        let found = differences(client, installed.outcome, next.outcome);
        let limits = self.view.load().open_rollout().map(|rollout| rollout.limits);
        let mut measurement = self.measurement();
        measurement.tally.add(request_id, found);
        if let (Some(limits), Some(subject), Ok(_)) = (limits, selection.subject, installed.outcome)
        {
            let (refusal, old, new) = (next.outcome.err(), installed.took, next.took);
            measurement.window.add(&limits, &ComparedDecisions { subject, refusal, old, new });
        }
    }

    /// Replaces the view. The measurement starts again if the next version has changed.
    fn show(&self, view: View) {
        let next = view.next.as_ref().map(|next| next.id.clone());
        let mut measurement = self.measurement();
        if measurement.version != next {
            *measurement = Measurement { version: next, ..Measurement::default() };
        }
        if measurement.revision != view.revision {
            measurement.revision = view.revision;
            measurement.window = SubjectWindow::default();
        }
        drop(measurement);
        self.view.store(Arc::new(view));
    }

    /// Returns the reason to withdraw the new version of a roll-out. There is none if this node
    /// compares other versions: it may have the new one installed, and that before it as the next one.
    fn exceeded_limit(&self, rollout: &Rollout) -> Option<String> {
        let measurement = self.measurement();
        let compares = self.installed.id == rollout.base
            && measurement.version.as_ref() == Some(&rollout.version);
        measurement.window.exceeds(&rollout.limits).filter(|_| compares && rollout.is_active())
    }

    fn measurement(&self) -> MutexGuard<'_, Measurement> {
        lock(&self.measurement)
    }
}

#[cfg(test)]
mod tests;
