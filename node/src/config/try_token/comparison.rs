//! Compares the provider's token with the regional one, as a service that is moved from one to the
//! other sees them.
//!
//! The output may be pasted into a ticket. So it shows a value of the provider's token only if the
//! regional token has it too, or if it describes the token and not the person.

use std::{
    collections::BTreeSet,
    io::{self, Write},
};

use exequatur_exchange::token::UnsignedToken;
use exequatur_policy::{
    claims::{Pointer, elements},
    region_policy::TokenForm,
    residency::{DropCause, Step, claim_path},
};
use exequatur_verify::jose::{Algorithm, UnverifiedJws};
use serde::Serialize;
use serde_json::{Map, Value};

/// The claims that describe a token, and not its user.
const IMPERSONAL: [&str; 10] =
    ["acr", "aud", "azp", "client_id", "exp", "iat", "iss", "nbf", "scope", "typ"];
/// The claims that differ in any two tokens, and `iss`, which a service changes anyway.
const NEVER_MISSED: [&str; 5] = ["/exp", "/iat", "/iss", "/jti", "/nbf"];
/// The widest column for the provider's values. A longer value moves the rest of its line.
const COLUMN_MAX: usize = 44;
const ABSENT: &str = "-";

/// The two tokens.
pub(super) struct TokenPair<'a> {
    pub(super) provider: &'a UnverifiedJws,
    pub(super) regional: &'a UnsignedToken,
    /// The payload of the regional token, without the claims that a rehearsal makes up.
    pub(super) payload: &'a Map<String, Value>,
    /// The algorithm with which the region would sign.
    pub(super) algorithm: Algorithm,
}

/// A line of the table.
pub(super) struct Row {
    /// The name of a member, indented by its depth.
    name: String,
    provider: String,
    regional: String,
}

/// Something that a service finds in the provider's token, and not in the regional one.
#[derive(Serialize)]
pub(super) struct MissingClaim {
    /// A pointer into the provider's token, or the name of a member of its header.
    claim: String,
    reason: String,
}

impl TokenPair<'_> {
    /// Returns the members of the header that a service checks, with their values in both tokens.
    fn header(&self) -> Vec<(&'static str, Option<&str>, &str)> {
        if self.regional.form == TokenForm::Opaque {
            return Vec::new();
        }
        vec![
            ("alg", Some(self.provider.claimed_algorithm().as_str()), self.algorithm.as_str()),
            ("typ", self.provider.typ(), self.regional.typ),
        ]
    }

    /// Returns the table of both tokens.
    pub(super) fn rows(&self) -> Vec<Row> {
        let quoted = |text: &str| Value::from(text).to_string();
        let header = self.header().into_iter().map(|(name, provider, regional)| Row {
            name: format!("{name} (header)"),
            provider: provider.map_or_else(|| ABSENT.to_owned(), quoted),
            regional: quoted(regional),
        });
        let mut rows: Vec<Row> = header.collect();
        let mut provider = self.provider.payload().clone();
        // The regional token has one too, which the table omits.
        provider.remove("jti");
        add_rows(&provider, self.payload, 0, &mut rows);
        rows
    }

    /// Returns what a service will miss. `steps` are the results of the claim rules.
    pub(super) fn missing(&self, steps: &[Step]) -> Vec<MissingClaim> {
        let header = self.header().into_iter().filter_map(|(name, provider, regional)| {
            let key = if name == "alg" { "algorithm" } else { "typ" };
            provider.filter(|provider| !provider.eq_ignore_ascii_case(regional))?;
            let reason = format!("the header has `{regional}`: see `{key}` of the resource");
            Some(MissingClaim { claim: name.to_owned(), reason })
        });
        let mut seen = BTreeSet::new();
        let steps = steps.iter().filter(|step| !NEVER_MISSED.contains(&step.claim.as_str()));
        let claims = steps.filter_map(|step| {
            let reason = self.reason(step)?;
            seen.insert(&step.claim).then(|| MissingClaim { claim: step.claim.clone(), reason })
        });
        header.chain(claims).collect()
    }

    /// Says why a service does not find the claim of a step as it was; `None` if it does.
    fn reason(&self, step: &Step) -> Option<String> {
        let place = Pointer::new(&step.claim).ok()?;
        let before = place.select(self.provider.payload()).filter(|value| !value.is_null())?;
        let after = place.select(self.payload);
        let lost = count_lost(&step.claim, before, after);
        if after.is_some() && lost == 0 {
            return None;
        }
        let Some(name) = &step.to else {
            return Some(match step.cause? {
                DropCause::Protocol => protocol_reason(&step.claim, after.is_some()).to_owned(),
                DropCause::Absent => "a rule releases no empty list".to_owned(),
                cause @ (DropCause::ByRule
                | DropCause::ConditionUnmet
                | DropCause::MemberMissing
                | DropCause::NoRule
                | DropCause::NotListed
                | DropCause::TooLong
                | DropCause::TooMany
                | DropCause::Unreadable
                | DropCause::Unverified
                | DropCause::VerifiedType
                | DropCause::WrongType) => cause.to_string(),
            });
        };
        Some(if !self.regional.claims.members().contains_key(name) {
            format!("`claims` of the resource does not list `{name}`")
        } else if self.regional.form == TokenForm::Wrapped {
            format!("only introspection responses have `{name}`")
        } else if claim_path(name) != place.members() {
            format!("its rule writes `{name}` instead")
        } else if before.is_array() {
            format!("its rule drops or changes {lost} of {} values", elements(before).len())
        } else {
            "its rule changes the value".to_owned()
        })
    }
}

/// Returns how many values of a claim the regional token lacks in the same place.
fn count_lost(claim: &str, before: &Value, after: Option<&Value>) -> usize {
    let values = |value: &Value| match value.as_str().filter(|_| claim == "/scope") {
        Some(scopes) => scopes.split_whitespace().map(Value::from).collect(),
        None => elements(value).to_vec(),
    };
    let kept: Vec<Value> = after.map(values).unwrap_or_default();
    values(before).iter().filter(|value| !kept.contains(value)).count()
}

/// Says why a claim of the protocol differs, and which key changes that.
fn protocol_reason(claim: &str, is_present: bool) -> &'static str {
    match claim {
        "/acr" => "only a resource with `acr` gets it",
        "/aud" => "the only audience is `id` of the resource",
        "/auth_time" => "only a resource with `auth_age_max` gets it",
        "/azp" => "only a resource with azp = true gets it",
        "/client_id" => "it names the client of this region: see `azp` of the resource",
        "/scope" => "it has only scopes that are requested, and in `scopes` of the resource",
        "/sub" => {
            "it has another value: for a service with accounts, see `subject` and `service_subject` \
             of the resource"
        }
        _ if is_present => "the region sets it itself",
        _ => "no rule can write it",
    }
}

/// Adds a row for each member of two objects. It enters only objects that the regional token has,
/// because the names of other members may be personal too.
fn add_rows(
    provider: &Map<String, Value>,
    regional: &Map<String, Value>,
    depth: usize,
    rows: &mut Vec<Row>,
) {
    let names: BTreeSet<&String> = provider.keys().chain(regional.keys()).collect();
    for member in names {
        let name = format!("{}{}", "  ".repeat(depth), member.escape_debug());
        let (before, after) = (provider.get(member), regional.get(member));
        if let Some(Value::Object(inner)) = after {
            rows.push(Row { name, provider: String::new(), regional: String::new() });
            let empty = Map::new();
            add_rows(before.and_then(Value::as_object).unwrap_or(&empty), inner, depth + 1, rows);
            continue;
        }
        let is_impersonal = depth == 0 && IMPERSONAL.contains(&member.as_str());
        let provider = match before {
            None => ABSENT.to_owned(),
            Some(value) if is_impersonal || after == Some(value) => value.to_string(),
            Some(value) => describe(value, after),
        };
        let regional = after.map_or_else(|| ABSENT.to_owned(), Value::to_string);
        let is_repeated = provider == regional && provider.len() > COLUMN_MAX;
        let provider = if is_repeated { "(the same)".to_owned() } else { provider };
        rows.push(Row { name, provider, regional });
    }
}

/// Describes a value without showing more of it than `released` does.
fn describe(value: &Value, released: Option<&Value>) -> String {
    let Value::Array(values) = value else { return "(hidden)".to_owned() };
    let released = released.map(elements).unwrap_or_default();
    let shown: Vec<Value> = values.iter().filter(|one| released.contains(one)).cloned().collect();
    match values.len() - shown.len() {
        0 => value.to_string(),
        hidden if shown.is_empty() => format!("({hidden} hidden)"),
        hidden => format!("{} and {hidden} hidden", Value::Array(shown)),
    }
}

pub(super) fn write_rows(rows: &[Row], out: &mut dyn Write) -> io::Result<()> {
    let titles = Row {
        name: "claim".to_owned(),
        provider: "provider's token".to_owned(),
        regional: "regional token".to_owned(),
    };
    let all = || std::iter::once(&titles).chain(rows);
    let width = |text: &str| Some(text.chars().count()).filter(|width| *width <= COLUMN_MAX);
    let first = all().filter_map(|row| width(&row.name)).max().unwrap_or_default();
    let second = all().filter_map(|row| width(&row.provider)).max().unwrap_or_default();
    for Row { name, provider, regional } in all() {
        let line = format!("  {name:<first$}  {provider:<second$}  {regional}");
        writeln!(out, "{}", line.trim_end())?;
    }
    Ok(())
}

/// Writes one line for each reason, with its claims.
pub(super) fn write_missing(missing: &[MissingClaim], out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "\nwhat a service that reads the provider's token will miss")?;
    if missing.is_empty() {
        return writeln!(out, "  nothing that this token has");
    }
    let mut written = BTreeSet::new();
    for MissingClaim { reason, .. } in missing.iter().filter(|one| written.insert(&one.reason)) {
        let same = missing.iter().filter(|other| other.reason == *reason);
        let claims: Vec<String> =
            same.map(|other| other.claim.escape_debug().to_string()).collect();
        writeln!(out, "  {}: {reason}", claims.join(", "))?;
    }
    Ok(())
}
