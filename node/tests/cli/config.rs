//! `config check`, `config schema`, `config explain`.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use exequatur_lab::harness::{
    cli::{exequatur, region::Region},
    region::REGION,
    repository::root,
};
use exequatur_testkit::certificate::{self, Authority};

/// A service whose tokens need a key of their own.
const SERVICE_WITH_RSA: &str = "\n[[resource]]\nid = \"urn:example:rsa\"\nalgorithm = \"RS256\"\n";

#[test]
fn valid_configuration_is_summarised() {
    let region = Region::new();
    let text = region.run(&["config", "check"]).done();
    assert_eq!(
        text,
        "ok: region `eu-central` of federation `test`: 1 provider issuer, 3 claim rules, \
         1 resource, 1 client\n"
    );
    let answer = region.run(&["config", "check", "--output", "json"]);
    assert_eq!(answer.code, Some(0));
    let json = answer.json();
    assert_eq!(json["errors"], serde_json::json!([]));
    assert_eq!(json["warnings"], serde_json::json!([]));
    assert_eq!(json["policy_sha256"].as_str().unwrap().len(), 43, "{json}");
}

#[test]
fn every_error_is_shown_with_its_place_and_a_hint() {
    let broken = REGION
        .replace("plain_http = true", "plain_htpt = true")
        .replace("store = \"software\"", "store = \"softwear\"")
        .replace("grants       = [\"token-exchange\"]", "grants       = \"all\"");
    let region = Region::with(&broken);

    let answer = region.run(&["config", "check"]);
    assert_eq!(answer.failed(1), "error: the configuration cannot be used: 4 errors\n");
    let shown = region.without_directory(&answer.out);
    for part in [
        "--> DIR/region.toml:10:1 (listen.plain_htpt)",
        "= hint: did you mean `plain_http`?",
        "--> DIR/region.toml:13:9 (keys.store)",
        "= hint: did you mean `software`?",
        "(client[0].grants)",
    ] {
        assert!(shown.contains(part), "{part} is missing:\n{shown}");
    }

    let json = region.run(&["config", "check", "--output", "json"]).json();
    assert_eq!(json["errors"].as_array().unwrap().len(), 4, "{json}");
    assert_eq!(json["errors"][1]["line"], 10);
    assert_eq!(json["errors"][1]["key"], "listen.plain_htpt");
    assert_eq!(json["policy_sha256"], serde_json::Value::Null);
}

#[test]
fn the_error_for_a_former_key_lists_the_present_one() {
    let appended = |table: &str| format!("{REGION}\n{table}\n");
    for (file, former, present) in [
        (appended("[[transfer]]"), "transfer", "border"),
        (appended("[[import]]"), "import", "inbound_border"),
        (REGION.replace("[[provider]]", "[[upstream]]"), "upstream", "provider"),
        (REGION.replace("store = \"software\"", "provider = \"software\""), "provider", "store"),
        (appended("[[client.route]]\nswap = true"), "swap", "exchange"),
        (appended("[cluster]\nanchor = 'guard'"), "anchor", "rollback_guard"),
    ] {
        let shown = Region::with(&file).run(&["config", "check"]).out;
        let (_, rest) = shown.split_once(&format!("unknown key `{former}`")).expect(&shown);
        let hint = rest.lines().find(|line| line.contains("= hint: ")).expect(&shown);
        assert!(hint.contains(&format!("`{present}`")), "{shown}");
    }
}

#[test]
fn a_warning_does_not_fail_the_check() {
    let region = Region::with(&REGION.replace("[\"gateway\"]", "[\"*\"]"));
    let text = region.run(&["config", "check"]).done();
    assert!(text.starts_with("warning: `orders-gateway` may exchange every token"), "{text}");
    assert!(text.contains("\nok: region `eu-central`"), "{text}");
}

#[test]
fn files_that_the_configuration_names_are_checked_if_they_are_here() {
    let region = Region::with(&REGION.replace(
        "plain_http = true",
        "tls = { certificate = \"tls.pem\", private_key = \"tls.key\" }",
    ));
    let on_node = ["plan"];
    let text = region.run(&["config", "check"]).done();
    let unchecked = "these files cannot be read here and were not checked: `tls.pem`, `tls.key`\n";
    assert!(text.starts_with(unchecked) && text.contains("\nok: region `eu-central`"), "{text}");
    let answer = region.run(&on_node);
    let shown = region.without_directory(answer.failed(1));
    assert!(shown.starts_with("error: the configuration has 5 errors\n"), "{shown}");
    for part in [
        "--> DIR/region.toml:10:23 (listen.tls.certificate)",
        "error: `DIR/tls.key` does not exist\n",
        "error: `DIR/keys.sealed` does not exist: run `exequatur init`\n",
        "(keys.software.passphrase_file)",
        "error: `DIR/region.db` holds no database of a region: run `exequatur init`\n",
        "(store.url)",
    ] {
        assert!(shown.contains(part), "{part} is missing:\n{shown}");
    }

    let key = region.path("tls.key");
    let directory = key.parent().unwrap();
    certificate::write(directory);
    region.run(&["init"]).done();
    assert!(region.run(&on_node).done().ends_with("pass the checks of a start\n"));

    // These faults are errors on every machine.
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
    let open = region.run(&["config", "check"]);
    open.failed(1);
    assert!(open.out.contains("tls.key` is open to others"), "{}", open.out);
    Authority::new("another test").sign("localhost").write(directory, "other");
    fs::rename(directory.join("other.key"), &key).unwrap();
    let foreign = region.run(&["config", "check"]);
    foreign.failed(1);
    assert!(foreign.out.contains("does not match certificate"), "{}", foreign.out);
    assert!(foreign.out.contains("(listen.tls.certificate)"), "{}", foreign.out);
}

#[test]
fn a_machine_that_cannot_run_the_node_is_an_error_on_that_machine() {
    let region = Region::new();
    region.run(&["init"]).done();
    let long = region.path(&"x".repeat(90)).display().to_string();
    region.run(&["config", "check"]).done();
    let answer = region.run(&["plan", "--state", &long]);
    assert!(answer.failed(1).contains("at most 90 fit"), "{}", answer.err);
}

#[test]
fn keys_and_secrets_that_the_node_would_refuse_are_errors_on_its_machine() {
    let introspection = "introspection = { endpoint = \"https://login.example.com/introspect\", \
                         client_id = \"eu\", secret_file = \"secret\" }\n";
    let preset = "preset = \"keycloak\"\n";
    let region = Region::new();
    region.run(&["init"]).done();
    let refused = |parts: [&str; 2]| {
        let answer = region.run(&["plan"]);
        assert!(answer.failed(1).starts_with("error: the configuration has 1 error\n"));
        assert!(parts.iter().all(|part| answer.err.contains(part)), "{}", answer.err);
    };
    let keys = fs::read(region.path("keys.sealed")).unwrap();
    region.file("region.toml", &format!("{REGION}{SERVICE_WITH_RSA}"));
    refused(["the key store has no RS256 key", "(keys.store)"]);
    assert_eq!(fs::read(region.path("keys.sealed")).unwrap(), keys, "the check creates no key");

    region.file("region.toml", &REGION.replacen(preset, introspection, 1));
    let secret = region.file("secrets/secret", "");
    fs::set_permissions(secret, fs::Permissions::from_mode(0o600)).unwrap();
    refused(["cannot read the secret", "introspection.secret_file)"]);

    region.file("region.toml", REGION);
    fs::remove_file(region.path("passphrase")).unwrap();
    let passphrase = region.file("passphrase", &"x".repeat(43));
    fs::set_permissions(passphrase, fs::Permissions::from_mode(0o600)).unwrap();
    refused(["passphrase", "(keys.store)"]);
}

#[test]
fn a_client_id_of_another_region_is_an_error() {
    let region = Region::new();
    let there = REGION
        .replace("\"eu-central\"", "\"us-east\"")
        .replace("\"EU\"", "\"US\"")
        .replace("http://127.0.0.1:8443", "https://us-east.id.example");
    let check = |other: &str| region.run(&["config", "check", "--other-region", other]);
    let twice = check(&region.file("us.toml", &there));
    assert_eq!(twice.failed(1), "error: the configuration cannot be used: 1 error\n");
    assert!(twice.out.contains("us.toml` has a client with the same id\n"), "{}", twice.out);
    assert!(twice.out.contains("(client[0].id)"), "{}", twice.out);
    let distinct = there.replace("\"orders-gateway\"", "\"us-gateway\"");
    assert!(check(&region.file("us.toml", &distinct)).done().starts_with("ok: "));
    let message = check(&region.config()).failed(1).to_owned();
    assert!(message.ends_with("is also a file of the region `eu-central`\n"), "{message}");
}

#[test]
fn a_secret_in_the_file_is_not_shown() {
    let secret = "correcthorsebatterystaple";
    let hash = "sha256:AAAAAAAAAAAAAAAAAAAAAA:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
    let region = Region::with(&REGION.replace(hash, secret));
    for format in ["text", "json"] {
        let answer = region.run(&["config", "check", "--output", format]);
        assert_eq!(answer.code, Some(1));
        assert!(!answer.out.contains(secret) && !answer.err.contains(secret), "{}", answer.out);
    }
}

#[test]
fn missing_file_error_names_the_remedy() {
    let answer = exequatur(["config", "check", "--config", "/nowhere/region.toml"]);
    assert_eq!(
        answer.failed(1),
        "error: `/nowhere/region.toml` cannot be read: No such file or directory (os error 2)\n\
         name it with --config, or write one with `exequatur config new`\n"
    );
}

#[test]
fn the_examples_pass_and_their_borders_are_counted() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../region-configs");
    let borders = ["3 clients, 1 border", "0 clients", "3 clients, 1 inbound border", "client"];
    for (name, end) in ["eu-central", "eu-west", "us-east", "ap-southeast"].into_iter().zip(borders)
    {
        let file = examples.join(format!("{name}.toml"));
        let answer = exequatur(["config", "check", "--config", file.to_str().unwrap()]);
        assert_eq!(answer.code, Some(0), "{}{}", answer.out, answer.err);
        assert!(answer.out.trim_end().ends_with(end), "{name}: {}", answer.out);
    }
}

#[test]
fn the_schema_is_the_committed_one() {
    let committed = fs::read_to_string(root().join("region-configs/region.schema.json")).unwrap();
    let printed = exequatur(["config", "schema"]).done();
    assert!(committed == printed, "write it again with `exequatur config schema`:\n{printed}");
}

#[test]
fn large_conditions_are_accepted_up_to_limits_that_the_check_names() {
    let policy = |alternatives: usize| {
        let any = vec!["context.time.weekday > 5"; alternatives].join(" || ");
        format!("forbid (principal, action, resource) when {{ {any} }};\n")
    };
    let check = |policies: &str| {
        let condition = format!("[[condition]]\nid = \"large\"\npolicies = '''\n{policies}'''\n");
        Region::with(&format!("{REGION}\n{condition}")).run(&["config", "check"])
    };
    // These are 64,980 bytes. Each alternative is one level deeper than the next one.
    let text = check(&policy(50).repeat(45)).done();
    assert!(text.contains("ok: region `eu-central`"), "{text}");
    let open = "(".repeat(10_000);
    let close = ")".repeat(10_000);
    let nested = format!("forbid (principal, action, resource) when {{ {open}true{close} }};\n");
    for (policies, message) in [
        (policy(50).repeat(46), "the text is longer than 65536 bytes"),
        (policy(2_000), "exceeds the configured limit of 64"),
        (nested, "exceeds the configured limit of 64"),
    ] {
        let answer = check(&policies);
        answer.failed(1);
        assert!(answer.out.contains(message), "{}", answer.out);
    }
}

#[test]
fn a_key_is_explained() {
    assert_eq!(
        exequatur(["config", "explain", "listen.public"]).done(),
        "listen.public\n  \
           type     a text\n  \
           default  127.0.0.1:8443\n  \
           meaning  Address and port of the public OAuth endpoints.\n  \
           change   a machine setting: edit the file of each machine, and restart its node\n"
    );
    let json = exequatur(["config", "explain", "client.auth", "--output", "json"]).json();
    assert_eq!(json[0]["key"], "client[].auth");
    assert_eq!(json[0]["required"], true);
    assert!(json.as_array().unwrap().len() > 5, "the keys below it are explained too: {json}");
}

#[test]
fn without_a_key_every_key_is_listed() {
    let text = exequatur(["config", "explain"]).done();
    assert!(text.starts_with("region "), "{text}");
    for key in ["\nclient[].auth.subject ", "\nprovider[].home_region.services "] {
        assert!(text.contains(key), "{key}\n{text}");
    }
}

#[test]
fn misspelt_key_gets_a_suggestion() {
    assert_eq!(
        exequatur(["config", "explain", "listen.pubilc"]).failed(1),
        "error: `listen.pubilc` is not a configuration key: did you mean `listen.public`?\n"
    );
    assert_eq!(
        exequatur(["config", "explain", "zzzzzzzzzzzzzz"]).failed(1),
        "error: `zzzzzzzzzzzzzz` is not a configuration key: `exequatur config explain` lists every \
         key\n"
    );
}
