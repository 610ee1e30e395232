//! The parts of a node from which each route selects the one or two that its handler needs.

use std::sync::Arc;

use exequatur_admin_api::model::Overview;
use exequatur_consensus::consensus::Consensus;
use exequatur_control::{Failover, RegionControl};
use exequatur_evidence::{key_history::KeyHistoryKeeper, reading::AuditLogs, recheck::Recheck};
use exequatur_issuance::{audit::AuditLog, drills::Drills};
use exequatur_membership::LoadedConfig;
use exequatur_platform::telemetry::health::Health;
use exequatur_privacy::{CustodianSource, Eraser, SubjectService};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::{key_store::KeyStoreAccess, node_view::NodeView, revoker::Revoker};
use crate::facade::ActiveFacade;

/// Asks every node, and returns what works.
pub(crate) type OverviewSource = Arc<dyn Fn() -> BoxFuture<'static, Overview> + Send + Sync>;

/// The parts of a node that the handlers use.
pub(crate) struct AdminParts {
    pub(crate) audit: AuditLog,
    /// The revision in force, with the machine settings of this node.
    pub(crate) configured: watch::Receiver<Arc<LoadedConfig>>,
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) control: RegionControl,
    pub(crate) custodian: CustodianSource,
    pub(crate) drills: Arc<Drills>,
    pub(crate) eraser: Arc<Eraser>,
    pub(crate) facade: ActiveFacade,
    pub(crate) failover: Arc<Failover>,
    pub(crate) health: Arc<Health>,
    pub(crate) key_history: KeyHistoryKeeper,
    pub(crate) key_store: KeyStoreAccess,
    pub(crate) logs: Arc<AuditLogs>,
    pub(crate) overview: OverviewSource,
    /// Returns the number of this node's revocations that the ledger does not have yet.
    pub(crate) pending_revocations: Arc<dyn Fn() -> u64 + Send + Sync>,
    pub(crate) recheck: Arc<Recheck>,
    pub(crate) revoker: Revoker,
    pub(crate) subjects: Arc<SubjectService>,
    pub(crate) view: Arc<NodeView>,
}
