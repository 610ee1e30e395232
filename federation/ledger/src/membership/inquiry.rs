//! Decides who gets a report on a region. The machine that asks is about to recover that region, so it is no
//! member, and may have lost the region's identity key.
//!
//! A signature covers the id of the connection, so it is worthless on any other one, and no clock matters.
//! An invite is a bearer's proof, as it is for a request to join.

use std::collections::BTreeMap;

use exequatur_core::{fixed::FixedBytes, region::RegionNumber, time::UnixTime};
use serde::{Deserialize, Serialize};

use super::{NewRegion, NodeId, RegionInvitation};
use crate::{IdentityKey, Ledger, Signature, envelope};

const DOMAIN: &[u8] = b"exequatur inquiry\0";

/// The request for a report. One of its two proofs is enough.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inquiry {
    /// The region that asks about itself.
    pub region: RegionNumber,
    /// The signature of [`Self::signing_bytes`] by its identity key.
    pub signature: Option<Signature>,
    /// An invite for it.
    pub invite: Option<InviteProof>,
}

/// The part of a [`RegionInvitation`] that shows who has invited whom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InviteProof {
    /// The invited region.
    pub region: NewRegion,
    /// The end of the invite.
    pub expires_at: UnixTime,
    /// The identity key of the region that invites.
    pub identity: IdentityKey,
    /// Its signature of [`NewRegion::approval_bytes`].
    pub approval: Signature,
}

/// What the node that is asked knows.
#[derive(Clone, Copy)]
pub struct InquiryFacts<'a> {
    /// Its ledger.
    pub ledger: &'a Ledger,
    /// The identity keys in the federation document.
    pub identities: &'a BTreeMap<RegionNumber, IdentityKey>,
    /// Its region.
    pub region: RegionNumber,
    /// Its id.
    pub node: NodeId,
    /// The id of the connection on which the request has arrived.
    pub channel: FixedBytes<32>,
    /// True if the invite of the request is among the open ones of its region.
    pub has_invite: bool,
    /// The present time.
    pub now: UnixTime,
}

/// The reason why a machine gets no report. Only the first one is told without a valid signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum InquiryRefusal {
    #[error(
        "the request has neither a signature of the region's identity key nor an invite of this \
         federation: if the key is lost, let another region run `exequatur region invite`"
    )]
    Unproven,
    #[error(
        "the region is revoked, so its identity key proves nothing: use a new key store, and let another \
         region run `exequatur region invite`"
    )]
    Revoked,
    #[error(
        "the invite has expired, or was used, replaced or withdrawn: ask for another with `exequatur \
         region invite`"
    )]
    InviteEnded,
    #[error("the region is in service, so an invite does not count for it")]
    InService,
}

impl From<&RegionInvitation> for InviteProof {
    fn from(invitation: &RegionInvitation) -> Self {
        let RegionInvitation { region, approval, identity, expires_at, .. } = invitation;
        Self {
            region: region.clone(),
            expires_at: *expires_at,
            identity: *identity,
            approval: *approval,
        }
    }
}

impl Inquiry {
    /// Returns the bytes that a region signs to ask `node` on the connection `channel`.
    #[must_use]
    pub fn signing_bytes(region: RegionNumber, node: NodeId, channel: FixedBytes<32>) -> Vec<u8> {
        envelope::signing_bytes(DOMAIN, &(region, node, channel))
    }

    /// Checks that the machine may have a report. This verifies at most two signatures.
    ///
    /// # Errors
    /// Neither proof counts. If the invite is genuine, the reason is about it.
    pub fn check(&self, facts: &InquiryFacts<'_>) -> Result<(), InquiryRefusal> {
        let row = facts.ledger.region(self.region).ok_or(InquiryRefusal::Unproven)?;
        let signed = Self::signing_bytes(self.region, facts.node, facts.channel);
        let proof = facts.identities.get(&self.region).zip(self.signature.as_ref());
        let is_signed =
            proof.is_some_and(|(identity, signature)| identity.verify(&signed, signature));
        // A region is revoked when its identity key may be stolen, so that key then proves nothing.
        if is_signed && !row.revoked {
            return Ok(());
        }
        let invited = self
            .invite
            .as_ref()
            .and_then(|invite| Some((invite.expires_at, invite.host(self.region, facts)?)));
        match invited {
            None if is_signed => Err(InquiryRefusal::Revoked),
            None => Err(InquiryRefusal::Unproven),
            // Only the region that has written an invite knows whether it has withdrawn it.
            Some((end, host)) if end <= facts.now || host == facts.region && !facts.has_invite => {
                Err(InquiryRefusal::InviteEnded)
            }
            Some(_) if facts.ledger.is_active(self.region) => Err(InquiryRefusal::InService),
            Some(_) => Ok(()),
        }
    }
}

impl InviteProof {
    /// Returns the region that has signed this invite for `invited`, if that is another one and not revoked.
    fn host(&self, invited: RegionNumber, facts: &InquiryFacts<'_>) -> Option<RegionNumber> {
        let (host, _) = facts.identities.iter().find(|(_, key)| **key == self.identity)?;
        let approved = self.region.approval_bytes(facts.ledger.id()?, self.expires_at);
        let is_valid = self.region.number == invited
            && *host != invited
            && !facts.ledger.region(*host)?.revoked
            && self.identity.verify(&approved, &self.approval);
        is_valid.then_some(*host)
    }
}
