//! The audit records of revocations that the database has not accepted yet.
//!
//! A revocation must not wait for the database: the ledger has its own disks. So its record waits in
//! memory, and is saved when the database accepts records again. It is lost if the node ends before.
//! A record enters the backlog before its revocation is proposed, so a request that is cancelled
//! leaves no revocation without a record.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    time::Duration,
};

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_issuance::audit::{AuditItem, AuditLog, RecordBacklog, RecordError, ReplayEntry};
use exequatur_ledger::{StatusTarget, Target};
use exequatur_platform::{clock::every, sync::lock};
use exequatur_verify::jose::sha256;
use futures_util::future::{BoxFuture, join_all};
use tokio::time::Instant;

use super::{
    Outbox,
    outbox::{LEASE, Notice},
};

/// The maximum number of records and outbox rows that wait for clients and providers. Each needs
/// less than 1 KiB. Operators have the same room again, so that clients cannot block them.
const SIZE_MAX: usize = 32_768;
/// The time for which a record is left to its request, which waits two seconds for the database.
const REQUEST_MAX: Duration = Duration::from_secs(5);
/// The interval at which the records are offered to the audit log.
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// The number of records that are saved together.
const SAVED_AT_ONCE: usize = 64;
/// The time for which the database remembers that it has a record.
const REMEMBERED: Ttl = Ttl::from_seconds(86_400);

/// The party that asks for a revocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester {
    /// A client or a provider. If it repeats a request, only the first record waits.
    Client,
    /// An operator.
    Operator,
}

/// The records that wait, oldest first.
#[derive(Default)]
pub(super) struct Backlog {
    entries: BTreeMap<u64, Entry>,
    /// The topics of the entries.
    topics: BTreeSet<[u8; 32]>,
    /// The number of records and rows.
    size: usize,
    next: u64,
}

struct Entry {
    item: AuditItem,
    /// The digest by which a repetition of the request is recognised.
    topic: Option<[u8; 32]>,
    /// The time from which the backlog saves the record.
    due: Instant,
    /// Tells the sender that the ledger has the rows already, once they are saved.
    committed: Option<Notice>,
}

impl Backlog {
    /// Adds a record, and returns its number, or `None` if the same request waits already.
    pub(super) fn add(
        &mut self,
        item: &AuditItem,
        requester: Requester,
    ) -> Result<Option<u64>, RecordError> {
        let (topic, size_max) = match requester {
            Requester::Client => (topic(item), SIZE_MAX),
            Requester::Operator => (None, 2 * SIZE_MAX),
        };
        // A client repeats its request until it succeeds, which must not fill the backlog during an
        // outage.
        if topic.is_some_and(|topic| self.topics.contains(&topic)) {
            return Ok(None);
        }
        if self.size >= size_max {
            return Err(RecordError::Overloaded);
        }
        self.topics.extend(topic);
        self.size += size(item);
        self.next += 1;
        let due = Instant::now() + REQUEST_MAX;
        self.entries.insert(self.next, Entry { item: item.clone(), topic, due, committed: None });
        Ok(Some(self.next))
    }

    /// Takes over a record that its request could not save.
    pub(super) fn take_over(&mut self, number: u64, committed: Option<Notice>) {
        if let Some(entry) = self.entries.get_mut(&number) {
            entry.due = Instant::now();
            entry.committed = committed;
        }
    }

    /// Removes a record that is saved, and returns its notice for the sender.
    pub(super) fn remove(&mut self, number: u64) -> Option<Notice> {
        let entry = self.entries.remove(&number)?;
        if let Some(topic) = &entry.topic {
            self.topics.remove(topic);
        }
        self.size -= size(&entry.item);
        entry.committed
    }

    fn due(&self, now: Instant) -> impl Iterator<Item = (u64, &AuditItem)> {
        let due = self.entries.iter().filter(move |(_, entry)| entry.due <= now);
        due.map(|(number, entry)| (*number, &entry.item))
    }
}

impl RecordBacklog for Outbox {
    fn record_eventually<'a>(
        &'a self,
        audit: &'a AuditLog,
        item: AuditItem,
    ) -> BoxFuture<'a, Result<(), RecordError>> {
        Box::pin(async move {
            let item = repeatable(item);
            // The record enters the backlog first, so that it is saved even if this future is dropped.
            let number = lock(&self.backlog).add(&item, Requester::Operator)?;
            let is_saved = audit.record(item).await.is_ok();
            match number {
                Some(number) if is_saved => drop(lock(&self.backlog).remove(number)),
                Some(number) => lock(&self.backlog).take_over(number, None),
                None => {}
            }
            Ok(())
        })
    }
}

impl Outbox {
    /// Returns the number of records that wait for the database.
    pub(super) fn unrecorded(&self) -> usize {
        lock(&self.backlog).due(Instant::now()).count()
    }

    /// Saves the waiting records whenever the audit log accepts them. Never returns.
    pub async fn keep_recording(self, audit: AuditLog) -> Infallible {
        let mut ticks = every(SAVE_EVERY);
        loop {
            ticks.tick().await;
            self.save_backlog(&audit, Instant::now()).await;
        }
    }

    /// Saves all records, also those of requests that have not ended, because the node stops.
    pub async fn finish_recording(&self, audit: &AuditLog) {
        self.save_backlog(audit, Instant::now() + REQUEST_MAX).await;
    }

    /// Logs the number of records that end with the node.
    pub fn report_lost_records(&self) {
        let records = lock(&self.backlog).entries.len();
        if records > 0 {
            tracing::error!(
                records,
                "the node stops before the database has confirmed the audit records of some \
                 revocations: those that were answered with success stay in force"
            );
        }
    }

    /// Saves the records that are due by this time, until one fails.
    async fn save_backlog(&self, audit: &AuditLog, due: Instant) {
        while audit.fault().is_none() {
            let now = self.clock.now();
            let saves: Vec<_> = lock(&self.backlog)
                .due(due)
                .take(SAVED_AT_ONCE)
                .map(|(number, item)| self.save_entry(audit, number, renew_item(item.clone(), now)))
                .collect();
            if saves.is_empty() || join_all(saves).await.contains(&false) {
                return;
            }
        }
    }

    async fn save_entry(&self, audit: &AuditLog, number: u64, item: AuditItem) -> bool {
        let is_saved = save(audit, item).await;
        if is_saved && let Some(committed) = lock(&self.backlog).remove(number) {
            self.notify(committed);
        }
        is_saved
    }
}

/// Adds a single-use value that belongs to the record. A transaction that seemed to fail may have
/// saved the item, and the next attempt then saves nothing.
pub(super) fn repeatable(mut item: AuditItem) -> AuditItem {
    let expires_at = item.append.recorded_at.plus(REMEMBERED);
    item.append.replays.push(ReplayEntry { key: record_key(&item), expires_at });
    item
}

fn record_key(item: &AuditItem) -> [u8; 32] {
    sha256(&[b"audit record\0", item.record.as_deref().unwrap_or_default()].concat())
}

/// Returns an item as it is saved at `now`.
fn renew_item(mut item: AuditItem, now: UnixTime) -> AuditItem {
    // Nothing shows any longer whether the rows exist, and the sender has had them all the time.
    if now >= item.append.recorded_at.plus(REMEMBERED) {
        item.append.outbox.clear();
    }
    // The first lease may have expired while the item waited. Another node would then take over
    // rows that this one is sending.
    item.append.outbox.iter_mut().for_each(|row| row.lease.until = now.plus(LEASE));
    item
}

/// Saves an item, and returns whether the log has its record.
async fn save(audit: &AuditLog, mut item: AuditItem) -> bool {
    loop {
        let key = match audit.record(item.clone()).await {
            Ok(_) => return true,
            // An earlier attempt has saved the record, although it reported an error.
            Err(RecordError::Replayed { key }) if key == record_key(&item) => return true,
            Err(RecordError::Replayed { key }) => key,
            Err(_) => return false,
        };
        // Another request has used the logout token, but this one has taken effect too.
        let before = item.append.replays.len();
        item.append.replays.retain(|replay| replay.key != key);
        // The key is not one of this item, so another attempt would fail in the same way.
        if item.append.replays.len() == before {
            return false;
        }
    }
}

fn size(item: &AuditItem) -> usize {
    1 + item.append.outbox.len()
}

/// Returns what identifies a request: its single-use value, or else the only token that it revokes.
fn topic(item: &AuditItem) -> Option<[u8; 32]> {
    let own = record_key(item);
    let used = item.append.replays.iter().map(|replay| replay.key).find(|key| *key != own);
    used.or_else(|| {
        let Target::Status(StatusTarget { list, index }) =
            item.append.outbox.first()?.revoke.target
        else {
            return None;
        };
        Some(sha256(format!("{list} {index}").as_bytes()))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use exequatur_exchange::seal::{ReaderKey, Versions};
    use exequatur_issuance::audit::{faulty::FaultyStore, open_log};
    use exequatur_platform::entropy::SystemEntropy;
    use tokio::task::JoinSet;

    use super::*;

    /// Returns the item of a request with this number, and a logout token with that one.
    fn item(request: usize, token: usize) -> AuditItem {
        let record = Some(format!(r#"{{"request_id":"{request}"}}"#).into_bytes());
        let mut item = AuditItem { record, ..AuditItem::default() };
        let expires_at = UnixTime::from_seconds(4_000_000_000);
        item.append.replays.push(ReplayEntry { key: sha256(&token.to_be_bytes()), expires_at });
        repeatable(item)
    }

    #[tokio::test]
    async fn neither_repeated_nor_many_requests_of_clients_block_an_operator() {
        let mut backlog = Backlog::default();
        for number in 0..SIZE_MAX {
            assert!(backlog.add(&item(number, number), Requester::Client).unwrap().is_some());
        }
        assert_eq!(backlog.add(&item(SIZE_MAX, 0), Requester::Client), Ok(None));
        let next = item(SIZE_MAX, SIZE_MAX);
        assert_eq!(backlog.add(&next, Requester::Client), Err(RecordError::Overloaded));
        let number = backlog.add(&next, Requester::Operator).unwrap().unwrap();
        backlog.remove(number);
        backlog.remove(1);
        assert!(backlog.add(&item(SIZE_MAX, 0), Requester::Client).unwrap().is_some());
    }

    #[tokio::test]
    async fn backlog_saves_each_record_once_despite_replay() {
        let keys = Versions::only(ReaderKey::new(&[2; 32]));
        let store = FaultyStore::new().await;
        let (audit, writer) =
            open_log(store, Arc::new(SystemEntropy::default()), keys).await.unwrap();
        let _writing = JoinSet::from_iter([writer.run()]);
        for request in [1, 1, 2, 2] {
            assert!(save(&audit, item(request, 7)).await);
        }
        assert_eq!(audit.record(item(3, 8)).await.unwrap().seq, 2);
    }
}
