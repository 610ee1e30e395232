//! Finds the newest records of a period, a client or some events, in all logs of the region.

use std::ops::Range;

use clap::{Args, builder::PossibleValuesParser};
use exequatur_audit::EventKind;
use exequatur_core::time::UnixTime;
use exequatur_store::{LogId, LogReader, LogRecord, PAGE_RECORDS_MAX, read_records};
use serde::Deserialize;

use super::{
    super::{
        CliError,
        output::{progress_bar, spinner},
    },
    Log,
    period::{Moment, period},
};

#[derive(Debug, Args)]
#[group(multiple = true, conflicts_with_all = ["from", "count", "request_id", "txn", "logs"])]
pub(super) struct Filter {
    /// Show only records from this day in UTC (`2026-10-01`) or second (`2026-10-01T08:00:00Z`) on.
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    since: Option<Moment>,
    /// Show only records up to the end of this day or second.
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    until: Option<Moment>,
    /// Show only records of this client.
    #[arg(long, value_name = "ID")]
    client: Option<String>,
    /// Show only records of these events, as in `refused,refused_counted`.
    #[arg(long, value_name = "EVENT", value_delimiter = ',', hide_possible_values = true,
          value_parser = PossibleValuesParser::new(EventKind::ALL.map(EventKind::as_str)))]
    event: Vec<String>,
}

/// The members of a record by which it is selected.
#[derive(Deserialize)]
struct Members {
    at: UnixTime,
    event: String,
    client: Option<String>,
}

impl Filter {
    pub(super) fn is_set(&self) -> bool {
        self.since.or(self.until).is_some() || self.client.is_some() || !self.event.is_empty()
    }

    /// Returns the newest `count` selected records by time, and whether there are earlier ones.
    pub(super) fn newest(
        &self,
        source: &Log,
        count: usize,
    ) -> Result<(Vec<(LogId, LogRecord)>, bool), CliError> {
        let period = period(self.since, self.until)?;
        let mut found = Vec::new();
        source.read_each(async |logs, log| {
            // One further record shows whether there are earlier ones.
            let records = self.search(logs, log, &period, count + 1).await?;
            found.extend(records.into_iter().map(|record| (log, record)));
            Ok(())
        })?;
        found.sort_by_key(|(log, record)| (record.recorded_at, *log, record.seq));
        let newest = found.split_off(found.len().saturating_sub(count));
        Ok((newest, !found.is_empty()))
    }

    /// Reads a log backwards until it has found at least `count` records.
    async fn search(
        &self,
        logs: &dyn LogReader,
        log: LogId,
        period: &Range<UnixTime>,
        count: usize,
    ) -> Result<Vec<LogRecord>, CliError> {
        let locating = spinner("finding the period");
        let mut unread = logs.records_between(log, period.clone()).await?;
        drop(locating);
        let progress = progress_bar("searching");
        progress.set_length(unread.end.saturating_sub(unread.start));
        let mut found = Vec::new();
        while !unread.is_empty() && found.len() < count {
            let start = unread.end.saturating_sub(PAGE_RECORDS_MAX.into()).max(unread.start);
            let page = read_records(logs, log, start..unread.end).await?;
            found.extend(page.into_iter().filter(|record| self.selects(period, record)));
            progress.inc(unread.end - start);
            unread.end = start;
        }
        Ok(found)
    }

    /// Returns whether the filter selects a record. One that cannot be read is selected, so that it
    /// is reported.
    fn selects(&self, period: &Range<UnixTime>, record: &LogRecord) -> bool {
        let members = serde_json::from_slice(&record.sealed.record).ok();
        members.is_none_or(|Members { at, event, client }| {
            period.contains(&at)
                && (self.event.is_empty() || self.event.contains(&event))
                && (self.client.is_none() || self.client == client)
        })
    }
}
