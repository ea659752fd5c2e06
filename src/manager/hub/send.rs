//! Sending messages, and requests.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, timeout, timeout_at};

use super::{Hub, batch::ENTRY_BYTES, misunderstood, ops::SendDurable, transient};
use crate::model::{
    Revision, Timestamp,
    hub::{
        Address, Delivery, HubCaller, HubError, HubErrorKind, MAX_INLINE_BYTES, MailboxId, Message,
        OutgoingMessage, SendAck, SendResult,
    },
};

impl Hub {
    /// Sends piece by piece, each once the one before it is accepted, so that they stay in order.
    pub(super) async fn send(
        &self,
        caller: &HubCaller,
        posts: Vec<OutgoingMessage>,
    ) -> Result<SendResult, HubError> {
        let mut accepted = Vec::with_capacity(posts.len());
        while let Some(next) = posts.get(accepted.len()) {
            let piece = if next.transient {
                let sent = self.send_transient(caller, next, transient::number()).await;
                sent.map(|one| accepted.push(one))
            } else {
                self.send_durable(caller, first_piece(&posts[accepted.len()..]), &mut accepted)
                    .await
            };
            match piece {
                Ok(()) => {}
                Err(refusal) if accepted.is_empty() => return Err(refusal),
                Err(refusal) => {
                    return Ok(SendResult {
                        accepted,
                        refusal: Some(refusal),
                    });
                }
            }
        }
        Ok(SendResult {
            accepted,
            refusal: None,
        })
    }

    /// Sends some of these with one entry, and one at least unless it fails.
    async fn send_durable(
        &self,
        caller: &HubCaller,
        piece: &[OutgoingMessage],
        accepted: &mut Vec<SendAck>,
    ) -> Result<(), HubError> {
        let (piece, stream) = self.streams.way_of(piece);
        if let Some(stream) = stream {
            // Boxed, so that no other call is the larger for it.
            return Box::pin(self.send_to_nats(stream, caller, piece, accepted)).await;
        }
        let (mut posts, mut stored) = (piece.to_vec(), Revision::MAX);
        for post in posts
            .iter_mut()
            .filter(|post| post.payload.len() > MAX_INLINE_BYTES)
        {
            // What the log would refuse is not written to three disks first.
            self.look(|state| state.would_accept(caller, post)).await?;
            stored = self.payloads.store(post).await?.as_of;
        }
        planted!(AcceptedBeforeCommit => if let Some(early) = self.accepted_early(caller, &posts, stored).await {
            accepted.extend(early);
            return Ok(());
        });
        let (sent, _) = self.sends.submit(caller, SendDurable { posts, stored }).await?;
        self.count_durable(caller, piece, &sent.accepted);
        self.show_durable(caller, piece, &sent.accepted);
        accepted.extend(sent.accepted);
        sent.refusal.map_or(Ok(()), Err)
    }

    /// Gives what is on its way to the log a moment, and calls it accepted then.
    #[cfg(feature = "planted")]
    async fn accepted_early(
        &self,
        caller: &HubCaller,
        posts: &[OutgoingMessage],
        stored: Revision,
    ) -> Option<Vec<SendAck>> {
        let send = SendDurable {
            posts: posts.to_vec(),
            stored,
        };
        let answer = timeout(Duration::from_millis(100), self.sends.submit(caller, send)).await;
        if let Ok(Ok((sent, _))) = answer {
            return sent.refusal.is_none().then_some(sent.accepted);
        }
        let (number, recipients, refused, repeated) = (0, 1, 0, false);
        let early = posts.iter().map(|post| SendAck {
            id: post.id.clone(),
            number,
            recipients,
            refused,
            repeated,
        });
        Some(early.collect())
    }

    /// Shows what was accepted on topics to watchers, if there are any.
    pub(super) fn show_durable(&self, caller: &HubCaller, posts: &[OutgoingMessage], accepted: &[SendAck]) {
        let is_news = |(post, accepted): &(&OutgoingMessage, &SendAck)| {
            matches!(post.to, Address::Topic(_)) && !accepted.repeated
        };
        let mut news = posts.iter().zip(accepted).filter(is_news).peekable();
        if news.peek().is_none() || !self.is_watched() {
            return;
        }
        let Ok(who) = self.consensus.objects().resolve_caller(caller) else {
            return;
        };
        let now = Timestamp::from(std::time::SystemTime::now());
        for (post, accepted) in news {
            let message = Message::new(
                accepted.number,
                (who.sender, who.from.clone()),
                now,
                post.clone().without_bulk(),
            );
            self.relay(&Arc::new(message), Vec::new());
        }
    }

    /// Sends a request, and waits for the first reply. A durable one that is made again finds the same reply.
    pub(super) async fn request(
        &self,
        caller: &HubCaller,
        post: OutgoingMessage,
        wait: Duration,
        permit: Box<dyn Send>,
    ) -> Result<Option<Delivery>, HubError> {
        let reaches_somebody = |accepted: &SendAck| match accepted.recipients {
            0 => Err(HubErrorKind::NotListening.because(format!("`{}` has no recipients", post.to))),
            _ => Ok(accepted.number),
        };
        if post.transient {
            let mut awaited = self.transients.await_reply();
            reaches_somebody(&self.send_transient(caller, &post, awaited.number).await?)?;
            let traceparent = post.traceparent.clone();
            drop((post, permit));
            let reply = timeout(wait, awaited.reply()).await.ok().flatten();
            return Ok(reply.map(|mut reply| {
                let inherited = &mut Arc::make_mut(&mut reply).post.traceparent;
                *inherited = inherited.take().or(traceparent);
                Delivery::first(reply)
            }));
        }
        let (deadline, mut accepted) = (Instant::now() + wait, Vec::new());
        self.send_durable(caller, std::slice::from_ref(&post), &mut accepted)
            .await?;
        let request = reaches_somebody(accepted.first().ok_or_else(misunderstood)?)?;
        drop((post, permit));
        let sender = self
            .look(|state| state.resolve_caller(caller))
            .await
            .map_err(|_| {
                HubErrorKind::Unknown
                    .because("the request was accepted, but this manager cannot wait for its reply")
            })?
            .sender;
        let waiter = self.waiters.enter(vec![MailboxId::Replies(sender)]);
        loop {
            let reply = self
                .consensus
                .objects()
                .request_outcome(sender, request)
                .transpose()?;
            if let Some(mut reply) = reply.map(Delivery::first) {
                let loaded = self.load_payload(&mut reply).await;
                loaded.map_err(|why| {
                    HubErrorKind::Unknown.because(format!(
                        "the request was handled, but its reply cannot be read: {why}"
                    ))
                })?;
                return Ok(Some(reply));
            }
            if timeout_at(deadline, waiter.changed()).await.is_err() {
                return Ok(None);
            }
        }
    }
}

/// The first durable ones that fit into an entry. One with a large payload goes alone.
fn first_piece(posts: &[OutgoingMessage]) -> &[OutgoingMessage] {
    let is_large = |post: &OutgoingMessage| post.payload.len() > MAX_INLINE_BYTES;
    let mut bytes = 0;
    let fitting = posts.iter().take_while(|post| {
        bytes += post.bytes();
        !post.transient && !is_large(post) && bytes <= ENTRY_BYTES
    });
    &posts[..fitting.count().max(1)]
}
