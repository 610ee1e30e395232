//! What was issued and stored before the update, and the checks that it is still in force.

use std::fs;

use exequatur_lab::{
    cluster::{
        http::{Answer, exchange_of, refresh_of},
        wait_until,
    },
    harness::site::Site,
};
use exequatur_testkit::{jwt::payload_of, wait::retry};
use serde_json::Value;

use super::{
    AP, EU, EU_MACHINES, US,
    federation::{Federation, final_answer},
    load::{Endpoint, ask_for_grant, redeem},
};
use crate::cluster::revocation::OF_PERSON;

const HOLD: &str = "case-4711";
/// A person who only has records from before the update, under [`HOLD`].
const HELD: &str = "held";

pub(super) struct Baseline {
    regions: [OfRegion; 3],
    /// A token of the third region for a user of the first.
    abroad: String,
}

struct OfRegion {
    /// A token of `ada`.
    token: String,
    /// The refresh token that came with it. It is first used after the update.
    login: String,
    revoked: String,
    /// A token of `blocked`, from before the block.
    of_blocked: String,
    holds: Value,
}

impl Federation {
    pub(super) fn exchange(&self, region: usize, person: &str) -> Answer {
        self.exchange_at(&self.endpoints.regions[region], region, person)
    }

    fn exchange_at(&self, issuer: &Endpoint, home: usize, person: &str) -> Answer {
        let subject = self.subject(home, person);
        final_answer(|| issuer.post("/token", &exchange_of(&subject)))
    }

    /// Returns a token of the third region for a user of the first.
    pub(super) fn cross(&self, person: &str) -> String {
        let [home, _, abroad] = &self.endpoints.regions;
        let subject = self.subject(EU, person);
        let grant = final_answer(|| ask_for_grant(home, &subject));
        assert_eq!(grant.status, 200, "{grant:?}");
        token_of(&final_answer(|| redeem(abroad, &grant)))
    }

    pub(super) fn is_active(&self, region: usize, token: &str) -> bool {
        let issuer = &self.endpoints.regions[region];
        let answer = final_answer(|| issuer.post("/introspect", &[("token", token)]));
        answer.json["active"].as_bool().unwrap_or_else(|| panic!("{answer:?}"))
    }

    pub(super) fn block(&self, region: usize, person: &str) {
        let words = [&OF_PERSON[..], &["--mode", "block", "--for", "2h"]].concat();
        wait_until("a block", || self.world.operate(region, person, &words).code == Some(0));
    }
}

#[track_caller]
pub(super) fn token_of(answer: &Answer) -> String {
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.member("access_token").to_owned()
}

fn pseudonym_of(token: &str) -> String {
    payload_of(token)["sub"].as_str().unwrap().to_owned()
}

#[track_caller]
fn assert_blocked(answer: &Answer) {
    assert_eq!(answer.error_id(), "subject_blocked", "{answer:?}");
}

/// Repeats a command until it succeeds, and returns its result.
#[track_caller]
fn result_of(site: &Site, command: &[&str]) -> Value {
    retry(&command.join(" "), || site.node.json(command))
}

fn holds(site: &Site) -> Value {
    result_of(site, &["audit", "hold", "list"])
}

impl Baseline {
    pub(super) fn create(federation: &Federation) -> Self {
        let sites = &federation.world.lab.sites;
        let regions = [EU, US, AP].map(|region| {
            let [first, revoked, of_blocked, _] =
                ["ada", "ada", "blocked", HELD].map(|person| federation.exchange(region, person));
            let revoked = token_of(&revoked);
            let issuer = &federation.endpoints.regions[region];
            assert_eq!(final_answer(|| issuer.post("/revoke", &[("token", &revoked)])).status, 200);
            federation.block(region, "blocked");
            sites[region].exequatur(&["audit", "hold", "add", HOLD, "--from", "2020-01-01"]).done();
            let holds = holds(&sites[region]);
            assert!(holds.to_string().contains(HOLD), "{holds}");
            OfRegion {
                token: token_of(&first),
                login: first.member("refresh_token").to_owned(),
                revoked,
                of_blocked: token_of(&of_blocked),
                holds,
            }
        });
        let abroad = federation.cross("ada");

        // An auditor gets a bundle, and the keys from another region.
        retry("a bundle that verifies", || {
            let _ = fs::remove_file(sites[EU].path("old.tar")); // The first attempt finds none.
            let keys = result_of(&sites[US], &["audit", "export", "keys"]);
            fs::write(sites[EU].path("old-keys.json"), keys.to_string()).unwrap();
            sites[EU].node.run(&["audit", "export", "--out", "old.tar"])?;
            sites[EU].node.run(&["audit", "verify", "old.tar", "--keys", "old-keys.json"])
        });
        retry("an archive that verifies", || verify_archive(federation));
        Self { regions, abroad }
    }

    /// Checks tokens, revocations, blocks, pseudonyms and holds, with whatever releases run.
    pub(super) fn assert_in_force(&self, federation: &Federation) {
        for (region, old) in self.regions.iter().enumerate() {
            assert!(federation.is_active(region, &old.token));
            assert!(!federation.is_active(region, &old.revoked));
            assert!(!federation.is_active(region, &old.of_blocked));
            assert_blocked(&federation.exchange(region, "blocked"));
            let new = token_of(&federation.exchange(region, "ada"));
            assert_eq!(pseudonym_of(&new), pseudonym_of(&old.token));
            assert_eq!(holds(&federation.world.lab.sites[region]), old.holds);
        }
        assert!(federation.is_active(AP, &self.abroad));
        assert_eq!(pseudonym_of(&federation.cross("ada")), pseudonym_of(&self.abroad));
    }

    /// Checks that the stand-in knows the pseudonyms and the blocks of the evacuated region.
    pub(super) fn assert_in_force_at_stand_in(&self, federation: &Federation) {
        let exchange = |person| federation.exchange_at(&federation.endpoints.stand_in, US, person);
        let token = token_of(&exchange("ada"));
        assert_eq!(pseudonym_of(&token), pseudonym_of(&self.regions[US].token));
        assert_blocked(&exchange("blocked"));
    }

    /// Uses up what was kept for the end: continues the logins, and ends the old tokens with a block.
    pub(super) fn assert_usable(self, federation: &Federation) {
        for (region, old) in self.regions.iter().enumerate() {
            let issuer = &federation.endpoints.regions[region];
            let new = token_of(&final_answer(|| issuer.post("/token", &refresh_of(&old.login))));
            assert_eq!(pseudonym_of(&new), pseudonym_of(&old.token));
            federation.block(region, "ada");
            for token in [&old.token, &new] {
                wait_until("the end of a token", || !federation.is_active(region, token));
            }
        }
        wait_until("the end of a token abroad", || !federation.is_active(AP, &self.abroad));
    }
}

/// Checks that the new release verifies the old bundle and continues the archive, and that the old hold
/// keeps records from an erasure.
pub(super) fn assert_records_are_kept(federation: &Federation) {
    let sites = &federation.world.lab.sites;
    let home = &sites[EU];
    home.exequatur(&["audit", "verify", "old.tar", "--keys", "old-keys.json"]).done();

    for machine in EU_MACHINES {
        let shown = result_of(&sites[machine], &["audit", "show", "--last", "1"]);
        let last = shown["records"][0]["seq"].as_u64().unwrap();
        let log = sites[machine].id().unwrap();
        retry("an archive with a whole log", || {
            let verdict = verify_archive(federation)?;
            let is_whole = verdict["logs"].as_array().unwrap().iter().any(|found| {
                let proven = &found["proven"][0];
                found["log"] == log && proven["start"] == 0 && proven["end"].as_u64() > Some(last)
            });
            if is_whole { Ok(()) } else { Err(verdict.to_string()) }
        });
    }

    fs::write(home.path("person"), HELD).unwrap();
    let ask = |verb| {
        let words = ["subject", verb, "--provider", "global", "--from", "person"];
        home.exequatur(&[&words[..], &["--output", "json"]].concat())
    };
    let erased = ask("erase");
    wait_until("an erasure that the hold keeps back", || {
        home.exequatur(&["status"]).out.contains("eu-central holds back 1 erasure")
    });
    let report: Value = serde_json::from_str(&ask("report").out).unwrap();
    let records = report["regions"]["eu-central"]["records"].as_array();
    assert_eq!(records.map(Vec::len), Some(1), "{report}\n{erased:?}");
}

/// Verifies the archive with the first machine's program and another region's keys.
fn verify_archive(federation: &Federation) -> Result<Value, String> {
    let sites = &federation.world.lab.sites;
    let keys = result_of(&sites[US], &["audit", "export", "keys"]);
    fs::write(sites[EU].path("keys.json"), keys.to_string()).unwrap();
    let verdict =
        sites[EU].node.json(&["audit", "verify", "archives/shared", "--keys", "keys.json"]);
    verdict.map_err(|error| error.to_string())
}
