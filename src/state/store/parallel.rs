//! Spreads the loading of a large snapshot over threads. The results are joined in a fixed order, so the state is the same.

use std::{
    panic::resume_unwind,
    thread::{Builder, Scope, ScopedJoinHandle},
};

/// Work that runs on another thread, or has already run on this one.
pub(super) enum Job<'scope, T> {
    Running(ScopedJoinHandle<'scope, T>),
    Done(T),
}

impl<'scope, T: Send + 'scope> Job<'scope, T> {
    /// Starts a thread for `work` if it `is_large` and the process may have another one. Otherwise it runs at once.
    pub(super) fn start(
        scope: &'scope Scope<'scope, '_>,
        is_large: bool,
        work: impl FnOnce() -> T + Clone + Send + 'scope,
    ) -> Self {
        match is_large.then(|| Builder::new().spawn_scoped(scope, work.clone())) {
            Some(Ok(thread)) => Self::Running(thread),
            _ => Self::Done(work()),
        }
    }

    pub(super) fn join(self) -> T {
        match self {
            Self::Running(thread) => thread.join().unwrap_or_else(|cause| resume_unwind(cause)),
            Self::Done(result) => result,
        }
    }
}
