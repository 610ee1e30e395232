//! This program runs beside that of the previous release, which has founded the federation: on one
//! database, and in another region. Until the feature level is raised, each must read all that the
//! other writes. `update_from_previous_release` has the update itself, and the way back.

use std::fs;

use exequatur_core::oauth::TokenType;
use exequatur_platform::failpoints::HEARTBEAT_SOON;
use exequatur_testkit::wait::retry;
use serde_json::{Value, json};

use super::{
    super::{
        lab::{
            Lab, Plan,
            backup::{Backup, KEY_FILES},
            files::REGIONS,
            http::{Answer, exchange_of},
            wait_for, wait_until,
        },
        logout::{logout, post_logout},
        revocation::{OF_PERSON, TrackedToken, World},
    },
    borders::{allow_billing_call, open_the_border},
    logins::keep,
    lost_region::{change_lifetime, subject_of, wait_for_border, wait_until_replaced},
};
use crate::harness::postgres::database;

const BLOCK: [&str; 4] = ["--mode", "block", "--for", "1h"];

impl World {
    fn final_answer(&self, node: usize, form: &[(&str, &str)]) -> Answer {
        self.ask_until(node, "/token", form, |answer| answer.status != 503)
    }

    fn block(&self, node: usize, person: &str) {
        wait_until("a block", || {
            self.operate(node, person, &[&OF_PERSON[..], &BLOCK].concat()).code == Some(0)
        });
    }

    /// Waits until a person gets no token at a node.
    fn wait_until_refused(&self, node: usize, person: &str) {
        wait_until("a refusal", || {
            // 0.2.0 has no refusal of its own for a block.
            let answer = self.try_exchange(node, person, 0);
            ["subject_blocked", "login_revoked"].contains(&answer.error_id())
        });
    }

    /// Returns a customer's token for which an agent acts.
    fn token_by(&self, node: usize, agent: &str) -> TrackedToken {
        let [customer, agent] =
            ["customer", agent].map(|name| self.sign(&self.claims(name, REGIONS[0].name, 60)));
        let actor = [("actor_token", &*agent), ("actor_token_type", TokenType::AccessToken.urn())];
        let answer = self.final_answer(node, &[&exchange_of(&customer)[..], &actor].concat());
        Self::issued(answer.member("access_token"))
    }

    fn call(&self, node: usize, token: &TrackedToken) -> Answer {
        let target = [("resource", "https://billing.example")];
        self.final_answer(node, &[&exchange_of(&token.token)[..], &target].concat())
    }

    fn next_refresh_token(&self, node: usize, token: &str) -> String {
        let answer =
            self.final_answer(node, &[("grant_type", "refresh_token"), ("refresh_token", token)]);
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.member("refresh_token").to_owned()
    }

    fn wait_until_ended(&self, node: usize, token: &TrackedToken) {
        wait_until("an inactive token", || !self.is_active(node, token));
        wait_until("a mark in the status list", || self.is_listed(node, token.status));
    }
}

/// Checks that a node has found nothing that it cannot read, and that its program verifies the logs.
pub(super) fn assert_reads_everything(lab: &Lab, node: usize) {
    let site = &lab.sites[node];
    for words in
        [&["audit", "verify", "--anchored"][..], &["audit", "show"], &["config", "history"]]
    {
        site.exequatur(words).done();
    }
    // A node writes its log in the background, so the log is read last.
    let log = fs::read_to_string(site.path("run.log")).unwrap();
    for complaint in
        ["not authentic", "cannot be read", "cannot decode", "unknown field", "unknown variant"]
    {
        assert!(!log.contains(complaint), "node {node}: {log}");
    }
}

/// Returns the tables of a stream on each machine, and of an archive in a folder that all machines share.
fn audit_copies(lab: &Lab) -> String {
    let archive = lab.sites[0].path("archive");
    format!(
        "[[audit.stream]]\nname = \"soc\"\nto = \"file:events.jsonl\"\nformat = \"json\"\n\n\
         [[audit.archive]]\nname = \"shared\"\nto = \"file:{}\"\nevery = \"1s\"\n\
         jurisdiction = \"EU\"\ncontent = \"records\"\n",
        archive.display()
    )
}

fn wait_for_stream(lab: &Lab, node: usize, text: &str) {
    let path = lab.sites[node].path("events.jsonl");
    wait_until(text, || fs::read_to_string(&path).is_ok_and(|events| events.contains(text)));
}

/// Checks that a machine issues a token, and that its stream and the archive get the record. `verifier`
/// has this program, and must find no fault in the whole archive.
fn assert_issues_and_copies(world: &World, node: usize, verifier: usize) {
    world.exchange(node, "audited");
    let lab = &world.lab;
    let log = lab.sites[node].id().unwrap();
    let shown =
        wait_for("the log", || lab.sites[node].node.json(&["audit", "show", "--last", "1"]).ok());
    let last = shown["records"][0]["seq"].as_u64().unwrap();
    wait_for_stream(lab, node, &format!("\"{log}:{last}:"));

    let site = &lab.sites[verifier];
    let archive = lab.sites[0].path("archive").display().to_string();
    let keys = site.path("verifier-keys.json").display().to_string();
    let list = wait_for("the keys", || site.node.json(&["audit", "export", "keys"]).ok());
    fs::write(&keys, list.to_string()).unwrap();
    retry("an archive with the record", || {
        let said =
            site.exequatur(&["audit", "verify", &archive, "--keys", &keys, "--output", "json"]);
        let verdict: Value = serde_json::from_str(&said.out).unwrap_or_default();
        let has_record = verdict["logs"].as_array().into_iter().flatten().any(|found| {
            let proven = &found["proven"][0];
            found["log"] == log && proven["start"] == 0 && proven["end"].as_u64() > Some(last)
        });
        if said.code == Some(0) && has_record { Ok(()) } else { Err(said) }
    });
}

#[test]
fn machines_of_both_releases_share_a_database() {
    const OLD: usize = 0;
    const NEW: usize = 1;
    let url = database("previous_release");
    let mut world = World::single_region_with(Plan::PREVIOUS, &url);
    fs::create_dir(world.lab.sites[0].path("archive")).unwrap();
    let copies = audit_copies(&world.lab);
    world.lab.grow(&url, 3, |lab, machine| {
        keep(lab, machine);
        allow_billing_call(lab, machine, "");
        lab.edit(machine, |text| format!("{text}\n[status_list]\npublish_every = \"1s\"\n"));
        lab.edit(machine, |text| format!("{text}\n{copies}"));
    });
    let (from_before, mut login) = world.exchange_and_keep(NEW, "ada");
    let by_agent = world.token_by(NEW, "early agent");
    world.exchange(OLD, "blocked before");
    world.block(OLD, "blocked before");
    change_lifetime(&world, OLD, NEW, 601);

    world.lab.run_with(NEW, &[("FAILPOINTS", &format!("{HEARTBEAT_SOON}=return"))]);
    world.lab.update(NEW);
    assert!(world.is_active(NEW, &from_before));
    world.wait_until_refused(NEW, "blocked before");
    let refusal = world.lab.sites[NEW].exequatur(&["node", "raise-level", "2"]);
    assert!(refusal.err.contains("not every node supports feature level 2"), "{refusal:?}");
    let site = &world.lab.sites[NEW];
    let file = site.node.read("region.toml").unwrap();
    let events = "security_events = { audience = [\"stream\"], rate = { burst = 9 } }\n\n[[claim]]";
    site.node.write("region.toml", &file.replacen("\n[[claim]]", events, 1)).unwrap();
    let refusal = site.exequatur(&["apply", "--yes", "--overwrite"]);
    assert!(refusal.err.contains("`security_events.rate` needs feature level 2"), "{refusal:?}");
    site.node.write("region.toml", &file).unwrap();
    for (round, (here, there)) in (0..).zip([(NEW, OLD), (OLD, NEW)]) {
        let person = format!("person {round}");
        let [revoked, token] = [(); 2].map(|()| world.exchange(here, &person));
        assert!(world.is_active(there, &token));
        assert_eq!(world.call(there, &token).status, 200);
        login = world.next_refresh_token(here, &login);
        world.revoke_until_acknowledged(there, &revoked.token);
        world.wait_until_ended(here, &revoked);
        world.block(here, &person);
        world.wait_until_refused(there, &person);
        world.wait_until_ended(there, &token);
        change_lifetime(&world, here, there, 602 + round);
    }
    // The older machine knows nothing of actors, and marks such a token all the same.
    let by_new_agent = world.token_by(NEW, "late agent");
    assert_eq!(world.call(OLD, &by_new_agent).status, 200);
    world.block(OLD, "late agent");
    world.wait_until_ended(OLD, &by_new_agent);
    // A token from before the update has no sealed actors, but begins no new chain.
    world.exchange(NEW, "early agent");
    world.block(NEW, "early agent");
    assert_eq!(world.call(NEW, &by_agent).error_id(), "subject_blocked");
    // The older machine knows nothing of heartbeats either.
    wait_for_stream(&world.lab, NEW, r#""event":"heartbeat""#);
    for machine in [OLD, NEW] {
        assert_issues_and_copies(&world, machine, NEW);
        assert_reads_everything(&world.lab, machine);
    }
}

/// Lets a person cross from the first region to the second, of which one has the previous release.
fn assert_person_is_reported_and_erased(world: &World, home_is_updated: bool) {
    world.cross("mary");
    let home = &world.lab.sites[0];
    fs::write(home.path("person"), "mary").unwrap();
    let ask = |verb: &str| {
        let said = home.exequatur(&[
            "subject",
            verb,
            "--upstream",
            "global",
            "--from",
            "person",
            "--output",
            "json",
        ]);
        let result: Value = serde_json::from_str(&said.out).unwrap();
        (result["regions"][REGIONS[1].name].clone(), said)
    };
    let (abroad, said) = ask("report");
    assert_eq!(abroad["records"].as_array().map(Vec::len), Some(1), "{said:?}");
    let token_id = abroad["records"][0]["token_id"].as_str().unwrap().to_owned();

    let (abroad, said) = ask("erase");
    assert!(!said.out.contains(&token_id), "{said:?}");
    if home_is_updated {
        assert_eq!(abroad["records"], 1, "{said:?}");
        assert!(said.refused(4).contains("`exequatur node raise-level 2`"));
    } else {
        assert_eq!(abroad["records"].as_array().map(Vec::len), Some(1), "{said:?}");
        said.done();
    }
}

/// Runs a border between two regions of which `updated` has this program.
fn assert_border_works(updated: usize) {
    const HOME: usize = 0;
    const ABROAD: usize = 1;
    let mut world = World::form_with(Plan { regions: 2, ..Plan::PREVIOUS }, open_the_border);
    let (_, from_before) = world.cross("ada");
    world.lab.update(updated);
    assert!(world.is_active(ABROAD, &World::issued(&from_before)));

    let (_, token) = world.cross("grace");
    world.block(HOME, "grace");
    world.wait_until_ended(ABROAD, &World::issued(&token));
    wait_until("a logout", || post_logout(&world, &logout(&world, HOME, &json!({}))).status == 200);
    world.wait_until_ended(ABROAD, &World::issued(&from_before));

    // A wider border waits for the approval of the other release, and then holds.
    world.lab.edit(HOME, |text| text.replace("ttl = \"300s\"", "ttl = \"600s\""));
    world.lab.apply(HOME);
    wait_until("the approved lifetime", || {
        world.lab.sites[ABROAD].exequatur(&["approve", REGIONS[HOME].name, "--yes"]);
        let grant = world.ask_for_grant("joan");
        let until = |grant| exequatur_testkit::jwt::payload_of(grant);
        let claims = (grant.status == 200).then(|| until(grant.member("access_token")));
        claims.is_some_and(|claims| {
            claims["exq_until"].as_u64() > claims["iat"].as_u64().map(|iat| iat + 300)
        })
    });
    world.cross("joan");
    for region in [HOME, ABROAD] {
        assert_reads_everything(&world.lab, region);
    }

    assert_person_is_reported_and_erased(&world, updated == HOME);

    // A node of 0.2.0 could not read a document with a tiebreaker.
    let invite = ["region", "invite", "third", "--jurisdiction", "CH", "--tiebreaker"];
    let said = world.lab.sites[updated].exequatur(&invite).refused(3);
    assert!(said.contains("`exequatur node raise-level 2`"), "{said}");
}

#[test]
fn an_updated_region_sends_users_to_one_of_the_previous_release() {
    assert_border_works(0);
}

#[test]
fn an_updated_region_receives_users_from_one_of_the_previous_release() {
    assert_border_works(1);
}

#[test]
fn a_backup_of_the_previous_release_recovers_a_region() {
    let mut world = World::single_region_with(Plan::PREVIOUS, "sqlite:region.db");
    world.lab.start(0);
    let before = world.exchange(0, "ada");
    let backup = Backup::with_command(&world.lab.sites[0], &["keys", "back-up"]);
    world.lab.kill(0);
    let site = &mut world.lab.sites[0];
    site.destroy(&[]);
    site.node.program = env!("CARGO_BIN_EXE_exequatur").into();
    let result = site.recover(&backup.arguments());
    assert!(result["plan"]["steps"].to_string().contains("has only secrets"), "{result}");
    world.lab.launch(0);
    assert_eq!(subject_of(&world.exchange(0, "ada")), subject_of(&before));
}

#[test]
fn a_region_is_recovered_while_the_other_runs_the_previous_release() {
    const OLD: usize = 0;
    const LOST: usize = 1;
    let mut world = World::form_with(Plan { regions: 2, ..Plan::PREVIOUS }, open_the_border);
    world.lab.update(LOST);
    let before = world.exchange(LOST, "ada");
    let backup = Backup::new(&world.lab.sites[LOST]);
    world.exchange(LOST, "grace");
    world.block(LOST, "grace");
    world.lab.kill(LOST);

    let site = &mut world.lab.sites[LOST];
    let old = site.id().unwrap().to_owned();
    site.destroy(&KEY_FILES);
    let result = site.recover(&backup.arguments());
    assert!(result["plan"]["costs"].to_string().contains("gives no report"), "{result}");
    world.lab.launch(LOST);
    assert_eq!(subject_of(&world.exchange(LOST, "ada")), subject_of(&before));
    assert!(!world.is_active(LOST, &before));
    world.wait_until_refused(LOST, "grace");
    wait_until_replaced(&mut world.lab, OLD, &old, result["node"].as_str().unwrap());
    wait_for_border(&world, OLD, LOST);
    assert_reads_everything(&world.lab, OLD);
}
