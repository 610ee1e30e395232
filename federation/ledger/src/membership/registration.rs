//! The registration of a node in its region's database, by which the nodes of a federation find
//! each other. Regions tell each other the registrations of their nodes. A new machine decides from
//! the registrations whether it founds a ledger or joins one.
//!
//! The region's identity key signs each registration. So access to the database is not enough to
//! become a member or to redirect connections.

use std::collections::BTreeMap;

use exequatur_core::{
    fixed::{CapacityError, Digest, List},
    region::RegionNumber,
    time::UnixTime,
};
use serde::{Deserialize, Serialize};

use super::{ClusterId, Invitation, NodeId, NodeTicket, thumbprint};
use crate::{IdentityKey, LedgerId, Member, Signature, envelope, framed};

const DOMAIN: &[u8] = b"exequatur node registration\0";

/// The content of a registration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredNode {
    /// The ticket of the node.
    pub ticket: NodeTicket,
    /// The federation that the node belongs to.
    pub cluster: ClusterId,
    /// The epoch of the federation.
    pub epoch: u32,
    /// The SHA-256 of the genesis frame.
    pub genesis: Digest,
    /// The host and port for other nodes. Empty if the node accepts no connections.
    pub address: String,
    /// The digest of the federation document that the node applies. The region's database has it.
    pub policy: Digest,
    /// The time of the signature. Of two registrations of a node, the later one is valid.
    pub registered_at: UnixTime,
}

/// A node of a region, with the region's signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The node.
    pub node: RegisteredNode,
    /// The signature of the region's identity key.
    pub signature: Signature,
}

framed!(Registration);

impl RegisteredNode {
    /// Returns the bytes that the region's identity key signs.
    #[must_use]
    pub fn signing_bytes(&self) -> Vec<u8> {
        envelope::signing_bytes(DOMAIN, self)
    }

    /// Returns the id of the node.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.ticket.description.node
    }

    /// Returns the region of the node.
    #[must_use]
    pub const fn region(&self) -> RegionNumber {
        self.ticket.description.region
    }

    /// Returns the ledger that the node belongs to.
    #[must_use]
    pub const fn ledger(&self) -> LedgerId {
        LedgerId { cluster: self.cluster, epoch: self.epoch }
    }

    /// Returns the latest ledger of the node's region, if it is later than that of the node. The
    /// region may then have continued without the node. `identity` is the region's identity key.
    #[must_use]
    pub fn successor(
        &self,
        registrations: &[Registration],
        identity: &IdentityKey,
    ) -> Option<LedgerId> {
        let is_later = |known: &&Registration| {
            known.node.region() == self.region()
                && known.node.epoch > self.epoch
                && known.verify(identity)
        };
        let later = registrations.iter().filter(is_later).map(|known| known.node.ledger());
        later.max_by_key(|ledger| ledger.epoch)
    }

    fn member(&self) -> Option<(NodeId, Member)> {
        let description = &self.ticket.description;
        let key = thumbprint(&description.key)?;
        Some((self.id(), Member { region: description.region, key }))
    }
}

impl Registration {
    /// Returns whether the region's identity key signed the registration.
    #[must_use]
    pub fn verify(&self, region_identity: &IdentityKey) -> bool {
        region_identity.verify(&self.node.signing_bytes(), &self.signature)
    }

    /// Returns whether a stored document registers a node of another region than `own`. That of a
    /// removed node is empty and has no region.
    #[must_use]
    pub fn is_foreign(document: &[u8], own: RegionNumber) -> bool {
        Self::open(document).is_ok_and(|known| known.node.region() != own)
    }
}

/// The facts from which a new machine finds its place in the region.
#[derive(Clone, Copy, Debug)]
pub struct Arrival<'a> {
    /// The region of the machine.
    pub region: RegionNumber,
    /// The identity keys of all regions with a number. That of this region is the one on this
    /// machine.
    pub identities: &'a BTreeMap<RegionNumber, IdentityKey>,
    /// The registrations in the region's database and in its invite.
    pub registrations: &'a [Registration],
    /// True if another node uses the database now.
    pub in_use: bool,
    /// True if this machine accepts connections from other nodes.
    pub has_peers: bool,
    /// True if the operator says that all other machines of the region are permanently lost.
    pub others_lost: bool,
}

/// What a new machine does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// It founds the region's ledger.
    Founds,
    /// It joins a ledger.
    Joins(Home),
}

/// The ledger that a new machine joins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home {
    /// The ledger.
    pub ledger: LedgerId,
    /// The SHA-256 of its genesis frame.
    pub genesis: Digest,
    /// The region of the new machine.
    pub region: RegionNumber,
    /// The nodes that belong to the ledger.
    pub members: Vec<(NodeId, Member)>,
}

/// The reason why a new machine has no place in the region.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum PlacementError {
    #[error(
        "the region's database belongs to nodes with another identity key than this machine: copy \
         the key store from node {node}, or configure the same slot of the HSM. If the old key is \
         lost, and all other machines are stopped permanently, run `exequatur recover`"
    )]
    OtherIdentity { node: NodeId },
    #[error(
        "another node uses the region's database, and its ledger has the region's revocations. If \
         this machine replaces it, stop it and run the command again. If both are to serve, set \
         `listen.peer` in the region file of both machines, and restart that node first"
    )]
    InUse,
    #[error(
        "the ledger has {nodes} other node(s), and this machine could not connect with them: set \
         `listen.peer` in the region file"
    )]
    NoPeerPort { nodes: usize },
    #[error(
        "the region belongs to a federation, and this machine knows no node of it: let another region \
         run `exequatur region invite`, and run `exequatur init --invite FILE` here"
    )]
    NotInvited,
    #[error(
        "the region's ledger is on node {node}{}, which is not running: start it, and run the \
         command again. If all other machines of the region are permanently lost, run \
         `exequatur recover`",
        at(address)
    )]
    NotRunning {
        node: NodeId,
        /// The address of the node, if it has one.
        address: String,
    },
    #[error(
        "node {node} of the region accepts no connections from this machine: set `listen.peer` in \
         its region file, and `cluster.address` if the region's database is on its machine. Restart \
         it, and run the command again"
    )]
    NoAddress { node: NodeId },
}

fn at(address: &str) -> String {
    if address.is_empty() { String::new() } else { format!(" at {address}") }
}

impl Arrival<'_> {
    /// Decides what the machine does.
    ///
    /// # Errors
    /// See [`PlacementError`]. Nothing may be changed then.
    pub fn place(&self) -> Result<Place, PlacementError> {
        let is_signed = |known: &&Registration| {
            let identity = self.identities.get(&known.node.region());
            identity.is_some_and(|identity| known.verify(identity))
        };
        let nodes = self.registrations.iter().filter(is_signed).map(|known| &known.node);
        let (own, others): (Vec<&RegisteredNode>, Vec<&RegisteredNode>) =
            nodes.partition(|node| node.region() == self.region);
        // The nodes of earlier epochs are lost, or have followed.
        let Some(latest) = own.iter().max_by_key(|node| node.epoch) else {
            let mut strange = self.registrations.iter().map(|known| &known.node);
            return match strange.find(|node| node.region() == self.region) {
                Some(other) if !self.others_lost => {
                    Err(PlacementError::OtherIdentity { node: other.id() })
                }
                Some(_) | None => self.begins(&others),
            };
        };
        let nodes = own.iter().filter(|node| node.ledger() == latest.ledger());
        let nodes: Vec<&RegisteredNode> = nodes.copied().collect();
        match nodes.len() {
            _ if self.others_lost => self.begins(&others),
            // A machine that connects with no other one replaces one that does not either.
            1 if !self.has_peers && latest.address.is_empty() => self.begins(&others),
            machines if !self.has_peers => Err(PlacementError::NoPeerPort { nodes: machines }),
            _ => self.joins(latest, &nodes, &others),
        }
    }

    /// Founds the region's ledger, or joins that of the other regions if there are any.
    fn begins(&self, others: &[&RegisteredNode]) -> Result<Place, PlacementError> {
        match others.iter().max_by_key(|node| node.epoch) {
            _ if self.in_use => Err(PlacementError::InUse),
            Some(_) if !self.has_peers => Err(PlacementError::NoPeerPort { nodes: others.len() }),
            Some(latest) => Ok(Place::Joins(self.home(latest, others))),
            None if self.identities.len() > 1 || self.has_other_regions() => {
                Err(PlacementError::NotInvited)
            }
            None => Ok(Place::Founds),
        }
    }

    /// Returns whether the database has nodes of other regions, even if their signatures cannot be checked.
    fn has_other_regions(&self) -> bool {
        self.registrations.iter().any(|known| known.node.region() != self.region)
    }

    /// Joins the other machines of the region.
    fn joins(
        &self,
        first: &RegisteredNode,
        nodes: &[&RegisteredNode],
        others: &[&RegisteredNode],
    ) -> Result<Place, PlacementError> {
        let node = first.id();
        if !self.in_use {
            return Err(PlacementError::NotRunning { node, address: first.address.clone() });
        }
        if nodes.iter().all(|node| node.address.is_empty()) {
            Err(PlacementError::NoAddress { node })
        } else {
            Ok(Place::Joins(self.home(first, &[nodes, others].concat())))
        }
    }

    /// Returns the ledger of a node, with those of `nodes` that belong to it.
    fn home(&self, first: &RegisteredNode, nodes: &[&RegisteredNode]) -> Home {
        let members = nodes.iter().filter(|node| node.ledger() == first.ledger());
        Home {
            ledger: first.ledger(),
            genesis: first.genesis,
            region: self.region,
            members: members.filter_map(|node| node.member()).collect(),
        }
    }
}

impl Home {
    /// Returns the region's invitation for a new node.
    ///
    /// # Errors
    /// The region has more nodes than a federation may have.
    pub fn invitation(
        self,
        node: NodeId,
        expires_at: UnixTime,
    ) -> Result<Invitation, CapacityError> {
        let Self { ledger, genesis, region, members } = self;
        let LedgerId { cluster, epoch } = ledger;
        let members = List::new(members)?;
        Ok(Invitation { cluster, epoch, genesis, node, region, expires_at, members })
    }
}

#[cfg(test)]
pub(super) mod testing {
    use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
    use exequatur_core::fixed::FixedBytes;

    use super::*;
    use crate::membership::{Build, LEVELS, NodeDescription};

    /// A region with its identity key.
    pub(in crate::membership) struct Region {
        key: Ed25519KeyPair,
        number: RegionNumber,
    }

    impl Region {
        pub(in crate::membership) fn new(number: u16) -> Self {
            let number = RegionNumber::new(number).unwrap();
            Self { key: Ed25519KeyPair::generate().unwrap(), number }
        }

        pub(in crate::membership) fn identity(&self) -> IdentityKey {
            IdentityKey::Ed25519(FixedBytes(self.key.public_key().as_ref().try_into().unwrap()))
        }

        pub(in crate::membership) fn sign(&self, bytes: &[u8]) -> Signature {
            FixedBytes(self.key.sign(bytes).as_ref().try_into().unwrap())
        }

        pub(in crate::membership) fn registers(
            &self,
            id: u64,
            epoch: u32,
            address: &str,
        ) -> Registration {
            let description = NodeDescription {
                federation: FixedBytes([1; 32]),
                region: self.number,
                node: NodeId::new(id).unwrap(),
                key: self.identity(),
                levels: LEVELS,
                build: Build { major: 0, minor: 1, patch: 0 },
            };
            let signature = self.sign(&description.signing_bytes());
            let node = RegisteredNode {
                ticket: NodeTicket { description, signature },
                cluster: FixedBytes([2; 16]),
                epoch,
                genesis: FixedBytes([3; 32]),
                address: address.to_owned(),
                policy: FixedBytes([4; 32]),
                registered_at: UnixTime::from_seconds(1),
            };
            Registration { signature: self.sign(&node.signing_bytes()), node }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{testing::Region, *};

    type Identities = BTreeMap<RegionNumber, IdentityKey>;

    #[test]
    fn only_a_registration_of_another_region_is_foreign() {
        let own = RegionNumber::new(1).unwrap();
        let document = |region| Region::new(region).registers(1, 0, "192.0.2.1:8445").seal();
        for (document, expected) in [(document(1), false), (document(2), true), (vec![], false)] {
            assert_eq!(Registration::is_foreign(&document, own), expected);
        }
    }

    /// A machine of region 1 with the same files as the others, while they are running.
    fn arrival<'a>(identities: &'a Identities, registrations: &'a [Registration]) -> Arrival<'a> {
        Arrival {
            region: RegionNumber::new(1).unwrap(),
            identities,
            registrations,
            in_use: true,
            has_peers: true,
            others_lost: false,
        }
    }

    fn identities(regions: &[(u16, &Region)]) -> Identities {
        let number = |number: u16| RegionNumber::new(number).unwrap();
        regions.iter().map(|(at, region)| (number(*at), region.identity())).collect()
    }

    /// The ids of the members of the ledger that the machine joins, or none if it founds one.
    fn place(arrival: Arrival<'_>) -> Result<Vec<u64>, PlacementError> {
        arrival.place().map(|place| match place {
            Place::Founds => Vec::new(),
            Place::Joins(home) => home.members.iter().map(|(id, _)| id.bits()).collect(),
        })
    }

    #[test]
    fn a_new_machine_founds_the_ledger_or_joins_it_or_is_refused() {
        let region = Region::new(1);
        let other = Region::new(1);
        let ours = identities(&[(1, &region)]);
        let theirs = identities(&[(1, &other)]);
        let node = NodeId::new(1).unwrap();
        let one = region.registers(1, 0, "192.0.2.1:8445");
        let silent = region.registers(1, 0, "");
        let two = region.registers(2, 0, "192.0.2.2:8445");
        let later = region.registers(3, 1, "192.0.2.3:8445");
        let founds = Ok(Vec::new());
        let alone = [one.clone()];
        let both = [one.clone(), two];
        let lone = arrival(&ours, &alone);
        let several = arrival(&ours, &both);
        // An empty database, or one from before nodes were registered.
        assert_eq!(place(Arrival { in_use: false, ..arrival(&ours, &[]) }), founds);
        assert_eq!(place(arrival(&ours, &[])), Err(PlacementError::InUse));
        assert_eq!(place(several), Ok(vec![1, 2]));
        assert_eq!(place(arrival(&ours, &[one, later])), Ok(vec![3]), "the latest epoch");
        let silent = [silent];
        assert_eq!(place(arrival(&ours, &silent)), Err(PlacementError::NoAddress { node }));

        let stopped = Arrival { in_use: false, ..lone };
        let address = "192.0.2.1:8445".to_owned();
        assert_eq!(place(stopped), Err(PlacementError::NotRunning { node, address }));
        assert_eq!(place(Arrival { others_lost: true, ..stopped }), founds);
        assert_eq!(place(Arrival { others_lost: true, ..several }), Err(PlacementError::InUse));

        let without = Arrival { has_peers: false, ..arrival(&ours, &silent) };
        assert_eq!(place(without), Err(PlacementError::InUse));
        assert_eq!(place(Arrival { in_use: false, ..without }), founds, "it replaces the machine");
        // The other machine may only be restarting.
        for (known, nodes) in [(lone, 1), (several, 2)] {
            let without = Arrival { has_peers: false, in_use: false, ..known };
            assert_eq!(place(without), Err(PlacementError::NoPeerPort { nodes }));
        }

        let strange = Arrival { identities: &theirs, ..stopped };
        assert_eq!(place(strange), Err(PlacementError::OtherIdentity { node }));
        assert_eq!(place(Arrival { others_lost: true, ..strange }), founds);
    }

    #[test]
    fn a_machine_of_a_region_with_others_never_founds_a_ledger() {
        let region = Region::new(1);
        let other = Region::new(2);
        let regions = identities(&[(1, &region), (2, &other)]);
        let there = other.registers(8, 0, "198.51.100.1:8445");
        let first = [there.clone()];
        let first = Arrival { in_use: false, ..arrival(&regions, &first) };
        assert_eq!(place(first), Ok(vec![8]), "the first machine of the region");
        let refused = Err(PlacementError::NoPeerPort { nodes: 1 });
        assert_eq!(place(Arrival { has_peers: false, ..first }), refused);
        let alone = Arrival { in_use: false, ..arrival(&regions, &[]) };
        assert_eq!(place(alone), Err(PlacementError::NotInvited));
        // Only registrations that the key of their own region has signed count.
        let forged = [region.registers(8, 0, "198.51.100.1:8445")].map(|mut forged| {
            forged.node.ticket.description.region = RegionNumber::new(2).unwrap();
            forged
        });
        let forged = Arrival { in_use: false, ..arrival(&regions, &forged) };
        assert_eq!(place(forged), Err(PlacementError::NotInvited));

        let both = [region.registers(1, 0, "192.0.2.1:8445"), there];
        let second = arrival(&regions, &both);
        assert_eq!(place(second), Ok(vec![1, 8]), "a further machine");
        let lost = Arrival { others_lost: true, in_use: false, ..second };
        assert_eq!(place(lost), Ok(vec![8]), "the region's other machines are lost");
    }

    #[test]
    fn later_epoch_shows_that_the_region_continued() {
        let region = Region::new(1);
        let other = Region::new(2);
        let own = region.registers(1, 1, "192.0.2.1:8445");
        let successor = |known: &[Registration]| {
            let latest = own.node.successor(known, &region.identity());
            latest.map(|ledger| ledger.epoch)
        };
        let of_epoch = |epoch| region.registers(2, epoch, "192.0.2.2:8445");
        assert_eq!(successor(&[own.clone(), of_epoch(0), of_epoch(1)]), None);
        assert_eq!(successor(&[of_epoch(3), of_epoch(2)]), Some(3));
        let elsewhere = other.registers(8, 9, "198.51.100.1:8445");
        let forged = Registration { signature: own.signature, ..of_epoch(9) };
        assert_eq!(successor(&[elsewhere, forged]), None);
    }

    #[test]
    fn only_the_identity_key_registers_a_node() {
        let region = Region::new(1);
        let registration = region.registers(1, 0, "192.0.2.1:8445");
        assert!(registration.verify(&region.identity()));
        assert_eq!(Registration::open(&registration.seal()), Ok(registration.clone()));
        let mut moved = registration.clone();
        moved.node.address = "198.51.100.1:8445".to_owned();
        assert!(!moved.verify(&region.identity()));
        // The ticket of the node is signed by the same key.
        let signature = registration.node.ticket.signature;
        assert!(!Registration { signature, ..registration }.verify(&region.identity()));
    }
}
