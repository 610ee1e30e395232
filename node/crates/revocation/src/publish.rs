//! Publishes the region's status lists (Token Status List draft -21): finds the active and the
//! changed lists, then compresses and signs one at a time. Requests do not wait for this. They get
//! the last published list, even after its expiry if the key store fails.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc};

use exequatur_core::{
    oauth::TYP_STATUS_LIST,
    time::{Ttl, UnixTime},
};
use exequatur_issuance::keyring::Signers;
use exequatur_keystore::{SignError, Signer};
use exequatur_ledger::{KeyPurpose, freshness::ViewCompleteness};
use exequatur_platform::{
    blocking::{self, BlockingExecutor, JobError},
    clock::{Clock, every},
    failpoint,
    telemetry::metrics::StatusListMeters,
};
use exequatur_policy::config::StatusLists;
use exequatur_store::{StatusList, Store};
use exequatur_verify::{
    jose::{KeyId, SigningInput},
    status_list::{ListId, Marks, Publication, StatusArray, StatusListError},
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Duration,
};

use super::{
    Feed, SharedView, ViewAge,
    published::{PublishedList, PublishedLists},
};
use crate::decoys::DecoySeed;

/// The time for which a list is published after its last use: the maximum lifetime of a token, and
/// ten minutes for delayed updates of the last use and for clock differences.
const ALIVE: Ttl = Ttl::from_seconds(3_600 + 600);

// The lists of a region that issues 100,000 tokens a second must all be published.
const _: () = {
    let tokens = 100_000 * ALIVE.seconds() as u64;
    let lists = tokens.div_ceil(crate::indexes::USED_MAX as u64);
    assert!(lists + exequatur_ledger::NODES_MAX as u64 <= exequatur_store::STATUS_LISTS_MAX as u64);
};

/// The age up to which decoys count as marked after a restart. A node that restarts restores only
/// the marks of tokens that have not expired. If it restored all decoys, observers could tell them
/// from real marks.
const REMEMBERED: Ttl = Ttl::from_seconds(900);

/// The maximum age of a copy, in multiples of `ttl`. It must cover an outage, and a failing key
/// store.
const EXPIRY_TTLS: u32 = 5;

/// The interval at which a node looks for lists that other nodes of the region have created. Their
/// first tokens may be in use already.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The dependencies of a publisher.
pub struct PublisherParts {
    /// The region's issuer.
    pub issuer: String,
    /// The settings for the publication and the expiry of lists.
    pub settings: watch::Receiver<StatusLists>,
    /// The database, which lists the status lists.
    pub store: Arc<dyn Store>,
    /// The revocation view.
    pub view: Arc<SharedView>,
    /// The age of the revocation view.
    pub view_age: Arc<ViewAge>,
    /// The keys of the region, one of which signs status lists.
    pub signers: Signers,
    /// The feed, which is notified when the lists contain new revocations.
    pub feed: Arc<Feed>,
    /// The published lists, which are served to clients.
    pub published: Arc<PublishedLists>,
    /// The metrics of status lists.
    pub meters: StatusListMeters,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Runs the compression of lists.
    pub blocking: Arc<dyn BlockingExecutor>,
}

/// Publishes the region's status lists.
pub struct Publisher {
    parts: PublisherParts,
    started: UnixTime,
    lists: BTreeMap<ListId, LiveList>,
    requests: (mpsc::Sender<Request>, mpsc::Receiver<Request>),
}

/// A request for a publication. The publisher answers it afterwards.
type Request = oneshot::Sender<()>;

/// Requests publications of all lists, without waiting for the next interval.
#[derive(Clone)]
pub(super) struct PublicationRequests(mpsc::Sender<Request>);

/// A list that may contain valid tokens.
struct LiveList {
    row: StatusList,
    /// The seed of the decoys, their indexes in the order in which they are marked, and the number
    /// of marked ones.
    decoys: Option<(DecoySeed, Vec<u32>, usize)>,
    marks: Marks,
    changed: bool,
    signed: Option<LastPublication>,
}

/// The last publication of a list.
struct LastPublication {
    at: UnixTime,
    key: KeyId,
    list: Arc<PublishedList>,
}

/// The reason why a list was not published.
#[derive(Debug, thiserror::Error)]
enum PublishError {
    #[error(transparent)]
    List(#[from] StatusListError),
    #[error("cannot encode the status list as JSON")]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Sign(#[from] SignError),
    #[error("the compression of the status list was interrupted")]
    Packing(#[from] JobError),
    #[error(
        "there is no key to sign status lists: create one with `exequatur keys rotate status_list`"
    )]
    NoKey,
}

impl Publisher {
    /// Creates a publisher that has not published anything yet.
    #[must_use]
    pub fn new(parts: PublisherParts) -> Self {
        let started = parts.clock.now();
        Self { parts, started, lists: BTreeMap::new(), requests: mpsc::channel(1) }
    }

    /// Returns a handle that requests publications while [`Self::run`] runs.
    pub(super) fn requests(&self) -> PublicationRequests {
        PublicationRequests(self.requests.0.clone())
    }

    /// Publishes lists periodically. Never returns.
    pub async fn run(mut self) -> Infallible {
        let mut settings = self.parts.settings.clone();
        let timer =
            |of: &StatusLists| every(Duration::from_secs(of.publish_every.seconds().into()));
        let mut ticks = timer(&settings.borrow_and_update());
        let mut look = every(LOOK_EVERY);
        // The first tick is immediate, and the node has published its lists once at its start.
        ticks.tick().await;
        let is_shared = self.parts.store.is_shared();
        loop {
            let request = tokio::select! {
                biased;
                _ = ticks.tick() => None,
                Ok(()) = settings.changed() => {
                    ticks = timer(&settings.borrow());
                    continue;
                }
                () = self.parts.view_age.marks_dated() => None,
                request = self.requests.1.recv() => request,
                _ = look.tick(), if is_shared => {
                    self.publish_new().await;
                    continue;
                }
            };
            match request {
                None => self.publish().await,
                Some(request) => {
                    self.publish_all().await;
                    // The caller may have stopped waiting.
                    let _ = request.send(());
                }
            }
        }
    }

    /// Signs and publishes every list again, also those that are not due.
    async fn publish_all(&mut self) {
        self.lists.values_mut().for_each(|live| live.changed = true);
        self.publish().await;
    }

    /// Publishes at once if another node has created a list.
    async fn publish_new(&mut self) {
        let since = self.parts.clock.now().minus(ALIVE);
        // The next regular publication reports an error of the database.
        let rows = self.parts.store.status_lists(since).await.unwrap_or_default();
        if rows.iter().any(|row| !self.lists.contains_key(&ListId::new(row.list_id))) {
            self.publish().await;
        }
    }

    /// Publishes all lists that have changed or are due, once. While another node may hold the
    /// region's database, no list is signed and the published ones expire: new ones could lack
    /// revocations of that node.
    pub async fn publish(&mut self) {
        if !self.lists.is_empty() && self.parts.view_age.facts().as_of == ViewCompleteness::Unheld {
            return;
        }
        // The feed's position is taken first, so that the lists contain at least the events before
        // it.
        let mark = self.parts.feed.mark();
        let now = self.parts.clock.now();
        // INVARIANT: read the age before the marks. In the reverse order, a list could lack
        // revocations that its age says it contains.
        let as_of = self.parts.view_age.marked_as_of();
        let mut complete = self.find(now).await;
        let signer = self.parts.signers.for_purpose(KeyPurpose::StatusList);
        for (list, live) in &mut self.lists {
            live.update(*list, &self.parts.view, self.started, now);
            let ttl = self.parts.settings.borrow().ttl;
            if !live.is_due(signer.as_deref(), now, ttl, as_of) {
                continue;
            }
            let marks = live.marks.clone();
            match self.parts.sign(signer.as_deref(), *list, marks, now, as_of).await {
                Ok((key, list)) => {
                    live.signed = Some(LastPublication { at: now, key, list: Arc::new(list) });
                    live.changed = false;
                    self.parts.meters.published.inc();
                }
                Err(error) => {
                    // The last publication stays in service, and `changed` stays set, so the next
                    // round tries again.
                    tracing::warn!(%list, %error, "cannot publish a status list");
                    self.parts.meters.failures.inc();
                    complete = false;
                }
            }
            // Let other tasks run between two lists.
            tokio::task::yield_now().await;
        }
        let signed = |live: &LiveList| live.signed.as_ref().map(|signed| Arc::clone(&signed.list));
        let lists = self.lists.iter().map(|(id, live)| (*id, signed(live)));
        failpoint!("list-publish");
        self.parts.published.replace(lists.collect());
        // The feed may tell clients to read the lists only if all of them have the new revocations.
        if complete {
            self.parts.feed.published(mark);
            self.parts.published.complete(as_of);
        }
    }

    /// Finds the active lists, including those of other nodes of the region. Returns false if the
    /// database cannot be read.
    async fn find(&mut self, now: UnixTime) -> bool {
        let rows = match self.parts.store.status_lists(now.minus(ALIVE)).await {
            Ok(rows) => rows,
            Err(error) => {
                tracing::warn!(%error, "cannot read the region's status lists from the database");
                return false;
            }
        };
        let mut lists = BTreeMap::new();
        for row in rows {
            let id = ListId::new(row.list_id);
            let live = self.lists.remove(&id).unwrap_or_else(|| LiveList::new(row));
            lists.insert(id, live);
        }
        self.parts.meters.live.set(i64::try_from(lists.len()).unwrap_or(i64::MAX));
        self.lists = lists;
        true
    }
}

impl PublicationRequests {
    /// Returns when every list is published with the present revocations and their age.
    pub(super) async fn publish(&self) {
        let (request, published) = oneshot::channel();
        // If the publisher has ended, the node is stopping, and the lists no longer matter.
        if self.0.send(request).await.is_ok() {
            let _ = published.await;
        }
    }
}

impl PublisherParts {
    async fn sign(
        &self,
        signer: Option<&dyn Signer>,
        list: ListId,
        marks: Marks,
        now: UnixTime,
        as_of: Option<UnixTime>,
    ) -> Result<(KeyId, PublishedList), PublishError> {
        let signer = signer.ok_or(PublishError::NoKey)?;
        let ttl = self.settings.borrow().ttl;
        let lifetime = Ttl::from_seconds(ttl.seconds().saturating_mul(EXPIRY_TTLS));
        let issuer = self.issuer.clone();
        let algorithm = signer.algorithm();
        let key = signer.key_id().clone();
        // Compressing a list takes milliseconds, so it must not run on a thread that serves
        // requests.
        let packing = blocking::run(Arc::clone(&self.blocking), move || {
            let expires = now.plus(lifetime);
            let publication =
                Publication { issuer: &issuer, list, issued: now, expires, ttl, as_of };
            let payload = publication.payload(&StatusArray::from_marks(&marks))?;
            Ok(SigningInput::new(algorithm, TYP_STATUS_LIST, &key, &payload)?)
        });
        let input: Result<SigningInput, PublishError> = packing.await?;
        let input = input?;
        failpoint!("list-sign");
        let signature = signer.sign(input.as_bytes()).await?;
        Ok((signer.key_id().clone(), PublishedList::new(&input.with_signature(&signature), as_of)))
    }
}

impl LiveList {
    fn new(row: StatusList) -> Self {
        let decoys = row.decoy_seed.map(|seed| {
            let seed = DecoySeed::new(&seed);
            let indexes = seed.indexes();
            (seed, indexes, 0)
        });
        Self { row, decoys, marks: Marks::default(), changed: true, signed: None }
    }

    /// Marks revoked tokens, and the decoys that are due.
    fn update(&mut self, list: ListId, view: &SharedView, started: UnixTime, now: UnixTime) {
        self.changed |= view.current().own_list(list).mark_all(&mut self.marks);
        let drawn_at = self.row.drawn_at;
        let Some((seed, indexes, marked)) = &mut self.decoys else { return };
        let forgotten = started.minus(REMEMBERED);
        if *marked == 0 && drawn_at < forgotten {
            *marked = seed.marked(forgotten.since(drawn_at));
        }
        let count = seed.marked(now.since(drawn_at));
        let due = indexes.iter().take(count).skip(*marked);
        let added = due.filter(|index| self.marks.add(**index)).count();
        // The number never falls, even if the clock is set back: a mark that vanished would be
        // known as a decoy.
        *marked = count.max(*marked);
        self.changed |= added > 0;
    }

    /// Returns true if the list must be signed now. That includes a new signing key, a clock that
    /// was set back, and an age that was unknown before or lags by a `ttl`, as after a partition.
    fn is_due(
        &self,
        signer: Option<&dyn Signer>,
        now: UnixTime,
        ttl: Ttl,
        as_of: Option<UnixTime>,
    ) -> bool {
        let Some(signed) = &self.signed else { return true };
        let old = now < signed.at || now.since(signed.at) >= u64::from(ttl.seconds());
        let is_of_another_key = signer.is_some_and(|signer| *signer.key_id() != signed.key);
        let lags =
            as_of.is_some_and(|as_of| signed.list.as_of.is_none_or(|said| said.plus(ttl) <= as_of));
        self.changed || old || is_of_another_key || lags
    }
}

#[cfg(test)]
#[path = "publish_test.rs"]
mod tests;
