//! Lays out tokens for signing, and limits their size.

use exequatur_core::refusal::{self, Refusal};
use exequatur_policy::{
    provider_subjects::PROVIDER_SUBJECT_CLAIM,
    region_policy::{TOKEN_BYTES_MAX, TokenForm},
};
use exequatur_verify::jose::{Algorithm, KeyId, SigningInput};
use serde_json::Value;

use crate::{
    seal::{SEALED_ACTORS_CLAIM, SEALED_READER_BYTES},
    token::{TokenKind, UnsignedToken},
};

/// Returns the signing input. A token that the user's claims would make longer than `bytes_max` is
/// refused. Data sealed for other regions is not counted, and neither are sealed actors or the
/// provider's id.
pub(crate) fn build_signing_input(
    token: &UnsignedToken,
    key: &KeyId,
    algorithm: Algorithm,
    bytes_max: usize,
) -> Result<SigningInput, Refusal> {
    let input =
        SigningInput::new(algorithm, token.typ, key, &token.members()).map_err(|error| {
            refusal::INTERNAL_FAULT.because(format!("cannot encode the token: {error}"))
        })?;
    // A dot and the signature in base64url; RSA keys of a region have at most 3072 bits.
    let signature_bytes = match algorithm {
        Algorithm::EdDsa | Algorithm::Es256 => 87,
        Algorithm::Ps256 | Algorithm::Rs256 => 513,
    };
    let readers = token.sealed.as_array().map_or(0, |blocks| blocks.len().saturating_sub(1));
    let actors = token
        .sealed_actors
        .as_ref()
        .map_or(0, |claim| format!("\"{SEALED_ACTORS_CLAIM}\":{claim},").len().div_ceil(3) * 4);
    let sealed_bytes = readers * SEALED_READER_BYTES + actors;
    if input.as_bytes().len() + signature_bytes > bytes_max + sealed_bytes + id_bytes(token) {
        let remedy = if token.kind == TokenKind::AccessToken && bytes_max < TOKEN_BYTES_MAX {
            "raise `token_bytes_max` of the `[[resource]]`, or release fewer values"
        } else {
            "`token_bytes_max` cannot raise this limit, so release fewer values"
        };
        let text =
            format!("the claims would make a token of more than {bytes_max} bytes: {remedy}");
        return Err(refusal::SUBJECT_TOKEN_CLAIMS.because(text));
    }
    Ok(input)
}

/// Returns how much longer the provider's id makes a token than a pseudonym alone. It is not counted,
/// so that no step of a service's migration locks out a user with many claims.
fn id_bytes(token: &UnsignedToken) -> usize {
    /// A pseudonym in base64url, with its quotes.
    const PSEUDONYM_BYTES: usize = 45;
    let id = token.provider_subject.as_deref().filter(|_| token.form != TokenForm::Wrapped);
    let Some(id) = id else { return 0 };
    let text = Value::from(id).to_string();
    let mut bytes = format!("\"{PROVIDER_SUBJECT_CLAIM}\":{text},").len();
    if token.subject == id {
        bytes = (bytes + text.len()).saturating_sub(PSEUDONYM_BYTES);
    }
    bytes.div_ceil(3) * 4
}
