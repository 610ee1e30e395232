//! Work that uses the key store or files, or compiles a configuration.

use std::{sync::Arc, time::Duration};

use exequatur_platform::{
    blocking::{self, BlockingExecutor},
    clock::within,
};

/// A key store or a file system may hang.
const WORK_MAX: Duration = Duration::from_secs(30);

/// Runs work on a thread that may block, and waits for at most 30 seconds.
///
/// # Errors
/// The error of the work, or the reason why it has not ended.
pub async fn run_blocking<T: Send + 'static>(
    executor: &Arc<dyn BlockingExecutor>,
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    match within(WORK_MAX, blocking::run(Arc::clone(executor), work)).await {
        Ok(done) => done.unwrap_or_else(|error| Err(error.to_string())),
        Err(_) => Err("the key store or the file system does not answer".to_owned()),
    }
}
