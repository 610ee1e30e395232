//! Keys of resources and clients.

use super::{
    super::shape::{Kind, Shape, defaulted, optional, required},
    TEXTS, VERIFIABLE_ALGORITHMS,
    node::RATE,
    upstream::MARKERS,
};

pub(super) static RESOURCE: Shape = Shape {
    fields: &[
        required("id", Kind::Text, "`resource` of a request and `aud` of its tokens: a URI."),
        optional("audience", Kind::Text, "A short name for the request parameter `audience`."),
        defaulted(
            "token",
            Kind::Choice(&["jwt", "opaque", "wrapped"]),
            "jwt",
            "What anyone who holds one of its tokens can read. \"jwt\": all claims. \"wrapped\": \
            all claims except personal ones. \"opaque\": nothing. Introspection returns the rest, \
            in this region only.",
        ),
        defaulted(
            "typ",
            Kind::Choice(&["at+jwt", "JWT"]),
            "at+jwt",
            "`typ` in the header of its tokens. \"JWT\" is for services that refuse the type of \
            RFC 9068, such as those that use libjwt.",
        ),
        optional(
            "algorithm",
            Kind::Choice(&["PS256", "RS256"]),
            "Signature algorithm of its tokens, for a service that cannot verify \
            `keys.access_token.algorithm`. The region needs a key for it: run `exequatur init` \
            again.",
        ),
        optional("scopes", TEXTS, "Scopes that the service supports. None by default."),
        optional(
            "authorization_details",
            Kind::MapOf(&Kind::MapOf(&TEXTS)),
            "Authorization details that the service supports (RFC 9396): each type with its \
            allowed members and their allowed values. The global token must contain the requested \
            details, unless `scopes` of its upstream is \"policy\". None by default.",
        ),
        optional(
            "claims",
            TEXTS,
            "Claims that its tokens contain, by their names in this region. None by default.",
        ),
        optional("introspect_as", TEXTS, "Clients that may introspect its tokens."),
        optional(
            "exchange_as",
            TEXTS,
            "Clients that represent the service. They may exchange its tokens for tokens of the \
            services in `calls`. None by default.",
        ),
        optional(
            "calls",
            Kind::List(&Kind::Table(&CALL)),
            "A service that this one may call for the user of a token that it has received. A \
            chain can have four calls after the first service. None by default.",
        ),
        optional(
            "introspect_in",
            TEXTS,
            "Other regions that may introspect its tokens; at most 4. They return only members of \
            the protocol, never claims. None by default.",
        ),
        defaulted(
            "sector",
            Kind::Name,
            "default",
            "Services of the same sector get the same `sub` for a person. Services of different \
            sectors get different ones.",
        ),
        defaulted(
            "subject",
            Kind::Choice(&["base64url", "lowercase"]),
            "base64url",
            "Form of `sub`. \"lowercase\": without capital letters and colons, for services that \
            make account names of it. A person's pseudonym is then written in hexadecimal digits, \
            and the client `job` is `client-job`. A change gives every user another `sub`.",
        ),
        optional("tenant", Kind::Name, "The only tenant whose users can get tokens for it."),
        optional("ttl", Kind::Duration, "Lifetime of its tokens; at most 1h."),
        optional("acr", Kind::Text, "Weakest accepted authentication context class."),
        optional("auth_age_max", Kind::Duration, "Maximum age of the user's login."),
        defaulted(
            "require_sender_constraint",
            Kind::Flag,
            "false",
            "Whether its tokens must be bound to a key.",
        ),
        optional(
            "max_staleness",
            Kind::Duration,
            "Age at which the revocation view is stale for its tokens. By default \
             revocation.max_staleness; never longer.",
        ),
        optional(
            "on_stale",
            Kind::Choice(&["local", "refuse"]),
            "\"refuse\": no token is issued while the view is stale. By default \
            revocation.on_stale. A resource can only be stricter.",
        ),
        optional(
            "local_max",
            Kind::Duration,
            "Age of the view at which the region's own users cannot get its tokens either. By \
            default revocation.local_max; never longer.",
        ),
    ],
};

static CALL: Shape = Shape {
    fields: &[
        required(
            "to",
            Kind::Text,
            "The `id` of another resource, or the name of another region. A region also needs a \
            `[[transfer]]` for the client that exchanges the token.",
        ),
        optional(
            "scopes",
            Kind::MapOf(&TEXTS),
            "Table from scopes of this resource to the scopes that each gives at the called \
            service. The next token has no other scopes. By default it has none, which only a \
            service without scopes accepts.",
        ),
    ],
};

pub(super) static CLIENT: Shape = Shape {
    fields: &[
        required("id", Kind::Text, "Its `client_id`, unique in the federation."),
        required("auth", Kind::Table(&AUTH), "The client authentication method: exactly one."),
        required(
            "grants",
            Kind::List(&Kind::Choice(&["token-exchange", "jwt-bearer", "client-credentials"])),
            "Grants that the client may use. With `[]`, it can only introspect tokens.",
        ),
        optional("resources", TEXTS, "Resources that it may request tokens for. None by default."),
        optional(
            "scopes",
            TEXTS,
            "Scopes of its resources that it may request with \"client-credentials\". None by \
            default.",
        ),
        optional("transfers", TEXTS, "Transfer rules that it may use. None by default."),
        optional(
            "upstream_ids",
            Kind::Either(&[TEXTS, Kind::MapOf(&TEXTS)]),
            "The client's ids at the global provider. A global token must name one of them as \
            audience or authorized party. By default its `id`; \"*\" accepts every token. With \
            several providers, write a table from the `name` of each `[[upstream]]` to the ids \
            there.",
        ),
        defaulted(
            "acts_as",
            Kind::Choice(&["delegate", "subject"]),
            "delegate",
            "\"delegate\": tokens name the client in `act`. \"subject\": tokens name only the \
            user.",
        ),
        defaulted(
            "bound_subject",
            Kind::Choice(&["holder", "recipient"]),
            "holder",
            "Which key-bound global tokens the client may exchange. \"holder\": tokens whose key \
            it proves. \"recipient\": also tokens that are meant for it, as a gateway receives \
            them. It must then prove a key of its own, and authenticate with a key.",
        ),
        optional(
            "refresh_for",
            Kind::Duration,
            "How long the client may use refresh tokens after a token exchange: 5m to 24h. By \
            default it gets none.",
        ),
        optional("tenant", Kind::Name, "The only tenant whose users it can get tokens for."),
        optional("rate", Kind::Table(&RATE), "The client's request rate. By default limits.rate."),
    ],
};

static AUTH: Shape = Shape {
    fields: &[
        optional(
            "attester",
            Kind::Text,
            "File or URL of the client attester's public keys, as a JWK set. Each client instance \
            proves a key of its own (`attest_jwt_client_auth`).",
        ),
        optional(
            "private_key_jwt",
            Kind::Text,
            "File or URL of the client's public keys, as a JWK set. The client signs assertions \
            with a private key.",
        ),
        optional(
            "secret_hash_file",
            Kind::Text,
            "File with one or two salted hashes of its secret, one a line, as `exequatur client \
             secret` prints them.",
        ),
        optional("secret_sha256", TEXTS, "The same hashes, written in this file."),
        optional(
            "certificate",
            Kind::Text,
            "PEM file with the client's certificate, or with two during a replacement. Their \
            issuer is not checked. The node reads the file at start. The client connects to \
            `listen.mtls`.",
        ),
        optional(
            "certificate_authority",
            Kind::Text,
            "PEM file with the CAs that sign the client's certificates. Add the name in the \
            certificate as `dns_name` or `uri_name`. The client connects to `listen.mtls`.",
        ),
        optional("dns_name", Kind::Text, "DNS name in its certificates."),
        optional("uri_name", Kind::Text, "URI in its certificates, such as a SPIFFE id."),
        optional(
            "upstream",
            Kind::Text,
            "Name of the `[[upstream]]` that issues the client's tokens, such as a Kubernetes \
            cluster. The client sends such a token as `client_assertion`, with the region's issuer \
            as its only `aud`. Add `subject`.",
        ),
        optional("subject", Kind::Text, "The exact `sub` of its tokens from `upstream`."),
        optional(
            "required_claims",
            MARKERS,
            "Conditions on other claims of its tokens from `upstream`. All must hold, in addition \
            to those of the `[[upstream]]`.",
        ),
        defaulted(
            "post",
            Kind::Flag,
            "false",
            "Whether the client may also send its secret in the body (`client_secret_post`).",
        ),
        defaulted(
            "assertion_audience",
            Kind::Choice(&["issuer", "issuer-or-token-endpoint"]),
            "issuer",
            "Accepted `aud` values of its assertions. \"issuer-or-token-endpoint\" is for \
            libraries that still send the token endpoint.",
        ),
        optional(
            "algorithms",
            VERIFIABLE_ALGORITHMS,
            "Signature algorithms of its assertions or attestations. By default all that its keys can verify.",
        ),
    ],
};

pub(super) static STAND_IN: Shape = Shape {
    fields: &[
        required(
            "region",
            Kind::Text,
            "The other region, whose `stand_ins` in federation.toml name this one.",
        ),
        required(
            "file",
            Kind::Text,
            "An unchanged copy of that region's file. The node opens no path that the copy names.",
        ),
        optional(
            "files",
            Kind::MapOf(&Kind::Text),
            "Table from each path that the copy names for clients, conditions and `ca_file` to the \
            file that this region reads in its place. None by default.",
        ),
        optional(
            "introspection",
            Kind::Table(&STAND_IN_CREDENTIALS),
            "This region's own credentials at the provider that has `introspection` in the copy.",
        ),
        optional(
            "shared_resources",
            TEXTS,
            "Resources of the copy that this region, or another one that it stands in for, has too. \
            The copy then decides who gets tokens for them that this region's key signs. By \
            default such a resource is an error.",
        ),
    ],
};

static STAND_IN_CREDENTIALS: Shape = Shape {
    fields: &[
        required(
            "endpoint",
            Kind::Text,
            "The only URL that gets the secret. The copy must name the same.",
        ),
        required("client_id", Kind::Text, "This region's client id at the provider."),
        required("secret_file", Kind::Text, "File with the client's secret, for its owner alone."),
    ],
};
