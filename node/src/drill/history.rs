//! `exequatur drill history`: compares the reports of a year, and names what was not tested lately.

use std::path::PathBuf;

use clap::Args;
use exequatur_core::time::Ttl;
use exequatur_drill::{History as Reports, OverduePromise, PROMISES, date};
use serde_json::json;

use super::super::{CliError, Exit, Output, output::count_with_noun, run::system_seams};

/// The age of the oldest reports that are compared.
const COMPARED: Ttl = Ttl::from_seconds(365 * 86_400);

#[derive(Debug, Args)]
#[command(after_help = "\
The table shows how long the clients waited in each drill, and how this changed. Reports of
separate federations are left out.

Exit codes: 0 every promise was tested, 1 error here, 4 a promise has no recent drill that passed.

Example:
  exequatur drill history drills --within 90d")]
pub(crate) struct History {
    /// Folder with the reports, also in subfolders.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Name the promises that no drill has proved within this time.
    #[arg(long, value_name = "TIME", value_parser = Ttl::parse, default_value = "90d")]
    within: Ttl,
}

impl History {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let reports = Reports::read(&self.folder).map_err(|error| {
            let folder = self.folder.display();
            let text = format_args!("the reports in `{folder}` cannot be read: {error}");
            CliError::new(Exit::Local, text)
        })?;
        let (reports, now) = (reports.live(), system_seams().clock.now());
        let overdue = reports.overdue(&PROMISES, now.minus(self.within));
        let reports = reports.since(now.minus(COMPARED));
        output.result(&json!({ "reports": reports, "overdue": overdue }), |out| {
            writeln!(out, "{}", reports.table())?;
            for OverduePromise { drill, promise, proved_at } in &overdue {
                let last = proved_at.map_or_else(|| "never".to_owned(), date);
                writeln!(out, "not proved lately: {drill} (last: {last}). {promise}")?;
            }
            Ok(())
        })?;
        if overdue.is_empty() {
            return Ok(());
        }
        let promises = count_with_noun(overdue.len(), "promise");
        let text = format_args!("{promises} not proved lately: plan a drill");
        Err(CliError::new(Exit::Degraded, text))
    }
}
