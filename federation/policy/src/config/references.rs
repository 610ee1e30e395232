//! Checks references between the tables of a region's file: unknown names, duplicate names, and
//! unused entries.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::region::RegionId;

use super::{
    call_graph, claim,
    diagnostic::{Location, Report},
    federation::Federation,
    key::{At, Key},
    preset::Product,
    resource::ResourceTable,
    scalar::Name,
    tables::{Tables, known},
};
use crate::{
    claims::Pointer,
    client::{ClientId, Grant, ProviderIds},
    conditions::Conditions,
    naming::meant,
    region_policy::FOREIGN_READERS_MAX,
    residency::{ClaimAction, ClaimClass, ClaimRule, Destination},
    trust::{Marker, ServicesHome},
};

/// Reports every broken or missing reference.
pub(super) fn check(
    tables: &Tables<'_>,
    here: Option<&RegionId>,
    federation: &Federation,
    report: &mut Report<'_>,
) {
    check_names(tables, federation, report);
    check_resources(tables, report);
    for (table, _) in &tables.resources {
        check_readers(table, here, federation, report);
    }
    let clients =
        tables.clients.iter().map(|(t, c)| (&t.id.location, c.id.as_str(), c.id.number()));
    check_numbers(clients, "revoked", report);
    let borders = tables.borders.iter().map(|(t, r)| (&t.id.location, r.id.as_str(), r.number()));
    check_numbers(borders, "suspended", report);
    check_clients(tables, report);
    check_provider_ids(tables, report);
    check_organizations(tables, report);
    check_borders(tables, report);
    check_ways(tables, report);
    check_inbound_borders(tables, report);
    call_graph::check(tables, here, federation, report);
}

/// Warns about entries that have no effect.
pub(super) fn warn_of_unused(
    tables: &Tables<'_>,
    conditions: &Conditions,
    report: &mut Report<'_>,
) {
    warn_of_unused_claims(tables, conditions, report);
    warn_of_idle_clients(tables, report);
}

/// Reports ids that are used twice. Resource ids, short names, region issuers and client ids must
/// all differ, so that a text in `audience`, `resource`, `aud` or `iss` has only one meaning.
fn check_names(tables: &Tables<'_>, federation: &Federation, report: &mut Report<'_>) {
    let mut taken: BTreeMap<String, (&'static str, Option<Location>)> = BTreeMap::new();
    for region in federation.regions.values() {
        taken.insert(region.issuer.clone(), ("the issuer of a region", None));
    }
    let mut take =
        |name: &str, what: &'static str, location: &Location, report: &mut Report<'_>| {
            if let Some((other, at)) = taken.insert(name.to_owned(), (what, Some(location.clone())))
            {
                let file = at.map(|at| report.remark_on_file(&at, location)).unwrap_or_default();
                let message = format!("`{name}` names {what}, but is also {other}{file}");
                report.error(location, message, None);
            }
        };
    for (table, resource) in &tables.resources {
        take(&resource.id, "a resource", &table.id.location, report);
        if let Some(audience) = &resource.audience {
            take(audience, "the short name of a resource", &table.audience.location, report);
        }
    }
    for (table, client) in &tables.clients {
        take(client.id.as_str(), "a client", &table.id.location, report);
    }
    let mut ids = BTreeSet::new();
    for (table, border) in &tables.borders {
        for (resource_table, resource) in &tables.resources {
            let mut names = std::iter::once(&resource.id).chain(&resource.audience);
            if let Some(name) = names.find(|name| border.to.is_server(name)) {
                let message = format!(
                    "`{name}` names a resource, but is also `to` of the border `{}`: a request for \
                     it gets an identity assertion, and never an access token",
                    border.id
                );
                let hint = "give the resource another name, or remove one of the two".to_owned();
                report.objection(&resource_table.id.location, message, Some(hint));
            }
        }
        if !ids.insert(border.id.as_str()) {
            let message = format!("two borders have the id `{}`", border.id);
            report.error(&table.id.location, message, None);
        }
    }
}

fn check_resources(tables: &Tables<'_>, report: &mut Report<'_>) {
    let claims = tables.claims();
    for (table, _) in &tables.resources {
        known(
            &tables.references(table.claims.items()),
            &claims,
            "is not released by any claim rule",
            report,
        );
        claim::check_layout(table.claims.items(), report);
        // A team could later take an id that a resource lists and no file has.
        tables.known_clients(table.clients.items(), report);
        tables.known_clients(table.introspect_as.items(), report);
        check_tenant(&table.tenant, tables, report);
        known_acr(table.acr.text(), tables, report);
    }
}

/// Checks `introspect_in`. Every token contains sealed data for each of these regions.
fn check_readers(
    table: &At<ResourceTable>,
    here: Option<&RegionId>,
    federation: &Federation,
    report: &mut Report<'_>,
) {
    let readers = table.introspect_in.texts();
    if readers.len() > FOREIGN_READERS_MAX {
        let message = format!("`introspect_in` can list at most {FOREIGN_READERS_MAX} regions");
        let hint = "each region adds 200 bytes to every token".to_owned();
        report.error(&table.introspect_in.location, message, Some(hint));
    }
    let mut seen = BTreeSet::new();
    for text in readers {
        let Some(region) = federation.region(&text, report) else { continue };
        if Some(&region) == here {
            let message =
                format!("`{region}` is this region, which can always introspect its tokens");
            report.error(&text.location, message, None);
        } else if !seen.insert(region.clone()) {
            report.error(&text.location, format!("`{region}` is listed twice"), None);
        }
    }
}

/// Reports ids with the same number. Clients are revoked, and borders suspended, by numbers that
/// are derived from their ids, so both entries would be affected. With a thousand ids, this happens
/// in one of 8,600 files.
fn check_numbers<'t>(
    numbered: impl Iterator<Item = (&'t Location, &'t str, u32)>,
    end: &str,
    report: &mut Report<'_>,
) {
    let mut taken: BTreeMap<u32, (&str, &Location)> = BTreeMap::new();
    for (location, id, number) in numbered {
        let earlier = taken.insert(number, (id, location));
        if let Some((other, at)) = earlier.filter(|(other, _)| *other != id) {
            let file = report.remark_on_file(at, location);
            let message = format!("`{id}` would be {end} together with `{other}`{file}");
            let hint = "their ids have the same short hash: change one of them".to_owned();
            report.error(location, message, Some(hint));
        }
    }
}

fn check_clients(tables: &Tables<'_>, report: &mut Report<'_>) {
    for (table, client) in &tables.clients {
        let own = client.resources.iter().filter_map(|id| tables.resource(id));
        let scopes: Vec<&str> = own.flat_map(|(_, r)| &r.scopes).map(String::as_str).collect();
        known(table.scopes.items(), &scopes, "is not a scope of any of its resources", report);
        tables.known_resources(table.resources.items(), report);
        check_tenant(&table.tenant, tables, report);
    }
}

fn check_borders(tables: &Tables<'_>, report: &mut Report<'_>) {
    for (table, _) in &tables.borders {
        known(
            &tables.references(table.claims.items()),
            &tables.targets(),
            "is not released by any claim rule",
            report,
        );
        claim::check_layout(table.claims.items(), report);
        for (id, value) in table.clients.entries() {
            tables.known_clients(&[value.with(id.clone())], report);
        }
        for named in table.resources.items() {
            if tables.resources.iter().any(|(_, own)| crate::url::is_same_resource(&own.id, named))
            {
                let message = format!("`{}` is a service of this region", named.value);
                let hint = "list only services behind the other server".to_owned();
                report.error(&named.location, message, Some(hint));
            }
        }
        let limits = table.limits.at().and_then(|l| l.acr.text());
        known_acr(limits, tables, report);
    }
}

/// Refuses two borders for the same client, destination and purpose: it would be unclear which
/// one applies.
fn check_ways(tables: &Tables<'_>, report: &mut Report<'_>) {
    let mut taken: BTreeMap<(&Destination, &ClientId, &str), &str> = BTreeMap::new();
    for (table, rule) in &tables.borders {
        for client in rule.clients.keys() {
            for purpose in &rule.purposes {
                let way = (&rule.to, client, purpose.as_str());
                let Some(other) = taken.insert(way, &rule.id) else { continue };
                let message = format!(
                    "the border `{other}` already covers `{client}`, `{}` and the purpose \
                    `{purpose}`",
                    rule.to
                );
                let hint = "write one border for each client, destination and purpose".to_owned();
                report.error(&table.purposes.location, message, Some(hint));
            }
        }
    }
}

fn check_inbound_borders(tables: &Tables<'_>, report: &mut Report<'_>) {
    let mut regions = BTreeSet::new();
    let of_services = tables.resources.iter().flat_map(|(_, r)| &r.scopes);
    let scopes: Vec<&str> = of_services.map(String::as_str).collect();
    for (table, rule) in &tables.inbound_borders {
        // Such a scope is dropped, so a region can approve a border before it has the service.
        for scope in
            table.scopes.texts().iter().filter(|scope| !scopes.contains(&scope.value.as_str()))
        {
            let message =
                format!("`{}` is not a scope of any resource in this region", scope.value);
            report.warning(&scope.location, message, meant(&scope.value, &scopes));
        }
        if !regions.insert(&rule.from) {
            let message = format!("two inbound borders are for the region `{}`", rule.from);
            let hint = "merge them into one table".to_owned();
            report.error(&table.from.location, message, Some(hint));
        }
    }
}

fn check_tenant(tenant: &Key<Name>, tables: &Tables<'_>, report: &mut Report<'_>) {
    let Some(tenant) = tenant.text() else { return };
    let providers = tables.providers.iter().flat_map(|(_, u)| &u.providers);
    let tenants: Vec<&str> = providers.filter_map(|u| u.tenant.as_deref()).collect();
    known(&[tenant], &tenants, "is not a tenant of any provider", report);
}

fn known_acr(acr: Option<At<String>>, tables: &Tables<'_>, report: &mut Report<'_>) {
    let Some(acr) = acr else { return };
    let providers = tables.providers.iter().flat_map(|(_, u)| &u.providers);
    let order: Vec<&str> = providers.flat_map(|u| &u.acr_order).map(String::as_str).collect();
    known(&[acr], &order, "is not in `acr.order` of any provider", report);
}

/// Warns about rules for other regions, which have no effect if the node does not connect with
/// them.
pub(super) fn warn_of_missing_peers(tables: &Tables<'_>, report: &mut Report<'_>) {
    let borders = tables.borders.iter().filter(|(_, rule)| rule.to.region().is_some());
    let borders = borders.map(|(table, _)| &table.location);
    for location in borders.chain(tables.inbound_borders.iter().map(|(table, _)| &table.location)) {
        let message = "this rule has no effect: without `listen.peer`, the region has no connection \
                       with others";
        report.warning(location, message, None);
    }
}

fn warn_of_unused_claims(tables: &Tables<'_>, conditions: &Conditions, report: &mut Report<'_>) {
    let by_resources = tables.resources.iter().flat_map(|(_, r)| &r.claims);
    let by_borders = tables.borders.iter().flat_map(|(_, t)| &t.claims);
    let used: BTreeSet<&String> = by_resources.chain(by_borders).collect();
    for (table, rule) in &tables.rules {
        let is_used = used.contains(&rule.to) || conditions.read(&rule.to);
        if rule.action != ClaimAction::Drop && !is_used {
            let message = format!("`{}` is not used by any resource, border or condition", rule.to);
            let hint = "list it in `claims` of a resource, or remove the rule".to_owned();
            report.warning(&table.location, message, Some(hint));
        }
    }
}

fn warn_of_idle_clients(tables: &Tables<'_>, report: &mut Report<'_>) {
    let resources = || tables.resources.iter().map(|(_, resource)| resource);
    let introspecting: BTreeSet<&ClientId> = resources().flat_map(|r| &r.introspect_as).collect();
    let representing: BTreeSet<&ClientId> = resources().flat_map(|r| &r.exchange_as).collect();
    for (table, client) in &tables.clients {
        let targets = !client.resources.is_empty() || !client.borders.is_empty();
        let represents = representing.contains(&client.id);
        let location = &table.id.location;
        // A gateway that only verifies tokens lists its services, unlike a client that they share.
        let verifies = |id: &String| {
            tables.resource(id).is_some_and(|(_, r)| r.introspect_as.contains(&client.id))
        };
        let has_scopes =
            |id: &String| tables.resource(id).is_some_and(|(_, r)| !r.scopes.is_empty());
        let is_gateway = client.resources.len() > 1
            && client.borders.is_empty()
            && client.resources.iter().all(verifies);
        if client.grants.is_empty() && targets && !is_gateway {
            let message = "the client has resources or borders but no grant, so it gets no token";
            report.warning(
                location,
                message,
                Some("write grants = [\"token-exchange\"]".to_owned()),
            );
        } else if client.grants.is_empty() && !introspecting.contains(&client.id) {
            let message = "the client has no grant, and no resource names it in `introspect_as`";
            report.warning(location, message, None);
        } else if client.grants.contains(&Grant::JwtBearer)
            && tables.inbound_borders.is_empty()
            && !tables.takes_identity_assertions()
        {
            let message = "the client may redeem border grants, but the region accepts none";
            let hint = "add an `[[inbound_border]]` for the region that issues them".to_owned();
            report.warning(location, message, Some(hint));
        } else if client.grants.contains(&Grant::TokenExchange) && !targets && !represents {
            let message = "the client may exchange tokens, but for no resource and no border";
            report.warning(location, message, None);
        } else if client.grants.contains(&Grant::ClientCredentials)
            && client.scopes.is_empty()
            && client.resources.iter().any(has_scopes)
        {
            let message = "the client may use \"client-credentials\", but has no scope";
            let hint = "list the scopes that it may request in `scopes`".to_owned();
            report.warning(location, message, Some(hint));
        }
    }
}

/// Reports ids that are valid for several providers. Each provider assigns ids by itself, so
/// another provider may have given the same id to another client.
fn check_provider_ids(tables: &Tables<'_>, report: &mut Report<'_>) {
    // No token of a provider is exchanged whose jobs only authenticate clients.
    let exchanged = tables.providers.iter().filter_map(|(_, compiled)| {
        let provider = compiled.providers.first()?;
        let has_subjects =
            compiled.users.is_some() || provider.home.services != ServicesHome::Refuse;
        has_subjects.then_some(provider.name.as_str())
    });
    let names: Vec<&str> = exchanged.collect();
    let [first, _, ..] = names.as_slice() else { return };
    for (table, client) in &tables.clients {
        // A client without targets of its own exchanges only tokens of this region.
        let has_target = !client.resources.is_empty() || !client.borders.is_empty();
        if !client.grants.contains(&Grant::TokenExchange) || !has_target {
            continue;
        }
        let (ids, condition) = match &client.provider_ids {
            ProviderIds::Any => (vec!["*".to_owned()], ""),
            ProviderIds::Listed(ids) => {
                (ids.clone(), ", if they name a client with one of its ids")
            }
            ProviderIds::ByProvider(_) => continue,
        };
        let message = format!("`{}` may exchange tokens of every provider{condition}", client.id);
        let hint = format!(
            "list the ids for each provider that it serves, of `{}`: provider_ids = {{ {first:?} = {ids:?} }}",
            names.join("`, `")
        );
        report.objection(&table.provider_ids.location, message, Some(hint));
    }
}

/// Reports a target that gets rights from Auth0 without the organization in which they hold. Auth0 tells
/// services to check `org_id` only if a token has it, so the rights would hold in every organization.
fn check_organizations(tables: &Tables<'_>, report: &mut Report<'_>) {
    let is_organization = |at: &Pointer| ["/org_id", "/org_name"].contains(&at.as_str());
    let of_auth0 =
        tables.providers.iter().filter(|(table, _)| table.preset.cloned() == Some(Product::Auth0));
    for provider in of_auth0.filter_map(|(_, compiled)| compiled.providers.first()) {
        let is_settled = |marker: &Marker| {
            let is_single = matches!(marker, Marker::Absent(_))
                || marker.texts().is_some_and(|values| values.len() == 1);
            is_single && marker.member().is_some_and(is_organization)
        };
        if provider.required_claims.iter().any(is_settled) {
            continue;
        }
        let rules =
            || tables.rules.iter().map(|(_, rule)| rule).filter(|rule| rule.is_for(&provider.name));
        let resources = tables.resources.iter().map(|(t, r)| (&t.claims.location, &r.claims));
        let borders = tables.borders.iter().map(|(t, r)| (&t.claims.location, &r.claims));
        for (location, claims) in resources.chain(borders) {
            let gets =
                |rule: &ClaimRule| rule.action != ClaimAction::Drop && claims.contains(&rule.to);
            let mut limits = rules().filter(|rule| rule.from.iter().any(is_organization));
            if limits.any(|rule| rule.action == ClaimAction::Drop || gets(rule)) {
                continue;
            }
            if let Some(rights) = rules().find(|r| r.class == ClaimClass::Entitlement && gets(r)) {
                let message = format!(
                    "`{}` is released without the organization in which it holds, so a service would honour \
                     it in every organization of `{}`",
                    rights.to, provider.name
                );
                let hint = "keep `/org_id` with a `[[claim]]`, and list it here. If you use no organizations, \
                            write required_claims = [{ at = \"/org_id\", present = false }] in the `[[provider]]`";
                report.objection(location, message, Some(hint.to_owned()));
            }
        }
    }
}
