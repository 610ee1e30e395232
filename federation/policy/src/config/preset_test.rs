//! Tests every preset with example tokens of its provider (`testdata/presets`).

#[path = "../../testdata/presets/mod.rs"]
mod examples;

use serde_json::{Map, Value};

use super::*;

/// The names of the presets, in the order of the documentation.
const PRESETS: [&str; 16] = [
    "adfs",
    "auth0",
    "cognito",
    "dex",
    "entra",
    "entra-b2c",
    "github-actions",
    "gitlab-ci",
    "google",
    "hydra",
    "keycloak",
    "kubernetes",
    "okta",
    "spiffe",
    "vault",
    "workload",
];

fn preset(name: Option<&str>) -> Preset {
    super::preset(name.map(|name| serde_json::from_value(name.into()).unwrap()))
}

/// Returns every example: preset, case and document.
fn fixtures() -> Vec<(&'static str, &'static str, Value)> {
    let read = |(preset, case, text)| (preset, case, serde_json::from_str(text).unwrap());
    examples::EXAMPLES.into_iter().map(read).collect()
}

fn claims(fixture: &Value) -> &Map<String, Value> {
    fixture["claims"].as_object().unwrap()
}

fn typ_is(accepted: &[String], absent: bool, fixture: &Value) -> bool {
    match fixture["header"]["typ"].as_str() {
        Some(typ) => accepted.contains(&typ.to_ascii_lowercase()),
        None => absent,
    }
}

fn is_access(profile: &Profile, fixture: &Value) -> bool {
    typ_is(&profile.access_typ, profile.access_typ_absent, fixture)
        && profile.access_markers.iter().all(|m| m.holds(claims(fixture)))
}

fn is_id(profile: &Profile, fixture: &Value) -> bool {
    typ_is(&profile.id_typ, true, fixture)
        && profile.id_markers.iter().all(|m| m.holds(claims(fixture)))
}

#[test]
fn every_preset_tells_access_tokens_from_id_tokens() {
    for (name, case, fixture) in fixtures() {
        let profile = preset(Some(name)).profile;
        let kind = fixture["expected"]["kind"].as_str().unwrap();
        assert_eq!(is_access(&profile, &fixture), kind != "id_token", "{name} {case}");
        assert_eq!(is_id(&profile, &fixture), kind != "access_token", "{name} {case}");
    }
}

#[test]
fn every_preset_tells_people_from_services() {
    for (name, case, fixture) in fixtures() {
        let profile = preset(Some(name)).profile;
        let expected = fixture["expected"]["principal"] == "service";
        assert_eq!(profile.is_service(claims(&fixture)), Ok(expected), "{name} {case}");
    }
}

#[test]
fn every_preset_locates_the_token_claims() {
    for (name, case, fixture) in fixtures() {
        let profile = preset(Some(name)).profile;
        let is_id = fixture["expected"]["kind"] == "id_token";
        let id_audience = at(&["/aud"]);
        let audience = if is_id { &id_audience } else { &profile.audience };
        let locations = [
            ("audience", audience),
            ("client", &profile.client),
            ("subject", &profile.subject),
            ("session", &profile.session),
            ("scope", &profile.scope),
            ("acr", &profile.acr),
        ];
        for (what, pointers) in locations {
            let found = pointers.iter().find_map(|p| p.select(claims(&fixture)));
            let expected = &fixture["expected"][what];
            assert_eq!(found.unwrap_or(&Value::Null), expected, "{name} {case} {what}");
        }
    }
}

#[test]
fn every_preset_has_a_fixture_and_a_subject() {
    for name in PRESETS {
        assert!(fixtures().iter().any(|(preset, ..)| *preset == name), "{name}");
        assert!(!preset(Some(name)).profile.subject.is_empty(), "{name}");
        assert!(!preset(Some(name)).algorithms.is_empty(), "{name}");
    }
}

#[test]
fn without_a_preset_a_token_must_be_an_rfc_9068_access_token() {
    let profile = preset(None).profile;
    for (name, case, fixture) in fixtures() {
        let expected = case == "access_person_rfc9068";
        assert_eq!(is_access(&profile, &fixture), expected, "{name} {case}");
    }
}

/// The helpers drop a pointer that is not valid.
#[test]
fn all_preset_pointers_are_valid() {
    for source in [include_str!("preset.rs"), include_str!("preset/workloads.rs")] {
        let texts = source.split('"').skip(1).step_by(2);
        let pointers: Vec<&str> =
            texts.filter(|text| text.len() > 1 && text.starts_with('/')).collect();
        assert!(pointers.len() > 10);
        for text in pointers {
            assert!(Pointer::new(text).is_ok(), "{text}");
        }
    }
}

#[test]
fn the_claims_of_a_fixture_select_its_preset_under_any_host() {
    for (name, case, mut fixture) in fixtures() {
        assert_eq!(preset_for_token(claims(&fixture)), Some(name), "{name} {case}");
        let issuer = fixture["claims"]["iss"].as_str().unwrap();
        let path = issuer.splitn(4, '/').nth(3).map(|path| format!("/{path}"));
        fixture["claims"]["iss"] = format!("https://id.example{}", path.unwrap_or_default()).into();
        // Only Google's own host issues its tokens.
        let expected = Some(name).filter(|name| *name != "google");
        assert_eq!(preset_for_token(claims(&fixture)), expected, "{name} {case}");
    }
}

#[test]
fn the_issuer_suggests_a_preset() {
    let others = [
        ("https://github.example.com/_services/token", "github-actions"),
        ("https://token.actions.octocorp.ghe.com", "github-actions"),
        ("https://gitlab.example.com", "gitlab-ci"),
        ("https://sts.windows.net/t/", "entra"),
        ("https://t.ciamlogin.com/t/v2.0", "entra"),
        ("https://shop.b2clogin.com/t/v2.0/", "entra-b2c"),
        ("https://issuer-cognito-idp.eu-central-1.amazonaws.com/pool", "cognito"),
        ("http://sso.example/adfs/services/trust", "adfs"),
        ("https://vault.example/v1/team/identity/oidc", "vault"),
        ("https://agent.buildkite.com", "workload"),
        ("https://oidc.eks.eu-central-1.amazonaws.com/id/0123456789ABCDEF", "kubernetes"),
        ("https://container.googleapis.com/v1/projects/p/locations/l/clusters/c", "kubernetes"),
    ];
    for (issuer, name) in others {
        assert_eq!(preset_for_issuer(issuer), Some(name), "{issuer}");
    }
    for issuer in ["https://notokta.com", "https://login.example", ""] {
        assert_eq!(preset_for_issuer(issuer), None, "{issuer}");
    }
}

/// The token of such a workflow names the base repository, whose owner is accepted.
#[test]
fn jobs_for_pull_requests_are_refused_unless_the_file_accepts_their_event() {
    let conditions = preset(Some("github-actions")).required_claims;
    let events =
        ["push", "workflow_dispatch", "pull_request", "pull_request_target", "pull_request_review"];
    let accepted = events.map(|event| {
        let claims = Map::from_iter([("event_name".to_owned(), event.into())]);
        conditions.iter().all(|condition| condition.holds(&claims))
    });
    assert_eq!(accepted, [true, true, false, false, false]);
    assert!(!conditions.iter().all(|condition| condition.holds(&Map::new())), "no event");
}
