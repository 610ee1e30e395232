//! Signed statements for auditors: a JWT that contains the region's public audit key. The ledger
//! says which region the key belongs to.

use exequatur_core::{
    fixed::FixedBytes,
    oauth::{TYP_EVIDENCE, TYP_INCIDENT},
};
use exequatur_ledger::KeyThumbprint;
use exequatur_verify::jose::{PublicKey, UnverifiedJws};
use serde_json::Value;

use super::super::{CliError, Exit};

/// Verifies a statement's signature with the key in it, and returns both. The caller must check
/// whose key it is.
pub(super) fn verify(text: &str) -> Result<(UnverifiedJws, KeyThumbprint), CliError> {
    let refused =
        |why: &str| CliError::new(Exit::Refused, format_args!("not a valid statement: {why}"));
    let jws = UnverifiedJws::parse(text.trim_end()).map_err(|e| refused(&e.to_string()))?;
    if !matches!(jws.typ(), Some(TYP_EVIDENCE | TYP_INCIDENT)) {
        return Err(refused("it is another kind of token"));
    }
    let key = jws.payload().get("key").and_then(Value::as_object);
    let key = key.ok_or_else(|| refused("it has no key"))?;
    let key = PublicKey::from_jwk(key).map_err(|e| refused(&e.to_string()))?;
    let algorithm = jws.claimed_algorithm();
    jws.verify(&key, algorithm).map_err(|e| refused(&e.to_string()))?;
    let kid = exequatur_verify::jose::from_base64url(key.thumbprint().as_str());
    let kid = kid.and_then(|bytes| bytes.try_into().ok()).map(FixedBytes);
    Ok((jws, kid.ok_or_else(|| refused("its key has no thumbprint"))?))
}
