//! Marks tokens in the status lists that were revoked indirectly: with their user, session, client
//! or border rule, with the key that signed them, or with the token that they were derived from.
//! Services that verify offline see only status lists, so each such token is marked like a token
//! that was revoked itself.
//!
//! A check looks up the tokens of the sessions, persons and tokens that were revoked since the last
//! one, whatever the region's size. If something else was revoked, such as a client, it reads all
//! tokens. The work can be repeated at any time: marks are permanent, and after a start all tokens
//! are checked again. So they are after a failover of the database, because nodes then save tokens
//! again that the last checks could not find.
//!
//! The first check also finds the clients and borders that were removed from the region's file since a
//! token was issued by them. Other regions and services do not know the file, so the node revokes them
//! once every node of the region has this file. A region cannot revoke the border of another one, so it
//! only marks the tokens of a removed inbound border, which are all in its own lists.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use exequatur_core::{fixed::FixedBytes, region::RegionNumber};
use exequatur_exchange::revocation::TOKENS_CUTOFF_LIFETIME;
use exequatur_issuance::audit::{AuditLog, LogHistory};
use exequatur_ledger::{
    KeyThumbprint, Mode, Revoke, Target,
    revocation::{RevocableToken, Revocation, RevocationDelta, RevocationView},
    trailer::Trailer,
};
use exequatur_platform::clock::{Clock, next_tick};
use exequatur_policy::{region_policy::RegionPolicy, residency::BorderRule};
use exequatur_store::{IssuedToken, Store, StoreError};
use exequatur_verify::status_list::StatusReference;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use super::{Outbox, SharedView, ViewAge};

/// The delay between a revocation and the check, so that simultaneous revocations cause a single
/// check.
const SOON: Duration = Duration::from_millis(100);
/// The maximum time between two checks, and the minimum time until the tokens of a revocation are
/// looked up again. A token that was authorized before a revocation may be saved after the check
/// that followed it.
const LATE: Duration = Duration::from_secs(5);
/// The number of times per [`LATE`] interval that the marks are confirmed to be as current as the
/// view, if nothing was revoked.
const RENEWALS: u32 = 5;
/// The pause before the next routine check of all tokens, as a multiple of the duration of such a
/// check. It finds tokens that another node issued while it lacked a revocation for a long time.
const REST: u32 = 99;
/// The shortest such pause if no other node uses the database.
const REST_ALONE: Duration = Duration::from_secs(600);
/// The number of search keys in a query.
const KEYS_AT_ONCE: usize = 512;
/// The number of status list entries that are proposed at once.
const ENTRIES_AT_ONCE: usize = 1_024;

/// Marks indirectly revoked tokens in the status lists.
pub struct Cascade {
    store: Arc<dyn Store>,
    view: Arc<SharedView>,
    age: Arc<ViewAge>,
    clock: Arc<dyn Clock>,
    /// Sends revocations to the federation; `None` in tests that start no consensus.
    outbox: Option<Outbox>,
    /// The audit log, whose history shows a failover.
    log: Option<AuditLog>,
    /// What the last check knew; `None` before the first one.
    known: Option<KnownRevocations>,
    /// Revocations whose tokens are looked up again, with the earliest time.
    again: VecDeque<(Instant, RevocationDelta)>,
    /// The earliest time of the next routine check of all tokens.
    all_at: Instant,
    /// Revoked tokens that other regions accept until the ledger contains their entries.
    abroad: BTreeMap<StatusReference, Revocation>,
    /// What the revision in force has; `None` while that is not known.
    registered: watch::Receiver<Option<RegisteredClients>>,
    /// The clients and borders that seem not to be registered but have valid tokens, each with the
    /// time at which such a token was found.
    removed: BTreeMap<Target, Instant>,
    /// The valid tokens of guests from regions for which there seems to be no inbound border.
    guests: BTreeMap<StatusReference, UninvitedGuest>,
}

struct UninvitedGuest {
    home: RegionNumber,
    token: Revocation,
    found: Instant,
}

/// The borders in a region's file, whether or not they are approved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegisteredBorders {
    /// The numbers of its `[[border]]` tables.
    outbound: BTreeSet<u32>,
    /// The regions of its `[[inbound_border]]` tables.
    inbound: BTreeSet<RegionNumber>,
}

impl RegisteredBorders {
    /// Returns those of a policy that no approval has restricted.
    #[must_use]
    pub fn of(policy: &RegionPolicy) -> Self {
        let homes = policy.inbound_borders.keys();
        Self {
            outbound: policy.borders.values().map(BorderRule::number).collect(),
            inbound: homes.filter_map(|home| policy.region_numbers.get(home)).copied().collect(),
        }
    }
}

/// The clients of the revision in force, and the borders that they may use.
#[derive(Clone, Debug)]
pub struct RegisteredClients {
    /// Their numbers.
    pub numbers: Arc<BTreeSet<u32>>,
    /// The borders.
    pub borders: RegisteredBorders,
    /// A time at which the revision was in force; `None` if it never changes. A token that was
    /// found later may belong to a client that another machine has just added.
    pub as_of: Option<Instant>,
}

impl RegisteredClients {
    /// Returns whether a client or a border of the region is registered.
    fn has(&self, target: Target) -> bool {
        matches!(target, Target::Client(number) if self.numbers.contains(&number))
            || matches!(target, Target::BorderRule(number) if self.borders.outbound.contains(&number))
    }

    /// Returns whether everything that `before` has is still registered.
    fn keeps(&self, before: &Self) -> bool {
        (Arc::ptr_eq(&before.numbers, &self.numbers) || before.numbers.is_subset(&self.numbers))
            && before.borders.outbound.is_subset(&self.borders.outbound)
            && before.borders.inbound.is_subset(&self.borders.inbound)
    }

    /// Returns whether the revision was still in force after a token was found. Otherwise another machine
    /// may have just added what the token needs.
    fn is_after(&self, found: Instant) -> bool {
        self.as_of.is_none_or(|at| at > found)
    }
}

/// The revocations that a check knows.
struct KnownRevocations {
    view: RevocationView,
    keys: BTreeSet<KeyThumbprint>,
    history: Option<LogHistory>,
    clients: Option<RegisteredClients>,
}

impl KnownRevocations {
    /// Returns the search keys of the tokens to check. A revoked signing key, a repaired log and a
    /// removed client or border have no search key, so they need a check of all tokens.
    fn delta_since(&self, before: &Self) -> RevocationDelta {
        let keeps_clients = match (&before.clients, &self.clients) {
            (Some(before), Some(now)) => now.keeps(before),
            (None, Some(_)) => false,
            (_, None) => true,
        };
        if self.keys == before.keys && self.history == before.history && keeps_clients {
            self.view.delta_since(&before.view)
        } else {
            RevocationDelta::all_tokens()
        }
    }
}

impl Cascade {
    /// Creates a cascade that has not checked any token yet.
    #[must_use]
    pub fn new(
        store: Arc<dyn Store>,
        view: Arc<SharedView>,
        age: Arc<ViewAge>,
        clock: Arc<dyn Clock>,
        outbox: Option<Outbox>,
    ) -> Self {
        Self {
            store,
            view,
            age,
            clock,
            outbox,
            log: None,
            known: None,
            again: VecDeque::new(),
            all_at: Instant::now(),
            abroad: BTreeMap::new(),
            registered: watch::channel(None).1,
            removed: BTreeMap::new(),
            guests: BTreeMap::new(),
        }
    }

    /// Adds the clients of the revision in force. All others that have valid tokens are revoked.
    #[must_use]
    pub fn with_clients(self, registered: watch::Receiver<Option<RegisteredClients>>) -> Self {
        Self { registered, ..self }
    }

    fn clients(&self) -> Option<RegisteredClients> {
        self.registered.borrow().clone()
    }

    /// Waits until there are other clients or borders than at the last check, or tokens of removed ones.
    async fn clients_changed(&self) {
        let mut registered = self.registered.clone();
        registered.mark_unchanged();
        let content = |clients: RegisteredClients| (clients.numbers, clients.borders);
        let known = self.known.as_ref().and_then(|known| known.clients.clone()).map(content);
        while registered.changed().await.is_ok() {
            let has_tokens = !self.removed.is_empty() || !self.guests.is_empty();
            if has_tokens || self.clients().map(content) != known {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    /// Makes the cascade check all tokens whenever the writer of this log has repaired it.
    #[must_use]
    pub fn with_log(self, log: AuditLog) -> Self {
        Self { log: Some(log), ..self }
    }

    /// Waits until the log has another history than at the last check.
    async fn repaired(&self) {
        match self.log.as_ref().zip(self.known.as_ref().and_then(|known| known.history)) {
            Some((log, known)) => log.history_changed(known).await,
            None => std::future::pending().await,
        }
    }

    /// Checks every revocation. Never returns.
    pub async fn run(mut self) -> Infallible {
        let mut changes = self.view.changes();
        let mut agreements = self.view.ledger().applied();
        loop {
            // A revocation during the check causes another check. The marks of this check do so
            // too, and that check finds nothing.
            changes.mark_unchanged();
            agreements.mark_unchanged();
            let started = Instant::now();
            let looked = self.poll().await;
            if let Err(error) = &looked {
                tracing::warn!(%error,
                    "cannot mark revoked tokens in the status lists: the node tries again");
            }
            self.notify_other_regions().await;
            self.revoke_removed().await;
            // Under constant revocations, checks take half a core at most.
            sleep(started.elapsed()).await;
            for _ in 0..RENEWALS {
                let as_of = self.age.facts().as_of;
                let changed = async {
                    tokio::select! {
                        changed = changes.changed() => changed.is_err(),
                        agreed = agreements.changed() => agreed.is_err(),
                        () = self.age.view_dated() => false,
                        () = self.clients_changed() => false,
                        () = self.repaired(), if looked.is_ok() => false,
                    }
                };
                match timeout_at(next_tick(LATE / RENEWALS), changed).await {
                    // The view was dropped, so the node is stopping.
                    Ok(true) => std::future::pending().await,
                    Ok(false) => {
                        sleep(SOON).await;
                        break;
                    }
                    // No revocation has arrived since the last check, so the marks are as current
                    // as the view.
                    Err(_) if looked.is_ok() => self.age.marked(as_of),
                    Err(_) => {}
                }
            }
        }
    }

    /// Checks the tokens that may have been revoked since the last check. The first check reads all
    /// tokens. A node makes it before it first publishes its lists, because the marks of indirectly
    /// revoked tokens are not stored.
    ///
    /// # Errors
    /// The database cannot be read. The next check includes what this one has missed.
    pub async fn poll(&mut self) -> Result<(), StoreError> {
        // INVARIANT: read the age before the view, so that the marks are at least as complete as
        // the age says.
        let as_of = self.age.facts().as_of;
        let started = Instant::now();
        let history = self.log.as_ref().map(AuditLog::history);
        let view = self.view.current();
        let keys = self.view.revoked_keys();
        let known = KnownRevocations { view, keys, history, clients: self.clients() };
        let fresh = self
            .known
            .as_ref()
            .map_or_else(RevocationDelta::all_tokens, |before| known.delta_since(before));
        let due = self.again.iter().take_while(|(at, _)| *at <= started).count();
        let mut news = fresh.clone();
        for (_, earlier) in self.again.iter().take(due) {
            news.extend(earlier);
        }
        if news.everything || self.all_at <= started {
            self.check_all(&known.keys).await?;
            let least = if self.store.is_shared() { LATE } else { REST_ALONE };
            self.all_at = Instant::now() + least.max(started.elapsed() * REST);
        } else {
            let keys: Vec<u64> = news.keys.into_iter().collect();
            for keys in keys.chunks(KEYS_AT_ONCE) {
                self.check_matching_tokens(&known.keys, keys).await?;
            }
        }
        self.mark_uninvited_guests();
        // The state changes only after all queries have succeeded, so that a failed check is
        // repeated in full.
        self.again.drain(..due);
        if !fresh.is_empty() {
            self.again.push_back((started + LATE, fresh));
        }
        self.known = Some(known);
        self.age.marked(as_of);
        Ok(())
    }

    async fn check_all(&mut self, ended: &BTreeSet<KeyThumbprint>) -> Result<(), StoreError> {
        let mut last = None;
        // This machine's clock may be ahead, and must not hide a token that is still valid.
        let past = self.view.past(self.clock.now());
        loop {
            let page = self.store.issued(last, past).await?;
            last = page.last().copied();
            if last.is_none() {
                return Ok(());
            }
            self.check(&page, ended).await;
        }
    }

    /// Checks the tokens with these search keys.
    async fn check_matching_tokens(
        &mut self,
        ended: &BTreeSet<KeyThumbprint>,
        keys: &[u64],
    ) -> Result<(), StoreError> {
        let mut last = None;
        let past = self.view.past(self.clock.now());
        loop {
            let page = self.store.issued_with(keys.to_vec(), last, past).await?;
            last = page.last().copied();
            if last.is_none() {
                return Ok(());
            }
            self.check(&page, ended).await;
        }
    }

    async fn check(&mut self, page: &[IssuedToken], ended: &BTreeSet<KeyThumbprint>) {
        let view = self.view.current();
        let now = self.clock.now();
        let mut dead = Vec::new();
        let clients = self.clients();
        for token in page {
            let status = token.status();
            let trailer = Trailer::from_bytes(&token.trailer);
            let revocable =
                trailer.as_ref().map(|trailer| RevocableToken::from_trailer(status, trailer));
            // A token with an unreadable trailer counts as revoked, because no revocation could be
            // matched against it.
            let is_over = revocable.is_none_or(|token| view.is_revoked(&token, now))
                || token.kid.is_some_and(|kid| ended.contains(&FixedBytes(kid)));
            let revocation = Revocation { status, expires: token.expires_at };
            if !is_over {
                if let Some((trailer, clients)) = trailer.as_ref().zip(clients.as_ref()) {
                    self.note_unregistered(revocation, trailer, clients);
                }
                continue;
            }
            if !view.is_marked(status) {
                dead.push(revocation);
            }
            // Other regions cannot read this region's digests. They refuse the token only by its
            // status list entry in the ledger.
            if token.abroad && revocable.is_some_and(|token| view.lacks_entry(&token)) {
                self.abroad.insert(status, revocation);
            }
        }
        if !dead.is_empty() {
            self.view.mark(dead);
        }
        // Let other tasks run between two pages.
        tokio::task::yield_now().await;
    }

    /// Notes what the revision in force lacks of a valid token: its client, that of a token from which it
    /// was derived, or its border. Clients of other regions are not known here.
    fn note_unregistered(
        &mut self,
        token: Revocation,
        trailer: &Trailer,
        registered: &RegisteredClients,
    ) {
        let own = self.view.own();
        let ancestors = trailer.ancestors.items().iter().map(|ancestor| ancestor.client);
        let clients = std::iter::once(trailer.client).chain(ancestors);
        let clients = clients.filter(|client| client.region == Some(own));
        let border = trailer.rule.filter(|rule| rule.region == own);
        let targets = clients
            .map(|client| Target::Client(client.number))
            .chain(border.map(|rule| Target::BorderRule(rule.number)));
        for target in targets.filter(|target| !registered.has(*target)) {
            self.removed.entry(target).or_insert_with(Instant::now);
        }
        let home = trailer.rule.map(|rule| rule.region).filter(|home| *home != own);
        if let Some(home) = home.filter(|home| !registered.borders.inbound.contains(home)) {
            let guest = UninvitedGuest { home, token, found: Instant::now() };
            self.guests.entry(token.status).or_insert(guest);
        }
    }

    /// Marks the tokens that have come over a removed inbound border.
    fn mark_uninvited_guests(&mut self) {
        let Some(registered) = self.clients() else { return };
        self.guests.retain(|_, guest| !registered.borders.inbound.contains(&guest.home));
        let certain = self.guests.extract_if(.., |_, guest| registered.is_after(guest.found));
        let tokens: Vec<Revocation> = certain.map(|(_, guest)| guest.token).collect();
        if !tokens.is_empty() {
            self.view.mark(tokens);
        }
    }

    /// Returns the removed clients and borders.
    fn removed_targets(&mut self) -> Vec<Target> {
        let Some(registered) = self.clients() else { return Vec::new() };
        self.removed.retain(|target, _| !registered.has(*target));
        let certain = self.removed.iter().filter(|(_, found)| registered.is_after(**found));
        certain.map(|(target, _)| *target).take(ENTRIES_AT_ONCE).collect()
    }

    /// Proposes to end the tokens of clients and borders that were removed, as an operator does with
    /// `exequatur revoke client`.
    async fn revoke_removed(&mut self) {
        let removed = self.removed_targets();
        let Some(outbox) = self.outbox.as_ref().filter(|_| !removed.is_empty()) else { return };
        // The latest possible time, so that a slow clock cannot end the revocation before the
        // tokens.
        let now = self.view.present(self.age.facts().age(), self.clock.now()).latest;
        let revocations = removed.iter().map(|target| Revoke {
            owner: self.view.own(),
            target: *target,
            mode: Mode::Cutoff,
            expires_at: now.plus(TOKENS_CUTOFF_LIFETIME),
        });
        if outbox.propose_unsaved(&revocations.collect::<Vec<_>>()).await {
            tracing::info!(
                count = removed.len(),
                "revoked the tokens of removed clients or borders"
            );
            self.removed.retain(|target, _| !removed.contains(target));
        }
    }

    /// Proposes the entries of tokens that other regions still accept.
    async fn notify_other_regions(&mut self) {
        let Some(outbox) = &self.outbox else { return };
        let past = self.view.past(self.clock.now());
        self.abroad.retain(|_, token| token.expires >= past);
        let some: Vec<Revocation> = self.abroad.values().copied().take(ENTRIES_AT_ONCE).collect();
        if !some.is_empty() && outbox.propose_entries(&some).await {
            for entry in &some {
                self.abroad.remove(&entry.status);
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {

    use exequatur_audit::{Frontier, Salts, seal};
    use exequatur_consensus::consensus::SharedLedger;
    use exequatur_core::{fixed::List, time::UnixTime};
    use exequatur_issuance::audit::faulty::FaultyStore;
    use exequatur_ledger::trailer::{Ancestor, ClientReference, RuleReference, SubjectDigest};
    use exequatur_platform::clock::testing::HandClock;
    use exequatur_store::{AppendItem, ISSUED_PAGE, RowMac};
    use exequatur_verify::status_list::ListId;

    use super::*;
    use crate::view::tests::view_of;

    const PERSON: FixedBytes<16> = FixedBytes([7; 16]);

    fn reference(index: u32) -> StatusReference {
        StatusReference { list: ListId::new(1), index }
    }

    /// Returns an issued token with this index that never expires.
    pub(crate) fn issued(index: u32, trailer: &Trailer) -> AppendItem {
        let salts = Salts { record: [1; 32], personal: [2; 32] };
        AppendItem {
            record: Some(seal(b"{}".to_vec(), None, &salts)),
            recorded_at: UnixTime::from_seconds(1),
            issued: Some(IssuedToken {
                list_id: 1,
                index,
                expires_at: UnixTime::from_seconds(4_000_000_000),
                trailer: trailer.to_bytes(),
                kid: None,
                abroad: false,
                mac: RowMac::default(),
            }),
            ..AppendItem::default()
        }
    }

    #[tokio::test]
    async fn revoking_a_user_or_a_client_marks_the_indexes_of_their_tokens() {
        let region = RegionNumber::new(1).unwrap();
        let of = |subject| Trailer {
            home: Some(region),
            subject: Some(SubjectDigest::from_fixed(subject)),
            client: ClientReference { region: Some(region), number: 5 },
            ..Trailer::default()
        };
        let store: Arc<dyn Store> = FaultyStore::new().await;
        let client = ClientReference { region: Some(region), number: 6 };
        let ancestor = Ancestor { region, status: reference(9), client };
        let ancestors = List::new(vec![ancestor]).unwrap();
        let derived = Trailer {
            client: ClientReference { region: Some(region), number: 7 },
            ancestors,
            ..of(FixedBytes([9; 16]))
        };
        let batch =
            vec![issued(1, &of(PERSON)), issued(2, &of(FixedBytes([8; 16]))), issued(3, &derived)];
        store.append(&Frontier::empty(), batch).await.unwrap();
        let ledger = SharedLedger::empty();
        let view = view_of(&ledger);
        let clock = Arc::new(HandClock::default());
        let age = Arc::new(ViewAge::for_member(Arc::<HandClock>::clone(&clock)));
        let time = Arc::<HandClock>::clone(&clock);
        let mut cascade = Cascade::new(store, Arc::clone(&view), Arc::clone(&age), time, None);
        let marked = |index| view.current().is_marked(reference(index));
        let revoke = |target| {
            let expires_at = UnixTime::from_seconds(4_000_000_000);
            ledger.hold(Revoke { owner: region, target, mode: Mode::Cutoff, expires_at });
        };
        cascade.poll().await.unwrap();
        assert!(!marked(1) && !marked(2));
        revoke(Target::Subject(PERSON));
        // The view contains the revocation, but the indexes are not marked yet.
        age.confirmed(clock.moment());
        assert_eq!(age.marked_as_of(), None);
        cascade.poll().await.unwrap();
        assert!(marked(1) && !marked(2));
        let known = Some(clock.now());
        assert_eq!(age.marked_as_of(), known);
        clock.pass(Duration::from_secs(9));
        age.confirmed(clock.moment());
        assert_eq!(age.marked_as_of(), known);
        revoke(Target::Client(5));
        cascade.poll().await.unwrap();
        assert!(marked(1) && marked(2) && !marked(3));
        revoke(Target::Client(6));
        cascade.poll().await.unwrap();
        assert!(marked(3), "the client of an ancestor was revoked");
    }

    #[tokio::test]
    async fn a_revocation_marks_tokens_beyond_the_first_page() {
        let region = RegionNumber::new(1).unwrap();
        let client = ClientReference { region: Some(region), number: 5 };
        let trailer = Trailer { home: Some(region), client, ..Trailer::default() };
        let store: Arc<dyn Store> = FaultyStore::new().await;
        let batch = (0..=ISSUED_PAGE).map(|index| issued(index, &trailer));
        store.append(&Frontier::empty(), batch.collect()).await.unwrap();
        // The first check reads all tokens, and a later one searches for them.
        for is_first_check in [true, false] {
            let ledger = SharedLedger::empty();
            let view = view_of(&ledger);
            let clock = Arc::new(HandClock::default());
            let age = Arc::new(ViewAge::for_member(Arc::<HandClock>::clone(&clock)));
            let mut cascade = Cascade::new(Arc::clone(&store), Arc::clone(&view), age, clock, None);
            if !is_first_check {
                cascade.poll().await.unwrap();
            }
            let target = Target::Client(5);
            let expires_at = UnixTime::from_seconds(4_000_000_000);
            ledger.hold(Revoke { owner: region, target, mode: Mode::Cutoff, expires_at });
            cascade.poll().await.unwrap();
            assert!((0..=ISSUED_PAGE).all(|index| view.current().is_marked(reference(index))));
        }
    }

    /// Another machine may have added a client a moment ago.
    #[tokio::test]
    async fn a_client_is_revoked_once_a_later_reading_of_the_revision_lacks_it() {
        let [own, other] = [1, 2].map(RegionNumber::new);
        let of = |region, number| Trailer {
            client: ClientReference { region, number },
            ..Trailer::default()
        };
        let batch = [of(own, 5), of(own, 6), of(other, 7)];
        let batch = (1..).zip(&batch).map(|(index, trailer)| issued(index, trailer)).collect();
        let store = FaultyStore::new().await;
        store.append(&Frontier::empty(), batch).await.unwrap();
        let view = view_of(&SharedLedger::empty());
        let clock = Arc::new(HandClock::default());
        let age = Arc::new(ViewAge::for_member(Arc::<HandClock>::clone(&clock)));
        let tokens = Arc::<FaultyStore>::clone(&store);
        let cascade = Cascade::new(tokens, view, age, clock, None);
        let revision = |numbers: &[u32]| {
            let numbers = Arc::new(numbers.iter().copied().collect());
            let borders = RegisteredBorders::default();
            Some(RegisteredClients { numbers, borders, as_of: Some(Instant::now()) })
        };
        let (registered, clients) = watch::channel(revision(&[5]));
        let mut cascade = cascade.with_clients(clients);
        cascade.poll().await.unwrap();
        assert_eq!(cascade.removed_targets(), []);
        registered.send_replace(revision(&[5]));
        assert_eq!(cascade.removed_targets(), [Target::Client(6)]);
        registered.send_replace(revision(&[5, 6]));
        assert_eq!(cascade.removed_targets(), []);

        cascade.poll().await.unwrap();
        registered.send_replace(revision(&[6]));
        cascade.poll().await.unwrap();
        registered.send_replace(revision(&[6]));
        assert_eq!(
            cascade.removed_targets(),
            [Target::Client(5)],
            "a removal makes the cascade check all tokens"
        );
    }

    #[tokio::test]
    async fn the_tokens_of_a_border_end_once_a_later_reading_of_the_revision_lacks_it() {
        let [own, other] = [1, 2].map(|number| RegionNumber::new(number).unwrap());
        let across = |region| Trailer {
            rule: Some(RuleReference { region, number: 7 }),
            ..Trailer::default()
        };
        let store = FaultyStore::new().await;
        let batch = vec![issued(1, &across(own)), issued(2, &across(other))];
        store.append(&Frontier::empty(), batch).await.unwrap();
        let view = view_of(&SharedLedger::empty());
        let clock = Arc::new(HandClock::default());
        let age = Arc::new(ViewAge::for_member(Arc::<HandClock>::clone(&clock)));
        let revision = |borders: &RegisteredBorders| {
            let (numbers, borders) = (Arc::default(), borders.clone());
            Some(RegisteredClients { numbers, borders, as_of: Some(Instant::now()) })
        };
        let open = RegisteredBorders { outbound: [7].into(), inbound: [other].into() };
        let closed = RegisteredBorders::default();
        let (registered, clients) = watch::channel(None);
        let mut cascade =
            Cascade::new(store, Arc::clone(&view), age, clock, None).with_clients(clients);
        // The first reading may be from before another machine has added the borders.
        for (borders, has_ended) in
            [(&closed, false), (&open, false), (&closed, false), (&closed, true)]
        {
            registered.send_replace(revision(borders));
            cascade.poll().await.unwrap();
            let expected = Vec::from_iter(has_ended.then_some(Target::BorderRule(7)));
            assert_eq!(cascade.removed_targets(), expected);
            assert_eq!(view.current().is_marked(reference(2)), has_ended);
        }
    }

    /// A token may be authorized before a revocation and saved after the check that followed it.
    #[tokio::test]
    async fn the_tokens_of_a_revocation_are_looked_up_again() {
        let region = RegionNumber::new(1).unwrap();
        let store = FaultyStore::new().await;
        let ledger = SharedLedger::empty();
        let view = view_of(&ledger);
        let clock = Arc::new(HandClock::default());
        let age = Arc::new(ViewAge::for_member(Arc::<HandClock>::clone(&clock)));
        let of_cascade = Arc::clone(&view);
        let tokens = Arc::<FaultyStore>::clone(&store);
        let mut cascade = Cascade::new(tokens, of_cascade, age, clock, None);
        cascade.poll().await.unwrap();
        cascade.again.clear();
        let target = Target::Subject(PERSON);
        let expires_at = UnixTime::from_seconds(4_000_000_000);
        ledger.hold(Revoke { owner: region, target, mode: Mode::Cutoff, expires_at });
        // From here on, only the tokens of revocations are read.
        cascade.all_at = Instant::now() + Duration::from_secs(3_600);
        cascade.poll().await.unwrap();
        let subject = Some(SubjectDigest::from_fixed(PERSON));
        let trailer = Trailer { home: Some(region), subject, ..Trailer::default() };
        store.append(&Frontier::empty(), vec![issued(1, &trailer)]).await.unwrap();
        for (at, _) in &mut cascade.again {
            *at = Instant::now();
        }
        cascade.poll().await.unwrap();
        assert!(view.current().is_marked(reference(1)));
    }
}
