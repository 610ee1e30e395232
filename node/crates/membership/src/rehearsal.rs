//! The mark of a copy that `exequatur recover --rehearse` has made.
//!
//! Such a copy has the name, the secrets and the revision of a region that still runs. The revision names the
//! real archives, streams and providers, and any `apply` can name them again. So the mark is a file of the
//! machine, and no setting. It is in both the state directory and the node's directory, because an option
//! selects the first and the region file the second.

use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use exequatur_core::database_url::{DatabaseHost, DatabaseUrl};
use exequatur_platform::{
    local_file::{LocalFile, WriteMode},
    private_file::PrivateFileError,
};
use exequatur_policy::{
    config::{KeyStoreSettings, NodeSettings, StoreEngine},
    revision::Fingerprint,
};

use crate::LoadedConfig;

/// The mark. It has a digest of the copy's `store.url`.
pub(crate) const REHEARSAL_FILE: LocalFile =
    LocalFile { name: "rehearsal", length: 0..=1_024, write_mode: WriteMode::IfChanged };

/// The reason why the copy of a rehearsal cannot be used, or cannot be ruled out.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum RehearsalError {
    #[error(
        "the copy of a rehearsal must reach no other machine, so change these machine settings in its \
         region file: {}",
        .0.join("; ")
    )]
    NotIsolated(Vec<&'static str>),
    #[error(
        "`store.url` does not name the database with which the copy of this rehearsal was made, and may \
         name that of the real region: undo that change, or delete the copy and make a new one"
    )]
    OtherDatabase,
    #[error("cannot read `{}`, which would mark the copy of a rehearsal", path.display())]
    Unread { path: PathBuf, source: io::Error },
}

/// Marks an existing directory as that of a rehearsal's copy. This blocks.
///
/// # Errors
/// The file cannot be written.
pub fn mark_rehearsal(directory: &Path, settings: &NodeSettings) -> Result<(), PrivateFileError> {
    REHEARSAL_FILE.write(directory, mark(settings).as_bytes())
}

/// Returns the content of the mark. The real region's database may be on this machine too, and a copy has the
/// secrets to write there. So it is bound to the one database that `recover` has examined.
fn mark(settings: &NodeSettings) -> String {
    let (StoreEngine::Postgres(place) | StoreEngine::Sqlite(place)) = &settings.store.engine;
    format!(
        "This directory belongs to a copy that `exequatur recover --rehearse` has made.\ndatabase {}\n",
        Fingerprint::new(place.as_bytes())
    )
}

/// Returns whether this machine has the copy of a rehearsal. This blocks.
///
/// # Errors
/// It has one, and its settings fail [`check_isolation`] or name another database. Or a directory cannot be
/// read.
pub fn check_rehearsal(configured: &LoadedConfig) -> Result<bool, RehearsalError> {
    let settings = &configured.compiled.settings;
    for directory in [configured.state.clone(), configured.node_directory()] {
        let path = REHEARSAL_FILE.path(&directory);
        match fs::read(&path) {
            Ok(found) => {
                check_isolation(settings)?;
                let is_same = found == mark(settings).as_bytes();
                return is_same.then_some(true).ok_or(RehearsalError::OtherDatabase);
            }
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            Err(source) => return Err(RehearsalError::Unread { path, source }),
        }
    }
    Ok(false)
}

/// Checks that the machine settings let a node write to no other machine.
///
/// # Errors
/// Returns a step for each setting that does.
pub fn check_isolation(settings: &NodeSettings) -> Result<(), RehearsalError> {
    let mut steps = Vec::new();
    // Nothing shows where an HSM is, or what a proxy on loopback forwards to.
    if !matches!(settings.keys.store, KeyStoreSettings::Software { .. }) {
        steps.push("set `keys.store = \"software\"`, with a new file in `keys.software`");
    }
    if let StoreEngine::Postgres(url) = &settings.store.engine {
        let parsed = DatabaseUrl::parse(url, settings.store.user_file.is_some());
        if !parsed.is_ok_and(|url| url.hosts.iter().all(DatabaseHost::is_local)) {
            steps.push(
                "let `store.url` name an SQLite file, or a PostgreSQL server on this machine",
            );
        }
    }
    // A node without that port has no connector either, so it calls no other node.
    if settings.listen.peer.is_some() {
        steps.push("remove `listen.peer`, and `cluster.tls` with it");
    }
    if steps.is_empty() { Ok(()) } else { Err(RehearsalError::NotIsolated(steps)) }
}
