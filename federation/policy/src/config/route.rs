//! `[[client.route]]`: the services behind a gateway.

use std::collections::BTreeMap;

use exequatur_core::region::RegionId;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::{Report, Severity},
    gateway::refuse_empty,
    key::{At, Key, List, Required},
    scalar::SecretFile,
    schema::Mark,
    tables::{Tables, known},
    uri,
};
use crate::{
    client::{Client, Grant},
    gateway::{GatewayRequirements, HostName, ROOT_PATH, Route, RouteBorder},
    naming::meant,
    region_policy::Resource,
};

/// The maximum length of a route's path in bytes.
const PATH_BYTES_MAX: usize = 256;

#[derive(Deserialize, JsonSchema)]
pub(super) struct RouteTable {
    /// The host of the requests, such as "api.example": exact, without regard to case. The port
    /// of a request counts only if this name has one.
    #[schemars(transform = Mark::Label)]
    host: Required<String>,
    /// The leading segments of the requests' path, such as "/orders/". The longest one that matches
    /// applies, and the service gets the whole path. By default "/".
    #[schemars(transform = Mark::Label)]
    path: Key<String>,
    /// Where the exported gateway sends the requests: scheme, host and port, such as
    /// `http://127.0.0.1:8080`. An address of another region needs `border`.
    #[schemars(transform = Mark::NotInCopy)]
    pub(super) service: Key<String>,
    /// The `id` or `audience` of the service's `[[resource]]`, whose `introspect_as` must name the
    /// client. Several routes may share one. With `border`, it is the `id` in the other region.
    pub(super) resource: Required<String>,
    /// Scopes that a token needs, all of them. None by default.
    scopes: Key<List<String>>,
    /// Roles that a token needs, all of them: values of `roles`, or else of `realm_access.roles`. None by
    /// default.
    roles: Key<List<String>>,
    /// Whether a global token is accepted too, and exchanged in the gateway's name. A route with
    /// `border` accepts only global tokens, whatever this key says.
    #[schemars(extend("default" = false))]
    exchange: Key<bool>,
    /// For requests that come through oauth2-proxy. The exported gateway takes the token from
    /// `X-Forwarded-Access-Token`, and removes that proxy's headers and cookies.
    #[schemars(transform = Mark::NotInCopy)]
    oauth2_proxy: Key<OAuth2ProxyTable>,
    /// For a service of another region, which gets a token of that region. A `[[border]]` must allow the
    /// client to cross that border.
    pub(super) border: Key<BorderTable>,
}

#[derive(Deserialize, JsonSchema)]
struct OAuth2ProxyTable {
    /// The value of oauth2-proxy's option `cookie-name`.
    #[schemars(extend("default" = "_oauth2_proxy"))]
    cookie: Key<String>,
}

// A stand-in serves no border. It needs only the region, which is part of the route's name.
#[derive(Deserialize, JsonSchema)]
pub(super) struct BorderTable {
    /// The region of the service.
    pub(super) to: Required<String>,
    /// One of the `purposes` of the `[[border]]`.
    #[schemars(transform = Mark::NotInCopy)]
    purpose: Required<String>,
    /// File with the secret of the client that redeems the grants in the other region: the one to which
    /// `clients` of the `[[border]]` maps the gateway.
    #[schemars(transform = Mark::NotInCopy)]
    secret_file: Required<SecretFile>,
}

/// Reads the routes of one client. [`check`] compares them with the other tables.
pub(super) fn compile(key: &Key<List<RouteTable>>, report: &mut Report<'_>) -> Vec<Route> {
    refuse_empty(key, report);
    let mut routes: Vec<Route> = Vec::new();
    // The positions of the routes by the name of their host and their path. A gateway can have thousands.
    let mut known: BTreeMap<(String, String), Vec<usize>> = BTreeMap::new();
    for table in key.items() {
        let Some(route) = route(table, report) else { continue };
        let host = &route.host;
        let similar = known.entry((host.name().to_owned(), route.path.clone())).or_default();
        let same_path = || similar.iter().filter_map(|position| routes.get(*position));
        let is_rival = |other: &&Route| {
            other.host.has_name_of(host) && other.requirements != route.requirements
        };
        if same_path().any(|other| other.host == *host) {
            let message = format!("the client lists the route `{host}{}` twice", route.path);
            let hint = "merge the two tables, or give each its own `path`".to_owned();
            report.error(&table.host.location, message, Some(hint));
        } else if let Some(other) = same_path().find(is_rival) {
            let message = format!(
                "`{host}` and `{}` differ only in the port, which the sender of a request chooses. \
                 Many gateways route without it",
                other.host
            );
            let hint = "give each service a host name or a path of its own".to_owned();
            report.warning(&table.host.location, message, Some(hint));
        }
        similar.push(routes.len());
        routes.push(route);
    }
    routes
}

fn route(table: &At<RouteTable>, report: &mut Report<'_>) -> Option<Route> {
    for role in table.roles.items().iter().filter(|role| role.value.trim().is_empty()) {
        let hint = "write the name of a role, or remove the element".to_owned();
        report.error(&role.location, "a role is blank", Some(hint));
    }
    let host = table.host.at().and_then(|text| host(text, report));
    let path = table.path.at().map_or(Some(ROOT_PATH.to_owned()), |text| path(text, report));
    let service = table.service.at().and_then(|text| uri::origin(text, report));
    let oauth2_proxy_cookie = table.oauth2_proxy.get().and_then(|proxy| cookie(proxy, report));
    let border = table.border.get().and_then(|border| read_border(border, report));
    let requirements = GatewayRequirements {
        resource: table.resource.string()?,
        scopes: table.scopes.strings(),
        roles: table.roles.strings(),
        exchange: table.exchange.is_true(),
        border,
    };
    Some(Route { host: host?, path: path?, service, oauth2_proxy_cookie, requirements })
}

fn host(text: &At<String>, report: &mut Report<'_>) -> Option<HostName> {
    let host = HostName::parse(&text.value);
    if host.is_none() {
        let message = format!("`{}` is not a host name with an optional port", text.value);
        let hint = "write, for example, orders.example or orders.example:8443, without a scheme or a \
                    wildcard. A path belongs in `path`";
        report.error(&text.location, message, Some(hint.to_owned()));
    }
    host
}

/// Reads a path, and ends it with `/`. It has only unreserved characters (RFC 3986 section 2.3), so that
/// gateways cannot read it differently, and their files need no escapes for it.
fn path(text: &At<String>, report: &mut Report<'_>) -> Option<String> {
    let is_plain = |segment: &str| {
        !["", ".", ".."].contains(&segment)
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
    };
    let path = text.value.strip_suffix('/').unwrap_or(&text.value);
    let has_plain_segments =
        path.strip_prefix('/').is_some_and(|path| path.split('/').all(is_plain));
    if text.value == ROOT_PATH || (has_plain_segments && path.len() < PATH_BYTES_MAX) {
        return Some(format!("{path}/"));
    }
    let message = format!("`{}` is not the path of a route", text.value);
    let hint = format!(
        "write whole segments, such as /orders/ or /v2/orders/, of up to {PATH_BYTES_MAX} letters, digits \
         and - . _ ~, without a wildcard"
    );
    report.error(&text.location, message, Some(hint));
    None
}

fn cookie(table: &OAuth2ProxyTable, report: &mut Report<'_>) -> Option<String> {
    let name = table.cookie.text()?;
    if !name.value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
        let message = format!("`{}` is not accepted as the name of a cookie", name.value);
        report.error(&name.location, message, Some("use letters, digits, - and _".to_owned()));
    }
    Some(name.value)
}

fn read_border(table: &BorderTable, report: &mut Report<'_>) -> Option<RouteBorder> {
    let to = table.to.at()?;
    let region = RegionId::new(&to.value);
    Some(RouteBorder {
        to: region.map_err(|error| report.error(&to.location, error.to_string(), None)).ok()?,
        purpose: table.purpose.string()?,
        secret_file: table.secret_file.string()?,
    })
}

/// Reports each route at which a valid token would be refused. `is_copy` is true for the copy of a
/// stand-in, which has no borders.
pub(super) fn check(tables: &Tables<'_>, is_copy: bool, report: &mut Report<'_>) {
    for (of_client, client) in &tables.clients {
        for table in of_client.route.items() {
            match table.border.at() {
                Some(_) if is_copy => {}
                Some(border) => check_border(table, border, client, tables, report),
                None => check_local(table, client, tables, report),
            }
        }
    }
}

fn check_local(table: &RouteTable, client: &Client, tables: &Tables<'_>, report: &mut Report<'_>) {
    let Some(name) = table.resource.as_str() else { return };
    if let Some((_, resource)) = tables.resource_named(name) {
        check_resource(table, client, resource, report);
    } else if tables.unread.is_empty() && !report.is_full(Severity::Error) {
        let known: Vec<&str> = tables.resources.iter().flat_map(|(_, r)| names(r)).collect();
        let message = format!("`{name}` is not a resource of this region");
        report.error(&table.resource.location, message, meant(name, &known));
    }
}

fn names(resource: &Resource) -> Vec<&str> {
    std::iter::once(resource.id.as_str()).chain(resource.audience.as_deref()).collect()
}

fn check_resource(
    table: &RouteTable,
    client: &Client,
    resource: &Resource,
    report: &mut Report<'_>,
) {
    let id = &resource.id;
    if !resource.introspect_as.contains(&client.id) {
        let message = format!("`{}` may not verify tokens for `{id}`", client.id);
        let hint = format!("add \"{}\" to `introspect_as` of that `[[resource]]`", client.id);
        report.error(&table.resource.location, message, Some(hint));
    } else if client.tenant.is_some() && client.tenant != resource.tenant {
        let message = format!("`{}` has a `tenant` that `{id}` does not have", client.id);
        let hint = "give both the same `tenant`, or remove that of the client".to_owned();
        report.error(&table.resource.location, message, Some(hint));
    }
    let scopes: Vec<&str> = resource.scopes.iter().map(String::as_str).collect();
    known(table.scopes.items(), &scopes, &format!("is not a scope of `{id}`"), report);
    let may_exchange =
        client.grants.contains(&Grant::TokenExchange) && client.resources.contains(id);
    if table.exchange.is_true() && !may_exchange {
        let message = format!("`exchange` needs a client that may exchange tokens for `{id}`");
        let hint =
            format!("add \"token-exchange\" to its `grants`, and \"{id}\" to its `resources`");
        report.error(&table.exchange.location, message, Some(hint));
    }
    if table.oauth2_proxy.is_set && !table.exchange.is_true() {
        let message = "oauth2-proxy sends the provider's token, which this route does not accept";
        report.error(
            &table.oauth2_proxy.location,
            message,
            Some("write exchange = true".to_owned()),
        );
    }
}

fn check_border(
    table: &RouteTable,
    border: &At<BorderTable>,
    client: &Client,
    tables: &Tables<'_>,
    report: &mut Report<'_>,
) {
    let (Some(to), Some(purpose)) = (border.to.as_str(), border.purpose.string()) else { return };
    let id = &client.id;
    if !client.grants.contains(&Grant::TokenExchange) {
        let message = format!("`{id}` may not exchange tokens, so it gets no border grant");
        let hint = "add \"token-exchange\" to its `grants`".to_owned();
        report.error(&border.location, message, Some(hint));
    }
    let mut rules = tables.borders.iter().map(|(_, rule)| rule);
    let rule = rules.find(|rule| {
        rule.to.region().is_some_and(|region| region.as_str() == to)
            && rule.clients.contains_key(id)
            && rule.purposes.contains(&purpose)
    });
    if let Some(rule) = rule {
        let scopes: Vec<&str> = rule.scopes.iter().map(String::as_str).collect();
        let problem = format!("is not a scope of the border `{}`", rule.id);
        known(table.scopes.items(), &scopes, &problem, report);
    } else if tables.unread.is_empty() {
        // This is no error, so that a route cannot hold up the removal of a border.
        let message = format!(
            "no `[[border]]` lets `{id}` take users to `{to}` for `{purpose}`, so the route refuses \
             every request"
        );
        let hint = format!(
            "add a `[[border]]` with to = \"{to}\", \"{purpose}\" in `purposes` and \"{id}\" in \
             `clients`, or remove the route"
        );
        report.warning(&border.location, message, Some(hint));
    }
}
