//! The tokens of the home region's users, what may or must end them, and what both sides say about them.

use std::{convert::Infallible, time::Duration};

use exequatur_lab::load::request;
use futures_util::future::{join, join_all};
use rand::{RngExt as _, rngs::SmallRng};
use serde_json::Value;

use super::{HOME, OneAddress, Reply};
use crate::world::{
    WorldError,
    gateway::{error_in, expiry_of, host, member, name},
    invariants::{
        active_on_both_sides, cut_by_owner, logout_holds::Acknowledgement, recorded_by_owner,
        revoked_everywhere::STALENESS_MAX, revoked_on_both_sides,
    },
    provider::Login,
    time::elapsed,
    tokens::TokenIndex,
};

/// The pause between two revocations, and between two questions about a token.
const REVOKE_EVERY: Duration = Duration::from_secs(3);
const ASK_EVERY: Duration = Duration::from_millis(700);
/// The time before its end from which a token may count as expired, because times have whole seconds.
const EXPIRING: Duration = Duration::from_secs(2);

/// A token with the home region's issuer.
#[derive(Clone, Debug)]
pub(super) struct IssuedToken {
    /// Its number in the trace, and its place among the tokens of the world.
    pub(super) index: TokenIndex,
    pub(super) text: String,
    /// The region whose key store has its key.
    pub(super) owner: usize,
    /// The time at which that key was made.
    pub(super) key_made: Duration,
    /// The machine that has issued it.
    pub(super) machine: usize,
    /// The login, if this is its only token and the world's client may revoke it.
    login: Option<Login>,
    asked: Duration,
    pub(super) answered: Duration,
    expires: Duration,
    /// `true` if a revocation was requested.
    is_doomed: bool,
    revoked: Option<Acknowledgement>,
}

/// A command that ends all tokens that one region has signed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cutoff {
    pub(super) owner: usize,
    pub(super) began: Duration,
    /// The time up to which new tokens may end too, or [`Duration::MAX`] while its outcome is unknown.
    pub(super) until: Duration,
    /// The success of the command, if it promises that the earlier tokens have ended.
    pub(super) done: Option<Acknowledgement>,
}

impl IssuedToken {
    pub(super) fn is_unexpired(&self) -> bool {
        elapsed() + EXPIRING < self.expires
    }
}

impl OneAddress {
    /// Records the token in an answer of the token endpoint, and checks its key.
    pub(super) fn note_token(&self, reply: &Reply, login: Option<Login>) {
        let shared = &self.shared;
        let text = member(&reply.body, "access_token").unwrap_or_default();
        let Some(key) = self.check_signature(HOME, &text, reply) else { return };
        let machines = self.machines.len();
        let index =
            shared.tokens.issued(key.owner, (HOME, 0), String::new(), text.clone(), machines);
        shared.trace.note(format_args!("{} issued token {index}", shared.host(reply.machine)));
        shared.trace.count(if key.owner == HOME { "issued" } else { "issued by a stand-in" });
        if key.owner != HOME
            && let Some(seen) = revoked_on_both_sides::check_unlisted(&text)
        {
            shared.trace.violated(&revoked_on_both_sides::IS, elapsed(), seen);
        }
        self.tokens.borrow_mut().push(IssuedToken {
            index,
            expires: expiry_of(&text).unwrap_or_default(),
            text,
            owner: key.owner,
            key_made: key.made,
            machine: reply.machine,
            login,
            asked: reply.asked,
            answered: elapsed(),
            is_doomed: false,
            revoked: None,
        });
    }

    /// Returns whether a command may have ended what `owner` has issued at the time `at`.
    pub(super) fn may_be_cut_off(&self, owner: usize, at: Duration) -> bool {
        self.cutoffs.borrow().iter().any(|cutoff| cutoff.owner == owner && at <= cutoff.until)
    }

    /// Returns whether a token has not expired, and nothing can have ended it by now.
    pub(super) fn is_valid(&self, token: &IssuedToken) -> bool {
        let is_doomed = self.tokens.borrow().get(token.index).is_none_or(|token| token.is_doomed);
        token.is_unexpired() && !is_doomed && !self.may_be_cut_off(token.owner, token.asked)
    }

    /// Returns the success of the first command that has ended a token.
    fn cut_off(&self, token: &IssuedToken) -> Option<Acknowledgement> {
        let cutoffs = self.cutoffs.borrow();
        let covers =
            |cutoff: &&Cutoff| cutoff.owner == token.owner && token.answered < cutoff.began;
        cutoffs.iter().filter(covers).find_map(|cutoff| cutoff.done)
    }

    /// Returns the time at which the end of a token was first acknowledged.
    pub(super) fn ended_at(&self, token: &IssuedToken) -> Option<Duration> {
        token.revoked.into_iter().chain(self.cut_off(token)).map(|answer| answer.at).min()
    }

    /// Draws an unexpired token that `fits`. Each owner is as likely as another, although the home region has
    /// most tokens.
    fn draw_token(
        &self,
        draws: &mut SmallRng,
        fits: impl Fn(&IssuedToken) -> bool,
    ) -> Option<IssuedToken> {
        let tokens = self.tokens.borrow();
        let of = |owner| -> Vec<&IssuedToken> {
            let theirs = tokens.iter().filter(|token| token.owner == owner);
            theirs.filter(|token| token.is_unexpired() && fits(token)).collect()
        };
        let groups: Vec<_> =
            (0..self.shared.regions).map(of).filter(|all| !all.is_empty()).collect();
        let group = groups.get(draws.random_range(0..groups.len().max(1)))?;
        group.get(draws.random_range(0..group.len())).copied().cloned()
    }

    /// Revokes tokens at the address, or lets the provider report the end of their logins there.
    pub(super) async fn revoke_tokens(
        &self,
        mut draws: SmallRng,
    ) -> Result<Infallible, WorldError> {
        let trace = &self.shared.trace;
        loop {
            self.pause(REVOKE_EVERY).await;
            let token =
                self.draw_token(&mut draws, |token| token.login.is_some() && self.is_valid(token));
            let Some(IssuedToken { index, text, login: Some(login), .. }) = token else { continue };
            let (what, request) = if draws.random_ratio(1, 3) {
                let logout = self.shared.provider.log_out(&login).map_err(WorldError::prepared)?;
                ("logout", request::log_out(&host(HOME), &logout))
            } else {
                ("revocation", self.shared.client.revoke(&host(HOME), &text))
            };
            self.change_token(index, |token| token.is_doomed = true);
            let Ok(reply) = self.ask_address(&request).await else { continue };
            let (machine, error) = (self.shared.host(reply.machine), error_in(&reply.body));
            trace.note(format_args!(
                "{machine} answers the {what} of token {index}: {} {error}",
                reply.status
            ));
            if reply.status == 200 {
                trace.count(what);
                let answer = Acknowledgement { machine: reply.machine, at: elapsed() };
                self.change_token(index, |token| token.revoked = Some(answer));
                let token = self.tokens.borrow().get(index).cloned();
                if let Some(token) = token {
                    self.ask_everywhere(&token).await;
                }
            }
        }
    }

    fn change_token(&self, index: TokenIndex, change: impl FnOnce(&mut IssuedToken)) {
        if let Some(token) = self.tokens.borrow_mut().get_mut(index) {
            change(token);
        }
    }

    /// Introspects tokens, of which every third one has ended.
    pub(super) async fn introspect_tokens(&self, mut draws: SmallRng) -> Infallible {
        loop {
            self.pause(ASK_EVERY).await;
            let has_ended = draws.random_ratio(1, 3);
            let token =
                self.draw_token(&mut draws, |token| self.ended_at(token).is_some() == has_ended);
            if let Some(token) = token {
                self.ask_everywhere(&token).await;
            }
        }
    }

    /// Introspects a token at the address, and at each side.
    async fn ask_everywhere(&self, token: &IssuedToken) {
        let request = self.shared.client.introspect(&host(HOME), &token.text);
        let sides =
            self.both_sides().into_iter().map(|machine| self.ask_for(HOME, machine, &request));
        let (at_address, at_sides) = join(self.ask_address(&request), join_all(sides)).await;
        for reply in at_address.into_iter().chain(at_sides.into_iter().flatten()) {
            self.shared.trace.count("introspection");
            if let Some(is_active) = reply.says_active() {
                self.judge(token, &reply, is_active);
            }
        }
    }

    fn judge(&self, token: &IssuedToken, reply: &Reply, is_active: bool) {
        let trace = &self.shared.trace;
        let side = self.region_of(reply.machine);
        let binds =
            |answer: &Acknowledgement| answer.binds(reply.machine, reply.asked, reply.known_until);
        let revoked = token.revoked.filter(binds);
        let cut_off = self.cut_off(token).filter(binds);
        let has_survived = self.cutoffs.borrow().iter().any(|cutoff| token.answered < cutoff.began);
        let said = format!(
            "{} calls token {} of {} {}",
            self.shared.host(reply.machine),
            token.index,
            name(token.owner),
            if is_active { "active" } else { "inactive" }
        );
        trace.note(format_args!("{said}"));
        let violate =
            |invariant, why: String| trace.violated(invariant, elapsed(), format!("{said}, {why}"));
        match (is_active, revoked, cut_off) {
            (true, Some(Acknowledgement { at, .. }), _) => {
                violate(&revoked_on_both_sides::IS, format!("although it was revoked at {at:?}"));
            }
            (true, None, Some(Acknowledgement { at, .. })) => {
                violate(
                    &cut_by_owner::IS,
                    format!("although all such tokens have ended at {at:?}"),
                );
            }
            (true, None, None) => {
                trace.count(match (side, token.owner) {
                    _ if side == token.owner => "I-F4: active at its signer",
                    (HOME, _) => "I-F4: a stand-in's token is active at home",
                    (_, HOME) => "I-F4: home's token is active at a stand-in",
                    _ => "I-F4: an earlier stand-in's token is active",
                });
                if has_survived && token.owner != HOME {
                    trace.count("I-F7: a stand-in's token stays active");
                }
            }
            (false, ..) if !token.is_unexpired() => {}
            (false, Some(_), _) if side == token.owner => {
                trace.count("I-F5: refused by its signer");
            }
            (false, Some(_), _) => trace.count("I-F5: refused by the other side"),
            (false, None, Some(_)) => trace.count(match (side, token.owner) {
                (HOME, HOME) => "I-F7: home's token has ended at home",
                (_, HOME) => "I-F7: home's token has ended at a stand-in",
                _ => "I-F7: a stand-in's token has ended",
            }),
            (false, None, None) if !self.is_valid(token) || !reply.is_fresh() => {}
            (false, None, None) if has_survived => {
                violate(
                    &cut_by_owner::IS,
                    "although only another region's tokens were ended".to_owned(),
                );
            }
            (false, None, None) => {
                violate(&active_on_both_sides::IS, "although it was not revoked".to_owned());
            }
        }
    }

    /// Checks that each token so far is in the audit log of its key's owner.
    pub(super) fn check_records(&self) {
        let trace = &self.shared.trace;
        for owner in 0..self.shared.regions {
            let log = self.shared.failovers.read_logs(owner);
            for token in self.tokens.borrow().iter().filter(|token| token.owner == owner) {
                match log.records(&token.text) {
                    1 if owner == HOME => trace.count("I-F9: recorded at home"),
                    1 => trace.count("I-F9: recorded by a stand-in"),
                    records => {
                        let seen = format!(
                            "{} has {records} records of its token {}",
                            name(owner),
                            token.index
                        );
                        trace.violated(&recorded_by_owner::IS, elapsed(), seen);
                    }
                }
            }
        }
    }
}

impl Reply {
    /// Returns whether an introspection calls a token active, or `None` if it has failed.
    pub(super) fn says_active(&self) -> Option<bool> {
        let body: Value = serde_json::from_slice(&self.body).ok().filter(|_| self.status == 200)?;
        body.get("active")?.as_bool()
    }

    fn is_fresh(&self) -> bool {
        self.known_until.is_some_and(|until| self.asked < until + STALENESS_MAX)
    }
}
