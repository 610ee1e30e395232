//! Tests the findings about a `[[provider]]`, and what other nodes get of it.

use serde_json::json;

use super::{CompiledConfig, SourceFile, StandInCopy, compile, tests::REGION_FILE};
use crate::{reusable_subject, revision::RevisionContent};

const KEYCLOAK: &str = "preset = 'keycloak'";
const API: &str = "[provider.user_api]\nclient_id = 'reader'\nsecret_file = 'reader.secret'";
const INTROSPECTION: &str =
    "introspection = { endpoint = 'https://i.example', client_id = 'a', secret_file = 's' }";
const SCIM: &str = "preset = 'scim'\ncontrol_user = 'own'";
const SEARCH: &str = "url = 'https://a.example/Users?filter=externalId eq \"{id}\"'";
const TOKENS: &str = "token_endpoint = 'https://a.example/token'";
const EVENTS: &str = "[provider.security_events]\naudience = ['a']";

/// Returns a region whose client gets refresh tokens, and whose provider ends with these lines.
fn region(lines: &[&str]) -> String {
    format!(
        "{REGION_FILE}[[resource]]\nid = 'https://api.example'\n[[client]]\nid = 'gateway'\n\
         auth.private_key_jwt = 'https://gateway.example/keys'\ngrants = ['token-exchange']\n\
         resources = ['https://api.example']\nrefresh_for = '8h'\n[[provider]]\nname = 'global'\n\
         issuer = 'https://id.example/realms/a'\naudience = ['a']\n{}",
        lines.join("\n")
    )
}

fn compiled(lines: &[&str]) -> Result<CompiledConfig, String> {
    let source = SourceFile { name: "region.toml".to_owned(), text: region(lines) };
    let compiled = compile(&source, None, &|_| Err("no file".to_owned()));
    compiled.map_err(|findings| findings.iter().map(ToString::to_string).collect())
}

fn warnings(lines: &[&str]) -> String {
    compiled(lines).unwrap().warnings.iter().map(ToString::to_string).collect()
}

#[test]
fn refresh_tokens_without_a_way_to_hear_of_leavers_are_a_warning() {
    let ignored = "effects = [{ event = 'account-disabled', effect = 'none' }]";
    for (lines, is_warned) in [
        (&[KEYCLOAK, "logout_audience = ['a']", EVENTS][..], true),
        (&["preset = 'okta'", EVENTS], true),
        (&["logout_audience = ['a']"], true),
        (&[EVENTS, ignored], true),
        (&[EVENTS], false),
        (&[EVENTS, &ignored.replace("effect =", "reason = ['hijacking'], effect =")], false),
        (&[KEYCLOAK, API], false),
        (&["preset = 'kubernetes'"], false),
    ] {
        assert_eq!(warnings(lines).contains("cannot hear of leavers"), is_warned, "{lines:?}");
    }
}

#[test]
fn settings_that_would_miss_or_hit_everybody_are_errors() {
    for (lines, error) in [
        (&[API][..], "needs `preset`"),
        (&[API, "preset = 'scim'"], "needs `url`"),
        (&["preset = 'auth0'", API], "needs `control_user`"),
        (&["preset = 'okta'", API], "needs `token_file`"),
        (&[KEYCLOAK, "profile.subject = ['/staff']", API], "needs `control_user`"),
        (&[KEYCLOAK, "profile.subject = ['/email']", API], "would count as deleted"),
        (&[API, "preset = 'entra'"], "would count as deleted"),
        (&[KEYCLOAK, API, "url = 'https://a.example/users'"], "once, in its path"),
        (&[KEYCLOAK, API, "url = 'https://{id}.example/users'"], "once, in its path"),
        (&[KEYCLOAK, API, "url = 'http://a.example/{id}'"], "neither an https URL"),
        (&[KEYCLOAK, API, "token_file = 't'"], "cannot be used with `token_file`"),
        (&[KEYCLOAK, API, "control_user = { a = '1' }"], "has no account for"),
        (&[KEYCLOAK, API, "cache_for = '0s'"], "at least 1s"),
        (&[KEYCLOAK, API, "confirm_after = '0s'"], "at least 1s"),
        (&[KEYCLOAK, API, "control_user = []"], "has no account for"),
        (&[KEYCLOAK, API, "id_claim = '/email'"], "would count as deleted"),
        (&[KEYCLOAK, API, "active_default = true"], "only for the preset"),
        (&[KEYCLOAK, API, SEARCH], "once, in its path"),
        (&[API, SCIM, "url = 'https://a.example/Users?filter=title eq \"{id}\"'"], "SCIM filter"),
        (
            &[EVENTS, "effects = [{ event = 'credential-changed', effect = 'none' }]"],
            "not a known type",
        ),
        (
            &[EVENTS, "effects = [{ event = 'credential-change', effect = 'release' }]"],
            "cannot end a block",
        ),
    ] {
        let found = compiled(lines).err().unwrap_or_default();
        assert!(found.contains(error), "{lines:?}: {found}");
    }
}

#[test]
fn the_id_for_a_user_api_can_differ_from_the_subject() {
    for lines in [
        &[KEYCLOAK, "profile.subject = ['/ldap_id', '/sub']", API, "id_claim = '/sub'"][..],
        &[KEYCLOAK, API, "control_user = ['a', 'b']"],
        &[API, SCIM, "url = 'https://a.example/Users/{id}'", "id_member = 'userName'"],
        &[API, SCIM, SEARCH],
    ] {
        let lines = [lines, &[TOKENS]].concat();
        assert_eq!(compiled(&lines).err(), None, "{lines:?}");
    }
}

#[test]
fn a_subject_that_can_be_reused_is_a_warning() {
    let control = "control_user = 'f:ldap:control'";
    let by_entry = "profile.subject = ['/ldap_id', '/sub']";
    for (lines, is_warned) in [
        (&["profile.subject = ['/staff', '/email']"][..], true),
        (&["profile.subject = ['/staff']"], false),
        (&[KEYCLOAK, API, control], true),
        (&[API, SCIM, &SEARCH.replace("externalId", "userName"), TOKENS], true),
        (&[API, SCIM, SEARCH, TOKENS], false),
        (&[KEYCLOAK, by_entry, API, control, "id_claim = '/sub'"], false),
    ] {
        assert_eq!(warnings(lines).contains("former user's name"), is_warned, "{lines:?}");
    }
    assert!(warnings(&[KEYCLOAK, by_entry, EVENTS]).contains("name a user by `sub`"));
    assert!(!warnings(&[KEYCLOAK, EVENTS]).contains("name a user by `sub`"));
    let policy = compiled(&[KEYCLOAK, by_entry]).unwrap().policy;
    let provider = policy.providers.values().find(|found| found.name == "global").unwrap();
    let generated = "0d9b7a11-52c4-4d0e-9a57-3f6a1c2b8e90";
    for (claims, is_warned) in [
        (json!({"sub": "f:ldap:ada"}), true),
        (json!({"sub": "f:ldap:ada", "ldap_id": generated}), false),
        (json!({"sub": "ada7", "preferred_username": "Ada7"}), true),
        (json!({"sub": "ada.lovelace"}), true),
        (json!({"sub": "samlp|staff|ada@example.com"}), true),
        (json!({"sub": generated, "username": generated}), false),
        (json!({"sub": "248289761001", "email": "ada@example.com"}), false),
    ] {
        let found = reusable_subject::warning(provider, claims.as_object().unwrap());
        assert_eq!(found.is_some(), is_warned, "{claims}");
    }
}

#[test]
fn an_organization_as_the_home_claim_is_a_warning() {
    let found = warnings(&["home_region = { from = '/organization', values = ['eu'] }"]);
    assert!(found.contains("users_cannot_choose = [\"/organization\"]"), "{found}");
}

#[test]
fn further_claims_for_the_home_region_are_checked_like_the_first() {
    let first = "home_region.from = '/org'\nhome_region.values = ['eu']";
    let further = |tables: &str| format!("home_region.otherwise = [{tables}]");
    let country = "{ from = '/country', values = ['DE'] }";
    for (first, tables, error) in [
        ("", country, "`otherwise` needs `from`"),
        (first, "{ from = '/country' }", "`values`"),
        (first, "{ values = ['DE'] }", "`from`"),
        (first, "{ from = '/org', values = [] }", "`/org` never counts"),
        (first, "{ from = '/org/country', values = [] }", "also has `/org`"),
        (first, &format!("{country}, {country}"), "`/country` never counts"),
    ] {
        let found = compiled(&[first, &further(tables)]).err().unwrap_or_default();
        assert!(found.contains(error), "{tables}: {found}");
    }
}

#[test]
fn the_copy_for_a_stand_in_has_nothing_of_the_user_api() {
    let copy =
        |lines| StandInCopy::new(&RevisionContent { region: region(lines), files: [].into() });
    assert_eq!(copy(&[KEYCLOAK, API]), copy(&[KEYCLOAK]));
}

#[test]
fn introspection_goes_with_a_preset_logouts_and_events() {
    for lines in [
        [KEYCLOAK, INTROSPECTION],
        [INTROSPECTION, "logout_audience = ['a']"],
        [INTROSPECTION, EVENTS],
    ] {
        assert!(compiled(&lines).is_ok(), "{lines:?}");
    }
}
