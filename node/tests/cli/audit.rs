//! `audit show` and `audit verify`: what they find, and the arguments that they refuse.

use exequatur_lab::harness::{
    cli::region::Region,
    files::{CLIENT, SECRET},
    region::REGION,
};
use exequatur_platform::net::loopback::free_port;
use exequatur_policy::{client::SecretHash, config::secret_hash_text};
use exequatur_testkit::http::{FORM, HttpRequest, basic};

#[test]
fn a_request_is_found_by_the_id_that_its_client_got() {
    let public = free_port().unwrap();
    let hash = "sha256:AAAAAAAAAAAAAAAAAAAAAA:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
    let region = Region::with(
        &REGION
            .replace("public     = \"127.0.0.1:0\"", &format!("public     = \"{public}\""))
            .replace(hash, &secret_hash_text(&SecretHash::compute([7; 16], SECRET))),
    );
    region.run(&["init"]).done();
    let _node = region.serve();
    let mut request = HttpRequest::new("POST", "/introspect")
        .header("Authorization", &basic(CLIENT, SECRET))
        .header("Content-Type", FORM);
    request.body = b"a=b".to_vec();
    let answers = [request.send(public), request.send(public)];
    for answer in &answers {
        let id = answer.member("request_id");
        assert_eq!((answer.status, id.is_empty()), (400, false), "{answer:?}");
        let shown = region.run(&["audit", "show", "--request-id", id]).done();
        let end = format!(
            "  refused  client={CLIENT}  endpoint=introspect  error_id={}  request_id={id}\n",
            answer.error_id()
        );
        assert!(shown.ends_with(&end) && shown.lines().count() == 1, "{shown}");
    }
    let none = region.run(&["audit", "show", "--request-id", "none"]).done();
    assert!(none.starts_with("this log has no record of the request: "), "{none}");
}

#[test]
fn offline_key_changes_are_recorded_at_next_start() {
    let region = Region::new();
    region.run(&["init"]).done();
    let made = region.run(&["keys", "rotate", "access_token", "--output", "json"]).json();
    let _node = region.serve();
    let shown = region.run(&["audit", "show", "--output", "json"]).json();
    let started = &shown["records"][0]["record"];
    let keys = started["keys"]["access_token"].as_array().unwrap();
    // `init` has made the first two.
    assert_eq!((keys.len(), &keys[2]), (3, &made["kid"]), "{started}");
}

#[test]
fn missing_database_error_names_the_remedy() {
    let region = Region::new();
    for verb in ["verify", "show"] {
        let answer = region.run(&["audit", verb]);
        assert_eq!(
            region.without_directory(answer.failed(1)),
            "error: `DIR/cluster` does not contain a node: create one with `exequatur init`\n"
        );
    }
}

#[test]
fn audit_show_rejects_invalid_ranges() {
    let region = Region::new();
    for wrong in
        [&["--last", "0"][..], &["--last", "1", "--from", "1", "--count", "1"], &["--from", "1"]]
    {
        let arguments: Vec<&str> =
            ["audit", "show"].into_iter().chain(wrong.iter().copied()).collect();
        region.run(&arguments).failed(1);
    }
}
