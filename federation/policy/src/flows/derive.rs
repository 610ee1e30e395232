//! Derives all flows of a region from its compiled files.
//!
//! A new way out of a region needs an [`Exit`] here. Whatever this function leaves out, no register shows and
//! no guarantee stops.

use std::collections::BTreeMap;

use exequatur_core::{
    region::{Jurisdiction, RegionId},
    time::UnixTime,
};
use serde_json::json;

use super::{
    flow::{Basis, Data, Exit, Flow, FlowPath, Place, Receiver},
    source::{Derivation, Source},
};
use crate::{
    claims::Pointer,
    config::{ArchiveContent, ArchiveTarget, CompiledConfig, StreamTarget},
    content::Fingerprint,
    provider_subjects::PROVIDER_SUBJECT_CLAIM,
    region_policy::{Resource, TokenForm},
    residency::{BorderRule, Destination, LegalBasis},
    subject::SubjectForm,
    trust::{Provider, ScopeRule, ServicesHome},
};

/// An entry of the files that lets data out, with what only the files say about it.
#[derive(Clone, Debug)]
pub(crate) struct DeclaredExit {
    pub(crate) exit: Exit,
    pub(crate) place: Place,
    /// The jurisdiction that the entry gives its receiver.
    pub(crate) jurisdiction: Option<Jurisdiction>,
    /// The address that the entry names.
    pub(crate) address: Option<String>,
    /// The legal basis of a stand-in.
    pub(crate) basis: Option<Basis>,
}

/// What one receiver gets by one path.
struct Delivery {
    path: FlowPath,
    receiver: Receiver,
    data: Vec<Data>,
    basis: Option<Basis>,
}

/// The fields of the protocol that a token has, and that follow from claims of the global token.
#[derive(Clone, Copy)]
struct Fields {
    scope: bool,
    acr: bool,
    auth_time: bool,
}

/// Returns everything that can leave the region through these exits, in their order.
pub(crate) fn derive(compiled: &CompiledConfig, exits: &[DeclaredExit]) -> Vec<Flow> {
    let region = Region::new(compiled);
    let mut flows = Vec::new();
    for declared in exits {
        for Delivery { path, receiver, data, basis } in region.deliveries(declared) {
            let direct = data.into_iter().map(|data| Flow {
                data,
                path,
                receiver: receiver.clone(),
                exit: declared.exit.clone(),
                place: declared.place.clone(),
                basis: basis.clone(),
            });
            let direct: Vec<Flow> = direct.collect();
            let onward = region.at_stand_ins(&direct);
            flows.extend(direct.into_iter().chain(onward));
        }
    }
    flows
}

/// Returns the value of [`RegionPolicy::field_sources`](crate::region_policy::RegionPolicy::field_sources).
pub(crate) fn field_sources(compiled: &CompiledConfig) -> BTreeMap<String, Fingerprint> {
    let region = Region::new(compiled);
    let digest = |provider: &Provider| {
        let mut sources = Fields { scope: true, acr: true, auth_time: true }.sources(provider);
        sources.extend(names(provider, true));
        let tested = region.tested.iter().filter(|one| one.provider == provider.declared_issuer);
        let parts = sources.iter().chain(tested).map(|source| {
            (&source.name, source.claim.as_ref().map(Pointer::as_str), source.definition)
        });
        Fingerprint::of_json(&Vec::from_iter(parts))
    };
    region.providers.iter().map(|provider| (provider.name.clone(), digest(provider))).collect()
}

pub(super) struct Region<'c> {
    compiled: &'c CompiledConfig,
    /// One entry for each `[[provider]]`. Its tenants and aliases read tokens alike.
    providers: Vec<&'c Provider>,
    /// What conditions write into every token.
    tested: Vec<Source>,
}

impl<'c> Region<'c> {
    pub(super) fn new(compiled: &'c CompiledConfig) -> Self {
        let providers = compiled.policy.providers.values();
        let providers: BTreeMap<&str, &Provider> =
            providers.map(|provider| (provider.name.as_str(), provider)).collect();
        let providers: Vec<&Provider> = providers.into_values().collect();
        Self { compiled, tested: tested(compiled, &providers), providers }
    }

    fn deliveries(&self, declared: &DeclaredExit) -> Vec<Delivery> {
        let CompiledConfig { policy, federation, .. } = self.compiled;
        let to_region = |path, region: &RegionId, data| {
            let receiver = self.receiver(region, declared);
            Delivery { path, receiver, data, basis: declared.basis.clone() }
        };
        let delivery = match &declared.exit {
            Exit::Border(id) => policy.borders.get(id).map(|rule| self.border(rule, declared)),
            Exit::Introspection { resource, region } => (policy.resources.get(resource))
                .map(|resource| to_region(FlowPath::Introspection, region, self.token(resource))),
            Exit::StandIn(region) => {
                let data = vec![Data::GlobalToken, Data::ProviderNotice, Data::Secrets];
                Some(to_region(FlowPath::StandIn, region, data))
            }
            Exit::Forwarder(region) => {
                Some(to_region(FlowPath::Gateway, region, vec![Data::GlobalToken]))
            }
            Exit::Logouts { region, .. } => {
                Some(to_region(FlowPath::ForwardedLogout, region, vec![Data::ProviderNotice]))
            }
            Exit::Archive(name) => self.archive(name),
            Exit::Stream(name) => self.stream(name),
            Exit::Membership => {
                let others = federation.regions.keys().filter(|other| **other != policy.region);
                let ledger = others
                    .clone()
                    .map(|other| to_region(FlowPath::Ledger, other, vec![Data::Digests]));
                let searched = others
                    .filter(|other| !federation.is_tiebreaker(other))
                    .map(|other| to_region(FlowPath::SubjectRequest, other, vec![Data::Pseudonym]));
                return ledger.chain(searched).collect();
            }
        };
        Vec::from_iter(delivery)
    }

    /// Returns a region as a receiver. The jurisdiction in the document counts, so that an entry which names
    /// another one cannot pass for harmless. That of the entry counts for a region that the document lacks,
    /// because the entry has an effect only while the region has that one.
    fn receiver(&self, region: &RegionId, declared: &DeclaredExit) -> Receiver {
        Receiver {
            name: region.to_string(),
            via: None,
            address: declared.address.clone(),
            jurisdiction: self.jurisdiction(region).or_else(|| declared.jurisdiction.clone()),
        }
    }

    fn jurisdiction(&self, region: &RegionId) -> Option<Jurisdiction> {
        Some(self.compiled.federation.regions.get(region)?.profile.jurisdiction.clone())
    }

    /// Returns the flows that reach the stand-ins of the receivers of `direct`.
    fn at_stand_ins(&self, direct: &[Flow]) -> Vec<Flow> {
        let CompiledConfig { policy, federation, .. } = self.compiled;
        let mut flows = Vec::new();
        for (host, entry) in &federation.regions {
            for stand_in in entry.roles.stand_ins.iter().filter(|name| **name != policy.region) {
                let onward =
                    |flow: &Flow| flow.at_stand_in(host, stand_in, self.jurisdiction(stand_in));
                flows.extend(direct.iter().filter_map(onward));
            }
        }
        flows
    }

    fn border(&self, rule: &BorderRule, declared: &DeclaredExit) -> Delivery {
        let (path, receiver) = match &rule.to {
            Destination::Region(region) => (FlowPath::BorderGrant, self.receiver(region, declared)),
            Destination::Server(issuer) => {
                let jurisdiction = declared.jurisdiction.clone();
                let name = issuer.clone();
                (
                    FlowPath::IdentityAssertion,
                    Receiver { name, via: None, address: None, jurisdiction },
                )
            }
        };
        let basis = Basis {
            legal: rule.legal_basis.clone(),
            owner: Some(rule.owner.clone()),
            expires: Some(rule.limits.expires),
        };
        Delivery { path, receiver, data: self.grant(rule), basis: Some(basis) }
    }

    /// Returns what a grant or an assertion for a border contains.
    pub(super) fn grant(&self, rule: &BorderRule) -> Vec<Data> {
        let fields = Fields {
            scope: !rule.scopes.is_empty(),
            acr: rule.limits.acr.is_some(),
            auth_time: true,
        };
        // Only people cross a border.
        let users = &self.compiled.description.profile.users;
        let providers =
            self.providers.iter().filter(|one| users.contains_key(&one.declared_issuer));
        let sources =
            self.released(&rule.claims).chain(providers.flat_map(|one| fields.sources(one)));
        self.with_pseudonym(sources)
    }

    /// Returns what the holder of a token for a resource can read.
    fn token(&self, resource: &Resource) -> Vec<Data> {
        let claims = if resource.form == TokenForm::Jwt { resource.claims.as_slice() } else { &[] };
        self.with_pseudonym(self.released(claims).chain(self.fields(resource)))
    }

    /// Returns the sources of the protocol's fields in a token for a resource.
    pub(super) fn fields(&self, resource: &Resource) -> Vec<Source> {
        let fields = Fields {
            scope: !resource.scopes.is_empty(),
            acr: resource.acr.is_some(),
            auth_time: resource.auth_age_max.is_some(),
        };
        let of_provider = |provider: &&Provider| {
            let mut sources = fields.sources(provider);
            sources.extend(names(provider, resource.azp));
            if resource.details.iter().next().is_some() {
                let claims = fixed("/authorization_details");
                sources.extend(kept("authorization_details", provider, &claims));
            }
            sources
        };
        self.providers.iter().flat_map(of_provider).collect()
    }

    /// Returns the sources of the provider's id of a user in a token for a resource, until their last day.
    pub(super) fn provider_ids(&self, resource: &Resource) -> Vec<Source> {
        let ids = resource.provider_subjects.as_ref();
        let Some(provider) = ids.and_then(|ids| self.compiled.policy.providers.get(&ids.issuer))
        else {
            return Vec::new();
        };
        let mut sources = kept(PROVIDER_SUBJECT_CLAIM, provider, &provider.profile.subject);
        if resource.subject == SubjectForm::Provider {
            sources.extend(kept("sub", provider, &provider.profile.subject));
        }
        sources
    }

    pub(super) fn released(&self, names: &[String]) -> impl Iterator<Item = Source> {
        let claims = names.iter().filter_map(|name| self.compiled.policy.claim_sources.get(name));
        claims.flat_map(|claim| claim.sources.iter().cloned())
    }

    pub(super) fn with_pseudonym(&self, sources: impl Iterator<Item = Source>) -> Vec<Data> {
        let claims = sources.chain(self.tested.iter().cloned()).map(Data::Claim);
        claims.chain([Data::Pseudonym]).collect()
    }

    fn archive(&self, name: &str) -> Option<Delivery> {
        let mut archives = self.compiled.settings.audit.archives.iter();
        let archive =
            archives.find(|one| one.name == name && one.content == ArchiveContent::Records)?;
        let address = match &archive.to {
            ArchiveTarget::Folder(path) => format!("file:{path}"),
            ArchiveTarget::Bucket(bucket) => {
                format!("s3://{}/{} of {}", bucket.name, bucket.prefix, bucket.endpoint)
            }
        };
        let basis = archive.legal_basis.map(|code| Basis {
            legal: LegalBasis { code, note: None },
            owner: None,
            expires: None,
        });
        Some(records(format!("archive `{name}`"), address, &archive.jurisdiction, basis))
    }

    fn stream(&self, name: &str) -> Option<Delivery> {
        let CompiledConfig { settings, policy, .. } = self.compiled;
        let stream = settings.audit.streams.iter().find(|stream| stream.name == name)?;
        let address = match &stream.to {
            StreamTarget::File(path) => format!("file:{path}"),
            StreamTarget::StandardOutput => "stdout".to_owned(),
        };
        let jurisdiction = stream.jurisdiction.as_ref().unwrap_or(&policy.jurisdiction);
        Some(records(format!("stream `{name}`"), address, jurisdiction, None))
    }
}

/// Returns the region's own services, each with the sources of all that it gets at `now`, in its tokens or
/// by introspection.
pub(super) fn service_sources(
    compiled: &CompiledConfig,
    now: UnixTime,
) -> Vec<(&Resource, Vec<Source>)> {
    let region = Region::new(compiled);
    let sources = |resource: &Resource| {
        let has_ids = resource.provider_subjects.as_ref().is_some_and(|ids| ids.are_released(now));
        (region.released(&resource.claims))
            .chain(region.fields(resource))
            .chain(region.provider_ids(resource).into_iter().filter(|_| has_ids))
            .chain(region.tested.iter().cloned())
            .collect()
    };
    compiled.policy.resources.values().map(|resource| (resource, sources(resource))).collect()
}

fn records(name: String, address: String, place: &Jurisdiction, basis: Option<Basis>) -> Delivery {
    let receiver =
        Receiver { name, via: None, address: Some(address), jurisdiction: Some(place.clone()) };
    Delivery { path: FlowPath::AuditCopy, receiver, data: vec![Data::Records], basis }
}

impl Fields {
    /// Returns the sources of these fields in a provider's tokens. `profile` can point a field at any claim,
    /// so a field is a way out like a rule.
    fn sources(self, provider: &Provider) -> Vec<Source> {
        let Provider { profile, acr_order, acr_of_methods, .. } = provider;
        let mut sources = Vec::new();
        let mut add = |name: &str, claims: &[Pointer], derivation, parameters| {
            let source = |claim| Source::of_field(name, provider, claim, derivation, &parameters);
            sources.extend(claims.iter().map(source));
        };
        if let (true, ScopeRule::FromToken(map)) = (self.scope, &provider.scopes) {
            add("scope", &profile.scope, Some(Derivation::Map), json!(map));
        }
        if self.acr {
            add("acr", &profile.acr, Some(Derivation::Map), json!(acr_order));
        }
        if self.acr && !acr_of_methods.is_empty() {
            add("acr", &fixed("/amr"), Some(Derivation::Map), json!(acr_of_methods));
        }
        if self.auth_time {
            add("auth_time", &fixed("/auth_time"), None, json!(null));
        }
        sources
    }
}

/// Returns the sources of the names that a token has in plain text.
fn names(provider: &Provider, has_azp: bool) -> Vec<Source> {
    let mut sources = Vec::new();
    if has_azp {
        sources.extend(kept("azp", provider, &provider.profile.client));
    }
    // A service has no pseudonym, and the file decides which tokens count as those of services.
    if provider.home.services != ServicesHome::Refuse {
        sources.extend(kept("sub of a service", provider, provider.profile.service_name()));
    }
    sources
}

/// Returns the sources of a field that has the value of one of these claims.
fn kept(name: &str, provider: &Provider, claims: &[Pointer]) -> Vec<Source> {
    claims.iter().map(|claim| Source::of_field(name, provider, claim, None, &json!(null))).collect()
}

/// Returns the sources of the claims that conditions read, if one of them changes a token. A few such
/// conditions can spell out a claim in the scopes that they remove.
fn tested(compiled: &CompiledConfig, providers: &[&Provider]) -> Vec<Source> {
    let mut tested = Vec::new();
    for (name, claim) in compiled.policy.claim_sources.iter() {
        let policies = compiled.policy.conditions.changing_tokens_by(name);
        if !policies.is_empty() {
            let digest = Fingerprint::of_json(&policies);
            let read = claim.sources.iter().filter(|source| source.claim.is_some());
            tested.extend(read.map(|source| source.tested_by(digest)));
        }
    }
    // `profile.acr` can point the class of the login at any claim.
    let policies = compiled.policy.conditions.changing_tokens_by("authentication");
    if !policies.is_empty() {
        let digest = Fingerprint::of_json(&policies);
        for provider in providers {
            let claims =
                [provider.profile.acr.clone(), fixed("/amr"), fixed("/auth_time")].concat();
            let read = kept("context.authentication", provider, &claims);
            tested.extend(read.iter().map(|source| source.tested_by(digest)));
        }
    }
    tested
}

fn fixed(pointer: &str) -> Vec<Pointer> {
    Vec::from_iter(Pointer::new(pointer))
}
