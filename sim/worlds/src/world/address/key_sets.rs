//! Every use of a failover key that can be seen from outside: in a token, in a key set, and in the answer
//! about a token that a dishonest stand-in has made.

use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};

use exequatur_keystore::{Purpose, Signer};
use exequatur_lab::load::request::get;
use exequatur_verify::jose::{SigningInput, UnverifiedJws};
use futures_util::future::{join, join_all};
use serde_json::Value;

use super::{Duty, HOME, OneAddress, Reply, STAND_INS};
use crate::world::{
    WorldError,
    gateway::{host, name},
    invariants::{
        cut_by_owner,
        key_in_window::{self, KeyUse},
        same_key_set,
    },
    time::{self, elapsed},
};

/// The pause between two readings.
const READ_EVERY: Duration = Duration::from_secs(1);
/// The `typ` of an access token (RFC 9068 section 2.1).
const ACCESS_TOKEN: &str = "at+jwt";

/// A key, as the key store that has made it knows it.
#[derive(Clone, Debug)]
pub(super) struct KnownKey {
    pub(super) owner: usize,
    pub(super) made: Duration,
    is_failover: bool,
    /// The duties that explain every use so far, by their place. `None` before the first use.
    duties: Option<BTreeSet<usize>>,
    /// `true` if a restored key store has brought it back after its destruction.
    is_restored: bool,
}

impl OneAddress {
    fn key(&self, kid: &str) -> Option<KnownKey> {
        if let Some(key) = self.keys.borrow().get(kid) {
            return Some(key.clone());
        }
        let key = self.machines.iter().take(self.shared.regions).find_map(|region| {
            let (purpose, made) = region.keys.origin_of(kid)?;
            Some(KnownKey {
                owner: region.home,
                made: time::since_epoch(made.seconds()),
                is_failover: purpose == Purpose::Failover,
                duties: None,
                is_restored: false,
            })
        })?;
        self.keys.borrow_mut().insert(kid.to_owned(), key.clone());
        Some(key)
    }

    /// Returns whether a key has been seen in a window, and every window that it can belong to `is_over`.
    pub(super) fn has_ended(&self, kid: &str, is_over: impl Fn(&Duty) -> bool) -> bool {
        let all = self.duties();
        let duties = self.key(kid).and_then(|key| key.duties);
        duties.is_some_and(|duties| duties.iter().filter_map(|place| all.get(*place)).all(&is_over))
    }

    /// Notes that these keys are in a key store again.
    pub(super) fn note_restored(&self, kids: &[String]) {
        let mut keys = self.keys.borrow_mut();
        keys.iter_mut()
            .filter(|(kid, _)| kids.contains(kid))
            .for_each(|(_, key)| key.is_restored = true);
    }

    /// Checks the key of a token that a machine has issued to a user of `home`, and returns it.
    pub(super) fn check_signature(
        &self,
        home: usize,
        token: &str,
        reply: &Reply,
    ) -> Option<KnownKey> {
        let jws = UnverifiedJws::parse(token).ok();
        let kid = jws.as_ref().and_then(UnverifiedJws::kid).unwrap_or_default();
        let issuer = format!("https://{}", host(home));
        let is_access_token = jws.as_ref().is_some_and(|jws| {
            jws.typ() == Some(ACCESS_TOKEN) && jws.issuer() == Some(issuer.as_str())
        });
        let key = self.key(kid).filter(|key| key.owner == self.region_of(reply.machine));
        if key.is_none() || !is_access_token {
            let machine = self.shared.host(reply.machine);
            let seen = format!(
                "{machine} issues no access token of {issuer} with a key of its own region"
            );
            self.shared.trace.violated(&key_in_window::IS, elapsed(), seen);
            return None;
        }
        self.check_use(home, kid, KeyUse::Signs, reply);
        key
    }

    /// Checks that a key which a machine uses for the issuer of `home` is that region's own, or that one duty
    /// explains this use and all earlier ones.
    fn check_use(&self, home: usize, kid: &str, used: KeyUse, reply: &Reply) {
        let trace = &self.shared.trace;
        let Some(mut key) = self.key(kid).filter(|key| key.owner != home || key.is_failover) else {
            return;
        };
        let all = self.duties();
        let is_candidate = |(place, duty): &(usize, &Duty)| {
            (duty.home, duty.stand_in) == (home, key.owner)
                && key.is_failover
                && key.duties.as_ref().is_none_or(|earlier| earlier.contains(place))
        };
        let candidates: Vec<_> = all.iter().enumerate().filter(is_candidate).collect();
        let allows = |duty| key_in_window::allows(duty, used, reply.asked, reply.known_until);
        let left: BTreeSet<usize> =
            candidates.iter().filter(|(_, duty)| allows(duty)).map(|(place, _)| *place).collect();
        if left.is_empty() {
            let was_closed =
                key.is_restored || candidates.iter().any(|(_, duty)| duty.closed_at.is_some());
            let seen = format!(
                "{} {used:?} for {} the key that {} has made at {:?}, which no duty allows",
                self.shared.host(reply.machine),
                name(home),
                name(key.owner),
                key.made
            );
            let invariant = if was_closed { &cut_by_owner::IS } else { &key_in_window::IS };
            return trace.violated(invariant, elapsed(), seen);
        }
        trace.count(match used {
            KeyUse::Signs if home == HOME => "I-F2: signs in its window",
            KeyUse::Signs => "I-F2: another key signs for another home",
            KeyUse::Lists => "I-F2: listed in its window",
            KeyUse::Accepts => "I-F2: forgery accepted in its window",
        });
        key.duties = Some(left);
        self.keys.borrow_mut().insert(kid.to_owned(), key);
    }

    /// Checks the keys in an answer to `/jwks` for the issuer of `home`.
    pub(super) fn check_key_set(&self, home: usize, reply: &Reply) {
        for kid in kids_in(reply) {
            self.check_use(home, &kid, KeyUse::Lists, reply);
        }
    }

    /// Reads the key sets of all regions, and presents forged tokens.
    pub(super) async fn read_key_sets(&self) -> Result<Infallible, WorldError> {
        let mut turn = 0;
        loop {
            self.pause(READ_EVERY).await;
            turn += 1;
            join(self.compare_key_sets(), self.read_other_set(turn)).await;
            self.present_forgery(turn).await?;
        }
    }

    async fn compare_key_sets(&self) {
        let trace = &self.shared.trace;
        let sides = self.both_sides();
        let moment = || {
            let running = self.shared.running();
            let position = |machine| Some(running.nodes.get(machine)?.view().applied?.index);
            (sides.iter().map(position).collect::<BTreeSet<_>>(), elapsed().as_secs())
        };
        let request = get(&host(HOME), "/jwks");
        let before = moment();
        let replies =
            join_all(sides.iter().map(|machine| self.ask_for(HOME, *machine, &request))).await;
        let is_comparable = before.0.len() == 1 && before == moment();
        let replies: Vec<Reply> =
            replies.into_iter().flatten().filter(|reply| reply.status == 200).collect();
        replies.iter().for_each(|reply| self.check_key_set(HOME, reply));
        if let [home, stand_in] = replies.as_slice()
            && is_comparable
        {
            if home.body == stand_in.body {
                return trace.count("I-F3: same key set");
            }
            let describe =
                |reply| format!("{:?} at {}", kids_in(reply), self.shared.host(reply.machine));
            let seen = format!("the key set has {} and {}", describe(home), describe(stand_in));
            trace.violated(&same_key_set::IS, elapsed(), seen);
        }
    }

    /// Reads one of the other key sets. That of a stand-in's own issuer has only the failover keys for its own
    /// users, and the others have none at all.
    async fn read_other_set(&self, turn: usize) {
        let [first, second] = STAND_INS;
        let all = [
            (first, "/jwks"),
            (HOME, "/jwks/home"),
            (second, "/jwks"),
            (HOME, "/jwks/status-lists"),
        ];
        let Some((region, path)) = all.into_iter().cycle().nth(turn % all.len()) else { return };
        let request = get(&host(region), path);
        let Some(reply) = self.ask_for(region, self.shared.machine_of(region), &request).await
        else {
            return;
        };
        let trace = &self.shared.trace;
        if region != HOME {
            self.check_key_set(region, &reply);
        } else if kids_in(&reply)
            .iter()
            .any(|kid| self.key(kid).is_none_or(|key| key.owner != HOME || key.is_failover))
        {
            let seen = format!("{path} of {} has a key that is not its own", name(HOME));
            trace.violated(&key_in_window::IS, elapsed(), seen);
        } else if reply.status == 200 && self.stand_in_of(HOME).is_some() {
            trace.count("I-F2: not in home's other sets");
        }
    }

    /// Signs a stand-in's last valid token again, with one of the failover keys that it has ever had. Real tokens
    /// expire before their window ends, so they cannot show that a key stops counting.
    async fn present_forgery(&self, turn: usize) -> Result<(), WorldError> {
        let last = {
            let tokens = self.tokens.borrow();
            tokens.iter().rfind(|token| token.owner != HOME && self.is_valid(token)).cloned()
        };
        let Some(model) = last else { return Ok(()) };
        let signers = self.machine(model.owner)?.keys.ever_made(Purpose::Failover);
        let Some(signer) = signers.get(turn % signers.len().max(1)) else { return Ok(()) };
        let Some(forged) = forge(&model.text, signer).await else { return Ok(()) };
        let request = self.shared.client.introspect(&host(HOME), &forged);
        let kid = signer.key_id().as_str();
        let asking =
            self.both_sides().into_iter().map(|machine| self.ask_for(HOME, machine, &request));
        for reply in join_all(asking).await.into_iter().flatten() {
            let is_over = |duty: &Duty| {
                !key_in_window::allows(duty, KeyUse::Accepts, reply.asked, reply.known_until)
            };
            match reply.says_active() {
                Some(true) => self.check_use(HOME, kid, KeyUse::Accepts, &reply),
                Some(false) if self.has_ended(kid, is_over) => {
                    self.shared.trace.count("I-F2: forgery refused after its window");
                }
                Some(false) | None => {}
            }
        }
        Ok(())
    }
}

/// Returns the ids of the keys in an answer with a JWK set.
fn kids_in(reply: &Reply) -> Vec<String> {
    let set: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    let keys = set.get("keys").and_then(Value::as_array).into_iter().flatten();
    keys.filter_map(|key| Some(key.get("kid")?.as_str()?.to_owned())).collect()
}

/// Returns a token with the claims of `model` and the signature of `signer`.
async fn forge(model: &str, signer: &Arc<dyn Signer>) -> Option<String> {
    let claims = UnverifiedJws::parse(model).ok()?.into_payload();
    let input =
        SigningInput::new(signer.algorithm(), ACCESS_TOKEN, signer.key_id(), &claims).ok()?;
    let signature = signer.sign(input.as_bytes()).await.ok()?;
    Some(input.with_signature(&signature).as_str().to_owned())
}
