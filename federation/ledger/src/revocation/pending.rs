//! Revocations that already apply on this node, but are not yet known to be committed to the
//! ledger.
//!
//! They are pessimistic: a cut-off covers every token until the ledger entry at which it takes
//! effect is known. Values are immutable. A change creates a new value that shares all unchanged
//! parts, because a region without a connection may have a million revocations waiting.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_core::{region::RegionNumber, time::UnixTime};
use exequatur_verify::status_list::{ListId, StatusReference};
use roaring::RoaringBitmap;

use super::{Login, RevocableToken, Revocation, RevocationDelta, RevocationStatus, ended_at};
use crate::{BlockId, LedgerPosition, Mode, Revoke, ShardedMap, Spread, StatusTarget, Target};

/// A set of pending revocations.
#[derive(Clone, Debug, Default)]
pub struct PendingRevocations {
    lists: BTreeMap<ListId, Arc<MarkedList>>,
    /// All revocations except those of single tokens. Several requests may cause the same
    /// revocation, and each one is kept.
    cuts: ShardedMap<CutKey, Vec<Mark>>,
}

/// The target of a cut-off. Keys are spread over the parts of the map by the random bytes of their
/// targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CutKey {
    shard: u16,
    owner: RegionNumber,
    target: Target,
}

impl CutKey {
    fn new(owner: RegionNumber, target: Target) -> Self {
        let shard = match target {
            Target::Session(digest) | Target::Subject(digest) | Target::Account(digest) => {
                digest.shard()
            }
            Target::List(list) | Target::Status(StatusTarget { list, .. }) => list.shard(),
            Target::Client(number) | Target::BorderRule(number) => {
                let [.., last] = number.to_be_bytes();
                last.into()
            }
        };
        Self { shard, owner, target }
    }
}

impl Spread for CutKey {
    fn shard(&self) -> u16 {
        self.shard
    }
}

/// The marked indexes of one list. List ids are 64 random bits, so the owner need not be stored.
#[derive(Clone, Debug, Default)]
pub(super) struct MarkedList {
    pub(super) indexes: RoaringBitmap,
    latest_expiry: UnixTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    mode: Mode,
    expires_at: UnixTime,
    /// The revocation covers tokens issued before this position. `None` covers every token, until
    /// the ledger has decided. After a refusal, it is the position of the refusal.
    before: Option<LedgerPosition>,
}

impl Mark {
    fn covers(&self, position: LedgerPosition) -> bool {
        self.before.is_none_or(|before| position < before)
    }

    fn is_undecided(&self) -> bool {
        self.before.is_none()
    }

    fn blocks(&self, now: UnixTime) -> bool {
        matches!(self.mode, Mode::Block(_)) && now < self.expires_at
    }
}

impl PendingRevocations {
    /// Adds a revocation that the ledger has neither accepted nor refused yet.
    pub fn add(&mut self, revoke: &Revoke) {
        if let Target::Status(status) = revoke.target {
            self.mark(status, revoke.expires_at);
        } else {
            self.push(revoke, None);
        }
    }

    /// Adds the revocation of a token of this region. Adding it again can only extend its expiry.
    pub fn add_token(&mut self, revocation: Revocation) {
        let StatusReference { list, index } = revocation.status;
        self.mark(StatusTarget { list, index }, revocation.expires);
    }

    /// Removes a revocation that is now committed to the ledger.
    pub fn settle(&mut self, revoke: &Revoke) {
        let Target::Status(StatusTarget { list, index }) = revoke.target else {
            self.take(revoke);
            return;
        };
        let Some(marked) = self.lists.get_mut(&list) else { return };
        let marked = Arc::make_mut(marked);
        marked.indexes.remove(index);
        if marked.indexes.is_empty() {
            self.lists.remove(&list);
        }
    }

    /// Marks a revocation as refused by the ledger. It still covers what was issued before `at`.
    pub fn refuse(&mut self, revoke: &Revoke, at: LedgerPosition) {
        if !matches!(revoke.target, Target::Status(_)) {
            // An undecided mark stops all new tokens for its target, so it gets a position instead.
            self.take(revoke);
            self.push(revoke, Some(at));
        }
    }

    /// Removes revocations that have expired at `now`. A list is removed when all its marked tokens
    /// have expired.
    pub fn purge(&mut self, now: UnixTime) {
        self.lists.retain(|_, list| list.latest_expiry >= now);
        let has_expired = |marks: &Vec<Mark>| marks.iter().any(|mark| mark.expires_at < now);
        let expired = self.cuts.iter().filter(|(_, marks)| has_expired(marks));
        for key in expired.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.change(key, |marks| marks.retain(|mark| mark.expires_at >= now));
        }
    }

    /// Returns the number of revocations.
    #[must_use]
    pub fn len(&self) -> u64 {
        let tokens: u64 = self.lists.values().map(|list| list.indexes.len()).sum();
        self.cuts.iter().fold(tokens, |sum, (_, marks)| sum + marks.len() as u64)
    }

    /// Returns whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.lists.is_empty() && self.cuts.is_empty()
    }

    /// Returns whether one of these revocations covers a token that `issuer` issued. Without an
    /// `issuer`, revocations of whole lists are left out.
    #[must_use]
    pub fn cover(&self, token: &RevocableToken<'_>, issuer: Option<RegionNumber>) -> bool {
        if self.is_empty() {
            return false;
        }
        let own = issuer.map(|region| (region, token.status));
        let ancestors = token.ancestors.iter().map(|ancestor| (ancestor.region, ancestor.status));
        self.marks(token.status)
            || token.ancestors.iter().any(|ancestor| self.marks(ancestor.status))
            || own.into_iter().chain(ancestors).any(|(owner, status)| {
                self.any(owner, Target::List(status.list), |mark| mark.covers(token.position))
            })
            || token.targets().any(|(owner, target)| {
                let is_spared = |mark: &Mark| {
                    matches!(mark.mode, Mode::Logout(_))
                        && !token.login.is_logged_out(&target, ended_at(mark.mode, mark.expires_at))
                };
                self.any(owner, target, |mark| mark.covers(token.position) && !is_spared(mark))
            })
    }

    pub(super) fn login(&self, login: &Login, now: UnixTime) -> RevocationStatus {
        let status = |(owner, target)| {
            self.target_status(owner, target, now, |mode, at| login.is_over(&target, mode, at))
        };
        login.targets().map(status).max().unwrap_or(RevocationStatus::Free)
    }

    /// Returns the revocation status of a target for which a token is requested. `logged_out`
    /// decides whether a refused cut-off that was made at this time applies to the request.
    pub(super) fn target_status(
        &self,
        owner: RegionNumber,
        target: Target,
        now: UnixTime,
        logged_out: impl Fn(Mode, UnixTime) -> bool,
    ) -> RevocationStatus {
        let of = |mark: &Mark| match mark {
            mark if mark.is_undecided() => RevocationStatus::Undecided,
            mark if mark.blocks(now) => RevocationStatus::Blocked,
            mark if logged_out(mark.mode, ended_at(mark.mode, mark.expires_at)) => {
                RevocationStatus::LoggedOut
            }
            _ => RevocationStatus::Free,
        };
        let marks = self.cuts.get(&CutKey::new(owner, target)).into_iter().flatten();
        marks.map(of).max().unwrap_or(RevocationStatus::Free)
    }

    /// Returns, for each revocation of a target, whether the ledger has refused it.
    pub(super) fn refusals(
        &self,
        owner: RegionNumber,
        target: Target,
    ) -> impl Iterator<Item = bool> {
        let marks = self.cuts.get(&CutKey::new(owner, target)).into_iter().flatten();
        marks.map(|mark| !mark.is_undecided())
    }

    /// Returns the id and the end of each block of a target.
    pub(super) fn blocks(
        &self,
        owner: RegionNumber,
        target: Target,
    ) -> impl Iterator<Item = (BlockId, UnixTime)> {
        let marks = self.cuts.get(&CutKey::new(owner, target)).into_iter().flatten();
        marks.filter_map(|mark| match mark.mode {
            Mode::Block(id) => Some((id, mark.expires_at)),
            Mode::Cutoff | Mode::Lift(_) | Mode::Logout(_) => None,
        })
    }

    /// Returns the tokens that these revocations may concern.
    #[must_use]
    pub fn delta(&self) -> RevocationDelta {
        let mut news = RevocationDelta::default();
        self.add_news(&Self::default(), &mut news);
        news
    }

    /// Adds the revocations that are not in `before`.
    pub(super) fn add_news(&self, before: &Self, news: &mut RevocationDelta) {
        for (CutKey { target, .. }, marks, before) in self.cuts.changed_since(&before.cuts) {
            let is_known = |mark| before.is_some_and(|before| before.contains(mark));
            if marks.iter().all(is_known) {
                continue;
            }
            match target {
                Target::Session(digest) | Target::Subject(digest) | Target::Account(digest) => {
                    news.add_login(digest);
                }
                Target::Client(_) | Target::BorderRule(_) | Target::List(_) | Target::Status(_) => {
                    news.everything = true;
                }
            }
        }
        for (list, marked) in &self.lists {
            let before = before.lists.get(list);
            if !before.is_some_and(|before| Arc::ptr_eq(before, marked)) {
                news.add_indexes(*list, &marked.indexes, before.map(|before| &before.indexes));
            }
        }
    }

    /// Returns the lists with a marked token.
    pub(super) fn lists(&self) -> impl Iterator<Item = ListId> {
        self.lists.keys().copied()
    }

    pub(super) fn list(&self, list: ListId) -> Option<&Arc<MarkedList>> {
        self.lists.get(&list)
    }

    pub(super) fn marks(&self, status: StatusReference) -> bool {
        self.lists.get(&status.list).is_some_and(|list| list.indexes.contains(status.index))
    }

    fn any(&self, owner: RegionNumber, target: Target, is: impl Fn(&Mark) -> bool) -> bool {
        self.cuts.get(&CutKey::new(owner, target)).is_some_and(|marks| marks.iter().any(is))
    }

    fn mark(&mut self, status: StatusTarget, expires_at: UnixTime) {
        let list = Arc::make_mut(self.lists.entry(status.list).or_default());
        list.indexes.insert(status.index);
        list.latest_expiry = list.latest_expiry.max(expires_at);
    }

    fn push(&mut self, revoke: &Revoke, before: Option<LedgerPosition>) {
        let Revoke { owner, target, mode, expires_at } = *revoke;
        // A lift has no effect until it is committed.
        if revoke.is_lift() {
            return;
        }
        let mark = Mark { mode, expires_at, before };
        self.change(CutKey::new(owner, target), |marks| marks.push(mark));
    }

    /// Removes the undecided mark of a revocation.
    fn take(&mut self, revoke: &Revoke) {
        let key = CutKey::new(revoke.owner, revoke.target);
        let mark = Mark { mode: revoke.mode, expires_at: revoke.expires_at, before: None };
        let marks = self.cuts.get(&key);
        if let Some(place) = marks.and_then(|marks| marks.iter().position(|other| *other == mark)) {
            self.change(key, |marks| {
                marks.swap_remove(place);
            });
        }
    }

    /// Changes the marks of a target, and removes the target if no mark is left.
    fn change(&mut self, key: CutKey, change: impl FnOnce(&mut Vec<Mark>)) {
        self.cuts.update(key, change);
        if self.cuts.get(&key).is_some_and(Vec::is_empty) {
            self.cuts.remove(&key);
        }
    }
}

impl FromIterator<Revoke> for PendingRevocations {
    fn from_iter<I: IntoIterator<Item = Revoke>>(revocations: I) -> Self {
        let mut pending = Self::default();
        for revoke in revocations {
            pending.add(&revoke);
        }
        pending
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::fixed::FixedBytes;

    use super::*;

    /// Returns the cut-off of a session. The first bytes of its digest differ, like those of an
    /// HMAC.
    fn logout(number: u32) -> Revoke {
        let mut digest = [0; 16];
        for (place, byte) in digest.iter_mut().zip(number.to_le_bytes()) {
            *place = byte;
        }
        let owner = RegionNumber::new(1).unwrap();
        let target = Target::Session(FixedBytes(digest));
        let expires_at = UnixTime::from_seconds(number.into());
        Revoke { owner, target, mode: Mode::Cutoff, expires_at }
    }

    #[test]
    fn update_copies_few_pending_revocations() {
        const WAITING: u32 = 100_000;
        let before: PendingRevocations = (0..WAITING).map(logout).collect();
        let mut after = before.clone();
        assert_eq!(after.cuts.rows_copied_since(&before.cuts), 0);
        after.add(&logout(WAITING));
        let copied = after.cuts.rows_copied_since(&before.cuts);
        assert!((1..50).contains(&copied), "{copied}");
        after.settle(&logout(WAITING));
        assert_eq!(after.cuts.rows_copied_since(&before.cuts), copied - 1);
        assert_eq!(after.len(), before.len());
    }

    #[test]
    fn expired_revocations_leave_every_shard() {
        let mut pending: PendingRevocations = (0..1_000).map(logout).collect();
        pending.purge(UnixTime::from_seconds(990));
        assert_eq!(pending.len(), 10);
        pending.purge(UnixTime::from_seconds(1_000));
        assert!(pending.is_empty());
    }
}
