//! The node's own settings: `[keys]`, `[store]`, `[audit]`, `[status_list]`, `[limits]`.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_audit::{EventKind, HEARTBEAT_INTERVAL_MAX};
use exequatur_core::{region::Jurisdiction, slot::SlotName, time::Ttl};
use exequatur_ledger::rotation::{ROTATIONS_PER_OVERLAP_MAX, shortest_period};
use exequatur_verify::jose::Algorithm;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    archive::{ArchiveTable, archive},
    aws_kms::{AwsKmsTable, aws_kms},
    database,
    diagnostic::Report,
    federation::RegionTable,
    folders::check_name,
    key::{At, Key, KeyState, List, Required},
    lifetime::{ACCESS_TOKEN_SECONDS_MAX, token_ttl},
    scalar::{GeneratedSecretFile, MachineFile, Name, OneOf, Period, SecretFile},
    schema::{Mark, Scope},
    settings::{
        Audit, AuditArchive, AuditStream, EndpointLimits, KeyStoreSettings, Keys, OnLoss,
        StatusLists, StoreEngine, StoreSettings, StreamFormat, StreamTarget,
    },
    transit::{TransitTable, transit},
};
use crate::client::Rate;

/// The maximum `ttl` of a status list. No token is valid for longer.
const STATUS_LIST_TTL_SECONDS_MAX: u32 = ACCESS_TOKEN_SECONDS_MAX;
const PUBLISH_SECONDS_MAX: u32 = 60;

/// The range of `rotate_every`. A new key is published 17 minutes before it signs.
const ROTATE_EVERY_SECONDS_MIN: u32 = 3_600;
const ROTATE_EVERY_SECONDS_MAX: u32 = 365 * 86_400;
/// The range of `overlap`. The last token of a key must stay verifiable until it expires, even at
/// services whose clocks are slow.
const OVERLAP_SECONDS_MIN: u32 = ACCESS_TOKEN_SECONDS_MAX + 600;
const OVERLAP_SECONDS_MAX: u32 = 30 * 86_400;

#[derive(Deserialize, JsonSchema)]
pub(super) struct KeysTable {
    /// Where signing keys are stored. `software` is for development. The node never falls back from
    /// one key store to another.
    #[schemars(transform = Mark::Machine)]
    pub(super) store: Required<KeyStoreKind>,
    /// Needed with `store = "software"`.
    #[schemars(transform = Mark::Machine)]
    pub(super) software: Key<SoftwareTable>,
    /// Needed with `store = "pkcs11"`.
    #[schemars(transform = Mark::Machine)]
    pub(super) pkcs11: Key<Pkcs11Table>,
    /// Needed with `store = "transit"`: keys in Vault or OpenBao.
    #[schemars(transform = Mark::Machine)]
    pub(super) transit: Key<TransitTable>,
    /// Needed with `store = "aws-kms"`: keys in AWS Key Management Service.
    #[schemars(transform = Mark::Machine)]
    pub(super) aws_kms: Key<AwsKmsTable>,
    /// The key that signs access tokens.
    #[schemars(extend("default" = {}))]
    pub(super) access_token: Key<AccessTokenTable>,
    /// Whether `/jwks` contains a certificate (`x5c`) of each key, for software that takes keys
    /// only from certificates, such as Ceph. The certificates are unsigned (RFC 9925).
    #[schemars(extend("default" = false))]
    pub(super) certificates: Key<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum KeyStoreKind {
    Pkcs11,
    Software,
    Transit,
    AwsKms,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct SoftwareTable {
    /// The encrypted key file, created by `exequatur init`.
    pub(super) file: Required<GeneratedSecretFile>,
    /// File with the passphrase of the key file.
    pub(super) passphrase_file: Required<GeneratedSecretFile>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct Pkcs11Table {
    /// The PKCS#11 library of the HSM.
    pub(super) module: Required<MachineFile>,
    /// The slot: the label of its token, or a PKCS#11 URI (RFC 7512) such as
    /// `pkcs11:token=eu-central;serial=0a1b`, with `token`, `serial`, `manufacturer`, `model` or
    /// `slot-id`.
    pub(super) slot: Required<String>,
    /// File with the PIN of the slot's user.
    pub(super) pin_file: Required<SecretFile>,
    /// Number of sessions that sign in parallel, each on its own thread.
    #[schemars(range(min = 1, max = 64), extend("default" = 4))]
    pub(super) sessions: Key<u32>,
    /// Whether each session copies the keys inside the HSM and signs with its own copies. This is
    /// faster on some devices, by a third on SoftHSM2. A copy is removed a minute after its key, or
    /// when the node stops.
    #[schemars(extend("default" = false))]
    pub(super) session_copies: Key<bool>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct AccessTokenTable {
    /// Signature algorithm of access tokens.
    #[schemars(extend("default" = "ES256"))]
    pub(super) algorithm: Key<OneOf<Algorithm>>,
    /// What signs access tokens. "delegated" is for a slow HSM: a key in the node's memory signs.
    /// It is replaced every 4h, or less often with more than three machines, and the HSM's identity
    /// key certifies it in the ledger.
    #[schemars(extend("default" = "key-store"))]
    #[schemars(transform = Mark::Machine)]
    pub(super) signing: Key<Signer>,
    /// How long a key signs before it is replaced. Keys for audit logs sign for at least 30d, and
    /// the others for at least a seventh of `overlap`.
    #[schemars(extend("default" = "30d"))]
    pub(super) rotate_every: Key<Period>,
    /// How long a replaced key stays published: at least the longest token lifetime.
    #[schemars(extend("default" = "2h"))]
    pub(super) overlap: Key<Period>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Signer {
    Delegated,
    KeyStore,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct StoreTable {
    /// `sqlite:/path/to/file` for one node, or `postgres://user@host/database` for one node or for
    /// several with `listen.peer`. With `host1:5432,host2:5432`, a node uses the server that can
    /// write. The URL must not contain a password. A server on another machine must prove its name
    /// with a certificate, unless the URL contains a weaker `sslmode`.
    /// `sslrootcert=/path/to/ca.pem` names a private CA.
    pub(super) url: Required<String>,
    /// File with the name of the database's user, instead of a user in `url`. The node reads it
    /// again together with `password_file`, so the user can change while the node runs.
    pub(super) user_file: Key<SecretFile>,
    /// File with the password of the database's user. The node reads it again when it connects, so
    /// the password can change while the node runs.
    pub(super) password_file: Key<SecretFile>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct AuditTable {
    /// How long the personal part of an audit record is kept. The audit log stays verifiable after its
    /// removal.
    #[schemars(extend("default" = "400d"))]
    pub(super) keep: Key<Period>,
    /// How long whole records are kept. They are deleted only after every archive and stream has them.
    #[schemars(extend("default" = {}))]
    pub(super) records: Key<RecordsTable>,
    /// The period for which the law demands that logs are kept. `exequatur subject erase` leaves younger
    /// records as they are, and no other period may be shorter.
    pub(super) minimum: Key<Period>,
    /// Interval at which each node writes the record `heartbeat`; 1s to 4m, and 4m if not set. A period is
    /// provably complete only once every node has written a record after it.
    pub(super) heartbeat: Key<Period>,
    /// What a node does when the database has lost audit records that no node can save again. It
    /// records the loss, ends the affected tokens and all stored logins, and issues ("continue").
    /// Or it issues nothing until `exequatur audit new-origin` does that.
    #[schemars(extend("default" = "continue"))]
    pub(super) on_loss: Key<OnLoss>,
    /// Copies the events of the audit log to a file or to standard output, for a log collector or
    /// SIEM. They name no user, but are pseudonymous personal data.
    pub(super) stream: Key<List<StreamTable>>,
    /// Copies the audit logs with their proofs to a folder or a bucket, where auditors verify them.
    pub(super) archive: Key<List<ArchiveTable>>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct RecordsTable {
    /// The period of tokens, refusals, authentications, logouts, and revocations by clients.
    #[schemars(extend("default" = "400d"))]
    pub(super) requests: Key<Period>,
    /// The period of changes of keys and rules, of drills, and of what operators do; at least
    /// `requests`. The default is seven years.
    #[schemars(extend("default" = "2557d"))]
    pub(super) changes: Key<Period>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct StreamTable {
    /// Name of the stream in logs and metrics.
    #[schemars(transform = Mark::Id)]
    pub(super) name: Required<Name>,
    /// `file:NAME` for a file in `folders.streams`, or `stdout` for the standard output of the node. A new
    /// file is created when the old one is renamed.
    pub(super) to: Required<String>,
    /// One JSON object per line: an event of the Open Cybersecurity Schema Framework (`ocsf`), or
    /// the record as `exequatur audit show` prints it (`json`).
    #[schemars(extend("default" = "ocsf"))]
    pub(super) format: Key<StreamFormat>,
    /// The events to copy. Without it, all events are copied.
    pub(super) events: Key<List<OneOf<EventKind>>>,
    /// The jurisdiction of the system that finally gets the events. Without it, that of the region.
    pub(super) jurisdiction: Key<String>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct StatusListTable {
    /// How long a service may use a status list before it fetches the list again; at most 1h. A
    /// copy older than five times this value must not be used.
    #[schemars(extend("default" = "60s"))]
    pub(super) ttl: Key<Period>,
    /// Interval at which changed status lists are published; at most 60s, and no longer than `ttl`.
    #[schemars(extend("default" = "10s"))]
    pub(super) publish_every: Key<Period>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct LimitsTable {
    /// Lifetime of access tokens for resources without `ttl`; at most 1h.
    #[schemars(extend("default" = "300s"))]
    pub(super) access_token_ttl: Key<Period>,
    /// Maximum number of concurrent connections to the public endpoints.
    #[schemars(range(min = 1, max = 100_000), extend("default" = 4096))]
    #[schemars(transform = Scope::Operational, transform = Mark::Machine)]
    pub(super) connections: Key<u32>,
    /// Maximum number of concurrent requests. Further requests get status 503.
    #[schemars(range(min = 1, max = 100_000), extend("default" = 1024))]
    #[schemars(transform = Scope::Operational, transform = Mark::Machine)]
    pub(super) requests_in_flight: Key<u32>,
    /// Memory for the cache of exchanged and checked tokens, in MiB. The default holds 100,000 users.
    #[schemars(range(min = 1, max = 65_536), extend("default" = 256))]
    #[schemars(transform = Scope::Operational, transform = Mark::Machine)]
    pub(super) cache_mib: Key<u32>,
    /// Rate of a client's requests that cost a signature or a record, on each node, unless the
    /// client has its own `rate`. It limits all requests but checks, and a gateway's exchanges.
    #[schemars(extend("default" = {}))]
    pub(super) rate: Key<RateTable>,
    /// Rate of a client's checks on each node, unless the client has its own `check_rate`. A check
    /// is a request to `/verify`, or to `/introspect` for an unsigned response.
    #[schemars(extend("default" = {}))]
    pub(super) check_rate: Key<CheckRateTable>,
}

// The defaults let one machine renew the tokens of 100,000 users, also those of a stand-in, which
// are used for 64 to 85 s. That takes 1,350 exchanges a second, and twice as many in the waves that
// follow a start with an empty cache.
#[derive(Deserialize, JsonSchema)]
pub(super) struct RateTable {
    /// Average number of requests per second.
    #[schemars(range(min = 1, max = 1_000_000), extend("default" = 3000))]
    pub(super) per_second: Key<u32>,
    /// Maximum number of requests in a burst.
    #[schemars(range(min = 1, max = 1_000_000), extend("default" = 6000))]
    pub(super) burst: Key<u32>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct CheckRateTable {
    /// Average number of checks per second.
    #[schemars(range(min = 1, max = 1_000_000), extend("default" = 50_000))]
    pub(super) per_second: Key<u32>,
    /// Maximum number of checks in a burst.
    #[schemars(range(min = 1, max = 1_000_000), extend("default" = 100_000))]
    pub(super) burst: Key<u32>,
}

/// Reads `[keys]`.
pub(super) fn keys(key: &Required<KeysTable>, report: &mut Report<'_>) -> Option<Keys> {
    let table = key.at()?;
    let store = key_store(table, report);
    let access_token = table.access_token.at()?;
    let algorithm = access_token.algorithm.get()?.0;
    let rotate_every = access_token.rotate_every.duration()?;
    if !(ROTATE_EVERY_SECONDS_MIN..=ROTATE_EVERY_SECONDS_MAX)
        .contains(&rotate_every.value.seconds())
    {
        report.error(&rotate_every.location, "`rotate_every` must be 1h to 365d", None);
    }
    let overlap = access_token.overlap.duration()?;
    if !(OVERLAP_SECONDS_MIN..=OVERLAP_SECONDS_MAX).contains(&overlap.value.seconds()) {
        let message = "`overlap` must be 70m to 30d, because tokens can be valid for 1h";
        report.error(&overlap.location, message, None);
    } else if (ROTATE_EVERY_SECONDS_MIN..shortest_period(overlap.value).seconds())
        .contains(&rotate_every.value.seconds())
    {
        let message = format!(
            "keys are replaced every {}, and not every {}: with an `overlap` of {}, the JWK set \
             would have more keys than verifiers accept",
            shortest_period(overlap.value),
            rotate_every.value,
            overlap.value
        );
        let hint =
            format!("set `overlap` to at most {ROTATIONS_PER_OVERLAP_MAX} times `rotate_every`");
        report.objection(&overlap.location, message, Some(hint));
    }
    Some(Keys {
        store: store?,
        algorithm,
        of_resources: BTreeSet::new(),
        delegated: access_token.signing.get() == Some(&Signer::Delegated),
        certificates: table.certificates.is_true(),
        rotate_every: rotate_every.value,
        overlap: overlap.value,
    })
}

/// Reads `[store]`.
pub(super) fn store(key: &Required<StoreTable>, report: &mut Report<'_>) -> Option<StoreSettings> {
    let table = key.at()?;
    let url = table.url.text()?;
    let user_file = table.user_file.string();
    let password_file = table.password_file.string();
    let engine = match url.value.split_once(':') {
        Some(("sqlite", path)) if !path.is_empty() => {
            // `sqlite:///x` and `sqlite:/x` both name the file `/x`.
            StoreEngine::Sqlite(path.strip_prefix("//").unwrap_or(path).to_owned())
        }
        Some(("postgres" | "postgresql", rest)) if rest.starts_with("//") => {
            database::check(&url, user_file.is_some(), report)?;
            StoreEngine::Postgres(url.value)
        }
        _ => {
            let hint = "write sqlite:/path/to/file or postgres://user@host/database".to_owned();
            report.cover(url.location.span.clone());
            report.error(&url.location, "this is not a database URL", Some(hint));
            return None;
        }
    };
    Some(StoreSettings { engine, user_file, password_file })
}

/// Reads `[audit]`.
pub(super) fn audit(
    key: &Key<AuditTable>,
    region: &Required<RegionTable>,
    report: &mut Report<'_>,
) -> Option<Audit> {
    let table = key.at()?;
    let mut names = BTreeSet::new();
    let mut targets = BTreeSet::new();
    let mut streams = Vec::new();
    for table in table.stream.items() {
        let stream = audit_stream(table, report)?;
        if !names.insert(stream.name.clone()) {
            let message = format!("two streams have the name `{}`", stream.name);
            report.error(&table.name.location, message, None);
        }
        if !targets.insert(stream.to.clone()) {
            let message = "another stream already writes there";
            report.error(&table.to.location, message, None);
        }
        streams.push(stream);
    }
    let here = region.at().and_then(|region| region.jurisdiction.string());
    let mut archives: Vec<AuditArchive> = Vec::new();
    for table in table.archive.items() {
        let new = archive(table, here.as_deref(), report)?;
        if archives.iter().any(|other| other.name == new.name || other.to == new.to) {
            let message = "another archive has the same name or the same place";
            report.error(&table.name.location, message, None);
        }
        archives.push(new);
    }
    let heartbeat = table.heartbeat.duration();
    if let Some(interval) = &heartbeat
        && !(1..=HEARTBEAT_INTERVAL_MAX.seconds()).contains(&interval.value.seconds())
    {
        report.error(&interval.location, "`audit.heartbeat` must be 1s to 4m", None);
    }
    let heartbeat = heartbeat.map(|interval| interval.value);
    let on_loss = table.on_loss.cloned()?;
    let records = table.records.at()?;
    let [keep, requests, changes, minimum] =
        [&table.keep, &records.requests, &records.changes, &table.minimum].map(Key::duration);
    let periods = [
        ("keep", &table.keep),
        ("records.requests", &records.requests),
        ("records.changes", &records.changes),
        ("minimum", &table.minimum),
    ];
    for (name, period) in periods {
        warn_of_short_period(name, period, report);
    }
    let keep = keep?;
    let requests = requests?;
    let changes = changes?;
    let mut check_order = |(name, short): (&str, &At<Ttl>), (long_name, long): (&str, &At<Ttl>)| {
        if long.value < short.value {
            let message = format!("`audit.{long_name}` is shorter than `audit.{name}`");
            let hint = format!("raise `{long_name}`, or lower `{name}`");
            report.error(&long.location, message, Some(hint));
        }
    };
    let named_requests = ("records.requests", &requests);
    check_order(named_requests, ("records.changes", &changes));
    // A personal part goes with its record.
    if table.keep.is_set {
        check_order(("keep", &keep), named_requests);
    }
    if let Some(minimum) = &minimum {
        check_order(("minimum", minimum), ("keep", &keep));
        check_order(("minimum", minimum), named_requests);
    }
    let keep = keep.value.min(requests.value);
    let minimum = minimum.map(|minimum| minimum.value);
    let requests = requests.value;
    let changes = changes.value;
    let guests = BTreeMap::new();
    Some(Audit { keep, requests, changes, minimum, heartbeat, on_loss, streams, archives, guests })
}

/// Warns of a retention period under a day. An `apply` asks before it shortens one, but a region's first
/// file is compared with nothing, and `12m` is easily meant as a year.
fn warn_of_short_period(name: &str, key: &Key<Period>, report: &mut Report<'_>) {
    const DAY_SECONDS: u32 = 86_400;
    let Some(period) = key.duration().filter(|period| period.value.seconds() < DAY_SECONDS) else {
        return;
    };
    let seconds = period.value.seconds();
    let amount = match seconds {
        1.. if seconds.is_multiple_of(60) => format!("{} minutes", seconds / 60),
        _ => format!("{seconds} seconds"),
    };
    let message = format!(
        "`audit.{name}` is {amount}, which is less than a day: `m` means minutes, and not months"
    );
    let hint = "write months and years in days, as in \"365d\"".to_owned();
    report.warning(&period.location, message, Some(hint));
}

fn audit_stream(table: &At<StreamTable>, report: &mut Report<'_>) -> Option<AuditStream> {
    let to = table.to.text()?;
    let target = match (to.value.strip_prefix("file:"), to.value.as_str()) {
        (Some(name), _) if !name.is_empty() => {
            check_name(name, "streams", &to.location, report);
            StreamTarget::File(name.to_owned())
        }
        (None, "stdout") => StreamTarget::StandardOutput,
        _ => {
            let message = format!("`{}` is no destination of an audit stream", to.value);
            let hint = "write file:events.jsonl or stdout. A log collector can read both \
                        and send them to another system";
            report.error(&to.location, message, Some(hint.to_owned()));
            return None;
        }
    };
    let events = table.events.choices().into_iter().collect();
    let jurisdiction = table.jurisdiction.text().and_then(|there| {
        Jurisdiction::new(&there.value)
            .inspect_err(|error| report.error(&there.location, error.to_string(), None))
            .ok()
    });
    Some(AuditStream {
        name: table.name.string()?,
        to: target,
        format: table.format.cloned()?,
        events: table.events.is_set.then_some(events),
        jurisdiction,
        withheld: BTreeSet::new(),
    })
}

/// Reads `[status_list]`.
pub(super) fn status_list(
    key: &Key<StatusListTable>,
    report: &mut Report<'_>,
) -> Option<StatusLists> {
    let table = key.at()?;
    let ttl = table.ttl.duration()?;
    if !(1..=STATUS_LIST_TTL_SECONDS_MAX).contains(&ttl.value.seconds()) {
        report.error(&ttl.location, "`ttl` must be 1s to 1h", None);
    }
    let publish_every = table.publish_every.duration()?;
    if !(1..=PUBLISH_SECONDS_MAX).contains(&publish_every.value.seconds()) {
        report.error(&publish_every.location, "`publish_every` must be 1s to 60s", None);
    } else if publish_every.value > ttl.value {
        let message = "`publish_every` must not be longer than `ttl`";
        report.error(&publish_every.location, message, None);
    }
    Some(StatusLists { ttl: ttl.value, publish_every: publish_every.value })
}

/// Reads `[limits]`: quotas and the lifetime of access tokens.
pub(super) fn limits(
    key: &Key<LimitsTable>,
    report: &mut Report<'_>,
) -> Option<(EndpointLimits, Ttl)> {
    let table = key.at()?;
    let ttl = token_ttl(&table.access_token_ttl.duration()?, report)?;
    let limits = EndpointLimits {
        connections: table.connections.cloned()?,
        requests_in_flight: table.requests_in_flight.cloned()?,
        cache_mib: table.cache_mib.cloned()?,
    };
    Some((limits, ttl))
}

/// Reads the key `rate` of a table.
pub(super) fn rate(key: &Key<RateTable>) -> Option<Rate> {
    let table = key.get()?;
    Some(Rate { per_second: table.per_second.cloned()?, burst: table.burst.cloned()? })
}

/// Reads the key `check_rate` of a table.
pub(super) fn check_rate(key: &Key<CheckRateTable>) -> Option<Rate> {
    let table = key.get()?;
    Some(Rate { per_second: table.per_second.cloned()?, burst: table.burst.cloned()? })
}

fn key_store(table: &KeysTable, report: &mut Report<'_>) -> Option<KeyStoreSettings> {
    let kind = table.store.at()?;
    let tables: [&KeyState; 4] = [&table.pkcs11, &table.software, &table.transit, &table.aws_kms];
    let own: &KeyState = match kind.value {
        KeyStoreKind::Pkcs11 => &table.pkcs11,
        KeyStoreKind::Software => &table.software,
        KeyStoreKind::Transit => &table.transit,
        KeyStoreKind::AwsKms => &table.aws_kms,
    };
    for other in tables.into_iter().filter(|other| other.is_set && other.name != own.name) {
        let message = format!("`{}` is set, but `store` is `{}`", other.name, own.name);
        let hint = "remove the table that is not used: the node never falls back to it".to_owned();
        report.error(&other.location, message, Some(hint));
    }
    if !own.is_set {
        let message =
            format!("the table `{}` is missing, which configures the key store", own.name);
        report.error(&kind.location, message, None);
    }
    match kind.value {
        KeyStoreKind::Pkcs11 => {
            let own = table.pkcs11.at()?;
            Some(KeyStoreSettings::Pkcs11 {
                module: own.module.string()?,
                slot: slot(own, report)?,
                pin_file: own.pin_file.string()?,
                sessions: own.sessions.cloned()?,
                session_copies: own.session_copies.is_true(),
            })
        }
        KeyStoreKind::Software => {
            let SoftwareTable { file, passphrase_file } = table.software.get()?;
            let file = file.string()?;
            let passphrase_file = passphrase_file.string()?;
            Some(KeyStoreSettings::Software { file, passphrase_file })
        }
        KeyStoreKind::Transit => {
            transit(table.transit.at()?, report).map(KeyStoreSettings::Transit)
        }
        KeyStoreKind::AwsKms => aws_kms(table.aws_kms.at()?, report).map(KeyStoreSettings::AwsKms),
    }
}

/// Reads the name of an HSM's slot.
fn slot(table: &At<Pkcs11Table>, report: &mut Report<'_>) -> Option<SlotName> {
    let text = table.slot.text()?;
    let name = SlotName::new(&text.value);
    if let Err(error) = &name {
        // The URI may contain a PIN.
        report.cover(text.location.span.clone());
        report.error(&text.location, error.to_string(), None);
    }
    name.ok()
}
