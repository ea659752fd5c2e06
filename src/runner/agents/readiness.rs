//! The implicit readiness check of an exposed agent without a health check: the gateway can connect to it.
//!
//! It never restarts a process. Once it has passed, it is repeated only after the gateway has failed to connect.

use std::{convert::Infallible, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    model::{AgentSpec, ProxyError},
    streams::proxy::{Endpoint, Proxy, Socket, Source},
};

/// The pauses between attempts are this fraction of the time waited so far, within these limits.
const PAUSE_SHARE: u32 = 20;
const SHORTEST_PAUSE: Duration = Duration::from_millis(3);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Connects to a process in the same way as the gateway.
#[derive(Clone, Copy)]
pub(crate) struct GatewayProbe<'a> {
    pub proxy: &'a Proxy,
    pub endpoint: &'a Endpoint,
    pub spec: &'a AgentSpec,
}

impl GatewayProbe<'_> {
    pub(super) async fn connect(self) -> Result<Socket, ProxyError> {
        self.proxy
            .dial(self.endpoint, self.spec.ports.first().copied(), Source::Loopback)
            .await
    }

    /// Keeps `ready` up to date.
    pub(super) async fn watch(self, ready: &watch::Sender<bool>) -> Infallible {
        loop {
            let began = Instant::now();
            while !*ready.borrow() && self.connect().await.is_err() {
                sleep((began.elapsed() / PAUSE_SHARE).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
            }
            ready.send_if_modified(|ready| !std::mem::replace(ready, true));
            self.endpoint.refused.notified().await;
            // A full backlog or a quick reload is not worth a report.
            sleep(LONGEST_PAUSE).await;
            if self.connect().await.is_err() {
                ready.send_replace(false);
            }
        }
    }
}

/// Why a process is not ready, for its status.
pub(super) fn waiting_for(spec: &AgentSpec) -> String {
    match (&spec.health, spec.ports.first()) {
        (Some(_), _) => "its health check has not passed yet".into(),
        (None, Some(port)) => format!("it is not listening on port {port}"),
        (None, None) => {
            "it is not listening on `$PORT` or `$QUORATE_LISTEN_SOCKET`; a fixed port must be in `ports`"
                .into()
        }
    }
}
