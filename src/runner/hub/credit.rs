//! Flow control for message streams: a stream has at most `max` unsettled messages.
//!
//! A message stops counting when the process settles it, or when its acknowledgement deadline passes. The runner sees all calls of
//! the process, so it keeps this count without asking a manager.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::model::hub::{Address, Delivery, Disposition, HubCall, OrderingKey};

struct Streamed {
    stream: u64,
    series: OrderingKey,
    delivered: Instant,
    ack_timeout: Duration,
    deadline: Instant,
}

/// The messages that a call settles.
pub(super) struct Settlement {
    numbers: Vec<u64>,
    verdict: Disposition,
    began: Instant,
}

impl Settlement {
    pub(super) fn of(call: &HubCall) -> Self {
        let (numbers, verdict) = match call {
            HubCall::Settle(numbers, verdict) => (numbers.clone(), verdict.clone()),
            HubCall::Receive(fetch, _) => (fetch.ack.clone(), Disposition::Ack),
            HubCall::Send(posts) => {
                let requests = posts.iter().filter_map(|post| match post.to {
                    Address::Reply(request) => Some(request),
                    _ => None,
                });
                (requests.collect(), Disposition::Ack)
            }
            HubCall::Commit(commit) => (
                commit.ack.iter().copied().chain(commit.replied()).collect(),
                Disposition::Ack,
            ),
            HubCall::Request(..) | HubCall::Subscribe { .. } | HubCall::ReadState(_) | HubCall::Output(_) => {
                (Vec::new(), Disposition::Ack)
            }
        };
        Self {
            numbers,
            verdict,
            began: Instant::now(),
        }
    }
}

/// The unsettled messages of all streams of one process, by number.
#[derive(Default)]
pub(super) struct Unsettled {
    messages: watch::Sender<BTreeMap<u64, Streamed>>,
    streams: AtomicU64,
}

impl Unsettled {
    pub(super) fn open(&self, max: u32) -> Credit {
        Credit {
            messages: self.messages.clone(),
            stream: self.streams.fetch_add(1, Ordering::Relaxed),
            max,
        }
    }

    pub(super) fn settle(
        &self,
        Settlement {
            numbers,
            verdict,
            began,
        }: &Settlement,
    ) {
        self.messages.send_if_modified(|messages| {
            // A refused message may have been delivered again before the call returned.
            let is_earlier = |one: &Streamed| one.delivered <= *began;
            let named = numbers.iter().filter_map(|number| messages.get(number));
            let series: BTreeSet<_> = named.map(|one| one.series).collect();
            match verdict {
                Disposition::Ack => {
                    for number in numbers {
                        messages.remove(number);
                    }
                }
                Disposition::Nack { .. } => {
                    messages.retain(|_, one| !(series.contains(&one.series) && is_earlier(one)))
                }
                Disposition::Extend => {
                    for one in messages.values_mut().filter(|one| series.contains(&one.series)) {
                        one.deadline = Instant::now() + one.ack_timeout;
                    }
                }
            }
            !series.is_empty()
        });
    }
}

/// The number of messages that one stream may still take.
pub(super) struct Credit {
    messages: watch::Sender<BTreeMap<u64, Streamed>>,
    stream: u64,
    max: u32,
}

impl Credit {
    /// Waits until the stream may take a message, and returns how many it may take.
    pub(super) async fn available(&self) -> u32 {
        let mut messages = self.messages.subscribe();
        loop {
            let deadlines: Vec<_> = {
                let (all, now) = (messages.borrow_and_update(), Instant::now());
                let own = all
                    .values()
                    .filter(|one| one.stream == self.stream && one.deadline > now);
                own.map(|one| one.deadline).collect()
            };
            match (
                self.max.saturating_sub(deadlines.len() as u32),
                deadlines.into_iter().min(),
            ) {
                (0, Some(first)) => {
                    let _ = timeout_at(first, messages.changed()).await;
                }
                (left, _) => return left,
            }
        }
    }

    /// Counts messages that the stream has taken. Transient ones need no acknowledgement, and are not counted.
    pub(super) fn spend(&self, deliveries: &[Delivery], ack_timeout: Duration) {
        let delivered = Instant::now();
        self.messages.send_modify(|messages| {
            messages.retain(|_, one| one.deadline > delivered);
            for Delivery { message, .. } in deliveries.iter().filter(|one| !one.message.post.transient) {
                let streamed = Streamed {
                    stream: self.stream,
                    series: message.series,
                    delivered,
                    ack_timeout,
                    deadline: delivered + ack_timeout,
                };
                messages.insert(message.number, streamed);
            }
        });
    }
}

impl Drop for Credit {
    fn drop(&mut self) {
        self.messages
            .send_modify(|messages| messages.retain(|_, one| one.stream != self.stream));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::model::{
        Timestamp,
        hub::{Message, OutgoingMessage},
    };

    #[tokio::test(start_paused = true)]
    async fn credit_returns_at_the_extended_deadline_of_the_series() {
        let (unsettled, began) = (Unsettled::default(), Instant::now());
        let message =
            |number| Message::of_cluster(number, Timestamp(0), OutgoingMessage::new("1", Address::All, ""));
        let credit = unsettled.open(2);
        credit.spend(
            &[1, 2].map(message).map(Arc::new).map(Delivery::first),
            Duration::from_secs(30),
        );
        assert_eq!(unsettled.open(3).available().await, 3);
        tokio::time::advance(Duration::from_secs(20)).await;
        unsettled.settle(&Settlement::of(&HubCall::Settle(vec![1], Disposition::Extend)));
        assert_eq!((credit.available().await, began.elapsed().as_secs()), (2, 50));
    }
}
