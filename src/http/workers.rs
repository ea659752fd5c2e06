//! Threads for handlers whose processor time depends on the request or on the size of the cluster.
//!
//! Tokio cannot preempt a task, so such a handler would delay everything else on its runtime, including heartbeats. On these
//! threads, the kernel preempts it. Only the handler's own code runs here: its timers, sockets and spawned tasks belong to the
//! caller's runtime, so a connection that it opens to another manager does not depend on a busy worker.

use std::{
    future::pending,
    panic::resume_unwind,
    pin::Pin,
    sync::OnceLock,
    task::{Context, Poll},
    thread::available_parallelism,
};

use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;

use super::{Code, Problem};

/// A pool of threads that starts at its first use. Keep it in a `static`, because a runtime cannot be dropped in a task.
#[derive(Debug)]
pub struct Workers {
    name: &'static str,
    runtime: OnceLock<Option<Runtime>>,
}

impl Workers {
    /// A pool whose threads have this name.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            runtime: OnceLock::new(),
        }
    }

    fn start(&self) -> Option<Runtime> {
        // At least two, so that one slow request does not delay all others.
        let threads = available_parallelism().map_or(1, |cores| cores.get() / 2).max(2);
        let built = Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name(self.name)
            .build();
        built
            .inspect_err(
                |error| tracing::warn!(%error, "cannot start threads for requests; using the shared threads"),
            )
            .ok()
    }

    /// Runs a handler on the pool. Dropping the future cancels the handler, and the handler's panic continues in the caller.
    pub async fn run(&self, handler: BoxFuture<'static, Response>) -> Response {
        let Some(runtime) = self.runtime.get_or_init(|| self.start()) else {
            return handler.await;
        };
        let caller = Handle::current();
        let task = runtime.spawn(InContext { caller, handler });
        match AbortOnDropHandle::new(task).await {
            Ok(response) => response,
            Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
            Err(_) => Problem::new(
                Code::OutcomeUnknown,
                "this manager is stopping: use another manager",
            )
            .into_response(),
        }
    }
}

/// Polls and drops a handler in the context of the caller's runtime.
struct InContext {
    caller: Handle,
    handler: BoxFuture<'static, Response>,
}

impl Future for InContext {
    type Output = Response;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Response> {
        let Self { caller, handler } = self.get_mut();
        let _entered = caller.enter();
        handler.as_mut().poll(context)
    }
}

impl Drop for InContext {
    fn drop(&mut self) {
        // A destructor may spawn a task that needs timers or sockets, which the pool does not have.
        let _entered = self.caller.enter();
        self.handler = Box::pin(pending());
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, thread, time::Duration};

    use futures::FutureExt;
    use tokio::{sync::oneshot, time::sleep};

    use super::*;

    static WORKERS: Workers = Workers::new("test-workers");

    #[tokio::test]
    async fn the_callers_runtime_continues_while_a_handler_occupies_its_thread() {
        let caller = thread::current().id();
        let handler = async move {
            sleep(Duration::from_millis(1)).await;
            let (sender, receiver) = mpsc::channel();
            tokio::spawn(async move { sender.send(thread::current().id()) });
            assert_eq!(receiver.recv_timeout(Duration::from_secs(30)), Ok(caller));
            Response::default()
        };
        WORKERS.run(handler.boxed()).await;
    }

    #[tokio::test]
    async fn a_cancelled_handler_is_dropped_in_the_callers_runtime() {
        struct Cleanup(Option<oneshot::Sender<thread::ThreadId>>);
        impl Drop for Cleanup {
            fn drop(&mut self) {
                let sender = self.0.take().unwrap();
                tokio::spawn(async move { sender.send(thread::current().id()) });
            }
        }
        let (sender, receiver) = oneshot::channel();
        let cleanup = Cleanup(Some(sender));
        let handler = async move {
            let _cleanup = cleanup;
            pending::<Response>().await
        };
        assert!(WORKERS.run(handler.boxed()).now_or_never().is_none());
        assert_eq!(receiver.await, Ok(thread::current().id()));
    }
}
