//! The tables of a region's file, and the schema that derives from them.

use std::sync::LazyLock;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::{
    border::{BorderTable, InboundBorderTable},
    claim::ClaimTable,
    client::ClientTable,
    cluster::{AdminTable, ClusterTable},
    condition::ConditionTable,
    federation::RegionTable,
    folders::FoldersTable,
    freshness::RevocationTable,
    key::{Key, List, Map, Required},
    listen::ListenTable,
    never::NeverTable,
    node::{AuditTable, KeysTable, LimitsTable, StatusListTable, StoreTable},
    provider_table::ProviderTable,
    proxy::ProxyTable,
    resource::ResourceTable,
    roles::Granted,
    schema::{Field, Mark, Scope, derive, fields},
    stand_in::StandInTable,
    team_table::TeamsTable,
};

/// The keys of a region's file.
pub(super) static REGION: LazyLock<Vec<Field>> = LazyLock::new(|| fields(&derive::<RegionFile>()));

#[derive(Deserialize, JsonSchema)]
#[schemars(title = "Exequatur: one region")]
pub(super) struct RegionFile {
    /// What other regions know of this one.
    pub(super) region: Required<RegionTable>,
    /// Listening addresses of the node.
    #[schemars(extend("default" = {}), transform = Scope::Operational)]
    #[schemars(transform = Mark::Machine)]
    pub(super) listen: Key<ListenTable>,
    /// The region's signing keys.
    #[schemars(transform = Scope::Operational)]
    pub(super) keys: Required<KeysTable>,
    /// The region's database.
    #[schemars(transform = Scope::Operational)]
    #[schemars(transform = Mark::Machine)]
    pub(super) store: Required<StoreTable>,
    /// This node's part in the ledger, which contains revocations and public keys.
    #[schemars(extend("default" = {}), transform = Scope::Operational)]
    #[schemars(transform = Mark::Machine)]
    pub(super) cluster: Key<ClusterTable>,
    /// Where this machine has the files that the other tables name by a plain name: secrets, JWK sets, audit
    /// streams and archives. No folder may contain a secret, a setting or data of the node itself.
    #[schemars(transform = Scope::Operational)]
    #[schemars(transform = Mark::Machine)]
    pub(super) folders: Key<FoldersTable>,
    /// Access to the admin API over TCP. Required with `listen.admin`.
    #[schemars(transform = Scope::Operational)]
    #[schemars(transform = Mark::Machine)]
    pub(super) admin: Key<AdminTable>,
    /// Maps the SAN URI of an operator's certificate to a role, or to several. Operators that are not
    /// listed are refused. Only an `admin` may change this table, a rollback keeps it, and no later
    /// revision may lack it.
    #[schemars(transform = Scope::Operational)]
    pub(super) roles: Key<Map<Granted>>,
    /// The proxy for everything that the node and its commands fetch over https. Without this table,
    /// the variables `HTTPS_PROXY` and `NO_PROXY` apply. Only these apply to STS.
    #[schemars(transform = Scope::Operational)]
    pub(super) proxy: Key<ProxyTable>,
    /// The audit log.
    #[schemars(extend("default" = {}), transform = Scope::Operational)]
    pub(super) audit: Key<AuditTable>,
    /// How fresh the revocation view must be.
    #[schemars(extend("default" = {}))]
    #[schemars(transform = Mark::InCopy)]
    pub(super) revocation: Key<RevocationTable>,
    /// Status lists, which show services the revoked tokens without a request for each token.
    #[schemars(extend("default" = {}), transform = Scope::Operational)]
    pub(super) status_list: Key<StatusListTable>,
    /// Lifetimes and quotas.
    #[schemars(extend("default" = {}))]
    #[schemars(transform = Mark::InCopy)]
    pub(super) limits: Key<LimitsTable>,
    /// A global identity provider whose tokens this region exchanges.
    #[schemars(transform = Mark::InInvite)]
    #[schemars(transform = Mark::InCopy)]
    pub(super) provider: Key<List<ProviderTable>>,
    /// A rule that lets one claim of a global token through. A claim without a rule is dropped.
    #[schemars(transform = Mark::InInvite)]
    #[schemars(transform = Mark::InCopy)]
    pub(super) claim: Key<List<ClaimTable>>,
    /// Policies that restrict tokens by the situation of a request: who requests what, when, from
    /// where, and after which login. They never permit what the other rules forbid.
    #[schemars(transform = Mark::InCopy)]
    pub(super) condition: Key<List<ConditionTable>>,
    /// A rule that allows users' claims to be sent to one destination outside this region. Without
    /// a rule, nothing is sent.
    pub(super) border: Key<List<BorderTable>>,
    /// A guarantee that some claims never leave some jurisdictions. A change that would break it is refused,
    /// a rollback keeps it, and weakening it needs `exequatur config weaken` by the role `privacy`.
    pub(super) never: Key<List<NeverTable>>,
    /// What this region accepts in border grants of another region. Without a rule, it refuses
    /// them.
    #[schemars(transform = Mark::InCopy)]
    pub(super) inbound_border: Key<List<InboundBorderTable>>,
    /// A service that accepts this region's tokens.
    #[schemars(transform = Mark::InCopy)]
    pub(super) resource: Key<List<ResourceTable>>,
    /// A program that requests or introspects tokens. After it is removed, its tokens end in every
    /// region.
    #[schemars(transform = Mark::InCopy)]
    pub(super) client: Key<List<ClientTable>>,
    /// A folder in which each team has a file of its own for its clients and resources. A revision
    /// contains these files.
    pub(super) teams: Key<TeamsTable>,
    /// Another region whose users, clients and services this region serves while the other is out
    /// of service.
    #[schemars(transform = Scope::Operational)]
    pub(super) stand_in: Key<List<StandInTable>>,
}

impl RegionFile {
    /// Returns whether the node connects with others. A region on a single machine does not.
    pub(super) fn has_peers(&self) -> bool {
        self.listen.at().is_some_and(|listen| listen.peer.is_set)
    }

    /// Returns whether the file is that of a tiebreaker.
    pub(super) fn is_tiebreaker(&self) -> bool {
        self.region.get().is_some_and(|region| region.tiebreaker.is_true())
    }

    /// Returns whether the node has a certificate of its region's CA for connections with others.
    pub(super) fn has_node_certificate(&self) -> bool {
        self.cluster.at().is_some_and(|cluster| cluster.tls.is_set)
    }

    /// Returns the names of the providers. Those with errors count too, so that a mistake causes
    /// only one finding.
    pub(super) fn provider_names(&self) -> Vec<&str> {
        self.provider.items().iter().filter_map(|table| table.name.as_str()).collect()
    }
}

/// Returns the schema of a region's file.
#[must_use]
pub fn region_schema() -> Value {
    sorted(derive::<RegionFile>())
}

fn sorted(mut schema: Value) -> Value {
    schema.sort_all_objects();
    schema
}
