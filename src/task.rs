//! Spawns tasks without compiling the task machinery again for each of them.
//!
//! Tokio instantiates dozens of functions for each type of future that it spawns. These functions box the future first, so all
//! tasks with the same output share one instantiation. The cost is one allocation for each task.

use futures::FutureExt;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tokio_util::task::TaskTracker;

/// Like [`tokio::spawn`].
pub(crate) fn spawn_boxed<T: Send + 'static>(
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    tokio::spawn(task.boxed())
}

/// Runs `work` with [`tokio::task::spawn_blocking`] and returns its result.
#[cfg(any(feature = "program", not(feature = "simulation")))]
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, tokio::task::JoinError> {
    let work: Box<dyn FnOnce() -> Box<dyn std::any::Any + Send> + Send> = Box::new(move || Box::new(work()));
    let result = tokio::task::spawn_blocking(work).await?;
    // The closure above boxed a `T`.
    Ok(*result
        .downcast()
        .expect("the result has the type that `work` returns"))
}

/// A group of tasks with the output `T`.
pub(crate) trait SpawnBoxed<T> {
    /// The return type of the group's own `spawn`.
    type Handle;

    /// Like the group's own `spawn`.
    fn spawn_boxed(self, task: impl Future<Output = T> + Send + 'static) -> Self::Handle;
}

impl<T: Send + 'static> SpawnBoxed<T> for &mut JoinSet<T> {
    type Handle = AbortHandle;

    fn spawn_boxed(self, task: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.spawn(task.boxed())
    }
}

impl<T: Send + 'static> SpawnBoxed<T> for &TaskTracker {
    type Handle = JoinHandle<T>;

    fn spawn_boxed(self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.spawn(task.boxed())
    }
}
