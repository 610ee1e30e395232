//! `exequatur keys`: shows and replaces a region's keys and secrets. Secrets are never written to standard output, or unencrypted to a file.

mod advice;
pub(super) mod doctor;
mod effect;
mod export;
mod list;
mod revoke;
mod rotate;
mod show;

use std::{fs::OpenOptions, io::Write as _, path::Path, sync::Arc};

use clap::Subcommand;
use exequatur_core::fixed::FixedBytes;
use exequatur_keystore::{KeyStore, Secrets};
use exequatur_ledger::KeyThumbprint;
use exequatur_membership::{LoadedConfig, StoredSecrets, open_key_store};
use exequatur_verify::jose::from_base64url;

use super::{
    CliError, Exit, Files, Output,
    run::{runtime, system_seams},
};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Exit codes: 0 done, 1 error here, 2 the node cannot be reached or cannot do it now, 3 refused by
the rules, 4 done, but not every node knows it yet: the message says what to do.")]
pub(super) enum Keys {
    /// List the public keys and their states, or show one key.
    List(list::List),
    /// Replace a signing key, or create a new version of a secret.
    Rotate(rotate::Rotate),
    /// Revoke a key that may have been stolen. A region replaces its own key first.
    Revoke(revoke::Revoke),
    /// Show the keys that services may lack, and tokens that make them fetch keys.
    Advice(advice::Advice),
    /// Write the region's public keys to files, one for each key.
    Export(export::Export),
    /// Check the key store, and measure how fast it signs. The node may be running.
    Doctor(doctor::Doctor),
    /// Sign once, and write each step as a line. A node runs this when its own library is silent.
    #[command(hide = true)]
    Probe(Files),
}

impl Keys {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match self {
            Self::List(list) => list.run(output),
            Self::Rotate(rotate) => rotate.run(output),
            Self::Revoke(revoke) => revoke.run(output),
            Self::Advice(advice) => advice.run(output),
            Self::Doctor(doctor) => doctor.run(output),
            Self::Probe(files) => doctor::probe(files, output),
            Self::Export(export) => export.run(output),
        }
    }
}

/// Reads the id of a key.
pub(super) fn thumbprint(text: &str) -> Result<KeyThumbprint, String> {
    let bytes = from_base64url(text).and_then(|bytes| bytes.try_into().ok());
    bytes
        .map(FixedBytes)
        .ok_or_else(|| "a key id is 32 bytes in base64url: 43 characters".to_owned())
}

pub(super) fn key_store(configured: &LoadedConfig) -> Result<Arc<dyn KeyStore>, CliError> {
    open_key_store(configured, &system_seams()).map_err(|e| CliError::local(&e))
}

pub(super) fn secrets(configured: &LoadedConfig) -> Result<Secrets, CliError> {
    let store = key_store(configured)?;
    Ok(runtime()?.block_on(StoredSecrets::read(configured))?.open(store.as_ref())?)
}

pub(super) fn refuse_existing(path: &Path) -> Result<(), CliError> {
    if path.exists() { Err(unwritten(path, &"it already exists")) } else { Ok(()) }
}

pub(super) fn write(path: &Path, document: &[u8]) -> Result<(), CliError> {
    let file = OpenOptions::new().write(true).create_new(true).open(path);
    let mut file = file.map_err(|error| unwritten(path, &error))?;
    file.write_all(document).and_then(|()| file.sync_all()).map_err(|error| unwritten(path, &error))
}

pub(super) fn unwritten(path: &Path, why: &dyn std::fmt::Display) -> CliError {
    let text = format_args!("`{}` cannot be written: {why}: name another file", path.display());
    CliError::new(Exit::Local, text)
}

/// Names the option in the error for a file whose name has a default.
pub(super) fn with_to(mut error: CliError) -> CliError {
    error.message.push_str(" with --to");
    error
}
