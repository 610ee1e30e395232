//! The report of a simulated exchange. It shows claim values only as the rules release them.

use std::io::{self, Write};

use exequatur_core::{
    refusal::{self, Refusal},
    region::RegionId,
    time::UnixTime,
};
use exequatur_exchange::{
    border_preview::ServicePreview,
    rehearsal::{AdmittedSubject, Rehearsal},
    token::{TokenKind, UnsignedToken},
};
use exequatur_policy::{
    client::Client,
    region_policy::{RegionPolicy, TokenForm},
    residency::{ClaimOutcome, DropCause, Step},
};
use exequatur_server::facade::ErrorBody;
use exequatur_verify::jose::{Algorithm, UnverifiedJws};
use serde::Serialize;
use serde_json::{Map, Value};

use super::{
    comparison::{self, MissingClaim, Row, TokenPair},
    found,
};

/// The simulated exchange.
pub(super) struct Attempt<'a> {
    pub(super) policy: &'a RegionPolicy,
    /// The region's default algorithm for access tokens.
    pub(super) algorithm: Algorithm,
    pub(super) client: &'a Client,
    /// The token, if it can be read.
    pub(super) token: Option<&'a UnverifiedJws>,
    /// True if the token authenticates the client, and is not exchanged.
    pub(super) is_assertion: bool,
    /// True if the provider's keys were given.
    pub(super) with_keys: bool,
    pub(super) now: UnixTime,
}

/// The other region and its decision on the border grant.
pub(super) struct BorderDecision<'a> {
    pub(super) region: &'a RegionId,
    pub(super) services: Result<Vec<ServicePreview<'a>>, Refusal>,
}

const ASSERTION: &str = "client_assertion";

/// Claims with random values, which are not shown.
const MADE_UP: [&str; 5] = ["exq", "exq_act", "jti", "status", "txn"];

/// The report.
#[derive(Serialize)]
pub(super) struct Report<'a> {
    decision: &'static str,
    signature: Signature,
    now: UnixTime,
    client: &'a str,
    /// The parameter of the request that has the token.
    parameter: &'static str,
    provider: Option<&'a str>,
    subject: Option<&'static str>,
    /// What to change before the region issues the first token.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    rules: Vec<ShownEffect<'a>>,
    /// The conditions that restrict the token.
    conditions: Vec<Condition<'a>>,
    /// Payload of the token that would be issued, without `exq`, `jti`, `status` and `txn`.
    claims: Option<Map<String, Value>>,
    /// Claims that are not in the token, only in introspection responses.
    #[serde(skip_serializing_if = "Option::is_none")]
    held: Option<Map<String, Value>>,
    /// What a service finds in the provider's token, and not in this one. Only an access token for a
    /// global token has this member.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing: Option<Vec<MissingClaim>>,
    /// Both tokens side by side, if `missing` is there.
    #[serde(skip)]
    rows: Option<Vec<Row>>,
    #[serde(skip)]
    form: &'static str,
    refusal: Option<RefusalReport<'a>>,
    /// The other region's decision on the border grant.
    #[serde(skip_serializing_if = "Option::is_none")]
    beyond: Option<BorderReport<'a>>,
}

/// The result of a border grant in another region.
#[derive(Serialize)]
struct BorderReport<'a> {
    region: &'a str,
    services: Vec<Service<'a>>,
    /// The error if no service there would get a token.
    error_id: Option<&'static str>,
}

#[derive(Serialize)]
struct Service<'a> {
    resource: &'a str,
    scope: String,
    claims: &'a Map<String, Value>,
}

/// The state of the token's signature.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum Signature {
    /// No keys were given.
    NotChecked,
    /// The signature was not checked because of an earlier error, or it is wrong.
    NotVerified,
    /// The signature is valid for one of the given keys.
    Verified,
}

/// The effect of one rule, or a claim without a rule.
#[derive(Serialize)]
struct ShownEffect<'a> {
    claim: &'a str,
    action: &'a str,
    rule: Option<usize>,
    line: Option<usize>,
    released: bool,
    to: Option<&'a str>,
    /// The value as it would be released.
    value: Option<&'a Value>,
    /// True if the target gets the claim. Null if no token would be issued.
    given: Option<bool>,
    cause: Option<String>,
    /// The reason why the claim, or a part of it, could not be read.
    unreadable: Option<String>,
    /// True for a protocol claim, which no rule may write.
    #[serde(skip)]
    protocol: bool,
}

/// A condition that restricts the token.
#[derive(Serialize)]
struct Condition<'a> {
    policy: &'a str,
    effect: String,
}

#[derive(Serialize)]
struct RefusalReport<'a> {
    status: u16,
    /// The error response to the client, without `request_id`.
    answer: ErrorBody<'a>,
    cause: Option<String>,
    /// The members of the token that the cause names, with their values.
    found: Map<String, Value>,
    remedy: String,
}

impl<'a> Report<'a> {
    pub(super) fn new(
        attempt: &Attempt<'a>,
        rehearsal: &'a Rehearsal,
        arrived: Option<&'a BorderDecision<'a>>,
    ) -> Self {
        let Attempt { policy, client, token: presented, is_assertion, with_keys, now, .. } =
            *attempt;
        let admitted = rehearsal.admitted.as_ref();
        let token = rehearsal.outcome.as_ref().ok();
        let refused = rehearsal.outcome.as_ref().err();
        let claims = token.map(payload);
        let (rows, missing) = compare(attempt, rehearsal, claims.as_ref()).unzip();
        Self {
            decision: if token.is_some() { "authorized" } else { "refused" },
            signature: Signature::from_rehearsal(with_keys, rehearsal),
            now,
            client: client.id.as_str(),
            parameter: if is_assertion { ASSERTION } else { "subject_token" },
            provider: admitted.map(|a| a.provider.as_str()),
            subject: admitted.map(|a| if a.is_service { "service" } else { "person" }),
            warnings: admitted.map(|a| a.warnings.clone()).unwrap_or_default(),
            rules: admitted.map(|a| effects(a, token)).unwrap_or_default(),
            conditions: conditions(policy, rehearsal),
            form: token.map(|token| token.form.as_str()).unwrap_or_default(),
            claims,
            missing,
            rows,
            held: token
                .filter(|token| token.form == TokenForm::Wrapped)
                .and_then(UnsignedToken::to_stored),
            refusal: refused.map(|refusal| RefusalReport {
                status: refusal.id.status(),
                answer: ErrorBody::new(&policy.issuer, refusal, None),
                cause: refusal.cause.as_ref().map(ToString::to_string),
                found: refusal
                    .cause
                    .as_ref()
                    .zip(presented)
                    .map(|(cause, token)| found::members(cause, token))
                    .unwrap_or_default(),
                remedy: remedy(refusal),
            }),
            beyond: arrived.map(BorderReport::new),
        }
    }

    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let signature = match self.signature {
            Signature::NotChecked => "NOT CHECKED: anyone may have issued this token (add --jwks)",
            Signature::NotVerified => "NOT VERIFIED with the given keys",
            Signature::Verified => "verified with the given keys",
        };
        writeln!(out, "signature  {signature}")?;
        let is_bound = self.claims.as_ref().is_some_and(|claims| claims.contains_key("cnf"));
        let how = match (self.parameter, is_bound) {
            (ASSERTION, _) => "with the token as `client_assertion`",
            (_, true) => "as if it had authenticated, and proved the token's key",
            (_, false) => "as if it had authenticated",
        };
        writeln!(out, "client     {}, {how}", self.client)?;
        writeln!(out, "now        {}", self.now)?;
        if let (Some(provider), Some(subject)) = (self.provider, self.subject) {
            writeln!(out, "token      of a {subject}, from `{provider}`")?;
        }
        for warning in &self.warnings {
            writeln!(out, "warning    {warning}")?;
        }
        if !self.rules.is_empty() {
            writeln!(out, "\nwhat the rules do")?;
        }
        for rule in self.rules.iter().filter(|rule| !rule.protocol) {
            rule.write(out)?;
        }
        let own: Vec<&str> = self
            .rules
            .iter()
            .filter(|rule| rule.protocol)
            .map(|rule| rule.claim.trim_start_matches('/'))
            .collect();
        if !own.is_empty() {
            writeln!(out, "  protocol claims are checked, and replaced or omitted:")?;
            writeln!(out, "            {}", own.join(" "))?;
        }
        if !self.conditions.is_empty() {
            writeln!(out, "\nconditions that apply")?;
        }
        for Condition { policy, effect } in &self.conditions {
            writeln!(out, "  {policy:<24} {effect}")?;
        }
        match (&self.claims, &self.refusal) {
            (Some(claims), _) => self.write_token(claims, out)?,
            (None, Some(refused)) => refused.write(self.now, out)?,
            (None, None) => {}
        }
        self.beyond.as_ref().map_or(Ok(()), |beyond| beyond.write(out))
    }

    fn write_token(&self, claims: &Map<String, Value>, out: &mut dyn Write) -> io::Result<()> {
        let what = match (self.form == TokenForm::Opaque.as_str(), &self.rows) {
            (true, _) => "the token is opaque; its introspection response",
            (false, Some(_)) => "the two tokens",
            (false, None) => "the token",
        };
        writeln!(
            out,
            "\n{what}, without `exq`, `jti`, `status` and `txn`; pseudonyms are examples"
        )?;
        match &self.rows {
            Some(rows) => comparison::write_rows(rows, out)?,
            None => write_members(claims, out)?,
        }
        if let Some(held) = &self.held {
            writeln!(out, "\nonly in introspection responses")?;
            write_members(held, out)?;
        }
        self.missing.as_ref().map_or(Ok(()), |missing| comparison::write_missing(missing, out))
    }
}

impl Signature {
    fn from_rehearsal(with_keys: bool, rehearsal: &Rehearsal) -> Self {
        // These checks follow the check of the signature.
        let passed = |id| {
            [
                refusal::SUBJECT_TOKEN_KIND,
                refusal::SUBJECT_TOKEN_TIMES_INVALID,
                refusal::SUBJECT_TOKEN_EXPIRED,
                refusal::SUBJECT_TOKEN_NOT_YET_VALID,
                refusal::SUBJECT_TOKEN_LIFETIME,
                refusal::SUBJECT_TOKEN_AUDIENCE,
                refusal::SUBJECT_TOKEN_BOUND,
                refusal::SUBJECT_TOKEN_CLAIMS,
                refusal::SUBJECT_TOKEN_SUBJECT_MISSING,
                refusal::CLAIMS_NOT_ACCEPTED,
                refusal::CLIENT_ASSERTION_AUDIENCE,
                refusal::CLIENT_ASSERTION_CLAIMS,
                refusal::CLIENT_ASSERTION_TIME,
                refusal::SERVICE_NOT_ALLOWED,
                refusal::HOME_REGION_ELSEWHERE,
                refusal::HOME_REGION_UNKNOWN,
            ]
            .contains(&id)
        };
        if !with_keys {
            Self::NotChecked
        } else if rehearsal.admitted.is_some()
            || rehearsal.outcome.is_ok()
            || rehearsal.outcome.as_ref().is_err_and(|refusal| passed(refusal.id))
        {
            Self::Verified
        } else {
            Self::NotVerified
        }
    }
}

impl<'a> BorderReport<'a> {
    fn new(BorderDecision { region, services }: &'a BorderDecision<'a>) -> Self {
        let service = |arrival: &'a ServicePreview<'a>| Service {
            resource: &arrival.resource.id,
            scope: arrival.scopes.join(" "),
            claims: arrival.claims.members(),
        };
        Self {
            region: region.as_str(),
            services: services.iter().flatten().map(service).collect(),
            error_id: services.as_ref().err().map(|refusal| refusal.id.as_str()),
        }
    }

    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        if let Some(id) = self.error_id {
            return writeln!(
                out,
                "\n{} refuses the border grant: `exequatur help {id}`",
                self.region
            );
        }
        writeln!(out, "\nwhat services in {} get", self.region)?;
        for Service { resource, scope, claims } in &self.services {
            writeln!(out, "  {resource}")?;
            writeln!(out, "    {:<16} {scope}", "scope")?;
            for (name, value) in *claims {
                writeln!(out, "    {name:<16} {value}")?;
            }
        }
        Ok(())
    }
}

impl ShownEffect<'_> {
    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let line = self.line.map_or_else(|| "no rule".to_owned(), |line| format!("line {line}"));
        let claim = if self.claim.is_empty() { "(none)" } else { self.claim };
        // The name is from the token, and must not begin a line of its own.
        write!(out, "  {line:<9} {:<24} ", claim.escape_debug().to_string())?;
        if let Some(cause) = &self.cause {
            return writeln!(out, "{:<24} dropped: {cause}", self.action);
        }
        let to = self.to.unwrap_or_default();
        let value = self.value.unwrap_or(&Value::Null);
        let kept_back = if self.given == Some(false) { "  (not sent to the target)" } else { "" };
        write!(out, "{:<24} {to} = {value}{kept_back}", self.action)?;
        match &self.unreadable {
            Some(cause) => writeln!(out, "  (a part is unreadable: {cause})"),
            None => writeln!(out),
        }
    }
}

impl RefusalReport<'_> {
    fn write(&self, now: UnixTime, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "\nrefused: HTTP {}", self.status)?;
        writeln!(out, "  {}", serde_json::to_string(&self.answer)?)?;
        if let Some(cause) = &self.cause {
            writeln!(out, "cause  {cause}")?;
        }
        if !self.found.is_empty() {
            writeln!(out, "found  {}", found::format_members(&self.found, now))?;
        }
        writeln!(out, "remedy {}", self.remedy)
    }
}

/// Returns the remedy of the error catalogue, with the option of this command that helps.
pub(super) fn remedy(refusal: &Refusal) -> String {
    let option = match refusal.id {
        refusal::SUBJECT_TOKEN_EXPIRED
        | refusal::SUBJECT_TOKEN_NOT_YET_VALID
        | refusal::CLIENT_ASSERTION_TIME => " To assume another time here, use --at.",
        refusal::TARGET_MISSING | refusal::TARGET_UNKNOWN => {
            " Here, use --resource, and --to for another region or server."
        }
        _ => "",
    };
    format!("{}{option}", refusal.id.remedy())
}

fn write_members(members: &Map<String, Value>, out: &mut dyn Write) -> io::Result<()> {
    members.iter().try_for_each(|(name, value)| writeln!(out, "  {name:<18} {value}"))
}

/// Compares a global token with the access token that a service would get for it.
fn compare(
    attempt: &Attempt<'_>,
    rehearsal: &Rehearsal,
    payload: Option<&Map<String, Value>>,
) -> Option<(Vec<Row>, Vec<MissingClaim>)> {
    let regional = rehearsal.outcome.as_ref().ok();
    let regional = regional.filter(|token| token.kind == TokenKind::AccessToken)?;
    let resource = attempt.policy.resources.get(&regional.audience)?;
    let algorithm = resource.algorithm.unwrap_or(attempt.algorithm);
    let pair = TokenPair { provider: attempt.token?, regional, payload: payload?, algorithm };
    Some((pair.rows(), pair.missing(&rehearsal.admitted.as_ref()?.explanation.steps)))
}

/// Returns the conditions that restrict the token, with their effects.
fn conditions<'a>(policy: &'a RegionPolicy, rehearsal: &Rehearsal) -> Vec<Condition<'a>> {
    let all = policy.conditions.policies().iter();
    let applying = all.filter(|condition| rehearsal.conditions.contains(&condition.name));
    applying
        .map(|condition| Condition { policy: &condition.name, effect: condition.effect.describe() })
        .collect()
}

fn payload(token: &UnsignedToken) -> Map<String, Value> {
    let mut payload = token.to_payload();
    payload.retain(|name, _| !MADE_UP.contains(&name.as_str()));
    payload
}

fn effects<'a>(
    admitted: &'a AdmittedSubject,
    token: Option<&UnsignedToken>,
) -> Vec<ShownEffect<'a>> {
    let projection = &admitted.explanation.projection;
    let carried = token.map(|token| token.claims.members());
    let effect = |step: &'a Step| {
        let to = step.to.as_deref();
        let given = |name: &str| carried.map(|claims| claims.contains_key(name));
        ShownEffect {
            claim: &step.claim,
            action: step.action,
            rule: step.rule,
            line: step.line,
            released: step.outcome == ClaimOutcome::Released,
            to,
            value: to.and_then(|name| projection.claims.members().get(name)),
            given: to.and_then(given),
            cause: step.cause.map(|cause| cause.to_string()),
            unreadable: step.defect.map(|cause| cause.to_string()),
            protocol: step.cause == Some(DropCause::Protocol),
        }
    };
    admitted.explanation.steps.iter().map(effect).collect()
}
