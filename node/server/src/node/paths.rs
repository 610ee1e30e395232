//! Errors of the node's start, and the locations of its database, audit log and files.

use std::path::{Path, PathBuf};

use exequatur_core::region::RegionId;
use exequatur_keystore::{KeyStoreError, Purpose};
use exequatur_ledger::membership::NodeId;
use exequatur_platform::{entropy::EntropyError, private_file::ForeignFiles};
use exequatur_policy::config::{NodeSettings, RegionsTableError, StoreEngine};
use exequatur_providers::{DuplicateIssuer, IntrospectorError, RootsError, SourceError};
use exequatur_store::{Binding, Location, LogId, LoginFiles, OpenError, StoreError};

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
    Cluster(Box<super::ClusterError>),
    #[error(
        "`introspect_in` or `[[transfer]]` names `{reader}`, but the key store has no key to \
         encrypt for that region: run `exequatur keys offer` there, `exequatur keys share` here \
         with its output, and `exequatur keys take` there"
    )]
    BorderKeyMissing { reader: RegionId },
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
    #[error("the key store has no {algorithm} key for `{purpose}`: run `exequatur init`")]
    KeyMissing { purpose: Purpose, algorithm: &'static str },
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Pkcs11(#[from] exequatur_keystore::pkcs11::Pkcs11OpenError),
    #[error(
        "the region has a database, but its key store has no secret `pairwise`: copy the key file \
         and its passphrase from another machine of the region, or restore the key file, or with \
         pkcs11 the `.secrets` file next to the region file and its slot, or a copy with `exequatur \
         keys restore`; `exequatur init --renames-every-subject` creates a new secret, which changes \
         the `sub` of every user"
    )]
    PairwiseLost,
    #[error(transparent)]
    Register(#[from] super::RegisterError),
    #[error("cannot read the file in which this node notes its starts")]
    ListsFile(#[source] exequatur_platform::private_file::PrivateFileError),
    #[error("cannot compare the audit log with the database")]
    AuditLog(#[from] exequatur_issuance::audit::Trouble),
    #[error(transparent)]
    Regions(#[from] RegionsTableError),
    #[error("cannot read this node's copy of the state of the roll-out")]
    RolloutFile(#[source] exequatur_platform::private_file::PrivateFileError),
    #[error(transparent)]
    Roots(#[from] RootsError),
    #[error("the key store has no secret `{name}`: run `exequatur init`")]
    SecretMissing { name: &'static str },
    #[error(
        "`[[stand_in]]` names `{home}`, but the key store has no keys of that region: run \
         `exequatur keys offer` here, `exequatur keys share --stand-in` there with its output, and \
         `exequatur keys take` here"
    )]
    StandInKeysMissing { home: RegionId },
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    StoreOpen(#[from] OpenError),
}

impl From<super::ClusterError> for StartError {
    fn from(error: super::ClusterError) -> Self {
        Self::Cluster(Box::new(error))
    }
}

/// Returns a path of the configuration, resolved against the directory of the region file.
#[must_use]
pub fn resolve(directory: &Path, path: &str) -> PathBuf {
    directory.join(path)
}

/// Returns the location of the region's database.
#[must_use]
pub fn location(settings: &NodeSettings, directory: &Path) -> Location {
    match &settings.store.engine {
        StoreEngine::Sqlite(path) => Location::Sqlite { path: resolve(directory, path) },
        StoreEngine::Postgres(url) => Location::Postgres {
            url: url.clone(),
            files: LoginFiles {
                user: settings.store.user_file.as_ref().map(|f| resolve(directory, f)),
                password: settings.store.password_file.as_ref().map(|f| resolve(directory, f)),
            },
        },
    }
}

/// Selects a node's log in the database. A node's first log has the node's number.
#[must_use]
pub fn log_binding(region: &RegionId, node: NodeId) -> Binding {
    Binding::of_node(region.clone(), LogId(node.bits()))
}
