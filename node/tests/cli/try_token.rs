//! `config try`: what the policy would do to a real token.

use exequatur_lab::harness::{
    cli::{
        Answer, exequatur, exequatur_reading,
        region::{Region, SECOND_CLIENT, document},
    },
    region::REGION,
    tokens::{NOW, global, global_with},
};
use exequatur_testkit::keys::Key;
use serde_json::{Value, json};

fn rehearsed(region: &Region, claims: &Value, more: &[&str]) -> Answer {
    let token = region.file("token.txt", &Key::ec().sign_jwt(&json!({"typ": "JWT"}), claims));
    let arguments = ["config", "try", &token, "--at", NOW];
    region.run(&arguments.into_iter().chain(more.iter().copied()).collect::<Vec<_>>())
}

#[test]
fn output_explains_every_claim() {
    let region = Region::new();
    let text = rehearsed(&region, &global(), &[]).done();
    let (message, token) = text.split_once("\n\nthe two tokens, ").unwrap();
    assert_eq!(
        message,
        "signature  NOT CHECKED: anyone may have issued this token (add --jwks)\n\
         client     orders-gateway, as if it had authenticated\n\
         now        1782000100\n\
         token      of a person, from `global`\n\
         \n\
         what the rules do\n  \
           line 26   /email                   coarsen to email-domain  email_domain = \"example.com\"\n  \
           line 32   /realm_access/roles      map                      roles = [\"reader\"]\n  \
           line 38   /department              keep                     dropped: the token does not have it\n  \
           no rule   /email_verified          none                     dropped: no rule names it\n  \
           no rule   /name                    none                     dropped: no rule names it\n  \
           no rule   /region                  none                     dropped: no rule names it\n  \
           protocol claims are checked, and replaced or omitted:\n            \
                     aud azp exp iat iss scope sub typ"
    );
    for end in ["  \"https://api.eu.example/orders\"\n", "  1782000400\n"] {
        assert!(token.contains(end), "{end}\n{token}");
    }
    for personal in ["ada@", "Ada Example", "f3a1c0de", "offline_access"] {
        assert!(!text.contains(personal), "`{personal}` is not released by any rule:\n{text}");
    }
}

#[test]
fn json_output_has_the_same_facts() {
    let region = Region::new();
    let answer = rehearsed(&region, &global(), &["--resource", "orders", "--output", "json"]);
    assert_eq!(answer.code, Some(0));
    let json = answer.json();
    assert_eq!(json["decision"], "authorized");
    assert_eq!(json["signature"], "not_checked");
    assert_eq!(json["claims"]["email_domain"], "example.com");
    assert_eq!(json["claims"]["scope"], "orders:read");
    assert_eq!(json["claims"]["jti"], Value::Null, "it is made up, so it is not shown");
    let first = &json["rules"][0];
    assert_eq!(
        *first,
        json!({"claim": "/email", "action": "coarsen to email-domain", "rule": 0, "line": 26,
               "released": true, "to": "email_domain", "value": "example.com", "given": true,
               "cause": null,
               "unreadable": null})
    );
}

#[test]
fn with_keys_the_signature_is_checked() {
    let region = Region::new();
    let signer = Key::ec();
    let token = region.file("token.txt", &signer.sign_jwt(&json!({"typ": "JWT"}), &global()));
    let right = region.file("right.jwks", &signer.jwks());
    let wrong = region.file("wrong.jwks", &Key::ec().jwks());
    let checked = region.run(&["config", "try", &token, "--at", NOW, "--jwks", &right]).done();
    assert!(checked.starts_with("signature  verified with the given keys\n"), "{checked}");
    let expired = region.run(&[
        "config",
        "try",
        &token,
        "--at",
        "1782009999",
        "--jwks",
        &right,
        "--output",
        "json",
    ]);
    let expired = expired.json();
    assert_eq!(expired["signature"], "verified", "{expired}");
    assert_eq!(expired["refusal"]["answer"]["error_id"], "subject_token_expired");
    let refused = region.run(&["config", "try", &token, "--at", NOW, "--jwks", &wrong]);
    assert!(refused.out.starts_with("signature  NOT VERIFIED with"), "{}", refused.out);
    let cause = "cause  no key of the set has the token's `kid` and fits its `alg`\n";
    assert!(refused.out.contains(cause), "{}", refused.out);
    assert_eq!(
        refused.failed(3),
        "error: the exchange would be refused: `subject_token_untrusted`\n"
    );
}

#[test]
fn refusal_matches_the_node_and_adds_the_cause() {
    let region = Region::new();
    let cases = [
        ("exp", json!(1_782_000_050.5), "subject_token_expired", "`exp` has passed"),
        ("exp", json!(1_782_086_401), "subject_token_lifetime", "at most 86400s is accepted"),
        (
            "nbf",
            json!(1_782_000_200),
            "subject_token_not_yet_valid",
            "`iat` or `nbf` is in the future, by more than 5s",
        ),
        (
            "typ",
            json!("ID"),
            "subject_token_kind",
            "the payload must meet this requirement: `/typ` is `Bearer`",
        ),
        (
            "aud",
            json!("other"),
            "subject_token_audience",
            "the audience is not in `audience` of the `[[provider]]`: `https://exequatur.example`",
        ),
        (
            "iss",
            json!("https://x.example"),
            "subject_token_untrusted",
            "`iss` is not the issuer of a `[[provider]]`, nor in its `issuer_aliases`; trusted here",
        ),
        (
            "azp",
            json!("other"),
            "requester_not_allowed",
            "the provider knows `orders-gateway` as `gateway`",
        ),
        ("exp", json!("soon"), "subject_token_times_invalid", "`exp` is not a number of seconds"),
        ("iat", json!(null), "subject_token_times_invalid", "`iat` is not a number of seconds"),
    ];
    for (claim, value, id, cause) in cases {
        let claims = global_with(claim, value.clone());
        let answer = rehearsed(&region, &claims, &["--output", "json"]);
        assert_eq!(answer.failed(3), format!("error: the exchange would be refused: `{id}`\n"));
        let json = answer.json();
        let refusal = &json["refusal"];
        assert_eq!(refusal["answer"]["error_id"], id, "{json}");
        assert_eq!(refusal["answer"]["error"], "invalid_request");
        assert_eq!(refusal["answer"]["error_uri"], format!("http://127.0.0.1:8443/errors/{id}"));
        assert!(refusal["cause"].as_str().unwrap().contains(cause), "{json}");
        assert_eq!(refusal["found"][format!("/{claim}")], value, "{json}");
        assert_eq!(json["claims"], Value::Null);
    }
}

#[test]
fn output_shows_time_since_expiry() {
    let expired = global_with("exp", json!(1_781_997_700));
    let answer = rehearsed(&Region::new(), &expired, &[]);
    answer.failed(3);
    let found = "found  /exp = 1781997700 (40 minutes ago), /iat = 1782000000 (100 s ago)\n";
    assert!(answer.out.contains(found), "{}", answer.out);
    assert!(answer.out.contains("To assume another time here, use --at."), "{}", answer.out);
}

#[test]
fn an_algorithm_that_is_not_accepted_is_named() {
    let preset = "preset = \"keycloak\"\n";
    let region = REGION.replace(preset, &format!("{preset}algorithms = [\"RS512\"]\n"));
    let answer = rehearsed(&Region::with(&region), &global(), &[]);
    assert_eq!(
        answer.failed(3),
        "error: the exchange would be refused: `subject_token_algorithm`\n"
    );
    let cause = "cause  `alg` is not accepted; accepted here: `RS512`\nfound  alg = \"ES256\"\n";
    assert!(answer.out.contains(cause), "{}", answer.out);
}

#[test]
fn the_place_of_a_missing_subject_is_named() {
    let region = Region::new();
    let mut claims = global();
    claims.as_object_mut().unwrap().remove("sub");
    let answer = rehearsed(&region, &claims, &[]);
    answer.failed(3);
    let cause = "cause  the token has no subject at `/sub`. In Keycloak";
    assert!(answer.out.contains(cause), "{}", answer.out);
}

#[test]
fn the_rule_that_refuses_is_named() {
    let region =
        Region::with(&REGION.replace("action = \"keep\"", "action = \"keep\"\nrequired = true"));
    let answer = rehearsed(&region, &global(), &[]);
    answer.failed(3);
    let cause = "cause  the rule in line 38 (`/department`): a required claim is missing or has no \
                 acceptable value\n";
    assert!(answer.out.contains(cause), "{}", answer.out);
    assert!(answer.out.contains("line 32   /realm_access/roles"), "{}", answer.out);
}

#[test]
fn the_condition_of_the_provider_that_refuses_is_named() {
    let issuer = "issuer = \"https://login.example.com/realms/global\"";
    let conditions = "required_claims = [{ at = \"/org\", equals = \"a\" }]";
    let region = Region::with(&REGION.replace(issuer, &format!("{issuer}\n{conditions}")));
    let answer = rehearsed(&region, &global_with("org", json!("b")), &[]);
    assert_eq!(answer.failed(3), "error: the exchange would be refused: `claims_not_accepted`\n");
    let cause = "cause  `global` accepts a token only if `/org` is `a`\nfound  /org = \"b\"\n";
    assert!(answer.out.contains(cause), "{}", answer.out);
}

#[test]
fn foreign_user_claims_are_not_shown() {
    let region = Region::new();
    let options =
        ["--output", "json", "--federation", &region.file("federation.json", &document())];
    let answer = rehearsed(&region, &global_with("region", json!("us")), &options);
    answer.failed(3);
    let json = answer.json();
    assert_eq!(json["rules"], json!([]));
    assert_eq!(json["refusal"]["answer"]["home_issuer"], "https://us-east.id.example");
}

#[test]
fn client_must_be_named_if_several_exist() {
    let region = Region::with(&format!("{REGION}{SECOND_CLIENT}"));
    assert_eq!(
        rehearsed(&region, &global(), &[]).failed(1),
        "error: several clients may exchange: name one with --client: orders-batch, orders-gateway\n"
    );
    assert_eq!(
        rehearsed(&region, &global(), &["--client", "x"]).failed(1),
        "error: `x` is not a client of this region; clients that may exchange: orders-batch, \
         orders-gateway\n"
    );
    rehearsed(&region, &global(), &["--client", "orders-gateway"]).done();
}

#[test]
fn a_token_comes_from_a_file_or_standard_input_and_never_as_an_argument() {
    let region = Region::new();
    let token = Key::ec().sign_jwt(&json!({"typ": "JWT"}), &global());
    let config = region.config();
    let read =
        exequatur_reading(&token, ["config", "try", "-", "--at", NOW, "--config", &config]).done();
    assert!(read.contains("email_domain"), "{read}");
    let given = region.run(&["config", "try", &token]);
    assert_eq!(
        given.failed(1),
        "error: this looks like a token, and other users can read arguments: name a file that \
         holds it, or `-` for standard input\n"
    );
}

#[test]
fn invalid_token_or_key_set_is_reported() {
    let region = Region::new();
    let noise = region.file("noise.txt", "hello");
    let answer = region.run(&["config", "try", &noise]);
    assert_eq!(
        answer.failed(3),
        "error: the exchange would be refused: `subject_token_malformed`\n"
    );
    assert!(answer.out.contains("cause  not three parts separated by dots\n"), "{}", answer.out);
    let token = region.file("token.txt", &Key::ec().sign_jwt(&json!({"typ": "JWT"}), &global()));
    let keys = region.run(&["config", "try", &token, "--jwks", &noise]);
    let message = region.without_directory(keys.failed(1));
    assert!(message.starts_with("error: `DIR/noise.txt` is not a usable JWK set: "), "{message}");
    let missing = region.run(&["config", "try", &token, "--jwks", "/nowhere/keys"]);
    assert!(missing.failed(1).starts_with("error: `/nowhere/keys` cannot be read: "));
    let kind = region.run(&["config", "try", &token, "--subject-token-type", "saml2"]);
    assert!(kind.failed(1).contains("expected access_token, id_token, jwt, or a URN"));
}

#[test]
fn output_shows_exported_and_imported_claims() {
    let region = Region::new();
    let mut claims = global_with("azp", json!("support-gateway-us"));
    (claims["home_region"], claims["acr"]) = (json!("eu"), json!("urn:example:mfa"));
    let token = region.file("token.txt", &Key::ec().sign_jwt(&json!({"typ": "JWT"}), &claims));
    let file = |name: &str| format!("{}/../region-configs/{name}.toml", env!("CARGO_MANIFEST_DIR"));
    let here = file("eu-central");
    let there = file("us-east");
    let try_to = |more: &[&str]| {
        let document = here.replace("eu-central.toml", "federation.json");
        let words =
            ["config", "try", &token, "--at", NOW, "--config", &here, "--federation", &document];
        exequatur(words.into_iter().chain(more.iter().copied()))
    };

    let text = try_to(&["--to", "us-east", "--there", &there]).done();
    assert!(text.contains("email_domain = \"example.com\"  (not sent to the target)"), "{text}");
    let arrived = "what services in us-east get\n  https://api.us.example/catalogue\n    \
                   scope            orders:read\n    roles            [\"reader\"]\n";
    assert!(text.ends_with(arrived), "{text}");

    // The same by the names of the regions, whose files lie side by side.
    let files = format!("{}/../region-configs", env!("CARGO_MANIFEST_DIR"));
    let asked = ["config", "explain", "--subject-token", &token, "--at", NOW, "--in", &files];
    let regions = ["--from", "eu-central", "--to", "us-east"];
    let text = exequatur(asked.into_iter().chain(regions)).done();
    assert!(text.ends_with(arrived), "{text}");

    let answer = try_to(&["--to", "us-east", "--purpose", "marketing"]);
    assert_eq!(answer.failed(3), "error: the exchange would be refused: `purpose_not_allowed`\n");
    assert!(try_to(&["--to", "mars"]).failed(1).contains("no region `mars`"));
    assert!(
        try_to(&["--to", "ap-southeast"]).failed(1).contains("may request a border grant there")
    );
    let wrong = try_to(&["--to", "us-east", "--there", &here]);
    assert!(wrong.failed(1).contains("is the file of `eu-central`, not of `us-east`"));
}

/// Returns the region with the roles in Keycloak's place, and with these lines in its resource.
fn with_nested_roles(action: &str, lines: &str) -> Region {
    let region = REGION
        .replace("action = { map = { reader = \"reader\" } }", action)
        .replace("to     = \"roles\"", "to = \"/realm_access/roles\"")
        .replace("claims   = [\"roles\",", &format!("{lines}\nclaims = [\"/realm_access/roles\","));
    Region::with(&region)
}

#[test]
fn both_tokens_are_shown_side_by_side_with_what_a_service_will_miss() {
    let region = with_nested_roles("action = { map = { reader = \"reader\" } }", "azp = true");
    let claims = global_with("organization", json!({ "secret-club": { "id": "7" } }));
    let text = rehearsed(&region, &claims, &[]).done();
    let (_, table) = text.split_once("pseudonyms are examples\n").unwrap();
    let (table, missing) = table.split_once("\n\n").unwrap();
    for rows in [
        "  claim           provider's token                           regional token\n",
        "\n  typ (header)    \"JWT\"                                      \"at+jwt\"\n",
        "\n  azp             \"gateway\"                                  \"gateway\"\n",
        "\n  email           (hidden)                                   -\n  \
           email_domain    -                                          \"example.com\"\n",
        "\n  realm_access\n    roles         [\"reader\"] and 1 hidden                    [\"reader\"]\n",
    ] {
        assert!(table.contains(rows), "{rows}\n{table}");
    }
    assert_eq!(
        missing,
        "what a service that reads the provider's token will miss\n  \
           typ: the header has `at+jwt`: see `typ` of the resource\n  \
           /email: its rule writes `email_domain` instead\n  \
           /realm_access/roles: its rule drops or changes 1 of 2 values\n  \
           /aud: the only audience is `id` of the resource\n  \
           /email_verified, /name, /organization, /region: no rule names it\n  \
           /scope: it has only scopes that are requested, and in `scopes` of the resource\n  \
           /sub: it has another value: for a service with accounts, see `subject` and \
           `service_subject` of the resource\n  \
           /typ: no rule can write it\n"
    );
    for personal in ["ada@", "Ada Example", "f3a1c0de", "offline_access", "secret-club"] {
        assert!(!text.contains(personal), "{personal}\n{text}");
    }
}

#[test]
fn roles_are_missed_unless_the_token_has_them_all_in_their_place() {
    let reason = |region: &Region| {
        let json = rehearsed(region, &global(), &["--output", "json"]).json();
        let mut missing = json["missing"].as_array().unwrap().iter();
        missing.find(|one| one["claim"] == "/realm_access/roles").map(|one| one["reason"].clone())
    };
    let keep = "action = \"keep\"";
    assert_eq!(reason(&with_nested_roles(keep, "")), None);
    let wrapped = "token = \"wrapped\"\nintrospect_as = [\"orders-gateway\"]";
    for (region, expected) in [
        (Region::new(), "its rule writes `roles` instead"),
        (
            Region::with(&REGION.replace("[\"roles\", ", "[")),
            "`claims` of the resource does not list `roles`",
        ),
        (
            with_nested_roles(keep, wrapped),
            "only introspection responses have `/realm_access/roles`",
        ),
    ] {
        assert_eq!(reason(&region), Some(json!(expected)));
    }
}

#[test]
fn a_list_that_is_too_long_for_its_rule_refuses_the_token() {
    let region = with_nested_roles("action = \"keep\"\nitems_max = 1", "");
    let json = rehearsed(&region, &global(), &["--output", "json"]).json().to_string();
    assert!(json.contains("subject_token_claims") && json.contains("items_max = 1"), "{json}");
}

#[test]
fn as_many_groups_pass_as_the_check_states() {
    let rule = "action = \"keep\"\nitems_max = 256";
    // The figure leaves room for the mark of a stale view, unless such tokens are refused.
    let lines = "on_stale = \"refuse\"\nalgorithm = \"RS256\"";
    let tried = |region: &Region, count: u64| {
        let roles: Vec<String> = (0..count).map(|n| format!("{n:036}")).collect();
        let mut claims = global_with("realm_access", json!({ "roles": roles }));
        // The figure is for a token without other released claims.
        claims.as_object_mut().unwrap().remove("email");
        rehearsed(region, &claims, &[])
    };
    let region = with_nested_roles(rule, lines);
    let checked = region.run(&["config", "check", "--output", "json"]).json();
    let fit = checked["capacities"][0]["values"].as_u64().unwrap();
    let line = format!(
        "`https://api.eu.example/orders`: {fit} GUIDs fit into `/realm_access/roles`; a user with \
         more is refused (token_bytes_max = 2048)\n"
    );
    let text = region.run(&["config", "check"]).done();
    assert!(text.contains(&line), "{text}");
    tried(&region, fit).done();
    let refused = tried(&region, fit + 1);
    assert!(refused.failed(3).contains("subject_token_claims"), "{}", refused.err);
    assert!(refused.out.contains("`token_bytes_max`"), "{}", refused.out);
    tried(&with_nested_roles(rule, &format!("{lines}\ntoken_bytes_max = 14336")), 200).done();
}
