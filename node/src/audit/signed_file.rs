//! `exequatur audit verify STATEMENT`: verifies a region's signed statement, in any region.

use std::{collections::BTreeMap, path::Path};

use exequatur_drill::Verdict;
use exequatur_evidence::{
    key_history::AuditKeyOwner,
    statements::{IssuerClaim, Judgement, Statement, signer_of},
};
use exequatur_ledger::{KeyPurpose, KeyState, KeyThumbprint};
use exequatur_platform::user_file;
use exequatur_server::admin::{
    audit::GetKeyHistory, revisions::GetFederationDocument, status::GetStatus,
};
use serde_json::{Value, json};

use crate::{
    CliError, Output, connection::Connection, output::escape_controls, token::read_token_text,
};

/// The maximum size in bytes of the file that a statement is about, such as the report of a drill.
const FILE_BYTES_MAX: usize = 64 << 20;

/// Verifies the statement in the file `path`, and that it is about `file`. The node says whose key has
/// signed it.
pub(super) fn verify(
    path: &Path,
    file: Option<&Path>,
    node: &Connection,
    output: &mut Output<'_>,
) -> Result<(), CliError> {
    let text = read_token_text(path).map_err(|error| {
        let way_out =
            "without `--keys FILE`, it is taken for a signed statement, and not for a bundle";
        CliError::new(error.exit, format_args!("{error}\n{way_out}"))
    })?;
    let statement = Statement::verify(&text).map_err(CliError::from_audit)?;
    // The statement has the digest of the bytes, so they are not decoded.
    let read =
        |path| user_file::read(path, FILE_BYTES_MAX).map_err(|error| CliError::unread(path, error));
    let file = file.map(read).transpose()?;
    if let Some(file) = &file {
        statement.check_file(file).map_err(CliError::from_audit)?;
    }
    let region = signing_region(node, statement.kid)?;
    let regions = node.send(&GetFederationDocument {})?.regions.into_iter();
    let issuers: BTreeMap<_, _> =
        regions.map(|(name, region)| (name.to_string(), region.profile.issuer)).collect();
    let judgement = statement
        .judge(&region, &issuers, file.as_deref().map(Vec::as_slice))
        .map_err(CliError::from_audit)?;
    let Judgement { issuer, drill: verdict, .. } = judgement;
    let checked = json!({
        "region": region,
        "iss_is_confirmed": issuer == IssuerClaim::Present,
        "file_is_confirmed": file.is_some(),
        "drill_verdict": verdict,
        "statement": statement.claims,
    });
    let shown = output.result(&checked, |out| {
        writeln!(out, "signed by {region}:")?;
        for (name, value) in statement.claims.iter().filter(|(name, _)| *name != "key") {
            writeln!(out, "  {}", member_line(name, value))?;
        }
        if issuer != IssuerClaim::Present {
            writeln!(out, "not confirmed: `iss` is not the present issuer of {region}")?;
        }
        writeln!(out, "{}", describe_file(file.is_some(), verdict))
    });
    judgement.outcome().map_err(CliError::from_audit)?;
    shown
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
    let mut keys = node.send(&GetStatus::default())?.keys.into_iter();
    // The ledger comes first, because it answers while the database is down.
    let owner = match keys.find(|key| (key.purpose, key.kid) == (KeyPurpose::Audit, kid)) {
        Some(key) => {
            let is_revoked = matches!(key.state, KeyState::Revoked(_));
            Some(AuditKeyOwner { region: key.region, is_revoked })
        }
        None => node.send(&GetKeyHistory {})?.audit_key_owner(kid),
    };
    signer_of(owner).map_err(CliError::from_audit)
}

#[cfg(test)]
mod tests {
    use super::*;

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
