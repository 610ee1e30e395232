//! Requests with tokens that a platform issued to a workload: as client assertion (RFC 7523 section
//! 2.2, draft-ietf-oauth-spiffe-client-auth), and as subject token of a service.

use exequatur_core::oauth::{CLIENT_ASSERTION_JWT_SPIFFE, TokenType};
use exequatur_exchange::authenticate::ClientCredentials;
use serde_json::{Value, json};

use super::{
    Case, Changes, Parties, Request, all, changed, clients, each,
    jwt::Jwt,
    region::{AUDIENCE, ISSUER, OTHER_ISSUER},
};

const FAILED: &str = "client_authentication_failed";
const CLAIMS: &str = "client_assertion_claims";
const TIME: &str = "client_assertion_time";

/// The platforms, by the path of their issuer. The region has a client for the subject of each token.
pub(crate) const PLATFORMS: [(&str, &str); 4] = [
    (
        "/github-actions",
        include_str!("../../../policy/testdata/presets/github-actions/service.json"),
    ),
    ("/gitlab-ci", include_str!("../../../policy/testdata/presets/gitlab-ci/service.json")),
    ("/kubernetes", include_str!("../../../policy/testdata/presets/kubernetes/service.json")),
    ("/spiffe", include_str!("../../../policy/testdata/presets/spiffe/service.json")),
];

/// Returns a token in the documented shape, for this audience.
fn token(at: &Parties, (path, documented): (&str, &str), audience: &str) -> Jwt {
    let document: Value = serde_json::from_str(documented).unwrap();
    let now = at.now();
    let token = Jwt { header: document["header"].clone(), payload: document["claims"].clone() };
    token.with(&json!({
        "iss": at.provider(path), "aud": audience, "iat": now, "nbf": now, "exp": now + 300,
    }))
}

fn signed(at: &Parties, token: &Jwt) -> String {
    let is_rsa = token.header["alg"] == "RS256";
    token.sign(if is_rsa { &at.keys.partner_rsa } else { &at.keys.partner_es })
}

/// Returns the signed token of a workload, for this audience.
pub(crate) fn issued(at: &Parties, platform: (&str, &str), audience: &str) -> String {
    signed(at, &token(at, platform, audience))
}

/// Returns a request of the client that a token authenticates.
fn by(at: &Parties, token: &Jwt) -> Request {
    clients::by(at, clients::of_text(signed(at, token)))
}

/// Returns requests that test client authentication.
pub(super) fn authentications(at: &Parties) -> Vec<Case> {
    let of_platform = |platform: (&'static str, &'static str)| {
        let changes = [of_every_platform(at), of_one_platform(platform.0)].concat();
        let ask = move |change: &Value| by(at, &token(at, platform, ISSUER).with(change));
        changed(platform.0, changes, ask)
    };
    let [github, .., spiffe] = PLATFORMS;
    let typed = |platform, kind: &str, client_id: Option<&str>| {
        let assertion = issued(at, platform, ISSUER).into();
        let client_id = client_id.map(str::to_owned);
        let kind = kind.to_owned();
        clients::by(
            at,
            ClientCredentials::Assertion { kind, assertion, client_id, published: None },
        )
    };
    let forged = token(at, github, ISSUER).sign(&at.keys.rsa);
    let svid = CLIENT_ASSERTION_JWT_SPIFFE;
    let others = [
        ("a JWT-SVID with its type", typed(spiffe, svid, None), ""),
        ("a JWT-SVID with the client's id", typed(spiffe, svid, Some("spiffe-job")), ""),
        ("a JWT-SVID with another id", typed(spiffe, svid, Some("github-job")), FAILED),
        ("a job's token as something else", typed(github, "jwt", None), FAILED),
        ("a job's token by another key", clients::by(at, clients::of_text(forged)), FAILED),
    ];
    let others = others.map(Case::from);
    PLATFORMS.into_iter().flat_map(of_platform).chain(others).collect()
}

fn of_every_platform(at: &Parties) -> Changes {
    let now = at.now();
    let granted =
        json!([{}, {"aud": [ISSUER]}, {"jti": null}, {"nbf": null}, {"iat": now - 3_600}]);
    let out_of_time = json!([
        {"exp": now}, {"iat": now - 3_601}, {"iat": now + 60}, {"exp": now + 100_000},
    ]);
    let failed = json!([
        // Kubernetes tokens from Secrets do not expire.
        {"exp": null}, {"iat": null},
        {"sub": null}, {"sub": "another"}, {"iss": at.provider("/partner")}, {"iss": 1},
        {"cnf": {"jkt": "another"}}, {"events": {}},
    ]);
    let audiences = json!([OTHER_ISSUER, AUDIENCE, [ISSUER, OTHER_ISSUER], null]);
    [
        all("", granted),
        all(TIME, out_of_time),
        all(FAILED, failed),
        each("aud", "client_assertion_audience", audiences),
    ]
    .concat()
}

fn of_one_platform(path: &str) -> Changes {
    match path {
        "/github-actions" => {
            // The owner of a fork chooses everything but the claims about the repository.
            let free = json!([{"head_ref": "main", "actor": "eve", "actor_id": "13"}]);
            let others = json!([
                {"repository_owner_id": "66"}, {"repository_owner_id": null}, {"repository_owner_id": 65},
                {"repository_id": "75"}, {"repository_id": null}, {"event_name": null},
                {"event_name": "pull_request"}, {"event_name": "pull_request_target"},
            ]);
            [all("", free), all(CLAIMS, others)].concat()
        }
        "/gitlab-ci" => {
            // ID tokens of people have the same issuer and name no job.
            let of_person = json!([{"job_id": null}]);
            let others = json!([{"project_id": "21"}, {"project_id": null}]);
            [each("project_id", "", json!(["19"])), all(CLAIMS, others), all(FAILED, of_person)]
                .concat()
        }
        "/kubernetes" => all(FAILED, json!([{"kubernetes.io": null}, {"iss": null}])),
        _ => all("", json!([{"iss": null}])),
    }
}

/// Returns requests of authenticated clients that exchange their own tokens.
pub(super) fn exchanges(at: &Parties) -> Vec<Case> {
    let now = at.now();
    let of_every_platform = [
        all("", json!([{}, {"jti": null}])),
        each("aud", "subject_token_audience", json!([ISSUER, OTHER_ISSUER, null])),
        all("subject_token_expired", json!([{"exp": now}])),
        all("subject_token_times_invalid", json!([{"exp": null}, {"iat": null}])),
    ];
    let of_one_platform = |path: &str| match path {
        "/github-actions" => [
            all("subject_token_kind", json!([{"repository_id": null}])),
            all(
                "claims_not_accepted",
                json!([{"repository_owner_id": "66"}, {"event_name": "pull_request"}]),
            ),
        ]
        .concat(),
        "/gitlab-ci" => [
            all("subject_token_kind", json!([{"job_id": null}, {"project_id": null}])),
            all("claims_not_accepted", json!([{"project_id": "21"}])),
        ]
        .concat(),
        "/kubernetes" => [
            all("subject_token_kind", json!([{"kubernetes.io": null}, {"sub": "admin"}])),
            all("requester_not_allowed", json!([{"sub": "system:serviceaccount:shop:default"}])),
        ]
        .concat(),
        _ => all("requester_not_allowed", json!([{"sub": "spiffe://example.org/other"}])),
    };
    let mut cases = Vec::new();
    for platform in PLATFORMS {
        let ask = |kind: TokenType, change: &Value| {
            let subject_token = signed(at, &token(at, platform, AUDIENCE).with(change));
            let request = by(at, &token(at, platform, ISSUER));
            let request = Request { subject_token, ..request };
            request.asking(|asked| asked.subject_token_type = kind.urn().to_owned())
        };
        let changes = [of_every_platform.concat(), of_one_platform(platform.0)].concat();
        let name = format!("a subject token of {}", platform.0);
        cases.extend(changed(&name, changes, |change| ask(TokenType::Jwt, change)));
        // The platform issues only one kind of token.
        for kind in [TokenType::AccessToken, TokenType::IdToken] {
            cases.push((format!("{name} as {kind:?}"), ask(kind, &json!({})), "").into());
        }
    }
    cases
}
