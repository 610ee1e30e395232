//! Keeps each team's file away from the services and users of the other files.
//!
//! A client or a resource belongs to the file that has its table. The region file is one of these files, and
//! is trusted beyond that: it can give a team's client a border, or let it introspect. Every error here
//! concerns a team's file, so a region that has only its own gets none.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    client::ClientTable,
    diagnostic::{Location, Report},
    key::At,
    provider_subjects::DEFAULT_SECTOR,
    region_file::RegionFile,
    resource::ResourceTable,
    tables::Tables,
    team_rights,
};
use crate::{
    calls::Callee,
    client::{CertificateName, Client, ClientAuth, Grant, KnownCertificate},
    region_policy::Resource,
    url::normal_resource,
};

/// Values that only one file may use, each with its first use. The tables of the region file come first, so
/// a team's file gets the error.
#[derive(Default)]
struct Reservations<'t>(BTreeMap<String, &'t Location>);

impl<'t> Reservations<'t> {
    /// Notes a use. Returns the first use, in words, if that is in another file.
    fn conflict(&mut self, value: String, at: &'t Location, report: &Report<'_>) -> Option<String> {
        let first = *self.0.entry(value).or_insert(at);
        (!report.is_same_file(first, at)).then(|| report.describe(first))
    }
}

/// Reports each table that reaches into another file.
pub(super) fn check(root: &RegionFile, tables: &Tables<'_>, report: &mut Report<'_>) {
    let Some(teams) = root.teams.get() else { return };
    team_rights::check(teams, tables, report);
    check_names(tables, report);
    check_sectors(&teams.shared_sectors.strings(), tables, report);
    check_hosts(tables, report);
    check_certificates(tables, report);
    for (table, _) in &tables.clients {
        check_targets(table, tables, report);
        if report.is_of_team(&table.id.location) {
            check_gateway_keys(table, report);
        }
    }
    let services = service_clients(tables, report);
    for (table, resource) in &tables.resources {
        check_calls(table, resource, tables, report);
        if report.is_of_team(&table.id.location) {
            check_representatives(table, tables, report);
            check_introspectors(table, resource, &services, tables, report);
        }
    }
}

/// Returns whether `clients` of a resource has this id.
fn lists(resource: &ResourceTable, client: &str) -> bool {
    resource.clients.items().iter().any(|listed| listed.value == client)
}

/// Checks that a resource of another file lists each client that names it.
fn check_targets(client: &ClientTable, tables: &Tables<'_>, report: &mut Report<'_>) {
    let Some(id) = client.id.as_str() else { return };
    let routes = client.route.items().iter().filter(|route| !route.border.is_set);
    for name in
        client.resources.items().iter().chain(routes.filter_map(|route| route.resource.at()))
    {
        let Some((resource, _)) = tables.resource_named(&name.value) else { continue };
        if !report.is_same_file(&resource.id.location, &client.id.location) && !lists(resource, id)
        {
            report_unlisted(name, resource, id, report);
        }
    }
}

/// Checks that a resource of another file lists each client that would get its tokens by a call.
fn check_calls(
    table: &ResourceTable,
    caller: &Resource,
    tables: &Tables<'_>,
    report: &mut Report<'_>,
) {
    for to in table.calls.items().iter().filter_map(|call| call.to.at()) {
        let Some((callee, _)) = tables.resource(&to.value) else { continue };
        if report.is_same_file(&callee.id.location, &table.id.location) {
            continue;
        }
        if caller.exchange_as.is_empty() {
            let message = format!(
                "`{}` belongs to {}, and this service has no client that it could list",
                to.value,
                report.describe(&callee.id.location)
            );
            let hint = "name the client that represents this service in `exchange_as`".to_owned();
            report.error(&to.location, message, Some(hint));
        }
        for client in caller.exchange_as.iter().filter(|id| !lists(callee, id.as_str())) {
            report_unlisted(to, callee, client.as_str(), report);
        }
    }
}

fn report_unlisted(
    name: &At<String>,
    resource: &ResourceTable,
    client: &str,
    report: &mut Report<'_>,
) {
    let owner = report.describe(&resource.id.location);
    let message = format!("`{}` belongs to {owner}, and does not list `{client}`", name.value);
    let hint = format!("its owner can add \"{client}\" to `clients` of that `[[resource]]`");
    report.error(&name.location, message, Some(hint));
}

/// Checks `exchange_as` of a team's resource. Other services list a client for what its own file lets it do.
/// With the gateway here, the team would decide which of its scopes give which of theirs.
fn check_representatives(table: &ResourceTable, tables: &Tables<'_>, report: &mut Report<'_>) {
    for name in table.exchange_as.items() {
        let Some((client, _)) = tables.client(&name.value) else { continue };
        if !report.is_same_file(&client.id.location, &name.location) {
            let owner = report.describe(&client.id.location);
            let message =
                format!("`{}` belongs to {owner}, so it cannot represent this service", name.value);
            report.error(&name.location, message, Some("name a client of this file".to_owned()));
        }
    }
}

/// Returns the clients by which services of the region file introspect their own tokens, each with the id of
/// such a service. A gateway differs from them in that it names the service.
fn service_clients<'t>(tables: &'t Tables<'_>, report: &Report<'_>) -> BTreeMap<&'t str, &'t str> {
    let mut found = BTreeMap::new();
    let own = tables.resources.iter().filter(|(table, _)| !report.is_of_team(&table.id.location));
    for (_, resource) in own {
        for id in &resource.introspect_as {
            if tables.client(id.as_str()).is_some_and(|(_, client)| !names(client, resource)) {
                found.insert(id.as_str(), resource.id.as_str());
            }
        }
    }
    found
}

/// Returns whether a client has a resource in `resources` or in a route.
fn names(client: &Client, resource: &Resource) -> bool {
    let is_name = |name: &String| *name == resource.id || resource.audience.as_ref() == Some(name);
    let mut local = client.routes.iter().filter(|route| route.requirements.border.is_none());
    client.resources.contains(&resource.id)
        || local.any(|route| is_name(&route.requirements.resource))
}

/// Checks `introspect_as` of a team's resource. Many services accept every token that introspection calls
/// active, whatever its `aud`. A team that named the client of such a service could call that service with
/// tokens for its own resource.
fn check_introspectors(
    table: &ResourceTable,
    resource: &Resource,
    services: &BTreeMap<&str, &str>,
    tables: &Tables<'_>,
    report: &mut Report<'_>,
) {
    for name in table.introspect_as.items() {
        let Some((of_client, client)) = tables.client(&name.value) else { continue };
        let at = &of_client.id.location;
        let unnamed = if !report.is_of_team(at) {
            services.get(name.value.as_str()).copied()
        } else if report.is_same_file(at, &name.location) || names(client, resource) {
            None
        } else {
            Some(resource.id.as_str())
        };
        let Some(unnamed) = unnamed else { continue };
        let message = format!(
            "`{}` belongs to {}, and the service that introspects with it could accept this \
             resource's tokens as its own",
            name.value,
            report.describe(at)
        );
        let hint = format!(
            "name a client of this file. If `{}` is a gateway, its owner can add \"{unnamed}\" to its \
             `resources`",
            name.value
        );
        report.error(&name.location, message, Some(hint));
    }
}

/// Refuses the keys by which a team's client would decide about the node itself.
fn check_gateway_keys(client: &ClientTable, report: &mut Report<'_>) {
    let hint = || Some("move the client to the region file, or remove the key".to_owned());
    if client.certificate_forwarded_by.is_set {
        let message = "a team's file cannot have `certificate_forwarded_by`, which makes the node trust \
                       a header from these addresses";
        report.error(&client.certificate_forwarded_by.location, message, hint());
    }
    for route in client.route.items().iter().filter(|route| route.border.is_set) {
        let message = "a team's file cannot have `border`, which sends a secret of the node to another region";
        report.error(&route.border.location, message, hint());
    }
}

/// Checks that no request for a resource or a region leads to a resource of another file. A request may have
/// any notation of an id, and an exact match goes first.
fn check_names(tables: &Tables<'_>, report: &mut Report<'_>) {
    let borders: BTreeSet<&str> =
        tables.borders.iter().filter_map(|(_, rule)| Some(rule.to.region()?.as_str())).collect();
    let mut taken = Reservations::default();
    let mut exact = BTreeSet::new();
    for (table, _) in &tables.resources {
        for name in table.id.at().into_iter().chain(table.audience.at()) {
            let At { value, location } = name;
            if borders.contains(value.as_str()) && report.is_of_team(location) {
                let message = format!(
                    "a `[[border]]` leads to the region `{value}`, and this resource would get the \
                     calls to it"
                );
                report.error(location, message, Some("choose another name".to_owned()));
            }
            let normal = normal_resource(value)
                .map_or_else(|| value.clone(), |(origin, rest)| format!("{origin}/{rest}"));
            // The module `references` reports equal texts.
            if exact.insert(value)
                && let Some(owner) = taken.conflict(normal, location, report)
            {
                let message = format!("`{value}` is another notation of the name in {owner}");
                report.error(location, message, Some("choose another name".to_owned()));
            }
        }
    }
}

/// Checks that no service gets the pseudonyms of another file's sector.
fn check_sectors(shared: &[String], tables: &Tables<'_>, report: &mut Report<'_>) {
    let mut taken = Reservations::default();
    for (table, Resource { sector, .. }) in &tables.resources {
        if sector == DEFAULT_SECTOR || shared.contains(sector) {
            continue;
        }
        if let Some(owner) = taken.conflict(sector.clone(), &table.sector.location, report) {
            let message = format!(
                "the sector `{sector}` is also in {owner}, so both services would get the same `sub` \
                 for a person"
            );
            let hint = "choose another name, or list the sector in `teams.shared_sectors` of the region file";
            report.error(&table.sector.location, message, Some(hint.to_owned()));
        }
    }
}

/// Checks that the routes of a host are in one file, so that no team exports a gateway for another's host.
fn check_hosts(tables: &Tables<'_>, report: &mut Report<'_>) {
    let mut taken = Reservations::default();
    for (table, client) in &tables.clients {
        let hosts: BTreeSet<&str> = client.routes.iter().map(|route| route.host.name()).collect();
        for host in hosts {
            if let Some(owner) = taken.conflict(host.to_owned(), &table.id.location, report) {
                let message =
                    format!("a client of another file has routes for `{host}` too ({owner})");
                let hint = "let that file add the route, or choose another host".to_owned();
                report.error(&table.route.location, message, Some(hint));
            }
        }
    }
}

/// Checks that a certificate, or the name in one, belongs to one file. A gateway that sends no `client_id` is
/// refused if its certificate fits two clients.
fn check_certificates(tables: &Tables<'_>, report: &mut Report<'_>) {
    let mut taken = Reservations::default();
    for (table, client) in &tables.clients {
        let ClientAuth::Certificate(known) = &client.auth else { continue };
        let identities = match known {
            KnownCertificate::Itself(digests) => {
                digests.iter().map(|digest| format!("digest {digest:?}")).collect()
            }
            KnownCertificate::SignedFor { name: CertificateName::Dns(name), .. } => {
                vec![format!("DNS {}", name.to_ascii_lowercase())]
            }
            KnownCertificate::SignedFor { name: CertificateName::Uri(name), .. } => {
                vec![format!("URI {name}")]
            }
        };
        for identity in identities {
            if let Some(owner) = taken.conflict(identity, &table.auth.location, report) {
                let message = format!("the same certificate fits the client in {owner}");
                let hint = "give the client a certificate with a name of its own".to_owned();
                report.error(&table.auth.location, message, Some(hint));
            }
        }
    }
}

/// Warns about a team's resource for which nothing gets a token, and about a listing that is not enough.
pub(super) fn warn(tables: &Tables<'_>, report: &mut Report<'_>) {
    let requested = tables.clients.iter().flat_map(|(_, client)| &client.resources);
    let calls = tables.resources.iter().flat_map(|(_, resource)| &resource.calls);
    let called = calls.filter_map(|call| match &call.to {
        Callee::Resource(id) => Some(id),
        Callee::Region(_) => None,
    });
    let called: BTreeSet<&String> = called.collect();
    let requested: BTreeSet<&String> = requested.collect();
    for (table, Resource { id, .. }) in &tables.resources {
        // A client that is listed for its calls needs nothing else.
        if called.contains(id) {
            continue;
        }
        for name in table.clients.items() {
            let Some((of_client, client)) = tables.client(&name.value) else { continue };
            let at = &of_client.id.location;
            let would_suffice = !report.is_of_team(at) || report.is_same_file(at, &name.location);
            if would_suffice
                && client.grants.contains(&Grant::ClientCredentials)
                && !client.resources.contains(id)
            {
                let message = format!(
                    "`{}` gets no token for this resource: a client with \"client-credentials\" must \
                     name its resources itself",
                    name.value
                );
                let hint = format!("add \"{id}\" to its `resources` in {}", report.describe(at));
                report.warning(&name.location, message, Some(hint));
            }
        }
        if report.is_of_team(&table.id.location) && !requested.contains(id) {
            let message = "no client may get tokens for this resource: requests for it are refused \
                           with `target_unknown`";
            let hint = "list a client in `clients`, such as the gateway. A client of another team \
                        also names the resource in its own `resources`";
            report.warning(&table.id.location, message, Some(hint.to_owned()));
        }
    }
}
