//! The compiled tables of a region's file, for the checks that compare several of them.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    border::{BorderTable, InboundBorderTable},
    claim::ClaimTable,
    client::ClientTable,
    diagnostic::{Report, Severity},
    key::At,
    provider::CompiledProvider,
    provider_table::ProviderTable,
    resource::ResourceTable,
};
use crate::{
    client::Client,
    naming::meant,
    region_policy::Resource,
    residency::{BorderRule, ClaimAction, ClaimRule, InboundBorder},
};

/// The compiled tables of the file. Each value keeps its table, which locates findings.
pub(super) struct Tables<'d> {
    pub(super) providers: Vec<(&'d At<ProviderTable>, CompiledProvider)>,
    pub(super) rules: Vec<(&'d At<ClaimTable>, ClaimRule)>,
    pub(super) borders: Vec<(&'d At<BorderTable>, BorderRule)>,
    pub(super) inbound_borders: Vec<(&'d At<InboundBorderTable>, InboundBorder)>,
    pub(super) resources: Vec<(&'d At<ResourceTable>, Resource)>,
    pub(super) clients: Vec<(&'d At<ClientTable>, Client)>,
    /// The ids and claims of tables with errors. References to them cause no further finding.
    pub(super) unread: Vec<String>,
    pub(super) index: NameIndex,
}

/// The positions of tables by their names. Searches would take quadratic time in a large region.
#[derive(Default)]
pub(super) struct NameIndex {
    resources: BTreeMap<String, usize>,
    audiences: BTreeMap<String, usize>,
    clients: BTreeMap<String, usize>,
}

impl NameIndex {
    /// Of tables with the same name, which is an error, the first is found.
    pub(super) fn new(tables: &Tables<'_>) -> Self {
        let mut index = Self::default();
        for (position, (_, resource)) in tables.resources.iter().enumerate().rev() {
            index.resources.insert(resource.id.clone(), position);
            index.audiences.extend(resource.audience.clone().map(|name| (name, position)));
        }
        for (position, (_, client)) in tables.clients.iter().enumerate().rev() {
            index.clients.insert(client.id.to_string(), position);
        }
        index
    }
}

impl<'d> Tables<'d> {
    /// Returns the resource with this `id`.
    pub(super) fn resource(&self, id: &str) -> Option<&(&'d At<ResourceTable>, Resource)> {
        self.resources.get(*self.index.resources.get(id)?)
    }

    /// Returns the resource with this `id` or `audience`.
    pub(super) fn resource_named(&self, name: &str) -> Option<&(&'d At<ResourceTable>, Resource)> {
        self.resource(name).or_else(|| self.resources.get(*self.index.audiences.get(name)?))
    }

    pub(super) fn client(&self, id: &str) -> Option<&(&'d At<ClientTable>, Client)> {
        self.clients.get(*self.index.clients.get(id)?)
    }

    /// Reports each text that is not the id of a client.
    pub(super) fn known_clients(&self, texts: &[At<String>], report: &mut Report<'_>) {
        self.known_in(texts, &self.index.clients, "is not a client of this region", report);
    }

    /// Reports each text that is not the id of a resource.
    pub(super) fn known_resources(&self, texts: &[At<String>], report: &mut Report<'_>) {
        self.known_in(texts, &self.index.resources, "is not a resource of this region", report);
    }

    fn known_in(
        &self,
        texts: &[At<String>],
        ids: &BTreeMap<String, usize>,
        problem: &str,
        report: &mut Report<'_>,
    ) {
        if !report.is_full(Severity::Error)
            && texts.iter().any(|text| !ids.contains_key(&text.value))
        {
            let all: Vec<&str> = ids.keys().map(String::as_str).collect();
            known(&self.references(texts), &all, problem, report);
        }
    }

    pub(super) fn takes_identity_assertions(&self) -> bool {
        self.providers.iter().any(|(table, _)| table.identity_assertions.is_true())
    }

    /// Returns names without those of tables with errors.
    pub(super) fn references(&self, names: &[At<String>]) -> Vec<At<String>> {
        let mut names = names.to_vec();
        names.retain(|name| !self.unread.contains(&name.value));
        names
    }

    /// Returns the names of the claims that rules release.
    pub(super) fn targets(&self) -> Vec<&str> {
        let releasing = self.rules.iter().filter(|(_, r)| r.action != ClaimAction::Drop);
        releasing.map(|(_, r)| r.to.as_str()).collect()
    }

    /// Returns the names of the claims that a resource can get, for this region's users and for
    /// users of other regions.
    pub(super) fn claims(&self) -> Vec<&str> {
        let taken = self.inbound_borders.iter().flat_map(|(_, rule)| &rule.claims);
        self.targets().into_iter().chain(taken.map(String::as_str)).collect()
    }
}

/// Reports each text that is not one of the known names.
pub(super) fn known(texts: &[At<String>], all: &[&str], problem: &str, report: &mut Report<'_>) {
    if texts.is_empty() {
        return;
    }
    // Both lists can be long, so neither is searched for each item of the other.
    let mut unknown: BTreeSet<&str> = texts.iter().map(|text| text.value.as_str()).collect();
    for name in all {
        unknown.remove(name);
    }
    for text in texts.iter().filter(|text| unknown.contains(text.value.as_str())) {
        if report.is_full(Severity::Error) {
            return;
        }
        let message = format!("`{}` {problem}", text.value);
        report.error(&text.location, message, meant(&text.value, all));
    }
}
