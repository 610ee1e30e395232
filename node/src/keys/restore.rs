//! `exequatur keys restore`: restores a region's secrets to a new key store.

use std::path::PathBuf;

use clap::Args;
use exequatur_keystore::recovery::{self, DOCUMENT_BYTES_MAX, RecoveryError};
use exequatur_membership::StoredSecrets;
use exequatur_platform::private_file::{self, PrivateFileError};
use exequatur_server::node::open_or_create_key_store;

use crate::{
    CliError, Exit, Files, Output,
    run::{runtime, system_seams},
};

#[derive(Debug, Args)]
#[command(after_help = "\
Use this command when the region's key store is lost. The configured key store seals the secrets, and
the region's database stores them: every machine then needs this key store. Users keep their `sub`,
and revocations stay in force. Secrets that the key store can already decrypt are not changed. The
others stay in the database, unused. Next, run `exequatur init` to create signing keys.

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
        let copy = recovery::open(region, &copy, [first, second]);
        let copy = copy.map_err(|error| self.refused(&error))?;
        let (seams, runtime) = (system_seams(), runtime()?);
        let stored = runtime.block_on(StoredSecrets::read_or_empty(&configured))?;
        let store = open_or_create_key_store(&configured, &seams)?;
        let mut secrets = stored.open_or_empty(store.as_ref())?;
        let done = recovery::restore(&mut secrets, &copy)?;
        if !done.restored.is_empty() {
            runtime.block_on(stored.replace(&secrets, store.as_ref(), seams.entropy.as_ref()))?;
        }
        output.result(&done, |out| {
            let listed = |names: &[String]| {
                if names.is_empty() { "nothing".to_owned() } else { names.join(", ") }
            };
            writeln!(out, "restored {}", listed(&done.restored))?;
            writeln!(out, "next, run `exequatur init` to create signing keys")
        })
    }
}
