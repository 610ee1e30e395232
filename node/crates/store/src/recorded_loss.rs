//! Finds the record in which a node has said that a log lacks records, or was changed.
//!
//! The columns `predecessor` and `loss_log` only say where to look. A writer of the database could have
//! made them and the record, so the record counts only if it is proven against an anchor.

use std::collections::BTreeMap;

use exequatur_audit::{Frontier, Loss, LossCause};
use exequatur_verify::jose::{base64url, from_base64url};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::{
    FoundLog, Head, LogId, LogReader, ProofError, RecordId, StoreError, advance, prove_edge,
    prove_records, read_records,
};

/// The heads that the logs of a region must have, from outside the database.
pub type Anchors = BTreeMap<LogId, Vec<Head>>;

/// A record about a gap in a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LossRecord {
    /// The log that lacks records.
    pub log: String,
    /// What it lacks, and what remains.
    #[serde(flatten)]
    pub loss: Loss,
    /// The log with the record.
    pub recorded_in: String,
    /// The number of the record in that log.
    pub record: u64,
    /// True if the record is `log_continued`.
    #[serde(skip)]
    pub(crate) is_continuation: bool,
}

/// The events that record a loss.
#[derive(Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
enum LossEvent {
    LogContinued {
        predecessor: String,
        #[serde(flatten)]
        loss: Loss,
    },
    RecordsLost {
        of_log: String,
        #[serde(flatten)]
        loss: Loss,
    },
}

/// What the database says about the loss of a log.
pub(crate) enum LossClaim {
    None,
    Proven(Box<LossRecord>),
    /// No anchor covers the record yet, as the text says.
    Unanchored(String),
    /// The claim is false, as the text says.
    False(String),
}

impl LossRecord {
    pub(crate) fn parse(RecordId { log: of, seq }: RecordId, json: &[u8]) -> Option<Self> {
        let event: LossEvent = serde_json::from_slice(json).ok()?;
        let is_continuation = matches!(event, LossEvent::LogContinued { .. });
        let (LossEvent::LogContinued { predecessor: log, loss }
        | LossEvent::RecordsLost { of_log: log, loss }) = event;
        Some(Self { log, loss, recorded_in: of.to_string(), record: seq, is_continuation })
    }

    /// Reads a record without a proof. Returns `None` if it is missing, or is none about a loss.
    pub(crate) async fn read(
        logs: &dyn LogReader,
        place: RecordId,
    ) -> Result<Option<Self>, StoreError> {
        match read_records(logs, place.log, place.seq..place.seq.saturating_add(1)).await {
            Ok(read) => Ok(read.first().and_then(|read| Self::parse(place, &read.sealed.record))),
            Err(StoreError::Altered { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn is_change(&self) -> bool {
        self.loss.gap.cause == LossCause::Changed
    }

    /// Returns the head of the remaining records that the log's node has certainly written.
    pub(crate) fn intact(&self) -> Option<Head> {
        let root = from_base64url(&self.loss.intact_root)?.try_into().ok()?;
        Some(Head { size: self.loss.intact_records, root })
    }

    pub(crate) fn place(&self) -> String {
        format!("record {} of log {}", self.record, self.recorded_in)
    }

    /// Returns whether the database had this tree when the record was written.
    pub(crate) fn describes(&self, head: &Head) -> bool {
        head.size == self.loss.found_records && base64url(&head.root) == self.loss.found_root
    }

    /// Returns how a log with this head contradicts the record, if it does.
    pub(crate) async fn contradiction(
        &self,
        logs: &dyn LogReader,
        log: LogId,
        head: &Head,
    ) -> Result<Option<String>, StoreError> {
        let at = self.place();
        if !self.describes(head) {
            return Ok(Some(format!("it is not the one that {at} describes")));
        }
        let Some(intact) = self.intact() else {
            return Ok((head.size > 0).then(|| {
                format!(
                    "{at} records a loss, but the database had no tree for the remaining records, \
                     which a failover or a backup would have"
                )
            }));
        };
        let mut tree = Frontier::empty();
        let is_intact = match advance(logs, log, &mut tree, intact.size).await {
            Ok(()) => match prove_edge(logs, log, &tree, head).await {
                Err(ProofError::Store(error)) => return Err(error),
                proven => proven.is_ok() && Head::from(&tree) == intact,
            },
            // The loss is older than the period of its records.
            Err(StoreError::Deleted { .. }) => true,
            Err(StoreError::Altered { .. }) => false,
            Err(error) => return Err(error),
        };
        Ok((!is_intact).then(|| {
            format!(
                "{at} records a loss, but the first {} records are not those that the node wrote",
                intact.size
            )
        }))
    }
}

/// Returns the loss of a log. It is recorded at the beginning of the next log, or in that of another node.
pub(crate) async fn find_loss(
    logs: &dyn LogReader,
    all: &[FoundLog],
    anchors: &Anchors,
    log: LogId,
) -> Result<LossClaim, StoreError> {
    let noted = match all.iter().find(|found| found.log == log).and_then(|found| found.loss) {
        Some(place) => prove(logs, all, anchors, log, place).await?,
        None => LossClaim::None,
    };
    let Some(next) = all.iter().find(|found| found.predecessor == Some(log)) else {
        return Ok(noted);
    };
    // A log that was continued may have been changed later.
    if matches!(&noted, LossClaim::Proven(record) if record.is_change()) {
        return Ok(noted);
    }
    if next.size == Some(0) {
        let text = format!("log {} continues it, but has no record yet that says why", next.log);
        return Ok(LossClaim::Unanchored(text));
    }
    prove(logs, all, anchors, log, RecordId { log: next.log, seq: 0 }).await
}

async fn prove(
    logs: &dyn LogReader,
    all: &[FoundLog],
    anchors: &Anchors,
    log: LogId,
    place: RecordId,
) -> Result<LossClaim, StoreError> {
    let at = format!("record {} of log {}", place.seq, place.log);
    let is_about = |record: &LossRecord| record.log == log.to_string();
    let none = || LossClaim::False(format!("{at} records no loss of it"));
    if !LossRecord::read(logs, place).await?.is_some_and(|record| is_about(&record)) {
        return Ok(none());
    }
    let heads = anchors.get(&place.log).into_iter().flatten();
    let head = heads.max_by_key(|head| head.size).copied();
    let Some(mut head) = head.filter(|head| head.size > place.seq) else {
        return Ok(LossClaim::Unanchored(format!(
            "{at} records a loss, but no anchor covers that record"
        )));
    };
    let mut records = prove_records(logs, place.log, place.seq..place.seq + 1, &head).await;
    if matches!(records, Err(ProofError::Mismatch { .. })) {
        // That log may have lost its own end later. Each turn leaves out one log, so a circle ends.
        let others: Vec<FoundLog> = all.iter().filter(|found| found.log != log).copied().collect();
        if others.len() < all.len()
            && let LossClaim::Proven(later) =
                find_later_loss(logs, &others, anchors, place.log).await?
            && let Some(intact) = later.intact()
        {
            head = intact;
            records = prove_records(logs, place.log, place.seq..place.seq + 1, &head).await;
        }
    }
    match records {
        Err(ProofError::Store(error)) => Err(error),
        Ok(records) if !records.is_empty() => {
            let parsed =
                records.first().and_then(|(_, read)| LossRecord::parse(place, &read.record));
            Ok(parsed
                .filter(is_about)
                .map_or_else(none, |record| LossClaim::Proven(Box::new(record))))
        }
        Ok(_) | Err(ProofError::Mismatch { .. }) => Ok(LossClaim::False(format!(
            "{at} records a loss, but cannot be proven against the anchor of that log"
        ))),
    }
}

/// Calls [`find_loss`] from within itself.
fn find_later_loss<'a>(
    logs: &'a dyn LogReader,
    all: &'a [FoundLog],
    anchors: &'a Anchors,
    log: LogId,
) -> BoxFuture<'a, Result<LossClaim, StoreError>> {
    Box::pin(find_loss(logs, all, anchors, log))
}
