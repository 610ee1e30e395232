//! Shows log entries to operators, who can check which data every region stores.

use std::collections::BTreeMap;

use exequatur_core::region::RegionNumber;
use exequatur_ledger::{Command, EntryPayload, LogEntry, LogId, Proposal, membership::LogEnd};

use super::{Consensus, control::ControlError, convert::from_entry, log_store::LogReader};

/// The maximum number of entries that are read at once: less than 2.2 MiB.
const READ_AT_ONCE: u64 = 128;

impl Consensus {
    /// Returns the committed entry at an index, or the last one with a command other than the time.
    ///
    /// # Errors
    /// Returns [`ControlError::NoEntry`] if the log does not contain the entry, or
    /// [`ControlError::Local`] if the log cannot be read.
    pub async fn entry(&self, index: Option<u64>) -> Result<LogEntry, ControlError> {
        let log = self.log.reader();
        // Reading blocks on the disk.
        let read = tokio::task::spawn_blocking(move || match index {
            Some(index) => at(&log, index),
            None => last_command(&log),
        });
        read.await.map_err(|error| ControlError::Local(error.to_string()))?
    }

    /// Returns the last durable entry of this node's log.
    #[must_use]
    pub fn last_entry(&self) -> Option<LogId> {
        self.log.reader().ends().1
    }

    /// Returns the revocations of each region in entries after `end`, committed or not, as text:
    /// `12 of eu-central, 3 of us-east`. It reads the log, so call it rarely.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn revocations_after(&self, end: LogEnd) -> Result<String, ControlError> {
        let log = self.log.reader();
        let first = log.purged().map_or(0, |id| id.index + 1);
        let mut until = log.ends().1.map_or(0, |id| id.index + 1);
        let mut regions: BTreeMap<RegionNumber, u64> = BTreeMap::new();
        let mut later = true;
        while later && until > first {
            let from = first.max(until.saturating_sub(READ_AT_ONCE));
            for entry in read(&log, from, until)?.into_iter().rev() {
                // Terms never decrease in a log, so all entries before this one are earlier too.
                later = LogEnd { term: entry.id.term, index: entry.id.index } > end;
                if !later {
                    break;
                }
                for owner in revocation_owners(&entry) {
                    *regions.entry(owner).or_default() += 1;
                }
            }
            until = from;
        }
        let text = |(owner, count)| format!("{count} of {}", self.region_name(owner));
        let text: Vec<String> = regions.into_iter().map(text).collect();
        Ok(if text.is_empty() { "none".to_owned() } else { text.join(", ") })
    }
}

/// Returns the owner of each revocation in an entry.
fn revocation_owners(entry: &LogEntry) -> Vec<RegionNumber> {
    let EntryPayload::Batch(batch) = &entry.payload else { return Vec::new() };
    let owner = |proposal: Proposal| {
        let Command::Revoke(revoke) = proposal.command else { return None };
        Some(revoke.owner)
    };
    batch.proposals().filter_map(owner).collect()
}

/// Returns the index of the first and the last committed entry in the log.
fn held(log: &LogReader) -> Option<(u64, u64)> {
    let last = log.ends().0?.index;
    let first = log.purged().map_or(0, |id| id.index + 1);
    (first <= last).then_some((first, last))
}

fn at(log: &LogReader, index: u64) -> Result<LogEntry, ControlError> {
    let held = held(log);
    if !held.is_some_and(|(first, last)| (first..=last).contains(&index)) {
        return Err(ControlError::NoEntry(held));
    }
    let found = read(log, index, index + 1)?.pop();
    found.ok_or(ControlError::NoEntry(held))
}

fn last_command(log: &LogReader) -> Result<LogEntry, ControlError> {
    let Some((first, last)) = held(log) else { return Err(ControlError::NoEntry(None)) };
    let mut until = last + 1;
    while until > first {
        let from = first.max(until.saturating_sub(READ_AT_ONCE));
        let entries = read(log, from, until)?;
        if let Some(entry) = entries.into_iter().rev().find(has_commands) {
            return Ok(entry);
        }
        until = from;
    }
    Err(ControlError::NoEntry(None))
}

fn has_commands(entry: &LogEntry) -> bool {
    match &entry.payload {
        EntryPayload::Batch(batch) => {
            batch.proposals().any(|proposal| !matches!(proposal.command, Command::Tick(_)))
        }
        EntryPayload::Blank | EntryPayload::Membership(_) => false,
    }
}

fn read(log: &LogReader, from: u64, until: u64) -> Result<Vec<LogEntry>, ControlError> {
    let failed = |error: String| ControlError::Local(error);
    let entries = log.read(from, until).map_err(|error| failed(error.to_string()))?;
    let records = entries.iter().map(from_entry).collect::<Result<_, _>>();
    records.map_err(|error| failed(error.to_string()))
}
