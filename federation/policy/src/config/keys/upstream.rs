//! Keys of a global identity provider.

use super::{
    super::shape::{Kind, Shape, defaulted, optional, required},
    POINTERS, TEXTS, VERIFIABLE_ALGORITHMS,
};

/// The names of the presets, in the order of the documentation.
pub(in crate::config) const PRESETS: [&str; 10] = [
    "auth0",
    "cognito",
    "entra",
    "github-actions",
    "gitlab-ci",
    "google",
    "keycloak",
    "kubernetes",
    "okta",
    "spiffe",
];

pub(super) static UPSTREAM: Shape = Shape {
    fields: &[
        required("name", Kind::Name, "Its name in rules, records and federation.toml."),
        optional(
            "preset",
            Kind::Choice(&PRESETS),
            "The provider's product. It sets the defaults of `algorithms` and `profile`. Without \
            a preset, tokens must be RFC 9068 access tokens or OpenID Connect ID tokens. The \
            presets are by documentation: they were not tried with the real providers.",
        ),
        required(
            "issuer",
            Kind::Text,
            "The exact `iss` of its tokens: an https URL, or http on loopback for development. \
             With `tenants`, `{tenant}` stands for the tenant.",
        ),
        optional(
            "tenants",
            Kind::List(&Kind::Name),
            "Accepted tenants. Each one replaces `{tenant}` in `issuer`.",
        ),
        optional(
            "algorithms",
            VERIFIABLE_ALGORITHMS,
            "Accepted signature algorithms. By default the preset's, else RS256 and ES256.",
        ),
        optional("acr", Kind::Table(&ACR), "Its authentication context classes."),
        optional(
            "scopes",
            Kind::Either(&[Kind::Choice(&["token", "policy"]), Kind::MapOf(&TEXTS)]),
            "\"token\" (the default): the global token must contain each scope by its name in \
            this region. \"policy\": the token's scopes are ignored, and a client that may use a \
            resource gets all of its scopes. A table: maps scopes of the token to scopes of this \
            region. With a preset for workloads, whose tokens have no scopes, the default is \
            \"policy\".",
        ),
        optional(
            "required_claims",
            MARKERS,
            "Conditions on the claims of its tokens. All must hold, otherwise the token is refused. \
            Required with the presets \"github-actions\" and \"gitlab-ci\", to name the owner of \
            the jobs.",
        ),
        optional(
            "logout_audience",
            TEXTS,
            "`aud` values of the logout tokens that the region accepts at `/logout`: its client \
            ids at the provider (OpenID Connect Back-Channel Logout). By default it accepts none.",
        ),
        optional(
            "forward_logouts",
            Kind::MapOf(&Kind::Text),
            "Regions that logout tokens are forwarded to, each with the URL of its `/logout`. For \
            a provider that notifies only one URL. The tokens identify users. None by default.",
        ),
        optional(
            "jwks_uri",
            Kind::Text,
            "URL of the provider's keys. By default the one in its discovery document.",
        ),
        optional(
            "ca_file",
            Kind::Text,
            "PEM file of the CAs that verify the provider's TLS certificate. By default the \
            system's.",
        )
        .operational(),
        defaulted(
            "identity_assertions",
            Kind::Flag,
            "false",
            "Whether the region accepts the provider's identity assertions (ID-JAG) as grants. \
            The client needs the grant \"jwt-bearer\", and the assertion must be issued for that \
            client.",
        ),
        optional(
            "introspection",
            Kind::Table(&INTROSPECTION),
            "Checks each token at the provider's introspection endpoint (RFC 7662) instead of by \
            signature. For opaque tokens. Only one upstream may have it.",
        ),
        defaulted(
            "clock_slack",
            Kind::Duration,
            "5s",
            "How far its clock may be ahead; at most 60s.",
        ),
        optional(
            "lifetime_max",
            Kind::Duration,
            "Longest lifetime (`exp` minus `iat`) of a token that is accepted. By default 29h with \
             the preset \"entra\", whose tokens live up to 28h, else 24h.",
        ),
        optional(
            "profile",
            Kind::Table(&PROFILE),
            "Locations of data in the provider's tokens, where they differ from the preset.",
        ),
    ],
};

static INTROSPECTION: Shape = Shape {
    fields: &[
        required("endpoint", Kind::Text, "Its introspection endpoint."),
        required("client_id", Kind::Text, "The region's client id at the provider."),
        required("secret_file", Kind::Text, "File with the client's secret, for its owner alone.")
            .operational(),
        defaulted(
            "post",
            Kind::Flag,
            "false",
            "Whether the region sends id and secret in the body (`client_secret_post`) instead of \
            the `Authorization` header. For providers that do not decode the header, and so refuse \
            secrets with characters such as `+` and `/`.",
        ),
        defaulted(
            "audience_optional",
            Kind::Flag,
            "false",
            "Whether a token is accepted if the response names no audience. Only for a provider \
            that serves this federation alone: otherwise its tokens for other services are \
            accepted too.",
        ),
    ],
};

static ACR: Shape = Shape {
    fields: &[
        required(
            "order",
            TEXTS,
            "Known `acr` values, weakest first. A value that is not listed is weaker than all.",
        ),
        optional(
            "from_amr",
            Kind::MapOf(&Kind::Text),
            "For tokens without `acr`: maps a method of `amr` to an authentication context class, \
            as in { otp = \"…\" }. If there are several, the strongest applies.",
        ),
    ],
};

static PROFILE: Shape = Shape {
    fields: &[
        optional("access_typ", TEXTS, "`typ` headers of access tokens, without `application/`."),
        optional("access_typ_absent", Kind::Flag, "Whether access tokens may have no `typ`."),
        optional("id_typ", TEXTS, "`typ` headers of ID tokens; absent is always accepted."),
        optional(
            "access_markers",
            MARKERS,
            "Conditions that identify an access token. All must hold.",
        ),
        optional("id_markers", MARKERS, "Conditions that identify an ID token. All must hold."),
        optional("audience", POINTERS, "Location of the audience in an access token."),
        optional("client", POINTERS, "Location of the client that the token was issued to."),
        optional("subject", POINTERS, "Location of the subject."),
        optional("session", POINTERS, "Location of the session."),
        optional("scope", POINTERS, "Location of the scope: a text or an array."),
        optional("acr", POINTERS, "Location of the authentication context class."),
        optional("service", MARKERS, "Conditions that identify a service's token. One is enough."),
        optional(
            "person",
            MARKERS,
            "Conditions that identify a person's token, such as `auth_time` or `sid`. One is \
            enough. A token that also meets one of `service` is refused.",
        ),
        optional("tenant", Kind::Pointer, "The claim that must equal the tenant."),
    ],
};

pub(super) const MARKERS: Kind = Kind::List(&Kind::Table(&MARKER));

static MARKER: Shape = Shape {
    fields: &[
        required(
            "at",
            Kind::Pointer,
            "Location to check. Write exactly one of the other keys with it.",
        ),
        optional("present", Kind::Flag, "true: a value is present. false: none is."),
        optional("equals", Kind::Text, "The value is this text."),
        optional("one_of", TEXTS, "The value is one of these texts."),
        optional("starts_with", Kind::Text, "The value starts with this text."),
        optional("ends_with", Kind::Text, "The value ends with this text."),
        optional("same_as", Kind::Pointer, "The value equals the value at this location."),
    ],
};
