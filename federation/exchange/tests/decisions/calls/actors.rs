//! Tests that the revocation of a person who acts for the user ends a chain of calls.

use exequatur_exchange::seal::DigestKey;
use exequatur_ledger::{Mode, Target, trailer::LoginTime};
use exequatur_policy::subject::Subject;
use serde_json::json;

use super::{
    super::{
        borders::person,
        ledger::{self, region},
        world::{GLOBAL, with},
    },
    BILLING, ORDERS, Region, Regions,
};

/// The time at which every agent has logged in. It is not the time of the user's login.
const LOGGED_IN: u64 = ledger::NOW - 20;

/// Returns the first token of a chain for the user, for which the agent of this name acts.
type FirstToken = fn(&Regions, &str) -> String;

/// Returns the revocation target of the agent for one reader.
type AgentTarget = fn(u16) -> Target;

/// The agent presents an actor token. Its session has the agent's name.
fn with_actor_token(regions: &Regions, agent: &str) -> String {
    let actor = with(&person(), &json!({"sub": agent, "sid": agent, "auth_time": LOGGED_IN}));
    let ask = regions.eu.world.ask(&person()).actor(&actor).with_random_byte(regions.eu.draw());
    regions.eu.deliver(&ask.decide().unwrap())
}

/// The provider names the agent in the user's token.
fn with_act(regions: &Regions, agent: &str) -> String {
    regions.first_of(&with(&person(), &json!({"act": {"sub": agent}})))
}

const AGENT: Subject<'static> = Subject { issuer: GLOBAL, tenant: None, value: "agent" };

fn agent(reader: u16) -> Target {
    DigestKey::new(&[4; 32]).subject(region(reader), &AGENT).target()
}

fn session_of_agent(reader: u16) -> Target {
    DigestKey::new(&[4; 32]).session(region(reader), &AGENT).target()
}

fn is_revoked(region: &Region, text: &str) -> bool {
    let token = region.find(text).unwrap();
    region.world.revocations.is_revoked(&token.revocable(), region.world.now)
}

/// Returns a first token, and those that follow from it for the billing service and in `us-east`.
fn chain_from(regions: &Regions, first: String) -> [String; 3] {
    let billing = regions.eu.call("orders-api", &first, BILLING).unwrap();
    let stock = regions.remote_token(&regions.grant(&billing));
    [first, billing, stock]
}

#[test]
fn the_revocation_of_an_actor_ends_its_chains_in_every_region() {
    let cases: [(FirstToken, AgentTarget, &str); 3] = [
        (with_actor_token, agent, "the party of an actor token"),
        (with_actor_token, session_of_agent, "the session of an actor token"),
        (with_act, agent, "a party in `act`"),
    ];
    for (first_token, target, case) in cases {
        let mut regions = Regions::new();
        let [of_agent, of_colleague] =
            ["agent", "colleague"].map(|name| chain_from(&regions, first_token(&regions, name)));
        for reader in [1, 2] {
            regions.revoke(target(reader), Mode::Cutoff);
        }
        for ([first, billing, stock], ends) in [(of_agent, true), (of_colleague, false)] {
            let found = [
                is_revoked(&regions.eu, &first),
                is_revoked(&regions.eu, &billing),
                is_revoked(&regions.us, &stock),
            ];
            assert_eq!(found, [ends; 3], "{case}");
            let refusal = regions.eu.call("billing-api", &billing, ORDERS).err();
            assert_eq!(refusal, ends.then_some("login_revoked"), "{case}");
        }
    }
}

#[test]
fn the_time_of_an_actors_login_stays_in_the_home_region() {
    let regions = Regions::new();
    let [first, billing, stock] = chain_from(&regions, with_actor_token(&regions, "agent"));
    let logins = |region: &Region, text: &str| -> Vec<LoginTime> {
        let token = region.find(text).unwrap();
        token.sealed().unwrap().actors.iter().map(|actor| actor.login).collect()
    };
    let login = LoginTime { seconds: u32::try_from(LOGGED_IN).unwrap(), dates_session: true };
    assert_eq!(logins(&regions.eu, &first), [login]);
    assert_eq!(logins(&regions.eu, &billing), [login]);
    assert_eq!(logins(&regions.us, &stock), [LoginTime::default()]);
}
