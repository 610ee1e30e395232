//! Checks that a token has the type that a request declares, by its `typ` and by the requirements of
//! the provider's profile (RFC 8725 sections 3.11 and 3.12).

use exequatur_core::{oauth::TokenType, refusal::RefusalCause};
use exequatur_policy::{
    claims::Pointer,
    trust::{Marker, Provider},
};
use serde_json::{Map, Value};

/// The reason why a token does not have the declared type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WrongKind<'policy> {
    /// The token has `events`, as only logout tokens and other security events have.
    #[error("a token with `events` is a logout token or another security event")]
    Event,
    /// The token is declared as an access token, but this member shows an ID token.
    #[error("`{0}` shows that it is an ID token, not an access token")]
    IdToken(&'static str),
    /// The provider's introspection endpoint is for access tokens.
    #[error("the provider introspects access tokens only")]
    Introspected,
    /// The payload does not meet this requirement of the profile.
    #[error("the payload must meet this requirement: {0}")]
    Marker(&'policy Marker),
    /// The profile does not list the header's `typ`.
    #[error("the profile accepts {} as `typ` of the header", describe_types(.0))]
    Typ(&'policy [String]),
}

impl WrongKind<'_> {
    pub(super) fn cause(self) -> RefusalCause {
        let member = match self {
            Self::Event | Self::IdToken(_) | Self::Introspected => None,
            Self::Marker(marker) => marker.member().map(Pointer::as_str),
            Self::Typ(_) => Some("typ"),
        };
        RefusalCause::from(self.to_string()).at(member)
    }
}

fn describe_types(typs: &[String]) -> String {
    if typs.is_empty() {
        return "no value".to_owned();
    }
    typs.iter().map(|typ| format!("`{typ}`")).collect::<Vec<_>>().join(" and ")
}

/// Checks the type of a token. `typ` is the header's value without the prefix `application/`.
pub(super) fn check_kind<'policy>(
    provider: &'policy Provider,
    kind: TokenType,
    typ: Option<&str>,
    payload: &Map<String, Value>,
) -> Result<(), WrongKind<'policy>> {
    let profile = &provider.profile;
    let (typs, absent, markers) = match kind {
        TokenType::AccessToken | TokenType::Jwt => {
            (&profile.access_typ, profile.access_typ_absent, &profile.access_markers)
        }
        // An introspection response is about an access token.
        TokenType::IdToken if provider.introspected => return Err(WrongKind::Introspected),
        TokenType::IdToken => (&profile.id_typ, true, &profile.id_markers),
    };
    let typ_fits = typ.map_or(absent, |typ| typs.iter().any(|known| known == typ));
    if !typ_fits {
        return Err(WrongKind::Typ(typs));
    }
    // A logout token may come without `typ` and look like an ID token in all but `events`, which
    // no other token has (OpenID Connect Back-Channel Logout section 2.4, RFC 8417 section 2.2).
    if payload.contains_key("events") {
        return Err(WrongKind::Event);
    }
    let unmet = markers.iter().find(|marker| !marker.holds(payload));
    if let Some(marker) = unmet {
        return Err(WrongKind::Marker(marker));
    }
    let mark = id_token_mark(provider, typ, payload).filter(|_| kind != TokenType::IdToken);
    mark.map_or(Ok(()), |member| Err(WrongKind::IdToken(member)))
}

/// Returns the member that shows an ID token, whatever marks of an access token it has too.
fn id_token_mark(
    provider: &Provider,
    typ: Option<&str>,
    payload: &Map<String, Value>,
) -> Option<&'static str> {
    let text = |name: &str| payload.get(name).and_then(Value::as_str);
    // OpenID Connect Core section 3.3.2.11.
    let hash = ["at_hash", "c_hash"].into_iter().find(|name| text(name).is_some());
    if provider.introspected {
        let is_id = |kind: &str| ["id", "id_token"].iter().any(|id| kind.eq_ignore_ascii_case(id));
        return ["token_type", "typ"]
            .into_iter()
            .find(|name| text(name).is_some_and(is_id))
            .or(hash);
    }
    // A profile without markers, or with one for the hash, says that access tokens look like ID tokens.
    let markers = &provider.profile.access_markers;
    let is_expected = || {
        markers.is_empty()
            || markers
                .iter()
                .any(|marker| matches!(marker, Marker::Present(at) if at.as_str() == "/at_hash"))
    };
    hash.filter(|_| typ != Some("at+jwt") && !is_expected())
}
