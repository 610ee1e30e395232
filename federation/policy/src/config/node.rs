//! The node's own settings: `[keys]`, `[store]`, `[audit]`, `[status_list]`, `[limits]`.

use std::collections::BTreeSet;

use exequatur_audit::EventKind;
use exequatur_core::{slot::SlotName, time::Ttl};
use exequatur_verify::jose::Algorithm;

use super::{
    database,
    diagnostic::Report,
    keys::ACCESS_TOKEN_SECONDS_MAX,
    settings::{
        Audit, AuditStream, EndpointLimits, KeyProvider, Keys, OnLoss, StatusLists, StoreEngine,
        StoreSettings, StreamFormat, StreamTarget,
    },
    table::Table,
};
use crate::client::Rate;

/// The maximum `ttl` of a status list. No token is valid for longer.
const STATUS_LIST_TTL_SECONDS_MAX: u32 = ACCESS_TOKEN_SECONDS_MAX;
const PUBLISH_SECONDS_MAX: u32 = 60;

/// The range of `rotate_every`. A new key is published 15 minutes before it signs.
const ROTATE_EVERY_SECONDS_MIN: u32 = 3_600;
const ROTATE_EVERY_SECONDS_MAX: u32 = 365 * 86_400;
/// The range of `overlap`. The last token of a key must stay verifiable until it expires, even at
/// services whose clocks are slow.
const OVERLAP_SECONDS_MIN: u32 = ACCESS_TOKEN_SECONDS_MAX + 600;
const OVERLAP_SECONDS_MAX: u32 = 30 * 86_400;

/// Reads `[keys]`.
pub(super) fn keys(root: &Table<'_>, report: &mut Report<'_>) -> Option<Keys> {
    let table = root.table("keys")?;
    let provider = key_provider(&table, report);
    let access_token = table.table("access_token")?;
    let algorithm = access_token.choice("algorithm", &Algorithm::ALL, Algorithm::as_str)?;
    let rotate_every = access_token.duration("rotate_every")?;
    if !(ROTATE_EVERY_SECONDS_MIN..=ROTATE_EVERY_SECONDS_MAX)
        .contains(&rotate_every.value.seconds())
    {
        report.error(&rotate_every.location, "`rotate_every` must be 1h to 365d", None);
    }
    let overlap = access_token.duration("overlap")?;
    if !(OVERLAP_SECONDS_MIN..=OVERLAP_SECONDS_MAX).contains(&overlap.value.seconds()) {
        let message = "`overlap` must be 70m to 30d, because tokens can be valid for 1h";
        report.error(&overlap.location, message, None);
    }
    Some(Keys {
        provider: provider?,
        algorithm: algorithm.value,
        of_resources: BTreeSet::new(),
        delegated: access_token.text("signing").is_some_and(|s| s.value == "delegated"),
        certificates: table.flag("certificates"),
        rotate_every: rotate_every.value,
        overlap: overlap.value,
    })
}

/// Reads `[store]`.
pub(super) fn store(root: &Table<'_>, report: &mut Report<'_>) -> Option<StoreSettings> {
    let table = root.table("store")?;
    let url = table.text("url")?;
    let [user_file, password_file] =
        ["user_file", "password_file"].map(|key| table.text(key).map(|file| file.value));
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
pub(super) fn audit(root: &Table<'_>, report: &mut Report<'_>) -> Option<Audit> {
    let table = root.table("audit")?;
    let (mut names, mut targets, mut streams) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for table in table.tables("stream") {
        let stream = audit_stream(&table, report)?;
        if !names.insert(stream.name.clone()) {
            let message = format!("two streams have the name `{}`", stream.name);
            report.error(&table.location_of("name"), message, None);
        }
        if !targets.insert(stream.to.clone()) {
            let message = "another stream already writes there";
            report.error(&table.location_of("to"), message, None);
        }
        streams.push(stream);
    }
    let on_loss =
        if table.text("on_loss")?.value == "halt" { OnLoss::Halt } else { OnLoss::Continue };
    Some(Audit { keep: table.duration("keep")?.value, on_loss, streams })
}

fn audit_stream(table: &Table<'_>, report: &mut Report<'_>) -> Option<AuditStream> {
    let to = table.text("to")?;
    let target = match (to.value.strip_prefix("file:"), to.value.as_str()) {
        // As in `store.url`, `file:///x` and `file:/x` both name the file `/x`.
        (Some(path), _) if !path.is_empty() => {
            StreamTarget::File(path.strip_prefix("//").unwrap_or(path).to_owned())
        }
        (None, "stdout") => StreamTarget::StandardOutput,
        _ => {
            let message = format!("`{}` is no destination of an audit stream", to.value);
            let hint = "write file:/path/to/events.jsonl or stdout. A log collector can read both \
                        and send them to another system";
            report.error(&to.location, message, Some(hint.to_owned()));
            return None;
        }
    };
    let events = table.strings("events").iter().filter_map(|name| EventKind::find(name)).collect();
    Some(AuditStream {
        name: table.text("name")?.value,
        to: target,
        format: table.choice("format", &StreamFormat::ALL, StreamFormat::as_str)?.value,
        events: table.has("events").then_some(events),
    })
}

/// Reads `[status_list]`.
pub(super) fn status_list(root: &Table<'_>, report: &mut Report<'_>) -> Option<StatusLists> {
    let table = root.table("status_list")?;
    let ttl = table.duration("ttl")?;
    if !(1..=STATUS_LIST_TTL_SECONDS_MAX).contains(&ttl.value.seconds()) {
        report.error(&ttl.location, "`ttl` must be 1s to 1h", None);
    }
    let publish_every = table.duration("publish_every")?;
    if !(1..=PUBLISH_SECONDS_MAX).contains(&publish_every.value.seconds()) {
        report.error(&publish_every.location, "`publish_every` must be 1s to 60s", None);
    } else if publish_every.value > ttl.value {
        let message = "`publish_every` must not be longer than `ttl`";
        report.error(&publish_every.location, message, None);
    }
    Some(StatusLists { ttl: ttl.value, publish_every: publish_every.value })
}

/// Reads `[limits]`: quotas and the lifetime of access tokens.
pub(super) fn limits(root: &Table<'_>, report: &mut Report<'_>) -> Option<(EndpointLimits, Ttl)> {
    let table = root.table("limits")?;
    let ttl = super::resource::token_ttl(&table.duration("access_token_ttl")?, report)?;
    let limits = EndpointLimits {
        connections: table.integer("connections")?,
        requests_in_flight: table.integer("requests_in_flight")?,
    };
    Some((limits, ttl))
}

/// Returns the `rate` of a table, with defaults for missing values.
pub(super) fn rate(table: &Table<'_>) -> Rate {
    let part = |key| table.table("rate").and_then(|r| r.integer(key)).unwrap_or(1);
    Rate { per_second: part("per_second"), burst: part("burst") }
}

fn key_provider(table: &Table<'_>, report: &mut Report<'_>) -> Option<KeyProvider> {
    let provider = table.text("provider")?;
    let other = match provider.value.as_str() {
        "pkcs11" => "software",
        "software" => "pkcs11",
        _ => return None,
    };
    if table.has(other) {
        let message = format!("`{other}` is set, but the provider is `{}`", provider.value);
        let hint = "remove the table that is not used: the node never falls back to it".to_owned();
        report.error(&table.location_of(other), message, Some(hint));
    }
    if !table.has(&provider.value) {
        let message =
            format!("the table `{}` is missing, which configures the key provider", provider.value);
        report.error(&provider.location, message, None);
        return None;
    }
    let own = table.table(&provider.value)?;
    let text = |key| own.text(key).map(|t| t.value);
    if provider.value == "pkcs11" {
        return Some(KeyProvider::Pkcs11 {
            module: text("module")?,
            slot: slot(&own, report)?,
            pin_file: text("pin_file")?,
            sessions: own.integer("sessions")?,
            session_copies: own.flag("session_copies"),
        });
    }
    Some(KeyProvider::Software { file: text("file")?, passphrase_file: text("passphrase_file")? })
}

/// Reads the name of an HSM's slot.
fn slot(table: &Table<'_>, report: &mut Report<'_>) -> Option<SlotName> {
    let text = table.text("slot")?;
    let name = SlotName::new(&text.value);
    if let Err(error) = &name {
        // The URI may contain a PIN.
        report.cover(text.location.span.clone());
        report.error(&text.location, error.to_string(), None);
    }
    name.ok()
}
