//! Trust in global identity providers: the accepted providers, the format of their tokens, and the
//! check whether a verified token is intended for this region.
//!
//! Providers use different claims for the same data. A [`Profile`] maps them, so that the rest of
//! the crate reads "the session" and never `sid` or `origin_jti`. The configuration creates
//! profiles from presets. This module does not fetch keys.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use exequatur_core::{
    region::RegionId,
    time::{Ttl, UnixTime},
};
use exequatur_verify::jose::{VerifiableAlgorithm, numeric_date};
use serde_json::{Map, Value};

use crate::{
    claims::{GlobalClaims, Pointer, elements},
    events::EffectRule,
    remedies::Remedies,
    user_api::UserApi,
};

/// An exact issuer whose tokens a region accepts. A `[[provider]]` becomes one `Provider` for
/// each tenant and alias.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Provider {
    /// The name in rules and records.
    pub name: String,
    /// The exact `iss`, compared byte for byte: `issuer`, or one of `aliases`. It selects the keys.
    pub iss: String,
    /// The issuer that subjects belong to in pseudonyms and revocations, whichever `iss` their
    /// tokens have.
    pub issuer: String,
    /// `issuer` as the file has it, in which `{tenant}` stands for every tenant.
    pub declared_issuer: String,
    /// The other values of `iss` for the same subjects.
    pub aliases: Vec<String>,
    /// The tenant, if the provider has several.
    pub tenant: Option<String>,
    /// The accepted signature algorithms.
    pub algorithms: Vec<VerifiableAlgorithm>,
    /// The locations of data in the provider's tokens.
    pub profile: Profile,
    /// Requirements on the claims of the provider's tokens. A token must meet all of them.
    pub required_claims: Vec<Marker>,
    /// True if strangers can create services at the provider that meet `required_claims`. Such a service
    /// chooses the audience of its tokens, so only its own name counts.
    pub has_foreign_services: bool,
    /// What a token must say to authenticate a client.
    pub client_assertion: AssertionRules,
    /// The `aud` values for this federation. A token must contain one of them.
    pub audience: Vec<String>,
    /// The accepted `aud` values of logout tokens: the clients at which users log in.
    pub logout_audience: Vec<String>,
    /// The regions that logout tokens are forwarded to, with the URL of each region's logout
    /// endpoint.
    pub forward_logouts: BTreeMap<RegionId, String>,
    /// The sender of security events about the provider's users.
    pub transmitter: Option<Transmitter>,
    /// The API that is asked about a user before a login is refreshed.
    pub user_api: Option<UserApi>,
    /// The home region of the issuer's users.
    pub home: HomeRegion,
    /// The mapping from scopes of the global token to scopes of this region.
    pub scopes: ScopeRule,
    /// The known authentication context classes, weakest first.
    pub acr_order: Vec<String>,
    /// The context class for each method in `amr`, for tokens without a class.
    pub acr_of_methods: BTreeMap<String, String>,
    /// The tolerance for the provider's clock.
    pub clock_slack: Ttl,
    /// The maximum lifetime (`exp` − `iat`) of the provider's tokens.
    pub lifetime_max: Ttl,
    /// True if the provider's identity assertions are accepted as grants.
    pub identity_assertions: bool,
    /// True if the provider's introspection endpoint (RFC 7662) checks each token instead of its
    /// signature.
    pub introspected: bool,
    /// True if an introspected token may name no audience, because the provider serves only this
    /// federation.
    pub audience_optional: bool,
    /// What to change at the provider after a refusal.
    pub remedies: Remedies,
}

/// The sender of security events (OpenID Shared Signals Framework 1.0) and of requests for Global
/// Token Revocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transmitter {
    /// The exact `iss` of its tokens.
    pub issuer: String,
    /// The name of its keys among those of providers.
    pub key_set: String,
    /// The accepted `aud` values.
    pub audience: Vec<String>,
    /// The formats of the identifiers that have the value of [`Profile::subject`].
    pub subject_formats: Vec<SubjectFormat>,
    /// True if the id of a session in an event has the value of [`Profile::session`].
    pub session_ids: bool,
    /// True if `typ` of an event may be `JWT` or missing.
    pub typ_optional: bool,
    /// The accepted `sub` values of requests for Global Token Revocation.
    pub revocation_clients: Vec<String>,
    /// The effects that differ from the defaults. The first rule that matches an event applies.
    pub effects: Vec<EffectRule>,
    /// The time without a token after which its stream counts as silent.
    pub silence_max: Ttl,
    /// The rate at which a node accepts its tokens.
    pub rate: crate::client::Rate,
    /// True if the regions of [`Provider::forward_logouts`] get its tokens too.
    pub forward: bool,
}

/// The format of a subject identifier (RFC 9493 section 3.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(description = "")]
#[expect(missing_docs, reason = "the names are those of the RFC")]
pub enum SubjectFormat {
    Email,
    IssSub,
    Opaque,
}

/// The audience and the age of a provider's token that authenticates a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssertionRules {
    /// The values of `aud` that are accepted in place of the region's issuer.
    pub audience: Vec<String>,
    /// The longest time since `iat`.
    pub age_max: Ttl,
}

impl Provider {
    /// Returns whether this is the issuer or one of its aliases.
    #[must_use]
    pub fn is_named(&self, issuer: &str) -> bool {
        self.issuer == issuer || self.aliases.iter().any(|alias| alias == issuer)
    }

    /// Returns whether the region learns of logouts at the provider.
    #[must_use]
    pub const fn reports_logouts(&self) -> bool {
        !self.logout_audience.is_empty() || self.transmitter.is_some()
    }

    /// Returns whether security events of the provider go to other regions.
    #[must_use]
    pub fn forwards_events(&self) -> bool {
        self.transmitter.as_ref().is_some_and(|transmitter| transmitter.forward)
    }

    /// Returns the authentication context class of a login: the class in the token, or else the
    /// strongest class of its authentication methods (`amr`, RFC 8176).
    #[must_use]
    pub fn context_class<'a>(&'a self, claims: &'a GlobalClaims) -> Option<&'a str> {
        if let Some(said) = claims.first_text(&self.profile.acr) {
            return Some(said);
        }
        let methods = elements(claims.members().get("amr")?);
        let proved = methods.iter().filter_map(|method| self.acr_of_methods.get(method.as_str()?));
        let rank = |class: &&String| self.acr_order.iter().position(|known| known == *class);
        proved.max_by_key(rank).map(String::as_str)
    }

    /// Returns the first requirement of `required_claims` that a payload does not meet.
    #[must_use]
    pub fn first_unmet_claim(&self, payload: &Map<String, Value>) -> Option<&Marker> {
        self.required_claims.iter().find(|condition| !condition.holds(payload))
    }

    /// Returns whether `required_claims` accepts only tokens with the time of the login.
    #[must_use]
    pub fn requires_login_time(&self) -> bool {
        let requires = |m: &Marker| matches!(m, Marker::Present(at) if at.as_str() == "/auth_time");
        self.required_claims.iter().any(requires)
    }
}

/// The locations of data in a provider's tokens. Every pointer is a JSON Pointer into the payload.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    /// The `typ` header values of an access token, in lower case and without `application/`.
    pub access_typ: Vec<String>,
    /// True if an access token may have no `typ`.
    pub access_typ_absent: bool,
    /// The `typ` header values of an ID token. An ID token may always omit `typ`.
    pub id_typ: Vec<String>,
    /// Requirements that distinguish an access token from an ID token. An access token meets all of
    /// them.
    pub access_markers: Vec<Marker>,
    /// Requirements that distinguish an ID token from an access token. An ID token meets all of them.
    pub id_markers: Vec<Marker>,
    /// The location of the audience in an access token. In an ID token it is always `/aud`.
    pub audience: Vec<Pointer>,
    /// The location of the client that the token was issued to (`azp`, `appid`, `cid`, …).
    pub client: Vec<Pointer>,
    /// The location of the subject.
    pub subject: Vec<Pointer>,
    /// The location of the session, if the provider has sessions.
    pub session: Vec<Pointer>,
    /// The location of the scope: a space-separated string or an array of strings.
    pub scope: Vec<Pointer>,
    /// The location of the authentication context class.
    pub acr: Vec<Pointer>,
    /// Requirements that identify a token of a service. One of them is sufficient.
    pub service: Vec<Marker>,
    /// Requirements that show that the service is not the client after which it would be named.
    pub other_service: Vec<Marker>,
    /// Requirements that contradict those of `service`. A token that meets one of each is refused.
    pub person: Vec<Marker>,
    /// Requirements of which a token without a mark of a service must meet one to be a person's.
    pub person_proof: Vec<Marker>,
    /// The location of a claim that must equal the tenant.
    pub tenant: Option<Pointer>,
    /// The locations at which the product writes every GUID in lower case.
    pub lowercase_guids: Vec<Pointer>,
}

/// The reason why the claims of a token do not show whether its subject is a person or a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Ambiguity<'p> {
    /// The token has marks of both.
    #[error(
        "the token has a mark of a service ({service}) and one of a person ({person}); in the \
         `[[provider]]`, set `profile.service` to marks that no person has, or `profile.person` to \
         marks that no service has"
    )]
    Both {
        /// The mark of a service.
        service: &'p Marker,
        /// The mark of a person.
        person: &'p Marker,
    },
    /// The token of a service names another client, so a block of the service would not match it.
    #[error(
        "the token is a service's, but another client has exchanged it at the provider ({0}): send \
         the token that the service got itself"
    )]
    OtherService(&'p Marker),
    /// The token has marks of neither.
    #[error(
        "the token has a mark neither of a person nor of a service; in the `[[provider]]`, set \
         `profile.person` to marks that only people have, or `profile.service` to marks that only \
         services have"
    )]
    Unmarked,
}

impl Profile {
    /// Returns the location of a service's name: that of the client, or of the subject if the
    /// provider's tokens name no client.
    #[must_use]
    pub fn service_name(&self) -> &[Pointer] {
        if self.client.is_empty() { &self.subject } else { &self.client }
    }

    /// Returns whether the subject of a token is a service, not a person. All services of a client
    /// have one name, so people who were taken for services would share a `sub`.
    ///
    /// # Errors
    /// The marks of the token contradict each other, or do not suffice.
    pub fn is_service(&self, payload: &Map<String, Value>) -> Result<bool, Ambiguity<'_>> {
        let holds = |marker: &&Marker| marker.holds(payload);
        let person = || self.person.iter().find(holds);
        if let Some(service) = self.service.iter().find(holds) {
            if let Some(other) = self.other_service.iter().find(holds) {
                return Err(Ambiguity::OtherService(other));
            }
            return person().map_or(Ok(true), |person| Err(Ambiguity::Both { service, person }));
        }
        // A service loses its marks in an exchange at the provider, or by a setting of its client.
        self.person_proof.iter().find(holds).map(|_| false).ok_or(Ambiguity::Unmarked)
    }
}

/// A requirement on a payload. It distinguishes one kind of token from another, or accepted tokens
/// from others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Marker {
    /// All of these requirements are met.
    All(Vec<Self>),
    /// At least one of these requirements is met.
    Any(Vec<Self>),
    /// This requirement is not met.
    Not(Box<Self>),
    /// The member exists.
    Present(Pointer),
    /// The member does not exist. A member that cannot be read is not absent.
    Absent(Pointer),
    /// The member is this text, or a number or Boolean that is written this way.
    Equals(Pointer, String),
    /// The member equals one of these texts, in the same sense.
    OneOf(Pointer, Vec<String>),
    /// The member is a text that contains this text.
    Contains(Pointer, String),
    /// The member is a text that ends with this text.
    EndsWith(Pointer, String),
    /// The member is a text that starts with this text.
    StartsWith(Pointer, String),
    /// The member is a text that does not start with this text.
    StartsOtherwise(Pointer, String),
    /// Both members exist and are equal.
    Same(Pointer, Pointer),
    /// The first member is this beginning followed by the text of the second member, in any case.
    SameWithBeginning(Pointer, Pointer, String),
    /// The first member is the text of the second member followed by this ending.
    SameWithEnding(Pointer, Pointer, String),
}

impl Marker {
    /// Returns whether the payload meets the requirement.
    #[must_use]
    pub fn holds(&self, payload: &Map<String, Value>) -> bool {
        let text = |p: &Pointer| p.select(payload).and_then(Value::as_str);
        let value = |p: &Pointer| p.select(payload).and_then(written);
        match self {
            Self::All(all) => all.iter().all(|marker| marker.holds(payload)),
            Self::Any(any) => any.iter().any(|marker| marker.holds(payload)),
            Self::Not(marker) => !marker.holds(payload),
            Self::Present(p) => p.select(payload).is_some(),
            Self::Absent(p) => p.is_absent(payload),
            Self::Equals(p, wanted) => value(p).is_some_and(|found| found == *wanted),
            Self::OneOf(p, wanted) => {
                value(p).is_some_and(|found| wanted.iter().any(|w| *w == found))
            }
            Self::Contains(p, part) => text(p).is_some_and(|t| t.contains(part.as_str())),
            Self::EndsWith(p, end) => text(p).is_some_and(|t| t.ends_with(end.as_str())),
            Self::StartsWith(p, start) => text(p).is_some_and(|t| t.starts_with(start.as_str())),
            Self::StartsOtherwise(p, start) => {
                text(p).is_some_and(|t| !t.starts_with(start.as_str()))
            }
            // Two missing members must not count as equal.
            Self::Same(a, b) => {
                let found = a.select(payload);
                found.is_some() && found == b.select(payload)
            }
            Self::SameWithBeginning(a, b, start) => {
                let stem = text(a).and_then(|t| t.strip_prefix(start.as_str()));
                stem.zip(text(b)).is_some_and(|(stem, other)| stem.eq_ignore_ascii_case(other))
            }
            Self::SameWithEnding(a, b, end) => {
                let stem = text(a).and_then(|t| t.strip_suffix(end.as_str()));
                stem.is_some() && stem == text(b)
            }
        }
    }

    /// Returns the member that the requirement is about, or `None` for a combination of requirements.
    #[must_use]
    pub const fn member(&self) -> Option<&Pointer> {
        match self {
            Self::All(_) | Self::Any(_) | Self::Not(_) => None,
            Self::Present(p)
            | Self::Absent(p)
            | Self::Equals(p, _)
            | Self::OneOf(p, _)
            | Self::Contains(p, _)
            | Self::EndsWith(p, _)
            | Self::StartsWith(p, _)
            | Self::StartsOtherwise(p, _)
            | Self::Same(p, _)
            | Self::SameWithBeginning(p, _, _)
            | Self::SameWithEnding(p, _, _) => Some(p),
        }
    }

    /// Returns whether no payload can meet both requirements, because they require different texts of
    /// the same member.
    pub(crate) fn excludes(&self, other: &Self) -> bool {
        let apart = |ours: &[String], theirs: &[String]| !ours.iter().any(|o| theirs.contains(o));
        let texts = self.texts().zip(other.texts());
        self.member() == other.member() && texts.is_some_and(|(ours, theirs)| apart(ours, theirs))
    }

    /// Returns the accepted texts, if the requirement lists them.
    pub(crate) fn texts(&self) -> Option<&[String]> {
        match self {
            Self::Equals(_, text) => Some(std::slice::from_ref(text)),
            Self::OneOf(_, texts) => Some(texts),
            Self::All(_)
            | Self::Any(_)
            | Self::Not(_)
            | Self::Present(_)
            | Self::Absent(_)
            | Self::Contains(..)
            | Self::EndsWith(..)
            | Self::StartsWith(..)
            | Self::StartsOtherwise(..)
            | Self::Same(..)
            | Self::SameWithBeginning(..)
            | Self::SameWithEnding(..) => None,
        }
    }
}

/// Returns a text, a Boolean or a whole number as a configuration writes it. Platforms write the same
/// id as `1`, `1.0` and `"1"`.
fn written(value: &Value) -> Option<Cow<'_, str>> {
    /// From 2^53 on, several whole numbers are read as one floating-point number.
    const EXACT_BELOW: f64 = 9_007_199_254_740_992.0;
    match value {
        Value::String(text) => Some(text.into()),
        Value::Bool(flag) => Some(flag.to_string().into()),
        Value::Number(number) if number.is_f64() => number
            .as_f64()
            .filter(|float| float.abs() < EXACT_BELOW)
            .map(|float| float.to_string().into()),
        Value::Number(number) => Some(number.to_string().into()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

impl fmt::Display for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All(all) => {
                let all: Vec<String> = all.iter().map(Self::to_string).collect();
                f.write_str(&all.join(" and "))
            }
            Self::Any(any) => {
                let any: Vec<String> = any.iter().map(Self::to_string).collect();
                write!(f, "({})", any.join(", or "))
            }
            Self::Not(marker) if matches!(**marker, Self::Any(_)) => write!(f, "none of {marker}"),
            Self::Not(marker) => write!(f, "not ({marker})"),
            Self::Present(p) => write!(f, "`{p}` is present"),
            Self::Absent(p) => write!(f, "`{p}` is absent"),
            Self::Equals(p, text) => write!(f, "`{p}` is `{text}`"),
            Self::OneOf(p, texts) => write!(f, "`{p}` is `{}`", texts.join("` or `")),
            Self::Contains(p, part) => write!(f, "`{p}` contains `{part}`"),
            Self::EndsWith(p, end) => write!(f, "`{p}` ends with `{end}`"),
            Self::StartsWith(p, start) => write!(f, "`{p}` starts with `{start}`"),
            Self::StartsOtherwise(p, start) => write!(f, "`{p}` does not start with `{start}`"),
            Self::Same(a, b) => write!(f, "`{a}` equals `{b}`"),
            Self::SameWithBeginning(a, b, start) => {
                write!(f, "`{a}` is `{start}` followed by `{b}`")
            }
            Self::SameWithEnding(a, b, end) => write!(f, "`{a}` is `{b}` followed by `{end}`"),
        }
    }
}

/// The home regions of a provider's users and services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HomeRegion {
    /// The home region of users.
    pub people: UserHome,
    /// The home region of services whose tokens lack the claims of `people`.
    pub services: ServicesHome,
}

/// The home region of users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserHome {
    /// All users of the provider have the same home region.
    Fixed(RegionId),
    /// The first claim that is not absent determines the home region. A value that is not listed is
    /// refused.
    Claim {
        /// The claims, at least one.
        claims: Vec<HomeClaim>,
        /// The home region of users without any of the claims, or `None` if they are refused.
        missing: Option<RegionId>,
    },
    /// No region has users of the provider.
    Nowhere,
}

/// A claim that names home regions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HomeClaim {
    /// The location of the claim.
    pub from: Pointer,
    /// Maps values of the claim to regions.
    pub map: BTreeMap<String, RegionId>,
}

impl UserHome {
    /// Returns the claims that name home regions, in the order in which they count.
    #[must_use]
    pub fn claims(&self) -> &[HomeClaim] {
        match self {
            Self::Claim { claims, .. } => claims,
            Self::Fixed(_) | Self::Nowhere => &[],
        }
    }

    /// Returns the first claim, if `region` takes users who lack it. They move when they get a value of
    /// another region.
    #[must_use]
    pub fn claim_lacked_in(&self, region: &RegionId) -> Option<&Pointer> {
        let Self::Claim { claims, missing } = self else { return None };
        let (first, later) = claims.split_first()?;
        let mut homes = later.iter().flat_map(|claim| claim.map.values()).chain(missing);
        homes.any(|home| home == region).then_some(&first.from)
    }

    /// Returns the regions that have users.
    #[must_use]
    pub fn regions(&self) -> BTreeSet<RegionId> {
        match self {
            Self::Fixed(region) => BTreeSet::from([region.clone()]),
            Self::Claim { claims, missing } => {
                claims.iter().flat_map(|claim| claim.map.values()).chain(missing).cloned().collect()
            }
            Self::Nowhere => BTreeSet::new(),
        }
    }
}

/// The home region of services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServicesHome {
    /// The region that receives the request.
    Here,
    /// A fixed region.
    Region(RegionId),
    /// None: tokens of services are refused.
    Refuse,
}

/// The mapping from scopes of a global token to scopes of the region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScopeRule {
    /// The token must contain each scope, by the same name or by a name that the map translates
    /// (global scope to regional scopes).
    FromToken(BTreeMap<String, Vec<String>>),
    /// The token's scopes are ignored: a client that may use a resource gets all of its scopes.
    ByPolicy,
}

/// The reason why the times of a token are not acceptable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum TimeFault {
    #[error("`exp` has passed")]
    Expired,
    #[error("`{0}` is not a number of seconds since 1970")]
    Malformed(&'static str),
    #[error("`{0}` is missing")]
    Missing(&'static str),
    #[error("`iat` or `nbf` is in the future")]
    NotYetValid,
    #[error("`exp` is not later than `iat` or `nbf`")]
    Reversed,
    #[error("the time from `iat` to `exp` is too long")]
    TooLong,
}

impl TimeFault {
    /// Returns whether the times are invalid in themselves, whatever the current time.
    #[must_use]
    pub const fn is_malformed(self) -> bool {
        matches!(self, Self::Malformed(_) | Self::Missing(_) | Self::Reversed)
    }
}

/// Returns `iat` of a payload, if it is a time. It is not checked.
#[must_use]
pub fn issued_at(payload: &Map<String, Value>) -> Option<UnixTime> {
    time(payload, "iat").ok().flatten()
}

/// Reads `auth_time`: a number of seconds (OpenID Connect Core section 2), or a text of RFC 3339, as
/// in the access tokens of AD FS.
#[must_use]
pub fn login_time(value: &Value) -> Option<UnixTime> {
    let Some(text) = value.as_str() else { return numeric_date(value) };
    let seconds = text.parse::<jiff::Timestamp>().ok()?.as_second();
    u64::try_from(seconds).ok().map(UnixTime::from_seconds)
}

/// Checks only `exp` of a payload (RFC 7519 section 4.1.4), which is required. There is no
/// tolerance for it: the tolerance for the issuer's clock applies only to `iat` and `nbf`.
///
/// # Errors
/// [`TimeFault::Missing`], [`TimeFault::Malformed`] or [`TimeFault::Expired`].
pub fn check_expiry(payload: &Map<String, Value>, now: UnixTime) -> Result<UnixTime, TimeFault> {
    let expires = time(payload, "exp")?.ok_or(TimeFault::Missing("exp"))?;
    if expires <= now { Err(TimeFault::Expired) } else { Ok(expires) }
}

/// Checks `iat` of a payload without `exp`. Returns the time at which `lifetime` has passed since.
pub fn check_issue_time(
    payload: &Map<String, Value>,
    now: UnixTime,
    slack: Ttl,
    lifetime: Ttl,
) -> Result<UnixTime, TimeFault> {
    let issued = time(payload, "iat")?.ok_or(TimeFault::Missing("iat"))?;
    if issued > now.plus(slack) {
        return Err(TimeFault::NotYetValid);
    }
    let expires = issued.plus(lifetime);
    if expires <= now { Err(TimeFault::Expired) } else { Ok(expires) }
}

/// Checks `exp`, `nbf` and `iat` of a payload (RFC 7519 sections 4.1.4 to 4.1.6) and returns `exp`.
///
/// Without `iat`, the lifetime counts from `nbf`. Without both, it counts from the current time.
pub fn check_times(
    payload: &Map<String, Value>,
    now: UnixTime,
    slack: Ttl,
    lifetime_max: Ttl,
) -> Result<UnixTime, TimeFault> {
    let expires = check_expiry(payload, now)?;
    let issued = time(payload, "iat")?;
    let not_before = time(payload, "nbf")?;
    let latest_start = now.plus(slack);
    if [issued, not_before].into_iter().flatten().any(|start| start > latest_start) {
        return Err(TimeFault::NotYetValid);
    }
    let starts = issued.or(not_before).unwrap_or(now);
    if starts >= expires {
        return Err(TimeFault::Reversed);
    }
    if expires.since(starts) > u64::from(lifetime_max.seconds()) {
        return Err(TimeFault::TooLong);
    }
    Ok(expires)
}

/// Returns a time, or `None` if it is missing.
fn time(payload: &Map<String, Value>, name: &'static str) -> Result<Option<UnixTime>, TimeFault> {
    let time = payload.get(name);
    time.map(|value| numeric_date(value).ok_or(TimeFault::Malformed(name))).transpose()
}
