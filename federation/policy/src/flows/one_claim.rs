//! Where one claim can go.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    derive::service_sources,
    flow::Data,
    register::{FlowState, Register, RegisterEntry},
    source::Source,
};
use crate::{
    claims::{Pointer, PointerError},
    guarantee::{Guarantee, KnownClaims},
    region_policy::Resource,
};

/// The claim that a reader asks about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimQuestion {
    /// The text as it was given, which may be the name of a regional claim.
    name: String,
    /// The location that it means in the global token.
    pointer: Pointer,
}

/// Where one claim can go.
#[derive(Clone, Debug)]
pub struct ClaimAnswer<'r> {
    /// Where it can go and where not, and what holds that. It begins in lower case, so that the caller can
    /// say first how far the answer reaches.
    pub sentence: String,
    /// How the question was read, and which of the region's services get the claim, in whole sentences.
    pub notes: Vec<String>,
    /// The flows that can contain the claim or a value that is derived from it, also those that have ended.
    pub entries: Vec<&'r RegisterEntry>,
}

impl ClaimQuestion {
    /// Reads a JSON Pointer such as `/email`, or a name such as `email`.
    ///
    /// # Errors
    /// The text is empty, too long, or an invalid pointer.
    pub fn parse(text: &str) -> Result<Self, PointerError> {
        let pointer = if text.starts_with('/') {
            Pointer::new(text)?
        } else {
            Pointer::new(&format!("/{}", text.replace('~', "~0").replace('/', "~1")))?
        };
        Ok(Self { name: text.to_owned(), pointer })
    }

    /// Returns the text as it was given.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.name
    }
}

impl Register<'_> {
    /// Answers for the claim of the global token that the question names, and for the regional claim with
    /// that name. A reader often knows only what services call a claim.
    #[must_use]
    pub fn for_claim(&self, question: &ClaimQuestion) -> ClaimAnswer<'_> {
        let ClaimQuestion { name, pointer } = question;
        let policy = &self.compiled.policy;
        let services = service_sources(self.compiled, self.now);
        let leaving = self.entries.iter().filter_map(|entry| {
            if let Data::Claim(source) = &entry.flow.data { Some(source) } else { None }
        });
        let sources: Vec<&Source> = (policy.claim_sources.values())
            .flat_map(|claim| &claim.sources)
            .chain(services.iter().flat_map(|(_, sources)| sources))
            .chain(leaving)
            .collect();
        let named = || sources.iter().filter(|source| source.name == *name);
        let mut locations: BTreeSet<&Pointer> = named().flat_map(|source| &source.claim).collect();
        let from: Vec<String> = locations.iter().map(|claim| format!("`{claim}`")).collect();
        let from = if from.is_empty() { "a constant".to_owned() } else { from.join(" and ") };
        // In most tokens `sub` is a pseudonym, which no guarantee stops. So no one answer holds for it.
        let is_regional = named().next().is_some() && name != "sub";
        let mut notes = Vec::new();
        if is_regional {
            notes.push(format!(
                "`{name}` is the name of a claim that this region makes from {from}. The answer includes it."
            ));
        } else if !locations.is_empty() {
            notes.push(format!(
                "This region's `sub` is a pseudonym, except for services that get the provider's id from \
                 {from}. Ask about that location to see where the id can go."
            ));
            locations.clear();
        }
        let is_read = sources.iter().any(|source| source.reads(pointer))
            || policy.rules.iter().flat_map(|rule| &rule.from).any(|claim| overlap(claim, pointer));
        if !is_regional && !is_read {
            let unread = format!(
                "No claim rule of this region reads `{pointer}`, so only a whole token can carry it."
            );
            // "It does not leave" would be true of a misspelt name, and would pass for the answer.
            let known = KnownClaims::new(policy);
            let is_ruled =
                |claim: &Pointer| policy.rules.iter().any(|rule| rule.from.contains(claim));
            if let Some(meant) = known.meant(pointer, is_ruled) {
                let name = meant.to_string();
                let mut answer = self.for_claim(&ClaimQuestion { name, pointer: meant.clone() });
                answer
                    .notes
                    .insert(0, format!("{unread} The answer is about `{meant}`, which one reads."));
                return answer;
            }
            notes.push(unread);
        }
        let is_only_regional = is_regional && !is_read;
        let subject = if is_only_regional {
            format!("this region's claim `{name}`")
        } else if locations.iter().any(|claim| *claim != pointer) {
            format!("`{pointer}` or this region's claim `{name}`")
        } else {
            format!("`{pointer}`")
        };
        if !is_only_regional {
            locations.insert(pointer);
        }
        notes.extend(self.describe_services(question, &services));
        let is_meant = |entry: &&RegisterEntry| {
            let data = &entry.flow.data;
            data.has_claim(pointer)
                || (is_regional && matches!(data, Data::Claim(source) if source.name == *name))
        };
        let entries: Vec<&RegisterEntry> = self.entries.iter().filter(is_meant).collect();
        let reach = self.describe_reach(&entries);
        let hold = describe_hold(&self.compiled.guarantees, &locations);
        ClaimAnswer { sentence: format!("{subject} {reach}; {hold}."), notes, entries }
    }

    /// Names the services to which the rules release the claim, with the addresses of their routes. They are
    /// no flows, because no file says where a service runs. So the reader must check that.
    fn describe_services(
        &self,
        question: &ClaimQuestion,
        services: &[(&Resource, Vec<Source>)],
    ) -> Option<String> {
        let policy = &self.compiled.policy;
        let mut addresses = BTreeMap::<&str, BTreeSet<&str>>::new();
        let routes = policy.clients.values().flat_map(|client| &client.routes);
        for route in routes.filter(|route| route.requirements.border.is_none()) {
            if let Some(resource) = policy.resource(&route.requirements.resource) {
                addresses.entry(&resource.id).or_default().extend(route.service.as_deref());
            }
        }
        let described = services.iter().filter_map(|(resource, sources)| {
            let id = resource.id.as_str();
            let forms = describe_forms(question, resource, sources)?;
            let own = Vec::from_iter(addresses.get(id).into_iter().flatten().copied());
            let at =
                if own.is_empty() { String::new() } else { format!(", at {}", own.join(" and ")) };
            Some(format!("`{id}` (as {forms}{at})"))
        });
        let described: Vec<String> = described.collect();
        (!described.is_empty()).then(|| {
            format!(
                "The rules release it to these services: {}. No guarantee covers where they run, so check that yourself.",
                described.join(", ")
            )
        })
    }

    fn describe_reach(&self, entries: &[&RegisterEntry]) -> String {
        let policy = &self.compiled.policy;
        // For each receiver, those abroad first: whether all that it gets is derived.
        let mut receivers = BTreeMap::new();
        for entry in entries.iter().filter(|entry| entry.state == FlowState::Open) {
            let flow = &entry.flow;
            let key = (!self.is_abroad(flow), &flow.receiver.name, &flow.receiver.jurisdiction);
            let is_derived =
                matches!(&flow.data, Data::Claim(source) if source.derivation.is_some());
            *receivers.entry(key).or_insert(true) &= is_derived;
        }
        if receivers.is_empty() {
            return format!("does not leave {}", policy.region);
        }
        let limit = if receivers.keys().all(|(is_at_home, ..)| *is_at_home) {
            format!("does not leave {}", policy.jurisdiction)
        } else {
            "nowhere else".to_owned()
        };
        let names = receivers.into_iter().map(|((_, name, place), is_derived)| {
            let place = place.as_ref().map_or("unknown jurisdiction", |place| place.as_str());
            let form = if is_derived { ", only as a derived value" } else { "" };
            format!("{name} ({place}{form})")
        });
        format!("can go to {}, and {limit}", names.collect::<Vec<_>>().join(" and "))
    }
}

/// Returns the names under which a service gets the claim, or `None` if it does not get it.
fn describe_forms(
    question: &ClaimQuestion,
    resource: &Resource,
    sources: &[Source],
) -> Option<String> {
    // For each name: whether all that it has of the claim is derived.
    let mut forms = BTreeMap::new();
    for source in sources {
        if source.reads(&question.pointer) {
            *forms.entry(&source.name).or_insert(true) &= source.derivation.is_some();
        }
    }
    // A claim that only an inbound border brings has no source here.
    let mut names = sources.iter().map(|source| &source.name).chain(&resource.claims);
    if let Some(name) = names.find(|name| **name == question.name) {
        forms.entry(name).or_insert(false);
    }
    let forms = forms.into_iter().map(|(name, is_derived)| {
        if is_derived { format!("the derived `{name}`") } else { format!("`{name}`") }
    });
    Some(forms.collect::<Vec<_>>().join(" and ")).filter(|forms| !forms.is_empty())
}

/// Says which guarantees cover the whole of each of these claims.
fn describe_hold(guarantees: &[Guarantee], claims: &BTreeSet<&Pointer>) -> String {
    let covers_all = |guarantee: &&Guarantee| {
        let is_covered =
            |claim: &Pointer| guarantee.covered_claims().any(|own| own.contains(claim));
        !claims.is_empty() && claims.iter().copied().all(is_covered)
    };
    let holds = guarantees.iter().filter(covers_all).map(|guarantee| {
        let places: Vec<&str> = guarantee.outside.iter().map(|place| place.as_str()).collect();
        let kinds: Vec<String> =
            guarantee.except.iter().map(|kind| format!("`{}`", kind.as_str())).collect();
        let except = if kinds.is_empty() {
            String::new()
        } else {
            format!(", except as {}", kinds.join(" or "))
        };
        format!("a guarantee ({}) keeps it in {}{except}", guarantee.place, places.join(" and "))
    });
    let holds: Vec<String> = holds.collect();
    if !holds.is_empty() {
        return holds.join(", and ");
    }
    let mut covered = guarantees.iter().flat_map(|guarantee| guarantee.covered_claims());
    let is_partly_covered = covered.any(|own| claims.iter().any(|claim| overlap(own, claim)));
    let part = if is_partly_covered { "all of it" } else { "it" };
    format!("only today's files hold that, because no guarantee covers {part}")
}

fn overlap(one: &Pointer, other: &Pointer) -> bool {
    one.contains(other) || other.contains(one)
}
