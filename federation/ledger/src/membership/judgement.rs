//! Decides whether a node accepts a connection with another node, from the other node's [`Hello`].
//! Both ends use the same rules.
//!
//! The decision is made once for each connection. Membership is checked again on every call.

use exequatur_core::{fixed::FixedBytes, region::RegionNumber, replicable};
use exequatur_verify::jose::from_base64url;
use serde::{Deserialize, Serialize};

use super::{End, Greeting, Hello, HelloRefusal, NodeId};
use crate::{IdentityKey, KeyThumbprint, Member};

/// The node and region that a certificate names, after its chain was verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CertifiedNode {
    /// The region whose CA signed the certificate.
    pub region: RegionNumber,
    /// The node.
    pub node: NodeId,
}

/// A peer's membership, as far as a node knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerStatus {
    /// This node's ledger does not contain the peer yet. The peer is new, or the ledger is behind: a
    /// node that was offline during a change of voters would otherwise refuse the new voters, and
    /// could not reach a quorum. The certificate of the peer's region is sufficient until then.
    Newcomer,
    /// The peer is a member according to the ledger or, before there is one, the pinned genesis or
    /// invite.
    Member {
        /// The peer's region.
        region: RegionNumber,
        /// The peer's identity key.
        key: KnownKey,
    },
    /// The peer is not a member, or has left.
    Stranger,
}

impl PeerStatus {
    /// Returns whether the peer may belong to the region that has certified it.
    #[must_use]
    pub fn belongs_to(&self, certified: RegionNumber) -> bool {
        match self {
            Self::Member { region, .. } => *region == certified,
            Self::Newcomer => true,
            Self::Stranger => false,
        }
    }
}

impl From<Member> for PeerStatus {
    fn from(Member { region, key }: Member) -> Self {
        Self::Member { region, key: KnownKey::Thumbprint(key) }
    }
}

/// A peer's identity key, as far as a node knows it. The ledger contains keys, and Raft's
/// membership contains thumbprints. The thumbprint of a key is computed only when a greeting is
/// judged, because every call reads the peer's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KnownKey {
    /// The key.
    Whole(IdentityKey),
    /// The thumbprint of the key.
    Thumbprint(KeyThumbprint),
}

impl KnownKey {
    fn is(&self, key: &IdentityKey) -> bool {
        match self {
            Self::Whole(known) => known == key,
            Self::Thumbprint(known) => thumbprint(key) == Some(*known),
        }
    }
}

replicable! {
    /// The progress of a peer that a node has witnessed. An entry counts only if it was committed
    /// while the peer had it, because an uncommitted entry may be discarded.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct WitnessedProgress {
        /// The number of starts in the peer's last greeting.
        pub starts: u64,
        /// The highest committed index that the peer acknowledged as durable.
        pub held: u64,
    }
}

/// The facts against which a greeting is checked.
#[derive(Clone, Copy, Debug)]
pub struct Judgement<'a> {
    /// This node's own greeting; its `to` names the intended peer.
    pub own: &'a Greeting,
    /// The feature level in force.
    pub level: u16,
    /// The node and region in the peer's certificate.
    pub certified: CertifiedNode,
    /// The membership of the peer.
    pub peer_status: PeerStatus,
    /// The progress of the peer that this node has witnessed.
    pub witnessed: WitnessedProgress,
}

impl Judgement<'_> {
    /// Checks whether to accept the node that sent `hello`. `end` is that node's end of the
    /// connection, and `channel` identifies the connection.
    ///
    /// # Errors
    /// Returns the reason of the first check that fails.
    pub fn check(
        &self,
        hello: &Hello,
        end: End,
        channel: &FixedBytes<32>,
    ) -> Result<(), HelloRefusal> {
        let theirs = &hello.greeting;
        let own = self.own;
        let certified = CertifiedNode { region: theirs.region, node: theirs.node };
        let belongs = self.peer_status.belongs_to(theirs.region);
        let checks = [
            (certified == self.certified, HelloRefusal::Certificate),
            ((theirs.cluster, theirs.epoch) == (own.cluster, own.epoch), HelloRefusal::Cluster),
            (theirs.genesis == own.genesis, HelloRefusal::Genesis),
            (theirs.to == own.node && theirs.node == own.to, HelloRefusal::Recipient),
            (belongs, HelloRefusal::Member),
            (self.has_common_level(theirs), HelloRefusal::Level),
        ];
        if let Some((_, refused)) = checks.iter().find(|(holds, _)| !holds) {
            return Err(*refused);
        }
        // The signature is verified after all cheap checks, because it costs a hundred times as
        // much.
        let is_key = match self.peer_status {
            PeerStatus::Member { key, .. } => key.is(&hello.key),
            // No key of a newcomer is known yet. It must still prove possession of the key that it
            // shows.
            PeerStatus::Newcomer => true,
            PeerStatus::Stranger => false,
        };
        if !is_key || !hello.verify(end, channel) {
            return Err(HelloRefusal::Proof);
        }
        // The loss of a node is remembered, so only the node itself may cause this refusal.
        if self.has_forgotten(theirs) { Err(HelloRefusal::RolledBack) } else { Ok(()) }
    }

    fn has_common_level(&self, theirs: &Greeting) -> bool {
        theirs.levels.contains(self.level)
            && theirs.levels.lowest <= self.own.levels.highest
            && self.own.levels.lowest <= theirs.levels.highest
    }

    const fn has_forgotten(&self, theirs: &Greeting) -> bool {
        theirs.starts < self.witnessed.starts || theirs.flushed < self.witnessed.held
    }
}

/// Returns the thumbprint of a node's identity key, as in Raft's membership. Returns `None` if the
/// key is invalid.
#[must_use]
pub fn thumbprint(key: &IdentityKey) -> Option<KeyThumbprint> {
    let text = key.to_public().ok()?.thumbprint();
    let bytes = from_base64url(text.as_str())?;
    Some(FixedBytes(bytes.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};

    use super::*;
    use crate::membership::{Build, LEVELS, LevelRange};

    const CHANNEL: FixedBytes<32> = FixedBytes([9; 32]);

    struct Case {
        key: Ed25519KeyPair,
        theirs: Greeting,
        own: Greeting,
        peer_status: PeerStatus,
        witnessed: WitnessedProgress,
        certified: CertifiedNode,
        level: u16,
    }

    fn node(number: u64) -> NodeId {
        NodeId::new(number).unwrap()
    }

    fn region(number: u16) -> RegionNumber {
        RegionNumber::new(number).unwrap()
    }

    fn identity(key: &Ed25519KeyPair) -> IdentityKey {
        IdentityKey::Ed25519(FixedBytes(key.public_key().as_ref().try_into().unwrap()))
    }

    fn good() -> Case {
        let key = Ed25519KeyPair::generate().unwrap();
        let own = Greeting {
            cluster: FixedBytes([1; 16]),
            epoch: 3,
            genesis: FixedBytes([2; 32]),
            region: region(1),
            node: node(11),
            to: node(22),
            levels: LEVELS,
            build: Build { major: 0, minor: 1, patch: 0 },
            starts: 1,
            flushed: 0,
        };
        let theirs = Greeting {
            region: region(2),
            node: node(22),
            to: node(11),
            starts: 5,
            flushed: 70,
            ..own
        };
        let member = Member { region: region(2), key: thumbprint(&identity(&key)).unwrap() };
        Case {
            key,
            theirs,
            own,
            peer_status: member.into(),
            witnessed: WitnessedProgress { starts: 5, held: 70 },
            certified: CertifiedNode { region: region(2), node: node(22) },
            level: 1,
        }
    }

    impl Case {
        fn hello(&self, end: End, channel: &FixedBytes<32>) -> Hello {
            let signature = self.key.sign(&self.theirs.signing_bytes(end, channel));
            Hello {
                greeting: self.theirs,
                key: identity(&self.key),
                signature: FixedBytes(signature.as_ref().try_into().unwrap()),
            }
        }

        fn judge(&self, hello: &Hello) -> Result<(), HelloRefusal> {
            let judgement = Judgement {
                own: &self.own,
                level: self.level,
                certified: self.certified,
                peer_status: self.peer_status,
                witnessed: self.witnessed,
            };
            judgement.check(hello, End::Initiator, &CHANNEL)
        }

        fn verdict(&self) -> Result<(), HelloRefusal> {
            self.judge(&self.hello(End::Initiator, &CHANNEL))
        }
    }

    fn judge_changed(change: impl FnOnce(&mut Case)) -> Result<(), HelloRefusal> {
        let mut case = good();
        change(&mut case);
        case.verdict()
    }

    #[test]
    fn accepts_member_that_proves_its_key() {
        assert_eq!(good().verdict(), Ok(()));
    }

    #[test]
    fn a_certificate_of_another_node_or_region_is_refused() {
        for (other_region, other_node) in [(1, 22), (2, 23)] {
            let other = CertifiedNode { region: region(other_region), node: node(other_node) };
            assert_eq!(
                judge_changed(|case| case.certified = other),
                Err(HelloRefusal::Certificate)
            );
        }
    }

    #[test]
    fn another_federation_and_another_epoch_of_it_are_refused() {
        assert_eq!(
            judge_changed(|c| c.theirs.cluster = FixedBytes([8; 16])),
            Err(HelloRefusal::Cluster)
        );
        assert_eq!(judge_changed(|c| c.theirs.epoch = 2), Err(HelloRefusal::Cluster));
        assert_eq!(
            judge_changed(|c| c.theirs.genesis = FixedBytes([8; 32])),
            Err(HelloRefusal::Genesis)
        );
    }

    #[test]
    fn greeting_with_wrong_recipient_or_sender_is_refused() {
        assert_eq!(judge_changed(|c| c.theirs.to = node(12)), Err(HelloRefusal::Recipient));
        assert_eq!(judge_changed(|c| c.own.to = node(23)), Err(HelloRefusal::Recipient));
    }

    #[test]
    fn non_member_or_wrong_region_is_refused() {
        let peer_status = |peer_status| judge_changed(|c| c.peer_status = peer_status);
        let key = FixedBytes([1; 32]);
        for refused in [PeerStatus::Stranger, Member { region: region(3), key }.into()] {
            assert_eq!(peer_status(refused), Err(HelloRefusal::Member), "{refused:?}");
        }
    }

    #[test]
    fn unregistered_node_must_still_prove_its_key() {
        let mut case = good();
        case.peer_status = PeerStatus::Newcomer;
        assert_eq!(case.verdict(), Ok(()));
        let replayed = case.hello(End::Initiator, &FixedBytes([10; 32]));
        assert_eq!(case.judge(&replayed), Err(HelloRefusal::Proof));
    }

    #[test]
    fn key_other_than_the_registered_one_is_refused() {
        let whole = |case: &Case| PeerStatus::Member {
            region: region(2),
            key: KnownKey::Whole(identity(&case.key)),
        };
        assert_eq!(judge_changed(|c| c.peer_status = whole(c)), Ok(()));
        let other = || Ed25519KeyPair::generate().unwrap();
        assert_eq!(judge_changed(|c| c.key = other()), Err(HelloRefusal::Proof));
        let refused = judge_changed(|c| (c.peer_status, c.key) = (whole(c), other()));
        assert_eq!(refused, Err(HelloRefusal::Proof));
    }

    #[test]
    fn replayed_or_reflected_proof_is_refused() {
        let case = good();
        let replayed = case.hello(End::Initiator, &FixedBytes([10; 32]));
        assert_eq!(case.judge(&replayed), Err(HelloRefusal::Proof));
        let mirrored = case.hello(End::Responder, &CHANNEL);
        assert_eq!(case.judge(&mirrored), Err(HelloRefusal::Proof));
        let mut changed = case.hello(End::Initiator, &CHANNEL);
        changed.greeting.flushed += 1;
        assert_eq!(case.judge(&changed), Err(HelloRefusal::Proof));
    }

    #[test]
    fn a_node_without_the_level_in_force_is_refused() {
        let old = LevelRange { lowest: 1, highest: 1 };
        let new = LevelRange { lowest: 1, highest: 2 };
        let refused = judge_changed(|c| (c.level, c.own.levels, c.theirs.levels) = (2, new, old));
        assert_eq!(refused, Err(HelloRefusal::Level));
        assert_eq!(judge_changed(|c| c.theirs.levels = new), Ok(()));
    }

    #[test]
    fn a_node_that_forgot_committed_entries_or_starts_is_refused() {
        assert_eq!(judge_changed(|c| c.theirs.flushed = 69), Err(HelloRefusal::RolledBack));
        assert_eq!(judge_changed(|c| c.theirs.starts = 4), Err(HelloRefusal::RolledBack));
        assert_eq!(judge_changed(|c| (c.theirs.starts, c.theirs.flushed) = (6, 71)), Ok(()));
    }
}
