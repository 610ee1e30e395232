//! The files that a configuration names and that the node reads by itself. They follow from the
//! types of the keys.

use std::sync::Arc;

use exequatur_verify::jose::JwkSet;
use serde::{Deserialize, Serialize};

use super::{CompiledConfig, ConfigPart};

/// A file that the configuration names and that is not part of the policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedFile {
    /// The last part of the key.
    pub key: &'static str,
    /// The value of the key.
    pub path: String,
    /// The expected content.
    pub content: FileContent,
    /// The part of the configuration with the key.
    pub part: ConfigPart,
}

/// The expected content of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileContent {
    /// PEM certificates of authorities.
    Authorities,
    /// A bearer token. Its mode is not checked, because Kubernetes mounts tokens for every user of a
    /// pod.
    BearerToken,
    /// A secret that `exequatur init` creates if it is missing.
    GeneratedSecret,
    /// The public keys of a provider, as a JWK set.
    KeySet,
    /// The machine's own certificate, or a library.
    Other,
    /// A secret, which other users must not be able to read.
    Secret,
}

impl NamedFile {
    /// Returns whether other users must not be able to read the file.
    #[must_use]
    pub const fn is_secret(&self) -> bool {
        matches!(self.content, FileContent::GeneratedSecret | FileContent::Secret)
    }
}

impl CompiledConfig {
    /// Adds the files with certificate authorities and providers' keys to the values that
    /// comparisons use. `read` returns the content of a file, or `None` if it cannot be read.
    pub fn fingerprint_authorities(&mut self, read: impl Fn(&NamedFile) -> Option<Vec<u8>>) {
        // Any other file may be a secret, whose fingerprint would confirm a guess.
        let is_public = |bytes: &Vec<u8>| {
            String::from_utf8_lossy(bytes).contains("BEGIN CERTIFICATE")
                || JwkSet::parse(bytes).is_ok()
        };
        let trusted = [FileContent::Authorities, FileContent::KeySet];
        let values = Arc::make_mut(&mut self.policy.values);
        for file in self.files.iter().filter(|file| trusted.contains(&file.content)) {
            values.add_file(file.key, &file.path, read(file).filter(is_public).as_deref());
        }
    }
}
