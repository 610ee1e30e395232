//! The region's own services and clients, and the addresses of its routes, with what each can read.
//!
//! They are no [flows](super::Flow), because no file says where they run. So none can break a guarantee, and
//! none is closed. Any of them may be abroad, so a guaranteed claim reaches a further one only with a consent.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    rc::Rc,
};

use exequatur_core::time::UnixTime;

use super::{derive::Region, flow::Data, source::Source};
use crate::{
    calls::Callee,
    client::{Client, ClientId, Grant},
    config::CompiledConfig,
    region_policy::{RegionPolicy, Resource, TokenForm},
    residency::BorderRule,
};

/// A party that gets tokens or claims from the region, and has no declared jurisdiction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Recipient<'c> {
    /// The `service` of a route.
    Address(&'c str),
    /// The id of a `[[resource]]`.
    Service(&'c str),
    /// The id of a `[[client]]` that holds or introspects tokens.
    Client(&'c str),
}

/// What each recipient of a configuration can read.
#[derive(Default)]
pub(crate) struct Recipients<'c>(BTreeMap<Recipient<'c>, Vec<Share>>);

/// A part of the tokens for one resource or border. All its recipients point to one list, because a region
/// can have thousands of each.
#[derive(Clone)]
struct Share {
    data: Rc<[Data]>,
    /// The time from which tokens lack it, if there is one.
    until: Option<UnixTime>,
}

/// The parts of the tokens for one resource.
struct TokenParts<'c> {
    resource: &'c Resource,
    claims: Share,
    fields: Share,
    provider_ids: Share,
}

impl<'c> Recipients<'c> {
    pub(crate) fn new(compiled: &'c CompiledConfig) -> Self {
        let policy = &compiled.policy;
        let region = Region::new(compiled);
        let tokens: Vec<TokenParts<'c>> =
            policy.resources.values().map(|resource| TokenParts::new(resource, &region)).collect();
        // An id comes later, and so wins over an equal short name.
        let by_audience =
            tokens.iter().filter_map(|token| Some((token.resource.audience.as_deref()?, token)));
        let by_id = tokens.iter().map(|token| (token.resource.id.as_str(), token));
        let by_name: BTreeMap<&str, &TokenParts<'c>> = by_audience.chain(by_id).collect();

        let mut recipients = Self::default();
        for token in &tokens {
            let Resource { id, introspect_as, exchange_as, calls, .. } = token.resource;
            recipients.add(Recipient::Service(id), token.whole());
            for reader in introspect_as {
                recipients.add(Recipient::Client(reader.as_str()), token.whole());
            }
            let callees = calls.iter().filter_map(|call| match &call.to {
                Callee::Resource(id) => by_name.get(id.as_str()).copied(),
                // The `[[border]]` of such a call names its clients.
                Callee::Region(_) => None,
            });
            for held in callees.chain([token]) {
                for caller in exchange_as {
                    recipients.add(Recipient::Client(caller.as_str()), held.readable());
                }
            }
        }
        for client in policy.clients.values() {
            let held = client.resources.iter().filter(|_| gets_tokens_of_users(client));
            for token in held.filter_map(|id| by_name.get(id.as_str())) {
                recipients.add(Recipient::Client(client.id.as_str()), token.readable());
            }
            for route in client.routes.iter().filter(|route| route.requirements.border.is_none()) {
                let token = by_name.get(route.requirements.resource.as_str());
                if let Some((address, token)) = route.service.as_deref().zip(token) {
                    recipients.add(Recipient::Address(address), token.whole());
                }
            }
        }
        for rule in policy.borders.values() {
            let grant = Share { data: region.grant(rule).into(), until: None };
            for client in rule.clients.keys() {
                recipients.add(Recipient::Client(client.as_str()), [&grant]);
                for address in addresses_across(rule, client, policy) {
                    recipients.add(Recipient::Address(address), [&grant]);
                }
            }
        }
        recipients
    }

    fn add<'s>(&mut self, recipient: Recipient<'c>, shares: impl IntoIterator<Item = &'s Share>) {
        self.0.entry(recipient).or_default().extend(shares.into_iter().cloned());
    }

    /// Returns all data that any recipient can read.
    pub(crate) fn data(&self) -> impl Iterator<Item = &Data> {
        self.0.values().flatten().flat_map(|share| share.data.iter())
    }

    /// Returns the wanted data that a recipient can read here, and cannot know from `other`.
    pub(crate) fn beyond<'s>(
        &'s self,
        other: &Self,
        is_wanted: impl Fn(Recipient<'c>, &Data) -> bool,
    ) -> BTreeSet<(Recipient<'c>, &'s Data)> {
        let mut found = BTreeSet::new();
        for (&recipient, shares) in &self.0 {
            let wanted: BTreeSet<_> =
                entries(shares).filter(|(data, _)| is_wanted(recipient, data)).collect();
            let Some(earlier) = other.0.get(&recipient).filter(|_| !wanted.is_empty()) else {
                found.extend(wanted.into_iter().map(|(data, _)| (recipient, data)));
                continue;
            };
            let known: BTreeSet<_> = entries(earlier).collect();
            for (data, until) in wanted {
                let lasts = |end: UnixTime| until.is_some_and(|until| until <= end);
                if !known.iter().any(|(had, end)| tells(had, data) && end.is_none_or(lasts)) {
                    found.insert((recipient, data));
                }
            }
        }
        found
    }
}

impl<'c> TokenParts<'c> {
    fn new(resource: &'c Resource, region: &Region<'_>) -> Self {
        let ids = region.provider_ids(resource).into_iter().map(Data::Claim).collect();
        let until = resource.provider_subjects.as_ref().and_then(|ids| ids.until);
        let claims = region.released(&resource.claims).map(Data::Claim).collect();
        let fields = region.with_pseudonym(region.fields(resource).into_iter()).into();
        Self {
            resource,
            claims: Share { data: claims, until: None },
            fields: Share { data: fields, until: None },
            provider_ids: Share { data: ids, until },
        }
    }

    /// Returns what the service gets, in the token or by introspection.
    const fn whole(&self) -> [&Share; 3] {
        [&self.claims, &self.fields, &self.provider_ids]
    }

    /// Returns what the holder of a token can read. The answer that brings an opaque one has its scope.
    fn readable(&self) -> Vec<&Share> {
        match self.resource.form {
            TokenForm::Jwt => self.whole().into(),
            TokenForm::Wrapped => vec![&self.fields, &self.provider_ids],
            TokenForm::Opaque => vec![&self.fields],
        }
    }
}

fn entries(shares: &[Share]) -> impl Iterator<Item = (&Data, Option<UnixTime>)> {
    shares.iter().flat_map(|share| share.data.iter().map(|data| (data, share.until)))
}

fn gets_tokens_of_users(client: &Client) -> bool {
    client.grants.iter().any(|grant| match grant {
        Grant::JwtBearer | Grant::TokenExchange => true,
        Grant::ClientCredentials => false,
    })
}

/// Returns the addresses to which a client's routes send the tokens that a border's grants are redeemed for.
fn addresses_across<'c>(
    rule: &'c BorderRule,
    client: &ClientId,
    policy: &'c RegionPolicy,
) -> Vec<&'c str> {
    let routes = policy.clients.get(client).into_iter().flat_map(|client| &client.routes);
    let across = routes.filter(|route| {
        route.requirements.border.as_ref().is_some_and(|border| {
            rule.to.region() == Some(&border.to) && rule.purposes.contains(&border.purpose)
        })
    });
    across.filter_map(|route| route.service.as_deref()).collect()
}

/// Returns whether a recipient of `had` learns nothing from `data`.
///
/// A claim that a rule releases unchanged tells all that is made of it. A field of the protocol does not,
/// because some tokens lack it: `sub of a service` says nothing about a person.
fn tells(had: &Data, data: &Data) -> bool {
    let (Data::Claim(had), Data::Claim(source)) = (had, data) else { return had == data };
    let is_of_rule = |source: &Source| source.class.is_some();
    let is_same = had.definition == source.definition
        && (had.name == source.name || is_of_rule(had) && is_of_rule(source));
    had.provider == source.provider
        && had.claim == source.claim
        && (is_same || is_of_rule(had) && had.is_whole_value())
}

impl Recipient<'_> {
    /// Returns the way by which it gets data, as a plan names it.
    pub(crate) const fn path(self) -> &'static str {
        match self {
            Self::Address(_) => "route",
            Self::Service(_) => "token",
            Self::Client(_) => "token or introspection",
        }
    }
}

impl fmt::Display for Recipient<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => f.write_str(address),
            Self::Service(id) => write!(f, "the service `{id}`"),
            Self::Client(id) => write!(f, "the client `{id}`"),
        }
    }
}
