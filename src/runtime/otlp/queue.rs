//! A bounded queue in memory, for records that are not stored anywhere else.

use std::{
    collections::VecDeque,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use prost::Message;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{Batch, ExportStatus, Exporter, Records, Resource};
use crate::model::{Collector, TelemetrySignal};

/// A batch ends with the record that reaches this size.
const BATCH_BYTES: usize = 512 << 10;

/// Further records are dropped while this many batches wait.
const MAX_BATCHES: usize = 16;

/// How long a batch that is not full collects records.
const LINGER: Duration = Duration::from_secs(1);

/// The unsent records of one signal.
#[derive(Debug)]
pub struct Queue {
    signal: TelemetrySignal,
    is_on: AtomicBool,
    unsent: Mutex<Unsent>,
    has_full_batch: Notify,
}

#[derive(Debug, Default)]
struct Unsent {
    /// It stays here until it is delivered, so that a change of the collector loses nothing.
    sending: Option<Batch>,
    waiting: VecDeque<Records>,
}

impl Queue {
    pub fn new(signal: TelemetrySignal) -> Self {
        Self {
            signal,
            is_on: AtomicBool::new(false),
            unsent: Mutex::default(),
            has_full_batch: Notify::new(),
        }
    }

    pub fn signal(&self) -> TelemetrySignal {
        self.signal
    }

    /// Whether there is a collector. Without one, producers can save the work of making records.
    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Adds a record, or counts it as lost if the queue is full. It never waits for the collector.
    pub fn push(&self, record: &impl Message) {
        let waiting = &mut self.unsent().waiting;
        if waiting.back().is_none_or(|last| last.bytes() >= BATCH_BYTES) {
            if waiting.len() >= MAX_BATCHES {
                return super::count_lost(self.signal, 1);
            }
            if !waiting.is_empty() {
                self.has_full_batch.notify_one();
            }
            waiting.push_back(Records::new(self.signal));
        }
        if let Some(last) = waiting.back_mut() {
            last.push(record);
        }
    }

    /// Sends records until `end`, and then the rest until a request fails. Without a collector, it discards them and returns.
    /// It is cancel safe.
    pub async fn run(&self, collector: Option<Collector>, resource: &Resource, end: &CancellationToken) {
        self.is_on.store(collector.is_some(), Ordering::Relaxed);
        let Some(collector) = collector else {
            *self.unsent() = Unsent::default();
            return;
        };
        let (mut exporter, status) = (Exporter::new(collector, self.signal), ExportStatus::default());
        loop {
            if self.unsent().waiting.len() < 2 {
                let full = timeout(LINGER, self.has_full_batch.notified());
                end.run_until_cancelled(full).await;
            }
            let Some(batch) = self.next_batch(resource) else {
                if end.is_cancelled() {
                    return;
                }
                continue;
            };
            let attempt = exporter.send(batch).await;
            status.record(self.signal, &attempt.report);
            match attempt.retry_in {
                None => self.unsent().sending = None,
                Some(_) if end.is_cancelled() => return,
                Some(pause) => {
                    end.run_until_cancelled(sleep(pause)).await;
                }
            }
        }
    }

    fn next_batch(&self, resource: &Resource) -> Option<Batch> {
        let mut unsent = self.unsent();
        if unsent.sending.is_none() {
            let records = unsent.waiting.pop_front()?;
            unsent.sending = Some(Batch::new([(resource.clone(), records)]));
        }
        unsent.sending.clone()
    }

    fn unsent(&self) -> MutexGuard<'_, Unsent> {
        // Nothing panics while it is held.
        self.unsent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        model::Timestamp,
        otlp::{LogRecord, Severity},
    };

    #[test]
    fn a_full_queue_drops_new_records_and_keeps_an_undelivered_batch() {
        let (queue, resource) = (Queue::new(TelemetrySignal::Access), Resource::default());
        let body = "x".repeat(BATCH_BYTES / 2).into();
        let record = LogRecord::new(Timestamp(1), Severity::Info, body, Vec::new());
        (0..100).for_each(|_| queue.push(&record));
        let mut count = 0;
        while let Some(batch) = queue.next_batch(&resource) {
            assert_eq!(
                queue.next_batch(&resource).unwrap().body.as_ptr(),
                batch.body.as_ptr()
            );
            count += batch.count;
            queue.unsent().sending = None;
        }
        assert_eq!(count, 2 * MAX_BATCHES as u64);
    }

    #[tokio::test]
    async fn a_collector_that_fails_is_not_retried_after_the_end() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let collector = Collector {
            endpoint: format!("http://{}", listener.local_addr().unwrap()),
            headers: String::new(),
            ca: None,
        };
        let (queue, resource) = (Queue::new(TelemetrySignal::Access), Resource::default());
        let record = LogRecord::new(Timestamp(1), Severity::Info, "x".into(), Vec::new());
        queue.push(&record);
        let end = CancellationToken::new();
        end.cancel();
        let two_requests = async {
            drop(listener.accept().await);
            drop(listener.accept().await);
        };
        tokio::select! {
            () = queue.run(Some(collector), &resource, &end) => {}
            () = two_requests => panic!("the request was repeated"),
        }
    }
}
