//! A load balancer that follows `/_healthz`. It never retries a request.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

const PROBE_EVERY: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Balancer {
    gateways: Vec<(String, AtomicBool)>,
    next: AtomicUsize,
}

impl Balancer {
    pub fn new(urls: &[String]) -> Self {
        Self {
            gateways: urls
                .iter()
                .map(|url| (url.clone(), AtomicBool::new(false)))
                .collect(),
            next: AtomicUsize::new(0),
        }
    }

    /// Probes the gateways until it is dropped.
    pub async fn watch(&self, http: &reqwest::Client) {
        let probes = self.gateways.iter().map(|(url, healthy)| async move {
            loop {
                let probe = http
                    .get(format!("{url}/_healthz"))
                    .timeout(PROBE_TIMEOUT)
                    .send()
                    .await;
                healthy.store(
                    probe.is_ok_and(|response| response.status().is_success()),
                    Ordering::Relaxed,
                );
                sleep(PROBE_EVERY).await;
            }
        });
        join_all(probes).await;
    }

    /// The URL of the next healthy gateway.
    pub fn choose(&self) -> Option<&str> {
        let healthy = self
            .gateways
            .iter()
            .filter(|(_, healthy)| healthy.load(Ordering::Relaxed));
        let healthy: Vec<_> = healthy.map(|(url, _)| url.as_str()).collect();
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        healthy.get(turn.checked_rem(healthy.len())?).copied()
    }
}
