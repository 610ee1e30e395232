//! `exequatur audit verify STATEMENT`: verifies a region's signed statement, in any region.

use std::{collections::BTreeMap, fs, path::Path};

use exequatur_core::fixed::FixedBytes;
use exequatur_drill::Verdict;
use exequatur_evidence::key_history::AuditKeyOwner;
use exequatur_ledger::{KeyPurpose, KeyState, KeyThumbprint};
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

/// How the `iss` of a statement compares with the present issuers. The federation keeps no earlier ones, and
/// a region can take the former issuer of another. So `iss` never refutes a statement: the key names the signer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IssuerClaim<'a> {
    /// The signer has this issuer.
    Present,
    /// No region has it. The signer may have had it.
    Unknown,
    /// Only another region has it, so a reader could take that one for the signer.
    OfRegion(&'a str),
}

impl<'a> IssuerClaim<'a> {
    /// `issuers` has the issuer of each present region.
    fn judge(
        signer: &str,
        issuers: &'a BTreeMap<String, String>,
        said: &Map<String, Value>,
    ) -> Self {
        let iss = said.get("iss").and_then(Value::as_str);
        let is_named = |issuer: &String| iss == Some(issuer.as_str());
        if issuers.get(signer).is_some_and(is_named) {
            return Self::Present;
        }
        let owner = issuers.iter().find(|(_, issuer)| is_named(issuer));
        owner.map_or(Self::Unknown, |(region, _)| Self::OfRegion(region))
    }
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
    if let Some(claim) = false_claim(&region, jws.payload(), &report.unwrap_or_default()) {
        return refused(&format!(
            "the statement is signed by `{region}`, but {}",
            escape_controls(&claim)
        ));
    }
    let issuer = IssuerClaim::judge(&region, &issuers, jws.payload());
    let drill = file.as_ref().and_then(|file| serde_json::from_slice::<DrillReport>(file).ok());
    let verdict = drill.map(|report| report.verdict);
    let checked = json!({
        "region": region,
        "iss_is_confirmed": issuer == IssuerClaim::Present,
        "file_is_confirmed": file.is_some(),
        "drill_verdict": verdict,
        "statement": jws.payload(),
    });
    let shown = output.result(&checked, |out| {
        writeln!(out, "signed by {region}:")?;
        for (name, value) in jws.payload().iter().filter(|(name, _)| *name != "key") {
            writeln!(out, "  {}", member_line(name, value))?;
        }
        if issuer != IssuerClaim::Present {
            writeln!(out, "not confirmed: `iss` is not the present issuer of {region}")?;
        }
        writeln!(out, "{}", describe_file(file.is_some(), verdict))
    });
    if let IssuerClaim::OfRegion(other) = issuer {
        let text = format_args!(
            "the statement is signed by `{region}`, but its `iss` is now the issuer of `{other}`. It is no \
             statement of `{other}`: ask both regions whether `{region}` has had that issuer before"
        );
        return Err(CliError::new(Exit::Degraded, text));
    }
    // A pipeline that checks only the signature must not take a failed drill for a success.
    match verdict {
        Some(verdict) if verdict != Verdict::Pass => Err(CliError::new(
            Exit::Degraded,
            format_args!("the report is genuine, but its verdict is `{}`", verdict.word()),
        )),
        Some(_) | None => shown,
    }
}

/// Describes what was checked in addition to the signature. `verdict` is that of the file, if it is
/// a drill's report.
fn describe_file(is_compared: bool, verdict: Option<Verdict>) -> String {
    match (is_compared, verdict) {
        (false, _) => {
            "no file was compared: add `--file` with the file that the statement is about"
                .to_owned()
        }
        (true, None) => "the file matches the statement".to_owned(),
        (true, Some(verdict)) => {
            format!(
                "the file matches the statement, and the drill's verdict is `{}`",
                verdict.word()
            )
        }
    }
}

/// Returns what a statement, or the drill's report that it is about, says against its true signer. Every
/// region can sign any text. `report` may be null.
fn false_claim(signer: &str, said: &Map<String, Value>, report: &Value) -> Option<String> {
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
    fn a_former_issuer_is_not_confirmed_and_that_of_another_region_is_named() {
        let issuers = ["eu", "us"].map(|name| (name.to_owned(), format!("https://{name}")));
        let issuers = BTreeMap::from(issuers);
        for (signer, iss, expected) in [
            ("us", json!("https://us"), IssuerClaim::Present),
            ("us", json!("https://former"), IssuerClaim::Unknown),
            ("us", json!(["https://us"]), IssuerClaim::Unknown),
            ("gone", json!("https://gone"), IssuerClaim::Unknown),
            ("eu", json!("https://us"), IssuerClaim::OfRegion("us")),
            ("gone", json!("https://us"), IssuerClaim::OfRegion("us")),
        ] {
            let said = json!({ "iss": iss });
            let said = said.as_object().unwrap();
            assert_eq!(IssuerClaim::judge(signer, &issuers, said), expected, "{signer} {iss}");
            assert_eq!(false_claim(signer, said, &Value::Null), None);
        }
    }

    #[test]
    fn a_statement_must_agree_with_its_true_signer() {
        let report = json!({"live": {"region": "eu", "signed_by": "us"}});
        for (signer, requested_by, report, expected) in [
            ("us", "eu", &report, None),
            ("us", "eu", &Value::Null, None),
            ("eu", "eu", &Value::Null, Some("its own drill")),
            ("eu", "ap", &report, Some("its own drill")),
            ("ap", "eu", &report, Some("says that \"us\" signs it")),
            ("us", "ap", &report, Some("the report is about \"eu\"")),
        ] {
            let said = json!({"requested_by": requested_by});
            let found = false_claim(signer, said.as_object().unwrap(), report);
            let is_expected = match (&found, expected) {
                (Some(found), Some(expected)) => found.contains(expected),
                (found, expected) => found.is_none() && expected.is_none(),
            };
            assert!(is_expected, "{signer} {said}: {found:?}");
        }
    }

    #[test]
    fn the_output_says_whether_a_file_was_compared() {
        assert!(describe_file(false, None).starts_with("no file was compared"));
        assert_eq!(describe_file(true, None), "the file matches the statement");
        assert!(describe_file(true, Some(Verdict::Pass)).ends_with("verdict is `pass`"));
    }

    #[test]
    fn a_member_is_one_line_in_reading_order() {
        assert_eq!(member_line("requested_by", &json!("eu")), "requested_by: \"eu\"");
        let line = member_line("a\nsigned by us:\u{202e}", &json!({"b\n": "\u{85}\u{2066}\r"}));
        assert_eq!(line, r#""a\nsigned by us:\u{202e}": {"b\n":"\u{85}\u{2066}\r"}"#);
    }
}
