//! The story `chain`: a service calls a second one for a user, which calls a third one in another
//! region. Each exchanges the token that it has received for one that is bound to its own key. The
//! user's logout at the provider ends all tokens.

use std::{io, time::Duration};

use exequatur_core::oauth::{GRANT_JWT_BEARER, GRANT_TOKEN_EXCHANGE, TokenType};
use futures_util::future::try_join_all;
use http::StatusCode;
use serde_json::{Map, Value, json};

use super::{
    bound::{Authentication, Holder},
    configuration::{BILLING, BILLING_API, ORDERS_API, OTHER_REGION, REGION, RESOURCE, STOCK},
    http::Answer,
    journey::{JourneyContext, JourneyError},
    page::{Cell, Page, Tone},
    propagation::{RemoteRegion, ready_within},
    report::milliseconds,
    requests::{member, unverified_claims},
};

/// The login of the story's user at the provider.
const LOGIN: [(&str, &str); 3] = [
    ("sub", "9d1e7b34-2a5c-4c0e-b8f6-6f0d3c2a7e15"),
    ("scope", "openid orders:write"),
    ("roles", "buyer"),
];
/// Widths of the columns for a service, its region, its scope, its key and its actors.
const HOP: [usize; 5] = [26, 10, 15, 9, usize::MAX];

/// The results of the story.
pub(crate) struct Chain {
    hops: Vec<Hop>,
    /// The time until the home region acknowledged the logout.
    acknowledged: Duration,
    /// The id of the refusal that the second service gets after the logout.
    next_call: String,
    /// The `max_age` of that refusal.
    max_age: u64,
}

/// The token for one service.
struct Hop {
    region: &'static str,
    claims: Map<String, Value>,
    /// The time from the logout until the region refused the token.
    ended: Duration,
}

impl JourneyContext<'_> {
    /// Gets the tokens of all services, and logs the user out.
    ///
    /// # Errors
    /// A request or a command failed.
    pub(crate) async fn call(&self) -> Result<Chain, JourneyError> {
        let there = self.abroad.iter().find(|abroad| abroad.region == OTHER_REGION);
        let there = there.ok_or(JourneyError::NoBorder)?;
        let home = &RemoteRegion::new(self.layout);
        let gateway = Holder::new(Authentication::Secret(&self.clients.gateway))?;
        let orders = Holder::new(Authentication::Key(&self.clients.orders))?;
        let billing = Holder::new(Authentication::Key(&self.clients.billing))?;
        let global = self.mint(&LOGIN).await?;
        let first = self.bound_token(&home.issuer, &gateway, &call(&global, RESOURCE)).await?;
        let second = self.bound_token(&home.issuer, &orders, &call(&first, BILLING)).await?;
        let call_abroad = call(&second, &there.issuer);
        let grant = self.bound_token(&home.issuer, &billing, &call_abroad).await?;
        let form =
            [("grant_type", GRANT_JWT_BEARER), ("assertion", grant.as_str()), ("resource", STOCK)];
        let third = self.bound_token(&there.issuer, &billing, &form).await?;
        let tokens = [(home, first.as_str()), (home, second.as_str()), (there, third.as_str())];
        let logout_token = self.logout_token(&global).await?;

        let clock = &self.seams.clock;
        let begun = clock.monotonic();
        let valid = tokens.iter().map(|(at, token)| self.wait_for_state(at, token, true, begun));
        try_join_all(valid).await?;
        let started = clock.monotonic();
        let logout = async {
            self.send_logout(&logout_token).await?;
            Ok::<_, JourneyError>(clock.monotonic().saturating_sub(started))
        };
        let ended = tokens.iter().map(|(at, token)| self.wait_for_state(at, token, false, started));
        let (acknowledged, ended) = tokio::join!(logout, try_join_all(ended));
        let acknowledged = acknowledged?;
        let hops = tokens.iter().zip(ended?).map(|((_, token), (region, ended))| {
            Ok(Hop { region, claims: unverified_claims("regional", token)?, ended })
        });
        let hops = hops.collect::<Result<_, JourneyError>>()?;
        let refused = self.request_bound_token(&home.issuer, &billing, &call_abroad).await?;
        let refused = refused.require(StatusCode::BAD_REQUEST)?;
        let members = refused.object()?;
        let next_call = member(&refused, &members, "error_id")?;
        let max_age = members.get("max_age").and_then(Value::as_u64);
        let max_age = max_age.ok_or_else(|| refused.without("max_age"))?;
        Ok(Chain { hops, acknowledged, next_call, max_age })
    }

    /// Returns the provider's logout token for the session of a global token.
    async fn logout_token(&self, global_token: &str) -> Result<String, JourneyError> {
        let claims = unverified_claims("global", global_token)?;
        let session = claims.get("sid").and_then(Value::as_str).unwrap_or_default();
        let url = format!("{}/logout", self.mint_url);
        let answer = self.http.post(&url, None, &[("sid", session)]).await?;
        Ok(answer.require(StatusCode::OK)?.text()?.to_owned())
    }

    /// Sends a logout token to the home region, and again after 503, as a provider does.
    async fn send_logout(&self, logout_token: &str) -> Result<(), JourneyError> {
        let url = format!("{}/logout", self.layout.issuer);
        let form = [("logout_token", logout_token)];
        let ask = async || self.http.post(&url, None, &form).await;
        let is_ready = |answer: &Answer| answer.status != StatusCode::SERVICE_UNAVAILABLE;
        ready_within(self.seams, ask, is_ready).await?.require(StatusCode::OK)?;
        Ok(())
    }
}

/// Returns the form of an exchange for the next service.
fn call<'f>(token: &'f str, target: &'f str) -> [(&'static str, &'f str); 4] {
    [
        ("grant_type", GRANT_TOKEN_EXCHANGE),
        ("subject_token", token),
        ("subject_token_type", TokenType::AccessToken.urn()),
        ("audience", target),
    ]
}

impl Hop {
    fn text(&self, claim: &str) -> &str {
        self.claims.get(claim).and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns the thumbprint of the key that the token is bound to.
    fn key(&self) -> Option<&str> {
        self.claims.get("cnf")?.get("jkt")?.as_str()
    }

    /// Returns the actors that the token names, the latest first.
    fn actors(&self) -> Vec<&str> {
        let acts = std::iter::successors(self.claims.get("act"), |act| act.get("act"));
        acts.filter_map(|act| act.get("sub")?.as_str()).collect()
    }
}

impl Chain {
    /// Returns the results as a JSON object.
    pub(super) fn report(&self) -> Value {
        let hops = self.hops.iter().map(|hop| {
            json!({
                "region": hop.region,
                "service": hop.text("aud"),
                "scope": hop.text("scope"),
                "key": hop.key(),
                "actors": hop.actors(),
                "expires": hop.claims.get("exp"),
                "ended_ms": milliseconds(hop.ended),
            })
        });
        let acknowledged = milliseconds(self.acknowledged);
        let chain = json!({
            "hops": hops.collect::<Vec<_>>(),
            "acknowledged_ms": acknowledged,
            "next_call": self.next_call,
            "max_age": self.max_age,
        });
        json!({ "chain": chain })
    }

    /// Prints the story.
    pub(super) fn print(&self, page: &mut Page<'_>) -> io::Result<()> {
        page.heading("1  Each service exchanges the token that it has received")?;
        let words = format!(
            "The client {ORDERS_API} represents {RESOURCE}, and {BILLING_API} represents \
             {BILLING}. Both authenticate with a key. Each token is bound to a key of the client \
             that requested it (DPoP). The third service is in another region."
        );
        page.paragraph(&words, Tone::Dim)?;
        page.gap()?;
        let row = |page: &mut Page<'_>, tone: Tone, texts: &[&str]| {
            let cells = texts.iter().zip(HOP).map(|(text, width)| Cell::new(text, tone, width));
            page.row(&cells.collect::<Vec<_>>())
        };
        row(page, Tone::Dim, &["service", "region", "scope", "key", "actors"])?;
        for hop in &self.hops {
            let key = hop.key().unwrap_or_default();
            let actors = shorten_pseudonym(&hop.actors());
            let texts = [hop.text("aud"), hop.region, hop.text("scope"), key, actors.as_str()];
            row(page, Tone::Plain, &texts)?;
        }
        page.heading("2  The user logs out, and every region refuses the tokens")?;
        page.note(&format!("POST /logout at {REGION}: the provider's logout token names `sid`"))?;
        page.gap()?;
        for hop in &self.hops {
            let said = format!("active: false after {:.1} ms", milliseconds(hop.ended));
            row(page, Tone::Bad, &[hop.text("aud"), hop.region, said.as_str()])?;
        }
        page.heading("3  The next call is refused")?;
        let Self { next_call, max_age, .. } = self;
        let words = format!(
            "{BILLING_API} gets {next_call} with max_age {max_age}. Each service passes this on to \
             its caller as 401, and the gateway sends the user to log in."
        );
        page.paragraph(&words, Tone::Plain)?;
        page.note(&format!("exequatur help {next_call}"))
    }
}

/// Shortens the pseudonym of an actor in another region.
fn shorten_pseudonym(actors: &[&str]) -> String {
    let short = |actor: &&str| match actor.strip_prefix("client:") {
        Some(client) => client.to_owned(),
        None => actor.chars().take(6).chain("...".chars()).collect(),
    };
    actors.iter().map(short).collect::<Vec<_>>().join(" < ")
}
