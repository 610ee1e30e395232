//! The stored claims in a report. Logins differ in few claims, so each value is written once.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_audit::{PersonRole, StoredClaims, StoredKind};
use exequatur_core::time::UnixTime;
use exequatur_platform::{clock::rfc3339, text::count_with_noun};
use serde_json::Value;

/// The claims whose value is a Unix time (RFC 7519, and OpenID Connect Core 1.0).
const TIMES: [&str; 5] = ["auth_time", "exp", "iat", "nbf", "updated_at"];
/// The number of bytes after which a list of values continues in the next line.
const WIDTH: usize = 110;

/// Returns a paragraph for each reason why claims are stored.
pub(super) fn lines(stored: &[StoredClaims]) -> Vec<String> {
    let mut groups = BTreeMap::<_, Vec<&StoredClaims>>::new();
    for entry in stored {
        let why = match entry.kind {
            StoredKind::Login => "to keep you logged in",
            StoredKind::Call => "so that a service can call another one for you",
            StoredKind::Token => "for a service that asks about your token",
            StoredKind::Session => "so that your session ends or loses rights when it should",
        };
        groups.entry((entry.role, why)).or_default().push(entry);
    }
    let mut lines = Vec::new();
    for ((role, why), group) in groups {
        let Some(until) = group.iter().map(|entry| entry.until).max() else { continue };
        let count = group.iter().map(|entry| entry.entries).fold(0, u64::saturating_add);
        let tokens = count_with_noun(count, "token");
        let head = format!("Stored {why}, for {tokens}, until {} at the latest:", rfc3339(until));
        if role == PersonRole::Actor {
            lines.push(format!("{head} that you acted for another person"));
            continue;
        }
        lines.push(head);
        let mut claims = BTreeMap::<&str, Vec<&Value>>::new();
        for (name, value) in group.iter().flat_map(|entry| &entry.claims) {
            claims.entry(name.as_str()).or_default().push(value);
        }
        lines.extend(claims.iter().flat_map(|(name, values)| claim(name, values)));
    }
    lines
}

/// Returns the different values of one claim. Of several times it gives the first and the last.
fn claim(name: &str, values: &[&Value]) -> Vec<String> {
    let meaning = meaning(name).map(|meaning| format!(" ({meaning})")).unwrap_or_default();
    let times: Option<BTreeSet<u64>> =
        values.iter().map(|value| value.as_u64().filter(|_| TIMES.contains(&name))).collect();
    let times = times.unwrap_or_default();
    if let Some((first, last)) = times.first().zip(times.last()) {
        let time =
            |seconds: u64| format!("{seconds} = {}", rfc3339(UnixTime::from_seconds(seconds)));
        let when = if first == last {
            time(*first)
        } else {
            format!("{} times, from {} to {}", times.len(), time(*first), time(*last))
        };
        return vec![format!("  {name}: {when}{meaning}")];
    }
    // As JSON, a value shows where it begins and ends.
    let texts: BTreeSet<String> = values.iter().map(ToString::to_string).collect();
    let mut rows: Vec<String> = Vec::new();
    for text in &texts {
        match rows.last_mut() {
            Some(row) if row.len() + text.len() < WIDTH => {
                row.push_str(", ");
                row.push_str(text);
            }
            Some(_) | None => rows.push(text.clone()),
        }
    }
    if let [row] = rows.as_slice() {
        return vec![format!("  {name}: {row}{meaning}")];
    }
    let head = format!("  {name}: {} values{meaning}", texts.len());
    std::iter::once(head).chain(rows.iter().map(|row| format!("    {row}"))).collect()
}

/// Explains a standard claim, or a member that the region stores with a login.
fn meaning(name: &str) -> Option<&'static str> {
    Some(match name {
        "acr" => "how strong your login was",
        "amr" => "how you logged in",
        "at_hash" | "c_hash" => "a checksum of another part of your login",
        "aud" | "resource" => "whom the token is for",
        "auth_time" => "when you logged in",
        "azp" | "client" | "client_id" => "the application that asked for the token",
        "authorization_details" | "details" => "what exactly the token permits",
        "cnf" => "the key that the token is tied to",
        "exp" => "when the token ends",
        "iat" => "when the token was made",
        "iss" => "who made the token",
        "jti" => "the serial number of the token",
        "nbf" => "when the token begins to be valid",
        "oid" => "your id in your provider's directory",
        "scope" | "scp" => "what the token permits",
        "session" | "session_state" | "sid" => "the number of your login session",
        "sub" => "your id in the token",
        "tid" => "your organisation at your provider",
        "typ" => "the kind of token",
        "updated_at" => "when your profile last changed",
        _ => return None,
    })
}
