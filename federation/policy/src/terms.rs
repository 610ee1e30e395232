//! What one region sends to another: users across a border, tokens for introspection, and a copy
//! of its configuration for a stand-in.
//!
//! Inbound borders contain terms, so the terms know no policy. [`agreement`](crate::agreement) derives
//! them from one, and applies them to it.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::time::UnixTime;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::content::Fingerprint;

/// What a region, the home, sends to one other region. Nothing by default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Terms {
    /// The borders, by id.
    pub borders: BTreeMap<String, BorderTerms>,
    /// The resources whose tokens the receiver may introspect, each with its scopes.
    pub introspection: BTreeMap<String, BTreeSet<String>>,
    /// What the receiver does as a stand-in.
    pub stand_in: Option<StandInTerms>,
}

/// The part of a `[[border]]` that both ends approve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BorderTerms {
    /// Maps the id of a client at home to its id at the receiver.
    pub clients: BTreeMap<String, String>,
    /// The purposes.
    pub purposes: BTreeSet<String>,
    /// The claims, each with what it is made of.
    pub claims: ClaimTerms,
    /// The scopes.
    pub scopes: BTreeSet<String>,
    /// The lifetime of the receiver's tokens, in seconds.
    pub ttl: u32,
    /// The end of the border.
    pub expires: UnixTime,
    /// The code of the legal basis.
    pub legal_basis: String,
    /// The context classes of the logins that may cross, or `None` for any login. They are `limits.acr`
    /// and those that the home region ranks above it. Only that region knows the ranks, but with a set
    /// both ends can tell whether a change is narrower.
    pub acr: Option<BTreeSet<String>>,
}

/// The sources of claims: by the issuer of the provider, and then by the regional name of the claim. The name
/// alone is no term, because one changed line gives it to other data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct ClaimTerms(pub BTreeMap<String, BTreeMap<String, BTreeSet<SourceTerms>>>);

/// One claim of a provider's tokens, and what a rule makes of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SourceTerms {
    /// The JSON Pointer of the claim that is read, or `None` for a constant.
    pub from: Option<String>,
    /// The action in words.
    pub action: String,
    /// The class that the rule declares, or `None` for the claim that its `when` tests.
    pub class: Option<String>,
    /// The digest of all that determines the result, also of the parameters that `action` leaves out.
    pub definition: Fingerprint,
}

/// The legal basis of a stand-in. Its owner and its note stay in the home region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BasisTerms {
    /// The code of the legal basis.
    pub code: String,
    /// The end of the last day.
    pub expires: UnixTime,
}

/// What a stand-in must trust, call and handle to serve the users of the home region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StandInTerms {
    /// The issuers of the providers.
    pub providers: BTreeSet<String>,
    /// The hosts that it fetches keys from, or introspects tokens at, each with its port.
    pub hosts: BTreeSet<String>,
    /// The classes of the claims in tokens.
    pub classes: BTreeSet<String>,
    /// The algorithms of tokens: the default of the home region, and those that its resources name.
    pub algorithms: BTreeSet<String>,
    /// The resources whose tokens have the provider's ids of users.
    pub provider_subjects: BTreeSet<String>,
    /// True if clients authenticate with certificates.
    pub certificate_clients: bool,
    /// The time in seconds for which the home region must be lost before the stand-in takes over without
    /// an operator, or `None` if it never does.
    pub failover_after: Option<u32>,
    /// The legal basis and the end of the role. A stand-in in the home region's jurisdiction needs neither.
    pub basis: Option<BasisTerms>,
}

impl Terms {
    /// Returns whether nothing is sent.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether users or tokens cross the border, which needs a key.
    #[must_use]
    pub fn has_border(&self) -> bool {
        !self.borders.is_empty() || !self.introspection.is_empty()
    }

    /// Returns the end of the stand-in's last day, if there is a stand-in that has one.
    #[must_use]
    pub fn stand_in_end(&self) -> Option<UnixTime> {
        self.stand_in.as_ref()?.end()
    }

    /// Removes the stand-in if its last day is over at `time`.
    pub(crate) fn without_ended(mut self, time: UnixTime) -> Self {
        self.stand_in.take_if(|terms| terms.has_ended(time));
        self
    }

    /// Returns the digest by which a region rejects exactly these terms.
    #[must_use]
    pub fn id(&self) -> Fingerprint {
        Fingerprint::of_json(self)
    }

    /// Returns what both permit.
    #[must_use]
    pub fn intersect(&self, other: &Self) -> Self {
        let border = |(id, own): (&String, &BorderTerms)| {
            Some((id.clone(), own.intersect(other.borders.get(id)?)?))
        };
        let resource = |(id, own): (&String, &BTreeSet<String>)| {
            Some((id.clone(), own & other.introspection.get(id)?))
        };
        let stand_in = self.stand_in.as_ref().zip(other.stand_in.as_ref());
        Self {
            borders: self.borders.iter().filter_map(border).collect(),
            introspection: self.introspection.iter().filter_map(resource).collect(),
            stand_in: stand_in.and_then(|(own, other)| own.intersect(other)),
        }
    }

    /// Returns whether `other` permits everything that this does.
    #[must_use]
    pub fn is_within(&self, other: &Self) -> bool {
        self.intersect(other) == *self
    }
}

impl BorderTerms {
    /// Returns what both permit, or `None` if they have no purpose, legal basis or class of login in
    /// common.
    fn intersect(&self, other: &Self) -> Option<Self> {
        let mut clients = self.clients.clone();
        clients.retain(|here, there| other.clients.get(here) == Some(there));
        let both = Self {
            clients,
            purposes: &self.purposes & &other.purposes,
            claims: self
                .claims
                .filter(|provider, name, source| other.claims.contains(provider, name, source)),
            scopes: &self.scopes & &other.scopes,
            ttl: self.ttl.min(other.ttl),
            expires: self.expires.min(other.expires),
            legal_basis: self.legal_basis.clone(),
            acr: match (&self.acr, &other.acr) {
                (Some(own), Some(theirs)) => Some(own & theirs),
                // `None` permits any login, so the other side's classes are the narrower term.
                (own, theirs) => own.as_ref().or(theirs.as_ref()).cloned(),
            },
        };
        let is_empty =
            both.purposes.is_empty() || both.acr.as_ref().is_some_and(BTreeSet::is_empty);
        // Legal bases have no order, so another one is never a narrower term.
        (!is_empty && self.legal_basis == other.legal_basis).then_some(both)
    }
}

impl ClaimTerms {
    /// Returns the regional names of the claims.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        let names: BTreeSet<&String> = self.0.values().flat_map(BTreeMap::keys).collect();
        names.into_iter()
    }

    /// Returns each source with its provider and the regional name of its claim.
    pub(crate) fn sources(&self) -> impl Iterator<Item = (&String, &String, &SourceTerms)> {
        self.0.iter().flat_map(|(provider, claims)| {
            claims.iter().flat_map(move |(name, sources)| {
                sources.iter().map(move |source| (provider, name, source))
            })
        })
    }

    pub(crate) fn contains(&self, provider: &str, name: &str, source: &SourceTerms) -> bool {
        let sources = self.0.get(provider).and_then(|claims| claims.get(name));
        sources.is_some_and(|sources| sources.contains(source))
    }

    pub(crate) fn insert(&mut self, provider: &str, name: &str, source: SourceTerms) {
        let claims = self.0.entry(provider.to_owned()).or_default();
        claims.entry(name.to_owned()).or_default().insert(source);
    }

    /// Returns the sources that `keeps` accepts. It gets the provider, the name and the source.
    pub(crate) fn filter(&self, keeps: impl Fn(&str, &str, &SourceTerms) -> bool) -> Self {
        let mut kept = Self::default();
        for (provider, name, source) in self.sources() {
            if keeps(provider, name, source) {
                kept.insert(provider, name, source.clone());
            }
        }
        kept
    }
}

impl StandInTerms {
    /// Returns the end of the last day, if there is one.
    #[must_use]
    pub fn end(&self) -> Option<UnixTime> {
        self.basis.as_ref().map(|basis| basis.expires)
    }

    pub(crate) fn has_ended(&self, time: UnixTime) -> bool {
        self.end().is_some_and(|end| end <= time)
    }

    /// Returns these terms until the earlier last day of both, or `None` if their legal bases differ.
    pub(crate) fn on_basis_of(&self, other: &Self) -> Option<Self> {
        let basis = match (&self.basis, &other.basis) {
            (Some(own), Some(theirs)) if own.code != theirs.code => return None,
            (Some(own), Some(theirs)) => {
                Some(if own.expires <= theirs.expires { own } else { theirs })
            }
            // Without a basis there is no last day, so the other side's is the narrower term.
            (own, theirs) => own.as_ref().or(theirs.as_ref()),
        };
        Some(Self { basis: basis.cloned(), ..self.clone() })
    }

    /// Returns what both permit, or `None` if their legal bases differ.
    pub(crate) fn intersect(&self, other: &Self) -> Option<Self> {
        Some(Self {
            basis: self.on_basis_of(other)?.basis,
            providers: &self.providers & &other.providers,
            hosts: &self.hosts & &other.hosts,
            classes: &self.classes & &other.classes,
            provider_subjects: &self.provider_subjects & &other.provider_subjects,
            algorithms: &self.algorithms & &other.algorithms,
            certificate_clients: self.certificate_clients && other.certificate_clients,
            // A longer time permits fewer failovers.
            failover_after: (self.failover_after.zip(other.failover_after))
                .map(|(own, theirs)| own.max(theirs)),
        })
    }
}
