//! Sorts the records that a bundle lacks into deleted and absent ones.

use std::{borrow::Cow, collections::BTreeMap, ops::Range};

use exequatur_audit::{DeletionFault, Deletions};
use exequatur_core::time::UnixTime;
use rangemap::RangeSet;
use serde::Deserialize;

use crate::{Findings, LogFindings, LogPath, RecordedLoss, layout::is_object};

/// The members that every record has.
#[derive(Deserialize)]
struct Heading<'a> {
    at: UnixTime,
    #[serde(borrow)]
    event: Cow<'a, str>,
}

/// What the proven records of a log say about the records that are lacking.
#[derive(Clone, Debug, Default)]
pub(crate) struct GapFacts {
    /// The deletions that they name, in any log of the region.
    deletions: Deletions,
    /// The time of the record before each gap, by the number of the gap's first record.
    before: BTreeMap<u64, UnixTime>,
}

impl Findings {
    /// Returns the latest end of a region's logs, or `None` if that of one is unknown.
    pub(crate) fn end_in(&self, region: &str) -> Option<UnixTime> {
        let logs = self.logs.iter().filter(|log| log.path.region == region);
        let ends: Option<Vec<UnixTime>> = logs.map(LogFindings::end).collect();
        ends?.into_iter().max()
    }

    /// Sorts the records that each log lacks into those that its region has named as deleted, and others.
    pub(crate) fn explain_absences(&mut self) {
        let mut regions = BTreeMap::<String, Deletions>::new();
        for log in &self.logs {
            let named = log.gap_facts.deletions.clone();
            regions.entry(log.path.region.clone()).or_default().extend(named);
        }
        for log in &mut self.logs {
            let deletions = regions.entry(log.path.region.clone()).or_default();
            log.explain_absences(deletions);
        }
    }

    /// Does the same, but takes out each log with an invalid deletion, and returns those. What such a log
    /// has named excuses nothing, so the others are sorted again without it.
    pub(crate) fn explain_absences_strictly(&mut self) -> Vec<(LogPath, DeletionFault)> {
        let mut invalid = Vec::new();
        loop {
            let taken = self.logs.extract_if(.., |log| log.invalid_deletion.is_some());
            invalid.extend(taken.filter_map(|log| Some((log.path, log.invalid_deletion?))));
            self.explain_absences();
            if self.logs.iter().all(|log| log.invalid_deletion.is_none()) {
                return invalid;
            }
        }
    }

    /// Returns whether records or logs are missing that a reader would expect: the bundle reports a
    /// loss, has a gap between its records or after the earlier checkpoint, lacks records that an
    /// archive has promised, or a log or a region is missing or refused. So it is if no log is left at all.
    ///
    /// This is the check of a bundle without a period. False does not mean that it is complete: only a
    /// [`PeriodCheck`](crate::PeriodCheck) shows that.
    #[must_use]
    pub fn has_gaps(&self) -> bool {
        let is_incomplete = |log: &LogFindings| {
            !log.losses.is_empty() || log.has_gap() || !log.lacking_promised().is_empty()
        };
        !self.refused.is_empty()
            || self.logs.is_empty()
            || !self.missing_regions.is_empty()
            || !self.missing_logs.is_empty()
            || self.logs.iter().any(is_incomplete)
    }
}

impl LogFindings {
    /// Adds a proven entry, and returns its time. Returns `None` if it is no record.
    pub(crate) fn add(&mut self, seq: u64, json: &[u8]) -> Option<UnixTime> {
        let Heading { at, event } =
            serde_json::from_slice(json).ok().filter(|_| is_object(json))?;
        if matches!(&*event, "log_continued" | "records_lost") {
            self.losses.push(RecordedLoss { record: seq, ..serde_json::from_slice(json).ok()? });
        }
        if event == "records_pruned"
            && let Err(fault) = self.gap_facts.deletions.note(&self.path.log, seq, json)
        {
            self.note_fault(fault);
        }
        if let Some(last) = self.proven.last_mut().filter(|last| last.end == seq) {
            last.end += 1;
        } else {
            self.end_range();
            self.proven.push(seq..seq + 1);
        }
        self.first_at = self.first_at.or(Some(at));
        self.last_at = Some(at);
        Some(at)
    }

    /// Notes the time at which the last range of proven records ends.
    fn end_range(&mut self) {
        let end = self.proven.last().map(|records| records.end);
        self.gap_facts.before.extend(end.zip(self.last_at));
    }

    fn note_fault(&mut self, fault: DeletionFault) {
        self.invalid_deletion.get_or_insert(fault);
    }

    fn explain_absences(&mut self, deletions: &Deletions) {
        self.end_range();
        self.absent.clear();
        self.cutoffs.clear();
        // A node deletes under any final checkpoint, also one that has too few cosignatures to
        // count here.
        let signed_size = self.unwitnessed_size.unwrap_or(self.size);
        self.named_until = None;
        let nothing = Deletions::default();
        let mut deletions = deletions;
        // The exporter chooses the checkpoint, and a log may have lost its newest ones. So a deletion that
        // reaches further shows no change. But it may name records that were not written yet.
        if let Err(DeletionFault::BeyondLog { end, .. }) =
            deletions.check_size(&self.path.log, signed_size)
        {
            self.named_until = Some(end);
            deletions = &nothing;
        }
        let proven: RangeSet<u64> = self.proven.iter().cloned().collect();
        let all = 0..self.size;
        for run in proven.gaps(&all) {
            let before = self.gap_facts.before.get(&run.start).copied();
            match deletions.unnamed(&self.path.log, signed_size, run.clone(), before) {
                Ok(unnamed) => {
                    self.absent.extend(unnamed);
                    self.cutoffs.extend(deletions.cutoffs(&self.path.log, &run));
                }
                Err(fault) => {
                    self.absent.push(run);
                    self.note_fault(fault);
                }
            }
        }
        let deleted: RangeSet<u64> = self.cutoffs.iter().map(|(part, _)| part.clone()).collect();
        self.deleted = deleted.into_iter().collect();
    }

    /// Returns the time of the latest cosignature, or without witnesses that of the checkpoint's last record.
    /// An earlier record does not count, or leaving out records would make a bundle older.
    fn end(&self) -> Option<UnixTime> {
        let has_last = self.proven.last().is_some_and(|records| records.end == self.size);
        self.cosigners.values().copied().max().or_else(|| self.last_at.filter(|_| has_last))
    }

    /// Returns the [promised](Self::promised) records that are absent.
    #[must_use]
    pub fn lacking_promised(&self) -> Vec<Range<u64>> {
        let mut lacking = Vec::new();
        for promised in &self.promised {
            let parts = self
                .absent
                .iter()
                .map(|gap| gap.start.max(promised.start)..gap.end.min(promised.end));
            lacking.extend(parts.filter(|part| !part.is_empty()));
        }
        lacking
    }

    /// Returns whether records are absent between proven ones, or between the earlier checkpoint and them.
    fn has_gap(&self) -> bool {
        let Some((first, last)) = self.proven.first().zip(self.proven.last()) else { return false };
        let start = if self.continues > 0 { self.continues.min(first.start) } else { first.start };
        let start = start.max(self.expired_before);
        self.absent.iter().any(|gap| gap.end > start && gap.start < last.start)
    }
}
