//! Requests with valid and invalid client authentication (RFC 6749 section 2.3, RFC 7523 section 3,
//! RFC 10070).

use exequatur_core::oauth::CLIENT_ASSERTION_JWT_BEARER;
use exequatur_exchange::authenticate::ClientCredentials;
use serde_json::json;

use super::{
    Case, Changes, MARKER, Parties, Request, all, changed, each,
    jwt::{Jwt, and, assertion, seal},
    keys::{Key, hs256},
    parties::Keys,
    region::{ISSUER, NEXT_SECRET, OTHER_ISSUER, SECRET},
    workloads,
};

const MISSING: &str = "client_authentication_missing";
const REPEATED: &str = "client_authentication_repeated";
const FAILED: &str = "client_authentication_failed";
const IN_BODY: &str = "client_secret_in_body";
const AUDIENCE: &str = "client_assertion_audience";
const TIME: &str = "client_assertion_time";

/// Accepted clock slack of a client, and longest lifetime of an assertion, in seconds.
const SLACK: u64 = 30;
const LIFETIME_MAX: u64 = 3_600;

/// Returns requests that test client authentication.
pub(crate) fn authentications(at: &Parties) -> Vec<Case> {
    let claims = [names(), audiences(), times(at.now())].concat();
    let claims = changed("an assertion", claims, |change| by_signer(at, &signer(at).with(change)));
    let headers = changed("an assertion headed", headers(), |change| {
        by_signer(at, &signer(at).headed(change))
    });
    let lenient = changed("an assertion of `lenient`", lenient_audiences(), |change| {
        let assertion = assertion("lenient", ISSUER, at.now(), &at.jti());
        by(at, asserted(&assertion.with(change), &at.keys.lenient_es))
    });
    let own = secrets(at).chain(claims).chain(headers).chain(lenient).chain(assertions(at));
    own.chain(workloads::authentications(at)).collect()
}

pub(super) fn secret(client: &str, secret: &str, in_body: bool) -> ClientCredentials {
    ClientCredentials::Secret {
        client_id: client.to_owned(),
        secret: secret.to_owned().into(),
        in_body,
    }
}

fn asserted(assertion: &Jwt, key: &Key) -> ClientCredentials {
    of_text(assertion.sign_as("ES256", key))
}

pub(super) fn of_text(assertion: String) -> ClientCredentials {
    ClientCredentials::Assertion {
        kind: CLIENT_ASSERTION_JWT_BEARER.to_owned(),
        assertion: assertion.into(),
        client_id: None,
        published: None,
    }
}

pub(super) fn by(at: &Parties, credentials: ClientCredentials) -> Request {
    Request { credentials, ..at.ask(&at.person()) }
}

/// Returns an assertion of the client `signer`, which has two keys.
fn signer(at: &Parties) -> Jwt {
    at.assertion().header("kid", "signer-es")
}

fn by_signer(at: &Parties, assertion: &Jwt) -> Request {
    by(at, asserted(assertion, &at.keys.signer_es))
}

fn secrets(at: &Parties) -> impl Iterator<Item = Case> {
    let (shorter, longer) = (SECRET.trim_end_matches('Q'), format!("{SECRET}Q"));
    [
        ("no credentials", ClientCredentials::Absent, MISSING),
        ("two ways at once", ClientCredentials::Several, REPEATED),
        ("a secret", secret("gateway", SECRET, false), ""),
        ("the next secret", secret("single", NEXT_SECRET, false), ""),
        ("a secret in the body", secret("single", SECRET, true), ""),
        ("a secret in the body, where it may not be", secret("gateway", SECRET, true), IN_BODY),
        ("another secret in the body", secret("gateway", NEXT_SECRET, true), FAILED),
        ("another client's next secret", secret("gateway", NEXT_SECRET, false), FAILED),
        ("a shorter secret", secret("gateway", shorter, false), FAILED),
        ("a longer secret", secret("gateway", &longer, false), FAILED),
        ("the secret's case", secret("gateway", &SECRET.to_lowercase(), false), FAILED),
        ("a newline after", secret("gateway", &format!("{SECRET}\n"), false), FAILED),
        ("an empty secret", secret("gateway", "", false), FAILED),
        ("the hash", secret("gateway", "sha256:BwcHBwcHBwcHBwcHBwcHBw:AAAA", false), FAILED),
        ("an unknown client", secret(MARKER, SECRET, false), FAILED),
        ("the id's case", secret("Gateway", SECRET, false), FAILED),
        ("an empty id", secret("", SECRET, false), FAILED),
        ("a secret for a client with keys", secret("signer", SECRET, false), FAILED),
    ]
    .into_iter()
    .map(|(name, credentials, refusal)| (name, by(at, credentials), refusal).into())
}

/// Changes of the client and the id in an assertion.
fn names() -> Changes {
    let others = json!([
        {"iss": "lenient"}, {"sub": "lenient"}, {"sub": null}, {"iss": "lenient", "sub": "lenient"},
        {"iss": "gateway", "sub": "gateway"}, {"iss": "Signer", "sub": "Signer"},
        {"iss": MARKER, "sub": MARKER}, {"iss": ["signer"], "sub": ["signer"]},
    ]);
    let ids = each("jti", FAILED, json!(["j".repeat(129), "", 1, null]));
    [all("", json!([{}])), all(FAILED, others), ids].concat()
}

/// Changes of the audience, which must be the issuer.
fn audiences() -> Changes {
    let others = json!([
        OTHER_ISSUER,
        format!("{ISSUER}/token"),
        format!("{ISSUER}/"),
        ISSUER.to_uppercase(),
        ISSUER.replace(".example", ".example:443"),
        [ISSUER, MARKER],
        [ISSUER, ISSUER],
        [[ISSUER]],
        [],
        "",
        1,
        null,
    ]);
    [each("aud", "", json!([[ISSUER]])), each("aud", AUDIENCE, others)].concat()
}

/// Changes of the audience for a client that may also name the token endpoint.
fn lenient_audiences() -> Changes {
    let endpoint = format!("{ISSUER}/token");
    let others =
        json!([[ISSUER, endpoint], format!("{endpoint}/"), format!("{OTHER_ISSUER}/token")]);
    [each("aud", "", json!([ISSUER, endpoint, [endpoint]])), each("aud", AUDIENCE, others)].concat()
}

fn times(now: u64) -> Changes {
    let granted = json!([
        {"iat": null}, {"iat": now + SLACK}, {"exp": now + LIFETIME_MAX},
        {"exp": now + 10, "iat": now + 10 - LIFETIME_MAX},
        // Python's `time.time()` has fractions.
        {"exp": now as f64 + 60.25, "iat": now as f64 + 0.25},
    ]);
    let out_of_time = json!([
        {"iat": now + SLACK + 1}, {"nbf": now + SLACK + 1}, {"exp": now}, {"exp": u64::MAX},
        {"exp": now + LIFETIME_MAX + 1}, {"exp": now + LIFETIME_MAX + 1, "iat": null},
        {"exp": now + 10, "iat": now + 9 - LIFETIME_MAX},
    ]);
    [
        all("", granted),
        all(TIME, out_of_time),
        all(FAILED, json!([{"exp": now + 8, "iat": now + 9}])),
        each("exp", FAILED, json!([now.to_string(), -0.5, null])),
    ]
    .concat()
}

fn headers() -> Changes {
    let others = json!([
        {"typ": "at+jwt"}, {"typ": "logout+jwt"}, {"typ": "dpop+jwt"}, {"typ": "authorization-grant+jwt"},
        {"typ": ""}, {"typ": 7}, {"alg": "none"}, {"alg": "RS256"}, {"crit": ["exp"]}, {"b64": false},
        {"kid": MARKER},
    ]);
    let types = json!(["JWT", "Application/Client-Authentication+JWT", null]);
    // Of the client's two keys, one fits `alg`.
    [each("typ", "", types), all("", json!([{"kid": null}])), all(FAILED, others)].concat()
}

/// Assertions under other keys, in other texts and with other parameters.
fn assertions(at: &Parties) -> impl Iterator<Item = Case> {
    let Keys { es, partner_rsa, signer_es, lenient_es, unknown_es, .. } = &at.keys;
    let rsa = |alg| signer(at).headed(&json!({"alg": alg, "kid": "signer-rs"}));
    let pem = partner_rsa.public_pem();
    let hmac = rsa("HS256").sign_by(|input| hs256(pem.as_bytes(), input));
    let (header, twice) = (signer(at).header, and(&signer(at).payload, r#""jti":"x""#));
    let twice = seal(header.to_string().as_bytes(), &twice, |input| signer_es.sign("ES256", input));
    let own = signer(at).header("jwk", unknown_es.published("signer-es", "ES256"));
    let brought = signer(at).header("jku", at.elsewhere.clone());
    let honest = || signer(at).sign(signer_es);
    let texts = [
        ("the other key", rsa("RS256").sign(partner_rsa), ""),
        ("other padding", rsa("PS256").sign(partner_rsa), FAILED),
        ("HS256 under a public key", hmac, FAILED),
        ("another client's key", signer(at).sign(lenient_es), FAILED),
        ("the issuer's key", signer(at).header("kid", "es").sign(es), FAILED),
        ("a key that it brings", own.sign(unknown_es), FAILED),
        ("a key that is elsewhere", brought.sign(unknown_es), FAILED),
        // Only a client that can sign an assertion learns why it is invalid.
        ("a forger, for others", signer(at).claim("aud", MARKER).sign(lenient_es), FAILED),
        ("a forger, too late", signer(at).claim("exp", 1).sign(lenient_es), FAILED),
        ("a member twice", twice, FAILED),
        ("padding", format!("{}==", honest()), FAILED),
        ("no signature", signer(at).sign_by(|_| Vec::new()), FAILED),
        ("a global token", at.subject_token(), FAILED),
        ("no token", MARKER.to_owned(), FAILED),
    ]
    .map(|(name, text, refusal)| (format!("an assertion: {name}"), of_text(text), refusal));
    let named = |id: &str, kind: &str| ClientCredentials::Assertion {
        kind: kind.to_owned(),
        assertion: honest().into(),
        client_id: Some(id.to_owned()),
        published: None,
    };
    let saml = "urn:ietf:params:oauth:client-assertion-type:saml2-bearer";
    let parameters = [
        ("with its client id", named("signer", CLIENT_ASSERTION_JWT_BEARER), ""),
        ("with another client id", named("lenient", CLIENT_ASSERTION_JWT_BEARER), FAILED),
        ("the type of another", named("signer", saml), FAILED),
        ("its type's case", named("signer", &CLIENT_ASSERTION_JWT_BEARER.to_uppercase()), FAILED),
    ]
    .map(|(name, credentials, refusal)| (format!("an assertion: {name}"), credentials, refusal));
    let all = texts.into_iter().chain(parameters);
    all.map(|(name, credentials, refusal)| (name, by(at, credentials), refusal).into())
}
