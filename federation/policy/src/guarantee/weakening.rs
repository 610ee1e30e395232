//! Compares the guarantees of two configurations.
//!
//! A guarantee rests on what the files declare: where a receiver is, which class a claim has, and how little
//! an excepted value says. A change of those could bypass it without a breach. So such a change
//! counts as weakening, like the removal of the guarantee itself. So does a guaranteed claim for a further
//! service, client or address, because no file says where those are.

use std::collections::BTreeSet;

use super::rule::{Breach, Guarantee};
use crate::{
    claims::Pointer,
    config::CompiledConfig,
    flows::{Data, Exit, Flow, FlowPath, Receiver, Recipients, provider_servers},
};

/// Returns the breaches that `new` has and `old` has not. A change must add none. It may keep one that
/// another region has caused, whose exit stays closed, so that this delays no urgent change.
#[must_use]
pub fn new_breaches<'c>(old: &CompiledConfig, new: &'c CompiledConfig) -> Vec<&'c Breach> {
    let known: BTreeSet<_> = old
        .breaches
        .iter()
        .map(|breach| (breach.guarantee.to_string(), breach.flow.key()))
        .collect();
    let is_new =
        |breach: &&Breach| !known.contains(&(breach.guarantee.to_string(), breach.flow.key()));
    new.breaches.iter().filter(is_new).collect()
}

/// Returns a sentence for each way in which `new` guarantees less than `old`, in a fixed order.
///
/// A consent is given to exactly these sentences. So they name all that would be permitted, and no line.
#[must_use]
pub fn weakenings(old: &CompiledConfig, new: &CompiledConfig) -> Vec<String> {
    if old.guarantees.is_empty() {
        return Vec::new();
    }
    let mut found = BTreeSet::new();
    for guarantee in &old.guarantees {
        found.extend(loosened(guarantee, &new.guarantees));
        let before = leaving(guarantee, old);
        let after = leaving(guarantee, new);
        found.extend(
            after
                .difference(&before)
                .map(|data| format!("{} newly leaves, although {guarantee}", exactly(data))),
        );
    }
    let given = &at_servers(&old.guarantees, new) - &at_servers(&old.guarantees, old);
    found.extend(given.iter().map(|(server, data)| {
        format!(
            "the server {server}, whose jurisdiction only this file declares, newly gets {}",
            exactly(data)
        )
    }));
    found.extend(at_recipients(old, new));
    let known = destinations(old);
    let added = &destinations(new) - &known;
    found
        .extend(added.iter().map(|receiver| format!("{receiver} is a new or changed destination")));
    found.extend(
        provider_servers(new)
            .difference(&provider_servers(old))
            .map(|server| format!("{server}, is a new or changed destination")),
    );
    let [was, is] = [old, new].map(|compiled| &compiled.description.profile.jurisdiction);
    if was != is {
        found.insert(format!("the region's own jurisdiction changes from {was} to {is}"));
    }
    found.into_iter().collect()
}

/// Returns the positions of the guarantees of `old` whose tables `new` lacks, and does not make up for.
#[must_use]
pub fn lacking_guarantees(old: &CompiledConfig, new: &CompiledConfig) -> Vec<usize> {
    let tables: BTreeSet<String> = new.guarantees.iter().map(ToString::to_string).collect();
    let is_lacking = |guarantee: &Guarantee| {
        !tables.contains(&guarantee.to_string()) && !loosened(guarantee, &new.guarantees).is_empty()
    };
    let lacking = old.guarantees.iter().enumerate().filter(|(_, guarantee)| is_lacking(guarantee));
    lacking.map(|(position, _)| position).collect()
}

/// Returns what the `later` guarantees lack of an earlier one.
fn loosened(guarantee: &Guarantee, later: &[Guarantee]) -> Vec<String> {
    let strict = || later.iter().filter(|other| other.is_as_strict_as(guarantee));
    let keeps = |claim: &&Pointer| {
        strict().flat_map(Guarantee::covered_claims).any(|covered| covered.contains(claim))
    };
    let has_classes =
        guarantee.classes.iter().all(|class| strict().any(|other| other.classes.contains(class)));
    if has_classes && guarantee.claims.iter().all(|claim| keeps(&claim)) {
        let lost = guarantee.classified.iter().filter(|claim| !keeps(claim));
        let sentence = |claim| {
            format!("no rule gives `{claim}` its class any longer, so it drops out of: {guarantee}")
        };
        return lost.map(sentence).collect();
    }
    let remaining: BTreeSet<String> = later.iter().map(|other| format!("\"{other}\"")).collect();
    let remaining = if remaining.is_empty() {
        "none remains".to_owned()
    } else {
        format!("what remains is {}", Vec::from_iter(remaining).join(" and "))
    };
    vec![format!("the guarantee \"{guarantee}\" ends or says less, and {remaining}")]
}

/// Returns the covered data that leaves the jurisdictions of a guarantee.
fn leaving<'c>(guarantee: &Guarantee, compiled: &'c CompiledConfig) -> BTreeSet<&'c Data> {
    compiled.open_flows().filter(|flow| guarantee.is_left_by(flow)).map(|flow| &flow.data).collect()
}

/// Returns the covered data that servers outside the federation get inside the jurisdictions of a guarantee.
///
/// All regions approve the jurisdiction of a region, but only the author of the file vouches for that of a
/// server. A consent to such a server for harmless claims must not open it for guaranteed ones.
fn at_servers<'c>(
    guarantees: &[Guarantee],
    compiled: &'c CompiledConfig,
) -> BTreeSet<(&'c Receiver, &'c Data)> {
    let is_trusted = |flow: &&Flow| {
        flow.path == FlowPath::IdentityAssertion
            && guarantees.iter().any(|one| one.covers(&flow.data) && !one.is_left_by(flow))
    };
    compiled.open_flows().filter(is_trusted).map(|flow| (&flow.receiver, &flow.data)).collect()
}

/// Returns a sentence for each guaranteed claim that a service, a client or an address of a route newly gets.
///
/// An excepted value may go anywhere, so only its first recipient counts: each further rule could narrow the
/// claim down. One that leaves by a flow has its sentence there.
fn at_recipients(old: &CompiledConfig, new: &CompiledConfig) -> Vec<String> {
    let guarantees = &old.guarantees;
    let is_covered = |data: &&Data| guarantees.iter().any(|one| one.covers(data));
    let is_kept = |data: &Data| guarantees.iter().any(|one| one.covers(data) && !one.excepts(data));
    let [before, after] = [old, new].map(Recipients::new);
    let given =
        after.beyond(&before, |_, data| is_kept(data)).into_iter().map(|(recipient, data)| {
            format!("{recipient} newly gets {}, and no file says where it runs", exactly(data))
        });
    let left = guarantees.iter().flat_map(|guarantee| leaving(guarantee, new));
    let known: BTreeSet<&Data> = before.data().filter(is_covered).chain(left).collect();
    let excepted = after.data().filter(is_covered).filter(|data| !is_kept(data));
    let excepted: BTreeSet<&Data> = excepted.filter(|data| !known.contains(data)).collect();
    let excepted = excepted.into_iter().map(|data| {
        format!("services and clients can newly get {}, wherever they run", exactly(data))
    });
    given.chain(excepted).collect()
}

/// Describes data so that another rule gives other words.
fn exactly(data: &Data) -> String {
    let Data::Claim(source) = data else { return data.to_string() };
    format!("{source} (of {}, definition {:.32})", source.provider, source.definition.to_string())
}

/// Returns the receivers that the files choose. The other regions' entries choose the rest. A closed
/// exit does not count, so its receiver is new when the exit opens again.
fn destinations(compiled: &CompiledConfig) -> BTreeSet<String> {
    let chosen = compiled
        .open_flows()
        .filter(|flow| flow.exit != Exit::Membership && flow.receiver.via.is_none());
    chosen.map(|flow| flow.receiver.to_string()).collect()
}
