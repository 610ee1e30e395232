//! The errors of a node's start.

use exequatur_issuance::key_plan::RegionKeysError;
use exequatur_keystore::KeyStoreError;
use exequatur_membership::{ClusterError, RegisterError, SecretsError};
use exequatur_platform::{entropy::EntropyError, private_file::ForeignFiles};
use exequatur_providers::{DuplicateIssuer, EgressError, IntrospectorError, UrlError};
use exequatur_store::{OpenError, StoreError};

use super::ListenError;
use crate::facade::DocumentsError;

/// The reason why a node does not start. Each message names what is missing and how to get it.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum StartError {
    #[error(transparent)]
    Admin(#[from] exequatur_operator::AdminListenError),
    #[error(
        "another machine has founded the ledger of this region again (epoch {latest}), so this one does \
         not have its revocations. To continue here, stop the other machine, move `cluster.directory` \
         and `cluster.anchor` away, and run `exequatur init`"
    )]
    OutdatedLedger { latest: u32 },
    #[error(transparent)]
    ClientAuthority(#[from] crate::facade::AuthorityError),
    #[error(transparent)]
    Cluster(Box<ClusterError>),
    #[error(transparent)]
    Documents(#[from] DocumentsError),
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    #[error(transparent)]
    ForeignFiles(#[from] ForeignFiles),
    #[error(transparent)]
    Introspector(#[from] IntrospectorError),
    #[error(transparent)]
    Issuers(#[from] DuplicateIssuer),
    #[error(transparent)]
    Keys(#[from] RegionKeysError),
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Secrets(#[from] SecretsError),
    #[error(transparent)]
    Register(#[from] RegisterError),
    #[error("cannot read the file in which this node notes its starts")]
    ListsFile(#[source] exequatur_platform::private_file::PrivateFileError),
    #[error("cannot compare the audit log with the database")]
    AuditLog(#[from] exequatur_issuance::audit::AuditFault),
    #[error("cannot read this node's note of the revision in force, or of the holds")]
    NoteFiles(#[source] exequatur_platform::private_file::PrivateFileError),
    #[error(transparent)]
    Egress(#[from] EgressError),
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    StoreOpen(#[from] OpenError),
}

impl From<ClusterError> for StartError {
    fn from(error: ClusterError) -> Self {
        Self::Cluster(Box::new(error))
    }
}
