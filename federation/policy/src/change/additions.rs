//! Recognises a change that only adds clients or resources, after which a node keeps its cached tokens.
//!
//! A wrong "yes" would keep tokens in use that the new rules refuse, and a wrong "no" only costs exchanges.
//! So everything must be equal that is not named here as an addition. Two comparisons are needed: that of
//! the files' values covers every key, also a future one, and that of the compiled policies covers what
//! the federation document and the approvals of other regions have made of them.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    client::Client,
    config::ConfigPart,
    gateway::Route,
    region_policy::{RegionPolicy, Resource},
    residency::BorderRule,
    values::ConfigValues,
};

impl RegionPolicy {
    /// Returns whether this policy is `earlier`, or `earlier` with more clients and resources. It then issues
    /// the same token wherever `earlier` has issued one for a named resource, and verifies it alike.
    ///
    /// An existing client may name a new resource in `resources` and in new routes, and an existing resource
    /// may name a new client in `introspect_as` and `clients`. This can change the service that a gateway's question is
    /// about, so a cache must resolve each question to a resource before it looks for a token.
    #[must_use]
    pub fn only_adds_to(&self, earlier: &Self) -> bool {
        // The pattern has no `..`, so that a new field cannot be left out of the comparison.
        let Self {
            region,
            jurisdiction,
            stand_ins,
            stand_in_addresses,
            gateway,
            gateways,
            serving_stand_in,
            failover_after,
            issuer,
            certificate_base,
            region_issuers,
            region_jurisdictions,
            region_number,
            region_numbers,
            providers,
            borders,
            guarded,
            inbound_borders,
            resources,
            clients,
            client_numbers,
            access_token_ttl,
            freshness,
            federation_digest,
            values,
            // These follow from `values` alone. Cedar gets the names of clients and resources only to
            // check the policies, so a new name changes no evaluation.
            rules: _,
            claim_sources: _,
            field_sources: _,
            conditions: _,
            // These describe the files, and change with an addition.
            own_digest: _,
            rules_digest: _,
            digest: _,
        } = self;
        let keeps_resource = |before: &Resource| {
            resources.get(&before.id).is_some_and(|now| is_same_resource(now, before, earlier))
        };
        let keeps_client = |before: &Client| {
            clients.get(&before.id).is_some_and(|now| is_same_client(now, before, earlier))
        };
        let mut added = resources.values().filter(|now| !earlier.resources.contains_key(&now.id));
        *region == earlier.region
            && *jurisdiction == earlier.jurisdiction
            && *guarded == earlier.guarded
            && *stand_ins == earlier.stand_ins
            && *stand_in_addresses == earlier.stand_in_addresses
            && *gateway == earlier.gateway
            && *gateways == earlier.gateways
            && *serving_stand_in == earlier.serving_stand_in
            && *failover_after == earlier.failover_after
            && *issuer == earlier.issuer
            && *certificate_base == earlier.certificate_base
            && *region_issuers == earlier.region_issuers
            && *region_jurisdictions == earlier.region_jurisdictions
            && *region_number == earlier.region_number
            && *region_numbers == earlier.region_numbers
            && *providers == earlier.providers
            && *inbound_borders == earlier.inbound_borders
            && *access_token_ttl == earlier.access_token_ttl
            && *freshness == earlier.freshness
            && *federation_digest == earlier.federation_digest
            && without_lines(borders).eq(without_lines(&earlier.borders))
            && client_numbers.is_superset(&earlier.client_numbers)
            && earlier.resources.values().all(keeps_resource)
            && earlier.clients.values().all(keeps_client)
            && added.all(|resource| has_unused_names(resource, earlier))
            && only_adds_values(values, &earlier.values)
    }
}

/// Returns the rules without their place in the file, which a new table above them changes.
fn without_lines(rules: &BTreeMap<String, BorderRule>) -> impl Iterator<Item = BorderRule> {
    rules.values().map(|rule| BorderRule { line: 0, ..rule.clone() })
}

/// Returns whether two resources differ only in readers that `earlier` does not have as clients.
fn is_same_resource(now: &Resource, before: &Resource, earlier: &RegionPolicy) -> bool {
    let with_known_readers = |resource: &Resource| {
        let mut resource = resource.clone();
        resource.introspect_as.retain(|id| earlier.clients.contains_key(id));
        resource
    };
    now == before || with_known_readers(now) == with_known_readers(before)
}

/// Returns whether two clients have the same borders, and the same access to the resources of `earlier`.
/// [`only_adds_values`] compares their other keys.
fn is_same_client(now: &Client, before: &Client, earlier: &RegionPolicy) -> bool {
    let is_known = |id: &&String| earlier.resources.contains_key(*id);
    let has_known_target = |route: &&Route| {
        let required = &route.requirements;
        required.border.is_some() || earlier.resource(&required.resource).is_some()
    };
    let routes = now.routes.iter().filter(has_known_target);
    now.borders == before.borders
        && now.resources.iter().filter(is_known).eq(before.resources.iter().filter(is_known))
        && (now.routes == before.routes || routes.eq(before.routes.iter().filter(has_known_target)))
}

/// Returns whether no name of a new resource has meant another one, in any notation.
fn has_unused_names(resource: &Resource, earlier: &RegionPolicy) -> bool {
    let mut names = std::iter::once(&resource.id).chain(&resource.audience);
    names.all(|name| earlier.resource(name).is_none())
}

/// Returns whether the values differ only in new clients and resources, in the files of those, and in the
/// keys that [may name them](may_name_additions).
fn only_adds_values(now: &ConfigValues, before: &ConfigValues) -> bool {
    if now == before {
        return true;
    }
    let tables = now.0.keys().filter_map(|key| {
        let (table, name) = split_key(key)?;
        (name == "id" && !before.contains(key)).then_some(table)
    });
    let added: BTreeSet<&str> = tables.collect();
    let is_added = |key: &str| match split_key(key) {
        Some((table, _)) => added.contains(table),
        // An existing table cannot name a new file without a change of its own key.
        None => key.starts_with("content of file ") && !before.contains(key),
    };
    // A node reads machine settings and files of keys by itself, whatever the revision is.
    let is_compared = |(key, _): &(&String, &String)| {
        !may_name_additions(key) && ConfigPart::from_key(key) == ConfigPart::Revision
    };
    let kept = now.0.iter().filter(is_compared).filter(|(key, _)| !is_added(key));
    kept.eq(before.0.iter().filter(is_compared))
}

/// Splits the key of a client or a resource into the part that names the table, and the key in that table.
fn split_key(key: &str) -> Option<(&str, &str)> {
    key.split_once("\"].").filter(|_| key.starts_with("client[") || key.starts_with("resource["))
}

/// Returns whether an addition may change this key of an existing table. Its compiled form is compared
/// instead.
fn may_name_additions(key: &str) -> bool {
    split_key(key).is_some_and(|(table, name)| {
        if table.starts_with("resource[") {
            // All that `clients` does while a node runs is in `resources` of the compiled clients.
            name == "introspect_as" || name == "clients"
        } else {
            name == "resources" || name == "route (order)" || name.starts_with("route[")
        }
    })
}

#[cfg(test)]
#[path = "additions_test.rs"]
mod tests;
