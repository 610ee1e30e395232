//! Tests the errors for files that accept more tokens than they say.

use crate::config::{CompiledConfig, SourceFile, compile, tests::REGION_FILE};

const GOOGLE: &str = "preset = 'google'\nissuer = 'https://accounts.google.com'";
const OWN: &str = "issuer = 'https://id.example'";

/// Compiles a region whose first provider has these lines. Stored revisions must go on compiling.
fn compiled(lines: &[&str]) -> CompiledConfig {
    let text = format!(
        "{REGION_FILE}[[provider]]\nname = 'global'\naudience = ['a']\n{}",
        lines.join("\n")
    );
    let source = SourceFile { name: "region.toml".to_owned(), text };
    compile(&source, None, &|_| Err("no file".to_owned()))
        .unwrap_or_else(|findings| panic!("{lines:?}: {findings:#?}"))
}

#[track_caller]
fn require(lines: &[&str], objection: Option<&str>) {
    let found: Vec<String> = compiled(lines).objections.into_iter().map(|o| o.message).collect();
    let fits = match (found.as_slice(), objection) {
        ([], None) => true,
        ([one], Some(expected)) => one.contains(expected),
        _ => false,
    };
    assert!(fits, "{lines:?}: {found:?}");
}

fn requirement(keys: &str) -> String {
    format!("required_claims = [{{ {keys} }}]")
}

#[test]
fn an_issuer_that_serves_everybody_needs_a_restriction() {
    let open = Some("every account at");
    let consumers = "9188040d-6c67-4c5b-b112-36a304b66dad";
    let entra = "preset = 'entra'\nissuer = 'https://login.microsoftonline.com/{tenant}/v2.0'";
    for provider in [
        GOOGLE,
        "issuer = 'https://accounts.google.com'",
        "preset = 'google'\nissuer = 'https://id.example'",
        "issuer = 'https://id.example'\nissuer_aliases = ['accounts.google.com']",
        "issuer = 'https://appleid.apple.com'",
        "issuer = 'https://slack.com'",
        "issuer = 'https://agent.buildkite.com'",
        "issuer = 'https://gitlab.com'\nrequired_claims = [{ at = '/project_id', present = false }]",
        &format!("issuer = 'https://sts.windows.net/{consumers}/'"),
        &format!("{entra}\ntenants = ['own', '{consumers}']"),
    ] {
        require(&[provider], open);
        require(&[provider, "home_region = { values = [] }"], None);
    }
    require(&[entra, "tenants = ['own']"], None);
    for (line, objection) in [
        (requirement("at = '/hd', equals = 'example.com'"), None),
        (requirement("at = '/sub', one_of = ['1', '2']"), None),
        (requirement("at = '/hd', present = true"), open),
        (requirement("at = '/email', ends_with = '@example.com'"), open),
        (requirement("at = '/email_verified', equals = true"), open),
        ("home_region = { from = '/hd', values = ['example.com'] }".to_owned(), None),
        ("home_region = { from = '/hd', values = ['a'], missing = 'here' }".to_owned(), open),
        ("home_region = { from = '/region', values = ['eu'] }".to_owned(), open),
    ] {
        require(&[GOOGLE, &line], objection);
    }
}

#[test]
fn a_home_claim_that_users_can_choose_is_an_error() {
    let chosen = Some("choose the home region");
    let country = "otherwise = [{ from = '/country', values = ['DE'] }]";
    for (keys, objection) in [
        ("from = '/region'", None),
        ("from = '/locale'", chosen),
        ("from = '/address/country'", chosen),
        ("from = '/azp'", chosen),
        ("from = '/https:~1~1example.com~1user_metadata/region'", chosen),
        ("from = '/region', otherwise = [{ from = '/zoneinfo', values = [] }]", chosen),
        // A member selects only among the organizations that administrators have assigned.
        ("from = '/organization'", None),
        ("from = '/organization', missing = 'here'", chosen),
        (&format!("from = '/org_id', {country}"), chosen),
    ] {
        require(&[OWN, &format!("home_region = {{ values = ['eu'], {keys} }}")], objection);
    }
}

#[test]
fn a_file_can_say_that_users_cannot_choose_a_home_claim() {
    for claim in ["/locale", "/organization"] {
        let home =
            |fixed: &str| format!("home_region = {{ from = '{claim}', values = ['eu'], {fixed} }}");
        let found = compiled(&[OWN, &home(&format!("users_cannot_choose = ['{claim}']"))]);
        assert!(found.objections.is_empty() && found.warnings.is_empty(), "{:?}", found.warnings);
        assert_eq!(found.keys_of_level_2.len(), 1);
    }
    let other =
        "home_region = { from = '/locale', values = ['de'], users_cannot_choose = ['/org'] }";
    require(&[OWN, other], Some("choose the home region"));
}

#[test]
fn a_client_of_several_providers_lists_its_ids_by_provider() {
    let client = "[[resource]]\nid = 'urn:a:b'\n[[client]]\nid = 'a'\ngrants = ['token-exchange']\n\
                  auth.private_key_jwt = 'https://a.example/keys'\nresources = ['urn:a:b']";
    let staff = "[[provider]]\nname = 'staff'\nissuer = 'https://staff.example'\naudience = ['a']";
    let jobs = format!("{staff}\npreset = 'kubernetes'");
    let exchanged_jobs = format!("{jobs}\nhome_region.services = 'here'");
    let every = Some("may exchange tokens of every provider");
    for (second, ids, objection) in [
        ("", "", None),
        ("", "provider_ids = ['*']", None),
        (staff, "", every),
        (staff, "provider_ids = ['web']", every),
        (staff, "provider_ids = ['*']", every),
        (staff, "provider_ids = { global = ['web'], staff = ['*'] }", None),
        (&jobs, "", None),
        (&exchanged_jobs, "", every),
    ] {
        require(&[OWN, second, client, ids], objection);
    }
}

const PLATFORM: &str = "preset = 'workload'\nissuer = 'https://ci.example/org/7'";

fn job(auth: &str) -> String {
    format!("[[client]]\nid = 'job'\ngrants = []\nauth = {{ provider = 'global', {auth} }}")
}

/// Returns files with one objection each, and the value of `accept` that answers it.
fn open_files() -> [(String, String, &'static str, &'static str); 4] {
    let shared = format!("{PLATFORM}\nclient_assertion.audience = ['a']");
    let on_main = requirement("at = '/branch', equals = 'main'");
    [
        (
            PLATFORM.to_owned(),
            job("subject_prefix = 'org/7/project/'"),
            "only repeats",
            "every-job",
        ),
        (PLATFORM.to_owned(), job(&on_main), "no requirement names an id", "every-job"),
        (shared, job("subject = 'a'"), "could authenticate as `job`", "shared-audience"),
        (GOOGLE.to_owned(), String::new(), "every account at", "every-account"),
    ]
}

#[test]
fn a_client_that_others_could_authenticate_as_is_an_error() {
    for (provider, client, objection, _) in open_files() {
        require(&[&provider, &client], Some(objection));
    }
    let of_project = requirement("at = '/project_id', equals = 1");
    require(&[PLATFORM, &job(&format!("subject_prefix = 'org/7/project/', {of_project}"))], None);
}

#[test]
fn a_provider_can_accept_each_risk_by_its_name() {
    for (provider, client, objection, meant) in open_files() {
        for risk in ["every-account", "every-job", "shared-audience"] {
            let lines: [&str; 3] = [&provider, &format!("accept = ['{risk}']"), &client];
            require(&lines, (risk != meant).then_some(objection));
            assert_eq!(compiled(&lines).keys_of_level_2.len(), 1);
        }
    }
}

#[test]
fn the_rights_of_auth0_go_with_their_organization() {
    let auth0 = "preset = 'auth0'\nissuer = 'https://shop.eu.auth0.com/'";
    let rule = |name: &str, class: &str, action: &str| {
        format!("[[claim]]\nfrom = '/{name}'\nclass = '{class}'\naction = '{action}'")
    };
    let rights = rule("permissions", "entitlement", "keep");
    let [kept, dropped] = ["keep", "drop"].map(|action| rule("org_id", "organisation", action));
    let without = requirement("at = '/org_id', present = false");
    let missing = Some("without the organization");
    for (required, organization, claims, objection) in [
        ("", "", "'permissions'", missing),
        ("", kept.as_str(), "'permissions'", missing),
        ("", &kept, "'permissions', 'org_id'", None),
        ("", &dropped, "'permissions'", None),
        (without.as_str(), "", "'permissions'", None),
        ("", "", "", None),
    ] {
        let resource = format!("[[resource]]\nid = 'urn:a:b'\nclaims = [{claims}]");
        require(&[auth0, required, &rights, organization, &resource], objection);
    }
}

#[test]
fn a_resource_that_a_border_hides_is_an_error() {
    let tables = "[[resource]]\nid = 'https://api.example'\n[[client]]\nid = 'gateway'\n\
                  auth.private_key_jwt = 'https://a.example/keys'\ngrants = ['token-exchange']\n\
                  [[border]]\nid = 'out'\nto = 'https://api.example'\nclients = { gateway = 'g' }\n\
                  purposes = ['travel']\nowner = 'office'\nlegal_basis.code = 'contract'\n\
                  limits.expires = 2027-12-31";
    require(&[OWN, tables], Some("never an access token"));
}
