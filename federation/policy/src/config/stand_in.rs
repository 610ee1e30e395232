//! `[[stand_in]]`: this region's consent to serve the users of another region while that one is out of
//! service, and how it serves the copy of that region's files.
//!
//! Other people write the copy. So it selects no file and no credential of this region, has no effect
//! on other regions' providers, and cannot make this region's own configuration fail.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::region::RegionId;
use exequatur_verify::jose::Algorithm;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    CompiledConfig, Severity, SourceFile, StandInCopy, cluster, compile_with,
    diagnostic::Report,
    federation::Federation,
    key::{At, Key, List, Map, Required},
    region::RegionFile,
    resource::RsaAlgorithm,
    scalar::{BearerTokenFile, KeySetFile, SecretFile},
    schema::Mark,
    settings::{KeyLocation, UpstreamFetch, UpstreamIntrospection},
};
use crate::{
    agreement::StandInTerms,
    client::{Client, ClientAuth, ClientId},
    region_policy::{RegionPolicy, Resource},
};

#[derive(Deserialize, JsonSchema)]
pub(super) struct StandInTable {
    /// The other region. `exequatur approve` writes this table, and removing it withdraws the
    /// approval.
    #[schemars(transform = Mark::Id)]
    pub(super) region: Required<String>,
    /// The RSA algorithms that services of that region need. This region has keys for them. None by
    /// default.
    pub(super) algorithms: Key<List<RsaAlgorithm>>,
    /// For providers that have `jwks_file` in that region: table from their issuer to this region's
    /// file with the keys.
    pub(super) jwks_files: Key<Map<KeySetFile>>,
    /// For providers that have `bearer_token_file` there: table from their `jwks_uri`, or else their
    /// issuer, to the file with this region's own token for that server.
    pub(super) bearer_token_files: Key<Map<BearerTokenFile>>,
    /// This region's own credentials at the provider that has `introspection` there.
    pub(super) introspection: Key<CredentialsTable>,
    /// Resources of that region that this one, or another one that it stands in for, has too. That
    /// region then decides who gets tokens for them that this region's key signs. By default such a
    /// resource is not served.
    pub(super) shared_resources: Key<List<String>>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct CredentialsTable {
    /// The only URL that gets the secret. The other region must name the same.
    pub(super) endpoint: Required<String>,
    /// This region's client id at the provider.
    pub(super) client_id: Required<String>,
    /// File with the client's secret, for its owner alone.
    pub(super) secret_file: Required<SecretFile>,
}

/// A compiled `[[stand_in]]` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandInRule {
    /// The RSA algorithms that this region has keys for.
    pub algorithms: BTreeSet<Algorithm>,
    jwks_files: BTreeMap<String, String>,
    bearer_token_files: BTreeMap<String, String>,
    introspection: Option<UpstreamIntrospection>,
    shared_resources: Vec<String>,
}

/// The copy of another region's files, as this region serves it.
#[derive(Clone, Debug)]
pub struct ServedCopy {
    /// The policy, [as this region applies it](RegionPolicy::served_by).
    pub policy: RegionPolicy,
    /// The providers by issuer, with this region's files and credentials.
    pub upstreams: BTreeMap<String, UpstreamFetch>,
    /// The texts of the files that `ca_file` of these providers names.
    pub files: BTreeMap<String, String>,
    /// What is left out and why, each with the next step.
    pub faults: Vec<String>,
}

/// Reads all `[[stand_in]]` tables.
pub(super) fn compile(
    root: &At<RegionFile>,
    here: &RegionId,
    federation: &Federation,
    report: &mut Report<'_>,
) -> BTreeMap<RegionId, StandInRule> {
    let mut homes = BTreeMap::new();
    for table in root.stand_in.items() {
        let Some(home) = table.region.text().and_then(|it| federation.region(&it, report)) else {
            continue;
        };
        let introspection = table.introspection.get().and_then(|own| {
            let (endpoint, client_id) = (own.endpoint.string()?, own.client_id.string()?);
            let secret_file = own.secret_file.string()?;
            Some(UpstreamIntrospection { endpoint, client_id, secret_file, post: false })
        });
        let (keys, tokens) = (table.jwks_files.entries(), table.bearer_token_files.entries());
        let rule = StandInRule {
            algorithms: table.algorithms.values().into_iter().map(Algorithm::from).collect(),
            jwks_files: keys.map(|(issuer, file)| (issuer.clone(), file.text().value)).collect(),
            bearer_token_files: tokens
                .map(|(url, file)| (url.clone(), file.text().value))
                .collect(),
            introspection,
            shared_resources: table.shared_resources.strings(),
        };
        let location = &table.region.location;
        if home == *here {
            report.error(location, "a region cannot stand in for itself", None);
        } else if homes.insert(home.clone(), rule).is_some() {
            report.error(location, format!("`{home}` is listed twice"), None);
        }
    }
    if let Some(table) = root.stand_in.items().first().filter(|_| !cluster::has_peers(root)) {
        let message =
            "`[[stand_in]]` needs `listen.peer`: the regions decide when a stand-in takes over";
        report.warning(&table.location, message, None);
    }
    homes
}

/// Warns of clients with secrets in a region that has stand-ins.
pub(super) fn warn_of_secrets(
    root: &At<RegionFile>,
    policy: &RegionPolicy,
    report: &mut Report<'_>,
) {
    if policy.stand_ins.is_empty() {
        return;
    }
    for table in root.client.items() {
        let client = table.id.text().and_then(|id| policy.clients.get(&ClientId::new(&id.value)));
        if let Some(Client { id, auth: ClientAuth::Secret { .. }, .. }) = client {
            let message =
                format!("`{id}` sends its secret to a stand-in, which can then use it here");
            let hint = "use `private_key_jwt`: an assertion is valid at one issuer only".to_owned();
            report.warning(&table.id.location, message, Some(hint));
        }
    }
}

impl CompiledConfig {
    /// Compiles the copy of a region that this one stands in for, without the parts that go beyond
    /// the approved `terms`. `earlier` has the copies that this region serves already.
    ///
    /// # Errors
    /// This region has no `[[stand_in]]` for it, or the copy has an error.
    pub fn serve_copy(
        &self,
        home: &RegionId,
        copy: &StandInCopy,
        terms: &StandInTerms,
        earlier: &[&RegionPolicy],
    ) -> Result<ServedCopy, String> {
        let known =
            self.policy.region_jurisdictions.get(home).zip(self.policy.region_issuers.get(home));
        let (rule, (jurisdiction, issuer)) =
            self.homes.get(home).zip(known).ok_or("this region has no `[[stand_in]]` for it")?;
        let content = copy.region_file(home, jurisdiction.as_str(), issuer);
        let source = SourceFile { name: home.to_string(), text: content.region };
        let read = |name: &str| {
            let text = content.files.get(name).ok_or("the copy lacks it")?;
            Ok(text.clone().into_bytes())
        };
        let theirs =
            compile_with(&source, Some(&self.federation), &read, true).map_err(|findings| {
                let first =
                    findings.into_iter().find(|finding| finding.severity == Severity::Error);
                let message = first.map(|finding| finding.message).unwrap_or_default();
                format!("this release cannot compile the copy: {}", message.escape_debug())
            })?;
        let mut served = ServedCopy {
            policy: theirs.policy.served_by(&self.policy),
            upstreams: theirs.settings.upstreams,
            files: content.files,
            faults: Vec::new(),
        };
        let others: Vec<_> = earlier.iter().copied().chain([&self.policy]).collect();
        served.restrict_providers(rule, terms);
        served.restrict_clients(terms);
        served.restrict_resources(rule, terms, &others, self.settings.keys.algorithm);
        Ok(served)
    }
}

impl ServedCopy {
    fn unapproved(&self) -> String {
        format!("it needs `exequatur approve {}`", self.policy.region)
    }

    fn restrict_providers(&mut self, rule: &StandInRule, terms: &StandInTerms) {
        let unapproved = self.unapproved();
        self.upstreams.retain(|issuer, fetch| {
            let is_approved = terms.providers.contains(issuer)
                && StandInTerms::provider_hosts(fetch).all(|host| terms.hosts.contains(&host));
            let fault = if is_approved {
                rule.localise(issuer, fetch).err()
            } else {
                Some(unapproved.clone())
            };
            let fault = fault.map(|why| format!("the provider {issuer:?} is not served: {why}"));
            self.faults.extend(fault.clone());
            fault.is_none()
        });
        self.policy.upstreams.retain(|issuer, _| self.upstreams.contains_key(issuer));
    }

    fn restrict_clients(&mut self, terms: &StandInTerms) {
        let is_approved = |client: &&Client| {
            let may_call =
                self.policy.published_keys(&client.id).is_none_or(|it| terms.may_call(it));
            may_call
                && (terms.certificate_clients || !matches!(client.auth, ClientAuth::Certificate(_)))
        };
        let left_out = self.policy.clients.values().filter(|client| !is_approved(client));
        for id in left_out.map(|client| client.id.clone()).collect::<Vec<_>>() {
            self.faults.push(format!("the client `{id}` is not served: {}", self.unapproved()));
            self.policy.clients.remove(&id);
        }
    }

    /// The same key signs the tokens for the resources of all `others`.
    fn restrict_resources(
        &mut self,
        rule: &StandInRule,
        terms: &StandInTerms,
        others: &[&RegionPolicy],
        own: Algorithm,
    ) {
        let fault = |resource: &Resource| {
            let Resource { id, algorithm, .. } = resource;
            let other = others.iter().find(|other| other.resource(id).is_some());
            if let Some(other) = other.filter(|_| !rule.shared_resources.contains(id)) {
                return Some(format!(
                    "`{}` has it too. If `{}` may decide who gets tokens for it here, add it to \
                     `shared_resources` of the `[[stand_in]]`",
                    other.region, self.policy.region
                ));
            }
            let may_sign = |it: Algorithm| {
                terms.algorithms.contains(it.as_str())
                    && (it == own || rule.algorithms.contains(&it))
            };
            let classes = StandInTerms::resource_classes(&self.policy, resource);
            let is_approved = classes.is_subset(&terms.classes) && algorithm.is_none_or(may_sign);
            (!is_approved).then(|| self.unapproved())
        };
        let left_out =
            self.policy.resources.values().filter_map(|it| Some((it.id.clone(), fault(it)?)));
        for (id, why) in left_out.collect::<Vec<_>>() {
            self.faults.push(format!("the resource {id:?} is not served: {why}"));
            self.policy.resources.remove(&id);
        }
        for resource in self.policy.resources.values_mut() {
            resource.algorithm = resource.algorithm.filter(|algorithm| *algorithm != own);
        }
    }
}

impl StandInRule {
    /// Gives a provider of the copy this region's files and credentials.
    fn localise(&self, issuer: &str, fetch: &mut UpstreamFetch) -> Result<(), String> {
        let lacks = |line: String| format!("write `{line}` in the `[[stand_in]]`");
        if let KeyLocation::File(path) = &mut fetch.keys {
            let own = self.jwks_files.get(issuer).cloned();
            *path = own.ok_or_else(|| lacks(format!("jwks_files.{issuer:?} = \"PATH\"")))?;
        }
        if let Some(url) = fetch.bearer_token_file.take().and(fetch.keys.url()) {
            let own = self.bearer_token_files.get(url).cloned();
            let own = own.ok_or_else(|| lacks(format!("bearer_token_files.{url:?} = \"PATH\"")))?;
            fetch.bearer_token_file = Some(own);
        }
        if let Some(UpstreamIntrospection { endpoint, post, .. }) = fetch.introspection.take() {
            let own = self.introspection.clone().filter(|own| own.endpoint == endpoint);
            let own = own.ok_or_else(|| {
                lacks(format!(
                    "introspection = {{ endpoint = {endpoint:?}, client_id = \"…\", secret_file = \"…\" }}"
                ))
            })?;
            fetch.introspection = Some(UpstreamIntrospection { post, ..own });
        }
        Ok(())
    }
}
