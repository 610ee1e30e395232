//! Prints an error and its causes in one line, for logs and terminals.

use std::{error::Error, io, iter::successors};

/// Returns the error and its causes, outermost first. Unlike [`Error::source`], this includes the error
/// that an [`io::Error`] wraps, so that callers can look for its type.
pub fn causes<'e>(
    error: &'e (dyn Error + 'static),
) -> impl Iterator<Item = &'e (dyn Error + 'static)> {
    successors(Some(error), |&error| {
        match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(wrapped) => Some(wrapped),
            None => error.source(),
        }
    })
}

/// Returns the texts of the error and its causes, outermost first, without repetitions.
pub fn with_causes(error: &(dyn Error + 'static)) -> String {
    let mut texts = vec![error.to_string()];
    let mut cause = error.source();
    while let Some(error) = cause {
        texts.push(error.to_string());
        cause = error.source();
    }
    // An `io::Error` shows the text of the error that it wraps, and also returns it as its source.
    texts.dedup();
    texts.join(": ")
}
