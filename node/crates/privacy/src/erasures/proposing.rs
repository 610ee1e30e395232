//! Proposes this region's orders to the ledger, and confirms its mark.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
};

use exequatur_core::time::UnixTime;
use exequatur_ledger::{Command, ErasureId, Ledger};
use exequatur_platform::{clock::within, sync::lock};
use exequatur_store::{ErasureOrder, ErasureOrders, StoreError};

use super::{Eraser, LOOK_INTERVAL, ORDERS_MAX, notes::Notes, plan::Mark};

/// The time for which the note keeps an order that the ledger has. If the federation loses its quorum and
/// a new epoch lacks the erasure, the order is proposed again.
const KEPT_SECONDS: u64 = 3 * 86_400;
/// The number of orders that are proposed before the note is read again.
const PROPOSED_AT_ONCE: usize = 512;

impl Eraser {
    pub(super) async fn keep_proposing(&self) -> Infallible {
        let mut wakes = self.wakes.subscribe();
        loop {
            wakes.mark_unchanged();
            if let Err(error) = self.propose().await {
                // The work on erasures reads the same notes, and reports a fault that lasts.
                tracing::debug!(%error, "cannot read or save the orders of erasures");
            }
            let _ = within(LOOK_INTERVAL, wakes.changed()).await; // Either is a reason to look.
        }
    }

    async fn propose(&self) -> Result<(), StoreError> {
        let store = self.parts.store.as_ref();
        let notes = Notes::read(store).await?;
        let ledger = self.parts.consensus.ledger();
        let now = self.parts.clock.now();
        let (orders, released) = {
            let mut state = lock(&self.orders);
            let is_in = |order: &ErasureOrder| self.is_in(&ledger, order);
            let orders = tidy(notes.orders.clone(), std::mem::take(&mut state.unsent), is_in, now);
            state.unsent = orders.0.iter().filter(|order| !is_in(order)).cloned().collect();
            let ids: BTreeSet<_> = state.unsent.iter().map(ErasureOrder::id).collect();
            state.done.retain(|id, _| ids.contains(id));
            state.failures.retain(|id, _| ids.contains(id));
            // An id that these notes lack may be that of a later order.
            let home = self.region();
            state.released.retain(|id| ledger.erasure(home, id).is_none() || ids.contains(id));
            let released = state.unsent.iter().filter(|order| state.is_released(order, now));
            (orders, released.cloned().collect::<Vec<_>>())
        };
        if orders != notes.orders {
            // If another machine was faster, the next look examines what it has saved.
            notes.replace_orders(store, orders).await?;
        }
        // A ledger without its genesis does not show what the federation already has.
        if ledger.id().is_some() {
            self.propose_orders(&released).await;
            self.confirm(&ledger, &notes).await;
        }
        Ok(())
    }

    async fn propose_orders(&self, orders: &[ErasureOrder]) {
        let mut fault = None;
        let mut failures = 0;
        let chosen = in_turn(orders, &lock(&self.orders).failures);
        for order in chosen {
            let command = Command::Erase(order.to_erasure());
            if let Err(reason) = self.parts.consensus.decide(command).await {
                fault = Some(reason.to_string());
                failures += 1;
                *lock(&self.orders).failures.entry(order.id()).or_default() += 1;
                // One order that is refused must not hold up the others, but a missing quorum fails all.
                if failures == 3 {
                    break;
                }
            }
        }
        let has_failed = fault.is_some();
        let had_failed = std::mem::replace(&mut lock(&self.orders).fault, fault).is_some();
        if has_failed && !had_failed {
            tracing::warn!("an erasure is not in the ledger yet: `exequatur status` says why");
            self.wake();
        }
    }

    async fn confirm(&self, ledger: &Ledger, notes: &Notes) {
        let Some(id) = ledger.id() else { return };
        let progress = Mark::for_ledger(notes.mark.clone(), (id.cluster, id.epoch)).progress();
        // A machine whose ledger is behind the mark leaves the confirmation to the others.
        if progress.through > ledger.last_erasure()
            || progress == ledger.erasure_progress(self.region())
        {
            return;
        }
        if let Err(reason) = self.parts.consensus.decide(Command::ConfirmErasures(progress)).await {
            // `status` shows the erasures as not confirmed meanwhile.
            tracing::debug!(%reason, "cannot confirm erasures: the node tries again");
        }
    }
}

/// Returns the orders that are proposed next. Those that have failed least come first, because the ledger
/// can refuse some for long, such as one whose part of the table is full. Among equals the latest ones are
/// chosen, so that a new order does not wait for all that a recovery has found.
fn in_turn<'o>(
    orders: &'o [ErasureOrder],
    failures: &BTreeMap<ErasureId, u64>,
) -> Vec<&'o ErasureOrder> {
    let count = |order: &ErasureOrder| failures.get(&order.id()).copied().unwrap_or(0);
    let mut chosen: Vec<&ErasureOrder> = orders.iter().rev().collect();
    chosen.sort_by_key(|order| count(order));
    chosen.truncate(PROPOSED_AT_ONCE);
    // The chosen orders are proposed oldest first among equals, because the sort is stable.
    chosen.reverse();
    chosen.sort_by_key(|order| count(order));
    chosen
}

/// Returns what the note should have. `known` are orders that this machine has read before: after a
/// failover, two machines can save different notes under one revision, and only one of them lasts.
fn tidy(
    mut orders: ErasureOrders,
    known: Vec<ErasureOrder>,
    is_in_ledger: impl Fn(&ErasureOrder) -> bool,
    now: UnixTime,
) -> ErasureOrders {
    let ids: BTreeSet<_> = orders.0.iter().map(ErasureOrder::id).collect();
    orders.0.extend(
        known.into_iter().filter(|order| !ids.contains(&order.id()) && !is_in_ledger(order)),
    );
    // A time is never taken back, because this machine's ledger may merely be behind.
    orders.0.retain_mut(|order| {
        !is_in_ledger(order) || now.since(*order.in_ledger_since.get_or_insert(now)) < KEPT_SECONDS
    });
    // After a recovery, the note returns to its size as fast as the ledger takes the orders.
    let mut surplus = orders.0.len().saturating_sub(ORDERS_MAX);
    orders.0.retain(|order| {
        let is_dropped = surplus > 0 && order.is_recovered && is_in_ledger(order);
        surplus -= usize::from(is_dropped);
        !is_dropped
    });
    orders
}

#[cfg(test)]
mod tests {
    use exequatur_core::{fixed::FixedBytes, region::RegionNumber};
    use exequatur_ledger::Erasure;
    use exequatur_store::Note as _;

    use super::{
        super::{to_recovered, with_order},
        *,
    };

    const fn at(seconds: u64) -> UnixTime {
        UnixTime::from_seconds(seconds)
    }

    fn order(n: u8) -> ErasureOrder {
        ErasureOrder::from(Erasure {
            id: ErasureId(FixedBytes([n; 16])),
            at: at(1),
            expires_at: at(2),
            own: FixedBytes([n; 16]),
            guests: [].into(),
        })
    }

    #[test]
    fn an_order_stays_until_the_ledger_has_had_it_for_days() {
        let waiting = ErasureOrders(vec![order(1)]);
        assert_eq!(tidy(waiting.clone(), Vec::new(), |_| false, at(9_000_000)), waiting);
        let sent = tidy(waiting, Vec::new(), |_| true, at(9_000_000));
        let sent = ErasureOrders::decode(&sent.encode().unwrap()).unwrap();
        let end = 9_000_000 + KEPT_SECONDS;
        assert_eq!(tidy(sent.clone(), Vec::new(), |_| true, at(end - 1)), sent);
        assert_eq!(
            tidy(sent.clone(), Vec::new(), |_| false, at(end)),
            sent,
            "a new epoch lacks it"
        );
        assert!(tidy(sent, Vec::new(), |_| true, at(end)).0.is_empty());
    }

    #[test]
    fn orders_that_the_ledger_refuses_do_not_hold_up_the_others() {
        let orders = [1, 2, 3, 4, 5].map(order);
        let failures = BTreeMap::from([1, 2, 3].map(|n| (order(n).id(), 1)));
        assert_eq!(in_turn(&orders, &failures), [3, 4, 0, 1, 2].map(|place| &orders[place]));
        let mut many = vec![order(6); PROPOSED_AT_ONCE];
        many.push(order(7));
        let chosen = in_turn(&many, &failures);
        assert_eq!((chosen.len(), chosen.last().copied()), (PROPOSED_AT_ONCE, many.last()));
    }

    #[test]
    fn an_order_that_the_note_has_lost_is_added_again() {
        let known = vec![order(1), order(2), order(3)];
        let is_in_ledger = |asked: &ErasureOrder| asked.id() == order(3).id();
        let orders = tidy(ErasureOrders(vec![order(1)]), known, is_in_ledger, at(5));
        assert_eq!(orders.0, [order(1), order(2)]);
    }

    #[test]
    fn recovered_orders_leave_room_for_new_ones_and_go_once_the_ledger_has_them() {
        let mut recovered = order(1);
        recovered.is_recovered = true;
        let full = ErasureOrders(vec![recovered; ORDERS_MAX + 9]);
        let orders =
            with_order(ErasureOrders::decode(&full.encode().unwrap()).unwrap(), order(2)).unwrap();
        assert_eq!(tidy(orders.clone(), Vec::new(), |_| false, at(5)).0.len(), ORDERS_MAX + 10);
        let sent = tidy(orders, Vec::new(), |_| true, at(5)).0;
        assert_eq!((sent.len(), sent.last().unwrap().id()), (ORDERS_MAX, order(2).id()));
    }

    #[test]
    fn an_erasure_of_an_earlier_ledger_is_ordered_again_until_it_expires() {
        let home = RegionNumber::new(2).unwrap();
        let guests = [(home, FixedBytes([0; 32]))].into();
        let current = Erasure { expires_at: at(9), guests, ..order(1).to_erasure() };
        let known = to_recovered(vec![current, order(2).to_erasure()], home, at(5));
        let orders = tidy(ErasureOrders::default(), known, |_| false, at(5)).0;
        let [adopted] = orders.as_slice() else { panic!("{orders:?}") };
        assert_eq!(adopted.id(), order(1).id());
        assert!(adopted.is_recovered && adopted.to_erasure().guests.is_empty());
    }

    #[test]
    fn a_full_note_gives_up_only_an_order_that_the_ledger_has() {
        let mut full = ErasureOrders(vec![order(1); ORDERS_MAX]);
        assert_eq!(with_order(full.clone(), order(2)), None);
        full.0[7].in_ledger_since = Some(at(5));
        let orders = with_order(full, order(2)).unwrap().0;
        assert_eq!((orders.len(), orders.last()), (ORDERS_MAX, Some(&order(2))));
        assert!(orders.iter().all(|order| order.in_ledger_since.is_none()));
    }
}
