//! Applies the machine's files without an operator: always with `run --watch`, and once after SIGHUP.
//!
//! Files count when all running machines have had the same ones for a while, so pods that get a new
//! ConfigMap at different times do not fight. A watch never restores a credential, never gives an
//! operator a role, and never makes a change that cannot be undone: no person reads its plan.

use std::{sync::Arc, time::Duration};

use exequatur_admin_api::{
    AdminError, Cause, Intent,
    model::{ApplyRequest, Source},
};
use exequatur_audit::Action;
use exequatur_policy::{operator::Operator, revision::History};
use tokio::time::Instant;

use super::{
    Revisions,
    apply::check_request,
    files::{self, ValidFiles},
    plan::failed,
};

/// The operator of the revisions that a watch makes.
pub(super) const WATCH: &str = "watch";
/// The interval at which the files are read.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which all machines must have had the same files. Each machine waits this much longer
/// than the one before it, so that usually one alone applies them.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// The pause after a refusal, whose cause may go away. SIGHUP waits as long for the other machines.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// The longest pause after applies that have failed although a rehearsal found no fault.
const RETRY_MAX: Duration = Duration::from_secs(600);

/// What a node knows about its own files.
#[derive(Default)]
pub(super) struct FileWatch {
    read_at: Option<Instant>,
    /// The last files that compiled, with the revision in force when they appeared: 0 at the start.
    valid: Option<(Arc<ValidFiles>, u64)>,
    /// The time since which all machines have had these files.
    agreed_at: Option<Instant>,
    /// The time of a SIGHUP that has had no outcome yet.
    asked_at: Option<Instant>,
    /// The last refusal of these files, with its time.
    refused: Option<(Instant, String)>,
    /// The number of recorded applies of these files that have failed.
    failures: u32,
}

/// What a round of the watch has found.
enum Round {
    /// There is nothing to apply, for this reason.
    Idle(String),
    /// It is too early, for this reason.
    Waiting(String),
    Due(Arc<ValidFiles>),
}

impl FileWatch {
    /// Asks for one round with the files as they are now.
    pub(super) fn reload(&mut self) {
        self.read_at = None;
        self.asked_at = Some(Instant::now());
        self.refused = None;
    }

    /// Lets the files be compared with the machine settings again.
    pub(super) fn forget_files(&mut self) {
        self.read_at = None;
        self.valid = None;
    }

    /// Returns whether the pause after a refusal lasts. Each recorded failure after the first doubles it.
    fn pauses(&self) -> bool {
        let factor = 2_u32.saturating_pow(self.failures.saturating_sub(1));
        let pause = RETRY_AFTER.saturating_mul(factor).min(RETRY_MAX);
        self.refused.as_ref().is_some_and(|(at, _)| at.elapsed() < pause)
    }

    pub(super) fn refusal(&self) -> Option<String> {
        self.refused.as_ref().map(|(_, why)| format!("the changed files were not applied: {why}"))
    }
}

impl Revisions {
    /// Reads the machine's files if that is due.
    pub(super) async fn read_files(&mut self) {
        // The last reading may be older than an edit, its apply and its rollback. It would then equal the
        // rollback, and the next apply of the edited files would undo that without a refusal.
        let is_new_match = self.loaded.as_ref().is_some_and(|loaded| {
            self.state.files == Some(Ok(loaded.header.values))
                && self.matched != Some(loaded.head.revision)
        });
        if is_new_match || self.watch.read_at.is_none_or(|at| at.elapsed() >= READ_INTERVAL) {
            let path = self.source.path.clone();
            let started = Arc::clone(&self.started);
            let known = self.watch.valid.as_ref().map(|(files, _)| Arc::clone(files));
            let read = self.run_blocking(move || files::read(&path, &started, known)).await;
            let is_first = self.state.files.is_none();
            self.state.files = Some(read.as_ref().map(|files| files.values).map_err(Clone::clone));
            self.watch.read_at = Some(Instant::now());
            if let Ok(files) = read {
                let now =
                    self.head.as_ref().filter(|_| !is_first).map_or(0, |(_, head)| head.number);
                let same =
                    self.watch.valid.take().filter(|(known, _)| known.values == files.values);
                if same.is_none() {
                    self.watch.agreed_at = None;
                    self.watch.refused = None;
                }
                self.state.needs_restart = files.needs_restart;
                self.watch.valid = Some((files, same.map_or(now, |(_, appeared)| appeared)));
            }
        }
        let loaded = self.loaded.as_ref();
        if let Some(loaded) =
            loaded.filter(|loaded| self.state.files == Some(Ok(loaded.header.values)))
        {
            self.matched = Some(loaded.head.revision);
            self.watch.refused = None;
        }
        self.state.is_edited =
            loaded.zip(self.watch.valid.as_ref()).is_some_and(|(loaded, (files, appeared))| {
                let is_newer =
                    *appeared >= loaded.head.number || self.matched == Some(loaded.head.revision);
                is_newer && files.values != loaded.header.values
            });
    }

    /// Runs a round of the watch, if the node has one or was asked for one.
    pub(super) async fn apply_watched_files(&mut self) {
        let asked_at = self.watch.asked_at;
        if !self.source.is_watched && asked_at.is_none() {
            return;
        }
        let why = match self.round().await {
            Round::Waiting(_) if asked_at.is_none_or(|at| at.elapsed() < RETRY_AFTER) => return,
            Round::Idle(why) | Round::Waiting(why) => Some(why),
            Round::Due(files) => {
                let source = Source::Files { content: files.content.clone(), path: None };
                let request = ApplyRequest { overwrite: true, ..ApplyRequest::new(source) };
                let why = match Box::pin(self.apply_as_watch(request)).await {
                    // A rollback went first. The next round judges the files again.
                    Err(AdminError { cause: Cause::InProgress, .. }) => return,
                    applied => applied.err().map(|error| error.message),
                };
                self.watch.refused = why.clone().map(|why| (Instant::now(), why));
                why
            }
        };
        if let (Some(why), Some(_)) = (why, self.watch.asked_at.take()) {
            tracing::warn!("SIGHUP has applied nothing: {why}");
        }
    }

    /// Applies the files. The audit log has their first refusal. Further attempts are rehearsed without a
    /// record, so that files which stay as they are do not fill the log.
    async fn apply_as_watch(&mut self, request: ApplyRequest) -> Result<(), AdminError> {
        if self.watch.refused.is_some() {
            self.rehearse(&request).await?;
        } else {
            self.watch.failures = 0;
        }
        let recorder = self.parts.recorder.clone();
        let task = &mut *self;
        let apply = |action| async move { Box::pin(task.apply(&action, request)).await };
        let applied =
            recorder.act(&Operator::node(WATCH), Intent::new(Action::Apply, None), apply).await;
        if applied.is_err() {
            self.watch.failures = self.watch.failures.saturating_add(1);
        }
        applied.map(drop)
    }

    /// Repeats the checks of an apply, as far as the audit log has them already.
    async fn rehearse(&mut self, request: &ApplyRequest) -> Result<(), AdminError> {
        let compared = Box::pin(self.compare(request.source.clone())).await?;
        self.check_author(&Operator::node(WATCH), &compared)?;
        check_request(request, &compared).map_err(AdminError::refused)?;
        if self.has_recorded_check(WATCH, compared.digest) {
            Box::pin(self.check_here(&compared)).await?;
            self.archive.keep_content(&compared.content).await.map_err(failed)?;
            self.check_everywhere(compared.digest).await?;
        }
        Ok(())
    }

    async fn round(&mut self) -> Round {
        let (files, appeared) = match (&self.state.files, self.watch.valid.clone()) {
            (Some(Ok(_)), Some(valid)) => valid,
            (Some(Err(fault)), _) => return Round::Idle(fault.clone()),
            _ => return Round::Waiting("the files were not read".to_owned()),
        };
        if let Some(loaded) = &self.loaded {
            if loaded.header.values == files.values {
                return Round::Idle(format!("the files equal revision {}", loaded.head.number));
            }
            if loaded.candidate.as_ref().is_some_and(|header| header.values == files.values) {
                return Round::Idle(
                    "an operator has tried these files: `exequatur apply` applies them".to_owned(),
                );
            }
        }
        let history = match self.history().await {
            Ok(history) if !self.is_behind_ledger && !history.revisions.is_empty() => {
                history.revisions
            }
            Ok(history) => return Round::Idle(history.gap.unwrap_or_default()),
            Err(error) => return Round::Waiting(error.to_string()),
        };
        let matched = self.matched_in(&history).await;
        if let Some(number) = History(&history).handled(files.values, appeared, matched) {
            return Round::Idle(format!(
                "the files equal revision {number}, which others have followed: `exequatur apply --overwrite` applies them again"
            ));
        }
        if let Some((node, _)) =
            self.machines.running().find(|(_, note)| note.files != Some(Ok(files.values)))
        {
            self.watch.agreed_at = None;
            return Round::Waiting(format!("{} has other files", self.label(node)));
        }
        let before = self.machines.running().filter(|(node, _)| **node < self.machines.own).count();
        let turn = SETTLED_AFTER * (u32::try_from(before).unwrap_or_default() + 1);
        let is_settled = self.watch.agreed_at.get_or_insert_with(Instant::now).elapsed() >= turn;
        if self.watch.asked_at.is_some() || is_settled && !self.watch.pauses() {
            return Round::Due(files);
        }
        Round::Waiting("the files have just changed".to_owned())
    }
}
