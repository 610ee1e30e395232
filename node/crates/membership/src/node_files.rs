//! What a node keeps in its directory besides its identity and its log.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use exequatur_consensus::identity::{ClusterDirectory, DirectoryError};
use exequatur_platform::private_file::{self, PrivateFileError, Replacement};
use exequatur_policy::{
    config::FILE_BYTES_MAX,
    federation::{DocumentError, FederationDocument},
};
use exequatur_revocation::LISTS_FILE;
use exequatur_store::NoteFiles;

/// The file with the last federation document that the node has applied.
const DOCUMENT_FILE: &str = "federation.json";
/// The file with the invite of a region that is not admitted yet.
pub(crate) const INVITE_FILE: &str = "region.invite";
/// The file with the sealed secrets with which the node has started.
pub(crate) const SECRETS_FILE: &str = "sealed-secrets";

/// The reason why a node's copy of the federation document cannot be used.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum SavedDocumentError {
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error("cannot read this node's copy of the federation document")]
    Unread(#[from] PrivateFileError),
    #[error("`{}` is damaged: remove it, and run `exequatur init`, which takes it from the database", .0.display())]
    Damaged(PathBuf, #[source] DocumentError),
}

/// Returns the files that a new directory takes over from the previous one.
pub(crate) fn kept() -> Vec<&'static str> {
    [DOCUMENT_FILE, LISTS_FILE, SECRETS_FILE].into_iter().chain(NoteFiles::names()).collect()
}

/// Returns the federation document in a node's directory, or `None` if it has none.
pub fn saved_document(directory: &Path) -> Result<Option<FederationDocument>, SavedDocumentError> {
    // Every command reads this with its configuration, and so ends here before it writes anything.
    ClusterDirectory::new(directory.to_owned()).check_format()?;
    let Some(bytes) = read(directory, DOCUMENT_FILE)? else { return Ok(None) };
    let parsed = FederationDocument::parse(&String::from_utf8_lossy(&bytes));
    parsed
        .map(Some)
        .map_err(|error| SavedDocumentError::Damaged(directory.join(DOCUMENT_FILE), error))
}

pub(crate) fn save_document(
    directory: &Path,
    document: &FederationDocument,
) -> Result<(), PrivateFileError> {
    write(directory, DOCUMENT_FILE, document.canonical().as_bytes())
}

pub(crate) fn read(directory: &Path, name: &str) -> Result<Option<Vec<u8>>, PrivateFileError> {
    match private_file::read(&directory.join(name), 0, FILE_BYTES_MAX) {
        Ok(bytes) => Ok(Some(bytes.to_vec())),
        Err(PrivateFileError::Missing { .. } | PrivateFileError::NoDirectory { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Replaces a file, unless it has this content.
pub(crate) fn write(directory: &Path, name: &str, bytes: &[u8]) -> Result<(), PrivateFileError> {
    if read(directory, name).is_ok_and(|known| known.as_deref() == Some(bytes)) {
        return Ok(());
    }
    Replacement::begin(&directory.join(name))?.commit(bytes)
}

pub(crate) fn remove(directory: &Path, name: &str) -> Result<(), PrivateFileError> {
    let path = directory.join(name);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(PrivateFileError::from_io(&path, "removed", error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}
