//! A region is lost, and another region stands in for it until it is back. Users keep their ids, and blocked
//! users stay blocked.

use std::process::Command;

use exequatur_lab::{
    cluster::{
        Plan, TestLab,
        http::{Answer, CLIENT, SECRET, exchange_of},
        wait_for, wait_until,
    },
    harness::{files::REGIONS, programs, site},
};
use exequatur_testkit::jwt::payload_of;
use serde_json::{Value, json};

use super::{
    probe,
    revocation::{OF_PERSON, World},
};

const HOME: usize = 0;
const OTHER: usize = 1;
const THIRD: usize = 2;
const PATH: &str = "/for/eu-central";

/// Lets the stand-in serve the region's users. The lab's operators approve that.
pub(super) fn prepare(lab: &TestLab) {
    lab.name_stand_in(HOME, OTHER);
}

impl World {
    /// A person of the lost region asks where another one stands in for it.
    pub(super) fn ask_stand_in(&self, person: &str, region: &str) -> Answer {
        let subject = self.sign(&self.claims(person, region, 60));
        self.ask_until(OTHER, &format!("{PATH}/token"), &exchange_of(&subject), |reply| {
            let later = ["view_stale", "signing_key_waits", "issuer_keys_unavailable"];
            !later.contains(&reply.error_id())
        })
    }

    /// What an issuer answers to the question whether it is in service: nothing, or why it is not.
    fn in_service(&self, node: usize, path: &str) -> (u16, String) {
        let reply = self.get_public(node, &format!("{path}/in-service")).unwrap();
        (reply.status, reply.error_id().to_owned())
    }

    /// Waits until the status of the stand-in has this text.
    pub(super) fn wait_for_status(&self, text: &str) {
        wait_until(text, || self.lab.sites[OTHER].exequatur(&["status"]).out.contains(text));
    }

    fn is_active_at_stand_in(&self, path: &str, token: &str) -> bool {
        let reply = self.ask(OTHER, &format!("{path}/introspect"), &[("token", token)]).unwrap();
        assert_eq!(reply.status, 200, "{reply:?}");
        reply.json["active"].as_bool().unwrap()
    }
}

#[test]
fn a_stand_in_with_an_outdated_copy_serves_no_user() {
    let mut world = World::form_after(prepare);
    let home = REGIONS[HOME].name;
    world.lab.stop(OTHER);
    world.lab.edit(HOME, |text| text.replace("claims = [\"email_domain\"]", ""));
    let said = world.lab.sites[HOME].exequatur(&["apply", "--yes"]).refused(4);
    assert!(said.contains("us-east has not confirmed its copy"), "{said}");
    wait_until("the announcement", || {
        !world.lab.sites[HOME].exequatur(&["apply"]).err.contains("the ledger")
    });

    // The region is lost before the copy has left it.
    world.lab.kill(HOME);
    world.lab.start(OTHER);
    wait_until("a refusal", || {
        world
            .get_public(OTHER, &format!("{PATH}/in-service"))
            .is_ok_and(|answer| answer.error_id() == "stand_in_outdated")
    });
    assert_eq!(world.ask_stand_in("ada", home).error_id(), "stand_in_outdated");
    world.wait_for_status("the copy of its files is out of date");

    world.lab.start(HOME);
    wait_until("the next copy", || {
        world.ask_stand_in("ada", home).error_id() == "stand_in_not_asked"
    });
    world.lab.finish();
}

#[test]
fn a_removed_stand_in_loses_its_role_while_another_region_is_down() {
    let mut world = World::form_with(Plan::PRODUCT, prepare);
    let home = REGIONS[HOME].name;
    let is_exported = |lab: &TestLab| {
        let export = ["config", "export", "haproxy", "--machine", "127.0.0.1:8443:9090"];
        lab.sites[HOME].exequatur(&export).done().contains(PATH)
    };
    let has_role = |lab: &TestLab| {
        let status = lab.sites[OTHER].node.status().unwrap_or_default();
        status["regions"][HOME]["stand_ins"].as_array().map(|all| !all.is_empty())
    };
    wait_until("the stand-in", || is_exported(&world.lab) && has_role(&world.lab) == Some(true));
    world.lab.stop(THIRD);
    world.lab.edit(HOME, |text| text.replace(&REGIONS[HOME].stand_in_line(REGIONS[OTHER]), ""));
    world.lab.apply(HOME);
    assert!(!is_exported(&world.lab));
    wait_until("the withdrawal", || has_role(&world.lab) == Some(false));
    let document = world.lab.sites[OTHER].document();
    assert_eq!(document["regions"][home]["roles"]["stand_ins"], json!(["us-east"]));

    let named = ["region", "evacuate", home, "--stand-in", "us-east"];
    let refused = world.lab.sites[OTHER].exequatur(&named);
    assert!(refused.err.contains("is no approved stand-in"), "{refused:?}");
    let said = world.lab.sites[HOME].exequatur(&["region", "evacuate", home]).done();
    assert!(said.contains("no region stands in"), "{said}");
}

mod long {
    use std::net::SocketAddr;

    use exequatur_dev::kit::{Balancer, BalancerOptions, HomeNode};
    use exequatur_platform::net::loopback::free_port;
    use exequatur_testkit::{collector::Collector, jwt::header_of};

    use super::*;

    #[test]
    fn a_span_of_a_stand_in_names_both_regions() {
        let collector = Collector::start();
        let world = World::start_after(Plan::PRODUCT, None, |lab| {
            prepare(lab);
            lab.run_with(OTHER, &collector.variables());
        });
        evacuate(&world);
        let span = wait_for("the span", || {
            let mut spans = collector.spans().into_iter();
            spans.find(|span| span.name == format!("POST {PATH}/token"))
        });
        assert_eq!(span.resource["exequatur.region"], REGIONS[OTHER].name);
        world.lab.finish();
    }

    #[test]
    fn provider_key_source_is_configured_per_region() {
        let world = World::form_with(Plan::PRODUCT, |lab| {
            let elsewhere = "jwks_uri = \"http://127.0.0.1:1/keys\"\nlogout_audience";
            lab.edit(HOME, |text| text.replace("logout_audience", elsewhere));
            prepare(lab);
        });
        world.exchange(OTHER, "ada");
        world.wait_for_status("the keys of the provider `global` are not available here");
        world.lab.finish();
    }

    /// Evacuates the home region once its stand-in is ready, and returns the first token of the stand-in.
    fn evacuate(world: &World) -> String {
        let home = REGIONS[HOME].name;
        world.wait_for_status("us-east is ready to stand in");
        world.lab.sites[HOME].exequatur(&["region", "evacuate", home]).done();
        let reply = wait_for("a token of the stand-in", || {
            Some(world.ask_stand_in("ada", home)).filter(|reply| reply.status == 200)
        });
        reply.member("access_token").to_owned()
    }

    /// Returns the ids in a JWK set.
    fn key_ids(world: &World, node: usize, path: &str) -> Vec<Value> {
        let set = world.get_public(node, path).unwrap();
        set.json["keys"].as_array().unwrap().iter().map(|key| key["kid"].clone()).collect()
    }

    #[test]
    fn both_regions_publish_one_key_set_and_check_the_tokens_of_each_other() {
        let home = REGIONS[HOME].name;
        let mut world = World::form_after(prepare);
        let [kept, revoked] = ["ada", "grace"].map(|person| world.exchange(HOME, person).token);
        let own_keys = key_ids(&world, HOME, "/jwks");
        let first = evacuate(&world);
        let failover_key = header_of(&first)["kid"].clone();
        assert!(!own_keys.contains(&failover_key));
        wait_until("one key set", || {
            key_ids(&world, HOME, "/jwks") == key_ids(&world, OTHER, &format!("{PATH}/jwks"))
        });
        assert!(key_ids(&world, HOME, "/jwks").contains(&failover_key));
        assert!(!key_ids(&world, HOME, "/jwks/home").contains(&failover_key));
        assert!(!key_ids(&world, OTHER, "/jwks").contains(&failover_key));

        world.lab.kill(HOME);
        assert!(world.is_active_at_stand_in(PATH, &kept));
        let form = [("token", revoked.as_str())];
        world.ask_until(OTHER, &format!("{PATH}/revoke"), &form, |answer| answer.status == 200);
        assert!(!world.is_active_at_stand_in(PATH, &revoked));

        world.lab.start(HOME);
        world.lab.settle();
        let last = world.ask_stand_in("ada", home).member("access_token").to_owned();
        wait_until("the return", || {
            world.lab.sites[THIRD].exequatur(&["region", "return", home]).code == Some(0)
        });
        let is_active = |token: &str| {
            let is_final = |answer: &Answer| answer.status == 200;
            world.ask_until(HOME, "/introspect", &[("token", token)], is_final).json["active"]
                == true
        };
        assert_eq!([&kept, &last, &revoked].map(|token| is_active(token)), [true, true, false]);

        wait_until("the end of the stand-in", || world.in_service(OTHER, PATH).0 == 503);
        assert_ne!(header_of(&evacuate(&world))["kid"], failover_key, "a key counts only once");
        world.lab.finish();
    }

    /// While the home region is in service, the stand-in answers nothing for it.
    fn check_quiet_day(world: &World) {
        let early = world.ask_stand_in("ada", REGIONS[HOME].name);
        assert_eq!((early.status, early.error_id()), (503, "stand_in_not_asked"), "{early:?}");
        assert_eq!(world.in_service(OTHER, PATH), (503, "stand_in_not_asked".to_owned()));
        assert_eq!(world.in_service(HOME, ""), (204, String::new()));
        assert_eq!(world.get_public(OTHER, &format!("{PATH}/jwks")).unwrap().status, 503);
        world.wait_for_status("us-east is ready to stand in");
        let register =
            |region: usize| world.lab.sites[region].exequatur(&["region", "flows"]).done();
        let row = "| eu-central (EU) | us-east (US) |";
        assert!(register(HOME).contains(&format!("{row} 400 days |")));
        assert!(
            register(OTHER).contains(&format!("{row} 400 days |"))
                && !register(THIRD).contains(row)
        );
    }

    #[test]
    fn stand_in_gives_a_service_the_providers_ids_as_the_home_region_does() {
        let home = REGIONS[HOME].name;
        let world = World::form_after(prepare);
        let keeping = "[[resource]]\nsubject = 'provider'";
        world.lab.edit(HOME, |text| text.replacen("[[resource]]", keeping, 1));
        let succeed = |node: usize, words: &[&str]| {
            wait_until(&words.join(" "), || {
                matches!(world.lab.sites[node].exequatur(words).code, Some(0 | 4))
            });
        };
        succeed(HOME, &["apply", "--yes", "--overwrite", "--allow-irreversible"]);
        wait_until("the new term", || {
            world.lab.sites[OTHER].exequatur(&["approve"]).out.contains("the provider's ids")
        });
        succeed(OTHER, &["approve", home, "--yes"]);
        assert_eq!(payload_of(&world.exchange(HOME, "ada").token)["sub"], "ada");
        world.wait_for_status("us-east is ready to stand in");
        succeed(HOME, &["region", "evacuate", home, "--stand-in", "us-east"]);
        let reply = wait_for("a token of the stand-in", || {
            Some(world.ask_stand_in("ada", home)).filter(|reply| reply.status == 200)
        });
        let there = payload_of(reply.member("access_token"));
        assert_eq!(
            [&there["sub"], &there["provider_sub"], &there["exq_home"]],
            ["ada", "ada", home]
        );
        world.lab.finish();
    }

    /// An id does not show whose user it is. The home region has blocked `grace`.
    fn check_commands_without_home(world: &World) {
        let home = REGIONS[HOME].name;
        let option = format!("--home {home}");
        let check = ["check", "--provider", "global", "--from", "value"];
        assert!(world.operate(OTHER, "grace", &check).refused(3).contains(&option));
        let of_home = [&check[..], &["--home", home]].concat();
        wait_until("the block", || world.operate(OTHER, "grace", &of_home).code == Some(4));
        let missed = world.operate(OTHER, "grace", &OF_PERSON);
        assert!(missed.code == Some(4) && missed.err.contains(&option), "{}", missed.err);
    }

    /// After its return, the home region blocks a user whom only the stand-in has seen.
    fn check_referral(world: &World, id: &str, token: &str) {
        let home = REGIONS[HOME].name;
        let payload = payload_of(token);
        let sub = payload["sub"].as_str().unwrap();
        let length = ["--mode", "block", "--for", "1d"];
        let block = [&["subject", "--pseudonym", "--from", "value"][..], &length].concat();
        let referred = world.operate(OTHER, sub, &block);
        let referral = referred.out.trim().to_owned();
        assert!(referred.refused(3).contains(home) && !referral.contains(id));
        wait_until("the block", || world.operate(HOME, &referral, &block).code == Some(0));
        assert_eq!(world.try_exchange(HOME, id, 0).error_id(), "subject_blocked");

        let lift = ["lift", "--pseudonym", "--from", "value"];
        assert_eq!(world.operate(OTHER, sub, &lift).out.trim(), referral);
        world.operate(HOME, &referral, &lift).lifted();
        let by_id = [&OF_PERSON[..], &length, &["--home", home]].concat();
        assert!(world.operate(OTHER, id, &by_id).refused(3).contains("is in service"));
    }

    #[test]
    fn stand_in_serves_users_with_unchanged_pseudonyms() {
        let home = REGIONS[HOME].name;
        let mut world = World::form_after(prepare);
        let before = payload_of(&world.exchange(HOME, "ada").token);
        check_quiet_day(&world);
        world.exchange(HOME, "grace");
        let block = [&OF_PERSON[..], &["--mode", "block", "--for", "30d"]].concat();
        world.operate(HOME, "grace", &block).done();

        let evacuate = ["region", "evacuate", home, "--stand-in", "us-east"];
        world.lab.sites[HOME].exequatur(&evacuate).done();
        wait_until("the end of service", || {
            world.in_service(HOME, "") == (503, "region_out_of_service".to_owned())
        });
        world.lab.kill(HOME);
        let reply = wait_for("a token of the stand-in", || {
            Some(world.ask_stand_in("ada", home)).filter(|reply| reply.status == 200)
        });
        assert_eq!(world.in_service(OTHER, PATH), (204, String::new()));
        world.wait_for_status("us-east serves its users");
        assert_eq!(world.ask_stand_in("ada", "us-east").error_id(), "home_region_elsewhere");
        let token = reply.json["access_token"].as_str().unwrap();
        let there = payload_of(token);
        assert_eq!((&there["sub"], &there["aud"]), (&before["sub"], &before["aud"]));
        assert_eq!((&there["iss"], &there["exq_home"]), (&before["iss"], &home.into()));
        assert!(world.is_active_at_stand_in(PATH, token));
        assert!(
            !world.is_active_at_stand_in("", token),
            "it does not belong to a user of this region"
        );
        let blocked = world.ask_stand_in("grace", home);
        assert_eq!((blocked.status, blocked.error_id()), (400, "subject_blocked"), "{blocked:?}");

        check_commands_without_home(&world);

        // Operators of the stand-in end logins and clients of the other region in its name.
        let in_its_name = |words: &[&'static str]| [words, &["--home", home]].concat();
        let by_pseudonym = ["subject", "--pseudonym", "--from", "value"];
        world.operate(OTHER, there["sub"].as_str().unwrap(), &by_pseudonym).done();
        assert!(!world.is_active_at_stand_in(PATH, token));
        world.operate(OTHER, "ada", &in_its_name(&OF_PERSON)).done();
        assert_eq!(world.ask_stand_in("ada", home).error_id(), "login_revoked");
        let edsger = world.ask_stand_in("edsger", home);
        let edsger = edsger.json["access_token"].as_str().unwrap();
        assert!(world.is_active_at_stand_in(PATH, edsger));
        world.operate(OTHER, edsger, &["token", "--from", "value"]).done();
        assert!(!world.is_active_at_stand_in(PATH, edsger));
        let ask = |path: &str, token: &str| world.ask(OTHER, path, &[("token", token)]).unwrap();
        let opaque = format!("exr_{}", "AAEAAQ".to_owned() + &"A".repeat(37));
        let refused = ask(&format!("{PATH}/revoke"), &opaque);
        assert_eq!(refused.error(), (503, "revocation_elsewhere".into()), "a login at home");
        let block = ["client", CLIENT, "--mode", "block", "--for", "1h"];
        world.operate(OTHER, "", &in_its_name(&block)).done();
        assert_eq!(ask(&format!("{PATH}/introspect"), token).error_id(), "client_blocked");
        assert_eq!(ask("/introspect", token).status, 200, "this region has its own clients");
        world.operate(OTHER, "", &in_its_name(&["lift", "--client", CLIENT])).lifted();
        let elsewhere = ["revoke", "client", CLIENT, "--home", "ap-southeast"];
        let refused = world.lab.sites[OTHER].exequatur(&elsewhere);
        assert!(refused.refused(3).contains("does not stand in"));

        world.lab.start(HOME);
        world.lab.settle();
        let active = ["region", "return", home];
        // The region refuses to ask, with 3, until a leader has confirmed its view.
        let asked = wait_for("a region that can issue tokens", || {
            Some(world.lab.sites[HOME].exequatur(&active)).filter(|asked| asked.code != Some(3))
        });
        asked.refused(4);
        world.lab.sites[THIRD].exequatur(&active).done();
        let back = payload_of(&world.exchange(HOME, "barbara").token);
        assert_eq!(back.get("exq_home"), None);
        assert_eq!(
            world.try_exchange(HOME, "ada", 60).error_id(),
            "login_revoked",
            "it stays revoked at home"
        );
        wait_until("the end of the stand-in", || {
            world.ask_stand_in("edsger", home).error_id() == "stand_in_not_asked"
        });
        check_referral(&world, "edsger", edsger);
        world.lab.finish();
    }

    #[test]
    fn a_stand_in_that_issues_no_tokens_is_not_ready() {
        let mut world = World::form_with(Plan::PRODUCT, prepare);
        let node = world.lab.addresses(OTHER);
        let reason = || {
            let readiness = node.readiness().json;
            let mut checks = readiness["checks"].as_array().unwrap().iter();
            let own = checks.find(|check| check["name"] == "stand_ins")?;
            Some(own["reason"].as_str().unwrap_or_default().to_owned())
        };
        let run = |words: &[&str]| world.lab.sites[OTHER].exequatur(words);
        world.wait_for_status("us-east is ready to stand in");
        wait_until("a check that holds", || reason().is_some_and(|text| text.is_empty()));

        let evacuation = ["drill", "start", "evacuation", "--for", "1h"];
        wait_until("room for the drill", || run(&evacuation).code == Some(0));
        let cause = "issues no tokens (`exequatur help region_out_of_service`)";
        world.wait_for_status(cause);
        world.wait_for_status("NOT READY");
        let status = run(&["status"]);
        assert!(status.code == Some(4) && status.out.contains("NOT READY"), "{status:?}");
        wait_until("a degraded check", || reason().is_some_and(|text| text.contains(cause)));

        run(&["drill", "stop"]).done();
        world.wait_for_status("us-east is ready to stand in");
        wait_until("a check that holds again", || reason().is_some_and(|text| text.is_empty()));
        world.lab.finish();
    }

    /// Checks in a third region that a statement is genuine, and is about this file only.
    fn check_statement(world: &World, statement: &str, file: &str) {
        let third = &world.lab.sites[THIRD];
        let check =
            |statement, file| third.exequatur(&["audit", "verify", statement, "--file", file]);
        let said = check(statement, file).done();
        assert!(said.starts_with("signed by us-east:\n"), "{said}");
        assert!(said.contains("requested_by: \"eu-central\""), "{said}");
        assert!(check(statement, statement).refused(3).contains("another file"));
        let text = std::fs::read_to_string(statement).unwrap();
        let (signed, signature) = text.rsplit_once('.').unwrap();
        let reversed: String = signature.chars().rev().collect();
        let forged = third.path("forged.jwt").display().to_string();
        std::fs::write(&forged, format!("{signed}.{reversed}")).unwrap();
        assert!(check(&forged, file).refused(3).contains("not a valid statement"));
    }

    /// The region's bundle gives the drill the verdict of its report.
    fn check_evidence(world: &World, folder: &std::path::Path, report: &Value) {
        let audit = |site: usize, words: &[&str]| {
            world.lab.sites[site].exequatur(&[&["audit"], words, &["--output", "json"]].concat())
        };
        let [keys, bundle] =
            ["keys", "logs.tar"].map(|name| folder.join(name).display().to_string());
        std::fs::write(&keys, audit(THIRD, &["export", "keys"]).done()).unwrap();
        let last: Value =
            serde_json::from_str(&audit(HOME, &["show", "--last", "1"]).done()).unwrap();
        let last = last["records"][0]["seq"].to_string();
        wait_until("a final checkpoint", || {
            !audit(HOME, &["export", "checkpoint", "--record", &last]).out.is_empty()
        });
        audit(HOME, &["export", "--out", &bundle]).done();
        let mut evidence = Command::new(site::program());
        evidence.args(["audit", "evidence", &bundle, "--keys", &keys, "--output", "json"]);
        // The bundle's own period ends before the drill, if it has one.
        let evidence =
            evidence.args(["--drills-within", "1d", "--to", "2999-01-01"]).output().unwrap();
        assert!(String::from_utf8_lossy(&evidence.stderr).contains("not passed lately"));
        assert_eq!(evidence.status.code(), Some(4), "no evacuation was tested: {evidence:?}");
        let drill = serde_json::from_slice::<Value>(&evidence.stdout).unwrap()["drills"][0].clone();
        assert_eq!([&drill["drill"], &drill["verdict"]], [&report["drill"], &report["verdict"]]);
    }

    /// Writes the report of a drill that an operator has stopped. A region that stayed signs it,
    /// and every region can verify it.
    fn file_report(world: &World) {
        let drill = |words: &[&str]| world.lab.sites[HOME].exequatur(&[&["drill"], words].concat());
        let folder = world.lab.sites[HOME].path("drills");
        let file = |name: &str| folder.join(name).display().to_string();
        wait_until("the report", || {
            let said = drill(&["report", "--out", &folder.display().to_string()]);
            said.out.contains("signed by us-east")
        });
        let [statement, json] = ["report.jwt", "report.json"].map(file);
        check_statement(world, &statement, &json);
        let own =
            ["report", "--out", &folder.display().to_string(), "--signed-by", REGIONS[HOME].name];
        assert!(drill(&own).refused(1).contains("was in the drill"));
        let report = std::fs::read(folder.join("report.json")).unwrap();
        let report: Value = serde_json::from_slice(&report).unwrap();
        let clients = report["live"]["clients"].as_array().unwrap();
        let own = clients.iter().find(|client| client["client"] == CLIENT).unwrap();
        assert!(own["tokens"].as_u64() > Some(0), "{own}");
        check_evidence(world, &folder, &report);

        assert_eq!(report["verdict"], "pass", "{report:#}");
        assert_eq!(report["live"]["ended_because"], "stopped", "{report:#}");

        let began = report["live"]["began_at"].as_f64().unwrap();
        let seen = |after: f64, served: bool| {
            let at = began + after;
            json!({"client": CLIENT, "at": at, "served": served})
        };
        let observed = file("observed.jsonl");
        let out = file("confirmed");
        let confirm = ["report", "--out", &out, "--clients", &observed];
        std::fs::write(&observed, format!("{}\n{{}}\n", seen(0.5, false))).unwrap();
        assert!(drill(&confirm).refused(1).contains("observed.jsonl`, line 2: "));
        std::fs::write(&observed, format!("{}\n\n{}\n", seen(0.5, false), seen(45.5, true)))
            .unwrap();
        let said = wait_for("the next signature", || {
            let said = drill(&confirm);
            (!said.err.contains("signs at most one report in")).then_some(said)
        });
        assert!(said.out.starts_with("region-loss: fail\nthe drill began at 2"), "{said:?}");
        assert!(said.refused(4).contains("its verdict is `fail`"));
        let report = std::fs::read(folder.join("confirmed/report.json")).unwrap();
        let report: Value = serde_json::from_slice(&report).unwrap();
        assert_eq!(report["live"]["clients"][0]["observed_s"], 45.0, "{report:#}");
    }

    #[test]
    fn a_region_that_is_lost_in_a_drill_comes_back_by_itself() {
        let home = REGIONS[HOME].name;
        let mut world = World::form_with(Plan { balancer: true, ..Plan::PRODUCT }, |lab| {
            prepare(lab);
            lab.name_stand_in(THIRD, OTHER);
        });
        world.exchange(HOME, "ada");
        wait_until("a stand-in that is ready", || {
            world.ask_stand_in("ada", home).error_id() == "stand_in_not_asked"
        });
        let drill = |world: &World, words: &[&str]| {
            world.lab.sites[HOME].exequatur(&[&["drill"], words].concat())
        };
        let begin = |world: &World| {
            let plan = ["start", "region-loss", "--stand-in", "us-east", "--for", "25m"];
            wait_until("room for the drill", || drill(world, &plan).code == Some(0));
            wait_until("a token of the stand-in", || world.ask_stand_in("ada", home).status == 200);
            let refused = world.try_exchange(HOME, "ada", 60);
            assert_eq!((refused.status, refused.error_id()), (503, "region_out_of_service"));
        };
        let is_back = |world: &World| world.in_service(HOME, "") == (204, String::new());

        for verb in [&["start", "--dry-run"][..], &["start"]] {
            let said =
                drill(&world, &[verb, &["region-loss", "--stand-in", "ap-southeast"]].concat());
            assert!(said.refused(3).contains("is no approved stand-in"), "{verb:?}");
        }
        assert!(is_back(&world), "a drill that cannot begin has no effect");
        let balancer = probe::start_balancer(&mut world.lab, &[HOME], &[OTHER]);
        let mut probing = probe::start_probe(&world.lab.sites[HOME], &["--stand-in", "us-east"]);
        probing.wait_for_line(probe::SWITCHED);
        drill(&world, &["start", "evacuation"]).refused(3);
        wait_until("the refusal of a second drill", || {
            let second = ["drill", "start", "region-loss", "--stand-in", "us-east"];
            let said = world.lab.sites[THIRD].exequatur(&second);
            said.err.contains("another region is in a drill")
        });
        drill(&world, &["stop"]).done();
        wait_until("the end of the drill", || is_back(&world));

        assert!(probing.ended().success(), "{}", probing.log());
        drop(balancer);
        file_report(&world);

        begin(&world);
        world.lab.kill(OTHER);
        wait_until("the end of a drill without its stand-in", || is_back(&world));
        world.lab.start(OTHER);
        world.lab.settle();

        begin(&world);
        world.lab.kill(HOME);
        world.lab.start(HOME);
        wait_until("the start of the node", || world.get_public(HOME, "/in-service").is_ok());
        wait_until("the end of a drill without its node", || is_back(&world));
        let folder = world.lab.sites[HOME].path("killed").display().to_string();
        let said = drill(&world, &["report", "--out", &folder]).out;
        assert!(
            said.starts_with("region-loss: aborted\n") && said.contains("node that ran"),
            "{said}"
        );
        world.lab.settle();
        world.lab.finish();
    }

    /// Returns who has issued the token that each client library gets through the balancer.
    fn visit(world: &World, balancer: SocketAddr, federation: &Value) -> [Value; 3] {
        let home = REGIONS[HOME].name;
        let resource = format!("https://api.{home}.example/orders");
        let plan = json!({
            "federation": federation,
            "client": CLIENT,
            "secret": SECRET,
            "services": {},
            "resources": [resource],
            "people": { "ada": world.sign(&world.claims("ada", home, 60)) },
            "nodes": { format!("{home}.id.example"): format!("http://{balancer}") },
        });
        let file = world.lab.sites[OTHER].path("visit.json");
        std::fs::write(&file, plan.to_string()).unwrap();
        programs::visits(&file)
            .map(|mut program| programs::run(&mut program)["ada"][&resource].clone())
    }

    #[test]
    fn client_libraries_reach_the_stand_in_at_the_address_of_the_home_region() {
        let mut world = World::form_with(Plan::PRODUCT, prepare);
        let issuer = "https://eu-central.id.example";
        let operations = world.lab.addresses(HOME).operations;
        let origin = |node: usize| format!("http://{}", world.lab.sites[node].public());
        let listen = free_port().unwrap();
        let options = BalancerOptions {
            listen,
            issuer: issuer.to_owned(),
            nodes: vec![HomeNode { origin: origin(HOME), operations }],
            stand_ins: vec![origin(OTHER) + PATH],
            certificate: None,
            authority_pem: None,
        };
        let balancer = Balancer::start(options).unwrap();
        balancer.wait_for_home().unwrap();
        let file = world.lab.sites[HOME].exequatur(&["config", "export"]).done();
        let federation: Value = serde_json::from_str(&file).unwrap();
        assert_eq!(visit(&world, listen, &federation), [issuer; 3]);
        assert_eq!(balancer.requests_to_stand_ins(), 0);

        // At first, the region answers that it does not serve users. Then it is down.
        evacuate(&world);
        balancer.wait_for_stand_in().unwrap();
        assert_eq!(visit(&world, listen, &federation), ["stand-in"; 3]);
        world.lab.kill(HOME);
        assert_eq!(visit(&world, listen, &federation), ["stand-in"; 3]);
        world.lab.start(HOME);
        world.lab.settle();
        world.lab.finish();
    }
}
