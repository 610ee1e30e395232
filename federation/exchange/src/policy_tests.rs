//! Tests of a policy: the claims of a global token, the request, and the expected result. Each test
//! runs the same checks as a real request, as [`rehearse`] does. No token is issued.

use std::net::IpAddr;

use exequatur_core::{
    oauth::{GRANT_TOKEN_EXCHANGE, TokenType},
    time::{Ttl, UnixTime},
};
use exequatur_policy::{
    client::{Client, ClientId},
    conditions::CallerAddress,
    config::check_nesting,
    region_policy::RegionPolicy,
    residency::PURPOSE_TYPE,
    subject::PairwiseKey,
};
use exequatur_verify::jose::{Algorithm, JwsError, UnverifiedJws, base64url};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::{
    rehearsal::{RehearsalFacts, rehearse},
    request::ExchangeRequest,
    token::UnsignedToken,
};

/// Matches any value of a claim, such as a pseudonym.
const ANY: &str = "*";
/// Default age and lifetime of the tokens.
const AGE: Ttl = Ttl::from_seconds(10);
const LIFETIME: Ttl = Ttl::from_seconds(600);

/// A file of cases.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyTests {
    /// The assumed time, in seconds since 1970. Default: now.
    pub at: Option<u64>,
    /// Claims that every token has.
    #[serde(default)]
    token: Map<String, Value>,
    /// The cases.
    #[serde(rename = "case")]
    pub cases: Vec<Case>,
}

/// One case.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Case {
    /// The name of the test.
    pub name: String,
    /// The client that sends the request. Default: the region's only client.
    client: Option<String>,
    /// The clients of the services through which the request reaches its target, in this order.
    #[serde(default)]
    via: Vec<String>,
    /// `resource` or `audience`: a service by its id or short name, or the issuer of another
    /// region.
    target: Option<String>,
    scope: Option<String>,
    purpose: Option<String>,
    /// The assumed time of this case, in seconds since 1970.
    at: Option<u64>,
    /// The address from which the client connects.
    network: Option<IpAddr>,
    /// Claims that this token has in addition to the claims of every token, or instead of them.
    #[serde(default)]
    token: Map<String, Value>,
    /// Names of claims that every other token has and this one lacks.
    #[serde(default)]
    without: Vec<String>,
    /// The expected claims of the regional token, without those of the protocol.
    claims: Option<Map<String, Value>>,
    /// The expected scopes of the regional token, separated by spaces.
    granted: Option<String>,
    /// The expected lifetime of the regional token in seconds.
    lifetime: Option<u64>,
    /// The expected error id, if the request must be refused.
    refused: Option<String>,
}

/// The error for an invalid file of cases.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PolicyTestsError(String);

impl PolicyTestsError {
    /// The number of characters after which a message is cut, because it can quote a value of any length.
    const CHARS_MAX: usize = 400;

    fn new(message: &str) -> Self {
        let shown = message.chars().take(Self::CHARS_MAX);
        Self(shown.map(|c| if c.is_control() { char::REPLACEMENT_CHARACTER } else { c }).collect())
    }
}

impl PolicyTests {
    /// Reads a file.
    ///
    /// # Errors
    /// The text is not valid TOML, is nested too deeply, has unknown keys, or contains a case without exactly one of
    /// `claims` and `refused`.
    pub fn parse(text: &str) -> Result<Self, PolicyTestsError> {
        let at = |byte: usize, message: &str| {
            let line = text.bytes().take(byte).filter(|byte| *byte == b'\n').count() + 1;
            PolicyTestsError::new(&format!("line {line}: {message}"))
        };
        check_nesting(text).map_err(|error| at(error.at, &error.to_string()))?;
        let cases: Self = toml::from_str(text)
            .map_err(|error| at(error.span().unwrap_or_default().start, error.message()))?;
        match cases.cases.iter().find(|case| case.claims.is_some() == case.refused.is_some()) {
            None => Ok(cases),
            Some(Case { name, .. }) => Err(PolicyTestsError::new(&format!(
                "the case `{name}` needs either `claims` or `refused`"
            ))),
        }
    }

    /// Returns the differences between the policy's result and the expected result. The list is
    /// empty if the case passes. `algorithm` is the region's default for access tokens.
    #[must_use]
    pub fn judge(
        &self,
        case: &Case,
        policy: &RegionPolicy,
        algorithm: Algorithm,
        now: UnixTime,
    ) -> Vec<String> {
        let via = case.via.iter().map(|id| known(id, policy)).collect::<Result<Vec<_>, _>>();
        let (client, via) = match client(case, policy).and_then(|client| Ok((client, via?))) {
            Ok(clients) => clients,
            Err(fault) => return vec![fault],
        };
        let now = case.at.or(self.at).map_or(now, UnixTime::from_seconds);
        let network = case.network.map(CallerAddress::new);
        let subject = self.token(case, policy, now);
        let pairwise = PairwiseKey::new(&[0; 32]);
        let facts = RehearsalFacts {
            now,
            subject,
            keys: None,
            pairwise: &pairwise,
            algorithm,
            network,
            via: &via,
        };
        let outcome = rehearse(policy, client, &case.request(), facts).outcome;
        match (&case.claims, &case.refused, outcome) {
            (Some(expected), _, Ok(token)) => {
                let mut found = differences(expected, token.claims.members());
                found.extend(case.other_differences(&token));
                found
            }
            (None, Some(expected), Err(refusal)) if refusal.id.as_str() == expected => Vec::new(),
            (_, _, Err(refusal)) => {
                let cause = refusal.cause.map_or_else(String::new, |cause| format!(" ({cause})"));
                vec![format!("the request is refused: `{}`{cause}", refusal.id)]
            }
            (None, expected, Ok(_)) => {
                let expected = expected.as_deref().unwrap_or_default();
                vec![format!("a token is issued, expected the refusal `{expected}`")]
            }
        }
    }

    /// Builds an unsigned token.
    fn token(
        &self,
        case: &Case,
        policy: &RegionPolicy,
        now: UnixTime,
    ) -> Result<UnverifiedJws, JwsError> {
        let mut claims = self.token.clone();
        claims.retain(|name, _| !case.without.contains(name));
        claims.extend(case.token.clone());
        let mut usually = |name: &str, time: UnixTime| {
            claims.entry(name).or_insert_with(|| json!(time));
        };
        usually("iat", now.minus(AGE));
        usually("exp", now.plus(LIFETIME));
        let issuer = claims.get("iss").and_then(Value::as_str).unwrap_or_default();
        let provider = policy.providers.get(issuer);
        let typ = provider.and_then(|provider| provider.profile.access_typ.first());
        let typ = typ.map_or("JWT", String::as_str);
        let part = |value: &Value| base64url(value.to_string().as_bytes());
        let header = part(&json!({"alg": "ES256", "typ": typ}));
        UnverifiedJws::parse(&format!("{header}.{}.AA", part(&Value::Object(claims))))
    }
}

impl Case {
    /// Returns the differences in scope and lifetime, if the case expects any.
    fn other_differences(&self, token: &UnsignedToken) -> Vec<String> {
        let scope = self.granted.as_ref().filter(|expected| **expected != token.scope);
        let scope =
            scope.map(|expected| format!("the scope is `{}`, expected `{expected}`", token.scope));
        let found = token.expires.since(token.issued);
        let lifetime = self.lifetime.filter(|expected| *expected != found);
        let lifetime =
            lifetime.map(|expected| format!("the lifetime is {found} s, expected {expected} s"));
        scope.into_iter().chain(lifetime).collect()
    }

    fn request(&self) -> ExchangeRequest {
        let details = self
            .purpose
            .as_ref()
            .map(|purpose| json!([{"type": PURPOSE_TYPE, "purpose": purpose}]).to_string());
        ExchangeRequest {
            grant_type: GRANT_TOKEN_EXCHANGE.to_owned(),
            subject_token_type: TokenType::AccessToken.urn().to_owned(),
            audience: self.target.iter().cloned().collect(),
            scope: self.scope.clone(),
            authorization_details: details,
            ..ExchangeRequest::default()
        }
    }
}

fn client<'policy>(case: &Case, policy: &'policy RegionPolicy) -> Result<&'policy Client, String> {
    let mut clients = policy.clients.values();
    match (&case.client, clients.next(), clients.next()) {
        (Some(id), ..) => known(id, policy),
        (None, Some(only), None) => Ok(only),
        (None, ..) => Err("the region has several clients: name one in `client`".to_owned()),
    }
}

fn known<'policy>(id: &str, policy: &'policy RegionPolicy) -> Result<&'policy Client, String> {
    let found = policy.clients.get(&ClientId::new(id));
    found.ok_or_else(|| format!("`{id}` is not a client of this region"))
}

fn differences(expected: &Map<String, Value>, found: &Map<String, Value>) -> Vec<String> {
    let mut differences = Vec::new();
    for (name, value) in expected {
        match found.get(name) {
            None => differences.push(format!("`{name}` is missing")),
            Some(found) if value == ANY || value == found => {}
            Some(found) => differences.push(format!("`{name}` is {found}, expected {value}")),
        }
    }
    let more = found.iter().filter(|(name, _)| !expected.contains_key(*name));
    differences.extend(more.map(|(name, value)| {
        format!("`{name}` is not expected, but released with the value {value}")
    }));
    differences
}

#[cfg(test)]
mod tests {
    use exequatur_fixtures::region::RegionFiles;

    use super::*;

    const CASES: &str = include_str!("../../../region-configs/tests/eu-central.toml");

    fn policy() -> RegionPolicy {
        RegionFiles::example("eu-central").policy()
    }

    fn judged(cases: &str) -> Vec<Vec<String>> {
        let cases = PolicyTests::parse(cases).unwrap();
        let policy = policy();
        cases
            .cases
            .iter()
            .map(|case| cases.judge(case, &policy, Algorithm::Es256, UnixTime::default()))
            .collect()
    }

    #[test]
    fn example_cases_pass_against_the_example_policy() {
        for found in judged(CASES) {
            assert_eq!(found, Vec::<String>::new());
        }
    }

    #[test]
    fn failed_case_names_each_differing_claim() {
        let change = |from: &str, to: &str| {
            assert!(CASES.contains(from), "{from}");
            judged(&CASES.replacen(from, to, 1)).concat()
        };
        let first = "claims = { ";
        assert_eq!(change(first, "claims = { name = \"Ada\", "), ["`name` is missing"]);
        let wrong = change(r#"roles = ["reader"]"#, r#"roles = ["editor"]"#);
        assert_eq!(wrong, [r#"`roles` is ["reader"], expected ["editor"]"#]);
        let refused = change("home_region_elsewhere", "target_unknown");
        let expected = "the request is refused: `home_region_elsewhere` (the subject's home region \
                        is not `eu-central`)";
        assert_eq!(refused, [expected]);
        let unknown = change("client = \"orders-gateway\"", "client = \"unknown\"");
        assert_eq!(unknown, ["`unknown` is not a client of this region"]);
    }

    #[test]
    fn case_can_set_time_and_network_for_conditions() {
        let conditions = "[[condition]]\nid = \"office\"\npolicies = '''\n\
                          @lifetime(\"60s\") @drop(\"orders:write\")\n\
                          forbid (principal, action, resource)\n\
                          unless { context.network.isInRange(ip(\"10.0.0.0/8\")) };\n\
                          forbid (principal, action, resource)\n\
                          when { context.time.weekday == 7 };\n\
                          '''\n";
        let policy = RegionFiles::example("eu-central").append(conditions).policy();
        let (head, _) = CASES.split_once("[[case]]").unwrap();
        let judge = |case: &str| {
            let text = format!("{head}[[case]]\nname = \"x\"\nclient = \"orders-gateway\"\n{case}");
            let text = text.replace("openid orders:read", "openid orders:read orders:write");
            let cases = PolicyTests::parse(&text).unwrap();
            cases.judge(&cases.cases[0], &policy, Algorithm::Es256, UnixTime::default())
        };
        let claims = "claims = { age_over_18 = true, email_domain = \"example.com\", \
                      roles = [\"reader\"] }\n";
        let both = "granted = \"orders:read orders:write\"\n";
        let left = "granted = \"orders:read\"\nlifetime = 60\n";
        let none = Vec::<String>::new();
        assert_eq!(judge(&format!("network = \"10.1.2.3\"\n{claims}{both}")), none);
        assert_eq!(judge(&format!("network = \"192.0.2.1\"\n{claims}{left}")), none);
        let found = judge(&format!("network = \"192.0.2.1\"\n{claims}{both}"));
        assert_eq!(found, ["the scope is `orders:read`, expected `orders:read orders:write`"]);
        // 2026-06-21, a Sunday.
        let sunday = "at = 1782000000\nnetwork = \"10.1.2.3\"\nrefused = \"condition_not_met\"\n";
        assert_eq!(judge(sunday), none);
    }

    #[test]
    fn case_needs_one_expectation_and_only_known_keys() {
        let parse = |text: &str| PolicyTests::parse(text).unwrap_err().to_string();
        assert!(parse("[[case]]\nname = \"x\"").contains("either `claims` or `refused`"));
        let both = "[[case]]\nname = \"x\"\nclaims = {}\nrefused = \"y\"";
        assert!(parse(both).contains("either `claims` or `refused`"));
        assert!(parse("[[case]]\nnmae = \"x\"").contains("nmae"));
    }

    #[test]
    fn a_hostile_file_has_a_short_error() {
        let parse = |text: &str| PolicyTests::parse(text).unwrap_err().to_string();
        let long = "a".repeat(100_000);
        for text in
            ["[".repeat(100_000), format!("{long} = 1"), format!("[[case]]\nname = '{long}'")]
        {
            assert!(parse(&text).len() < 2_000);
        }
        assert!(
            parse(&format!("\nx = {}", "{a=".repeat(50))).starts_with("line 2: the file is nested")
        );
    }
}
