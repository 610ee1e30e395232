//! The documents by which a region joins a federation: the invite of a region that belongs to it,
//! and the request of the new one. An operator carries the invite, and the new region sends its request
//! to the peer port of the other one.

use std::collections::BTreeMap;

use exequatur_core::{
    fixed::{Digest, FixedBytes},
    issuer::tiebreaker_issuer,
    region::RegionNumber,
    time::UnixTime,
};
use exequatur_verify::jose::sha256;
use serde::{Deserialize, Serialize};

use super::{NodeId, RegisteredNode, Registration};
use crate::{IdentityKey, LedgerId, Signature, envelope, framed};

const APPROVAL_DOMAIN: &[u8] = b"exequatur invited region\0";
const INVITE_DOMAIN: &[u8] = b"exequatur region invite\0";
const REQUEST_DOMAIN: &[u8] = b"exequatur region request\0";

/// The number of hexadecimal digits in a fingerprint: 128 bits.
const FINGERPRINT_DIGITS: usize = 32;
/// The number of digits between two hyphens of a fingerprint.
const GROUP_DIGITS: usize = 4;

/// A region that joins a federation, as its invite describes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewRegion {
    /// The name of the region.
    pub name: String,
    /// The number of the region in the ledger.
    pub number: RegionNumber,
    /// The jurisdiction of the region.
    pub jurisdiction: String,
    /// `iss` of the tokens that the region issues.
    pub issuer: String,
    /// The value that the region's users have in the claim for the home region.
    pub users: String,
}

/// A file that a provider of the inviting region names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderFile {
    /// The position of the provider among the `[[provider]]` tables, from 0.
    pub provider: u32,
    /// The key that names the file, such as `ca_file`.
    pub key: String,
    /// The certificates of a `ca_file` as PEM, if they fit into the invite. No other file travels.
    pub certificates: Option<String>,
}

/// The content of a region's invite.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionInvitation {
    /// The invited region.
    pub region: NewRegion,
    /// The inviting region's signature of `region` and `expires_at` for its ledger. The request
    /// returns it, so that the invited region cannot choose another jurisdiction, other users or a
    /// later end.
    pub approval: Signature,
    /// The identity key of the region that invites.
    pub identity: IdentityKey,
    /// The federation document at the time of the invite.
    pub federation: String,
    /// The providers and claim rules in the region file of the region that invites.
    pub rules: String,
    /// The files that those providers need.
    pub provider_files: Vec<ProviderFile>,
    /// The nodes of the federation with their addresses.
    pub nodes: Vec<Registration>,
    /// The time until which the invited region may be admitted.
    pub expires_at: UnixTime,
}

/// A region's invitation to another region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionInvite {
    /// The content of the invite.
    pub invitation: RegionInvitation,
    /// The signature of the inviting region's identity key.
    pub signature: Signature,
}

/// The content of a region's request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applicant {
    /// The region.
    pub region: NewRegion,
    /// The signature of `region` and `expires_at` in the invite.
    pub approval: Signature,
    /// The end of the invite.
    pub expires_at: UnixTime,
    /// The identity key of the region.
    pub identity: IdentityKey,
    /// The region's entry for the federation document, as JSON.
    pub description: String,
    /// The first node of the region, and the ledger that it has pinned.
    pub node: Registration,
}

/// A region's request to join a federation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionRequest {
    /// The content of the request.
    pub applicant: Applicant,
    /// The signature of the region's identity key.
    pub signature: Signature,
}

/// The answer to a region's request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinAnswer {
    /// The request waits for approvals.
    Pending,
    /// The region belongs to the federation.
    Admitted {
        /// The federation document in force.
        document: String,
        /// The nodes of the federation with their addresses.
        nodes: Vec<Registration>,
    },
    /// The request cannot be approved, for this reason.
    Refused(String),
    /// The node cannot answer now, for this reason.
    Unavailable(String),
}

framed!(RegionInvite, RegionRequest, JoinAnswer);

/// The reason why a region's invite is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegionInviteError {
    /// The signature does not match.
    #[error("the invite was changed after its region had signed it: copy the file again")]
    Changed,
    /// The invite has expired.
    #[error("the invite expired {seconds} s ago: ask for another with `exequatur region invite`")]
    Expired {
        /// The seconds since it expired.
        seconds: u64,
    },
}

/// The reason why a region's request is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RegionRequestError {
    #[error("the request was changed after its region had signed it")]
    Changed,
    #[error(
        "no region of this federation has invited `{region}` as the request describes it: write an \
         invite with `exequatur region invite`, and let `{region}` begin again with it"
    )]
    NotInvited { region: String },
    #[error(
        "the request is for another federation, or for an earlier epoch of this one: write an \
         invite with `exequatur region invite`, and let `{region}` begin again with it"
    )]
    OtherFederation { region: String },
    #[error(
        "the request contains no address of `{region}`: set `cluster.address` in its region file"
    )]
    NoAddress { region: String },
    #[error(
        "`{region}` has the address {address}, which belongs to node {node}: set `cluster.address` \
         in its region file, and run `exequatur init --invite FILE` again"
    )]
    Address { region: String, address: String, node: NodeId },
    #[error(
        "the invite of `{region}` expired {seconds} s ago. Write another invite with `exequatur \
         region invite`. Then run `exequatur init --invite FILE` in `{region}` again"
    )]
    Expired { region: String, seconds: u64 },
}

/// The federation that a region asks to join, as one of its nodes knows it.
#[derive(Clone, Copy, Debug)]
pub struct HostFederation<'a> {
    /// SHA-256 of the federation's name.
    pub federation: Digest,
    /// The ledger of the federation.
    pub ledger: LedgerId,
    /// The SHA-256 of the ledger's genesis frame.
    pub genesis: Digest,
    /// The identity keys of the regions.
    pub identities: &'a BTreeMap<RegionNumber, IdentityKey>,
    /// The nodes with their addresses.
    pub nodes: &'a [Registration],
    /// The present time.
    pub now: UnixTime,
}

/// Returns a short text that identifies an identity key, for people who compare it.
#[must_use]
pub fn fingerprint(identity: &IdentityKey) -> String {
    let digest = FixedBytes(sha256(identity.to_string().as_bytes())).to_string();
    let mut text = String::new();
    for (at, digit) in digest.chars().take(FINGERPRINT_DIGITS).enumerate() {
        if at > 0 && at.is_multiple_of(GROUP_DIGITS) {
            text.push('-');
        }
        text.push(digit);
    }
    text
}

impl NewRegion {
    /// Returns whether the region is invited as a tiebreaker. Its issuer says so, which the invite
    /// signs.
    #[must_use]
    pub fn is_tiebreaker(&self) -> bool {
        self.issuer == tiebreaker_issuer(&self.name)
    }

    /// Returns the bytes that the inviting region's identity key signs to approve the region.
    #[must_use]
    pub fn approval_bytes(&self, ledger: LedgerId, expires_at: UnixTime) -> Vec<u8> {
        envelope::signing_bytes(APPROVAL_DOMAIN, &(ledger.cluster, ledger.epoch, self, expires_at))
    }
}

impl RegionInvitation {
    /// Returns the bytes that the inviting region's identity key signs.
    #[must_use]
    pub fn signing_bytes(&self) -> Vec<u8> {
        envelope::signing_bytes(INVITE_DOMAIN, self)
    }
}

impl RegionInvite {
    /// Checks whether the invite is unchanged and has not expired. The invited region knows no key
    /// of the federation yet, so an operator compares the fingerprint of the inviting region.
    pub fn check(&self, now: UnixTime) -> Result<(), RegionInviteError> {
        let Self { invitation, signature } = self;
        if !invitation.identity.verify(&invitation.signing_bytes(), signature) {
            return Err(RegionInviteError::Changed);
        }
        if invitation.expires_at <= now {
            let seconds = now.since(invitation.expires_at);
            return Err(RegionInviteError::Expired { seconds });
        }
        Ok(())
    }
}

impl Applicant {
    /// Returns the bytes that the region's identity key signs.
    #[must_use]
    pub fn signing_bytes(&self) -> Vec<u8> {
        envelope::signing_bytes(REQUEST_DOMAIN, self)
    }
}

impl RegionRequest {
    /// Checks whether the request is unchanged, fits the federation and, last, has not expired.
    pub fn check(&self, host: &HostFederation<'_>) -> Result<(), RegionRequestError> {
        let Applicant { region, approval, expires_at, identity, node: registration, .. } =
            &self.applicant;
        let RegisteredNode { ticket, address, .. } = &registration.node;
        // The applicant's own signatures show only that it has the key. The approval below shows
        // that it was invited.
        let is_signed = identity.verify(&self.applicant.signing_bytes(), &self.signature)
            && registration.verify(identity)
            && ticket.verify(identity);
        if !is_signed || ticket.description.region != region.number {
            return Err(RegionRequestError::Changed);
        }
        let name = || region.name.clone();
        let asked = (ticket.description.federation, registration.node.ledger());
        if (asked, registration.node.genesis) != ((host.federation, host.ledger), host.genesis) {
            return Err(RegionRequestError::OtherFederation { region: name() });
        }
        let approved = region.approval_bytes(host.ledger, *expires_at);
        if !host.identities.values().any(|member| member.verify(&approved, approval)) {
            return Err(RegionRequestError::NotInvited { region: name() });
        }
        if address.is_empty() {
            return Err(RegionRequestError::NoAddress { region: name() });
        }
        let id = registration.node.id();
        // A repeated request finds its own node among the registrations.
        let mut others = host.nodes.iter().map(|known| &known.node).filter(|node| node.id() != id);
        match others.find(|node| node.address == *address) {
            Some(other) => Err(RegionRequestError::Address {
                region: name(),
                address: address.clone(),
                node: other.id(),
            }),
            None if *expires_at <= host.now => Err(RegionRequestError::Expired {
                region: name(),
                seconds: host.now.since(*expires_at),
            }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::registration::testing::Region;

    const END: UnixTime = UnixTime::from_seconds(100);

    fn new_region(number: u16) -> NewRegion {
        NewRegion {
            name: "us-east".to_owned(),
            number: RegionNumber::new(number).unwrap(),
            jurisdiction: "US".to_owned(),
            issuer: "https://us-east.id.example".to_owned(),
            users: "us".to_owned(),
        }
    }

    /// Returns the signature with which a region invites another one.
    fn approval(by: &Region, region: &NewRegion) -> Signature {
        let ledger = LedgerId { cluster: FixedBytes([2; 16]), epoch: 0 };
        by.sign(&region.approval_bytes(ledger, END))
    }

    fn invite(region: &Region) -> RegionInvite {
        let invitation = RegionInvitation {
            region: new_region(2),
            approval: approval(region, &new_region(2)),
            identity: region.identity(),
            federation: "[federation]".to_owned(),
            rules: String::new(),
            provider_files: Vec::new(),
            nodes: vec![region.registers(1, 0, "192.0.2.1:8445")],
            expires_at: END,
        };
        RegionInvite { signature: region.sign(&invitation.signing_bytes()), invitation }
    }

    fn request(region: &Region, applicant: Applicant) -> RegionRequest {
        RegionRequest { signature: region.sign(&applicant.signing_bytes()), applicant }
    }

    #[test]
    fn an_invite_is_accepted_unchanged_until_it_expires() {
        let invite = invite(&Region::new(1));
        let later = UnixTime::from_seconds(100);
        let before = UnixTime::from_seconds(99);
        assert_eq!(RegionInvite::open(&invite.seal()), Ok(invite.clone()));
        assert_eq!(invite.check(before), Ok(()));
        assert_eq!(invite.check(later), Err(RegionInviteError::Expired { seconds: 0 }));
        let changes: [fn(&mut RegionInvitation); 5] = [
            |invitation| invitation.region = new_region(3),
            |invitation| invitation.identity = Region::new(1).identity(),
            |invitation| invitation.federation.push('\n'),
            |invitation| invitation.nodes.clear(),
            |invitation| invitation.expires_at = UnixTime::from_seconds(1_000),
        ];
        for change in changes {
            let mut changed = invite.clone();
            change(&mut changed.invitation);
            assert_eq!(changed.check(before), Err(RegionInviteError::Changed));
        }
    }

    #[test]
    fn a_request_is_checked_against_the_federation() {
        let host = Region::new(1);
        let region = Region::new(2);
        let other = Region::new(2);
        let nodes = [host.registers(1, 0, "192.0.2.1:8445")];
        let identities = BTreeMap::from([(RegionNumber::new(1).unwrap(), host.identity())]);
        let node = region.registers(2, 0, "198.51.100.1:8445");
        let facts = HostFederation {
            federation: node.node.ticket.description.federation,
            ledger: node.node.ledger(),
            genesis: node.node.genesis,
            identities: &identities,
            nodes: &nodes,
            now: UnixTime::from_seconds(99),
        };
        let applicant = Applicant {
            region: new_region(2),
            approval: approval(&host, &new_region(2)),
            expires_at: END,
            identity: region.identity(),
            description: String::new(),
            node,
        };
        let right = request(&region, applicant.clone());
        assert_eq!(RegionRequest::open(&right.seal()), Ok(right.clone()));
        assert_eq!(right.check(&facts), Ok(()));

        let name = || "us-east".to_owned();
        let with = |node| request(&region, Applicant { node, ..applicant.clone() });
        let expired = Err(RegionRequestError::Expired { region: name(), seconds: 0 });
        assert_eq!(right.check(&HostFederation { now: END, ..facts }), expired);
        let longer = Applicant { expires_at: UnixTime::from_seconds(200), ..applicant.clone() };
        let refused = Err(RegionRequestError::NotInvited { region: name() });
        assert_eq!(request(&region, longer).check(&facts), refused);
        let later = LedgerId { epoch: 1, ..facts.ledger };
        let strange = Err(RegionRequestError::OtherFederation { region: name() });
        for facts in [
            HostFederation { federation: FixedBytes([9; 32]), ..facts },
            HostFederation { ledger: later, ..facts },
            HostFederation { genesis: FixedBytes([9; 32]), ..facts },
        ] {
            assert_eq!(right.check(&facts), strange);
        }
        // The region was invited with another jurisdiction, and approves itself.
        let changed = NewRegion { jurisdiction: "EU".to_owned(), ..new_region(2) };
        for approval in [applicant.approval, approval(&region, &changed)] {
            let changed = Applicant { region: changed.clone(), approval, ..applicant.clone() };
            assert_eq!(request(&region, changed).check(&facts), refused);
        }
        let silent = with(region.registers(2, 0, ""));
        assert_eq!(silent.check(&facts), Err(RegionRequestError::NoAddress { region: name() }));
        let address = "192.0.2.1:8445".to_owned();
        let node = NodeId::new(1).unwrap();
        let taken = Err(RegionRequestError::Address { region: name(), address, node });
        assert_eq!(with(region.registers(2, 0, "192.0.2.1:8445")).check(&facts), taken);

        let renamed = NewRegion { name: "us-west".to_owned(), ..new_region(2) };
        let node = other.registers(2, 0, "198.51.100.1:8445");
        for changed in [
            RegionRequest {
                applicant: Applicant { region: renamed, ..applicant.clone() },
                ..right.clone()
            },
            request(&region, Applicant { region: new_region(3), ..applicant.clone() }),
            request(&region, Applicant { identity: other.identity(), ..applicant.clone() }),
            request(&region, Applicant { node, ..applicant.clone() }),
        ] {
            assert_eq!(changed.check(&facts), Err(RegionRequestError::Changed));
        }
    }

    #[test]
    fn a_fingerprint_is_short_and_differs_with_the_key() {
        let one = Region::new(1).identity();
        let two = Region::new(1).identity();
        let text = fingerprint(&one);
        assert_eq!((text.len(), text.split('-').count()), (39, 8), "{text}");
        assert_eq!(text, fingerprint(&one));
        assert_ne!(text, fingerprint(&two));
    }
}
