//! A node's saved copies of policies, in its cluster directory: the one in force, and the one that
//! its region has accepted.

use std::{fs, io, path::PathBuf};

use exequatur_ledger::PolicyVersion;
use exequatur_platform::private_file::{self, PrivateFileError, Replacement};
use exequatur_policy::config::{CompiledConfig, SourceFile, compile_federation};
use exequatur_store::HEAD_FILE;

use crate::configured::{LoadedConfig, NextPolicy, Sources, first_error};

/// The file with the text of the policy in force, in the directory of the node.
const IN_FORCE: &str = "policy.toml";
/// The file with a policy that this region has accepted, and that may not be in force yet.
const ACCEPTED: &str = "policy.next";
/// The file with the last status lists of the node.
pub const LISTS_FILE: &str = "status-lists";
/// The files that a new directory takes over from the previous one.
pub(crate) const KEPT: [&str; 4] = [IN_FORCE, ACCEPTED, HEAD_FILE, LISTS_FILE];
/// The maximum size of a configuration file.
const TEXT_BYTES_MAX: usize = 1_024 * 1_024;

/// The node's saved copies of policies, in its directory.
#[derive(Clone, Debug)]
pub struct StoredPolicies {
    directory: PathBuf,
}

/// The reason why a file cannot be the next policy.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum NextPolicyError {
    #[error(
        "`{file}` differs from the policy in force but has version {got}: give it a version above \
         {in_force}, or restore the policy in force from `{}`", kept.display()
    )]
    Version { file: String, got: u64, in_force: u64, kept: PathBuf },
    #[error("cannot read this node's copy of the policy in force")]
    Kept(#[from] PrivateFileError),
    #[error(
        "`{}` is damaged: remove it, and install the policy in force as `federation.toml`",
        .0.display()
    )]
    Damaged(PathBuf),
}

impl StoredPolicies {
    /// Opens the copies in this node's directory.
    #[must_use]
    pub const fn new(directory: PathBuf) -> Self {
        Self { directory }
    }

    /// Returns the text of the policy in force, if the node has saved one.
    pub fn in_force(&self) -> Result<Option<SourceFile>, NextPolicyError> {
        self.text(IN_FORCE)
    }

    /// Returns the path of the copy of the policy in force.
    #[must_use]
    pub fn in_force_path(&self) -> PathBuf {
        self.directory.join(IN_FORCE)
    }

    fn text(&self, name: &str) -> Result<Option<SourceFile>, NextPolicyError> {
        let path = self.directory.join(name);
        let Some(bytes) = self.read(name, TEXT_BYTES_MAX)? else { return Ok(None) };
        let name = path.display().to_string();
        let text = String::from_utf8(bytes).map_err(|_| NextPolicyError::Damaged(path))?;
        Ok(Some(SourceFile { name, text }))
    }

    /// Returns the policy that this region has accepted, if its version is higher than `version`.
    pub fn accepted(&self, version: u64) -> Result<Option<NextPolicy>, NextPolicyError> {
        let Some(file) = self.text(ACCEPTED)? else { return Ok(None) };
        let settings = compile_federation(&file)
            .map_err(|_| NextPolicyError::Damaged(self.directory.join(ACCEPTED)))?;
        let is_later = settings.policy.version > version;
        Ok(is_later.then_some(NextPolicy { settings, text: file.text, is_accepted: true }))
    }

    /// Saves a policy that this region accepts. The node stages it when an operator activates it.
    pub fn accept(&self, text: &str) -> Result<(), PrivateFileError> {
        Replacement::begin(&self.directory.join(ACCEPTED))?.commit(text.as_bytes())
    }

    /// Removes a policy that this region has accepted, if there is one.
    pub fn withdraw(&self) -> Result<(), PrivateFileError> {
        let path = self.directory.join(ACCEPTED);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(PrivateFileError::from_io(&path, "removed", error))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Checks that a file can follow the policy in force.
    ///
    /// # Errors
    /// The version of the file is not higher than that of the policy in force.
    pub fn check(
        &self,
        file: &str,
        next: PolicyVersion,
        in_force: PolicyVersion,
    ) -> Result<(), NextPolicyError> {
        if next.version > in_force.version {
            return Ok(());
        }
        Err(NextPolicyError::Version {
            file: file.to_owned(),
            got: next.version,
            in_force: in_force.version,
            kept: self.in_force_path(),
        })
    }

    /// Saves the text of the policy in force.
    pub(crate) fn keep(&self, text: &str) -> Result<(), PrivateFileError> {
        Replacement::begin(&self.directory.join(IN_FORCE))?.commit(text.as_bytes())
    }

    fn read(&self, name: &str, max: usize) -> Result<Option<Vec<u8>>, PrivateFileError> {
        match private_file::read(&self.directory.join(name), 1, max) {
            Ok(bytes) => Ok(Some(bytes.to_vec())),
            Err(PrivateFileError::Missing { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Returns the text of a `federation.toml`, with the name that messages use.
pub(crate) fn federation_file(text: &str) -> SourceFile {
    SourceFile { name: "federation.toml".to_owned(), text: text.to_owned() }
}

/// Compiles the region file with another `federation.toml`, or returns the first error in them.
pub(crate) fn compiled_with(
    configured: &LoadedConfig,
    federation: &str,
) -> Result<CompiledConfig, String> {
    let sources = Sources { federation: federation_file(federation), ..configured.sources() };
    sources.compile().map(|next| next.compiled).map_err(|findings| first_error(&findings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_that_cannot_be_withdrawn_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let policies = StoredPolicies::new(directory.path().to_owned());
        policies.withdraw().unwrap();
        let path = directory.path().join(ACCEPTED);
        fs::create_dir(&path).unwrap();
        let error = policies.withdraw().unwrap_err().to_string();
        assert_eq!(error, format!("`{}` cannot be removed", path.display()));
    }
}
