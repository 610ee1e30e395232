//! A region whose clients and resources are in the files of teams.

use std::{fs, os::unix::fs::symlink};

use exequatur_lab::harness::{
    cli::{
        region::{Region, answers},
        running::Running,
    },
    region::REGION,
};
use exequatur_policy::{
    client::SecretHash,
    config::{StandInCopy, secret_hash_text},
    revision::RevisionContent,
};
use exequatur_testkit::{region::SECRET, request::OAuthRequest, wait::wait_until};

const PAYMENTS: &str = "https://payments.eu-central.example";

fn hash() -> String {
    secret_hash_text(&SecretHash::compute([7; 16], SECRET))
}

/// Returns a team's file with a resource `urn:NAME`, and a client `NAME` that gets tokens for it.
fn team(name: &str) -> String {
    format!(
        "[[resource]]\nid = 'urn:{name}'\n\n[[client]] # of the team\nid = '{name}'\n\
         auth = {{ secret_sha256 = ['{}'] }}\ngrants = ['client-credentials']\nresources = ['urn:{name}']\n",
        hash()
    )
}

fn with_teams(folder: &str) -> String {
    format!("{REGION}\n[teams]\nfolder = '{folder}'\n")
}

/// Returns the status with which a client's request for a token of its own is answered.
fn status(lab: &Running, client: &str, secret: &str, resource: &str) -> u16 {
    let request = OAuthRequest::new("/token").set("grant_type", "client_credentials");
    lab.post(request.set("resource", resource), client, secret).status
}

const PAYMENTS_FILE: &str = r#"
[[resource]]
id      = "https://payments.{region}.example"
scopes  = ["read", "pay"]
clients = ["reports-{region}"]
"#;

const REPORTS_FILE: &str = r#"
[[client]]
id        = "reports-{region}"
auth      = { secret_hash_file = "reports.{region}.hash" }
grants    = ["client-credentials"]
resources = ["https://payments.{region}.example"]
scopes    = ["read"]
"#;

#[test]
fn a_team_needs_the_consent_of_another_and_a_rollback_undoes_it() {
    let lab = Running::start();
    let without_consent = PAYMENTS_FILE.replace("\"reports-{region}\"", "");
    lab.write(&with_teams("teams"));
    lab.region.file("teams/payments.toml", &without_consent);
    lab.run(&["apply", "--yes"]).done();

    lab.region.file("teams/reports.toml", REPORTS_FILE);
    lab.region.file("teams/reports.eu-central.hash", &hash());
    let refused = lab.run(&["config", "check"]);
    assert_eq!(refused.code, Some(1), "{}", refused.out);
    for place in ["teams/payments.toml, line 3", "teams/reports.toml:6:14"] {
        assert!(refused.out.contains(place), "{}", refused.out);
    }
    lab.region.file("teams/payments.toml", PAYMENTS_FILE);
    lab.run(&["apply", "--yes"]).done();
    assert!(lab.run(&["config", "show", "--team", "payments"]).done().contains("reports-{region}"));
    let job = "reports-eu-central";
    assert_eq!(status(&lab, job, SECRET, PAYMENTS), 200);
    assert!(lab.run(&["config", "show"]).done().ends_with("teams: payments, reports\n"));
    assert!(lab.run(&["config", "show", "--team", "pay"]).failed(1).contains("it has payments"));

    let content: RevisionContent = serde_json::from_value(lab.json(&["config", "show"])).unwrap();
    let copy = serde_json::json!(StandInCopy::new(&content));
    assert_eq!(copy["tables"]["client"][1]["resources"][0], PAYMENTS);
    assert_eq!(copy["tables"]["client"][1]["id"], job);

    // Without the listing, the revision in force stays.
    lab.region.file("teams/payments.toml", &without_consent);
    assert!(lab.run(&["apply", "--yes"]).failed(1).contains("does not list `reports-eu-central`"));
    assert_eq!(lab.revision(), 3);

    assert!(lab.run(&["config", "rollback"]).done().contains("it equals 2"));
    assert_eq!(status(&lab, job, SECRET, PAYMENTS), 401);
    fs::remove_dir_all(lab.region.path("teams")).unwrap();
    assert!(lab.run(&["apply", "--yes"]).failed(1).contains("cannot read `teams/`"));
    lab.run(&["config", "export", "revision"]).done();
    assert!(lab.region.path("teams/payments.toml").exists());
    assert!(!lab.region.path("teams/reports.toml").exists());
    assert_eq!(lab.run(&["plan", "--exit-code"]).code, Some(0));
}

#[test]
fn a_watch_applies_added_and_removed_files_of_teams() {
    let region = Region::with(&with_teams("teams"));
    region.file("teams/first.toml", &team("first"));
    region.run(&["init"]).done();
    let mut node = region.start_with(&["--watch"]);
    answers(&mut node);
    let lab = Running { region, node };

    // Kubernetes mounts each file as a link into a hidden folder.
    lab.region.file("teams/..data/second.toml", &team("second"));
    lab.region.file("teams/.second.toml", "not TOML");
    symlink("..data/second.toml", lab.region.path("teams/second.toml")).unwrap();
    wait_until("the added file", || status(&lab, "second", SECRET, "urn:second") == 200);

    for (name, text, error) in [
        ("teams/deep.toml", format!("x={}", "{a=".repeat(10_000)), "nested more than 32 levels"),
        ("teams/deep.toml", "[".repeat(500_000), "nested more than 32 levels"),
        ("teams/THIRD.TOML", team("third"), "`teams/THIRD.TOML` would be left out"),
    ] {
        lab.region.file(name, &text);
        let checked = lab.run(&["config", "check"]);
        assert!(checked.out.contains(error) && checked.out.len() < 2_000, "{}", checked.out);
        assert_eq!(checked.code, Some(1));
        fs::remove_file(lab.region.path(name)).unwrap();
    }

    fs::remove_file(lab.region.path("teams/..data/second.toml")).unwrap();
    let checked = lab.run(&["config", "check"]);
    assert!(checked.out.contains("cannot read `teams/second.toml`"), "{}", checked.out);
    fs::remove_file(lab.region.path("teams/second.toml")).unwrap();
    wait_until("the removed file", || status(&lab, "second", SECRET, "urn:second") == 401);
    assert_eq!(status(&lab, "first", SECRET, "urn:first"), 200);
}

#[test]
fn commands_write_the_file_of_a_team_but_delete_none_and_export_none_outside() {
    let region = Region::with(&with_teams("teams"));
    region.file("teams/first.toml", &team("first"));
    let lab = Running::start_in(region);
    let rotated = lab.json(&["config", "rotate-secret", "first"]);
    assert_eq!(status(&lab, "first", rotated["client_secret"].as_str().unwrap(), "urn:first"), 200);
    let edited = fs::read_to_string(lab.region.path("teams/first.toml")).unwrap();
    assert!(edited.contains(rotated["secret_sha256"].as_str().unwrap()), "{edited}");
    assert!(edited.contains("# of the team"), "{edited}");
    assert_eq!(lab.text(), with_teams("teams"));

    let export = || lab.run(&["config", "export", "revision"]);
    lab.region.file("teams/first.toml", &team("first"));
    lab.region.file("teams/second.toml", &team("second"));
    assert!(
        export()
            .failed(1)
            .contains("\"teams/second.toml\" is a team's file that the revision lacks")
    );
    fs::remove_file(lab.region.path("teams/second.toml")).unwrap();
    export().done();
    assert_eq!(fs::read_to_string(lab.region.path("teams/first.toml")).unwrap(), edited);

    // Both directories are in the one for temporary files.
    let shared = Region::with("");
    fs::create_dir(shared.path("teams")).unwrap();
    fs::rename(lab.region.path("teams/first.toml"), shared.path("teams/first.toml")).unwrap();
    let neighbour = shared.path("").file_name().unwrap().display().to_string();
    lab.write(&with_teams(&format!("../{neighbour}/teams")));
    lab.run(&["apply", "--yes"]).done();
    shared.file("teams/first.toml", &team("first"));
    assert!(export().failed(1).contains("outside the directory of the region file"));
    assert_eq!(fs::read_to_string(shared.path("teams/first.toml")).unwrap(), team("first"));
}
