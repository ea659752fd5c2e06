//! Spawns tasks without compiling the task machinery again for each of them.
//!
//! Tokio instantiates dozens of functions for each type of future that it spawns. These functions box the future first, so all
//! tasks with the same output share one instantiation. The cost is one allocation for each task.

use std::any::Any;

use futures::FutureExt;
use tokio::task::{AbortHandle, JoinError, JoinHandle, JoinSet};
use tokio_util::task::TaskTracker;

/// Like [`tokio::spawn`].
pub fn spawn_boxed<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(task.boxed())
}

/// Runs `work` with [`tokio::task::spawn_blocking`] and returns its result. `work` starts when the future is first polled.
pub fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send {
    result_of(Box::new(move || Box::new(work())))
}

/// Compiled once for each type of result, not for each closure.
async fn result_of<T: 'static>(
    work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>,
) -> Result<T, JoinError> {
    let result = tokio::task::spawn_blocking(work).await?;
    // `run_blocking` boxed a `T`.
    Ok(*result
        .downcast()
        .expect("the result has the type that `work` returns"))
}

/// A group of tasks with the output `T`.
pub trait SpawnBoxed<T> {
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
