//! Keys of the node itself: listeners, signing keys, storage and limits.

use super::super::shape::{Kind, Shape, defaulted, optional, required};

/// The maximum lifetime of an access token in seconds. Services that verify tokens offline accept a
/// revoked token until it expires.
pub(in crate::config) const ACCESS_TOKEN_SECONDS_MAX: u32 = 3_600;

const ALGORITHMS: Kind = Kind::Choice(&["ES256", "EdDSA", "PS256", "RS256"]);

pub(super) static LISTEN: Shape = Shape {
    fields: &[
        defaulted(
            "public",
            Kind::Text,
            "127.0.0.1:8443",
            "Address and port of the public OAuth endpoints.",
        ),
        optional(
            "mtls",
            Kind::Text,
            "Address and port for clients that authenticate with a certificate (RFC 8705).",
        ),
        optional(
            "peer",
            Kind::Text,
            "Address and port for other nodes, such as `0.0.0.0:8445`. A region on a single machine \
             needs none.",
        ),
        defaulted(
            "admin",
            Kind::Text,
            "unix:admin.sock",
            "Where the operator's service listens: `unix:PATH` or address and port. The default is \
             in the directory of an SQLite database, or else of the region file.",
        ),
        defaulted(
            "operations",
            Kind::Text,
            "127.0.0.1:9090",
            "Address and port of `/livez`, `/readyz`, `/metrics` and `/jwks`, over plain HTTP.",
        ),
        defaulted(
            "operations_public",
            Kind::Flag,
            "false",
            "Whether `operations` may be an address that other machines can reach, for the probes \
            of Kubernetes and for a metrics collector. It answers every client: restrict access to \
            it by a firewall or network policy.",
        ),
        optional(
            "tls",
            Kind::Table(&TLS),
            "Certificate of the public endpoints. Needed unless `plain_http` is set.",
        ),
        defaulted(
            "plain_http",
            Kind::Flag,
            "false",
            "Serve the public endpoints without TLS, only on loopback: behind a proxy on the same \
            machine, or for development.",
        ),
    ],
};

pub(super) static TLS: Shape = Shape {
    fields: &[
        required("certificate", Kind::Text, "PEM file of the certificate chain, leaf first."),
        required("private_key", Kind::Text, "PEM file of its private key."),
    ],
};

pub(super) static KEYS: Shape = Shape {
    fields: &[
        required(
            "provider",
            Kind::Choice(&["pkcs11", "software"]),
            "Where signing keys are stored. `software` is for development. The node never falls \
            back from one provider to the other.",
        ),
        optional("software", Kind::Table(&SOFTWARE), "Needed with `provider = \"software\"`."),
        optional("pkcs11", Kind::Table(&PKCS11), "Needed with `provider = \"pkcs11\"`."),
        optional("access_token", Kind::Table(&ACCESS_TOKEN), "The key that signs access tokens."),
        defaulted(
            "certificates",
            Kind::Flag,
            "false",
            "Whether `/jwks` contains a certificate (`x5c`) of each key, for software that takes \
            keys only from certificates, such as Ceph. The certificates are unsigned (RFC 9925).",
        ),
    ],
};

static SOFTWARE: Shape = Shape {
    fields: &[
        required("file", Kind::Text, "The encrypted key file, created by `exequatur init`."),
        required("passphrase_file", Kind::Text, "File with the passphrase of the key file."),
    ],
};

static PKCS11: Shape = Shape {
    fields: &[
        required("module", Kind::Text, "The PKCS#11 library of the HSM."),
        required(
            "slot",
            Kind::Text,
            "The slot: the label of its token, or a PKCS#11 URI (RFC 7512) such as \
            `pkcs11:token=eu-central;serial=0a1b`, with `token`, `serial`, `manufacturer`, `model` \
            or `slot-id`.",
        ),
        required("pin_file", Kind::Text, "File with the PIN of the slot's user."),
        defaulted(
            "sessions",
            Kind::Integer(1, 64),
            "4",
            "Number of sessions that sign in parallel, each on its own thread.",
        ),
        defaulted(
            "session_copies",
            Kind::Flag,
            "false",
            "Whether each session copies the keys inside the HSM and signs with its own copies. \
            This is faster on some devices, by a third on SoftHSM2. A copy is removed a minute \
            after its key, or when the node stops.",
        ),
    ],
};

static ACCESS_TOKEN: Shape = Shape {
    fields: &[
        defaulted("algorithm", ALGORITHMS, "ES256", "Signature algorithm of access tokens."),
        defaulted(
            "signing",
            Kind::Choice(&["delegated", "key-store"]),
            "key-store",
            "What signs access tokens. \"delegated\" is for a slow HSM: a key in the node's \
            memory signs. It is replaced every 4h, and the HSM's identity key certifies it in the \
            ledger.",
        ),
        defaulted(
            "rotate_every",
            Kind::Duration,
            "30d",
            "How long a key signs before it is replaced. Applies to keys of every purpose.",
        ),
        defaulted(
            "overlap",
            Kind::Duration,
            "2h",
            "How long a replaced key stays published: at least the longest token lifetime.",
        ),
    ],
};

pub(super) static STORE: Shape = Shape {
    fields: &[
        required(
            "url",
            Kind::Text,
            "`sqlite:/path/to/file` for one node, or `postgres://user@host/database` for one node \
            or for several with `listen.peer`. With `host1:5432,host2:5432`, a node uses the \
            server that can write. The URL must not contain a password. A server on another \
            machine must prove its name with a certificate, unless the URL contains a weaker \
            `sslmode`. `sslrootcert=/path/to/ca.pem` names a private CA.",
        ),
        optional(
            "user_file",
            Kind::Text,
            "File with the name of the database's user, instead of a user in `url`. The node reads \
            it again together with `password_file`, so the user can change while the node runs.",
        ),
        optional(
            "password_file",
            Kind::Text,
            "File with the password of the database's user. The node reads it again when it \
            connects, so the password can change while the node runs.",
        ),
    ],
};

pub(super) static AUDIT: Shape = Shape {
    fields: &[
        defaulted(
            "keep",
            Kind::Duration,
            "400d",
            "How long personal data in audit records is kept. The audit log stays verifiable after \
            its removal.",
        ),
        defaulted(
            "on_loss",
            Kind::Choice(&["continue", "halt"]),
            "continue",
            "What a node does when the database has lost audit records that no node can save \
            again. It records the loss, ends the affected tokens and all stored logins, and issues \
            (\"continue\"). Or it issues nothing until `exequatur audit new-origin` does that.",
        ),
        optional(
            "stream",
            Kind::List(&Kind::Table(&AUDIT_STREAM)),
            "Copies the events of the audit log, without personal data, to a file or to standard \
            output, for a log collector or SIEM.",
        ),
    ],
};

static AUDIT_STREAM: Shape = Shape {
    fields: &[
        required("name", Kind::Name, "Name of the stream in logs and metrics."),
        required(
            "to",
            Kind::Text,
            "`file:/path/to/events.jsonl`, or `stdout` for the standard output of the node. A new \
            file is created when the old one is renamed.",
        ),
        defaulted(
            "format",
            Kind::Choice(&["json", "ocsf"]),
            "ocsf",
            "One JSON object per line: an event of the Open Cybersecurity Schema Framework \
            (`ocsf`), or the record as `exequatur audit show` prints it (`json`).",
        ),
        optional(
            "events",
            Kind::List(&EVENTS),
            "The events to copy. Without it, all events are copied.",
        ),
    ],
};

/// The names of all [`EventKind`](exequatur_audit::EventKind)s.
const EVENTS: Kind = Kind::Choice(&[
    "token_authorized",
    "signing_failed",
    "token_withheld",
    "refused",
    "client_authenticated",
    "client_authenticated_counted",
    "refused_counted",
    "token_revoked",
    "login_ended",
    "provider_revoked",
    "operator_revoked",
    "operator_acting",
    "operator_acted",
    "operator_refused",
    "log_continued",
    "records_lost",
    "drill_ended",
    "rules_withdrawn",
    "node_started",
    "key_made",
    "key_destroyed",
]);

pub(super) static REVOCATION: Shape = Shape {
    fields: &[
        defaulted(
            "max_staleness",
            Kind::Duration,
            "10s",
            "Age at which the revocation view is stale. The region then refuses cross-border \
            requests.",
        ),
        defaulted(
            "on_stale",
            Kind::Choice(&["local", "refuse"]),
            "local",
            "Whether requests for this region's own users are served (\"local\") or refused while \
            the view is stale.",
        ),
        defaulted(
            "stale_ttl",
            Kind::Duration,
            "60s",
            "Maximum lifetime of tokens issued while the view is stale; at most 1h.",
        ),
        defaulted(
            "local_max",
            Kind::Duration,
            "1h",
            "Age of the view at which \"local\" ends and the region refuses every request; at \
            most 24h.",
        ),
    ],
};

pub(super) static STATUS_LIST: Shape = Shape {
    fields: &[
        defaulted(
            "ttl",
            Kind::Duration,
            "60s",
            "How long a service may use a status list before it fetches the list again; at most \
            1h. A copy older than five times this value must not be used.",
        ),
        defaulted(
            "publish_every",
            Kind::Duration,
            "10s",
            "Interval at which changed status lists are published; at most 60s, and no longer \
            than `ttl`.",
        ),
    ],
};

pub(super) static LIMITS: Shape = Shape {
    fields: &[
        defaulted(
            "access_token_ttl",
            Kind::Duration,
            "300s",
            "Lifetime of access tokens for resources without `ttl`; at most 1h.",
        ),
        defaulted(
            "connections",
            Kind::Integer(1, 100_000),
            "4096",
            "Maximum number of concurrent connections to the public endpoints.",
        )
        .operational(),
        defaulted(
            "requests_in_flight",
            Kind::Integer(1, 100_000),
            "1024",
            "Maximum number of concurrent requests. Further requests get status 503.",
        )
        .operational(),
        optional(
            "rate",
            Kind::Table(&RATE),
            "Request rate of clients without `rate` in their own table.",
        ),
    ],
};

pub(super) static RATE: Shape = Shape {
    fields: &[
        defaulted(
            "per_second",
            Kind::Integer(1, 1_000_000),
            "1000",
            "Average number of requests per second.",
        ),
        defaulted(
            "burst",
            Kind::Integer(1, 1_000_000),
            "2000",
            "Maximum number of requests in a burst.",
        ),
    ],
};
