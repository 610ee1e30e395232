//! `keys`: a region replaces its secrets, and shows and exports its keys.

use std::{fs, os::unix::fs::PermissionsExt as _};

use exequatur_lab::harness::cli::{exequatur, region::Region};
use exequatur_platform::net::loopback::free_port;
use serde_json::{Value, json};

use crate::founding::Federation;

#[test]
fn new_secret_version_keeps_the_first() {
    let federation = Federation::form(1);
    for (name, secret) in [("trailer", "trailer2"), ("digest", "digest2"), ("trailer", "trailer3")]
    {
        let message = federation.run(0, &["keys", "rotate", name]).done();
        assert!(message.starts_with(&format!("made secret {secret}\n")), "{message}");
        assert_eq!(message.contains("repeat the revocations"), name == "digest", "{message}");
    }
    assert!(federation.run(0, &["keys", "doctor"]).done().contains("trailer1, trailer2"));
}

#[test]
fn keys_show_prints_key_store_attributes() {
    let federation = Federation::form(1);
    let made = federation.run(0, &["keys", "rotate", "access_token"]).done();
    let kid = made.lines().next().unwrap().rsplit(' ').next().unwrap().to_owned();
    let shown = federation.run(0, &["keys", "list", &kid, "--output", "json"]).json();
    assert_eq!((&shown["purpose"], &shown["jwk"]["kid"]), (&"access_token".into(), &kid.into()));
    assert!(shown["kept_in"].as_str().unwrap().starts_with("file `"), "{shown}");
    assert_eq!(shown["attributes"], serde_json::json!([]));
    let unknown = "A".repeat(43);
    let message = federation.run(0, &["keys", "list", &unknown]).failed(1).to_owned();
    assert!(message.contains("`exequatur keys list` shows those"), "{message}");
}

#[test]
fn a_change_is_done_once_the_running_node_has_noticed_it() {
    let region = Region::with_operations(free_port().unwrap());
    let message = region.run(&["keys", "rotate", "access_token"]).done();
    assert!(message.contains("no node runs at `127.0.0.1:"), "{message}");

    let _node = region.serve();
    region.run(&["plan"]).done();
    let message = region.run(&["keys", "rotate", "access_token"]).done();
    assert!(message.ends_with("the previous one signs within 17 minutes\n"), "{message}");
    let kid = message.lines().next().unwrap().rsplit(' ').next().unwrap();
    let claims_revocation =
        || region.run(&["keys", "advice"]).done().contains("keep a revoked key");
    assert!(!claims_revocation());
    let message = region.run(&["keys", "revoke", kid]).done();
    assert!(claims_revocation());
    assert!(
        message.starts_with("it is in force in every region that is not cut off\n"),
        "{message}"
    );
    let advice = region.run(&["keys", "advice", "--output", "json"]).json();
    assert_eq!(advice["revoked_keys"], json!([kid]));
}

#[test]
fn a_new_list_key_is_noticed_and_not_exported() {
    let region = Region::with_operations(free_port().unwrap());
    let _node = region.serve();
    region.run(&["plan"]).done();
    let message = region.run(&["keys", "rotate", "status_list"]).done();
    let kid = message.lines().next().unwrap().rsplit(' ').next().unwrap();
    let directory = region.path("public");
    let to = directory.display().to_string();
    region.run(&["keys", "export", "--format", "pem", "--directory", &to]).done();
    assert!(directory.read_dir().unwrap().next().is_some());
    assert!(!directory.join(format!("{kid}.pem")).exists());
}

#[test]
fn without_a_running_node_no_key_is_listed_or_revoked() {
    let region = Region::with_operations(free_port().unwrap());
    let kid = "A".repeat(43);
    for arguments in [&["keys", "list"][..], &["keys", "revoke", &kid]] {
        let message = region.run(arguments).failed(2).to_owned();
        assert!(message.contains("start the node"), "{message}");
    }
    let directory = region.path("public").display().to_string();
    let export = region.run(&["keys", "export", "--format", "pem", "--directory", &directory]);
    assert!(export.failed(2).starts_with("error: no node runs at `127.0.0.1:"), "{}", export.err);
}

/// The names of the files for the keys at `/jwks`, in their order.
fn key_files(region: &Region, ending: &str) -> Vec<String> {
    let listed = region.run(&["keys", "list", "--output", "json"]).json();
    let is_shown = |key: &&Value| key["purpose"] == "access_token" || key["purpose"] == "response";
    let kid = |key: &Value| format!("{}{ending}", key["kid"].as_str().unwrap());
    let mut names: Vec<String> =
        listed.as_array().unwrap().iter().filter(is_shown).map(kid).collect();
    names.sort();
    names
}

#[test]
fn export_writes_one_file_per_key_and_removes_stale_ones() {
    let region = Region::with_operations(free_port().unwrap());
    let directory = region.path("public");
    let export = |more: &[&str]| {
        let to = directory.display().to_string();
        let words = ["keys", "export", "--output", "json", "--format", "pem", "--directory", &to];
        let answer = region.run(&[&words[..], more].concat());
        assert_eq!(answer.code, Some(0), "{}", answer.err);
        answer.json()
    };
    let _node = region.serve();
    let names = key_files(&region, ".pem");
    assert_eq!(names.len(), 3, "also the spare key, which does not sign yet");
    assert_eq!(export(&[]), json!({"written": names, "unchanged": [], "removed": []}));
    let first = directory.join(&names[0]);
    assert_eq!(fs::metadata(&first).unwrap().permissions().mode() & 0o777, 0o644);
    let text = fs::read_to_string(&first).unwrap();
    assert!(text.starts_with("-----BEGIN PUBLIC KEY-----\n"), "{text}");

    assert_eq!(export(&[])["unchanged"], json!(names));
    let ended = format!("{}.pem", "A".repeat(43));
    for other in [ended.as_str(), "tls.pem", "notes.txt"] {
        fs::write(directory.join(other), "").unwrap();
    }
    fs::write(&first, "damaged").unwrap();
    assert_eq!(export(&[])["removed"], json!([]));
    assert_eq!(fs::read_to_string(&first).unwrap(), text);
    assert_eq!(export(&["--prune"])["removed"], json!([ended]));
    assert!(directory.join("tls.pem").exists() && directory.join("notes.txt").exists());
}

#[test]
fn a_machine_without_the_regions_files_writes_keys_from_its_jwk_set() {
    let region = Region::with_operations(free_port().unwrap());
    let directory = region.path("public").display().to_string();
    let export = ["keys", "export", "--format", "jwk", "--directory", &directory];
    let _node = region.serve();
    region.run(&export).done();
    let names = key_files(&region, ".jwk");
    let text = fs::read_to_string(region.path("public").join(&names[0])).unwrap();
    let mut key: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(format!("{}.jwk", key["kid"].as_str().unwrap()), names[0]);
    let from_set = |key: &Value| {
        let set = region.file("region.jwks", &json!({"keys": [key]}).to_string());
        exequatur(export.into_iter().chain(["--jwks", &set, "--prune"]))
    };
    let message = from_set(&key).done();
    assert!(names[1..].iter().all(|name| message.contains(&format!("removed {name}\n"))));
    key["kid"] = json!("another");
    assert!(from_set(&key).failed(1).contains("the JWK set is not a region's"));
}
