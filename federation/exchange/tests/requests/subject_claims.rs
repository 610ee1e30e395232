//! Changed claims of subject tokens: times, issuer, audience, subject, home region, actors, and
//! claims that rules read (RFC 7519 section 4.1, RFC 8693 section 4, RFC 8725 section 3, RFC 9470).

use serde_json::{Value, json};

use super::{
    Case, Changes, MARKER, Parties, all, changed, each,
    jwt::with,
    region::{ISSUER, OTHER_ISSUER, TREASURY},
};

const MALFORMED: &str = "subject_token_malformed";
const UNTRUSTED: &str = "subject_token_untrusted";
const KIND: &str = "subject_token_kind";
/// The client represents no service that could have received the token.
const NOT_RECEIVED: &str = "requester_not_allowed";
const ELSEWHERE: &str = "subject_token_elsewhere";
const TIMES: &str = "subject_token_times_invalid";
const EXPIRED: &str = "subject_token_expired";
const EARLY: &str = "subject_token_not_yet_valid";
const LIFETIME: &str = "subject_token_lifetime";
const AUDIENCE: &str = "subject_token_audience";
const BOUND: &str = "subject_token_bound";
const CLAIMS: &str = "subject_token_claims";
const SUBJECT_MISSING: &str = "subject_token_subject_missing";
const REQUESTER: &str = "requester_not_allowed";
const ACTOR: &str = "actor_not_allowed";
const SCOPE: &str = "scope_not_allowed";
const HOME_UNKNOWN: &str = "home_region_unknown";
const HOME_ELSEWHERE: &str = "home_region_elsewhere";
const LOGIN: &str = "authentication_insufficient";

/// Default clock slack of an issuer, in seconds.
const SLACK: u64 = 5;
/// Longest lifetime of a token by default, in seconds.
const LIFETIME_MAX: u64 = 86_400;
/// Longest accepted chain of actors.
const ACTORS_MAX: usize = 4;

pub(super) fn cases(at: &Parties) -> Vec<Case> {
    let now = at.now();
    let of_person = [
        times(now),
        issuers(at),
        audiences(),
        subjects(),
        requesters(),
        homes(now),
        actors(at),
        read_by_rules(),
    ];
    let ask = |change: &Value| at.ask(&at.person().with(change));
    let of_person = changed("a token", of_person.concat(), ask);
    let of_login = changed("a login", logins(now), |change| ask(change).to(&[TREASURY], &[]));
    let of_tenant = changed("a tenant's token", tenants(), |change| {
        at.exchange(&at.tenant("tenant-a").with(change).sign(&at.keys.entra_es))
    });
    // A claim that is `null` is not treated as absent.
    let null = [
        ("exp", TIMES),
        ("iss", UNTRUSTED),
        ("aud", AUDIENCE),
        ("region", HOME_UNKNOWN),
        ("sub", CLAIMS),
        ("cnf", BOUND),
        ("may_act", ACTOR),
        ("act", CLAIMS),
    ]
    .map(|(claim, refusal)| {
        let request = at.ask(&at.person().claim(claim, Value::Null));
        (format!("{claim} is null"), request, refusal).into()
    });
    // Another provider may have a client with the same id.
    let of_providers = [
        ("the global issuer", at.subject_token(), ""),
        ("the partner", at.partner().sign(&at.keys.partner_es), REQUESTER),
    ]
    .map(|(issuer, token, refusal)| {
        let request = at.exchange(&token).by("global-only");
        (format!("a client of the global issuer, and a token of {issuer}"), request, refusal).into()
    });
    of_person.chain(of_tenant).chain(of_login).chain(null).chain(of_providers).collect()
}

fn times(now: u64) -> Changes {
    // Fractions of a second are dropped (RFC 7519 section 2).
    let exact = |seconds: u64, fraction: f64| seconds as f64 + fraction;
    let granted = json!([
        {"exp": now + 1}, {"iat": now + SLACK}, {"nbf": now + SLACK},
        {"iat": now, "exp": now + LIFETIME_MAX},
        {"iat": exact(now, 0.0), "nbf": exact(now, 0.0), "exp": exact(now + 300, 0.0)},
        {"iat": exact(now + SLACK, 0.9)}, {"nbf": exact(now + SLACK, 0.9)},
        {"iat": exact(now, 0.5), "exp": exact(now + LIFETIME_MAX, 0.5)},
    ]);
    let expired = json!([{"exp": now}, {"exp": 0}, {"exp": exact(now, 0.9)}]);
    let early = json!([{"iat": now + SLACK + 1}, {"nbf": exact(now + SLACK + 1, 0.0)}]);
    let too_long = json!([
        {"exp": u64::MAX}, {"exp": now * 1_000}, {"iat": now - 1, "exp": now + LIFETIME_MAX},
    ]);
    let invalid = json!([{"exp": null}, {"iat": null}, {"iat": now + 3, "exp": now + 3}]);
    let numbers = ["exp", "nbf", "iat"]
        .map(|claim| each(claim, TIMES, json!([now.to_string(), -1, -0.5, 1e308, [now]])));
    [
        all("", granted),
        all(EXPIRED, expired),
        all(EARLY, early),
        all(LIFETIME, too_long),
        all(TIMES, invalid),
        numbers.concat(),
    ]
    .concat()
}

/// Changes of the issuer, which must match exactly, even if another URL leads to the same server.
fn issuers(at: &Parties) -> Changes {
    let trusted = at.provider("/global");
    let others = json!([
        format!("{trusted}/"),
        format!("{trusted}?{MARKER}"),
        format!("{trusted}\n"),
        format!(" {trusted}"),
        trusted.to_uppercase(),
        trusted.replace("127.0.0.1", "localhost"),
        trusted.replace("/global", "/x/../global"),
        trusted.replace("global", "%67lobal"),
        trusted.replace("//", &format!("//{MARKER}@")),
        // A Cyrillic letter.
        trusted.replace('a', "\u{430}"),
        at.provider("/partner"),
        at.provider("/{tenant}/v2.0"),
        at.provider("/tenant-c/v2.0"),
        at.elsewhere,
        [trusted],
        "",
        null,
    ]);
    let regions =
        [(json!({ "iss": ISSUER }), NOT_RECEIVED), (json!({ "iss": OTHER_ISSUER }), ELSEWHERE)];
    each("iss", UNTRUSTED, others).into_iter().chain(regions).collect()
}

fn audiences() -> Changes {
    let others = json!([
        MARKER, "Exequatur", "exequatur other", "exequatu", ISSUER, "gateway-upstream", "", [],
        ["exequatur", 7], [["exequatur"]], {"exequatur": true}, 1, null,
    ]);
    [each("aud", AUDIENCE, others), each("aud", "", json!([["exequatur", MARKER]]))].concat()
}

/// Changes of the subject, and of members that bind the token or define its type.
fn subjects() -> Changes {
    let logout = "http://schemas.openid.net/event/backchannel-logout";
    let others = json!(["s".repeat(256), "", 1, [MARKER]]);
    [
        each("sub", SUBJECT_MISSING, json!([null])),
        // The region does not restrict the characters of a subject.
        each("sub", "", json!(["s".repeat(255), "\u{0}\u{202e}person"])),
        each("sub", CLAIMS, others),
        all("subject_ambiguous", json!([{"clientHost": MARKER}])),
        each("cnf", BOUND, json!([{"jkt": MARKER}, {"x5t#S256": MARKER}, {}, MARKER])),
        each("typ", KIND, json!(["Refresh", "bearer", ""])),
        each("events", KIND, json!([{logout: {}}])),
    ]
    .concat()
}

/// Changes of the client that the token was issued to. The provider knows it as `gateway-upstream`.
fn requesters() -> Changes {
    let shared = ["exequatur", "gateway-upstream"];
    let others = json!([MARKER, "Gateway-Upstream", "gateway", ["gateway-upstream"], null]);
    [
        each("azp", REQUESTER, others),
        all(REQUESTER, json!([{"azp": null, "appid": "gateway-upstream"}])),
        all("", json!([{"azp": null, "aud": shared}, {"azp": MARKER, "aud": shared}])),
    ]
    .concat()
}

fn homes(now: u64) -> Changes {
    let unknown =
        json!([MARKER, "EU", "eu ", "eu\u{0}", "eu-central", "", 1, ["eu"], {"eu": true}, null]);
    // Other faults of a token from another home region are not detected.
    let unseen = json!([
        {}, {"iat": now + 900}, {"iat": null}, {"exp": now + 99_999_999}, {"sub": null}, {"azp": MARKER},
        {"cnf": {}}, {"may_act": {}}, {"act": MARKER}, {"scope": null}, {"needs_department": true},
    ]);
    // The token's type, time and audience are checked first.
    let abroad = [
        all(HOME_ELSEWHERE, unseen),
        all(KIND, json!([{"typ": "ID"}])),
        all(EXPIRED, json!([{"exp": 1}])),
        all(TIMES, json!([{"exp": null}])),
        all(AUDIENCE, json!([{"aud": MARKER}])),
    ];
    let abroad = abroad.concat().into_iter();
    let abroad = abroad.map(|(fault, refusal)| (with(&fault, &json!({"region": "us"})), refusal));
    // A service is accepted in every region.
    let service = json!({"client_id": MARKER, "clientHost": MARKER, "sid": null, "auth_time": null, "email": null});
    let services = [json!(null), json!("us")].map(|region| {
        let mut claims = service.clone();
        claims["region"] = region;
        claims
    });
    let services = json!(services);
    [each("region", HOME_UNKNOWN, unknown), abroad.collect(), all("", services)].concat()
}

/// Changes of `may_act` and `act` (RFC 8693 sections 4.1 and 4.4).
fn actors(at: &Parties) -> Changes {
    let issuer = at.provider("/global");
    let upstream = "gateway-upstream";
    let may_act = json!([{"sub": upstream}, {"azp": upstream, "iss": issuer}]);
    let may_not = json!([
        // The client's id in the region may belong to another party at the provider.
        {"sub": "gateway"}, {"sub": "Gateway-Upstream"}, {"sub": MARKER}, {"sub": [upstream]},
        {"sub": upstream, "client_id": MARKER}, {"sub": upstream, "iss": MARKER},
        {"sub": upstream, MARKER: MARKER}, {"iss": issuer}, {}, [{"sub": upstream}], upstream,
    ]);
    let nameless = json!([
        {"sub": null, "client_id": "a"}, {"sub": "a", "iss": 1}, {"sub": "a", "act": MARKER},
        {"sub": "a".repeat(256)}, {"sub": ""}, {"sub": 1}, {}, [{"sub": MARKER}], MARKER,
        chain(ACTORS_MAX + 1),
    ]);
    [
        each("may_act", "", may_act),
        each("may_act", ACTOR, may_not),
        each("act", "", json!([chain(1), chain(ACTORS_MAX)])),
        each("act", CLAIMS, nameless),
        // The nesting is deeper than the JSON parser allows.
        each("act", MALFORMED, json!([chain(20)])),
    ]
    .concat()
}

/// Returns an `act` claim with this number of actors.
fn chain(depth: usize) -> Value {
    (0..depth).fold(Value::Null, |inner, level| {
        with(&json!({"sub": format!("actor-{MARKER}-{level}")}), &json!({ "act": inner }))
    })
}

/// Changes of claims that rules read, and of scopes.
fn read_by_rules() -> Changes {
    let granted = json!([
        {"needs_department": true, "department": "sales"}, {"_claim_names": {"groups": "src1"}},
        {"scope": ["orders:read"]},
    ]);
    let refused = json!([
        {"needs_department": true}, {"needs_department": true, "department": {"name": MARKER}},
    ]);
    let scopes = json!([{"orders:read": true}, MARKER, 1, null]);
    [all("", granted), all(CLAIMS, refused), each("scope", SCOPE, scopes)].concat()
}

/// Changes of a tenant's token. The tenants share a key, as at the real provider, so only `iss` and
/// `tid` distinguish them. A rule reads groups, which the provider omits if there are many.
fn tenants() -> Changes {
    let left_out = json!([{"_claim_names": {"groups": "src1"}}, {"hasgroups": true}]);
    let others = json!(["tenant-b", 1, null]);
    [all("", json!([{}])), each("tid", CLAIMS, others), all(CLAIMS, left_out)].concat()
}

/// Changes of the login, for a service that requires a strong and recent one.
fn logins(now: u64) -> Changes {
    let times = json!([now - 301, now + SLACK + 1, now.to_string(), -1, null]);
    let exact = (now - 300) as f64 + 0.5;
    [
        all("", json!([{"acr": "silver", "auth_time": now - 300}, {"auth_time": exact}])),
        each("acr", LOGIN, json!(["bronze", "Gold", MARKER, ["gold"], null])),
        each("auth_time", LOGIN, times),
    ]
    .concat()
}
