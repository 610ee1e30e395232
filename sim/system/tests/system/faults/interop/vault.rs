//! A running node whose keys are in a real Vault, and the commands of `node/docs/operate/vault.md`.

use std::fs;

use exequatur_lab::harness::{
    markdown::blocks,
    region::REGION,
    repository::root,
    vault::{MOUNT, Vault},
};
use exequatur_testkit::{
    Lab,
    http::HttpRequest,
    jwt::{header_of, payload_of},
    region::Variation,
    wait::retry,
};
use rustix::process::Signal;
use serde_json::json;

use super::super::{
    exchange, outcome,
    process::Process,
    program::{self, ask, exequatur, succeed},
    readiness,
    secrets::{back_up, refused_init, restore},
    wait_until,
};

fn start() -> (Vault, Lab, Process) {
    let vault = Vault::start(1);
    let lab = program::lab(Variation { keys: Some(vault.keys.clone()), ..Variation::default() });
    program::initialise(exequatur(&lab, "init"));
    let node = program::run(&lab, exequatur(&lab, "run"));
    (vault, lab, node)
}

fn token(lab: &Lab) -> String {
    retry("a token", || match lab.send(&exchange(lab)) {
        issued if issued.status == 200 => Ok(issued.member("access_token").to_owned()),
        refused => Err((refused.body, readiness(lab).body)),
    })
}

fn kid(token: &str) -> String {
    header_of(token)["kid"].as_str().unwrap().to_owned()
}

fn publishes(lab: &Lab, kid: &str) -> bool {
    HttpRequest::new("GET", "/jwks").send(lab.operations()).body.contains(kid)
}

/// Asks for tokens until the node reports a fault, and returns the report.
fn reports(lab: &Lab, fault: &str) -> String {
    retry(fault, || {
        lab.send(&exchange(lab));
        let said = readiness(lab).body;
        if said.contains(fault) { Ok(said) } else { Err(said) }
    })
}

/// Returns the key that the report of a fault advises to revoke.
fn advised_key(lab: &Lab, fault: &str) -> String {
    let said = reports(lab, fault);
    let (_, advice) = said.split_once("`exequatur keys revoke -- ").unwrap();
    advice.split_once('`').unwrap().0.to_owned()
}

fn recovers(lab: &Lab) -> String {
    retry("a healthy node", || match ask(lab, &["status", "--output=text"]) {
        (Some(0), ..) => Ok(()),
        degraded => Err(degraded),
    });
    token(lab)
}

#[test]
fn the_commands_of_the_guide_lead_to_a_region() {
    let vault = Vault::start_empty(1);
    let page = fs::read_to_string(root().join("node/docs/operate/vault.md")).unwrap();
    fs::copy(root().join("node/packaging/vault-policy.hcl"), vault.path("vault-policy.hcl"))
        .unwrap();
    fs::copy(vault.ca_file(), vault.path("vault-ca.pem")).unwrap();
    let mut said = String::new();
    for block in blocks(&page) {
        let text =
            block.lines.join("\n").replace("https://vault.example:8200", &vault.addresses[0]);
        if block.language == "toml" {
            let is_kept = |line: &&str| !line.contains("software") && *line != "[keys]";
            let rest: Vec<_> = REGION.lines().filter(is_kept).collect();
            fs::write(vault.path("region.toml"), format!("{}\n{text}", rest.join("\n"))).unwrap();
        } else {
            said += &vault.run(&text);
        }
    }
    for expected in [
        "recorded the ceremony",
        "it is not exportable",
        "secrets: digest1",
        "eu-central continues on this machine",
    ] {
        assert!(said.contains(expected), "{expected}: {said}");
    }
}

#[test]
fn a_sealed_vault_stops_only_issuing() {
    let (vault, lab, _node) = start();
    let kept = token(&lab);
    let revoked = token(&lab);
    vault.seal().unwrap();
    reports(&lab, "Vault is sealed");
    assert_eq!(outcome(&lab.send(&exchange(&lab))), (503, "signing_unavailable"));
    assert_eq!(outcome(&lab.send(&lab.revoke(&revoked))), (200, ""));
    assert!(lab.is_active(&kept) && !lab.is_active(&revoked) && publishes(&lab, &kid(&kept)));
    vault.unseal(0).unwrap();
    assert_eq!(kid(&recovers(&lab)), kid(&kept));
    assert!(!lab.is_active(&revoked));
}

#[test]
fn a_start_waits_until_vault_is_unsealed() {
    let (vault, lab, mut node) = start();
    node.terminate();
    vault.seal().unwrap();
    let mut node = Process::start(&mut exequatur(&lab, "run"), &vault.path("waiting.log"));
    assert!(node.wait_for_line("the node cannot start yet").contains("Vault is sealed"));
    vault.unseal(0).unwrap();
    node.wait_until_ready(lab.operations()).unwrap();
    token(&lab);
}

#[test]
fn a_burst_against_a_quota_is_overload_and_the_node_stays_ready() {
    let (vault, lab, _node) = start();
    token(&lab);
    vault.run(&format!("vault write sys/quotas/rate-limit/low path={MOUNT} rate=30 interval=1h"));
    wait_until("an exhausted quota", || lab.send(&exchange(&lab)).status == 503);
    for _ in 0..50 {
        assert_eq!(outcome(&lab.send(&exchange(&lab))), (503, "overloaded"));
        let ready = readiness(&lab);
        assert_eq!(ready.status, 200, "{}", ready.body);
    }
    vault.run("vault delete sys/quotas/rate-limit/low");
    recovers(&lab);
}

#[test]
fn a_node_starts_and_rotates_at_the_lowest_rate_of_the_guide() {
    let (vault, lab, mut node) = start();
    node.terminate();
    vault.run(&format!(
        "vault write sys/quotas/rate-limit/low path={MOUNT} rate=10 block_interval=3s"
    ));
    let _node = program::run(&lab, exequatur(&lab, "run"));
    recovers(&lab);
    succeed(&lab, &["keys", "rotate", "access_token"]);
    succeed(&lab, &["keys", "doctor"]);
}

#[test]
fn a_backup_replaces_secrets_whose_version_of_the_wrapping_key_was_trimmed() {
    let (vault, lab, mut node) = start();
    let before = token(&lab);
    let backup = back_up(&lab);
    node.terminate();
    vault.run(&format!(
        "key={MOUNT}/keys/wrapping; vault write -force $key/rotate
         vault write $key/config min_decryption_version=2 min_encryption_version=2
         vault write $key/trim min_available_version=2"
    ));
    restore(&lab, &backup, 0);
    let _node = program::run(&lab, exequatur(&lab, "run"));
    assert_eq!(payload_of(&token(&lab))["sub"], payload_of(&before)["sub"]);
}

#[test]
fn a_new_key_is_published_before_it_signs() {
    let (vault, lab, _node) = start();
    let before = kid(&token(&lab));
    let said = succeed(&lab, &["keys", "rotate", "access_token"]);
    assert!(publishes(&lab, said.split_whitespace().nth(2).unwrap()), "{said}");
    assert_eq!((kid(&token(&lab)), vault.key_paths("access_token").len()), (before, 3));
}

#[test]
fn a_snapshot_does_not_bring_a_revoked_key_back() {
    let (vault, lab, mut node) = start();
    let stolen = token(&lab);
    let path = vault.key_paths("access_token").remove(0);
    let is_destroyed = || !vault.key_paths("access_token").contains(&path);
    vault.run("vault operator raft snapshot save snapshot");
    succeed(&lab, &["keys", "revoke", "--", &kid(&stolen)]);
    for restarts in [false, true] {
        wait_until("a destroyed key", is_destroyed);
        node.pause();
        vault.run("vault operator raft snapshot restore snapshot");
        retry("a restored key", || vault.read(&path));
        if restarts {
            node.signal(Signal::KILL);
            node.ended();
            node = program::run(&lab, exequatur(&lab, "run"));
        } else {
            node.resume();
        }
        wait_until("a key that is destroyed again", || {
            assert!(!publishes(&lab, &kid(&stolen)) && !lab.is_active(&stolen));
            assert_ne!(kid(&token(&lab)), kid(&stolen));
            is_destroyed()
        });
        recovers(&lab);
    }
}

#[test]
fn the_advised_revocation_ends_an_exportable_or_replaced_key() {
    let (vault, lab, node) = start();
    for (purpose, fault) in [
        ("access_token", "replaced"),
        ("access_token", "exportable"),
        ("status_list", "exportable"),
    ] {
        token(&lab);
        let path = vault.key_paths(purpose).remove(0);
        if fault == "replaced" {
            // The node must not see the moment without a key.
            node.pause();
            vault.delete(&path);
            vault.write(&path, &json!({ "type": "ecdsa-p256" })).unwrap();
            node.resume();
        } else {
            vault.allow(&path, fault);
            // After any change of the list, the node reads all keys at once.
            vault.write(&format!("{MOUNT}/keys/after-{}", purpose.len()), &json!({})).unwrap();
        }
        succeed(&lab, &["keys", "revoke", "--", &advised_key(&lab, fault)]);
        wait_until("a destroyed key", || !vault.key_paths(purpose).contains(&path));
        recovers(&lab);
    }
}

#[test]
fn deleted_keys_are_replaced_and_pseudonyms_stay() {
    let (vault, lab, mut node) = start();
    let before = token(&lab);
    let backup = back_up(&lab);
    vault.delete(&vault.key_paths("access_token")[0]);
    assert_ne!(kid(&token(&lab)), kid(&before), "the spare signs");
    vault.delete(&vault.key_paths("status_list")[0]);
    succeed(&lab, &["keys", "rotate", "status_list"]);
    recovers(&lab);
    vault.delete(&vault.key_paths("wrapping")[0]);
    reports(&lab, "can no longer decrypt");
    restore(&lab, &backup, 0);
    node.terminate();
    let _node = program::run(&lab, exequatur(&lab, "run"));
    assert_eq!(payload_of(&token(&lab))["sub"], payload_of(&before)["sub"]);
}

#[test]
fn a_planted_exportable_key_is_reported_and_stops_nothing() {
    let (vault, lab, mut node) = start();
    let planted = format!("{MOUNT}/keys/eu-central.response.ES256.1781524800.00000000");
    vault.write(&planted, &json!({ "type": "ecdsa-p256", "exportable": true })).unwrap();
    succeed(&lab, &["keys", "rotate", "access_token"]);
    assert_eq!(ask(&lab, &["keys", "doctor"]).0, Some(4));
    node.terminate();
    let _node = program::run(&lab, exequatur(&lab, "run"));
    assert!(!publishes(&lab, &advised_key(&lab, "exportable")));
    token(&lab);
    vault.delete(&planted);
    recovers(&lab);
}

#[test]
fn a_region_that_has_lost_its_identity_moves_to_a_new_mount() {
    let (vault, lab, mut node) = start();
    let before = token(&lab);
    let backup = back_up(&lab);
    vault.delete(&vault.key_paths("identity")[0]);
    assert!(refused_init(&lab).contains("identity key"));
    node.terminate();
    vault
        .run(&format!("vault secrets disable {MOUNT}; vault secrets enable -path={MOUNT} transit"));
    let said = restore(&lab, &backup, 0);
    assert!(said.contains("made identity") && !said.contains("`exequatur apply`"), "{said}");
    let _node = program::run(&lab, exequatur(&lab, "run"));
    assert_eq!(payload_of(&token(&lab))["sub"], payload_of(&before)["sub"]);
}
