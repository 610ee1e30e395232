//! The keys of a `[[provider]]`. The module `provider` compiles them.

use exequatur_verify::jose::VerifiableAlgorithm;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    home_region::HomeTable,
    key::{Key, List, Map, Required},
    preset::Product,
    profile::{MarkerTable, ProfileTable},
    scalar::{AuthoritiesFile, BearerTokenFile, KeySetFile, Name, OneOf, Period, SecretFile},
    schema::{Mark, Scope},
    security_events::SecurityEventsTable,
    user_api::UserApiTable,
};

#[derive(Deserialize, JsonSchema)]
pub(super) struct ProviderTable {
    /// Its name in rules and records.
    #[schemars(transform = Mark::Id)]
    pub(super) name: Required<Name>,
    /// The provider's product. It sets the defaults of `algorithms` and `profile`. Without a
    /// preset, tokens must be RFC 9068 access tokens or OpenID Connect ID tokens. "entra" is for Entra ID
    /// and External ID. "workload" is for other platforms whose issuer signs only for jobs. "dex" accepts
    /// ID tokens as access tokens, because they cannot be told apart.
    pub(super) preset: Key<Product>,
    /// The exact `iss` of its tokens. Without `jwks_uri` or `jwks_file`, it must be an https URL, or
    /// http on loopback for development. With `tenants`, `{tenant}` stands for the tenant.
    /// Pseudonyms and revocations depend on this value.
    pub(super) issuer: Required<String>,
    /// `aud` values of its tokens for this region. A token must contain one of them.
    pub(super) audience: Required<List<String>>,
    /// Which of its users and services belong to this region. Only that region exchanges their tokens.
    /// By default all users, and no services.
    #[schemars(extend("default" = {}))]
    pub(super) home_region: Key<HomeTable>,
    /// Other values of `iss` under which the provider issues tokens for the same users, such as
    /// those of its replicas. An alias that is an https URL has its own discovery document, unless
    /// `jwks_uri` or `jwks_file` is set. Any other has the keys of `issuer`. None by default.
    pub(super) issuer_aliases: Key<List<String>>,
    /// Accepted tenants. Each one replaces `{tenant}` in `issuer`.
    pub(super) tenants: Key<List<Name>>,
    /// Accepted signature algorithms. By default the preset's, else RS256 and ES256.
    pub(super) algorithms: Key<List<OneOf<VerifiableAlgorithm>>>,
    /// Its authentication context classes.
    pub(super) acr: Key<AcrTable>,
    /// "token" (the default): the global token must contain each scope by its name in this region.
    /// "policy": the token's scopes are ignored, and a client that may use a resource gets all of
    /// its scopes. A table: maps scopes of the token to scopes of this region. With a preset for
    /// workloads, whose tokens have no scopes, the default is "policy".
    pub(super) scopes: Key<Scopes>,
    /// Requirements on the claims of its tokens. All must be met, otherwise the token is refused.
    /// Required for issuers that serve everybody, such as GitHub and Google, to name the owner of the
    /// jobs or the domain of the users.
    pub(super) required_claims: Key<List<MarkerTable>>,
    /// Risks that are meant, and would otherwise be errors. "every-account": everybody who opens an account
    /// at an issuer such as Google is a user. "every-job": the issuer signs only for your own jobs, and a
    /// client may be open to all of them. "shared-audience": whoever receives a service's token for
    /// `audience` can authenticate with it as that service's client. None by default.
    #[schemars(transform = Mark::NotInCopy)]
    pub(super) accept: Key<List<Risk>>,
    /// Audience and age of its tokens that authenticate clients (`auth.provider`).
    #[schemars(extend("default" = {}))]
    pub(super) client_assertion: Key<AssertionTable>,
    /// `aud` values of the logout tokens that the region accepts at `/logout` (OpenID Connect
    /// Back-Channel Logout): the provider's ids of all clients at which users log in. A provider notifies
    /// only those, and not a client that merely stands for the region. By default it accepts none.
    #[schemars(transform = Mark::NotInInvite)]
    pub(super) logout_audience: Key<List<String>>,
    /// Regions that logout tokens are forwarded to, each with the URL of its `/logout`. For a
    /// provider that notifies only one URL. The tokens identify users. None by default.
    #[schemars(transform = Mark::NotInInvite)]
    #[schemars(transform = Mark::NotInCopy)]
    pub(super) forward_logouts: Key<Map<String>>,
    /// The transmitter whose security events the region accepts at `/events` (RFC 8935), and whose
    /// requests at `/global-token-revocation`. By default it accepts none.
    #[schemars(transform = Mark::NotInInvite)]
    pub(super) security_events: Key<SecurityEventsTable>,
    /// The API at which the region asks whether a user is still enabled, before it refreshes a login. A
    /// disabled or deleted user loses all logins and tokens. Stand-ins store no logins, and do not get it.
    #[schemars(transform = Scope::Operational)]
    #[schemars(transform = Mark::NotInInvite)]
    #[schemars(transform = Mark::NotInCopy)]
    pub(super) user_api: Key<UserApiTable>,
    /// URL of the provider's keys. By default the one in its discovery document.
    pub(super) jwks_uri: Key<String>,
    /// File in `folders.secrets` with the provider's keys as a JWK set, in place of a URL. The node reads it again
    /// whenever it would fetch the keys.
    pub(super) jwks_file: Key<KeySetFile>,
    /// PEM file of CAs that verify the provider's TLS certificate in addition to the system's, or of
    /// that certificate itself.
    #[schemars(transform = Scope::Operational)]
    pub(super) ca_file: Key<AuthoritiesFile>,
    /// File in `folders.secrets` with a bearer token for the provider's discovery document and keys, as Kubernetes
    /// requires. It is read for each fetch. Only the server of `jwks_uri`, or else of `issuer`,
    /// gets the token.
    #[schemars(transform = Scope::Operational)]
    pub(super) bearer_token_file: Key<BearerTokenFile>,
    /// Whether the region accepts the provider's identity assertions (ID-JAG) as grants. The client
    /// needs the grant "jwt-bearer", and the assertion must be issued for that client.
    #[schemars(extend("default" = false))]
    pub(super) identity_assertions: Key<bool>,
    /// Checks each token at the provider's introspection endpoint (RFC 7662) instead of by
    /// signature. For opaque tokens. Only one provider may have it. The checks of `preset` apply to the
    /// responses. Logout tokens and security events are still checked by signature.
    #[schemars(transform = Mark::NotInInvite)]
    pub(super) introspection: Key<IntrospectionTable>,
    /// How far its clock may be ahead; at most 60s.
    #[schemars(extend("default" = "5s"))]
    pub(super) clock_slack: Key<Period>,
    /// Longest lifetime (`exp` minus `iat`) of a token that is accepted. By default 29h with the
    /// preset "entra", whose tokens live up to 28h, else 24h.
    pub(super) lifetime_max: Key<Period>,
    /// Locations of data in the provider's tokens, where they differ from the preset.
    #[schemars(extend("default" = {}))]
    pub(super) profile: Key<ProfileTable>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Risk {
    EveryAccount,
    EveryJob,
    SharedAudience,
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum Scopes {
    Source(ScopeSource),
    Map(Map<List<String>>),
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ScopeSource {
    Token,
    Policy,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct IntrospectionTable {
    /// Its introspection endpoint.
    pub(super) endpoint: Required<String>,
    /// The region's client id at the provider.
    #[schemars(transform = Mark::NotInCopy)]
    pub(super) client_id: Required<String>,
    /// File in `folders.secrets` with the client's secret, for its owner alone.
    #[schemars(transform = Scope::Operational)]
    pub(super) secret_file: Required<SecretFile>,
    /// Whether the region sends id and secret in the body (`client_secret_post`) instead of the
    /// `Authorization` header. For providers that do not decode the header, and so refuse secrets
    /// with characters such as `+` and `/`.
    #[schemars(extend("default" = false))]
    pub(super) post: Key<bool>,
    /// Whether a token is accepted if the response names no audience. Only for a provider that
    /// serves this federation alone: otherwise its tokens for other services are accepted too.
    #[schemars(extend("default" = false))]
    pub(super) audience_optional: Key<bool>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct AcrTable {
    /// Known `acr` values, weakest first. A value that is not listed is weaker than all.
    pub(super) order: Required<List<String>>,
    /// For tokens without `acr`: maps a method of `amr` to an authentication context class, as in {
    /// otp = "…" }. If there are several, the strongest applies.
    pub(super) from_amr: Key<Map<String>>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct AssertionTable {
    /// Values of `aud` that are accepted in place of the region's issuer, for platforms that do not
    /// let a job choose it. Every other recipient of such a token can then authenticate with it
    /// here. None by default.
    pub(super) audience: Key<List<String>>,
    /// Longest time after `iat` in which a token authenticates a client. Raise it for jobs that get
    /// one token for their whole duration.
    #[schemars(extend("default" = "1h"))]
    pub(super) age_max: Key<Period>,
}

impl ProviderTable {
    pub(super) fn accepts(&self, risk: Risk) -> bool {
        self.accept.values().contains(&risk)
    }

    /// Returns whether anything is verified with the provider's keys.
    pub(super) fn needs_keys(&self) -> bool {
        !self.introspection.is_set
            || self.logout_audience.is_set
            || self.security_events.get().is_some_and(|events| !events.jwks_uri.is_set)
    }
}
