//! `keys`: a region replaces its secrets, and shows and exports its keys.

use std::{collections::BTreeSet, fs, os::unix::fs::PermissionsExt as _};

use exequatur_lab::harness::cli::{exequatur, region::Region};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::keys::Key;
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
fn export_writes_one_file_per_key() {
    let region = Region::with_operations(free_port().unwrap());
    let directory = region.path("public");
    let export = || {
        let to = directory.display().to_string();
        let words = ["keys", "export", "--output", "json", "--format", "pem", "--directory", &to];
        let answer = region.run(&words);
        assert_eq!(answer.code, Some(0), "{}", answer.err);
        answer.json()
    };
    let _node = region.serve();
    let names = key_files(&region, ".pem");
    assert_eq!(names.len(), 3, "also the spare key, which does not sign yet");
    assert_eq!(export(), json!({"written": names, "unchanged": [], "removed": []}));
    let first = directory.join(&names[0]);
    assert_eq!(fs::metadata(&first).unwrap().permissions().mode() & 0o777, 0o644);
    let text = fs::read_to_string(&first).unwrap();
    assert!(text.starts_with("-----BEGIN PUBLIC KEY-----\n"), "{text}");

    assert_eq!(export()["unchanged"], json!(names));
    fs::write(&first, "damaged").unwrap();
    assert_eq!(export()["written"], json!([names[0]]));
    assert_eq!(fs::read_to_string(&first).unwrap(), text);
}

#[test]
fn export_removes_the_files_that_it_has_written_for_ended_keys_and_no_others() {
    let scratch = tempfile::tempdir().unwrap();
    let (directory, set) = (scratch.path().join("public"), scratch.path().join("jwks"));
    let [to, from] = [&directory, &set].map(|path| path.display().to_string());
    let keys =
        [(Key::ec(), "ES256"), (Key::ec(), "ES256"), (Key::rsa(), "RS256"), (Key::ed(), "EdDSA")];
    let keys = keys.map(|(key, name)| key.published(key.public().thumbprint().as_str(), name));
    let export = |format: &str, keys: &[Value], more: &[&str]| {
        fs::write(&set, json!({ "keys": keys }).to_string()).unwrap();
        let words = ["keys", "export", "--format", format, "--directory", &to, "--jwks", &from];
        exequatur(words.iter().chain(more).copied())
    };
    let files = || {
        let entries = fs::read_dir(&directory).unwrap();
        entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect::<BTreeSet<_>>()
    };
    let name =
        |place: usize, format: &str| format!("{}.{format}", keys[place]["kid"].as_str().unwrap());
    export("jwk", &keys, &[]).done();
    export("pem", &keys, &[]).done();
    let pem = fs::read(directory.join(name(1, "pem"))).unwrap();
    let others = [format!("{}.pem", "A".repeat(43)), "partner.pem".to_owned()];
    for other in &others {
        fs::write(directory.join(other), &pem).unwrap();
    }

    let refusal = export("pem", &keys[..1], &["--prune"]).failed(1).to_owned();
    assert!(refusal.contains("no longer has --prune") && refusal.contains("without"), "{refusal}");
    assert_eq!(files().len(), 10);
    assert!(
        export("pem", &keys[..1], &[]).done().contains(&format!("removed {}\n", name(2, "pem")))
    );
    assert_eq!(files(), others.into_iter().chain([name(0, "pem"), name(0, "jwk")]).collect());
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
        exequatur(export.into_iter().chain(["--jwks", &set]))
    };
    let message = from_set(&key).done();
    assert!(names[1..].iter().all(|name| message.contains(&format!("removed {name}\n"))));
    key["kid"] = json!("another");
    assert!(from_set(&key).failed(1).contains("the JWK set is not a region's"));
}
