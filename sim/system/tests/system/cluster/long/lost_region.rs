//! A region loses its only machine with its SQLite database, and returns from a backup.
//!
//! The drill `region-recovery` destroys three machines on PostgreSQL, whose keys are in an HSM.

use std::{collections::BTreeSet, ffi::OsString, fs};

use exequatur_core::oauth::TokenType;
use exequatur_lab::{
    cluster::{
        Plan, TestLab,
        backup::{Backup, KEY_FILES},
        http::exchange_of,
        wait_for, wait_until,
    },
    harness::{files::REGIONS, process::Process, site::Site},
};
use exequatur_testkit::{jwt::payload_of, wait::retry};
use serde_json::{Value, json};

use super::{
    super::{
        revocation::{OF_PERSON, TrackedToken, World},
        stand_in,
    },
    borders::{add_border, add_inbound_border, open_the_border},
    recover::keys_of_logs,
};

const EU: usize = 0;
const US: usize = 1;
const AP: usize = 2;
const HOME: &str = REGIONS[EU].name;
const ERASED: &str = "erased-person";

/// Changes the lifetime of tokens at one machine, and waits until another one issues such tokens.
pub(super) fn change_lifetime(world: &World, at: usize, seen_at: usize, seconds: u64) {
    let lab = &world.lab;
    lab.sites[at].exequatur(&["config", "export", "revision"]).done();
    lab.edit(at, |text| {
        let lines = text.lines().filter(|line| !line.starts_with("ttl = "));
        let text = lines.collect::<Vec<_>>().join("\n") + "\n";
        text.replacen("[[resource]]\n", &format!("[[resource]]\nttl = \"{seconds}s\"\n"), 1)
    });
    lab.apply(at);
    wait_until("tokens of the new revision", || {
        world.try_exchange(seen_at, "anyone", 0).json["expires_in"] == seconds
    });
}

pub(super) fn subject_of(issued: &TrackedToken) -> Value {
    payload_of(&issued.token)["sub"].clone()
}

/// Repeats a command until it exits with one of these codes. An operator is slower than the nodes.
fn run_until(site: &Site, command: &[&str], codes: &[i32]) {
    retry(&command.join(" "), || {
        let said = site.exequatur(command);
        if said.code.is_some_and(|code| codes.contains(&code)) { Ok(()) } else { Err(said) }
    });
}

/// Blocks a person who has a token, and waits until the ledger has that.
pub(super) fn block(world: &World, node: usize, person: &str) {
    world.exchange(node, person);
    let words = [&OF_PERSON[..], &["--mode", "block", "--for", "1h"]].concat();
    wait_until("a block", || world.operate(node, person, &words).code == Some(0));
}

/// Waits until a node knows a member of the ledger in place of another one.
pub(super) fn wait_until_replaced(lab: &mut TestLab, node: usize, old: &str, new: &str) {
    lab.status_when(node, "the new node in place of the lost one", |status| {
        let has = |id: &str| status.voters.iter().chain(&status.learners).any(|known| known == id);
        has(new) && !has(old)
    });
}

/// Opens the border between the first two regions in both directions. The second region stands in for the
/// first, and the first for the third.
fn connect(lab: &TestLab) {
    open_the_border(lab);
    add_border(lab, US, "support-back", EU);
    add_inbound_border(lab, EU, US);
    stand_in::prepare(lab);
    lab.name_stand_in(AP, EU);
}

/// Waits until a person of one region gets a token in another.
pub(super) fn wait_for_border(world: &World, from: usize, to: usize) {
    let subject = world.sign(&world.claims("ada", REGIONS[from].name, 60));
    retry("an open border", || {
        let mut answer = world.grant(from, to, &subject, TokenType::AccessToken);
        if answer.status == 200 {
            answer = world.redeem(to, answer.member("access_token"));
        }
        if answer.status == 200 { Ok(()) } else { Err(Box::new(answer)) }
    });
}

/// Waits until the status of a node names no reason why one region could not stand in for another.
fn wait_until_ready_to_stand_in(lab: &TestLab, stand_in: usize, home: usize) {
    retry("a stand-in that is ready", || {
        let status = lab.sites[stand_in].node.status().unwrap_or_default();
        let faults = &status["regions"][home]["stand_in_faults"][REGIONS[stand_in].name];
        if *faults == json!([]) { Ok(()) } else { Err(faults.to_string()) }
    });
}

/// Returns the `sub` of a person's token from the stand-in of an evacuated region.
fn subject_at_stand_in(world: &World, stand_in: usize, home: usize) -> Value {
    let home = REGIONS[home].name;
    let subject = world.sign(&world.claims("ada", home, 60));
    let path = format!("/for/{home}/token");
    let answer =
        world.ask_until(stand_in, &path, &exchange_of(&subject), |answer| answer.status == 200);
    payload_of(answer.member("access_token"))["sub"].clone()
}

/// Verifies a bundle with the keys that a node exports now, and demands the exit code 0.
pub(super) fn verify_bundle(site: &Site, bundle: &str) -> Result<Value, String> {
    let keys = site.node.json(&["audit", "export", "keys"]).map_err(|error| error.to_string())?;
    site.node.write("verifier-keys.json", &keys.to_string()).unwrap();
    let keys = site.path("verifier-keys.json").display().to_string();
    let said = site.exequatur(&["audit", "verify", bundle, "--keys", &keys, "--output", "json"]);
    if said.code != Some(0) {
        return Err(format!("{said:?}"));
    }
    Ok(serde_json::from_str(&said.done()).unwrap())
}

/// Recovers the first region without its keys, starts it, and approves it once in each other region.
fn recover_by_invite(lab: &mut TestLab, backup: &Backup) -> Value {
    let uninvited = [&["recover", "--yes"][..], &backup.arguments()].concat();
    let said = lab.sites[EU].exequatur(&uninvited).refused(3);
    assert!(said.contains("`exequatur region invite eu-central`"), "{said}");
    run_until(&lab.sites[US], &["region", "invite", HOME], &[0]);
    let invite = lab.sites[US].path("eu-central.invite").display().to_string();
    let arguments = [&backup.arguments()[..], &["--invite", invite.as_str()]].concat();
    let result = lab.sites[EU].recover(&arguments);
    lab.launch(EU);
    let fingerprint = result["request"]["fingerprint"].as_str().unwrap();
    for node in [US, AP] {
        let approve = ["approve", HOME, "--fingerprint", fingerprint, "--yes"];
        run_until(&lab.sites[node], &approve, &[0, 4]);
    }
    result
}

fn personal_parts(site: &Site) -> String {
    site.exequatur(&["audit", "show", "--last", "10000", "--personal", "--output", "json"]).out
}

/// Loses the first region two revisions and an erasure after its backup, and checks that `recover` brings all back.
fn assert_returns(kept_files: &[&str], recover: impl FnOnce(&mut TestLab, &Backup) -> Value) {
    let mut world = World::form_with(Plan::PRODUCT, connect);
    let [of_eu, of_ap] = [EU, AP].map(|node| world.exchange(node, "ada"));
    wait_until_ready_to_stand_in(&world.lab, EU, AP);
    let evidence_keys = wait_for("the keys of all three regions", || {
        let keys = keys_of_logs(&world.lab, EU);
        let regions: BTreeSet<_> = keys.iter().map(|(region, _)| region.clone()).collect();
        (regions.len() == 3).then_some(keys)
    });
    let bundle = world.lab.sites[AP].path("before.tar").display().to_string();
    retry("a bundle that verifies", || {
        let _ = fs::remove_file(&bundle); // Only an earlier attempt has left one.
        let said = world.lab.sites[EU].exequatur(&["audit", "export", "--out", &bundle]);
        if said.code != Some(0) {
            return Err(format!("{said:?}"));
        }
        verify_bundle(&world.lab.sites[US], &bundle).map(drop)
    });
    let old_node = world.lab.sites[EU].id().unwrap().to_owned();
    let old_file = world.lab.sites[EU].node.read("region.toml").unwrap();
    world.exchange(EU, ERASED);
    assert!(personal_parts(&world.lab.sites[EU]).contains(ERASED));
    let backup = Backup::new(&world.lab.sites[EU]);
    let verify = [&["backup", "verify"][..], &backup.arguments()].concat();
    let saved = world.lab.sites[EU].node.json(&verify).unwrap()["revision"].as_u64().unwrap();

    change_lifetime(&world, EU, EU, 601);
    change_lifetime(&world, EU, EU, 602);
    block(&world, EU, "grace");
    fs::write(world.lab.sites[EU].path("person"), ERASED).unwrap();
    let erase = ["subject", "erase", "--provider", "global", "--from", "person"];
    run_until(&world.lab.sites[EU], &erase, &[0]);
    // The command succeeds once the stand-in has confirmed its copy.
    run_until(&world.lab.sites[EU], &["apply", "--yes"], &[0]);
    world.lab.kill(EU);
    world.lab.sites[EU].destroy(kept_files);
    world.lab.sites[EU].node.write("region.toml", &old_file).unwrap();
    run_until(&world.lab.sites[US], &["region", "evacuate", HOME], &[0]);
    assert_eq!(subject_at_stand_in(&world, US, EU), subject_of(&of_eu));

    let result = recover(&mut world.lab, &backup);
    assert_eq!(result["revision"]["number"], saved + 2, "{result}");
    assert_eq!(result["revision"]["origin"], json!({ "stand_in": "us-east" }), "{result}");
    assert_eq!(subject_at_stand_in(&world, US, EU), subject_of(&of_eu));
    run_until(&world.lab.sites[US], &["region", "return", HOME], &[0]);

    assert_eq!(subject_of(&world.exchange(EU, "ada")), subject_of(&of_eu));
    assert_eq!(world.try_exchange(EU, "ada", 0).json["expires_in"], 602);
    // The answer is 503 while the node sends the block again that it has copied from the ledger.
    let blocked = wait_for("a decision about the blocked user", || {
        Some(world.try_exchange(EU, "grace", 0))
            .filter(|answer| answer.error_id() != "revocation_undecided")
    });
    assert_eq!(blocked.error_id(), "subject_blocked");
    assert!(!world.is_active(EU, &of_eu));
    wait_until("the repeated erasure", || {
        let parts = personal_parts(&world.lab.sites[EU]);
        parts.contains("\"ada\"") && !parts.contains(ERASED)
    });
    wait_until_replaced(&mut world.lab, US, &old_node, result["node"].as_str().unwrap());
    for node in [EU, US] {
        let keys = keys_of_logs(&world.lab, node);
        assert!(keys.is_superset(&evidence_keys), "{keys:?} lacks some of {evidence_keys:?}");
        retry("the old bundle with keys that name the new log", || {
            let verdict = verify_bundle(&world.lab.sites[node], &bundle)?;
            if verdict["later_logs"].is_array() { Ok(()) } else { Err(verdict.to_string()) }
        });
    }

    // No operator approves a border or a stand-in again.
    wait_for_border(&world, EU, US);
    wait_for_border(&world, US, EU);
    wait_until_ready_to_stand_in(&world.lab, US, EU);
    wait_until_ready_to_stand_in(&world.lab, EU, AP);
    run_until(&world.lab.sites[AP], &["region", "evacuate", REGIONS[AP].name], &[0]);
    assert_eq!(subject_at_stand_in(&world, EU, AP), subject_of(&of_ap));
}

#[test]
fn a_region_returns_with_its_key_file() {
    assert_returns(&KEY_FILES, |lab, backup| {
        let result = lab.sites[EU].recover(&backup.arguments());
        assert_eq!(result["plan"]["lost"], json!(["machines", "database"]), "{result}");
        lab.launch(EU);
        result
    });
}

#[test]
fn a_region_returns_without_its_key_file() {
    assert_returns(&[], recover_by_invite);
}

fn file_names(site: &Site) -> BTreeSet<OsString> {
    fs::read_dir(site.directory()).unwrap().map(|entry| entry.unwrap().file_name()).collect()
}

/// With SQLite, no lock on a database shows the first machine to the second.
#[test]
fn a_region_of_a_federation_is_rehearsed_while_it_runs() {
    let mut world = World::form_with(Plan::PRODUCT, connect);
    let issued = world.exchange(EU, "ada");
    wait_until_ready_to_stand_in(&world.lab, EU, AP);
    let backup = Backup::new(&world.lab.sites[EU]);
    let second = world.lab.add_region_files(EU);
    let copy = &world.lab.sites[second];
    // The rules of the real region, with the listeners of the second machine.
    let listeners = |text: &str| {
        let (before, rest) = text.split_once("\n[listen]").unwrap();
        let (listen, after) = rest.split_once("\n[keys]").unwrap();
        [before, listen, after].map(str::to_owned)
    };
    let [before, _, after] = listeners(&world.lab.sites[EU].node.read("region.toml").unwrap());
    let [_, listen, _] = listeners(&copy.node.read("region.toml").unwrap());
    let listen: Vec<&str> = listen.lines().filter(|line| !line.starts_with("peer ")).collect();
    let text = format!("{before}\n[listen]{}\n[keys]{after}", listen.join("\n"));
    copy.node.write("region.toml", &text).unwrap();

    let rehearse = [&["recover", "--rehearse", "--yes"][..], &backup.arguments()].concat();
    let said = copy.exequatur(&rehearse).done();
    assert!(said.contains("a copy of eu-central continues"), "{said}");
    let mut node = Process::start(&mut copy.command(&["run"]), &copy.path("copy.log"));
    node.wait_for_line("operations=");
    let subject = world.sign(&world.claims("ada", HOME, 60));
    let answer =
        world.ask_until(second, "/token", &exchange_of(&subject), |answer| answer.status == 200);
    assert_eq!(payload_of(answer.member("access_token"))["sub"], subject_of(&issued));
    let status = copy.exequatur(&["status"]).out;
    assert!(status.contains("copy of a rehearsal") && !status.contains("authentic"), "{status}");
    assert!(node.terminate().success());

    assert!(world.is_active(EU, &issued));
    wait_for_border(&world, EU, US);
    world.lab.finish();
}

#[test]
fn a_backup_is_not_restored_while_its_machine_runs() {
    let mut world = World::form_with(Plan { regions: 2, ..Plan::PRODUCT }, |_| ());
    let issued = world.exchange(EU, "ada");
    let backup = Backup::new(&world.lab.sites[EU]);
    let second = world.lab.add_region_files(EU);
    let [original, site] = [EU, second].map(|machine| &world.lab.sites[machine]);
    let assert_refused = || {
        let before = file_names(site);
        let recover = [&["recover", "--yes"][..], &backup.arguments()].concat();
        let said = site.exequatur(&recover).refused(3);
        assert!(said.contains("still runs") && said.contains(original.id().unwrap()), "{said}");
        assert_eq!(file_names(site), before);
    };
    assert_refused();
    world.lab.copy_keys(EU, second);
    assert_refused();
    assert!(world.is_active(EU, &issued));
    world.lab.finish();
}
