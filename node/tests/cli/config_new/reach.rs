//! A generated file accepts no more than its sample shows, and keeps what limits the sample's rights.

use std::fs;

use exequatur_lab::harness::cli::exequatur;
use serde_json::{Value, json};

use super::{AT, Desk, example};

/// Returns the exit code and the report of `config try` for another token, with the file of `desk`.
fn try_other(desk: &Desk, example: &Value, change: &Value, kind: &str) -> (Option<i32>, Value) {
    let other = Desk::new(example, change);
    let [token, config] = [other.path("token"), desk.path("eu/region.toml")];
    let arguments = ["config", "try", &token, "--config", &config, "--output", "json"];
    let answer = exequatur(arguments.into_iter().chain(["--subject-token-type", kind]).chain(AT));
    (answer.code, answer.json())
}

#[test]
fn the_file_for_google_accepts_only_the_domain_or_the_service_account_of_the_sample() {
    let [person, service] = ["id_person", "id_service"].map(|case| example("google", case));
    let for_person = json!({"aud": person["claims"]["aud"]});
    let for_service = json!({"aud": service["claims"]["aud"], "azp": "7", "sub": "7"});
    let as_service = json!({"aud": service["claims"]["aud"], "azp": service["claims"]["azp"]});
    for (sample, strangers) in [
        (&person, [(&person, json!({"hd": null})), (&person, json!({"hd": "other.example"}))]),
        (&person, [(&service, for_person), (&service, json!({}))]),
        (&service, [(&service, for_service), (&person, as_service)]),
    ] {
        let desk = Desk::new(sample, &json!({}));
        desk.require_accepted(&desk.generate_offline(), "google");
        for (stranger, change) in strangers {
            assert_eq!(try_other(&desk, stranger, &change, "id_token").0, Some(3), "{change}");
        }
    }
    let desk = Desk::new(&person, &json!({}));
    desk.generate_offline().done();
    assert_eq!(try_other(&desk, &person, &json!({"sub": "8"}), "id_token").0, Some(0));
}

#[test]
fn the_file_for_a_personal_account_accepts_only_that_account() {
    let consumers = "9188040d-6c67-4c5b-b112-36a304b66dad";
    let issuer = format!("https://login.microsoftonline.com/{consumers}/v2.0");
    for (preset, change, id) in [
        ("google", json!({"hd": null}), "sub"),
        ("entra", json!({"iss": issuer, "tid": consumers}), "oid"),
    ] {
        let sample = example(preset, "id_person");
        let desk = Desk::new(&sample, &change);
        desk.require_accepted(&desk.generate_offline(), preset);
        let mut other = change.clone();
        other[id] = json!("8");
        assert_eq!(try_other(&desk, &sample, &other, "id_token").0, Some(3), "{preset}");
    }
}

#[test]
fn a_token_that_a_job_has_for_another_service_becomes_no_credential() {
    let desk =
        Desk::new(&example("github-actions", "service"), &json!({"aud": "sts.amazonaws.com"}));
    assert!(desk.generate_offline().failed(3).contains("--issuer"));
    assert!(!desk.0.path().join("eu").exists());
}

#[test]
fn the_shape_keeps_the_organization_also_if_the_sample_lacks_it() {
    let long = "g".repeat(700);
    for (preset, case, kind, change) in [
        ("auth0", "access_person", "access_token", json!({"org_id": "org_7", "org_name": "acme"})),
        ("auth0", "access_person", "access_token", json!({"permissions": ["read", long]})),
        ("keycloak", "access_person", "access_token", json!({"organization": "acme"})),
        ("keycloak", "access_person", "access_token", json!({"organization": ["acme", "koala"]})),
        ("keycloak", "access_person", "access_token", json!({"organization": {"acme": {}}})),
        (
            "keycloak",
            "access_person",
            "access_token",
            json!({"organization": {"a": {"id": "1", "groups": ["/x"]}, "b/c": {"id": "2"}}}),
        ),
        (
            "keycloak",
            "access_person",
            "access_token",
            json!({"organization": [{"a": {"id": "1"}}, "a"]}),
        ),
        ("google", "id_person", "id_token", json!({"hd": "example.com"})),
    ] {
        let sample = example(preset, case);
        let desk = Desk::new(&sample, &json!({}));
        desk.require_accepted(&desk.generate_in_shape(&[]), preset);
        let (_, tried) = try_other(&desk, &sample, &change, kind);
        for (name, value) in change.as_object().unwrap() {
            assert_eq!(&tried["claims"][name], value, "{preset}: {tried}");
        }
    }
}

#[test]
fn one_rule_keeps_the_ids_and_rights_of_every_customer_and_no_attribute() {
    let sample = example("keycloak", "access_person");
    let customer = |plan: &str| json!({"id": plan, "resource_access": {"wiki": {"roles": [plan]}}});
    let limits = |name: &str| {
        json!({
            "organization": { name: customer(name) }, "https://example.com/tenant_id": name,
            "tenant": {"id": name},
        })
    };
    let mut first = limits("acme");
    first["organization"]["acme"] = json!({"id": "acme", "contact": ["bob@example.com"]});
    first["resource_access"] = json!({"wiki": {"roles": ["reader"]}});
    let desk = Desk::new(&sample, &first);
    let written = desk.require_accepted(&desk.generate_in_shape(&[]), "keycloak");
    assert!(!written.contains("acme"), "{written}");
    let mut change = limits("koala");
    change["organization"]["koala"]["contact"] = json!(["ada@example.com"]);
    let (_, tried) = try_other(&desk, &sample, &change, "access_token");
    for (name, value) in limits("koala").as_object().unwrap() {
        assert_eq!(&tried["claims"][name], value, "{tried}");
    }
}

#[test]
fn a_condition_sees_the_same_organizations_in_each_form() {
    let sample = example("keycloak", "access_person");
    let desk = Desk::new(&sample, &json!({}));
    let written = desk.require_accepted(&desk.generate_in_shape(&[]), "keycloak");
    let policy = "forbid (principal is Person, action, resource) \
                  when { principal has organization && principal.organization.contains(\"acme\") };";
    let condition = format!("[[condition]]\nid = 'suspended'\npolicies = '{policy}'\n");
    fs::write(desk.path("eu/region.toml"), written + &condition).unwrap();
    for (name, code) in [("acme", 3), ("koala", 0)] {
        for form in [json!(name), json!([name]), json!({ name: {"id": "1"} })] {
            let tried = try_other(&desk, &sample, &json!({"organization": form}), "access_token");
            assert_eq!(tried.0, Some(code), "{form}: {}", tried.1);
        }
    }
}

#[test]
fn no_shape_is_written_from_a_token_that_hides_its_groups() {
    let desk = Desk::new(&example("entra", "access_person_group_overage"), &json!({}));
    assert!(desk.generate_in_shape(&[]).failed(3).contains("too many groups"));
}

#[test]
fn the_example_of_roles_has_their_organization() {
    let desk = Desk::new(&example("auth0", "access_person"), &json!({}));
    let written = desk.require_accepted(&desk.generate_offline(), "auth0");
    assert!(written.contains("# from      = \"/org_id\"\n"), "{written}");
}

#[test]
fn the_printed_commands_quote_their_paths() {
    let desk = Desk::new(&example("keycloak", "access_person"), &json!({}));
    let [token, keys, to] = ["token", "keys", "My Regions"].map(|name| desk.path(name));
    let arguments = ["config", "new", "--token", &token, "--jwks-file", &keys, "--to", &to];
    let said = exequatur(arguments.into_iter().chain(AT).chain(["--keep-shape"])).done();
    let commands: Vec<&str> =
        said.lines().filter(|line| line.starts_with("  exequatur ")).collect();
    assert_eq!(commands.len(), 5, "{said}");
    assert!(commands.iter().all(|line| line.ends_with(&format!("--config '{to}/region.toml'"))));
    assert!(said.contains(&format!("--secret-file '{to}/gateway.secret' ")), "{said}");
    assert!(fs::exists(format!("{to}/region.toml")).unwrap());
}
