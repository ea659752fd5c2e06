//! The metrics of requests. Their handles are looked up once, not for each request.

use std::time::Duration;

use axum::http::StatusCode;
use metrics::{Counter, Histogram, counter, histogram};

use super::freshness::Consistency;
use crate::telemetry::{HTTP_REQUESTS, HTTP_SECONDS, READS};

#[derive(Debug)]
struct ClassMetrics {
    classes: [Counter; 5],
    seconds: Histogram,
}

impl ClassMetrics {
    fn new(kind: &'static str) -> Self {
        let class = |status: &'static str| counter!(HTTP_REQUESTS, "kind" => kind, "status" => status);
        Self {
            classes: ["1xx", "2xx", "3xx", "4xx", "5xx"].map(class),
            seconds: histogram!(HTTP_SECONDS, "kind" => kind),
        }
    }
}

/// The handles.
#[derive(Debug)]
pub struct RequestMetrics {
    reads: ClassMetrics,
    writes: ClassMetrics,
}

impl RequestMetrics {
    /// Looks the handles up; the recorder has to be installed before.
    pub fn new() -> Self {
        Self {
            reads: ClassMetrics::new("read"),
            writes: ClassMetrics::new("write"),
        }
    }

    /// Notes one answered request.
    pub fn note(&self, changes: bool, status: StatusCode, took: Duration) {
        let kind = if changes { &self.writes } else { &self.reads };
        let class = usize::from(status.as_u16() / 100).saturating_sub(1);
        if let Some(counter) = kind.classes.get(class) {
            counter.increment(1);
        }
        kind.seconds.record(took);
    }
}

/// Reads, by how fresh they had to be.
#[derive(Debug)]
pub struct ReadMetrics {
    linearizable: Counter,
    stale: Counter,
    cached: Counter,
}

impl ReadMetrics {
    /// Looks the handles up; the recorder has to be installed before.
    pub fn new() -> Self {
        let of = |consistency: &'static str| counter!(READS, "consistency" => consistency);
        Self {
            linearizable: of("linearizable"),
            stale: of("stale"),
            cached: of("cached"),
        }
    }

    /// Notes one read.
    pub fn note(&self, consistency: Consistency) {
        let counter = match consistency {
            Consistency::Linearizable => &self.linearizable,
            Consistency::Stale => &self.stale,
            Consistency::Cached => &self.cached,
        };
        counter.increment(1);
    }
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    #[test]
    fn reads_are_counted_by_their_consistency() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let text = metrics::with_local_recorder(&recorder, || {
            let reads = ReadMetrics::new();
            for consistency in [Consistency::Stale, Consistency::Linearizable, Consistency::Stale] {
                reads.note(consistency);
            }
            recorder.handle().render()
        });
        assert!(
            text.contains(r#"quorate_reads_total{consistency="stale"} 2"#),
            "{text}"
        );
        assert!(
            text.contains(r#"quorate_reads_total{consistency="linearizable"} 1"#),
            "{text}"
        );
    }
}
