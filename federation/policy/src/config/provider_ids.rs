//! `provider_ids` of a `[[client]]`: the client's ids at the global providers.

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    key::{At, Key, List, Map, strings},
};
use crate::{client::ProviderIds, naming::meant};

#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum IdLists {
    Shared(List<String>),
    ByProvider(Map<List<String>>),
}

/// Reads the ids of a client. By default, the client has its own id at every provider.
pub(super) fn compile(key: &Key<IdLists>, id: &str, report: &mut Report<'_>) -> ProviderIds {
    match key.get() {
        None => ProviderIds::Listed(vec![id.to_owned()]),
        Some(IdLists::Shared(ids)) => listed(ids, id, "the federation", report),
        Some(IdLists::ByProvider(lists)) => {
            let lists = lists.iter().map(|(provider, ids)| {
                (provider.clone(), listed(ids, id, &format!("`{provider}`"), report))
            });
            ProviderIds::ByProvider(lists.collect())
        }
    }
}

/// Reads a list of ids. `issuer` describes the tokens that it is for.
fn listed(ids: &[At<String>], id: &str, issuer: &str, report: &mut Report<'_>) -> ProviderIds {
    if let Some(any) = ids.iter().find(|t| t.value == "*") {
        let message = format!(
            "`{id}` may exchange every token of {issuer}, including those of other clients"
        );
        let hint = "list the client's ids at the global provider instead".to_owned();
        report.warning(&any.location, message, Some(hint));
        return ProviderIds::Any;
    }
    ProviderIds::Listed(strings(ids))
}

/// Reports names that are not in `providers`, the names of the region's providers.
pub(super) fn check(key: &Key<IdLists>, providers: &[&str], report: &mut Report<'_>) {
    let Some(IdLists::ByProvider(lists)) = key.get() else { return };
    for (name, ids) in lists {
        if !providers.contains(&name.as_str()) {
            let message = format!("`{name}` is not a provider of this region");
            report.error(&ids.location, message, meant(name, providers));
        }
    }
}
