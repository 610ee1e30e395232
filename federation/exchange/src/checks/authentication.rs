//! Checks how strongly and how recently the user authenticated (RFC 9470). A context class is
//! compared in its provider's own order and never translated. An unknown class satisfies no
//! requirement.

use exequatur_core::{
    refusal::{self, Hint, Refusal},
    time::{Ttl, UnixTime},
};
use exequatur_policy::{
    claims::GlobalClaims,
    region_policy::Resource,
    trust::{self, Provider},
};
use serde_json::{Map, Value};

use crate::{token::Authentication, verified::AdmittedToken};

/// The required authentication.
#[derive(Clone, Copy)]
pub(crate) struct Floor<'a> {
    /// The weakest accepted context class (`acr`).
    pub(crate) acr: Option<&'a str>,
    /// The greatest accepted age of the login.
    pub(crate) age_max: Option<Ttl>,
}

/// The known facts about a login.
pub(crate) struct Login<'a> {
    /// The context class (`acr`).
    pub(crate) acr: Option<&'a str>,
    /// The time of the login (`auth_time`).
    pub(crate) time: Option<UnixTime>,
    pub(crate) clock_slack: Ttl,
}

impl<'a> Login<'a> {
    /// Returns the login that a global token describes.
    pub(crate) fn from_subject_token(subject: &'a AdmittedToken<'_>) -> Self {
        Self::from_claims(subject.provider, subject.token.claims())
    }

    /// Returns the login that the claims of a provider's token describe.
    pub(crate) fn from_claims(provider: &'a Provider, claims: &'a GlobalClaims) -> Self {
        Self {
            acr: provider.context_class(claims),
            time: time(claims.members()),
            clock_slack: provider.clock_slack,
        }
    }

    /// Returns the facts for a client's own request, which has no login.
    pub(crate) const fn none() -> Self {
        Self { acr: None, time: None, clock_slack: Ttl::from_seconds(0) }
    }

    /// Returns the login that a border grant describes.
    pub(crate) fn from_grant(payload: &'a Map<String, Value>, clock_slack: Ttl) -> Self {
        let acr = payload.get("acr").and_then(Value::as_str);
        Self { acr, time: time(payload), clock_slack }
    }

    pub(crate) fn from_authentication(facts: &'a Authentication, clock_slack: Ttl) -> Self {
        Self { acr: facts.acr.as_deref(), time: facts.time, clock_slack }
    }

    /// Returns the age of the login in seconds, or `None` if its time is unknown or in the future.
    pub(crate) fn age(&self, now: UnixTime) -> Option<u64> {
        // A time in the future would have the age zero, and so satisfy every requirement.
        let time = self.time.filter(|time| *time <= now.plus(self.clock_slack))?;
        Some(now.since(time))
    }

    /// Returns the facts about the login.
    pub(crate) fn facts(&self) -> Authentication {
        Authentication { acr: self.acr.map(str::to_owned), time: self.time }
    }
}

/// Returns the names of the claims about the login that a global token has, but that cannot be read.
pub(crate) fn unreadable_claims(
    subject: &AdmittedToken<'_>,
    now: UnixTime,
) -> impl Iterator<Item = &'static str> {
    let provider = subject.provider;
    let claims = subject.token.claims();
    let value = |name: &str| claims.members().get(name).filter(|value| !value.is_null());
    let is_texts = |value: &Value| {
        value.as_array().map_or(value.is_string(), |items| items.iter().all(Value::is_string))
    };
    let methods = value("amr").is_some_and(|methods| !is_texts(methods));
    let class = match claims.first(&provider.profile.acr) {
        None | Some(Value::Null) => methods && !provider.acr_of_methods.is_empty(),
        Some(class) => !class.is_string(),
    };
    let time =
        value("auth_time").is_some() && Login::from_subject_token(subject).age(now).is_none();
    let all = [("acr", class), ("amr", methods), ("auth_time", time)];
    all.into_iter().filter_map(|(name, is_unreadable)| is_unreadable.then_some(name))
}

/// Returns the first time at which [`Floor::check`] finds a login older than `age_max`.
pub(crate) const fn too_old_from(login: UnixTime, age_max: Ttl) -> UnixTime {
    login.plus(age_max).plus(Ttl::from_seconds(1))
}

fn time(members: &Map<String, Value>) -> Option<UnixTime> {
    members.get("auth_time").and_then(trust::login_time)
}

impl<'a> Floor<'a> {
    /// Returns the requirements of a resource.
    pub(crate) fn for_resource(resource: &'a Resource) -> Self {
        Self { acr: resource.acr.as_deref(), age_max: resource.auth_age_max }
    }

    /// Returns the facts about the login that a token contains: only those that are required.
    pub(crate) fn disclosed(&self, login: &Login<'_>) -> Authentication {
        Authentication {
            acr: self.acr.and(login.acr).map(str::to_owned),
            time: self.age_max.and(login.time),
        }
    }

    /// Checks a login. `orders` contains the context classes of each provider at which the user may
    /// have logged in, from the weakest to the strongest.
    pub(crate) fn check<'o>(
        &self,
        login: &Login<'_>,
        orders: impl IntoIterator<Item = &'o [String]>,
        now: UnixTime,
    ) -> Result<(), Refusal> {
        let strong = self.acr.is_none_or(|floor| reaches(orders, login.acr, floor));
        let is_recent =
            |max: Ttl| login.age(now).is_some_and(|age| age <= u64::from(max.seconds()));
        let recent = self.age_max.is_none_or(is_recent);
        if strong && recent {
            return Ok(());
        }
        // The hint has both requirements, so that one new login can meet them (RFC 9470 section 3).
        let hint = Hint::Authentication {
            acr_values: self.acr.map(str::to_owned),
            max_age: self.age_max.map(Ttl::seconds),
        };
        let cause = if strong {
            "the time of the login (`auth_time`) is missing or too long ago"
        } else {
            "the context class of the login (`acr`) is missing, unknown or too weak"
        };
        let refusal = refusal::AUTHENTICATION_INSUFFICIENT.because(cause);
        Err(Refusal { hint: Some(hint), ..refusal })
    }
}

/// Returns whether at least one provider knows both classes, and each such provider ranks `acr` at
/// least as high as `floor`.
fn reaches<'o>(
    orders: impl IntoIterator<Item = &'o [String]>,
    acr: Option<&str>,
    floor: &str,
) -> bool {
    let Some(acr) = acr else { return false };
    let reached = orders.into_iter().filter_map(|order| {
        let rank = |class: &str| order.iter().position(|known| known == class);
        Some(rank(acr)? >= rank(floor)?)
    });
    reached.reduce(|all, one| all && one) == Some(true)
}

/// Returns the methods of a login (RFC 8176), if the token names them.
pub(crate) fn methods(claims: &GlobalClaims) -> Option<Vec<String>> {
    let named = claims.members().get("amr")?;
    let methods = named.as_array().map_or(std::slice::from_ref(named), Vec::as_slice);
    Some(methods.iter().filter_map(Value::as_str).map(str::to_owned).collect())
}
