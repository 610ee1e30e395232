//! A node that refuses its users says so in `status`, on its page and in its metrics.

use std::time::UNIX_EPOCH;

use exequatur_lab::harness::{
    cli::region::{Region, document},
    process::Process,
    region::REGION,
};
use exequatur_testkit::{
    http::{HttpRequest, basic},
    keys::Key,
    region::{RegionFiles, SECRET},
    wait::{retry, wait_until},
};
use serde_json::json;

const ISSUER: &str = "https://login.example.com/realms/global";
const NO_SECRET: &str = "sha256:AAAAAAAAAAAAAAAAAAAAAA:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

fn address(node: &mut Process, name: &str) -> String {
    let line = node.wait_for_line(name);
    line.split_once(name).unwrap().1.split_whitespace().next().unwrap().to_owned()
}

/// Lets five users call a service behind the gateway, and returns the error id of the last one.
fn visit(public: &str, provider: &Key) -> String {
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let answers = ["ada", "bob", "eve", "ida", "max"].map(|user| {
        let claims = json!({
            "iss": ISSUER, "aud": "https://exequatur.example", "sub": user, "typ": "Bearer",
            "azp": "gateway", "region": "eu", "iat": now - 5, "auth_time": now - 5, "exp": now + 600,
            "jti": "onrtac:1", "scope": "openid orders:read", "preferred_username": user,
        });
        let token = provider.sign_jwt(&json!({"typ": "JWT"}), &claims);
        HttpRequest::new("GET", "/verify?resource=orders&exchange=true")
            .header("exequatur-authorization", &basic("orders-gateway", SECRET))
            .header("authorization", &format!("Bearer {token}"))
            .send(public)
    });
    answers[4].error_id().to_owned()
}

#[test]
fn a_lockout_leads_the_status_outlasts_a_restart_and_ends_with_the_rollback() {
    let text = REGION
        .replace(NO_SECRET, "SECRET_HASH")
        .replace("[[resource]]", "[[resource]]\nintrospect_as = [\"orders-gateway\"]")
        .replace("preset = \"keycloak\"", "preset = \"keycloak\"\njwks_file = \"keys.json\"");
    let text = RegionFiles::new(&text, "").texts()["region.toml"].clone();
    let region = Region::with(&text);
    let provider = Key::ec();
    region.file("secrets/keys.json", &provider.jwks());
    region.run(&["init"]).done();
    let mut node = region.serve();
    region.file("region.toml", &text.replace("\"/region\"", "\"/country\""));
    region.run(&["apply", "--yes"]).done();

    let shows_lockout = |node: &mut Process| {
        let public = address(node, "public=");
        let operations = address(node, "operations=");
        let get = |path| HttpRequest::new("GET", path).send(&operations).body;
        let metric =
            r#"exequatur_lockout_users{home="eu-central",error_id="home_region_unknown"} 5"#;
        wait_until("the lockout on the page and in the metrics", || {
            visit(&public, &provider);
            get("/metrics").contains(metric) && get("/").contains("<h2>Users of eu-central are")
        });
        let status = region.run(&["status"]);
        let out = &status.out;
        assert_eq!(status.code, Some(4), "{out}");
        assert!(out.starts_with("eu-central REFUSES USERS: 5 of 5 recent users on "), "{out}");
        assert!(out.contains("`exequatur config try TOKEN`") && !out.contains("serves"), "{out}");
        assert!(out.contains("\nnext: exequatur help home_region_unknown  ("), "{out}");
    };
    shows_lockout(&mut node);
    drop(node);
    let mut node = region.serve();
    shows_lockout(&mut node);

    region.run(&["config", "rollback"]).done();
    wait_until("a healthy region", || region.run(&["status"]).code == Some(0));
    let public = address(&mut node, "public=");
    retry("a served user", || {
        let refusal = visit(&public, &provider);
        if refusal.is_empty() { Ok(()) } else { Err(refusal) }
    });
}

#[test]
fn config_check_refuses_a_home_claim_that_the_other_regions_cannot_approve() {
    let region = Region::with(&REGION.replace("\"/region\"", "\"/country\""));
    let document = region.file("document.json", &document());
    let said = region.run(&["config", "check", "--federation", &document]);
    assert_eq!(said.code, Some(1), "{}", said.out);
    assert!(said.out.contains("error: the other regions cannot approve"), "{}", said.out);
}

#[test]
fn the_only_region_gives_up_all_its_users_only_with_consent_and_gets_them_back_without() {
    let region = Region::new();
    region.run(&["init"]).done();
    let _node = region.serve();
    region.file("region.toml", &REGION.replace("[\"eu\"]", "[\"europe\"]"));
    let refused = region.run(&["apply", "--yes"]);
    assert!(refused.failed(3).contains("home_region_unknown"), "{}", refused.err);
    region.run(&["apply", "--yes", "--allow-irreversible"]).done();
    region.run(&["config", "rollback"]).done();
}
