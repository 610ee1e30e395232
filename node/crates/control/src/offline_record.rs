//! Records what an operator does while the node is stopped: the hand-over of a key, or a reading of
//! personal data.

use std::{io, sync::Arc};

use exequatur_audit::{Action, AuditRecord, Continuity, Event};
use exequatur_consensus::consensus::DataDirectory;
use exequatur_issuance::{
    audit::{RecordError, WriterError, open_log},
    key_plan::RegionKeysError,
    secrets::{own_keys, row_key},
};
use exequatur_keystore::Secrets;
use exequatur_membership::{IdentityError, LoadedConfig, location, log_binding, node_id, resolve};
use exequatur_platform::{private_file::PrivateFileError, seams::Seams, telemetry::health::Health};
use exequatur_policy::operator::Person;
use exequatur_store::{
    AuditLogStore as _, AuthenticatedStore, Head, NoteFiles, OpenError, OpenMode, Store as _,
    StoreError, open,
};

/// The reason why an action has no record.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum OfflineRecordError {
    #[error("cannot find out whether the node uses `cluster.directory`")]
    Directory(#[source] io::Error),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Keys(#[from] RegionKeysError),
    #[error("cannot read the files of the node in `cluster.directory`")]
    NoteFiles(#[from] PrivateFileError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Writer(#[from] WriterError),
}

/// Returns whether a process runs the node of this machine, and so writes its audit log.
pub fn is_node_running(configured: &LoadedConfig) -> Result<bool, OfflineRecordError> {
    let directory = resolve(&configured.directory, &configured.compiled.settings.cluster.directory);
    DataDirectory::new(directory).is_in_use().map_err(OfflineRecordError::Directory)
}

/// Appends the record of an action to the log of this machine's node, and waits until it is
/// durable. Call this only while the node is stopped: it takes the log over from its writer.
///
/// The new end of the log is authenticated only if the old one is, so that a command never makes forged
/// records acceptable to the node.
pub async fn record_offline(
    configured: &LoadedConfig,
    secrets: &Secrets,
    seams: &Seams,
    operator: &Person,
    action: Action,
    target: String,
) -> Result<(), OfflineRecordError> {
    let event = Event::OperatorActing {
        operator: operator.to_string(),
        action,
        target: Some(target),
        reason: None,
    };
    let record = AuditRecord::new(seams.clock.now(), None, event);
    let personal = own_keys(secrets)?;
    let place = location(&configured.compiled.settings, &configured.directory);
    let binding = log_binding(&configured.compiled.policy.region, node_id(configured)?);
    let files = NoteFiles::open(&configured.node_directory(), &seams.blocking)?;
    let key = row_key(secrets)?;
    let database = open(&place, &binding, OpenMode::Write).await?;
    let health_check = Health::new().add_check("database_rows");
    let store = Arc::new(AuthenticatedStore::new(database, key, files, health_check));
    let recorded = Box::pin(async {
        let entropy = Arc::clone(&seams.entropy);
        let (log, writer) =
            open_log(Arc::<AuthenticatedStore>::clone(&store), entropy, personal).await?;
        let stored = store.log_state().await?.stored;
        let compared = store.compare_end(&stored, None, Continuity::Whole).await?;
        if matches!(compared, Continuity::Shorter(_)) {
            // This record must not hide the loss from the next start, or make it look like a change.
            store.keep_remains(&stored, None).await;
        }
        let is_proven = log.head() == Head::from(&stored.edge) && store.proves_end(&stored).await?;
        store.authenticate_ends(is_proven);
        let saved: Result<(), OfflineRecordError> = tokio::select! {
            saved = log.record_only(&record) => saved.map(drop).map_err(Into::into),
            ended = writer.run() => Err(ended.map_or_else(Into::into, |()| RecordError::Unavailable.into())),
        };
        saved
    });
    let recorded = recorded.await;
    store.close().await;
    recorded
}
