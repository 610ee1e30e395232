//! `exequatur node idle`: keeps a container alive in which operators run other commands.

use std::sync::Arc;

use tokio::sync::{Notify, watch};

use crate::{
    CliError,
    run::{runtime, stop_signal},
};

/// Waits for SIGTERM or SIGINT, and opens no file. The first process of a container ignores these signals
/// unless it handles them.
pub(super) fn run() -> Result<(), CliError> {
    let runtime = runtime()?;
    let (retry, _retries) = watch::channel(());
    let reload = Arc::new(Notify::new());
    let stop = runtime.block_on(async { stop_signal(reload, retry).map(Box::pin) })?;
    runtime.block_on(stop);
    Ok(())
}
