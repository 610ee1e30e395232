//! The database of a simulated region: tables in memory that outlive the node, behind a connection
//! that can be slow, unavailable or read-only. The code that decides which items of a batch are saved is the
//! same as for SQL databases.

mod failover;
mod logs;
mod loss;
mod notes;
mod retention;
mod row;
mod streams;
mod tables;

use std::{
    sync::{
        Arc, Mutex, MutexGuard, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use exequatur_audit::Frontier;
use exequatur_core::time::UnixTime;
use exequatur_ledger::FinalHead;
use exequatur_store::{
    AppendItem, AppendResult, ISSUED_PAGE, IssuedToken, LEAVES_PAGE, LeaseRequest, LogId,
    OUTBOX_PAGE, OutboxChanges, OutboxKey, OutboxMoment, OutboxQuery, OutboxState,
    PAGE_RECORDS_MAX, PurgeCounts, RegionNodes, RetentionStore, RowKey, ServerIdentity, StatusList,
    Store, StoreError, StoredEdge, StoredRecord, StoredRegistration, StoredRow, TokenData,
};
use futures_util::future::BoxFuture;

use self::{
    failover::Replication,
    row::Row,
    tables::{Log, Tables, Writer, place},
};
use super::{lock, time};

/// Duration of a durable transaction.
const TRANSACTION: Duration = Duration::from_millis(1);

/// The database server.
#[derive(Debug, Default)]
pub(crate) struct Database {
    /// `true` if several machines of the region use the server.
    shared: bool,
    tables: Mutex<Tables>,
    down: AtomicBool,
    hangs: AtomicBool,
    is_destroyed: AtomicBool,
    /// The audit logs of each server before this one.
    destroyed_records: Mutex<Vec<Logs>>,
    replication: Replication,
    sessions: Mutex<Vec<Weak<Session>>>,
}

/// The records of each audit log on one server.
type Logs = Vec<(LogId, Vec<StoredRecord>)>;

/// A connection as the server sees it.
#[derive(Debug)]
struct Session {
    is_cut_off: Arc<AtomicBool>,
}

impl Database {
    /// Creates an empty database for one machine or several.
    pub(crate) fn new(shared: bool) -> Self {
        let server = ServerIdentity { started: 0, timeline: shared.then_some(1) };
        Self {
            shared,
            tables: Mutex::new(Tables { server, ..Tables::default() }),
            ..Self::default()
        }
    }

    fn tables(&self) -> MutexGuard<'_, Tables> {
        lock(&self.tables)
    }

    /// Returns the number of rows that were deleted before their end.
    pub(crate) fn deleted_early(&self) -> usize {
        self.tables().deleted_early
    }

    /// Makes the server unavailable, or available again.
    pub(crate) fn set_down(&self, down: bool) {
        self.down.store(down, Ordering::Relaxed);
    }

    /// Lets all transactions wait without an end.
    #[cfg(test)]
    pub(crate) fn hang(&self) {
        self.hangs.store(true, Ordering::Relaxed);
    }

    /// Returns whether a node has created the tables.
    pub(crate) fn exists(&self) -> bool {
        !self.tables().logs.is_empty()
    }

    /// Creates a log. Returns `false` if it exists.
    pub(crate) fn create(&self, log: LogId) -> bool {
        let logs = &mut self.tables().logs;
        !logs.contains_key(&log) && logs.insert(log, Log::default()).is_none()
    }

    pub(crate) fn object(&self, digest: [u8; 32]) -> Option<Vec<u8>> {
        self.tables().objects.get(&digest).cloned()
    }

    /// Returns the registrations, and whether a node reaches the server now.
    pub(crate) fn region_nodes(&self) -> RegionNodes {
        let mut registrations: Vec<Vec<u8>> =
            self.tables().registrations.values().cloned().collect();
        registrations.retain(|document| !document.is_empty());
        let sessions = lock(&self.sessions);
        let mut open = sessions.iter().filter_map(Weak::upgrade);
        let in_use = open.any(|session| !session.is_cut_off.load(Ordering::Relaxed));
        RegionNodes { registrations, in_use }
    }

    /// Opens a log, or the newest one that continues it, and fences off the previous writer. The
    /// connection fails while `is_cut_off` is set.
    pub(crate) fn open(self: &Arc<Self>, log: LogId, is_cut_off: &Arc<AtomicBool>) -> Connection {
        let mut tables = self.tables();
        let log = tables.newest_log(log);
        let server = tables.server;
        let stored = tables.logs.entry(log).or_default();
        let now = u64::try_from(time::elapsed().as_micros()).unwrap_or(u64::MAX);
        stored.epoch = now.max(stored.epoch + 1);
        let writer = Mutex::new(Writer { log, epoch: stored.epoch, claims: stored.claims, server });
        drop(tables);
        let session = Arc::new(Session { is_cut_off: Arc::clone(is_cut_off) });
        lock(&self.sessions).push(Arc::downgrade(&session));
        Connection { database: Arc::clone(self), writer, end_key: Mutex::default(), session }
    }

    /// Opens a log, or the newest one that continues it, for a command. That disturbs no writer, and does not
    /// count as a use of the database. Returns `None` if there is no such log.
    pub(crate) fn open_for_reading(
        self: &Arc<Self>,
        log: LogId,
        is_cut_off: &Arc<AtomicBool>,
    ) -> Option<Connection> {
        let tables = self.tables();
        let log = tables.newest_log(log);
        let stored = tables.logs.get(&log)?;
        let writer =
            Writer { log, epoch: stored.epoch, claims: stored.claims, server: tables.server };
        let session = Arc::new(Session { is_cut_off: Arc::clone(is_cut_off) });
        Some(Connection {
            database: Arc::clone(self),
            writer: Mutex::new(writer),
            end_key: Mutex::default(),
            session,
        })
    }

    /// Ends the sessions of the machine with this flag, as a server does whose client has lost its power.
    pub(crate) fn end_sessions(&self, is_cut_off: &Arc<AtomicBool>) {
        lock(&self.sessions).retain(|session| {
            session.upgrade().is_some_and(|session| !Arc::ptr_eq(&session.is_cut_off, is_cut_off))
        });
    }

    /// Returns the records of every log, in order.
    pub(crate) fn records(&self) -> Vec<(LogId, Vec<StoredRecord>)> {
        self.tables().logs.iter().map(|(id, log)| (*id, log.records.clone())).collect()
    }
}

/// A node's connection.
pub(crate) struct Connection {
    database: Arc<Database>,
    writer: Mutex<Writer>,
    end_key: Mutex<Option<Arc<RowKey>>>,
    session: Arc<Session>,
}

impl Connection {
    fn writer(&self) -> Writer {
        *lock(&self.writer)
    }

    fn end_key(&self) -> Option<Arc<RowKey>> {
        lock(&self.end_key).clone()
    }

    /// Runs one transaction. Fails if the server is down or cannot be reached.
    fn transact<'a, T: Send + 'a>(
        &'a self,
        work: impl FnOnce(&mut Tables) -> Result<T, StoreError> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, StoreError>> {
        Box::pin(async move {
            tokio::time::sleep(TRANSACTION).await;
            if self.database.hangs.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
            if self.database.down.load(Ordering::Relaxed)
                || self.database.is_destroyed.load(Ordering::Relaxed)
                || self.session.is_cut_off.load(Ordering::Relaxed)
            {
                return Err(StoreError::Unavailable { code: "no answer".to_owned() });
            }
            work(&mut self.database.tables())
        })
    }

    fn with_log<'a, T: Send + 'a>(
        &'a self,
        read: impl FnOnce(&mut Log) -> T + Send + 'a,
    ) -> BoxFuture<'a, Result<T, StoreError>> {
        self.transact(|tables| Ok(read(tables.logs.entry(self.writer().log).or_default())))
    }
}

const fn rows(limit: u32) -> usize {
    limit as usize
}

impl Store for Connection {
    fn append<'a>(
        &'a self,
        base: &'a Frontier,
        batch: Vec<AppendItem>,
    ) -> BoxFuture<'a, Result<AppendResult, StoreError>> {
        let end_key = self.end_key();
        self.change(move |tables| {
            let batch = self.database.delay(self.writer(), base, batch, end_key.clone())?;
            tables.append(self.writer(), base, &batch, end_key.as_deref())
        })
    }

    fn audit_tail(&self) -> BoxFuture<'_, Result<Frontier, StoreError>> {
        self.with_log(|log| log.edge.clone())
    }

    fn audit_page_of(
        &self,
        of: LogId,
        from: u64,
        limit: u32,
    ) -> BoxFuture<'_, Result<Vec<StoredRecord>, StoreError>> {
        self.transact(move |tables| {
            let records = tables.logs.get(&of).into_iter().flat_map(|log| &log.records);
            let page = records.filter(|record| record.seq >= from);
            Ok(page.take(rows(limit.min(PAGE_RECORDS_MAX))).cloned().collect())
        })
    }

    fn log(&self) -> LogId {
        self.writer().log
    }

    fn audit_leaves(
        &self,
        from: u64,
        limit: u32,
    ) -> BoxFuture<'_, Result<Vec<[u8; 32]>, StoreError>> {
        self.with_log(move |log| {
            let page = log.records.iter().filter(|record| record.seq >= from);
            page.take(rows(limit.min(LEAVES_PAGE))).map(|record| record.sealed.leaf).collect()
        })
    }

    fn audit_edges(&self, of: LogId) -> BoxFuture<'_, Result<Vec<StoredEdge>, StoreError>> {
        self.transact(move |tables| {
            Ok(tables.logs.get(&of).iter().flat_map(|log| log.edges.values()).cloned().collect())
        })
    }

    fn keep_audit_edge(
        &self,
        kept: StoredEdge,
        anchored: u64,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.change(move |tables| {
            if let Some(log) = tables.logs.get_mut(&kept.log) {
                log.edges.insert(kept.edge.size(), kept);
                log.edges.retain(|size, _| *size >= anchored);
            }
            Ok(())
        })
    }

    fn keep_final_head_of(
        &self,
        of: LogId,
        head: FinalHead,
        expires_at: UnixTime,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.change_log(of, move |log| {
            let kept = log.final_heads.entry(head.size).or_insert((head.clone(), expires_at));
            kept.0.note = head.note;
        })
    }

    fn final_head(
        &self,
        of: LogId,
        record: Option<u64>,
    ) -> BoxFuture<'_, Result<Option<FinalHead>, StoreError>> {
        self.transact(move |tables| {
            let mut heads =
                tables.logs.get(&of).into_iter().flat_map(|log| log.final_heads.values());
            let found = match record {
                Some(record) => heads.find(|(head, _)| head.size > record),
                None => heads.next_back(),
            };
            Ok(found.map(|(head, _)| head.clone()))
        })
    }

    fn retention(&self) -> &dyn RetentionStore {
        self
    }

    fn issued(
        &self,
        after: Option<IssuedToken>,
        now: UnixTime,
    ) -> BoxFuture<'_, Result<Vec<IssuedToken>, StoreError>> {
        self.transact(move |tables| {
            let after = after.as_ref().map(place);
            let page = tables.issued.iter().filter(|(key, _)| Some(**key) > after && key.0 >= now);
            Ok(page.take(rows(ISSUED_PAGE)).map(|(_, token)| *token).collect())
        })
    }

    fn issued_with(
        &self,
        keys: Vec<u64>,
        after: Option<IssuedToken>,
        now: UnixTime,
    ) -> BoxFuture<'_, Result<Vec<IssuedToken>, StoreError>> {
        self.transact(move |tables| {
            let after = after.as_ref().map(place);
            let page = tables.issued.iter().filter(|(key, _)| Some(**key) > after && key.0 >= now);
            let found = page.map(|(_, token)| *token).filter(|token| {
                let own = token.search_keys();
                keys.iter().any(|key| own.contains(key))
            });
            Ok(found.take(rows(ISSUED_PAGE)).collect())
        })
    }

    fn stored_tokens(
        &self,
        ids: Vec<[u8; 32]>,
        now: UnixTime,
    ) -> BoxFuture<'_, Result<TokenData, StoreError>> {
        self.transact(move |tables| {
            if tables.server != self.writer().server {
                return Err(StoreError::Unavailable { code: "the server is new".to_owned() });
            }
            let stored_tokens = ids.into_iter().filter_map(|id| {
                let token =
                    tables.stored_tokens.get(&id).filter(|token| token.expires_at >= now)?;
                Some((id, token.sealed.clone()))
            });
            Ok(stored_tokens.collect())
        })
    }

    /// A simulated database has no columns to encrypt.
    fn set_live_token_key(&self, _key: exequatur_store::LiveTokenKey) {}

    fn is_shared(&self) -> bool {
        self.database.shared
    }

    fn registrations(&self) -> BoxFuture<'_, Result<Vec<StoredRegistration>, StoreError>> {
        self.transact(|tables| {
            let stored = |(node, document): (&u64, &Vec<u8>)| StoredRegistration {
                node: *node,
                document: document.clone(),
            };
            Ok(tables.registrations.iter().map(stored).collect())
        })
    }

    fn register(&self, registration: StoredRegistration) -> BoxFuture<'_, Result<(), StoreError>> {
        self.change(move |tables| {
            let StoredRegistration { node, document } = registration;
            // The registration of a removed node is empty, and never changes.
            if tables.registrations.get(&node).is_none_or(|known| !known.is_empty()) {
                tables.registrations.insert(node, document);
            }
            Ok(())
        })
    }

    fn outbox(&self, which: OutboxQuery) -> BoxFuture<'_, Result<Vec<StoredRow>, StoreError>> {
        self.transact(move |tables| {
            let wanted = |row: &&Row| match (row.stored.state, which.beyond) {
                (OutboxState::Committed { index }, Some(beyond)) => index > beyond,
                (OutboxState::Committed { .. }, None) => false,
                (OutboxState::Pending | OutboxState::Rejected { .. }, _) => true,
            };
            let page = tables.outbox.values().filter(|row| Some(row.stored.key) > which.after);
            let page = page.filter(|row| row.expires_at >= which.now).filter(wanted);
            Ok(page.take(rows(OUTBOX_PAGE)).map(|row| row.stored).collect())
        })
    }

    fn outbox_changes(
        &self,
        since: Option<OutboxMoment>,
    ) -> BoxFuture<'_, Result<OutboxChanges, StoreError>> {
        self.transact(move |tables| {
            let until = OutboxMoment(format!("{}@{}", tables.changes, tables.server.started));
            let since = since.filter(|since| since.has_same_server(&until));
            let seen = since.and_then(|since| since.0.split('@').next()?.parse().ok());
            let seen = seen.unwrap_or(tables.changes);
            let changed = tables.outbox.values().filter(|row| row.changed > seen);
            Ok(OutboxChanges { rows: changed.map(|row| row.stored).collect(), until })
        })
    }

    fn lease_outbox(
        &self,
        request: LeaseRequest,
    ) -> BoxFuture<'_, Result<Vec<StoredRow>, StoreError>> {
        self.change(move |tables| {
            let free = |row: &&mut Row| {
                let until = row.lease.until;
                row.is_pending() && (until < request.now || until > request.latest_lease())
            };
            let mut open: Vec<&mut Row> = tables.outbox.values_mut().filter(free).collect();
            open.sort_by_key(|row| row.lease.until);
            open.truncate(rows(request.limit));
            for row in &mut open {
                row.lease = request.lease;
                row.stored.holder = request.lease.holder;
            }
            Ok(open.iter().map(|row| row.stored).collect())
        })
    }

    fn settle_outbox(
        &self,
        settled: Vec<(OutboxKey, OutboxState)>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.change(move |tables| {
            tables.changes += 1;
            for (key, state) in settled {
                if let Some(row) = tables.outbox.get_mut(&key).filter(|row| row.is_pending()) {
                    row.stored.state = state;
                    row.changed = tables.changes;
                }
            }
            Ok(())
        })
    }

    fn reopen_outbox(&self, epoch: u32, index: u64) -> BoxFuture<'_, Result<u32, StoreError>> {
        self.change(move |tables| {
            if tables.epoch >= epoch {
                return Ok(tables.epoch);
            }
            tables.epoch = epoch;
            let forgotten = |row: &&mut Row| match row.stored.state {
                OutboxState::Pending => false,
                OutboxState::Committed { index: at } | OutboxState::Rejected { index: at } => {
                    at > index
                }
            };
            tables.changes += 1;
            for row in tables.outbox.values_mut().filter(forgotten) {
                row.stored.state = OutboxState::Pending;
                row.changed = tables.changes;
                row.lease.until = UnixTime::default();
            }
            Ok(epoch)
        })
    }

    fn purge(&self, now: UnixTime) -> BoxFuture<'_, Result<PurgeCounts, StoreError>> {
        let truth = || UnixTime::from_seconds((time::EPOCH + time::elapsed()).as_secs());
        self.change(move |tables| Ok(tables.purge(now, truth())))
    }

    fn draw_status_list(&self, list: StatusList) -> BoxFuture<'_, Result<bool, StoreError>> {
        self.change(move |tables| {
            let new = !tables.lists.contains_key(&list.list_id);
            tables.lists.entry(list.list_id).or_insert(list);
            Ok(new)
        })
    }

    fn use_status_list(
        &self,
        list_id: u64,
        now: UnixTime,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.change(move |tables| {
            if let Some(list) = tables.lists.get_mut(&list_id) {
                list.used_at = list.used_at.max(now);
            }
            Ok(())
        })
    }

    fn status_lists(&self, since: UnixTime) -> BoxFuture<'_, Result<Vec<StatusList>, StoreError>> {
        self.transact(move |tables| {
            let mut lists: Vec<StatusList> =
                tables.lists.values().filter(|list| list.used_at >= since).copied().collect();
            lists.sort_by_key(|list| (std::cmp::Reverse(list.drawn_at), list.list_id));
            Ok(lists)
        })
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }
}
