//! The data that a node reads from its key store and its database before it serves requests.

use std::sync::Arc;

use exequatur_audit::Continuity;
use exequatur_consensus::consensus::Consensus;
use exequatur_control::{FoundRecovery, SealingKeys};
use exequatur_core::time::UnixTime;
use exequatur_issuance::{
    audit::{AuditLog, AuditWriter, OutboxRow, PersonalKeys, open_log},
    keyring::Signers,
    secrets::row_key,
    stored_tokens::StoredTokens,
};
use exequatur_membership::{
    ClusterPart, LoadedConfig, location, log_binding, loss_parts, own_address, resolve,
};
use exequatur_platform::{
    seams::Seams,
    telemetry::{health::Health, metrics::Metrics},
};
use exequatur_revocation::{
    CreatedList, EarlierLists, Feed, IssuedAt, Outbox, OutboxParts, OutboxSender, Publisher,
    PublisherParts, SharedView, StatusIndexes, ViewAge, draw_list,
};
use exequatur_store::{AuthenticatedStore, NoteFiles, RowKey, Store};

use super::{Machine, StartError, anchoring::AnchorTask};
use crate::{
    facade::{CacheMemory, PendingExchanges, SharedState},
    revision::{PreparedRevision, RevisionBuilder, RevisionSettings},
};

/// The parts that need no open log. Any fault in them stops the start before the database is taken
/// over from another running node.
pub(super) struct EarlyParts {
    prepared: Arc<PreparedRevision>,
    feed: Arc<Feed>,
    /// The key that authenticates rows of the database.
    row_key: RowKey,
    pub(super) sealing_keys: SealingKeys,
}

impl EarlyParts {
    pub(super) fn new(
        prepared: &Arc<PreparedRevision>,
        builder: &RevisionBuilder,
        metrics: &Metrics,
        seams: &Seams,
    ) -> Result<Self, StartError> {
        let entropy = Arc::clone(&seams.entropy);
        let meters = metrics.status_lists.clone();
        Ok(Self {
            feed: Arc::new(Feed::new(&prepared.own.policy.issuer, entropy, meters)?),
            prepared: Arc::clone(prepared),
            row_key: row_key(&builder.secrets)?,
            sealing_keys: SealingKeys::read(builder.keys.as_ref(), &builder.secrets)?,
        })
    }

    /// Returns the region's keys. The ledger decides which state each key has.
    pub(super) fn signers(&self, consensus: &Consensus, seams: &Seams) -> Signers {
        let ledger = consensus.shared();
        let region = consensus.own().region;
        Signers::new(self.prepared.held.clone(), ledger, region, Arc::clone(&seams.clock))
    }

    /// Returns the state that the endpoints share with the tasks of the node.
    pub(super) fn shared_state(
        &self,
        opened: &DatabaseParts,
        store: &Arc<dyn Store>,
        view_age: Arc<ViewAge>,
        consensus: &Arc<Consensus>,
        metrics: Arc<Metrics>,
        seams: &Seams,
    ) -> SharedState {
        // Stored tokens are encrypted with this region's own keys, even for users of other regions.
        let keys = self.prepared.own.seal.clone();
        let entropy = || Arc::clone(&seams.entropy);
        let limits = self.prepared.configured.compiled.settings.limits;
        let cache_bytes = u64::from(limits.cache_mib) * 1024 * 1024;
        SharedState {
            audit: opened.audit.clone(),
            counted: Arc::default(),
            forgeries: Arc::default(),
            lacks_revision: Arc::new(self.prepared.configured.source.is_some().into()),
            secret_uses: Arc::default(),
            stored_tokens: Arc::new(StoredTokens::new(Arc::clone(store), keys, entropy())),
            store: Arc::clone(store),
            issued_at: IssuedAt::new(Arc::clone(consensus)),
            revocations: Arc::clone(&opened.revocations),
            view_age,
            presence: Arc::default(),
            cache_memory: Arc::new(CacheMemory::new(cache_bytes, metrics.token_cache.clone())),
            pending_exchanges: Arc::new(PendingExchanges::new(limits.requests_in_flight)),
            outbox: Some(opened.outbox.clone()),
            logout_channels: Arc::default(),
            indexes: Arc::new(StatusIndexes::new(&opened.list, entropy())),
            lists: Arc::default(),
            feed: Arc::clone(&self.feed),
            metrics,
            clock: Arc::clone(&seams.clock),
            entropy: entropy(),
        }
    }

    pub(super) fn publisher(
        &self,
        shared: &SharedState,
        signers: &Signers,
        settings: &RevisionSettings,
        seams: &Seams,
    ) -> Publisher {
        Publisher::new(PublisherParts {
            issuer: self.prepared.own.policy.issuer.clone(),
            settings: settings.status_lists.subscribe(),
            store: Arc::clone(&shared.store),
            view: Arc::clone(&shared.revocations),
            view_age: Arc::clone(&shared.view_age),
            signers: signers.clone(),
            feed: Arc::clone(&shared.feed),
            published: Arc::clone(&shared.lists),
            meters: shared.metrics.status_lists.clone(),
            clock: Arc::clone(&shared.clock),
            blocking: Arc::clone(&seams.blocking),
        })
    }
}

/// Opens the region's database, registers the node in it, and reads what the node needs of it.
/// Also returns the health checks of the node, the first of which reports false rows.
pub(super) async fn open_region<M: Machine>(
    settings: &RevisionSettings,
    cluster: &ClusterPart,
    early: &EarlyParts,
    signers: &Signers,
    metrics: &Arc<Metrics>,
    machine: &Arc<M>,
) -> Result<(Arc<dyn Store>, Health, DatabaseParts), StartError> {
    let configured = &*early.prepared.configured;
    let consensus = &cluster.consensus;
    let LoadedConfig { compiled, directory, .. } = configured;
    let binding = log_binding(&compiled.policy.region, consensus.own().node);
    let place = location(&compiled.settings, directory);
    let files = resolve(directory, &compiled.settings.cluster.directory);
    let file = NoteFiles::open(&files, &machine.seams().blocking);
    let file = file.map_err(StartError::NoteFiles)?;
    let key = early.row_key.clone();
    let database = machine.open_database(&place, &binding).await?;
    let health = Health::metered(metrics.health_checks.clone());
    let health_check = health.add_check("database_rows");
    let authenticated = Arc::new(AuthenticatedStore::new(database, key, file, health_check));
    authenticated.begin_start();
    let checked = authenticated.check_log(binding.log).await;
    let store: Arc<dyn Store> = Arc::<AuthenticatedStore>::clone(&authenticated);
    let opened = async {
        checked?;
        if compiled.settings.listen.peer.is_none() {
            refuse_outdated(store.as_ref(), consensus.epoch()).await?;
        }
        let address = own_address(configured, consensus, cluster.peer).await;
        cluster.registry.begin(store.as_ref(), consensus, address).await?;
        let personal = early.prepared.own.seal.own.clone();
        let seams = machine.seams();
        DatabaseParts::read(
            &authenticated,
            personal,
            consensus,
            signers,
            metrics,
            seams,
            (settings, &health),
        )
        .await
    };
    match opened.await {
        Ok((opened, is_restored)) => {
            authenticated.end_start(is_restored).await;
            Ok((store, health, opened))
        }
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
    pub(super) recovery: FoundRecovery,
}

impl DatabaseParts {
    /// Also returns whether the database may be a restored one: it lacks what this node has written,
    /// which the audit writer reports as a loss, or the node has written nothing yet.
    async fn read(
        authenticated: &Arc<AuthenticatedStore>,
        keys: PersonalKeys,
        consensus: &Arc<Consensus>,
        signers: &Signers,
        metrics: &Metrics,
        seams: &Seams,
        (settings, health): (&RevisionSettings, &Health),
    ) -> Result<(Self, bool), StartError> {
        let store: Arc<dyn Store> = Arc::<AuthenticatedStore>::clone(authenticated);
        let store = &store;
        let configured = Arc::clone(&settings.configured.borrow());
        let LoadedConfig { compiled, directory, .. } = &*configured;
        let recovery = FoundRecovery::read(store.as_ref(), seams.clock.now()).await?;
        let recovered_at = recovery.ends_tokens_before;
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
            recovered_at,
        })
        .await?;
        let view = Arc::clone(&revocations);
        let resumed = outbox.clone();
        let revokes = |rows: Vec<OutboxRow>| rows.into_iter().map(|row| (row.key, row.revoke));
        let writer = writer
            .metered(metrics.audit.clone(), Arc::clone(&seams.clock))
            .on_revoked(Box::new(move |rows| view.hold(revokes(rows))))
            .on_recovered_revocations(Box::new(move |rows| {
                resumed.resume(revokes(rows).collect());
            }));
        let (anchoring, continuity) =
            AnchorTask::open(consensus, signers, store, &audit, seams).await?;
        let files = resolve(directory, &compiled.settings.cluster.directory);
        let earlier = EarlierLists::read(&files).map_err(StartError::ListsFile)?;
        let mut writer = writer.authenticating(Arc::clone(authenticated));
        let revisions = settings.configured.subscribe();
        let parts = loss_parts(revisions, consensus, &outbox, health, seams, recovered_at);
        let own = store.log_state().await?.stored;
        // A recovery has ended every token of such lists. If they counted as used, the region would
        // publish them without marks until their cut-off is in the ledger.
        let is_ended = parts.predates_recovery(own.log, own.last_recorded_at);
        let used_at = if is_ended { UnixTime::default() } else { seams.clock.now() };
        let lacks_start = earlier.restore(store.as_ref(), used_at).await?;
        let is_new = audit.head().size == 0;
        let continuity = writer.begin(parts, continuity, lacks_start).await?;
        let is_restored = lacks_start || continuity != Continuity::Whole || is_new;
        let list = draw_list(store.as_ref(), files, seams).await?;
        authenticated.reopen_end().await.map_err(StartError::EndFile)?;
        Ok((
            Self { audit, writer, revocations, outbox, sender, anchoring, list, recovery },
            is_restored,
        ))
    }
}
