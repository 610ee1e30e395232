//! `upstream_ids` of a `[[client]]`: the client's ids at the global providers.

use std::collections::BTreeMap;

use toml::de::DeValue;

use super::{
    diagnostic::{Report, meant},
    region::Tables,
    table::{At, Table, pairs_of, texts_of},
};
use crate::client::{Client, Grant, UpstreamIds};

/// Reads the ids of a client. By default, the client has its own id at every provider.
pub(super) fn compile(table: &Table<'_>, id: &str, report: &mut Report<'_>) -> UpstreamIds {
    let Some(raw) = table.raw("upstream_ids") else {
        return UpstreamIds::Listed(vec![id.to_owned()]);
    };
    if raw.value.as_table().is_none() {
        return listed(&raw, id, "the federation", report);
    }
    let mut by_provider = BTreeMap::new();
    for (upstream, raw) in pairs_of(&raw) {
        let ids = listed(&raw, id, &format!("`{upstream}`"), report);
        by_provider.insert(upstream, ids);
    }
    UpstreamIds::ByProvider(by_provider)
}

/// Reads a list of ids. `issuer` describes the tokens that it is for.
fn listed(raw: &At<&DeValue<'_>>, id: &str, issuer: &str, report: &mut Report<'_>) -> UpstreamIds {
    let ids = texts_of(raw);
    if let Some(any) = ids.iter().find(|t| t.value == "*") {
        let message = format!(
            "`{id}` may exchange every token of {issuer}, including those of other clients"
        );
        let hint = "list the client's ids at the global provider instead".to_owned();
        report.warning(&any.location, message, Some(hint));
        return UpstreamIds::Any;
    }
    UpstreamIds::Listed(ids.into_iter().map(|t| t.value).collect())
}

/// Reports names that are not in `upstreams`, the names of the region's providers.
pub(super) fn check(table: &Table<'_>, upstreams: &[&str], report: &mut Report<'_>) {
    for (name, ids) in table.pairs("upstream_ids") {
        if !upstreams.contains(&name.as_str()) {
            let message = format!("`{name}` is not an upstream of this region");
            report.error(&ids.location, message, meant(&name, upstreams));
        }
    }
}

/// Warns about ids that are valid for several providers. Each provider assigns ids by itself, so
/// another provider may have given the same id to another client.
pub(super) fn warn_of_ambiguous(tables: &Tables<'_>, report: &mut Report<'_>) {
    let names = tables.upstreams.iter().filter_map(|(table, _)| table.text("name"));
    let names: Vec<String> = names.map(|name| name.value).collect();
    let [first, _, ..] = names.as_slice() else { return };
    // A client without targets of its own exchanges only tokens of this region.
    let has_target = |client: &Client| !client.resources.is_empty() || !client.transfers.is_empty();
    let exchanging =
        |client: &Client| client.grants.contains(&Grant::TokenExchange) && has_target(client);
    for (table, client) in tables.clients.iter().filter(|(_, client)| exchanging(client)) {
        let UpstreamIds::Listed(ids) = &client.upstream_ids else { continue };
        let message = format!(
            "`{}` may exchange tokens of every provider, if they name a client with one of its ids",
            client.id
        );
        let ids: Vec<String> = ids.iter().map(|id| format!("\"{id}\"")).collect();
        let ids = ids.join(", ");
        let hint = format!("list the ids by provider: upstream_ids = {{ {first} = [{ids}] }}");
        report.warning(&table.location_of("upstream_ids"), message, Some(hint));
    }
}
