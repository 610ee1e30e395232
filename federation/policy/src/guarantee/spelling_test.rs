//! Misspelt locations, which would leave a protection empty.

use crate::flows::tests::{FILE, compiled, edited};

fn rule(from: &str, keys: &str) -> String {
    format!("[[claim]]\nfrom = '{from}'\nclass = 'technical'\n{keys}\n")
}

fn kept(from: &str) -> String {
    rule(from, "action = 'rename'\nto = 'value'")
}

/// Returns the messages and hints of the objections to a guarantee with these keys.
fn objections(keys: &str, rules: &str) -> Vec<String> {
    let text = format!("{FILE}{rules}[[never]]\n{keys}\noutside = ['EU']\n");
    let found = compiled(&text).objections.into_iter();
    found.map(|one| format!("{}: {}", one.message, one.hint.unwrap_or_default())).collect()
}

#[test]
fn a_near_miss_in_a_guarantee_is_an_objection() {
    let roles = kept("/realm_access/roles");
    let named = |from, to| rule(from, &format!("action = 'rename'\nto = '{to}'"));
    for (written, rules, meant) in [
        ("/Email", "", "/email"),
        ("/EMAIL", "", "/email"),
        ("/emial", "", "/email"),
        ("/e-mail", "", "/email"),
        ("/email ", "", "/email"),
        ("/\u{435}mail", "", "/email"),
        ("/Email/value", "", "/email"),
        ("/phoneNumber", "", "/phone_number"),
        ("/phone", "", "/phone_number"),
        ("/birthday", "", "/birthdate"),
        ("/adress", "", "/address"),
        ("/address/contry", "", "/address/country"),
        ("/postal_code", "", "/address/postal_code"),
        ("/Plan", "", "/plan"),
        ("/tier", "", "/plan"),
        ("/roles", &roles, "/realm_access/roles"),
        ("/realm_access.roles", &roles, "/realm_access/roles"),
        ("/realm_acess", &roles, "/realm_access/roles"),
        // The standard claim is the misspelling if the provider writes it otherwise.
        ("/phone_number", &kept("/phoneNumbers"), "/phoneNumbers"),
        ("/phone_number", &named("/mobile", "phone_number"), "/mobile"),
        ("/email", &kept("/Email"), "/Email"),
    ] {
        let found = objections(&format!("claims = ['{written}']"), rules);
        assert!(
            found.len() == 1 && found[0].contains(&format!("\"{meant}\"")),
            "{written}: {found:?}"
        );
    }
    let found = objections("classes = ['contact']", &kept("/phoneNumber"));
    assert!(found.len() == 1 && found[0].contains("\"/phoneNumber\""), "{found:?}");
}

#[test]
fn a_claim_of_its_own_is_no_near_miss() {
    for (claims, rules) in [
        ("'/email', '/birthdate', '/name', '/address', '/email_verified', '/sub'", String::new()),
        ("'/name'", kept("/nickname")),
        ("'/iban', '/ssn', '/salary'", String::new()),
        ("'/custom:iban'", kept("/custom:plan")),
        ("'/https:~1~1example.com~1ssn'", kept("/https:~1~1example.com~1roles")),
        ("'/realm_access'", kept("/realm_access/roles")),
        // The two steps that the hint names.
        ("'/Email', '/email'", String::new()),
        ("'/Name', '/name', '/phone', '/phone_number'", String::new()),
        ("'/emails'", rule("/emails", "action = 'drop'")),
    ] {
        assert_eq!(objections(&format!("claims = [{claims}]"), &rules), [""; 0], "{claims}");
    }
}

#[test]
fn a_near_miss_that_no_token_would_fail_is_an_objection() {
    for (keys, count) in [
        ("required_claims = [{ at = '/Act', present = false }]", 1),
        ("required_claims = [{ at = '/act', present = false }]", 0),
        ("required_claims = [{ at = '/impersonator', present = false }]", 0),
        ("profile = { session = ['/SID'] }", 1),
        ("profile = { session = ['/sesion_state'] }", 1),
        ("profile = { session = ['/sid', '/origin_jti'] }", 0),
    ] {
        let found = compiled(&edited(FILE, &[("#provider", keys)])).objections;
        assert_eq!(found.len(), count, "{keys}: {found:?}");
    }
}
