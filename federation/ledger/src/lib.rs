//! The replicated ledger, on which all regions agree, as values and pure functions.
//!
//! A region makes a [`Proposal`] of a [`Command`]. Consensus puts proposals into one order, several
//! in a [`Batch`], and every node applies them to the same state. This crate does not depend on
//! consensus, the clock or storage. `node/docs/internals/ledger.md` explains commands, trust, time,
//! limits, formats and membership.

mod admission;
mod agreement;
mod batch;
mod clocks;
mod command;
mod copies;
mod database_clock;
mod drift;
pub mod drill;
mod ecdsa;
mod entry;
pub mod envelope;
mod erasure;
mod failover;
mod failover_keys;
pub mod freshness;
pub mod identity_text;
mod issuance;
mod key;
mod key_room;
mod key_set;
mod ledger;
mod logout_duty;
mod loss;
pub mod membership;
mod note;
mod outcome;
mod proposal;
mod recovery;
mod required_proposals;
pub mod revocation;
pub mod rotation;
mod rules;
mod snapshot;
mod state;
pub mod trailer;
mod usage;

pub use admission::{Bearer, CLOCK_SECONDS_APART_MAX, admit};
pub use agreement::{Agreement, DigestVerdict, StateDigest};
pub use batch::{BATCH_BYTES_MAX, Batch, BatchBuilder};
pub use clocks::{ClockHistory, clocks_agree};
pub use command::{
    AcknowledgeKey, ActivateConfig, ActivateKey, AnchorCheckpoint, AnnounceConfig, AnnounceDrill,
    ApprovalScope, BlockId, COSIGNATURES_MAX, Command, ConfigScope, Cosign, Cosignature,
    DocumentOutline, DrillKind, EnterFailoverKey, FOUNDERS_MAX, FailoverRules, Genesis, Join,
    Leave, LogName, Mode, PROOF_HASHES_MAX, PolicyVersion, PublishKey, REGIONS_MAX, RaiseLevel,
    RegionEntry, RegionState, RequestPart, RequestRegionState, RetireKey, Revoke, RevokeKey,
    RevokeRegion, STAND_INS_MAX, SetRegionState, StatusTarget, Target, Tick, TreeHead,
};
pub use copies::{CopyVersion, NoStandIn};
pub use database_clock::{AgreeingClocks, DatabaseClock};
pub use drift::Drift;
pub use drill::ending::{
    DRILL_MAX, DRILL_RETURN_MAX, DRILL_SILENCE_MAX, DrillWitness, ReturnDelay,
};
pub use entry::{
    CONFIGURATIONS_MAX, EntryPayload, LogEntry, LogId, LogState, Member, Membership, NODES_MAX,
    Vote,
};
pub use envelope::{EnvelopeError, Kind};
pub use erasure::{
    ERASURE_AHEAD_MAX, ERASURE_DIGESTS_PER_REGION_MAX, ERASURE_LIFETIME_MAX,
    ERASURES_PER_REGION_MAX, Erasure, ErasureId, ErasureProgress, ErasureRow, erasures_in_log,
};
pub use failover::{FailoverFacts, FailoverStep, LOST_AFTER, WaitingChange};
pub use failover_keys::{
    FAILOVER_KEY_ENTERED_WITHIN, FailoverKey, FailoverKeyState, FailoverNeeds,
};
pub use issuance::IssuanceBlock;
pub use key::{
    IdentityKey, IdentityKeyError, KeyAlgorithm, KeyPurpose, KeyThumbprint, LedgerKey, Signature,
    with_low_s,
};
pub use key_room::{KeyRoom, NoRoomForKey};
pub use key_set::{IssuerKey, KeySet, NoTokenKey};
pub use ledger::{Checks, Ledger};
pub use logout_duty::LogoutDuty;
pub use loss::{ANSWER_MAX, ASK_EVERY_MAX, Contacts, Loss, LossCause, Outage, Round};
pub use note::{
    Cosigning, FinalHead, VerifierKey, default_quorum, log_verifier_key, read_checkpoint,
    witness_verifier_key,
};
pub use outcome::{Objection, Outcome, Rejection};
pub use proposal::{Header, LedgerId, PROPOSAL_BYTES_MAX, Proposal};
pub use recovery::RecoveryFault;
pub use required_proposals::{HeadToCosign, OwnKey, OwnState};
pub use rules::{
    ACTIVATION_WAIT, CLIENTS_PER_REGION_MAX, FAILOVER_KEYS_ALIKE_MAX, FAILOVER_WINDOW_AFTER,
    FOREIGN_REVOCATIONS_PER_HOUR_MAX, INDEXES_PER_REGION_MAX, KEY_LIFETIME_MAX,
    KEYS_PER_REGION_MAX, LOGOUT_HOURS_MAX, LOGOUTS_PER_REGION_MAX, LOGS_PER_REGION_MAX,
    PENDING_PER_REGION_MAX, PENDING_WAIT, PURGE_MARGIN, REGIONS_GONE_MAX, RETURN_OVERLAP,
    REVOCATION_LIFETIME_MAX, RULES_PER_REGION_MAX, TOMBSTONES_PER_REGION_MAX, checkpoint_body,
    cosignature_message, logout_lifetime,
};
pub use snapshot::{SnapshotError, SnapshotMetadata, TABLE_BYTES_MAX, erasures_in_snapshot};
pub use state::{
    AnchoredHead, ConfigRow, Cosigner, CutRow, EndedLogin, ErasureSummary, FAILOVER_WINDOWS_MAX,
    FailoverKeyRow, FailoverKeys, FailoverRow, FailoverWindow, FederationRow, Indexes, KeyRow,
    KeyState, LedgerPosition, ListRow, LogRow, LogoutTable, Logouts, MarkedHead, MemberRow, Owner,
    PendingAction, PendingRow, Quota, ROWS_PER_SHARD_MAX, RegionRow, RequestedChange, SHARDS,
    ShardedMap, SharedRevocations, Spread, StagedPolicy, Window, WindowEnd, Withdrawal, login_key,
};
pub use usage::TableUsage;
