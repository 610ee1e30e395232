//! The file name `-`, by which documents pass through standard input and output. A container without a shell
//! has no other way in or out.

use std::{
    io::{self, IsTerminal as _},
    path::Path,
};

use crate::{CliError, Exit, Output};

/// Returns whether a file name stands for a standard stream.
pub(crate) fn is_stream(path: &Path) -> bool {
    path == Path::new("-")
}

/// Refuses a terminal as standard output, because it would damage binary data. Call this before any change.
pub(crate) fn refuse_terminal() -> Result<(), CliError> {
    if io::stdout().is_terminal() {
        let text =
            "the data would go to standard output, which is a terminal: redirect it to a file";
        return Err(CliError::new(Exit::Local, text));
    }
    Ok(())
}

/// Writes a document to standard output. Unlike with a result, a reader that has gone is an error.
pub(crate) fn print_document(document: &[u8], output: &mut Output<'_>) -> Result<(), CliError> {
    let stream = output.stream();
    stream.write_all(document).and_then(|()| stream.flush()).map_err(|error| {
        CliError::new(Exit::Local, format_args!("standard output cannot be written: {error}"))
    })
}
