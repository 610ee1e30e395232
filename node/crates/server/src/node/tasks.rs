//! The tasks that run as long as the node serves requests.

use std::convert::Infallible;

use futures_util::FutureExt as _;
use tokio::task::JoinSet;

/// A set of tasks. Dropping it cancels them.
#[derive(Default)]
pub(super) struct Tasks(JoinSet<()>);

impl Tasks {
    /// Starts a task.
    pub(super) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        // Boxed, because tokio's code for tasks is compiled again for each type of future.
        self.0.spawn(task.boxed());
    }

    /// Starts a task that cannot return.
    pub(super) fn forever(&mut self, task: impl Future<Output = Infallible> + Send + 'static) {
        self.spawn(async { match task.await {} });
    }

    /// Waits until a task has returned or panicked.
    pub(super) async fn any_ended(&mut self) {
        self.0.join_next().await;
    }

    /// Cancels all tasks, and waits until they have ended.
    pub(super) async fn shutdown(mut self) {
        self.0.shutdown().await;
    }
}
