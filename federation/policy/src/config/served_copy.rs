//! Compiles the copy of another region's files, as far as this region has approved to serve it.
//!
//! Other people write the copy. So it selects no file and no credential of this region, has no effect
//! on other regions' providers, and cannot make this region's own configuration fail.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::{region::RegionId, time::Ttl};
use exequatur_verify::jose::Algorithm;

use super::{
    compile::compile_with,
    compiled::CompiledConfig,
    copy::StandInCopy,
    diagnostic::{Severity, SourceFile},
    settings::ProviderFetch,
    stand_in::StandInRule,
};
use crate::{
    client::{Client, ClientAuth},
    region_policy::{RegionPolicy, Resource},
    terms::StandInTerms,
    trust::Provider,
};

/// The copy of another region's files, as this region serves it.
#[derive(Clone, Debug)]
pub struct ServedCopy {
    /// The policy, [as this region applies it](RegionPolicy::served_by). Each resource names its
    /// algorithm, so that none depends on this region's own default.
    pub policy: RegionPolicy,
    /// The home region's `keys.access_token.algorithm`.
    pub default_algorithm: Algorithm,
    /// The home region's `keys.certificates`.
    pub certificates: bool,
    /// The providers by issuer, with this region's files and credentials.
    pub providers: BTreeMap<String, ProviderFetch>,
    /// The texts of the files that `ca_file` of these providers names.
    pub files: BTreeMap<String, String>,
    /// What is left out and why, each with the next step.
    pub faults: Vec<String>,
    /// The approved providers that are left out because `[[stand_in]]` lacks a file or credentials for
    /// them. Their users are served after the repair, so their logouts must not get a final answer.
    pub keyless_providers: Vec<Provider>,
}

impl CompiledConfig {
    /// Compiles the copy of a region that this one stands in for, without the parts that go beyond
    /// the approved `terms`.
    ///
    /// # Errors
    /// This region has no `[[stand_in]]` for it, or the copy has an error.
    pub fn serve_copy(
        &self,
        home: &RegionId,
        copy: &StandInCopy,
        terms: &StandInTerms,
    ) -> Result<ServedCopy, String> {
        let known =
            self.policy.region_jurisdictions.get(home).zip(self.policy.region_issuers.get(home));
        let (rule, (jurisdiction, issuer)) =
            self.homes.get(home).zip(known).ok_or("this region has no `[[stand_in]]` for it")?;
        let content = copy.region_file(home, jurisdiction.as_str(), issuer);
        let source = SourceFile { name: home.to_string(), text: content.region };
        // Only the copy's own files can be read, so the home region cannot name a file of this
        // machine.
        let read = |name: &str| {
            let text = content.files.get(name).ok_or("the copy lacks it")?;
            Ok(text.clone().into_bytes())
        };
        let theirs =
            compile_with(&source, Some(&self.federation), &read, true).map_err(|findings| {
                let first =
                    findings.into_iter().find(|finding| finding.severity == Severity::Error);
                // The message can quote the other region's text, so it is escaped.
                let message = first.map(|finding| finding.message).unwrap_or_default();
                format!("this release cannot compile the copy: {}", message.escape_debug())
            })?;
        let mut served = ServedCopy {
            policy: theirs.policy.served_by(&self.policy),
            default_algorithm: theirs.settings.keys.algorithm,
            certificates: theirs.settings.keys.certificates,
            providers: theirs.settings.providers,
            files: content.files,
            faults: Vec::new(),
            keyless_providers: Vec::new(),
        };
        served.policy.failover_after = terms.failover_after.map(Ttl::from_seconds);
        if let Some(stand_in) = &mut served.policy.serving_stand_in {
            stand_in.until = terms.end();
        }
        served.restrict_providers(rule, terms);
        served.restrict_clients(terms);
        served.restrict_resources(terms);
        Ok(served)
    }
}

impl ServedCopy {
    /// Returns the algorithms of the served resources. The region needs a failover key for each.
    #[must_use]
    pub fn algorithms(&self) -> BTreeSet<Algorithm> {
        self.policy.resources.values().filter_map(|resource| resource.algorithm).collect()
    }

    fn unapproved(&self) -> String {
        format!("it needs `exequatur approve {}`", self.policy.region)
    }

    fn restrict_providers(&mut self, rule: &StandInRule, terms: &StandInTerms) {
        let unapproved = self.unapproved();
        let issuers = self.providers.keys().cloned().collect();
        self.providers.retain(|issuer, fetch| {
            let is_approved = terms.providers.contains(issuer)
                && StandInTerms::provider_hosts(fetch).all(|host| terms.hosts.contains(&host));
            let fault = if is_approved {
                rule.localise(issuer, &issuers, fetch).err()
            } else {
                Some(unapproved.clone())
            };
            if is_approved && fault.is_some() {
                self.keyless_providers.extend(self.policy.providers.get(issuer).cloned());
            }
            let fault = fault.map(|why| format!("the provider {issuer:?} is not served: {why}"));
            self.faults.extend(fault.clone());
            fault.is_none()
        });
        self.policy.providers.retain(|issuer, _| self.providers.contains_key(issuer));
    }

    fn restrict_clients(&mut self, terms: &StandInTerms) {
        let is_approved = |client: &&Client| {
            let may_call =
                self.policy.published_keys(&client.id).is_none_or(|url| terms.may_call(url));
            may_call
                && (terms.certificate_clients || !matches!(client.auth, ClientAuth::Certificate(_)))
        };
        let left_out = self.policy.clients.values().filter(|client| !is_approved(client));
        for id in left_out.map(|client| client.id.clone()).collect::<Vec<_>>() {
            self.faults.push(format!("the client `{id}` is not served: {}", self.unapproved()));
            self.policy.clients.remove(&id);
        }
    }

    fn restrict_resources(&mut self, terms: &StandInTerms) {
        for resource in self.policy.resources.values_mut() {
            resource.algorithm.get_or_insert(self.default_algorithm);
        }
        let is_approved = |resource: &&Resource| {
            let may_sign = (resource.algorithm)
                .is_some_and(|algorithm| terms.algorithms.contains(algorithm.as_str()));
            // With pseudonyms in their place, the service would open second accounts.
            let may_name = resource.provider_subjects.is_none()
                || terms.provider_subjects.contains(&resource.id);
            let classes = StandInTerms::resource_classes(&self.policy, resource);
            may_sign && may_name && classes.is_subset(&terms.classes)
        };
        let left_out = self.policy.resources.values().filter(|resource| !is_approved(resource));
        for id in left_out.map(|resource| resource.id.clone()).collect::<Vec<_>>() {
            self.faults.push(format!("the resource {id:?} is not served: {}", self.unapproved()));
            self.policy.resources.remove(&id);
        }
    }
}
