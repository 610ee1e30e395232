//! Judges logs of a region, each alone and in small steps. `audit verify` and the nodes' background pass
//! both use it.
//!
//! 1. [`Survey::step`] walks through each selected log.
//! 2. Any node may have recorded the deletions in a log, also after its own log was read. If some are not
//!    named yet, [`Survey::widen`] adds the other logs and the ends of the selected ones, for more steps.
//! 3. [`Survey::conclude`] reads what the region has recorded about losses, and gives the verdicts.

use std::{
    collections::{BTreeSet, VecDeque},
    io::{Read as _, Write as _},
    ops::Range,
    sync::Arc,
};

use exequatur_audit::{Deletions, EventKind, Frontier, Heartbeat};
use exequatur_platform::error_chain::with_causes;
use flate2::{Compression, bufread::ZlibDecoder, write::ZlibEncoder};
use serde::{Deserialize, Serialize};

use crate::{
    Anchors, CheckpointKeys, FoundLog, Head, LogId, LogReader, LogRecord, LogWalk, LossRecord,
    RecordId, Step, StoreError, VerifyError,
    deletions::first_unnamed,
    recorded_loss::{LossClaim, find_loss},
    verify::frontier_bytes,
};

/// The state of a verification of several logs.
#[derive(Debug, Serialize, Deserialize)]
pub struct Survey {
    /// The logs that are not read to their end, the current one first.
    waiting: VecDeque<Reading>,
    /// The selected logs that are.
    read: Vec<Reading>,
    /// The deletions in anchored records, and those in later ones.
    proven: Deletions,
    claimed: Deletions,
    /// A log that has failed verification, so its records of deletions are not trusted.
    unverified: Option<u64>,
    /// True once the logs are read only for their deletions.
    is_widened: bool,
    #[serde(skip)]
    keys: Option<Arc<CheckpointKeys>>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Reading {
    walk: LogWalk,
    /// What a proven record says about the log. It is `None` before the first step.
    recorded: Option<Recorded>,
    /// The last start of a step that the anchors covered. Later records may be anchored by now.
    #[serde(with = "frontier_bytes")]
    settled: Frontier,
    /// The number of records whose deletions are in `proven`, if the log matches a head of that size.
    trusted: u64,
    /// The greatest size that the log is known to have had. A deletion in another log may name records
    /// that were added after the walk, or were lost later.
    size: u64,
    proven: Deletions,
    claimed: Deletions,
    /// The fault that has ended the walk.
    fault: Option<String>,
    invalid_deletion: Option<String>,
    #[serde(default)]
    mentions: Mentions,
}

/// What the anchored records of one log say about the region's logs, which are 16 hexadecimal digits.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Mentions {
    /// The logs that heartbeats name.
    listed: BTreeSet<String>,
    /// Each `records_lost`: its log, the size that this log had, and the number of the record.
    losses: Vec<(String, u64, u64)>,
}

impl Mentions {
    fn note(&mut self, place: RecordId, json: &[u8]) {
        if EventKind::Heartbeat.may_be(json)
            && let Some(heartbeat) = Heartbeat::read(json)
        {
            self.listed.extend(heartbeat.logs.into_iter().map(|named| named.log));
        }
        if EventKind::RecordsLost.may_be(json)
            && let Some(record) = LossRecord::parse(place, json)
            && !record.is_continuation
        {
            self.losses.push((record.log, record.loss.found_records, place.seq));
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Recorded {
    Nothing,
    Change,
    /// A loss, with the size and the root of the records that are intact.
    Loss(u64, [u8; 32]),
}

/// The verdict on a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The log matches its anchors.
    Unchanged,
    /// The log agrees with itself, and has no anchor.
    Unanchored,
    /// The log has records and no anchor, and the region's anchored heartbeats do not name it. Either its
    /// machine is joining, or a writer of the database has planted it. Only the region's key tells which.
    Unlisted,
    /// The log lacks records, or may, and is as the record of that loss describes it.
    Lost,
    /// The log may be unchanged, but the proof is missing.
    Undecided {
        /// What is missing, as a clause.
        why: String,
    },
    /// The log is not what the region's nodes have written.
    Changed {
        /// The first fault, as a clause without personal data.
        how: String,
        /// True if an anchored record says that the log was changed, and the log still has the end
        /// that the record describes, or matches its anchor again. Any of its records may be
        /// forged, so its other rows do not count.
        is_recorded: bool,
    },
}

/// The result of a [`Survey`] for one log. For a changed log, the numbers end at the fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogReport {
    /// The log.
    pub log: LogId,
    /// The verdict.
    pub verdict: Verdict,
    /// The tree of the records that were read.
    pub head: Head,
    /// The number of records that were compared with a head from outside the database.
    pub anchored: u64,
    /// The number of records without a personal part.
    pub without_personal: u64,
    /// The number of those that once had one. Nothing proves who has erased it.
    pub erased: u64,
    /// The number of records of which only hashes remain.
    pub deleted: u64,
    /// The number of saved checkpoints whose signatures were not verified, because their key is not known.
    pub unchecked_checkpoints: u64,
    /// The proven record about what this log lacks.
    pub loss: Option<LossRecord>,
    /// The first record of this log, if it continues one that lacks records.
    pub continues: Option<LossRecord>,
}

impl Reading {
    fn new(log: LogId, base: Frontier) -> Self {
        Self {
            walk: LogWalk::new(log, base.clone()),
            recorded: None,
            settled: base,
            trusted: 0,
            size: 0,
            proven: Deletions::default(),
            claimed: Deletions::default(),
            fault: None,
            invalid_deletion: None,
            mentions: Mentions::default(),
        }
    }

    async fn step(
        &mut self,
        logs: &dyn LogReader,
        anchors: &Anchors,
        tiles: u64,
    ) -> Result<Step, StoreError> {
        let log = self.walk.log();
        if self.recorded.is_none() {
            let claim = find_loss(logs, &logs.found_logs().await?, anchors, log).await?;
            self.recorded = Some(match claim {
                LossClaim::Proven(record) if record.is_change() => Recorded::Change,
                LossClaim::Proven(record) => {
                    let intact = record.intact().unwrap_or_else(|| Head::from(&Frontier::empty()));
                    Recorded::Loss(intact.size, intact.root)
                }
                LossClaim::None | LossClaim::Unanchored(_) | LossClaim::False(_) => {
                    Recorded::Nothing
                }
            });
        }
        let mut heads = anchors.get(&log).cloned().unwrap_or_default();
        if let Some(Recorded::Loss(size, root)) = self.recorded {
            // The anchored record of the loss vouches for what remains, in place of the longer anchor.
            heads.retain(|head| head.size <= size);
            heads.push(Head { size, root });
        }
        let trusted = heads.iter().map(|head| head.size).max().unwrap_or(0);
        let start = self.walk.tree().clone();
        let name = log.to_string();
        let Self { walk, proven, claimed, invalid_deletion, mentions, .. } = self;
        let note = |record: &LogRecord| {
            if record.seq >= trusted {
                // An invalid one is not noted, and so excuses nothing.
                let _ = claimed.note(&name, record.seq, &record.sealed.record);
                return;
            }
            mentions.note(RecordId { log, seq: record.seq }, &record.sealed.record);
            if let Err(fault) = proven.note(&name, record.seq, &record.sealed.record) {
                invalid_deletion.get_or_insert_with(|| fault.to_string());
            }
        };
        match walk.step(logs, &heads, tiles, note).await {
            Ok(step) => {
                // An anchor that arrives behind the position is not compared, and proves nothing.
                if start.size() < trusted {
                    self.settled = start;
                    self.trusted = self.trusted.max(trusted);
                }
                Ok(step)
            }
            Err(VerifyError::Store(error)) => Err(error),
            Err(fault) => {
                let all = logs.found_logs().await?;
                let size = all.iter().find(|found| found.log == log).and_then(|found| found.size);
                if size.unwrap_or(0) < start.size() {
                    // The log has lost records that were read. Only a new walk can judge what remains.
                    *self = Self::new(log, Frontier::empty());
                    return Ok(Step::Advanced);
                }
                self.fault = Some(with_causes(&fault));
                Ok(Step::Ended)
            }
        }
    }

    /// Returns the fault that neither a loss nor a later anchor can explain.
    fn certain_fault(&self) -> Option<String> {
        self.fault.clone().or_else(|| self.walk.faults.of_rows().map(|fault| fault.to_string()))
    }

    /// Returns whether the log matches a head that covers all records that the walk has treated as
    /// anchored.
    fn is_proven(&self) -> bool {
        self.fault.is_none()
            && self.walk.faults.anchor.is_none()
            && self.walk.matched >= self.trusted
    }

    fn unnamed(&self, deletions: &Deletions) -> Result<Option<Range<u64>>, VerifyError> {
        let runs = self.walk.lacking.iter().cloned();
        Ok(first_unnamed(deletions, self.walk.log(), self.size.max(self.walk.tree().size()), runs)?)
    }
}

impl Survey {
    /// Begins to verify these logs, in this order.
    #[must_use]
    pub fn new(selected: &[LogId]) -> Self {
        Self {
            waiting: selected.iter().map(|log| Reading::new(*log, Frontier::empty())).collect(),
            read: Vec::new(),
            proven: Deletions::default(),
            claimed: Deletions::default(),
            unverified: None,
            is_widened: false,
            keys: None,
        }
    }

    /// Sets the keys with which later steps verify saved checkpoints. [`Self::to_bytes`] does not keep them.
    pub fn set_keys(&mut self, keys: Option<CheckpointKeys>) {
        self.keys = keys.map(Arc::new);
    }

    /// Returns whether the next step verifies the signatures of saved checkpoints.
    #[must_use]
    pub const fn has_keys(&self) -> bool {
        self.keys.is_some()
    }

    /// Returns the state as compressed JSON, or `None` if it cannot be encoded. It has no personal data.
    /// It decides the verdicts, so it must be authenticated.
    #[must_use]
    pub fn to_bytes(&self) -> Option<Vec<u8>> {
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&serde_json::to_vec(self).ok()?).and_then(|()| encoder.finish()).ok()
    }

    /// Reads the result of [`Self::to_bytes`]. Returns `None` if another release has written it.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut json = Vec::new();
        ZlibDecoder::new(bytes).read_to_end(&mut json).ok()?;
        serde_json::from_slice(&json).ok()
    }

    /// Returns the log that is being read, and the number of its next record.
    #[must_use]
    pub fn position(&self) -> Option<RecordId> {
        let walk = &self.waiting.front()?.walk;
        Some(RecordId { log: walk.log(), seq: walk.tree().size() })
    }

    /// Returns the changes that are certain before the end, except those that the region has recorded.
    #[must_use]
    pub fn changes(&self) -> Vec<(LogId, String)> {
        let current = self.waiting.front().filter(|_| !self.is_widened);
        let all = self.read.iter().chain(current);
        all.filter(|reading| reading.recorded != Some(Recorded::Change))
            .filter_map(|reading| Some((reading.walk.log(), reading.certain_fault()?)))
            .collect()
    }

    /// Reads some tiles, as [`LogWalk::step`] does. It has ended when no log waits.
    ///
    /// # Errors
    /// The database fails. The step can be repeated.
    pub async fn step(
        &mut self,
        logs: &dyn LogReader,
        anchors: &Anchors,
        tiles: u64,
    ) -> Result<Step, StoreError> {
        for reading in self.read.iter_mut().chain(&mut self.waiting) {
            let heads = anchors.get(&reading.walk.log()).into_iter().flatten();
            reading.size = heads.map(|head| head.size).fold(reading.size, u64::max);
        }
        let Some(reading) = self.waiting.front_mut() else { return Ok(Step::Ended) };
        // The other logs are read only for their deletions.
        reading.walk.keys = self.keys.as_ref().filter(|_| !self.is_widened).map(Arc::clone);
        let step = reading.step(logs, anchors, tiles).await?;
        let Some(mut reading) = (step == Step::Ended).then(|| self.waiting.pop_front()).flatten()
        else {
            return Ok(step);
        };
        let proven = std::mem::take(&mut reading.proven);
        let claimed = std::mem::take(&mut reading.claimed);
        // Deletions count as proven only after their log has matched its anchor. Otherwise a writer
        // of the database could excuse a deletion with a forged record.
        if reading.is_proven() {
            self.proven.extend(proven);
            self.claimed.extend(claimed);
        } else if reading.fault.is_none() && reading.walk.faults.anchor.is_none() {
            self.claimed.extend(proven);
            self.claimed.extend(claimed);
        } else {
            self.unverified = Some(reading.walk.log().0);
        }
        if !self.is_widened {
            self.read.push(reading);
        } else if !self.lacks_names() {
            self.waiting.clear();
        }
        Ok(if self.waiting.is_empty() { Step::Ended } else { Step::Advanced })
    }

    /// Adds the logs that may name more deletions, once. Returns true if more steps follow. They should get
    /// anchors from after this call.
    ///
    /// # Errors
    /// The database fails.
    pub async fn widen(&mut self, logs: &dyn LogReader) -> Result<bool, StoreError> {
        if self.is_widened || !self.lacks_names() {
            return Ok(false);
        }
        for FoundLog { log, .. } in logs.found_logs().await? {
            match self.read.iter().find(|reading| reading.walk.log() == log) {
                Some(reading) if reading.is_proven() => {
                    self.waiting.push_front(Reading::new(log, reading.settled.clone()));
                }
                Some(reading) if reading.fault.is_some() => {}
                // The record of a loss may be anchored by now, and vouch for a log that was read.
                Some(_) | None => self.waiting.push_back(Reading::new(log, Frontier::empty())),
            }
        }
        self.is_widened = true;
        Ok(true)
    }

    /// Returns the reports on the selected logs, after the last step.
    ///
    /// # Errors
    /// The database fails.
    pub async fn conclude(
        &self,
        logs: &dyn LogReader,
        anchors: &Anchors,
    ) -> Result<Vec<LogReport>, StoreError> {
        let mut all = logs.found_logs().await?;
        for found in &mut all {
            found.loss = found.loss.or_else(|| self.mentioned_loss(found));
        }
        let mut reports = Vec::new();
        for reading in &self.read {
            let walk = &reading.walk;
            let log = walk.log();
            let head = Head::from(walk.tree());
            let claim = find_loss(logs, &all, anchors, log).await?;
            let first = LossRecord::read(logs, RecordId { log, seq: 0 }).await?;
            let mut facts = Facts {
                row: all.iter().find(|found| found.log == log).copied(),
                continues: first.filter(|record| record.is_continuation),
                has_anchor: anchors.contains_key(&log),
                contradiction: None,
                has_recorded_end: false,
                claim,
            };
            if let LossClaim::Proven(record) = &facts.claim {
                facts.contradiction = record.contradiction(logs, log, &head).await?;
                if record.is_change() {
                    // The walk ends at the first fault, so it does not know the end.
                    let end = logs.span(log, 0..1).await?.tail.unwrap_or_default();
                    facts.has_recorded_end = record.describes(&Head::from(&end));
                }
            }
            reports.push(LogReport {
                log,
                verdict: self.judge(reading, &facts),
                head,
                anchored: walk.matched,
                without_personal: walk.without_personal,
                erased: walk.erased,
                unchecked_checkpoints: walk.unchecked_heads,
                deleted: walk.lacking.iter().map(|(run, _)| run.end - run.start).sum(),
                loss: if let LossClaim::Proven(record) = facts.claim {
                    Some(*record)
                } else {
                    None
                },
                continues: facts.continues,
            });
        }
        Ok(reports)
    }

    /// Returns what the logs that match their anchors say, each with the log that says it.
    fn mentions(&self) -> impl Iterator<Item = (LogId, &Mentions)> {
        let proven = self.read.iter().filter(|reading| reading.is_proven());
        proven.map(|reading| (reading.walk.log(), &reading.mentions))
    }

    /// Finds the record of a loss without the column `loss_log`, which a writer of the database can clear.
    /// A node that returns with all its records clears it too, and then adds to its log.
    fn mentioned_loss(&self, found: &FoundLog) -> Option<RecordId> {
        let name = found.log.to_string();
        self.mentions().find_map(|(log, mentions)| {
            let mut losses = mentions.losses.iter();
            let (.., seq) =
                losses.rfind(|(of, size, _)| *of == name && Some(*size) == found.size)?;
            Some(RecordId { log, seq: *seq })
        })
    }

    /// Returns whether there are heartbeats, and none names a log.
    fn is_unlisted(&self, log: LogId) -> bool {
        let listed: BTreeSet<&String> =
            self.mentions().flat_map(|(_, mentions)| &mentions.listed).collect();
        !listed.is_empty() && !listed.contains(&log.to_string())
    }

    /// Returns whether a log has deleted records that no proven `records_pruned` names.
    fn lacks_names(&self) -> bool {
        let mut whole = self.read.iter().filter(|reading| reading.fault.is_none());
        whole.any(|reading| matches!(reading.unnamed(&self.proven), Ok(Some(_))))
    }

    fn judge(&self, reading: &Reading, facts: &Facts) -> Verdict {
        let walk = &reading.walk;
        let mut is_recorded = false;
        if let LossClaim::Proven(record) = &facts.claim
            && record.is_change()
        {
            let size = walk.tree().size();
            let is_true_again = reading.is_proven() && size > 0 && walk.matched == size;
            is_recorded = facts.has_recorded_end || is_true_again;
            if !is_recorded {
                let how = format!("its end has changed again since {}", record.place());
                return Verdict::Changed { how, is_recorded };
            }
        }
        let undecided = |why: String| Verdict::Undecided { why };
        if let Some(how) = self.find_change(reading, facts) {
            return Verdict::Changed { how, is_recorded };
        }
        if let LossClaim::Unanchored(why) = &facts.claim {
            return undecided(why.clone());
        }
        if facts.contradiction.is_some() {
            return undecided("its loss was recorded while it was read".to_owned());
        }
        let is_lost = matches!(facts.claim, LossClaim::Proven(_));
        if let Some(size) = walk.faults.deleted_anchor.filter(|_| !is_lost) {
            return undecided(VerifyError::AnchorDeleted { size }.to_string());
        }
        if !is_lost && walk.matched == 0 {
            let is_unknown =
                walk.tree().size() > 0 && !facts.has_anchor && self.is_unlisted(walk.log());
            return if is_unknown { Verdict::Unlisted } else { Verdict::Unanchored };
        }
        if let Ok(Some(records)) = reading.unnamed(&self.proven) {
            return undecided(format!(
                "records {} to {} were deleted, and no anchor covers the record that names them",
                records.start,
                records.end - 1
            ));
        }
        if is_lost { Verdict::Lost } else { Verdict::Unchanged }
    }

    /// Returns the first reason why a log is not what the nodes have written.
    fn find_change(&self, reading: &Reading, facts: &Facts) -> Option<String> {
        let walk = &reading.walk;
        let size = walk.tree().size();
        if reading.fault.is_some() {
            return reading.fault.clone();
        }
        // A halted node saves the ledger's checkpoint again, although its log has lost those records.
        let mut heads_until = u64::MAX;
        match &facts.claim {
            LossClaim::False(how) => return Some(how.clone()),
            LossClaim::Proven(record) if record.is_change() => {
                return Some(format!("{} says that it {}", record.place(), record.loss.gap));
            }
            LossClaim::Proven(record) => {
                let is_same = facts.row.and_then(|row| row.size).unwrap_or(0) == size;
                if is_same && facts.contradiction.is_some() {
                    return facts.contradiction.clone();
                }
                heads_until = record.loss.intact_records;
            }
            LossClaim::Unanchored(_) => heads_until = 0,
            LossClaim::None => {}
        }
        if let Some(anchored) = walk.faults.anchor.filter(|anchored| *anchored <= heads_until) {
            return Some(if anchored > size {
                format!("it has {size} records, which do not match the {anchored} of its anchor")
            } else {
                VerifyError::Anchor { size: anchored }.to_string()
            });
        }
        if let Some(how) = reading.certain_fault().or_else(|| reading.invalid_deletion.clone()) {
            return Some(how);
        }
        if let Some(size) = walk.faults.final_head.filter(|size| *size <= heads_until) {
            return Some(VerifyError::FinalHead { size }.to_string());
        }
        // The log that a row names as its predecessor counts as ended, and its node leaves it.
        let noted = facts.row.and_then(|row| row.predecessor).map(|log| log.to_string());
        let continued = facts.continues.as_ref().map(|record| record.log.clone());
        if size > 0 && noted != continued && matches!(facts.claim, LossClaim::None) {
            return Some("its column `predecessor` contradicts its first record".to_owned());
        }
        let unnamed = reading.unnamed(&self.proven).and_then(|unnamed| match unnamed {
            Some(_) => {
                let mut all = self.proven.clone();
                all.extend(self.claimed.clone());
                reading.unnamed(&all)
            }
            None => Ok(None),
        });
        let unverified = self.unverified.map(LogId);
        match unnamed {
            Ok(None) => walk.spoiled_heads.map(describe_spoiled),
            Ok(Some(records)) => Some(VerifyError::Unrecorded { records, unverified }.to_string()),
            Err(fault) => Some(fault.to_string()),
        }
    }
}

/// Names the checkpoints with a wrong signature, by the first and the last size, and their repair.
fn describe_spoiled((first, last): (u64, u64)) -> String {
    let which = if first == last {
        format!("the saved checkpoint of size {first} has a wrong signature")
    } else {
        format!(
            "the saved checkpoints of sizes {first} and {last} have a wrong signature, as others between them may"
        )
    };
    format!(
        "{which}. A running node saves the newest one of each log again within two minutes. Restore the \
         other rows of `final_head` from a backup, or delete them: a later checkpoint covers their records"
    )
}

/// What the database says about a log besides its records.
struct Facts {
    row: Option<FoundLog>,
    /// True also if the first anchor has arrived after the log was read.
    has_anchor: bool,
    claim: LossClaim,
    /// How the log contradicts the proven record of its loss.
    contradiction: Option<String>,
    /// True if the log's row has the tree that the proven record of a change describes.
    has_recorded_end: bool,
    continues: Option<LossRecord>,
}
