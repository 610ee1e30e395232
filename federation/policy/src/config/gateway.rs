//! The keys of a `[[client]]` that only a gateway has: `[[client.host]]` and
//! `certificate_forwarded_by`.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    key::{At, Key, List, Required},
    schema::Mark,
};
use crate::{
    client::{CertificateName, Client, ClientAuth, Grant, KnownCertificate},
    gateway::{GatewayHost, GatewayRequirements, HostName},
    naming::meant,
    region_policy::Resource,
};

#[derive(Deserialize, JsonSchema)]
pub(super) struct HostTable {
    /// The host of the requests, such as "orders.example": exact, without regard to case. The port
    /// of a request counts only if this name has one.
    #[schemars(transform = Mark::Id)]
    pub(super) name: Required<String>,
    /// The `id` or `audience` of the `[[resource]]` at this host. Its `introspect_as` must name the
    /// client.
    pub(super) resource: Required<String>,
    /// Scopes that a token needs, all of them. None by default.
    pub(super) scopes: Key<List<String>>,
    /// Roles that a token needs, all of them. None by default.
    pub(super) roles: Key<List<String>>,
    /// Whether a global token is accepted too, and exchanged in the gateway's name.
    #[schemars(extend("default" = false))]
    pub(super) swap: Key<bool>,
}

/// Reads the hosts of one client. [`check_hosts`] compares them with the resources.
pub(super) fn hosts(key: &Key<List<HostTable>>, report: &mut Report<'_>) -> Vec<GatewayHost> {
    refuse_empty(key, report);
    let mut hosts: Vec<GatewayHost> = Vec::new();
    for table in key.items() {
        let Some(host) = host(table, report) else { continue };
        let name = &host.name;
        let is_rival = |other: &&GatewayHost| {
            other.name.has_name_of(name) && other.requirements != host.requirements
        };
        if hosts.iter().any(|other| other.name == *name) {
            let message = format!("the client lists the host `{name}` twice");
            let hint = "merge the two tables: a host has one resource".to_owned();
            report.error(&table.name.location, message, Some(hint));
        } else if let Some(other) = hosts.iter().find(is_rival) {
            let message = format!(
                "`{name}` and `{}` differ only in the port, which the sender of a request chooses. \
                 Many gateways route without it",
                other.name
            );
            let hint = "give each service a host name of its own".to_owned();
            report.warning(&table.name.location, message, Some(hint));
        }
        hosts.push(host);
    }
    hosts
}

fn host(table: &At<HostTable>, report: &mut Report<'_>) -> Option<GatewayHost> {
    for role in table.roles.items().iter().filter(|role| role.value.trim().is_empty()) {
        let hint = "write the name of a role, or remove the element".to_owned();
        report.error(&role.location, "a role is blank", Some(hint));
    }
    let text = table.name.text()?;
    let Some(name) = HostName::parse(&text.value) else {
        let message = format!("`{}` is not a host name with an optional port", text.value);
        let hint = "write, for example, orders.example or orders.example:8443, without a scheme, a \
                    path or a wildcard";
        report.error(&text.location, message, Some(hint.to_owned()));
        return None;
    };
    let requirements = GatewayRequirements {
        resource: table.resource.string()?,
        scopes: table.scopes.strings(),
        roles: table.roles.strings(),
        swap: table.swap.is_true(),
    };
    Some(GatewayHost { name, requirements })
}

/// Reads `certificate_forwarded_by`. `auth` is `None` if it has an error.
pub(super) fn forwarders(
    key: &Key<List<String>>,
    auth: Option<&ClientAuth>,
    report: &mut Report<'_>,
) -> Vec<IpAddr> {
    refuse_empty(key, report);
    if key.is_set && auth.is_some_and(|auth| !matches!(auth, ClientAuth::Certificate(_))) {
        let message = "`certificate_forwarded_by` needs a client with a certificate";
        let hint = "set `certificate` or `certificate_authority` in `auth`, or remove the key";
        report.error(&key.location, message, Some(hint.to_owned()));
    }
    if key.is_set
        && let Some(ClientAuth::Certificate(KnownCertificate::SignedFor { name, .. })) = auth
    {
        check_forwarded_name(key, name, report);
    }
    let mut addresses = Vec::new();
    for text in key.items() {
        match text.value.parse::<IpAddr>().ok().filter(|address| !address.is_unspecified()) {
            Some(address) => addresses.push(address.to_canonical()),
            None => {
                let message = format!("`{}` is not the IP address of one proxy", text.value);
                let hint = "write, for example, 127.0.0.6, from which Istio's sidecar connects";
                report.error(&text.location, message, Some(hint.to_owned()));
            }
        }
    }
    addresses
}

/// Refuses a name that the node never accepts from `X-Forwarded-Client-Cert`.
fn check_forwarded_name(key: &Key<List<String>>, name: &CertificateName, report: &mut Report<'_>) {
    let message = match name {
        CertificateName::Dns(_) => "`certificate_forwarded_by` cannot be used with `dns_name`",
        CertificateName::Uri(uri) if uri.contains([';', ',', '"']) => {
            "`certificate_forwarded_by` needs a `uri_name` without semicolons, commas and quotation marks"
        }
        CertificateName::Uri(_) => return,
    };
    let hint = "only one plain URI is unambiguous in a proxy's header: set such a `uri_name`, or \
                `certificate`, in `auth`. Or remove the key, and let the gateway connect to `listen.mtls`";
    report.error(&key.location, message, Some(hint.to_owned()));
}

/// Refuses an empty array, which would look like a restriction and be none.
fn refuse_empty<T>(key: &Key<List<T>>, report: &mut Report<'_>) {
    if key.get().is_some_and(Vec::is_empty) {
        let message = format!("`{}` has no valid element", key.name);
        report.error(&key.location, message, Some("add one, or remove the key".to_owned()));
    }
}

/// Reports each host of a client at which a valid token would be refused. `is_complete` is false if
/// `resources` may lack a table that has an error.
pub(super) fn check_hosts(
    tables: &[At<HostTable>],
    client: &Client,
    resources: &[&Resource],
    is_complete: bool,
    report: &mut Report<'_>,
) {
    for table in tables {
        let Some(name) = table.resource.as_str() else { continue };
        if let Some(resource) = resources.iter().find(|resource| names(resource).contains(&name)) {
            check_host(table, client, resource, report);
        } else if is_complete {
            let known: Vec<&str> = resources.iter().flat_map(|resource| names(resource)).collect();
            let message = format!("`{name}` is not a resource of this region");
            report.error(&table.resource.location, message, meant(name, &known));
        }
    }
}

fn names(resource: &Resource) -> Vec<&str> {
    std::iter::once(resource.id.as_str()).chain(resource.audience.as_deref()).collect()
}

fn check_host(
    table: &At<HostTable>,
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
    let known: Vec<&str> = resource.scopes.iter().map(String::as_str).collect();
    for scope in table.scopes.items().iter().filter(|scope| !known.contains(&scope.value.as_str()))
    {
        let message = format!("`{}` is not a scope of `{id}`", scope.value);
        report.error(&scope.location, message, meant(&scope.value, &known));
    }
    let may_exchange =
        client.grants.contains(&Grant::TokenExchange) && client.resources.contains(id);
    if table.swap.is_true() && !may_exchange {
        let message = format!("`swap` needs a client that may exchange tokens for `{id}`");
        let hint =
            format!("add \"token-exchange\" to its `grants`, and \"{id}\" to its `resources`");
        report.error(&table.swap.location, message, Some(hint));
    }
}
