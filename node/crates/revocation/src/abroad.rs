//! Revokes the tokens of a login in the other regions after its provider has ended it.
//!
//! The ledger has one row for a logout, with a digest that only the home region reads. Other
//! regions refuse the login's tokens, and the tokens that they issued for its border grants, by
//! status list entries. These entries must be in the ledger, too, and none is missing for long:
//!
//! - The node that receives the logout finds them in the database with [`entries_abroad`]. They are
//!   saved and sent together with the logout.
//! - A token may be saved after that, because its request was decided before its node knew of the
//!   logout. Such a token is saved within two seconds or not issued. Every node looks up the tokens
//!   of a logout when it learns of it, and again five seconds later: see
//!   [`Cascade`](super::Cascade). It then proposes the entries that the ledger lacks.
//! - A node that was restarted looks at all tokens first.
//! - A stand-in does not have the home region's database. It revokes the digests that the other
//!   regions read instead: see [`order`](fn@exequatur_exchange::revocation::order). So does the home
//!   region while its database does not answer.

use std::time::Duration;

use exequatur_core::time::UnixTime;
use exequatur_exchange::revocation::DeliveryOutcome;
use exequatur_ledger::{
    Revoke,
    revocation::{PendingRevocations, RevocableToken, Revocation},
    trailer::Trailer,
};
use exequatur_store::{IssuedToken, Store, StoreError};
use tokio::time::timeout;

use super::Outbox;

/// The maximum time to wait for the federation.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Returns the status list entries of tokens that other regions accept, and that these revocations
/// of sessions and persons end. Tokens that expired before `past` are not needed. If a person has
/// thousands of tokens, the [`Cascade`](super::Cascade) finds the rest.
pub async fn entries_abroad(
    store: &dyn Store,
    revocations: &[Revoke],
    past: UnixTime,
) -> Result<Vec<Revocation>, StoreError> {
    let named: PendingRevocations = revocations.iter().copied().collect();
    let keys = named.delta().keys.into_iter().collect();
    let ended = |token: &IssuedToken| {
        let status = token.status();
        let trailer = Trailer::from_bytes(&token.trailer)?;
        let is_over = named.cover(&RevocableToken::from_trailer(status, &trailer), None);
        (token.abroad && is_over).then_some(Revocation { status, expires: token.expires_at })
    };
    Ok(store.issued_with(keys, None, past).await?.iter().filter_map(ended).collect())
}

impl Outbox {
    /// Proposes the status list entries of revoked tokens of this region. Returns `false` if this
    /// must be repeated.
    pub(super) async fn propose_entries(&self, entries: &[Revocation]) -> bool {
        let revocations: Vec<Revoke> =
            entries.iter().map(|entry| self.token_revocation(*entry)).collect();
        self.propose_unsaved(&revocations).await
    }

    /// Proposes revocations that are not saved, because they can be determined again. Returns
    /// `false` if this must be repeated.
    pub(super) async fn propose_unsaved(&self, revocations: &[Revoke]) -> bool {
        // Without a leader, the proposal would only wait for its timeout.
        if self.consensus.present_leader().is_none() {
            return false;
        }
        let proposed = self.consensus.revoke_many(revocations.iter().copied());
        let Ok(Ok(answers)) = timeout(ANSWER_MAX, proposed).await else { return false };
        let mut are_decided = true;
        for (revoke, answer) in revocations.iter().zip(&answers) {
            match self.delivery_outcome(revoke, answer).1 {
                DeliveryOutcome::Committed => {}
                DeliveryOutcome::Again(_) => are_decided = false,
                // The ledger would refuse a repetition too, so this counts as decided.
                DeliveryOutcome::Refused(objection) => tracing::error!(%objection,
                    "the federation refused the revocation of tokens that other regions accept: \
                     they accept them until they expire"),
            }
        }
        are_decided
    }
}

#[cfg(test)]
mod tests {
    use exequatur_audit::Frontier;
    use exequatur_core::{fixed::FixedBytes, region::RegionNumber};
    use exequatur_issuance::audit::faulty::FaultyStore;
    use exequatur_ledger::{
        Mode, Target,
        trailer::{SessionDigest, SubjectDigest},
    };

    use super::{super::cascade::tests::issued, *};

    #[tokio::test]
    async fn a_logout_revokes_the_entries_of_the_tokens_that_other_regions_accept() {
        let home = RegionNumber::new(1).unwrap();
        let of = |person: u8, session: u8| Trailer {
            home: Some(home),
            subject: Some(SubjectDigest::from_fixed(FixedBytes([person; 16]))),
            session: Some(SessionDigest::from_fixed(FixedBytes([session; 16]))),
            ..Trailer::default()
        };
        let mut batch = [of(1, 11), of(1, 11), of(1, 12), of(2, 13)].map(|of| issued(0, &of));
        for (index, item) in (0..).zip(&mut batch) {
            let token = item.issued.as_mut().unwrap();
            token.index = index;
            token.abroad = index != 0;
        }
        let store = FaultyStore::new().await;
        store.append(&Frontier::empty(), batch.into()).await.unwrap();
        let digest = |byte| FixedBytes([byte; 16]);
        for (target, expected) in [
            (Target::Session(digest(11)), vec![1]),
            (Target::Subject(digest(1)), vec![1, 2]),
            (Target::Subject(digest(2)), vec![3]),
            (Target::Session(digest(2)), vec![]),
            (Target::Session(digest(14)), vec![]),
        ] {
            let expires_at = UnixTime::from_seconds(4_000_000_000);
            let revoke = Revoke { owner: home, target, mode: Mode::Logout(2), expires_at };
            let entries = entries_abroad(&*store, &[revoke], UnixTime::default()).await.unwrap();
            let indexes: Vec<u32> = entries.iter().map(|entry| entry.status.index).collect();
            assert_eq!(indexes, expected, "{target:?}");
        }
    }
}
