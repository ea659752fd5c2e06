//! Sending to a stream.

use std::{collections::BTreeSet, time::SystemTime};

use tokio::time::Instant;

use super::{NatsStream, nats::Outgoing};
use crate::{
    hub::{Hub, lock, ops::OpenPositions},
    model::hub::{
        Address, HubCaller, HubError, HubErrorKind, MAX_BATCH, MAX_INLINE_BYTES, MailboxId, Message,
        MessageKind, MessagePriority, OutgoingMessage, SendAck, Topic, first_number_of,
    },
    model::{Suspended, TO_RESUME},
    state::{ResolvedCaller, State},
};

/// No further message joins those that are stored together once they have so many bytes. Their recipients count, too.
const TOGETHER_BYTES: usize = 1 << 20;

/// Messages that may be sent.
#[derive(Default)]
struct Signed<'a> {
    messages: Vec<Outgoing<'a>>,
    /// How many mailboxes each one is for.
    recipients: Vec<u32>,
    /// Those of them that have no position in the stream yet.
    newcomers: BTreeSet<MailboxId>,
}

/// Refuses what only the log can do.
fn topic_of(post: &OutgoingMessage) -> Result<&Topic, HubError> {
    let refused = |kind: HubErrorKind, what| {
        kind.because(format!(
            "`{}` is stored in JetStream, which does not support {what}: use another topic",
            post.to
        ))
    };
    let what = match &post.to {
        _ if post.payload.len() > MAX_INLINE_BYTES => {
            return Err(refused(HubErrorKind::TooLarge, "payloads over 64 KiB"));
        }
        _ if post.priority != MessagePriority::Normal => "`priority`",
        _ if post.delay_seconds > 0 => "`delay_seconds`",
        _ if post.receipts => "`receipts`",
        Address::Topic(topic) if post.kind == MessageKind::Message => return Ok(topic),
        _ => "durable requests",
    };
    Err(refused(HubErrorKind::Invalid, what))
}

impl NatsStream {
    /// Signs the first ones, up to one that is refused. It fails if that is the very first.
    fn sign<'a>(
        &self,
        state: &State,
        who: &ResolvedCaller,
        posts: &'a [OutgoingMessage],
    ) -> Result<Signed<'a>, HubError> {
        if state.settings().suspends(Suspended::JetStream) {
            let why = format!("this cluster was restored, and does not write to it; {TO_RESUME}");
            return Err(self.settings.unfit(why));
        }
        let (mut signed, mut size, now) = (Signed::default(), 0, SystemTime::now().into());
        for post in posts {
            let checked = state
                .check_send(who, &post.to)
                .and_then(|()| Ok((topic_of(post)?, state.recipients(&post.to)?)));
            let (topic, recipients) = match checked {
                Ok(checked) if size < TOGETHER_BYTES => checked,
                Err(refusal) if signed.messages.is_empty() => return Err(refusal),
                _ => break,
            };
            let newcomers = recipients
                .iter()
                .filter(|id| state.position(id, &self.settings.name).is_none());
            signed.newcomers.extend(newcomers.cloned());
            // There is a bound on them.
            signed.recipients.push(recipients.len() as u32);
            let message = Message::new(0, (who.sender, who.from.clone()), now, post.clone());
            let (id, bytes) = self
                .signer
                .sign(recipients, message)
                .map_err(|error| self.failed(error))?;
            size += bytes.len();
            signed.messages.push(Outgoing { topic, id, bytes });
        }
        Ok(signed)
    }

    /// Stores messages in their order, up to one that fails. `stored` gets their sequences, and whether they are repeats.
    async fn store(&self, messages: &[Outgoing<'_>], stored: &mut Vec<(u64, bool)>) -> Result<(), HubError> {
        if messages.len() > 1
            && let Some(first) = self.publish_together(messages).await?
        {
            stored.extend((first..).take(messages.len()).map(|sequence| (sequence, false)));
            return Ok(());
        }
        for message in messages {
            stored.push(self.publish(message).await?);
        }
        Ok(())
    }
}

impl Hub {
    /// Sends some of these, and one at least unless it fails.
    pub(in crate::hub) async fn send_to_nats(
        &self,
        stream: &NatsStream,
        caller: &HubCaller,
        posts: &[OutgoingMessage],
        accepted: &mut Vec<SendAck>,
    ) -> Result<(), HubError> {
        let Signed {
            messages,
            recipients,
            newcomers,
        } = {
            let state = self.consensus.read().await?;
            stream.sign(&state, &state.resolve_caller(caller)?, posts)?
        };
        lock(&stream.fitness).clone()?;
        let name = &stream.settings.name;
        if !newcomers.is_empty() {
            // Nothing is sent to a mailbox before it has a position, so it misses nothing before this one.
            let next = stream.ends(Instant::now()).await?.last_seq + 1;
            for some in Vec::from_iter(newcomers).chunks(MAX_BATCH) {
                let (stream, mailboxes) = (name.clone(), some.to_vec());
                self.sends
                    .submit(
                        caller,
                        OpenPositions {
                            stream,
                            mailboxes,
                            next,
                        },
                    )
                    .await?;
            }
        }
        let (mut stored, before) = (Vec::new(), accepted.len());
        let outcome = stream.store(&messages, &mut stored).await;
        let first = first_number_of(name);
        for ((post, recipients), (sequence, repeated)) in posts.iter().zip(recipients).zip(stored) {
            let (id, number) = (post.id.clone(), first + sequence);
            accepted.push(SendAck {
                id,
                number,
                recipients,
                refused: 0,
                repeated,
            });
        }
        self.count_durable(caller, posts, &accepted[before..]);
        self.show_durable(caller, posts, &accepted[before..]);
        outcome
    }
}
