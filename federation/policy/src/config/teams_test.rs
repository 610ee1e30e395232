//! Tests of the teams' files: how they are read, and what keeps them apart.

use std::collections::BTreeMap;

use exequatur_core::region::RegionId;

use super::{
    ClientSource, CompiledConfig, Diagnostic, FILE_BYTES_MAX, Severity, SourceFile, StandInCopy,
    ValueFinding, compile, is_team_file, locate, secret_hash_text,
    tests::{CERTIFICATE, JWKS, REGION_FILE, federation},
};
use crate::{
    client::{ClientAuth, ClientId, KnownCertificate, SecretHash},
    content::RevisionContent,
    flows::{Exit, Place},
};

const CENTRAL: &str = r#"
[teams]
folder = "../teams"
[[provider]]
name   = "global"
preset = "keycloak"
issuer = "https://login.example.com/realms/global"
audience = ["https://exequatur.example"]
home_region = { from = "/home_region", values = ["eu"], services = "here" }
[[client]]
id     = "gateway"
auth   = { private_key_jwt = "https://gateway.example/keys" }
grants = ["token-exchange"]
"#;
/// The resource of the team `a` in most tests.
const PAY: &str =
    "[[resource]]\nid = 'https://pay.example'\naudience = 'pay'\nclients = ['gateway']\n";
const NAMES_PAY: &str = "resources = ['https://pay.example']";
/// How a message names the id of that resource.
const IN_A: &str = "eu/../teams/a.toml, line 2";

/// Returns a client with further lines, the first of which is line 5.
fn client(id: &str, grant: &str, lines: &str) -> String {
    format!(
        "[[client]]\nid = '{id}'\nauth.private_key_jwt = 'https://keys.example/k'\ngrants = ['{grant}']\n{lines}\n"
    )
}

fn job(lines: &str) -> String {
    client("job", "token-exchange", lines)
}

/// Returns [`PAY`] with another client in its list.
fn pay_listing(id: &str) -> String {
    PAY.replace("'gateway'", &format!("'gateway', '{id}'"))
}

/// Returns a region with further tables, and with the teams `a`, `b` and so on.
fn content(central: &str, teams: &[&str]) -> RevisionContent {
    let mut files = BTreeMap::new();
    let mut listing = String::new();
    for (name, text) in ('a'..).zip(teams) {
        listing.push_str(&format!("{name}.toml\n"));
        files.insert(format!("../teams/{name}.toml"), (*text).to_owned());
    }
    files.insert("../teams/".to_owned(), listing);
    files.insert("../teams/keys/eu-central.jwks".to_owned(), JWKS.to_owned());
    files.insert("../teams/a.pem".to_owned(), CERTIFICATE.to_owned());
    RevisionContent { region: format!("{REGION_FILE}{CENTRAL}{central}"), files }
}

fn source(content: &RevisionContent) -> SourceFile {
    SourceFile { name: "eu/region.toml".to_owned(), text: content.region.clone() }
}

fn attempt(content: &RevisionContent) -> Result<CompiledConfig, Vec<Diagnostic>> {
    let read = |path: &str| {
        content.files.get(path).cloned().map(String::into_bytes).ok_or_else(|| "absent".to_owned())
    };
    compile(&source(content), Some(&federation()), &read)
}

#[track_caller]
fn compiled(central: &str, teams: &[&str]) -> CompiledConfig {
    attempt(&content(central, teams)).unwrap()
}

/// Returns the error whose message contains a text.
#[track_caller]
fn error(content: &RevisionContent, text: &str) -> Diagnostic {
    let found = attempt(content).map(drop).unwrap_err();
    let mut errors = found.iter().filter(|finding| finding.severity == Severity::Error);
    errors
        .find(|error| error.message.contains(text))
        .cloned()
        .unwrap_or_else(|| panic!("{found:#?}"))
}

/// Returns the file without its folder, and the line, of the error whose message contains a text.
#[track_caller]
fn refusal(central: &str, teams: &[&str], text: &str) -> String {
    let Diagnostic { file, line, .. } = error(&content(central, teams), text);
    format!("{}:{line}", file.rsplit('/').next().unwrap())
}

fn resources(compiled: &CompiledConfig, client: &str) -> Vec<String> {
    compiled.policy.clients[&ClientId::new(client)].resources.clone()
}

fn warns(compiled: &CompiledConfig, text: &str) -> bool {
    compiled.warnings.iter().any(|warning| warning.message.contains(text))
}

#[test]
fn a_client_gets_the_resource_of_another_team_only_if_both_name_each_other() {
    let attacker = client("job", "client-credentials", NAMES_PAY);
    let unlisted = format!("belongs to {IN_A}, and does not list `job`");
    assert_eq!(refusal("", &[PAY, &attacker], &unlisted), "b.toml:5");
    let listing = pay_listing("job");
    assert_eq!(resources(&compiled("", &[&listing, &attacker]), "job"), ["https://pay.example"]);
    assert!(resources(&compiled("", &[&listing, &job("")]), "job").is_empty());
}

#[test]
fn the_region_file_counts_as_a_file() {
    assert!(refusal(&job(NAMES_PAY), &[PAY], "does not list `job`").starts_with("region.toml:"));
    assert_eq!(refusal(PAY, &[&job(NAMES_PAY)], "belongs to eu/region.toml, line"), "a.toml:5");
    compiled(&pay_listing("job"), &[&job(NAMES_PAY)]);
}

#[test]
fn a_listing_is_enough_in_the_region_file_and_in_the_same_file() {
    let own = format!("{}{}", pay_listing("job"), job(""));
    let both = compiled("", &[&own]);
    assert_eq!(resources(&both, "gateway"), ["https://pay.example"]);
    assert_eq!(resources(&both, "job"), ["https://pay.example"]);
    let named = compiled(&job(NAMES_PAY), &[&pay_listing("job")]);
    assert_eq!(resources(&named, "job"), ["https://pay.example"]);
}

#[test]
fn a_listing_gives_no_client_tokens_for_itself() {
    let listed = compiled(&client("job", "client-credentials", ""), &[&pay_listing("job")]);
    assert!(resources(&listed, "job").is_empty());
    assert!(warns(&listed, "must name its resources itself"));
    let named = compiled(&client("job", "client-credentials", NAMES_PAY), &[&pay_listing("job")]);
    assert!(!warns(&named, "must name its resources itself"));
}

#[test]
fn a_resource_of_a_team_without_a_client_causes_a_warning() {
    let alone = "[[resource]]\nid = 'alone'\n";
    assert!(warns(&compiled("", &[alone]), "target_unknown"));
    assert!(!warns(&compiled(alone, &[PAY]), "target_unknown"));
}

#[test]
fn a_route_needs_the_listing_and_a_host_of_its_own_file() {
    let route = "route = [{ host = 'api.example', resource = 'pay' }]\n";
    let verified = format!("{PAY}introspect_as = ['gateway']\n");
    compiled(route, &[&verified]);
    let unlisted = verified.replace("clients = ['gateway']\n", "");
    assert!(refusal(route, &[&unlisted], "does not list `gateway`").starts_with("region.toml:"));

    let own = |host: &str| {
        let route = format!("route = [{{ host = '{host}', resource = 'own' }}]");
        job(&route) + "[[resource]]\nid = 'own'\nintrospect_as = ['job']\n"
    };
    compiled(route, &[&verified, &own("own.example")]);
    assert_eq!(
        refusal(route, &[&verified, &own("API.example:8443")], "has routes for"),
        "b.toml:5"
    );
}

#[test]
fn a_call_needs_the_listing_of_a_client_from_the_file_of_the_caller() {
    let caller = |clients: &str| {
        format!(
            "[[resource]]\nid = 'shop'\ncalls = [{{ to = 'https://pay.example' }}]\nexchange_as = [{clients}]\n{}",
            job("")
        )
    };
    assert_eq!(refusal("", &[PAY, &caller("'job'")], "does not list `job`"), "b.toml:3");
    assert_eq!(refusal("", &[PAY, &caller("")], "no client that it could list"), "b.toml:3");
    assert_eq!(refusal("", &[PAY, &caller("'gateway'")], "cannot represent"), "b.toml:4");
    compiled("", &[&pay_listing("job"), &caller("'job'")]);
}

#[test]
fn no_team_makes_the_client_of_another_service_introspect_its_tokens() {
    let refused = "could accept this resource's tokens";
    let read_by = |id: &str| format!("{}introspect_as = ['{id}']\n", pay_listing(id));
    assert_eq!(refusal("", &[&read_by("job"), &job("")], refused), "a.toml:5");
    compiled("", &[&read_by("job"), &job(NAMES_PAY)]);

    let service = |lines| job(lines) + "[[resource]]\nid = 'central'\nintrospect_as = ['job']\n";
    assert_eq!(refusal(&service(""), &[&read_by("job")], refused), "a.toml:5");
    compiled(&service("resources = ['central']"), &[&read_by("job")]);
}

#[test]
fn a_name_belongs_to_one_file_in_every_notation() {
    for (lines, line) in [
        ("id = 'https://pay.example'", 2),
        ("id = 'https://PAY.example:443/'", 2),
        ("id = 'own'\naudience = 'https://pay.example/'", 3),
    ] {
        let other = format!("[[resource]]\n{lines}\n");
        assert_eq!(refusal("", &[PAY, &other], IN_A), format!("b.toml:{line}"));
    }
    let short = "[[resource]]\nid = 'pay'\n";
    assert_eq!(refusal("", &[PAY, short], "a.toml, line 3"), "b.toml:2");
    let gateway = client("gateway", "token-exchange", "");
    assert_eq!(refusal("", &[&gateway], "is also a client (eu/region.toml, line"), "a.toml:2");
}

#[test]
fn no_team_takes_the_names_that_a_border_uses() {
    let border = |id: &str| {
        format!(
            "[[border]]\nto = 'us-east'\nclients.{id} = 'theirs'\npurposes = ['support']\n\
             legal_basis.code = 'contract'\nlimits.expires = 2099-12-31\nowner = 'privacy-office'\n"
        )
    };
    let resource = "[[resource]]\nid = 'us-east'\n";
    assert_eq!(refusal(&border("gateway"), &[resource], "would get the calls"), "a.toml:2");
    // The id is never free, because a border cannot name a client that no file has.
    assert!(refusal(&border("job"), &[PAY], "`job` is not a client").starts_with("region.toml:"));
}

#[test]
fn only_the_default_sector_and_the_shared_ones_are_in_several_files() {
    let resource =
        |id: &str, sector: &str| format!("[[resource]]\nid = '{id}'\nsector = '{sector}'\n");
    let [one, two] = ["one", "two"].map(|id| resource(id, "health"));
    assert_eq!(refusal("", &[&one, &two], "a.toml, line 3"), "b.toml:3");
    compiled("", &[&format!("{one}{two}"), &resource("three", "default"), PAY]);
    let mut shared = content("", &[&one, &two]);
    shared.region = shared.region.replace("[teams]", "[teams]\nshared_sectors = ['health']");
    attempt(&shared).unwrap();
}

#[test]
fn the_credentials_of_a_client_fit_no_client_of_another_file() {
    for auth in [
        "certificate = 'a.pem'",
        "certificate_authority = 'a.pem', dns_name = 'a.example'",
        "certificate_authority = 'a.pem', uri_name = 'spiffe://example/a'",
        "provider = 'global', subject = 'job'",
    ] {
        let [one, two] = ["one", "two"]
            .map(|id| format!("[[client]]\nid = '{id}'\nauth = {{ {auth} }}\ngrants = []\n"));
        assert_eq!(refusal("", &[&one, &two], "a.toml, line 3"), "b.toml:3", "{auth}");
    }
}

#[test]
fn a_team_has_no_key_that_concerns_the_node() {
    let border = "route = [{ host = 'a', resource = 'x', border = { to = 'us-east', purpose = 'p', secret_file = 's' } }]";
    for lines in ["certificate_forwarded_by = ['127.0.0.6']", border] {
        assert_eq!(refusal("", &[&job(lines)], "a team's file cannot have"), "a.toml:5");
    }
}

#[test]
fn a_file_has_only_its_own_clients_and_resources() {
    for (text, message) in [
        ("\n[[claim]]\nfrom = '/email'\n", "unknown key `claim`"),
        ("\n[teams]\nfolder = 'more'\n", "unknown key `teams`"),
        // After the text of the first file, these lines would belong to its client.
        ("\nresources = ['x']\n", "unknown key `resources`"),
        ("\nclient.route = []\n", "expected an array"),
        ("\nregions = []\n", "`regions` has no valid element"),
    ] {
        assert_eq!(refusal("", &[&job(""), text], message), "b.toml:2", "{text}");
    }
    assert_eq!(refusal("", &[PAY, "\n[[client", PAY], ""), "b.toml:2");
}

#[test]
fn a_finding_quotes_its_own_file_without_secrets() {
    let secret = "[[client]]\nid = 'job'\nauth.secret_sha256 = ['hunter2']\ngrants = []\n";
    let found = error(&content("", &[PAY, secret]), "");
    assert_eq!((found.file.as_str(), found.line, found.column), ("eu/../teams/b.toml", 3, 23));
    assert_eq!(found.path, "client[0].auth.secret_sha256[0]");
    assert_eq!(found.excerpt, "auth.secret_sha256 = [*********]");

    let files = content("", &[&job(""), PAY]);
    let finding = ValueFinding {
        severity: Severity::Warning,
        key: "audience",
        value: "pay",
        message: "it ends".to_owned(),
        hint: None,
    };
    let found = locate(&source(&files), &files.files, vec![finding]).remove(0);
    assert_eq!((found.line, found.excerpt.as_str()), (3, "audience = 'pay'"));
}

#[test]
fn a_flow_has_its_place_in_the_file_of_the_team() {
    let exit = format!("{PAY}introspect_in = ['us-east']\n");
    let compiled = compiled("", &[&job(""), &exit]);
    let flow = compiled.flows.iter().find(|flow| matches!(flow.exit, Exit::Introspection { .. }));
    assert_eq!(flow.unwrap().place, Place { file: Some("../teams/b.toml".to_owned()), line: 5 });
}

#[test]
fn paths_are_relative_to_the_file_and_stay_below_the_folder() {
    let with = |auth: &str| format!("[[client]]\nid = 'job'\nauth.{auth}\ngrants = []\n");
    compiled("", &[&with("private_key_jwt = 'keys/{region}.jwks'")]);
    for path in ["../eu/a", "/etc/a", "keys/../../a", "..data/a", "keys/", "a://../../../a"] {
        let outside = with(&format!("secret_hash_file = '{path}'"));
        assert_eq!(refusal("", &[&outside], "not a path below"), "a.toml:3", "{path}");
    }
    let pasted =
        error(&content("", &[&with("private_key_jwt = '{\"d\": \"./hunter2\"}'")]), "content");
    assert!(!pasted.to_string().contains("hunter2"), "{pasted}");
    let listing = "[[condition]]\nid = 'x'\nfile = '../teams/'\n";
    assert!(refusal(listing, &[], "the path of a folder").starts_with("region.toml:"));
}

#[test]
fn a_file_serves_the_regions_that_it_names() {
    let file = |regions: &str| {
        format!(
            "{regions}\n[[resource]]\nid = 'urn:{{region}}'\nscopes = ['{{tenant}}:{{region}}']\n"
        )
    };
    for regions in ["", "regions = ['us-east', 'eu-central']"] {
        let policy = compiled("", &[&file(regions)]).policy;
        assert_eq!(policy.resources["urn:eu-central"].scopes, ["{tenant}:eu-central"]);
    }
    let elsewhere = compiled("", &[&file("regions = ['eu-centrl']")]);
    assert!(elsewhere.policy.resources.is_empty());
    assert!(
        warns(&elsewhere, "`eu-centrl` is not a region") && warns(&elsewhere, "has no `*.toml`")
    );
    let foreign = file("regions = ['us-east']") + "colour = 1\n";
    assert_eq!(refusal("", &[&foreign], "unknown key `colour`"), "a.toml:5");
}

#[test]
fn a_folder_that_cannot_be_read_completely_is_an_error() {
    for path in ["../teams/", "../teams/a.toml"] {
        let mut files = content("", &[PAY]);
        files.files.remove(path);
        assert_eq!(error(&files, &format!("cannot read `{path}`")).path, "teams.folder");
    }
    let mut files = content("", &[]);
    files.files.insert("../teams/".to_owned(), "keys/../../eu/region.toml\n".to_owned());
    error(&files, "cannot be the name of a team's file");
    let half = "#".repeat(FILE_BYTES_MAX / 2);
    error(&content("", &[&half, &half]), "together larger");
    let entries = ["a.toml", ".a.toml", "..data", "a.toml~"];
    assert_eq!(entries.map(is_team_file), [true, false, false, false]);
}

#[test]
fn a_table_that_moves_to_another_file_is_no_change() {
    let own =
        client("job", "client-credentials", "resources = ['own']") + "[[resource]]\nid = 'own'\n";
    let first = compiled(&format!("{PAY}{own}"), &[]).policy;
    for teams in [[PAY, own.as_str()], [own.as_str(), PAY]] {
        let moved = compiled("", &teams).policy;
        assert_eq!(first.values.compare(&moved.values), []);
        assert_eq!((first.own_digest, first.digest), (moved.own_digest, moved.digest));
    }
    let changed = compiled("", &[&format!("{PAY}ttl = '1m'\n"), &own]).policy;
    assert!(first.own_digest != changed.own_digest && first.digest != changed.digest);
}

#[test]
fn a_new_file_only_adds_and_a_new_listing_of_a_known_client_does_not() {
    let before = compiled("", &[PAY]).policy;
    let added = job(NAMES_PAY).replace("https://keys.example/k", "keys/eu-central.jwks")
        + "[[resource]]\nid = 'own'\nclients = ['gateway']\n";
    let after = compiled("", &[&pay_listing("job"), &added]).policy;
    assert!(after.only_adds_to(&before) && !before.only_adds_to(&after));
    let unlisted = compiled("", &[&PAY.replace("'gateway'", "")]).policy;
    assert!(!before.only_adds_to(&unlisted) && !unlisted.only_adds_to(&before));
}

#[test]
fn a_stand_in_needs_no_folder_and_a_removed_listing_is_a_withdrawal() {
    let keyed = job(NAMES_PAY).replace("https://keys.example/k", "keys/{region}.jwks");
    let dated = pay_listing("job") + "sector = 'pay'\nprovider_subject_until = 2027-06-30\n";
    let foreign = "regions = ['us-east']\n[[resource]]\nid = 'elsewhere'\n";
    let copy = StandInCopy::new(&content("", &[&dated, &keyed, foreign]));
    let sent = serde_json::to_string(&copy).unwrap();
    assert!(!sent.contains("teams") && !sent.contains("elsewhere"), "{sent}");
    let home = RegionId::new("eu-central").unwrap();
    let served = attempt(&copy.region_file(&home, "EU", "https://eu-central.id.example")).unwrap();
    for id in ["gateway", "job"] {
        assert_eq!(resources(&served, id), ["https://pay.example"]);
    }
    assert!(served.policy.resources["https://pay.example"].migration_end().is_some());

    let copy = |teams: &[&str]| StandInCopy::new(&content("", teams));
    let listed = copy(&[PAY]);
    assert_eq!(copy(&[]).withdrawn_by(&listed), None);
    let withdrawn = listed.withdrawn_by(&copy(&[&PAY.replace("'gateway'", "")]));
    assert_eq!(withdrawn.as_deref(), Some(r#"client["gateway"].resources"#));
}

#[test]
fn a_client_is_found_in_its_file() {
    let hashed = "[[client]]\nid = 'job-{region}'\nauth.secret_hash_file = '{region}.hash'\n";
    let files = content("", &[PAY, &(job("") + hashed)]);
    let expected = ClientSource {
        file: Some("../teams/b.toml".to_owned()),
        index: 1,
        secret_hash_file: Some("../teams/eu-central.hash".to_owned()),
    };
    assert_eq!(files.client_source("job-eu-central"), Some(expected));
    assert_eq!(files.client_source("gateway").unwrap().file, None);
    assert_eq!(files.team_files(), ["../teams/a.toml", "../teams/b.toml"]);
}

/// Returns the files with further keys in `[teams]`.
fn permitting(mut files: RevisionContent, keys: &str) -> RevisionContent {
    files.region = files.region.replace("[teams]", &format!("[teams]\n{keys}"));
    files
}

/// Returns the file without its folder, and the line, of each finding whose message contains a text.
#[track_caller]
fn places(found: &[Diagnostic], text: &str) -> Vec<String> {
    assert!(found.iter().all(|finding| finding.message.contains(text)), "{found:#?}");
    let place =
        |found: &Diagnostic| format!("{}:{}", found.file.rsplit('/').next().unwrap(), found.line);
    found.iter().map(place).collect()
}

const EMAIL: &str = "[[claim]]\nfrom = '/email'\nclass = 'identity'\naction = 'keep'\n";

#[test]
fn a_team_takes_only_what_the_region_lists() {
    for (line, key, name) in [
        ("claims = ['email']", "claims", "email"),
        ("subject = 'provider'", "claims", "provider_sub"),
        ("provider_subject_until = 2027-06-30\nsector = 'pay'", "claims", "provider_sub"),
        ("authorization_details.payment.actions = ['pay']", "authorization_details", "payment"),
        ("introspect_in = ['us-east']", "introspect_in", "us-east"),
    ] {
        let resource = format!("{}\n{line}\n", PAY.replace("clients = ['gateway']\n", ""));
        let files = content(EMAIL, &[&resource]);
        let taken = attempt(&files).unwrap();
        let unlisted = format!("`teams.{key}` of the region file does not list `{name}`");
        assert_eq!(places(&taken.objections, &unlisted), ["a.toml:5"], "{line}");
        assert_eq!(taken.keys_of_level_2, []);

        let hint = taken.objections[0].hint.as_deref().unwrap();
        let listed = attempt(&permitting(files, hint.split('`').nth(1).unwrap())).unwrap();
        assert_eq!((listed.objections, listed.keys_of_level_2.len()), (Vec::new(), 1), "{hint}");
        assert_eq!(listed.policy.resources, taken.policy.resources);
        assert_eq!(compiled(&format!("{EMAIL}{resource}"), &[]).objections, []);
    }
}

#[test]
fn an_application_at_the_provider_belongs_to_one_file() {
    let gateway = "provider_ids = ['web']\n";
    let objections = |teams: &[&str]| compiled(gateway, teams).objections;
    for ids in ["['own', 'web']", "{ global = ['web'] }"] {
        let taking = job(&format!("provider_ids = {ids}"));
        assert_eq!(places(&objections(&[&taking]), "eu/region.toml, line"), ["a.toml:5"]);
    }
    // Without `provider_ids`, the id of the client counts.
    let named = client("web", "token-exchange", "");
    assert_eq!(places(&objections(&[&named]), "eu/region.toml, line"), ["a.toml:1"]);
    let idle = client("web", "client-credentials", "");
    assert_eq!(objections(&[&idle]), []);
    let [taking, owner] = [job("provider_ids = ['batch']"), idle.replace("web", "batch")];
    assert_eq!(places(&objections(&[&taking, &owner]), "b.toml, line"), ["a.toml:5"]);

    for ids in ["['*']", "{ global = ['*'] }", "['https://exequatur.example']", "['account']"] {
        let all = job(&format!("provider_ids = {ids}"));
        assert_eq!(places(&objections(&[&all]), "other applications"), ["a.toml:5"], "{ids}");
    }
    let shared = "provider_ids = ['own']";
    assert_eq!(objections(&[&(job(shared) + &client("second", "token-exchange", shared))]), []);
}

#[test]
fn a_listing_alone_adds_no_resource_to_a_client_of_the_region_file() {
    let listing = pay_listing("job").replace("'gateway', ", "") + "introspect_as = ['job']\n";
    let objections = |central: &str| compiled(central, &[&listing]).objections;
    assert_eq!(places(&objections(&job("")), "has not asked for this resource"), ["a.toml:4"]);
    let reader = compiled(&client("job", "client-credentials", ""), &[&listing]).objections;
    assert_eq!(places(&reader, "has not asked for this resource"), ["a.toml:5"]);
    let call = "[[resource]]\nid = 'shop'\nexchange_as = ['job']\ncalls = [{ to = 'https://pay.example' }]";
    for asking in [NAMES_PAY, "route = [{ host = 'api.example', resource = 'pay' }]", call] {
        assert_eq!(objections(&job(asking)), [], "{asking}");
    }
}

#[test]
fn a_listing_keeps_no_file_from_removing_its_client() {
    let team = "[[resource]]\nid = 'pay'\ntoken = 'opaque'\nclients = ['gone']\nintrospect_as = ['gone']\n";
    let files = content("", &[team]);
    let removed = attempt(&files).unwrap();
    assert!(warns(&removed, "`gone` is not a client of this region, so this has no effect"));
    assert!(removed.objections.is_empty() && !removed.keys_of_level_2.is_empty());
    assert!(removed.policy.resources["pay"].introspect_as.is_empty());
    let home = RegionId::new("eu-central").unwrap();
    attempt(&StandInCopy::new(&files).region_file(&home, "EU", "https://eu-central.id.example"))
        .unwrap();
    assert_eq!(compiled(team, &[]).objections, []);
}

#[test]
fn no_file_is_left_out_for_the_form_of_a_name() {
    for name in ["EU-Central", "eu_central", "eu-central."] {
        let found = compiled("", &[&format!("regions = ['us-east', '{name}']")]).objections;
        assert_eq!(places(&found, "no region can have"), ["a.toml:1"], "{name}");
    }
    for name in ["A.TOML", "a.Toml", "a.toml.txt", "a.toml ", "a.tml", "a.tmol"] {
        assert!(is_team_file(name), "{name}");
        let mut files = content("", &[PAY]);
        files.files.insert("../teams/".to_owned(), format!("a.toml\n{name}\n"));
        let compiled = attempt(&files).unwrap();
        assert!(compiled.objections.iter().any(|found| found.message.contains(name)), "{name}");
        assert_eq!(compiled.policy.resources.len(), 1);
    }
    assert!(
        !["a.hash", "a.pem", "README.md", "#a.toml#", "toml", "a.yaml"]
            .into_iter()
            .any(is_team_file)
    );
}

#[test]
fn every_file_is_read_as_windows_writes_it() {
    let hash = secret_hash_text(&SecretHash { salt: [1; 16], hash: [2; 32] });
    let client = |id: &str, auth: &str| {
        format!("[[client]]\nid = '{id}'\nauth = {{ {auth} }}\ngrants = []\n")
    };
    let team = client("hashed", "secret_hash_file = 'a.hash'")
        + &client("keyed", "private_key_jwt = 'keys/{region}.jwks'")
        + &client("signed", "certificate_authority = 'two.pem', dns_name = 'a.example'");
    let mut files = content("[[condition]]\nid = 'night'\nfile = 'night.cedar'\n", &[&team]);
    let tls = "mtls = '127.0.0.1:1'\ntls = { certificate = 'c', private_key = 'k' }";
    files.region = files
        .region
        .replace("plain_http = true", tls)
        .replace("[listen]", "ca = '../teams/a.pem'\n[listen]");
    let night = "forbid (principal, action, resource)\nwhen { context.time.hour < 6 };\n";
    for (path, text) in [
        ("night.cedar", night.to_owned()),
        ("../teams/a.hash", hash + "\n"),
        ("../teams/two.pem", CERTIFICATE.repeat(2)),
    ] {
        files.files.insert(path.to_owned(), text);
    }
    let plain = attempt(&files).unwrap();
    assert_eq!(plain.keys_of_level_2, []);
    let utf16 = |text: String| text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let encodings: [fn(String) -> Vec<u8>; 2] = [String::into_bytes, utf16];
    for encode in encodings {
        let read = |path: &str| {
            let text = &files.files[path];
            let saved = format!("\u{feff}{}", text.replace('\n', "\r\n"));
            Ok(if path.ends_with('/') { text.clone().into_bytes() } else { encode(saved) })
        };
        let compiled = compile(&source(&files), Some(&federation()), &read).unwrap();
        let signed = &compiled.policy.clients[&ClientId::new("signed")].auth;
        let ClientAuth::Certificate(KnownCertificate::SignedFor { authorities, .. }) = signed
        else {
            panic!("{signed:?}")
        };
        assert_eq!((authorities.len(), compiled.policy.clients.len()), (2, 4));
        assert_eq!(compiled.policy.conditions.policies().len(), 1);
        assert!(compiled.description.roles.ca.is_some());
        assert!(!compiled.keys_of_level_2.is_empty());
    }
}

#[test]
fn at_level_1_teams_keep_their_claims_and_get_no_more() {
    let rules = format!("{EMAIL}{}", EMAIL.replace("email", "name"));
    let taking = |claims: &str| {
        content(&rules, &[&format!("[[resource]]\nid = 'pay'\nclaims = [{claims}]\n")])
    };
    let [in_force, more] =
        ["'email'", "'email', 'name'"].map(|claims| attempt(&taking(claims)).unwrap());
    assert_eq!(in_force.objections_to_replacing(&in_force, false), []);
    assert_eq!(places(&more.objections_to_replacing(&in_force, false), "`name`"), ["a.toml:3"]);
    assert_eq!(in_force.objections_to_replacing(&in_force, true), in_force.objections);
    let listed = attempt(&permitting(taking("'email'"), "claims = ['email']")).unwrap();
    assert_eq!(listed.objections_to_replacing(&in_force, true), []);
    let other = compiled("", &[&job("provider_ids = ['*']")]);
    assert_eq!(other.objections_to_replacing(&other, false).len(), 1);
}

#[test]
fn no_team_inherits_the_listing_of_a_removed_client() {
    let listing = PAY.replace("'gateway'", "'job'");
    let vacant = compiled("", &[&listing]);
    let taken = compiled("", &[&listing, &job(NAMES_PAY)]);
    let found = taken.objections_to_replacing(&vacant, true);
    assert_eq!(places(&found, "may have meant for another"), ["b.toml:2"]);
    for in_force in [&taken, &compiled("", &[])] {
        assert_eq!(taken.objections_to_replacing(in_force, true), []);
    }
    assert_eq!(vacant.objections_to_replacing(&taken, true), []);
}

#[test]
fn no_file_leaves_the_region_by_a_misspelt_name() {
    let only = |region: &str| {
        compiled("", &[&format!("regions = ['{region}']\n[[resource]]\nid = 'pay'\n")])
    };
    let [here, misspelt, elsewhere] = ["eu-central", "eu-centrl", "us-east"].map(only);
    assert_eq!(places(&misspelt.objections_to_replacing(&here, true), "no longer"), ["a.toml:1"]);
    assert_eq!(misspelt.objections_to_replacing(&elsewhere, true), []);
    assert_eq!(elsewhere.objections_to_replacing(&here, true), []);
}
