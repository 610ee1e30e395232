//! Counts the tokens that an operator's revocation ends, so that the response reports the actual
//! effect.

use exequatur_core::{region::RegionNumber, time::UnixTime};
use exequatur_ledger::{
    Revoke,
    revocation::{PendingRevocations, RevocableToken, RevocationView},
    trailer::Trailer,
};
use exequatur_store::{IssuedToken, Store, StoreError};

/// A revocation, with the data needed to count its effect.
pub struct RevocationTally<'a> {
    /// The revocations to count.
    pub revocations: &'a [Revoke],
    /// The region that issued the tokens.
    pub issuer: RegionNumber,
    /// The revocation view before these revocations.
    pub before: &'a RevocationView,
    /// The time by this machine's clock.
    pub now: UnixTime,
}

/// The effect of a revocation on the tokens that its region has issued.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RevocationImpact {
    /// The number of tokens and border grants that were valid until then.
    pub tokens: u64,
    /// True if the revocation matches any token at all, including a token that expired a few
    /// minutes ago.
    pub known: bool,
}

impl RevocationTally<'_> {
    /// Counts the affected tokens among those that expire at `past` or later.
    pub async fn count(
        &self,
        store: &dyn Store,
        past: UnixTime,
    ) -> Result<RevocationImpact, StoreError> {
        let named: PendingRevocations = self.revocations.iter().copied().collect();
        let news = named.delta();
        let keys: Vec<u64> = news.keys.into_iter().collect();
        let mut ended = RevocationImpact::default();
        let mut last = None;
        let mut counted = None;
        loop {
            let page = if news.everything {
                store.issued(last, past).await?
            } else {
                store.issued_with(keys.clone(), last, past).await?
            };
            let Some(end) = page.last() else { return Ok(ended) };
            last = Some(*end);
            for token in &page {
                // The entries of a token's actors are next to its own, and it counts once.
                if counted != Some(token.status()) && self.add(&mut ended, &named, token) {
                    counted = Some(token.status());
                }
            }
            // Let other tasks run between two pages.
            tokio::task::yield_now().await;
        }
    }

    /// Counts an entry if the revocations cover it, and returns whether they do.
    fn add(
        &self,
        ended: &mut RevocationImpact,
        named: &PendingRevocations,
        token: &IssuedToken,
    ) -> bool {
        let Some(trailer) = Trailer::from_bytes(&token.trailer) else { return false };
        let revocable = RevocableToken::from_trailer(token.status(), &trailer);
        if !named.cover(&revocable, Some(self.issuer)) {
            return false;
        }
        ended.known = true;
        if token.expires_at > self.now && !self.before.is_revoked(&revocable, self.now) {
            ended.tokens += 1;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use exequatur_audit::Frontier;
    use exequatur_core::fixed::{FixedBytes, List};
    use exequatur_issuance::audit::faulty::FaultyStore;
    use exequatur_ledger::{
        Mode, StatusTarget, Target,
        trailer::{Ancestor, ClientReference, SessionDigest, SubjectDigest},
    };
    use exequatur_verify::status_list::{ListId, StatusReference};

    use super::{super::cascade::tests::issued, *};

    const NOW: u64 = 10_000;
    const SESSION: FixedBytes<16> = FixedBytes([9; 16]);

    fn region() -> RegionNumber {
        RegionNumber::new(1).unwrap()
    }

    fn person(byte: u8) -> FixedBytes<16> {
        FixedBytes([byte; 16])
    }

    fn cutoff(target: Target) -> Revoke {
        let expires_at = UnixTime::from_seconds(4_000_000_000);
        Revoke { owner: region(), target, mode: Mode::Cutoff, expires_at }
    }

    /// Creates a database with four tokens. Tokens 1 and 2 belong to person 1: the first to a
    /// session, the second to a stored login. Token 3 belongs to person 2 and expired a minute ago.
    /// Token 4 belongs to person 3, whose home is another region.
    async fn database() -> std::sync::Arc<FaultyStore> {
        let store = FaultyStore::new().await;
        let of = |byte| Trailer {
            home: Some(region()),
            subject: Some(SubjectDigest::from_fixed(person(byte))),
            client: ClientReference { region: Some(region()), number: 5 },
            ..Trailer::default()
        };
        let reference = StatusReference { list: ListId::new(2), index: 7 };
        let client = ClientReference { region: Some(region()), number: 6 };
        let login =
            List::new(vec![Ancestor { region: region(), status: reference, client }]).unwrap();
        let session = Some(SessionDigest::from_fixed(SESSION));
        let mut batch = vec![
            issued(1, &Trailer { session, ..of(1) }),
            issued(2, &Trailer { ancestors: login, ..of(1) }),
            issued(3, &of(2)),
            issued(4, &Trailer { home: RegionNumber::new(2), ..of(3) }),
        ];
        batch[2].issued.as_mut().unwrap().expires_at = UnixTime::from_seconds(NOW - 60);
        store.append(&Frontier::empty(), batch).await.unwrap();
        store
    }

    async fn ended(before: &RevocationView, target: Target) -> (u64, bool) {
        let tally = RevocationTally {
            revocations: &[cutoff(target)],
            issuer: region(),
            before,
            now: UnixTime::from_seconds(NOW),
        };
        let past = UnixTime::from_seconds(NOW - 600);
        let RevocationImpact { tokens, known } =
            tally.count(&*database().await, past).await.unwrap();
        (tokens, known)
    }

    #[tokio::test]
    async fn valid_tokens_are_counted_and_a_target_without_any_token_is_unknown() {
        let nothing = RevocationView::default();
        let login = StatusTarget { list: ListId::new(2), index: 7 };
        for (target, expected, why) in [
            (Target::Subject(person(1)), (2, true), "a person"),
            (Target::Session(SESSION), (1, true), "a session"),
            (Target::Status(login), (1, true), "a kept login"),
            (Target::Client(5), (3, true), "a client"),
            (Target::Client(6), (1, true), "the client of an earlier token"),
            (Target::List(ListId::new(1)), (3, true), "a list"),
            (Target::Subject(person(2)), (0, true), "a person whose token has expired"),
            (Target::Subject(person(3)), (0, false), "a person who is at home elsewhere"),
            (Target::Subject(person(4)), (0, false), "the value of no person"),
            (Target::Session(person(1)), (0, false), "a person's value as a session"),
            (Target::List(ListId::new(3)), (0, false), "another region's list"),
        ] {
            assert_eq!(ended(&nothing, target).await, expected, "{why}");
        }
    }

    #[tokio::test]
    async fn already_invalid_tokens_are_not_counted() {
        let session = cutoff(Target::Session(SESSION));
        let pending: PendingRevocations = [session].into_iter().collect();
        let before = RevocationView::alone(std::sync::Arc::new(pending));
        assert_eq!(ended(&before, Target::Subject(person(1))).await, (1, true));
        assert_eq!(ended(&before, session.target).await, (0, true));
    }
}
