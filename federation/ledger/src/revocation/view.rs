//! The view of all revocations that a node reads on every decision: those committed to the ledger,
//! of all regions, and those that so far apply on this node only.
//!
//! A view consists of a few shared tables. Creating one copies no rows, and an existing view never
//! changes.

use std::{sync::Arc, time::Duration};

use exequatur_core::{
    refusal::{self, RefusalId},
    region::RegionNumber,
    time::UnixTime,
};
use exequatur_verify::status_list::{ListId, StatusReference};

use super::{
    ListView, Login, PendingRevocations, RevocableToken, RevocationDelta, RevocationStatus,
    ended_at, lists::all_lists, revocable::login_targets,
};
use crate::{
    BlockId, CutRow, EndedLogin, LOGOUTS_PER_REGION_MAX, Ledger, LedgerPosition, Mode, Owner,
    ROWS_PER_SHARD_MAX, RegionRow, Revoke, SharedRevocations, StatusTarget, Target,
};

/// The share of the operators' tables of sessions and persons that providers may fill, in rows of a
/// shard. The other half covers the revocations that are not committed yet, and belongs to
/// operators.
const PROVIDER_ROWS_PER_SHARD_MAX: usize = ROWS_PER_SHARD_MAX / 2;
/// The number of ended logins that providers may cause. An operator's revocation needs a row of this
/// table for each other region, and a million rows remain for that.
const PROVIDER_LOGOUTS_MAX: u64 = LOGOUTS_PER_REGION_MAX - (1 << 20);

/// All revocations that this node knows.
#[derive(Clone, Debug, Default)]
pub struct RevocationView {
    /// This region; `None` in a view of pending revocations only.
    own: Option<RegionNumber>,
    agreed: SharedRevocations,
    /// Revocations that this node had on disk when it started, and that may be committed.
    overlay: Arc<PendingRevocations>,
    /// Revocations that were requested in this region.
    local: Arc<PendingRevocations>,
}

/// A block that prevents new tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockInForce {
    /// What is blocked.
    pub target: Target,
    /// The latest of the target's blocks.
    pub id: BlockId,
    /// The time at which the last of them ends.
    pub until: UnixTime,
    /// True if the ledger blocks the target until then.
    pub is_agreed: bool,
}

impl BlockInForce {
    /// Returns the time of the operator's request, or of the provider's event.
    #[must_use]
    pub const fn since(&self) -> UnixTime {
        UnixTime::from_seconds(self.id.millisecond() / 1_000)
    }

    /// Returns whether this revocation is the one that has made the block.
    #[must_use]
    pub fn is_made_by(&self, revoke: &Revoke) -> bool {
        let Mode::Block(id) = revoke.mode else { return false };
        // The ledger changes the microseconds of a provider's event, to note who has reported it.
        let is_same_event =
            matches!(self.target, Target::Account(_)) && id.millisecond() == self.id.millisecond();
        revoke.target == self.target && (id == self.id || is_same_event)
    }
}

impl RevocationView {
    /// Returns a view of pending revocations only, as before the first entry of the ledger.
    #[must_use]
    pub fn alone(local: Arc<PendingRevocations>) -> Self {
        Self { local, ..Self::default() }
    }

    /// Returns the view of a node of region `own`.
    #[must_use]
    pub fn combine(
        own: RegionNumber,
        ledger: &Ledger,
        overlay: Arc<PendingRevocations>,
        local: Arc<PendingRevocations>,
    ) -> Self {
        Self { own: Some(own), agreed: ledger.revoked(), overlay, local }
    }

    /// Returns whether a token is revoked: by its status list entry, by another attribute, through
    /// a token that it was derived from or the client of that token, through an actor, or with its
    /// region.
    #[must_use]
    pub fn is_revoked(&self, token: &RevocableToken<'_>, now: UnixTime) -> bool {
        token.for_each_party().any(|token| self.covers(&token, now))
    }

    /// Returns whether a token is revoked, regardless of its actors.
    fn covers(&self, token: &RevocableToken<'_>, now: UnixTime) -> bool {
        let issuer = token.issuer.or(self.own);
        if self.local.cover(token, issuer) || self.overlay.cover(token, issuer) {
            return true;
        }
        let Some(issuer) = issuer else { return false };
        // No ancestor was issued later than the token itself, so the token's position is
        // sufficient. A node that knew of an earlier revocation would not have issued the token.
        let ancestors = token.ancestors.iter().map(|ancestor| (ancestor.region, ancestor.status));
        let mut references = std::iter::once((issuer, token.status)).chain(ancestors);
        references.any(|(owner, status)| self.covers_reference(owner, status, token.position))
            || token.targets().any(|(owner, target)| {
                self.covers_target(owner, &target, token)
                    || self.cut(owner, &target).is_some_and(|cut| is_blocked(cut, now))
            })
    }

    /// Returns whether a token of this region is revoked with its person or session, but not by its
    /// status list entry. Other regions read other digests of the person and the session, so they
    /// may learn of the revocation only by that entry.
    #[must_use]
    pub fn lacks_entry(&self, token: &RevocableToken<'_>) -> bool {
        let StatusReference { list, index } = token.status;
        let has_entry = self
            .own_owner()
            .is_some_and(|own| own.covers(StatusTarget { list, index }, token.position));
        !has_entry
            && token.targets().any(|(owner, target)| {
                matches!(target, Target::Session(_) | Target::Subject(_) | Target::Account(_))
                    && self.covers_target(owner, &target, token)
            })
    }

    /// Returns the tokens that may have been revoked since `before` was the current view.
    #[must_use]
    pub fn delta_since(&self, before: &Self) -> RevocationDelta {
        let mut news = RevocationDelta::default();
        news.add_agreed(&self.agreed, &before.agreed);
        self.local.add_news(&before.local, &mut news);
        self.overlay.add_news(&before.overlay, &mut news);
        news
    }

    /// Returns whether a token of this region is revoked by its status list entry, which is all
    /// that lists and feeds contain.
    #[must_use]
    pub fn is_marked(&self, reference: StatusReference) -> bool {
        let is_pending =
            [&self.local, &self.overlay].iter().any(|pending| pending.marks(reference));
        let StatusReference { list, index } = reference;
        let agreed = self.own_owner().and_then(|owner| owner.lists.get(&list));
        is_pending || agreed.is_some_and(|row| row.indexes.contains(index))
    }

    /// Returns the revocation status of a login.
    #[must_use]
    pub fn login(&self, login: &Login, now: UnixTime) -> RevocationStatus {
        let local = self.local.login(login, now).max(self.overlay.login(login, now));
        let status = |(owner, target)| {
            self.agreed_status(owner, target, now, |mode, at| login.is_over(&target, mode, at))
        };
        login.targets().map(status).fold(local, RevocationStatus::max)
    }

    /// Returns the revocation status of the logins behind a token, of its subject and its actors, for
    /// further tokens. It is the status of all tokens that were issued for these logins up to the
    /// token's ledger position.
    #[must_use]
    pub fn login_status(&self, token: &RevocableToken<'_>, now: UnixTime) -> RevocationStatus {
        let all = token.for_each_party().flat_map(|token| {
            login_targets(token.subject, token.session).map(move |(owner, target)| {
                let status = self.target(owner, target, now);
                if self.covers_target(owner, &target, &token) {
                    status.max(RevocationStatus::LoggedOut)
                } else {
                    status
                }
            })
        });
        all.max().unwrap_or(RevocationStatus::Free)
    }

    /// Returns the revocation status of a client for new tokens.
    #[must_use]
    pub fn client(&self, owner: RegionNumber, number: u32, now: UnixTime) -> RevocationStatus {
        self.target(owner, Target::Client(number), now)
    }

    /// Checks that a client is not blocked. A cut-off ends only its tokens, and does not count.
    ///
    /// # Errors
    /// Returns [`refusal::CLIENT_BLOCKED`], or [`refusal::REVOCATION_UNDECIDED`] until the ledger has
    /// decided about the block.
    pub fn check_not_blocked(
        &self,
        owner: RegionNumber,
        number: u32,
        now: UnixTime,
    ) -> Result<(), RefusalId> {
        let target = Target::Client(number);
        let pending = self.local.blocks(owner, target).chain(self.overlay.blocks(owner, target));
        let agreed = self.cut(owner, &target).and_then(|cut| cut.blocked_until);
        if pending.map(|(_, until)| until).chain(agreed).all(|until| until <= now) {
            Ok(())
        } else if self.target(owner, target, now) == RevocationStatus::Undecided {
            Err(refusal::REVOCATION_UNDECIDED)
        } else {
            Err(refusal::CLIENT_BLOCKED)
        }
    }

    /// Returns the revocation status of a list of this region for new tokens. A list that is cut off
    /// is published with every index marked, so a request must wait for the next list.
    #[must_use]
    pub fn list(&self, list: ListId, now: UnixTime) -> RevocationStatus {
        let row = self.own_owner().and_then(|owner| owner.lists.get(&list));
        if row.is_some_and(|row| row.cutoff.is_some()) {
            return RevocationStatus::Undecided;
        }
        self.own.map_or(RevocationStatus::Free, |own| self.target(own, Target::List(list), now))
    }

    /// Returns the revocation status of a border for new tokens.
    #[must_use]
    pub fn rule(&self, owner: RegionNumber, number: u32, now: UnixTime) -> RevocationStatus {
        self.target(owner, Target::BorderRule(number), now)
    }

    /// Gives a block its id: `wall`, the time since 1970, unless an earlier block of the target has
    /// that id or a greater one. Returns other revocations as they are.
    #[must_use]
    pub fn block(&self, revoke: Revoke, wall: Duration) -> Revoke {
        let Revoke { owner, target, mode: Mode::Block(_), .. } = revoke else { return revoke };
        let agreed = self.cut(owner, &target).and_then(|cut| cut.block);
        let last = self.proposed_blocks(owner, target).map(|(id, _)| id).chain(agreed).max();
        // A lift names a block by its id. So ids must rise even if the clock goes back, or the lift
        // of an earlier block would end this one.
        let next = last.and_then(|last| last.number.checked_add(1)).unwrap_or_default();
        let number = u64::try_from(wall.as_micros()).unwrap_or_default().max(next);
        Revoke { mode: Mode::Block(BlockId { number }), ..revoke }
    }

    /// Returns the block of a target, or `None` if it has none now. A block that is only proposed
    /// counts too.
    #[must_use]
    pub fn block_in_force(
        &self,
        owner: RegionNumber,
        target: Target,
        now: UnixTime,
    ) -> Option<BlockInForce> {
        let agreed = self
            .cut(owner, &target)
            .and_then(|cut| Some((cut.block.unwrap_or_default(), cut.blocked_until?)));
        let blocks = self.proposed_blocks(owner, target).chain(agreed);
        let (id, until) = blocks
            .filter(|(_, until)| now < *until)
            .reduce(|one, other| (one.0.max(other.0), one.1.max(other.1)))?;
        let is_agreed = agreed.is_some_and(|(_, end)| end == until);
        Some(BlockInForce { target, id, until, is_agreed })
    }

    fn proposed_blocks(
        &self,
        owner: RegionNumber,
        target: Target,
    ) -> impl Iterator<Item = (BlockId, UnixTime)> {
        self.local.blocks(owner, target).chain(self.overlay.blocks(owner, target))
    }

    /// Returns the lift that names the latest block, or `None` if its target is not blocked. A
    /// block that is only proposed counts too.
    ///
    /// A region keeps a revocation until it ends, and sends it again if the ledger is lost. So the
    /// lift ends no earlier than the block, which would otherwise return alone.
    #[must_use]
    pub fn lift(&self, lift: Revoke, now: UnixTime) -> Option<Revoke> {
        let Revoke { owner, target, .. } = lift;
        let agreed = self.cut(owner, &target).and_then(|cut| cut.block.zip(cut.blocked_until));
        let blocks = self.proposed_blocks(owner, target).chain(agreed);
        let (id, until) = blocks.reduce(|one, other| (one.0.max(other.0), one.1.max(other.1)))?;
        let expires_at = lift.expires_at.max(until);
        (now < until).then_some(Revoke { mode: Mode::Lift(id), expires_at, ..lift })
    }

    /// Returns whether the ledger has this block or lift of an account, or a later one. A provisional
    /// block does not count for a block, because the stand-in could lift it.
    #[must_use]
    pub fn has_reached(&self, revoke: &Revoke) -> bool {
        let (Mode::Block(id) | Mode::Lift(id)) = revoke.mode else { return false };
        let counts = |cut: &CutRow| revoke.is_lift() || !cut.is_provisional();
        self.cut(revoke.owner, &revoke.target)
            .is_some_and(|cut| cut.block >= Some(id) && counts(cut))
    }

    /// Returns whether the ledger has this revocation of a provider, or a later one.
    #[must_use]
    pub fn has_committed(&self, revoke: &Revoke) -> bool {
        let Revoke { owner, target, mode, expires_at } = *revoke;
        let cut = self.cut(owner, &target);
        match mode {
            Mode::Block(id) | Mode::Lift(id) => cut.is_some_and(|cut| cut.block >= Some(id)),
            Mode::Cutoff => cut.is_some_and(|cut| cut.expires_at >= expires_at),
            Mode::Logout(_) => self
                .ended_login(owner, &target)
                .is_some_and(|known| known.ended_at >= ended_at(mode, expires_at)),
        }
    }

    /// Returns whether the ledger has superseded an old revocation of an operator: a later block of
    /// its target was lifted or has replaced the one that it lifts, or its client was cut off
    /// since. The events of an account need no such test, because the ledger orders them itself.
    #[must_use]
    pub fn has_overtaken(&self, revoke: &Revoke) -> bool {
        let Revoke { owner, target, mode, expires_at } = *revoke;
        let cut = self.cut(owner, &target).filter(|_| !matches!(target, Target::Account(_)));
        cut.is_some_and(|cut| match mode {
            Mode::Block(id) => cut.block > Some(id) && cut.blocked_until.is_none(),
            Mode::Lift(id) => cut.block > Some(id),
            Mode::Cutoff => matches!(target, Target::Client(_)) && cut.expires_at >= expires_at,
            Mode::Logout(_) => false,
        })
    }

    /// Returns whether this is a block or a lift that would change nothing, because the ledger has it
    /// already, or has a later block that lasts as long.
    #[must_use]
    pub fn has_block_or_lift(&self, revoke: &Revoke) -> bool {
        let Revoke { owner, target, mode, expires_at } = *revoke;
        self.cut(owner, &target).is_some_and(|cut| match mode {
            Mode::Block(id) => cut.block >= Some(id) && cut.expires_at >= expires_at,
            Mode::Lift(id) if cut.block == Some(id) => cut.blocked_until.is_none(),
            Mode::Lift(id) => cut.block > Some(id),
            Mode::Cutoff | Mode::Logout(_) => false,
        })
    }

    /// Checks that this region has no earlier request for these revocations that the ledger lacks. Only
    /// the targets are compared, because a token without a believable time is dated by each arrival.
    ///
    /// # Errors
    /// Returns [`refusal::REVOCATION_PENDING`] or [`refusal::REVOCATION_REFUSED`].
    pub fn check_delivered(&self, revocations: &[Revoke]) -> Result<(), RefusalId> {
        let open = revocations.iter().filter(|revoke| !self.has_committed(revoke));
        match open.flat_map(|revoke| self.local.refusals(revoke.owner, revoke.target)).max() {
            None => Ok(()),
            Some(false) => Err(refusal::REVOCATION_PENDING),
            Some(true) => Err(refusal::REVOCATION_REFUSED),
        }
    }

    /// Returns whether the federation has more than one region.
    #[must_use]
    pub fn has_other_regions(&self) -> bool {
        self.agreed.regions.len() > 1
    }

    /// Returns whether the ledger has this logout of a session, or a later one.
    #[must_use]
    pub fn has_ended_session(&self, revoke: &Revoke) -> bool {
        matches!((revoke.mode, revoke.target), (Mode::Logout(_), Target::Session(_)))
            && self.has_committed(revoke)
    }

    /// Checks that the revocations of a logout token or security event leave operators their room in
    /// the ledger. Operators must be able to revoke a person, especially while a provider's key is
    /// being misused. Accounts have a table of their own. A stand-in has a smaller share while the home
    /// region is in service.
    ///
    /// # Errors
    /// Returns [`refusal::LOGOUT_NO_ROOM`].
    pub fn check_room_for_provider(&self, revocations: &[Revoke]) -> Result<(), RefusalId> {
        let has_room = |revoke: &Revoke| {
            let Some(owner) = self.agreed.owners.get(&revoke.owner) else { return true };
            if self.own.is_some_and(|own| own != revoke.owner) && self.serves(revoke.owner) {
                return owner.has_room_for_stand_in(revoke);
            }
            match (revoke.mode, &revoke.target) {
                (Mode::Logout(_), _) => owner.ended_logins < PROVIDER_LOGOUTS_MAX,
                (_, Target::Session(digest)) => {
                    owner.sessions.has_room_below(digest, PROVIDER_ROWS_PER_SHARD_MAX)
                }
                (_, Target::Subject(digest)) => {
                    owner.subjects.has_room_below(digest, PROVIDER_ROWS_PER_SHARD_MAX)
                }
                _ => true,
            }
        };
        if revocations.iter().all(has_room) { Ok(()) } else { Err(refusal::LOGOUT_NO_ROOM) }
    }

    /// Returns whether an account is blocked by an event from the same time as this lift.
    #[must_use]
    pub fn is_tied(&self, lift: &Revoke) -> bool {
        let Mode::Lift(id) = lift.mode else { return false };
        let cut = self.cut(lift.owner, &lift.target).filter(|cut| cut.blocked_until.is_some());
        cut.and_then(|cut| cut.block)
            .is_some_and(|block| block > id && block.millisecond() == id.millisecond())
    }

    /// Returns whether a region is in service according to the ledger.
    #[must_use]
    pub fn serves(&self, region: RegionNumber) -> bool {
        let regions = &self.agreed.regions;
        regions.is_empty() || regions.get(&region).is_some_and(RegionRow::serves)
    }

    /// Returns the revoked entries of this region's lists, in the order of the lists' ids.
    /// Revocations that only this node knows are included.
    pub fn own_lists(&self) -> impl Iterator<Item = ListView<'_>> {
        let owner = self.own_owner();
        let pending = [&*self.local, &*self.overlay];
        all_lists(owner, pending).into_iter().map(move |list| ListView::new(list, owner, pending))
    }

    /// Returns the revoked entries of one list of this region.
    #[must_use]
    pub fn own_list(&self, list: ListId) -> ListView<'_> {
        ListView::new(list, self.own_owner(), [&self.local, &self.overlay])
    }

    /// Returns the number of revocations, including those of single tokens.
    #[must_use]
    pub fn len(&self) -> u64 {
        let agreed = self.agreed.owners.values().map(|owner| {
            let cuts = owner.sessions.len() + owner.subjects.len();
            let cuts = (cuts + owner.clients.len() + owner.rules.len()) as u64;
            owner.indexes + owner.ended_logins + cuts
        });
        agreed.sum::<u64>() + self.local.len() + self.overlay.len()
    }

    /// Returns whether nothing is revoked.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn own_owner(&self) -> Option<&Owner> {
        self.own.and_then(|own| self.agreed.owners.get(&own)).map(|owner| &**owner)
    }

    fn covers_reference(
        &self,
        owner: RegionNumber,
        status: StatusReference,
        position: LedgerPosition,
    ) -> bool {
        let StatusReference { list, index } = status;
        let revoked = self.agreed.owners.get(&owner);
        revoked.is_some_and(|revoked| revoked.covers(StatusTarget { list, index }, position))
            || self.covers_region(owner, position)
    }

    /// Returns whether a region or its earlier tokens are revoked. Before its genesis, the ledger
    /// has no regions. Afterwards, an unknown region counts as revoked.
    fn covers_region(&self, region: RegionNumber, position: LedgerPosition) -> bool {
        if self.agreed.regions.is_empty() {
            return false;
        }
        let revoked = |row: &RegionRow| row.revoked || row.cutoff.is_some_and(|cut| position < cut);
        self.agreed.regions.get(&region).is_none_or(revoked)
    }

    fn cut(&self, owner: RegionNumber, target: &Target) -> Option<&CutRow> {
        self.agreed.owners.get(&owner)?.cut(target)
    }

    fn covers_target(
        &self,
        owner: RegionNumber,
        target: &Target,
        token: &RevocableToken<'_>,
    ) -> bool {
        let is_ended = |ended: EndedLogin| {
            ended.covers(token.position) && token.login.is_logged_out(target, ended.ended_at)
        };
        self.cut(owner, target).is_some_and(|cut| cut.covers(token.position))
            || self.ended_login(owner, target).is_some_and(is_ended)
    }

    fn ended_login(&self, owner: RegionNumber, target: &Target) -> Option<EndedLogin> {
        self.agreed.owners.get(&owner)?.ended_login(target)
    }

    fn target(&self, owner: RegionNumber, target: Target, now: UnixTime) -> RevocationStatus {
        let [local, overlay] = [&self.local, &self.overlay].map(|pending| {
            // A cut-off does not affect later tokens.
            pending.target_status(owner, target, now, |_, _| false)
        });
        local.max(overlay).max(self.agreed_status(owner, target, now, |_, _| false))
    }

    fn agreed_status(
        &self,
        owner: RegionNumber,
        target: Target,
        now: UnixTime,
        logged_out: impl Fn(Mode, UnixTime) -> bool,
    ) -> RevocationStatus {
        let cut = self.cut(owner, &target);
        if cut.is_some_and(|cut| is_blocked(cut, now)) {
            return RevocationStatus::Blocked;
        }
        let cut = cut.map(|cut| (Mode::Cutoff, ended_at(Mode::Cutoff, cut.expires_at)));
        // The time for which a logout is kept does not matter here.
        let ended = self.ended_login(owner, &target).map(|login| (Mode::Logout(1), login.ended_at));
        if cut.into_iter().chain(ended).any(|(mode, at)| logged_out(mode, at)) {
            RevocationStatus::LoggedOut
        } else {
            RevocationStatus::Free
        }
    }
}

fn is_blocked(cut: &CutRow, now: UnixTime) -> bool {
    cut.blocked_until.is_some_and(|until| now < until)
}
