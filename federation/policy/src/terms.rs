//! What one region sends to another: users across a border, tokens for introspection, and a copy
//! of its configuration for a stand-in.
//!
//! Import rules contain terms, so the terms know no policy. [`agreement`](crate::agreement) derives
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
    /// The transfers, by id.
    pub transfers: BTreeMap<String, TransferTerms>,
    /// The resources whose tokens the receiver may introspect, each with its scopes.
    pub introspection: BTreeMap<String, BTreeSet<String>>,
    /// What the receiver does as a stand-in.
    pub stand_in: Option<StandInTerms>,
}

/// The part of a `[[transfer]]` that both ends approve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferTerms {
    /// Maps the id of a client at home to its id at the receiver.
    pub clients: BTreeMap<String, String>,
    /// The purposes.
    pub purposes: BTreeSet<String>,
    /// The claims.
    pub claims: BTreeSet<String>,
    /// The classes of the rules that produce these claims.
    pub classes: BTreeSet<String>,
    /// The scopes.
    pub scopes: BTreeSet<String>,
    /// The lifetime of the receiver's tokens, in seconds.
    pub ttl: u32,
    /// The end of the transfer.
    pub expires: UnixTime,
    /// The code of the legal basis.
    pub legal_basis: String,
    /// The context classes of the logins that may cross, or `None` for any login. They are `limits.acr`
    /// and those that the home region ranks above it. Only that region knows the ranks, but with a set
    /// both ends can tell whether a change is narrower.
    pub acr: Option<BTreeSet<String>>,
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
    pub provider_ids: BTreeSet<String>,
    /// True if clients authenticate with certificates.
    pub certificate_clients: bool,
    /// The time in seconds for which the home region must be lost before the stand-in takes over without
    /// an operator, or `None` if it never does.
    pub failover_after: Option<u32>,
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
        !self.transfers.is_empty() || !self.introspection.is_empty()
    }

    /// Returns the digest by which a region rejects exactly these terms.
    #[must_use]
    pub fn id(&self) -> Fingerprint {
        Fingerprint::of_json(self)
    }

    /// Returns what both permit.
    #[must_use]
    pub fn intersect(&self, other: &Self) -> Self {
        let transfer = |(id, own): (&String, &TransferTerms)| {
            Some((id.clone(), own.intersect(other.transfers.get(id)?)?))
        };
        let resource = |(id, own): (&String, &BTreeSet<String>)| {
            Some((id.clone(), own & other.introspection.get(id)?))
        };
        let stand_in = self.stand_in.as_ref().zip(other.stand_in.as_ref());
        Self {
            transfers: self.transfers.iter().filter_map(transfer).collect(),
            introspection: self.introspection.iter().filter_map(resource).collect(),
            stand_in: stand_in.map(|(own, other)| own.intersect(other)),
        }
    }

    /// Returns whether `other` permits everything that this does.
    #[must_use]
    pub fn is_within(&self, other: &Self) -> bool {
        self.intersect(other) == *self
    }
}

impl TransferTerms {
    /// Returns what both permit, or `None` if they have no purpose, legal basis or class of login in
    /// common.
    fn intersect(&self, other: &Self) -> Option<Self> {
        let mut clients = self.clients.clone();
        clients.retain(|here, there| other.clients.get(here) == Some(there));
        let both = Self {
            clients,
            purposes: &self.purposes & &other.purposes,
            claims: &self.claims & &other.claims,
            classes: &self.classes & &other.classes,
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

impl StandInTerms {
    pub(crate) fn intersect(&self, other: &Self) -> Self {
        Self {
            providers: &self.providers & &other.providers,
            hosts: &self.hosts & &other.hosts,
            classes: &self.classes & &other.classes,
            provider_ids: &self.provider_ids & &other.provider_ids,
            algorithms: &self.algorithms & &other.algorithms,
            certificate_clients: self.certificate_clients && other.certificate_clients,
            // A longer time permits fewer failovers.
            failover_after: (self.failover_after.zip(other.failover_after))
                .map(|(own, theirs)| own.max(theirs)),
        }
    }
}
