//! `exequatur audit show --logs`: lists the audit logs in the region's database.

use exequatur_core::fixed::FixedBytes;
use exequatur_store::LogSummary;
use serde_json::{Value, json};

use super::{
    super::{CliError, Output},
    Log,
};

pub(super) fn list(log: &Log, output: &mut Output<'_>) -> Result<(), CliError> {
    let (own, logs) = log.read(async |logs, own| Ok((own, logs.logs().await?)))?;
    let row = |stored: &LogSummary| {
        json!({
            "log": stored.log.to_string(),
            "predecessor": stored.predecessor.map(|log| log.to_string()),
            "records": stored.edge.size(),
            "root": FixedBytes(stored.edge.root()).to_string(),
            // True for the log that this node writes.
            "own": stored.log == own,
        })
    };
    let rows: Value = logs.iter().map(row).collect();
    output.result(&json!({ "logs": rows }), |out| {
        writeln!(out, "LOG               CONTINUES         RECORDS")?;
        for stored in &logs {
            let before = stored.predecessor.map_or("-".to_owned(), |log| log.to_string());
            let own = if stored.log == own { "  (own)" } else { "" };
            writeln!(out, "{}  {before:16}  {}{own}", stored.log, stored.edge.size())?;
        }
        Ok(())
    })
}
