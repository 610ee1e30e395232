//! A border and a stand-in open when both regions have approved them, and as far as they have.

use std::{fs, process::Command};

use exequatur_lab::{
    cluster::{Plan, TestLab, canary::Canary, wait_for, wait_until},
    harness::{files::REGIONS, process::run_to_end, site::Site},
};
use exequatur_testkit::jwt::{header_of, payload_of};
use serde_json::Value;

use super::{long::borders::add_border, revocation::World, stand_in::prepare};

const HOME: usize = 0;
const OTHER: usize = 1;
const THIRD: usize = 2;
const OPERATOR: &str = "Qz4OperatorMarker";
const COMMENT: &str = "Qz4CommentMarker";

impl World {
    /// Waits until a proposal of the home region with this text has arrived. Returns its id and words.
    fn proposal(&self, text: &str) -> (String, Vec<String>) {
        wait_for("a proposal", || {
            let listed = self.lab.sites[OTHER].node.json(&["approve"]).ok()?;
            let proposal = &listed["agreements"][0]["proposal"];
            let words: Vec<String> = serde_json::from_value(proposal["words"].clone()).ok()?;
            words.concat().contains(text).then(|| (proposal["id"].as_str().unwrap().into(), words))
        })
    }

    fn approve(&self, id: &str) {
        let said =
            self.lab.sites[OTHER].exequatur(&["approve", REGIONS[HOME].name, "--proposal", id]);
        assert!(matches!(said.code, Some(0 | 4)), "{said:?}");
    }

    /// Returns the grant of a user, once the home region gives one with or without `email_domain`.
    fn grant_with(&self, has_claim: bool) -> String {
        wait_for("a grant", || {
            let grant = self.ask_for_grant("ada").json["access_token"].as_str()?.to_owned();
            (payload_of(&grant).to_string().contains("email_domain") == has_claim).then_some(grant)
        })
    }
}

#[test]
fn a_border_carries_only_what_both_regions_have_approved() {
    let mut world = World::form_with(Plan::PRODUCT, |_| ());
    world.lab.sites[HOME].node.environment.push(("EXEQUATUR_OPERATOR".into(), OPERATOR.into()));
    let lab = &world.lab;
    let home = REGIONS[HOME].name;
    let with = "claims      = [\"email_domain\"]";
    let without = "claims      = []";
    add_border(lab, HOME, "support", OTHER);
    lab.edit(HOME, |text| format!("{}# {COMMENT}\n", text.replace(with, without)));
    prepare(lab);
    let applied = lab.sites[HOME].node.apply().unwrap();
    let (first, words) = world.proposal("may stand in");
    assert!(words.iter().all(|line| applied.contains(line.trim())), "{applied}\n{words:#?}");
    assert_eq!(world.ask_for_grant("ada").error_id(), "border_not_allowed");
    let nothing = lab.sites[THIRD].exequatur(&["approve", home, "--yes"]).refused(3);
    assert!(nothing.contains("nothing waits") && nothing.contains("on its way"), "{nothing}");

    // The other region could make two proposals whose ids begin alike.
    assert!(lab.sites[OTHER].exequatur(&["approve"]).out.contains(&format!("proposal {first}:")));
    for digits in [16, 32, 63] {
        let part: String = first.chars().take(digits).collect();
        let refused =
            lab.sites[OTHER].exequatur(&["approve", home, "--proposal", &part]).refused(3);
        assert!(refused.contains("expected 64 hexadecimal digits"), "{refused}");
    }
    // A pipeline applies the lines first. The approval then edits nothing.
    let file = lab.sites[OTHER].path("region.toml");
    let printed = lab.sites[OTHER].node.json(&["approve", home, "--print", "--from-file"]).unwrap();
    assert!(printed["lines"].as_str().unwrap().contains("[[inbound_border]]"), "{printed}");
    assert!(!fs::read_to_string(&file).unwrap().contains("[[inbound_border]]"));
    assert_eq!(world.proposal("may stand in").0, first);
    fs::write(&file, printed["text"].as_str().unwrap()).unwrap();
    lab.apply(OTHER);
    world.approve(&first);
    assert_eq!(printed["text"], fs::read_to_string(&file).unwrap());
    assert_eq!(world.redeem(OTHER, &world.grant_with(false)).status, 200);
    world.wait_for_status("us-east is ready to stand in");
    for (region, action) in [(HOME, "share_key"), (OTHER, "take_key")] {
        let records = lab.sites[region].exequatur(&["audit", "show", "--output", "json"]).done();
        assert!(records.contains(action) && records.contains("approved by the statements"));
    }

    // A further claim waits, also if an operator repeats the earlier approval or rejects it.
    lab.edit(HOME, |text| text.replace(without, with));
    lab.apply(HOME);
    let (second, _) = world.proposal("`email_domain`");
    let stale = lab.sites[OTHER].exequatur(&["approve", home, "--proposal", &first]).refused(3);
    assert!(stale.contains("nothing was changed"), "{stale}");
    lab.sites[OTHER].exequatur(&["approve", home, "--reject", "--yes"]);
    wait_until("the rejection", || {
        lab.sites[HOME].exequatur(&["approve"]).out.contains("has rejected")
    });
    assert_eq!(world.redeem(OTHER, &world.grant_with(false)).status, 200);
    world.approve(&second);
    assert_eq!(world.redeem(OTHER, &world.grant_with(true)).status, 200);

    // An open border does not lead to a service that knows its users by the provider's ids.
    lab.edit(OTHER, |text| text.replacen("[[resource]]", "[[resource]]\nsubject = 'provider'", 1));
    wait_until("a node that applies its files", || {
        let apply = ["apply", "--yes", "--overwrite", "--allow-irreversible"];
        matches!(lab.sites[OTHER].exequatur(&apply).code, Some(0 | 4))
    });
    assert_eq!(world.redeem(OTHER, &world.grant_with(true)).error_id(), "target_for_residents");

    // A grant that is on its way gives no token after the receiver has withdrawn its purpose.
    let grant = world.grant_with(true);
    lab.edit(OTHER, |text| text.replace("purposes = [\"support\"]", "purposes = [\"billing\"]"));
    lab.apply(OTHER);
    assert_eq!(world.redeem(OTHER, &grant).error_id(), "inbound_border_not_allowed");

    // The receiver withdraws by removing its tables.
    lab.edit(OTHER, |text| text.split_once("[[inbound_border]]").unwrap().0.to_owned());
    lab.apply(OTHER);
    wait_until("a closed border", || world.ask_for_grant("ada").error_id() == "border_not_allowed");
    assert_eq!(world.ask_stand_in("ada", home).status, 404);

    let canary = Canary::new([OPERATOR, COMMENT]);
    for region in [OTHER, THIRD] {
        let site = &lab.sites[region];
        let mut hits = canary.search_files(site.directory());
        hits.extend(canary.search("audit", site.exequatur(&["audit", "show"]).done().as_bytes()));
        assert_eq!(hits, [].into());
    }
    assert!(fs::read_to_string(lab.sites[HOME].path("region.toml")).unwrap().contains(COMMENT));
    world.lab.finish();
}

#[test]
fn a_stand_in_makes_the_failover_key_of_another_algorithm_once_it_has_approved_that() {
    let world = World::form_with(Plan::PRODUCT, |_| ());
    let lab = &world.lab;
    let home = REGIONS[HOME].name;
    prepare(lab);
    let applied = lab.sites[HOME].node.apply().unwrap();
    let (id, _) = world.proposal("may stand in");
    let approved = lab.sites[OTHER].exequatur(&["approve", home, "--proposal", &id]).out;
    for said in [applied, approved] {
        for part in ["from /jwks of eu-central", "send their secrets", "config export haproxy"] {
            assert!(said.contains(part), "{part} is missing in {said}");
        }
    }
    world.wait_for_status("us-east is ready to stand in");

    lab.edit(HOME, |text| text.replacen("[[resource]]", "[[resource]]\nalgorithm = 'RS256'", 1));
    lab.sites[HOME].exequatur(&["init"]).done();
    let applied = lab.sites[HOME].node.apply().unwrap();
    assert!(applied.contains("us-east cannot serve these resources until"), "{applied}");
    world.wait_for_status("us-east is NOT READY to stand in");
    let (id, _) = world.proposal("RS256");
    world.approve(&id);
    world.wait_for_status("us-east is ready to stand in");
    lab.sites[HOME].exequatur(&["region", "evacuate", home]).done();
    let answer = world.ask_stand_in("ada", home);
    assert_eq!(header_of(answer.json["access_token"].as_str().unwrap())["alg"], "RS256");
    world.lab.finish();
}

#[test]
fn a_new_stand_in_of_the_receiver_waits_for_the_sender_and_interrupts_no_border() {
    let world = World::form_with(Plan::PRODUCT, |lab| add_border(lab, HOME, "support", OTHER));
    let lab = &world.lab;
    let [receiver, stand_in] = [OTHER, THIRD].map(|region| REGIONS[region]);
    world.grant_with(true);
    lab.name_stand_in(OTHER, THIRD);
    let applied = lab.sites[OTHER].node.apply().unwrap();
    assert!(applied.contains("with a border to here (eu-central)"), "{applied}");
    let approve = |at: usize| {
        wait_for("an approval", || {
            let said = lab.sites[at].exequatur(&["approve", receiver.name, "--yes"]);
            matches!(said.code, Some(0 | 4)).then_some(said.out)
        })
    };
    approve(THIRD);
    world.wait_for_status("the stand-in ap-southeast waits for eu-central");
    let refused = lab.sites[OTHER]
        .exequatur(&["region", "evacuate", receiver.name, "--stand-in", stand_in.name])
        .refused(3);
    assert!(refused.contains(stand_in.name), "{refused}");
    assert_eq!(world.ask_for_grant("ada").status, 200);

    assert!(approve(HOME).contains("reach its stand-in ap-southeast (SG)"));
    wait_until("the stand-in", || {
        assert_eq!(world.ask_for_grant("ada").status, 200);
        lab.sites[HOME].exequatur(&["status"]).out.contains("ap-southeast is ready to stand in")
    });
    wait_until("the register", || {
        let register = lab.sites[HOME].exequatur(&["region", "flows"]).done();
        register.contains("| stand-in of a receiver | ap-southeast, in place of us-east | SG |")
    });
    let grant = world.ask_for_grant("ada");
    assert_eq!(world.redeem(OTHER, grant.json["access_token"].as_str().unwrap()).status, 200);
    world.lab.finish();
}

/// Runs statements in the SQLite database of a stopped node.
fn sql(site: &Site, statements: &str) {
    let script = "import sqlite3, sys; sqlite3.connect(sys.argv[1]).executescript(sys.argv[2])";
    let mut command = Command::new("python3");
    run_to_end(command.args(["-c", script]).arg(site.path("region.db")).arg(statements));
}

#[test]
fn an_old_row_does_not_bring_back_a_withdrawn_approval() {
    let mut world = World::form_product();
    let asker = REGIONS[THIRD].name;
    world.lab.edit(THIRD, |text| text.replace("values = [", "values = [\"ch\", "));
    world.lab.apply(THIRD);
    let decide = |lab: &TestLab, more: &[&str]| {
        wait_until("a decision", || {
            let said = lab.sites[HOME].exequatur(&[&["approve", asker, "--yes"], more].concat());
            matches!(said.code, Some(0 | 4))
        });
    };
    decide(&world.lab, &[]);
    world.lab.stop(HOME);
    let save =
        "CREATE TABLE old AS SELECT * FROM region_note WHERE CAST(name AS TEXT) = 'agreements'";
    sql(&world.lab.sites[HOME], save);
    world.lab.start(HOME);
    decide(&world.lab, &["--reject"]);
    world.lab.stop(HOME);
    sql(&world.lab.sites[HOME], "REPLACE INTO region_note SELECT * FROM old; DROP TABLE old");
    world.lab.start(HOME);

    let proposal = wait_for("the proposal", || {
        let listed = world.lab.sites[HOME].node.json(&["approve"]).ok()?;
        let proposal = listed["agreements"][0]["proposal"].clone();
        (proposal["is_rejected"] != proposal["is_approved"]).then_some(proposal)
    });
    assert_eq!(proposal["is_rejected"], true, "{proposal}");
    assert!(world.lab.sites[HOME].exequatur(&["status"]).out.contains("region_note"));
}

#[test]
fn a_weaker_login_crosses_only_after_both_regions_have_approved_it() {
    let world = World::form_with(Plan::PRODUCT, |lab| {
        add_border(lab, HOME, "support", OTHER);
        lab.edit(HOME, |text| {
            let order = "acr = { order = [\"pwd\", \"mfa\"] }\nlogout_audience";
            text.replace("{ ttl", "{ acr = \"mfa\", ttl").replace("logout_audience", order)
        });
    });
    let refusal = || world.ask_for_grant("ada").error_id().to_owned();
    wait_until("an open border", || refusal() == "authentication_insufficient");
    world.lab.edit(HOME, |text| text.replace("acr = \"mfa\", ", ""));
    world.lab.apply(HOME);
    assert_eq!(refusal(), "authentication_insufficient");
    let (id, _) = world.proposal("no class of login");
    assert_eq!(refusal(), "authentication_insufficient");
    world.approve(&id);
    assert_eq!(world.redeem(OTHER, &world.grant_with(true)).status, 200);
    world.lab.finish();
}

#[test]
fn the_receiver_takes_a_claim_only_while_the_approved_border_has_it() {
    let world = World::form_with(Plan::PRODUCT, |lab| add_border(lab, HOME, "support", OTHER));
    let lab = &world.lab;
    let has_claim = |grant: &str| {
        let answer = world.redeem(OTHER, grant);
        payload_of(answer.json["access_token"].as_str().unwrap()).get("email_domain").is_some()
    };
    assert!(has_claim(&world.grant_with(true)));

    // The `[[inbound_border]]` keeps the claim, and so does a grant that is on its way.
    let grant = world.grant_with(true);
    let lists_claim = || {
        let status = lab.sites[OTHER].exequatur(&["status", "--output", "json"]).out;
        let borders = objects_with("purposes", serde_json::from_str(&status).unwrap());
        borders[0]["claims"].to_string().contains("email_domain")
    };
    assert!(lists_claim());
    lab.edit(HOME, |text| text.replace("claims      = [\"email_domain\"]", "claims      = []"));
    lab.apply(HOME);
    wait_until("the narrower terms", || !lists_claim());
    assert!(!has_claim(&grant));
    world.lab.finish();
}

#[test]
fn both_audit_logs_have_all_the_words_of_long_terms() {
    let world = World::form_with(Plan::PRODUCT, |_| ());
    let lab = &world.lab;
    add_border(lab, HOME, "support", OTHER);
    // Their words do not fit into one record.
    let purposes: Vec<String> = (0..400).map(|number| format!("purpose-number-{number}")).collect();
    lab.edit(HOME, |text| text.replace("[\"support\"]", &format!("{purposes:?}")));
    prepare(lab);
    lab.apply(HOME);
    let (id, words) = world.proposal("may stand in");
    world.approve(&id);
    let words = words.iter().map(|line| line.trim()).collect::<Vec<_>>().join("; ");
    for (region, target) in [(HOME, "offer "), (OTHER, "approval of ")] {
        let show =
            ["audit", "show", "--event", "operator_acting", "--last", "99", "--output", "json"];
        let shown = lab.sites[region].exequatur(&show).done();
        let records =
            serde_json::Deserializer::from_str(&shown).into_iter::<Value>().map(Result::unwrap);
        let mut recorded = String::new();
        for record in records.flat_map(|value| objects_with("reason", value)) {
            if record["target"].as_str().is_some_and(|named| named.starts_with(target)) {
                recorded.push_str(record["reason"].as_str().unwrap());
            }
        }
        assert_eq!(recorded, words);
    }
    world.lab.finish();
}

/// Returns the objects with a member, at any depth.
fn objects_with(member: &str, value: Value) -> Vec<Value> {
    let below = match value {
        Value::Object(ref members) if members.contains_key(member) => return vec![value],
        Value::Object(members) => members.into_values().collect(),
        Value::Array(items) => items,
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    };
    below.into_iter().flat_map(|value| objects_with(member, value)).collect()
}
