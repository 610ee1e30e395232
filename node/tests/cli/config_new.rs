//! `config new`: from what an issuer says of itself to files that pass the check.

#[path = "../../../federation/policy/testdata/presets/mod.rs"]
mod examples;
mod like;
mod reach;

use std::{fs, os::unix::fs::PermissionsExt as _, process::Command, sync::LazyLock};

use exequatur_lab::harness::{
    cli::{Answer, exequatur},
    process::run_to_end,
};
use exequatur_testkit::{certificate::Authority, jwt::Jwt, keys::Key, pages::Pages};
use serde_json::{Value, json};

/// A time at which the examples are valid.
const AT: [&str; 2] = ["--at", "1782000100"];
static KEYS: LazyLock<[Key; 2]> = LazyLock::new(|| [Key::rsa(), Key::ec()]);

fn key_set() -> Value {
    let [rsa, ec] = &*KEYS;
    json!({"keys": [rsa.published("k1", "RS256"), ec.published("k1", "ES256")]})
}

/// Serves what an issuer says of itself, given its URL, with its keys. Returns the URL.
fn issuer(path: &str, metadata: impl Fn(&str) -> Value) -> String {
    let pages = Pages::start();
    let url = pages.url(path);
    let base = path.trim_end_matches('/');
    let metadata = metadata(&url);
    pages.put(&format!("{base}/.well-known/openid-configuration"), &metadata);
    if let Some(keys) =
        metadata["jwks_uri"].as_str().and_then(|uri| uri.strip_prefix(&pages.url("")))
    {
        pages.put(keys, &key_set());
    }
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
    let arguments = ["config", "new", "--from", issuer, "--to", to];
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
    let summary = "\nok: region `eu-central` of federation `example`: 1 provider issuer, \
                   0 claim rules, 1 resource, 1 client\n";
    assert!(checked.ends_with(summary), "{checked}");
    let placeholders = checked.matches("warning: this value is a placeholder\n").count();
    assert_eq!(placeholders, written.matches("# CHANGE").count(), "{checked}");
    assert_eq!(checked.matches("warning: ").count(), placeholders, "{checked}");
    exequatur(["init", "--config", &config]).done();
}

fn example(preset: &str, case: &str) -> Value {
    let found = examples::EXAMPLES.iter().find(|example| (example.0, example.1) == (preset, case));
    serde_json::from_str(found.unwrap().2).unwrap()
}

/// A directory with an example's token and the keys of its provider.
struct Desk(tempfile::TempDir);

impl Desk {
    fn new(example: &Value, change: &Value) -> Self {
        let desk = Self(tempfile::tempdir().unwrap());
        let token = Jwt { header: example["header"].clone(), payload: example["claims"].clone() };
        let key = &KEYS[usize::from(token.header["alg"] == "ES256")];
        fs::write(desk.path("token"), token.with(change).sign(key)).unwrap();
        fs::write(desk.path("keys"), key_set().to_string()).unwrap();
        desk
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn generate(&self, more: &[&str]) -> Answer {
        let token = self.path("token");
        let to = self.path("eu");
        exequatur(
            [&["config", "new", "--token", &token, "--to", &to, "--output", "json"], more].concat(),
        )
    }

    fn generate_offline(&self) -> Answer {
        // The tokens of jobs are for this region.
        let more = ["--jwks-file", &self.path("keys"), "--issuer", "https://exequatur.example"];
        self.generate(&[&AT[..], &more].concat())
    }

    /// Requires that the written files pass the check and accept the token. Returns the region file.
    fn require_accepted(&self, answer: &Answer, name: &str) -> String {
        assert_eq!(answer.code, Some(0), "{name}: {}", answer.err);
        let config = self.path("eu/region.toml");
        let token = self.path("token");
        let keys = self.path("keys");
        let checked = exequatur(["config", "check", "--config", &config]).done();
        let placeholders = checked.matches("warning: this value is a placeholder").count();
        assert_eq!(checked.matches("warning: ").count(), placeholders, "{name}: {checked}");
        let is_id_token = answer.json()["token_accepted_as"] == "id_token";
        let kind = if is_id_token { "id_token" } else { "access_token" };
        let tried = [
            "config",
            "try",
            &token,
            "--config",
            &config,
            "--jwks",
            &keys,
            "--subject-token-type",
            kind,
        ];
        let tried = exequatur(tried.into_iter().chain(AT));
        assert_eq!(tried.code, Some(0), "{name}: {}", tried.out);
        fs::read_to_string(config).unwrap()
    }
}

#[test]
fn for_every_example_of_every_preset_the_files_accept_the_token() {
    for (preset, case, _) in examples::EXAMPLES {
        let example = example(preset, case);
        let name = format!("{preset} {case}");
        let desk = Desk::new(&example, &json!({}));
        let answer = desk.generate_offline();
        desk.require_accepted(&answer, &name);
        let only_kind = if preset == "dex" { "access_token" } else { "client_assertion" };
        let expected = example["expected"]["kind"].as_str().unwrap().replace("jwt", only_kind);
        let said = answer.json();
        assert_eq!(
            (&said["preset"], &said["token_accepted_as"]),
            (&json!(preset), &json!(expected)),
            "{name}"
        );
    }
}

#[test]
fn the_files_follow_a_token_that_differs_from_its_preset() {
    let unknown = json!({"typ": null, "iss": "https://id.example"});
    let id_token =
        json!({"typ": null, "iss": "https://id.example", "scope": null, "aud": "gateway"});
    for (preset, case, change, line) in [
        ("keycloak", "access_person", json!({"aud": null}), "audience = [\"/azp\"]"),
        ("keycloak", "access_person", json!({"aud": "account"}), "audience = [\"/azp\"]"),
        ("keycloak", "access_person", json!({"exp": 1_782_604_800}), "lifetime_max = \"168h\""),
        ("keycloak", "access_person", json!({"azp": "a\"\\"}), r#"provider_ids = ["a\"\\"]"#),
        ("keycloak", "access_person", unknown, "access_markers = [{ at = \"/scope\""),
        ("keycloak", "access_person", id_token, "scopes = \"policy\""),
        ("adfs", "access_person", json!({"upn": null, "sub": "ada"}), "subject = [\"/sub\"]"),
        ("gitlab-ci", "service", json!({"iat": 1_781_990_000}), "age_max = \"3h\""),
        ("auth0", "access_person", json!({"aud": "https://a/userinfo"}), "audience = [\"/azp\"]"),
        ("workload", "buildkite", json!({}), "heads/main:commit:\" }"),
    ] {
        let desk = Desk::new(&example(preset, case), &change);
        let written = desk.require_accepted(&desk.generate_offline(), &change.to_string());
        assert!(written.contains(line), "{line}: {written}");
    }
}

#[test]
fn a_subject_that_can_be_reused_is_a_warning_before_the_first_token() {
    for (change, advice) in [
        (json!({"sub": "f:5e0c2a7d:ada"}), Some("`LDAP_ID`")),
        (json!({"sub": "ada", "preferred_username": "ada"}), Some("that is never reused")),
        (json!({}), None),
    ] {
        let desk = Desk::new(&example("keycloak", "access_person"), &change);
        let generated = desk.generate_offline().json()["warnings"].to_string();
        let [token, config] = ["token", "eu/region.toml"].map(|name| desk.path(name));
        let tried = exequatur(["config", "try", &token, "--config", &config].into_iter().chain(AT));
        for said in [generated, tried.out] {
            assert_eq!(said.contains("former user's name"), advice.is_some(), "{said}");
            assert!(said.contains(advice.unwrap_or_default()), "{said}");
        }
    }
}

#[test]
fn no_file_is_written_for_a_token_that_would_be_refused() {
    let of_pod = json!({"aud": ["https://kubernetes.default.svc.cluster.local"]});
    for (preset, case, change, cause) in [
        ("keycloak", "access_person", json!({"exp": 1_782_000_001}), "use --at"),
        ("keycloak", "access_person", json!({"sub": null}), "has no subject at `/sub`"),
        ("keycloak", "access_person", json!({"aud": "a\n[x]"}), "subject_token_audience"),
        ("adfs", "access_service", json!({"idtyp": null}), "has no subject at `/upn`"),
        ("github-actions", "service", json!({"event_name": "pull_request"}), "`/event_name`"),
        ("workload", "buildkite", json!({"organization_id": null}), "no `/organization_id`"),
        ("kubernetes", "service", of_pod, "client_assertion_audience"),
    ] {
        let desk = Desk::new(&example(preset, case), &change);
        let answer = desk.generate_offline();
        assert!(answer.failed(3).contains(cause), "{change}: {}", answer.err);
        assert!(!desk.0.path().join("eu").exists(), "{change}");
    }
    let desk = Desk::new(&example("keycloak", "access_person"), &json!({}));
    fs::write(desk.path("keys"), json!({"keys": [Key::ec().published("k1", "ES256")]}).to_string())
        .unwrap();
    assert!(desk.generate_offline().failed(3).contains("subject_token_untrusted"));
    let unreachable = desk.generate(&["--jwks-uri", "http://127.0.0.1:1/keys?secret"]);
    let text = unreachable.failed(2);
    assert!(text.contains("a node would get no keys") && !text.contains("secret"), "{text}");
}

#[test]
fn the_metadata_is_found_where_each_product_publishes_it() {
    for (preset, place, iss, named, line) in [
        ("okta", "/oauth2/default", "/oauth2/default", "/oauth2/default", "preset = \"okta\""),
        ("adfs", "/adfs", "/adfs/services/trust", "/adfs", "issuer_aliases = [\"http://127.0.0.1:"),
        (
            "entra-b2c",
            "/t/B2C_1_sign_in/v2.0",
            "/t/v2.0/",
            "/t/v2.0/",
            "jwks_uri = \"http://127.0.0.1:",
        ),
    ] {
        let host = |url: &str| url.strip_suffix(place).unwrap().to_owned();
        let url = issuer(place, |url| {
            let [named, iss] = [named, iss].map(|path| host(url) + path);
            json!({"issuer": named, "access_token_issuer": iss, "jwks_uri": format!("{url}/keys")})
        });
        let desk = Desk::new(&example(preset, "access_person"), &json!({"iss": host(&url) + iss}));
        let other = desk.generate(&["--from", &keycloak()]);
        assert!(other.failed(1).contains("but the provider is `http"), "{}", other.err);
        let written = desk.require_accepted(&desk.generate(&AT), preset);
        assert!(written.contains(line), "{line}: {written}");
    }
}

#[test]
fn an_audience_that_comes_from_a_role_of_the_user_is_not_taken_silently() {
    let generate = |audiences: &[&str]| {
        let change =
            json!({ "aud": audiences, "resource_access": { "wiki": { "roles": ["reader"] } } });
        let desk = Desk::new(&example("keycloak", "access_person"), &change);
        let answer = desk.generate_offline();
        (desk.require_accepted(&answer, "keycloak"), answer.json()["warnings"].to_string())
    };
    let (written, warnings) = generate(&["wiki", "exq", "account"]);
    assert!(written.contains("audience = [\"exq\"]"), "{written}");
    assert!(!warnings.contains("resource_access"), "{warnings}");
    let (written, warnings) = generate(&["wiki", "account"]);
    assert!(written.contains("audience = [\"wiki\"]   # GUESS"), "{written}");
    assert!(warnings.contains("resource_access"), "{warnings}");
}

#[test]
fn check_reads_the_files_of_keys_and_tokens() {
    let desk = Desk::new(&example("keycloak", "access_person"), &json!({}));
    let written = desk.require_accepted(&desk.generate_offline(), "keycloak");
    let config = desk.path("eu/region.toml");
    fs::write(desk.path("keys"), "").unwrap();
    for (key, fault) in [("jwks_file", "not a JWK set"), ("bearer_token_file", "it is empty")] {
        fs::write(&config, written.replace("jwks_file", key)).unwrap();
        let checked = exequatur(["config", "check", "--config", &config]);
        let said = format!("{}{}", checked.out, checked.err);
        assert!(checked.code == Some(1) && said.contains(fault), "{key}: {said}");
    }
}

#[test]
fn an_assertion_for_a_service_behind_a_server_can_be_tried() {
    let desk = Desk::new(&example("keycloak", "access_person"), &json!({}));
    let written = desk.require_accepted(&desk.generate_offline(), "keycloak");
    let config = desk.path("eu/region.toml");
    let token = desk.path("token");
    let border = "[[border]]\nid = 'p'\nto = 'https://login.partner.example'\n\
                    clients = { gateway = 'g' }\npurposes = ['travel']\nowner = 'office'\n\
                    legal_basis = { code = 'contract' }\nlimits = { expires = 2027-12-31 }\n\
                    resources = ['https://a.example', 'https://b.example']\n";
    fs::write(&config, written + border).unwrap();
    let target = ["--to", "https://login.partner.example", "--resource", "https://b.example/"];
    let arguments = ["config", "try", &token, "--config", &config, "--output", "json"];
    let tried = exequatur(arguments.into_iter().chain(target).chain(AT));
    assert_eq!(tried.json()["claims"]["resource"], "https://b.example", "{}", tried.err);
}

#[test]
fn the_next_commands_find_the_files_in_the_current_directory() {
    let directory = tempfile::tempdir().unwrap();
    let here = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_exequatur"));
        run_to_end(command.args(arguments).current_dir(directory.path()))
    };
    let said = here(&["config", "new", "--from", &keycloak()]);
    assert!(said.ends_with("\n  exequatur init\n  exequatur run\n"), "{said}");
    here(&["config", "check"]);
    let said = here(&["init"]);
    assert!(said.ends_with("region `local` is ready for `exequatur run`\n"), "{said}");
    for made in ["region.db", "keys.sealed", "cluster/genesis", "cluster.rollback_guard"] {
        assert!(directory.path().join(made).exists(), "{made}");
    }
}

#[test]
fn the_issuer_and_the_federation_need_no_edit() {
    for (issuer, public) in
        [("https://eu.id.example", "127.0.0.1:8443"), ("http://127.0.0.1:8510", "127.0.0.1:8510")]
    {
        let desk = Desk::new(&example("keycloak", "access_person"), &json!({}));
        let route = "api.example=http://127.0.0.1:8081";
        desk.generate_in_shape(&["--issuer", issuer, "--federation", "shop", "--route", route])
            .done();
        let config = desk.path("eu/region.toml");
        let checked = exequatur(["config", "check", "--config", &config]).done();
        assert!(
            checked.contains("federation `shop`") && !checked.contains("placeholder"),
            "{checked}"
        );
        assert_eq!(desk.tried("access_token")["claims"]["iss"], issuer);
        assert!(
            fs::read_to_string(config).unwrap().contains(&format!("public     = \"{public}\""))
        );
    }
    for option in ["--issuer", "--federation"] {
        let desk = Desk::new(&example("keycloak", "access_person"), &json!({}));
        let answer = desk.generate_in_shape(&[option, "a\"\n[x"]);
        assert!(answer.failed(1).contains("no file was written"), "{}", answer.err);
    }
}

#[test]
fn existing_files_are_not_overwritten() {
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().to_str().unwrap();
    fs::write(directory.path().join("region.toml"), "mine").unwrap();
    let answer = init("http://127.0.0.1:1", to, &[]);
    let message = answer.failed(1).replace(to, "DIR");
    assert_eq!(
        message,
        "error: `DIR/region.toml` exists and is not overwritten: name another directory with \
         --to\n"
    );
    assert_eq!(fs::read_to_string(directory.path().join("region.toml")).unwrap(), "mine");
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
    assert!(written.contains("algorithms = [\"ES256\"]\n\n[provider.profile]"), "{written}");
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
        "auth      = { provider = \"global\", subject = \"system:serviceaccount:shop:orders\" }";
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
fn issuer_ca_file_is_written_to_the_provider() {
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
    let other = issuer(
        "",
        |_| json!({"issuer": "https://other.example", "jwks_uri": "https://other.example/k"}),
    );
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

/// The claims are those of zitadel/oidc 3.53.0, whose example has two of Auth0's URLs.
#[test]
fn the_file_for_an_access_token_refuses_id_tokens_that_name_the_client_too() {
    let url = issuer(
        "/",
        |url| json!({"issuer": url, "jwks_uri": format!("{url}keys"), "token_endpoint": format!("{url}oauth/token")}),
    );
    let example = json!({
        "header": {"alg": "RS256", "kid": "k1", "typ": "JWT"},
        "claims": {
            "iss": url, "sub": "id1", "aud": ["web"], "client_id": "web", "jti": "1",
            "iat": 1_782_000_000, "exp": 1_782_000_300,
        },
    });
    let desk = Desk::new(&example, &json!({}));
    let answer = desk.generate(&AT);
    assert_eq!(answer.json()["preset"], Value::Null);
    let written = desk.require_accepted(&answer, "an access token");
    let markers = written.lines().find(|line| line.starts_with("access_markers")).unwrap();
    assert!(markers.contains("# GUESS: "), "{markers}");
    for change in [json!({"at_hash": "a"}), json!({"azp": "web"}), json!({"jti": null})] {
        let other = Desk::new(&example, &change);
        let arguments =
            ["config", "try", &other.path("token"), "--config", &desk.path("eu/region.toml")];
        let tried = exequatur(arguments.into_iter().chain(AT));
        assert!(tried.out.contains("subject_token_kind"), "{change}: {}", tried.out);
    }
}

impl Desk {
    fn generate_in_shape(&self, more: &[&str]) -> Answer {
        let keys = self.path("keys");
        self.generate(&[&AT[..], &["--jwks-file", &keys, "--keep-shape"], more].concat())
    }

    /// Returns the report of `config try` for the written file.
    fn tried(&self, kind: &str) -> Value {
        let [token, config] = ["token", "eu/region.toml"].map(|name| self.path(name));
        let arguments = ["config", "try", &token, "--config", &config, "--output", "json"];
        exequatur(arguments.into_iter().chain(["--subject-token-type", kind]).chain(AT)).json()
    }
}

#[test]
fn for_every_preset_the_shape_has_the_roles_and_nothing_about_the_person() {
    let kept = [
        "/realm_access/roles",
        "/roles",
        "/groups",
        "/cognito:groups",
        "/permissions",
        "/https:~1~1example.com~1roles",
        "/azp",
        "/appid",
        "/cid",
        "/scp",
        "/tid",
        "/hd",
    ];
    for (preset, case, _) in examples::EXAMPLES {
        let example = example(preset, case);
        let name = format!("{preset} {case}");
        let desk = Desk::new(&example, &json!({}));
        let answer = desk.generate_in_shape(&[]);
        if example["expected"]["kind"] == "jwt" && preset != "dex" {
            assert!(answer.failed(1).contains("authenticates a job"), "{name}: {}", answer.err);
            assert!(!desk.0.path().join("eu").exists(), "{name}");
            continue;
        }
        if case.ends_with("overage") {
            continue;
        }
        let written = desk.require_accepted(&answer, &name);
        let kind = answer.json()["token_accepted_as"].as_str().unwrap().to_owned();
        assert_eq!(written.contains("[[client.route]]"), kind == "access_token", "{name}");
        let tried = desk.tried(&kind);
        let (before, after) = (&example["claims"], &tried["claims"]);
        for place in kept {
            assert_eq!(after.pointer(place), before.pointer(place), "{name}: {place}");
        }
        if let Some(audience) = before.get("aud") {
            assert_eq!(&after["aud"], audience.get(0).unwrap_or(audience), "{name}");
        }
        if kind == "access_token" {
            assert_eq!(after["scope"], before["scope"], "{name}");
        }
        // Every other claim is one that the region writes itself.
        let own = ["aud", "client_id", "cnf", "exp", "iat", "iss", "scope", "sub"];
        for claim in after.as_object().unwrap().keys() {
            let place = format!("/{}", claim.replace('/', "~1"));
            let is_kept = kept.iter().any(|kept| kept.starts_with(&place));
            assert!(is_kept || own.contains(&claim.as_str()), "{name}: {claim}");
        }
        assert_ne!(after["sub"], before["sub"], "{name}");
        let missing = tried["missing"].as_array().unwrap();
        assert!(missing.iter().all(|missing| missing["claim"] != "alg"), "{name}: {missing:?}");
    }
}

#[test]
fn the_shape_of_keycloak_leads_to_a_gateway_without_an_edit() {
    let roles = json!({ "roles": ["clerk"] });
    let change = json!({
        "aud": ["fin-api", "account"],
        "resource_access": { "wiki": roles, "account": roles, "a\"]\n[x": roles },
        "allowed-origins": ["https://app.example", "*", "/*"],
    });
    let desk = Desk::new(&example("keycloak", "access_person"), &change);
    let routes = [
        ["--route", "api.example/orders=http://127.0.0.1:8081"],
        ["--route", "wiki.example=http://127.0.0.1:8082"],
    ];
    let answer = desk.generate_in_shape(&routes.concat());
    let written = desk.require_accepted(&answer, "keycloak");
    for part in [
        // The sample's user has no role in this client, but others may.
        "to        = \"/resource_access/fin-api/roles\"\n",
        "typ             = \"JWT\" ",
        "provider_ids = [\"fin-api\"] ",
        "origins      = [\"https://app.example\"] ",
        "host     = \"api.example\"\npath     = \"/orders\"\nservice  = \"http://127.0.0.1:8081\"\n",
        "host     = \"wiki.example\"\npath     = \"/\"\n",
    ] {
        assert!(written.contains(part), "{part}\n{written}");
    }
    let claims = &desk.tried("access_token")["claims"];
    assert_eq!(
        (&claims["aud"], &claims["resource_access"]),
        (&json!("fin-api"), &json!({ "wiki": roles }))
    );

    let secret_file = desk.path("eu/gateway.secret");
    let secret = fs::read_to_string(&secret_file).unwrap();
    assert_eq!(fs::metadata(&secret_file).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!answer.out.contains(&secret) && !written.contains(&secret));
    let [config, gateway] = ["eu/region.toml", "gateway.conf"].map(|name| desk.path(name));
    exequatur(["init", "--config", &config]).done();
    let export = ["config", "export", "nginx", "--secret-file", &secret_file, "--write", &gateway];
    exequatur(export.into_iter().chain(["--config", &config])).done();
    assert!(fs::read_to_string(gateway).unwrap().contains("127.0.0.1:8082"));

    // The lines for services with accounts work as the file's comment says.
    let uncommented = written.replace("# subject ", "subject ").replace("# service_s", "service_s");
    fs::write(&config, uncommented).unwrap();
    let subject = &example("keycloak", "access_person")["claims"]["sub"];
    assert_eq!(&desk.tried("access_token")["claims"]["sub"], subject);
}

#[test]
fn the_shape_is_offered_and_writes_nothing_for_a_wrong_route() {
    let desk = Desk::new(&example("keycloak", "access_person"), &json!({}));
    for (route, fault) in [
        ("api.example", "expected HOST[/PATH]=URL"),
        ("https://api.example=http://127.0.0.1:1", "expected HOST[/PATH]=URL"),
        ("api.example/*=http://127.0.0.1:1", "is not the path of a route"),
    ] {
        let answer = desk.generate_in_shape(&["--route", route]);
        assert!(answer.failed(1).contains(fault), "{route}: {}", answer.err);
        assert!(!desk.0.path().join("eu").exists(), "{route}");
    }
    let [token, keys, to] = ["token", "keys", "eu"].map(|name| desk.path(name));
    let arguments = ["config", "new", "--token", &token, "--jwks-file", &keys, "--to", &to];
    let said = exequatur(arguments.into_iter().chain(AT)).done();
    assert!(said.contains("add --keep-shape"), "{said}");
    fs::remove_file(desk.path("eu/region.toml")).unwrap();
    desk.require_accepted(&desk.generate_in_shape(&[]), "the offer");
}
