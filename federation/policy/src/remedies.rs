//! What to change at a provider after a refusal, in the words of the provider's own console.

/// The remedies for one product. Each text follows the cause of a refusal, and may be empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Remedies {
    /// The token lacks the region's audience.
    pub audience: &'static str,
    /// The login is too weak, too old or undated.
    pub authentication: &'static str,
    /// The introspection endpoint calls the token inactive.
    pub inactive: &'static str,
    /// The logouts of a client do not arrive.
    pub logout: &'static str,
    /// The token has no mark of a person.
    pub person: &'static str,
    /// The token lacks a scope.
    pub scope: &'static str,
    /// A logout token names no session. Empty if the product is not known to be able to.
    pub session: &'static str,
    /// The token has no subject.
    pub subject: &'static str,
}

impl Remedies {
    /// For Keycloak 26.7.
    pub(crate) const KEYCLOAK: Self = Self {
        audience: "In Keycloak, add an Audience mapper with that value to a client scope of the client",
        authentication: "In a default realm of Keycloak, a login by SSO cookie has the `acr` \"0\", and \
                         a password grant has no `auth_time`",
        inactive: "Keycloak says so of a valid token too if `aud` lacks the client that asks: add an \
                   Audience mapper for `introspection.client_id`",
        logout: "In Keycloak, set the client's \"Backchannel logout URL\", and turn \"Front channel \
                 logout\" off",
        person: "In Keycloak, the exchanged token of a service looks like this. For people with \
                 lightweight tokens, turn on \"Add to lightweight access token\" in the mapper \
                 `auth_time` of the client scope `basic`",
        scope: "In Keycloak, create a client scope of that name with \"Include in token scope\", and \
                assign it to the client",
        session: "In Keycloak, turn on the client's \"Backchannel logout session required\"",
        subject: "In Keycloak, assign the client scope `basic`, and for lightweight tokens turn on \
                  \"Add to lightweight access token\" in its mapper `sub`",
    };
}

/// Returns a text followed by a remedy, if there is one.
#[must_use]
pub fn with_remedy(text: &str, remedy: &str) -> String {
    if remedy.is_empty() { text.to_owned() } else { format!("{text}. {remedy}") }
}
