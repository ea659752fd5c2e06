//! `/_healthz`, and the time that a load balancer gets to notice a drain.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use tokio::time::{Instant, sleep, timeout};

use super::Deps;
use crate::model::whole_millis;

/// The path that load balancers probe. No agent's name starts with `_`.
pub(super) const PATH: &str = "/_healthz";

/// A probe within this time shows that there is a load balancer.
const PROBED_WITHIN: Duration = Duration::from_secs(60);

/// A load balancer that sends no request for this long has stopped using this manager.
const QUIET: Duration = Duration::from_secs(2);

/// The longest wait for that.
const NOTICE: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub(super) struct Health {
    began: Instant,
    /// The times of the last probe and the last other request, in milliseconds since `began`. Zero if there was none.
    probed: AtomicU64,
    requested: AtomicU64,
}

impl Health {
    pub fn new() -> Self {
        Self {
            began: Instant::now(),
            probed: AtomicU64::new(0),
            requested: AtomicU64::new(0),
        }
    }

    fn stamp(&self, time: &AtomicU64) {
        time.store(whole_millis(self.began.elapsed()).max(1), Ordering::Relaxed);
    }

    fn is_within(&self, time: &AtomicU64, limit: Duration) -> bool {
        let millis = time.load(Ordering::Relaxed);
        millis > 0 && self.began.elapsed() < Duration::from_millis(millis) + limit
    }

    /// Answers a probe.
    pub fn probe(&self, deps: &Deps) -> Response {
        self.stamp(&self.probed);
        let is_joining = deps.consensus.objects().cluster_id().is_none();
        match deps
            .streams
            .outage()
            .or(is_joining.then_some("this manager has not joined a cluster yet"))
        {
            None => "ok\n".into_response(),
            Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response(),
        }
    }

    pub fn note_request(&self) {
        self.stamp(&self.requested);
    }

    /// Waits until the listener can be closed without failing the requests of a load balancer.
    pub async fn wait_until_unused(&self) {
        let unused = async {
            while self.is_within(&self.probed, PROBED_WITHIN) && self.is_within(&self.requested, QUIET) {
                sleep(QUIET / 20).await;
            }
        };
        let _ = timeout(NOTICE, unused).await;
    }
}
