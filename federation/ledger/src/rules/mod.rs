//! The rules for commands. Each command has one function that checks it and one that applies it,
//! with one file for each table.
//!
//! [`judge`] runs before the leader writes a proposal and again when the proposal is applied, so
//! both use the same rules. Its only inputs are the ledger and the proposal. It returns an
//! [`Effect`], which cannot fail.

mod admission;
mod checkpoints;
mod config;
mod drills;
mod effect;
mod erasures;
mod failover_keys;
mod genesis;
mod keys;
mod members;
mod purge;
mod regions;
mod requests;
mod revocations;
mod together;

use exequatur_core::{fixed::Digest, time::UnixTime};

use self::effect::Effect;
use super::{
    Command, Header, Objection, Outcome, Proposal,
    state::{FederationRow, LedgerPosition, PendingAction, RegionRow, State},
};

pub(super) use admission::{Admission, BatchTime, note};
pub use checkpoints::{LOGS_PER_REGION_MAX, checkpoint_body, cosignature_message};
pub use config::REGIONS_GONE_MAX;
pub(super) use config::is_staged;
pub(super) use failover_keys::synchronise as synchronise_windows;
pub use failover_keys::{FAILOVER_KEYS_ALIKE_MAX, FAILOVER_WINDOW_AFTER, RETURN_OVERLAP};
pub(super) use genesis::begin_next_epoch;
pub use keys::{ACTIVATION_WAIT, KEY_LIFETIME_MAX, KEYS_PER_REGION_MAX};
pub(super) use keys::{DELEGATED_PER_REGION_MAX, keys_max, may_sign};
pub use members::TOMBSTONES_PER_REGION_MAX;
#[cfg(test)]
pub(super) use purge::EVIDENCE_KEPT;
pub use purge::PURGE_MARGIN;
pub(super) use purge::purge;
pub use revocations::{
    CLIENTS_PER_REGION_MAX, FOREIGN_REVOCATIONS_PER_HOUR_MAX, INDEXES_PER_REGION_MAX,
    LOGOUT_HOURS_MAX, LOGOUTS_PER_REGION_MAX, REVOCATION_LIFETIME_MAX, RULES_PER_REGION_MAX,
    logout_lifetime,
};
pub use together::{PENDING_PER_REGION_MAX, PENDING_WAIT};

/// An admitted proposal, with the data that its judge may read.
pub(super) struct Case<'a> {
    pub state: &'a State,
    pub federation: &'a FederationRow,
    /// The proposing region.
    pub region: &'a RegionRow,
    pub header: &'a Header,
    /// Replicated time, including the report of this proposal.
    pub now: UnixTime,
    /// The position of the entry that contains the proposal.
    pub position: LedgerPosition,
}

/// The result of judging a command without an objection.
#[derive(Clone, Debug)]
pub(super) struct Verdict {
    pub outcome: Outcome,
    pub effect: Effect,
    /// The two-region action that the command completes, so that it no longer waits.
    pub settles: Option<PendingAction>,
}

pub(super) type Judgement = Result<Verdict, Objection>;

impl Verdict {
    /// Returns the verdict for a command that takes effect.
    const fn take(effect: Effect) -> Self {
        Self { outcome: Outcome::Applied, effect, settles: None }
    }

    /// Returns the verdict for a command that would change nothing.
    const fn duplicate() -> Self {
        Self { outcome: Outcome::Duplicate, effect: Effect::Nothing, settles: None }
    }
}

/// Judges the first entry.
pub(super) fn judge_genesis(pinned: &Digest, proposal: &Proposal) -> Judgement {
    genesis::judge(pinned, proposal)
}

/// Judges a command of an admitted proposal.
pub(super) fn judge(case: &Case<'_>, command: &Command) -> Judgement {
    match command {
        Command::Genesis(_) => Err(Objection::Genesis),
        Command::Revoke(c) => revocations::judge(case, c),
        Command::Tick(_) => Ok(Verdict::take(Effect::Nothing)),
        Command::PublishKey(c) => keys::publish(case, c),
        Command::AcknowledgeKey(c) => keys::acknowledge(case, c),
        Command::ActivateKey(c) => keys::activate(case, c),
        Command::RetireKey(c) => keys::retire(case, c),
        Command::RevokeKey(c) => keys::revoke(case, c),
        Command::EnterFailoverKey(c) => failover_keys::enter(case, c),
        Command::AnchorCheckpoint(c) => checkpoints::anchor(case, c),
        Command::Cosign(c) => checkpoints::cosign(case, c),
        Command::AnnounceConfig(c) => config::announce(case, c),
        Command::ActivateConfig(c) => config::activate(case, c),
        Command::SetRegionState(c) => regions::set_state(case, c),
        Command::RequestRegionState(c) => requests::judge(case, c),
        Command::RevokeRegion(c) => regions::revoke(case, c),
        Command::Join(c) => members::join(case, c),
        Command::Leave(c) => members::leave(case, c),
        Command::RaiseLevel(c) => members::raise_level(case, c),
        Command::AnnounceDrill(c) => drills::announce(case, c),
        Command::Erase(c) => erasures::erase(case, c),
        Command::ConfirmErasures(c) => erasures::confirm(case, *c),
    }
}

/// Applies the effect of the verdict on the proposal with `header`. `now` is replicated time.
pub(super) fn take(state: &mut State, verdict: Verdict, header: &Header, now: UnixTime) {
    // Tables are copied on write, so another pointer shows that the regions may have changed.
    let before = std::sync::Arc::clone(&state.regions);
    let is_about_windows =
        matches!(verdict.effect, Effect::FailoverKeys(..) | Effect::Withdraw { .. });
    effect::take(state, verdict.effect);
    let regions_differ = !std::sync::Arc::ptr_eq(&before, &state.regions);
    if regions_differ {
        requests::remove_overtaken(state, &before);
    }
    if regions_differ || is_about_windows {
        let at = admission::confirmed_time(&before, header, now);
        failover_keys::synchronise(state, &before, at);
    }
    if let Some(action) = verdict.settles {
        std::sync::Arc::make_mut(&mut state.pending).remove(&action);
    }
}
