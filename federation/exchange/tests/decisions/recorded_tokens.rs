//! Tests tokens that Keycloak and Hydra have issued, with their introspection responses. In `testdata`,
//! times and addresses are replaced, and roles are left out. Each name begins with the true kind.

use exequatur_core::oauth::TokenType;
use exequatur_exchange::verified::{
    IssuerKeys, Party, PresentedToken, TokenFacts, TokenRole, VerifiedToken, admit,
};
use exequatur_fixtures::region::RegionFiles;
use serde_json::Value;

use super::world::{GLOBAL, World, jwks, read, signed};

const KEYCLOAK: &str = include_str!("../../testdata/keycloak-26.7.3.jsonl");
const HYDRA: &str = include_str!("../../testdata/hydra-2.3.0.jsonl");
const INTROSPECTION: &str =
    "introspection = { endpoint = 'https://a.example', client_id = 'a', secret_file = 's' }";

/// Returns the name of each token with what it is taken for: `person`, a service, or a refusal.
fn judge(tokens: &str, lines: &[&str]) -> Vec<(String, String)> {
    let provider = format!(
        "[[provider]]\nname = 'a'\nissuer = '{GLOBAL}'\naudience = ['region', 'https://exequatur.example']\n\
         home_region.services = 'here'\n{}",
        lines.join("\n")
    );
    let policy = RegionFiles::minimal().append(&provider).policy();
    let now = World::new().now;
    let judge = |line: &str| {
        let token: Value = serde_json::from_str(line).unwrap();
        let presented = policy.introspected_provider().map_or_else(
            || read(&signed(&token["claims"])),
            |provider| {
                let answer = token["introspection"].to_string();
                let verified =
                    VerifiedToken::from_introspection([7; 32], provider, answer.as_bytes(), now);
                PresentedToken::Introspected(verified.unwrap().map(Into::into))
            },
        );
        let facts =
            TokenFacts { presented, keys: Some(IssuerKeys::Available(jwks(&[GLOBAL]).into())) };
        let admitted = admit(&policy, TokenRole::Subject, TokenType::AccessToken, facts, now);
        let outcome = match admitted.map(|token| token.party) {
            Ok(Party::Person(_)) => "person".to_owned(),
            Ok(Party::Service(name)) => format!("service {name}"),
            Err(refusal) => refusal.id.to_string(),
        };
        (token["name"].as_str().unwrap().to_owned(), outcome)
    };
    tokens.lines().map(judge).collect()
}

#[test]
fn no_service_of_keycloak_is_a_person_or_another_service() {
    let preset = "preset = 'keycloak'";
    for lines in [&[preset][..], &[preset, INTROSPECTION], &[INTROSPECTION]] {
        let mut wrong = judge(KEYCLOAK, lines);
        wrong.retain(|(name, outcome)| {
            // All services begin with `svc`, and the clients that exchange their tokens do not.
            let is_itself = outcome.starts_with("service svc");
            !match name.as_str() {
                "id-token" => outcome == "subject_token_kind",
                // It has the same claims as `service-session-exchanged-lightweight`.
                "person-exchanged-lightweight" if lines == [preset] => {
                    outcome == "subject_ambiguous"
                }
                "service" | "service-lightweight" | "service-session"
                    if lines.contains(&preset) =>
                {
                    is_itself
                }
                _ if name.starts_with("service") => is_itself || outcome == "subject_ambiguous",
                _ => outcome == "person",
            }
        });
        assert_eq!(wrong, [], "{lines:?}");
    }
}

#[test]
fn the_kinds_of_hydra_are_told_apart_by_signature_and_by_introspection() {
    for (line, of_id_token) in [
        ("algorithms = ['EdDSA', 'ES256']", "subject_token_kind"),
        (INTROSPECTION, "subject_token_expired"),
    ] {
        let judged = judge(HYDRA, &["preset = 'hydra'", line]);
        let outcomes: Vec<_> = judged.into_iter().map(|(_, outcome)| outcome).collect();
        assert_eq!(outcomes, [of_id_token, "person", "person", "service gateway"]);
    }
}
