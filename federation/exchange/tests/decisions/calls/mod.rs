//! Tests chains of calls: a service exchanges the token that it has received for a token for the
//! next service, in its own region or across a border.

mod actors;
mod bad_input;
mod buckets;
mod chains;
mod conditions;
mod copies;
mod identity_assertions;
mod properties;
mod provider_subjects;
mod shapes;
mod sources;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
};

use exequatur_core::{
    oauth::GRANT_JWT_BEARER,
    refusal::Refusal,
    time::{Moment, UnixTime},
};
use exequatur_exchange::{
    authorization::Authorization,
    decision::GrantInput,
    grants::RegionalSubject,
    request::ExchangeRequest,
    stored_subject::StoredSubject,
    token::{OpaqueToken, OpaqueUse, RegionalToken, presented_subject_id, stored_subject_id},
};
use exequatur_ledger::{
    KeyPurpose, Mode, Outcome, StatusTarget, Target,
    freshness::{ViewCompleteness, ViewFacts},
};
use exequatur_policy::{client::ClientId, region_policy::TokenForm};
use exequatur_verify::jose::UnverifiedJws;
use serde_json::{Map, Value};

use super::{
    borders::{person, show},
    ledger::{self, revoke},
    world::{FEDERATION, ISSUER, TestRequest, World, jwks, seal_keys, signed_as_issued},
};

const ORDERS: &str = "https://api.eu.example/orders";
const BILLING: &str = "https://api.eu.example/billing";
const MAIL: &str = "https://api.eu.example/mail";
const NOTES: &str = "https://api.eu.example/notes";
const VAULT: &str = "https://api.eu.example/vault";
const BANK: &str = "https://api.eu.example/bank";
const ONE: &str = "https://api.eu.example/one";
const ARCHIVE: &str = "https://api.eu.example/archive";
const EXPORTS: &str = "https://api.eu.example/exports";
const PARCELS: &str = "https://api.us.example/parcels";

const EU_CENTRAL: &str = include_str!("eu-central.toml");

/// A region, and what it has stored about its tokens.
struct Region {
    world: World,
    /// The payloads of opaque tokens, and the subjects of tokens.
    stored: RefCell<BTreeMap<[u8; 32], Map<String, Value>>>,
    drawn: Cell<u8>,
}

impl Region {
    fn new(file: &str) -> Self {
        let mut world = World::from_files(file, FEDERATION);
        world.now = UnixTime::from_seconds(ledger::NOW);
        Self { world, stored: RefCell::default(), drawn: Cell::new(10) }
    }

    /// Returns the next value from which the random parts of a token follow.
    fn draw(&self) -> u8 {
        self.drawn.set(self.drawn.get().wrapping_add(1));
        self.drawn.get()
    }

    /// Returns the text of an issued token, and stores what the region keeps about it.
    fn deliver(&self, authorization: &Authorization) -> String {
        let token = &authorization.token;
        let is_opaque = token.form == TokenForm::Opaque;
        let opaque =
            is_opaque.then(|| OpaqueToken::new(OpaqueUse::Access, &[self.drawn.get(); 32]));
        let mut stored = self.stored.borrow_mut();
        if let Some(subject) = &authorization.stored {
            let id = stored_subject_id(&authorization.signing_input, opaque.as_ref());
            stored.insert(id, subject.to_stored());
        }
        let Some(opaque) = opaque else { return signed_as_issued(authorization) };
        stored.insert(opaque.stored_id(), token.to_payload());
        opaque.as_str().to_owned()
    }

    /// Returns a token of this region, as the node finds it.
    fn find(&self, text: &str) -> Option<RegionalToken> {
        let issuer = &self.world.policy.issuer;
        let token = if let Some(opaque) = OpaqueToken::parse(OpaqueUse::Access, text) {
            RegionalToken::from_stored(self.stored.borrow().get(&opaque.stored_id())?, issuer)
        } else {
            let jws = UnverifiedJws::parse(text).ok()?;
            RegionalToken::verify(&jws, &jwks(&[issuer.as_str()]), issuer)
        };
        Some(token?.open(&seal_keys(&self.world.policy)))
    }

    /// Returns the request of a service that exchanges a token, as the node reads it.
    fn ask(&self, client: &'static str, token: &str) -> TestRequest<'_> {
        let ask = self.world.ask_with(token).by_client(client).with_random_byte(self.draw());
        let mut ask = ask.to(&[], &[]);
        let registered = &self.world.policy.clients[&ClientId::new(client)];
        ask.received =
            RegionalSubject::classify(&self.world.policy, registered, token, &ask.subject);
        if let Some(RegionalSubject::Own(found)) = &mut ask.received {
            *found = self.find(token).map(Arc::new);
        }
        ask
    }

    fn decide(&self, ask: &TestRequest<'_>) -> Result<Authorization, Refusal> {
        ask.decide_by(self.grant_input(ask))
    }

    /// Returns the tokens of a request, with what the region has stored about them.
    fn grant_input(&self, ask: &TestRequest<'_>) -> GrantInput<'static> {
        let Some(RegionalSubject::Own(Some(token))) = &ask.received else { return ask.tokens() };
        let stored = self.stored.borrow();
        let subject = stored.get(&presented_subject_id(&ask.text));
        let subject = subject.and_then(StoredSubject::from_stored);
        GrantInput::Call {
            token: Arc::clone(token),
            subject: subject.map(Box::new),
            has_actor: ask.actor.is_some(),
        }
    }

    /// Exchanges a token for one for another service, and returns its text or the id of the
    /// refusal.
    fn call(&self, client: &'static str, token: &str, to: &str) -> Result<String, &'static str> {
        let decided = self.decide(&self.ask(client, token).to(&[to], &[]));
        decided.map(|issued| self.deliver(&issued)).map_err(|refusal| refusal.id.as_str())
    }

    /// Returns the id of the refusal of a changed request, or an empty text if there is none.
    fn refusal(
        &self,
        client: &'static str,
        token: &str,
        change: impl FnOnce(&mut TestRequest<'_>),
    ) -> &'static str {
        let mut ask = self.ask(client, token).to(&[BILLING], &[]);
        change(&mut ask);
        self.decide(&ask).map_or_else(|refusal| refusal.id.as_str(), |_| "")
    }

    fn payload(&self, text: &str) -> Map<String, Value> {
        self.find(text).unwrap().payload().clone()
    }
}

/// Two regions that decide, and the ledger that they share.
struct Regions {
    eu: Region,
    us: Region,
    ledger: ledger::World,
}

impl Regions {
    fn new() -> Self {
        Self::with(EU_CENTRAL)
    }

    /// Returns the regions with another file of `eu-central`.
    fn with(eu_central: &str) -> Self {
        let mut ledger = ledger::World::new(3, 1);
        ledger.activate(1, ISSUER, KeyPurpose::BorderGrant);
        let eu = Region::new(eu_central);
        let us = Region::new(include_str!("us-east.toml"));
        // The token ids of two regions differ.
        us.drawn.set(100);
        let mut regions = Self { eu, us, ledger };
        regions.poll();
        regions
    }

    /// Updates both regions' views of the ledger.
    fn poll(&mut self) {
        for (number, region) in (1..).zip([&mut self.eu, &mut self.us]) {
            show(&self.ledger, number, &mut region.world);
        }
    }

    /// Revokes a target of `eu-central` in both regions.
    fn revoke(&mut self, target: Target, mode: Mode) {
        let command = revoke(1, target, mode, ledger::NOW + 3_600);
        assert_eq!(self.ledger.propose(1, command), Outcome::Applied);
        self.poll();
    }

    /// Revokes a token of `eu-central`.
    fn revoke_token(&mut self, text: &str) {
        let status = self.eu.find(text).unwrap().status();
        let target = Target::Status(StatusTarget { list: status.list, index: status.index });
        self.revoke(target, Mode::Cutoff);
    }

    /// Returns the token that the gateway gets for the first service.
    fn first(&self) -> String {
        self.first_of(&person())
    }

    fn first_of(&self, claims: &Value) -> String {
        let ask = self.eu.world.ask(claims).with_random_byte(self.eu.draw());
        self.eu.deliver(&ask.decide().unwrap())
    }

    /// Returns the token for the last service of calls that begin at the first one. Each call has a
    /// client and a target.
    fn chain(&self, calls: &[(&'static str, &str)]) -> Result<String, &'static str> {
        calls.iter().try_fold(self.first(), |token, &(client, to)| self.eu.call(client, &token, to))
    }

    /// Returns a border grant for `us-east` for the token of the billing service.
    fn grant(&self, token: &str) -> String {
        self.eu.call("billing-api", token, &self.us.world.policy.issuer).unwrap()
    }

    /// Exchanges a border grant in `us-east`.
    fn redeem(
        &self,
        grant: &str,
        change: impl FnOnce(&mut TestRequest<'_>),
    ) -> Result<Authorization, Refusal> {
        let mut ask =
            self.us.world.ask_with(grant).by_client("billing-eu").with_random_byte(self.us.draw());
        ask.request = ExchangeRequest {
            grant_type: GRANT_JWT_BEARER.to_owned(),
            ..ExchangeRequest::default()
        };
        change(&mut ask);
        let assertion = UnverifiedJws::parse(grant);
        ask.decide_by(GrantInput::Grant { assertion, keys: None, ledger: &self.ledger.ledger })
    }

    /// Returns the token that `us-east` issues for a grant.
    fn remote_token(&self, grant: &str) -> String {
        self.us.deliver(&self.redeem(grant, |_| ()).unwrap())
    }
}

/// Returns the facts of a view that was last confirmed so many seconds ago.
fn view_aged(seconds: u64) -> ViewFacts {
    let moment = |seconds| Moment {
        boottime: std::time::Duration::from_secs(seconds),
        wall: std::time::Duration::from_secs(ledger::NOW + seconds),
    };
    ViewFacts { now: moment(seconds), as_of: ViewCompleteness::Probe(moment(0)) }
}
