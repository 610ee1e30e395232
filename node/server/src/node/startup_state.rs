//! The data that a node reads from its database before it serves requests.

use std::sync::Arc;

use exequatur_cluster::consensus::Consensus;
use exequatur_issuance::{
    audit::{AuditLog, AuditWriter, OutboxRow, PersonalKeys, open_log},
    keyring::Signers,
};
use exequatur_membership::{
    ClusterPart, LoadedConfig, location, log_binding, own_address, resolve,
};
use exequatur_platform::{
    seams::Seams,
    telemetry::{health::Health, metrics::Metrics},
};
use exequatur_revocation::{CreatedList, Outbox, OutboxParts, OutboxSender, SharedView};
use exequatur_store::{AuthenticatedStore, RolloutFile, Store};

use super::{
    Machine, StartError,
    anchoring::AnchorTask,
    facade::EarlyParts,
    losses::loss_parts,
    status_lists::{EarlierLists, draw_list},
};

/// Opens the region's database, registers the node in it, and reads what the node needs of it.
/// Also returns the conditions of the node, the first of which reports false rows.
pub(super) async fn open_region<M: Machine>(
    configured: &LoadedConfig,
    cluster: &ClusterPart,
    prepared: &EarlyParts,
    signers: &Signers,
    metrics: &Arc<Metrics>,
    machine: &Arc<M>,
) -> Result<(Arc<dyn Store>, Health, DatabaseParts), StartError> {
    let (consensus, LoadedConfig { compiled, directory, .. }) = (&cluster.consensus, configured);
    let binding = log_binding(&compiled.policy.region, consensus.own().node);
    let place = location(&compiled.settings, directory);
    let files = resolve(directory, &compiled.settings.cluster.directory);
    let file = RolloutFile::open(&files, Arc::clone(&machine.seams().blocking));
    let (file, key) = (file.map_err(StartError::RolloutFile)?, prepared.row_key.clone());
    let database = machine.open_database(&place, &binding).await?;
    let health = Health::metered(metrics.conditions.clone());
    let store = AuthenticatedStore::new(database, key, file, health.condition("database_rows"));
    let checked = store.check_log(binding.log).await;
    let store: Arc<dyn Store> = Arc::new(store);
    let opened = async {
        checked?;
        if compiled.settings.listen.peer.is_none() {
            refuse_outdated(store.as_ref(), consensus.epoch()).await?;
        }
        let address = own_address(configured, consensus, cluster.peer).await;
        cluster.registry.begin(store.as_ref(), consensus, address).await?;
        let (personal, seams) = (prepared.personal_keys(), machine.seams());
        DatabaseParts::read(
            &store,
            personal,
            consensus,
            signers,
            metrics,
            seams,
            (configured, &health),
        )
        .await
    };
    match opened.await {
        Ok(opened) => Ok((store, health, opened)),
        Err(error) => {
            store.close().await;
            Err(error)
        }
    }
}

/// Refuses a ledger that is older than the region's database: another machine has founded the
/// region's ledger again, and this one does not have its revocations.
async fn refuse_outdated(store: &dyn Store, epoch: u32) -> Result<(), StartError> {
    let latest = store.reopen_outbox(epoch, u64::MAX).await;
    if latest.as_ref().is_ok_and(|latest| *latest <= epoch) {
        return Ok(());
    }
    Err(StartError::OutdatedLedger { latest: latest? })
}

/// The parts that are created with data from the database.
pub(super) struct DatabaseParts {
    pub(super) audit: AuditLog,
    pub(super) writer: AuditWriter,
    pub(super) revocations: Arc<SharedView>,
    pub(super) outbox: Outbox,
    pub(super) sender: OutboxSender,
    pub(super) anchoring: AnchorTask,
    pub(super) list: CreatedList,
}

impl DatabaseParts {
    pub(super) async fn read(
        store: &Arc<dyn Store>,
        keys: PersonalKeys,
        consensus: &Arc<Consensus>,
        signers: &Signers,
        metrics: &Metrics,
        seams: &Seams,
        (LoadedConfig { compiled, directory, .. }, health): (&LoadedConfig, &Health),
    ) -> Result<Self, StartError> {
        let (audit, writer) = open_log(Arc::clone(store), Arc::clone(&seams.entropy), keys).await?;
        let revocations = Arc::new(SharedView::new(consensus.own().region, consensus.shared()));
        let (outbox, sender) = OutboxSender::open(OutboxParts {
            consensus: Arc::clone(consensus),
            view: Arc::clone(&revocations),
            store: Arc::clone(store),
            clock: Arc::clone(&seams.clock),
            entropy: Arc::clone(&seams.entropy),
            pending: metrics.revocations_pending.clone(),
            rejected: metrics.revocations_rejected.clone(),
        })
        .await?;
        let (view, resumed) = (Arc::clone(&revocations), outbox.clone());
        let revokes = |rows: Vec<OutboxRow>| rows.into_iter().map(|row| (row.key, row.revoke));
        let mut writer = writer
            .metered(metrics.audit.clone(), Arc::clone(&seams.clock))
            .on_revoked(Box::new(move |rows| view.hold(revokes(rows))))
            .on_recovered_revocations(Box::new(move |rows| {
                resumed.resume(revokes(rows).collect());
            }));
        let (anchoring, continuity) =
            AnchorTask::open(consensus, signers, store, &audit, seams).await?;
        let files = resolve(directory, &compiled.settings.cluster.directory);
        let earlier = EarlierLists::read(&files).map_err(StartError::ListsFile)?;
        let lacks_start = earlier.restore(store.as_ref(), seams.clock.now()).await?;
        let parts = loss_parts(compiled, consensus, &outbox, health, seams);
        writer.begin(parts, continuity, lacks_start).await?;
        let list = draw_list(store.as_ref(), files, seams).await?;
        Ok(Self { audit, writer, revocations, outbox, sender, anchoring, list })
    }
}
