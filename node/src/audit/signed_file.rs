//! `exequatur audit verify STATEMENT`: verifies a region's signed statement, in any region.

use std::{fs, path::Path};

use exequatur_core::fixed::FixedBytes;
use exequatur_drill::Verdict;
use exequatur_ledger::{KeyPurpose, KeyState, KeyThumbprint};
use exequatur_membership::evidence_keys::AuditKeyOwner;
use exequatur_server::admin::{audit::GetKeyHistory, status::GetStatus};
use exequatur_verify::jose::sha256;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    super::{CliError, Exit, Output, connection::Connection},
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
    let checked = json!({ "region": region, "statement": jws.payload() });
    let shown = output.result(&checked, |out| {
        writeln!(out, "signed by {region}:")?;
        for (name, value) in jws.payload().iter().filter(|(name, _)| *name != "key") {
            writeln!(out, "  {name}: {value}")?;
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
