//! `upstream_ids` of a `[[client]]`: the client's ids at the global providers.

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    client::ClientTable,
    diagnostic::{Report, meant},
    key::{At, List, Map, strings},
    region::Tables,
};
use crate::client::{Client, Grant, UpstreamIds};

#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum IdLists {
    Shared(List<String>),
    ByProvider(Map<List<String>>),
}

/// Reads the ids of a client. By default, the client has its own id at every provider.
pub(super) fn compile(table: &At<ClientTable>, id: &str, report: &mut Report<'_>) -> UpstreamIds {
    match table.upstream_ids.get() {
        None => UpstreamIds::Listed(vec![id.to_owned()]),
        Some(IdLists::Shared(ids)) => listed(ids, id, "the federation", report),
        Some(IdLists::ByProvider(lists)) => {
            let lists = lists.iter().map(|(upstream, ids)| {
                (upstream.clone(), listed(ids, id, &format!("`{upstream}`"), report))
            });
            UpstreamIds::ByProvider(lists.collect())
        }
    }
}

/// Reads a list of ids. `issuer` describes the tokens that it is for.
fn listed(ids: &[At<String>], id: &str, issuer: &str, report: &mut Report<'_>) -> UpstreamIds {
    if let Some(any) = ids.iter().find(|t| t.value == "*") {
        let message = format!(
            "`{id}` may exchange every token of {issuer}, including those of other clients"
        );
        let hint = "list the client's ids at the global provider instead".to_owned();
        report.warning(&any.location, message, Some(hint));
        return UpstreamIds::Any;
    }
    UpstreamIds::Listed(strings(ids))
}

/// Reports names that are not in `upstreams`, the names of the region's providers.
pub(super) fn check(table: &At<ClientTable>, upstreams: &[&str], report: &mut Report<'_>) {
    let Some(IdLists::ByProvider(lists)) = table.upstream_ids.get() else { return };
    for (name, ids) in lists {
        if !upstreams.contains(&name.as_str()) {
            let message = format!("`{name}` is not an upstream of this region");
            report.error(&ids.location, message, meant(name, upstreams));
        }
    }
}

/// Warns about ids that are valid for several providers. Each provider assigns ids by itself, so
/// another provider may have given the same id to another client.
pub(super) fn warn_of_ambiguous(tables: &Tables<'_>, report: &mut Report<'_>) {
    let names = tables.upstreams.iter().filter_map(|(table, _)| table.name.text());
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
        report.warning(&table.upstream_ids.location, message, Some(hint));
    }
}
