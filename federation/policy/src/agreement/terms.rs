//! Derives the [`Terms`] from a region's files, restricts a policy to them, and describes them.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::{
    region::RegionId,
    time::{Ttl, UnixTime},
};

use super::{guests, quoted};
use crate::{
    client::ClientAuth,
    config::{CompiledConfig, ProviderFetch},
    federation::DocumentChange,
    flows::{Basis, Data, Exit, Source},
    region_policy::{RegionPolicy, Resource},
    residency::{BorderRule, expiry_notice, last_day},
    terms::{BasisTerms, BorderTerms, ClaimTerms, SourceTerms, StandInTerms, Terms},
    trust::Provider,
    url::RemoteUrl,
};

impl Terms {
    /// Returns what a region's files send to another region, without what a guarantee has closed.
    #[must_use]
    pub fn from_config(compiled: &CompiledConfig, to: &RegionId) -> Self {
        let policy = &compiled.policy;
        let borders = policy.borders.values().filter(|rule| {
            rule.to.region() == Some(to) && !compiled.is_closed(&Exit::Border(rule.id.clone()))
        });
        let read = policy.resources.values().filter(|resource| resource.introspect_in.contains(to));
        Self {
            borders: borders
                .map(|rule| (rule.id.clone(), BorderTerms::new(policy, rule)))
                .collect(),
            introspection: read
                .map(|resource| (resource.id.clone(), set(&resource.scopes)))
                .collect(),
            stand_in: policy
                .stand_ins
                .contains(to)
                .then(|| StandInTerms::from_config(compiled, to)),
        }
    }

    /// Describes all that goes to each region that must approve a change of the configuration.
    #[must_use]
    pub fn proposed(before: &CompiledConfig, after: &CompiledConfig) -> Vec<String> {
        let policy = &after.policy;
        let words = |to: &RegionId| {
            let terms = Self::from_config(after, to);
            let is_new = !terms.is_within(&Self::from_config(before, to));
            is_new.then(|| terms.describe_offer(after, to))
        };
        let document = &after.federation;
        let own = &after.description.profile;
        let change = DocumentChange::Profile(policy.region.clone(), own.clone());
        let is_new = *own != before.description.profile && change.needs_approval(document);
        let profile = is_new.then(|| change.describe(document));
        profile
            .into_iter()
            .chain(policy.region_numbers.keys().filter_map(words))
            .flatten()
            .collect()
    }

    /// Returns the part of these terms from `home` that the receiver's file consents to.
    #[must_use]
    pub fn consented(&self, compiled: &CompiledConfig, home: &RegionId) -> Self {
        let mut consent = Self::default();
        if let Some(inbound_border) = compiled.policy.inbound_borders.get(home) {
            let border = |(id, terms): (&String, &BorderTerms)| {
                let purposes = inbound_border.purposes.clone();
                let claims = terms.claims.filter(|_, name, _| inbound_border.claims.contains(name));
                let scopes = inbound_border.scopes.clone();
                (id.clone(), BorderTerms { purposes, claims, scopes, ..terms.clone() })
            };
            consent.borders = self.borders.iter().map(border).collect();
            let resources = self.introspection.keys();
            consent.introspection =
                resources.map(|id| (id.clone(), inbound_border.scopes.clone())).collect();
        }
        // A `[[stand_in]]` in the file is the consent to stand in at all. Its terms come from the
        // approval.
        consent.stand_in = self.stand_in.clone().filter(|_| compiled.homes.contains_key(home));
        self.intersect(&consent)
    }

    /// Returns the regions to which a policy would send users or tokens. The federation may lack some.
    #[must_use]
    pub fn receivers(policy: &RegionPolicy) -> BTreeSet<&RegionId> {
        let readers = policy.resources.values().flat_map(|resource| &resource.introspect_in);
        policy.borders.values().filter_map(|rule| rule.to.region()).chain(readers).collect()
    }

    /// Removes from a policy what it would send to a region beyond these terms.
    pub fn restrict(&self, policy: &mut RegionPolicy, to: &RegionId) {
        for rule in policy.borders.values_mut().filter(|rule| rule.to.region() == Some(to)) {
            // The rule stays without clients, so that operators can still suspend it.
            // The approvals follow a new revision only after a moment, so this compares every term.
            let terms = self.borders.get(&rule.id);
            let terms = terms.filter(|terms| terms.legal_basis == rule.legal_basis.code.as_str());
            let Some(terms) = terms else {
                rule.clients.clear();
                continue;
            };
            if let Some(approved) = &terms.acr {
                let floor = approved_floor(&policy.providers, rule.limits.acr.as_deref(), approved);
                if floor.is_none() {
                    rule.clients.clear();
                }
                rule.limits.acr = floor;
                rule.limits.approved_acr = Some(approved.clone());
            }
            let there = |here: &str| terms.clients.get(here).map(String::as_str);
            rule.clients.retain(|here, theirs| there(here.as_str()) == Some(theirs.as_str()));
            rule.purposes.retain(|purpose| terms.purposes.contains(purpose));
            // A changed rule could put other data into an approved claim, so the name is not enough.
            let is_approved = |source: &Source| {
                terms.claims.contains(&source.provider, &source.name, &SourceTerms::new(source))
            };
            rule.claims.retain(|name| {
                let claim = policy.claim_sources.get(name);
                claim.is_some_and(|claim| claim.sources.iter().all(is_approved))
            });
            rule.scopes.retain(|scope| terms.scopes.contains(scope));
            rule.limits.ttl = rule.limits.ttl.min(Ttl::from_seconds(terms.ttl));
            rule.limits.expires = rule.limits.expires.min(terms.expires);
        }
        let closed = policy.resources.values_mut();
        for resource in closed.filter(|resource| !self.introspection.contains_key(&resource.id)) {
            resource.introspect_in.retain(|reader| reader != to);
        }
    }

    /// Lets a policy accept from a region only what is within these terms.
    pub fn restrict_inbound_border(&self, policy: &mut RegionPolicy, from: &RegionId) {
        if let Some(rule) = policy.inbound_borders.get_mut(from) {
            rule.approved = Some(self.clone());
        }
    }

    /// Describes all that this region approves with an [offer](super::Agreements::offer) of these terms.
    #[must_use]
    pub fn describe_offer(&self, compiled: &CompiledConfig, to: &RegionId) -> Vec<String> {
        let mut words = self.describe(&compiled.policy.region, to, &compiled.policy);
        if self.has_border() {
            words.extend(guests::describe(compiled, to, &guests::declared(compiled, to)));
        }
        words
    }

    /// Describes the terms in sentences. Both ends get the same ones.
    #[must_use]
    pub fn describe(&self, home: &RegionId, to: &RegionId, policy: &RegionPolicy) -> Vec<String> {
        let [home_label, label] =
            [home, to].map(|region| match policy.region_jurisdictions.get(region) {
                Some(jurisdiction) => format!("{region} ({jurisdiction})"),
                None => region.to_string(),
            });
        let mut sentences = Vec::new();
        for (id, terms) in &self.borders {
            let BorderTerms { clients, purposes, claims, scopes, ttl, legal_basis, .. } = terms;
            let names = quoted(claims.names());
            let names = if names.is_empty() { names } else { format!(" and {names}") };
            sentences.push(format!(
                "pseudonyms{names} of users of {home_label} go to {label} for {}, until {}",
                quoted(purposes),
                last_day(terms.expires)
            ));
            sentences.push(format!(
                "  the border {} has the legal basis {}, and gives tokens for up to {ttl} s with {}",
                quoted([id]),
                quoted([legal_basis]),
                scope_words(scopes)
            ));
            sentences.push(match &terms.acr {
                Some(classes) => {
                    format!("  it needs a login of one of the classes {}", quoted(classes))
                }
                None => "  its terms ask for no class of login".to_owned(),
            });
            sentences.extend(claims.describe());
            for (here, there) in clients {
                let [here, there] = [here, there].map(|client| quoted([client]));
                sentences.push(format!("  {here} of {home} acts as {there} of {to}"));
            }
        }
        for (resource, scopes) in &self.introspection {
            sentences.push(format!(
                "{label} may introspect tokens of {home_label} for {}, with {}",
                quoted([resource]),
                scope_words(scopes)
            ));
        }
        if let Some(terms) = &self.stand_in {
            sentences.push(format!(
                "{label} may stand in for {home_label}, and keeps records of these users and an \
                 encrypted copy of the region's files. It gets the pseudonym secret: this cannot be undone"
            ));
            sentences.extend(terms.describe());
            sentences.extend(price_of_stand_in(home, to));
        }
        sentences
    }
}

/// Says what a home region gives up by having one issuer and one address with its stand-in. No file shows
/// that, because no service and no client is configured for the stand-in.
fn price_of_stand_in(home: &RegionId, stand_in: &RegionId) -> [String; 4] {
    [
        format!(
            "  in a failover or a drill, {stand_in} gets whole global tokens with all their claims, and the \
             paths and queries of the requests that gateways check"
        ),
        format!(
            "  in a failover, every service that takes its keys from /jwks of {home} accepts tokens that \
             {stand_in} signs, also a server outside the federation. One that must not needs /jwks/home"
        ),
        format!(
            "  in a failover, all clients behind the balancer of {home} send their secrets and their users' \
             tokens to {stand_in}. A dishonest stand-in can also get them during a short fault of {home}"
        ),
        format!(
            "  at any time, {stand_in} can open the sealed trailer of a token of {home} that it sees"
        ),
    ]
}

fn set(names: &[String]) -> BTreeSet<String> {
    names.iter().cloned().collect()
}

fn scope_words(scopes: &BTreeSet<String>) -> String {
    if scopes.is_empty() { "no scope".to_owned() } else { format!("the scopes {}", quoted(scopes)) }
}

/// Returns a context class, and those that any provider ranks above it.
fn at_least(providers: &BTreeMap<String, Provider>, floor: &str) -> BTreeSet<String> {
    let orders = providers.values().map(|provider| &provider.acr_order);
    let stronger = orders.flat_map(|order| order.iter().skip_while(|class| *class != floor));
    stronger.cloned().chain([floor.to_owned()]).collect()
}

/// Returns the weakest approved context class that reaches the `floor` of the file, if there is one.
fn approved_floor(
    providers: &BTreeMap<String, Provider>,
    floor: Option<&str>,
    approved: &BTreeSet<String>,
) -> Option<String> {
    if let Some(floor) = floor.filter(|floor| approved.contains(*floor)) {
        return Some(floor.to_owned());
    }
    let both =
        floor.map_or_else(|| approved.clone(), |floor| approved & &at_least(providers, floor));
    both.iter().max_by_key(|class| at_least(providers, class).intersection(&both).count()).cloned()
}

impl BorderTerms {
    fn new(policy: &RegionPolicy, rule: &BorderRule) -> Self {
        let clients = rule.clients.iter();
        Self {
            clients: clients.map(|(here, there)| (here.to_string(), there.to_string())).collect(),
            purposes: set(&rule.purposes),
            claims: ClaimTerms::new(policy, &rule.claims),
            scopes: set(&rule.scopes),
            ttl: rule.limits.ttl.seconds(),
            expires: rule.limits.expires,
            legal_basis: rule.legal_basis.code.as_str().to_owned(),
            acr: rule.limits.acr.as_deref().map(|floor| at_least(&policy.providers, floor)),
        }
    }
}

impl ClaimTerms {
    fn new(policy: &RegionPolicy, names: &[String]) -> Self {
        let mut terms = Self::default();
        let claims = names.iter().filter_map(|name| policy.claim_sources.get(name));
        for source in claims.flat_map(|claim| &claim.sources) {
            terms.insert(&source.provider, &source.name, SourceTerms::new(source));
        }
        terms
    }

    /// Describes each source in a sentence. The start of the definition tells two tables of `map` apart.
    fn describe(&self) -> impl Iterator<Item = String> {
        self.sources().map(|(provider, name, SourceTerms { from, action, class, definition })| {
            let from = from.as_ref().map_or_else(|| "no claim".to_owned(), |from| quoted([from]));
            let class = class.as_ref().map(|class| format!(", class {}", quoted([class])));
            format!(
                "  {} is made of {from} of {}: action {}{}, definition {:.8}",
                quoted([name]),
                quoted([provider]),
                quoted([action]),
                class.unwrap_or_default(),
                definition.to_string()
            )
        })
    }
}

impl SourceTerms {
    fn new(source: &Source) -> Self {
        Self {
            from: source.claim.as_ref().map(ToString::to_string),
            // A proposal puts the action in backticks as a whole.
            action: source.action.replace('`', "'"),
            class: source.class.map(|class| class.as_str().to_owned()),
            definition: source.definition,
        }
    }
}

impl CompiledConfig {
    /// Returns the legal basis that the file names for a stand-in.
    fn stand_in_basis(&self, stand_in: &RegionId) -> Option<&Basis> {
        let exit = Exit::StandIn(stand_in.clone());
        self.flows.iter().find(|flow| flow.exit == exit)?.basis.as_ref()
    }

    /// Returns the end of the last day that the file gives a stand-in.
    #[must_use]
    pub fn stand_in_end(&self, stand_in: &RegionId) -> Option<UnixTime> {
        self.stand_in_basis(stand_in)?.expires
    }

    /// Returns a warning for each stand-in that [expires soon](expiry_notice) or has just expired, with its
    /// legal basis.
    pub fn stand_in_warnings(&self, now: UnixTime) -> impl Iterator<Item = (&Basis, String)> {
        // Each stand-in has one such flow, also one that the federation document lacks.
        let roles = self.flows.iter().filter(|flow| flow.data == Data::Secrets);
        roles.filter_map(move |flow| {
            let basis = flow.basis.as_ref()?;
            let notice = expiry_notice(basis.expires?, now)?;
            let name = &flow.receiver.name;
            let warning = format!(
                "the stand-in {name} {notice}: to keep it, set a later `expires` in `stand_ins`, which \
                 {name} must approve"
            );
            Some((basis, warning))
        })
    }
}

impl StandInTerms {
    fn from_config(compiled: &CompiledConfig, stand_in: &RegionId) -> Self {
        let CompiledConfig { policy, settings, .. } = compiled;
        let providers = settings.providers.values().flat_map(Self::provider_hosts);
        let clients = policy.clients.keys().filter_map(|id| policy.published_keys(id)).map(host);
        let resources = || policy.resources.values();
        let algorithms = settings.keys.of_resources.iter().chain([&settings.keys.algorithm]);
        let mut methods = policy.clients.values().map(|client| &client.auth);
        Self {
            providers: settings.providers.keys().cloned().collect(),
            hosts: providers.chain(clients).collect(),
            classes: resources()
                .flat_map(|resource| Self::resource_classes(policy, resource))
                .collect(),
            provider_subjects: resources()
                .filter(|resource| resource.provider_subjects.is_some())
                .map(|resource| resource.id.clone())
                .collect(),
            algorithms: algorithms.map(|algorithm| algorithm.as_str().to_owned()).collect(),
            certificate_clients: methods.any(|auth| matches!(auth, ClientAuth::Certificate(_))),
            failover_after: policy.failover_after.map(Ttl::seconds),
            basis: compiled.stand_in_basis(stand_in).and_then(|basis| {
                Some(BasisTerms {
                    code: basis.legal.code.as_str().to_owned(),
                    expires: basis.expires?,
                })
            }),
        }
    }

    /// Returns the hosts that a node calls for a provider.
    pub(crate) fn provider_hosts(fetch: &ProviderFetch) -> impl Iterator<Item = String> {
        let endpoint =
            fetch.introspection.as_ref().map(|introspection| introspection.endpoint.as_str());
        endpoint.into_iter().chain(fetch.keys.url().filter(|_| fetch.needs_keys)).map(host)
    }

    /// Returns the classes of the claims in the tokens of a resource.
    pub(crate) fn resource_classes(policy: &RegionPolicy, resource: &Resource) -> BTreeSet<String> {
        let rules = policy.rules.iter().filter(|rule| resource.claims.contains(&rule.to));
        rules.map(|rule| rule.class.as_str().to_owned()).collect()
    }

    /// Returns whether the stand-in may call a URL.
    pub(crate) fn may_call(&self, url: &str) -> bool {
        self.hosts.contains(&host(url))
    }

    fn describe(&self) -> impl Iterator<Item = String> {
        let lists = [
            ("accepts tokens of", &self.providers),
            ("calls the hosts", &self.hosts),
            ("issues claims of the classes", &self.classes),
            ("puts the provider's ids of users into tokens for", &self.provider_subjects),
            ("signs with", &self.algorithms),
        ];
        let lists = lists.into_iter().filter(|(_, names)| !names.is_empty());
        let lists = lists.map(|(does, names)| format!("{does} {}", quoted(names)));
        let certificates =
            self.certificate_clients.then(|| "accepts client certificates".to_owned());
        let failover = self.failover_after.map(|seconds| {
            format!("takes over without an operator when the region has been lost for {seconds} s")
        });
        let basis = self.basis.as_ref().map(|BasisTerms { code, expires }| {
            format!("has the legal basis {}, until {}", quoted([code]), last_day(*expires))
        });
        let all = basis.into_iter().chain(lists).chain(certificates).chain(failover);
        all.map(|does| format!("  the stand-in {does}"))
    }
}

fn host(url: &str) -> String {
    RemoteUrl::configured(url).map_or_else(|_| url.to_owned(), |url| url.authority().to_owned())
}
