//! `exequatur keys back-up`: backs up a region's secrets, in case its key store is lost.

use std::path::PathBuf;

use clap::Args;
use exequatur_keystore::recovery;
use exequatur_platform::private_file;
use serde_json::json;

use super::{
    super::action_log::record_share,
    super::{CliError, Files, Output, run::system_seams},
    refuse_existing, secrets,
};

#[derive(Debug, Args)]
#[command(after_help = "\
The backup is encrypted with a key that is split into two shares. Restoring needs both. Give them
to two people who store them offline, apart from each other and from the backup, and delete the
files here. Make a new backup after `exequatur keys rotate`. A backup contains no
signing keys: these never leave the key store. The audit log records the backup first (`share_key`).

Example:
  exequatur keys back-up eu-central.backup --shares first.share second.share --config region.toml")]
pub(in super::super) struct BackUp {
    /// Backup file to write.
    copy: PathBuf,
    /// Files to write the two shares of its key to.
    #[arg(long, num_args = 2, required = true, value_names = ["FIRST", "SECOND"])]
    shares: Vec<PathBuf>,
    #[command(flatten)]
    files: Files,
}

impl BackUp {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let configured = self.files.load_or_copy()?;
        let paths = || std::iter::once(&self.copy).chain(&self.shares);
        paths().try_for_each(|path| refuse_existing(path))?;
        let secrets = secrets(&configured)?;
        let region = &configured.compiled.policy.region;
        let made = recovery::back_up(&secrets, region, system_seams().entropy.as_ref())?;
        record_share(&self.files, &configured, &secrets, "all secrets to a backup".to_owned())?;
        let documents =
            std::iter::once(&made.sealed).chain(made.shares.iter().map(|share| &**share));
        for (path, document) in paths().zip(documents) {
            private_file::write_new(path, document)?;
        }
        output.result(&json!({ "secrets": made.names }), |out| {
            writeln!(out, "copied {}", made.names.join(", "))?;
            writeln!(out, "give the shares to two different people, and delete both files here")
        })
    }
}
