//! `exequatur keys restore`: restores a region's secrets to a new key store.

use std::path::PathBuf;

use clap::Args;
use exequatur_keystore::recovery::{
    DOCUMENT_BYTES_MAX, OpenCopy, RecoveryError, RestoredSecrets, restore,
};
use exequatur_platform::private_file::{self, PrivateFileError};
use exequatur_server::node::open_or_create_key_store;
use serde::Serialize;

use crate::{CliError, Exit, Files, Output, run::system_seams};

#[derive(Debug, Args)]
#[command(after_help = "\
Use this command when the region's HSM or key file is lost. Users keep their `sub`, and
revocations stay in force. Secrets that the key store already has are not changed. Secrets that
only the lost slot can decrypt are moved to another file, not deleted. Next, run `exequatur init`
to create signing keys.

Example:
  exequatur keys restore eu-central.backup --shares first.share second.share --config region.toml")]
pub(in super::super) struct Restore {
    /// The backup file.
    copy: PathBuf,
    /// The two shares of its key, in any order.
    #[arg(long, num_args = 2, required = true, value_names = ["FIRST", "SECOND"])]
    shares: Vec<PathBuf>,
    #[command(flatten)]
    files: Files,
}

#[derive(Serialize)]
struct RestoreOutput {
    #[serde(flatten)]
    restored: RestoredSecrets,
    #[serde(skip_serializing_if = "Option::is_none")]
    put_aside: Option<PathBuf>,
}

impl Restore {
    fn refused(&self, why: &RecoveryError) -> CliError {
        CliError::new(Exit::Local, format_args!("`{}` is refused: {why}", self.copy.display()))
    }

    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let configured = self.files.load()?;
        let read = |path: &PathBuf| {
            let bytes = private_file::read(path, 1, DOCUMENT_BYTES_MAX);
            if let Err(PrivateFileError::Missing { path }) = &bytes {
                let (path, made) = (path.display(), "`exequatur keys back-up` wrote");
                let text = format_args!("`{path}` does not exist: name the file that {made}");
                return Err(CliError::new(Exit::Local, text));
            }
            bytes.map_err(|error| CliError::local(&error))
        };
        let copy = read(&self.copy)?;
        let shares = self.shares.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        let [first, second] = shares.as_slice() else {
            return Err(self.refused(&RecoveryError::OtherShares));
        };
        let region = &configured.compiled.policy.region;
        // Decrypt the backup before any file is moved.
        let opened = OpenCopy::new(region, &copy, [first, second]);
        let opened = opened.map_err(|error| self.refused(&error))?;
        let store = open_or_create_key_store(&configured, &system_seams())?;
        let put_aside = store.put_lost_secrets_aside()?;
        let restored = restore(store.as_ref(), opened).map_err(|error| match &put_aside {
            None => CliError::local(&error),
            Some(aside) => {
                let aside = aside.display();
                let text = format_args!(
                    "{error}; secrets that only the lost slot can decrypt were moved to `{aside}`"
                );
                CliError::new(Exit::Local, text)
            }
        })?;
        let done = RestoreOutput { restored, put_aside };
        output.result(&done, |out| {
            if let Some(path) = &done.put_aside {
                writeln!(
                    out,
                    "moved secrets that only the lost slot can decrypt to `{}`",
                    path.display()
                )?;
            }
            let listed = |names: &[String]| {
                if names.is_empty() { "nothing".to_owned() } else { names.join(", ") }
            };
            writeln!(out, "restored {}", listed(&done.restored.restored))?;
            writeln!(out, "next, run `exequatur init` to create signing keys")
        })
    }
}
