//! Sends logs and spans to a collector by OTLP, the OpenTelemetry protocol, as protobuf over HTTP.
//!
//! A producer encodes each record once into [`Records`], and wraps those of each source in a [`Batch`]. An [`Exporter`] makes one
//! attempt to send a batch, and says when to repeat it. Producers whose records are stored anyway keep a cursor, and the others
//! use a bounded [`Queue`]. So a collector that is slow or down never blocks a producer, and every lost record is counted.
//!
//! Delivery is at least once: a request that timed out may have been accepted. gRPC, compression and metrics are left out.

mod batch;
mod exporter;
mod proto;
mod queue;
mod status;

use metrics::counter;

pub use self::{
    batch::Batch, batch::Records, exporter::Exporter, proto::AnyValue, proto::KeyValue, proto::LogRecord,
    proto::Resource, proto::Severity, proto::Span, proto::SpanStatus, status::ExportStatus,
};
pub use self::{queue::Queue, status::problems};
use crate::{
    model::{ExportReport, TelemetrySignal},
    telemetry::{EXPORT_FAILURES, EXPORT_LOST, EXPORTED},
};

/// The signal's name in settings and metrics.
fn name_of(signal: TelemetrySignal) -> &'static str {
    match signal {
        TelemetrySignal::Output => "output",
        TelemetrySignal::Events => "events",
        TelemetrySignal::Audit => "audit",
        TelemetrySignal::Access => "access",
        TelemetrySignal::Traces => "traces",
    }
}

/// Adds a report to this manager's metrics.
pub fn count(signal: TelemetrySignal, report: &ExportReport) {
    for (metric, more) in [
        (EXPORTED, report.exported),
        (EXPORT_LOST, report.lost),
        (EXPORT_FAILURES, report.failures),
    ] {
        // A runner that lies must not make a counter wrap.
        counter!(metric, "signal" => name_of(signal)).increment(more.min(1 << 36));
    }
}

/// Counts records that were discarded before they could be sent.
pub fn count_lost(signal: TelemetrySignal, lost: u64) {
    counter!(EXPORT_LOST, "signal" => name_of(signal)).increment(lost);
    status::note_loss(signal);
}
