//! `init region`: from what an issuer says of itself to files that pass the check.

use std::{fs, process::Command};

use exequatur_testkit::{certificate::Authority, jwt::Jwt, pages::Pages};
use serde_json::{Value, json};

use crate::{Answer, exequatur, harness::process::run_to_end};

/// Serves what an issuer says of itself, given its URL, and returns that.
fn issuer(path: &str, metadata: impl Fn(&str) -> Value) -> String {
    let pages = Pages::start();
    let url = pages.url(path);
    pages.put(&format!("{path}/.well-known/openid-configuration"), &metadata(&url));
    url
}

fn keycloak() -> String {
    issuer("/realms/global", |url| {
        json!({
            "issuer": url,
            "jwks_uri": format!("{url}/protocol/openid-connect/certs"),
            "token_endpoint": format!("{url}/protocol/openid-connect/token"),
            "claims_supported": ["email", "name\n[store]\nurl = \"sqlite:/x\""],
        })
    })
}

fn init(issuer: &str, to: &str, more: &[&str]) -> Answer {
    let arguments = ["init", "region", "--from", issuer, "--to", to];
    exequatur(arguments.into_iter().chain(more.iter().copied()))
}

#[test]
fn generated_file_names_the_preset_and_passes_check() {
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().join("eu");
    let to = to.to_str().unwrap();
    let issuer = keycloak();
    let text = init(&issuer, to, &["--name", "eu-central", "--jurisdiction", "EU"]).done();
    assert!(
        text.contains("the issuer looks like `keycloak`, so the file uses that preset\n"),
        "{text}"
    );
    let config = format!("{to}/region.toml");
    let written = fs::read_to_string(&config).unwrap();
    for line in [
        "preset = \"keycloak\"  ",
        &format!("issuer = \"{issuer}\""),
        "# The issuer's metadata lists these claims: email\n",
        "# from   = \"/realm_access/roles\"",
    ] {
        assert!(written.contains(line), "{line}\n{written}");
    }
    let checked = exequatur(["config", "check", "--config", &config]).done();
    let summary = "\nok: region `eu-central` of federation `example`: 1 upstream issuer, \
                   0 claim rules, 1 resource, 1 client\n";
    assert!(checked.ends_with(summary), "{checked}");
    let placeholders = checked.matches("warning: this value is a placeholder\n").count();
    assert_eq!(placeholders, written.matches("# CHANGE").count() + 2, "{checked}");
    assert_eq!(checked.matches("warning: ").count(), placeholders, "{checked}");
    exequatur(["init", "--config", &config]).done();
}

/// With a token, the first exchange needs no editor.
#[test]
fn sample_token_completes_provider_metadata() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let issuer = keycloak();
    let header = json!({"alg": "ES256", "typ": "JWT", "kid": "example"});
    let payload = json!({"iss": issuer, "aud": ["shop\"\n[x]", "account"], "azp": "web"});
    let token = Jwt { header, payload }.sign_by(|_| vec![7; 64]);
    fs::write(path("token.txt"), token).unwrap();

    let arguments = ["init", "region", "--token", &path("token.txt"), "--to", &path("eu")];
    let said = exequatur(arguments.into_iter().chain(["--output", "json"])).json();
    assert_eq!(said["issuer"], issuer);
    assert_eq!(said["client_secret"].as_str().map(str::len), Some(43), "{said}");
    let region = fs::read_to_string(path("eu/region.toml")).unwrap();
    assert!(region.contains("upstream_ids = [\"web\"]\n"), "{region}");
    let federation = fs::read_to_string(path("eu/federation.toml")).unwrap();
    assert!(federation.contains("audience    = [\"shop\\\"?[x]\"]\n"), "{federation}");
    let checked = exequatur(["config", "check", "--config", &path("eu/region.toml")]).done();
    // The names of the federation and of the service are left.
    assert_eq!(checked.matches("this value is a placeholder").count(), 2, "{checked}");

    let other = ["--from", "https://id.example", "--to", &path("us")];
    let refused = exequatur(arguments[..4].iter().copied().chain(other));
    assert!(refused.failed(1).contains("--from is `https://id.example`"), "{}", refused.err);
}

/// Without a preset, the token shows how the provider marks access tokens.
#[test]
fn a_region_accepts_the_token_that_its_file_was_made_from() {
    let issuer = issuer("", |url| {
        json!({"issuer": url, "jwks_uri": format!("{url}/jwks"),
               "id_token_signing_alg_values_supported": ["ES256"]})
    });
    for (typ, claim) in [(json!("JWT"), "scope"), (json!("at+jwt"), "client_id")] {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name).display().to_string();
        let header = json!({"alg": "ES256", "typ": typ, "kid": "example"});
        let mut payload = json!({"iss": issuer, "aud": "shop", "azp": "web", "sub": "ada",
                                 "iat": 1_782_000_000, "exp": 1_782_000_300});
        payload[claim] = json!("web");
        let token = Jwt { header, payload }.sign_by(|_| vec![7; 64]);
        fs::write(path("token.txt"), token).unwrap();
        let (token, region) = (path("token.txt"), path("eu"));
        exequatur(["init", "region", "--token", &token, "--to", &region]).done();
        let config = path("eu/region.toml");
        let at = ["--at", "1782000100", "--output", "json"];
        let tried = exequatur(["try", &token, "--config", &config].into_iter().chain(at)).json();
        assert_eq!(tried["decision"], "authorized", "{claim}: {tried}");
    }
}

#[test]
fn the_next_commands_find_the_files_in_the_current_directory() {
    let directory = tempfile::tempdir().unwrap();
    let here = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_exequatur"));
        run_to_end(command.args(arguments).current_dir(directory.path()))
    };
    let said = here(&["init", "region", "--from", &keycloak()]);
    assert!(said.ends_with("\n  exequatur init\n  exequatur run\n"), "{said}");
    here(&["config", "check"]);
    let said = here(&["init"]);
    assert!(said.ends_with("region `local` is ready for `exequatur run`\n"), "{said}");
    for made in ["region.db", "keys.sealed", "cluster/genesis", "cluster.anchor"] {
        assert!(directory.path().join(made).exists(), "{made}");
    }
}

#[test]
fn existing_files_are_not_overwritten() {
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().to_str().unwrap();
    fs::write(directory.path().join("federation.toml"), "mine").unwrap();
    let answer = init("http://127.0.0.1:1", to, &[]);
    let message = answer.failed(1).replace(to, "DIR");
    assert_eq!(
        message,
        "error: `DIR/federation.toml` exists and is not overwritten: name another directory with \
         --to\n"
    );
    assert!(!directory.path().join("region.toml").exists());
}

#[test]
fn unknown_product_gets_explicit_standard_settings() {
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().to_str().unwrap();
    let issuer = issuer("", |url| {
        let algorithms = ["HS256", "ES256"];
        json!({"issuer": url, "jwks_uri": format!("{url}/jwks"),
               "id_token_signing_alg_values_supported": algorithms})
    });
    let answer = init(&issuer, to, &["--output", "json"]);
    assert_eq!(answer.code, Some(0), "{}", answer.err);
    assert_eq!(answer.json()["preset"], Value::Null);
    let config = format!("{to}/region.toml");
    let written = fs::read_to_string(&config).unwrap();
    assert!(written.contains("algorithms = [\"ES256\"]\n\n[upstream.profile]"), "{written}");
    exequatur(["config", "check", "--config", &config]).done();
}

/// Workloads authenticate with their own tokens, so the file has no secret.
#[test]
fn a_platform_of_workloads_gets_its_preset_and_a_client_without_a_secret() {
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().to_str().unwrap();
    let issuer =
        issuer("", |url| json!({"issuer": url, "jwks_uri": format!("{url}/openid/v1/jwks")}));
    let answer = init(&issuer, to, &["--output", "json"]);
    assert_eq!(answer.code, Some(0), "{}", answer.err);
    assert_eq!(answer.json()["preset"], "kubernetes");
    let config = format!("{to}/region.toml");
    let written = fs::read_to_string(&config).unwrap();
    let auth =
        "auth      = { upstream = \"global\", subject = \"system:serviceaccount:shop:orders\" }";
    assert!(written.contains(auth) && !written.contains("secret_sha256"), "{written}");
    exequatur(["config", "check", "--config", &config]).done();
}

#[test]
fn the_file_accepts_the_algorithms_that_the_issuer_lists() {
    let warning = "warning: the issuer lists no signature algorithm that a region can verify: ";
    // The issuer's list, the line in the file, and if there is a warning.
    let cases = [
        (
            json!(["RS512", "Ed25519", "EdDSA", "HS256"]),
            "\nalgorithms = [\"EdDSA\", \"RS512\"]\n",
            false,
        ),
        (json!(["HS256", "ES256K"]), "", true),
        (json!([]), "", false),
        (json!(null), "", false),
    ];
    for path in ["", "/realms/global"] {
        for (listed, line, warned) in &cases {
            let directory = tempfile::tempdir().unwrap();
            let to = directory.path().to_str().unwrap();
            let issuer = issuer(path, |url| {
                json!({"issuer": url, "jwks_uri": format!("{url}/jwks"),
                       "id_token_signing_alg_values_supported": listed})
            });
            let text = init(&issuer, to, &[]).done();
            assert_eq!(text.contains(warning), *warned, "{listed}: {text}");
            let config = format!("{to}/region.toml");
            let written = fs::read_to_string(&config).unwrap();
            let has_line = written.contains("\nalgorithms = ");
            assert!(written.contains(line) && has_line != line.is_empty(), "{listed}: {written}");
            exequatur(["config", "check", "--config", &config]).done();
        }
    }
}

#[test]
fn issuer_ca_file_is_written_to_the_upstream() {
    for path in ["", "/realms/global"] {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("ca.pem");
        fs::write(&file, Authority::new("the issuer").pem).unwrap();
        let issuer = issuer(path, |url| json!({"issuer": url, "jwks_uri": format!("{url}/jwks")}));
        let to = directory.path().to_str().unwrap();
        init(&issuer, to, &["--ca-file", file.to_str().unwrap()]).done();
        exequatur(["config", "check", "--config", &format!("{to}/region.toml")]).done();
    }
}

#[test]
fn unreachable_or_mismatched_issuer_is_a_remote_error() {
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().to_str().unwrap();
    let silent = init("http://127.0.0.1:1", to, &[]);
    assert!(silent.failed(2).contains("no connection"), "{}", silent.err);
    let other = issuer("", |_| json!({"issuer": "https://other.example", "jwks_uri": "x"}));
    let message = init(&other, to, &[]);
    assert!(
        message.failed(2).contains("names the issuer `https://other.example`"),
        "{}",
        message.err
    );
    assert!(fs::read_dir(directory.path()).unwrap().next().is_none(), "nothing is written");
}

#[test]
fn invalid_names_and_addresses_are_local_errors() {
    assert!(init("ftp://x", "/nowhere", &[]).failed(1).contains("is not an absolute https URL"));
    assert!(
        init("http://id.example", "/nowhere", &[]).failed(1).contains("is plain http to another")
    );
    let name = init("https://id.example", "/nowhere", &["--name", "EU Central"]);
    assert!(name.failed(1).contains("`EU Central` is not a name"), "{}", name.err);
}
