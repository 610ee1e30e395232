//! `status` and `revoke show` on a region of one machine, and who is named as the operator.

mod lockout;

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    process::Command,
};

use exequatur_lab::harness::{cli::region::Region, region::REGION};
use exequatur_testkit::{http::HttpRequest, keys::Key, wait::wait_for};
use serde_json::json;

/// A provider whose keys are in a file, which is missing at first.
const PROVIDER: &str = "issuer = \"provider\"\njwks_file = \"keys.json\"";

#[test]
fn probe_reports_liveness_and_readiness() {
    let region = Region::with(
        &REGION.replace("issuer = \"https://login.example.com/realms/global\"", PROVIDER),
    );
    region.run(&["init"]).done();
    let stopped = region.run(&["status"]);
    let message = stopped.failed(2);
    assert!(message.starts_with("error: nothing listens on `"), "{message}");

    let _node = region.serve();
    let healthy = |arguments: &[&str]| {
        wait_for("a healthy node", || {
            let answer = region.run(&[&["status"], arguments].concat());
            (answer.code == Some(0)).then_some(answer)
        })
    };
    healthy(&["--live"]);
    // Without keys, the provider's users get no tokens. The node stays in rotation for others.
    wait_for("the failure of `issuer_keys`", || {
        let answer = region.run(&["status"]);
        let is_shown =
            answer.out.contains("FAIL  issuer_keys, for ") && answer.out.contains("no keys yet");
        (is_shown && answer.code == Some(4)).then_some(())
    });
    healthy(&["--ready"]);
    let keys = json!({"keys": [Key::ec().published("k1", "ES256")]});
    region.file("secrets/keys.json", &keys.to_string());
    let shown = healthy(&[]).done();
    assert!(
        shown.starts_with("eu-central  serves; answers from 1 of 1 node; revision 1\n"),
        "{shown}"
    );
    assert_eq!(healthy(&["--ready", "--output", "json"]).json()["ready"], true);
}

#[test]
fn revoke_show_lists_a_block_until_it_is_lifted() {
    let region = Region::new();
    region.run(&["init"]).done();
    let _node = region.serve();
    region.run(&["revoke", "client", "orders-gateway", "--mode", "block", "--for", "1h"]).done();
    let shown = region.run(&["revoke", "show"]).done();
    assert!(
        shown.starts_with("eu-central: client `orders-gateway` is blocked until 20"),
        "{shown}"
    );
    region.run(&["revoke", "lift", "--client", "orders-gateway"]).done();
    assert!(region.run(&["revoke", "show"]).done().contains("no block"));
}

#[test]
fn a_change_and_a_reading_of_personal_data_name_their_operator() {
    let region = Region::new();
    region.run(&["init"]).done();
    let login =
        exequatur_platform::login::login_uid(None).map(exequatur_platform::login::user_name);
    let name = login.as_ref().map_or("unverified:ops-1".to_owned(), |name| format!("login:{name}"));
    let last_record = || {
        let page = region.run(&["audit", "show", "--last", "1", "--output", "json"]).json();
        page["records"][0]["record"].clone()
    };
    // The command writes the record itself if the node is stopped.
    let _nodes = [false, true].map(|runs| {
        let node = runs.then(|| region.serve());
        for words in [&["audit", "show", "--personal"][..], &["revoke", "client", "orders-gateway"]]
        {
            let mut unnamed = Command::new(env!("CARGO_BIN_EXE_exequatur"));
            let unnamed = unnamed
                .args(words)
                .args(["--config", &region.config()])
                .env_clear()
                .output()
                .unwrap();
            let is_refused = String::from_utf8_lossy(&unnamed.stderr).contains("--operator NAME");
            assert_eq!(is_refused, login.is_none() && (runs || words[0] == "audit"), "{unnamed:?}");
        }
        region.run(&["audit", "show", "--personal", "--operator", "ops-1"]).done();
        let record = last_record();
        assert_eq!([&record["action"], &record["operator"]], ["read_personal_data", &name]);
        node
    });
}

/// Starts a node with these keys of `[listen]`, and calls `check` with its operations address.
fn with_operations(keys: &str, check: impl FnOnce(&str)) {
    let region = Region::with(&REGION.replace("[listen]", &format!("[listen]\n{keys}")));
    region.run(&["init"]).done();
    let mut node = region.serve();
    let line = node.wait_for_line("operations=");
    check(line.split_once("operations=").unwrap().1.trim());
}

fn is_misdirected(address: &str, path: &str, headers: &[(&str, &str)]) -> bool {
    let request = HttpRequest::new("GET", path);
    let request =
        headers.iter().fold(request, |request, (name, value)| request.header(name, value));
    request.send(address).status == 421
}

#[test]
fn the_operations_listener_refuses_the_names_of_strangers() {
    with_operations("", |address| {
        for path in ["/", "/metrics", "/readyz", "/livez", "/jwks"] {
            for host in ["evil.example:9090", "127.0.0.1.evil.example", "localhost.evil.example"] {
                assert!(is_misdirected(address, path, &[("Host", host)]), "{host}{path}");
            }
            for host in [address, "LOCALHOST:1", "[::1]:9090", "10.1.2.3:9090"] {
                assert!(!is_misdirected(address, path, &[("Host", host)]), "{host}{path}");
            }
        }
        // HAProxy's check names no host.
        let mut stream = TcpStream::connect(address).unwrap();
        stream.write_all(b"GET /livez HTTP/1.0\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.contains(" 200 "), "{answer}");
    });
}

#[test]
fn a_public_operations_listener_answers_collectors_by_any_name_until_names_are_listed() {
    let named = ("Host", "eu1.example:9090");
    let browser = ("User-Agent", "Mozilla/5.0");
    with_operations("operations_public = true", |address| {
        assert!(!is_misdirected(address, "/metrics", &[named, ("User-Agent", "Prometheus/3.5.0")]));
        assert!(!is_misdirected(address, "/readyz", &[named]));
        assert!(is_misdirected(address, "/", &[named]));
        for header in [browser, ("Accept-Language", "en"), ("Referer", "http://eu1.example/")] {
            assert!(is_misdirected(address, "/metrics", &[named, header]), "{header:?}");
        }
    });
    with_operations("operations_public = true\noperations_hosts = ['EU1.example']", |address| {
        assert!(!is_misdirected(address, "/", &[named, browser]));
        assert!(is_misdirected(address, "/metrics", &[("Host", "eu2.example:9090")]));
    });
    let with_port =
        Region::with(&REGION.replace("[listen]", "[listen]\noperations_hosts = ['a:1']"));
    let refused = with_port.run(&["config", "check"]);
    assert!(format!("{}{}", refused.out, refused.err).contains("`a:1` is not a DNS name"));
}
