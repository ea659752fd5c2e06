//! Runs a manager's exporters, and restarts them when the `telemetry` settings change.
//!
//! Every manager sends the access log and the spans of its gateway. The leader also sends the events and the audit log.

pub(super) mod event_log;
mod history;

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::FutureExt;
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use self::history::History;
use super::base::Base;
use crate::{
    config::{ManagerConfig, TelemetryConfig},
    gateway::CallExport,
    model::{ExportReport, RunnerTelemetry, TelemetrySignal},
    otlp::{self, Resource},
};

/// How long a manager that stops may take to send the last records of its gateway.
const LAST_RECORDS: Duration = Duration::from_secs(2);

/// The handles that the other parts of a manager share with its exporters.
pub(super) struct Telemetry {
    pub calls: Arc<CallExport>,
    pub runners: watch::Sender<Arc<RunnerTelemetry>>,
}

impl Telemetry {
    pub fn new(settings: &watch::Receiver<Arc<ManagerConfig>>) -> Self {
        for signal in TelemetrySignal::ALL {
            // An alert on a counter's increase would miss its first one.
            otlp::count(signal, &ExportReport::default());
        }
        Self {
            calls: Arc::default(),
            runners: watch::Sender::new(Arc::new(settings.borrow().telemetry.for_runners())),
        }
    }
}

impl Base {
    /// Exports until shortly after `end`, which must follow the gateway's last call.
    pub fn export_telemetry(&self, end: CancellationToken) -> impl Future<Output = ()> + use<> {
        let history = History::new(self.consensus.clone(), self.peers.clone(), &self.config.data_dir);
        let (calls, runners) = (self.telemetry.calls.clone(), self.telemetry.runners.clone());
        let (mut settings, name) = (self.settings.clone(), self.config.name.clone());
        async move {
            loop {
                let config = settings.borrow_and_update().telemetry.clone();
                runners.send_replace(Arc::new(config.for_runners()));
                let changed = async { settings.wait_for(|now| now.telemetry != config).await.is_ok() };
                tokio::select! {
                    true = changed => {}
                    () = export(&config, &name, &calls, &history, &end).boxed() => return,
                    () = end.cancelled().then(|()| sleep(LAST_RECORDS)) => return,
                }
            }
        }
    }
}

async fn export(
    config: &TelemetryConfig,
    manager: &str,
    calls: &CallExport,
    history: &History,
    end: &CancellationToken,
) {
    let resource = |service: &str| {
        let own = [("service.name", service), ("service.instance.id", manager)];
        let own = own.map(|(key, value)| (key.to_owned(), value.to_owned()));
        Resource::new(own.into_iter().chain(config.attributes()))
    };
    let (of_gateway, of_manager) = (resource("quorate-gateway"), resource("quorate-manager"));
    calls
        .sample_percent
        .store(config.sample_percent, Ordering::Relaxed);
    let [access, spans] = [&calls.access, &calls.spans]
        .map(|queue| queue.run(config.collector(queue.signal()), &of_gateway, end));
    let [events, audit] = [TelemetrySignal::Events, TelemetrySignal::Audit]
        .map(|signal| end.run_until_cancelled(history.export(signal, config.collector(signal), &of_manager)));
    tokio::join!(access, spans, events, audit, end.cancelled());
}
