//! Tokens that their provider introspects (RFC 7662), instead of a signature.

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_policy::{
    claims::GlobalClaims,
    trust::{Provider, TimeFault, check_times},
};
use exequatur_verify::jose::{JsonError, parse_object};
use serde_json::Value;

use super::VerifiedToken;

/// The time for which a token without `exp` is valid after each introspection. It is the default
/// lifetime of a region's own tokens.
const ENDLESS_LIFETIME: Ttl = Ttl::from_seconds(300);
/// The names of refresh tokens in the members `token_type` and `typ`.
const REFRESH_TOKENS: [&str; 3] = ["refresh", "refresh_token", "offline"];

/// The provider's introspection response is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoAnswer {
    /// The response does not say if the token is active.
    #[error("the introspection response is not a JSON object with a boolean member `active`")]
    Malformed,
    /// A time is malformed.
    #[error(
        "`exp`, `iat` or `nbf` of the introspection response is not a number of seconds, or they \
         contradict each other"
    )]
    Times,
    /// The response about this token exceeds a limit of the reader.
    #[error("the introspection response is too large: {0}")]
    TooLarge(JsonError),
}

impl VerifiedToken {
    /// Reads a provider's introspection response about the token with this digest (RFC 7662 section
    /// 2.2). `now` is the time of the request. Returns `None` if the token is not active or is not
    /// an access token: providers answer for refresh tokens as well.
    ///
    /// Only `active` is required. The provider confirms the token at this time, so a token without
    /// `iat` counts as issued now. A token without `exp` is valid for five minutes.
    pub fn from_introspection(
        digest: [u8; 32],
        provider: &Provider,
        answer: &[u8],
        now: UnixTime,
    ) -> Result<Option<Self>, NoAnswer> {
        let mut members = parse_object(answer).map_err(|fault| {
            if fault.exceeds_limit() { NoAnswer::TooLarge(fault) } else { NoAnswer::Malformed }
        })?;
        let active = members.remove("active").and_then(|active| active.as_bool());
        if !active.ok_or(NoAnswer::Malformed)? {
            return Ok(None);
        }
        // Some providers write absent members as `null`.
        members.retain(|_, value| !value.is_null());
        let text = |name: &str| members.get(name).and_then(Value::as_str);
        let is_access =
            text("token_use").is_none_or(|used| ["access", "access_token"].contains(&used));
        let is_refresh = ["token_type", "typ"]
            .into_iter()
            .filter_map(text)
            .any(|kind| REFRESH_TOKENS.iter().any(|refresh| kind.eq_ignore_ascii_case(refresh)));
        if !is_access || is_refresh {
            return Ok(None);
        }
        let issuer = text("iss").unwrap_or(&provider.issuer).to_owned();
        members.entry("iat").or_insert_with(|| now.seconds().into());
        members.entry("exp").or_insert_with(|| now.plus(ENDLESS_LIFETIME).seconds().into());
        let times = check_times(&members, now, provider.clock_slack, provider.lifetime_max);
        if times.is_err_and(TimeFault::is_malformed) {
            return Err(NoAnswer::Times);
        }
        Ok(Some(Self {
            digest,
            issuer,
            kid: None,
            verified_by: None,
            // The response contains no header.
            typ: provider.profile.access_typ.first().cloned(),
            claims: GlobalClaims::new(members),
        }))
    }
}
