//! Membership of the federation: node ids, tickets, invites, rollback guards, the handshake between
//! nodes, the registrations of nodes, the documents by which a region joins, and the rules for sets
//! of voters.

mod epoch;
mod hello;
mod inquiry;
mod judgement;
pub mod leadership;
mod loss;
mod new_region;
mod node;
mod recovery;
mod registration;
mod ticket;
mod timing;
pub mod voters;

pub use epoch::{EpochNotice, EpochStart, FollowError, FollowerFacts, LEADERLESS_MIN};
pub use hello::{End, Greeting, HELLO_BYTES_MAX, Hello, HelloRefusal, PEER_PROTOCOL};
pub use inquiry::{Inquiry, InquiryFacts, InquiryRefusal, InviteProof};
pub use judgement::{
    CertifiedNode, Judgement, KnownKey, PeerStatus, WitnessedProgress, thumbprint,
};
pub use loss::{Loss, Losses};
pub use new_region::{
    Applicant, HostFederation, JoinAnswer, NewRegion, ProviderFile, RegionInvitation, RegionInvite,
    RegionInviteError, RegionRequest, RegionRequestError, fingerprint,
};
pub(crate) use node::has_rules;
pub use node::{Build, ClusterId, LEVELS, LevelRange, NodeId, TEST_LEVEL};
pub use recovery::{
    BallotFault, BallotFile, LogEnd, LogEndError, Mandate, RecoveryFacts, RecoveryRefusal,
    YieldedError,
};
pub use registration::{Arrival, Home, Place, PlacementError, RegisteredNode, Registration};
pub use ticket::{
    Ballot, BallotContent, Invitation, Invite, NodeDescription, NodeTicket, RollbackGuard,
};
pub use timing::RaftTiming;
