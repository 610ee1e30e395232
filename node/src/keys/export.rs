//! `exequatur keys export`: writes the region's public keys to files, one for each key, for software
//! that reads no JWK set.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions, Permissions},
    io::{self, Write as _},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::{Args, ValueEnum};
use exequatur_keystore::public_key_from_der;
use exequatur_membership::read_file;
use exequatur_verify::jose::{Algorithm, Jwk, JwkSet, PublicKey, parse_object};
use serde::Serialize;

use super::{
    super::{
        CliError, Exit, Output, connection::Connection, output::count_with_noun, token::read_jwks,
    },
    effect::KeySetSource,
    thumbprint,
};

/// The permissions of the files: everyone may read a public key.
const MODE: u32 = 0o644;
/// A size that no file of a key reaches.
const FILE_BYTES_MAX: u64 = 16 * 1024;

#[derive(Debug, Args)]
#[command(after_help = "\
Each file has the name KID.pem or KID.jwk. The command writes the same keys as the JWK set, also
those that do not sign yet. Run it with a timer at least every 15 minutes: then a service has each
key before the region signs with it. Files that are up to date are not written again.

With the region file, the command asks the node on this machine at `listen.operations`. On another
machine, fetch the JWK set and name it with --jwks, or use --address.

That set has no keys of status lists. To write those, name the set of
`status_list_jwks_uri` with --jwks, and another directory.

The command deletes its files for keys that have left the set, in both formats, so that a service
drops a revoked key. It knows such a file by its name, which is the thumbprint of the key in it.
Other files stay. Give each JWK set a directory of its own.

Examples:
  exequatur keys export --format pem --directory /etc/haproxy/keys --config region.toml
  exequatur keys export --format jwk --directory keys --jwks region.jwks")]
pub(in super::super) struct Export {
    /// Format of the files.
    #[arg(long, value_enum)]
    format: Form,
    /// Directory for the files. It is created if it does not exist.
    #[arg(long, value_name = "DIR")]
    directory: PathBuf,
    /// The region's JWK set, as fetched from its `jwks_uri`.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["config", "address"])]
    jwks: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Form {
    /// JSON Web Key (RFC 7517).
    Jwk,
    /// `PUBLIC KEY` (RFC 7468).
    Pem,
}

/// The names of the files.
#[derive(Default, Serialize)]
struct ExportOutput {
    written: Vec<String>,
    unchanged: Vec<String>,
    removed: Vec<String>,
}

impl Export {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let set = self.key_set()?;
        let mut texts = BTreeMap::new();
        for jwk in set.keys() {
            let kid = jwk.key.thumbprint();
            // A service finds the file by the `kid` of a token. Only a thumbprint is safe as a file
            // name, because the set may come from any file.
            if jwk.kid.as_deref() != Some(kid.as_str()) {
                let text =
                    "the JWK set is not a region's: the `kid` of a key is not its thumbprint";
                return Err(CliError::new(Exit::Local, text));
            }
            texts.insert(format!("{kid}{}", self.format.extension()), self.format.text(jwk)?);
        }
        // An empty set would delete every key of the service.
        if texts.is_empty() {
            let text = "the region has no public keys: run `exequatur init`";
            return Err(CliError::new(Exit::Local, text));
        }
        let directory = &self.directory;
        fs::create_dir_all(directory).map_err(|error| unwritten(directory, &error))?;
        let mut exported = ExportOutput::default();
        for (name, text) in &texts {
            let path = directory.join(name);
            if read_file(&path).is_ok_and(|present| present == text.as_bytes()) {
                exported.unchanged.push(name.clone());
            } else {
                replace(&path, text).map_err(|error| unwritten(&path, &error))?;
                exported.written.push(name.clone());
            }
        }
        // New keys are written first, so the service is never left without a key.
        exported.removed = self.remove_ended(&set).map_err(|error| unwritten(directory, &error))?;
        output.result(&exported, |out| {
            exported.written.iter().try_for_each(|name| writeln!(out, "wrote {name}"))?;
            exported.removed.iter().try_for_each(|name| writeln!(out, "removed {name}"))?;
            if exported.written.is_empty() && exported.removed.is_empty() {
                writeln!(out, "up to date: {}", count_with_noun(exported.unchanged.len(), "file"))?;
            }
            Ok(())
        })
    }

    fn key_set(&self) -> Result<JwkSet, CliError> {
        if let Some(path) = &self.jwks {
            return read_jwks(path);
        }
        KeySetSource::of(&self.connection)?.key_set()
    }

    /// Removes the files that an export has written for keys that are not in the set. The files themselves
    /// show that. A list of them could be lost, and would lack those of earlier versions.
    fn remove_ended(&self, set: &JwkSet) -> io::Result<Vec<String>> {
        let mut removed = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let has_ended = |form: &Form| {
                let kid = name.strip_suffix(form.extension()).filter(|kid| thumbprint(kid).is_ok());
                let Some(kid) = kid.filter(|kid| set.named(Some(kid)).next().is_none()) else {
                    return Ok(false);
                };
                let found = entry.metadata()?;
                let may_be_key = found.is_file() && found.len() <= FILE_BYTES_MAX;
                let key = if may_be_key { form.read(&fs::read(entry.path())?) } else { None };
                io::Result::Ok(key.is_some_and(|key| key.thumbprint().as_str() == kid))
            };
            if has_ended(&Form::Jwk)? || has_ended(&Form::Pem)? {
                fs::remove_file(entry.path())?;
                removed.push(name);
            }
        }
        removed.sort_unstable();
        Ok(removed)
    }
}

impl Form {
    const fn extension(self) -> &'static str {
        match self {
            Self::Jwk => ".jwk",
            Self::Pem => ".pem",
        }
    }

    /// Returns the key in a file of this format.
    fn read(self, file: &[u8]) -> Option<PublicKey> {
        match self {
            Self::Jwk => PublicKey::from_jwk(&parse_object(file).ok()?).ok(),
            Self::Pem => {
                let lines = str::from_utf8(file).ok()?.lines();
                let der =
                    STANDARD.decode(String::from_iter(lines.filter(|line| !line.starts_with('-'))));
                let der = der.ok()?;
                Algorithm::ALL
                    .into_iter()
                    .find_map(|algorithm| public_key_from_der(algorithm, &der))
            }
        }
    }

    fn text(self, jwk: &Jwk) -> Result<String, CliError> {
        match self {
            Self::Jwk => {
                let algorithm = jwk.declared.ok_or_else(|| {
                    CliError::new(Exit::Local, "the JWK set has a key without an algorithm")
                })?;
                Ok(format!("{}\n", jwk.key.to_jwk(algorithm)))
            }
            Self::Pem => jwk.key.to_pem().map_err(|error| CliError::local(&error)),
        }
    }
}

fn unwritten(path: &Path, error: &io::Error) -> CliError {
    let text = format_args!(
        "`{}` cannot be written: {error}: run the command as a user who may write there",
        path.display()
    );
    CliError::new(Exit::Local, text)
}

/// Replaces a file. A reader finds either the old or the new content.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let unfinished = path.with_added_extension("new");
    match fs::remove_file(&unfinished) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(MODE).open(&unfinished)?;
    // The process may have a stricter umask.
    file.set_permissions(Permissions::from_mode(MODE))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&unfinished, path)
}
