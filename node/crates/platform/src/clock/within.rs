//! Timeouts for work of other threads or machines. They count only the time in which this machine
//! runs.

use std::{pin::pin, time::Duration};

use tokio::time::{error::Elapsed, timeout};

/// The number of parts of a timeout. Each part has its own timer.
const PARTS: u32 = 8;

/// Waits for `work` for at most `max`. If the whole machine is suspended, that time counts as at
/// most one part of `max`. When a virtual machine was moved or a process was stopped, its timers
/// fire first, although the result of the work may already be there.
///
/// # Errors
/// The timeout expired before the work was done.
pub async fn within<F: Future>(max: Duration, work: F) -> Result<F::Output, Elapsed> {
    within_parts(max, work, || ()).await
}

/// Waits like [`within`], and calls `passed` after each part of the time. A caller that reads a
/// [`RunningClock`](super::RunningClock) there lets it count the whole time of the wait.
///
/// # Errors
/// The timeout expired before the work was done.
pub async fn within_parts<F: Future>(
    max: Duration,
    work: F,
    passed: impl Fn(),
) -> Result<F::Output, Elapsed> {
    let mut work = pin!(work);
    for _ in 1..PARTS {
        if let Ok(done) = timeout(max / PARTS, work.as_mut()).await {
            return Ok(done);
        }
        passed();
    }
    timeout(max / PARTS, work).await.inspect_err(|_| passed())
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::{sync::oneshot, task::yield_now, time::Instant};

    use super::*;

    const MAX: Duration = Duration::from_secs(2);

    #[tokio::test(start_paused = true)]
    async fn timeout_excludes_machine_pauses() {
        let (done, answer) = oneshot::channel();
        let other = async {
            yield_now().await;
            tokio::time::advance(10 * MAX).await;
            yield_now().await;
            done.send(7).unwrap();
        };
        let (answered, ()) = tokio::join!(within(MAX, answer), other);
        assert_eq!(answered.unwrap().unwrap(), 7);
    }

    #[tokio::test(start_paused = true)]
    async fn pending_future_times_out() {
        let began = Instant::now();
        within(MAX, pending::<()>()).await.unwrap_err();
        assert!((MAX..MAX * 2).contains(&began.elapsed()), "{:?}", began.elapsed());
    }
}
