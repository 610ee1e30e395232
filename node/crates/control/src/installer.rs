//! What revisions need of the node that serves them. Errors are sentences for an operator.

use std::{any::Any, collections::BTreeSet, sync::Arc};

use exequatur_ledger::KeyPurpose;
use exequatur_membership::{LoadedConfig, OwnConfiguration};
use exequatur_policy::{federation::FederationDocument, region_policy::RegionPolicy};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::{Approvals, Trial};

/// A revision with all that the node needs to serve it, such as keys and clients for providers. Only
/// the [`Installer`] that has made it knows these parts.
pub trait Prepared: Any + Send + Sync {
    /// Returns the revision, compiled with this machine's settings.
    fn configured(&self) -> &Arc<LoadedConfig>;

    /// Returns its policy without the borders that are not approved.
    fn policy(&self) -> &Arc<RegionPolicy>;
}

/// Prepares revisions on this machine, and lets the node serve them.
///
/// `earlier` is the revision that the node serves. The next one takes over its cached keys.
pub trait Installer: Send + Sync {
    /// Prepares a revision as a start does. This reads files and the key store, and changes nothing.
    fn prepare(
        &self,
        configured: LoadedConfig,
        earlier: Arc<dyn Prepared>,
    ) -> BoxFuture<'_, Result<Arc<dyn Prepared>, String>>;

    /// Prepares a revision that is not in force, and also tries the files and servers that it names.
    /// Returns it with warnings. The future may be dropped at any point.
    fn check(
        &self,
        configured: LoadedConfig,
        earlier: Arc<dyn Prepared>,
    ) -> BoxFuture<'_, Result<WithWarnings<Arc<dyn Prepared>>, String>>;

    /// Serves the revision with this number from now on, and tries a candidate beside it.
    fn install(
        &self,
        number: u64,
        revision: Arc<dyn Prepared>,
        trial: Option<(Arc<dyn Prepared>, Arc<Trial>)>,
    ) -> BoxFuture<'_, Result<(), String>>;

    /// Returns the federation document that the node applies, and the revision that it serves. The node
    /// prepares that revision again when the document or an approval changes.
    fn installed(&self) -> BoxFuture<'_, (Arc<FederationDocument>, Arc<dyn Prepared>)>;

    /// Returns the purposes for which the node has found keys in its key store.
    fn key_purposes(&self) -> Vec<KeyPurpose>;

    /// Returns the approvals that limit each revision now.
    fn current_approvals(&self) -> Arc<Approvals>;

    /// Lets the node serve clients, or with `None`, refuse them because it lacks the revision in force.
    fn set_standing(&self, standing: Option<Standing>);

    /// Notes that the revision pointer is about to be read. The returned function is called if that
    /// succeeds. After a pause of its machine, the node serves no client until then.
    fn begin_pointer_read(&self) -> Box<dyn FnOnce() + Send>;

    /// Accepts connections from other nodes from now on, at `listen.peer` of a configuration.
    fn open_peer_port<'a>(
        &'a self,
        configured: &'a LoadedConfig,
    ) -> BoxFuture<'a, Result<(), String>>;
}

/// What a node publishes while it has the revision in force.
#[derive(Clone, Debug)]
pub struct Standing {
    /// What the ledger learns.
    pub announcement: OwnConfiguration,
    /// The numbers of the clients whose tokens stay valid.
    pub clients: Arc<BTreeSet<u32>>,
    /// A time before the revision pointer was read, or `None` if the database has not answered.
    pub read_at: Option<Instant>,
}

/// A value with findings that have prevented nothing.
type WithWarnings<T> = (T, Vec<String>);
