//! Makes every region carry out every erasure, and again whenever its database has gone back.
//!
//! 1. `subject erase` saves an *order* in a note, of which each machine has a copy in a file.
//! 2. A machine proposes the order to the ledger. Until that succeeds, each machine of the region carries
//!    out the order by itself, again after each start and each failover.
//! 3. In every region, one machine at a time carries out the erasures of the ledger, and then moves the
//!    *mark* in the database. A failover or a restore takes the mark back with the data, so the erasure is
//!    repeated although nothing has detected a loss.
//! 4. A writer that saves its last batches again brings data back under a mark that may be current. Its
//!    machine then reopens the erasures that cover those batches. If it crashes before that, any machine
//!    finds the old records behind the ends of the logs, which the mark has.
//! 5. The region confirms its mark to the ledger, where `status` reads it.

mod notes;
mod pass;
pub(crate) mod plan;
pub(crate) mod progress;
mod proposing;
mod working;

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    error::Error,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_admin_api::{AdminError, RecordedAction, Recorder};
use exequatur_audit::{PersonDigest, PersonName};
use exequatur_consensus::consensus::{Consensus, SharedLedger};
use exequatur_core::{
    fixed::FixedBytes,
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_evidence::retention::RetentionError;
use exequatur_exchange::guest;
use exequatur_issuance::audit::AuditLog;
use exequatur_ledger::{Erasure, ErasureId, Ledger};
use exequatur_platform::{
    blocking::{self, BlockingExecutor},
    clock::Clock,
    entropy::{Entropy, draw},
    error_chain::with_causes,
    sync::lock,
    telemetry::health::Health,
};
use exequatur_policy::subject::{PairwiseKey, Subject};
use exequatur_store::{ErasureOrder, ErasureOrders, Note as _, NoteChange, Store, Versioned};
use tokio::sync::watch;

use self::plan::{Revisit, is_ripe};
use crate::{CustodianSource, PolicySource};

/// The interval at which the notes are read, for what other machines have done.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest time for which the ledger keeps an erasure.
const KEPT_MIN: Ttl = Ttl::from_seconds(400 * 86_400);
/// The maximum number of orders in the note, which every machine polls. Recovered orders are in
/// addition, until the ledger has them.
const ORDERS_MAX: usize = 4_096;

/// Reads this region's erasures from the earlier ledgers on the machine's disk. It also returns the
/// reasons why some may be missing.
pub type FormerErasures = Box<dyn FnOnce() -> (Vec<Erasure>, Vec<String>) + Send>;

/// What an [`Eraser`] needs of a node.
pub struct EraserParts {
    /// The database, whose notes are authenticated.
    pub store: Arc<dyn Store>,
    /// The node's log, whose writer says what it has saved again.
    pub audit: AuditLog,
    /// Records each pass before it acts.
    pub recorder: Recorder,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// The source of ids.
    pub entropy: Arc<dyn Entropy>,
    /// Returns the keys and periods of the revision in force.
    pub custodian: CustodianSource,
    /// Has the ledger, and takes proposals for it.
    pub consensus: Arc<Consensus>,
    /// Names the regions of the federation.
    pub policy: PolicySource,
    /// Gets the health check `erasures` while passes fail.
    pub health: Arc<Health>,
}

/// The orders that the ledger lacks, as this machine has last read them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct UnsentOrders {
    /// Their number.
    count: u64,
    /// The time of the oldest one.
    since: Option<UnixTime>,
    /// The reason why the last proposal has failed.
    fault: Option<String>,
}

/// Takes the orders of this region, and carries out the erasures of all regions.
pub struct Eraser {
    parts: EraserParts,
    orders: Mutex<OrderState>,
    /// Changes when there may be new work.
    wakes: watch::Sender<()>,
}

/// What this machine knows of the orders that the ledger lacks.
#[derive(Default)]
struct OrderState {
    /// All of them.
    unsent: Vec<ErasureOrder>,
    /// Those that the node may carry out. Until then, the command erases and counts the data
    /// itself.
    released: BTreeSet<ErasureId>,
    /// Those that this machine has carried out since its database has last gone back.
    done: BTreeMap<ErasureId, Option<Revisit>>,
    /// The number of this machine's failed proposals of each of them.
    failures: BTreeMap<ErasureId, u64>,
    /// The reason why the last proposal of an order has failed.
    fault: Option<String>,
}

impl OrderState {
    fn is_released(&self, order: &ErasureOrder, now: UnixTime) -> bool {
        self.released.contains(&order.id()) || is_ripe(order.at(), now)
    }
}

impl Eraser {
    /// Creates an eraser, which does nothing until it [runs](Self::run).
    #[must_use]
    pub fn new(parts: EraserParts) -> Self {
        Self { parts, orders: Mutex::default(), wakes: watch::Sender::new(()) }
    }

    /// Proposes, carries out and confirms erasures as long as the node runs.
    pub async fn run(self: Arc<Self>) -> Infallible {
        // A proposal waits long without a quorum, which must not delay an erasure.
        tokio::select! {
            biased;
            never = Box::pin(self.keep_working()) => never,
            never = Box::pin(self.keep_proposing()) => never,
        }
    }

    /// Wakes the eraser for each new erasure, and not for the many other entries of the ledger.
    pub async fn follow_ledger(self: Arc<Self>) -> Infallible {
        let consensus = &self.parts.consensus;
        let mut published = consensus.published();
        let mut known = (0, false);
        loop {
            let view = consensus.view();
            let present = (view.ledger.last_erasure(), view.ledger.id().is_some());
            drop(view);
            if std::mem::replace(&mut known, present) != present {
                self.wake();
            }
            SharedLedger::follow(&mut published).await;
        }
    }

    /// Orders the erasures of this machine's earlier ledgers again, once after each start.
    pub async fn adopt_former(
        self: Arc<Self>,
        executor: Arc<dyn BlockingExecutor>,
        read: FormerErasures,
    ) -> Infallible {
        // Until the node has received the current ledger, every erasure would seem to be missing from
        // it.
        let mut published = self.parts.consensus.published();
        while self.parts.consensus.ledger().id().is_none() {
            SharedLedger::follow(&mut published).await;
        }
        let (erasures, faults) = blocking::run(executor, read)
            .await
            .unwrap_or_else(|error| (Vec::new(), vec![error.to_string()]));
        for fault in faults {
            tracing::warn!(fault, "cannot read all erasures of an earlier ledger of this machine");
        }
        if !erasures.is_empty() {
            self.adopt(erasures);
        }
        std::future::pending().await
    }

    /// Makes the eraser look for work at once.
    fn wake(&self) {
        self.wakes.send_replace(());
    }

    /// Saves the order to erase the data of a user of this region up to now. `key` makes the user's
    /// pseudonyms in other regions. The node neither proposes nor carries out the order until it is
    /// [released](Self::release_and_wait), or is a minute old.
    ///
    /// # Errors
    /// The node's clock is not confirmed, the database fails, or too many orders wait for the ledger.
    pub async fn order(
        &self,
        _: &RecordedAction,
        key: &PairwiseKey,
        user: &Subject<'_>,
    ) -> Result<ErasureId, AdminError> {
        let EraserParts { store, clock, entropy, custodian, .. } = &self.parts;
        let custodian = custodian()?;
        // With a wrong time, every repetition would spare old data or erase new data.
        custodian.past.ok_or(RetentionError::Clock).map_err(failed)?;
        let id = ErasureId(FixedBytes(draw(entropy.as_ref()).map_err(failed)?));
        let at = clock.now();
        // Until then, a restored backup can have personal parts that are not due.
        let expires_at = at.plus(KEPT_MIN).max(at.plus(custodian.settings.keep));
        let name = PersonName::at_provider(user.issuer, user.value);
        let own = FixedBytes(custodian.persons.digest(&name).0);
        let guests = self.guest_names(key, user);
        let order = ErasureOrder::from(Erasure { id, at, expires_at, own, guests });
        let saved = ErasureOrders::of_region(&**store)
            .update(|found| {
                let Versioned { revision, value } = found.unwrap_or_default();
                match with_order(value, order.clone()) {
                    Some(value) => NoteChange::Save(Versioned { revision, value }.advance(), true),
                    None => NoteChange::Keep(false),
                }
            })
            .await;
        if !saved.map_err(failed)? {
            return Err(AdminError::refused(format_args!(
                "{ORDERS_MAX} erasures wait for the ledger, and no more can: `exequatur status` says why"
            )));
        }
        self.wake();
        Ok(id)
    }

    /// Returns the user's name in every other region that keeps records. An order has all of them, so
    /// that the ledger does not show which regions the user has visited.
    fn guest_names(
        &self,
        key: &PairwiseKey,
        user: &Subject<'_>,
    ) -> BTreeMap<RegionNumber, FixedBytes<32>> {
        let policy = (self.parts.policy)();
        let hosts = policy.region_numbers.iter().filter(|(host, number)| {
            **host != policy.region && !self.parts.consensus.is_tiebreaker(**number)
        });
        let names = hosts.map(|(host, number)| {
            let pseudonym = guest::pseudonym(key, host, user);
            (*number, FixedBytes(PersonName::of_guest(&policy.region, &pseudonym).0))
        });
        names.collect()
    }

    /// Orders erasures of an earlier ledger of this region again, unless they have expired or the present
    /// ledger has them.
    fn adopt(&self, erasures: Vec<Erasure>) {
        let former = to_recovered(erasures, self.region(), self.parts.clock.now());
        {
            // The task that proposes orders adds to the note whatever this list has and the ledger
            // lacks.
            let mut state = lock(&self.orders);
            let mut orders = ErasureOrders(std::mem::take(&mut state.unsent));
            let ledger = self.parts.consensus.ledger();
            orders.merge(former.into_iter().filter(|order| !self.is_in(&ledger, order)));
            state.unsent = orders.0;
        }
        self.wake();
    }

    /// Lets this machine propose and carry out an order now. Returns its time, or `None` if the note has no
    /// such order.
    ///
    /// # Errors
    /// The database fails.
    async fn release(&self, id: ErasureId) -> Result<Option<UnixTime>, AdminError> {
        let note = ErasureOrders::of_region(&*self.parts.store).get().await.map_err(failed)?;
        let ErasureOrders(orders) = note.unwrap_or_default().value;
        let Some(order) = orders.iter().find(|order| order.id() == id) else {
            return Ok(None);
        };
        lock(&self.orders).released.insert(id);
        self.wake();
        Ok(Some(order.at()))
    }

    /// Returns whether something is held back of an order that the ledger lacks, or `None` if this machine
    /// has not carried it out.
    fn holds_back(&self, id: ErasureId) -> Option<bool> {
        let revisit = lock(&self.orders).done.get(&id).copied()?;
        Some(revisit.is_some_and(|revisit| revisit.is_held_back))
    }

    /// Returns the number of those orders of which something is held back.
    fn orders_held_back(&self) -> u64 {
        let state = lock(&self.orders);
        state.done.values().flatten().filter(|revisit| revisit.is_held_back).count() as u64
    }

    /// Returns the orders that the ledger lacks.
    fn unsent(&self) -> UnsentOrders {
        let state = lock(&self.orders);
        UnsentOrders {
            count: state.unsent.len() as u64,
            since: state.unsent.iter().map(ErasureOrder::at).min(),
            fault: state.fault.clone(),
        }
    }

    /// Returns the times of this region's erasures of one person, in the ledger or on their way to it.
    fn erasures_of(&self, person: &PersonDigest) -> BTreeMap<ErasureId, UnixTime> {
        let own = FixedBytes(person.0);
        // An order leaves this list only after the ledger has it, so the list is read first.
        let mut found: BTreeMap<_, _> = lock(&self.orders)
            .unsent
            .iter()
            .filter(|order| order.is_for(&own))
            .map(|order| (order.id(), order.at()))
            .collect();
        let ledger = self.parts.consensus.ledger();
        let rows = ledger.erasures_after(0);
        let rows = rows.filter(|row| row.home == self.region() && row.erasure.own == own);
        found.extend(rows.map(|row| (row.erasure.id, row.erasure.at)));
        found
    }

    fn region(&self) -> RegionNumber {
        self.parts.consensus.own().region
    }

    fn node(&self) -> String {
        self.parts.consensus.own().node.to_string()
    }

    fn is_in(&self, ledger: &Ledger, order: &ErasureOrder) -> bool {
        ledger.erasure(self.region(), &order.id()).is_some()
    }
}

/// Returns the orders for those erasures of an earlier ledger that have not expired.
fn to_recovered(erasures: Vec<Erasure>, home: RegionNumber, now: UnixTime) -> Vec<ErasureOrder> {
    let current = erasures.into_iter().filter(|erasure| erasure.expires_at > now);
    current
        .map(|mut erasure| {
            // Another region may have had this number, and the ledger refuses a guest at home.
            erasure.guests.remove(&home);
            let mut order = ErasureOrder::from(erasure);
            order.is_recovered = true;
            order
        })
        .collect()
}

/// Adds an order. In a full note it replaces the oldest one that the ledger has, if there is one.
fn with_order(mut orders: ErasureOrders, order: ErasureOrder) -> Option<ErasureOrders> {
    if orders.0.iter().filter(|order| !order.is_recovered).count() >= ORDERS_MAX {
        let is_spare =
            |order: &ErasureOrder| !order.is_recovered && order.in_ledger_since.is_some();
        let spare = orders.0.iter().position(is_spare)?;
        orders.0.remove(spare);
    }
    orders.0.push(order);
    Some(orders)
}

fn failed(error: impl Error + 'static) -> AdminError {
    AdminError::local(with_causes(&error))
}
