//! `exequatur audit`: reads the region's audit logs while the node runs. Each verb has its own
//! file. Only `hold` and `new-origin` change something. They ask the node to do it.

mod bundle;
mod chain;
mod checkpoint;
mod deletions;
mod evidence;
mod filter;
mod hold;
mod incident;
mod logs;
mod new_origin;
mod period;
mod recorded_loss;
mod show;
mod signed_file;
mod statement;
mod verifier_keys;
mod verify;

use std::sync::Arc;

use clap::{Args, Subcommand};
use exequatur_core::time::UnixTime;
use exequatur_issuance::{audit::PersonalKeys, secrets::own_keys};
use exequatur_membership::{location, log_binding, node_id};
use exequatur_store::{
    Binding, LogId, OpenError, OpenMode, PAGE_RECORDS_MAX, Store, StoredRecord, open, read_records,
};

use super::{
    CliError, Exit, Files, Output, action_log::ActionLog, connection::Connection, keys::secrets,
    run::runtime,
};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Exit codes: 0 done, 1 error here, or the log was changed, 2 the node cannot be reached or cannot do
it now, 3 refused, or a statement or bundle is not genuine, 4 records are lost or missing.")]
pub(super) enum Audit {
    /// Show audit records, or list the region's logs.
    #[command(after_help = "\
The text form shows the time, the event, and who did what. --output json shows whole records.
The command does not compare them with the log's hash tree: `exequatur audit verify` does.

With --txn, each token of a chain of calls is indented below the one that a service exchanged for
it, and so is a refused exchange. --txn, --since, --until, --client and --event search the logs of
all nodes of the region, unless --log selects one.

Examples:
  exequatur audit show --last 5
  exequatur audit show --since 2026-10-01 --client orders-gateway --event refused --last 100
  exequatur audit show --logs
  exequatur audit show --txn Nc4Yd0kZQ1m7sV3xJt2uWg
  exequatur audit show --request-id M2b1vX0tTkqXk8c0ZpS3bA
  exequatur audit show --from 100 --count 20 --output json")]
    Show(show::Show),
    /// Write a bundle of records and proofs for an auditor.
    Export(Export),
    /// Verify a log in the database, a bundle, or a statement that a region has signed.
    Verify(verify::Verify),
    /// Make a report for auditors from a bundle.
    Evidence(evidence::Evidence),
    /// Keep records from being deleted or erased.
    #[command(subcommand)]
    Hold(hold::HoldCommand),
    /// Report which tokens were signed with a key that may have been stolen.
    Incident(incident::Incident),
    /// Record a loss of audit records for which the node has halted, and issue tokens again.
    NewOrigin(new_origin::NewOrigin),
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(after_help = "\
The bundle has the records of a period from all logs of the region, the newest final checkpoint of
each log, and the hashes that connect them. Records come in groups of 256, so it has up to 256 more
at each end. It has no personal parts, but its records are pseudonymous personal data.

Examples:
  exequatur audit export --from 2026-10-01 --to 2026-12-31 --out q4.tar
  exequatur audit export keys --output json")]
pub(super) struct Export {
    #[command(subcommand)]
    part: Option<Part>,
    #[command(flatten)]
    bundle: bundle::Bundle,
}

#[derive(Debug, Subcommand)]
enum Part {
    /// Print a final checkpoint of an audit log, with the signatures of the witnesses.
    Checkpoint(checkpoint::Checkpoint),
    /// Print the public keys that verify checkpoints and cosignatures.
    Keys(verifier_keys::VerifierKeys),
}

/// Arguments that select a log.
#[derive(Debug, Args)]
pub(super) struct Log {
    #[command(flatten)]
    files: Files,
    /// Id of a log, as listed by `exequatur audit show --logs`. The default is all logs of the
    /// region for a bundle or a search, and else this node's log.
    #[arg(long, value_name = "LOG", value_parser = log_id)]
    log: Option<LogId>,
}

impl Audit {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match self {
            Self::Evidence(evidence) => evidence.run(output),
            Self::Export(Export { part, bundle }) => match part {
                Some(Part::Checkpoint(checkpoint)) => checkpoint.run(output),
                Some(Part::Keys(keys)) => keys.run(output),
                None => bundle.run(output),
            },
            Self::Hold(hold) => hold.run(output),
            Self::Incident(incident) => incident.run(output),
            Self::NewOrigin(origin) => origin.run(output),
            Self::Show(show) => show.run(output),
            Self::Verify(verify) => verify.run(output),
        }
    }
}

impl Log {
    pub(super) const fn files(&self) -> &Files {
        &self.files
    }

    /// Records that the personal data of these records is read, and returns the keys for it.
    fn personal_keys(&self, records: &str) -> Result<PersonalKeys, CliError> {
        let (configured, connection) = (self.files.load_or_copy()?, Connection::local(&self.files));
        let secrets = secrets(&configured)?;
        let log = ActionLog { connection: &connection, configured: &configured, secrets: &secrets };
        log.record_reading(records)?;
        own_keys(&secrets).map_err(|e| CliError::local(&e))
    }

    /// Opens the database for reading, lets `then` read, and closes it.
    pub(super) fn read<T>(
        &self,
        then: impl AsyncFnOnce(&dyn Store) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let configured = self.files.load_or_copy()?;
        let place = location(&configured.compiled.settings, &configured.directory);
        let region = &configured.compiled.policy.region;
        let binding = match self.log {
            Some(log) => Binding::exactly(region.clone(), log),
            None => log_binding(region, node_id(&configured)?),
        };
        runtime()?.block_on(async {
            let store: Arc<dyn Store> = match (open(&place, &binding, OpenMode::Read).await, self.log) {
                (Err(OpenError::NoLog { location }), Some(log)) => {
                    let text = format_args!(
                        "`{location}` has no audit log {log}: `exequatur audit show --logs` lists the logs. \
                         If `exequatur status` lists this one, it was lost or deleted"
                    );
                    return Err(CliError::new(Exit::Local, text));
                }
                (opened, _) => opened?,
            };
            let outcome = then(store.as_ref()).await;
            store.close().await;
            outcome
        })
    }

    /// Lets `then` read each log of the region, this node's first, or only the selected one.
    pub(super) fn read_each(
        &self,
        mut then: impl AsyncFnMut(&dyn Store) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let (first, logs) = self.read(async |store| {
            then(store).await?;
            let logs = if self.log.is_some() { Vec::new() } else { store.audit_logs().await? };
            Ok((store.log(), logs))
        })?;
        for stored in logs.iter().filter(|stored| stored.log != first) {
            let other = Self { files: self.files.clone(), log: Some(stored.log) };
            other.read(async |store| then(store).await)?;
        }
        Ok(())
    }
}

/// Returns what `find` finds in the newest possible record of this node's log, since a time.
pub(super) fn newest<T>(
    files: &Files,
    since: UnixTime,
    mut find: impl FnMut(&StoredRecord) -> Option<T>,
) -> Result<Option<T>, CliError> {
    let own = Log { files: files.clone(), log: None };
    own.read(async |store| {
        let mut end = store.audit_tail().await?.size();
        while end > 0 {
            let start = end.saturating_sub(PAGE_RECORDS_MAX.into());
            let page = read_records(store, start..end).await?;
            let mut recent = page.iter().rev().take_while(|record| record.recorded_at >= since);
            if let Some(found) = recent.find_map(&mut find) {
                return Ok(Some(found));
            }
            if page.first().is_none_or(|first| first.recorded_at < since) {
                break;
            }
            end = start;
        }
        Ok(None)
    })
}

fn log_id(text: &str) -> Result<LogId, String> {
    let bytes = hex::FromHex::from_hex(text).map_err(|_| "a log id has 16 hexadecimal digits")?;
    Ok(LogId(u64::from_be_bytes(bytes)))
}
