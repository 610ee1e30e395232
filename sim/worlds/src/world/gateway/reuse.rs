//! A client that presents single-use values again: border grants and refresh tokens. It knows when
//! a database has failed over, and is then faster than the nodes.

use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{
    super::{
        failovers::{Issuance, SAVED_AGAIN_WITHIN},
        invariants::{one_refresh, unrecorded_ends},
        tokens::Person,
    },
    Answer, Gateway, PAUSE_MS, PEOPLE, RESOURCE, Target, TokenIndex, WorldError, WorldState,
    elapsed, host, member, neighbour, one_token_a_grant, send, token_in,
};

/// The number of the latest values that are presented just after a failover.
const LATEST: usize = 8;
/// The time before a failover in which the client begins nothing else.
const READY_BEFORE: Duration = Duration::from_millis(100);

/// A value that has worked once.
struct SpentValue {
    person: Person,
    session: String,
    /// The region that has accepted it.
    region: usize,
    /// The request that has used it.
    request: Vec<u8>,
    /// The token of that request.
    token: TokenIndex,
    /// For a refresh token, the use of its successor. Before that, a repetition is allowed.
    next: Option<Issuance>,
}

impl Gateway {
    /// Uses values and presents them again, until the recovery begins. Returns the tokens whose
    /// login must end, because its refresh token has worked twice.
    pub(crate) async fn reuse_values(&self) -> Result<Vec<TokenIndex>, WorldError> {
        let WorldState { failovers, regions, .. } = self.shared.as_ref();
        let mut draws = SmallRng::seed_from_u64(!self.seed);
        let mut promotions = failovers.promotions(self.region);
        promotions.extend(failovers.promotions(neighbour(self.region, *regions)));
        let mut spent = Vec::new();
        let mut doomed = Vec::new();
        // Each login has a user of its own, whom no operator logs out.
        let mut number = PEOPLE;
        while elapsed() < self.until && *regions > 1 {
            number += 1;
            let pause = Duration::from_millis(draws.random_range(PAUSE_MS.0..PAUSE_MS.1));
            let due = elapsed() + pause + READY_BEFORE;
            if let Some(promotion) = promotions.first().copied().filter(|at| *at <= due) {
                promotions.pop_first();
                tokio::time::sleep(promotion.saturating_sub(elapsed())).await;
                self.wait_for_service(number).await?;
                for value in spent.split_off(spent.len().saturating_sub(LATEST)).iter().rev() {
                    doomed.extend(self.present_again(value).await);
                }
                continue;
            }
            tokio::time::sleep(pause).await;
            match draws.random_range(0..4_u32) {
                0 if !spent.is_empty() => {
                    let value = spent.remove(draws.random_range(0..spent.len()));
                    doomed.extend(self.present_again(&value).await);
                }
                1 => spent.extend(self.spend_grant(number).await?),
                _ => spent.extend(self.spend_refresh_token(number).await?),
            }
        }
        Ok(doomed)
    }

    /// Waits until a machine of this region issues a token, for a few seconds at most.
    async fn wait_for_service(&self, number: u64) -> Result<(), WorldError> {
        let mut login = self.log_in(number)?;
        let end = elapsed() + SAVED_AGAIN_WITHIN;
        while elapsed() < end && self.get_token(number, &mut login).await.is_none() {
            tokio::time::sleep(READY_BEFORE).await;
        }
        Ok(())
    }

    /// Logs a user in, and uses the first two refresh tokens.
    async fn spend_refresh_token(&self, number: u64) -> Result<Option<SpentValue>, WorldError> {
        let login = self.log_in(number)?;
        let client = &self.shared.client;
        let host = self.host();
        let region = self.region;
        let person = (self.region, number);
        let session = login.session;
        let issuer = format!("https://{host}");
        let target = Target { host: &host, issuer: &issuer, resource: RESOURCE };
        let refresh = |body: &[u8]| {
            member(body, "refresh_token").map(|token| client.refresh(&host, RESOURCE, &token))
        };
        let chain = async {
            let exchange = client.exchange(&target, &login.token);
            let (_, body) = self.obtain(region, person, &session, &exchange).await?;
            let request = refresh(&body)?;
            let (token, body) = self.obtain(region, person, &session, &request).await?;
            let (next, _) = self.obtain(region, person, &session, &refresh(&body)?).await?;
            let session = session.clone();
            let next = Some(self.issuance(next)?);
            Some(SpentValue { person, session, region, request, token, next })
        };
        Ok(chain.await)
    }

    /// Gets a border grant, and redeems it in the next region.
    async fn spend_grant(&self, number: u64) -> Result<Option<SpentValue>, WorldError> {
        let login = self.log_in(number)?;
        let client = &self.shared.client;
        let region = neighbour(self.region, self.shared.regions);
        let issuer = format!("https://{}", host(region));
        let answer = self.send(&client.ask_for_grant(&self.host(), &issuer, &login.token)).await;
        let Ok(Answer { status: 200, body, .. }) = answer else { return Ok(None) };
        let request = client.redeem(&host(region), RESOURCE, &token_in(&body));
        let person = (self.region, number);
        let session = login.session;
        let got = self.obtain(region, person, &session, &request).await;
        Ok(got.map(|(token, _)| SpentValue { person, session, region, request, token, next: None }))
    }

    /// Sends a request for a token to a region. Returns the token, and the whole answer.
    async fn obtain(
        &self,
        region: usize,
        person: Person,
        session: &str,
        request: &[u8],
    ) -> Option<(TokenIndex, Vec<u8>)> {
        let WorldState { tokens, trace, homes, .. } = self.shared.as_ref();
        let answer = send(&self.shared, self.shared.machine_of(region), request).await;
        let Ok(Answer { status: 200, body, machine }) = answer else {
            self.report_unserved("single-use value", &answer);
            return None;
        };
        let token = tokens.issued(region, person, session.to_owned(), token_in(&body), homes.len());
        let name = self.shared.host(machine);
        trace.note(format_args!("{name} issued token {token} in {session}"));
        Some((token, body))
    }

    /// Presents a value again. Returns a token whose login must end because of that.
    async fn present_again(&self, value: &SpentValue) -> Option<TokenIndex> {
        let WorldState { tokens, trace, failovers, .. } = self.shared.as_ref();
        let SpentValue { person, session, region, request, token, next } = value;
        tokens.sentence(*person);
        tokens.asked(&tokens.for_session(session), elapsed());
        trace.count("value presented again");
        let is_recorded = failovers.read_logs(*region).records(&tokens.get(*token)?.0) > 0;
        let (again, _) = self.obtain(*region, *person, session, request).await?;
        trace.note(format_args!("the value of token {token} has worked again"));
        trace.count("value worked twice");
        let Some(next) = *next else {
            self.check_grant(*person, &[*token, again]);
            return None;
        };
        let first = self.issuance(*token)?;
        let second = self.issuance(again)?;
        let is_excused = [first, next].iter().any(|used| failovers.may_repeat(*used, second));
        if let Some(seen) = one_refresh::check(*token, again, is_excused) {
            trace.violated(&one_refresh::IS, elapsed(), seen);
        }
        // If only the use of the successor was lost, this was a repetition like that of a client
        // without an answer. The first use is certainly lost if it began after the standby fell
        // behind, and its node has not saved it again.
        let began = Issuance { answered: first.asked, ..first };
        failovers.lost_until(began).filter(|_| !is_recorded).map(|_| again)
    }

    /// Checks the tokens that were issued for one grant.
    pub(super) fn check_grant(&self, person: Person, got: &[TokenIndex]) {
        let WorldState { tokens, trace, failovers, .. } = self.shared.as_ref();
        let uses: Vec<_> = got.iter().filter_map(|token| self.issuance(*token)).collect();
        let is_excused = matches!(uses[..], [first, second] if failovers.may_repeat(first, second));
        if is_excused {
            tokens.sentence(person);
            tokens.asked(got, elapsed());
        }
        if let Some(seen) = one_token_a_grant::check(got, is_excused) {
            trace.violated(&one_token_a_grant::IS, elapsed(), seen);
        }
    }

    /// Returns whether the database may have lost the commit of a token permanently.
    pub(super) fn may_be_lost(&self, token: TokenIndex) -> bool {
        self.issuance(token).is_some_and(|request| self.shared.failovers.may_be_lost(request))
    }

    fn issuance(&self, token: TokenIndex) -> Option<Issuance> {
        self.shared.failovers.issuance(&self.shared.tokens.get(token)?.0)
    }

    /// Checks that the region's tokens without a record, and those in `doomed`, are inactive and
    /// marked in their status lists by `deadline`.
    pub(crate) async fn check_unrecorded_tokens(&self, doomed: &[TokenIndex], deadline: Duration) {
        let WorldState { tokens, trace, failovers, .. } = self.shared.as_ref();
        let mut ended = Vec::new();
        let open = loop {
            let logs = failovers.read_logs(self.region);
            let is_unrecorded = |token: &TokenIndex| {
                let token = tokens.get(*token);
                token.is_some_and(|(text, home)| home == self.region && logs.records(&text) == 0)
            };
            let all =
                (0..tokens.count()).filter(|token| doomed.contains(token) || is_unrecorded(token));
            let open: Vec<TokenIndex> = all.filter(|token| !ended.contains(token)).collect();
            if open.is_empty() || elapsed() >= deadline {
                break open;
            }
            for token in open {
                self.look_up(token).await;
                if self.ask(token).await == Some(false) && tokens.is_listed(token) {
                    ended.push(token);
                }
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
        let (reused, unrecorded): (Vec<_>, Vec<_>) =
            open.iter().partition(|token| doomed.contains(token));
        if let Some(seen) = one_refresh::check_rest(&reused) {
            trace.violated(&one_refresh::IS, elapsed(), seen);
        }
        if let Some(seen) = unrecorded_ends::check(&unrecorded) {
            trace.violated(&unrecorded_ends::IS, elapsed(), seen);
        }
    }
}
