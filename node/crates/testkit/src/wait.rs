//! Waiting for conditions. Every wait has a deadline, which only ends a test that would hang.

use std::{
    fmt::Debug,
    time::{Duration, Instant},
};

/// Whatever is waited for comes within a second or two; a loaded machine may need far longer.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// Between two looks.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Waits until something holds.
#[track_caller]
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    wait_for(what, || holds().then_some(()));
}

/// Waits until something is there.
#[track_caller]
pub fn wait_for<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    retry(what, || look().ok_or("nothing"))
}

/// Waits until something succeeds. A test that has to give up says what there was instead.
#[track_caller]
pub fn retry<T, E: Debug>(what: &str, mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let until = Instant::now() + PATIENCE;
    loop {
        match attempt() {
            Ok(found) => return found,
            Err(last) => assert!(Instant::now() < until, "{what} never came, but {last:#?}"),
        }
        pause();
    }
}

/// A moment between two looks.
pub fn pause() {
    std::thread::park_timeout(LOOK_EVERY);
}
