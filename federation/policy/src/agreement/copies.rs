//! Decides by which copy a region stands in for another one: the newest that it has approved.
//!
//! The [`Link`](super::Link) has the copy that has arrived last, and shrinks with each statement of the home
//! region. A stand-in that followed it would stop whenever that region waits for an approval, was restored
//! from a backup, or has a new identity key. So the stand-in *holds* a copy, together with the terms that
//! it has approved for it. Only a copy with a [`CopyLabel`] can be held.

use std::collections::BTreeSet;

use exequatur_core::{region::RegionId, time::UnixTime};
use serde::{Deserialize, Serialize};

use super::Agreements;
use crate::{config::CompiledConfig, content::Fingerprint, terms::StandInTerms};

/// What a region says about the revision of a copy. Its identity key signs the digest of both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyLabel {
    /// The number of the revision.
    pub revision: u64,
    /// The oldest revision whose copy may be served once this one is in force.
    pub minimum_revision: u64,
    /// The time at which the revision was applied.
    pub applied_at: UnixTime,
}

/// The encrypted revision that a region gives its stand-ins to keep.
///
/// All machines of a region must make the same package. But they may know different parts of the history,
/// and compression depends on the library. So one machine encrypts the revision, and the others use its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DepositedRevision {
    /// The digest of the revision's label, of its digest in the ledger, and of the region's identity key.
    pub basis: Fingerprint,
    /// The object in the region's database that has the ciphertext, or `None` if the revision is too large.
    pub object: Option<Fingerprint>,
}

/// The copy in the package of a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArrivedCopy {
    /// Its label.
    pub label: CopyLabel,
    /// What a stand-in must have approved to serve all of it.
    pub needs: StandInTerms,
}

/// The copy by which a region stands in for another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldCopy {
    /// The digest of its package.
    pub package: Fingerprint,
    /// Its label.
    pub label: CopyLabel,
    /// What this region has approved for it.
    pub terms: StandInTerms,
    /// The decision of an operator to serve it although it is out of date, if there is one.
    pub acceptance: Option<Acceptance>,
    /// The digest of both regions' jurisdictions at the time of the approval.
    jurisdictions: Fingerprint,
}

/// An operator's decision to serve an older copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acceptance {
    /// Replicated time.
    pub at: UnixTime,
    /// The minimum revision that the operator was shown.
    pub minimum_revision: u64,
}

/// What the ledger says about this region as a stand-in.
#[derive(Clone, Debug, Default)]
pub struct StandInDuties {
    /// The regions whose users it must serve now.
    pub homes: BTreeSet<RegionId>,
    /// Replicated time.
    pub time: UnixTime,
}

impl HeldCopy {
    /// Returns whether a configuration lets the region serve the copy. Its own operator ends that by
    /// removing the `[[stand_in]]`, and no approval outlasts a move to another jurisdiction.
    #[must_use]
    pub fn is_permitted(&self, compiled: &CompiledConfig, home: &RegionId) -> bool {
        compiled.homes.contains_key(home) && self.jurisdictions == jurisdictions(compiled, home)
    }

    /// Returns the copy to hold when `arrived`, which `needs` some terms, follows this one.
    fn followed_by(mut self, arrived: Self, needs: &StandInTerms) -> Self {
        // The legal basis belongs to the role, so the last approved one holds for whichever copy is served.
        self.terms.basis.clone_from(&arrived.terms.basis);
        let is_approved = arrived.terms.covers(needs);
        // The copy is the same, so an operator's acceptance of it remains.
        if self.package == arrived.package {
            // The statement of the next revision comes before its copy, and may offer less.
            let terms =
                if is_approved || !self.terms.covers(needs) { arrived.terms } else { self.terms };
            return Self { terms, ..self };
        }
        // The approved parts of the new copy are better than an earlier one that the ledger forbids.
        if !is_approved && self.label.revision >= arrived.label.minimum_revision {
            return self;
        }
        arrived
    }
}

fn jurisdictions(compiled: &CompiledConfig, home: &RegionId) -> Fingerprint {
    let policy = &compiled.policy;
    let of_region = |region| policy.region_jurisdictions.get(region).map(ToString::to_string);
    Fingerprint::of_json(&[home, &policy.region].map(of_region))
}

impl StandInTerms {
    /// Returns whether these terms permit all of a copy that `needs` others. When the stand-in takes over,
    /// and on which legal basis, does not matter for that.
    #[must_use]
    pub fn covers(&self, needs: &Self) -> bool {
        let needs = Self { failover_after: None, basis: self.basis.clone(), ..needs.clone() };
        needs.intersect(self).is_some_and(|both| both == needs)
    }
}

impl Agreements {
    /// Updates the copies that the region holds. The agreements are [settled](Self::settle).
    pub fn hold_copies(&mut self, compiled: &CompiledConfig, duties: &StandInDuties) {
        let mut earlier = std::mem::take(&mut self.copies);
        for home in compiled.homes.keys() {
            let held = earlier.remove(home).filter(|held| held.is_permitted(compiled, home));
            let is_serving = duties.homes.contains(home);
            let next = match (held, self.arrived_copy(compiled, home)) {
                (Some(held), Some((arrived, needs))) => Some(held.followed_by(arrived, &needs)),
                (None, arrived) => arrived.map(|(arrived, _)| arrived),
                // The ledger tells whether the home region has withdrawn it.
                (Some(held), None) => is_serving.then_some(held),
            };
            let Some(mut next) = next else { continue };
            // A machine whose ledger lacks the evacuation must not take that for the return.
            next.acceptance = next.acceptance.filter(|made| is_serving || duties.time <= made.at);
            self.copies.insert(home.clone(), next);
        }
    }

    /// Returns the copy of the link with a region, with the terms that it needs, if this region has approved
    /// to stand in.
    fn arrived_copy(
        &self,
        compiled: &CompiledConfig,
        home: &RegionId,
    ) -> Option<(HeldCopy, StandInTerms)> {
        let link = self.link(compiled, home)?;
        let ArrivedCopy { label, needs } = link.copy.clone()?;
        let copy = HeldCopy {
            package: link.package?,
            label,
            terms: link.approved().receives.stand_in?,
            acceptance: None,
            jurisdictions: jurisdictions(compiled, home),
        };
        Some((copy, needs))
    }

    /// Lets the region serve the copy in `package` although it is below `minimum_revision`, until `home`
    /// returns or withdraws more, or another copy replaces it.
    ///
    /// # Errors
    /// The region does not serve the users of `home` now, or holds another copy.
    pub fn accept_older_copy(
        &mut self,
        home: &RegionId,
        package: Fingerprint,
        minimum_revision: u64,
        duties: &StandInDuties,
    ) -> Result<(), String> {
        if !duties.homes.contains(home) {
            return Err(format!(
                "`{home}` is not evacuated to this region: run `exequatur region evacuate {home} \
                 --older-copy` in its stand-in"
            ));
        }
        let held = self.copies.get_mut(home).filter(|held| held.package == package);
        let held = held.ok_or("another copy has just arrived: see `exequatur status`")?;
        held.acceptance = Some(Acceptance { at: duties.time, minimum_revision });
        Ok(())
    }
}
