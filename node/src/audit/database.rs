//! Opens the database of this machine when logs may be missing from it.

use exequatur_evidence::auditing::AuditError;
use exequatur_membership::{location, log_binding, node_id};
use exequatur_store::{Binding, LogId, OpenError, OpenMode, Store, open};

use crate::{CliError, connection::Connection, run::runtime};

/// Opens the database of this machine for reading, although it may lack the node's own log. `then` also gets
/// the number of that log, if the database has it. `anchored` has the logs that must exist.
pub(super) fn with_any_log<T>(
    connection: &Connection,
    anchored: &[LogId],
    then: impl AsyncFnOnce(&dyn Store, Option<LogId>) -> Result<T, CliError>,
) -> Result<T, CliError> {
    let configured = connection.files().load_or_copy()?;
    let place = location(&configured.compiled.settings, &configured.directory);
    let region = &configured.compiled.policy.region;
    let own = log_binding(region, node_id(&configured)?);
    runtime()?.block_on(async {
        let mut opened = open(&place, &own, OpenMode::Read).await;
        let own = opened.as_ref().ok().map(|store| store.log());
        // Opening a database needs the row of a log, and any log will do.
        for log in anchored {
            if matches!(opened, Err(OpenError::NoLog { .. })) {
                let other = Binding::exactly(region.clone(), *log);
                opened = open(&place, &other, OpenMode::Read).await;
            }
        }
        if matches!(opened, Err(OpenError::NoLog { .. })) && !anchored.is_empty() {
            let error = AuditError::tampering("the database has none of the anchored logs");
            return Err(CliError::from_audit(error));
        }
        let store = opened.map_err(|error| {
            let is_here = matches!(
                error,
                OpenError::Url(_)
                    | OpenError::File(_)
                    | OpenError::UserFile(_)
                    | OpenError::PasswordFile(_)
                    | OpenError::OtherRegion { .. }
            );
            if is_here { CliError::local(&error) } else { CliError::remote(&error) }
        })?;
        let outcome = then(store.as_ref(), own).await;
        store.close().await;
        outcome
    })
}
