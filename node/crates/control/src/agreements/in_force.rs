//! Limits a revision to what both regions of an agreement have approved: its borders, and the copies that
//! it serves as a stand-in.

use std::collections::BTreeSet;

use exequatur_core::region::RegionId;
use exequatur_exchange::seal::SealKeys;
use exequatur_issuance::issuance_gate::HomeCopy;
use exequatur_platform::failpoint;
use exequatur_policy::{
    agreement::{Approved, Terms},
    config::{CompiledConfig, ServedCopy},
    region_policy::RegionPolicy,
    subject::PairwiseKey,
};

use super::{Approvals, Package, RegionSecrets};

/// The keys for the users of one region.
pub type ServedKeys = (PairwiseKey, SealKeys);

/// Returns what is approved with a region, unless an identity key or a jurisdiction has changed since.
#[must_use]
pub fn approved<'a>(
    compiled: &CompiledConfig,
    approvals: &'a Approvals,
    other: &RegionId,
) -> Option<(&'a Approved, Option<&'a Package>)> {
    let (approved, package) = approvals.get(other)?;
    (compiled.binding(other) == Some(approved.binding)).then_some((approved, package.as_deref()))
}

/// Returns the region's policy without what either end of a border has not approved, and adds the keys of
/// its borders to `seal`.
pub fn open_borders(
    compiled: &CompiledConfig,
    approvals: &Approvals,
    secrets: &RegionSecrets,
    seal: &mut SealKeys,
) -> RegionPolicy {
    let mut policy = compiled.policy.clone();
    failpoint!("border-not-approved", {
        let key = |(other, number): (_, &_)| {
            Some((*number, secrets.border_keys(compiled.binding(other)?, 1)?))
        };
        seal.to.extend(compiled.policy.region_numbers.iter().filter_map(key));
        compiled.policy.clone()
    });
    for other in Terms::receivers(&compiled.policy) {
        let sends = approved(compiled, approvals, other)
            .map(|(approved, _)| approved.open_borders(compiled, other));
        sends.unwrap_or_default().restrict(&mut policy, other);
    }
    for home in compiled.policy.inbound_borders.keys() {
        let receives = approved(compiled, approvals, home).map(|(approved, _)| &approved.receives);
        receives.unwrap_or(&Terms::default()).restrict_inbound_border(&mut policy, home);
    }
    for (other, number) in &compiled.policy.region_numbers {
        let Some((approved, package)) = approved(compiled, approvals, other) else { continue };
        let to = approved.key.and_then(|newest| secrets.border_keys(approved.binding, newest));
        let receives = approved.receives.consented(compiled, other).has_border();
        let from = package.filter(|_| receives).and_then(Package::border_keys);
        seal.to.extend(to.map(|keys| (*number, keys)));
        seal.from.extend(from.map(|keys| (*number, keys)));
    }
    policy
}

/// Returns the regions for which this one expects to be a stand-in: those with a `[[stand_in]]` in its file,
/// unless they have stated that they want none. The ledger ends the role whenever an approval is missing, as
/// after a recovery of either region, so it does not show whether the role is about to return.
#[must_use]
pub fn expected_homes(compiled: &CompiledConfig, approvals: &Approvals) -> BTreeSet<RegionId> {
    let declines = |home: &RegionId| {
        approved(compiled, approvals, home).is_some_and(|(approved, _)| approved.declines_stand_in)
    };
    compiled.homes.keys().filter(|home| !declines(home)).cloned().collect()
}

/// Compiles the copies of the regions that this one stands in for. Returns each with its keys, and
/// why the others are not served. Pseudonyms and digests use the home region's keys, and encryption
/// uses this region's.
#[must_use]
pub fn served_copies(
    compiled: &CompiledConfig,
    approvals: &Approvals,
    seal: &SealKeys,
) -> (Vec<(ServedCopy, ServedKeys, HomeCopy)>, Vec<String>) {
    let mut copies = Vec::new();
    let mut faults = Vec::new();
    for home in compiled.homes.keys() {
        // The region was removed, or has not joined yet. No approval is possible in either case.
        if !compiled.federation.regions.contains_key(home) {
            faults.push(format!(
                "`{home}` is not a region of the federation: unless it is about to join, remove its \
                 `[[stand_in]]`, and run `exequatur apply`"
            ));
            continue;
        }
        let serve = || {
            let held = approvals.copies.get(home);
            let held = held.filter(|(held, _)| held.is_permitted(compiled, home));
            let (terms, package) = match (held, approved(compiled, approvals, home)) {
                (Some((held, package)), _) => (Some(&held.terms), Some(&**package)),
                (None, Some((approved, package))) => (approved.receives.stand_in.as_ref(), package),
                (None, None) => (None, None),
            };
            let terms = terms.ok_or(
                "both regions must approve the stand-in, with a last day that has not passed: see \
                 `exequatur approve`",
            )?;
            let package = package.and_then(|package| package.stand_in.as_ref());
            let latest = approved(compiled, approvals, home)
                .and_then(|(_, package)| package?.stand_in.as_ref());
            let (package, (pairwise, digest)) = package
                .and_then(|package| Some((package, package.keys(latest)?)))
                .ok_or("its copy has not arrived")?;
            let mut copy = compiled.serve_copy(home, &package.copy, terms)?;
            copy.policy.own_digest = package.configuration.0;
            let identity = HomeCopy {
                home: copy.policy.region_number,
                version: package.version(),
                label: package.label,
                accepted_minimum: held
                    .and_then(|(held, _)| Some(held.acceptance?.minimum_revision)),
            };
            Ok::<_, String>((
                copy,
                (pairwise, SealKeys { home: identity.home, digest, ..seal.clone() }),
                identity,
            ))
        };
        match serve() {
            Ok(copy) => copies.push(copy),
            Err(fault) => faults.push(format!("`{home}`: {fault}")),
        }
    }
    (copies, faults)
}
