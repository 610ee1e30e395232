//! Carries out the orders that the ledger lacks, and the erasures that it has.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use exequatur_admin_api::{AdminError, Intent};
use exequatur_audit::{Action, PersonDigest, PersonName};
use exequatur_core::{
    region::{RegionId, RegionNumber},
    time::{Ttl, UnixTime},
};
use exequatur_issuance::audit::LogHistory;
use exequatur_ledger::{Erasure, ErasureRow, Ledger};
use exequatur_platform::{clock::within, sync::lock};
use exequatur_policy::operator::Operator;
use exequatur_store::ErasureOrder;
use tokio::time::Instant;

use super::{
    Eraser, LOOK_INTERVAL, failed,
    notes::{LEASE, MarkWriter, Notes, PassError},
    plan::{Home, Job, LAST_PASS, Mark, Outcome, RulesVersion},
};
use crate::Custodian;

/// The number of new erasures in one pass, and that of repeated ones. So a backlog of either kind delays
/// the other little, and an interrupted pass loses little.
const PASS_MAX: usize = 32;
/// The age of the erasures that a node on a shared database repeats at its start. Its last run may have
/// saved stored claims again whose records are later than the order, and ended before it could reopen it.
const REPEATED_AT_START: Ttl = Ttl::from_seconds(86_400);
/// The time by which a refresh, a call or a redemption may follow an order and still precede its last pass.
/// It stores data of the earlier login again.
const DERIVED_WITHIN: Ttl = LAST_PASS;
/// The interval at which an idle machine looks for records that another one has saved again.
const EXAMINE_INTERVAL: Duration = Duration::from_secs(60);
/// The operator in the records of a pass.
const OPERATOR: &str = "erasures";
/// The longest pause after a failure. Each attempt may leave two audit records.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The number of consecutive failures from which the node reports a fault. A failover causes fewer.
const FAILURES_REPORTED: u32 = 4;

/// What the task remembers between two steps.
struct Memory {
    history: LogHistory,
    /// The time of the oldest data that this machine may have saved again, until the mark says so.
    repeat_since: Option<UnixTime>,
    /// True until the orders are read after the database has gone back.
    repeats_orders: bool,
    /// The rules under which the orders were carried out.
    rules: RulesVersion,
    /// The revision of the mark, and the time at which this machine has first seen it.
    seen: (u64, Instant),
    /// The time at which this machine has last looked for records that were saved again.
    examined_at: Instant,
}

impl Eraser {
    pub(super) async fn keep_working(&self) -> Infallible {
        let audit = &self.parts.audit;
        let start = self.parts.clock.now().minus(REPEATED_AT_START);
        let mut memory = Memory {
            history: audit.history(),
            repeat_since: self.parts.store.is_shared().then_some(start),
            repeats_orders: true,
            rules: (0, None),
            seen: (0, Instant::now()),
            examined_at: Instant::now(),
        };
        let mut wakes = self.wakes.subscribe();
        let mut failures = 0_u32;
        loop {
            wakes.mark_unchanged();
            let history = audit.history();
            let saved_again = audit.take_saved_again().map(|since| since.minus(DERIVED_WITHIN));
            memory.repeats_orders |= history != memory.history || saved_again.is_some();
            memory.repeat_since = memory.repeat_since.into_iter().chain(saved_again).min();
            memory.history = history;
            let stepped = self.step(&mut memory).await;
            failures = if stepped.is_ok() { 0 } else { failures.saturating_add(1) };
            self.report(stepped.as_ref().err().filter(|_| failures >= FAILURES_REPORTED));
            let pause = match stepped {
                Ok(true) => {
                    // Lets the task that proposes confirm the new mark, and begins the next step at
                    // once.
                    self.wake();
                    LOOK_INTERVAL
                }
                Ok(false) => LOOK_INTERVAL,
                Err(_) => Duration::from_millis(250_u64 << failures.min(8)).min(PAUSE_MAX),
            };
            let news = async {
                tokio::select! {
                    biased;
                    () = audit.history_changed(history) => {}
                    _ = wakes.changed() => {}
                }
            };
            let _ = within(pause, news).await; // Either is a reason to look.
        }
    }

    fn report(&self, error: Option<&AdminError>) {
        // Other health checks report a database that fails in a region without erasures.
        let error = error.filter(|_| {
            self.parts.consensus.ledger().last_erasure() > 0 || self.unsent().count > 0
        });
        let health_check = self.parts.health.optional_check("erasures", error.is_some());
        if let (Some(error), Some(health_check)) = (error, health_check) {
            health_check.degraded(format!("erasures are not carried out: {}", error.message));
        }
    }

    /// Makes at most one pass for orders, and one for the ledger. Returns whether it has done something.
    async fn step(&self, memory: &mut Memory) -> Result<bool, AdminError> {
        let notes = Notes::read(self.parts.store.as_ref()).await.map_err(failed)?;
        let ledger = self.parts.consensus.ledger();
        let unsent: Vec<&ErasureOrder> =
            notes.orders.0.iter().filter(|order| !self.is_in(&ledger, order)).collect();
        if std::mem::take(&mut memory.repeats_orders) {
            let mut state = lock(&self.orders);
            state.done.clear();
            state.released.extend(unsent.iter().map(|order| order.id()));
        }
        if unsent.is_empty() && ledger.last_erasure() == 0 && notes.mark.is_none() {
            memory.repeat_since = None;
            return Ok(false);
        }
        let custodian = (self.parts.custodian)()?;
        let rules = (notes.holds_revision, custodian.settings.minimum.map(Ttl::seconds));
        if std::mem::replace(&mut memory.rules, rules) != rules {
            let now = self.parts.clock.now();
            lock(&self.orders).done.values_mut().flatten().for_each(|revisit| revisit.hasten(now));
        }
        let has_genesis = ledger.id().is_some();
        // An order that the ledger is about to get is carried out as its erasure.
        let needs_orders = !has_genesis || lock(&self.orders).fault.is_some();
        let did_orders = needs_orders && self.work_on_orders(&custodian, &unsent).await?;
        let did_rows =
            has_genesis && self.work_on_ledger(&custodian, &ledger, &notes, memory).await?;
        Ok(did_orders || did_rows)
    }

    async fn work_on_orders(
        &self,
        custodian: &Custodian,
        unsent: &[&ErasureOrder],
    ) -> Result<bool, AdminError> {
        let now = self.parts.clock.now();
        // The newest first: its command may be waiting.
        let due: Vec<(Erasure, bool)> = {
            let state = lock(&self.orders);
            let released = unsent.iter().rev().filter(|order| state.is_released(order, now));
            released
                .filter_map(|order| {
                    let done = state.done.get(&order.id());
                    let is_due = done.is_none_or(|next| next.is_some_and(|next| next.is_due(now)));
                    is_due.then(|| (order.to_erasure(), done.is_none()))
                })
                .collect()
        };
        if due.is_empty() {
            return Ok(false);
        }
        let mut jobs: Vec<Job> = due.iter().map(|(erasure, _)| self.own_job(erasure)).collect();
        let waiting = jobs.split_off(jobs.len().min(PASS_MAX));
        let outcomes = self.record_pass(custodian, &jobs, &waiting, None).await?;
        let mut state = lock(&self.orders);
        for (((erasure, is_first), job), outcome) in due.iter().zip(&jobs).zip(outcomes) {
            state.done.insert(erasure.id, outcome.revisit(job, *is_first, now));
        }
        Ok(true)
    }

    async fn work_on_ledger(
        &self,
        custodian: &Custodian,
        ledger: &Ledger,
        notes: &Notes,
        memory: &mut Memory,
    ) -> Result<bool, AdminError> {
        let Some(id) = ledger.id() else { return Ok(false) };
        let now = self.parts.clock.now();
        let last = ledger.last_erasure();
        let regions = (self.parts.policy)().region_numbers.clone();
        let job = |row: &ErasureRow| self.job(custodian, &regions, row);
        let mut writer = MarkWriter {
            store: Arc::clone(&self.parts.store),
            audit: self.parts.audit.clone(),
            entropy: Arc::clone(&self.parts.entropy),
            history: memory.history,
            mark: Mark::for_ledger(notes.mark.clone(), (id.cluster, id.epoch)),
            revision: notes.mark_revision,
            saved_at: Instant::now(),
        };
        let reopen = |mark: &mut Mark, since: UnixTime| {
            let covers = |row: &&ErasureRow| job(row).is_some_and(|job| job.until >= since);
            mark.reopen(ledger.erasures_after(0).filter(covers).map(|row| row.number), last);
        };
        if let Some(since) = memory.repeat_since {
            reopen(&mut writer.mark, since);
            // Also if nothing has changed: this ends the pass of another machine, whose search may have
            // gone by before the data was back.
            writer.save().await.map_err(failed)?;
            memory.repeat_since = None;
            return Ok(true);
        }
        // The lease is measured on this machine's monotonic clock, from the last change that it has
        // seen. So the machines' clocks need not agree.
        if memory.seen.0 != notes.mark_revision {
            memory.seen = (notes.mark_revision, Instant::now());
        }
        let is_taken = writer.mark.worker.as_ref().is_some_and(|node| *node != self.node());
        if is_taken && memory.seen.1.elapsed() < LEASE {
            return Ok(false);
        }

        writer.mark.follow_rules(memory.rules, now);
        let before = writer.mark.through;
        let is_idle = before >= last && writer.mark.due(now, last).is_empty();
        if self.parts.store.is_shared()
            && (!is_idle || memory.examined_at.elapsed() >= EXAMINE_INTERVAL)
        {
            let (ends, late) =
                custodian.find_late_records(&writer.mark.ends, now).await.map_err(failed)?;
            memory.examined_at = Instant::now();
            // The new ends and the reopened erasures are saved together, so a crash cannot lose
            // only the reopening.
            writer.mark.ends = ends;
            if let Some(since) = late {
                reopen(&mut writer.mark, since.minus(DERIVED_WITHIN));
            }
        }
        let mut repeated = writer.mark.due(now, last);
        if repeated.is_empty() && before >= last {
            return Ok(false);
        }
        let mut new: Vec<u64> = ledger.erasures_after(before).map(|row| row.number).collect();
        let later_new = new.split_off(new.len().min(PASS_MAX));
        let later_repeated = repeated.split_off(repeated.len().min(PASS_MAX));
        // Purged erasures leave gaps, and need no pass.
        let through = later_new.first().map_or(last, |next| next - 1).max(before);
        let find = |number: &u64| {
            let row = ledger.erasures_after(number.saturating_sub(1)).next();
            Some((*number, job(row.filter(|row| row.number == *number)?)?))
        };
        let (numbers, jobs): (Vec<u64>, Vec<Job>) =
            repeated.iter().chain(&new).filter_map(find).unzip();
        let waiting: Vec<Job> =
            later_repeated.iter().chain(&later_new).filter_map(find).map(|(_, job)| job).collect();

        let mut outcomes = Vec::new();
        if !jobs.is_empty() {
            writer.mark.worker = Some(self.node());
            match writer.save().await {
                Err(PassError::Overtaken) => return Ok(false),
                saved => saved.map_err(failed)?,
            }
            outcomes = self.make_durable_pass(custodian, &jobs, &waiting, &mut writer).await?;
        }
        // An erasure that the ledger has purged since has no job, and would otherwise stay due.
        for number in repeated {
            writer.mark.settle(number, None);
        }
        for ((number, job), outcome) in numbers.into_iter().zip(&jobs).zip(outcomes) {
            writer.mark.settle(number, outcome.revisit(job, number > before, now));
        }
        writer.mark.through = through;
        writer.mark.worker = None;
        writer.save().await.map_err(failed)?;
        Ok(true)
    }

    /// Makes a pass after which the next save of the mark succeeds only in a database that has the whole
    /// pass.
    async fn make_durable_pass(
        &self,
        custodian: &Custodian,
        jobs: &[Job],
        waiting: &[Job],
        writer: &mut MarkWriter,
    ) -> Result<Vec<Outcome>, AdminError> {
        let store = self.parts.store.as_ref();
        let server = store.log_state().await.map_err(failed)?.server;
        let outcomes = self.record_pass(custodian, jobs, waiting, Some(&mut *writer)).await?;
        // INVARIANT: save, and then compare. A failover before this save shows as another server. One after
        // it either keeps the save, and with it all earlier commits, or makes the next save fail.
        writer.save().await.map_err(failed)?;
        if store.log_state().await.map_err(failed)?.server != server {
            return Err(failed(PassError::Overtaken));
        }
        Ok(outcomes)
    }

    /// Makes a pass between two audit records. They are the same whatever the pass finds, so they show
    /// neither whose erasures these are, nor whether the persons had data here.
    async fn record_pass(
        &self,
        custodian: &Custodian,
        jobs: &[Job],
        waiting: &[Job],
        writer: Option<&mut MarkWriter>,
    ) -> Result<Vec<Outcome>, AdminError> {
        let rules = custodian.subject_rules(true).await.map_err(failed)?;
        let operator = Operator::node(OPERATOR);
        let intent = Intent::new(Action::EraseSubject, Some("ordered erasures".to_owned()));
        let pass =
            Box::pin(
                async move { custodian.pass(jobs, waiting, &rules, writer).await.map_err(failed) },
            );
        self.parts.recorder.act(&operator, intent, move |_| pass).await
    }

    fn own_job(&self, erasure: &Erasure) -> Job {
        Job::own(PersonDigest(erasure.own.0), erasure.at, self.parts.store.is_shared())
    }

    /// Returns `None` if the erasure has no name for this region, which then has had no such guest.
    fn job(
        &self,
        custodian: &Custodian,
        regions: &BTreeMap<RegionId, RegionNumber>,
        row: &ErasureRow,
    ) -> Option<Job> {
        if row.home == self.region() {
            return Some(self.own_job(&row.erasure));
        }
        let name = PersonName(row.erasure.guests.get(&self.region())?.0);
        let home = match regions.iter().find(|(_, number)| **number == row.home) {
            Some((home, _)) => Home::Other(home.clone()),
            None => Home::NoneOf(regions.keys().cloned().collect()),
        };
        Some(Job::guest(custodian.persons.digest(&name), row.erasure.at, home))
    }
}
