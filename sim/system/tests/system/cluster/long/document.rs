//! Changes of the federation document: who must approve them, and what goes on meanwhile.

use std::{collections::BTreeSet, fs, time::Duration};

use exequatur_lab::{
    cluster::{
        Plan, TestLab,
        http::{exchange_of, post},
        wait_for, wait_until,
    },
    harness::files::REGIONS,
    load::Threads,
};
use exequatur_testkit::wait::retry;

use super::{
    super::{revocation::World, stand_in},
    lost_region::verify_bundle,
};

const HOME: &str = REGIONS[0].name;

/// Lets a region's file claim the users with a further value.
fn claim(lab: &TestLab, node: usize, value: &str) {
    lab.edit(node, |text| text.replace("values = [", &format!("values = [\"{value}\", ")));
    lab.apply(node);
}

/// Decides about the proposal of a region as soon as it has arrived, and returns what the command says.
fn decide(lab: &TestLab, node: usize, words: &[&str]) -> String {
    wait_for("a proposal", || {
        let said = lab.sites[node].exequatur(&[&["approve", "--yes"], words].concat());
        matches!(said.code, Some(0 | 4)).then_some(said.out)
    })
}

/// Removes the only node of the third region. The first region then decides.
pub(super) fn remove_last_node(lab: &TestLab, id: &str) {
    let remove = ["node", "remove", id, "--yes-permanently", id, "--deciding", HOME];
    wait_until("the removal of its node", || {
        [0, 1].iter().any(|node| lab.sites[*node].exequatur(&remove).code == Some(0))
    });
}

/// Returns the records of federation documents in the audit log of a node's region.
fn recorded_documents(lab: &TestLab, node: usize) -> String {
    lab.sites[node]
        .exequatur(&["audit", "show", "--event", "document_applied", "--output", "json"])
        .out
}

/// Lets regions ask for the return of the one at `machine` until it is in service.
fn bring_back(lab: &TestLab, machine: usize) {
    let name = lab.sites[machine].region().name;
    wait_until("its return", || {
        [machine, 0]
            .iter()
            .any(|node| lab.sites[*node].exequatur(&["region", "return", name]).code == Some(0))
    });
}

impl World {
    /// Returns the error id for a user with this value in the claim, or an empty text.
    fn refusal_of(&self, node: usize, value: &str) -> String {
        let subject = self.sign(&self.claims("ada", value, 60));
        self.ask_until(node, "/token", &exchange_of(&subject), |answer| answer.status != 503)
            .error_id()
            .to_owned()
    }

    fn wait_for_list(&self, node: usize, text: &str) {
        wait_until(text, || self.lab.sites[node].exequatur(&["approve"]).out.contains(text));
    }
}

#[test]
fn a_region_gets_users_only_when_every_region_has_approved() {
    let world = World::form_product();
    let lab = &world.lab;
    claim(lab, 0, "uk");
    assert!(decide(lab, 1, &[HOME]).contains("whose /region is \"eu-central\" or \"uk\""));
    world.wait_for_list(0, "waits for ap-southeast:");
    decide(lab, 2, &[HOME, "--reject"]);
    world.wait_for_list(0, "ap-southeast has rejected");
    assert_eq!(world.refusal_of(0, "uk"), "home_region_unknown");

    // What needs no approval does not wait for that change, and its approvals stay.
    lab.edit(1, |text| text.replace("[region]\n", "[region]\nwitness = false\n"));
    lab.apply(1);
    wait_until("other roles", || {
        lab.sites[2].document()["regions"]["us-east"]["roles"]["witness"] == false
    });
    decide(lab, 2, &[HOME]);
    wait_until("the further users", || world.refusal_of(0, "uk").is_empty());
    wait_until("their home", || world.refusal_of(1, "uk") == "home_region_elsewhere");

    // No other region can take them, even if their home no longer serves them.
    lab.edit(0, |text| text.replace("\"uk\", ", ""));
    lab.apply(0);
    assert_eq!(world.refusal_of(0, "uk"), "home_region_unknown");
    lab.edit(1, |text| text.replace("values = [", "values = [\"uk\", "));
    let apply = || lab.sites[1].exequatur(&["apply", "--yes"]);
    let early = apply();
    assert!(format!("{}{}", early.out, early.err).contains("must give them up first"), "{early:?}");
    assert_eq!(world.refusal_of(1, "uk"), "home_region_elsewhere");
    decide(lab, 0, &[HOME]);
    wait_until("a file that can be approved", || matches!(apply().code, Some(0 | 4)));
    for node in [0, 2] {
        decide(lab, node, &["us-east"]);
    }
    wait_until("the moved users", || world.refusal_of(1, "uk").is_empty());
    world.lab.finish();
}

#[test]
fn a_rejected_change_waits_while_its_region_is_away_and_every_region_records_each_document() {
    let mut world = World::form_product();
    let away = REGIONS[2].name;
    claim(&world.lab, 0, "uk");
    decide(&world.lab, 2, &[HOME, "--reject"]);
    decide(&world.lab, 1, &[HOME]);
    world.wait_for_list(0, "ap-southeast has rejected");
    world.lab.sites[2].exequatur(&["region", "evacuate", away]).done();
    world.lab.kill(2);

    // These changes need no approval. Each leaves the regions time to activate the rejected one.
    for (from, to, witness) in [
        ("[region]\n", "[region]\nwitness = false\n", false),
        ("witness = false", "witness = true", true),
    ] {
        world.lab.edit(1, |text| text.replace(from, to));
        world.lab.apply(1);
        wait_until("other roles", || {
            world.lab.sites[0].document()["regions"]["us-east"]["roles"]["witness"] == witness
        });
        world.wait_for_list(0, "ap-southeast has rejected");
    }
    world.lab.edit(1, |text| text.replace("witness = true", "witness = false"));
    world.lab.apply(1);
    wait_until("other roles", || {
        recorded_documents(&world.lab, 0).matches("witness = false").count() > 1
    });
    assert_eq!(world.refusal_of(0, "uk"), "home_region_unknown");

    world.lab.start(2);
    wait_until("the record of what it has missed", || {
        recorded_documents(&world.lab, 2).contains("witness = false")
    });
    // A region that is out of service can approve.
    decide(&world.lab, 2, &[HOME]);
    wait_until("the further users", || world.refusal_of(0, "uk").is_empty());
    for node in 0..3 {
        wait_until("the record of the users", || {
            recorded_documents(&world.lab, node).contains("uk\\\"")
        });
    }
}

#[test]
fn a_change_waits_for_a_region_in_a_drill_and_no_command_advises_to_remove_its_nodes() {
    let world = World::form_with(Plan::PRODUCT, stand_in::prepare);
    let lab = &world.lab;
    let third = REGIONS[2].name;
    let drill = ["drill", "start", "region-loss", "--stand-in", "us-east", "--for", "25m"];
    wait_until("room for the drill", || lab.sites[0].exequatur(&drill).code == Some(0));
    wait_until("a token of the stand-in", || world.ask_stand_in("ada", HOME).status == 200);
    claim(lab, 2, "uk");
    let said = decide(lab, 1, &[third]);
    assert!(said.contains("waits for eu-central") && !said.contains("node remove"), "{said}");
    world.wait_for_list(2, "waits for eu-central:");
    assert_eq!(world.refusal_of(2, "uk"), "home_region_unknown");
    decide(lab, 0, &[third]);
    wait_until("the further users", || world.refusal_of(2, "uk").is_empty());
}

#[test]
fn a_region_starts_and_serves_although_the_document_contradicts_its_file() {
    let mut world = World::form_product();
    let issuer = "https://taken.example";
    let resource = format!("[[resource]]\nid = \"{issuer}\"\nscopes = [\"read\"]\n");
    let former = world.lab.sites[1].node.file.issuer.clone();
    world.lab.edit(1, |text| text.replace(&format!("\"{former}\""), &format!("\"{issuer}\"")));
    wait_until("the other issuer in its revision", || {
        let apply = ["apply", "--yes", "--allow-irreversible"];
        matches!(world.lab.sites[1].exequatur(&apply).code, Some(0 | 4))
    });
    // The first region has no conflict when it approves, and gets one before the last region does.
    decide(&world.lab, 0, &["us-east"]);
    wait_until("the first approval", || {
        world.lab.sites[1].exequatur(&["approve"]).out.contains("waits for ap-southeast:")
    });
    world.lab.edit(0, |text| format!("{text}\n{resource}"));
    world.lab.apply(0);
    decide(&world.lab, 2, &["us-east"]);
    let names_conflict =
        |lab: &TestLab| lab.sites[0].exequatur(&["status"]).out.contains("contradicts line");
    wait_until("the warning", || names_conflict(&world.lab));
    world.exchange(0, "ada");
    world.lab.stop(0);
    world.lab.start(0);
    world.exchange(0, "ada");
    assert!(
        world.lab.sites[0]
            .exequatur(&["config", "check"])
            .out
            .contains("also the issuer of a region")
    );

    world.lab.edit(0, |text| text.replace(&resource, ""));
    world.lab.sites[0].exequatur(&["apply", "--yes", "--allow-irreversible"]).done();
    wait_until("the end of the warning", || !names_conflict(&world.lab));
    // No change brings a conflict back.
    world.lab.edit(0, |text| format!("{text}\n{resource}"));
    let refused = world.lab.sites[0].exequatur(&["apply", "--yes"]);
    assert!(
        refused.code != Some(0) && refused.err.contains("also the issuer of a region"),
        "{refused:?}"
    );
}

#[test]
fn two_lost_regions_return_by_the_steps_that_the_error_names() {
    // Five nodes share this machine, so their heartbeats need more time than those of three.
    let plan = Plan { regions: 5, max_rtt_ms: Some(250), ..Plan::PRODUCT };
    let mut world = World::form_with(plan, |_| ());
    let [first, second] = [3, 4].map(|region| REGIONS[region].name);
    for region in [3, 4] {
        world.lab.sites[region].exequatur(&["region", "evacuate", REGIONS[region].name]).done();
    }
    for region in [3, 4] {
        world.lab.kill(region);
    }
    let host = world.lab.sites[0].node.clone();
    let ask_to_return = |lab: &mut TestLab, region| {
        let machine = lab.add_region_files(region);
        (machine, lab.sites[machine].init_invited(&host).fingerprint)
    };
    let has_key = |lab: &TestLab, name: &str, before: &serde_json::Value| {
        lab.sites[0].document()["regions"][name]["identity"] != before["regions"][name]["identity"]
    };
    let before = world.lab.sites[0].document();

    let (machine, fingerprint) = ask_to_return(&mut world.lab, 3);
    let said =
        world.lab.sites[0].exequatur(&["approve", first, "--fingerprint", &fingerprint, "--yes"]);
    let error = said.refused(4);
    assert!(error.contains(&format!("{second} is out of service")), "{error}");
    for node in [1, 2] {
        decide(&world.lab, node, &[first]);
    }
    world.wait_for_list(0, &format!("waits for {second}:"));
    assert!(!has_key(&world.lab, first, &before));
    let step = error.split('`').find_map(|text| text.strip_prefix("exequatur ")).unwrap();
    let step: Vec<&str> = step.split(' ').collect();
    wait_until("the step that the error names", || {
        [0, 1].iter().any(|node| world.lab.sites[*node].exequatur(&step).code == Some(0))
    });
    wait_until("the first admission", || has_key(&world.lab, first, &before));
    world.lab.start(machine);
    bring_back(&world.lab, machine);

    let (other, fingerprint) = ask_to_return(&mut world.lab, 4);
    decide(&world.lab, 0, &[second, "--fingerprint", &fingerprint]);
    for node in [1, 2, machine] {
        decide(&world.lab, node, &[second]);
    }
    wait_until("the second admission", || has_key(&world.lab, second, &before));
    world.lab.start(other);
    bring_back(&world.lab, other);
    for machine in [machine, other] {
        world.exchange(machine, "ada");
    }
}

#[test]
fn a_region_leaves_when_the_others_approve_and_its_number_is_not_used_again() {
    let mut world = World::form_product();
    let gone = REGIONS[2].name;
    let id = world.lab.sites[2].id().unwrap().to_owned();
    let remove = ["region", "remove", gone, "--yes"];
    // The keys of that region in one member of the list, which are those of its logs or of a witness.
    let keys_of_gone = |lab: &TestLab, member: &str, of_logs: bool| -> BTreeSet<String> {
        let list = lab.sites[0].node.json(&["audit", "export", "keys"]).unwrap();
        let rows = list[member].as_array().into_iter().flatten();
        let rows = rows.filter(|row| row["region"] == gone && row["log"].is_string() == of_logs);
        rows.map(|row| row["key"].to_string()).collect()
    };
    wait_until("the keys of its log and its witness", || {
        [true, false].iter().all(|of_logs| !keys_of_gone(&world.lab, "keys", *of_logs).is_empty())
    });
    let log_keys = keys_of_gone(&world.lab, "keys", true);
    let witness_keys = keys_of_gone(&world.lab, "keys", false);
    let bundle = world.lab.sites[0].path("of-gone.tar").display().to_string();
    retry("a bundle that verifies", || {
        let _ = fs::remove_file(&bundle); // Only an earlier attempt has left one.
        let said = world.lab.sites[2].exequatur(&["audit", "export", "--out", &bundle]);
        if said.code != Some(0) {
            return Err(format!("{said:?}"));
        }
        verify_bundle(&world.lab.sites[0], &bundle).map(drop)
    });
    assert!(world.lab.sites[0].exequatur(&remove).refused(3).contains("exequatur node remove"));
    world.lab.sites[2].exequatur(&["region", "evacuate", gone]).done();
    world.lab.stop(2);
    let lab = &world.lab;
    remove_last_node(lab, &id);
    wait_until("the proposal", || {
        lab.sites[0].exequatur(&remove).out.contains("waits for us-east")
    });
    // A repetition neither ends the proposal nor completes it.
    for _ in 0..2 {
        world.wait_for_list(1, "leaves the federation permanently");
        let said = lab.sites[0].exequatur(&remove);
        assert!(said.out.contains("waits for us-east"), "{said:?}");
    }
    assert!(decide(lab, 1, &[gone]).contains("leaves the federation permanently"));
    wait_until("the end of its users' home", || world.refusal_of(0, gone) == "home_region_unknown");
    assert!(keys_of_gone(lab, "keys", true).is_superset(&log_keys));
    assert!(keys_of_gone(lab, "former_witnesses", false).is_superset(&witness_keys));
    assert!(keys_of_gone(lab, "keys", false).is_empty());
    verify_bundle(&lab.sites[0], &bundle).unwrap();
    let invite =
        ["region", "invite", gone, "--jurisdiction", "SG", "--issuer", "https://ap.example"];
    assert_eq!(lab.sites[0].node.json(&invite).unwrap()["number"], 4);
}

#[test]
fn changes_of_the_document_restart_nothing_and_fail_no_request() {
    let mut world = World::form_product();
    world.exchange(0, "ada");
    let global = world.sign(&world.claims("ada", HOME, 60));
    let address = world.lab.sites[0].public();
    let client = Threads::start(Duration::ZERO, move || {
        post(&address, "/token", &exchange_of(&global)).unwrap().error_id().to_owned()
    });
    for value in ["a", "b", "c"] {
        claim(&world.lab, 1, value);
        for node in [0, 2] {
            decide(&world.lab, node, &["us-east"]);
        }
        wait_until("the further users", || world.refusal_of(1, value).is_empty());
    }
    let refusals = BTreeSet::from_iter(client.stop());
    // A pause of the machine can cause other refusals.
    assert!(refusals.contains("") && !refusals.contains("policy_changing"), "{refusals:?}");
    for node in 0..3 {
        world.lab.wait_for_log(node, " serving ");
        assert_eq!(world.lab.node(node).log().matches(" serving ").count(), 1);
    }
    world.lab.finish();
}

#[test]
fn a_region_that_has_lost_its_keys_returns_by_an_invite() {
    let mut world = World::form_product();
    let lost = REGIONS[2].name;
    let id = world.lab.sites[2].id().unwrap().to_owned();
    world.lab.sites[2].exequatur(&["region", "evacuate", lost]).done();
    world.lab.kill(2);
    remove_last_node(&world.lab, &id);
    let before = world.lab.sites[0].document()["regions"][lost].clone();
    let machine = world.lab.add_region_files(2);
    let host = world.lab.sites[0].node.clone();
    let request = world.lab.sites[machine].init_invited(&host);
    assert!(
        decide(&world.lab, 0, &[lost, "--fingerprint", &request.fingerprint])
            .contains("another identity key")
    );
    decide(&world.lab, 1, &[lost]);
    world.lab.start(machine);
    bring_back(&world.lab, machine);
    world.exchange(machine, "ada");
    let after = &world.lab.sites[0].document()["regions"][lost];
    assert!(after["number"] == before["number"] && after["identity"] != before["identity"]);
}
