//! A change of the federation document. A region proposes it by staging the next document in the
//! ledger. The others compare that with the one in force, and so derive the change and its
//! description.

use std::collections::BTreeMap;

use exequatur_core::region::RegionId;
use exequatur_ledger::membership::fingerprint;
use serde::{Deserialize, Serialize};

use super::{
    DocumentError, FederationDocument, RegionDescription, RegionGateway, RegionProfile,
    RegionRoles, printable,
};
use crate::content::Fingerprint;

/// A change of one region in the document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum DocumentChange {
    /// A region joins, or one that has lost its keys returns with another identity key.
    Admit(RegionId, Box<RegionDescription>),
    /// A region gets another profile.
    Profile(RegionId, RegionProfile),
    /// A region leaves.
    Remove(RegionId),
    /// A region gets other roles.
    Roles(RegionId, RegionRoles),
}

impl DocumentChange {
    /// Returns the one change that leads from a document to the next, if there is such a change.
    #[must_use]
    pub fn between(document: &FederationDocument, next: &FederationDocument) -> Option<Self> {
        let removed = document.regions.keys().filter(|name| !next.regions.contains_key(*name));
        let changed = next.regions.iter().filter_map(|(name, new)| {
            let name = name.clone();
            match document.regions.get(&name).filter(|old| old.identity == new.identity) {
                None => Some(Self::Admit(name, Box::new(new.clone()))),
                Some(old) if old.profile != new.profile => {
                    Some(Self::Profile(name, new.profile.clone()))
                }
                Some(old) => (old.roles != new.roles).then(|| Self::Roles(name, new.roles.clone())),
            }
        });
        // The change must reproduce the staged document exactly. Otherwise a region could hide a
        // second change behind the one that operators are shown.
        let mut changes = removed.cloned().map(Self::Remove).chain(changed);
        changes.find(|change| {
            change.apply(document).is_ok_and(|changed| changed.as_ref() == Some(next))
        })
    }

    /// Returns the region that changes.
    #[must_use]
    pub const fn region(&self) -> &RegionId {
        match self {
            Self::Admit(region, _)
            | Self::Profile(region, _)
            | Self::Remove(region)
            | Self::Roles(region, _) => region,
        }
    }

    /// Returns the digest by which operators approve exactly this change. It includes what the document
    /// has of the region now, so an approval does not count for a later change back.
    #[must_use]
    pub fn id(&self, document: &FederationDocument) -> Fingerprint {
        let known = document.regions.get(self.region());
        let known =
            known.map(|region| (region.identity.map(|key| key.to_string()), &region.profile));
        Fingerprint::of_json(&(&document.name, known, self))
    }

    /// Returns the next version of a document, or `None` if it has the change already.
    ///
    /// # Errors
    /// The result is not valid.
    pub fn apply(
        &self,
        document: &FederationDocument,
    ) -> Result<Option<FederationDocument>, DocumentError> {
        let mut next = document.clone();
        let name = self.region();
        let invalid = |fault| DocumentError::Invalid { region: name.clone(), fault };
        match (self, next.regions.get_mut(name)) {
            (Self::Admit(_, new), _) if new.identity.is_none() => {
                return Err(invalid("no identity key"));
            }
            (Self::Admit(_, new), Some(known)) if known.identity == new.identity => {
                return Ok(None);
            }
            (Self::Admit(_, new), Some(known)) if known.number != new.number => {
                return Err(DocumentError::Joined(name.clone()));
            }
            // The ledger and sealed tokens name regions by number, so a number is never used again.
            (Self::Admit(_, new), None) if new.number.number() <= document.retired => {
                return Err(invalid("the number of a region that has left"));
            }
            (Self::Admit(_, new), _) if !has_known_stand_ins(new, document.regions.get(name)) => {
                return Err(invalid("stand-ins that have not approved it"));
            }
            (Self::Admit(_, new), _) => {
                next.end_standing_in(name);
                next.regions.insert(name.clone(), RegionDescription::clone(new));
            }
            (Self::Remove(_), known) => {
                next.retired = next.retired.max(known.map_or(0, |known| known.number.number()));
                next.end_standing_in(name);
                next.regions.remove(name);
            }
            (Self::Profile(_, profile), Some(known)) => {
                let moves = known.profile.jurisdiction != profile.jurisdiction;
                known.profile = profile.clone();
                // The approvals of stand-ins are bound to both jurisdictions.
                if moves {
                    next.end_standing_in(name);
                }
            }
            (Self::Roles(_, roles), Some(known)) => known.roles = roles.clone(),
            (Self::Profile(..) | Self::Roles(..), None) => {
                return Err(DocumentError::Unknown(name.clone()));
            }
        }
        if next == *document {
            return Ok(None);
        }
        // Its records of users would remain, but reports and erasures ask no tiebreaker.
        let had_users = document.regions.contains_key(name) && !document.is_tiebreaker(name);
        if had_users && next.is_tiebreaker(name) {
            return Err(invalid("been a region for users, and cannot become a tiebreaker"));
        }
        next.version = document.version.saturating_add(1);
        next.check()?;
        Ok(Some(next))
    }

    /// Returns whether an operator of every region must approve the change, also of one that is out of
    /// service.
    #[must_use]
    pub fn needs_approval(&self, document: &FederationDocument) -> bool {
        match self {
            Self::Admit(..) | Self::Remove(_) => true,
            Self::Profile(name, new) => {
                let known = document.regions.get(name).map(|known| &known.profile);
                document.regions.len() > 1 && !known.is_some_and(|old| new.narrows(old))
            }
            // A new stand-in has already approved its role: see `RegionRoles`.
            Self::Roles(..) => false,
        }
    }

    /// Returns whether an operator of this region must approve the change. A tiebreaker decides about
    /// who votes and how elections are timed. The users, issuer and jurisdiction of another region do
    /// not concern it.
    #[must_use]
    pub fn needs_approval_of(&self, document: &FederationDocument, region: &RegionId) -> bool {
        let is_about_users = matches!(self, Self::Profile(name, new) if name != region
            && document.regions.get(name).is_some_and(|old| new.votes_like(&old.profile)));
        self.needs_approval(document) && !(is_about_users && document.is_tiebreaker(region))
    }

    /// Returns whether the change waits for a region that is out of service. A region cannot stage its own
    /// removal or re-admission, because it has no node or has lost its key.
    #[must_use]
    pub fn waits_for_absent(&self, document: &FederationDocument, region: &RegionId) -> bool {
        let is_its_own =
            matches!(self, Self::Admit(name, _) | Self::Remove(name) if name == region);
        self.needs_approval(document) && !is_its_own
    }

    /// Returns the fingerprint of the identity key that a region joins with.
    #[must_use]
    pub fn fingerprint(&self) -> Option<String> {
        let Self::Admit(_, region) = self else { return None };
        region.identity.as_ref().map(fingerprint)
    }

    /// Describes the change in sentences, each one line of ASCII. They have no fingerprint.
    #[must_use]
    pub fn describe(&self, document: &FederationDocument) -> Vec<String> {
        self.sentences(document).iter().map(|sentence| printable(sentence)).collect()
    }

    fn sentences(&self, document: &FederationDocument) -> Vec<String> {
        let name = self.region();
        let label = document.label(self.region());
        let known = document.regions.get(name).map(|known| &known.profile);
        match self {
            Self::Admit(_, new) => {
                let RegionProfile { jurisdiction, issuer, .. } = &new.profile;
                let mut sentences = vec![match known {
                    None if new.profile.tiebreaker => format!(
                        "{name} ({jurisdiction}) joins as a tiebreaker: it votes and witnesses, and \
                         counts as a region where two must agree"
                    ),
                    None => format!("{name} ({jurisdiction}) joins with the issuer {issuer}"),
                    Some(_) => format!("{label} gets another identity key"),
                }];
                let had = document.regions.get(name).map(|known| &known.roles.stand_ins);
                sentences.extend(had.into_iter().flatten().map(|stand_in| {
                    if new.roles.stand_ins.contains(stand_in) {
                        format!(
                            "if {stand_in} serves its users now, it goes on until {name} returns"
                        )
                    } else {
                        format!("if {stand_in} serves its users now, it stops at once")
                    }
                }));
                sentences.extend(new.profile.describe(name, known, document));
                sentences.extend(new.roles.ca.as_ref().map(|pem| {
                    let digest = Fingerprint::new(pem.as_bytes());
                    format!("{name} has its own CA, whose certificates have the SHA-256 {digest}")
                }));
                if known.is_none() && document.regions.len() == 1 {
                    let text = "of two regions, the first one decides";
                    sentences.push(format!("{text}: {name} may be lost, but depends on it"));
                }
                sentences
            }
            Self::Profile(_, new) => {
                let mut sentences = new.describe(name, known, document);
                if known.is_some_and(|old| new.narrows(old)) {
                    sentences.push(format!(
                        "to get the others back, {name} needs the approval of every region"
                    ));
                }
                sentences
            }
            Self::Remove(_) => vec![format!("{label} leaves the federation permanently")],
            Self::Roles(_, RegionRoles { stand_ins, .. }) => {
                let names: Vec<&str> = stand_ins.iter().map(RegionId::as_str).collect();
                let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
                vec![format!("the document follows the file of {name} (stand-ins: {names})")]
            }
        }
    }
}

/// Returns whether a region that is admitted has only stand-ins that it had before, in the same
/// jurisdiction.
fn has_known_stand_ins(new: &RegionDescription, known: Option<&RegionDescription>) -> bool {
    let known = known.filter(|known| known.profile.jurisdiction == new.profile.jurisdiction);
    let is_known = |stand_in| known.is_some_and(|known| known.roles.stand_ins.contains(stand_in));
    new.roles.stand_ins.iter().all(is_known)
}

fn describe_gateway(name: &RegionId, gateway: Option<&RegionGateway>) -> String {
    let Some(RegionGateway { address, forwarded_by }) = gateway else {
        return format!("no gateway may forward requests to that of {name}");
    };
    let regions: Vec<&str> = forwarded_by.keys().map(RegionId::as_str).collect();
    format!("the gateways of [{}] may forward users of {name} to {address}", regions.join(", "))
}

impl FederationDocument {
    /// Describes all differences from an earlier document, which may be several versions back. Without
    /// one, it describes every region. Each sentence is one line of ASCII.
    #[must_use]
    pub fn describe_since(&self, earlier: Option<&Self>) -> Vec<String> {
        let empty = Self { regions: BTreeMap::new(), ..self.clone() };
        let earlier = earlier.unwrap_or(&empty);
        let removed = earlier.regions.keys().filter(|name| !self.regions.contains_key(*name));
        let mut sentences: Vec<String> = removed
            .flat_map(|name| DocumentChange::Remove(name.clone()).describe(earlier))
            .collect();
        for (name, new) in &self.regions {
            let Some(old) = earlier.regions.get(name).filter(|old| old.identity == new.identity)
            else {
                let admission = DocumentChange::Admit(name.clone(), Box::new(new.clone()));
                sentences.extend(admission.describe(earlier));
                sentences.extend(
                    admission.fingerprint().map(|key| format!("{name} has the fingerprint {key}")),
                );
                continue;
            };
            if old.profile != new.profile {
                let lines = new.profile.describe(name, Some(&old.profile), earlier);
                sentences.extend(lines.iter().map(|line| printable(line)));
            }
            if old.roles != new.roles {
                let RegionRoles { stand_ins, ca, witness, prefer_leader, gateway } = &new.roles;
                if *gateway != old.roles.gateway {
                    sentences.push(describe_gateway(name, gateway.as_ref()));
                }
                let stand_ins: Vec<&str> = stand_ins.iter().map(RegionId::as_str).collect();
                let ca = ca.as_ref().map(|pem| {
                    format!("the CA with the SHA-256 {}", Fingerprint::new(pem.as_bytes()))
                });
                sentences.push(format!(
                    "{name} has the stand-ins [{}], {}, witness = {witness} and prefer_leader = {prefer_leader}",
                    stand_ins.join(", "),
                    ca.as_deref().unwrap_or("no CA")
                ));
            }
        }
        sentences
    }

    /// Ends the stand-ins by and for a region, whose approvals no longer count.
    fn end_standing_in(&mut self, region: &RegionId) {
        for (name, other) in &mut self.regions {
            other.roles.stand_ins.retain(|stand_in| name != region && stand_in != region);
        }
    }
}

impl RegionProfile {
    /// Returns whether a region takes part in the ledger with this profile as with an earlier one.
    const fn votes_like(&self, old: &Self) -> bool {
        self.tiebreaker == old.tiebreaker && self.max_rtt_ms == old.max_rtt_ms
    }

    /// Returns whether this differs from an earlier profile only by fewer users.
    fn narrows(&self, old: &Self) -> bool {
        let has_no_more = self.users.iter().all(|(provider, users)| {
            old.users.get(provider).and_then(|old| old.intersect(users)).as_ref() == Some(users)
        });
        has_no_more && *old == Self { users: old.users.clone(), ..self.clone() }
    }

    fn describe(
        &self,
        name: &RegionId,
        old: Option<&Self>,
        document: &FederationDocument,
    ) -> Vec<String> {
        let Self { jurisdiction, issuer, users, max_rtt_ms, tiebreaker } = self;
        let mut sentences = Vec::new();
        if !tiebreaker && old.is_some_and(|old| old.tiebreaker) {
            sentences.push(format!(
                "{name} is no longer a tiebreaker: it can then get users, borders and stand-ins"
            ));
        }
        if let Some(old) = old.map(|region| &region.jurisdiction).filter(|old| *old != jurisdiction)
        {
            sentences.push(format!(
                "{name} moves from the jurisdiction {old} to {jurisdiction}. Its borders and \
                 stand-ins need new approvals"
            ));
        }
        if let Some(old) = old.map(|region| &region.issuer).filter(|old| *old != issuer) {
            sentences.push(format!("{name} gets the issuer {issuer} in place of {old}"));
        }
        let before = |provider| old.and_then(|old| old.users.get(provider));
        for (provider, users) in
            users.iter().filter(|(provider, users)| before(*provider) != Some(*users))
        {
            sentences.push(format!("{name} gets {}", users.describe(provider)));
        }
        let dropped = old.into_iter().flat_map(|old| old.users.keys());
        for provider in dropped.filter(|provider| !users.contains_key(*provider)) {
            sentences.push(format!("{name} no longer has users of {provider}"));
        }
        if old.is_none() && users.is_empty() {
            sentences.push(format!("no user belongs to {name}"));
        }
        let longest = document.regions.values().map(|region| region.profile.max_rtt_ms).max();
        if old.map_or(Some(*max_rtt_ms) > longest, |old| old.max_rtt_ms != *max_rtt_ms) {
            sentences.push(format!(
                "{name} declares a round trip of up to {max_rtt_ms} ms. Each node times elections \
                 by the longest one, from its next start on"
            ));
        }
        sentences
    }
}
