//! Where the commands read audit logs from.

use clap::Args;
use exequatur_membership::{location, log_binding, node_id};
use exequatur_store::{Binding, DatabaseLogs, LogId, LogReader, OpenError, OpenMode, Store, open};

use crate::{CliError, Exit, Files, run::runtime};

/// Arguments that select a log.
#[derive(Debug, Args)]
pub(crate) struct Log {
    #[command(flatten)]
    files: Files,
    /// Id of a log, as listed by `exequatur audit show --logs`. The default is all logs of the
    /// region for a bundle or a search, and else this node's log.
    #[arg(long, value_name = "LOG", value_parser = log_id)]
    log: Option<LogId>,
}

impl Log {
    /// Selects the log of the node of these files.
    pub(crate) fn own(files: &Files) -> Self {
        Self { files: files.clone(), log: None }
    }

    pub(super) const fn files(&self) -> &Files {
        &self.files
    }

    /// Lets `then` read the region's logs. It also gets the number of the selected one.
    pub(crate) fn read<T>(
        &self,
        then: impl AsyncFnOnce(&dyn LogReader, LogId) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        self.with_database(async |store| then(&DatabaseLogs(store), store.log()).await)
    }

    /// Lets `then` read each log of the region, the node's own first, or only the selected one.
    pub(super) fn read_each(
        &self,
        mut then: impl AsyncFnMut(&dyn LogReader, LogId) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        self.read(async |logs, first| {
            then(logs, first).await?;
            let others = if self.log.is_some() { Vec::new() } else { logs.logs().await? };
            for other in others.iter().filter(|other| other.log != first) {
                then(logs, other.log).await?;
            }
            Ok(())
        })
    }

    /// Opens the database for reading, lets `then` read, and closes it.
    pub(super) fn with_database<T>(
        &self,
        then: impl AsyncFnOnce(&dyn Store) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let configured = self.files().load_or_copy()?;
        let place = location(&configured.compiled.settings, &configured.directory);
        let region = &configured.compiled.policy.region;
        let binding = match self.log {
            Some(log) => Binding::exactly(region.clone(), log),
            None => log_binding(region, node_id(&configured)?),
        };
        runtime()?.block_on(async {
            let store = match (open(&place, &binding, OpenMode::Read).await, self.log) {
                (Err(OpenError::NoLog { location }), Some(log)) => {
                    return Err(unknown_log(&format!("`{location}`"), log));
                }
                (opened, _) => opened?,
            };
            let outcome = then(store.as_ref()).await;
            store.close().await;
            outcome
        })
    }
}

fn unknown_log(place: &str, log: LogId) -> CliError {
    let text = format_args!(
        "{place} has no audit log {log}: `exequatur audit show --logs` lists the logs. If `exequatur \
         status` lists this one, it was lost or deleted"
    );
    CliError::new(Exit::Local, text)
}

fn log_id(text: &str) -> Result<LogId, String> {
    let bytes = hex::FromHex::from_hex(text).map_err(|_| "a log id has 16 hexadecimal digits")?;
    Ok(LogId(u64::from_be_bytes(bytes)))
}
