//! Reads tokens, secrets and key sets from files. A token is a secret and never an argument.

use std::{io, path::Path};

use exequatur_core::user_text;
use exequatur_platform::user_file;
use exequatur_verify::jose::{JwkSet, TOKEN_BYTES_MAX, UnverifiedJws};
use zeroize::Zeroizing;

use super::{CliError, Exit, stream::is_stream};

/// The maximum size of a JWK set, the same as for a node.
const JWKS_BYTES_MAX: usize = 256 * 1024;
/// The maximum size of a file with one value. The longest token fits, in UTF-16 and with its header's name.
const VALUE_FILE_BYTES_MAX: usize = 4 * TOKEN_BYTES_MAX;

/// Reads a token from a file or from standard input.
///
/// # Errors
/// The file cannot be read, or contains no JWT.
pub fn read_token(path: &Path) -> Result<UnverifiedJws, CliError> {
    let text = read_token_text(path)?;
    UnverifiedJws::parse(&text).map_err(|error| {
        CliError::new(
            Exit::Refused,
            format_args!(
                "`{}` does not contain a JWT that a region can read: {error}",
                path.display()
            ),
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
    user_text::token(&read_value_file(path)?).map_err(|error| CliError::unread(path, error))
}

/// Reads a client's secret from a file or from standard input. Unlike a token, it may have quotation marks.
pub(super) fn read_secret(path: &Path) -> Result<Zeroizing<String>, CliError> {
    user_text::value(&read_value_file(path)?).map_err(|error| CliError::unread(path, error))
}

/// Reads a file with one value, or standard input for `-`.
pub(super) fn read_value_file(path: &Path) -> Result<Zeroizing<Vec<u8>>, CliError> {
    let read = if is_stream(path) {
        user_file::read_stream(io::stdin(), VALUE_FILE_BYTES_MAX)
    } else {
        user_file::read(path, VALUE_FILE_BYTES_MAX)
    };
    read.map_err(|error| CliError::unread(path, error))
}

/// Reads a JWK set from a file.
///
/// # Errors
/// The file cannot be read, or contains no usable set.
pub fn read_jwks(path: &Path) -> Result<JwkSet, CliError> {
    let text = user_file::read_text(path, JWKS_BYTES_MAX);
    JwkSet::parse(text.map_err(|error| CliError::unread(path, error))?.as_bytes()).map_err(
        |error| {
            let path = path.display();
            CliError::new(Exit::Local, format_args!("`{path}` is not a usable JWK set: {error}"))
        },
    )
}
