//! All tokens of a world and their known state: the oracle of revocations. Because revocations are
//! permanent, most checks need only compare two times: from a fixed time after an acknowledgement,
//! the token must be refused.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
    time::Duration,
};

use exequatur_verify::jose::from_base64url;
use serde_json::Value;

use super::{
    history::{Operation, OperationKind},
    invariants::{OF_ANSWERS, TokenObservation, lists, logged_out, not_revoked, revoked_at_home},
    lock,
    loss::Loss,
    provider::Login,
    trace::Trace,
};

/// The index of a token in [`Tokens`].
pub(crate) type TokenIndex = usize;
/// A user, as the home region and the user's number there.
pub(crate) type Person = (usize, u64);

/// A token, with the observations of its clients.
#[derive(Debug)]
pub(super) struct Token {
    text: String,
    /// The region that issued the token, which owns its key.
    pub(super) home: usize,
    /// `true` if that region has issued it as a stand-in, under the issuer of the user's region.
    is_of_stand_in: bool,
    /// The user that the token was issued for. After a border crossing, the user's home is another
    /// region than the token's.
    person: Person,
    session: String,
    /// The token that a service has exchanged for this one. Its revocation revokes this one too.
    parent: Option<TokenIndex>,
    /// `true` if a revocation of the token was ever requested.
    pub(super) asked: bool,
    /// The time at which the home region acknowledged the revocation.
    pub(super) dead_at_home: Option<Duration>,
    /// The time at which the federation acknowledged the revocation.
    pub(super) dead_everywhere: Option<Duration>,
    /// The operations on the token at its home region.
    history: Vec<Operation>,
    /// The time at which each machine first reported the token as inactive.
    pub(super) refused: Vec<Option<Duration>>,
    /// The time at which the token's status list first marked it.
    pub(super) listed: Option<Duration>,
}

/// All tokens that were issued.
#[derive(Debug, Default)]
pub(crate) struct Tokens {
    all: Mutex<Vec<Token>>,
    /// Users whose tokens were to be revoked. Their later tokens may become inactive as well.
    sentenced: Mutex<BTreeSet<Person>>,
    /// Ids of keys that were to be revoked. Tokens that they sign meanwhile may become inactive as
    /// well.
    stolen: Mutex<BTreeSet<String>>,
    /// All logouts.
    ended: Mutex<Vec<LogoutRecord>>,
    /// The tokens of a region that its recovery ends, each with what the region has lost.
    recovered: Mutex<BTreeMap<TokenIndex, Loss>>,
    /// The refusals of tokens that were not revoked, in a world where a recorded loss may explain
    /// them at the end. In other worlds, each is a violation at once.
    unexplained: Option<Mutex<Vec<(TokenIndex, Duration, String)>>>,
}

/// A logout, with the times of its request and response.
#[derive(Debug)]
pub(super) struct LogoutRecord {
    pub(super) person: Person,
    /// The session that ended, or `None` if all of the user's sessions ended.
    pub(super) session: Option<String>,
    pub(super) asked: Duration,
    pub(super) answered: Duration,
    pub(super) how: RevocationExtent,
    /// The machine that acknowledged the logout.
    pub(super) by: usize,
}

/// The extent of an acknowledged revocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RevocationExtent {
    /// A majority of the regions has stored the revocation.
    Everywhere,
    /// The home region has stored the revocation, and forwards it.
    AtHome,
}

impl Tokens {
    /// Creates an empty set. `has_losses` is true if regions may end tokens after a loss.
    pub(crate) fn new(has_losses: bool) -> Self {
        Self { unexplained: has_losses.then(Mutex::default), ..Self::default() }
    }

    /// Reports that a token was refused at `at`, although it was not revoked.
    fn report_spurious_refusal(
        &self,
        index: TokenIndex,
        at: Duration,
        seen: String,
        trace: &Trace,
    ) {
        match &self.unexplained {
            Some(unexplained) => lock(unexplained).push((index, at, seen)),
            None => trace.violated(&not_revoked::IS, at, seen),
        }
    }

    /// Records afterwards that a region was allowed to end tokens from `since` on.
    pub(crate) fn explain(&self, indexes: &[TokenIndex], since: Duration) {
        self.asked(indexes, since);
        let concerned = self.families(indexes);
        if let Some(unexplained) = &self.unexplained {
            lock(unexplained).retain(|(index, at, _)| *at < since || !concerned.contains(index));
        }
    }

    /// Records that a recovery ends the tokens of a region from `at` on, and those that other regions have
    /// issued for its border grants. Those of its stand-in must stay active. Returns the region's own.
    pub(super) fn end_by_recovery(
        &self,
        region: usize,
        loss: Loss,
        at: Duration,
    ) -> Vec<TokenIndex> {
        let is_abroad = |token: &Token| token.person.0 == region && !token.is_of_stand_in;
        self.asked(&self.matching(|token| token.home == region || is_abroad(token)), at);
        let own = self.matching(|token| token.home == region);
        lock(&self.recovered).extend(own.iter().map(|index| (*index, loss)));
        own
    }

    /// Returns the loss after which a recovery has ended a token of its region.
    pub(super) fn ending_loss(&self, index: TokenIndex) -> Option<Loss> {
        lock(&self.recovered).get(&index).copied()
    }

    /// Forgets the logouts that these machines had saved, and had not reported as agreed. They may be lost
    /// with the database.
    pub(super) fn forget_pending_logouts(&self, machines: &[usize]) {
        lock(&self.ended).retain(|ended| {
            ended.how == RevocationExtent::Everywhere || !machines.contains(&ended.by)
        });
    }

    /// Returns the tokens that a region has issued, and those of its users in other regions.
    pub(crate) fn for_region(&self, region: usize) -> Vec<TokenIndex> {
        self.matching(|token| token.home == region || token.person.0 == region)
    }

    /// Returns whether a status list has marked a token.
    pub(crate) fn is_listed(&self, index: TokenIndex) -> bool {
        self.with(|tokens| tokens.get(index).is_some_and(|token| token.listed.is_some()))
    }

    fn with<T>(&self, change: impl FnOnce(&mut Vec<Token>) -> T) -> T {
        change(&mut lock(&self.all))
    }

    /// Adds a token that the region `home` issued to a user in a session. `machines` is the number
    /// of machines of all regions.
    pub(crate) fn issued(
        &self,
        home: usize,
        person: Person,
        session: String,
        text: String,
        machines: usize,
    ) -> TokenIndex {
        // A revocation that waits for a majority may also cover tokens that its user gets, or that
        // its key signs, in the meantime.
        let waits =
            Operation { deed: OperationKind::Revoke, called: Duration::ZERO, returned: None };
        let asked = self.is_stolen(&text);
        let history =
            (asked || self.is_marked_for_revocation(person)).then_some(waits).into_iter().collect();
        self.with(|tokens| {
            tokens.push(Token {
                text,
                home,
                is_of_stand_in: false,
                person,
                session,
                parent: None,
                asked,
                dead_at_home: None,
                dead_everywhere: None,
                history,
                refused: vec![None; machines],
                listed: None,
            });
            tokens.len() - 1
        })
    }

    /// Adds a token that the region `stand_in` issued in place of the user's region.
    pub(crate) fn issued_in_place(
        &self,
        stand_in: usize,
        person: Person,
        session: String,
        text: String,
        machines: usize,
    ) -> TokenIndex {
        let index = self.issued(stand_in, person, session, text, machines);
        self.with(|tokens| {
            tokens.iter_mut().skip(index).for_each(|token| token.is_of_stand_in = true);
        });
        index
    }

    /// Returns the region in whose place a stand-in has issued a token.
    pub(crate) fn stood_in_for(&self, index: TokenIndex) -> Option<usize> {
        self.with(|tokens| Some(tokens.get(index).filter(|token| token.is_of_stand_in)?.person.0))
    }

    /// Records that a token was issued in exchange for another one, which may have been revoked in
    /// the meantime.
    pub(crate) fn derived(&self, index: TokenIndex, parent: TokenIndex) {
        // A revoked key ends only the tokens that it signed.
        let by_key = self.get(parent).is_some_and(|(text, _)| self.is_stolen(&text));
        self.with(|tokens| {
            let Some(before) = tokens.get(parent) else { return };
            let asked = before.asked;
            let home = before.home;
            let at_home = before.dead_at_home;
            let everywhere = before.dead_everywhere;
            let Some(token) = tokens.get_mut(index) else { return };
            token.parent = Some(parent);
            if !by_key {
                token.dead_at_home = at_home.filter(|_| token.home == home);
                token.dead_everywhere = everywhere;
            }
            if asked {
                token.asked = true;
                let open = Operation {
                    deed: OperationKind::Revoke,
                    called: Duration::ZERO,
                    returned: None,
                };
                token.history.push(open);
            }
        });
    }

    /// Returns tokens with all that were derived from them.
    pub(crate) fn families(&self, indexes: &[TokenIndex]) -> BTreeSet<TokenIndex> {
        let mut all: BTreeSet<TokenIndex> = indexes.iter().copied().collect();
        self.with(|tokens| {
            // A token has a lower index than those that were derived from it.
            for (index, token) in tokens.iter().enumerate() {
                if token.parent.is_some_and(|parent| all.contains(&parent)) {
                    all.insert(index);
                }
            }
        });
        all
    }

    /// Returns the number of tokens.
    pub(crate) fn count(&self) -> usize {
        self.with(|tokens| tokens.len())
    }

    /// Returns a token and its home region.
    pub(crate) fn get(&self, index: TokenIndex) -> Option<(String, usize)> {
        self.with(|tokens| tokens.get(index).map(|token| (token.text.clone(), token.home)))
    }

    /// Returns whether a token was issued for a border grant or by a stand-in. No third region can
    /// introspect it.
    pub(crate) fn is_of_foreign_user(&self, index: TokenIndex) -> bool {
        self.with(|tokens| tokens.get(index).is_some_and(|token| token.person.0 != token.home))
    }

    /// Returns the tokens that a user got in any region.
    pub(crate) fn for_person(&self, person: Person) -> Vec<TokenIndex> {
        self.matching(|token| token.person == person)
    }

    /// Returns the tokens that were issued in a session, by any region.
    pub(crate) fn for_session(&self, session: &str) -> Vec<TokenIndex> {
        self.matching(|token| token.session == session)
    }

    /// Returns the session in which a token was issued.
    pub(crate) fn session(&self, index: TokenIndex) -> Option<String> {
        self.with(|tokens| tokens.get(index).map(|token| token.session.clone()))
    }

    /// Returns the tokens whose revocation was acknowledged, by the federation or only by the home
    /// region, which forwards it. The latest revocation is the last.
    pub(crate) fn dead(&self) -> Vec<TokenIndex> {
        let since = |token: &Token| token.dead_at_home.or(token.dead_everywhere);
        let mut dead = self.matching(|token| since(token).is_some());
        self.with(|tokens| dead.sort_by_key(|index| tokens.get(*index).and_then(since)));
        dead
    }

    fn matching(&self, of: impl Fn(&Token) -> bool) -> Vec<TokenIndex> {
        self.with(|tokens| {
            let all = tokens.iter().enumerate();
            all.filter(|(_, token)| of(token)).map(|(index, _)| index).collect()
        })
    }

    /// Records a revocation request for tokens at `at`. From then on, the tokens and those derived
    /// from them may become inactive at any time, with or without a response.
    pub(crate) fn asked(&self, indexes: &[TokenIndex], at: Duration) {
        let concerned = self.families(indexes);
        self.with(|tokens| {
            for index in concerned {
                if let Some(token) = tokens.get_mut(index) {
                    token.asked = true;
                    let open =
                        Operation { deed: OperationKind::Revoke, called: at, returned: None };
                    token.history.push(open);
                }
            }
        });
    }

    /// Records that a user was logged out of one session or of all.
    pub(super) fn logged_out(&self, ended: LogoutRecord) {
        lock(&self.ended).push(ended);
    }

    /// Checks a token or grant that `machine` issued for a login, requested at `asked`. The machine
    /// must not have known by then that the login had ended.
    pub(crate) fn was_due(
        &self,
        machine: usize,
        person: Person,
        login: &Login,
        asked: Duration,
        trace: &Trace,
    ) {
        let ended = lock(&self.ended);
        let mut theirs = ended.iter().filter(|ended| ended.person == person);
        let seen = theirs.find_map(|ended| logged_out::check(ended, machine, login, asked));
        if let Some(seen) = seen {
            trace.violated(&logged_out::IS, asked, seen);
        }
    }

    /// Records a request to revoke all tokens of a user.
    pub(crate) fn sentence(&self, person: Person) {
        lock(&self.sentenced).insert(person);
    }

    fn is_marked_for_revocation(&self, person: Person) -> bool {
        lock(&self.sentenced).contains(&person)
    }

    /// Records a request to revoke a key.
    pub(crate) fn key_ends(&self, kid: &str) {
        lock(&self.stolen).insert(kid.to_owned());
    }

    /// Returns whether an operator has asked to revoke a key.
    pub(crate) fn is_key_stolen(&self, kid: &str) -> bool {
        lock(&self.stolen).contains(kid)
    }

    fn is_stolen(&self, token: &str) -> bool {
        let stolen = lock(&self.stolen);
        !stolen.is_empty() && key_of(token).is_some_and(|kid| stolen.contains(&kid))
    }

    /// Returns the tokens that a key has signed.
    pub(crate) fn signed_by(&self, kid: &str) -> Vec<TokenIndex> {
        self.matching(|token| key_of(&token.text).as_deref() == Some(kid))
    }

    /// Records that `machine` acknowledged a revocation. The first machine of a region has the same
    /// index as the region. The others learn of the revocation as other regions do.
    pub(crate) fn revoked(
        &self,
        index: TokenIndex,
        machine: usize,
        how: RevocationExtent,
        asked: Duration,
        answered: Duration,
    ) {
        self.with(|tokens| {
            let Some(token) = tokens.get_mut(index) else { return };
            // Another region's acknowledgement does not cover the home region, which learns of the
            // revocation from the federation.
            if machine == token.home {
                let deed = OperationKind::Revoke;
                let returned = Some(answered);
                token.history.push(Operation { deed, called: asked, returned });
                token.dead_at_home.get_or_insert(answered);
            }
            if how == RevocationExtent::Everywhere {
                token.dead_everywhere.get_or_insert(answered);
            }
        });
    }

    /// Checks that the answers of each token's home region are linearizable, and that every refusal
    /// is explained.
    pub(crate) fn examine(&self, at: Duration, trace: &Trace) {
        for (_, at, seen) in self.unexplained.iter().flat_map(|all| lock(all).clone()) {
            trace.violated(&not_revoked::IS, at, seen);
        }
        self.with(|tokens| {
            for (index, token) in tokens.iter().enumerate() {
                if let Some(seen) = revoked_at_home::check_history(index, &token.history) {
                    trace.violated(&revoked_at_home::IS, at, seen);
                }
            }
        });
    }

    /// Records and checks a machine's answer to an introspection request that was sent at `asked`.
    pub(crate) fn judged(
        &self,
        index: TokenIndex,
        machine: usize,
        active: bool,
        asked: Duration,
        answered: Duration,
        trace: &Trace,
    ) {
        let sentenced = lock(&self.sentenced).clone();
        self.with(|tokens| {
            let Some(token) = tokens.get_mut(index) else { return };
            if machine == token.home {
                let deed = OperationKind::Ask { active };
                let returned = Some(answered);
                token.history.push(Operation { deed, called: asked, returned });
            }
            let sentenced = sentenced.contains(&token.person);
            let said = TokenObservation { token, index, machine, active, asked, sentenced };
            if let Some(seen) = not_revoked::check(&said) {
                self.report_spurious_refusal(index, answered, seen, trace);
            }
            for (invariant, check) in OF_ANSWERS {
                if let Some(seen) = check(&said) {
                    trace.violated(invariant, answered, seen);
                }
            }
            if !active && let Some(refused) = token.refused.get_mut(machine) {
                refused.get_or_insert(answered);
            }
        });
    }

    /// Records and checks a token's status in its region's status list. The list was requested at
    /// `asked`.
    pub(crate) fn listed(
        &self,
        index: TokenIndex,
        marked: bool,
        asked: Duration,
        answered: Duration,
        trace: &Trace,
    ) {
        let sentenced = lock(&self.sentenced).clone();
        self.with(|tokens| {
            let Some(token) = tokens.get_mut(index) else { return };
            if let Some(seen) = lists::check(index, token, marked, asked) {
                trace.violated(&lists::IS, answered, seen);
            }
            let sentenced = sentenced.contains(&token.person);
            let machine = token.home;
            let active = !marked;
            let said = TokenObservation { token, index, machine, active, asked, sentenced };
            if let Some(seen) = not_revoked::check(&said) {
                self.report_spurious_refusal(
                    index,
                    answered,
                    format!("{seen}: its list marks it"),
                    trace,
                );
            }
            if marked {
                token.listed.get_or_insert(answered);
            }
        });
    }

    /// Returns the revoked tokens of a region that no status list has marked yet. A stand-in's tokens are in
    /// no list.
    pub(crate) fn unlisted(&self, home: usize) -> Vec<TokenIndex> {
        self.matching(|token| {
            let dead = token.dead_at_home.or(token.dead_everywhere);
            token.home == home && !token.is_of_stand_in && dead.is_some() && token.listed.is_none()
        })
    }
}

/// Returns the id of the key that signed a token.
fn key_of(token: &str) -> Option<String> {
    let header: Value = serde_json::from_slice(&from_base64url(token.split('.').next()?)?).ok()?;
    header.get("kid")?.as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn second(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    /// Returns the invariants that are violated if region `at` accepts a revoked token of region 0.
    /// The request is sent at second `asked`.
    fn accepted(how: RevocationExtent, at: usize, asked: u64) -> Vec<&'static str> {
        let tokens = Tokens::default();
        let trace = Trace::default();
        let token = tokens.issued(0, (0, 0), String::new(), "t".to_owned(), 2);
        tokens.revoked(token, 0, how, second(9), second(10));
        tokens.judged(token, at, true, second(asked), second(asked + 1), &trace);
        trace.violations().iter().map(|violation| violation.invariant).collect()
    }

    #[test]
    fn revocation_applies_at_home_at_once_and_elsewhere_in_time() {
        use RevocationExtent::{AtHome, Everywhere};
        assert_eq!(accepted(Everywhere, 0, 10), [""; 0], "asked before the answer");
        assert_eq!(accepted(Everywhere, 0, 11), ["I-R1"]);
        assert_eq!(accepted(AtHome, 0, 11), ["I-R1"]);
        assert_eq!(accepted(Everywhere, 1, 21), [""; 0]);
        assert_eq!(accepted(Everywhere, 1, 22), ["I-R3"]);
        assert_eq!(accepted(AtHome, 1, 60), [""; 0], "the answer promised nothing about others");
    }

    #[test]
    fn home_logout_blocks_foreign_tokens_within_the_bound() {
        let due = |region, how, asked| {
            let tokens = Tokens::default();
            let trace = Trace::default();
            let person = (0, 7);
            let sent = second(9);
            let answered = second(10);
            tokens.logged_out(LogoutRecord {
                person,
                session: None,
                asked: sent,
                answered,
                how,
                by: 0,
            });
            let session = String::new();
            let token = String::new();
            let at = second(1);
            let login = Login { session, token, at, refresh_token: None };
            tokens.was_due(region, person, &login, second(asked), &trace);
            trace.violations().is_empty()
        };
        assert!(!due(0, RevocationExtent::AtHome, 11));
        assert!(
            due(1, RevocationExtent::Everywhere, 21) && !due(1, RevocationExtent::Everywhere, 22)
        );
        assert!(due(1, RevocationExtent::AtHome, 60), "the answer promised nothing about others");
    }

    #[test]
    fn foreign_token_ends_within_its_home_bound() {
        let tokens = Tokens::default();
        let trace = Trace::default();
        let token = tokens.issued(1, (0, 0), String::new(), "t".to_owned(), 2);
        tokens.asked(&[token], second(9));
        tokens.revoked(token, 0, RevocationExtent::Everywhere, second(9), second(10));
        tokens.judged(token, 1, true, second(21), second(21), &trace);
        assert!(trace.violations().is_empty());
        tokens.judged(token, 1, true, second(22), second(22), &trace);
        assert_eq!(trace.violations()[0].invariant, "I-R3");
    }

    #[test]
    fn derived_token_ends_with_its_parent() {
        let tokens = Tokens::default();
        let trace = Trace::default();
        let issued = |home| tokens.issued(home, (0, 0), String::new(), "t".to_owned(), 2);
        let first = issued(0);
        let second_one = issued(0);
        let abroad = issued(1);
        tokens.derived(second_one, first);
        tokens.derived(abroad, second_one);
        assert_eq!(tokens.families(&[first]), BTreeSet::from([first, second_one, abroad]));
        for token in tokens.families(&[second_one]) {
            tokens.revoked(token, 0, RevocationExtent::Everywhere, second(9), second(10));
        }
        tokens.judged(first, 0, true, second(40), second(40), &trace);
        assert!(trace.violations().is_empty());
        tokens.judged(abroad, 1, true, second(40), second(40), &trace);
        assert_eq!(trace.violations()[0].invariant, "I-R3");
        let late = issued(0);
        tokens.derived(late, second_one);
        tokens.judged(late, 0, true, second(40), second(40), &trace);
        assert_eq!(trace.violations()[1].invariant, "I-R1");
    }

    #[test]
    fn a_mark_in_a_list_stays_and_follows_a_revocation() {
        let tokens = Tokens::default();
        let trace = Trace::default();
        let token = tokens.issued(0, (0, 0), String::new(), "t".to_owned(), 1);
        let read = |marked, asked| {
            tokens.listed(token, marked, second(asked), second(asked), &trace);
            trace.violations().iter().map(|violation| violation.invariant).collect::<Vec<_>>()
        };
        assert_eq!(read(false, 1), [""; 0]);
        assert_eq!(read(true, 2), ["I-R8"]);
        tokens.asked(&[token], second(3));
        assert_eq!(read(true, 4), ["I-R8"]);
        assert_eq!(read(false, 5), ["I-R8", "I-R4"]);
    }

    #[test]
    fn a_recovery_excuses_only_earlier_tokens_of_its_region() {
        let tokens = Tokens::default();
        let trace = Trace::default();
        let issued = |home| tokens.issued(home, (home, 0), String::new(), "t".to_owned(), 2);
        let [own, foreign] = [0, 1].map(issued);
        assert_eq!(tokens.end_by_recovery(0, Loss::Database, second(5)), [own]);
        let later = issued(0);
        for (token, violations) in [(own, 0), (foreign, 1), (later, 2)] {
            tokens.judged(token, 0, false, second(6), second(6), &trace);
            assert_eq!(trace.violations().len(), violations);
        }
    }

    #[test]
    fn refused_token_is_never_accepted_again() {
        let tokens = Tokens::default();
        let trace = Trace::default();
        let token = tokens.issued(0, (0, 0), String::new(), "t".to_owned(), 2);
        tokens.asked(&[token], second(1));
        tokens.judged(token, 1, false, second(1), second(2), &trace);
        tokens.judged(token, 0, true, second(3), second(4), &trace);
        tokens.judged(token, 1, true, second(2), second(4), &trace);
        assert!(trace.violations().is_empty(), "another region, or asked before the answer");
        tokens.judged(token, 1, true, second(3), second(4), &trace);
        assert_eq!(trace.violations()[0].invariant, "I-R2");
    }
}
