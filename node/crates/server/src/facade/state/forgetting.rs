//! Removes personal data from the caches: after an erasure, while the node cannot learn of one, and when
//! the data is old. A task does this, so requests pay nothing.
//!
//! These caches have claims or ids: the verified global, regional and foreign tokens, the tokens of
//! gateways, and the answers of a provider's introspection endpoint and user API.
//!
//! The rest of the memory stays. The used proofs, forwarded logouts and counted signals are digests of
//! single messages, and forgetting them would admit replays. The audit writer's batches are encrypted,
//! last for a minute, and are what repairs the log after a failover.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_platform::clock::{every, within};
use exequatur_privacy::{ANNOUNCEMENT_INTERVAL, announced_erasure};
use exequatur_store::Store;
use tokio::time::Instant;

use super::Facade;

/// The time for which one reading of the announcements may take.
const READING_MAX: Duration = Duration::from_secs(2);
/// The time for which a node serves stored claims without knowing of erasures. It bridges a failover of
/// the database.
const UNINFORMED_MAX: Duration = Duration::from_secs(30);
/// The interval at which old entries are removed. Verified tokens all go, because verifying them again this
/// rarely costs less than a time in each entry would.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(300);

/// The entries to remove from the caches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::facade) enum Forget {
    Everything,
    /// The claims that were read from the database, and may have been erased there.
    StoredClaims,
    Old,
}

/// What a node knows of erasures. Times count from the start of the task.
#[derive(Default)]
struct Watch {
    announced: u64,
    informed_at: Duration,
    expired_at: Duration,
}

impl Watch {
    /// Returns what is due after a reading. `announced` is `None` if that has failed.
    fn judge(&mut self, announced: Option<u64>, now: Duration) -> Vec<Forget> {
        let mut due = Vec::new();
        if let Some(announced) = announced {
            self.informed_at = now;
            // Any change counts, also a smaller number, which a restored database can have.
            if std::mem::replace(&mut self.announced, announced) != announced {
                due.push(Forget::Everything);
            }
        } else if now >= self.informed_at + UNINFORMED_MAX {
            due.push(Forget::StoredClaims);
        }
        if now >= self.expired_at + EXPIRY_INTERVAL {
            self.expired_at = now;
            due.push(Forget::Old);
        }
        due
    }
}

/// Keeps the caches of the state that `active` returns free of erased and old data. Never returns.
pub(crate) async fn forget_personal_data(
    store: Arc<dyn Store>,
    active: impl Fn() -> Arc<Facade>,
) -> Infallible {
    let mut watch = Watch::default();
    let mut ticks = every(ANNOUNCEMENT_INTERVAL);
    let started = Instant::now();
    loop {
        ticks.tick().await;
        // Other tasks report a database that fails.
        let read = within(READING_MAX, announced_erasure(store.as_ref())).await;
        for what in watch.judge(read.ok().and_then(Result::ok), started.elapsed()) {
            // INVARIANT: take the state after the reading. One that replaces it begins with empty caches,
            // and fills them from a database in which the erasure is done.
            active().forget(what);
        }
    }
}

impl Facade {
    /// Removes entries from the caches, also from those for other regions' users.
    pub(in crate::facade) fn forget(&self, what: Forget) {
        // INVARIANT: empty this cache before that of gateways, which is filled from it.
        self.tokens.empty();
        match what {
            Forget::StoredClaims => self.swapped.forget(|token| token.is_stored),
            Forget::Everything => {
                self.subjects.empty();
                self.foreign.empty();
                self.swapped.forget(|_| true);
                self.introspector.iter().for_each(|provider| provider.forget_answers());
                self.user_apis.values().for_each(|api| api.forget_answers());
            }
            Forget::Old => {
                self.subjects.empty();
                self.foreign.empty();
                self.swapped.forget_expired(self.shared.clock.now());
                self.introspector.iter().for_each(|provider| provider.forget_answers());
                self.user_apis.values().for_each(|api| api.forget_expired());
            }
        }
        self.stand_ins.iter().for_each(|other| other.forget(what));
    }
}

#[cfg(test)]
mod tests {
    use exequatur_store::NoteRow;
    use exequatur_verify::jose::sha256;
    use tokio::time::sleep;

    use super::*;
    use crate::facade::tests::lab::{Lab, ORDERS, PAYROLL, files};

    #[test]
    fn a_node_forgets_after_an_erasure_a_long_outage_and_five_minutes() {
        let mut watch = Watch::default();
        let rounds: [(u64, Option<u64>, &[Forget]); 9] = [
            (1, Some(0), &[]),
            (2, Some(7), &[Forget::Everything]),
            (3, Some(7), &[]),
            (32, None, &[]),
            (33, None, &[Forget::StoredClaims]),
            (34, None, &[Forget::StoredClaims]),
            (35, Some(8), &[Forget::Everything]),
            (300, Some(8), &[Forget::Old]),
            (301, Some(8), &[]),
        ];
        for (second, announced, due) in rounds {
            assert_eq!(watch.judge(announced, Duration::from_secs(second)), due, "{second}");
        }
    }

    /// Returns a token that is active only because the cache has its stored claims.
    async fn erased_but_cached(lab: &Lab, resource: &str) -> String {
        lab.confirm();
        let token = lab.token(resource).await;
        for _ in 0..2 {
            lab.introspect(&token).await;
        }
        let rows = lab.facade.shared.store.retention();
        let stored = rows.stored_after(None).await.unwrap();
        let ids: Vec<[u8; 32]> = stored.iter().map(|entry| entry.id).collect();
        assert!(!ids.is_empty());
        rows.delete_stored(&ids).await.unwrap();
        assert_eq!(lab.introspect(&token).await.json["active"], true);
        token
    }

    async fn assert_inactive(lab: &Lab, token: &str) {
        let said = lab.introspect(token).await;
        assert_eq!(said.status, 200);
        assert_eq!(said.json["active"], false);
    }

    #[tokio::test]
    async fn an_announced_erasure_ends_a_cached_opaque_token() {
        let lab = Lab::start().await;
        let token = erased_but_cached(&lab, PAYROLL).await;
        let store = &lab.facade.shared.store;
        let note = NoteRow { name: b"caches".to_vec(), revision: 1, value: Vec::new() };
        assert!(store.replace_note(note, 0).await.unwrap());
        let forgotten = async {
            while lab.facade.tokens.find(&sha256(token.as_bytes())).is_some() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            never = forget_personal_data(Arc::clone(store), || Arc::clone(&lab.facade)) => match never {},
            waited = within(Duration::from_secs(60), forgotten) => assert!(waited.is_ok()),
        }
        assert_inactive(&lab, &token).await;
    }

    #[tokio::test]
    async fn a_wrapped_token_ends_when_its_claims_are_forgotten() {
        let mut lab = Lab::start().await;
        let id = format!("id            = \"{ORDERS}\"");
        let wrapped = format!("{id}\ntoken = \"wrapped\"");
        lab.install(files().replace(&id, &wrapped).policy(), None);
        let token = erased_but_cached(&lab, ORDERS).await;
        lab.facade.forget(Forget::StoredClaims);
        assert_inactive(&lab, &token).await;
    }

    #[tokio::test]
    async fn a_stand_in_forgets_the_users_of_other_regions() {
        let visited = Lab::start().await;
        let token = erased_but_cached(&visited, PAYROLL).await;
        let mut own = Lab::start().await;
        own.facade_mut().stand_ins.push(Arc::clone(&visited.facade));
        own.facade.forget(Forget::Everything);
        assert_inactive(&visited, &token).await;
    }
}
