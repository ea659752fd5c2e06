//! Read-only queries with bounded responses: the summary, tables, search and the grouped topology.
//!
//! Clients repeat these queries about once a second, and most of them visit every agent or container. They therefore run on
//! blocking threads, a few at a time ([`Scanner`]), read per-agent totals that are updated incrementally (`digests`), and build
//! responses only for the objects on the requested page.

mod attention;
mod capacity;
mod digests;
pub(crate) mod filters;
mod groups;
mod ranking;
mod reasons;
mod search;
mod summary;
pub(crate) mod tables;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex};

use axum::response::Response;
use serde::Serialize;
use tokio::sync::Semaphore;

use self::{digests::Digests, groups::NeighbourCache};
use crate::{
    Routes,
    http::{Code, Problem},
    request::read::View,
    state::State,
    task::run_blocking,
};

/// The number of scans that a manager runs at once. Others wait in order of arrival.
const CONCURRENT_SCANS: usize = 2;

pub(crate) fn routes(routes: Routes) -> Routes {
    groups::routes(search::routes(tables::routes(summary::routes(routes))))
}

/// Runs long reads of the state off the async workers, and holds their caches.
pub(crate) struct Scanner {
    permits: Arc<Semaphore>,
    digests: Arc<Mutex<Digests>>,
    neighbours: NeighbourCache,
}

impl Default for Scanner {
    fn default() -> Self {
        Self {
            permits: Arc::new(Semaphore::new(CONCURRENT_SCANS)),
            digests: Arc::default(),
            neighbours: NeighbourCache::default(),
        }
    }
}

impl Scanner {
    /// Runs `scan` on a blocking thread.
    ///
    /// # Errors
    /// `internal` if it panics.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        scan: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        // The semaphore is never closed. The thread owns the permit, because it keeps running if the client disconnects.
        let permit = self.permits.clone().acquire_owned().await;
        let result = run_blocking(move || {
            let _permit = permit;
            scan()
        });
        result
            .await
            .map_err(|error| Problem::new(Code::Internal, error.to_string()))
    }

    /// Responds with the result of `query`, which gets the view's state and the digests of exactly that state.
    async fn respond<T: Serialize>(
        &self,
        view: View,
        query: impl FnOnce(&State, &Digests) -> T + Send + 'static,
    ) -> Result<Response, Problem> {
        let shared = self.digests.clone();
        self.run(move || {
            let mut digests = shared.lock().unwrap_or_else(|poisoned| {
                // The panic may have interrupted an update.
                shared.clear_poison();
                let mut digests = poisoned.into_inner();
                *digests = Digests::default();
                digests
            });
            digests.update(&view.state);
            let result = query(&view.state, &digests);
            drop(digests);
            view.json(&result)
        })
        .await
    }
}
