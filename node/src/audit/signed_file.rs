//! `exequatur audit verify STATEMENT`: verifies a region's signed statement, in any region.

use std::{collections::BTreeMap, fs, path::Path};

use exequatur_core::fixed::FixedBytes;
use exequatur_drill::Verdict;
use exequatur_ledger::{KeyPurpose, KeyState, KeyThumbprint};
use exequatur_membership::evidence_keys::AuditKeyOwner;
use exequatur_server::admin::{
    audit::GetKeyHistory, revisions::GetFederationDocument, status::GetStatus,
};
use exequatur_verify::jose::sha256;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{
    super::{CliError, Exit, Output, connection::Connection, output::escape_controls},
    statement,
};

/// The part of a drill's report that decides the exit code. Every release writes it.
#[derive(Deserialize)]
struct DrillReport {
    verdict: Verdict,
}

/// Verifies the statement in the file `path`, and that it is about `file`. The node says whose key has
/// signed it.
pub(super) fn verify(
    path: &Path,
    file: Option<&Path>,
    node: &Connection,
    output: &mut Output<'_>,
) -> Result<(), CliError> {
    let read = |path: &Path| fs::read(path).map_err(|error| CliError::unread(path, error));
    let text = String::from_utf8_lossy(&read(path)?).into_owned();
    let (jws, kid) = statement::verify(&text)?;
    let refused = |why: &str| Err(CliError::new(Exit::Refused, why));
    let said = jws.payload().get("sha256").and_then(Value::as_str);
    let file = file.map(read).transpose()?;
    if let Some(file) = &file
        && said != Some(FixedBytes(sha256(file)).to_string().as_str())
    {
        return refused("the statement is about another file");
    }
    let region = signing_region(node, kid)?;
    let regions = node.send(&GetFederationDocument {})?.regions.into_iter();
    let issuers: BTreeMap<_, _> =
        regions.map(|(name, region)| (name.to_string(), region.profile.issuer)).collect();
    let report: Option<Value> = file.as_ref().and_then(|file| serde_json::from_slice(file).ok());
    if let Some(claim) = false_claim(&region, &issuers, jws.payload(), &report.unwrap_or_default())
    {
        return refused(&format!(
            "the statement is signed by `{region}`, but {}",
            escape_controls(&claim)
        ));
    }
    let checked = json!({ "region": region, "statement": jws.payload() });
    let shown = output.result(&checked, |out| {
        writeln!(out, "signed by {region}:")?;
        for (name, value) in jws.payload().iter().filter(|(name, _)| *name != "key") {
            writeln!(out, "  {}", member_line(name, value))?;
        }
        Ok(())
    });
    // A pipeline that checks only the signature must not take a failed drill for a success.
    match file.and_then(|file| serde_json::from_slice::<DrillReport>(&file).ok()) {
        Some(DrillReport { verdict }) if verdict != Verdict::Pass => Err(CliError::new(
            Exit::Degraded,
            format_args!("the report is genuine, but its verdict is `{}`", verdict.word()),
        )),
        Some(_) | None => shown,
    }
}

/// Returns what a statement, or the drill's report that it is about, says against its true signer. Every
/// region can sign any text. `issuers` has the issuer of each present region, and `report` may be null.
fn false_claim(
    signer: &str,
    issuers: &BTreeMap<String, String>,
    said: &Map<String, Value>,
    report: &Value,
) -> Option<String> {
    let iss = said.get("iss").unwrap_or(&Value::Null);
    if let Some(issuer) = issuers.get(signer).filter(|issuer| iss != *issuer) {
        return Some(format!("its `iss` is {iss}, and that region's issuer is now \"{issuer}\""));
    }
    // The document no longer has the issuer of a region that has left.
    if !issuers.contains_key(signer) && issuers.values().any(|issuer| iss == issuer) {
        return Some(format!("its `iss` {iss} is the issuer of another region"));
    }
    let requested_by = said.get("requested_by").unwrap_or(&Value::Null);
    let drilled = report.pointer("/live/region");
    if requested_by == signer || drilled.is_some_and(|drilled| drilled == signer) {
        return Some("a region cannot vouch for its own drill".to_owned());
    }
    if let Some(named) = report.pointer("/live/signed_by").filter(|named| *named != signer) {
        return Some(format!("the report says that {named} signs it"));
    }
    let drilled = drilled.filter(|drilled| *drilled != requested_by)?;
    Some(format!("{requested_by} has asked for it, and the report is about {drilled}"))
}

/// Returns a member of a statement as one line. The signer chooses names and values, so it could otherwise
/// print a line that names another signer.
fn member_line(name: &str, value: &Value) -> String {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let name = if is_plain { name.to_owned() } else { Value::from(name).to_string() };
    // JSON escapes line feeds, but not the marks that reorder text.
    escape_controls(&format!("{name}: {value}"))
}

/// Asks a node whose audit key this is. Fails if no region has it, or if it is revoked.
pub(super) fn signing_region(node: &Connection, kid: KeyThumbprint) -> Result<String, CliError> {
    let refused = |why: &str| Err(CliError::new(Exit::Refused, why));
    let mut keys = node.send(&GetStatus::default())?.keys.into_iter();
    // The ledger comes first, because it answers while the database is down.
    let owner = match keys.find(|key| (key.purpose, key.kid) == (KeyPurpose::Audit, kid)) {
        Some(key) => {
            let is_revoked = matches!(key.state, KeyState::Revoked(_));
            Some(AuditKeyOwner { region: key.region, is_revoked })
        }
        None => node.send(&GetKeyHistory {})?.audit_key_owner(kid),
    };
    let Some(owner) = owner else {
        return refused(
            "no region of the federation has published the key that signed the statement",
        );
    };
    if owner.is_revoked {
        return refused("the key that signed the statement is revoked, so its author is unknown");
    }
    Ok(owner.region)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_must_agree_with_its_true_signer() {
        let issuers = ["ap", "eu", "us"].map(|name| (name.to_owned(), format!("https://{name}")));
        let issuers = BTreeMap::from(issuers);
        let report = json!({"live": {"region": "eu", "signed_by": "us"}});
        for (signer, iss, requested_by, report, expected) in [
            ("us", "https://us", "eu", &report, None),
            ("us", "https://us", "eu", &Value::Null, None),
            ("gone", "https://gone", "eu", &Value::Null, None),
            ("eu", "https://us", "ap", &Value::Null, Some("its `iss` is")),
            ("gone", "https://us", "eu", &Value::Null, Some("issuer of another region")),
            ("eu", "https://eu", "eu", &Value::Null, Some("its own drill")),
            ("eu", "https://eu", "ap", &report, Some("its own drill")),
            ("ap", "https://ap", "eu", &report, Some("says that \"us\" signs it")),
            ("us", "https://us", "ap", &report, Some("the report is about \"eu\"")),
        ] {
            let said = json!({"iss": iss, "requested_by": requested_by});
            let found = false_claim(signer, &issuers, said.as_object().unwrap(), report);
            let is_expected = match (&found, expected) {
                (Some(found), Some(expected)) => found.contains(expected),
                (found, expected) => found.is_none() && expected.is_none(),
            };
            assert!(is_expected, "{signer} {said}: {found:?}");
        }
    }

    #[test]
    fn a_member_is_one_line_in_reading_order() {
        assert_eq!(member_line("requested_by", &json!("eu")), "requested_by: \"eu\"");
        let line = member_line("a\nsigned by us:\u{202e}", &json!({"b\n": "\u{85}\u{2066}\r"}));
        assert_eq!(line, r#""a\nsigned by us:\u{202e}": {"b\n":"\u{85}\u{2066}\r"}"#);
    }
}
