//! Reads tokens and key sets from files. A token is a secret and never an argument.

use std::{
    io::{self, Read as _},
    path::Path,
};

use exequatur_verify::jose::{JwkSet, TOKEN_BYTES_MAX, UnverifiedJws};
use zeroize::Zeroizing;

use super::{CliError, Exit};

/// The maximum size of a JWK set, the same as for a node.
const JWKS_BYTES_MAX: u64 = 256 * 1024;

/// Reads a token from a file or from standard input.
///
/// # Errors
/// The file cannot be read, or contains no JWT.
pub fn read_token(path: &Path) -> Result<UnverifiedJws, CliError> {
    let text = read_token_text(path)?;
    UnverifiedJws::parse(&text).map_err(|error| {
        CliError::new(
            Exit::Refused,
            format_args!("`{}` does not contain a JWT: {error}", path.display()),
        )
    })
}

/// Reads the text of a token from a file or from standard input.
pub(super) fn read_token_text(path: &Path) -> Result<Zeroizing<String>, CliError> {
    if path.as_os_str().len() > 100 && path.to_string_lossy().matches('.').count() == 2 {
        let why = "this looks like a token, and other users can read arguments: \
                   name a file that holds it, or `-` for standard input";
        return Err(CliError::new(Exit::Local, why));
    }
    // The two further bytes are for a line ending.
    let limit = TOKEN_BYTES_MAX as u64 + 2;
    let mut text = Zeroizing::new(String::new());
    let read = if path.as_os_str() == "-" {
        io::stdin().take(limit).read_to_string(&mut text)
    } else {
        std::fs::File::open(path).and_then(|file| file.take(limit).read_to_string(&mut text))
    };
    read.map_err(|error| CliError::unread(path, error))?;
    let trimmed = text.trim_end().len();
    text.truncate(trimmed);
    Ok(text)
}

/// Reads a JWK set from a file.
///
/// # Errors
/// The file cannot be read, or contains no usable set.
pub fn read_jwks(path: &Path) -> Result<JwkSet, CliError> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(JWKS_BYTES_MAX).read_to_end(&mut bytes))
        .map_err(|error| CliError::unread(path, error))?;
    JwkSet::parse(&bytes).map_err(|error| {
        let path = path.display();
        CliError::new(Exit::Local, format_args!("`{path}` is not a usable JWK set: {error}"))
    })
}
