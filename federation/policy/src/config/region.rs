//! Reads all tables of a region's file, checks them against each other, and builds the policy and
//! the node's settings.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_core::{
    issuer::stand_in_issuer,
    region::{Jurisdiction, RegionId, RegionNumber},
    time::Ttl,
};

use super::{
    Files, calls, claim, client, cluster, condition,
    diagnostic::Report,
    federation::{Federation, jurisdiction, region_id, region_issuer},
    freshness, listen, node, quasi, references, resource,
    settings::NodeSettings,
    table::{At, Table},
    transfer,
    upstream::{self, CompiledUpstream},
    upstream_ids, workload,
};
use crate::{
    client::{Client, ClientAuth, ClientId},
    freshness::Bounds,
    region_policy::{RegionPolicy, Resource},
    residency::{ClaimAction, ClaimRule, ImportRule, TransferRule},
    url::RemoteUrl,
};

/// The compiled tables of the file. Each value keeps its table, which locates findings.
pub(super) struct Tables<'d> {
    pub(super) upstreams: Vec<(Table<'d>, CompiledUpstream)>,
    pub(super) rules: Vec<(Table<'d>, ClaimRule)>,
    pub(super) transfers: Vec<(Table<'d>, TransferRule)>,
    pub(super) imports: Vec<(Table<'d>, ImportRule)>,
    pub(super) resources: Vec<(Table<'d>, Resource)>,
    pub(super) clients: Vec<(Table<'d>, Client)>,
    /// The ids and claims of tables with errors. References to them cause no further finding.
    pub(super) unread: Vec<String>,
}

/// The region's identity from `[region]`.
struct Identity {
    region: RegionId,
    jurisdiction: Jurisdiction,
    issuer: String,
    served_under: Vec<Jurisdiction>,
}

impl Tables<'_> {
    pub(super) fn takes_identity_assertions(&self) -> bool {
        self.upstreams.iter().any(|(table, _)| table.flag("identity_assertions"))
    }

    /// Returns the names under a key of a table, without those of tables with errors.
    pub(super) fn references(&self, table: &Table<'_>, key: &str) -> Vec<At<String>> {
        let mut names = table.texts(key);
        names.retain(|name| !self.unread.contains(&name.value));
        names
    }

    /// Returns the names of the claims that rules release.
    pub(super) fn targets(&self) -> Vec<&str> {
        let releasing = self.rules.iter().filter(|(_, r)| r.action != ClaimAction::Drop);
        releasing.map(|(_, r)| r.to.as_str()).collect()
    }

    /// Returns the names of the claims that a resource can get, for this region's users and for
    /// users of other regions.
    pub(super) fn claims(&self) -> Vec<&str> {
        let taken = self.imports.iter().flat_map(|(_, rule)| &rule.claims);
        self.targets().into_iter().chain(taken.map(String::as_str)).collect()
    }
}

/// Reads the region's file. Returns `None` if errors were reported. The caller sets the policy's
/// digest.
pub(super) fn compile(
    root: &Table<'_>,
    federation: &Federation,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<(RegionPolicy, NodeSettings)> {
    let identity = identity(root, federation, report);
    let here = identity.as_ref().map(|i| &i.region);
    let freshness = freshness::region(root, report);
    let tables = tables(root, here, freshness.as_ref(), federation, files, report);
    claim::check_targets(&tables.rules, report);
    upstream::check_collisions(&tables.upstreams, federation, report);
    references::check(&tables, here, federation, report);
    workload::check(root, &tables, report);
    check_certificates(root, &tables, report);
    warn_of_lasting_logins(&tables, report);
    let settings = settings(root, report);
    if let Some(here) = here {
        cluster::check_federation(root, here, federation, report);
    }
    if cluster::has_peers(root) {
        freshness::check_failover(root, &tables.resources, federation, report);
    }
    let conditions = condition::compile(root, &tables, files, report);
    // These warnings are reliable only if every table was read.
    if !report.has_errors() {
        references::warn_of_unused(&tables, &conditions, report);
        calls::warn(&tables, report);
        upstream_ids::warn_of_ambiguous(&tables, report);
        quasi::check(&tables, report);
        if !cluster::has_peers(root) {
            references::warn_of_what_needs_others(&tables, report);
        }
        if !root.has("upstream") {
            let message = "the region has no `[[upstream]]`, so no token can be exchanged";
            report.warning(&root.location, message, None);
        }
    }
    let identity = identity?;
    let (mut settings, ttl) = settings?;
    settings.upstreams =
        tables.upstreams.iter().flat_map(|(_, u)| u.fetches.iter().cloned()).collect();
    let mut policy = policy(identity, freshness?, ttl, federation, tables);
    policy.conditions = Arc::new(conditions);
    let issuer = RemoteUrl::issuer(&policy.issuer).ok();
    let mtls = settings.listen.mtls.zip(issuer);
    policy.certificate_base = mtls.map(|(address, issuer)| issuer.at_port(address.port()));
    Some((policy, settings))
}

/// Warns of `refresh_for` if refresh tokens do not end with a logout.
fn warn_of_lasting_logins(tables: &Tables<'_>, report: &mut Report<'_>) {
    let upstreams = tables.upstreams.iter().flat_map(|(_, compiled)| compiled.upstreams.first());
    let deaf: Vec<&str> =
        upstreams.filter(|u| u.logout_audience.is_empty()).map(|u| u.name.as_str()).collect();
    for (table, _) in tables.clients.iter().filter(|(_, client)| client.refresh_for.is_some()) {
        if let [first, ..] = deaf.as_slice() {
            let message = format!(
                "this region receives no logouts from `{first}`, so refresh tokens stay valid \
                after a logout"
            );
            let hint = "configure back-channel logout at the provider, and set `logout_audience` \
                        of the `[[upstream]]`";
            report.warning(&table.location_of("refresh_for"), message, Some(hint.to_owned()));
        }
    }
}

/// Checks that clients with a certificate can connect to a listener that requests it over TLS.
fn check_certificates(root: &Table<'_>, tables: &Tables<'_>, report: &mut Report<'_>) {
    let Some(listen) = root.table("listen") else { return };
    if listen.has("mtls") && listen.flag("plain_http") {
        let message = "clients cannot authenticate with certificates over plain HTTP";
        let hint = "give the node a certificate of its own in `tls`".to_owned();
        report.error(&listen.location_of("mtls"), message, Some(hint));
    }
    let brings = |client: &Client| matches!(client.auth, ClientAuth::Certificate(_));
    for (table, _) in tables.clients.iter().filter(|(_, client)| brings(client)) {
        if !listen.has("mtls") {
            let message = "no listener accepts this client's certificate";
            let hint = "set `mtls` under [listen] to an address and port";
            report.error(&table.location_of("auth"), message, Some(hint.to_owned()));
        }
    }
}

fn tables<'d>(
    root: &Table<'d>,
    here: Option<&RegionId>,
    freshness: Option<&Bounds>,
    federation: &Federation,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Tables<'d> {
    let upstreams = compiled(root, "upstream", |t| upstream::compile(t, federation, report));
    // Rules may name an upstream with errors, so that a mistake causes only one finding.
    let names = root.tables("upstream").into_iter().filter_map(|t| Some(t.text("name")?.value));
    let names: Vec<String> = names.collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let default_rate = root.table("limits").map(|t| node::rate(&t));
    let default_rate = default_rate.unwrap_or(crate::client::Rate { per_second: 1, burst: 1 });
    let mut tables = Tables {
        upstreams,
        rules: compiled(root, "claim", |t| claim::compile(t, &names, report)),
        transfers: compiled(root, "transfer", |t| transfer::compile(t, here, federation, report)),
        imports: compiled(root, "import", |t| {
            transfer::compile_import(t, here, federation, report)
        }),
        resources: compiled(root, "resource", |t| {
            resource::compile(t, freshness, federation, report)
        }),
        clients: compiled(root, "client", |t| {
            upstream_ids::check(t, &names, report);
            client::compile(t, default_rate, files, report)
        }),
        unread: Vec::new(),
    };
    let id = |table: &Table<'_>| Some(table.text("id")?.value);
    tables.unread = [
        unread(root, "claim", &tables.rules, claim::declared_name),
        unread(root, "transfer", &tables.transfers, id),
        unread(root, "resource", &tables.resources, id),
        unread(root, "client", &tables.clients, id),
    ]
    .concat();
    tables
}

/// Returns the names of the tables with this key that were not compiled.
fn unread<T>(
    root: &Table<'_>,
    key: &str,
    compiled: &[(Table<'_>, T)],
    name: fn(&Table<'_>) -> Option<String>,
) -> Vec<String> {
    let is_unread =
        |table: &&Table<'_>| compiled.iter().all(|(read, _)| read.location != table.location);
    root.tables(key).iter().filter(is_unread).filter_map(name).collect()
}

fn compiled<'d, T>(
    root: &Table<'d>,
    key: &str,
    mut compile: impl FnMut(&Table<'d>) -> Option<T>,
) -> Vec<(Table<'d>, T)> {
    let pair = |table: Table<'d>| compile(&table).map(|value| (table, value));
    root.tables(key).into_iter().filter_map(pair).collect()
}

fn identity(
    root: &Table<'_>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<Identity> {
    let table = root.table("region")?;
    let region = region_id(table.text("name"), report);
    let jurisdiction = jurisdiction(table.text("jurisdiction"), report);
    let issuer = region_issuer(table.text("issuer"), report);
    let served_under = table.texts("served_under").into_iter();
    let served_under =
        served_under.filter_map(|text| self::jurisdiction(Some(text), report)).collect();
    let (region, jurisdiction, issuer) = (region?, jurisdiction?, issuer?);
    let identity = Identity { region, jurisdiction, issuer, served_under };
    let name = table.text("name")?;
    let _known: RegionId = federation.region(&name, report)?;
    let shared = federation.regions.get(&identity.region)?;
    let differs = |key: &str, here: &str, there: &str, report: &mut Report<'_>| {
        if here != there {
            let message = format!("`{here}` differs from `{there}` in federation.toml");
            let hint = "write the same value in both files".to_owned();
            report.error(&table.location_of(key), message, Some(hint));
        }
    };
    differs("issuer", &identity.issuer, &shared.issuer, report);
    let (here, there) = (identity.jurisdiction.as_str(), shared.jurisdiction.as_str());
    differs("jurisdiction", here, there, report);
    Some(identity)
}

fn settings(root: &Table<'_>, report: &mut Report<'_>) -> Option<(NodeSettings, Ttl)> {
    let listen = listen::listen(root, report);
    let keys = node::keys(root, report);
    let store = node::store(root, report);
    let audit = node::audit(root, report);
    let status_list = node::status_list(root, report);
    let cluster = cluster::cluster(root, report);
    let admin = cluster::admin(root, report);
    if let Some(listen) = &listen {
        cluster::check_listeners(root, listen, report);
    }
    let (limits, ttl) = node::limits(root, report)?;
    let mut settings = NodeSettings {
        listen: listen?,
        keys: keys?,
        store: store?,
        audit: audit?,
        status_list: status_list?,
        limits,
        upstreams: BTreeMap::new(),
        stand_in_upstreams: BTreeMap::new(),
        cluster: cluster?,
        admin: admin?,
    };
    cluster::place_beside_database(root, &mut settings);
    Some((settings, ttl))
}

fn policy(
    identity: Identity,
    freshness: Bounds,
    ttl: Ttl,
    federation: &Federation,
    tables: Tables<'_>,
) -> RegionPolicy {
    let upstreams = tables.upstreams.into_iter().flat_map(|(_, u)| u.upstreams);
    let clients = tables.clients.into_iter().map(|(_, c)| (c.id.clone(), c));
    let clients: BTreeMap<ClientId, Client> = clients.collect();
    let regions = federation.settings.iter().flat_map(|settings| &settings.regions);
    let numbers = regions.filter_map(|(id, region)| Some((id.clone(), region.number?)));
    let mut region_numbers: BTreeMap<RegionId, RegionNumber> = numbers.collect();
    // A region needs no number as long as it has a ledger of its own.
    let region_number =
        *region_numbers.entry(identity.region.clone()).or_insert(RegionNumber::FIRST);
    RegionPolicy {
        region: identity.region.clone(),
        jurisdiction: identity.jurisdiction,
        served_under: identity.served_under,
        stand_in_issuers: stand_in_issuers(&identity.region, federation),
        issuer: identity.issuer,
        // The caller sets this from the listeners.
        certificate_base: None,
        region_jurisdictions: (federation.regions.iter())
            .map(|(id, region)| (id.clone(), region.jurisdiction.clone()))
            .collect(),
        region_issuers: federation
            .regions
            .iter()
            .map(|(id, region)| (id.clone(), region.issuer.clone()))
            .collect(),
        region_number,
        region_numbers,
        upstreams: upstreams.map(|u| (u.issuer.clone(), u)).collect(),
        rules: tables.rules.into_iter().map(|(_, rule)| rule).collect(),
        // The caller sets these too.
        conditions: Arc::default(),
        transfers: tables.transfers.into_iter().map(|(_, t)| (t.id.clone(), t)).collect(),
        imports: tables.imports.into_iter().map(|(_, i)| (i.from.clone(), i)).collect(),
        resources: tables.resources.into_iter().map(|(_, r)| (r.id.clone(), r)).collect(),
        client_numbers: clients.keys().map(ClientId::number).collect(),
        clients,
        access_token_ttl: ttl,
        freshness,
        own_digest: [0; 32],
        rules_digest: [0; 32],
        fixed_digest: [0; 32],
        digest: [0; 32],
        values: Arc::default(),
    }
}

/// Returns the issuer URLs that clients of a region use while it is out of service.
fn stand_in_issuers(region: &RegionId, federation: &Federation) -> Vec<String> {
    let regions = federation.settings.as_ref().map(|settings| &settings.regions);
    let stand_ins = regions.and_then(|regions| regions.get(region)).map(|of| &of.stand_ins);
    let issuer = |id| Some(stand_in_issuer(&federation.regions.get(id)?.issuer, region));
    stand_ins.into_iter().flatten().filter_map(issuer).collect()
}
