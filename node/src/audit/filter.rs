//! The options of `exequatur audit show` that select records by period, client or event.

use clap::{Args, builder::PossibleValuesParser};
use exequatur_audit::EventKind;
use exequatur_evidence::auditing::{Moment, RecordFilter, period};
use exequatur_store::{LogId, LogRecord};

use super::{super::CliError, Log};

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
        let filter = RecordFilter {
            period: period(self.since, self.until).map_err(CliError::from_audit)?,
            client: self.client.clone(),
            events: self.event.clone(),
        };
        source.search(async |search, logs| search.newest(logs, &filter, count).await)
    }
}
