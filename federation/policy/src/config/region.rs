//! Reads all tables of a region's file, checks them against each other, and builds the policy and
//! the node's settings.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_core::{
    issuer::stand_in_address,
    region::{Jurisdiction, RegionId},
    time::Ttl,
};
use exequatur_ledger::freshness::Bounds;

use super::{
    border, call_graph, claim, client, cluster, condition,
    diagnostic::Report,
    failover,
    federation::Federation,
    files::Files,
    folders, freshness,
    key::At,
    listen, node, ownership,
    preset::Product,
    provider, provider_ids, provider_subjects, proxy, quasi, references,
    region_file::RegionFile,
    resource, roles, route,
    settings::{Listen, NodeSettings},
    tables::{NameIndex, Tables},
    tiebreaker, workload_checks,
};
use crate::{
    client::{Client, ClientAuth, ClientId},
    events::{EffectRule, EventEffect},
    federation::RegionDescription,
    flows::claim_sources,
    region_policy::RegionPolicy,
    trust::Provider,
    url::RemoteUrl,
};

/// Reads the region's file. Returns `None` if errors were reported. The caller sets the policy's
/// digest.
pub(super) fn compile(
    root: &At<RegionFile>,
    federation: &Federation,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<(RegionPolicy, NodeSettings, RegionDescription)> {
    let here = federation.here.as_ref();
    let freshness = freshness::region(&root.revocation, report);
    let mut tables = tables(root, here, freshness.as_ref(), federation, files, report);
    provider_subjects::compile(&mut tables, report);
    claim::check_targets(&tables.rules, report);
    provider::check_collisions(&tables.providers, federation, report);
    references::check(&tables, here, federation, report);
    ownership::check(root, &tables, report);
    route::check(&tables, files.is_copy, report);
    workload_checks::check(root, &tables, report);
    check_certificates(root, &tables, report);
    warn_of_lasting_logins(&tables, report);
    let settings = settings(root, report);
    let users = tables
        .providers
        .iter()
        .filter_map(|(table, provider)| table.issuer.string().zip(provider.users.clone()));
    let own = root
        .region
        .at()
        .and_then(|table| federation.describe(table, users.collect(), files, report));
    check_authority(root, report);
    tiebreaker::check(root, report);
    let failover_after = failover::after(root, federation, report);
    if root.has_peers() {
        failover::check(root, federation, report);
    }
    let conditions = condition::compile(root.condition.items(), &tables, files, report);
    // These warnings are reliable only if every table was read.
    if !report.has_errors() {
        references::warn_of_unused(&tables, &conditions, report);
        ownership::warn(&tables, report);
        call_graph::warn(&tables, report);
        quasi::check(&tables, report);
        if !root.has_peers() {
            references::warn_of_missing_peers(&tables, report);
        }
        if !root.provider.is_set && !root.is_tiebreaker() {
            let message = "the region has no `[[provider]]`, so no token can be exchanged";
            report.warning(&root.location, message, None);
        }
    }
    let own = own?;
    let (mut settings, ttl) = settings?;
    settings.providers =
        tables.providers.iter().flat_map(|(_, u)| u.fetches.iter().cloned()).collect();
    let mut policy = policy(here?, &own, freshness?, ttl, federation, tables);
    policy.conditions = Arc::new(conditions);
    policy.failover_after = failover_after;
    let issuer = RemoteUrl::issuer(&policy.issuer).ok();
    let mtls = settings.listen.mtls.zip(issuer);
    policy.certificate_base = mtls.map(|(address, issuer)| issuer.at_port(address.port()));
    Some((policy, settings, own))
}

/// Warns of `refresh_for` if refresh tokens do not end with a logout, or when their user leaves.
fn warn_of_lasting_logins(tables: &Tables<'_>, report: &mut Report<'_>) {
    let mut warnings = Vec::new();
    for (table, compiled) in &tables.providers {
        let stores_logins =
            |provider: &&Provider| compiled.users.is_some() && !provider.introspected;
        let Some(provider) = compiled.providers.first().filter(stores_logins) else { continue };
        let name = &provider.name;
        if !provider.reports_logouts() {
            let message = format!(
                "this region receives no logouts from `{name}`, so refresh tokens stay valid after a logout"
            );
            let hint = "configure back-channel logout at the provider, and set `logout_audience` \
                        of the `[[provider]]`; or set its `security_events`";
            warnings.push((message, hint));
        }
        let is_ignored = |rule: &EffectRule| {
            // The reasons of RISC 1.0 section 2.3 are abuses, and a leaver's event has none.
            let needs_reason = rule.members.iter().any(|(member, _)| member == "reason");
            rule.event == "account-disabled" && rule.effect == EventEffect::None && !needs_reason
        };
        let gets_event = table.preset.cloned().and_then(Product::user_format).is_none()
            && provider
                .transmitter
                .as_ref()
                .is_some_and(|events| !events.effects.iter().any(is_ignored));
        if !table.user_api.is_set && !gets_event {
            let message = format!(
                "this region cannot hear of leavers at `{name}`: a disabled or deleted user keeps \
                 refreshing until `refresh_for` has passed"
            );
            warnings
                .push((message, "set `user_api` of the `[[provider]]`, or remove `refresh_for`"));
        }
    }
    for (table, _) in tables.clients.iter().filter(|(_, client)| client.refresh_for.is_some()) {
        for (message, hint) in &warnings {
            report.warning(&table.refresh_for.location, message, Some((*hint).to_owned()));
        }
    }
}

/// Checks that clients with a certificate can connect to a listener that requests it over TLS.
fn check_certificates(root: &At<RegionFile>, tables: &Tables<'_>, report: &mut Report<'_>) {
    let Some(listen) = root.listen.at() else { return };
    if listen.mtls.is_set && listen.plain_http.is_true() {
        let message = "clients cannot authenticate with certificates over plain HTTP";
        let hint = "give the node a certificate of its own in `tls`".to_owned();
        report.error(&listen.mtls.location, message, Some(hint));
    }
    let brings = |client: &Client| {
        matches!(client.auth, ClientAuth::Certificate(_))
            && client.certificate_forwarded_by.is_empty()
    };
    for (table, _) in tables.clients.iter().filter(|(_, client)| brings(client)) {
        if !listen.mtls.is_set {
            let message = "no listener accepts this client's certificate";
            let hint = "set `mtls` under [listen] to an address and port";
            report.error(&table.auth.location, message, Some(hint.to_owned()));
        }
    }
}

fn tables<'d>(
    root: &'d At<RegionFile>,
    here: Option<&RegionId>,
    freshness: Option<&Bounds>,
    federation: &Federation,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Tables<'d> {
    let providers = compiled(root.provider.items(), |t| provider::compile(t, federation, report));
    let names = root.provider_names();
    let resource_ids: Vec<&str> =
        root.resource.items().iter().filter_map(|table| table.id.as_str()).collect();
    let mut tables = Tables {
        providers,
        rules: compiled(root.claim.items(), |t| claim::compile(t, &names, report)),
        borders: compiled(root.border.items(), |t| border::compile(t, here, federation, report)),
        inbound_borders: compiled(root.inbound_border.items(), |t| {
            border::compile_inbound_border(t, here, federation, report)
        }),
        resources: compiled(root.resource.items(), |t| {
            resource::compile(t, freshness, &resource_ids, report)
        }),
        clients: compiled(root.client.items(), |t| {
            provider_ids::check(&t.provider_ids, &names, report);
            client::compile(t, &root.limits, files, report)
        }),
        unread: Vec::new(),
        index: NameIndex::default(),
    };
    tables.index = NameIndex::new(&tables);
    for (_, client) in &mut tables.clients {
        let rules = tables.borders.iter().filter(|(_, rule)| rule.clients.contains_key(&client.id));
        client.borders = rules.map(|(_, rule)| rule.id.clone()).collect();
    }
    tables.unread = [
        unread(root.claim.items(), &tables.rules, claim::declared_name),
        unread(root.border.items(), &tables.borders, border::id),
        unread(root.resource.items(), &tables.resources, |table| table.id.string()),
        unread(root.client.items(), &tables.clients, |table| table.id.string()),
    ]
    .concat();
    tables
}

/// Returns the names of the tables that were not compiled. `compiled` has the order of `all`.
fn unread<T, C>(
    all: &[At<T>],
    compiled: &[(&At<T>, C)],
    name: fn(&T) -> Option<String>,
) -> Vec<String> {
    let mut read = compiled.iter().peekable();
    let is_unread =
        |table: &&At<T>| read.next_if(|(next, _)| std::ptr::eq(*next, *table)).is_none();
    all.iter().filter(is_unread).filter_map(|table| name(table)).collect()
}

fn compiled<T, C>(all: &[At<T>], mut compile: impl FnMut(&At<T>) -> Option<C>) -> Vec<(&At<T>, C)> {
    all.iter().filter_map(|table| Some((table, compile(table)?))).collect()
}

fn settings(root: &At<RegionFile>, report: &mut Report<'_>) -> Option<(NodeSettings, Ttl)> {
    let listen = listen::listen(&root.listen, root.is_tiebreaker(), report);
    let keys = node::keys(&root.keys, report);
    let store = node::store(&root.store, report);
    let audit = node::audit(&root.audit, &root.region, report);
    let status_list = node::status_list(&root.status_list, report);
    let cluster = cluster::cluster(&root.cluster, report);
    let admin = cluster::admin(&root.admin);
    let roles = roles::read(&root.roles, report);
    check_roles(root, report);
    let proxy = root.proxy.at().and_then(|table| proxy::compile(table, report));
    if let Some(listen) = &listen {
        check_listeners(root, listen, report);
    }
    let (limits, ttl) = node::limits(&root.limits, report)?;
    let mut settings = NodeSettings {
        listen: listen?,
        keys: keys?,
        store: store?,
        audit: audit?,
        status_list: status_list?,
        limits,
        providers: BTreeMap::new(),
        cluster: cluster?,
        folders: folders::folders(&root.folders),
        admin: admin?,
        roles,
        proxy,
    };
    cluster::place_beside_database(&root.cluster, &settings.store, &mut settings.cluster);
    Some((settings, ttl))
}

fn policy(
    here: &RegionId,
    own: &RegionDescription,
    freshness: Bounds,
    ttl: Ttl,
    federation: &Federation,
    tables: Tables<'_>,
) -> RegionPolicy {
    let providers = tables.providers.into_iter().flat_map(|(_, u)| u.providers);
    let providers = providers.map(|u| (u.iss.clone(), u)).collect();
    let rules: Vec<_> = tables.rules.into_iter().map(|(_, rule)| rule).collect();
    let clients = tables.clients.into_iter().map(|(_, c)| (c.id.clone(), c));
    let clients: BTreeMap<ClientId, Client> = clients.collect();
    let numbers = federation.others().chain([(here, own)]);
    let profile = &federation.approved().unwrap_or(own).profile;
    RegionPolicy {
        region: here.clone(),
        jurisdiction: profile.jurisdiction.clone(),
        stand_ins: own.roles.stand_ins.clone(),
        stand_in_addresses: stand_in_addresses(here, own, federation),
        gateway: own.roles.gateway.clone(),
        gateways: gateways(here, &profile.jurisdiction, federation),
        serving_stand_in: None,
        issuer: profile.issuer.clone(),
        // The caller sets these two.
        failover_after: None,
        certificate_base: None,
        region_jurisdictions: (federation.regions.iter())
            .map(|(id, region)| (id.clone(), region.jurisdiction.clone()))
            .collect(),
        region_issuers: federation
            .regions
            .iter()
            .filter(|(id, _)| !federation.is_other_tiebreaker(id))
            .map(|(id, region)| (id.clone(), region.issuer.clone()))
            .collect(),
        region_number: own.number,
        region_numbers: numbers.map(|(id, region)| (id.clone(), region.number)).collect(),
        claim_sources: Arc::new(claim_sources(&rules, &providers)),
        providers,
        rules,
        // The caller sets these too.
        conditions: Arc::default(),
        field_sources: Arc::default(),
        guarded: Arc::default(),
        borders: tables.borders.into_iter().map(|(_, t)| (t.id.clone(), t)).collect(),
        inbound_borders: tables
            .inbound_borders
            .into_iter()
            .map(|(_, i)| (i.from.clone(), i))
            .collect(),
        resources: tables.resources.into_iter().map(|(_, r)| (r.id.clone(), r)).collect(),
        client_numbers: clients.keys().map(ClientId::number).collect(),
        clients,
        access_token_ttl: ttl,
        freshness,
        own_digest: [0; 32],
        rules_digest: [0; 32],
        digest: [0; 32],
        federation_digest: [0; 32],
        values: Arc::default(),
    }
}

/// Returns the addresses of the other regions' gateways to which that of `region` may forward requests.
fn gateways(
    region: &RegionId,
    jurisdiction: &Jurisdiction,
    federation: &Federation,
) -> BTreeMap<RegionId, String> {
    let others = federation.others().filter(|(id, _)| federation.regions.contains_key(*id));
    let permitted = others.filter_map(|(id, other)| {
        let gateway = other.roles.gateway.as_ref()?;
        let may_forward = gateway.forwarded_by.get(region) == Some(jurisdiction);
        may_forward.then(|| (id.clone(), gateway.address.clone()))
    });
    permitted.collect()
}

/// Returns the addresses at which its stand-ins answer for a region.
fn stand_in_addresses(
    region: &RegionId,
    own: &RegionDescription,
    federation: &Federation,
) -> BTreeMap<RegionId, String> {
    let approved = federation.approved().unwrap_or(own);
    let address = |id: &RegionId| {
        Some((id.clone(), stand_in_address(&federation.regions.get(id)?.issuer, region)))
    };
    own.roles.stand_ins.intersection(&approved.roles.stand_ins).filter_map(address).collect()
}

/// Checks that the tables required by the listeners exist.
fn check_listeners(root: &At<RegionFile>, listen: &Listen, report: &mut Report<'_>) {
    let Some(table) = root.listen.at() else { return };
    if root.has_node_certificate() && listen.peer.is_none() {
        let message = "`cluster.tls` needs `listen.peer`: other nodes could not reach this one";
        let hint = "write peer = \"0.0.0.0:8445\" under [listen]".to_owned();
        report.error(&root.cluster.location, message, Some(hint));
    }
    if listen.admin.is_some() && !root.admin.is_set {
        let message = "the admin API would listen on the network, but `[admin]` is missing";
        let hint = "add the table `[admin]`, or remove `admin`".to_owned();
        report.error(&table.admin.location, message, Some(hint));
    }
}

/// Warns if `[admin]` lets nobody in.
fn check_roles(root: &At<RegionFile>, report: &mut Report<'_>) {
    let Some(admin) = root.admin.at() else { return };
    if !root.roles.is_set {
        let message = "this file gives no operator a role, so `[admin]` alone lets nobody in";
        let hint =
            "add `[roles]` with a line such as \"spiffe://example/operator/lead\" = \"admin\"";
        report.warning(&admin.location, message, Some(hint.to_owned()));
    }
}

/// Checks that other nodes can verify the certificate in `cluster.tls`.
fn check_authority(root: &At<RegionFile>, report: &mut Report<'_>) {
    if root.has_node_certificate() && root.region.get().is_some_and(|region| !region.ca.is_set) {
        let message =
            "other nodes would refuse the certificate in `cluster.tls`: `region.ca` is missing";
        let hint = "write ca = \"FILE\" under [region], or remove `cluster.tls`".to_owned();
        report.error(&root.cluster.location, message, Some(hint));
    }
}
