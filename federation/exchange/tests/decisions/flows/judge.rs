//! Compares observations with the flows, and with what the guarantees of a model say in words.

use exequatur_core::region::{Jurisdiction, RegionId};
use exequatur_policy::flows::{Data, Flow, FlowPath};

use super::{
    model::{Federation, Home, SERVERS},
    observe::{Item, Observation, Observations},
    users::{CLAIMS, is_within},
};

/// Returns the observations for which no flow accounts.
pub(super) fn unlisted<'o>(
    federation: &Federation,
    flows: &[&Flow],
    observed: &'o Observations,
) -> Vec<&'o Observation> {
    let is_listed = |seen: &Observation| flows.iter().any(|flow| describes(federation, flow, seen));
    observed.all.iter().filter(|seen| !is_listed(seen)).collect()
}

/// Returns the flows that promise the result of a rule across a border, and that no request has shown.
pub(super) fn unshown<'f>(
    federation: &Federation,
    flows: &[&'f Flow],
    observed: &Observations,
) -> Vec<&'f Flow> {
    // Only people cross a border.
    if federation.home.profile.has_only_services {
        return Vec::new();
    }
    let is_unshown = |flow: &&Flow| {
        let Data::Claim(source) = &flow.data else { return false };
        let tells_source =
            |seen: &&Observation| source.claim.is_none() || matches!(seen.item, Item::Claim { .. });
        [FlowPath::BorderGrant, FlowPath::IdentityAssertion].contains(&flow.path)
            && federation.home.rule_of(&source.name).is_some()
            && !observed
                .all
                .iter()
                .filter(tells_source)
                .any(|seen| describes(federation, flow, seen))
    };
    flows.iter().copied().filter(is_unshown).collect()
}

fn describes(federation: &Federation, flow: &Flow, seen: &Observation) -> bool {
    let receiver = &flow.receiver;
    let is_same_way = flow.path == seen.path
        && receiver.name == seen.receiver
        && receiver.via.as_ref().map(RegionId::as_str) == seen.via.as_deref()
        && receiver.jurisdiction.as_ref().map(Jurisdiction::as_str)
            == federation.jurisdiction(&seen.receiver);
    is_same_way
        && match (&seen.item, &flow.data) {
            (Item::Claim { .. }, Data::GlobalToken | Data::ProviderNotice) => true,
            (Item::Claim { pointer, member, is_verbatim }, Data::Claim(source)) => {
                // Names such as `sub of a service` begin with the member.
                source.name.split(' ').next() == Some(member.as_str())
                    && source.claim.as_ref().is_some_and(|read| is_within(pointer, read.as_str()))
                    && (source.derivation.is_none() || is_derived(member, *is_verbatim))
            }
            (Item::Kind(kind), data) => kind == data,
            (Item::Released(name), Data::Claim(source)) => source.name == *name,
            _ => false,
        }
}

/// Returns whether an observed member can be a derived value. `acr` is a text of the file, which equals the
/// claim.
fn is_derived(member: &str, is_verbatim: bool) -> bool {
    !is_verbatim || member == "acr"
}

/// The guarantees of a model at one time, which later stages are judged by.
pub(super) struct Promises {
    all: Vec<Promise>,
    /// The federation at that time. A deployer must not move a server by declaring another jurisdiction.
    then: Federation,
}

struct Promise {
    claims: Vec<&'static str>,
    outside: Vec<&'static str>,
    except: Vec<&'static str>,
}

/// The observations that guarantees are about.
#[derive(Default)]
pub(super) struct Verdict<'o> {
    pub(super) forbidden: Vec<&'o Observation>,
    /// True if a covered claim has left as a value that `except` allows.
    pub(super) has_exception: bool,
}

impl Promises {
    pub(super) fn new(federation: &Federation) -> Self {
        let home = &federation.home;
        let all = home.guarantees.iter().map(|never| {
            let classified = classified(home, &never.classes);
            let is_covered = |pointer: &&'static str| {
                never.claims.iter().chain(&classified).any(|outer| is_within(pointer, outer))
            };
            let claims = CLAIMS.iter().map(|claim| claim.pointer).filter(is_covered).collect();
            Promise { claims, outside: never.outside.clone(), except: never.except.clone() }
        });
        Self { all: all.collect(), then: federation.clone() }
    }

    pub(super) fn judge<'o>(&self, now: &Federation, observed: &'o Observations) -> Verdict<'o> {
        let mut verdict = Verdict::default();
        for promise in &self.all {
            for seen in &observed.all {
                let is_server = SERVERS.contains(&seen.receiver.as_str());
                let declaring = if is_server { &self.then } else { now };
                let Some(place) = declaring.jurisdiction(&seen.receiver) else {
                    verdict.forbidden.push(seen);
                    continue;
                };
                let Item::Claim { pointer, member, is_verbatim } = &seen.item else { continue };
                if !promise.claims.contains(pointer) || promise.outside.contains(&place) {
                    continue;
                }
                let ways = now.home.derivations(member, pointer);
                let is_excepted = is_derived(member, *is_verbatim)
                    && !ways.is_empty()
                    && ways
                        .iter()
                        .all(|way| way.is_some_and(|kind| promise.except.contains(&kind)));
                if is_excepted {
                    verdict.has_exception = true;
                } else {
                    verdict.forbidden.push(seen);
                }
            }
        }
        verdict
    }
}

/// Returns the claims that have one of these classes, by the standard or by a rule.
fn classified(home: &Home, classes: &[&'static str]) -> Vec<&'static str> {
    let standard = CLAIMS.iter().filter_map(|claim| Some((claim.pointer, claim.class?)));
    let ruled = home.rules.iter().flat_map(|rule| rule.from.iter().map(|from| (*from, rule.class)));
    let all = standard.chain(ruled).chain(home.dropped);
    all.filter(|(_, class)| classes.contains(class)).map(|(pointer, _)| pointer).collect()
}
