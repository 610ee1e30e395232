//! Requests with actor tokens, and subject tokens that allow an actor (RFC 8693 sections 2.1 and
//! 4.4).

use exequatur_core::oauth::TokenType;
use serde_json::json;

use super::{Case, MARKER, Parties, Request, all, changed};

const TYPE: &str = "actor_token_type_unsupported";
const MALFORMED: &str = "actor_token_malformed";
const UNTRUSTED: &str = "actor_token_untrusted";
const KIND: &str = "actor_token_kind";
const TIME: &str = "actor_token_time";
const CLAIMS: &str = "actor_token_claims";
const NOT_ALLOWED: &str = "actor_not_allowed";

pub(super) fn cases(at: &Parties) -> Vec<Case> {
    kinds(at).into_iter().chain(tokens(at)).chain(allowed(at)).collect()
}

fn acting(request: Request, actor_token: String) -> Request {
    let kind = TokenType::AccessToken.urn().to_owned();
    let request = request.asking(|asked| asked.actor_token_type = Some(kind));
    Request { actor_token: Some(actor_token), ..request }
}

/// Requests in which the actor token or its type is missing or unsupported.
fn kinds(at: &Parties) -> Vec<Case> {
    let whole = || acting(at.ask(&at.person()), at.service().sign(&at.keys.es));
    let of_type =
        |kind: Option<&str>| whole().asking(|a| a.actor_token_type = kind.map(str::to_owned));
    vec![
        ("an actor token as jwt", of_type(Some(TokenType::Jwt.urn())), "").into(),
        ("an actor token as id_token", of_type(Some(TokenType::IdToken.urn())), TYPE).into(),
        ("an actor token as something else", of_type(Some(MARKER)), TYPE).into(),
        ("an actor token without type", of_type(None), TYPE).into(),
        ("a type without actor token", Request { actor_token: None, ..whole() }, TYPE).into(),
    ]
}

/// Requests with invalid actor tokens. They are verified and admitted like subject tokens.
fn tokens(at: &Parties) -> impl Iterator<Item = Case> {
    let now = at.now();
    let times = json!([
        {"exp": now}, {"iat": now + 60}, {"exp": now + 90_000}, {"exp": null}, {"iat": null},
    ]);
    let of_service = [
        all("", json!([{}])),
        all(TIME, times),
        all("actor_token_audience", json!([{"aud": MARKER}])),
        all("actor_token_bound", json!([{"cnf": {"jkt": MARKER}}])),
        all("requester_not_allowed", json!([{"azp": MARKER}])),
        all(KIND, json!([{"typ": "ID"}])),
        all(UNTRUSTED, json!([{"iss": at.elsewhere}])),
        all(CLAIMS, json!([{"azp": "", "client_id": ""}])),
        all("subject_ambiguous", json!([{"clientHost": null}, {"sid": MARKER}])),
        // Without the marks of a service, the subject is a person.
        all(CLAIMS, json!([{"client_id": null, "clientHost": null, "sub": null}])),
        all(
            "home_region_elsewhere",
            json!([{"client_id": null, "clientHost": null, "region": "us"}]),
        ),
        all(
            "home_region_unknown",
            json!([{"client_id": null, "clientHost": null, "region": null}]),
        ),
    ];
    let of_service = changed("an actor", of_service.concat(), |change| {
        acting(at.ask(&at.person()), at.service().with(change).sign(&at.keys.es))
    });
    let refused_service = at
        .partner()
        .claim("sub", "gateway-upstream")
        .with(&json!({"sid": null, "auth_time": null, "email": null}));
    let others = [
        ("opaque", MARKER.to_owned(), MALFORMED),
        ("too large", MARKER.repeat(2_000), MALFORMED),
        ("another algorithm", at.service().header("alg", "RS512").sign(&at.keys.rsa), UNTRUSTED),
        ("another typ", at.service().header("typ", "logout+jwt").sign(&at.keys.es), KIND),
        ("another key", at.service().sign(&at.keys.unknown_es), UNTRUSTED),
        ("refused service", refused_service.sign(&at.keys.partner_es), "service_not_allowed"),
    ]
    .map(|(name, token, refusal)| {
        (format!("an actor: {name}"), acting(at.ask(&at.person()), token), refusal).into()
    });
    of_service.chain(others)
}

/// `may_act` must name the party of the actor token. The client does not matter.
fn allowed(at: &Parties) -> impl Iterator<Item = Case> {
    let (global, partner) = (at.provider("/global"), at.provider("/partner"));
    let upstream = "gateway-upstream";
    let may = json!([{"client_id": upstream, "iss": global}, {"sub": format!("person-{MARKER}")}]);
    let may_not = json!([
        {"sub": upstream}, {"client_id": upstream, "iss": partner}, {"client_id": upstream, "x": "y"},
        {"iss": global}, {},
    ]);
    let service = [all("", may), all(NOT_ALLOWED, may_not)].concat();
    let service = changed("may_act for a service", service, |may_act| {
        let subject = at.person().claim("may_act", may_act.clone());
        acting(at.ask(&subject), at.service().sign(&at.keys.es))
    });
    // Otherwise a user who can choose a name at another provider could act for every subject.
    let may = json!([{"client_id": upstream, "iss": partner}]);
    let may_not = json!([{"client_id": upstream}, {"client_id": upstream, "iss": global}]);
    let namesake = [all("", may), all(NOT_ALLOWED, may_not)].concat();
    let namesake = changed("may_act for the partner's", namesake, |may_act| {
        let subject = at.person().claim("may_act", may_act.clone());
        acting(at.ask(&subject), at.partner().sign(&at.keys.partner_es))
    });
    service.chain(namesake)
}
