//! The compiled tables of a region's file, for the checks that compare several of them.

use super::{
    claim::ClaimTable,
    client::ClientTable,
    diagnostic::Report,
    key::At,
    resource::ResourceTable,
    transfer::{ImportTable, TransferTable},
    upstream::CompiledUpstream,
    upstream_table::UpstreamTable,
};
use crate::{
    client::Client,
    naming::meant,
    region_policy::Resource,
    residency::{ClaimAction, ClaimRule, ImportRule, TransferRule},
};

/// The compiled tables of the file. Each value keeps its table, which locates findings.
pub(super) struct Tables<'d> {
    pub(super) upstreams: Vec<(&'d At<UpstreamTable>, CompiledUpstream)>,
    pub(super) rules: Vec<(&'d At<ClaimTable>, ClaimRule)>,
    pub(super) transfers: Vec<(&'d At<TransferTable>, TransferRule)>,
    pub(super) imports: Vec<(&'d At<ImportTable>, ImportRule)>,
    pub(super) resources: Vec<(&'d At<ResourceTable>, Resource)>,
    pub(super) clients: Vec<(&'d At<ClientTable>, Client)>,
    /// The ids and claims of tables with errors. References to them cause no further finding.
    pub(super) unread: Vec<String>,
}

impl Tables<'_> {
    pub(super) fn takes_identity_assertions(&self) -> bool {
        self.upstreams.iter().any(|(table, _)| table.identity_assertions.is_true())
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
        let taken = self.imports.iter().flat_map(|(_, rule)| &rule.claims);
        self.targets().into_iter().chain(taken.map(String::as_str)).collect()
    }
}

/// Reports each text that is not one of the known names.
pub(super) fn known(texts: &[At<String>], all: &[&str], problem: &str, report: &mut Report<'_>) {
    for text in texts.iter().filter(|t| !all.contains(&t.value.as_str())) {
        let message = format!("`{}` {problem}", text.value);
        report.error(&text.location, message, meant(&text.value, all));
    }
}
