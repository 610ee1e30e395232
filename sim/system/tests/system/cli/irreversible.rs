//! Changes that cannot be undone, on every path by which a revision is made, and the search for a
//! person after them.

use std::fs;

use exequatur_lab::harness::{
    cli::{
        exequatur,
        region::{Region, answers},
        run,
        running::{OLD, Running, with_provider},
    },
    region::REGION,
};
use exequatur_testkit::{keys::Key, wait::wait_until};
use rustix::process::Signal;
use serde_json::json;

const NEW: &str = "https://id.example.net/realms/global";
const FLAG: &str = "--allow-irreversible";

#[test]
fn another_name_for_the_users_is_counted_and_needs_the_flag() {
    let key = Key::ec();
    let lab = Running::start_in(with_provider(&key));
    let first = lab.text();
    let ada = lab.sub(&key, OLD, "ada");
    lab.sub(&key, OLD, "bob");
    lab.block("bob");
    let swapped =
        first.replace(&format!("\"{OLD}\""), &format!("\"{NEW}\"\nissuer_aliases = [\"{OLD}\"]"));
    let counts = "\n    blocks of users, of all providers: 1\n    disabled accounts, of all providers: 0\n    \
                  logouts, of all providers: 0\n    stored logins: 2\n    records of tokens of this provider: 2\n";
    let tokens = "recorded tokens with the present names: 2\n";
    for (text, key_name, counted) in [
        (swapped.clone(), "provider[\"global\"].issuer", counts),
        (first.replace(OLD, NEW), "provider[\"global\"].issuer", counts),
        (
            first.replace("preset =", "profile.subject = [\"/oid\"]\npreset ="),
            "].profile.subject",
            counts,
        ),
        (first.replace("[[resource]]", "[[resource]]\nsector = \"shop\""), "].sector", tokens),
        (
            first.replace("[[resource]]", "[[resource]]\nsubject = \"lowercase\""),
            "].subject",
            tokens,
        ),
        (
            first.split_once("[[resource]]").unwrap().0.to_owned(),
            "client: ",
            "unexpired tokens: 2\n",
        ),
    ] {
        lab.write(&text);
        let refused = lab.run(&["apply", "--yes"]);
        assert!(
            refused.failed(3).contains(key_name) && refused.err.contains(FLAG),
            "{}",
            refused.err
        );
        assert!(
            refused.out.contains("cannot be undone:") && refused.out.contains(counted),
            "{}",
            refused.out
        );
    }
    lab.write(&swapped);
    let plan = lab.run(&["plan"]).done();
    assert!(plan.contains(&format!("keep \"{OLD}\" as `issuer`")), "{plan}");
    let advised: Vec<_> =
        plan.split_once("exactly this: exequatur ").unwrap().1.split_whitespace().collect();
    exequatur(&advised[..advised.len() - 1]).failed(3);
    assert!(lab.run(&["apply", "--shadow", "--yes"]).failed(3).contains("apply --shadow --allow"));
    assert_eq!(
        (lab.sub(&key, OLD, "ada"), lab.exchange(&key, OLD, "bob").status),
        (ada.clone(), 400)
    );

    exequatur(&advised).done();
    assert_ne!(lab.sub(&key, OLD, "ada"), ada);
    assert!(json!(lab.records()).to_string().contains("cannot be undone: provider"));
    // Services have met the new names by now, so the way back needs the flag too.
    let back = lab.run(&["config", "rollback"]);
    assert!(back.failed(3).contains("config rollback 1 --allow-irreversible"), "{}", back.err);
    lab.run(&["config", "rollback", "1", FLAG]).done();
    assert_eq!(lab.sub(&key, OLD, "ada"), ada);
}

#[test]
fn a_share_with_other_pseudonyms_needs_the_flag() {
    let rule = "\n[[claim]]\nfrom = \"/oid\"\nclass = \"identity\"\naction = \"pseudonymise\"\nto = \"staff\"\n";
    let lab = Running::start_in(Region::with(&format!("{REGION}{rule}")));
    lab.write(&lab.text().replace("/oid", "/badge"));
    let refused = lab.run(&["apply", "--share", "5%", "--yes"]);
    assert!(
        refused.failed(3).contains("apply --share 5.00% --allow-irreversible"),
        "{}",
        refused.err
    );
    lab.run(&["apply", "--share", "5.00%", FLAG, "--yes"]).done();
    lab.run(&["apply", "--yes"]).failed(3);
}

#[test]
fn a_watch_and_sighup_make_no_change_that_cannot_be_undone() {
    let mut lab = Running::start();
    lab.write(&format!("{REGION}\n[audit]\nkeep = \"20s\"\n"));
    lab.node.signal(Signal::HUP);
    wait_until("the outcome", || {
        lab.node.log().contains("SIGHUP has applied nothing") || lab.revision() > 1
    });
    assert_eq!(lab.revision(), 1);

    // The files change while no node runs.
    lab.write(&REGION.replace(OLD, NEW));
    lab.restart(&["--watch"]);
    answers(&mut lab.node);
    lab.wait_for_status("cannot be undone: provider[\"global\"].issuer");
    lab.write(REGION.split_once("[[resource]]").unwrap().0);
    lab.wait_for_status("this removes 1 of the 1 clients");
    assert_eq!(lab.revision(), 1);
    lab.run(&["apply", "--yes", FLAG]).done();
    wait_until("the end of the refusal", || !lab.run(&["status"]).out.contains("were not applied"));
}

#[test]
fn a_start_without_revisions_makes_no_such_change_either() {
    let mut lab = Running::start();
    assert!(lab.node.terminate().success());
    // The database and the ledger are lost. The keys and the copy of the revision remain.
    for name in ["cluster", "cluster.rollback_guard"] {
        fs::rename(lab.region.path(name), lab.region.path(&format!("{name}.lost"))).unwrap();
    }
    let forget = "import sqlite3, sys; sqlite3.connect(sys.argv[1]).executescript('DELETE FROM region_note')";
    let database = lab.region.path("region.db").display().to_string();
    run("python3", "", ["-c", forget, &database]).done();
    lab.write(&format!("{REGION}\n[audit]\nkeep = \"20s\"\n"));
    assert_eq!(lab.run(&["init"]).code, Some(0));
    lab.node = lab.region.start();
    lab.node.wait_for_line("operations=");
    let shown = lab.run(&["config", "show"]);
    assert!(shown.failed(3).contains("cannot be undone: audit.keep"), "{}", shown.err);
    lab.run(&["apply", "--yes"]).failed(3);
    assert!(lab.run(&["apply", "--yes", FLAG]).out.contains("revision 1 is in force"));
}

#[test]
fn a_rollback_keeps_the_longer_periods_and_only_the_flag_shortens_them() {
    let key = Key::ec();
    let region = with_provider(&key);
    let base = fs::read_to_string(region.path("region.toml")).unwrap();
    let short = format!(
        "{base}\n[audit]\nkeep = \"1s\"\nrecords = {{ requests = \"1d\", changes = \"2d\" }}\n"
    );
    region.file("region.toml", &short);
    let lab = Running::start_in(region);
    let wider = base.replace("[\"orders:read\"]", "[\"orders:read\", \"orders:write\"]");
    lab.write(&format!("{wider}\n[audit]\nkeep = \"400d\"\nminimum = \"366d\"\n"));
    lab.run(&["apply", "--yes"]).done();
    lab.sub(&key, OLD, "ada");

    let said = lab.run(&["config", "rollback"]).done();
    for kept in [
        "keep = \"400d\"",
        "minimum = \"366d\"",
        "records.requests = \"400d\"",
        "records.changes = \"2557d\"",
    ] {
        assert!(said.contains(&format!("keeps audit.{kept}")), "{said}");
    }
    assert!(said.contains("revision 3 is in force") && !said.contains("it equals"), "{said}");
    let shown = lab.run(&["config", "show"]).done();
    assert!(
        shown.contains("\"366d\"") && !shown.contains("\"1s\"") && !shown.contains("orders:write"),
        "{shown}"
    );

    lab.write(&short);
    wait_until("a record that the shorter period would erase", || {
        lab.run(&["plan"])
            .done()
            .contains("within an hour\n    records of users' tokens of that age: 1\n")
    });
    assert!(
        lab.run(&["apply", "--yes", "--overwrite"]).failed(3).contains("The plan lists 3 more")
    );
    lab.run(&["apply", "--yes", "--overwrite", FLAG]).done();
}

#[test]
fn a_provider_that_moves_as_the_guide_says_keeps_blocks_pseudonyms_and_erasure() {
    let page = include_str!("../../../../../node/docs/operate/provider-url.md");
    let line = |key: &str| page.lines().map(str::trim).find(|line| line.starts_with(key)).unwrap();
    let key = Key::ec();
    let lab = Running::start_in(with_provider(&key));
    let ada = lab.sub(&key, OLD, "ada");
    lab.sub(&key, OLD, "bob");
    lab.block("bob");

    let names = format!("{}\n{}", line("issuer  "), line("issuer_aliases ="));
    lab.write(&lab.text().replace(&format!("issuer = \"{OLD}\""), &names));
    assert!(!lab.run(&["apply", "--yes"]).done().contains("cannot be undone"));
    assert_eq!(lab.sub(&key, NEW, "ada"), ada);

    let host = exequatur_testkit::pages::Pages::start();
    let next_key = Key::ec();
    host.put(
        "/realms/global/protocol/openid-connect/certs",
        &serde_json::from_str(&next_key.jwks()).unwrap(),
    );
    let keys = line("jwks_uri =").replace("https://id.example.net", &host.url(""));
    lab.write(&lab.text().replace("jwks_file = \"provider.jwks\"", &keys));
    lab.run(&["apply", "--yes"]).done();
    assert_eq!(lab.sub(&next_key, NEW, "ada"), ada);
    assert_eq!([OLD, NEW].map(|issuer| lab.exchange(&next_key, issuer, "bob").status), [400, 400]);
    wait_until("a status without faults", || lab.run(&["status"]).code == Some(0));

    let erased = lab.about("ada", &["subject", "erase", "--provider", "global"]).done();
    assert!(erased.contains("no longer has the personal part of 3 records"), "{erased}");
}

#[test]
fn a_person_is_found_under_former_issuers_or_the_command_says_that_it_is_not_done() {
    let key = Key::ec();
    let lab = Running::start_in(with_provider(&key));
    let apply = |text: String| {
        lab.write(&text);
        if lab.run(&["apply", "--yes"]).code != Some(0) {
            lab.run(&["apply", "--yes", FLAG]).done();
        }
    };
    let erase =
        |person, words: &[&str]| lab.about(person, &[&["subject", "erase"], words].concat());
    for person in ["ada", "bob", "cyd", "dan"] {
        lab.sub(&key, OLD, person);
    }
    apply(lab.text().replace(OLD, NEW));
    lab.sub(&key, NEW, "ada");
    let erased = erase("ada", &["--provider", "global"]).done();
    assert!(erased.contains("the personal part of 2 records, 2 refresh tokens"), "{erased}");

    // Another provider replaces it. Nothing shows that an id means the same person there.
    let third = "https://third.example";
    apply(lab.text().replace(NEW, third).replace("\"global\"", "\"next\""));
    assert!(erase("bob", &["--provider", "global"]).done().contains("of 1 record"));
    lab.sub(&key, third, "cyd");
    let partly = erase("cyd", &["--provider", "next"]);
    assert!(partly.failed(4).contains(&format!("add --issuer {OLD}")), "{}", partly.err);
    let rest = erase("cyd", &["--provider", "next", "--issuer", OLD, "--issuer", NEW]).done();
    assert!(rest.contains("of 1 record"), "{rest}");
    assert!(erase("dan", &["--issuer", OLD]).done().contains("of 1 record"));
    assert!(erase("dan", &["--provider", "never"]).failed(3).contains("no such provider"));
    let personal =
        lab.run(&["audit", "show", "--personal", "--last", "1000", "--output", "json"]).done();
    assert!(!personal.contains("regional_subject"), "{personal}");

    apply(lab.text().replace("preset =", "profile.subject = [\"/oid\"]\npreset ="));
    lab.sub(&key, third, "eve");
    let other_id = erase("eve-oid", &["--provider", "next", "--issuer", OLD, "--issuer", NEW]);
    assert!(other_id.failed(4).contains("identified users by `/sub` before"), "{}", other_id.err);
}

#[test]
fn a_plan_that_has_compared_nothing_does_not_exit_as_if_nothing_differed() {
    let region = Region::new();
    region.run(&["init"]).done();
    let answer = region.run(&["plan", "--exit-code"]);
    assert!(
        answer.code == Some(2) && answer.err.contains("nothing was compared"),
        "{}",
        answer.err
    );
}
