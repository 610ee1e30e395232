//! Decides which logs a bundle gets, and under which checkpoints. A log with a fault is left out, so that it
//! spoils only the periods that need it.

use std::{collections::BTreeMap, ops::Range};

use exequatur_archive::{Completeness, Obstacle};
use exequatur_audit::TILE_WIDTH;
use exequatur_core::time::UnixTime;
use exequatur_ledger::FinalHead;
use exequatur_store::{LogId, LogReader, LogReport, Signatures, Verdict};

use super::selection::{SelectionError, unread};
use crate::auditing::{
    AuditError, CheckpointChoice, Failure, LogSelection, Trusted, examine, why_unchecked,
};

/// The logs of a bundle, and those that it cannot have.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) logs: BTreeMap<LogId, PlannedLog>,
    /// The logs that are left out for a fault.
    pub(super) flawed: BTreeMap<LogId, FlawedLog>,
    /// The logs that have no checkpoint with the demanded cosignatures.
    pub(super) without_checkpoint: Vec<LogId>,
    /// The records that may belong to the period, and that no checkpoint covers.
    pub(super) uncovered: BTreeMap<LogId, Range<u64>>,
    /// Why no signature was verified, if that is so.
    pub(super) unverified: Option<String>,
}

pub(super) struct PlannedLog {
    pub(super) head: FinalHead,
    /// The warning about too few cosignatures.
    pub(super) shortage: Option<String>,
    /// The number of tiles of the period.
    pub(super) tiles: u64,
    is_verified: bool,
    /// True if the ledger has anchored more records than the database has.
    is_cut: bool,
}

pub(super) struct FlawedLog {
    flaw: Flaw,
    /// The fault, as a clause.
    pub(super) reason: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Flaw {
    /// Its rows or its checkpoint are false.
    Mismatch,
    /// The database lacks anchored records, and has no checkpoint of the others.
    Absent,
    /// No trusted key verifies its checkpoint.
    UnknownKey,
}

/// A change that is not recorded.
pub(super) struct Change {
    pub(super) error: AuditError,
    /// False if the period is proven without that log.
    pub(super) is_needed: bool,
}

impl Plan {
    /// Chooses a checkpoint of each selected log. `trusted` must be older than the rows, or a log that grows
    /// would seem cut.
    pub(super) fn new(
        source: LogSelection<'_>,
        trusted: &Trusted,
        quorum: Option<usize>,
        period: &Range<UnixTime>,
    ) -> Result<Self, AuditError> {
        let choice = CheckpointChoice::new(trusted, quorum);
        let anchored: Vec<LogId> = trusted.anchored.keys().copied().collect();
        let mut plan = Self::default();
        source.inspect(&anchored, async |logs, _| {
            let mut sizes: BTreeMap<LogId, Option<u64>> =
                anchored.iter().map(|log| (*log, None)).collect();
            sizes.extend(logs.found_logs().await?.into_iter().map(|found| (found.log, found.size)));
            if let Some(named) = source.only {
                sizes.retain(|log, _| *log == named);
                if sizes.is_empty() {
                    return Err(AuditError::unknown_log("the region", named));
                }
            }
            for (log, size) in sizes {
                let anchored = trusted.anchored.get(&log).copied().unwrap_or(0);
                let is_cut = size.unwrap_or(0) < anchored;
                if size.is_some() || !is_cut {
                    let _progress = source.progress.spinner("finding the period");
                    let added = plan.add(logs, &choice, log, is_cut, period).await;
                    added.or_else(|error| plan.leave_out(error))?;
                }
                if is_cut && !plan.logs.contains_key(&log) {
                    let size = size.unwrap_or(0);
                    let reason =
                        format!("the database has {size} of its {anchored} anchored records");
                    plan.flawed.entry(log).or_insert(FlawedLog { flaw: Flaw::Absent, reason });
                }
            }
            Ok(())
        })?;
        plan.set_aside_unverified(&why_unchecked(trusted));
        plan.without_checkpoint.retain(|log| !plan.flawed.contains_key(log));
        Ok(plan)
    }

    /// Takes out the log with a mismatch.
    ///
    /// # Errors
    /// The error is about no single log.
    pub(super) fn leave_out(&mut self, error: SelectionError) -> Result<(), AuditError> {
        let SelectionError::Mismatch { log, how } = error else { return Err(error.into()) };
        self.logs.remove(&log);
        self.uncovered.remove(&log);
        self.flawed.insert(log, FlawedLog { flaw: Flaw::Mismatch, reason: how });
        Ok(())
    }

    /// Judges as `audit verify` does the logs whose faults keep a period from being proven, and those that the
    /// database lacks. Returns the worst change that is not recorded. `asked` is the verdict on the period
    /// that the operator has asked for, or `None` if there is no bundle.
    pub(super) fn find_change(
        &mut self,
        source: LogSelection<'_>,
        trusted: &Trusted,
        asked: Option<&Completeness>,
    ) -> Result<Option<Change>, AuditError> {
        let needs = |log: LogId| asked.is_none_or(|asked| is_wanting(asked, log));
        let flawed = self.flawed.iter().filter(|(log, flawed)| match flawed.flaw {
            Flaw::Mismatch => needs(**log),
            Flaw::Absent => true,
            Flaw::UnknownKey => false,
        });
        let cut = self.logs.iter().filter(|(log, planned)| planned.is_cut && needs(**log));
        let suspects: Vec<LogId> =
            flawed.map(|(log, _)| *log).chain(cut.map(|(log, _)| *log)).collect();
        if suspects.is_empty() {
            return Ok(None);
        }
        let mut changes = Vec::new();
        for LogReport { log, verdict, .. } in examine(source, &suspects, trusted.checkpoint_keys())?
        {
            let reason = match verdict {
                Verdict::Changed { how, is_recorded: false } => {
                    let error = AuditError::tampering(format_args!("{how} (log {log})"));
                    changes.push(Change { error, is_needed: needs(log) });
                    format!("it was changed: {how}")
                }
                Verdict::Changed { how, is_recorded: true } => {
                    format!("an operator has recorded that it was changed: {how}")
                }
                Verdict::Lost => "the region has recorded that it has lost records".to_owned(),
                Verdict::Unchanged
                | Verdict::Unanchored
                | Verdict::Unlisted
                | Verdict::Undecided { .. } => continue,
            };
            if let Some(flawed) = self.flawed.get_mut(&log) {
                flawed.reason = reason;
            }
        }
        Ok(changes.into_iter().max_by_key(|change| change.is_needed))
    }

    /// Returns the error for a bundle that lacks a log, if it does.
    pub(super) fn first_flaw(&self, outcome: &str) -> Option<AuditError> {
        let (log, FlawedLog { reason, .. }) = self.flawed.first_key_value()?;
        let text = format_args!(
            "{outcome}, because log {log} cannot be exported: {reason}. Check it with `exequatur audit \
             verify --log {log}`"
        );
        Some(AuditError::new(Failure::Degraded, text))
    }

    async fn add(
        &mut self,
        logs: &dyn LogReader,
        choice: &CheckpointChoice,
        log: LogId,
        is_cut: bool,
        period: &Range<UnixTime>,
    ) -> Result<(), SelectionError> {
        let chosen = choice.find(logs, log, None).await.map_err(unread(log))?;
        let records = logs.records_between(log, period.clone()).await.map_err(unread(log))?;
        let size = chosen.as_ref().map_or(0, |chosen| chosen.head.size);
        let uncovered = records.start.max(size)..records.end;
        if !uncovered.is_empty() {
            self.uncovered.insert(log, uncovered);
        }
        let Some(chosen) = chosen else {
            self.without_checkpoint.push(log);
            return Ok(());
        };
        if chosen.signatures == Signatures::Wrong {
            let how = format!("its checkpoint of size {size} has a wrong signature");
            return Err(SelectionError::Mismatch { log, how });
        }
        let planned = PlannedLog {
            shortage: chosen.shortage(log),
            tiles: records.end.saturating_sub(records.start).div_ceil(TILE_WIDTH),
            is_verified: chosen.signatures == Signatures::Valid,
            is_cut,
            head: chosen.head,
        };
        self.logs.insert(log, planned);
        Ok(())
    }

    /// Leaves out the logs that verifiers would refuse with the region's keys, and the bundle with them. If no
    /// log remained, all stay: an auditor may have the keys from another place.
    fn set_aside_unverified(&mut self, why: &str) {
        if !self.logs.values().any(|planned| planned.is_verified) {
            self.unverified = Some(why.to_owned());
            return;
        }
        for (log, _) in self.logs.extract_if(.., |_, planned| !planned.is_verified) {
            let reason = format!("{why}. With `--log {log}` it gets a bundle of its own");
            self.flawed.insert(log, FlawedLog { flaw: Flaw::UnknownKey, reason });
        }
    }
}

/// Returns whether a period may need more of a log than the bundle has.
fn is_wanting(asked: &Completeness, wanted: LogId) -> bool {
    let wanted = wanted.to_string();
    asked.regions.iter().flat_map(|region| &region.obstacles).any(|obstacle| {
        matches!(obstacle, Obstacle::NoRoster { known_at: None })
            || matches!(obstacle, Obstacle::MissingLog { log, .. } | Obstacle::Unfinished { log, .. } if *log == wanted)
    })
}
