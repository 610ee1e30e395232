//! Where the commands read audit logs from: the database of this machine, or the node at an address. A
//! command on the machine never asks its node for records, so it works while that node is stopped, and
//! does not depend on what the node says.

use clap::Args;
use exequatur_membership::{location, log_binding, node_id};
use exequatur_server::admin::audit::{FindAuditLogs, ListAuditLogs};
use exequatur_store::{
    Binding, DatabaseLogs, LogId, LogReader, LogSummary, OpenError, OpenMode, ReadAhead, Store,
    open,
};

use super::{remote::RemoteLogs, verify::tampering_error};
use crate::{
    CliError, Exit,
    connection::{Connection, within_rate},
    outcome::call_error,
    run::runtime,
};

/// Arguments that select a log.
#[derive(Debug, Args)]
pub(crate) struct Log {
    #[command(flatten)]
    connection: Connection,
    /// Id of a log, as listed by `exequatur audit show --logs`. The default is all logs of the
    /// region for a bundle, a search or a verification, and else this node's log.
    #[arg(long, value_name = "LOG", value_parser = log_id)]
    log: Option<LogId>,
}

impl Log {
    pub(super) const fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Returns the log that `--log` names.
    pub(super) const fn named(&self) -> Option<LogId> {
        self.log
    }

    /// Returns the name and the issuer of the region whose logs are read.
    pub(super) fn region_and_issuer(&self) -> Result<(String, String), CliError> {
        if self.connection.is_local() {
            let policy = self.connection.files().load_or_copy()?.compiled.policy;
            return Ok((policy.region.to_string(), policy.issuer.clone()));
        }
        let listed = self.connection.send(&ListAuditLogs {})?;
        Ok((listed.region.to_string(), listed.issuer))
    }

    /// Returns the number of the selected log.
    pub(super) fn selected(&self) -> Result<LogId, CliError> {
        self.read(async |_, log| Ok(log))
    }

    /// Lets `then` read the region's logs. It also gets the number of the selected one.
    pub(crate) fn read<T>(
        &self,
        then: impl AsyncFnOnce(&dyn LogReader, LogId) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        if self.connection.is_local() {
            return self.with_database(async |store| then(&DatabaseLogs(store), store.log()).await);
        }
        runtime()?.block_on(async {
            let node = self.connection.connect().await?;
            let listed = within_rate(async || node.send(&ListAuditLogs {}).await).await;
            let listed = listed.map_err(|error| call_error(&error, None))?;
            let log = self.log.unwrap_or_else(|| listed.own.into());
            if !listed.logs.into_iter().map(LogSummary::from).any(|summary| summary.log == log) {
                return Err(unknown_log(&format!("`{}`", listed.region), log));
            }
            let logs = RemoteLogs::new(&node);
            let outcome = then(&logs, log).await;
            logs.finish().map_err(|error| call_error(&error, None))?;
            outcome
        })
    }

    /// Lets `then` read a database that may lack any log. It also gets the number of the node's own log,
    /// if the database has that. `anchored` has the logs that must exist.
    pub(super) fn inspect<T>(
        &self,
        anchored: &[LogId],
        then: impl AsyncFnOnce(&dyn LogReader, Option<LogId>) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        if !self.connection.is_local() {
            let own = self.connection.send(&FindAuditLogs {})?.own;
            return runtime()?.block_on(async {
                let node = self.connection.connect().await?;
                let logs = RemoteLogs::new(&node);
                let outcome = then(&logs, Some(own.into())).await;
                logs.finish().map_err(|error| call_error(&error, None))?;
                outcome
            });
        }
        with_any_log(&self.connection, anchored, async |store, own| {
            then(&ReadAhead::new(&DatabaseLogs(store)), own).await
        })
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

    /// Opens the database of this machine for reading, lets `then` read, and closes it.
    pub(super) fn with_database<T>(
        &self,
        then: impl AsyncFnOnce(&dyn Store) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let configured = self.connection.files().load_or_copy()?;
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

/// Opens the database of this machine for reading, although it may lack the node's own log. The arguments
/// are as for [`Log::inspect`].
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
            return Err(tampering_error("the database has none of the anchored logs"));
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

pub(super) fn unknown_log(place: &str, log: LogId) -> CliError {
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
