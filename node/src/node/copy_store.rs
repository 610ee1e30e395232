//! `exequatur node copy-store`: moves the region's database to PostgreSQL.

use std::path::PathBuf;

use clap::Args;
use exequatur_membership::{location, log_binding, node_id};
use exequatur_policy::config::NodeSettings;
use exequatur_store::{Location, LoginFiles, copy};
use serde_json::json;

use crate::{
    CliError, Exit, Files, Output,
    files::{check_storage_use, refuse_rehearsal},
    output::count_with_noun,
    run::runtime,
};

#[derive(Debug, Args)]
#[command(after_help = "\
Stop the node first. The copy has everything: issued tokens, revocations and audit logs. It is made
in one transaction, and the SQLite file stays as it is. The command prints the lines that the region
file needs. Change the file before you start the node again: what the node saves in the old database
after this is missing in the new one.

Example:
  exequatur node copy-store --to postgres://exequatur@db.example/region")]
pub(crate) struct CopyStore {
    #[command(flatten)]
    files: Files,
    /// An empty PostgreSQL database, as in `store.url`.
    #[arg(long, value_name = "URL")]
    to: String,
    /// The file with the user's name, as in `store.user_file`.
    #[arg(long, value_name = "FILE")]
    user_file: Option<PathBuf>,
    /// The file with the password, as in `store.password_file`.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

impl CopyStore {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let configured = self.files.load()?;
        check_storage_use(&configured)?;
        // The target is a server that no check of the region file has seen.
        refuse_rehearsal(&configured, "its database stays on this machine")?;
        let settings = &configured.compiled.settings;
        let Location::Sqlite { path } = location(settings, &configured.directory) else {
            let text = "the region's database is not an SQLite file, so other machines can use it";
            return Err(CliError::new(Exit::Local, text));
        };
        let node = node_id(&configured)?;
        let binding = log_binding(&configured.compiled.policy.region, node);
        let files =
            LoginFiles { user: self.user_file.clone(), password: self.password_file.clone() };
        let copying = copy(&path, &binding, &self.to, &files);
        let rows = runtime()?.block_on(copying)?;
        let lines = self.lines(settings);
        output.result(&json!({ "rows": rows, "region_file": lines }), |out| {
            writeln!(out, "copied {}", count_with_noun(rows, "row"))?;
            writeln!(out, "write this into the region file before you start the node:\n")?;
            write!(out, "{lines}")
        })
    }

    /// Returns the settings that use the new database. The other files of the node stay where they
    /// are, although their default place changes with the database.
    fn lines(&self, settings: &NodeSettings) -> String {
        let mut lines = format!("[store]\nurl = \"{}\"\n", self.to);
        if let Some(file) = &self.user_file {
            lines.push_str(&format!("user_file = \"{}\"\n", file.display()));
        }
        if let Some(file) = &self.password_file {
            lines.push_str(&format!("password_file = \"{}\"\n", file.display()));
        }
        let cluster = &settings.cluster;
        lines.push_str(&format!(
            "\n[cluster]\ndirectory = \"{}\"\nrollback_guard = \"{}\"\n",
            cluster.directory, cluster.rollback_guard
        ));
        lines
    }
}
