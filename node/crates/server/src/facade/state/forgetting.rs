//! Removes personal data from the caches: after an erasure, while the node cannot learn of one, and when
//! the data is old or belongs to an earlier revision. A task does this, so requests pay nothing.
//!
//! These caches have claims or ids: the verified global, regional and foreign tokens, the tokens of
//! gateways, and the answers of a provider's introspection endpoint and user API.
//!
//! The rest of the memory stays. The used proofs, forwarded logouts and counted signals are digests of
//! single messages, and forgetting them would admit replays. The audit writer's batches are encrypted,
//! last for a minute, and are what repairs the log after a failover.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_exchange::gateway::ProviderKey;
use exequatur_platform::clock::{every, within};
use exequatur_privacy::{ANNOUNCEMENT_INTERVAL, announced_erasure};
use exequatur_store::Store;
use tokio::time::Instant;

use super::{Facade, cache::UsedPartition};

/// The time for which one reading of the announcements may take.
const READING_MAX: Duration = Duration::from_secs(2);
/// The time for which a node serves stored claims without knowing of erasures. It bridges a failover of
/// the database.
const UNINFORMED_MAX: Duration = Duration::from_secs(30);
/// The interval at which tokens whose entries have ended are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which old answers of providers are removed.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(300);

/// The entries to remove from the caches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::facade) enum Forget {
    Everything,
    /// The claims that were read from the database, and may have been erased there.
    StoredClaims,
    /// The tokens whose entries have ended, and those of earlier revisions and withdrawn keys.
    EndedTokens,
    OldAnswers,
}

/// What a node knows of erasures. Times count from the start of the task.
#[derive(Default)]
struct Watch {
    announced: u64,
    informed_at: Duration,
    swept_at: Duration,
    /// The partitions of the caches that were in use at the last sweep.
    swept_for: Vec<UsedPartition>,
    expired_at: Duration,
}

impl Watch {
    /// Returns what is due after a reading. `announced` is `None` if that has failed. `used` are the
    /// partitions of the caches that are in use.
    fn judge(
        &mut self,
        announced: Option<u64>,
        used: Vec<UsedPartition>,
        now: Duration,
    ) -> Vec<Forget> {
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
        // The tokens of an earlier revision go at once, because the new ones need their room. So do those
        // under a withdrawn key. One whose exchange was in progress goes with the next sweep.
        if now >= self.swept_at + SWEEP_INTERVAL || used != self.swept_for {
            self.swept_at = now;
            self.swept_for = used;
            due.push(Forget::EndedTokens);
        }
        if now >= self.expired_at + EXPIRY_INTERVAL {
            self.expired_at = now;
            due.push(Forget::OldAnswers);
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
        // INVARIANT: take the state after the reading. One that replaces it shares the memory for tokens,
        // and asks providers after the erasure.
        let facade = active();
        let announced = read.ok().and_then(Result::ok);
        for what in watch.judge(announced, facade.partitions(), started.elapsed()) {
            facade.forget(what);
        }
        facade.shared.cache_memory.report();
    }
}

impl Facade {
    /// Removes entries from the caches, also from those for other regions' users.
    pub(in crate::facade) fn forget(&self, what: Forget) {
        let memory = &self.shared.cache_memory;
        let introspectors = self.with_stand_ins().flat_map(|facade| &facade.introspector);
        let user_apis = self.with_stand_ins().flat_map(|facade| facade.user_apis.values());
        match what {
            Forget::Everything => {
                // INVARIANT: the answers go first, because tokens are made from them.
                introspectors.for_each(|provider| provider.forget_answers());
                user_apis.for_each(|api| api.forget_answers());
                memory.forget_all();
            }
            Forget::StoredClaims => memory.forget_stored(),
            Forget::EndedTokens => memory.sweep(self.shared.clock.now(), &self.partitions()),
            Forget::OldAnswers => {
                introspectors.for_each(|provider| provider.forget_answers());
                user_apis.for_each(|api| api.forget_expired());
            }
        }
    }

    fn partitions(&self) -> Vec<UsedPartition> {
        let used = |facade: &Self| {
            let keys = |issuer: &String| {
                facade.keys.current(issuer).map(|keys| ProviderKey::published(issuer, &keys))
            };
            let provider_keys = facade.policy.providers.keys().filter_map(keys).flatten().collect();
            UsedPartition { partition: facade.caches.partition, provider_keys }
        };
        self.with_stand_ins().map(used).collect()
    }

    fn with_stand_ins(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.stand_ins.iter().map(Arc::as_ref))
    }
}

#[cfg(test)]
mod tests {
    use exequatur_policy::region_policy::RegionPolicy;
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
            (32, None, &[Forget::EndedTokens]),
            (33, None, &[Forget::StoredClaims]),
            (34, None, &[Forget::StoredClaims]),
            (35, Some(8), &[Forget::Everything]),
            (300, Some(8), &[Forget::EndedTokens, Forget::OldAnswers]),
            (301, Some(8), &[]),
        ];
        for (second, announced, due) in rounds {
            let now = Duration::from_secs(second);
            assert_eq!(watch.judge(announced, Vec::new(), now), due, "{second}");
        }
    }

    #[tokio::test]
    async fn the_tokens_of_an_earlier_revision_go_at_once() {
        let mut lab = Lab::start().await;
        let mut watch = Watch::default();
        let mut due = |lab: &Lab| watch.judge(Some(0), lab.facade.partitions(), Duration::ZERO);
        due(&lab);
        assert_eq!(due(&lab), []);
        lab.install(with_wrapped_orders(), None);
        assert_eq!(due(&lab), [Forget::EndedTokens]);
    }

    fn with_wrapped_orders() -> RegionPolicy {
        let id = format!("id            = \"{ORDERS}\"");
        files().replace(&id, &format!("{id}\ntoken = \"wrapped\"")).policy()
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
            let cache = &lab.facade.caches.regional;
            while cache.find(&sha256(token.as_bytes()), lab.facade.shared.clock.now()).is_some() {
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
        lab.install(with_wrapped_orders(), None);
        let token = erased_but_cached(&lab, ORDERS).await;
        lab.facade.forget(Forget::StoredClaims);
        assert_inactive(&lab, &token).await;
    }

    #[tokio::test]
    async fn a_stand_in_forgets_the_users_of_other_regions() {
        let visited = Lab::start().await;
        let token = erased_but_cached(&visited, PAYROLL).await;
        let mut own = Lab::start().await;
        own.facade_mut().shared.cache_memory = Arc::clone(&visited.facade.shared.cache_memory);
        own.facade_mut().stand_ins.push(Arc::clone(&visited.facade));
        own.facade.forget(Forget::EndedTokens);
        assert_eq!(visited.introspect(&token).await.json["active"], true);
        own.facade.forget(Forget::Everything);
        assert_inactive(&visited, &token).await;
    }
}
