//! Records what an operator does while the node is stopped: the hand-over of a key, or a reading of
//! personal data.

use std::{io, sync::Arc};

use exequatur_audit::{AuditRecord, Event};
use exequatur_cluster::consensus::DataDirectory;
use exequatur_issuance::{
    audit::{RecordError, WriterError, open_log},
    key_plan::RegionKeysError,
    secrets::own_keys,
};
use exequatur_keystore::Secrets;
use exequatur_membership::{IdentityError, LoadedConfig, location, log_binding, node_id, resolve};
use exequatur_platform::seams::Seams;
use exequatur_policy::operator::{Action, Person};
use exequatur_store::{OpenError, OpenMode, StoreError, open};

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
        action: action.as_str(),
        target: Some(target),
        reason: None,
    };
    let record = AuditRecord::new(seams.clock.now(), None, event);
    let personal = own_keys(secrets)?;
    let place = location(&configured.compiled.settings, &configured.directory);
    let binding = log_binding(&configured.compiled.policy.region, node_id(configured)?);
    let store = open(&place, &binding, OpenMode::Write).await?;
    let recorded = Box::pin(async {
        let entropy = Arc::clone(&seams.entropy);
        let (log, writer) = open_log(Arc::clone(&store), entropy, personal).await?;
        tokio::select! {
            saved = log.record_only(&record) => Ok(saved.map(drop)?),
            ended = writer.run() => Err(ended.map_or_else(Into::into, |()| RecordError::Unavailable.into())),
        }
    });
    let recorded = recorded.await;
    store.close().await;
    recorded
}
