//! Watchers: they see the messages on some topics go by, and take nothing. One that falls behind is dropped, and holds nobody up.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, Weak},
};

use bytes::{Bytes, BytesMut};
use metrics::counter;
use tokio::sync::Notify;

use super::{Hub, lock};
use crate::{
    model::{
        Event,
        hub::{Address, Delivery, Message, MessageView, TopicPattern},
    },
    telemetry::HUB_WATCHERS_DROPPED,
};

/// How far one may be behind, in bytes. Watchers of the same messages share them.
const BEHIND_BYTES: usize = 2 << 20;
/// About what is given to one at a time.
const PIECE_BYTES: usize = 64 << 10;

const DROPPED: Bytes = Bytes::from_static(
    b"event: dropped\ndata: {\"reason\":\"this watcher fell 2 MiB behind: read faster, watch fewer topics, or use an inbox, which stores messages\"}\n\n",
);

#[derive(Debug, Default)]
struct Backlog {
    events: VecDeque<Bytes>,
    bytes: usize,
    dropped: bool,
}

#[derive(Debug)]
struct Shared {
    topics: TopicPattern,
    backlog: Mutex<Backlog>,
    filled: Notify,
}

impl Shared {
    /// Says whether the watcher goes on.
    fn push(&self, event: &Bytes) -> bool {
        let mut backlog = lock(&self.backlog);
        backlog.bytes += event.len();
        if backlog.bytes <= BEHIND_BYTES {
            backlog.events.push_back(event.clone());
        } else {
            counter!(HUB_WATCHERS_DROPPED).increment(1);
            *backlog = Backlog {
                events: [DROPPED].into(),
                bytes: DROPPED.len(),
                dropped: true,
            };
        }
        self.filled.notify_one();
        !backlog.dropped
    }
}

/// The messages on some topics, as server-sent events.
#[derive(Debug)]
pub struct Watcher(Arc<Shared>);

impl Watcher {
    /// Waits for the next whole events; `None` after the one that says that it was dropped. Safe to cancel.
    pub async fn next(&self) -> Option<Bytes> {
        loop {
            {
                let (mut backlog, mut piece) = (lock(&self.0.backlog), BytesMut::new());
                while piece.len() < PIECE_BYTES
                    && let Some(event) = backlog.events.pop_front()
                {
                    piece.extend_from_slice(&event);
                }
                backlog.bytes -= piece.len();
                if !piece.is_empty() || backlog.dropped {
                    return (!piece.is_empty()).then(|| piece.freeze());
                }
            }
            self.0.filled.notified().await;
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Watchers(Mutex<Vec<Weak<Shared>>>);

impl Watchers {
    fn add(&self, topics: TopicPattern) -> Watcher {
        let (backlog, filled) = Default::default();
        let shared = Arc::new(Shared {
            topics,
            backlog,
            filled,
        });
        let mut all = lock(&self.0);
        all.retain(|one| one.strong_count() > 0);
        all.push(Arc::downgrade(&shared));
        Watcher(shared)
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.0).iter().all(|one| one.strong_count() == 0)
    }

    pub(super) fn show(&self, message: &Arc<Message>) {
        let Address::Topic(topic) = &message.post.to else {
            return;
        };
        let (mut event, render) = (None, || {
            MessageView::from(&Delivery::first(message.clone())).as_event()
        });
        lock(&self.0).retain(|one| {
            let Some(one) = one.upgrade() else { return false };
            !one.topics.matches(topic) || one.push(event.get_or_insert_with(render))
        });
    }

    pub(super) fn show_event(&self, event: &Event) {
        if let Some(to) = event.topic().map(Address::Topic) {
            self.show(&Arc::new(Message::of_cluster(0, event.at, event.as_post(to))));
        }
    }
}

impl Hub {
    /// Shows what is sent to these topics through any manager, from now on. The caller bounds how many watchers there are.
    pub async fn watch(&self, topics: TopicPattern) -> Watcher {
        let watcher = self.watchers.add(topics);
        self.relays.announce_watchers().await;
        watcher
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Timestamp, hub::OutgoingMessage};

    #[tokio::test]
    async fn a_slow_watcher_is_dropped_with_a_last_word_and_the_others_go_on() {
        let watchers = Watchers::default();
        let [slow, quick, other] = ["a.>", "a.*", "b.*"].map(|topics| watchers.add(topics.parse().unwrap()));
        let post = OutgoingMessage::new("1", "topic:a.b".parse().unwrap(), vec![0; 48 << 10]);
        let message = Arc::new(Message::of_cluster(1, Timestamp(0), post));
        for _ in 0..40 {
            watchers.show(&message);
            assert!(quick.next().await.unwrap().starts_with(b"data: {\"number\":1,"));
        }
        assert_eq!((slow.next().await, slow.next().await), (Some(DROPPED), None));
        assert_eq!(lock(&other.0.backlog).bytes, 0);
        drop((quick, other));
        assert!(watchers.is_empty());
    }
}
