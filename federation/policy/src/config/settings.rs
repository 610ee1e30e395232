//! Settings of the node that are not part of the policy, such as listeners, keys, the database and
//! connections to providers.
//!
//! Secrets are given only as paths of files. Paths are stored as written, relative to the directory
//! of the region's file.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use exequatur_audit::{EventKind, HEARTBEAT_INTERVAL_MAX};
use exequatur_core::{aws::AwsCredentials, region::Jurisdiction, slot::SlotName, time::Ttl};
use exequatur_verify::jose::Algorithm;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::{keeping::Keeping, machine::MachineName, operator::Roles, residency::LegalBasisCode};

/// The settings of a region's node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSettings {
    /// The listeners.
    pub listen: Listen,
    /// The signing keys.
    pub keys: Keys,
    /// The region's database.
    pub store: StoreSettings,
    /// The audit log.
    pub audit: Audit,
    /// Publication of status lists.
    pub status_list: StatusLists,
    /// The connection and request limits.
    pub limits: EndpointLimits,
    /// The settings to fetch the keys of global issuers, by exact issuer.
    pub providers: BTreeMap<String, ProviderFetch>,
    /// The ledger settings.
    pub cluster: ClusterSettings,
    /// The folders of the files that a revision names.
    pub folders: FolderSettings,
    /// The admin API over TCP, if configured.
    pub admin: Option<Admin>,
    /// The table `[roles]`, if the revision has it. See [`Self::effective_roles`].
    pub roles: Option<Roles>,
    /// The proxy, or `None` for that of the environment.
    pub proxy: Option<ProxySettings>,
}

impl NodeSettings {
    /// Returns the roles of operators. Without `[roles]`, no operator has one.
    #[must_use]
    pub fn effective_roles(&self) -> Roles {
        self.roles.clone().unwrap_or_default()
    }
}

/// The paths in `[folders]`. Each is `None` for its default, which depends on the place of the region file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FolderSettings {
    /// The folder of secrets and JWK sets.
    pub secrets: Option<String>,
    /// The folder of the files of audit streams.
    pub streams: Option<String>,
    /// The folder that contains the folders of archives.
    pub archives: Option<String>,
}

/// The HTTP proxy for fetches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxySettings {
    /// The URL of the proxy, without credentials.
    pub url: String,
    /// The domains, addresses and networks that are reached directly.
    pub no_proxy: Vec<String>,
    /// The file with `USER:PASSWORD`.
    pub credentials_file: Option<String>,
}

/// The ledger settings of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// The name of the machine, if it is not that of its host.
    pub name: Option<MachineName>,
    /// The directory of the Raft log, the snapshots and the node's key.
    pub directory: String,
    /// The file outside that directory that shows whether the directory was wiped or restored.
    pub rollback_guard: String,
    /// True if neither the file nor an SQLite database places `directory`. It is then a name in the
    /// directory of the region file, which an installed node may replace with a better place.
    pub is_directory_unplaced: bool,
    /// The same for `rollback_guard`.
    pub is_guard_unplaced: bool,
    /// The host and port at which other machines of the region reach this node, if it is not
    /// `listen.peer`.
    pub address: Option<String>,
    /// The certificate that this node presents to other nodes, or `None` if the region's identity
    /// key signs one.
    pub tls: Option<TlsFiles>,
}

/// The admin API over TCP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admin {
    /// The certificate of the service.
    pub tls: TlsFiles,
    /// The PEM file of the CA that signs operators' certificates.
    pub client_ca: String,
}

/// The files of a certificate and its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The PEM file of the certificate chain.
    pub certificate: String,
    /// The PEM file of the private key.
    pub private_key: String,
}

/// Addresses of the listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listen {
    /// The address of the public OAuth endpoints. Only a tiebreaker may have none.
    pub public: Option<SocketAddr>,
    /// The transport of the public endpoints.
    pub transport: Transport,
    /// The address of the same endpoints for clients with certificates (RFC 8705).
    pub mtls: Option<SocketAddr>,
    /// The address for other nodes of the federation, or `None` if there are none.
    pub peer: Option<SocketAddr>,
    /// The address for operators on other machines, or `None` if there are none.
    pub admin: Option<SocketAddr>,
    /// The address of the health and metrics endpoints.
    pub operations: SocketAddr,
    /// The hosts that requests to that address may name.
    pub operations_hosts: OperationsHosts,
}

/// The hosts for which the operations listener answers. It has no login, so a web page could otherwise
/// point its own DNS name at the listener, and read it through an operator's browser (DNS rebinding).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationsHosts {
    /// The DNS names of `listen.operations_hosts`.
    pub names: Vec<String>,
    /// True if programs other than browsers may use any name. A collector on another machine knows the
    /// node by a name that the node cannot find out.
    pub any_for_programs: bool,
}

impl OperationsHosts {
    /// Returns whether a request for `host` is answered. `host` has no port, and an IPv6 address is in
    /// brackets. No DNS server decides about addresses and `localhost` (RFC 6761 section 6.3).
    #[must_use]
    pub fn admit(&self, host: &str, may_be_browser: bool) -> bool {
        let is_address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
        let is_host = |name: &str| {
            name.trim_end_matches('.').eq_ignore_ascii_case(host.trim_end_matches('.'))
        };
        is_address
            || is_host("localhost")
            || self.names.iter().any(|name| is_host(name))
            || self.any_for_programs && !may_be_browser
    }
}

/// The transport of the public endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transport {
    /// Plain HTTP, which is allowed on loopback only.
    PlainHttp,
    /// TLS.
    Tls {
        /// The PEM file of the certificate chain.
        certificate: String,
        /// The PEM file of the private key.
        private_key: String,
    },
}

/// The region's signing keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    /// The key store.
    pub store: KeyStoreSettings,
    /// The default signature algorithm of access tokens.
    pub algorithm: Algorithm,
    /// Other algorithms that services request. Each needs its own key.
    pub of_resources: BTreeSet<Algorithm>,
    /// True if access tokens are signed with a key in memory instead of a key in the key store.
    pub delegated: bool,
    /// True if the JWK set contains a certificate of each key.
    pub certificates: bool,
    /// The age at which a key is replaced, whatever its purpose.
    pub rotate_every: Ttl,
    /// The time for which a replaced key stays published.
    pub overlap: Ttl,
}

/// The key store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyStoreSettings {
    /// An HSM.
    Pkcs11 {
        /// The path of the PKCS#11 library.
        module: String,
        /// The name of the slot.
        slot: SlotName,
        /// The file with the PIN.
        pin_file: String,
        /// The number of sessions that sign in parallel.
        sessions: u32,
        /// True if each session signs with its own copies of the keys.
        session_copies: bool,
    },
    /// An encrypted file, for development.
    Software {
        /// The encrypted file.
        file: String,
        /// The file with the passphrase.
        passphrase_file: String,
    },
    /// Vault or OpenBao.
    Transit(Transit),
    /// AWS Key Management Service.
    AwsKms(AwsKms),
}

/// The place of a region's keys in AWS KMS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwsKms {
    /// The AWS region.
    pub region: String,
    /// The part of each alias after `alias/`, without a slash at its ends.
    pub alias_prefix: String,
    /// Where the credentials come from.
    pub credentials: AwsCredentials,
    /// The URL of KMS without a path, if it is not the AWS region's public one.
    pub endpoint: Option<String>,
    /// The PEM file with the CAs of KMS and STS.
    pub ca_file: Option<String>,
    /// The further tags of each new key.
    pub tags: BTreeMap<String, String>,
    /// The JSON file with the key policy of each new key.
    pub key_policy_file: Option<String>,
}

/// A mount of the Transit secrets engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transit {
    /// The URLs of the servers, without a path.
    pub addresses: Vec<String>,
    /// The path of the mount.
    pub mount: String,
    /// The namespace of the mount and of the auth method.
    pub namespace: Option<String>,
    /// The PEM file with the CAs of the servers.
    pub ca_file: Option<String>,
    /// The way to get a token.
    pub auth: TransitAuth,
}

/// The way to get a token of Vault.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are the keys of `[keys.transit]`")]
pub enum TransitAuth {
    AppRole { mount: String, role_id: String, secret_id_file: String },
    Kubernetes { mount: String, role: String, token_file: String },
    TokenFile(String),
}

/// The region's database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSettings {
    /// The database.
    pub engine: StoreEngine,
    /// The file with the name of the database's user.
    pub user_file: Option<String>,
    /// The file with the password of the database's user.
    pub password_file: Option<String>,
}

/// A database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreEngine {
    /// A PostgreSQL server, given by a URL without password.
    Postgres(String),
    /// An SQLite file, given by its path.
    Sqlite(String),
}

/// The audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audit {
    /// The time for which personal data in audit records is kept.
    pub keep: Ttl,
    /// The time for which the records of requests are kept.
    pub requests: Ttl,
    /// The time for which the records of changes are kept.
    pub changes: Ttl,
    /// The time in which no personal data is erased on request.
    pub minimum: Option<Ttl>,
    /// The interval of heartbeats, if the files have one.
    pub heartbeat: Option<Ttl>,
    /// What the node does about records that the database has lost.
    pub on_loss: OnLoss,
    /// The copies of its events for other systems.
    pub streams: Vec<AuditStream>,
    /// The copies of the logs, with their proofs.
    pub archives: Vec<AuditArchive>,
    /// The terms for the records of other regions' users, by the name of the region. Only
    /// [`approved_audit`](super::CompiledConfig::approved_audit) has any.
    pub guests: BTreeMap<String, Keeping>,
}

impl Audit {
    /// Returns the interval at which a node writes a heartbeat.
    #[must_use]
    pub fn heartbeat_interval(&self) -> Ttl {
        self.heartbeat.unwrap_or(HEARTBEAT_INTERVAL_MAX)
    }
}

/// A copy of the region's audit logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditArchive {
    /// The unique name.
    pub name: String,
    /// The place.
    pub to: ArchiveTarget,
    /// The jurisdiction of the place.
    pub jurisdiction: Jurisdiction,
    /// What is copied.
    pub content: ArchiveContent,
    /// The legal basis. Records in another jurisdiction than the region's have one.
    pub legal_basis: Option<LegalBasisCode>,
    /// The interval of the copies.
    pub every: Ttl,
    /// The regions whose users' records it does not get. Only
    /// [`approved_audit`](super::CompiledConfig::approved_audit) has any.
    pub withheld: BTreeSet<String>,
}

/// What an archive gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ArchiveContent {
    /// Checkpoints and hashes.
    Hashes,
    /// Checkpoints, hashes, and the public parts of records.
    Records,
}

/// The place of an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveTarget {
    /// A folder, given by its path.
    Folder(String),
    /// A bucket of a server that speaks the protocol of S3.
    Bucket(Bucket),
}

impl ArchiveTarget {
    /// Returns the bucket, unless the place is a folder.
    #[must_use]
    pub const fn bucket(&self) -> Option<&Bucket> {
        match self {
            Self::Bucket(bucket) => Some(bucket),
            Self::Folder(_) => None,
        }
    }
}

/// A bucket, and how to reach it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bucket {
    /// The name of the bucket.
    pub name: String,
    /// The folder in the bucket, without slashes at its ends. It may be empty.
    pub prefix: String,
    /// The URL of the server.
    pub endpoint: String,
    /// The server's name for the region of the bucket.
    pub region: String,
    /// Where the credentials come from.
    pub credentials: AwsCredentials,
    /// The PEM file of further trusted CAs.
    pub ca_file: Option<String>,
    /// The encryption that each upload asks for.
    pub encryption: Option<Encryption>,
    /// The key for [`Encryption::SseKms`], or `None` for the server's default.
    pub kms_key_id: Option<String>,
    /// The flaws of which `status` does not warn.
    pub accepted: Vec<BucketFlaw>,
}

/// The server-side encryption of a bucket's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Encryption {
    /// With keys that the server manages.
    SseS3,
    /// With a key of a key management service.
    SseKms,
}

/// A guarantee that a bucket lacks, or that a node cannot confirm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketFlaw {
    /// New files are not locked.
    NoLock,
    /// A write with `If-None-Match: *` replaces a file.
    Overwrites,
}

impl BucketFlaw {
    /// All flaws.
    pub const ALL: [Self; 2] = [Self::NoLock, Self::Overwrites];

    /// Returns the name in `s3.accept`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoLock => "no-lock",
            Self::Overwrites => "overwrites",
        }
    }
}

/// What a node does about audit records that it cannot save again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum OnLoss {
    /// It records the loss, and issues tokens.
    Continue,
    /// It issues nothing until an operator accepts the loss.
    Halt,
}

/// A copy of the audit log's events for another system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditStream {
    /// The unique name, by which the node remembers how far it has copied the log.
    pub name: String,
    /// The destination.
    pub to: StreamTarget,
    /// The format of a line.
    pub format: StreamFormat,
    /// The copied events, or `None` for all events.
    pub events: Option<BTreeSet<EventKind>>,
    /// The jurisdiction of the system that gets them, or `None` for that of the region.
    pub jurisdiction: Option<Jurisdiction>,
    /// See [`AuditArchive::withheld`].
    pub withheld: BTreeSet<String>,
}

/// The destination of an audit stream.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StreamTarget {
    /// A file, given by its path.
    File(String),
    /// The standard output of the node.
    StandardOutput,
}

/// The format of an audit stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StreamFormat {
    /// The records as they are.
    Json,
    /// Events of the Open Cybersecurity Schema Framework.
    Ocsf,
}

/// Publication of status lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatusLists {
    /// The time for which a copy may be used before it must be fetched again.
    pub ttl: Ttl,
    /// The interval at which changed lists are published.
    pub publish_every: Ttl,
}

/// Limits of the public endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndpointLimits {
    /// The maximum number of concurrent connections.
    pub connections: u32,
    /// The maximum number of concurrent requests.
    pub requests_in_flight: u32,
    /// The budget of the cache of tokens, in MiB.
    pub cache_mib: u32,
}

/// The settings to fetch the keys of a global issuer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderFetch {
    /// The issuer's name in rules and records.
    pub name: String,
    /// The place of its keys.
    pub keys: KeyLocation,
    /// False if the keys are never read, because the issuer has `introspection` and reports no logouts.
    pub needs_keys: bool,
    /// The PEM file of the trusted CAs, or `None` for the system's CAs.
    pub ca_file: Option<String>,
    /// The file with a bearer token for the server of [`KeyLocation::url`].
    pub bearer_token_file: Option<String>,
    /// The introspection endpoint that checks the issuer's tokens instead of their signature.
    pub introspection: Option<ProviderIntrospection>,
}

/// The place of an issuer's keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyLocation {
    /// The URL that the metadata of this issuer names.
    Discovery(String),
    /// A file, given by its path.
    File(String),
    /// This URL.
    Url(String),
}

impl KeyLocation {
    /// Returns the URL that the configuration names, or `None` for a file.
    #[must_use]
    pub fn url(&self) -> Option<&str> {
        match self {
            Self::Discovery(url) | Self::Url(url) => Some(url),
            Self::File(_) => None,
        }
    }
}

/// The settings to introspect the tokens of a global issuer (RFC 7662).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderIntrospection {
    /// The URL of the endpoint.
    pub endpoint: String,
    /// The region's client id at the issuer.
    pub client_id: String,
    /// The file with the client's secret.
    pub secret_file: String,
    /// True if the id and the secret are sent in the body (`client_secret_post`).
    pub post: bool,
}
