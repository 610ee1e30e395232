//! `exequatur audit show --personal`: gets the personal parts of records. The audit log records the
//! reading first.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_issuance::{audit::read_personal_parts, secrets::own_keys};
use exequatur_store::LogId;
use serde_json::Value;

use super::Log;
use crate::{
    CliError, action_log::ActionLog, connection::Connection, keys::secrets, output::count_with_noun,
};

/// The personal parts of records, by log and number. A part is null if there is none.
pub(super) type PersonalParts = BTreeMap<(LogId, u64), Value>;

/// Returns the personal part of each record.
pub(super) fn read(
    source: &Log,
    records: impl Iterator<Item = (LogId, u64)>,
) -> Result<PersonalParts, CliError> {
    let mut by_log: BTreeMap<LogId, BTreeSet<u64>> = BTreeMap::new();
    for (log, seq) in records {
        by_log.entry(log).or_default().insert(seq);
    }
    let configured = source.files().load_or_copy()?;
    let secrets = secrets(&configured)?;
    let keys = own_keys(&secrets)?;
    let connection = Connection::local(source.files());
    let actions = ActionLog { connection: &connection, configured: &configured, secrets: &secrets };
    let mut parts = PersonalParts::new();
    for (log, records) in by_log {
        let count = count_with_noun(records.len(), "record");
        actions.record_reading(&format!("{count} of log {log}"))?;
        let found = source.with_database(async |store| {
            Ok(read_personal_parts(store, &keys, log, &records).await?)
        })?;
        parts.extend(records.iter().map(|seq| (log, *seq)).zip(found));
    }
    Ok(parts)
}
