//! The commands of the ledger: a closed set with fixed-width fields.
//!
//! The order of variants and fields is the wire format and never changes. New ones are added at the
//! end, under a new kind or behind a higher feature level.

use exequatur_core::{
    fixed::{Digest, FixedBytes, List},
    region::RegionNumber,
    replicable,
    time::{Ttl, UnixTime},
};
use exequatur_verify::status_list::ListId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Erasure, ErasureProgress, IdentityKey, KeyAlgorithm, KeyPurpose, KeyThumbprint, Kind,
    LedgerKey, Signature,
};
use crate::membership::{ClusterId, NodeId, NodeTicket};

/// The maximum number of regions in a federation. Up to this number, two-region rules, medians and
/// status output stay readable.
pub const REGIONS_MAX: usize = 64;
/// The maximum number of founders of a federation.
pub const FOUNDERS_MAX: usize = 32;
/// The maximum number of regions that may stand in for one region.
pub const STAND_INS_MAX: usize = 4;
/// The maximum number of hashes in a consistency proof (RFC 6962 section 2.1.2, for a tree of 2^63
/// leaves).
pub const PROOF_HASHES_MAX: usize = 64;
/// The maximum number of cosignatures in one command.
pub const COSIGNATURES_MAX: usize = 64;

replicable! {
    /// The first entry of the ledger, which defines the founders, regions and policy of the
    /// federation.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Genesis {
        /// The random id of the federation, which is part of every signature.
        pub cluster: ClusterId,
        /// The epoch: 0 at first, and one higher after each recovery from a survivor.
        pub epoch: u32,
        /// The feature level at which the ledger starts.
        pub level: u16,
        /// Digest and version of the federation document.
        pub policy: PolicyVersion,
        /// The regions of the federation.
        pub regions: List<RegionEntry, REGIONS_MAX>,
        /// The founding nodes. Each of them becomes a voter.
        pub founders: List<NodeTicket, FOUNDERS_MAX>,
    }
}

replicable! {
    /// A version of a configuration file.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct PolicyVersion {
        /// The SHA-256 digest of the configuration.
        pub digest: Digest,
        /// The version number. Each change of the federation document increments it. A region's own
        /// configuration gets the time of its announcement.
        pub version: u64,
    }
}

replicable! {
    /// A region as the federation document defines it.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct RegionEntry {
        /// The region's number.
        pub region: RegionNumber,
        /// The region's identity key.
        pub identity: IdentityKey,
        /// The regions that may stand in for this region.
        pub stand_ins: List<RegionNumber, STAND_INS_MAX>,
        /// `true` if the region cosigns checkpoints of other regions.
        pub witness: bool,
    }
}

replicable! {
    /// Revokes a token, a status list, a session, a person, a client or a border.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct Revoke {
        /// The region that owns the target.
        pub owner: RegionNumber,
        /// The target of the revocation.
        pub target: Target,
        /// The mode of the revocation.
        pub mode: Mode,
        /// The time at which the revocation ends, because everything that it covers has expired.
        pub expires_at: UnixTime,
    }
}

replicable! {
    /// The target of a revocation.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub enum Target {
        /// One token.
        Status(StatusTarget),
        /// One login session, by the digest that the home region computes for one reading region.
        Session(FixedBytes<16>),
        /// One person, by the digest that the home region computes for one reading region.
        Subject(FixedBytes<16>),
        /// A client of the owner, by its number in that region.
        Client(u32),
        /// A border of the owner, by its number in that region.
        BorderRule(u32),
        /// Every token of a status list.
        List(ListId),
        /// The account of a person at a provider, by the digest of [`Self::Subject`]. It can only be
        /// blocked and released. The blocks of a provider and those of operators thus never meet.
        Account(FixedBytes<16>),
    }
}

replicable! {
    /// The position of a token in a status list.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct StatusTarget {
        /// The status list.
        pub list: ListId,
        /// The index in the list.
        pub index: u32,
    }
}

replicable! {
    /// The mode of a revocation.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub enum Mode {
        /// Revokes everything that was issued before this entry.
        Cutoff,
        /// Revokes everything that was issued before this entry, and prevents new tokens until the
        /// block is lifted or expires.
        Block(BlockId),
        /// Ends the block with this id, and no other. For an account, it also ends those with smaller
        /// ids, whenever they arrive. Everything that the block has revoked stays revoked.
        Lift(BlockId),
        /// Ends the logins of a session or person, with everything issued for them before this
        /// entry. The ledger keeps it for this number of hours and in a few bytes, because there
        /// are millions a day. The logins ended as many hours before `expires_at`.
        Logout(u8),
    }
}

replicable! {
    /// Identifies a block among those of its target. A later block has a greater id: the time of
    /// its request, or of the provider's event, in microseconds since 1970.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct BlockId {
        /// The number.
        pub number: u64,
    }
}

replicable! {
    /// Reports the time of a region that has nothing else to propose.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Tick {}
}

replicable! {
    /// Publishes a key of the proposing region, before anything is signed with it.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct PublishKey {
        /// The purpose of the key.
        pub purpose: KeyPurpose,
        /// The algorithm of its signatures.
        pub algorithm: KeyAlgorithm,
        /// The key.
        pub key: LedgerKey,
        /// The SHA-256 of the key's RFC 7638 thumbprint input.
        pub kid: KeyThumbprint,
    }
}

replicable! {
    /// Enters a key with which the proposing region signs access tokens under another region's
    /// issuer, in its present or next duty as that region's stand-in.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct EnterFailoverKey {
        /// The other region.
        pub home: RegionNumber,
        /// The algorithm of the key's signatures.
        pub algorithm: KeyAlgorithm,
        /// The key.
        pub key: LedgerKey,
        /// The SHA-256 of the key's RFC 7638 thumbprint input.
        pub kid: KeyThumbprint,
    }
}

replicable! {
    /// Confirms that a node publishes a key in its own key set and verifies tokens with it.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct AcknowledgeKey {
        /// The region that owns the key.
        pub region: RegionNumber,
        /// The key's thumbprint.
        pub kid: KeyThumbprint,
        /// The node that acknowledges the key. It belongs to the proposing region.
        pub node: NodeId,
    }
}

replicable! {
    /// Activates a published key of the proposing region, which then begins to sign.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct ActivateKey {
        /// The key's thumbprint.
        pub kid: KeyThumbprint,
    }
}

replicable! {
    /// Retires a key of the proposing region, which then no longer signs. The key is removed when
    /// everything that it signed has expired.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct RetireKey {
        /// The key's thumbprint.
        pub kid: KeyThumbprint,
        /// The time until which the key verifies.
        pub verifies_until: UnixTime,
    }
}

replicable! {
    /// Revokes a key, which may be a failover key. Its signatures are no longer valid.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct RevokeKey {
        /// The region that owns the key.
        pub region: RegionNumber,
        /// The key's thumbprint.
        pub kid: KeyThumbprint,
    }
}

replicable! {
    /// The name of an append-only audit log. Each log belongs to one node.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct LogName {
        /// The region that keeps the log.
        pub region: RegionNumber,
        /// The log's number in that region.
        pub log: u64,
    }
}

replicable! {
    /// The size and root of a tree (RFC 6962).
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct TreeHead {
        /// The number of leaves.
        pub size: u64,
        /// The root hash.
        pub root: Digest,
    }
}

replicable! {
    /// Anchors a checkpoint of one of the proposing region's audit logs in the ledger.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct AnchorCheckpoint {
        /// The log's number in the proposing region.
        pub log: u64,
        /// The size and root of the tree.
        pub head: TreeHead,
        /// The audit key that signed the checkpoint.
        pub kid: KeyThumbprint,
        /// The signature of that key over the note body (C2SP tlog-checkpoint).
        pub signature: Signature,
        /// The proof of consistency with the last anchored checkpoint of this log; empty for the
        /// first.
        pub proof: List<Digest, PROOF_HASHES_MAX>,
    }
}

replicable! {
    /// Confirms that a witness has seen checkpoints and found them consistent.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Cosign {
        /// The audit key of the proposing region that made the signatures.
        pub kid: KeyThumbprint,
        /// The cosignatures.
        pub cosignatures: List<Cosignature, COSIGNATURES_MAX>,
    }
}

replicable! {
    /// A cosignature (C2SP tlog-cosignature, `cosignature/v1`).
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Cosignature {
        /// The log.
        pub log: LogName,
        /// The size and root of the tree.
        pub head: TreeHead,
        /// The time at which the witness saw the checkpoint.
        pub at: UnixTime,
        /// The signature.
        pub signature: Signature,
    }
}

replicable! {
    /// Announces a region's own configuration, or a policy that the region has staged and is ready
    /// to apply.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct AnnounceConfig {
        /// Digest and version of the configuration.
        pub policy: PolicyVersion,
        /// The file that is announced.
        pub scope: ConfigScope,
    }
}

replicable! {
    /// The configuration file that is announced.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum ConfigScope {
        /// The region's own file. It is in force at once, and the other regions see its version.
        Region,
        /// The federation document.
        Federation(DocumentOutline),
        /// The stand-ins that the policy in force gives the region, and that the region no longer
        /// accepts. It replaces the region's earlier list, and is in force at once.
        WithdrawnStandIns(List<RegionNumber, STAND_INS_MAX>),
        /// The region's own file, as with [`Self::Region`], and what it says about a failover.
        Failover(FailoverRules),
    }
}

replicable! {
    /// What the ledger needs of a federation document besides its digest.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct DocumentOutline {
        /// The regions that it names.
        pub regions: List<RegionEntry, REGIONS_MAX>,
        /// The regions that must stage it.
        pub scope: ApprovalScope,
    }
}

replicable! {
    /// The regions that must stage a federation document. The ledger has only the document's digest, so
    /// each region derives this from the change, and all must state the same.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum ApprovalScope {
        /// The change needs no approval, and waits for no region that is out of service.
        ActiveRegions,
        /// The change needs approval: every region that has a node and is not revoked, in service or not.
        AllRegions,
    }
}

replicable! {
    /// What a revision of a region's configuration says about a failover.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct FailoverRules {
        /// The oldest revision whose copy a stand-in may serve. The ledger never lowers it.
        pub minimum_revision: u64,
        /// The time after which other regions evacuate the region by themselves once it is lost, or
        /// `None` if that needs an operator.
        pub after: Option<Ttl>,
    }
}

replicable! {
    /// Activates a policy at this entry, once the regions of its [`ApprovalScope`] have staged it
    /// and two regions have proposed its activation.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct ActivateConfig {
        /// The staged policy.
        pub policy: PolicyVersion,
    }
}

replicable! {
    /// Changes the state of a region.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct SetRegionState {
        /// The region.
        pub region: RegionNumber,
        /// The new state.
        pub state: RegionState,
        /// The region that serves the users in the meantime. It must be a declared stand-in.
        pub stand_in: Option<RegionNumber>,
    }
}

replicable! {
    /// One region's part in a change of a region's state that needs two. Unlike the first
    /// [`SetRegionState`] of two, it ends when its region wants, and says whether an operator gave it.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct RequestRegionState {
        /// The change.
        pub change: SetRegionState,
        /// The part of the proposing region.
        pub part: RequestPart,
    }
}

replicable! {
    /// The part that a region takes in a [`RequestRegionState`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum RequestPart {
        /// An operator asks. Unless another region's request waits, this one waits for the given time.
        Operator(Ttl),
        /// A node asks for the evacuation of a lost region that has turned on automatic failover.
        Automatic(Ttl),
        /// A node agrees to a request that waits. A confirmation never waits itself, so two of them
        /// cannot complete a request that was withdrawn.
        Confirmation,
        /// The region withdraws the request that this node of it has made.
        Withdrawal(NodeId),
    }
}

replicable! {
    /// The service state of a region.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "snake_case")]
    pub enum RegionState {
        /// The region is in service.
        Active,
        /// The region issues no new tokens and will soon be out of service.
        Draining,
        /// The region is out of service. A stand-in may serve its users.
        Evacuated,
    }
}

impl RegionState {
    /// Returns the name for operators and audit records.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Evacuated => "evacuated",
        }
    }
}

replicable! {
    /// Revokes everything that a region issued before this entry. If two other regions propose
    /// this, the region itself is revoked too.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct RevokeRegion {
        /// The region.
        pub region: RegionNumber,
    }
}

replicable! {
    /// Makes a node a member of the federation. A member proposes its newer ticket to announce
    /// another build and the feature levels that it supports.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Join {
        /// The node's ticket, signed by the identity key of its region.
        pub ticket: NodeTicket,
    }
}

replicable! {
    /// Removes a node from the federation. The node's id is never reused.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct Leave {
        /// The node.
        pub node: NodeId,
    }
}

replicable! {
    /// Raises the feature level. The rules of the new level apply from this entry on.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct RaiseLevel {
        /// The new level.
        pub level: u16,
    }
}

replicable! {
    /// Tells all regions that the proposing region begins or ends a drill, so that they show it and
    /// page no one. It is no part of an evacuation.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct AnnounceDrill {
        /// What the other regions see of the drill.
        pub kind: DrillKind,
        /// The node that runs the drill. It belongs to the proposing region.
        pub node: NodeId,
        /// The planned end. The ledger replaces it by the time of an earlier end.
        pub until: UnixTime,
        /// `true` ends the drill that has the same other fields.
        pub is_over: bool,
    }
}

replicable! {
    /// A drill that other regions notice.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub enum DrillKind {
        /// The node stops, and starts again.
        LeaderLoss,
        /// The region leaves service by itself.
        RegionLoss,
        /// The region falls silent, and the other regions must evacuate it.
        Silence,
    }
}

replicable! {
    /// A command of the ledger.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Command {
        /// See [`Genesis`].
        Genesis(Genesis),
        /// See [`Revoke`].
        Revoke(Revoke),
        /// See [`Tick`].
        Tick(Tick),
        /// See [`PublishKey`].
        PublishKey(PublishKey),
        /// See [`AcknowledgeKey`].
        AcknowledgeKey(AcknowledgeKey),
        /// See [`ActivateKey`].
        ActivateKey(ActivateKey),
        /// See [`RetireKey`].
        RetireKey(RetireKey),
        /// See [`RevokeKey`].
        RevokeKey(RevokeKey),
        /// See [`AnchorCheckpoint`].
        AnchorCheckpoint(AnchorCheckpoint),
        /// See [`Cosign`].
        Cosign(Cosign),
        /// See [`AnnounceConfig`].
        AnnounceConfig(AnnounceConfig),
        /// See [`ActivateConfig`].
        ActivateConfig(ActivateConfig),
        /// See [`SetRegionState`].
        SetRegionState(SetRegionState),
        /// See [`RevokeRegion`].
        RevokeRegion(RevokeRegion),
        /// See [`Join`].
        Join(Join),
        /// See [`Leave`].
        Leave(Leave),
        /// See [`RaiseLevel`].
        RaiseLevel(RaiseLevel),
        /// See [`AnnounceDrill`].
        AnnounceDrill(AnnounceDrill),
        /// See [`RequestRegionState`].
        RequestRegionState(RequestRegionState),
        /// See [`Erasure`].
        Erase(Erasure),
        /// Says how far the proposing region has carried out the erasures.
        ConfirmErasures(ErasureProgress),
        /// See [`EnterFailoverKey`].
        EnterFailoverKey(EnterFailoverKey),
    }
}

impl Revoke {
    /// Returns whether the revocation ends a block. A lift is the only revocation that restores
    /// access.
    #[must_use]
    pub const fn is_lift(&self) -> bool {
        matches!(self.mode, Mode::Lift(_))
    }
}

impl Command {
    /// Returns the kind of frame that contains the command.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        match self {
            Self::Genesis(_) => Kind::Genesis,
            Self::Revoke(_) => Kind::Revoke,
            Self::Tick(_) => Kind::Tick,
            Self::PublishKey(_) => Kind::PublishKey,
            Self::AcknowledgeKey(_) => Kind::AcknowledgeKey,
            Self::ActivateKey(_) => Kind::ActivateKey,
            Self::RetireKey(_) => Kind::RetireKey,
            Self::RevokeKey(_) => Kind::RevokeKey,
            Self::AnchorCheckpoint(_) => Kind::AnchorCheckpoint,
            Self::Cosign(_) => Kind::Cosign,
            Self::AnnounceConfig(_) => Kind::AnnounceConfig,
            Self::ActivateConfig(_) => Kind::ActivateConfig,
            Self::SetRegionState(_) => Kind::SetRegionState,
            Self::RequestRegionState(_) => Kind::RequestRegionState,
            Self::RevokeRegion(_) => Kind::RevokeRegion,
            Self::Join(_) => Kind::Join,
            Self::Leave(_) => Kind::Leave,
            Self::RaiseLevel(_) => Kind::RaiseLevel,
            Self::AnnounceDrill(_) => Kind::AnnounceDrill,
            Self::Erase(_) => Kind::Erase,
            Self::ConfirmErasures(_) => Kind::ConfirmErasures,
            Self::EnterFailoverKey(_) => Kind::EnterFailoverKey,
        }
    }

    /// Returns whether the region's identity key must sign the command. Ticks, and revocations
    /// other than lifts, are accepted without a signature from the authenticated peer that sends
    /// them.
    #[must_use]
    pub const fn is_signed(&self) -> bool {
        if let Self::Revoke(revoke) = self {
            // A forged revocation only takes access away, but a forged lift would give it back.
            return revoke.is_lift();
        }
        !matches!(self, Self::Tick(_))
    }
}
