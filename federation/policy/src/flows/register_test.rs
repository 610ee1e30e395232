//! The register, and its answers for one claim and for one legal basis.

use exequatur_core::{region::RegionId, time::UnixTime};
use serde_json::json;

use super::{ClaimQuestion, FlowPath, FlowState, Register};
use crate::{
    config::{CompiledConfig, SourceFile, compile},
    federation::FederationDocument,
    keeping::Keeping,
    residency::LegalBasisCode,
};

const FEDERATION: &str = include_str!("../../../../region-configs/federation.json");
/// The first second of 2027.
const NOW: UnixTime = UnixTime::from_seconds(1_798_761_600);

const REGION: &str = r#"
[region]
name         = "eu-central"
jurisdiction = "EU"
issuer       = "https://eu-central.id.example"
stand_ins    = { eu-west = "EU" }
[listen]
plain_http = true
[keys]
store = "software"
software = { file = "keys", passphrase_file = "passphrase" }
[store]
url = "sqlite:region.db"

[[provider]]
name        = "global"
preset      = "keycloak"
issuer      = "https://login.example.com/realms/global"
audience    = ["https://exequatur.example"]
home_region = { from = "/home_region", values = ["eu"], services = "here" }

[[claim]]
from   = "/plan"
class  = "technical"
action = "rename"
to     = "tier"

[[claim]]
from   = "/birthdate"
class  = "identity"
action = { coarsen = "age-over", years = 18 }
to     = "adult"

[[border]]
id          = "support"
to          = "us-east"
clients     = { edge = "eu-edge" }
purposes    = ["support"]
legal_basis = { code = "adequacy-decision" }
claims      = ["tier", "adult"]
limits      = { expires = 2027-06-30 }
owner       = "privacy-office"

[[resource]]
id          = "urn:a:orders"
exchange_as = ["edge"]
calls       = [{ to = "us-east" }]

[[client]]
id     = "edge"
auth   = { secret_sha256 = ["sha256:AAAAAAAAAAAAAAAAAAAAAA:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"] }
grants = ["token-exchange"]

[[client.route]]
host     = "api.example"
path     = "/reports/"
resource = "https://api.us.example/reports"
border   = { to = "us-east", purpose = "support", secret_file = "us" }
"#;

const US_STAND_IN: &str = "us-east = { jurisdiction = 'US', legal_basis = { code = 'standard-clauses' }, \
                           owner = 'privacy-office', expires = 2099-12-31 }";

fn compiled_with(text: &str, document: Option<&FederationDocument>) -> CompiledConfig {
    let file = SourceFile { name: "region.toml".to_owned(), text: text.to_owned() };
    compile(&file, document, &|_| Err("no such file".to_owned())).unwrap()
}

fn compiled(text: &str) -> CompiledConfig {
    compiled_with(text, Some(&FederationDocument::parse(FEDERATION).unwrap()))
}

fn with_guarantee(keys: &str) -> String {
    format!("[[never]]\noutside = ['EU']\n{keys}\n{REGION}")
}

/// Returns the sentence and the notes for a claim.
fn answer(text: &str, claim: &str) -> (String, String) {
    let compiled = compiled(text);
    let register = Register::new(&compiled, true, &[], NOW);
    let answer = register.for_claim(&ClaimQuestion::parse(claim).unwrap());
    (answer.sentence, answer.notes.concat())
}

fn border_state(register: &Register<'_>) -> FlowState {
    register.entries.iter().find(|entry| entry.flow.path == FlowPath::BorderGrant).unwrap().state
}

#[test]
fn receivers_abroad_come_first() {
    let compiled = compiled(REGION);
    let register = Register::new(&compiled, true, &[], NOW);
    let mut places: Vec<&str> = (register.entries.iter())
        .map(|entry| entry.flow.receiver.jurisdiction.as_ref().unwrap().as_str())
        .collect();
    places.dedup();
    assert_eq!(places, ["SG", "US", "EU"]);
}

#[test]
fn a_flow_expires_at_the_end_of_its_last_day() {
    let compiled = compiled(REGION);
    let end = compiled.policy.borders["support"].limits.expires.seconds();
    let state =
        |now| border_state(&Register::new(&compiled, true, &[], UnixTime::from_seconds(now)));
    assert_eq!([state(end - 1), state(end)], [FlowState::Open, FlowState::Expired]);
}

#[test]
fn a_missing_document_makes_no_border_look_closed() {
    let alone = compiled_with(&with_guarantee("claims = ['/email']"), None);
    assert!(!alone.breaches.is_empty());
    assert_eq!(border_state(&Register::new(&alone, false, &[], NOW)), FlowState::Open);

    let breaking = compiled(&with_guarantee("claims = ['/plan']"));
    assert_eq!(border_state(&Register::new(&breaking, true, &[], NOW)), FlowState::Closed);
}

#[test]
fn the_answer_for_a_claim_tells_a_guarantee_from_todays_files() {
    let reach = "`/email` can go to eu-west (EU), and does not leave EU";
    let (sentence, notes) = answer(REGION, "email");
    assert_eq!(
        sentence,
        format!("{reach}; only today's files hold that, because no guarantee covers it.")
    );
    assert!(notes.contains("No claim rule of this region reads `/email`"), "{notes}");

    let (sentence, _) = answer(&with_guarantee("classes = ['contact']"), "/email");
    assert_eq!(sentence, format!("{reach}; a guarantee (line 1) keeps it in EU."));

    let (sentence, _) = answer(&with_guarantee("claims = ['/address/country']"), "/address");
    assert!(sentence.ends_with("no guarantee covers all of it."), "{sentence}");
}

#[test]
fn the_answer_for_a_claim_names_an_exception_and_no_closed_path() {
    let excepted = with_guarantee("claims = ['/birthdate']\nexcept = ['age-over']");
    assert_eq!(
        answer(&excepted, "/birthdate").0,
        "`/birthdate` can go to us-east (US, only as a derived value) and eu-west (EU), and nowhere else; a \
         guarantee (line 1) keeps it in EU, except as `age-over`."
    );
    let strict = with_guarantee("claims = ['/birthdate']").replace("eu-west = \"EU\"", "");
    let (sentence, _) = answer(&strict, "/birthdate");
    assert!(sentence.starts_with("`/birthdate` does not leave eu-central;"), "{sentence}");
}

#[test]
fn a_misspelt_name_gets_the_answer_for_the_claim_that_it_means() {
    let (sentence, notes) = answer(REGION, "Plan");
    assert_eq!(sentence, answer(REGION, "/plan").0);
    assert!(notes.contains("`/Plan`") && notes.contains("is about `/plan`"), "{notes}");
}

#[test]
fn the_answer_for_a_claim_names_the_services_that_get_it() {
    assert!(!answer(REGION, "/plan").1.contains("these services"));
    let released =
        REGION.replace("exchange_as =", "audience = 'orders'\nclaims = ['tier']\nexchange_as =");
    let (_, notes) = answer(&released, "/plan");
    assert!(
        notes.contains("The rules release it to these services: `urn:a:orders` (as `tier`). "),
        "{notes}"
    );

    let route = "[[client.route]]\nhost = 'api.example'\nresource = 'orders'\n\
                 service = 'https://orders.us.example'\n";
    let routed =
        released.replace("exchange_as =", "introspect_as = ['edge']\nexchange_as =") + route;
    for claim in ["/plan", "tier"] {
        let (_, notes) = answer(&routed, claim);
        assert!(
            notes
                .contains("`urn:a:orders` (as `tier`, at https://orders.us.example). No guarantee"),
            "{notes}"
        );
    }
    assert!(!answer(&routed, "/birthdate").1.contains("these services"));
}

#[test]
fn the_answer_for_a_claim_names_the_services_that_get_it_as_the_providers_id() {
    let by_email = REGION.replace("home_region =", "profile.subject = ['/email']\nhome_region =");
    let (_, notes) = answer(&by_email, "/email");
    assert!(!notes.contains("these services"), "a pseudonym does not reveal the id: {notes}");

    for keys in ["subject = 'provider'", "sector = 'orders'\nprovider_subject_until = 2027-06-30"] {
        let text = by_email.replace("exchange_as =", &format!("{keys}\nexchange_as ="));
        let (_, notes) = answer(&text, "/email");
        assert!(
            notes.contains("to these services: `urn:a:orders` (as `provider_sub`"),
            "{keys}: {notes}"
        );
        assert!(!notes.contains("only a whole token"), "{keys}: {notes}");
        assert!(!answer(&text, "/birthdate").1.contains("these services"), "{keys}");
    }
}

#[test]
fn each_claim_in_which_a_preset_finds_the_id_reaches_the_service() {
    let text = REGION
        .replace("\"keycloak\"", "'okta'")
        .replace("exchange_as =", "subject = 'provider'\nexchange_as =");
    for claim in ["/uid", "/sub"] {
        let (_, notes) = answer(&text, claim);
        assert!(
            notes.contains("to these services: `urn:a:orders` (as `provider_sub`"),
            "{claim}: {notes}"
        );
    }
}

/// Returns a region whose service gets the address as `provider_sub` until `last_day`.
fn migrating_until(last_day: &str) -> String {
    let keys = format!("sector = 'orders'\nprovider_subject_until = {last_day}\nexchange_as =");
    REGION
        .replace("home_region =", "profile.subject = ['/email']\nhome_region =")
        .replace("exchange_as =", &keys)
}

#[test]
fn the_providers_id_is_known_by_the_name_that_services_have_for_it() {
    let (sentence, notes) = answer(&migrating_until("2027-06-30"), "provider_sub");
    assert!(sentence.starts_with("this region's claim `provider_sub` "), "{sentence}");
    assert!(notes.contains("that this region makes from `/email`"), "{notes}");
    assert!(notes.contains("to these services: `urn:a:orders` (as `provider_sub`"), "{notes}");

    assert!(answer(REGION, "provider_sub").1.contains("only a whole token"));
}

#[test]
fn a_service_is_not_named_after_its_last_day_with_the_providers_id() {
    for claim in ["/email", "provider_sub"] {
        let names_it = |day| answer(&migrating_until(day), claim).1.contains("`urn:a:orders`");
        assert!(names_it("2027-01-01"), "{claim}");
        assert!(!names_it("2026-12-31"), "{claim}");
    }
}

#[test]
fn a_field_of_the_protocol_releases_a_claim_to_a_service_like_a_rule() {
    let profile = "profile = { client = ['/upn'], acr = ['/level'] }\n\
                   acr = { order = ['low'] }\nhome_region =";
    let text = REGION.replace("home_region =", profile).replace("\"here\"", "'refuse'");
    assert!(!answer(&text, "/upn").1.contains("these services"));

    let text = text.replace("exchange_as =", "azp = true\nacr = 'low'\nexchange_as =");
    for (claim, form) in [("/upn", "`azp`"), ("azp", "`azp`"), ("/level", "the derived `acr`")] {
        let (_, notes) = answer(&text, claim);
        assert!(notes.contains(&format!("`urn:a:orders` (as {form})")), "{claim}: {notes}");
        assert!(!notes.contains("only a whole token"), "{claim}: {notes}");
    }
}

#[test]
fn the_answer_for_sub_points_to_the_claim_with_the_providers_id() {
    let text = REGION
        .replace("home_region =", "profile.subject = ['/email']\nhome_region =")
        .replace("exchange_as =", "subject = 'provider'\nexchange_as =");
    let (sentence, notes) = answer(&text, "sub");
    assert!(sentence.starts_with("`/sub` "), "the pseudonym crosses the border: {sentence}");
    assert!(notes.contains("get the provider's id from `/email`"), "{notes}");
    assert!(notes.contains("`urn:a:orders` (as `sub`)"), "{notes}");
}

#[test]
fn a_name_also_means_the_regional_claim() {
    let (sentence, notes) = answer(REGION, "tier");
    assert!(
        sentence.starts_with("this region's claim `tier` can go to us-east (US) and"),
        "{sentence}"
    );
    assert!(notes.contains("makes from `/plan`"), "{notes}");

    // The guarantee is about the provider's `/tier`, and the label carries other data abroad.
    let (sentence, _) = answer(&with_guarantee("claims = ['/tier']"), "tier");
    assert!(
        sentence.contains("us-east (US)") && sentence.contains("only today's files"),
        "{sentence}"
    );
}

#[test]
fn a_fallen_basis_stops_the_clients_routes_and_calls_of_a_border() {
    let compiled = compiled(REGION);
    let register = Register::new(&compiled, true, &[], NOW);
    let answer = register.for_basis(LegalBasisCode::AdequacyDecision);
    assert!(answer.entries.iter().all(|entry| entry.flow.path == FlowPath::BorderGrant));
    let [border] = answer.dependents.as_slice() else { panic!("{:?}", answer.dependents) };
    assert_eq!(border.name, "The border `support` to us-east (US)");
    assert_eq!(
        border.effects,
        [
            "These applications can no longer take users there for `support`: `edge`.",
            "The gateway refuses requests to `api.example/reports/`.",
            "The service `urn:a:orders` can no longer call us-east for these purposes.",
        ]
    );
    assert!(border.step.contains("`exequatur revoke border support`"), "{}", border.step);
    assert!(register.for_basis(LegalBasisCode::Consent).entries.is_empty());
}

#[test]
fn a_fallen_basis_says_whether_a_stand_in_is_left() {
    let outage = |stand_ins: &str| {
        let compiled = compiled(&REGION.replace("eu-west = \"EU\"", stand_ins));
        let register = Register::new(&compiled, true, &[], NOW);
        register.for_basis(LegalBasisCode::StandardClauses).dependents[0].effects[0].clone()
    };
    assert!(outage(US_STAND_IN).starts_with("No other stand-in is left"));
    assert!(outage(&format!("eu-west = 'EU', {US_STAND_IN}")).ends_with(": eu-west (EU)."));
}

#[test]
fn the_archive_of_a_host_depends_on_its_own_basis_and_on_that_of_the_border() {
    let compiled = compiled(REGION);
    let archives = json!([{ "name": "far", "jurisdiction": "BR", "legal_basis": "consent" }]);
    let terms = Keeping { archives: serde_json::from_value(archives).unwrap(), ..Keeping::BASIC };
    let host = RegionId::new("us-east").unwrap();
    let register = Register::new(&compiled, true, &[(&host, &terms)], NOW);

    let own = register.for_basis(LegalBasisCode::Consent);
    assert_eq!(own.entries.len(), 1);
    assert_eq!(own.dependents[0].name, "The archive `far` (BR) through us-east");

    let of_border = register.for_basis(LegalBasisCode::AdequacyDecision);
    assert!(of_border.entries.contains(&own.entries[0]));
    assert_eq!(of_border.dependents.len(), 1);
}
