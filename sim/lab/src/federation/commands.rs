//! What drills read from a machine by the commands of an operator or an auditor.

use serde::{Deserialize, de::DeserializeOwned};
use tokio::task::block_in_place;

use super::DrillLab;
use crate::LabError;

/// The number of records that one `audit show` returns at most.
const PAGE: u64 = 10_000;
/// The exit code of `audit verify` for a log whose loss a node has recorded.
const RECORDED_LOSS: i32 = 4;

/// The output of `exequatur audit show --logs`.
#[derive(Deserialize)]
struct LogList {
    logs: Vec<ListedLog>,
}

#[derive(Deserialize)]
struct ListedLog {
    log: String,
    records: u64,
}

/// The output of `exequatur audit show`.
#[derive(Deserialize)]
struct RecordPage<T> {
    records: Vec<T>,
}

impl DrillLab {
    /// Runs a command on a machine, and reads its result.
    pub fn ask<T: DeserializeOwned>(&self, machine: usize, words: &[&str]) -> Result<T, LabError> {
        let result = block_in_place(|| self.node(machine).json(words))?;
        Ok(serde_json::from_value(result)?)
    }

    /// Returns the error of `audit verify` for the logs of a machine's region. A loss that a node has
    /// recorded is no error.
    pub fn audit_error(&self, machine: usize) -> Result<Option<String>, LabError> {
        let output = block_in_place(|| self.node(machine).output(&["audit", "verify"]))?;
        Ok((!matches!(output.code, Some(0 | RECORDED_LOSS))).then_some(output.err))
    }

    fn audit_logs(&self, machine: usize) -> Result<Vec<ListedLog>, LabError> {
        Ok(self.ask::<LogList>(machine, &["audit", "show", "--logs"])?.logs)
    }

    /// Returns the records of all logs of a machine's region, as `audit show` with `options` prints them.
    pub fn audit_records<T: DeserializeOwned>(
        &self,
        machine: usize,
        options: &[&str],
    ) -> Result<Vec<T>, LabError> {
        let count = PAGE.to_string();
        let mut all = Vec::new();
        for ListedLog { log, records } in self.audit_logs(machine)? {
            for from in (0..records.div_ceil(PAGE)).map(|page| (page * PAGE).to_string()) {
                let show = ["audit", "show", "--log", &log, "--from", &from, "--count", &count];
                let page: RecordPage<T> = self.ask(machine, &[&show, options].concat())?;
                all.extend(page.records);
            }
        }
        Ok(all)
    }
}
