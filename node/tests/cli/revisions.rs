//! `plan`, `apply`, the watch, and the commands of `config` that need a running node.

use std::{fs, os::unix::fs::PermissionsExt as _};

use exequatur_lab::harness::{
    cli::{
        region::{Region, answers},
        running::{CLOSED, ORDERS, Running},
    },
    region::REGION,
};
use exequatur_testkit::wait::wait_until;
use rustix::process::Signal;

#[test]
fn the_commands_of_the_guide_work_in_their_order() {
    let lab = Running::start();
    let page = concat!(
        include_str!("../../docs/operate/changes.md"),
        include_str!("../../docs/operate/clients.md"),
        include_str!("../../docs/operate/roll-back.md"),
        include_str!("../../docs/operate/trial.md"),
        include_str!("../../docs/reference/revisions.md"),
    );
    let add_rule = |id: &str| lab.write(&(lab.text() + &CLOSED.replace("closed", id)));
    let mut said = String::new();
    let mut commands = 0;
    for line in page.lines().map(str::trim_start) {
        if line.starts_with("revision ") && line.contains(" is in force on ") {
            let expected = line.replace("3 of 3 running machines", "1 of 1 running machine");
            assert!(said.contains(&expected), "{expected}\n{said}");
        }
        let Some(command) = line.strip_prefix("eu# exequatur ") else { continue };
        match command {
            "plan" => add_rule("first"),
            "apply --shadow" => add_rule("tried"),
            "apply --allow-irreversible" => {
                lab.write(&(lab.text() + "\n[audit]\nkeep = \"30d\"\n"));
            }
            "config history" => {
                add_rule("mistake");
                lab.run(&["apply", "--yes"]).done();
            }
            _ => {}
        }
        let (words, quoted) = command.split_once(" \"").unzip();
        let mut words: Vec<&str> = words.unwrap_or(command).split(' ').chain(quoted).collect();
        if command.starts_with("apply") || command.ends_with("--finish") {
            words.push("--yes");
        }
        let answer = lab.run(&words);
        // The region's provider cannot be reached from here.
        assert_eq!(answer.code, Some(if command == "status" { 4 } else { 0 }), "{}", answer.err);
        said = answer.out;
        commands += 1;
    }
    assert_eq!((commands, lab.revision()), (14, 9));
}

#[test]
fn a_client_is_added_and_its_secret_is_rotated_without_a_restart() {
    let mut lab = Running::start();
    let old = lab.add_client("billing");
    assert_eq!(lab.token("billing", &old).status, 200);
    assert!(lab.text().starts_with(REGION.trim_end()), "the file keeps its text");

    let rotate = ["config", "rotate-secret", "billing"];
    let new = lab.json(&rotate)["client_secret"].as_str().unwrap().to_owned();
    assert!(lab.run(&rotate).failed(1).contains("two secrets already"));
    assert_eq!([&old, &new].map(|secret| lab.token("billing", secret).status), [200, 200]);
    let finish =
        |unused| lab.run(&[&rotate[..], &["--finish", "--yes", "--unused-for", unused]].concat());
    assert!(finish("1h").failed(3).contains("the old secret was last used"));
    assert!(finish("0s").done().contains("revision 4 is in force on 1 of 1 running machine"));
    assert_eq!([&old, &new].map(|secret| lab.token("billing", secret).status), [401, 200]);

    let back = lab.run(&["config", "rollback"]);
    assert!(
        back.failed(3).contains("restores a secret of `billing` that revision 4 removed"),
        "{}",
        back.err
    );
    assert!(
        lab.run(&["config", "rollback", "--restore-credentials"]).done().contains("it equals 3")
    );
    assert_eq!(lab.token("billing", &old).status, 200);

    let records = lab.json(&["audit", "show", "--last", "100"]).to_string();
    assert_eq!(records.matches("revision_applied").count(), 4, "{records}");
    // The log is complete only after the node has ended.
    assert!(lab.node.terminate().success());
    assert!(!records.contains(&old) && !lab.node.log().contains(&old));
}

#[test]
fn a_removed_client_returns_with_its_own_secret_only_on_request() {
    let lab = Running::start();
    let without_client = lab.text();
    let secret = lab.add_client("billing");
    lab.write(&without_client);
    lab.run(&["apply", "--yes", "--overwrite", "--allow-irreversible"]).done();

    let back = lab.run(&["config", "rollback"]);
    assert!(
        back.failed(3).contains("restores a secret of `billing` that revision 3 removed"),
        "{}",
        back.err
    );
    assert_eq!(lab.token("billing", &secret).status, 401);
    lab.run(&["config", "rollback", "--restore-credentials"]).done();
    assert_eq!(lab.token("billing", &secret).status, 200);
}

#[test]
fn a_removed_client_whose_secret_has_stayed_valid_returns_without_a_flag() {
    let lab = Running::start();
    let secret = lab.add_client("billing");
    let without_twin = lab.text();
    let twin = without_twin.rsplit_once("[[client]]").unwrap().1.replace("billing", "twin");
    for text in [format!("{without_twin}\n[[client]]{twin}"), without_twin] {
        lab.write(&text);
        lab.run(&["apply", "--yes", "--overwrite", "--allow-irreversible"]).done();
    }
    assert_eq!(["billing", "twin"].map(|id| lab.token(id, &secret).status), [200, 401]);
    lab.run(&["config", "rollback"]).done();
    assert_eq!(lab.token("twin", &secret).status, 200);
}

#[test]
fn a_broken_rule_is_rolled_back_and_then_repaired() {
    let lab = Running::start();
    let secret = lab.add_client("billing");
    let good = lab.text();
    lab.write(&format!("{good}{CLOSED}"));
    lab.wait_for_status("were changed, and are not applied");
    assert!(lab.run(&["apply"]).failed(1).contains("add --yes"));
    let plan = lab.json(&["plan"]);
    assert!(plan["forbids"].to_string().contains("closed/1"), "{plan}");
    assert_eq!(lab.run(&["plan", "--exit-code"]).code, Some(4));
    assert!(lab.run(&["apply", "--plan", "0123456789abcdef"]).failed(3).contains("plan again"));
    assert_eq!(lab.token("billing", &secret).status, 200);
    lab.run(&["apply", "--plan", plan["id"].as_str().unwrap(), "--reason", "a test"]).done();
    assert_eq!(lab.token("billing", &secret).error_id(), "condition_not_met");

    assert!(lab.run(&["config", "rollback"]).done().contains("revision 4 is in force"));
    assert_eq!(lab.token("billing", &secret).status, 200);
    let history = lab.run(&["config", "history"]).done();
    assert!(
        history.contains("added condition[\"closed\"] (a test)") && history.contains("back to 2"),
        "{history}"
    );
    lab.write(&format!("{good}{}", CLOSED.replace("> 0", "> 7")));
    assert!(lab.run(&["apply", "--yes"]).done().contains("revision 5"));
    lab.run(&["config", "export", "revision", "2"]).done();
    assert_eq!(lab.text(), good);
}

#[test]
fn the_tokens_of_a_removed_client_end() {
    let lab = Running::start();
    let before = lab.text();
    let secret = lab.add_client("billing");
    assert_eq!(lab.token("billing", &secret).status, 200);
    lab.write(&before);
    assert!(lab.run(&["apply", "--yes"]).done().contains("the tokens of `billing` end"));
    assert_eq!(lab.token("billing", &secret).status, 401);
    wait_until("the revocation", || {
        lab.node.log().contains("revoked the tokens of removed clients")
    });
}

#[test]
fn a_start_applies_nothing_and_survives_any_file() {
    let mut lab = Running::start();
    let secret = lab.add_client("billing");
    let good = lab.text();
    let foreign = good.replace("eu-central", "us-east");
    for text in
        [REGION, "", "oops", good.split_at(good.len() - 9).0, &"#".repeat(5_000_000), &foreign]
    {
        lab.write(text);
        assert_eq!(lab.run(&["status", "--live"]).code, Some(0));
        lab.restart(&[]);
        answers(&mut lab.node);
        assert_eq!(lab.token("billing", &secret).status, 200);
        lab.wait_for_status("the files of ");
    }
    assert_eq!(lab.run(&["revoke", "client", "billing"]).code, Some(0));
    let shown = lab.run(&["audit", "show"]);
    assert!(
        shown.code == Some(0) && shown.err.contains("last working configuration"),
        "{}",
        shown.err
    );
    fs::remove_file(lab.region.path("region.toml")).unwrap();
    lab.run(&["config", "export", "revision"]).done();
    assert_eq!((lab.text(), lab.revision()), (good, 2));
}

#[test]
fn plan_refuses_what_a_start_would_and_names_what_needs_a_restart() {
    let lab = Running::start();
    let rsa = REGION.replace("[[resource]]", "[[resource]]\nalgorithm = \"RS256\"");
    for (text, cause) in [
        (REGION.replace("preset =", "ca_file = \"none.pem\"\npreset ="), "lacks the certificates"),
        (rsa.clone(), "only if the machine's own file has `algorithm = \"RS256\"`"),
        (rsa.clone(), "get keys for RS256. Their services fail"),
    ] {
        lab.write(&text);
        for command in [&["plan"][..], &["apply", "--yes"]] {
            let refused = lab.run(command);
            assert!(refused.failed(3).contains(cause), "{}", refused.err);
        }
    }
    lab.write(
        &REGION.replace(
            "\"127.0.0.1:0\"\nplain",
            "\"192.0.2.1:9090\"\noperations_public = true\nplain",
        ),
    );
    assert!(lab.run(&["plan"]).failed(1).contains("cannot listen on 192.0.2.1"));
    lab.write(&rsa);
    // The next step works while the node runs.
    lab.run(&["init"]).done();
    assert!(lab.run(&["apply", "--yes"]).done().contains("revision 2"));
    let secret = lab.add_client("billing");
    wait_until("a token with the new key", || lab.token("billing", &secret).status == 200);

    let limits =
        "\n[limits]\nconnections = 7\n[[audit.stream]]\nname = \"siem\"\nto = \"file:events\"\n";
    lab.write(&format!("{}{limits}", lab.text()));
    let applied = lab.run(&["apply", "--yes"]);
    assert!(applied.failed(4).contains("limits.connections\nrestart this node"), "{}", applied.err);
    let applied = applied.out;
    assert!(applied.contains("need a restart:\n  limits.connections: 4096 -> 7\n"), "{applied}");
    wait_until("the stream", || {
        fs::read_to_string(lab.region.path("streams/events")).is_ok_and(|events| !events.is_empty())
    });
    lab.wait_for_status("machine settings that need a restart");
}

#[test]
fn a_candidate_is_compared_shared_and_withdrawn() {
    let lab = Running::start();
    let secret = lab.add_client("billing");
    let good = lab.text();
    lab.write(&format!("{good}{CLOSED}\n[audit]\nkeep = \"1d\"\n"));
    assert!(
        lab.run(&["apply", "--share", "5%", "--yes"])
            .failed(3)
            .contains("`audit.keep` changes too")
    );
    lab.run(&["apply", "--shadow", "--yes", "--allow-irreversible"]).done();
    assert_eq!(lab.token("billing", &secret).status, 200);
    lab.wait_for_status("would get no token");

    lab.write(&format!("{good}{CLOSED}"));
    lab.run(&["apply", "--share", "100%", "--yes"]).done();
    assert_eq!(lab.token("billing", &secret).error_id(), "condition_not_met");
    assert!(
        lab.run(&["config", "rollback", "--reason", "too strict"]).done().contains("withdrawn")
    );
    assert_eq!((lab.token("billing", &secret).status, lab.revision()), (200, 2));
    lab.wait_for_status("was withdrawn: too strict");
    assert!(lab.run(&["config", "rollback"]).failed(3).contains("already withdrawn"));
    assert!(lab.run(&["config", "rollback", "1"]).done().contains("it equals 1"));
}

#[test]
fn a_watch_applies_changes_but_undoes_no_rollback_and_restores_no_secret() {
    let mut lab = Running::start();
    let first = lab.text();
    let secret = lab.add_client("billing");
    let good = lab.text();
    lab.write(&format!("{good}{CLOSED}"));
    lab.node.signal(Signal::HUP);
    wait_until("the revision after SIGHUP", || lab.revision() == 3);
    lab.run(&["config", "rollback"]).done();

    // The files equal revision 3.
    lab.restart(&["--watch"]);
    answers(&mut lab.node);
    lab.node.signal(Signal::HUP);
    lab.node.wait_for_line("the files equal revision 3");
    assert_eq!(lab.token("billing", &secret).status, 200);

    lab.write(&first);
    wait_until("the removal", || lab.token("billing", &secret).status == 401);
    lab.write(&good);
    lab.wait_for_status("this restores a secret of `billing`");
    assert_eq!((lab.token("billing", &secret).status, lab.revision()), (401, 5));
    assert!(lab.run(&["config", "history", "--last", "1"]).done().contains("  watch  "));
}

#[test]
fn a_watch_applies_a_revert_that_comes_with_a_restart() {
    let mut lab = Running::start();
    lab.restart(&["--watch"]);
    answers(&mut lab.node);
    lab.write(&format!("{REGION}{CLOSED}"));
    wait_until("the change", || lab.revision() == 2);

    assert!(lab.node.terminate().success());
    lab.write(REGION);
    lab.node = lab.region.start_with(&["--watch"]);
    answers(&mut lab.node);
    wait_until("the revert", || lab.revision() == 3);
    assert_eq!(lab.run(&["config", "show"]).done(), REGION);
}

#[test]
fn each_rollback_goes_further_back() {
    let lab = Running::start();
    for id in ["first", "second"] {
        lab.write(&(lab.text() + &CLOSED.replace("closed", id)));
        lab.run(&["apply", "--yes"]).done();
    }
    for equals in ["it equals 2", "it equals 1"] {
        assert!(lab.run(&["config", "rollback"]).done().contains(equals), "{equals}");
    }
    assert!(lab.run(&["config", "rollback"]).failed(3).contains("no earlier revision"));
    assert!(lab.run(&["apply", "--yes"]).failed(3).contains("would undo the rollback"));
    assert!(lab.run(&["config", "rollback", "3"]).done().contains("revision 6 is in force"));
}

#[test]
fn another_order_of_scopes_is_no_difference() {
    let with = |scopes: &str| REGION.replace("[\"orders:read\"]", scopes);
    let lab = Running::start_in(Region::with(&with("['a', 'b']")));
    let old = lab.region.file("old.toml", &lab.text());
    for (scopes, code) in [("['b', 'a']", 0), ("['b', 'c']", 4)] {
        lab.write(&with(scopes));
        for from in [&[][..], &["--from", &old]] {
            let planned = lab.run(&[&["plan", "--exit-code"], from].concat());
            assert_eq!(planned.code, Some(code), "{}{}", planned.out, planned.err);
        }
    }
}

#[test]
fn a_read_only_file_gets_its_lines_printed() {
    let lab = Running::start();
    fs::set_permissions(lab.region.path("region.toml"), fs::Permissions::from_mode(0o444)).unwrap();
    let printed = lab.run(&["config", "add-client", "billing", "--resource", ORDERS]).done();
    assert!(printed.contains("nothing was applied") && lab.revision() == 1, "{printed}");
    lab.write(&format!("{REGION}\n{}", printed.split_at(printed.find("[[client]]").unwrap()).1));
    assert!(lab.run(&["apply", "--yes"]).done().contains("revision 2"));
}

#[test]
fn the_schema_for_editors_names_the_region() {
    let text = Region::new().run(&["config", "schema", "conditions"]).done();
    for name in ["orders-gateway", "orders:read", "email_domain"] {
        assert!(text.contains(name), "{name}\n{text}");
    }
}

#[test]
fn starts_revisions_and_heartbeats_record_the_guarantees() {
    let never = |claim: &str| format!("\n[[never]]\nclaims = ['{claim}']\noutside = ['EU']\n");
    let first = format!("{REGION}{}\n[audit]\nheartbeat = '1s'\n", never("/email"));
    let lab = Running::start_in(Region::with(&first));
    let recorded = |event: &str| {
        let shown = lab.json(&["audit", "show", "--event", event, "--last", "1"]);
        shown["records"][0]["record"]["guarantees"].to_string()
    };
    assert_eq!(recorded("node_started"), r#"["`/email` never leaves EU"]"#);

    lab.write(&(lab.text() + &never("/name")));
    let said = lab.run(&["apply", "--yes"]).done();
    assert!(said.contains("new guarantees:\n  `/name` never leaves EU\n"), "{said}");
    let both = r#"["`/email` never leaves EU","`/name` never leaves EU"]"#;
    for event in ["revision_applied", "heartbeat"] {
        wait_until(event, || recorded(event) == both);
    }
}

#[test]
fn only_the_whole_id_of_a_plan_applies_it() {
    let lab = Running::start();
    lab.write(&format!("{REGION}{CLOSED}"));
    let id = lab.json(&["plan"])["id"].as_str().unwrap().to_owned();
    assert_eq!(id.len(), 64);
    for digits in [16, 32, 63] {
        let refused = lab.run(&["apply", "--plan", id.split_at(digits).0]);
        assert!(refused.failed(3).contains("must have all 64"), "{}", refused.err);
    }
    assert!(lab.run(&["apply", "--plan", &"0".repeat(64)]).failed(3).contains("plan again"));
    lab.run(&["apply", "--plan", &id]).done();
}

#[test]
fn candidates_stay_in_the_history_and_the_log_has_them_whole() {
    let lab = Running::start();
    let email = "\n[[claim]]\nfrom = \"/email\"\nclass = \"contact\"\naction = \"keep\"\n";
    let released = REGION.replace("claims   = [", "claims   = [\"email\", ") + email;
    lab.write(&released);
    lab.run(&["apply", "--share", "100%", "--yes", "--reason", "first try"]).done();
    assert!(lab.run(&["config", "show"]).err.contains("a candidate applies to 100.00 %"));
    assert!(lab.run(&["config", "history"]).done().contains("which applies to 100.00 %"));
    lab.run(&["config", "rollback"]).done();

    lab.region.file(
        "night.cedar",
        "forbid (principal, action, resource) when { context.time.weekday > 7 };",
    );
    let in_file = format!("{REGION}\n[[condition]]\nid = \"night\"\nfile = \"night.cedar\"\n");
    lab.write(&in_file);
    lab.run(&["apply", "--shadow", "--yes"]).done();
    // These need several records, and more than the six tables that a header names.
    let client = |number| {
        format!(
            "\n[[client]]\nid = \"many-{number}\"\ngrants = []\n\
             auth = {{ private_key_jwt = \"http://127.0.0.1:9/{number}?key=not-for-the-log\" }}\n"
        )
    };
    lab.write(&(REGION.to_owned() + &(0..40).map(client).collect::<String>()));
    lab.run(&["apply", "--yes"]).done();

    let history = lab.run(&["config", "history"]).done();
    let numbers: Vec<_> =
        history.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert_eq!(numbers, ["1", "-", "-", "2"], "{history}");
    assert!(history.contains("(first try)") && !history.contains("which"), "{history}");
    let first = history.split_once("candidate ").unwrap().1.split_once(':').unwrap().0;
    assert_eq!(lab.run(&["config", "show", "--candidate", first]).done(), released);
    assert_eq!(lab.run(&["config", "show", "--candidate"]).done(), in_file);
    assert!(lab.run(&["config", "show", "--candidate", ""]).failed(3).contains("several"));

    let described = |target: &str| {
        let records =
            lab.records().into_iter().filter(|record| record["action"] == "describe_change");
        let parts = records.filter(|record| record["target"].as_str().unwrap().starts_with(target));
        parts.map(|record| record["reason"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert!(described(&format!("candidate {first}")).concat().contains("-> [\"email\", \"roles\""));
    assert!(described("candidate ").concat().contains("weekday > 7"));
    let parts = described("revision 2 ");
    let whole = parts.concat();
    assert!(parts.len() > 1 && !whole.contains("not-for-the-log"), "{whole}");
    assert!(
        (0..40).all(|number| whole.contains(&format!("client[\"many-{number}\"].id"))),
        "{whole}"
    );
}
