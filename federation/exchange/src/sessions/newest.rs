//! The newest token of each application in a session, which a refresh follows.
//!
//! A provider gives each application its own selection of claims. So only a token of the login's own
//! application replaces its claims. That of another application may take rights away, and gives none: a role
//! `admin` may mean something else there.

use std::{fmt, sync::Arc};

use exequatur_core::{
    oauth::TokenType,
    refusal::{self, Refusal, RefusalId},
    time::{Ttl, UnixTime},
};
use exequatur_policy::{
    claims::{GlobalClaims, RegionalClaims, elements},
    region_policy::RegionPolicy,
    subject::PairwiseKey,
    trust::{Marker, UserHome, issued_at},
};
use serde_json::{Map, Value, json};

use super::{SessionRow, SessionToken, claim_sets, object, time};
use crate::{
    authorization::Authorization,
    checks::scope,
    seal::SealKeys,
    stored_login::StoredLogin,
    verified::{AdmittedToken, VerifiedToken, admit_kept},
};

/// The number of tokens that are kept of one session.
const TOKENS_MAX: usize = 16;
/// The shortest lifetime that a token is taken to have. An older token of its session may live longer than it
/// does, and still begin a login.
const LIFETIME_MIN: u64 = 3_600;
const UNACCEPTABLE: RefusalId = refusal::REFRESH_TOKEN_UNACCEPTABLE;

/// The newest tokens of a session. They are personal data.
#[derive(Clone)]
pub struct NewestClaims {
    /// The oldest first. An application has several only if they are of the same second.
    tokens: Vec<Statement>,
    saved: UnixTime,
    until: UnixTime,
}

/// How a region has judged what a token says of its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Said {
    /// The region serves the user.
    Accepted,
    /// The token names another home region, or none.
    OtherHome,
    /// The token does not meet `required_claims`.
    Unmet,
}

#[derive(Clone, PartialEq)]
struct Statement {
    application: String,
    issued: UnixTime,
    content: Content,
}

#[derive(Clone, PartialEq)]
enum Content {
    Claims(Map<String, Value>),
    /// The token was refused. Its claims are not kept, because its user may belong to another region.
    Refused {
        /// False if the cause may be that the application does not get a claim.
        for_all: bool,
    },
}

impl Said {
    /// Returns what a refusal to admit a token says of its user, if anything. Each of these refusals follows
    /// the check of the signature.
    #[must_use]
    pub fn of_refusal(id: RefusalId) -> Option<Self> {
        if [refusal::HOME_REGION_ELSEWHERE, refusal::HOME_REGION_UNKNOWN].contains(&id) {
            return Some(Self::OtherHome);
        }
        (id == refusal::CLAIMS_NOT_ACCEPTED).then_some(Self::Unmet)
    }
}

impl<'p> SessionToken<'p> {
    /// Returns the token that has begun a login, if it names a session.
    #[must_use]
    pub fn of_login(policy: &'p RegionPolicy, login: &StoredLogin) -> Option<Self> {
        // The machine that has admitted the token may have had another clock, or another `clock_slack`.
        Self::new(policy, &login.token, login.kind, login.until)
    }

    /// Returns the id under which the newest claims of the session are stored.
    #[must_use]
    pub fn claims_id(&self, keys: &SealKeys) -> [u8; 32] {
        self.id(keys, "claims of a session")
    }

    /// Returns the row to save, or `None` if the `stored` one will do. `refresh_for` is the longest one of the
    /// region. A refused token begins no row, so the region stores nothing about the users of other regions.
    #[must_use]
    pub fn note_claims(
        &self,
        said: Said,
        stored: Option<NewestClaims>,
        refresh_for: Ttl,
        keys: &SealKeys,
        pairwise: &PairwiseKey,
    ) -> Option<SessionRow> {
        let content = self.content(said);
        let new = Statement { application: application(&self.token), issued: self.issued, content };
        let lifetime = self.token.expires.since(self.issued).max(LIFETIME_MIN);
        let lifetime = lifetime.min(self.token.provider.lifetime_max.seconds().into());
        // The expiry rises with the token's time, so of two simultaneous changes the newer one stays.
        let needed = UnixTime::from_seconds(self.issued.seconds() + lifetime).plus(refresh_for);
        let NewestClaims { tokens, saved, until } = match stored {
            Some(stored) => stored.with(new, needed)?,
            None if said == Said::Accepted => {
                NewestClaims { tokens: vec![new], saved: self.now, until: needed }
            }
            None => return None,
        };
        let tokens: Value = tokens.iter().map(Statement::to_stored).collect();
        let members = json!({
            "session": self.session,
            "tokens": tokens,
            "first_saved": saved,
            "kept_until": until,
        });
        Some(self.row(pairwise, self.claims_id(keys), (saved, until), object(members)))
    }

    fn content(&self, said: Said) -> Content {
        let provider = self.token.provider;
        let claims = self.token.token.claims();
        let for_all = match (said, &provider.home.people) {
            (Said::Accepted, _) => return Content::Claims(claim_sets::of_user(claims)),
            (Said::OtherHome, UserHome::Claim { claims: homes, .. }) => {
                homes.iter().any(|home| !home.from.is_absent(claims.members()))
            }
            (Said::OtherHome, UserHome::Fixed(_) | UserHome::Nowhere) => true,
            (Said::Unmet, _) => {
                let unmet = provider.required_claims.iter().filter(|m| !m.holds(claims.members()));
                unmet
                    .filter_map(Marker::member)
                    .any(|at| claims.at(at).is_some() && claim_sets::is_of_user(provider, at))
            }
        };
        Content::Refused { for_all }
    }
}

impl NewestClaims {
    /// Reads stored data; `None` if it does not describe the claims of a session.
    #[must_use]
    pub fn from_stored(stored: &Map<String, Value>) -> Option<Self> {
        let tokens = stored.get("tokens")?.as_array()?.iter().map(Statement::from_stored);
        Some(Self {
            tokens: tokens.collect::<Option<_>>()?,
            saved: time(stored, "first_saved")?,
            until: time(stored, "kept_until")?,
        })
    }

    /// Adds a token. Returns `None` if that changes nothing.
    fn with(mut self, new: Statement, needed: UnixTime) -> Option<Self> {
        let is_known = self.tokens.iter().any(|known| {
            *known == new || (known.application == new.application && known.issued > new.issued)
        });
        if is_known && needed <= self.until {
            return None;
        }
        // The row must expire later than before, also if `refresh_for` has become shorter.
        let step = self.tokens.last().map_or(0, |last| new.issued.since(last.issued)).max(1);
        self.until = needed.max(UnixTime::from_seconds(self.until.seconds().saturating_add(step)));
        if !is_known {
            self.tokens
                .retain(|old| old.application != new.application || old.issued == new.issued);
            self.tokens.push(new);
            self.tokens.sort_by_key(|token| token.issued);
            self.tokens.drain(..self.tokens.len().saturating_sub(TOKENS_MAX));
        }
        Some(self)
    }

    /// Issues a token for a login by the newest claims. `issue` decides about one set of claims.
    pub(crate) fn issue<'p>(
        &self,
        policy: &'p RegionPolicy,
        mut login: AdmittedToken<'p>,
        now: UnixTime,
        issue: impl Fn(AdmittedToken<'p>) -> Result<Authorization, Refusal>,
    ) -> Result<Authorization, Refusal> {
        let own = application(&login);
        let began = issued_at(login.token.claims().members()).unwrap_or_default();
        let renewed =
            self.tokens.iter().find(|token| token.application == own && token.issued > began);
        if let Some(renewed) = renewed {
            let claims =
                claim_sets::replaced(login.provider, login.token.claims(), renewed.claims()?);
            login = admit_again(policy, &login, claims, now)?;
        }
        let mut issued = issue(login.clone())?;
        // Nothing orders the tokens of one second, so these too may only take away.
        let since = renewed.map_or(began, |renewed| renewed.issued);
        for token in self.tokens.iter().filter(|token| token.issued >= since) {
            let is_own = token.application == own;
            if !is_own && token.content == (Content::Refused { for_all: false }) {
                continue;
            }
            // The members that both have come first, so that a further member does not hide a loss.
            for adds in [false, true] {
                let (provider, current) = (login.provider, login.token.claims());
                let claims = if is_own {
                    claim_sets::replaced(provider, current, token.claims()?)
                } else {
                    claim_sets::overlaid(provider, current, token.claims()?, adds)
                };
                if claims == *current {
                    continue;
                }
                let candidate =
                    AdmittedToken { token: with_claims(&login, claims), ..login.clone() };
                let other = issue(candidate.clone())?;
                if grants_no_more(&other, &issued) {
                    (login, issued) = (candidate, other);
                } else if !grants_no_more(&issued, &other) {
                    return Err(UNACCEPTABLE.because(
                        "another token of the session has other claims about the user: exchange a new \
                         token of the provider",
                    ));
                }
            }
        }
        Ok(issued)
    }
}

impl Statement {
    fn claims(&self) -> Result<&Map<String, Value>, Refusal> {
        let Content::Claims(claims) = &self.content else {
            return Err(UNACCEPTABLE.because(
                "a newer token of the session was refused for its home region or for `required_claims`: \
                 exchange a new token of the provider",
            ));
        };
        Ok(claims)
    }

    fn to_stored(&self) -> Value {
        let Self { application, issued, content } = self;
        match content {
            Content::Claims(claims) => {
                json!({ "application": application, "iat": issued, "claims": claims })
            }
            Content::Refused { for_all } => {
                json!({ "application": application, "iat": issued, "refused_for_all": for_all })
            }
        }
    }

    fn from_stored(stored: &Value) -> Option<Self> {
        let stored = stored.as_object()?;
        let content = match stored.get("claims") {
            Some(claims) => Content::Claims(claims.as_object()?.clone()),
            None => Content::Refused { for_all: stored.get("refused_for_all")?.as_bool()? },
        };
        let application = stored.get("application")?.as_str()?.to_owned();
        Some(Self { application, issued: time(stored, "iat")?, content })
    }
}

/// Names the tokens that have the same selection of claims.
fn application(token: &AdmittedToken<'_>) -> String {
    let kind = if token.kind == TokenType::IdToken { "id" } else { "access" };
    let acted = if token.token.claims().members().contains_key("act") { "+actor" } else { "" };
    let name = token.authorized_party().or_else(|| token.audience().next()).unwrap_or_default();
    format!("{kind}{acted} {name}")
}

/// Returns the token of a login with other claims. Audit records still name the token that began it.
fn with_claims(login: &AdmittedToken<'_>, claims: GlobalClaims) -> Arc<VerifiedToken> {
    let token = &login.token;
    let typ = token.typ().map(str::to_owned);
    Arc::new(VerifiedToken::from_stored(*token.digest(), token.issuer(), typ, claims))
}

/// Admits the newer claims of a login by the current policy.
fn admit_again<'p>(
    policy: &'p RegionPolicy,
    login: &AdmittedToken<'_>,
    claims: GlobalClaims,
    now: UnixTime,
) -> Result<AdmittedToken<'p>, Refusal> {
    let token = with_claims(login, claims);
    let until = token.within_session(login.expires);
    if until <= now {
        return Err(UNACCEPTABLE.because("`session_expiry` of a newer token has passed"));
    }
    admit_kept(policy, login.kind, token, until).map_err(|refusal| Refusal {
        id: UNACCEPTABLE,
        hint: None,
        ..refusal
    })
}

/// Returns whether `other` has every scope and every value of a claim that `one` has, also among the claims
/// that the conditions of later calls read.
fn grants_no_more(one: &Authorization, other: &Authorization) -> bool {
    let is_within = |one: &RegionalClaims, other: &RegionalClaims| {
        one.members().iter().all(|(name, value)| {
            let known = other.members().get(name).map(elements).unwrap_or_default();
            elements(value).iter().all(|value| known.contains(value))
        })
    };
    let mut scopes = one.token.scope.split(' ').filter(|name| !name.is_empty());
    let calls = Option::zip(one.stored.as_ref(), other.stored.as_ref());
    scopes.all(|name| scope::is_named(name, &other.token.scope))
        && one.token.expires <= other.token.expires
        && is_within(&one.token.claims, &other.token.claims)
        && calls.is_none_or(|(one, other)| is_within(&one.released, &other.released))
}

impl fmt::Debug for NewestClaims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NewestClaims(redacted)")
    }
}
