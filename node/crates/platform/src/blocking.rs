//! The interface for blocking or long-running work, which must not block the threads that serve
//! requests.

use std::sync::Arc;

use tokio::sync::oneshot;

/// A job that blocks or runs for a long time.
pub type Job = Box<dyn FnOnce() + Send>;

/// Runs blocking jobs, any number of them in parallel. The simulator runs each job immediately.
pub trait BlockingExecutor: Send + Sync {
    /// Starts a job. It may run before this method returns, or later.
    fn run(&self, job: Job);
}

/// The blocking thread pool of Tokio.
#[derive(Clone, Copy, Debug)]
pub struct BlockingPool;

impl BlockingExecutor for BlockingPool {
    fn run(&self, job: Job) {
        // The job reports its own result.
        drop(tokio::task::spawn_blocking(job));
    }
}

/// The error for work that panicked or was cancelled because the node stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the task panicked or was cancelled")]
pub struct JobError;

/// Runs `work` and returns its result.
///
/// # Errors
/// [`JobError`] if the work panicked or was cancelled.
pub async fn run<T: Send + 'static>(
    blocking: Arc<dyn BlockingExecutor>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JobError> {
    let (done, result) = oneshot::channel();
    blocking.run(Box::new(move || {
        // The caller may have stopped waiting.
        let _ = done.send(work());
    }));
    result.await.map_err(|_| JobError)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_returns_its_result_and_a_panic_is_reported() {
        let pool: Arc<dyn BlockingExecutor> = Arc::new(BlockingPool);
        assert_eq!(run(Arc::clone(&pool), || 6 * 7).await, Ok(42));
        let broken: Result<u8, JobError> = run(pool, || panic!("of this test")).await;
        assert_eq!(broken, Err(JobError));
    }
}
