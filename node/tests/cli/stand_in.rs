//! A stand-in gets no more than it needs, and both regions have evidence of what it gets.

use std::{fs, os::unix::fs::PermissionsExt as _};

use exequatur_testkit::{certificate::Authority, wait::wait_for};
use serde_json::Value;

use crate::{Answer, founding::Federation, region::Region};

const HOME: usize = 0;
const OTHER: usize = 1;
const STAND_IN: &str = "\n[[stand_in]]\nregion = \"eu-central\"\nfile = \"home.toml\"\n";
const PROVIDER: &str = "preset = \"keycloak\"";
const ENDPOINT: &str = "https://login.example/introspect";

fn text(federation: &Federation, region: usize) -> String {
    fs::read_to_string(federation.path(region, "region.toml")).unwrap()
}

fn served_under(text: &str, jurisdictions: &str) -> String {
    text.replacen("\n[listen]", &format!("served_under = [{jurisdictions}]\n[listen]"), 1)
}

/// Checks the stand-in's file with a copy of the other one, and with more keys in `[[stand_in]]`.
fn check(federation: &Federation, copy: &str, keys: &str) -> Answer {
    fs::write(federation.path(OTHER, "home.toml"), served_under(copy, "\"US\"")).unwrap();
    let own = federation.file(OTHER, "with-stand-in.toml");
    fs::write(&own, format!("{}{STAND_IN}{keys}", text(federation, OTHER))).unwrap();
    crate::exequatur(["config", "check", "--config", &own])
}

fn refused(answer: &Answer, expected: &str) {
    answer.failed(1);
    assert!(answer.out.contains(expected), "{expected}\n{}", answer.out);
}

#[test]
fn a_stand_in_opens_no_path_that_the_copy_names() {
    let federation = Federation::form(2);
    let listeners = "mtls = \"127.0.0.1:8446\"\n\
                     tls = { certificate = \"/nowhere\", private_key = \"/nowhere\" }";
    let home = text(&federation, HOME).replace("plain_http = true", listeners);
    let keys = include_str!("../../../region-configs/clients/orders-api.jwks");
    let hash = "sha256:AAAAAAAAAAAAAAAAAAAAAA:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
    let authority = Authority::new("clients").pem;
    let client =
        |auth| format!("{home}\n[[client]]\nid = \"x\"\ngrants = []\nauth = {{ {auth} }}\n");
    let absolute = federation.file(OTHER, "private");
    for (copy, content) in [
        (client("private_key_jwt = \"PATH\""), keys),
        (client("attester = \"PATH\""), keys),
        (client("secret_hash_file = \"PATH\""), hash),
        (client("certificate = \"PATH\""), &authority),
        (client("certificate_authority = \"PATH\", dns_name = \"x.example\""), &authority),
        (home.replace(PROVIDER, "ca_file = \"PATH\""), &authority),
        (
            format!("{home}\n[[condition]]\nid = \"x\"\nfile = \"PATH\"\n"),
            "forbid (principal, action, resource);",
        ),
    ] {
        fs::write(&absolute, content).unwrap();
        for path in ["private", "../us-east/private", &absolute] {
            let answer = check(&federation, &copy.replace("PATH", path), "");
            refused(&answer, &format!("add `files.\"{path}\" = \"PATH\"`"));
        }
        let copy = copy.replace("PATH", "/nowhere");
        let said = check(&federation, &copy, "files.\"/nowhere\" = \"private\"\n");
        assert!(said.code == Some(0) && !said.out.contains("/nowhere"), "{}", said.out);
    }
}

#[test]
fn stand_in_uses_only_its_own_credentials_and_endpoints() {
    let federation = Federation::form(2);
    let introspection = |endpoint: &str, file: &str| {
        format!(
            "introspection = {{ endpoint = \"{endpoint}\", client_id = \"c\", secret_file = \"{file}\" }}"
        )
    };
    let home = text(&federation, HOME).replace("logout_audience", "# ");
    // The stand-in's own file does not have this provider.
    let home = home.replace("realms/global", "realms/other");
    let copy = |endpoint, file| home.replace(PROVIDER, &introspection(endpoint, file));
    let own = introspection(ENDPOINT, "own-secret");
    for (copy, keys) in [
        (copy(ENDPOINT, "passphrase"), ""),
        (copy(ENDPOINT, "peer.key"), "files.\"peer.key\" = \"peer.key\""),
        (copy("https://elsewhere.example/introspect", "own-secret"), own.as_str()),
    ] {
        refused(&check(&federation, &copy, keys), "for which this table has no credentials");
    }
    let secret = federation.path(OTHER, "own-secret");
    fs::write(&secret, "secret").unwrap();
    fs::set_permissions(&secret, fs::Permissions::from_mode(0o644)).unwrap();
    refused(&check(&federation, &copy(ENDPOINT, "passphrase"), &own), "own-secret");
    fs::set_permissions(&secret, fs::Permissions::from_mode(0o600)).unwrap();
    check(&federation, &copy(ENDPOINT, "passphrase"), &own).done();
}

#[test]
fn stand_in_copy_gets_no_implicit_resource() {
    let federation = Federation::form(2);
    let (home, id) = (text(&federation, HOME), "https://api.us-east.example/orders");
    let replaced = home.replace("https://api.eu-central.example/orders", id);
    let added = |keys: &str| format!("{home}\n[[resource]]\nid = \"{id}\"\n{keys}");
    for copy in [replaced, added(""), added("ttl = \"60s\"\naudience = \"other\"\n")] {
        for keys in ["", "shared_resources = [\"urn:other\"]"] {
            refused(&check(&federation, &copy, keys), "is also one of `us-east`");
        }
        check(&federation, &copy, &format!("shared_resources = [\"{id}\"]")).done();
    }
}

#[test]
fn a_region_with_a_stand_in_is_warned_of_client_secrets() {
    let federation = Federation::form(3);
    let warning = "warning: `orders-gateway` sends its secret to a stand-in";
    let said = |region| federation.run(region, &["config", "check"]).done();
    assert!(said(HOME).contains(warning), "{}", said(HOME));
    assert!(!said(OTHER).contains(warning) && !said(2).contains(warning));
}

#[test]
fn the_registers_of_both_regions_list_a_stand_in() {
    let federation = Federation::form(3);
    let register = |region| federation.run(region, &["region", "transfers"]).done();
    let row = "| eu-central (EU) | us-east (US) |";
    assert!(register(HOME).contains(&format!("{row} `audit.keep` of us-east |")));
    assert!(register(OTHER).contains(&format!("{row} 400 days |")), "{}", register(OTHER));
    assert!(register(2).contains("None in version 4 of federation.toml"));
}

/// Returns the action and the target of each record of a hand-over.
fn hand_overs(shown: &Answer) -> Vec<String> {
    fn collect(value: &Value, found: &mut Vec<String>) {
        if let (Some(action), Some(target)) = (value["action"].as_str(), value["target"].as_str()) {
            found.push(format!("{action} {target}"));
        }
        let members = value.as_object().into_iter().flat_map(|members| members.values());
        members.chain(value.as_array().into_iter().flatten()).for_each(|it| collect(it, found));
    }
    let mut found = Vec::new();
    collect(&shown.json(), &mut found);
    // Operators have also changed the policy, to form the federation.
    found.retain(|record| !record.starts_with("activate_policy"));
    found
}

const SHOW: [&str; 4] = ["audit", "show", "--output", "json"];

fn offer(federation: &Federation) -> String {
    let offer = federation.file(OTHER, "offer");
    federation.run(OTHER, &["keys", "offer", "--out", &offer]).done();
    offer
}

fn permit(federation: &Federation, jurisdictions: &str) {
    let text = text(federation, HOME);
    let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with("served_under")).collect();
    let text = served_under(&lines.join("\n").replace("\n[listen]", "\n\n[listen]"), jurisdictions);
    fs::write(federation.path(HOME, "region.toml"), text).unwrap();
}

#[test]
fn pseudonym_secret_is_shared_only_with_stand_ins() {
    let federation = Federation::form(2);
    let (offer, key) = (offer(&federation), federation.file(HOME, "people"));
    let share = || federation.run(HOME, &["keys", "share", &offer, "--stand-in", "--out", &key]);
    for jurisdictions in ["", "\"SG\"", "\"SG\", \"CH\""] {
        permit(&federation, jurisdictions);
        assert!(share().failed(3).contains("add \"US\" to `served_under`"), "{jurisdictions}");
        assert!(!federation.path(HOME, "people").exists());
    }
    permit(&federation, "\"SG\", \"US\"");
    share().done();
}

#[test]
fn both_regions_record_every_key_handover() {
    let federation = Federation::form(2);
    permit(&federation, "\"US\"");
    let offer = offer(&federation);
    // Runs a command without the database, and then with it.
    let run = |region, arguments: &[&str]| {
        let [database, aside] = ["region.db", "aside.db"].map(|name| federation.path(region, name));
        let secrets = || fs::read(federation.path(region, "keys.sealed")).unwrap();
        let before = secrets();
        fs::rename(&database, &aside).unwrap();
        assert!(federation.run(region, arguments).failed(1).contains("no key was handed over"));
        assert_eq!(secrets(), before);
        fs::rename(&aside, &database).unwrap();
        // This fails if the first attempt has written the file.
        federation.run(region, arguments).done();
    };
    for (name, options) in [("a", &[][..]), ("b", &["--renew"]), ("c", &["--stand-in"])] {
        let key = federation.file(HOME, name);
        run(HOME, &[&["keys", "share", &offer, "--out", &key], options].concat());
        run(OTHER, &["keys", "take", &key]);
    }
    let sent = ["border1_2_1", "border1_2_2", "pairwise, digest1"];
    let sent = sent.map(|secrets| format!("share_key {secrets} to us-east"));
    assert_eq!(hand_overs(&federation.run(HOME, &SHOW)), sent);
    let taken = ["border1_2_1", "border1_2_2", "standin1_pairwise, standin1_digest"];
    let taken = taken.map(|secrets| format!("take_key {secrets} from eu-central"));
    assert_eq!(hand_overs(&federation.run(OTHER, &SHOW)), taken);
    federation.run(HOME, &["audit", "verify"]).done();
}

#[test]
fn a_running_node_records_a_hand_over_in_the_log_that_it_continues() {
    let region = Region::new();
    region.run(&["init"]).done();
    let back_up = |name: &str| {
        let [copy, first, second] =
            [0, 1, 2].map(|part| region.path(&format!("{name}{part}")).display().to_string());
        wait_for("an answer of the node", || {
            let answer = region.run(&["keys", "back-up", &copy, "--shares", &first, &second]);
            Some(answer).filter(|answer| answer.code != Some(2))
        })
    };
    back_up("stopped").done();
    let _node = region.serve();
    back_up("running").done();
    assert_eq!(hand_overs(&region.run(&SHOW)), ["share_key all secrets to a backup"; 2]);
    region.run(&["audit", "verify"]).done();
}
