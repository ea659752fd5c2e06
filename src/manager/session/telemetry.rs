//! A session's part in the export of logs: it tells the runner the settings, and counts the runner's results.

use std::sync::Arc;

use metrics::counter;

use super::Core;
use crate::{
    model::{
        ContainerId, ExportReport, RunnerTelemetry, TelemetrySignal, session::FromManager, text::sanitize,
    },
    otlp::ExportStatus,
    telemetry::OUTPUT_DROPPED,
};

/// The settings that a session's runner has, and the status of its export. It begins with the default settings.
#[derive(Debug, Default)]
pub(super) struct SentTelemetry {
    settings: Arc<RunnerTelemetry>,
    status: ExportStatus,
}

impl SentTelemetry {
    /// The frame to send if the settings have changed.
    pub fn next(&mut self, core: &Core) -> Option<FromManager> {
        let latest = core.telemetry.borrow().clone();
        if std::mem::replace(&mut self.settings, latest) == self.settings {
            return None;
        }
        self.status = ExportStatus::default();
        Some(FromManager::Telemetry(self.settings.clone()))
    }

    /// Runners serve no metrics, so their managers count for them.
    pub fn count_exported(&mut self, container: ContainerId, report: &ExportReport) {
        self.status.record(TelemetrySignal::Output, report);
        // The report was sent before the runner learned that the export is off.
        if self.settings.output.is_none() {
            self.status = ExportStatus::default();
        }
        if let Some(error) = &report.error {
            let reason = sanitize(error, 300);
            tracing::warn!(%container, %reason, "a runner cannot export its agents' output");
        }
    }
}

pub(super) fn count_dropped(bytes: u64) {
    // A runner that lies must not make the counter wrap.
    counter!(OUTPUT_DROPPED).increment(bytes.min(1 << 36));
}
