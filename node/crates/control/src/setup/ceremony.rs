//! The record of a key ceremony, for an auditor who was not present: who created which keys, when,
//! where they are stored, and which attributes were read back.

use std::{
    ffi::OsStr,
    fs,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use exequatur_core::{fixed::FixedBytes, region::RegionId, time::UnixTime};
use exequatur_issuance::secrets::SECRETS;
use exequatur_keystore::{Custody, KeyStore, KeyStoreError, Purpose};
use exequatur_platform::{
    clock::rfc3339,
    private_file::{PrivateFileError, Replacement},
};
use exequatur_policy::operator::Person;
use exequatur_verify::jose::sha256;
use serde::Serialize;
use serde_json::json;

/// The contents of the key store after `init` has created the missing keys.
#[derive(Debug, Serialize)]
pub struct CeremonyRecord {
    region: String,
    at: String,
    /// The operator, in the format of the audit log, or else `unix:` and the user's number.
    operator: String,
    witnesses: Vec<String>,
    program: &'static str,
    #[serde(flatten)]
    custody: Custody,
    keys: Vec<KeptKey>,
    secrets: [&'static str; SECRETS.len()],
}

#[derive(Debug, Serialize)]
struct KeptKey {
    purpose: &'static str,
    algorithm: &'static str,
    kid: String,
    made: String,
    /// True if the key was created in this ceremony, false if it existed before.
    made_now: bool,
}

impl CeremonyRecord {
    /// Reads back the contents of a region's key store. `made` contains the keys that `init`
    /// reported as created.
    ///
    /// # Errors
    /// The key store does not respond, or a key has wrong attributes.
    pub fn read(
        region: &RegionId,
        store: &dyn KeyStore,
        made: &[String],
        at: UnixTime,
        operator: Option<&Person>,
        witnesses: &[String],
    ) -> Result<Self, KeyStoreError> {
        let mut keys = Vec::new();
        for purpose in Purpose::ALL {
            keys.extend(store.held(purpose)?.into_iter().map(|key| KeptKey {
                purpose: purpose.as_str(),
                algorithm: key.signer.algorithm().as_str(),
                kid: key.signer.key_id().to_string(),
                made: rfc3339(key.made_at),
                made_now: made.iter().any(|made| made.ends_with(key.signer.key_id().as_str())),
            }));
        }
        Ok(Self {
            region: region.to_string(),
            at: rfc3339(at),
            operator: operator.map_or_else(
                || format!("unix:{}", rustix::process::geteuid().as_raw()),
                ToString::to_string,
            ),
            witnesses: witnesses.to_vec(),
            program: concat!("exequatur ", env!("CARGO_PKG_VERSION")),
            custody: store.custody(),
            keys,
            secrets: SECRETS,
        })
    }

    /// Returns true if the directory contains a ceremony record of the region.
    #[must_use]
    pub fn exists(region: &RegionId, directory: &Path) -> bool {
        let begins = |name: &OsStr| name.to_string_lossy().starts_with(&prefix(region.as_str()));
        let mut files = fs::read_dir(directory).into_iter().flatten().flatten();
        files.any(|file| begins(&file.file_name()))
    }

    /// Writes the record to a new file in the directory. Returns the file's path and its
    /// SHA-256 in hexadecimal digits, as `sha256sum` prints it.
    pub fn keep(&self, directory: &Path) -> Result<(PathBuf, String), PrivateFileError> {
        let name = format!("{}{}.json", prefix(&self.region), self.at.replace(':', "-"));
        let path = directory.join(name);
        let text = format!("{:#}\n", json!(self)).into_bytes();
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
        created.map_err(|error| PrivateFileError::from_io(directory, "created", error))?;
        Replacement::begin(&path)?.commit(&text)?;
        let checksum = FixedBytes(sha256(&text)).to_string();
        Ok((path, checksum))
    }
}

/// Returns the beginning of the names of a region's records.
fn prefix(region: &str) -> String {
    format!("{region}.ceremony-")
}
