//! `exequatur keys list KID`: shows details of one key.

use exequatur_keystore::{Custody, Purpose};
use exequatur_ledger::KeyThumbprint;
use exequatur_server::node::rfc3339;
use exequatur_verify::jose::base64url;
use serde::Serialize;
use serde_json::Value;

use super::{
    super::{CliError, Files, Output},
    key_store, unknown_key_error,
};

#[derive(Serialize)]
struct KeyOutput {
    purpose: &'static str,
    made: String,
    #[serde(flatten)]
    custody: Custody,
    jwk: Value,
}

/// Shows what the key store knows of a key.
pub(super) fn show(
    kid: &KeyThumbprint,
    files: &Files,
    output: &mut Output<'_>,
) -> Result<(), CliError> {
    let configured = files.load_or_copy()?;
    let store = key_store(&configured)?;
    let kid = base64url(kid.bytes());
    for purpose in Purpose::ALL {
        let held = store.held(purpose)?;
        let Some(key) = held.into_iter().find(|key| key.signer.key_id().as_str() == kid) else {
            continue;
        };
        let shown = KeyOutput {
            purpose: purpose.as_str(),
            made: rfc3339(key.made_at),
            custody: store.custody(),
            jwk: key.signer.public_key().to_jwk(key.signer.algorithm()),
        };
        output.result(&shown, |out| {
            writeln!(out, "purpose     {}", shown.purpose)?;
            writeln!(out, "made        {}", shown.made)?;
            writeln!(out, "kept in     {}", shown.custody.kept_in)?;
            let attributes = shown.custody.attributes.join(", ");
            let attributes = if attributes.is_empty() { "none" } else { &attributes };
            writeln!(out, "attributes  {attributes}")?;
            writeln!(out, "public key  {}", shown.jwk)
        })?;
        return Ok(());
    }
    Err(unknown_key_error(&kid))
}
