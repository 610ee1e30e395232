//! The services that verify tokens by the documents at the home region's address: two as stock libraries do,
//! and one with the rules of `exequatur-sdk`.

use std::{cell::RefCell, convert::Infallible, time::Duration};

use exequatur_lab::{load::request::get, services::RESOURCE};
use exequatur_sdk::{Config, Reason, simulation::SimulatedVerifier};
use exequatur_verify::jose::{JwkSet, UnverifiedJws};

use super::{HOME, OneAddress, tokens::IssuedToken};
use crate::world::{
    gateway::{host, name},
    invariants::{
        active_on_both_sides,
        revoked_on_both_sides::{self, LIBRARY_BOUND},
        same_key_set,
    },
    time::{self, elapsed},
};

/// The pause between two requests to a service.
const REQUEST_EVERY: Duration = Duration::from_secs(1);
/// The interval of the service with a timer. It is the one that is advised for Envoy.
pub(super) const FETCH_EVERY: Duration = Duration::from_secs(30);

/// A verifier that checks signatures by the last key set that it has fetched.
#[derive(Default)]
pub(super) struct StockVerifier(RefCell<JwkSet>);

impl StockVerifier {
    fn accepts(&self, token: &str) -> bool {
        let Ok(jws) = UnverifiedJws::parse(token) else { return false };
        let keys = self.0.borrow();
        let key = keys.select(jws.kid());
        key.is_some_and(|key| key.declared.is_some_and(|named| jws.verify(&key.key, named).is_ok()))
    }

    /// Returns the ids of the keys that it trusts.
    pub(super) fn kids(&self) -> Vec<String> {
        self.0.borrow().keys().iter().map(|key| key.thumbprint().as_str().to_owned()).collect()
    }
}

impl OneAddress {
    /// Presents the newest token to both stock verifiers, again and again.
    pub(super) async fn run_stock_verifiers(&self) -> Infallible {
        let trace = &self.shared.trace;
        let mut due = Duration::ZERO;
        loop {
            self.pause(REQUEST_EVERY).await;
            let Some(token) = self.tokens.borrow().last().cloned() else { continue };
            if due <= elapsed() && self.fetch_keys(&self.timed, &token).await {
                due = elapsed() + FETCH_EVERY;
            }
            if !self.lazy.accepts(&token.text) {
                self.fetch_keys(&self.lazy, &token).await;
            }
            for (verifier, success) in [
                (&self.timed, "I-F3: a stand-in's token is accepted after a timer"),
                (&self.lazy, "I-F3: a stand-in's token is accepted for its unknown kid"),
            ] {
                if token.owner != HOME && verifier.accepts(&token.text) {
                    trace.count(success);
                }
            }
        }
    }

    /// Replaces the keys of a verifier, and checks that they verify an earlier token. Returns whether the address
    /// has answered.
    async fn fetch_keys(&self, verifier: &StockVerifier, token: &IssuedToken) -> bool {
        let reply = self.ask_address(&get(&host(HOME), "/jwks")).await;
        let Some(reply) = reply.ok().filter(|reply| reply.status == 200) else { return false };
        self.check_key_set(HOME, &reply);
        verifier.0.replace(JwkSet::parse(&reply.body).unwrap_or_default());
        let must_know = reply.machine == token.machine || Some(token.answered) < reply.known_until;
        if must_know && self.is_valid(token) && !verifier.accepts(&token.text) {
            let seen = format!(
                "the key set of {} does not verify token {} of {}",
                self.shared.host(reply.machine),
                token.index,
                name(token.owner)
            );
            self.shared.trace.violated(&same_key_set::IS, elapsed(), seen);
        }
        true
    }

    /// Presents tokens to the library: the newest one, and one that has ended.
    pub(super) async fn run_library(&self) -> Infallible {
        let library =
            SimulatedVerifier::new(&Config::new(&format!("https://{}", host(HOME)), RESOURCE));
        let mut turn = 0;
        loop {
            self.pause(REQUEST_EVERY).await;
            turn += 1;
            let presented = {
                let tokens = self.tokens.borrow();
                let has_ended =
                    |token: &&IssuedToken| token.is_unexpired() && self.ended_at(token).is_some();
                let ended: Vec<&IssuedToken> = tokens.iter().filter(has_ended).collect();
                [tokens.last().cloned(), ended.get(turn % ended.len().max(1)).copied().cloned()]
            };
            for token in presented.into_iter().flatten() {
                self.present_to_library(&library, &token).await;
            }
        }
    }

    async fn present_to_library(&self, library: &SimulatedVerifier, token: &IssuedToken) {
        let trace = &self.shared.trace;
        let fetch = async |path: &str| {
            let reply = self.ask_address(&get(&host(HOME), path)).await.ok()?;
            Some((reply.status, reply.body))
        };
        let overdue = self.ended_at(token).filter(|at| *at + LIBRARY_BOUND < elapsed());
        let verdict = library.verify(&token.text, time::now, fetch).await;
        match (verdict.map_err(|refusal| (refusal.status().as_u16(), refusal.reason())), overdue) {
            (Ok(_), Some(at)) => {
                let seen =
                    format!("the library accepts token {}, which has ended at {at:?}", token.index);
                trace.violated(&revoked_on_both_sides::IS, elapsed(), seen);
            }
            (Ok(_), None) if token.owner != HOME => {
                trace.count("I-F4: a stand-in's token is accepted by the library");
            }
            (Err(_), Some(_)) => trace.count("I-F5: refused by the library"),
            // These say that the library cannot tell, and make the client wait or get a new token.
            (Ok(_) | Err((500.., _) | (_, Reason::KeyUnknown | Reason::Stale)), None) => {}
            (Err((_, reason)), None) => {
                if self.is_valid(token) {
                    let seen =
                        format!("the library refuses token {} as {}", token.index, reason.as_str());
                    trace.violated(&active_on_both_sides::IS, elapsed(), seen);
                }
            }
        }
    }
}
