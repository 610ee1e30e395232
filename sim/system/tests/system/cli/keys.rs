//! `keys` beside a node that does not notice a change.

use std::fs;

use exequatur_lab::harness::cli::{exequatur, region::Region};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::pages::Pages;
use serde_json::json;

mod long {
    use super::*;

    /// Serves a node's three JWK sets, with one key for tokens.
    fn publish(pages: &Pages, kid: &str) {
        pages.put("/jwks", &json!({"keys": [{"kid": kid}]}));
        for path in ["/jwks/status-lists", "/jwks/border-grants"] {
            pages.put(path, &json!({"keys": [{"kid": path}]}));
        }
    }

    #[test]
    fn a_node_that_does_not_notice_a_new_key_must_be_restarted() {
        let pages = Pages::start();
        let region = Region::with_operations(pages.address);
        // As a node whose PKCS#11 library has read the slot once.
        publish(&pages, "another");
        let answer = region.run(&["keys", "rotate", "access_token", "--output", "json"]);
        let message = answer.failed(4);
        assert!(message.contains("has not noticed the change within 10 s"), "{message}");
        assert!(message.contains("restart the node"), "{message}");
        assert_eq!(answer.json()["node"], "outdated");
    }

    #[test]
    fn a_node_that_still_publishes_a_revoked_key_must_be_restarted() {
        let pages = Pages::start();
        let operations = free_port().unwrap();
        let region = Region::with_operations(operations);
        let _node = region.serve();
        // With this file the node records the revocation, and `pages` shows its JWK set.
        let text = fs::read_to_string(region.path("region.toml")).unwrap();
        let text = text.replace(&format!("\"{operations}\""), &format!("\"{}\"", pages.address));
        let config = region.file("outdated.toml", &text);
        let state = region.path("state").display().to_string();
        for named in [&[][..], &["--region", "eu-central"]] {
            let made = region.run(&["keys", "rotate", "access_token", "--output", "json"]).json();
            let kid = made["kid"].as_str().unwrap();
            publish(&pages, kid);
            let answer = exequatur(
                ["keys", "revoke", kid, "--config", &config, "--state", &state].iter().chain(named),
            );
            let message = answer.failed(4);
            assert!(message.contains("has not noticed the change"), "{named:?}: {message}");
        }
    }
}
