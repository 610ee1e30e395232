//! `exequatur audit show --personal`: gets the personal parts of records. The audit log records the
//! reading first.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_admin_api::RecordedRequest as _;
use exequatur_control::is_node_running;
use exequatur_issuance::{audit::read_personal_parts, secrets::own_keys};
use exequatur_server::admin::audit::ReadPersonalData;
use exequatur_store::LogId;
use serde_json::Value;

use super::Log;
use crate::{CliError, action_log::record_reading, keys::secrets};

/// Returns the personal part of each record, by its log and its number. A part is null if there is none.
pub(super) fn read(
    source: &Log,
    records: impl Iterator<Item = (LogId, u64)>,
) -> Result<BTreeMap<(LogId, u64), Value>, CliError> {
    let mut by_log: BTreeMap<LogId, BTreeSet<u64>> = BTreeMap::new();
    for (log, seq) in records {
        by_log.entry(log).or_default().insert(seq);
    }
    if by_log.is_empty() {
        // The attempt needs the permission and its record too.
        by_log.insert(source.selected()?, BTreeSet::new());
    }
    let mut parts = BTreeMap::new();
    for (log, records) in by_log {
        let request = ReadPersonalData { log: log.into(), records };
        let found = carry_out(source, &request)?;
        parts.extend(request.records.iter().map(|seq| (log, *seq)).zip(found));
    }
    Ok(parts)
}

/// Asks the node. If it is this machine's and is stopped, the command does what the node would do.
fn carry_out(source: &Log, request: &ReadPersonalData) -> Result<Vec<Value>, CliError> {
    let node = source.connection();
    if node.is_local() {
        let configured = node.files().load_or_copy()?;
        if !is_node_running(&configured)? {
            let secrets = secrets(&configured)?;
            let keys = own_keys(&secrets)?;
            record_reading(&configured, &secrets, request.audit_target().unwrap_or_default())?;
            return source.with_database(async |store| {
                Ok(read_personal_parts(store, &keys, request.log.into(), &request.records).await?)
            });
        }
    }
    Ok(node.send(request)?.parts)
}
