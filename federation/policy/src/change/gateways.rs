//! Says which gateways need a new file after a change.
//!
//! The region checks the requirements of a route at once. But the gateway chooses the route and the
//! service, by the file that was last exported.

use std::collections::BTreeSet;

use crate::{client::Client, gateway::Route, region_policy::RegionPolicy};

/// Returns a warning for each gateway whose exported file does not fit the policy `new`.
#[must_use]
pub fn outdated_gateways(old: &RegionPolicy, new: &RegionPolicy) -> Vec<String> {
    let is_outdated = |client: &&Client| {
        let Some(before) = old.clients.get(&client.id) else { return false };
        let was_exported = before.routes.iter().any(|route| route.service.is_some());
        was_exported && (exported(before) != exported(client) || before.origins != client.origins)
    };
    let warnings = new.clients.values().filter(is_outdated).map(|Client { id, .. }| {
        format!(
            "the routes or origins of `{id}` change, and its gateway follows only with a new file. Until \
             then, the path of a new route has the requirements of its earlier route, and a route that is \
             removed or has another border refuses its requests. After `apply`, run `exequatur config \
             export nginx` or `envoy`, and reload the gateway"
        )
    });
    warnings.collect()
}

/// Returns what the gateway's file has of each route.
fn exported(client: &Client) -> BTreeSet<(String, &Option<String>, &Option<String>)> {
    let routes = client.routes.iter();
    routes.map(|route| (Route::name(route), &route.service, &route.oauth2_proxy_cookie)).collect()
}
