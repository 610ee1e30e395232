//! `exequatur keys restore`: restores a region's secrets to a new key store.

use std::io;

use clap::Args;
use exequatur_keystore::recovery::{self, RecoveryError};
use exequatur_membership::{FoundingGuard, StoredSecrets};
use exequatur_server::node::{Host, open_or_create_key_store};

use crate::{
    CliError, Exit, Files, Output,
    backup::BackupInput,
    run::{runtime, system_seams},
};

#[derive(Debug, Args)]
#[command(mut_arg("file", |file| file.required(true)), after_help = "\
Use this command when the region's key store is lost. The configured key store seals the secrets, and
the region's database stores them: every machine then needs this key store. Users keep their `sub`,
and revocations stay in force. Secrets that the key store can already decrypt are not changed. The
others stay in the database, unused. Next, run `exequatur init` to create signing keys. Exit code
4 if the backup lacks a later version of a secret.

Example:
  exequatur keys restore eu-central.backup --shares first.share second.share --config region.toml")]
pub(in super::super) struct Restore {
    #[command(flatten)]
    input: BackupInput,
    #[command(flatten)]
    files: Files,
}

impl Restore {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let configured = self.files.load()?;
        let backup = self.input.open(&mut io::sink())?;
        self.input.require_region(&backup, &configured.compiled.policy.region)?;
        let copy = backup.secrets();
        let (seams, runtime) = (system_seams(), runtime()?);
        let stored = runtime.block_on(StoredSecrets::read_or_empty(&configured))?;
        if let Some(name) = stored.compare(copy).conflict {
            return Err(self.input.refused(RecoveryError::Differs { name }));
        }
        let (store, host) =
            (open_or_create_key_store(&configured, &seams)?, Host::new(seams.clone()));
        let guard = runtime.block_on(FoundingGuard::new(&configured, &host, false))?;
        runtime.block_on(guard.check_key_store(&configured, &host, store.as_ref()))?;
        let mut secrets = stored.open_or_empty(store.as_ref())?;
        let done = recovery::restore(&mut secrets, copy)?;
        let lost = stored.compare(&secrets).missing.join(", ");
        if !done.restored.is_empty() {
            runtime.block_on(stored.replace(&secrets, store.as_ref(), seams.entropy.as_ref()))?;
        }
        output.result(&done, |out| {
            let listed = |names: &[String]| {
                if names.is_empty() { "nothing".to_owned() } else { names.join(", ") }
            };
            writeln!(out, "restored {}", listed(&done.restored))?;
            writeln!(out, "next, run `exequatur init` to create signing keys")
        })?;
        if lost.is_empty() {
            return Ok(());
        }
        let text = format_args!(
            "the backup lacks {lost}: restore a newer one too. Without it, what was sealed with that \
             version cannot be read, and revocations of users since its creation must be repeated"
        );
        Err(CliError::new(Exit::Degraded, text))
    }
}
