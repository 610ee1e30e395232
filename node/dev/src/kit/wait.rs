//! Waits for conditions. The deadline only ends a run that would hang.

use std::{
    fmt::Debug,
    thread::park_timeout,
    time::{Duration, Instant},
};

use super::KitError;

/// The deadline of every wait. Most take a second or two, but far longer on a loaded machine.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// The shortest pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The longest one. Between the two, a pause takes as long as the last attempt.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Repeats an attempt until it succeeds.
///
/// # Errors
/// Returns [`KitError::Timeout`] with the last error after [`PATIENCE`].
pub fn wait_for<T, E: Debug>(
    what: &str,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> Result<T, KitError> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let began = Instant::now();
        match attempt() {
            Ok(found) => return Ok(found),
            Err(last) if Instant::now() >= deadline => {
                return Err(KitError::Timeout { what: what.to_owned(), last: format!("{last:?}") });
            }
            // Attempts that start programs must leave the processor to the nodes.
            Err(_) => park_timeout(began.elapsed().clamp(PAUSE_MIN, PAUSE_MAX)),
        }
    }
}
